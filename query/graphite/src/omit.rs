//! Removes the [`OmittedTags`] from the results of queries, which have the keys of a row's tags in the column `k` and
//! their values in `v`. The rest of the API then sees one series, whether or not a row had such a tag.
use super::rows::{MetricSource, list_of};
use arrow::array::{ListBuilder, RecordBatch, StringBuilder};
use futures::FutureExt;
use futures::future::BoxFuture;
use metlog_engine::output::MaybePartial;
use metlog_model::omitted_tags::OmittedTags;
use metlog_read::error::Error;
use std::sync::Arc;

/// A source of rows that lack the omitted tags.
pub struct Omitting<S> {
    source: S,
    omitted: OmittedTags,
    reader: String,
}

impl<S: MetricSource> Omitting<S> {
    pub fn new(source: S, omitted: OmittedTags) -> Omitting<S> {
        // An index of names fits only the tags that it was built with.
        let reader = format!("{} {omitted:?}", source.reader());
        Omitting { source, omitted, reader }
    }

    /// Returns the batch without the omitted tags, or `None` if it has no tags.
    fn without_tags(&self, batch: &RecordBatch) -> Option<RecordBatch> {
        let keys = list_of(batch.column_by_name("k")?)?;
        let values = list_of(batch.column_by_name("v")?)?;
        let mut kept_keys = ListBuilder::new(StringBuilder::new());
        let mut kept_values = ListBuilder::new(StringBuilder::new());
        for row in 0..batch.num_rows() {
            let tags = keys.texts(row).into_iter().zip(values.texts(row));
            for (key, value) in tags.filter(|(key, value)| !self.omitted.has(key, value)) {
                kept_keys.values().append_value(key);
                kept_values.values().append_value(value);
            }
            kept_keys.append(true);
            kept_values.append(true);
        }
        let mut columns = Vec::new();
        for (field, column) in batch.schema_ref().fields().iter().zip(batch.columns()) {
            let column = match field.name().as_str() {
                "k" => Arc::new(kept_keys.finish()),
                "v" => Arc::new(kept_values.finish()),
                _ => Arc::clone(column),
            };
            columns.push((field.name(), column));
        }
        RecordBatch::try_from_iter(columns).ok()
    }
}

impl<S: MetricSource> MetricSource for Omitting<S> {
    fn rows(&self, sql: String) -> BoxFuture<'_, Result<MaybePartial<Vec<RecordBatch>>, Error>> {
        if self.omitted.is_empty() {
            return self.source.rows(sql);
        }
        async move {
            let found = self.source.rows(sql).await?;
            let strip = |batch| self.without_tags(&batch).unwrap_or(batch);
            Ok(found.map(|batches, _| batches.into_iter().map(strip).collect()))
        }
        .boxed()
    }

    fn reader(&self) -> &str {
        &self.reader
    }

    fn budget_bytes(&self) -> u64 {
        self.source.budget_bytes()
    }
}
