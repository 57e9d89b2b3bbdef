//! The `sample_metadata` table: the types and help texts of the metrics in `samples`.
use super::pings::times;
use super::{Column, ColumnEncoding, Definition, RowBuilder, Table, TableRows, timestamp_type};
use crate::packed::Packed;
use arrow::array::RecordBatch;
use arrow::datatypes::DataType::Utf8;
use arrow::error::ArrowError;
use std::sync::Arc;

/// See [`super::Table::definition`]. The table has no owner, because remote write 1.0 sends metadata without labels.
pub(super) fn definition() -> Definition {
    let word = &[ColumnEncoding::Word];
    let types = "`counter`, `gauge`, `histogram`, `gaugehistogram`, `summary`, `info`, `stateset` or `unknown`";
    let columns = vec![
        Column::new("timestamp", timestamp_type(), &[ColumnEncoding::Time], "when the listener received it"),
        Column::new("name", Utf8, &[ColumnEncoding::Label], "metric name, without `_bucket`, `_sum` or `_count`"),
        Column::new("type", Utf8, word, types),
        Column::new("help", Utf8, word, "description; may be empty"),
        Column::new("unit", Utf8, word, "unit; may be empty"),
    ];
    let row = "About one row per metric of remote write, listener and hour. The ledger does not count these rows.";
    Definition::new(row, &["name", "timestamp"], columns).with_time("timestamp").uncounted()
}

/// Builds a batch for the `sample_metadata` table.
#[derive(Debug, Default)]
pub struct Rows {
    timestamp: Vec<i64>,
    texts: [Packed; 4],
}

impl Rows {
    /// Appends a row. `texts` holds the columns `name`, `type`, `help` and `unit`.
    pub fn push(&mut self, timestamp: i64, texts: [&str; 4]) {
        self.timestamp.push(timestamp);
        for (column, text) in self.texts.iter_mut().zip(texts) {
            column.push(text);
        }
    }
}

impl RowBuilder for Rows {
    fn len(&self) -> usize {
        self.timestamp.len()
    }

    fn text_bytes(&self) -> usize {
        self.texts.iter().map(|column| column.bytes.len()).sum()
    }

    fn finish(&mut self) -> Result<RecordBatch, ArrowError> {
        let mut columns = vec![times(&mut self.timestamp)];
        for column in &mut self.texts {
            columns.push(Arc::new(column.texts()?));
        }
        RecordBatch::try_new(Table::SampleMetadata.schema(), columns)
    }
}

impl TableRows for Rows {
    const TABLE: Table = Table::SampleMetadata;
}
