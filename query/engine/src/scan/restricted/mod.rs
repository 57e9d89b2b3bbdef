//! Filters a table for a restricted reader.
//!
//! The permission is an ordinary condition on the table's scan. So the scan skips the other loggers' rows as it would
//! for `where logger = 'shop'`, and the condition is part of every key in the cache of aggregates.
//!
//! A scan applies its conditions in any order, so each of them may run on hidden rows. A condition that fails, as
//! `cast(payload as int) > 0` can, would then reveal such a row. A [`barrier`] above the permission therefore lets only
//! [`harmless`] expressions into the scan.
pub(crate) mod barrier;
mod harmless;

use crate::permissions::{Permissions, columns_of};
use crate::scan::forward::forward_scan;
use crate::scan::predicate::Predicate;
use crate::service;
use arrow::datatypes::SchemaRef;
use barrier::Barrier;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{DFSchema, internal_datafusion_err};
use datafusion::error::Result;
use datafusion::functions::core::expr_fn::get_field;
use datafusion::functions::string::expr_fn::starts_with;
use datafusion::logical_expr::expr_rewriter::unnormalize_cols;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType, ident, lit};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExecBuilder;
use harmless::is_harmless;
use metlog_model::table::{Owner, PARTITION_COLUMNS, Table};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A table restricted to the rows that a user may see.
#[derive(Debug)]
pub(crate) struct Filtered {
    table: Table,
    /// What decides which logger a row belongs to.
    owner: Owner,
    inner: Arc<dyn TableProvider>,
    permissions: Arc<Permissions>,
}

impl Filtered {
    /// Wraps `inner` so that only permitted rows are visible. Returns `inner` itself for an unrestricted user, and
    /// `None` if a restricted user may not read the table at all.
    pub(crate) fn wrap(
        table: Table,
        inner: Arc<dyn TableProvider>,
        permissions: &Arc<Permissions>,
    ) -> Option<Arc<dyn TableProvider>> {
        if !permissions.is_restricted() {
            return Some(inner);
        }
        let owner = table.definition().owner?;
        Some(Arc::new(Filtered { table, owner, inner, permissions: Arc::clone(permissions) }))
    }
}

impl TableProvider for Filtered {
    fn schema(&self) -> SchemaRef {
        self.inner.schema()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        self.inner.supports_filters_pushdown(filters)
    }

    forward_scan!(Filtered::plan_scan);
}

impl Filtered {
    async fn plan_scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let schema = self.schema();
        let wanted = projection.cloned().unwrap_or_else(|| (0..schema.fields().len()).collect());
        let mut read = wanted.clone();
        for name in columns_of(self.table, self.owner) {
            let at = schema.index_of(name)?;
            if !read.contains(&at) {
                read.push(at);
            }
        }
        // The table applies only time ranges exactly, so any other filter may be withheld from it.
        let columns = DFSchema::try_from(Arc::clone(&schema))?;
        let mut filters = unnormalize_cols(filters.iter().cloned());
        filters.retain(|filter| {
            is_of_times(self.table, &Predicate::from_expr(filter))
                || state.create_physical_expr(filter.clone(), &columns).is_ok_and(|it| is_harmless(&it, &schema))
        });
        let rows = self.inner.scan(state, Some(&read), &filters, None).await?;
        let is_visible = state.create_physical_expr(self.is_visible(state)?, &DFSchema::try_from(rows.schema())?)?;
        let visible = FilterExecBuilder::new(is_visible, rows).apply_projection(Some((0..wanted.len()).collect()))?;
        Ok(Barrier::above(Arc::new(visible.build()?)))
    }

    /// Returns the condition that holds for exactly the rows that [`Permissions::filter`] keeps.
    fn is_visible(&self, state: &dyn Session) -> Result<Expr> {
        let Some(names) = self.permissions.loggers().filter(|names| !names.is_empty()) else { return Ok(lit(false)) };
        let call = |name: &str, arguments: Vec<Expr>| {
            let function = state.scalar_functions().get(name);
            function.map(|function| function.call(arguments)).ok_or_else(|| internal_datafusion_err!("no {name}"))
        };
        let Owner::Column(owner) = self.owner else {
            let pattern = format!("^(?:{})$", Vec::from_iter(names.iter().map(|name| regex::escape(name))).join("|"));
            let services = call("services_of", vec![ident("name"), ident("tags")])?;
            return call("array_regexp_like", vec![services, lit(pattern)]);
        };
        let by_owner = is_among(ident(owner), names);
        if self.table != Table::Messages {
            return Ok(by_owner);
        }
        // Each part tests the logger or the field alone, so that a scan can test the part on a dictionary.
        let field = || get_field(ident("fields"), service::FIELD);
        let by_field = is_among(field(), names).and(field().not_eq(lit("")));
        if names.iter().all(|name| service::rules().logger_patterns(name).next().is_none()) {
            return Ok(by_owner.or(by_field));
        }
        let has_no_field = field().is_null().or(field().eq(lit("")));
        let by_rule = is_among(call("service_of", vec![ident(owner), lit("")])?, names);
        Ok(by_owner.or(by_field).or(has_no_field.and(by_rule)))
    }
}

fn is_among(value: Expr, names: &BTreeSet<String>) -> Expr {
    value.in_list(names.iter().map(|name| lit(name.as_str())).collect(), false)
}

/// Returns a condition that holds for at least the rows that a restricted user may see, so that the listener need not
/// send other rows. Returns `None` for `metrics`, because no simple condition describes who owns a metric.
pub(crate) fn may_be_visible(table: Table, permissions: &Permissions) -> Option<Expr> {
    let loggers = permissions.loggers()?;
    let Owner::Column(owner) = table.definition().owner? else { return None };
    let by_owner = is_among(ident(owner), loggers);
    if table != Table::Messages {
        return Some(by_owner);
    }
    // A permitted name may also be that of a service. A message belongs to a service if one of its fields names the
    // service, or if a rule assigns the message's logger to the service.
    let by_field = is_among(get_field(ident("fields"), service::FIELD), loggers);
    let patterns = loggers.iter().flat_map(|name| service::rules().logger_patterns(name));
    let by_rules = patterns.map(|pattern| match pattern.strip_suffix('*') {
        Some(prefix) => starts_with(ident(owner), lit(prefix)),
        None => ident(owner).eq(lit(pattern)),
    });
    Some(by_rules.fold(by_owner.or(by_field), Expr::or))
}

/// Returns true for a comparison of the time or a partition column with constants. Such a comparison never fails, and
/// depends on nothing but a row's time.
pub(crate) fn is_of_times(table: Table, predicate: &Predicate) -> bool {
    let is_partition = |column: &str| PARTITION_COLUMNS.iter().any(|(name, _)| *name == column);
    predicate.only_compares(&|column| column == table.definition().time || is_partition(column))
}
