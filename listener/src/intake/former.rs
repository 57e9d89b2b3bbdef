//! Ends the old series of OTLP gauges after a reload has changed the constant fields.
//!
//! Constant fields are labels, so changing them starts new series. PromQL would keep seeing each old series beside its
//! successor for five minutes, and a sum would be doubled. The listener does not remember the old series, so it derives
//! them from the next requests. Each old series gets an *end marker*: a point without a value, which is how OTLP ends a
//! series.
//!
//! ```text
//! 10:00:00.000  memory{env="old"}  5
//!               a reload sets env="new"
//! 10:00:14.999  memory{env="old"}  no value    added here
//! 10:00:15.000  memory{env="new"}  6
//! ```
use crate::pipeline::{Ingest, Inlet, Trust};
use metlog_formats::otlp::Signal;
use metlog_formats::otlp::proto::{Cursor, Malformed, Value, put_bytes, put_fixed64, put_number};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// PromQL's lookback: after this time without a point, PromQL treats a series as ended anyway.
const LOOKBACK: Duration = Duration::from_secs(300);
/// The maximum number of ended series that are remembered. Further series are ended again with each of their points.
const REMEMBERED_MAX: usize = 100_000;
/// For each input, the maximum number of former sets of fields whose series are still being ended.
const FORMER_SETS_MAX: usize = 4;
/// An old series ends this long before the new point, so that the new point wins if both have the same labels.
const EARLIER_NANOS: u64 = 1_000_000;

// Field numbers in OTLP's protobuf messages.
const REQUEST_RESOURCES: u32 = 1;
const RESOURCE_SCOPES: u32 = 2;
const SCOPE_METRICS: u32 = 2;
const METRIC_GAUGE: u32 = 5;
const METRIC_SUM: u32 = 7;
const DATA_POINTS: u32 = 1;
const SUM_IS_MONOTONIC: u32 = 3;
const POINT_TIME: u32 = 3;
const POINT_ATTRIBUTES: u32 = 7;
const POINT_FLAGS: u32 = 8;
/// The field numbers that lead from a request down to its resources, scopes, metrics, their data, and the data points.
const PATH: [&[u32]; 5] =
    [&[REQUEST_RESOURCES], &[RESOURCE_SCOPES], &[SCOPE_METRICS], &[METRIC_GAUGE, METRIC_SUM], &[DATA_POINTS]];
/// The flag of a data point that ends its series.
const NO_RECORDED_VALUE: u64 = 1;

type Fields = Arc<[(String, String)]>;

