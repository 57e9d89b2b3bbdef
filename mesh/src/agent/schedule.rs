//! The probe schedule. Each pair of nodes has its own *phase*, a fixed offset within every interval.
//!
//! Intervals follow the wall clock, so all agents share the same intervals, while the phases spread the probes over
//! each interval. With an interval of 10 s and a phase of 3.2 s, a pair is probed at 12:00:03.2, 12:00:13.2 and so on.
use crate::plan::{PAIR_INTERVAL_MIN, phase};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// How long to idle if there are no peers.
const IDLE: Duration = Duration::from_secs(3_600);

/// The minimum number of *slots* per interval in a [batched](Schedule::batched) schedule. A slot is a time at which
/// several peers are probed together.
const SLOTS_MIN: usize = 16;
/// The intended number of peers per slot. A batched schedule adds slots to keep the average at about this number or
/// below.
const SLOT_PEERS: usize = 8;

/// A round that is due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Round {
    /// The peer to probe.
    pub target: String,
    /// Start of the interval, µs since 1970 UTC.
    pub interval_start: i64,
    /// The number of rounds to this peer that were due before this one, since the peer was added to the schedule.
    pub sequence: u64,
    /// How long after its due time [`Schedule::take`] returned the round.
    pub late: Duration,
}

#[derive(Debug)]
struct Peer {
    phase: Duration,
    sequence: u64,
    /// The number of the interval in which the most recently planned round lies. Interval 0 began in 1970.
    last: u64,
    /// When the next round is due. A heap entry with another time is stale.
    due: Instant,
}

/// The peers of an agent, with a heap of the times at which their next rounds are due.
///
/// The methods take `now` from two clocks. The wall clock places the intervals, and the monotonic clock times the
/// waits.
#[derive(Debug)]
pub(super) struct Schedule {
    own: String,
    is_batched: bool,
    interval: Duration,
    peers: HashMap<String, Peer>,
    due: BinaryHeap<Reverse<(Instant, String)>>,
}

impl Schedule {
    /// Creates a schedule without peers, for the node named `own`.
    pub(super) fn new(own: &str) -> Schedule {
        Schedule {
            own: own.to_owned(),
            is_batched: false,
            interval: IDLE,
            peers: HashMap::new(),
            due: BinaryHeap::new(),
        }
    }

    /// If `is_batched`, groups the peers into slots, so that one wake-up serves several peers. Each agent has its slots
    /// at different times.
    pub(crate) fn batched(self, is_batched: bool) -> Schedule {
        Schedule { is_batched, ..self }
    }

    /// Returns the target's phase. A batched schedule rounds the phase down to the start of a slot, and then shifts it
    /// by an offset that is the same for all of this agent's peers.
    fn phase(&self, target: &str, peers: usize) -> Duration {
        let exact = phase(&self.own, target, self.interval);
        if !self.is_batched {
            return exact;
        }
        let slot = self.interval / (peers / SLOT_PEERS).next_power_of_two().max(SLOTS_MIN) as u32;
        slot * exact.div_duration_f64(slot) as u32 + phase(&self.own, "", slot)
    }

    /// From now on, probes exactly these targets, each once per interval.
    pub(super) fn set(&mut self, targets: &[&str], interval: Duration, now: (Instant, SystemTime)) {
        let interval = interval.max(PAIR_INTERVAL_MIN);
        let has_changed = interval != self.interval;
        self.interval = interval;
        self.peers.retain(|name, _| targets.contains(&name.as_str()));
        for target in targets {
            let is_known = self.peers.contains_key(*target);
            if is_known && !has_changed {
                continue;
            }
            let phase = self.phase(target, targets.len());
            let peer =
                self.peers.entry((*target).to_owned()).or_insert(Peer { phase, sequence: 0, last: 0, due: now.0 });
            peer.phase = phase;
            peer.last = 0;
            self.plan((*target).to_owned(), now);
        }
    }

    /// Number of peers being probed.
    pub(super) fn peers(&self) -> usize {
        self.peers.len()
    }

    /// When the next round is due.
    pub(super) fn next(&self, now: Instant) -> Instant {
        self.due.peek().map_or(now + IDLE, |Reverse((due, _))| *due)
    }

    /// Takes a round that is due, if there is one, and schedules that peer's next round.
    pub(super) fn take(&mut self, now: (Instant, SystemTime)) -> Option<Round> {
        loop {
            let Reverse((due, _)) = self.due.peek()?;
            if *due > now.0 {
                return None;
            }
            let Reverse((due, target)) = self.due.pop()?;
            // Skip stale entries, whose peer has left or been rescheduled.
            let Some(peer) = self.peers.get_mut(&target).filter(|peer| peer.due == due) else { continue };
            let sequence = peer.sequence;
            peer.sequence += 1;
            let interval_start = i64::try_from(u128::from(peer.last) * self.interval.as_micros()).unwrap_or(i64::MAX);
            let round = Round { target: target.clone(), interval_start, sequence, late: now.0 - due };
            self.plan(target, now);
            return Some(round);
        }
    }

