//! `sketch_scale(sketch, factor)`: multiplies a sketch's samples by a factor, so that sketches in different units can
//! be merged.
//!
//! For example, `sketch_scale(sketch, 1000)` turns a sketch of seconds into one of milliseconds.
use super::decode;
use crate::functions::simple;
use arrow::array::BinaryArray;
use arrow::datatypes::DataType;
use datafusion::common::cast::{as_binary_array, as_float64_array};
use datafusion::common::exec_datafusion_err;
use datafusion::error::Result;
use datafusion::logical_expr::ScalarUDF;
use sketches_ddsketch::{Config, DDSketch};
use std::sync::Arc;

pub(crate) fn function() -> ScalarUDF {
    simple::function("sketch_scale", vec![DataType::Binary, DataType::Float64], DataType::Binary, |arguments| {
        let mut found: Vec<Option<Vec<u8>>> = Vec::new();
        for (sketch, factor) in as_binary_array(&arguments[0])?.iter().zip(as_float64_array(&arguments[1])?) {
            found.push(sketch.zip(factor).map(|(sketch, factor)| scaled(sketch, factor)).transpose()?);
        }
        Ok(Arc::new(BinaryArray::from_iter(found)))
    })
}

/// Rebuilds a sketch with every value multiplied by `factor`. `DDSketch` does not expose its bins, so the end of each
/// bin is found by a binary search over the ranks, the positions of the values in sorted order.
fn scaled(bytes: &[u8], factor: f64) -> Result<Vec<u8>> {
    if factor == 1.0 {
        return Ok(bytes.to_vec());
    }
    let sketch = decode(bytes)?;
    let count = sketch.count();
    let value_at = |rank: usize| {
        // Aim at the middle of a rank, which is safe from rounding. The first and last ranks give the exact extremes.
        let q = if rank == 0 { 0.0 } else { ((rank as f64 + 0.5) / (count - 1) as f64).min(1.0) };
        sketch.quantile(q).ok().flatten().unwrap_or(f64::NAN)
    };
    let mut result = DDSketch::new(Config::defaults());
    let mut first = 0;
    while first < count {
        let value = value_at(first);
        if !(value * factor).is_finite() {
            return Err(exec_datafusion_err!("sketch_scale: {value} times {factor} is not a finite number"));
        }
        let mut last = first;
        let mut end = count;
        while end - last > 1 {
            let middle = last + (end - last) / 2;
            if value_at(middle) == value {
                last = middle;
            } else {
                end = middle;
            }
        }
        result.add_with_count(value * factor, (end - first) as u64);
        first = end;
    }
    Ok(result.to_java_bytes())
}
