//! Encodes rows as the keys and values of records, a few at a time.
//!
//! A topic's format decides what a record holds:
//!
//! - `Json`: one row, as a JSON object. The key joins the values of the columns in `topic.key`.
//! - `TraceReport`: one row of the table `pings`, in the JSON format of the tool Distributed-trace. The key is as
//!   above.
//! - `Arrow`: as many rows as fit, as an Arrow IPC stream. The key is the listener's name.
use crate::Batch;
use crate::kafka::{Format, Topic};
use arrow::array::{Array, Int64Array, RecordBatch, StringArray, StructArray, TimestampMicrosecondArray};
use arrow::compute::concat_batches;
use arrow::datatypes::Field;
use arrow::error::ArrowError;
use arrow::ipc::writer::StreamWriter;
use arrow::json::writer::{EncoderOptions, make_encoder};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use metlog_model::streams::{COPIES_BYTES_MAX, expand, shared_bytes};
use metlog_model::time::rfc3339;
use serde_json::Value;
use std::collections::VecDeque;
use std::sync::Arc;

/// How many rows are encoded at a time, which is also the most rows in one Arrow record.
const ROWS_MAX: usize = 1_024;
/// Room for the `metlog-id` header, and Kafka's framing of a record and its batch.
const FRAMING_BYTES: usize = 512;

/// A Kafka record that holds one or more consecutive rows.
#[derive(Debug)]
pub(super) struct Record {
    pub key: Option<String>,
    pub value: Vec<u8>,
    pub rows: usize,
}

impl Record {
    /// Rebuilds the record of a row that was set aside because it was too large. Only the value was kept, so the key is
    /// derived from the value.
    pub(super) fn restore(topic: &Topic, listener: &str, value: Vec<u8>) -> Result<Record, ArrowError> {
        let key = match topic.format {
            Format::Arrow => Some(listener.to_owned()),
            Format::Json => {
                let mut reader = arrow::json::ReaderBuilder::new(topic.table.schema()).build(&value[..])?;
                let rows = reader.next().ok_or_else(|| ArrowError::JsonError("it has no row".to_owned()))??;
                keys(&rows, &topic.key)?.pop().flatten()
            }
            Format::TraceReport => {
                let report: Value = serde_json::from_slice(&value).map_err(|e| ArrowError::JsonError(e.to_string()))?;
                match (report["fromHostAddr"].as_str(), report["toHostAddr"].as_str()) {
                    (Some(source), Some(target)) if !topic.key.is_empty() => Some(format!("{source}/{target}")),
                    _ => None,
                }
            }
        };
        Ok(Record { key, value, rows: 1 })
    }

    /// An upper bound of the record's size at the broker.
    pub(super) fn bytes(&self) -> usize {
        self.key.as_ref().map_or(0, String::len) + self.value.len() + FRAMING_BYTES
    }
}

/// An iterator over a batch's records for one topic, in row order.
pub(super) struct Records<'a> {
    topic: &'a Topic,
    listener: &'a str,
    record_bytes: usize,
    /// The rows that are not encoded yet.
    rows: VecDeque<RecordBatch>,
    /// The records that are encoded, and not returned yet.
    encoded: std::vec::IntoIter<Record>,
}

