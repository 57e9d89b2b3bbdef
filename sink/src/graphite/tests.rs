//! Tests the Graphite sink: its names and values against those of Etsy's statsd, and its connection against a fake of
//! carbon. `sink/tests/peers/carbon.rs` tests against the real carbon.
//!
//! The sink sends a window as lines of the form `path value time`. The sample window lasts ten seconds, and ends at the
//! time 1767322810.
use super::merge::Point;
use super::points::{pickles, plaintext};
use super::*;
use crate::Next;
use crate::conformance::{self, Place, sample_batch};
use arrow::error::ArrowError;
use metlog_model::carbon::number;
use metlog_model::time::SECOND;
use metlog_model::window::{Metric, MetricData, Percentile, Window};
use parking_lot::Mutex;
use socket2::{Domain, SockAddr, Socket, Type};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

fn sample_window() -> Arc<Window> {
    sample_batch().unwrap().windows[0].clone()
}

/// The plaintext lines for a window, including the sink's statistics about a made-up previous flush.
fn lines(window: &Window, config: &Config) -> Vec<String> {
    let last_flush = Flush { calculation_ms: 1.0, write_ms: 2.0, bytes: 3, ended_at: 4, failed_at: 5 };
    let text = String::from_utf8(plaintext(&window_points(window, Some(&last_flush), config).points)).unwrap();
    text.lines().map(str::to_owned).collect()
}

#[test]
fn counters_of_losses_are_not_sent() {
    let mut window = (*sample_window()).clone();
    for name in metlog_model::window::LOSS_COUNTERS {
        let data = MetricData::Counter { count: 3.0 };
        window.rows.push(Metric { name: name.into(), tags: Arc::default(), fresh: true, data });
    }
    let config = Config::new("carbon:2003");
    assert_eq!(lines(&window, &config), lines(&sample_window(), &config));
}

/// The paths and values of the flush statistics that [`lines`] makes up.
const FLUSH_LINES: [&str; 5] = [
    "stats.statsd.graphiteStats.calculationtime 1",
    "stats.statsd.graphiteStats.last_exception 5",
    "stats.statsd.graphiteStats.last_flush 4",
    "stats.statsd.graphiteStats.flush_time 2",
    "stats.statsd.graphiteStats.flush_length 3",
];

/// The paths and values of the sample window's timer, which is the example in the documentation of Etsy's statsd.
const TIMER_LINES: [&str; 14] = [
    "stats.timers.golden.count_90 7",
    "stats.timers.golden.mean_90 496",
    "stats.timers.golden.upper_90 844",
    "stats.timers.golden.sum_90 3472",
    "stats.timers.golden.sum_squares_90 2048242",
    "stats.timers.golden.std 260.56033370411546",
    "stats.timers.golden.upper 994",
    "stats.timers.golden.lower 120",
    "stats.timers.golden.count 8",
    "stats.timers.golden.count_ps 0.8",
    "stats.timers.golden.sum 4466",
    "stats.timers.golden.sum_squares 3036278",
    "stats.timers.golden.mean 558.25",
    "stats.timers.golden.median 524.5",
];

/// Checks all lines of the sample window. The caller gives the paths and values that depend on the namespace: those of
/// the counters, and that of `numStats`.
fn check_lines(config: &Config, counters: &[&str], num_stats: &str) {
    let mut expected: Vec<&str> = counters.to_vec();
    expected.extend(TIMER_LINES);
    expected.extend(FLUSH_LINES);
    expected.extend([
        "stats.gauges.depth -1.5",
        "stats.timers.quiet.count 0",
        "stats.timers.quiet.count_ps 0",
        "stats.sets.who.count 2",
        num_stats,
    ]);
    let mut expected: Vec<String> = expected.iter().map(|line| format!("{line} 1767322810")).collect();
    expected.sort();
    let mut found = lines(&sample_window(), config);
    found.sort();
    assert_eq!(found, expected);
}

#[test]
fn paths_and_values_match_etsy_statsd() {
    let counters = [
        "stats.counters.statsd.bad_lines_seen.rate 0.1",
        "stats.counters.statsd.bad_lines_seen.count 1",
        "stats.counters.statsd.packets_received.rate 0.5",
        "stats.counters.statsd.packets_received.count 5",
        "stats.counters.statsd.metrics_received.rate 2.5",
        "stats.counters.statsd.metrics_received.count 25",
        "stats.counters.hits.rate;env=prod_eu;flag=true 1.3",
        "stats.counters.hits.count;env=prod_eu;flag=true 13",
        "stats.counters.idle.rate 0",
        "stats.counters.idle.count 0",
    ];
    check_lines(&Config::new("carbon:2003"), &counters, "stats.statsd.numStats 9");
}

