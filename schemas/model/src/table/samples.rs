//! The `samples` table: one row per sample of Prometheus's remote write, as it was sent.
use super::pings::times;
use super::{Column, ColumnEncoding, Definition, Owner, RowBuilder, Table, TableRows, timestamp_type};
use crate::packed::Packed;
use arrow::array::{Float64Builder, RecordBatch};
use arrow::datatypes::DataType::{Float64, Utf8};
use arrow::error::ArrowError;
use std::sync::Arc;

/// See [`super::Table::definition`].
pub(super) fn definition() -> Definition {
    let label = &[ColumnEncoding::Label];
    let word = &[ColumnEncoding::Word];
    let labels = "all labels but `__name__`, as a JSON object with sorted keys: `json_get_str(labels, 'mode')`";
    let columns = vec![
        Column::new("timestamp", timestamp_type(), &[ColumnEncoding::Time], "the sample's time, in whole milliseconds"),
        Column::new("name", Utf8, label, "metric name: the label `__name__`"),
        Column::new("job", Utf8, word, "a copy of the label `job`; may be empty"),
        Column::new("instance", Utf8, label, "a copy of the label `instance`; may be empty"),
        Column::new("labels", Utf8, word, labels),
        // Values are encoded as `Text`, without a dictionary, because a dictionary doubles their size.
        Column::new("value", Float64, &[ColumnEncoding::Text], "may be NaN or infinite. Null for a staleness marker")
            .or_null(),
    ];
    // `instance` sorts before `labels`, so that a query for one host skips the pages of other hosts.
    let order = &["name", "instance", "labels", "timestamp"];
    Definition::new("One row per sample of remote write. `name` and `labels` identify its series.", order, columns)
        .with_time("timestamp")
        .with_key(&["name", "labels", "timestamp"])
        .with_series(&["name", "labels"])
        .owned_by(Owner::Column("job"))
}

/// Builds a batch for the `samples` table.
#[derive(Debug, Default)]
pub struct Rows {
    timestamp: Vec<i64>,
    texts: [Packed; 4],
    value: Float64Builder,
}

impl Rows {
    /// Appends a row. `texts` holds the columns `name`, `job`, `instance` and `labels`, in UTF-8.
    #[inline]
    #[doc(hidden)]
    pub fn push(&mut self, timestamp: i64, texts: [&[u8]; 4], value: Option<f64>) {
        self.timestamp.push(timestamp);
        for (column, text) in self.texts.iter_mut().zip(texts) {
            column.push(text);
        }
        self.value.append_option(value);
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
        columns.push(Arc::new(self.value.finish()));
        RecordBatch::try_new(Table::Samples.schema(), columns)
    }
}

impl TableRows for Rows {
    const TABLE: Table = Table::Samples;
}
