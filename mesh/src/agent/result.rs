//! Reports the results of a round. Each kind of probe gets one row in the table `pings`, and each *remarkable* probe
//! also gets a row in `probes`. A probe is remarkable if something went wrong: it was lost, refused, sent again, or
//! delayed by a busy host.
use super::config::ProbeKind;
use crate::probe::outcome::{Outcome, ProbeResult};
use metlog::{Client, Pair, Ping, Probe};
use sketches_ddsketch::{Config, DDSketch};
use std::time::Duration;

/// The values that all rows of one round share.
#[derive(Debug, Clone, Copy)]
pub(super) struct Round<'a> {
    /// The source and the target. The `kind` is filled in for each row.
    pub pair: Pair<'a>,
    /// Start of the interval, µs since 1970 UTC.
    pub interval_start: i64,
    /// The interval's length.
    pub interval: Duration,
    /// The number of this round among the rounds from the source to this target, counted from 0.
    pub sequence: u64,
    /// Probe payload size in bytes.
    pub payload_bytes: usize,
    /// The fraction of the unremarkable probes that are sampled at random to get a row in `probes` too.
    pub share: f64,
}

fn micros(time: Duration) -> u64 {
    u64::try_from((time.as_nanos() + 500) / 1_000).unwrap_or(u64::MAX)
}

/// Sends the rows for one kind of probe: a summary, and a row for each probe that is remarkable or sampled. `singles`
/// has one result per probe, and `client` delivers the rows to metlog's tables.
pub(super) fn send(client: &Client, round: &Round<'_>, kind: ProbeKind, singles: &[ProbeResult]) {
    if singles.is_empty() {
        return;
    }
    let pair = Pair { kind: kind.name(), ..round.pair };
    let mut sketch = DDSketch::new(Config::defaults());
    singles.iter().filter_map(ProbeResult::network_rtt).for_each(|rtt| sketch.add(rtt.as_nanos() as f64 / 1_000.0));
    let sketch = if sketch.count() == 0 { Vec::new() } else { sketch.to_java_bytes() };
    client.ping(&Ping { pair, sketch: &sketch, ..summed(round, singles) });
    for (number, single) in singles.iter().enumerate() {
        if single.is_remarkable() || (round.share > 0.0 && rand::random::<f64>() < round.share) {
            client.probe(&row(round, pair, number, single));
        }
    }
}

/// Adds a row to `probes` to report a *black hole*: a network path that drops all datagrams with certain addresses and
/// ports. `train` is the burst of UDP probes that was lost on that path.
pub(crate) fn send_black_hole(client: &Client, round: &Round<'_>, train: &[ProbeResult]) {
    if let Some(last) = train.last() {
        let pair = Pair { kind: ProbeKind::Udp.name(), ..round.pair };
        client.probe(&Probe { outcome: "black_hole", ..row(round, pair, train.len(), last) });
    }
}

