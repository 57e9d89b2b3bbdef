//! The state of each part of the queue, and the choice of what to send or remove next. No I/O or clock.
use super::doubts::{Cause, Doubts};
use super::label::{Label, Stage, Times};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

/// How much is sent again after a broken connection, counted back from the last delivery. Carbon holds points in memory
/// at first, and a crash loses them. It is short, because carbon-aggregator counts a repeated point twice.
const REPEATED: Duration = Duration::from_secs(60);
/// The most parts that are kept for a receiver that confirms nothing: a day of small windows.
const WRITTEN_MAX: usize = 8_640;
/// The unit in which files take up space.
const BLOCK_BYTES: u64 = 4096;

#[derive(Debug, Clone)]
pub struct Part {
    pub label: Label,
    pub stage: Stage,
    /// When it was queued or, once it is delivered, when that was.
    pub since: SystemTime,
    /// The last round that sent it; 0 if none has.
    pub round: u64,
    /// True if a broken connection has already had it sent again after its delivery.
    pub is_repeated: bool,
    pub file_bytes: u64,
    /// The content of its file, until that is written.
    pub unsaved: Option<Bytes>,
}

impl Part {
    pub fn new(label: Label, stage: Stage, since: SystemTime, file_bytes: u64) -> Part {
        Part { label, stage, since, round: 0, is_repeated: false, file_bytes, unsaved: None }
    }

    fn is_recent(&self, now: SystemTime) -> bool {
        now.duration_since(self.since).is_ok_and(|age| age < REPEATED)
    }

    pub fn is_read(&self) -> bool {
        matches!(self.stage, Stage::Read | Stage::Repeat)
    }

    fn disk_bytes(&self) -> u64 {
        self.file_bytes.next_multiple_of(BLOCK_BYTES)
    }
}

#[derive(Debug, Default)]
pub struct Parts {
    /// By ID, which is the order in which they were queued.
    pub all: BTreeMap<u64, Part>,
    pub next_id: u64,
    /// True from a failure or a stall until a round succeeds.
    pub is_failing: bool,
    /// True once the receiver has confirmed a round of this process. From then on, its silence is an outage.
    pub has_confirmed: bool,
    /// Set by a stop: the parts of later segments are left to the next process.
    pub last_segment: Option<u64>,
    /// The parts that were confirmed and removed since a connection last broke.
    pub retired: Option<Times>,
    pub doubts: Doubts,
    /// Parts with a lower ID were queued before the last failure.
    delayed_below: u64,
}

impl Parts {
    pub fn insert(&mut self, id: u64, part: Part) {
        self.all.insert(id, part);
        self.next_id = self.next_id.max(id + 1);
    }

    /// Removes a part, and remembers its times if it was delivered.
    pub fn remove(&mut self, id: u64, now: SystemTime) -> Option<Part> {
        let part = self.all.remove(&id)?;
        let times = part.label.times;
        if part.is_read() {
            self.retired = Some(self.retired.map_or(times, |earlier| earlier.join(times)));
        } else if !self.is_waiting(&part) {
            self.doubts.add(Cause::Unconfirmed, times, now);
        }
        Some(part)
    }

    /// True if a part does not count as delivered.
    pub fn is_waiting(&self, part: &Part) -> bool {
        !part.is_read() && (part.stage != Stage::Written || self.has_confirmed)
    }

    /// Oldest first.
    pub fn waiting(&self) -> impl Iterator<Item = &Part> {
        self.all.values().filter(|part| self.is_waiting(part))
    }

    fn due(&self) -> impl Iterator<Item = (&u64, &Part)> {
        let due = self.all.iter().filter(|(_, part)| self.is_waiting(part) || part.stage == Stage::Repeat);
        due.filter(|(_, part)| self.last_segment.is_none_or(|last| part.label.segment <= last))
    }

    pub fn needs_round(&self) -> bool {
        self.is_failing || self.due().next().is_some()
    }

    /// The oldest parts that were never sent, up to about this size.
    pub fn unsent(&self, bytes: u64) -> Vec<u64> {
        up_to(bytes, self.due().filter(|(_, part)| part.stage == Stage::Unsent))
    }

