//! Decodes the data points of an OTLP request into rows of `metrics`.
//!
//! A row stores the increase since the previous point, and not a cumulative point's total. The listener's state
//! (`InOrder`) remembers each series' last total:
//!
//! ```text
//! totals in the points    10   14   15
//! increases in the rows   10    4    1
//! ```
//!
//! The decoder uses these terms and types:
//!
//! - `Shared` holds the tags of a resource and scope, which all of their points have.
//! - A `Revision` is a version of the decoding rules. A journal is replayed under the revision that wrote the journal,
//!   so the older ones remain beside the current one.
//! - PromQL must return the totals as they were sent. `Sent` is the extra data from which a reader restores a row's
//!   total, and its `Link` says how: by adding the increase to the previous row's total (the default), by taking the
//!   increase as the total (`Restart`), or by reading a stored total. The module `keep` builds this data.
//! - `entry` holds the request's place in its journal record and its time of receipt. `out` collects the rows, and
//!   counts each point as accepted or refused.
use super::super::decoded::in_range;
use super::super::otlp::cost::{DESCRIPTION_BYTES_MAX, check_copies};
use super::super::otlp::fields::{data_field, metric_field, request_field, resource_group_field, scope_group_field};
use super::super::otlp::proto::{Cursor, Malformed, Value as Field};
use super::super::otlp::{self, each};
use super::super::{Decoded, Entry, InOrder, REJECT_BYTES_MAX, Revision, Total};
use super::keep::{self, Keeper};
use super::point::{Point, PointKind};
use super::series::{Resource, Series, Shared};
use metlog_model::sent::{Link, MetricType, Sent, SentPoint};
use metlog_model::table::metrics::{MetricRows, Row};
use metlog_model::window::MetricKind;
use serde_json::{Value as Json, json};

/// The refusal reason for items with invalid protobuf or an invalid histogram.
const MALFORMED: &str = "otlp_malformed";
const NANOS_PER_MICRO: u64 = 1_000;
/// The values of the protobuf enum `AggregationTemporality`.
const DELTA: u64 = 1;
const CUMULATIVE: u64 = 2;

/// OTLP's aggregation temporality: whether a point covers the time since the previous point (`Delta`), or since the
/// series started (`Cumulative`). `Unsaid` means that the sender specified neither.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Temporality {
    Unsaid,
    Delta,
    Cumulative,
}

/// What the points of a metric have in common.
#[derive(Debug, Clone, Copy)]
pub(super) struct Metric<'a> {
    pub name: &'a str,
    unit: &'a str,
    kind: PointKind,
    temporality: Temporality,
    /// True for a sum that never decreases.
    is_monotonic: bool,
}

impl Metric<'_> {
    /// Parses one of the metric's points, and identifies the point's series. `last` holds the series of the scope's
    /// previous point, and then that of this one.
    pub(super) fn point<'p, 's>(
        &self,
        shared: &Shared<'_>,
        bytes: &'p [u8],
        last: &'s mut Option<Series>,
    ) -> Result<(Point<'p>, &'s Series), Malformed> {
        let point = Point::read(self.kind, bytes)?;
        let series = match last.take().and_then(|last| last.reuse(self.name, self.unit, self.kind, &point)) {
            Some(series) => series,
            None => Series::new(self.name, self.unit, self.kind, shared, &point)?,
        };
        Ok((point, last.insert(series)))
    }

    fn metric_type(&self) -> MetricType {
        match self.kind {
            PointKind::Gauge => MetricType::Gauge,
            PointKind::Sum if self.is_monotonic => MetricType::Counter,
            PointKind::Sum => MetricType::UpDown,
            PointKind::Histogram => MetricType::Histogram,
            PointKind::Exponential => MetricType::Exponential,
            PointKind::Summary => MetricType::Summary,
        }
    }

    /// The `kind` of the metric's rows.
    pub(super) fn stored_kind(&self) -> MetricKind {
        match self.kind {
            _ if self.is_gauge_like() => MetricKind::Gauge,
            PointKind::Sum => MetricKind::Counter,
            _ => MetricKind::Timer,
        }
    }

    /// True if the metric's points are current values, like a gauge's, and not amounts over an interval.
    fn is_gauge_like(&self) -> bool {
        self.kind == PointKind::Gauge
            || (self.kind == PointKind::Sum && self.temporality == Temporality::Cumulative && !self.is_monotonic)
    }
}

/// Receives each data point's metric, resource and scope, encoded bytes, and the series of the scope's previous
/// point. May return a reason to refuse the point.
pub(super) type TakePoint<'t> =
    dyn FnMut(&Metric<'_>, &Shared<'_>, &[u8], &mut Option<Series>) -> Result<(), &'static str> + 't;