#[test]
fn the_legacy_namespace_puts_counters_under_stats_and_stats_counts() {
    let counters = [
        "stats.statsd.bad_lines_seen 0.1",
        "stats_counts.statsd.bad_lines_seen 1",
        "stats.statsd.packets_received 0.5",
        "stats_counts.statsd.packets_received 5",
        "stats.statsd.metrics_received 2.5",
        "stats_counts.statsd.metrics_received 25",
        "stats.hits;env=prod_eu;flag=true 1.3",
        "stats_counts.hits;env=prod_eu;flag=true 13",
        "stats.idle 0",
        "stats_counts.idle 0",
    ];
    let config = Config { legacy_namespace: true, ..Config::new("carbon:2003") };
    check_lines(&config, &counters, "statsd.numStats 9");
}

#[test]
fn every_path_begins_with_the_prefix() {
    for prefix in ["dc1.{hostname}", "dc1.{hostname}."] {
        let config = Config { prefix: prefix.into(), ..Config::new("carbon:2003") };
        assert!(lines(&sample_window(), &config).iter().all(|line| line.starts_with("dc1.host_example.stats.")));
    }
}

/// Guarantees: no tag can break a line, add a tag, or make carbon refuse the line.
#[test]
fn tags_are_fit_for_carbon() {
    for (key, value, expected) in [
        ("env", "prod", ";env=prod"),
        ("a b/c", "x  y", ";a_b-c=x_y"),
        ("k", "a=b;c=d", ";k=a=b_c=d"),
        ("k;=", "~v", ";k__=v"),
        ("k", "line\nstats.x 1 1", ";k=line_stats.x_1_1"),
        ("!^", "$", ";_=_"),
        ("город", "Київ", ";город=Київ"),
        ("flag", "", ";flag=true"),
    ] {
        let tags = Arc::new([(key.to_owned(), value.to_owned())]);
        let row = Metric { name: "n".into(), tags, fresh: true, data: MetricData::Gauge { value: 1.0 } };
        let window = Window { rows: vec![row], ..(*sample_window()).clone() };
        let line = format!("stats.gauges.n{expected} 1 1767322810");
        assert!(lines(&window, &Config::new("c:1")).contains(&line), "{key}={value}: {line}");
    }
}

/// Scenario: a window of half a second, with fractional and negative percentiles. A negative percentile describes the
/// highest values.
/// Guarantees: percentiles are named as in statsd, rates are per second, and the time is rounded down to a second.
#[test]
fn unusual_percentiles_and_short_windows_are_sent_correctly() {
    let mut window = (*sample_window()).clone();
    window.length = SECOND / 2;
    window.end += SECOND / 2;
    let percentile = |percent| Percentile { percent, count: 1, mean: 1.0, bound: 9.0, sum: 1.0, sum_squares: 1.0 };
    for row in &mut window.rows {
        if let MetricData::Timer(Some(timer)) = &mut row.data {
            timer.percentiles = vec![percentile(99.9), percentile(-5.0), percentile(-0.5)];
        }
    }
    let lines = lines(&window, &Config::new("c:1"));
    for expected in [
        "stats.timers.golden.upper_99_9 9 1767322810",
        "stats.timers.golden.lower_top5 9 1767322810",
        "stats.timers.golden.sum_squares_top0_5 1 1767322810",
        "stats.timers.golden.count_ps 16 1767322810",
        "stats.counters.hits.rate;env=prod_eu;flag=true 26 1767322810",
    ] {
        assert!(lines.iter().any(|line| line == expected), "{expected}: {lines:#?}");
    }
}

/// Etsy's statsd is written in JavaScript. The expected texts are what Node 20 prints for the same numbers.
#[test]
fn numbers_are_printed_as_javascript_does() {
    for (value, expected) in [
        (0.0, "0"),
        (-0.0, "0"),
        (13.0, "13"),
        (0.1 + 0.2, "0.30000000000000004"),
        (-1.5, "-1.5"),
        (1e-6, "0.000001"),
        (1.5e-7, "1.5e-7"),
        (123_456_789_012_345_680_000.0, "123456789012345680000"),
        (1e21, "1e+21"),
        (-1.7976931348623157e308, "-1.7976931348623157e+308"),
        (f64::INFINITY, "Infinity"),
    ] {
        assert_eq!(number(value), expected);
    }
}