impl<'a> Records<'a> {
    /// Starts after `skip` rows. Only a record with a single row can exceed `record_bytes`.
    pub(super) fn new(topic: &'a Topic, batch: &'a Batch, skip: usize, record_bytes: usize) -> Records<'a> {
        let mut rows = batch.rows[topic.table].iter().filter(|rows| rows.num_rows() > 0).cloned().collect();
        take_front(&mut rows, skip);
        Records { topic, listener: &batch.listener, record_bytes, rows, encoded: Vec::new().into_iter() }
    }

    /// Takes up to [`ROWS_MAX`] of the remaining rows, and gives each a copy of the fields that rows share. Takes fewer
    /// rows if the copies would be large.
    fn take_expanded(&mut self) -> Result<Vec<RecordBatch>, ArrowError> {
        let mut count_max = ROWS_MAX;
        loop {
            let taken = take_front(&mut self.rows, count_max);
            if count_max == 1 || taken.iter().map(shared_bytes).sum::<usize>() <= COPIES_BYTES_MAX {
                return taken.iter().map(expand).collect();
            }
            for rows in taken.into_iter().rev() {
                self.rows.push_front(rows);
            }
            count_max /= 2;
        }
    }

    /// Takes some of the remaining rows, and encodes them as records.
    fn encode(&mut self) -> Result<Vec<Record>, ArrowError> {
        let rows = concat_batches(&self.topic.table.schema(), &self.take_expanded()?)?;
        let values = match self.topic.format {
            Format::Arrow => return self.arrow(&rows),
            Format::Json => json(&rows)?,
            Format::TraceReport => trace_reports(&rows)?,
        };
        let keys = keys(&rows, &self.topic.key)?;
        Ok(keys.into_iter().zip(values).map(|(key, value)| Record { key, value, rows: 1 }).collect())
    }

    /// Encodes rows as Arrow records, splitting the rows in half until each record fits.
    fn arrow(&self, rows: &RecordBatch) -> Result<Vec<Record>, ArrowError> {
        let mut writer = StreamWriter::try_new(Vec::new(), rows.schema_ref())?;
        writer.write(rows)?;
        let record = Record { key: Some(self.listener.to_owned()), value: writer.into_inner()?, rows: rows.num_rows() };
        if record.bytes() <= self.record_bytes || record.rows == 1 {
            return Ok(vec![record]);
        }
        drop(record);
        let half = rows.num_rows() / 2;
        let mut records = self.arrow(&rows.slice(0, half))?;
        records.extend(self.arrow(&rows.slice(half, rows.num_rows() - half))?);
        Ok(records)
    }
}

impl Iterator for Records<'_> {
    type Item = Result<Record, ArrowError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.encoded.len() == 0 && !self.rows.is_empty() {
            match self.encode() {
                Ok(records) => self.encoded = records.into_iter(),
                Err(error) => return Some(Err(error)),
            }
        }
        self.encoded.next().map(Ok)
    }
}

/// Removes and returns the first `count` rows.
fn take_front(rows: &mut VecDeque<RecordBatch>, mut count: usize) -> Vec<RecordBatch> {
    let mut taken = Vec::new();
    while count > 0
        && let Some(first) = rows.pop_front()
    {
        let length = count.min(first.num_rows());
        if length < first.num_rows() {
            rows.push_front(first.slice(length, first.num_rows() - length));
        }
        taken.push(first.slice(0, length));
        count -= length;
    }
    taken
}

/// Each row's key: the values of the columns `names`, joined by `/`. Without names, every key is `None`.
fn keys(rows: &RecordBatch, names: &[String]) -> Result<Vec<Option<String>>, ArrowError> {
    let mut keys = vec![None::<String>; rows.num_rows()];
    let options = FormatOptions::default();
    for name in names {
        let column = ArrayFormatter::try_new(rows.column(rows.schema_ref().index_of(name)?), &options)?;
        for (row, key) in keys.iter_mut().enumerate() {
            if let Some(key) = key {
                key.push('/');
            }
            column.value(row).write(key.get_or_insert_default())?;
        }
    }
    Ok(keys)
}

/// Encodes each row as a JSON object that has all columns, including those that are null.
fn json(rows: &RecordBatch) -> Result<Vec<Vec<u8>>, ArrowError> {
    let rows = StructArray::from(rows.clone());
    let field = Arc::new(Field::new("", rows.data_type().clone(), false));
    let options = EncoderOptions::default().with_explicit_nulls(true);
    let mut encoder = make_encoder(&field, &rows, &options)?;
    let mut buffer = Vec::new();
    let mut values = Vec::with_capacity(rows.len());
    for row in 0..rows.len() {
        buffer.clear();
        encoder.encode(row, &mut buffer);
        values.push(buffer.clone());
    }
    Ok(values)
}