/// Calls `take_point` for each data point, with the point's metric, resource and scope. Calls `refuse` for unreadable
/// input and for each point that `take_point` rejects, with the reason, the number of points and their bytes.
pub(super) fn walk(
    request: &[u8],
    revision: Revision,
    refuse: &mut dyn FnMut(&'static str, u64, &[u8]),
    take_point: &mut TakePoint<'_>,
) -> Result<(), Malformed> {
    each(request, request_field::RESOURCES, |resource_metrics| {
        let Ok(resource) = Resource::read(resource_metrics) else {
            refuse(MALFORMED, otlp::count_in(otlp::Signal::Metrics, resource_metrics)?, resource_metrics);
            return Ok(());
        };
        each(resource_metrics, resource_group_field::SCOPES, |scope_metrics| {
            walk_scope(scope_metrics, &resource, revision, refuse, take_point)
        })
    })
}

/// Passes each data point of one scope to `take_point`, or else to `refuse`.
fn walk_scope(
    scope_metrics: &[u8],
    resource: &Resource,
    revision: Revision,
    refuse: &mut dyn FnMut(&'static str, u64, &[u8]),
    take_point: &mut TakePoint<'_>,
) -> Result<(), Malformed> {
    let shared = Shared::read(resource, scope_metrics, revision);
    let mut last = None;
    each(scope_metrics, scope_group_field::ITEMS, |bytes| {
        // If the scope is malformed, the points of all its metrics are refused.
        let (Ok(shared), Ok(parsed)) = (&shared, parse_metric(bytes)) else {
            refuse(MALFORMED, otlp::points(bytes)?, bytes);
            return Ok(());
        };
        let Some((metric, data)) = parsed else { return Ok(()) };
        each(data, data_field::POINTS, |bytes| {
            if let Err(reason) = take_point(&metric, shared, bytes, &mut last) {
                refuse(reason, 1, bytes);
            }
            Ok(())
        })
    })
}

/// Parses a metric, and returns it with the message that holds its points; `None` if there is no such message.
fn parse_metric(bytes: &[u8]) -> Result<Option<(Metric<'_>, &[u8])>, Malformed> {
    let mut name = "";
    let mut unit = "";
    let mut data = None;
    let mut cursor = Cursor::new(bytes);
    while let Some((number, field)) = cursor.next()? {
        let kind = match number {
            metric_field::NAME => {
                name = field.text()?;
                continue;
            }
            metric_field::UNIT => {
                unit = field.text()?;
                continue;
            }
            metric_field::GAUGE => PointKind::Gauge,
            metric_field::SUM => PointKind::Sum,
            metric_field::HISTOGRAM => PointKind::Histogram,
            metric_field::EXPONENTIAL_HISTOGRAM => PointKind::Exponential,
            metric_field::SUMMARY => PointKind::Summary,
            _ => continue,
        };
        // A metric has only one kind of data.
        if data.is_some() {
            return Err(Malformed);
        }
        data = Some((kind, field.bytes()?));
    }
    let Some((kind, data)) = data else { return Ok(None) };
    let mut metric = Metric { name, unit, kind, temporality: Temporality::Unsaid, is_monotonic: false };
    let mut cursor = Cursor::new(data);
    while let Some((number, field)) = cursor.next()? {
        match (number, field) {
            (data_field::TEMPORALITY, Field::Varint(DELTA)) => metric.temporality = Temporality::Delta,
            (data_field::TEMPORALITY, Field::Varint(CUMULATIVE)) => metric.temporality = Temporality::Cumulative,
            (data_field::IS_MONOTONIC, Field::Varint(flag)) => metric.is_monotonic = flag != 0,
            _ => (),
        }
    }
    Ok(Some((metric, data)))
}

/// Appends a row for each data point of a request, and counts the points that are refused. Requests must be passed in
/// journal order, because an increase depends on the series' previous total.
pub(super) fn enter(request: &[u8], entry: Entry, revision: Revision, state: &mut impl InOrder, out: &mut Decoded) {
    // Refusals wait here while `rows` borrows `out`.
    let mut refusals = Vec::new();
    let rows = out.rows.of::<MetricRows>();
    let mut writer =
        RowWriter { rows, state, entry, revision, keeper: Keeper::default(), shared_bytes: 0, accepted: 0 };
    let walked = walk(
        request,
        revision,
        &mut |reason, points, bytes| refusals.push(Refusal::new(reason, points, bytes)),
        &mut |metric, shared, bytes, last| writer.write(metric, shared, bytes, last),
    );
    let accepted = writer.accepted;
    out.counts.received += accepted;
    out.counts.facts += accepted;
    for Refusal { reason, points, bytes } in refusals {
        out.reject(entry, reason, points, &bytes);
    }
    if walked.is_err() {
        out.reject(entry, MALFORMED, 1, request);
    }
}

/// Points that were refused together.
struct Refusal {
    reason: &'static str,
    points: u64,
    /// The start of the refused input.
    bytes: Vec<u8>,
}

impl Refusal {
    fn new(reason: &'static str, points: u64, input: &[u8]) -> Refusal {
        Refusal { reason, points, bytes: input[..input.len().min(REJECT_BYTES_MAX)].to_vec() }
    }
}

/// Turns the points of one request into rows.
struct RowWriter<'a, S> {
    rows: &'a mut MetricRows,
    state: &'a mut S,
    entry: Entry,
    revision: Revision,
    /// Computes the buckets and bounds that a row stores for PromQL.
    keeper: Keeper,
    /// The request's running total for [`Revision::copies_bytes_max`].
    shared_bytes: usize,
    /// The number of points that have become rows.
    accepted: u64,
}

impl<S: InOrder> RowWriter<'_, S> {
    /// Appends the row of the encoded point in `bytes`, or returns the reason to refuse the point.
    #[inline]
    fn write(
        &mut self,
        metric: &Metric<'_>,
        shared: &Shared<'_>,
        bytes: &[u8],
        last: &mut Option<Series>,
    ) -> Result<(), &'static str> {
        // Only the larger part counts. That bounds both parts, and lets ordinary tags use the whole limit, as the
        // requests in older journals could.
        let other_bytes = shared.other_bytes() + metric.name.len() + metric.unit.len();
        self.shared_bytes += shared.tag_bytes().max(other_bytes);
        if self.shared_bytes > self.revision.copies_bytes_max() {
            return Err("resource_too_large");
        }
        let (mut point, series) = metric.point(shared, bytes, last)?;
        point.check(metric.kind).map_err(|Malformed| "otlp_bad_histogram")?;
        let mut converted = convert_total(metric, series, &mut point, self.entry, self.revision, self.state)?;
        let row = build_row(metric, shared, series, &point, converted.is_whole, self.entry)?;
        // The first two revisions do not store the sender's own numbers, which PromQL needs.
        let mut sent = None;
        if self.revision >= Revision::Third {
            converted.sent.buckets = self.keeper.buckets(&point, metric.kind, row.sketch.as_deref());
            sent = Some(SentPoint {
                metric_type: metric.metric_type(),
                is_cumulative: converted.is_cumulative,
                tags: &series.sources,
                numbers: self.keeper.numbers(&point, metric.kind),
                sent: &converted.sent,
            });
        }
        self.rows.push_point(&row, if point.has_value { &point.quantiles } else { &[] }, sent);
        self.accepted += 1;
        Ok(())
    }
}

