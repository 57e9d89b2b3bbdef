//! The state of each part of the queue, and the choice of what to send or remove next. No I/O or clock.
use super::label::{Label, Times};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

/// How long a part is kept after carbon has read it. Carbon holds points in memory at first, and a crash loses them.
const KEPT_FOR: Duration = Duration::from_secs(600);
/// The unit in which files take up space.
const BLOCK_BYTES: u64 = 4096;

/// How far a part has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// This process has not sent it.
    Unsent,
    /// It was sent, and carbon may not have read it.
    Sent,
    /// Carbon has read it.
    Read,
    /// Carbon has read it, but may have crashed since. It is delivered once more, and then removed.
    Repeat,
}

#[derive(Debug, Clone)]
pub struct Part {
    pub label: Label,
    pub stage: Stage,
    /// When it was queued or, once carbon has read it, when that was.
    pub since: SystemTime,
    /// The last round that sent it; 0 if none has.
    pub round: u64,
    pub file_bytes: u64,
    /// The content of its file, until that is written.
    pub unsaved: Option<Bytes>,
}

impl Part {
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
    /// Parts with a lower ID were queued before the last failure.
    delayed_below: u64,
}

impl Parts {
    pub fn insert(&mut self, id: u64, part: Part) {
        self.all.insert(id, part);
        self.next_id = self.next_id.max(id + 1);
    }

    pub fn has_work(&self) -> bool {
        self.all.values().any(|part| part.stage != Stage::Read)
    }

    /// Those that carbon is not known to have read, oldest first.
    pub fn waiting(&self) -> impl Iterator<Item = &Part> {
        self.all.values().filter(|part| !part.is_read())
    }

    /// The oldest parts that were never sent, up to about this size.
    pub fn unsent(&self, bytes: u64) -> Vec<u64> {
        up_to(bytes, self.all.iter().filter(|(_, part)| part.stage == Stage::Unsent))
    }

    /// Parts to send again, up to about this size. They take turns, so all arrive even if no round ever succeeds.
    pub fn to_resend(&self, bytes: u64) -> Vec<u64> {
        let due = self.all.iter().filter(|(_, part)| matches!(part.stage, Stage::Sent | Stage::Repeat));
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

    /// Has everything that carbon read lately delivered once more.
    pub fn repeat(&mut self) {
        for part in self.all.values_mut().filter(|part| part.stage == Stage::Read) {
            part.stage = Stage::Repeat;
        }
    }

    /// The times of all waiting parts, unless those are merely on their way to a healthy carbon.
    pub fn in_doubt(&self) -> Option<Times> {
        let is_delayed = self.is_failing || self.all.range(..self.delayed_below).any(|(_, part)| !part.is_read());
        self.waiting().map(|part| part.label.times).reduce(Times::join).filter(|_| is_delayed)
    }

    /// Parts that carbon read long enough ago.
    pub fn expired(&self, now: SystemTime) -> Vec<u64> {
        let is_old = |part: &Part| !now.duration_since(part.since).is_ok_and(|age| age < KEPT_FOR);
        self.all.iter().filter(|(_, part)| part.stage == Stage::Read && is_old(part)).map(|(id, _)| *id).collect()
    }

    /// The parts that must go, those that carbon has read first, and then the oldest.
    ///
    /// The rest takes at most `bytes_max`. On a small disk it also takes no more than it leaves free for the journal,
    /// except for what a working carbon is about to get.
    pub fn excess(&self, bytes_max: u64, free_bytes: u64) -> Vec<u64> {
        let mut total: u64 = self.all.values().map(Part::disk_bytes).sum();
        let saved: u64 = self.all.values().filter(|part| part.unsaved.is_none()).map(Part::disk_bytes).sum();
        let share = bytes_max.min(free_bytes.saturating_add(saved) / 2);
        let mut excess = Vec::new();
        for (is_read, limit) in [(true, share), (false, if self.is_failing { share } else { bytes_max })] {
            for (id, part) in self.all.iter().filter(|(_, part)| part.is_read() == is_read) {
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
