//! The schema `iox`, where clients of InfluxDB look for tables. The schema has a view of each of metlog's tables, with
//! the table's time column repeated under the name `time`.
use super::reports::{self, Lookup};
use crate::error::Error;
use crate::scan::snapshot::{CATALOG, SCHEMA};
use async_trait::async_trait;
use datafusion::catalog::{SchemaProvider, TableProvider};
use datafusion::datasource::{ViewTable, provider_as_source};
use datafusion::error::Result;
use datafusion::execution::FunctionRegistry;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::{AggregateUDF, LogicalPlan, LogicalPlanBuilder, ident};
use metlog_model::table::Table;
use std::sync::Arc;

const IOX: &str = "iox";
const TIME: &str = "time";

/// Plans a query. The schema `iox` exists only for a query that mentions it. Otherwise `SHOW TABLES` would list each
/// table twice.
///
/// For an InfluxDB client, `iox` also becomes the default schema if planning fails for lack of a column `time`. That is
/// only a fallback, because the added column can change a query's meaning. In `SELECT date_trunc('hour', timestamp) AS
/// time … GROUP BY time`, the query would group by that column instead of by the alias.
///
/// # Errors
/// If [`reports::plan`] refuses the text.
pub(crate) async fn plan(
    state: &mut SessionState,
    sql: &str,
    lookup: &dyn Lookup,
    is_for_influxdb: bool,
) -> Result<LogicalPlan, Error> {
    if sql.to_ascii_lowercase().contains(IOX) {
        register(state)?;
    }
    if is_for_influxdb {
        // The query builder of Grafana offers `variance` as a name for `var`.
        let variance = AggregateUDF::clone(&*state.udaf("var")?).with_aliases(["variance"]);
        state.register_udaf(Arc::new(variance))?;
    }
    match reports::plan(state, sql, lookup).await {
        Err(error) if is_for_influxdb && error.message.starts_with(&format!("no column `{TIME}`")) => {
            register(state)?;
            IOX.clone_into(&mut state.config_mut().options_mut().catalog.default_schema);
            reports::plan(state, sql, lookup).await
        }
        planned => planned,
    }
}

fn register(state: &SessionState) -> Result<()> {
    let Some(catalog) = state.catalog_list().catalog(CATALOG) else { return Ok(()) };
    let Some(tables) = catalog.schema(SCHEMA) else { return Ok(()) };
    catalog.register_schema(IOX, Arc::new(Iox(tables))).map(drop)
}

/// Views of the tables that the query's permissions allow.
#[derive(Debug)]
struct Iox(Arc<dyn SchemaProvider>);

#[async_trait]
impl SchemaProvider for Iox {
    fn table_names(&self) -> Vec<String> {
        self.0.table_names()
    }

    fn table_exist(&self, name: &str) -> bool {
        self.0.table_exist(name)
    }

    async fn table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        let Some(table) = self.0.table(name).await? else { return Ok(None) };
        let schema = table.schema();
        let time = Table::from_name(name).map(|table| table.definition().time);
        let Some(time) = time.filter(|_| schema.index_of(TIME).is_err()) else { return Ok(Some(table)) };
        let columns = std::iter::once(ident(time).alias(TIME)).chain(schema.fields().iter().map(|it| ident(it.name())));
        let view = LogicalPlanBuilder::scan(name, provider_as_source(table), None)?.project(columns)?.build()?;
        Ok(Some(Arc::new(ViewTable::new(view, None))))
    }
}
