//! Tests how many bytes of Parquet the mesh's network measurements take.
//!
//! In each interval, an agent sends a few probes to every other node, its targets. The probes of one interval, target
//! and protocol are a train, and become one row of the table `pings`. A lost probe also gets its own row in the table
//! `probes`.
use metlog_model::table::{RowBuilder, Table, TableMap, pings, probes};
use metlog_model::wire::v1::{Pair, Ping, Probe};
use metlog_sink::Batch;
use metlog_sink::parquet::{Config, encode_only};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sketches_ddsketch::DDSketch;

/// Maximum bytes stored per probe. Microsoft's Pingmesh used 120.
const BYTES_PER_PROBE_MAX: f64 = 10.0;
/// The start of the first interval, in µs since 1970.
const START: i64 = 1_700_000_000_000_000;
/// The length of an interval, in µs.
const INTERVAL: u64 = 10_000_000;
/// The targets of one agent in a full mesh of 128 nodes.
const TARGETS: usize = 127;
/// The intervals in a journal segment of five minutes.
const INTERVALS: u64 = 30;

/// A train's round-trip times, in µs. Most are up to 60% above `base`. One in a hundred is up to 40 times as long, as
/// if the probe had waited for a CPU.
fn round_trips(random: &mut StdRng, base: f64, count: usize) -> Vec<f64> {
    let mut times = Vec::new();
    for _ in 0..count {
        let slowdown: f64 = if random.random_range(0..100) == 0 { random.random_range(1.0..40.0) } else { 1.0 };
        times.push(base * slowdown * (1.0 + random.random_range(0.0..0.6_f64)));
    }
    times
}

/// The row of `pings` for a train in which every probe got a reply. `sketch` is the encoded histogram of `round_trips`.
fn ping<'a>(
    pair: Pair<'a>,
    timestamp: i64,
    round_trips: &[f64],
    sketch: &'a [u8],
    port: u64,
    sequence: u64,
) -> Ping<'a> {
    let micros: Vec<u64> = round_trips.iter().map(|rtt| *rtt as u64).collect();
    let sent = round_trips.len() as u64;
    Ping {
        timestamp,
        interval: INTERVAL,
        pair,
        payload_bytes: 64,
        source_port: port,
        sequence,
        sent,
        received: sent,
        rtt_count: sent,
        rtt_min: *micros.iter().min().unwrap(),
        rtt_max: *micros.iter().max().unwrap(),
        rtt_sum: micros.iter().sum(),
        sketch,
        ..Ping::default()
    }
}

/// Guarantees: a probe takes at most ten bytes on average, even though one train in a hundred adds a row for a lost
/// probe.
#[test]
fn a_probe_takes_at_most_ten_bytes() {
    let mut random = StdRng::seed_from_u64(11);
    let mut ping_rows = pings::Rows::default();
    let mut probe_rows = probes::Rows::default();
    let mut sent = 0;
    for sequence in 0..INTERVALS {
        for target in 0..TARGETS {
            let name = format!("node-{target:03}.example.org");
            let rack = format!("rack-{}", target / 16);
            let pair = Pair {
                source: "node-127.example.org",
                source_zone: "a",
                source_rack: "rack-7",
                target: &name,
                ..Pair::default()
            };
            let pair = Pair { target_zone: if target < 64 { "a" } else { "b" }, target_rack: &rack, ..pair };
            // Each target has its own shortest round trip, in µs.
            let base = 30.0 + target as f64;
            for (kind, train_length) in [("udp", 10), ("tcp", 1)] {
                let pair = Pair { kind, ..pair };
                let round_trips = round_trips(&mut random, base, train_length);
                let mut sketch = DDSketch::new(sketches_ddsketch::Config::defaults());
                for rtt in &round_trips {
                    sketch.add(*rtt);
                }
                // UDP probes rotate through 16 source ports, and each TCP connection gets an ephemeral port.
                let port = if kind == "udp" { 40_000 + sequence % 16 } else { random.random_range(32_768..61_000) };
                let timestamp = START + (sequence * INTERVAL) as i64;
                let received = timestamp + random.random_range(0..10_000_000);
                ping_rows.push(&ping(pair, timestamp, &round_trips, &sketch.to_java_bytes(), port, sequence), received);
                sent += train_length;
                if random.random_range(0..100) == 0 {
                    let lost = Probe {
                        timestamp: received,
                        pair,
                        outcome: "lost_forward",
                        source_port: port,
                        ..Probe::default()
                    };
                    probe_rows.push(&Probe { payload_bytes: 64, sequence, ..lost }, received);
                }
            }
        }
    }
    let mut tables = TableMap::default();
    tables[Table::Pings] = vec![ping_rows.finish().unwrap()];
    tables[Table::Probes] = vec![probe_rows.finish().unwrap()];
    let batch = Batch { listener: "l".into(), segment: 1, rows: tables, windows: Vec::new() };
    let bytes = encode_only(&batch, &Config::default()).unwrap() as f64 / sent as f64;
    println!("{bytes:.2} bytes per probe, of {sent} probes");
    assert!(bytes <= BYTES_PER_PROBE_MAX, "{bytes:.2} bytes per probe");
}