    /// Parts to send again, up to about this size. They take turns, so all arrive even if no round ever succeeds.
    pub fn to_resend(&self, round: u64, bytes: u64) -> Vec<u64> {
        let due = self.due().filter(|(_, part)| part.stage != Stage::Unsent && part.round != round);
        let mut due: Vec<_> = due.collect();
        due.sort_by_key(|(_, part)| part.round);
        let mut chosen = up_to(bytes, due.into_iter());
        chosen.sort_unstable();
        chosen
    }

    pub fn note_sent(&mut self, id: u64, round: u64) {
        if let Some(part) = self.all.get_mut(&id) {
            part.round = round;
            if part.stage == Stage::Unsent {
                part.stage = Stage::Sent;
            }
        }
    }

    pub fn note_failure(&mut self) {
        self.is_failing = true;
        self.delayed_below = self.next_id;
    }

    /// The parts that a round has sent, and that have not reached this stage.
    pub fn to_settle(&self, round: u64, stage: Stage) -> Vec<u64> {
        self.ids(|part| part.round == round && part.stage != stage).collect()
    }

    /// The delivered parts to send once more, because a connection of this round has broken.
    pub fn to_repeat(&self, round: u64) -> Vec<u64> {
        let is_written = |part: &Part| part.stage == Stage::Written && part.round == round && !part.is_repeated;
        let last = self.all.values().filter(|part| is_written(part)).map(|part| part.since).max();
        let is_recent = |part: &Part| last.is_some_and(|last| part.is_recent(last));
        self.ids(|part| part.stage == Stage::Read || (is_written(part) && is_recent(part))).collect()
    }

    fn ids(&self, is_wanted: impl Fn(&Part) -> bool) -> impl DoubleEndedIterator<Item = u64> {
        self.all.iter().filter(move |(_, part)| is_wanted(part)).map(|(id, _)| *id)
    }

    fn times(&self, is_wanted: impl Fn(&Part) -> bool) -> Option<Times> {
        self.all.values().filter(|part| is_wanted(part)).map(|part| part.label.times).reduce(Times::join)
    }

    /// The times of all parts that carbon may lack, unless those are merely on their way to a healthy one.
    pub fn in_doubt(&self) -> Option<Times> {
        let is_delayed = self.is_failing || self.all.range(..self.delayed_below).any(|(_, it)| self.is_waiting(it));
        self.times(|part| part.stage != Stage::Read).filter(|_| is_delayed)
    }

    /// Describes the windows that count as delivered, although carbon may lack them.
    pub fn warnings(&self, now: SystemTime) -> Vec<String> {
        let mut doubts = self.doubts.clone();
        if let Some(times) = self.times(|part| part.stage == Stage::Written) {
            doubts.add(Cause::Unconfirmed, times, now);
        }
        doubts.describe(now)
    }

    /// Parts that were delivered long enough ago.
    pub fn expired(&self, now: SystemTime) -> Vec<u64> {
        let written = self.ids(|part| part.stage == Stage::Written && !self.has_confirmed).rev().skip(WRITTEN_MAX);
        self.ids(|part| part.stage == Stage::Read && !part.is_recent(now)).chain(written).collect()
    }

    /// The parts that must go, the delivered ones first, and then the oldest.
    ///
    /// The rest takes at most `bytes_max`. On a small disk it also takes no more than it leaves free for the journal,
    /// except for what a working carbon is about to get.
    pub fn excess(&self, bytes_max: u64, free_bytes: u64) -> Vec<u64> {
        let mut total: u64 = self.all.values().map(Part::disk_bytes).sum();
        let saved: u64 = self.all.values().filter(|part| part.unsaved.is_none()).map(Part::disk_bytes).sum();
        let share = bytes_max.min(free_bytes.saturating_add(saved) / 2);
        let mut excess = Vec::new();
        for (is_waiting, limit) in [(false, share), (true, if self.is_failing { share } else { bytes_max })] {
            for (id, part) in self.all.iter().filter(|(_, part)| self.is_waiting(part) == is_waiting) {
                if total <= limit {
                    break;
                }
                total -= part.disk_bytes();
                excess.push(*id);
            }
        }
        excess
    }
}

/// The first parts, until their lines have reached a size.
fn up_to<'p>(bytes: u64, parts: impl Iterator<Item = (&'p u64, &'p Part)>) -> Vec<u64> {
    let mut chosen = Vec::new();
    let mut total = 0;
    for (id, part) in parts {
        if total >= bytes {
            break;
        }
        total += part.label.bytes;
        chosen.push(*id);
    }
    chosen
}
