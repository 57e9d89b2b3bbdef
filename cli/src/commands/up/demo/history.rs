//! The demo shop's last two weeks, at a much lower rate than its live traffic. They enter through the listener like any
//! other data, so the ledger counts them.
use super::shop::{Event, Shop};
use crate::config::Config;
use crate::failure::Failure;
use metlog_listener::{Listener, Unavailable, last_segment};
use metlog_schemas::format::otlp::{Signal, json::to_protobuf};
use metlog_schemas::format::sockets;
use metlog_schemas::time::{HOUR, SECOND};
use metlog_schemas::wire::span::{SpanKind, Status};
use metlog_schemas::wire::v1::{DoesNotFit, Draft, Encoder, SpanDraft};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::ErrorKind::NotFound;
use std::path::Path;

const HOURS: i64 = 14 * 24;
/// On an average weekday.
const EVENTS_PER_HOUR: f64 = 60.0;
const DATAGRAM_BYTES: usize = 60_000;
/// The ratio between the bounds of a timer's buckets, which start at 1 ms.
const BUCKET_RATIO: f64 = 1.25;
const BUCKETS: usize = 40;

/// True if history would be mixed with nothing: the data directory was never used, the warehouse is an empty directory,
/// and no sink copies rows to another system.
pub fn is_wanted(config: &Config, warehouse: Option<&Path>) -> bool {
    let is_empty = |directory: &Path| directory.read_dir().is_ok_and(|mut entries| entries.next().is_none());
    let has_copies = config.sinks.http.is_some() || !config.sinks.kafka.brokers.is_empty();
    let is_new =
        last_segment(&config.listener.data).map_or_else(|error| error.kind() == NotFound, |last| last.is_none());
    is_new && warehouse.is_some_and(is_empty) && !has_copies
}

/// Submits the history, and returns once it is in the journal.
///
/// # Errors
/// If the listener does not accept it.
pub async fn submit(listener: &Listener) -> Result<(), Failure> {
    let (datagrams, metrics) = generate(StdRng::from_rng(&mut rand::rng()), chrono::Utc::now().timestamp_micros());
    let metrics = to_protobuf(Signal::Metrics.request(), metrics.to_string().as_bytes()).map_err(Failure::failed)?;
    let socket = sockets().into_iter().find(|socket| socket.key == "metlog");
    let code = socket.ok_or_else(|| Failure::failed("this build has no Metlog socket"))?.code;
    let submit = listener.submit();
    let submitted = async {
        let room = submit.begin(datagrams.len() * DATAGRAM_BYTES)?;
        submit.submit_authorised(code, datagrams, None, room).await?;
        let room = submit.begin(metrics.len())?;
        submit.submit_whole(Signal::Metrics.code(), None, room, |_| Ok::<_, Unavailable>(metrics)).await
    };
    submitted.await.map(drop).map_err(|why| Failure::failed(format!("the listener is unavailable: {why:?}")))
}

/// Messages and spans as datagrams, and hourly metrics as an OTLP request in JSON.
fn generate(mut random: StdRng, now: i64) -> (Vec<Vec<u8>>, Value) {
    let encoder = Encoder::new(DATAGRAM_BYTES, random.random(), std::process::id(), "demo", "shop.web", None);
    let mut datagrams = Datagrams { encoder, full: Vec::new() };
    let (mut shop, mut metrics) = (Shop { random }, Vec::new());
    for start in (1..=HOURS).rev().map(|hours| now - hours * HOUR) {
        let count = (EVENTS_PER_HOUR * activity(start) * shop.random.random_range(0.8..1.2)) as i64;
        let mut window = Window::default();
        for at in (0..count).map(|number| start + number * HOUR / count) {
            let event = shop.event();
            datagrams.push_message(now, at, &event);
            window.add(&event);
            if event.r#type == "checkout" {
                for span in order(&mut shop, at) {
                    datagrams.push(|encoder| encoder.push_span(now, &span));
                }
            }
        }
        metrics.extend(window.metrics(start));
    }
    datagrams.finish();
    (datagrams.full, json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}))
}

/// Traffic relative to a weekday's mean: highest at 15:00 UTC, and lower at weekends.
fn activity(at: i64) -> f64 {
    let hour = at.div_euclid(HOUR);
    let daily = 1.0 + 0.7 * (((hour % 24) as f64 - 15.0) / 24.0 * std::f64::consts::TAU).cos();
    // 1970 began on a Thursday.
    if matches!(hour / 24 % 7, 2 | 3) { 0.5 * daily } else { daily }
}

