//! Combines the summaries, or the rollups, of a day's merged objects into one object, so that a query of the day opens
//! one file instead of many.
//!
//! The rows of these parts are copied, and never added up. Parts that are sorted by metric name are interleaved:
//!
//! ```text
//! part of hour 0    cpu, load
//! part of hour 1    cpu, mem
//! result            cpu, cpu, load, mem
//! ```
use super::decode::decode_as;
use super::encode::{config, merged_properties, side_properties};
use super::series_keys::finish_with_directory;
use crate::error::Result;
use crate::layout::{self, Side};
use arrow::array::{AsArray, RecordBatch, StringArray};
use arrow::compute::interleave_record_batch;
use bytes::Bytes;
use metlog_catalog::series::directory::DirectoryWriter;
use metlog_model::table::Table;
use metlog_model::trace_summary;
use metlog_store::checksum::add_to_parquet;
use metlog_store::parquet::summary_properties;
use parquet::arrow::ArrowWriter;

/// If the parts are sorted by this column, the result is sorted too. That keeps each metric's rows together, for
/// queries that read a few metrics over a long time.
const KEY: &str = "name";

pub(crate) fn combine_sides(table: Table, side: Side, parts: Vec<Bytes>, compression_level: i32) -> Result<Bytes> {
    let schema = match side {
        Side::Rollup(_) => crate::rollup::schema(),
        _ if layout::has_traces(table) => trace_summary::schema().clone(),
        _ => table.schema(),
    };
    let parts = parts.into_iter().map(|part| decode_as(schema.clone(), part)).collect::<Result<Vec<_>>>()?;
    let properties = if layout::has_traces(table) {
        summary_properties(&config(compression_level))?
    } else {
        let rows = parts.iter().map(|(rows, _)| rows).sum();
        side_properties(table, side, merged_properties(table, rows, compression_level)?.set_sorting_columns(None))
    };
    let mut writer = ArrowWriter::try_new(Vec::new(), schema.clone(), Some(properties))?;
    let mut directory = DirectoryWriter::default();
    // For each part, the batch that is being written, and its remaining batches.
    let mut cursors: Vec<_> =
        parts.into_iter().map(|(_, rest)| (RecordBatch::new_empty(schema.clone()), rest)).collect();
    loop {
        for (next, rest) in &mut cursors {
            while next.num_rows() == 0
                && let Some(batch) = rest.next()
            {
                *next = batch?;
            }
        }
        cursors.retain(|(next, _)| next.num_rows() > 0);
        if cursors.is_empty() {
            return Ok(add_to_parquet(finish_with_directory(writer, directory)?, &[])?);
        }
        let batches: Vec<&RecordBatch> = cursors.iter().map(|(next, _)| next).collect();
        let (counts, rows) = first_rows(&batches);
        let rows = interleave_record_batch(&batches, &rows)?;
        writer.write(&rows)?;
        if table == Table::Metrics {
            directory.add(&rows)?;
        }
        for ((next, _), count) in cursors.iter_mut().zip(counts) {
            *next = next.slice(count, next.num_rows() - count);
        }
    }
}

/// Chooses the rows that can be written before a further batch must be read.
///
/// Returns the number of rows taken from each batch, and the rows as (batch, row) pairs in sorted order. One batch is
/// always taken completely, so the merge makes progress even if a part is not sorted.
fn first_rows(batches: &[&RecordBatch]) -> (Vec<usize>, Vec<(usize, usize)>) {
    let keys: Option<Vec<&StringArray>> = batches.iter().map(|it| it.column_by_name(KEY)?.as_string_opt()).collect();
    let Some(keys) = keys else {
        let count = batches[0].num_rows();
        return (vec![count], (0..count).map(|row| (0, row)).collect());
    };
    // A part's unread rows cannot sort before the greatest key in its current batch. `bound` is the least of these
    // greatest keys, so no unread row of any part sorts before it, and all rows up to `bound` can be written.
    let bound = keys.iter().map(|keys| keys.iter().max()).min().flatten().flatten();
    let counts: Vec<usize> = keys.iter().map(|keys| keys.iter().take_while(|key| *key <= bound).count()).collect();
    let mut rows: Vec<_> =
        counts.iter().enumerate().flat_map(|(at, count)| (0..*count).map(move |row| (at, row))).collect();
    rows.sort_by_key(|(at, row)| keys[*at].value(*row));
    (counts, rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{read, strings};
    use metlog_model::table::metrics_rows;
    use metlog_model::window::{Metric, MetricData, Window};

    fn part(names: &[String]) -> Bytes {
        let gauge = |name: &String| Metric {
            name: name.as_str().into(),
            tags: Vec::new().into(),
            fresh: true,
            data: MetricData::Gauge { value: 1.0 },
        };
        let rows = names.iter().map(gauge).collect();
        let hostname = "h".into();
        let window = Window { end: 1, length: 1, hostname, values: 1, bad_lines: 0, packets: 1, lines: 1, rows };
        let mut writer = ArrowWriter::try_new(Vec::new(), Table::Metrics.schema(), None).unwrap();
        writer.write(&metrics_rows([&window]).unwrap()).unwrap();
        writer.into_inner().unwrap().into()
    }

    #[test]
    fn combined_rows_are_sorted_if_their_parts_are_and_complete_in_any_case() {
        let names = |count: usize, step: usize| (0..count).map(|n| format!("{:05}", n * step / 3)).collect::<Vec<_>>();
        let mut parts = vec![names(5_000, 1), names(0, 1), names(3_000, 7), names(1, 1), names(4_500, 0)];
        let combined = |parts: &[Vec<String>]| {
            let parts = parts.iter().map(|names| part(names)).collect();
            strings(&read(combine_sides(Table::Metrics, Side::Summary, parts, 1).unwrap()), KEY)
        };
        let sorted = |mut names: Vec<String>| {
            names.sort();
            names
        };
        assert_eq!(combined(&parts), sorted(parts.concat()));
        parts[2].reverse();
        assert_eq!(sorted(combined(&parts)), sorted(parts.concat()));
    }
}
