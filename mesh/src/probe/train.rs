//! Tracks a train on the prober's side: what was sent, what came back, and the resulting outcome of each probe. The
//! responder replies to each probe, and on request also sends a *report* of which probes have arrived.
//!
//! | reply | the responder says | outcome |
//! |---|---|---|
//! | came | anything | received |
//! | missing | that the probe arrived | lost on the way back |
//! | missing | in a report, that the probe did not arrive | lost on the way there |
//! | missing | nothing | lost in an unknown direction |
use super::outcome::{Outcome, ProbeResult};
use super::packet::{Head, Heard, PacketKind};
use std::time::{Duration, Instant};

/// The tolerance for detecting a jump of the wall clock. The kernel's timestamps use the wall clock, so each round trip
/// is also timed with the monotonic clock. If the wall clock's time is longer by more than this, it is discarded.
const STEP_MIN: Duration = Duration::from_millis(2);

/// One probe that was handed to the kernel, with the times that are known of it so far.
#[derive(Debug, Clone, Copy)]
struct Sent {
    /// When the probe was handed to the kernel: `at` by the wall clock in ns, and `since` by the monotonic clock.
    at: u64,
    since: Instant,
    /// The kernel's timestamp of sending the probe.
    left: Option<u64>,
    /// When the reply arrived by the wall clock, in ns, and how long after `since` the reply was read.
    came: Option<(u64, Duration)>,
    /// How long the probe stayed at the target before the reply left.
    stay: Option<Duration>,
    /// True if the kernel refused to send the probe.
    is_refused: bool,
}

/// A train in progress.
#[derive(Debug)]
pub struct Train {
    probes: Vec<Sent>,
    count: u8,
    /// A bit for each probe that the responder has acknowledged, in any reply or report.
    received: u64,
    has_report: bool,
}

impl Train {
    /// A train of this many probes.
    pub fn new(count: u8) -> Train {
        Train { probes: Vec::with_capacity(count.into()), count, received: 0, has_report: false }
    }

    /// Records that the next probe was handed to the kernel, and whether the kernel accepted it.
    pub fn sent(&mut self, at: u64, since: Instant, is_taken: bool) {
        self.probes.push(Sent { at, since, left: None, came: None, stay: None, is_refused: !is_taken });
    }

    /// Records the kernel's send timestamp for a probe.
    pub fn left(&mut self, number: u8, stamp: u64) {
        if let Some(probe) = self.probes.get_mut(usize::from(number)) {
            probe.left = Some(stamp);
        }
    }

    /// Records a reply or a report that arrived at `came`, ns since 1970 UTC.
    pub fn heard(&mut self, head: Head, heard: &Heard, came: u64, now: Instant) {
        self.received |= heard.received;
        if head.kind == PacketKind::Report {
            self.has_report = true;
            for (probe, stay) in self.probes.iter_mut().zip(&heard.stays) {
                probe.stay = stay.or(probe.stay);
            }
            return;
        }
        if let Some(probe) = self.probes.get_mut(usize::from(head.number))
            && probe.came.is_none()
        {
            probe.came = Some((came, now.saturating_duration_since(probe.since)));
            probe.stay = probe.stay.or(heard.stays.first().copied().flatten());
        }
    }

    /// True if every probe got a reply.
    pub fn is_complete(&self) -> bool {
        self.probes.len() == usize::from(self.count) && self.probes.iter().all(|probe| probe.came.is_some())
    }

    /// True if no probe got a reply.
    pub fn is_silent(&self) -> bool {
        self.probes.iter().all(|probe| probe.came.is_none())
    }

    /// Sets [`Train::has_report`] back to false, before a new report is requested.
    ///
    /// The first report is requested right after the last probe, and that request may overtake a probe. So a probe that
    /// is missing from the first report need not be lost.
    pub(crate) fn expect_report(&mut self) {
        self.has_report = false;
    }

    /// True if the responder has reported what it received.
    pub(crate) fn has_report(&self) -> bool {
        self.has_report
    }