/// The current and former constant fields of each input's metrics, by the input's key in `[listener]`.
#[derive(Debug, Default)]
pub(crate) struct FormerFields(Mutex<HashMap<Option<&'static str>, History>>);

#[derive(Debug)]
struct History {
    current: Fields,
    former: Vec<Former>,
}

/// A set of constant fields that a reload has replaced.
#[derive(Debug)]
struct Former {
    fields: Fields,
    replaced_at: Instant,
    /// The hashes of the series that have been ended.
    ended: HashSet<u64>,
}

impl FormerFields {
    /// Journals an end marker for the old series of each gauge in a protobuf `request`. Call this before journaling the
    /// request itself. `ingest` is the pipeline, and `inlet` says which input the request came from.
    pub(crate) fn end_series(&self, ingest: &Ingest, inlet: Inlet<'_>, request: &[u8]) {
        let checks = ingest.admission.current();
        for (fields, ends) in self.ends(inlet.input, &checks.rules.constants(inlet.input, &[]), request) {
            // `exact` gives the markers the former fields in place of the configured ones. If the journal refuses the
            // markers, PromQL ends the series after `LOOKBACK`, as it does after a restart.
            let inlet = Inlet { exact: Some(&fields), ..inlet };
            ingest.offer(inlet, Signal::Metrics.code(), std::iter::once((&ends[..], None)), Trust::Signature);
        }
    }

    /// Builds a request of end markers for each former set of constant fields, and returns each with its fields. Also
    /// notices if the `current` fields have changed.
    fn ends(
        &self,
        input: Option<&'static str>,
        current: &[(String, String)],
        request: &[u8],
    ) -> Vec<(Fields, Vec<u8>)> {
        let mut inputs = self.0.lock();
        let history = inputs.entry(input).or_insert_with(|| History { current: current.into(), former: Vec::new() });
        // Forget the sets whose series have timed out, and a set that a reload has made current again.
        history.former.retain(|former| former.replaced_at.elapsed() < LOOKBACK && *former.fields != *current);
        if *history.current != *current {
            let fields = std::mem::replace(&mut history.current, current.into());
            history.former.insert(0, Former { fields, replaced_at: Instant::now(), ended: HashSet::new() });
            history.former.truncate(FORMER_SETS_MAX);
        }
        let mut requests = Vec::new();
        for former in &mut history.former {
            if let Ok(Some(ends)) = with_end_markers(request, &PATH, DefaultHasher::new(), &mut former.ended) {
                requests.push((Arc::clone(&former.fields), ends));
            }
        }
        requests
    }
}

/// Copies a protobuf `message`, and replaces each gauge's data point by an end marker. Returns `None` if the copy would
/// have no marker.
///
/// The function recurses along `path`, the remaining part of [`PATH`]; with an empty path, `message` is a data point.
/// `series` has already hashed the enclosing resource, scope and metric. A series whose hash is in `ended` is skipped.
fn with_end_markers(
    message: &[u8],
    path: &[&[u32]],
    mut series: DefaultHasher,
    ended: &mut HashSet<u64>,
) -> Result<Option<Vec<u8>>, Malformed> {
    let mut copy = Vec::new();
    let mut children = Vec::new();
    let mut time = 0;
    let mut cursor = Cursor::new(message);
    while let Some((number, field)) = cursor.next()? {
        // `path` tells the level: `[]` is a data point, and `[_]` is the gauge or sum that holds the points.
        match (path, field) {
            // Of a data point, keep only the attributes and the time.
            ([], Value::Bytes(attribute)) if number == POINT_ATTRIBUTES => put_bytes(number, attribute, &mut copy),
            ([], field) if number == POINT_TIME => time = field.fixed64()?,
            ([], _) => (),
            // A message that leads to data points is converted after the loop.
            ([next, ..], Value::Bytes(child)) if next.contains(&number) => children.push((number, child)),
            // Counters need no marker: their old and new series may overlap, since the increases add up.
            ([_], Value::Varint(1..)) if number == SUM_IS_MONOTONIC => return Ok(None),
            // The other fields, such as a metric's name, identify the series and are copied.
            (_, Value::Bytes(bytes)) => put_bytes(number, bytes, &mut copy),
            (_, Value::Varint(value)) => put_number(number, value, &mut copy),
            _ => (),
        }
    }
    copy.hash(&mut series);
    let Some((_, rest)) = path.split_first() else {
        return Ok(end_marker(copy, time, series.finish(), ended));
    };
    let bytes_without_children = copy.len();
    for (number, child) in children {
        if let Some(child) = with_end_markers(child, rest, series.clone(), ended)? {
            put_bytes(number, &child, &mut copy);
        }
    }
    Ok((copy.len() > bytes_without_children).then_some(copy))
}

/// Completes `point`, which has only the attributes of a data point at `time`, as the end marker of its series. Returns
/// `None` if the series has been ended already.
fn end_marker(mut point: Vec<u8>, time: u64, series: u64, ended: &mut HashSet<u64>) -> Option<Vec<u8>> {
    if ended.contains(&series) {
        return None;
    }
    if ended.len() < REMEMBERED_MAX {
        ended.insert(series);
    }
    put_fixed64(POINT_TIME, time.saturating_sub(EARLIER_NANOS), &mut point);
    put_number(POINT_FLAGS, NO_RECORDED_VALUE, &mut point);
    Some(point)
}
