//! The SQL functions that a query may use: metlog's own, and an allow-list of DataFusion's ([`listed`]). A function
//! whose output can be much larger than its input is wrapped in a *guard*, which limits the size of the output
//! ([`growth`]).
//!
//! **Invariant.** Only reviewed functions are available, so a DataFusion upgrade adds nothing unnoticed. A test
//! compares the list with DataFusion's registry, in both directions.
mod aggregates;
pub(crate) mod attributes;
pub(crate) mod charts;
mod checked;
mod derived;
mod documents;
pub(crate) mod duration;
mod exception;
mod extract;
mod extreme;
mod formats;
mod growth;
pub(crate) mod hive;
mod json;
pub(crate) mod listed;
pub(crate) mod of_others;
pub(crate) mod operators;
mod percentile;
mod regex;
mod regex_list;
pub(crate) mod scaled;
pub(crate) mod short_circuit;
pub(crate) mod simple;
pub(crate) mod sketch;
mod text_maps;
pub(crate) mod time;
pub(crate) mod trace_calls;
mod trace_tree;
mod types;

use datafusion::execution::session_state::SessionStateBuilder;
use datafusion::logical_expr::planner::ExprPlanner;
use datafusion::logical_expr::{AggregateUDF, ScalarUDF};
use listed::{AGGREGATE, Growth, HIGHER_ORDER, Listed, SCALAR, TABLE, Verdict, WINDOW};
use std::sync::Arc;
use std::time::Duration;

fn own_scalar() -> Vec<Arc<ScalarUDF>> {
    let extract = growth::guarded(Arc::new(regex::extract()), Growth::Text);
    let others = [
        extract,
        Arc::new(derived::exception()),
        Arc::new(derived::pattern()),
        Arc::new(derived::request_failed()),
        Arc::new(derived::service()),
        Arc::new(derived::services()),
        Arc::new(regex_list::like()),
        Arc::new(sketch::quantile()),
        Arc::new(sketch::scale::function()),
        Arc::new(time::bucket()),
        Arc::new(time::calendar::function()),
        Arc::new(duration::bucket()),
        Arc::new(duration::unit()),
        Arc::new(scaled::function()),
        Arc::new(charts::funnel::function()),
        Arc::new(charts::hash::function()),
        Arc::new(attributes::values()),
        Arc::new(attributes::names()),
        Arc::new(text_maps::left_values()),
        Arc::new(text_maps::map_bytes()),
        Arc::new(attributes::exception_text()),
        Arc::new(attributes::any_field_matches()),
        Arc::new(attributes::field_matches()),
        Arc::new(attributes::field_value()),
        Arc::new(extract::function()),
    ];
    json::functions().into_iter().chain(exception::functions()).chain(hive::functions()).chain(others).collect()
}

fn own_aggregate(idle_after: Duration) -> Vec<Arc<AggregateUDF>> {
    [
        percentile::continuous(),
        sketch::merge(),
        charts::cohorts::function(),
        charts::distinct::function(),
        charts::gauges::function(),
        charts::quantile::function(),
        charts::rhythm::gauge_end(idle_after),
        charts::rhythm::last_reports(),
        extreme::arg_max(),
        extreme::arg_min(),
        trace_calls::function(),
        trace_calls::of_summaries(),
        trace_tree::function(),
    ]
    .map(Arc::new)
    .to_vec()
}

/// Replaces the functions in `defaults` with guarded versions of the allowed ones, and adds metlog's own.
/// `idle_after` is the setting `statsd.idle_after`.
pub(crate) fn allowed(mut defaults: SessionStateBuilder, idle_after: Duration) -> SessionStateBuilder {
    let scalar = defaults.scalar_functions().take().unwrap_or_default().into_iter();
    let scalar = scalar.filter_map(|function| match verdict(SCALAR, function.name())? {
        Verdict::Allowed(_) if matches!(function.name(), "nvl" | "nvl2") => Some(hive::nulls::keeping_types(function)),
        Verdict::Allowed(growth) => Some(growth::guarded(function, growth)),
        Verdict::Refused(_) => None,
    });
    let scalar: Vec<_> = scalar.chain(own_scalar()).collect();
    let mut aggregate = defaults.aggregate_functions().take().unwrap_or_default();
    let own = own_aggregate(idle_after);
    let is_replaced = |name: &str| own.iter().any(|function| function.name() == name);
    aggregate.retain(|function| is_allowed(AGGREGATE, function.name()) && !is_replaced(function.name()));
    aggregate.extend(own);
    let mut window = defaults.window_functions().take().unwrap_or_default();
    window.retain(|function| is_allowed(WINDOW, function.name()));
    let mut higher_order = defaults.higher_order_functions().take().unwrap_or_default();
    higher_order.retain(|function| is_allowed(HIGHER_ORDER, function.name()));
    let mut table = defaults.table_functions().take().unwrap_or_default();
    table.retain(|name, _| is_allowed(TABLE, name));
    let mut planners: Vec<Arc<dyn ExprPlanner>> =
        vec![Arc::new(operators::ByOperand), Arc::new(growth::Operators::new())];
    planners.extend(defaults.expr_planners().take().unwrap_or_default());
    defaults
        .with_scalar_functions(scalar)
        .with_aggregate_functions(aggregate)
        .with_window_functions(window)
        .with_higher_order_functions(higher_order)
        .with_table_functions(table)
        .with_expr_planners(planners)
        .with_type_planner(Arc::new(types::SqlTypes))
}

fn verdict(list: &'static [Listed], name: &str) -> Option<Verdict> {
    list.iter().find(|listed| listed.name == name).map(|listed| listed.verdict)
}

fn is_allowed(list: &'static [Listed], name: &str) -> bool {
    matches!(verdict(list, name), Some(Verdict::Allowed(_)))
}

/// Returns the functions that operators and comparisons are planned as. SQL cannot call these by name.
pub(crate) fn of_operators() -> Vec<Arc<ScalarUDF>> {
    let mut functions = growth::Operators::new().into_functions();
    functions.extend(operators::number_order::functions());
    functions.extend([operators::row_key::function(), operators::seconds::function()].map(Arc::new));
    functions.extend([operators::exponents::function(), operators::quotient::function()].map(Arc::new));
    functions.extend([Arc::new(operators::nested_text::function()), hive::substring()]);
    functions
}

/// Returns [`regex::all_groups`], with the same size guard as the `regexp_match` that it replaces.
pub(crate) fn match_all_groups(pattern: ::regex::Regex) -> Arc<ScalarUDF> {
    growth::guarded(Arc::new(regex::all_groups(pattern)), Growth::Text)
}
