//! A query's result in memory, as Arrow batches.
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;

/// All rows that a query returned, with the schema and a note of any missing data.
#[derive(Debug, Clone)]
pub struct Batches {
    /// The columns, even if there are no rows.
    pub schema: SchemaRef,
    /// The rows, in order.
    pub batches: Vec<RecordBatch>,
    /// The reason why rows may be missing, or `None` if the result is complete.
    pub partial: Option<String>,
}

impl Batches {
    /// Returns the total number of rows in all batches.
    pub fn rows(&self) -> usize {
        self.batches.iter().map(RecordBatch::num_rows).sum()
    }
}
