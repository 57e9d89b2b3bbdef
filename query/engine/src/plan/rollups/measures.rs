//! Translates an aggregate over the rows of `metrics` into aggregates over a rollup's columns.
//!
//! For example, `count(*)` becomes a sum of the rollup's row counts, and `avg(x)` becomes the sum of the stored sums
//! divided by the sum of the stored counts.
use super::uniform::is_uniform;
use super::{TIME, column_name};
use crate::functions::scaled::SCALED;
use crate::plan::rules::integers::WIDE;
use arrow::datatypes::DataType;
use datafusion::functions_aggregate::sum::sum_udaf;
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::{Expr, cast, ident, lit, when};
use metlog_catalog::rollup::{Combine, MEASURES, ROWS, Resolution};
use metlog_model::sent;

/// Collects the aggregates over a rollup's columns that a query needs.
pub(super) struct Outputs {
    resolution: Resolution,
    pub(super) aggregates: Vec<Expr>,
}

impl Outputs {
    pub(super) fn new(resolution: Resolution) -> Outputs {
        Outputs { resolution, aggregates: Vec::new() }
    }

    /// Returns the value of an aggregate over rows, in terms of [`Outputs::aggregates`]. Returns `None` if the rollup
    /// cannot give the value.
    pub(super) fn value_of(&mut self, expr: &Expr) -> Option<Expr> {
        let Expr::AggregateFunction(call) = expr else { return None };
        let ([argument], params) = (call.params.args.as_slice(), &call.params) else { return None };
        if !params.order_by.is_empty() || !params.filter.iter().all(|filter| is_uniform(filter, self.resolution)) {
            return None;
        }
        let function = call.func.name();
        let ignores_duplicates =
            matches!(function, "min" | "max") || (params.distinct && matches!(function, "count" | "array_agg"));
        if ignores_duplicates && is_uniform(argument, self.resolution) {
            return Some(self.add(call.clone(), argument.clone()));
        }
        let sum = || AggregateFunction { func: sum_udaf(), params: params.clone() };
        // A sum of integers is computed in decimals to avoid overflow, so look through that cast.
        let column = match argument {
            Expr::Cast(cast) if function == "sum" && *cast.field.data_type() == WIDE => column_name(&cast.expr),
            other => column_name(other),
        };
        let combine = match (function, column) {
            _ if params.distinct => return None,
            ("sum", Some("samples")) | ("max", Some(TIME)) => return Some(self.add(call.clone(), argument.clone())),
            ("sketch_merge", Some("sketch")) if self.resolution == Resolution::Hour => {
                return Some(self.add(call.clone(), argument.clone()));
            }
            ("avg", _) => {
                let total = stored(argument, Combine::Sum)?;
                let count = stored(argument, Combine::Count)?;
                return Some(self.add(sum(), total) / self.add(sum(), count));
            }
            ("count", _) => {
                let is_every_row = argument.as_literal().is_some_and(|constant| !constant.is_null());
                let counts = if is_every_row { ident(ROWS.name) } else { stored(argument, Combine::Count)? };
                let count = self.add(sum(), cast(counts, DataType::Int64));
                return when(count.clone().is_not_null(), count).otherwise(lit(0_i64)).ok();
            }
            ("sum", _) => Combine::Sum,
            ("min", _) => Combine::Min,
            ("max", _) => Combine::Max,
            _ => return None,
        };
        Some(self.add(call.clone(), stored(argument, combine)?))
    }

    /// Adds `call` with `argument` in place of the original one, and returns a reference to the result.
    fn add(&mut self, mut call: AggregateFunction, argument: Expr) -> Expr {
        call.params.args = vec![argument];
        let name = format!("aggregate{}", self.aggregates.len());
        self.aggregates.push(Expr::AggregateFunction(call).alias(&name));
        ident(name)
    }
}

/// Returns the rollup's column or map entry that holds the values of `argument`, combined by `combine`.
fn stored(argument: &Expr, combine: Combine) -> Option<Expr> {
    if let Expr::ScalarFunction(call) = argument
        && let ("get_field", [map, key]) = (call.name(), call.args.as_slice())
        && column_name(map) == Some("percentiles")
    {
        let key = key.as_literal()?.try_as_str()??;
        // A rollup combines each entry of `percentiles` in one fixed way. For example, it keeps the maximum of
        // `upper_90`, so only `max` can use that entry. The map also has entries that are not percentiles, whose keys
        // start with `otlp.`. These are not read from a rollup.
        return (!key.starts_with(sent::PREFIX) && Combine::of_percentile(key) == combine).then(|| argument.clone());
    }
    // The rows that a rollup combines have one sample rate, so scaling their sum equals summing the scaled rows.
    if let Expr::ScalarFunction(call) = argument
        && let (SCALED, [total, count, samples]) = (call.name(), call.args.as_slice())
        && (combine, column_name(count), column_name(samples)) == (Combine::Sum, Some("count"), Some("samples"))
    {
        return Some(call.func.call(vec![stored(total, combine)?, count.clone(), samples.clone()]));
    }
    let source = column_name(argument)?;
    MEASURES.iter().find(|it| it.source == source && it.combine == combine).map(|it| ident(it.name))
}