/// The spans of an order: the request, a query for stock, and both ends of the call to payments.
fn order(shop: &mut Shop, at: i64) -> [SpanDraft<'static>; 4] {
    let [own, stock, payment] = [4.0, 6.0, 45.0].map(|median| (shop.milliseconds(median) * 1e6) as i64);
    let status = if shop.random.random_bool(0.06) { Status::Error } else { Status::default() };
    let trace_id = shop.random.random();
    let span = |[id, parent]: [u64; 2], name, kind, service, [offset, duration_nanos]: [i64; 2]| SpanDraft {
        trace_id,
        span_id: id.to_be_bytes(),
        parent_span_id: parent.to_be_bytes(),
        start_unix_nanos: at * 1_000 + offset,
        duration_nanos,
        name,
        kind,
        service: Some(service),
        ..SpanDraft::default()
    };
    [
        SpanDraft {
            status,
            ..span([1, 0], "POST /checkout", SpanKind::Server, "shop.web", [0, own + stock + payment])
        },
        span([2, 1], "select stock", SpanKind::Client, "shop.stock", [own, stock]),
        span([3, 1], "POST /authorise", SpanKind::Client, "shop.web", [own + stock, payment]),
        SpanDraft {
            status,
            ..span([4, 3], "POST /authorise", SpanKind::Server, "shop.payments", [own + stock, payment])
        },
    ]
}

struct Datagrams {
    encoder: Encoder,
    full: Vec<Vec<u8>>,
}

impl Datagrams {
    fn push_message(&mut self, now: i64, timestamp: i64, event: &Event) {
        let Event { r#type, severity, logger, ref payload, .. } = *event;
        let draft = Draft { timestamp, severity, r#type, logger: Some(logger), payload, ..Draft::default() };
        let user = event.user.to_string();
        let fields = event.fields.iter().map(|(key, value)| (*key, value.as_str()));
        let fields: Vec<(&str, &str)> = fields.chain([("user", user.as_str())]).collect();
        self.push(|encoder| encoder.push(now, &draft, event.tokens.iter().copied(), fields.iter().copied()));
    }

    fn push(&mut self, push: impl Fn(&mut Encoder) -> Result<(), DoesNotFit>) {
        if push(&mut self.encoder).is_err() {
            self.finish();
            // Every item fits into an empty datagram.
            _ = push(&mut self.encoder);
        }
    }

    fn finish(&mut self) {
        self.full.push(self.encoder.finish(self.full.len() as u64, 0).to_vec());
        self.encoder.clear();
    }
}

/// The counters and timers of one hour.
#[derive(Default)]
struct Window {
    counters: BTreeMap<&'static str, u64>,
    timers: BTreeMap<&'static str, Vec<f64>>,
}

impl Window {
    fn add(&mut self, event: &Event) {
        *self.counters.entry(event.counter.0).or_default() += event.counter.1;
        if let Some((name, ms)) = event.timer {
            self.timers.entry(name).or_default().push(ms);
        }
    }

    fn metrics(self, start: i64) -> impl Iterator<Item = Value> {
        // The last window ends just before the live ones begin.
        let (from, to) = (start * 1_000, (start + HOUR - SECOND) * 1_000);
        let deltas = move |mut point: Value| {
            (point["startTimeUnixNano"], point["timeUnixNano"]) = (from.into(), to.into());
            json!({"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [point]})
        };
        let counters = self
            .counters
            .into_iter()
            .map(move |(name, sum)| json!({"name": name, "sum": deltas(json!({"asInt": sum}))}));
        counters.chain(
            self.timers
                .into_iter()
                .map(move |(name, samples)| json!({"name": name, "histogram": deltas(histogram(&samples))})),
        )
    }
}

fn histogram(samples: &[f64]) -> Value {
    let bounds: Vec<f64> = (0..BUCKETS as i32).map(|power| BUCKET_RATIO.powi(power)).collect();
    let mut counts = vec![0; BUCKETS + 1];
    for sample in samples {
        counts[bounds.partition_point(|bound| bound < sample)] += 1;
    }
    let [min, max] = [f64::min, f64::max].map(|pick| samples.iter().copied().reduce(pick));
    let sum: f64 = samples.iter().sum();
    json!({"count": samples.len(), "sum": sum, "min": min, "max": max, "explicitBounds": bounds, "bucketCounts": counts})
}
