//! Generates the demo shop's last two days: one day to look at, and one for comparison.
//!
//! The history is submitted to the listener, and is not written to storage directly. So it appears in the server's
//! counts of received messages like any other data.
use super::datagrams::{DATAGRAM_BYTES, Datagrams};
use super::hosts;
use super::shop::{Sample, Shop};
use crate::config::Config;
use crate::failure::Failure;
use metlog_formats::otlp::{Signal, json::to_protobuf};
use metlog_formats::sockets;
use metlog_listener::{Listener, Unavailable, last_segment};
use metlog_model::time::{HOUR, SECOND};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::ErrorKind::NotFound;
use std::path::Path;

const HOURS: i64 = 49;
/// The history has one metric point per series and window of time, and older windows are longer.
///
/// Each pair is a maximum age in minutes, and a length in seconds. For example, windows last 10 s in the last 20
/// minutes, and 30 s up to an age of 70 minutes. Each length fits the time step of a chart that reaches back to that
/// age.
const WINDOWS: [(i64, i64); 5] = [(20, 10), (70, 30), (190, 60), (25 * 60, 300), (i64::MAX, 900)];
/// The ratio between the upper and lower bound of each bucket in a timer's histogram.
const BUCKET_RATIO: f64 = 1.1;

/// Whether made-up history can be added without mixing with real data: the data directory was never used, the warehouse
/// is an empty directory, and no sink copies rows to another system.
pub(crate) fn is_wanted(config: &Config, warehouse: Option<&Path>) -> bool {
    let is_empty = |directory: &Path| directory.read_dir().is_ok_and(|mut entries| entries.next().is_none());
    let has_copies = config.sinks.optional().any(|(_, sink)| sink.copies_rows());
    let is_new =
        last_segment(&config.listener.data).map_or_else(|error| error.kind() == NotFound, |last| last.is_none());
    is_new && warehouse.is_some_and(is_empty) && !has_copies
}

/// Submits the history, and returns once the listener has written it to its local files.
///
/// # Errors
/// If the listener does not accept the data.
pub(crate) async fn submit(listener: &Listener) -> Result<(), Failure> {
    let (datagrams, metrics) = generate(super::now());
    let metrics = to_protobuf(Signal::Metrics.request(), metrics.to_string().as_bytes()).map_err(Failure::failed)?;
    let socket = sockets().into_iter().find(|socket| socket.key == "metlog");
    let code = socket.ok_or_else(|| Failure::failed("this build has no Metlog socket"))?.code;
    let submit = listener.submit();
    let submitted = async {
        for some in datagrams.chunks(16) {
            let room = submit.begin(some.len() * DATAGRAM_BYTES)?;
            submit.submit_authorised(code, some.to_vec(), None, room).await?;
        }
        hosts::submit(&submit, &scrapes(super::now())).await?;
        let room = submit.begin(metrics.len())?;
        submit.submit_whole(Signal::Metrics.code(), None, room, |_| Ok::<_, Unavailable>(metrics)).await
    };
    submitted.await.map(drop).map_err(|why| Failure::failed(format!("the listener is unavailable: {why:?}")))
}

/// The times at which the simulated hosts' Prometheus metrics are scraped.
///
/// Before the last hour, only every eighth scrape is kept. That is one in two minutes, which is still enough to compute
/// a rate over five minutes.
fn scrapes(now: i64) -> Vec<i64> {
    let times = ((now / HOUR - HOURS) * HOUR..now - SECOND).step_by(hosts::INTERVAL as usize);
    times.filter(|time| now - time < HOUR || time % (8 * hosts::INTERVAL) == 0).collect()
}

