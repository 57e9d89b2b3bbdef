//! Puts the schemas `kept` and `reports` into `information_schema`, which `SHOW TABLES` reads.
//!
//! Their names come from the store and from the server, so they are fetched only for a query that may list them. The
//! prompt and Flight can then list the other tables while the store is away.
use super::Engine;
use crate::error::Error;
use crate::plan::report_calls;
use crate::scan::kept::KeptTables;
use crate::scan::snapshot::{CATALOG, Sources};
use crate::walk::any_node;
use async_trait::async_trait;
use datafusion::catalog::{SchemaProvider, TableProvider};
use datafusion::error::DataFusionError;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Expr, LogicalPlan, Operator, TableType};
use std::sync::Arc;

/// True for a scan of a table that lists other tables.
fn is_listing(plan: &LogicalPlan) -> bool {
    let LogicalPlan::TableScan(scan) = plan else { return false };
    let name = &scan.table_name;
    name.schema() == Some("information_schema") && ["tables", "columns", "schemata"].contains(&name.table())
}

/// True for a condition such as `table_schema = 'public'`, which rules out `kept` and `reports`.
fn names_other_schemas(condition: &Expr) -> bool {
    let (tested, names) = match condition {
        Expr::BinaryExpr(it) if it.op == Operator::Eq => (&it.left, std::slice::from_ref(&*it.right)),
        Expr::InList(it) if !it.negated => (&it.expr, &it.list[..]),
        _ => return false,
    };
    let is_other = |name: &Expr| {
        let text = name.as_literal().and_then(|literal| literal.try_as_str()?);
        text.is_some_and(|text| ![metlog_kept::SCHEMA, report_calls::SCHEMA].contains(&text))
    };
    tested.try_as_col().is_some_and(|column| column.name == "table_schema") && names.iter().all(is_other)
}

/// True if a node reads a listing, and may keep the rows of `kept` or `reports`.
fn needs_names(node: &LogicalPlan) -> bool {
    let rules_them_out = match node {
        LogicalPlan::Filter(filter) => split_conjunction(&filter.predicate).into_iter().any(names_other_schemas),
        _ => false,
    };
    !rules_them_out && node.inputs().into_iter().any(is_listing)
}

/// Adds the tables that the query's user may read, if `plan` may list them. This comes after planning, because it replaces
/// the schema in which the planner finds reports.
pub(super) async fn complete(
    engine: &Engine,
    state: &SessionState,
    plan: &LogicalPlan,
    sources: &Sources,
) -> Result<(), Error> {
    if !any_node(plan, needs_names) {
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
