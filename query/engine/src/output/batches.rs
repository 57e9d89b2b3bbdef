//! A result as Arrow batches.
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;

/// A result.
#[derive(Debug, Clone)]
pub struct Batches {
    /// The columns, even if there are no rows.
    pub schema: SchemaRef,
    /// The rows, in order.
    pub batches: Vec<RecordBatch>,
    /// Why the result is partial, if it is.
    pub partial: Option<String>,
}

impl Batches {
    /// How many rows there are.
    pub fn rows(&self) -> usize {
        self.batches.iter().map(RecordBatch::num_rows).sum()
    }
}
