//! Generates the demo's host metrics: what Prometheus would scrape from node_exporter and send by remote write.
use metlog_formats::otlp::proto::{put_bytes, put_fixed64, put_number};
use metlog_formats::prometheus::CODE;
use metlog_listener::{Submit, Unavailable};
use metlog_model::time::SECOND;
use std::f64::consts::TAU;

/// The time between scrapes, in µs.
pub(super) const INTERVAL: i64 = 15 * SECOND;
const HOSTS: [&str; 3] = ["db-1:9100", "web-1:9100", "web-2:9100"];
const MEMORY_BYTES: f64 = (16_u64 << 30) as f64;
/// When the hosts' counters were 0, in seconds since 1970.
const BOOT: f64 = 1_767_225_600.0;

/// Submits a scrape of each host at each of these times, in µs.
///
/// # Errors
/// If the listener cannot accept the samples at the moment.
pub(super) async fn submit(submit: &Submit, times: &[i64]) -> Result<(), Unavailable> {
    let request = request(times);
    submit.submit_whole(CODE, None, submit.begin(request.len())?, |_| Ok(request)).await.map(drop)
}

fn request(times: &[i64]) -> Vec<u8> {
    let mut request = Vec::new();
    for (nth, instance) in (0..).map(f64::from).zip(HOSTS) {
        // The share of time that a host is busy is a constant level plus two waves: a daily one, and one of 10 to 16
        // minutes. `busy_seconds` is the integral of that share, for the CPU counters.
        let level = 0.4 - 0.08 * nth;
        let waves = [(0.12, 86_400.0), (0.06, 600.0 + 170.0 * nth)];
        let busy =
            |at: f64| level + waves.iter().map(|(height, period)| height * (TAU * at / period).cos()).sum::<f64>();
        let busy_seconds = |at: f64| {
            level * at
                + waves.iter().map(|(height, period)| height * period / TAU * (TAU * at / period).sin()).sum::<f64>()
        };
        let mut add = |name: &str, mode: &str, value: &dyn Fn(f64) -> f64| {
            let mut series = Vec::new();
            for (label, text) in [("__name__", name), ("instance", instance), ("job", "node"), ("mode", mode)] {
                let mut pair = Vec::new();
                put_bytes(1, label.as_bytes(), &mut pair);
                put_bytes(2, text.as_bytes(), &mut pair);
                put_bytes(1, &pair, &mut series);
            }
            for time in times {
                let mut sample = Vec::new();
                let value = value((time / SECOND) as f64 - BOOT);
                put_fixed64(1, ((value * 100.0).round() / 100.0).to_bits(), &mut sample);
                put_number(2, (time / SECOND * 1_000).cast_unsigned(), &mut sample);
                put_bytes(2, &sample, &mut series);
            }
            put_bytes(1, &series, &mut request);
        };
        add("up", "", &|_| 1.0);
        add("node_load1", "", &|at| 4.0 * busy(at));
        add("node_memory_MemTotal_bytes", "", &|_| MEMORY_BYTES);
        add("node_memory_MemAvailable_bytes", "", &|at| (MEMORY_BYTES * (0.8 - busy(at))).round());
        add("node_cpu_seconds_total", "user", &|at| 0.8 * busy_seconds(at));
        add("node_cpu_seconds_total", "system", &|at| 0.2 * busy_seconds(at));
        add("node_cpu_seconds_total", "idle", &|at| at - busy_seconds(at));
    }
    request
}
