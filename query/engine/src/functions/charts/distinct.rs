//! `hashed_distinct(hash)`: counts distinct [hashes](super::hash).
//!
//! Charts count users with `hashed_distinct(text_hash(id))`. The partial results of an aggregate are cached between
//! queries, and so must be small. This aggregate's partial result is one binary value for each group, with eight bytes
//! for each hash, which is more compact than that of `count(distinct …)`.
use crate::functions::aggregates;
use arrow::array::ArrayRef;
use arrow::datatypes::DataType;
use datafusion::common::cast::{as_binary_array, as_int64_array};
use datafusion::common::{HashSet, ScalarValue};
use datafusion::error::Result;
use datafusion::logical_expr::{Accumulator, AggregateUDF};

pub(crate) fn function() -> AggregateUDF {
    aggregates::function::<Hashes>("hashed_distinct", vec![DataType::Int64], DataType::Int64, vec![DataType::Binary])
}

#[derive(Debug, Default)]
struct Hashes(HashSet<i64>);

impl Accumulator for Hashes {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.extend(as_int64_array(&values[0])?.iter().flatten());
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        for state in as_binary_array(&states[0])?.iter().flatten() {
            self.0.extend(state.as_chunks::<8>().0.iter().copied().map(i64::from_le_bytes));
        }
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let hashes = Vec::from_iter(self.0.iter().copied().map(i64::to_le_bytes));
        Ok(vec![ScalarValue::Binary(Some(hashes.into_flattened()))])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(ScalarValue::Int64(Some(self.0.len() as i64)))
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.0.allocation_size()
    }
}