/// A point's time in ns, or the time of receipt if the point has no time.
fn time_of(point: &Point<'_>, entry: Entry) -> u64 {
    if point.time == 0 { entry.received_at.cast_unsigned() * NANOS_PER_MICRO } else { point.time }
}

/// The result of [`convert_total`].
struct Converted {
    is_cumulative: bool,
    /// False if the point's total was replaced by a partial increase. The point's `min` and `max` describe the whole
    /// time since the series started, so they then only limit the row's.
    is_whole: bool,
    /// The sender's own numbers that the row must keep for PromQL.
    sent: Sent,
}

/// Replaces a cumulative point's total with the increase since the series' previous point. Other points stay unchanged.
fn convert_total(
    metric: &Metric<'_>,
    series: &Series,
    point: &mut Point<'_>,
    entry: Entry,
    revision: Revision,
    state: &mut impl InOrder,
) -> Result<Converted, &'static str> {
    // Step 1: decide whether the point is a total. OTLP gives a summary no temporality, and its count and sum are
    // totals.
    let is_cumulative = match (metric.kind, metric.temporality) {
        (PointKind::Summary, _) => revision != Revision::First,
        _ if metric.is_gauge_like() => false,
        (_, Temporality::Unsaid) => return Err("otlp_no_temporality"),
        (_, temporality) => temporality == Temporality::Cumulative,
    };
    let start = if is_cumulative { keep::start_of(point) } else { 0.0 };
    // Only a cumulative point that has a total can be converted. A point without a number leaves the state unchanged.
    let has_total = point.has_value && (revision == Revision::First || !point.lacks_total(metric.kind));
    if !is_cumulative || !has_total {
        let sent = Sent { start, ..keep::unconverted(point, metric.is_gauge_like(), is_cumulative) };
        return Ok(Converted { is_cumulative, is_whole: true, sent });
    }
    let total = point.total(metric.kind);
    let time = time_of(point, entry);
    // Step 2: record the total in the state, which returns the increase. Each revision has its own method for that. The
    // increase is the amount `by` since the time `since`, and `is_whole` if the amount is the entire total. `adds_up`
    // is true if the previous row's total plus the increase is exactly the new total.
    let (increase, adds_up) = match revision {
        Revision::First => (state.grown(series.id().first_revision, total, entry.received_at)?, false),
        Revision::Second => (state.increase(series.id(), Total { time, ..total }, entry.received_at)?, false),
        _ => state.advance(series.id(), Total { time, ..total }, entry.received_at)?,
    };
    // Step 3: choose how a reader restores the total. A row stores its totals if the increases do not add up, or
    // if the row begins a new period, which limits how far back a reader must look.
    let sent = if increase.is_whole {
        Sent { link: Link::Restart, ..Sent::default() }
    } else if adds_up && keep::may_omit_totals(increase.since, time) {
        Sent::default()
    } else {
        keep::totals(point, metric.kind, increase.by.scale)
    };
    point.start = increase.since;
    point.replace_total(metric.kind, increase.by);
    Ok(Converted { is_cumulative, is_whole: increase.is_whole, sent: Sent { start, ..sent } })
}

