//! `binned_quantile(x, q, weight)`: a weighted quantile in bounded memory.
//!
//! Values are counted in bins that are at most 0.4 % wide, and the result is the least value in the bin that holds the
//! wanted rank. The result is therefore a value that occurred. Unlike a t-digest's result, it does not depend on the
//! order of the rows.
use crate::functions::aggregates;
use arrow::array::ArrayRef;
use arrow::datatypes::DataType;
use datafusion::common::cast::{as_binary_array, as_float64_array};
use datafusion::common::{HashMap, ScalarValue, exec_err};
use datafusion::error::Result;
use datafusion::logical_expr::{Accumulator, AggregateUDF};

/// The number of low bits of a double that do not affect its bin. A bin's values thus share their sign, their exponent
/// and the first eight bits of their mantissa.
const IGNORED_BITS: u32 = 44;
/// Absorbs rounding errors in the summed weights, which could otherwise push a rank on a bin's edge into the next bin.
const TOLERANCE: f64 = 1e-10;

pub(crate) fn function() -> AggregateUDF {
    let state = vec![DataType::Binary, DataType::Float64];
    aggregates::function::<Bins>("binned_quantile", vec![DataType::Float64; 3], DataType::Float64, state)
}

#[derive(Debug)]
struct Bin {
    least: f64,
    weight: f64,
}

#[derive(Debug, Default)]
pub(super) struct Bins {
    bins: HashMap<u64, Bin>,
    q: Option<f64>,
}

impl Bins {
    /// Ignores a value that is not finite, or has no weight.
    pub(super) fn add(&mut self, value: f64, weight: f64) {
        if !(value.is_finite() && weight > 0.0) {
            return;
        }
        let bin = self.bins.entry(value.to_bits() >> IGNORED_BITS).or_insert(Bin { least: value, weight: 0.0 });
        bin.least = bin.least.min(value);
        bin.weight += weight;
    }

    pub(super) fn quantile(&self, q: f64) -> Option<f64> {
        let mut bins = Vec::from_iter(self.bins.values());
        bins.sort_unstable_by(|one, two| one.least.total_cmp(&two.least));
        let rank = (q - TOLERANCE) * bins.iter().map(|bin| bin.weight).sum::<f64>();
        let mut so_far = 0.0;
        let found = bins.iter().find(|bin| {
            so_far += bin.weight;
            so_far >= rank
        });
        found.map(|bin| bin.least)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.bins.allocation_size()
    }

    fn set_q(&mut self, column: &ArrayRef) -> Result<()> {
        for q in as_float64_array(column)?.iter().flatten() {
            if *self.q.get_or_insert(q) != q || !(0.0..=1.0).contains(&q) {
                return exec_err!("binned_quantile: the second argument must be a constant from 0 to 1, not {q}");
            }
        }
        Ok(())
    }
}

impl Accumulator for Bins {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for row in as_float64_array(&values[0])?.iter().zip(as_float64_array(&values[2])?) {
            if let (Some(value), Some(weight)) = row {
                self.add(value, weight);
            }
        }
        self.set_q(&values[1])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        for state in as_binary_array(&states[0])?.iter().flatten() {
            let (numbers, _) = state.as_chunks::<8>();
            for [least, weight] in numbers.as_chunks::<2>().0 {
                self.add(f64::from_le_bytes(*least), f64::from_le_bytes(*weight));
            }
        }
        self.set_q(&states[1])
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let numbers = self.bins.values().flat_map(|bin| [bin.least, bin.weight]).map(f64::to_le_bytes);
        Ok(vec![ScalarValue::Binary(Some(Vec::from_iter(numbers).into_flattened())), ScalarValue::Float64(self.q)])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(ScalarValue::Float64(self.q.and_then(|q| self.quantile(q))))
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.heap_bytes()
    }
}
