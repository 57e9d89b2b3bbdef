//! The demo mesh: twelve simulated nodes that probe the network between them, and send their results in the format of
//! metlog's real probers. For three minutes in every ten, one rack's uplink loses packets, so that there is something
//! to find.
use super::{LOOK, now, this_host};
use metlog_model::wire::v1::{Encoder, Pair, Ping, SigningKey};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sketches_ddsketch::{Config, DDSketch};
use socket2::Socket;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The time between two results for the same pair of nodes.
const INTERVAL_SECONDS: i64 = 30;
/// How much history is backfilled when the demo starts.
const BEFORE_SECONDS: i64 = 20 * 60;
const PROBES: u64 = 30;
const PAYLOAD_BYTES: u64 = 64;
/// The fault recurs in every cycle of this many minutes, during `FAULT_MINUTES`.
const CYCLE_MINUTES: i64 = 10;
const FAULT_MINUTES: std::ops::Range<i64> = 4..7;
const FAULT_RACK: (&str, &str) = ("eu-2", "b");
const FAULT_LOSS: f64 = 0.08;
const DATAGRAM_BYTES: usize = 1_400;
/// How many datagrams are sent between pauses, so that the backfill does not overflow a socket buffer.
const BURST: u64 = 20;

struct Node {
    name: String,
    zone: &'static str,
    rack: &'static str,
}

/// Creates the twelve nodes. The first gets this host's name. The demo's messages come from this host, and so can be
/// shown next to its network measurements.
fn nodes() -> Vec<Node> {
    let places = [("eu-1", "a"), ("eu-1", "b"), ("eu-2", "a"), ("eu-2", "b")];
    let all = places.into_iter().flat_map(|(zone, rack)| (1..=3).map(move |number| (zone, rack, number)));
    let mut nodes: Vec<Node> =
        all.map(|(zone, rack, number)| Node { name: format!("{zone}-{rack}{number}"), zone, rack }).collect();
    nodes[0].name = this_host();
    nodes
}

/// Sends the backfill, and then live results until `end` is set.
pub(super) fn run(socket: &Socket, key: Option<SigningKey>, end: &AtomicBool) {
    let mut random = StdRng::from_rng(&mut rand::rng());
    let mut encoder = Encoder::new(DATAGRAM_BYTES, random.random(), std::process::id(), "demo", "mesh", key);
    let nodes = nodes();
    let mut sequence = 0;
    let mut at = (now() / 1_000_000 - BEFORE_SECONDS) / INTERVAL_SECONDS * INTERVAL_SECONDS;
    while !end.load(Ordering::Relaxed) {
        if (at + INTERVAL_SECONDS) * 1_000_000 > now() {
            std::thread::sleep(LOOK);
            continue;
        }
        for source in &nodes {
            for target in nodes.iter().filter(|target| target.name != source.name) {
                let sketch = sketch(median(source, target), &mut random);
                let ping = Ping { sketch: &sketch, ..ping(at, (source, target), &mut random) };
                if encoder.push_ping(now(), &ping).is_err() {
                    send(socket, &mut encoder, &mut sequence);
                    _ = encoder.push_ping(now(), &ping);
                }
            }
        }
        send(socket, &mut encoder, &mut sequence);
        at += INTERVAL_SECONDS;
    }
}

fn send(socket: &Socket, encoder: &mut Encoder, sequence: &mut u64) {
    if !encoder.is_empty() {
        // A failed send needs no handling: the server sees a gap in the sequence numbers, and counts the loss.
        _ = socket.send(encoder.finish(*sequence, 0));
        *sequence += 1;
        encoder.clear();
        if sequence.is_multiple_of(BURST) {
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

fn ping<'n>(at: i64, (source, target): (&'n Node, &'n Node), random: &mut StdRng) -> Ping<'n> {
    let is_wrong = FAULT_MINUTES.contains(&(at / 60).rem_euclid(CYCLE_MINUTES));
    let leaves = |node: &Node, other: &Node| {
        (node.zone, node.rack) == FAULT_RACK && (other.zone, other.rack) != FAULT_RACK && is_wrong
    };
    let mut lost =
        |sent: u64, is_lossy: bool| (0..sent).filter(|_| is_lossy && random.random_bool(FAULT_LOSS)).count() as u64;
    let lost_forward = lost(PROBES, leaves(source, target));
    let lost_reverse = lost(PROBES - lost_forward, leaves(target, source));
    let received = PROBES - lost_forward - lost_reverse;
    let median = median(source, target);
    let rtt_min = median - median / 10;
    let rtt_max = median + random.random_range(median / 10..median);
    Ping {
        timestamp: at * 1_000_000,
        interval: INTERVAL_SECONDS as u64 * 1_000_000,
        pair: Pair {
            source: &source.name,
            source_zone: source.zone,
            source_rack: source.rack,
            target: &target.name,
            target_zone: target.zone,
            target_rack: target.rack,
            kind: "udp",
        },
        payload_bytes: PAYLOAD_BYTES,
        sent: PROBES,
        received,
        lost_forward,
        lost_reverse,
        timeouts: lost_forward + lost_reverse,
        rtt_count: received,
        rtt_min,
        rtt_max,
        rtt_sum: received * (median + median / 20),
        ..Ping::default()
    }
}

/// Returns the median round-trip time in µs, which depends on whether the nodes share a rack or a zone.
fn median(source: &Node, target: &Node) -> u64 {
    match (source.zone == target.zone, source.rack == target.rack) {
        (true, true) => 110,
        (true, false) => 240,
        (false, _) => 1_800,
    }
}

/// Makes up round-trip times around `median`, and returns them as a serialised `DDSketch`, a summary for percentiles.
fn sketch(median: u64, random: &mut StdRng) -> Vec<u8> {
    let mut sketch = DDSketch::new(Config::defaults());
    for _ in 0..PROBES {
        sketch.add(median as f64 * random.random_range(0.9..1.3));
    }
    sketch.to_java_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_way_up_from_one_rack_loses_packets_for_three_minutes_of_ten() {
        let nodes = nodes();
        let mut random = StdRng::seed_from_u64(7);
        assert_eq!(nodes.len(), 12);
        let mut lost = |minute: i64, source: usize, target: usize| {
            let rows =
                (0..20).map(|_| ping(minute * 60, (&nodes[source], &nodes[target]), &mut random)).collect::<Vec<_>>();
            assert!(rows.iter().all(|row| row.received + row.lost_forward + row.lost_reverse == row.sent));
            (rows.iter().map(|row| row.lost_forward).sum::<u64>(), rows.iter().map(|row| row.lost_reverse).sum::<u64>())
        };
        assert_eq!((lost(3, 11, 0), lost(7, 11, 0), lost(5, 11, 10), lost(5, 0, 1)), ((0, 0), (0, 0), (0, 0), (0, 0)));
        let up = lost(5, 11, 0);
        let down = lost(15, 0, 11);
        assert!(up.0 > 10 && up.1 == 0 && down.0 == 0 && down.1 > 10, "{up:?} {down:?}");
    }
}