/// Builds a point's row, as a gauge, a counter or, for a histogram or summary, a timer. Unless `is_whole`, the point's
/// `min` and `max` describe more samples than the row's.
fn build_row<'a>(
    metric: &Metric<'a>,
    shared: &'a Shared<'_>,
    series: &'a Series,
    point: &Point<'_>,
    is_whole: bool,
    entry: Entry,
) -> Result<Row<'a>, &'static str> {
    let time = (time_of(point, entry) / NANOS_PER_MICRO).cast_signed();
    let has_interval = point.start > 0 && !metric.is_gauge_like();
    let start = if has_interval { time.min((point.start / NANOS_PER_MICRO).cast_signed()) } else { time };
    if !in_range(time) || !in_range(start) {
        return Err("timestamp_out_of_range");
    }
    let kind = metric.stored_kind().name();
    let name = metric.name;
    let hostname = &shared.resource.hostname;
    let tags = &series.tags;
    let mut row = Row { time, start, name, kind, hostname, tags, ..Row::default() };
    if !point.has_value {
        return Ok(row);
    }
    if metric.is_gauge_like() {
        row.value = point.value;
    } else if metric.kind == PointKind::Sum {
        row.count = point.value;
        row.sum = point.value;
    } else {
        row.count = Some(point.count as f64);
        row.sum = point.sum;
        row.samples = Some(point.count.cast_signed());
        let (least, greatest) = point.extremes(metric.kind).unzip();
        row.min = point.min.filter(|_| is_whole).or(least);
        row.max = point.max.filter(|_| is_whole).or(greatest);
        row.sketch = point.sketch(metric.kind);
    }
    Ok(row)
}

/// Describes each point as JSON, as it was sent, for an operator.
pub(super) fn describe(request: &[u8]) -> Result<Vec<Json>, String> {
    check_copies(otlp::Signal::Metrics, request, DESCRIPTION_BYTES_MAX)?;
    let mut values = Vec::new();
    let mut refusals = Vec::new();
    let walked = walk(
        request,
        Revision::default(),
        &mut |reason, _, bytes| refusals.push(super::super::describe::refused(reason, bytes)),
        &mut |metric, shared, bytes, last| {
            let (point, series) = metric.point(shared, bytes, last)?;
            let tags: serde_json::Map<_, _> =
                series.tags.iter().map(|(key, value)| (key.clone(), json!(value))).collect();
            values.push(json!({
                "name": metric.name, "kind": format!("{:?}", metric.kind).to_lowercase(),
                "temporality": format!("{:?}", metric.temporality).to_lowercase(),
                "is_monotonic": metric.is_monotonic, "start_unix_nanos": point.start, "time_unix_nanos": point.time,
                "value": point.value, "count": point.count, "sum": point.sum, "min": point.min, "max": point.max,
                "tags": tags, "hostname": shared.resource.hostname,
            }));
            Ok(())
        },
    );
    values.extend(refusals);
    match walked {
        Ok(()) => Ok(values),
        Err(Malformed) => Err(MALFORMED.to_owned()),
    }
}
