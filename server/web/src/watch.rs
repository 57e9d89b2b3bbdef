//! Samples the state of the listener, and keeps the last hour: when each problem began, and how the counts changed.
//!
//! The history lives only in this process, so a freshly started server has none. [`Watch`] also remembers whether a
//! mesh is reporting.
use crate::live::{Live, Snapshot};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How often the state is sampled.
pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// The most samples that are kept, which cover one hour.
const SAMPLES_MAX: usize = 720;

/// The most characters of a problem's text that are used to recognize the problem in later samples.
const KEY_CHARACTERS_MAX: usize = 200;

/// How long the result of checking for a mesh stays valid, in µs.
const MESH_KNOWN_FOR: i64 = 60_000_000;

/// The counts at one point in time.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Sample {
    /// When the sample was taken, in µs since 1970 UTC.
    pub at: i64,
    /// The listener's count of received messages.
    pub received: u64,
    /// The listener's count of stored messages.
    pub stored: u64,
    /// The size in bytes of the journal.
    pub journal_bytes: u64,
}

/// The mutable state of a [`Watch`]. Times are in µs since 1970 UTC.
#[derive(Debug, Default)]
struct Seen {
    samples: VecDeque<Sample>,
    /// When each current problem was first seen, by the problem's key.
    problems: BTreeMap<String, i64>,
    /// True if probers have reported recently.
    has_mesh: bool,
    /// When the last check for probers began.
    mesh_asked_at: Option<i64>,
    /// When a check last found that no prober has reported.
    mesh_absent_at: Option<i64>,
}

/// The recent history of a listener's state, shared through an `Arc`.
#[derive(Debug, Default)]
pub struct Watch {
    seen: Mutex<Seen>,
}

impl Watch {
    /// Starts sampling a listener, until the last reference to the result is dropped. Must be called in a Tokio
    /// runtime.
    pub fn start(live: &Arc<dyn Live>) -> Arc<Watch> {
        let watch = Arc::new(Watch::default());
        tokio::spawn(sample_periodically(Arc::downgrade(&watch), Arc::downgrade(live)));
        watch
    }

    /// Adds a sample of the listener's `status`, taken at `now`, in µs since 1970 UTC.
    pub(crate) fn record(&self, status: &Snapshot, now: i64) {
        let mut seen = self.seen.lock();
        let keys: Vec<String> = status.problems.iter().map(|problem| key(problem)).collect();
        seen.problems.retain(|known, _| keys.contains(known));
        for key in keys {
            seen.problems.entry(key).or_insert(now);
        }
        let sample = sample(status, now);
        seen.samples.push_back(sample);
        if seen.samples.len() > SAMPLES_MAX {
            seen.samples.pop_front();
        }
    }

    /// Returns when an ongoing problem was first seen, in µs since 1970 UTC.
    pub fn since(&self, problem: &str) -> Option<i64> {
        self.seen.lock().problems.get(&key(problem)).copied()
    }

    /// Returns all samples, oldest first.
    pub fn samples(&self) -> Vec<Sample> {
        self.seen.lock().samples.iter().copied().collect()
    }

    /// Returns a counter's rate per second between each two consecutive samples.
    pub(crate) fn rates(&self, count: impl Fn(&Sample) -> u64) -> Vec<f64> {
        let samples = self.samples();
        let pairs = samples.iter().zip(samples.iter().skip(1));
        pairs
            .filter(|(a, b)| b.at > a.at)
            .map(|(a, b)| count(b).saturating_sub(count(a)) as f64 / ((b.at - a.at) as f64 / 1e6))
            .collect()
    }

    pub(crate) fn has_mesh(&self) -> bool {
        self.seen.lock().has_mesh
    }

    pub(crate) fn set_has_mesh(&self, has_mesh: bool, now: i64) {
        let mut seen = self.seen.lock();
        seen.has_mesh = has_mesh;
        seen.mesh_absent_at = (!has_mesh).then_some(now);
    }

    pub(crate) fn mesh_absent_at(&self) -> Option<i64> {
        self.seen.lock().mesh_absent_at
    }

    /// Returns true if a check for a mesh is due, and records that the caller is doing the check.
    pub(crate) fn begin_looking_for_mesh(&self, now: i64) -> bool {
        let mut seen = self.seen.lock();
        let is_due = seen.mesh_asked_at.is_none_or(|at| (now - at).abs() >= MESH_KNOWN_FOR);
        if is_due {
            seen.mesh_asked_at = Some(now);
        }
        is_due
    }
}

/// Takes a sample every [`SAMPLE_INTERVAL`], until the watch or the listener is dropped.
async fn sample_periodically(watch: Weak<Watch>, live: Weak<dyn Live>) {
    loop {
        let (Some(watch), Some(live)) = (watch.upgrade(), live.upgrade()) else { return };
        // Taking a snapshot blocks on the pipeline's locks, so keep it off the threads that serve connections.
        let sampled =
            tokio::task::spawn_blocking(move || watch.record(&live.snapshot(), chrono::Utc::now().timestamp_micros()));
        if let Err(error) = sampled.await {
            tracing::error!(%error, "cannot read the server's state");
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

fn sample(status: &Snapshot, at: i64) -> Sample {
    let ledger = &status.ledger;
    Sample { at, received: ledger.received, stored: ledger.stored, journal_bytes: status.journal.bytes }
}

/// Returns the key that identifies a problem: the text without digits, since numbers change while the problem stays the
/// same.
fn key(problem: &str) -> String {
    problem.chars().filter(|c| !c.is_ascii_digit()).take(KEY_CHARACTERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::status::Ledger;

    fn status(received: u64, problems: &[&str]) -> Snapshot {
        let ledger = Ledger { received, ..Ledger::default() };
        Snapshot {
            ledger,
            problems: problems.iter().map(|&problem| problem.to_owned()).collect(),
            ..Snapshot::default()
        }
    }

    #[test]
    fn a_problem_is_known_since_it_began() {
        let watch = Watch::default();
        watch.record(&status(0, &["graphite: refused, attempt 1"]), 1_000);
        watch.record(&status(0, &["graphite: refused, attempt 2", "another"]), 2_000);
        assert_eq!(watch.since("graphite: refused, attempt 3"), Some(1_000));
        assert_eq!(watch.since("another"), Some(2_000));
        watch.record(&status(0, &[]), 3_000);
        watch.record(&status(0, &["another"]), 4_000);
        assert_eq!((watch.since("graphite: refused, attempt 3"), watch.since("another")), (None, Some(4_000)));
    }

    #[test]
    fn rates_are_differences() {
        let watch = Watch::default();
        for (at, received) in [(0, 0), (2_000_000, 100), (3_000_000, 100), (3_000_000, 100)] {
            watch.record(&status(received, &[]), at);
        }
        assert_eq!(watch.rates(|sample| sample.received), [50.0, 0.0]);
    }

    #[test]
    fn the_memory_is_bounded() {
        let watch = Watch::default();
        (0..2 * SAMPLES_MAX as i64).for_each(|at| watch.record(&Snapshot::default(), at));
        assert_eq!((watch.samples().len(), watch.samples()[0].at), (SAMPLES_MAX, SAMPLES_MAX as i64));
    }
}
