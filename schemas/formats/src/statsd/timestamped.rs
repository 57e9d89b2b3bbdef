//! Finds the statsd values that were sent with their own timestamp, among the rows of `metrics`.
//!
//! Such a value becomes a row directly, without being aggregated in a window. A sink that is fed with windows, such as
//! Graphite's, would miss these values unless it also picked them out of the rows.
use crate::statsd::MetricKind;
use arrow::array::{Array, AsArray, BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::{Float64Type, TimestampMicrosecondType};
use metlog_model::streams::expand;
use metlog_model::window::{Metric, MetricData};

/// Selects the rows of timestamped statsd values; `None` if there are none. These rows are the only counters and gauges
/// whose `samples` column is not null. The result has the table's schema, even if `metrics` is compact.
pub fn rows(metrics: &RecordBatch) -> Option<RecordBatch> {
    let kinds = metrics.column_by_name("kind")?.as_string_opt::<i32>()?;
    let samples = metrics.column_by_name("samples")?;
    let wanted = [MetricKind::Counter.name(), MetricKind::Gauge.name()];
    let is_value = |row: usize| samples.is_valid(row) && wanted.contains(&kinds.value(row));
    let selected: BooleanArray = (0..metrics.num_rows()).map(|row| Some(is_value(row))).collect();
    filter_record_batch(metrics, &selected).and_then(|rows| expand(&rows)).ok().filter(|rows| rows.num_rows() > 0)
}

/// A counter or gauge that was not aggregated.
#[derive(Debug)]
pub struct Timestamped {
    /// The value's own time, in µs since 1970 UTC.
    pub time: i64,
    /// The listener's host name.
    pub hostname: String,
    /// The series and its value.
    pub metric: Metric,
}

/// Extracts the timestamped statsd values from a batch of `metrics`; `None` if there are none.
pub fn values(metrics: &RecordBatch) -> Option<Vec<Timestamped>> {
    let rows = rows(metrics)?;
    let text = |name: &str| rows.column_by_name(name)?.as_string_opt::<i32>();
    let number = |name: &str| rows.column_by_name(name)?.as_primitive_opt::<Float64Type>();
    let names = text("name")?;
    let hosts = text("hostname")?;
    let counts = number("count")?;
    let gauges = number("value")?;
    let times = rows.column_by_name("timestamp")?.as_primitive_opt::<TimestampMicrosecondType>()?;
    let tags = rows.column_by_name("tags")?.as_map_opt()?;
    let keys = tags.keys().as_string_opt::<i32>()?;
    let values = tags.values().as_string_opt::<i32>()?;
    let mut timestamped = Vec::with_capacity(rows.num_rows());
    for row in 0..rows.num_rows() {
        let entries = tags.value_offsets()[row] as usize..tags.value_offsets()[row + 1] as usize;
        let tags = entries.map(|entry| (keys.value(entry).to_owned(), values.value(entry).to_owned())).collect();
        let data = if gauges.is_valid(row) {
            MetricData::Gauge { value: gauges.value(row) }
        } else {
            MetricData::Counter { count: counts.value(row) }
        };
        let metric = Metric { name: names.value(row).into(), tags, fresh: true, data };
        timestamped.push(Timestamped { time: times.value(row), hostname: hosts.value(row).to_owned(), metric });
    }
    Some(timestamped)
}