/// Sums up the probes in a row of `pings`, with all fields except `pair` and `sketch` (the distribution of round-trip
/// times), which the caller fills in.
fn summed(round: &Round<'_>, singles: &[ProbeResult]) -> Ping<'static> {
    let count = |is: &dyn Fn(&ProbeResult) -> bool| singles.iter().filter(|single| is(single)).count() as u64;
    // A connection established after a lost SYN counts as received, and also as a loss.
    let lost = |way| count(&|single| single.outcome == way || single.lost_on_the_way == Some(way));
    let rtts: Vec<u64> = singles.iter().filter_map(ProbeResult::network_rtt).map(micros).collect();
    let port = singles.first().map_or(0, |single| single.source_port);
    let has_one_port = singles.iter().all(|single| single.source_port == port);
    Ping {
        timestamp: round.interval_start,
        interval: micros(round.interval),
        payload_bytes: round.payload_bytes as u64,
        source_port: if has_one_port { port.into() } else { 0 },
        sequence: round.sequence,
        sent: singles.len() as u64,
        received: count(&|single| single.outcome == Outcome::Received),
        lost_forward: lost(Outcome::LostForward),
        lost_reverse: lost(Outcome::LostReverse),
        lost_unknown: lost(Outcome::LostUnknown),
        timeouts: count(&|single| !matches!(single.outcome, Outcome::Received | Outcome::Refused)),
        refused: count(&|single| single.outcome == Outcome::Refused),
        syn_retransmits: singles.iter().map(|single| u64::from(single.syn_retransmits)).sum(),
        host_late: count(&ProbeResult::is_host_late),
        rtt_count: rtts.len() as u64,
        rtt_min: rtts.iter().copied().min().unwrap_or_default(),
        rtt_max: rtts.iter().copied().max().unwrap_or_default(),
        rtt_sum: rtts.iter().sum(),
        ..Ping::default()
    }
}

fn row<'a>(round: &Round<'_>, pair: Pair<'a>, number: usize, single: &ProbeResult) -> Probe<'a> {
    Probe {
        timestamp: single.sent_at,
        pair,
        payload_bytes: round.payload_bytes as u64,
        source_port: single.source_port.into(),
        sequence: round.sequence,
        number: number as u64,
        outcome: single.lost_on_the_way.unwrap_or(single.outcome).name(),
        rtt: single.rtt.map(micros),
        syn_retransmits: single.syn_retransmits.into(),
        host_late: single.is_host_late(),
        source_late: micros(single.source_late),
        target_late: micros(single.target_late),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round() -> Round<'static> {
        Round {
            pair: Pair { source: "a", target: "b", ..Pair::default() },
            interval_start: 10_000_000,
            interval: Duration::from_secs(10),
            sequence: 3,
            payload_bytes: 64,
            share: 0.0,
        }
    }

    /// Every probe is counted once, whatever its outcome, and only the network's round trips are measured.
    #[test]
    fn every_probe_is_counted_and_only_the_networks_time_measured() {
        let received =
            ProbeResult { outcome: Outcome::Received, rtt: Some(Duration::from_micros(100)), ..ProbeResult::default() };
        let late = ProbeResult { target_late: Duration::from_millis(30), ..received };
        let of = |outcome| ProbeResult { outcome, ..ProbeResult::default() };
        let singles = [
            received,
            ProbeResult { rtt: Some(Duration::from_nanos(300_499)), ..received },
            late,
            of(Outcome::LostForward),
            of(Outcome::LostReverse),
            of(Outcome::LostUnknown),
            of(Outcome::Refused),
        ];
        let ping = summed(&round(), &singles);
        assert_eq!((ping.sent, ping.received, ping.host_late, ping.refused, ping.timeouts), (7, 3, 1, 1, 3));
        assert_eq!(ping.sent, ping.received + ping.lost_forward + ping.lost_reverse + ping.lost_unknown + ping.refused);
        assert_eq!((ping.rtt_count, ping.rtt_min, ping.rtt_max, ping.rtt_sum), (2, 100, 300, 400));
    }

    /// A connection that was established after lost SYNs counts as received. The losses have a direction, and the
    /// connection yields no measurement.
    #[test]
    fn a_connection_that_lost_a_syn_is_received_and_has_lost() {
        let way = Some(Outcome::LostReverse);
        let single = ProbeResult {
            outcome: Outcome::Received,
            lost_on_the_way: way,
            syn_retransmits: 2,
            ..ProbeResult::default()
        };
        let single = ProbeResult { rtt: Some(Duration::from_secs(2)), ..single };
        let ping = summed(&round(), &[single]);
        assert_eq!((ping.sent, ping.received, ping.timeouts, ping.lost_reverse, ping.syn_retransmits), (1, 1, 0, 1, 2));
        assert_eq!((ping.rtt_count, single.is_remarkable()), (0, true));
        assert_eq!(row(&round(), round().pair, 0, &single).outcome, "lost_reverse");
    }
}