/// Carbon's pickle protocol sends frames: a big-endian `u32` length, and a list of points as a Python pickle.
/// Guarantees: no frame reaches carbon's limit of 1 MiB, and together the frames hold every point once, in order.
#[test]
fn pickles_are_split_below_carbons_limit() {
    // The first two times fit an `i32`, and the others need pickle's long integers.
    let point = |nth: i64| Point { path: format!("a.{nth}"), value: nth as f64, at: (1 << 30) * nth };
    let all: Vec<_> = (0..30_000).map(point).collect();
    let bytes = pickles(&all);
    let mut rest = &bytes[..];
    let mut frames = 0;
    let mut found = Vec::new();
    while let Some((length, behind)) = rest.split_first_chunk::<4>() {
        let (frame, behind) = behind.split_at(u32::from_be_bytes(*length) as usize);
        assert!(frame.len() < 1 << 20);
        found.extend(unpickled(frame));
        rest = behind;
        frames += 1;
    }
    assert!(frames > 1 && found == all);
    assert!(pickles(&[]).is_empty());
}

/// Reads the opcodes that [`pickles`] writes, and no others.
fn unpickled(frame: &[u8]) -> Vec<Point> {
    // The opcodes PROTO 2, EMPTY_LIST and MARK begin the list, and APPENDS and STOP end it.
    let mut rest = frame.strip_prefix(b"\x80\x02](").unwrap().strip_suffix(b"e.").unwrap();
    let mut take = |count: usize| rest.split_off(..count).unwrap_or_default();
    let mut points = Vec::new();
    // Each point is `(path, (time, value))`. The path is a BINUNICODE: `X`, a length and the text.
    while let [b'X'] = take(1) {
        let length = u32::from_le_bytes(take(4).try_into().unwrap()) as usize;
        let path = String::from_utf8(take(length).to_vec()).unwrap();
        // The time is a BININT (`J`), or else a LONG1 whose length is 8.
        let at = match take(1) {
            b"J" => i64::from(i32::from_le_bytes(take(4).try_into().unwrap())),
            _ => {
                assert_eq!(take(1), [8]);
                i64::from_le_bytes(take(8).try_into().unwrap())
            }
        };
        // The value is a BINFLOAT (`G`), and two TUPLE2 opcodes then build the tuples.
        assert_eq!(take(1), b"G");
        let value = f64::from_be_bytes(take(8).try_into().unwrap());
        assert_eq!(take(2), b"\x86\x86");
        points.push(Point { path, value, at });
    }
    points
}

/// A fake carbon that keeps the last value of each name and time, as the real carbon does.
struct Carbon {
    address: SocketAddr,
    state: Arc<CarbonState>,
}

/// The state that a test shares with the fake carbon's connections.
#[derive(Default)]
struct CarbonState {
    /// The last value of each `"<path> <time>"`.
    values: Mutex<BTreeMap<String, String>>,
    /// If true, each connection is reset after about 100 lines.
    failing: AtomicBool,
}

/// The number of series in the conformance batch, whose lines exceed the sender's and the receiver's socket buffers.
const SERIES: usize = 40_000;

/// A listening loopback socket with a small receive buffer, so that a sender soon blocks if nothing is read.
fn listen_with_small_buffer() -> Socket {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_recv_buffer_size(4_096).unwrap();
    socket.bind(&SockAddr::from(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))).unwrap();
    socket.listen(16).unwrap();
    socket
}

impl Carbon {
    fn new() -> Carbon {
        let listener = TcpListener::from(listen_with_small_buffer());
        let address = listener.local_addr().unwrap();
        let state = Arc::new(CarbonState::default());
        let shared = state.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let shared = shared.clone();
                std::thread::spawn(move || shared.read_lines(stream));
            }
        });
        Carbon { address, state }
    }

    /// The stored points as `path time value`, sorted.
    fn values(&self) -> Vec<String> {
        self.state.values.lock().iter().map(|(name, value)| format!("{name} {value}")).collect()
    }
}

impl CarbonState {
    /// Stores the lines of one connection, until the sender closes it.
    fn read_lines(&self, stream: TcpStream) {
        for (count, line) in BufReader::new(&stream).split(b'\n').map_while(Result::ok).enumerate() {
            if count > 100 && self.failing.load(Ordering::SeqCst) {
                // Closing a socket with a linger time of zero resets the connection.
                let _ = socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO));
                return;
            }
            let line = String::from_utf8(line).unwrap();
            let [name, value, at] = line.split(' ').collect::<Vec<_>>().try_into().unwrap();
            // The sink's own statistics differ from flush to flush.
            if !name.contains("graphiteStats") {
                self.values.lock().insert(format!("{name} {at}"), value.to_owned());
            }
        }
    }
}

