//! Puts the schemas `kept` and `reports` into `information_schema`, which `SHOW TABLES` reads.
//!
//! Their names come from the store and from the server, so they are fetched only for a query that lists tables.
use super::Engine;
use crate::error::Error;
use crate::plan::report_calls;
use crate::scan::kept::KeptTables;
use crate::scan::snapshot::{CATALOG, Sources};
use async_trait::async_trait;
use datafusion::catalog::{SchemaProvider, TableProvider};
use datafusion::error::DataFusionError;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::TableType;
use regex::Regex;
use std::sync::{Arc, LazyLock};

static LISTS_TABLES: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?i)\b(?:show(?:\s+full|\s+extended)*|information_schema)\W+(?:tables|columns|schemata)\b")
        .expect("a constant pattern is valid")
});

/// Adds the tables that the query's user may read, if `sql` lists tables. The query must have been planned, because this
/// replaces the schema in which the planner finds reports.
pub(super) async fn complete(engine: &Engine, state: &SessionState, sql: &str, sources: &Sources) -> Result<(), Error> {
    if !LISTS_TABLES.is_match(sql) {
        return Ok(());
    }
    let Some(catalog) = state.catalog_list().catalog(CATALOG) else { return Ok(()) };

    let kept = KeptTables::new(sources.kept(), sources.permissions().clone(), sources.gaps().clone());
    kept.open_all().await?;
    catalog.register_schema(metlog_kept::SCHEMA, Arc::new(kept))?;

    if let Some((source, _)) = &engine.reports {
        let names = source.names(sources.permissions()).await?;
        catalog.register_schema(report_calls::SCHEMA, Arc::new(ReportNames(names)))?;
    }
    Ok(())
}

/// The reports as views without columns. To know these, each report would have to be planned, which may need a time range.
#[derive(Debug)]
struct ReportNames(Vec<String>);

#[async_trait]
impl SchemaProvider for ReportNames {
    fn table_names(&self) -> Vec<String> {
        self.0.clone()
    }

    fn table_exist(&self, name: &str) -> bool {
        self.0.iter().any(|known| known == name)
    }

    async fn table(&self, _name: &str) -> Result<Option<Arc<dyn TableProvider>>, DataFusionError> {
        Ok(None)
    }

    async fn table_type(&self, _name: &str) -> Result<Option<TableType>, DataFusionError> {
        Ok(Some(TableType::View))
    }
}