/// Returns the random seed. The default is fixed, so that everyone's demo has the same history. Tests try other seeds.
fn seed() -> u64 {
    std::env::var("METLOG_DEMO_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// Generates the history: messages and spans as datagrams, and metrics as a JSON request in OTLP.
fn generate(now: i64) -> (Vec<Vec<u8>>, Value) {
    // Start on a whole minute. The server detects incidents from per-minute counts. With the same random seed and the
    // same offset into the minute, every demo gets the same counts, and so the same incidents.
    let mut shop = Shop { random: StdRng::seed_from_u64(seed()), start: now - now % (60 * SECOND) };
    let mut datagrams = Datagrams::new("demo", None);
    let mut metrics = Vec::new();
    shop.releases().iter().for_each(|log| datagrams.add_log(now, log));
    let mut start = (now / HOUR - HOURS) * HOUR;
    let mut at = shop.next(shop.start - HOURS * HOUR);
    while start < now {
        let end = window_end(start, now);
        let mut series: BTreeMap<&str, Vec<Sample>> = BTreeMap::new();
        while at < end {
            let request = shop.request(at, None);
            datagrams.add(now, &request);
            request.samples.iter().for_each(|sample| series.entry(sample.name).or_default().push(*sample));
            at = shop.next(at);
        }
        metrics.extend(series.values().filter_map(|samples| metric(samples, start, end)));
        start = end;
    }
    let resource = json!({"attributes": [attribute("host.name", &super::this_host())]});
    (datagrams.take(), json!({"resourceMetrics": [{"resource": resource, "scopeMetrics": [{"metrics": metrics}]}]}))
}

fn window_end(start: i64, now: i64) -> i64 {
    let age = (now - start) / (60 * SECOND);
    let seconds = WINDOWS.into_iter().find(|(most, _)| age < *most).map_or(900, |(_, seconds)| seconds);
    now.min(start + seconds * SECOND)
}

fn attribute(key: &str, value: &str) -> Value {
    json!({"key": key, "value": {"stringValue": value}})
}

/// Builds the OTLP metric for the samples of one series in one window.
fn metric(samples: &[Sample], start: i64, end: i64) -> Option<Value> {
    let Sample { service, name, is_timer, .. } = *samples.first()?;
    let values = samples.iter().map(|sample| sample.value);
    let sum: f64 = values.clone().sum();
    let (kind, mut point) =
        if is_timer { ("histogram", histogram(values, sum)) } else { ("sum", json!({"asDouble": sum})) };
    point["startTimeUnixNano"] = (start * 1_000).into();
    point["timeUnixNano"] = (end * 1_000).into();
    point["attributes"] = json!([attribute("service", service.name)]);
    Some(json!({"name": name, kind: {"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [point]}}))
}

/// Builds an OTLP histogram point.
///
/// Empty buckets are left out, except the one just below each bucket with samples. OTLP lists only upper bounds, so
/// that empty bucket is needed to give the lower bound.
fn histogram(values: impl ExactSizeIterator<Item = f64> + Clone, sum: f64) -> Value {
    let mut counts: BTreeMap<i32, u64> = BTreeMap::new();
    for power in values.clone().map(|value| value.log(BUCKET_RATIO).ceil() as i32) {
        counts.entry(power - 1).or_default();
        *counts.entry(power).or_default() += 1;
    }
    let bounds: Vec<f64> = counts.keys().map(|power| BUCKET_RATIO.powi(*power)).collect();
    let counts: Vec<u64> = counts.into_values().chain([0]).collect();
    let [min, max] = [f64::min, f64::max].map(|pick| values.clone().reduce(pick));
    json!({"count": values.len(), "sum": sum, "min": min, "max": max, "explicitBounds": bounds, "bucketCounts": counts})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revenue_cents(now: i64) -> f64 {
        let (_, request) = generate(now);
        let metrics = request["resourceMetrics"][0]["scopeMetrics"][0]["metrics"].as_array().unwrap();
        let revenue = metrics.iter().filter(|metric| metric["name"] == "shop.revenue_cents");
        revenue.map(|metric| metric["sum"]["dataPoints"][0]["asDouble"].as_f64().unwrap()).sum()
    }

    #[test]
    fn demos_that_start_at_different_times_have_the_same_history() {
        let midnight = 1_798_329_600 * SECOND;
        let revenue = revenue_cents(midnight);
        assert!(revenue > 0.0);
        assert_eq!(revenue_cents(midnight + 7 * HOUR + 23 * 60 * SECOND).to_bits(), revenue.to_bits());
    }
}
