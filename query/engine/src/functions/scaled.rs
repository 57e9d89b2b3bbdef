//! `scaled(total, count, samples)`: scales a total over a timer's received samples to all the calls that they stand for.
//!
//! Rows with different sample rates have the mean `sum(scaled(sum, count, samples)) / sum(count)`. Rollups can give that
//! sum, because they keep rows with different rates apart.
use super::simple;
use arrow::array::Float64Array;
use arrow::datatypes::DataType;
use datafusion::common::cast::{as_float64_array, as_int64_array};
use datafusion::logical_expr::ScalarUDF;
use std::sync::Arc;

pub(crate) const SCALED: &str = "scaled";

pub(super) fn function() -> ScalarUDF {
    let types = vec![DataType::Float64, DataType::Float64, DataType::Int64];
    simple::function(SCALED, types, DataType::Float64, |arguments| {
        let totals = as_float64_array(&arguments[0])?;
        let counts = as_float64_array(&arguments[1])?;
        let samples = as_int64_array(&arguments[2])?;
        let scale = |((total, count), samples): ((Option<f64>, Option<f64>), Option<i64>)| {
            Some(total? * (count? / samples.filter(|samples| *samples != 0)? as f64))
        };
        Ok(Arc::new(totals.iter().zip(counts).zip(samples).map(scale).collect::<Float64Array>()))
    })
}