/// A configuration whose timeouts are long enough for a busy machine.
fn config_for(address: SocketAddr) -> Config {
    let connect_timeout = Duration::from_secs(60);
    let write_timeout = Duration::from_secs(60);
    Config { connect_timeout, write_timeout, ..Config::new(address.to_string()) }
}

impl Place for Carbon {
    type Sink = Graphite;

    fn sink(&self) -> Graphite {
        Graphite::new(config_for(self.address))
    }

    fn sink_to(&self, black_hole: SocketAddr) -> Graphite {
        let timeout = Duration::from_secs(2);
        Graphite::new(Config { connect_timeout: timeout, write_timeout: timeout, ..config_for(black_hole) })
    }

    fn batch(&self) -> Result<Batch, ArrowError> {
        let mut batch = sample_batch()?;
        let row = |nth: usize| Metric {
            name: format!("series.number.{nth}").into(),
            tags: Arc::new([]),
            fresh: true,
            data: MetricData::Counter { count: nth as f64 },
        };
        batch.windows.truncate(1);
        let rows = (0..SERIES).map(row).collect();
        batch.windows = vec![Arc::new(Window { rows, ..(*batch.windows[0]).clone() })];
        Ok(batch)
    }

    async fn contents(&self) -> Vec<String> {
        self.values()
    }

    fn fail_part_way(&self, failing: bool) {
        self.state.failing.store(failing, Ordering::SeqCst);
    }
}

/// Runs the checks that every sink must pass; see `conformance`.
#[tokio::test]
async fn it_keeps_the_contract() {
    assert_eq!(conformance::check(Carbon::new).await, Ok(()));
}

/// Scenario: the connection is established, but carbon reads nothing.
#[tokio::test]
async fn a_write_to_a_carbon_that_does_not_read_times_out() {
    let socket = listen_with_small_buffer();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    let write_timeout = Duration::from_millis(200);
    let mut sink = Graphite::new(Config { write_timeout, ..config_for(address) });
    let error = sink.write(&Carbon::new().batch().unwrap()).await.unwrap_err();
    assert_eq!(error.next, Next::Retry(None), "{error}");
    assert!(sink.last_flush.failed_at > 0);
}

#[tokio::test]
async fn a_probe_checks_that_carbon_accepts_a_connection() {
    Carbon::new().sink().probe().await.unwrap();
    let closed_port = SocketAddr::from(([127, 0, 0, 1], 1));
    let error = Graphite::new(config_for(closed_port)).probe().await.unwrap_err();
    assert!(error.message.contains(&format!("connect to {closed_port}")), "{error}");
}

#[tokio::test]
async fn resending_adds_timestamped_counts_to_the_window_and_leaves_out_own_statistics() {
    let carbon = Carbon::new();
    let mut resend = carbon.sink().with_confirm_after(Duration::ZERO).resend();
    let counter = |name: &str, count| Metric {
        name: name.into(),
        tags: Arc::new([]),
        fresh: true,
        data: MetricData::Counter { count },
    };
    // A count of 10 with its own timestamp.
    let count_at = |name, seconds: i64| timestamped::Timestamped {
        time: seconds * SECOND,
        hostname: "h".into(),
        metric: counter(name, 10.0),
    };
    let window = Window { end: 20 * SECOND, rows: vec![counter("a", 100.0)], ..(*sample_window()).clone() };
    resend.add_window(&window).await.unwrap();
    resend.add_values(&[count_at("a", 21), count_at("b", 22), count_at("b", 23), count_at("a", 30)]).await.unwrap();
    assert!(resend.add_window(&window).await.is_err(), "the window is out of order");
    assert_eq!(resend.finish().await.unwrap(), Resent { points: 6, is_confirmed: true });
    // Each entry is `path time value`. The count of `a` at 21 joins the window's point at 20, and the count at 30 is in
    // the next interval. The counts of `b` are summed at the later of their times.
    let expected = ["a.count 20 110", "a.count 30 10", "a.rate 20 11", "a.rate 30 1", "b.count 23 20", "b.rate 23 2"];
    assert_eq!(carbon.values(), expected.map(|line| format!("stats.counters.{line}")));
}