/// Encodes each row of `pings` as the `TraceReport` JSON of Distributed-trace.
fn trace_reports(rows: &RecordBatch) -> Result<Vec<Vec<u8>>, ArrowError> {
    let text = |name| column::<StringArray>(rows, name);
    let number = |name| column::<Int64Array>(rows, name);
    let source = text("source")?;
    let target = text("target")?;
    let kind = text("kind")?;
    let received = number("received")?;
    let rtt_count = number("rtt_count")?;
    let rtt_sum = number("rtt_sum")?;
    let timestamp = column::<TimestampMicrosecondArray>(rows, "timestamp")?;
    let mut reports = Vec::with_capacity(rows.num_rows());
    for row in 0..rows.num_rows() {
        let [source, target, kind] = [source, target, kind].map(|column| Value::from(column.value(row)));
        // `responseTiming` is the mean round trip. Distributed-trace defines that field as a uint32 of nanoseconds,
        // omitted if there is no measurement. `rtt_sum` is in µs, and `checked_div` gives `None` for a count of 0.
        let nanos = (i128::from(rtt_sum.value(row)) * 1_000).checked_div(rtt_count.value(row).into());
        let timing = nanos.map(|nanos| format!(r#""responseTiming":{},"#, u32::try_from(nanos).unwrap_or(u32::MAX)));
        let report = format!(
            r#"{{"fromHostAddr":{source},"toHostAddr":{target},{}"isTransmissionSuccess":{},"timestamp":"{}","kind":{kind}}}"#,
            timing.unwrap_or_default(),
            received.value(row) > 0,
            rfc3339(timestamp.value(row)),
        );
        reports.push(report.into_bytes());
    }
    Ok(reports)
}

fn column<'a, A: Array + 'static>(rows: &'a RecordBatch, name: &str) -> Result<&'a A, ArrowError> {
    let column = rows.column_by_name(name).and_then(|column| column.as_any().downcast_ref());
    column.ok_or_else(|| ArrowError::SchemaError(format!("the table has no suitable column `{name}`")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::sample_batch;
    use metlog_model::table::{RowBuilder, Table, pings};
    use metlog_model::wire::v1::{Pair, Ping};

    fn decode(table: Table, format: Format, value: &[u8]) -> RecordBatch {
        if format == Format::Arrow {
            return arrow::ipc::reader::StreamReader::try_new(value, None).unwrap().next().unwrap().unwrap();
        }
        arrow::json::ReaderBuilder::new(table.schema()).build(value).unwrap().next().unwrap().unwrap()
    }

    #[test]
    fn every_table_round_trips_from_any_row() {
        let batch = sample_batch().unwrap();
        for table in Table::ALL {
            let all = concat_batches(&table.schema(), &batch.rows[table]).unwrap();
            for (format, limit) in [(Format::Json, 0), (Format::Arrow, 0), (Format::Arrow, usize::MAX)] {
                for skip in 0..=all.num_rows() {
                    let topic = Topic::new(table, format);
                    let mut at = skip;
                    for record in Records::new(&topic, &batch, skip, limit).map(Result::unwrap) {
                        assert!(record.rows == 1 || record.bytes() <= limit);
                        assert_eq!(decode(table, format, &record.value), all.slice(at, record.rows));
                        at += record.rows;
                    }
                    assert_eq!(at, all.num_rows());
                }
            }
        }
    }

    #[test]
    fn trace_reports_include_failures_and_saturate() {
        let pair = Pair { source: "a:4000", target: "b\"", kind: "grpc", ..Pair::default() };
        let mut rows = pings::Rows::default();
        for (received, rtt_sum) in [(2, 1_469), (0, 0), (1, u64::MAX)] {
            rows.push(&Ping { pair, sent: 2, received, rtt_count: received, rtt_sum, ..Ping::default() }, 0);
        }
        let mut batch = sample_batch().unwrap();
        batch.rows[Table::Pings] = vec![rows.finish().unwrap()];
        let topic = Topic::new(Table::Pings, Format::TraceReport);
        let mut records = Records::new(&topic, &batch, 0, usize::MAX);
        for result in [
            r#""responseTiming":734500,"isTransmissionSuccess":true"#,
            r#""isTransmissionSuccess":false"#,
            r#""responseTiming":4294967295,"isTransmissionSuccess":true"#,
        ] {
            let record = records.next().unwrap().unwrap();
            let time = rfc3339(0);
            let expected = format!(
                r#"{{"fromHostAddr":"a:4000","toHostAddr":"b\"",{result},"timestamp":"{time}","kind":"grpc"}}"#
            );
            assert_eq!(String::from_utf8(record.value).unwrap(), expected);
            assert_eq!(record.key.unwrap(), "a:4000/b\"");
        }
    }
}