    /// Returns the outcome of each probe.
    ///
    /// A reply also lists the probes that had arrived before it. A probe that is in no such list may still have arrived
    /// after the last reply was sent. So without a report, the direction of its loss is unknown.
    pub(crate) fn singles(&self, source_port: u16, source_late: Duration) -> Vec<ProbeResult> {
        let single = |(number, probe): (usize, &Sent)| {
            let outcome = match probe.came {
                Some(_) => Outcome::Received,
                None if self.received >> number & 1 == 1 => Outcome::LostReverse,
                None if probe.is_refused || self.has_report => Outcome::LostForward,
                None => Outcome::LostUnknown,
            };
            ProbeResult {
                source_port,
                outcome,
                rtt: probe.rtt(),
                target_late: probe.stay.unwrap_or_default(),
                ..ProbeResult::unanswered(probe.at, source_late)
            }
        };
        self.probes.iter().enumerate().map(single).collect()
    }
}

impl Sent {
    /// The time from sending the probe to receiving the reply, minus the stay at the target. `None` if a time is
    /// unknown, or a clock was set meanwhile.
    fn rtt(&self) -> Option<Duration> {
        let (came, elapsed) = self.came?;
        let stay = self.stay?;
        let round = Duration::from_nanos(came.checked_sub(self.left.unwrap_or(self.at))?);
        let rtt = round.checked_sub(stay)?;
        (round <= elapsed + STEP_MIN).then_some(rtt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1_700_000_000_000_000_000;

    fn train(count: u8) -> (Train, Instant) {
        let mut train = Train::new(count);
        let since = Instant::now();
        (0..count).for_each(|_| train.sent(START, since, true));
        (train, since)
    }

    fn head(kind: PacketKind, number: u8) -> Head {
        Head { kind, count: 4, number, prober: 1, train: 1 }
    }

    fn heard(received: u64, stay: u64) -> Heard {
        Heard { received, stays: vec![Some(Duration::from_nanos(stay)); 4] }
    }

    fn outcomes(train: &Train) -> Vec<Outcome> {
        train.singles(9, Duration::ZERO).iter().map(|single| single.outcome).collect()
    }

    /// With a report, the direction of each loss is known.
    #[test]
    fn a_report_tells_each_direction() {
        let (mut train, since) = train(4);
        assert_eq!(outcomes(&train), [Outcome::LostUnknown; 4]);
        train.heard(head(PacketKind::Reply, 0), &heard(0b0001, 5), START + 1, since);
        train.heard(head(PacketKind::Report, 0), &heard(0b0101, 5), START + 1, since);
        let expected = [Outcome::Received, Outcome::LostForward, Outcome::LostReverse, Outcome::LostForward];
        assert_eq!(outcomes(&train), expected);
    }

    /// Without a report, outcomes state only what the replies prove.
    #[test]
    fn replies_prove_only_reverse_losses() {
        let (mut train, since) = train(4);
        train.heard(head(PacketKind::Reply, 2), &heard(0b0101, 5), START + 1, since);
        let expected = [Outcome::LostReverse, Outcome::LostUnknown, Outcome::Received, Outcome::LostUnknown];
        assert_eq!(outcomes(&train), expected);
    }

    #[test]
    fn a_train_ends_with_its_last_reply() {
        let (mut train, since) = train(2);
        for (number, is_complete) in [(1, false), (1, false), (0, true)] {
            train.heard(head(PacketKind::Reply, number), &heard(3, 5), START + 1, since);
            assert_eq!(train.is_complete(), is_complete);
        }
    }

    /// Round-trip times exclude the time at the target. Negative or impossibly long times are discarded.
    #[test]
    fn round_trips_are_of_the_network() {
        let rtt = |left: u64, came: u64, stay: u64, elapsed: Duration| {
            let (mut train, since) = train(1);
            train.left(0, START + left);
            train.heard(head(PacketKind::Reply, 0), &heard(1, stay), START + came, since + elapsed);
            train.singles(9, Duration::ZERO)[0].rtt
        };
        let short = Duration::from_micros(90);
        assert_eq!(rtt(1_000, 81_000, 30_000, short), Some(Duration::from_nanos(50_000)));
        assert_eq!(rtt(1_000, 21_000, 30_000, short), None, "negative");
        assert_eq!(rtt(81_000, 1_000, 0, short), None, "a clock was set back");
        assert_eq!(rtt(0, 3_600_000_000_000, 0, short), None, "a clock was set an hour ahead");
    }
}
