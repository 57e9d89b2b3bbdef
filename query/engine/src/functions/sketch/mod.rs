//! Percentiles that are correct across hours and hosts: `sketch_quantile(sketch_merge(sketch), 0.99)`.
//!
//! A sketch's algorithm is Datadog's DDSketch, and the bytes have the format of its library sketches-java, as in the
//! `sketch` column of the table `metrics`. Every quantile of a sketch is within 1 % of the true value. Sketches merge
//! without loss, whereas a percentile of percentiles has no bound on its error.
pub(super) mod scale;

use super::{aggregates, simple};
use arrow::array::{ArrayRef, BinaryArray, Float64Array};
use arrow::datatypes::DataType;
use datafusion::common::cast::{as_binary_array, as_float64_array};
use datafusion::common::{DataFusionError, ScalarValue, exec_datafusion_err, plan_datafusion_err};
use datafusion::error::Result;
use datafusion::logical_expr::{Accumulator, AggregateUDF, ReturnFieldArgs, ScalarUDF, Signature, Volatility};
use metlog_model::sent::sketch::Bins;
use sketches_ddsketch::DDSketch;
use std::fmt;
use std::sync::Arc;

/// Bytes of one bin in memory.
const BIN_BYTES: usize = 8;

/// `sketch_merge(sketch) -> binary`: merges all sketches into one. Null if there are none.
pub(super) fn merge() -> AggregateUDF {
    aggregates::function::<Merge>("sketch_merge", vec![DataType::Binary], DataType::Binary, vec![DataType::Binary])
}

/// `sketch_quantile(sketch, q) -> double`, with `q` from 0 to 1, at the rank of [`Bins::quantile`]. Null if either
/// argument is null, or the sketch is empty.
pub(super) fn quantile() -> ScalarUDF {
    let signature = Signature::exact(vec![DataType::Binary, DataType::Float64], Volatility::Immutable);
    simple::costly("sketch_quantile", signature, DataType::Float64, check_constant, quantiles)
}

/// Rejects a constant `q` outside 0 to 1 during planning, so that the mistake is reported even if there are no rows.
fn check_constant(arguments: &ReturnFieldArgs) -> Result<()> {
    if let [_, Some(q)] = arguments.scalar_arguments
        && let Ok(ScalarValue::Float64(Some(q))) = q.cast_to(&DataType::Float64)
        && !is_quantile(q)
    {
        return Err(no_quantile(q));
    }
    Ok(())
}

fn is_quantile(q: f64) -> bool {
    (0.0..=1.0).contains(&q)
}

fn no_quantile(q: f64) -> DataFusionError {
    plan_datafusion_err!("sketch_quantile: the second argument must be from 0 to 1, not {q}")
}

#[derive(Default)]
struct Merge(Option<DDSketch>);

impl fmt::Debug for Merge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Merge").field(&self.0.as_ref().map(DDSketch::count)).finish()
    }
}

impl Merge {
    fn add(&mut self, sketches: &BinaryArray) -> Result<()> {
        for bytes in sketches.iter().flatten() {
            let sketch = decode(bytes)?;
            match &mut self.0 {
                None => self.0 = Some(sketch),
                Some(merged) => {
                    let outcome = merged.merge(&sketch);
                    outcome.map_err(|_| exec_datafusion_err!("sketches of different accuracy cannot be merged"))?;
                }
            }
        }
        Ok(())
    }

    fn encoded(&self) -> ScalarValue {
        ScalarValue::Binary(self.0.as_ref().map(DDSketch::to_java_bytes))
    }
}

impl Accumulator for Merge {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        values.iter().try_for_each(|values| self.add(as_binary_array(values)?))
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.update_batch(states)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![self.encoded()])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(self.encoded())
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.0.as_ref().map_or(0, |sketch| sketch.length() * BIN_BYTES)
    }
}

fn quantiles(arrays: &[ArrayRef]) -> Result<ArrayRef> {
    let sketches = as_binary_array(&arrays[0])?;
    let quantiles = as_float64_array(&arrays[1])?;
    let found: Float64Array =
        sketches.iter().zip(quantiles).map(|(sketch, q)| quantile_of(sketch, q)).collect::<Result<_>>()?;
    Ok(Arc::new(found))
}

/// Returns what the SQL function `sketch_quantile` does for one row.
///
/// # Errors
/// If the bytes are no sketch, or `q` is not from 0 to 1.
pub fn quantile_of(sketch: Option<&[u8]>, q: Option<f64>) -> Result<Option<f64>> {
    let (Some(sketch), Some(q)) = (sketch, q) else { return Ok(None) };
    if !is_quantile(q) {
        return Err(no_quantile(q));
    }
    let mut read = Bins::default();
    if read.read(sketch).is_none() {
        // Another program may have encoded the bins in a way that only the library reads.
        read.read(&decode(sketch)?.to_java_bytes()).ok_or_else(|| exec_datafusion_err!("not a sketch"))?;
    }
    if read.bins.is_empty() {
        return Ok(None);
    }
    Ok(Some(match q {
        0.0 if read.min.is_finite() => read.min,
        1.0 if read.max.is_finite() => read.max,
        _ => read.quantile(q),
    }))
}

fn decode(bytes: &[u8]) -> Result<DDSketch> {
    DDSketch::from_java_bytes(bytes).map_err(|error| exec_datafusion_err!("not a sketch: {error}"))
}