    /// Schedules the peer's next round, at the peer's phase in the next interval that has had no round. Whatever the
    /// wall clock does, the round is at least [`PAIR_INTERVAL_MIN`] after the previous due time.
    fn plan(&mut self, target: String, (now, wall): (Instant, SystemTime)) {
        let Some(peer) = self.peers.get_mut(&target) else { return };
        let wall = wall.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        let interval = self.interval.as_nanos().max(1);
        let phase = peer.phase.as_nanos();
        // The number of the first interval in which the peer's phase has not passed yet.
        let mut nth = wall.saturating_sub(phase).div_ceil(interval);
        if nth == u128::from(peer.last) {
            nth += 1;
        }
        let wait = (nth * interval + phase).saturating_sub(wall);
        let due = now + Duration::from_nanos(u64::try_from(wait).unwrap_or(u64::MAX)).min(2 * self.interval);
        let earliest = if peer.sequence > 0 { peer.due + PAIR_INTERVAL_MIN } else { due };
        peer.last = u64::try_from(nth).unwrap_or(u64::MAX);
        peer.due = due.max(earliest);
        self.due.push(Reverse((peer.due, target)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A running clock whose wall time can be set.
    struct Clock(Instant, Duration);

    impl Clock {
        fn at(&self, after: Duration) -> (Instant, SystemTime) {
            (self.0 + after, UNIX_EPOCH + self.1 + after)
        }
    }

    fn run(schedule: &mut Schedule, clock: &Clock, until: Duration, step: Duration) -> Vec<(Duration, Round)> {
        let mut after = Duration::ZERO;
        let mut rounds = Vec::new();
        while after < until {
            after += step;
            while let Some(round) = schedule.take(clock.at(after)) {
                rounds.push((after, round));
            }
        }
        rounds
    }

    const INTERVAL: Duration = Duration::from_secs(10);

    /// Each pair is probed once per interval, at its phase, and rows start at multiples of the interval.
    #[test]
    fn each_pair_has_its_turn_in_each_interval() {
        let clock = Clock(Instant::now(), Duration::from_millis(1_700_000_003_210));
        let mut schedule = Schedule::new("a");
        schedule.set(&["b", "c", "d"], INTERVAL, clock.at(Duration::ZERO));
        let rounds = run(&mut schedule, &clock, Duration::from_secs(100), Duration::from_millis(1));
        for target in ["b", "c", "d"] {
            let of: Vec<_> = rounds.iter().filter(|(_, round)| round.target == target).collect();
            assert!((10..=11).contains(&of.len()), "{}", of.len());
            for (nth, (at, round)) in of.iter().enumerate() {
                assert_eq!((round.sequence, round.interval_start % 10_000_000), (nth as u64, 0));
                let due = Duration::from_micros(round.interval_start as u64) + phase("a", target, INTERVAL);
                let wall = clock.1 + *at;
                assert!(wall >= due && wall - due <= Duration::from_millis(1), "{wall:?} {due:?}");
            }
            assert!(of.windows(2).all(|two| two[1].1.interval_start - two[0].1.interval_start == 10_000_000));
        }
    }

    /// Whatever the wall clock and the configuration say, a pair's rounds stay at least the minimum interval apart.
    #[test]
    fn no_clock_and_no_configuration_pass_the_floor() {
        let begin = Instant::now();
        let mut schedule = Schedule::new("a");
        schedule.set(&["b"], Duration::from_millis(1), (begin, UNIX_EPOCH + Duration::from_secs(1_700_000_000)));
        let mut last: Option<Duration> = None;
        for step in 0..20_000_u64 {
            let after = Duration::from_millis(step);
            // The wall clock jumps back and forth by hours.
            let wall = UNIX_EPOCH + Duration::from_millis(1_700_000_000_000 + step + (step % 7) * 3_600_000);
            while schedule.take((begin + after, wall)).is_some() {
                assert!(last.is_none_or(|last| after - last >= PAIR_INTERVAL_MIN), "{last:?} {after:?}");
                last = Some(after);
            }
        }
        assert!(last.is_some());
    }

    /// Departed peers are no longer probed, and lateness is measured.
    #[test]
    fn who_goes_is_forgotten_and_lateness_is_known() {
        let clock = Clock(Instant::now(), Duration::from_secs(1_700_000_000));
        let mut schedule = Schedule::new("a");
        schedule.set(&["b", "c"], INTERVAL, clock.at(Duration::ZERO));
        schedule.set(&["c"], INTERVAL, clock.at(Duration::from_millis(1)));
        assert_eq!(schedule.peers(), 1);
        let late = Duration::from_millis(300);
        let mut after = Duration::ZERO;
        let mut next = |late: Duration, after: &mut Duration| loop {
            *after = (schedule.next(clock.0) - clock.0).max(*after) + late;
            if let Some(round) = schedule.take(clock.at(*after)) {
                break round;
            }
        };
        assert_eq!(next(Duration::ZERO, &mut after).target, "c");
        let round = next(late, &mut after);
        assert_eq!((round.target.as_str(), round.late), ("c", late));
    }

    #[test]
    fn batches_share_slots_that_differ_between_agents() {
        let slots = |own: &str| {
            let schedule = Schedule { interval: INTERVAL, ..Schedule::new(own).batched(true) };
            (0..127).map(|peer| schedule.phase(&peer.to_string(), 127)).collect::<std::collections::BTreeSet<_>>()
        };
        let a = slots("a");
        let b = slots("b");
        assert!(
            (SLOTS_MIN - 1..=SLOTS_MIN).contains(&a.len()) && a.is_disjoint(&b) && a.last() < Some(&INTERVAL),
            "{a:?}"
        );
    }
}
