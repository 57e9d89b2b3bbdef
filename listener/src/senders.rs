//! Tracks the senders of wire v1 datagrams, and counts lost datagrams exactly from the gaps in their sequence numbers.
//!
//! ```text
//! arrives   0     1     4     2      2
//! verdict   new   new   new   late   duplicate
//! lost      0     0     2     1      1
//! ```
//!
//! A gap counts as lost unless the datagram arrives late. The last `SEEN` numbers are remembered individually, to
//! distinguish out-of-order from duplicate datagrams; an older number is treated as a duplicate, since storing a
//! message twice would be worse.
//!
//! A *sender* is one client in one process. Its data can go missing in two ways, which are counted separately:
//!
//! - *Lost* datagrams were sent, but never arrived. A gap shows only when a later number arrives, so an idle sender
//!   sends heartbeats.
//! - *Dropped* messages were never sent, for example because the sender's queue was full. Each datagram's header has
//!   the sender's running total of these.
use metlog_formats::Verdict;
use metlog_model::time::SECOND;
use metlog_model::wire::v1::{Header, Heartbeat};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;

pub use metlog_model::status::SenderRow;

/// How many sequence numbers are remembered for each sender. A sender that is first seen at a higher number probably
/// predates this listener, so its earlier numbers are not reported as lost.
const SEEN: u64 = 1_024;
/// The number of 64-bit words in a bitmap of `SEEN` bits.
pub(crate) const WORDS: usize = (SEEN / 64) as usize;
/// A sender's maximum plausible datagrams per second. With `JUMP_MAX`, this limits a jump in sequence numbers: a larger
/// jump is forged or broken, and must not be counted as lost datagrams.
const DATAGRAMS_PER_SECOND_MAX: u64 = 1_000_000;
/// The jump in sequence numbers that is plausible even if no time has passed.
const JUMP_MAX: u64 = 1 << 20;
/// Sequence numbers from this one on are implausible: no sender runs that long.
const SEQUENCE_END: u64 = 1 << 62;
/// The maximum number of senders remembered. Beyond this, the senders that have been silent longest are forgotten.
const SENDERS_MAX: usize = 10_000;
/// How many of the longest-silent senders are forgotten when there is no room for another.
const SENDERS_FORGOTTEN: usize = SENDERS_MAX / 16;

/// The change in a sender's counts, as `[lost datagrams, dropped messages]`. A late datagram lowers the first count by
/// one.
pub(crate) type LossChange = [f64; 2];

/// One sender's identity, position in its sequence, and counts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sender {
    pub id: u64,
    pub hostname: Arc<str>,
    pub logger: Arc<str>,
    pub pid: u32,
    /// The sequence number at which tracking of the sender began, or resumed after the sender had used another
    /// listener.
    pub first: u64,
    /// The next expected sequence number.
    pub next: u64,
    /// A bitmap of the last `SEEN` sequence numbers, with a bit set for each that arrived.
    pub seen: [u64; WORDS],
    /// The datagrams that were accepted, including late ones.
    pub datagrams: u64,
    pub lost: u64,
    pub late: u64,
    pub duplicates: u64,
    /// The number of messages that the sender reports having dropped itself.
    pub dropped: u64,
    /// When the sender was first and last heard from, in µs since 1970.
    pub first_seen: i64,
    pub last_seen: i64,
    /// Datagrams with an implausible sequence number.
    pub implausible: u64,
}

/// All known senders, and the other state of inputs that depends on journal order.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Senders {
    pub(crate) senders: HashMap<u64, Sender>,
    /// The lost datagrams and dropped messages of senders that have been forgotten.
    pub(crate) forgotten_lost: u64,
    pub(crate) forgotten_dropped: u64,
    /// Running totals of cumulative series. They have their own section in the state file.
    #[serde(skip)]
    pub(crate) totals: crate::aggregate::cumulative::Totals,
    /// The recently journaled requests. They have their own section in the state file.
    #[serde(skip)]
    pub(crate) requests: crate::retries::RecentRequests,
    /// The read positions in logs. They have their own section in the state file.
    #[serde(skip)]
    pub(crate) positions: crate::positions::Positions,
}

impl Senders {
    /// Records a datagram that arrived at `received_at` (µs since 1970), and decides whether to accept it.
    ///
    /// `replay_window` (µs) guards against replayed traffic. An unknown sender has no remembered numbers that would
    /// reveal a duplicate, so its datagram is [`Verdict::Stale`] if the sender began to fill it (`header.opened_at`)
    /// longer ago than that. With `must_be_plausible`, a sequence number that no sender can have reached is
    /// [`Verdict::Implausible`].
    ///
    /// If the sender's counts of lost datagrams or dropped messages change, calls `observe` with the sender's logger
    /// (its service's name) and the change.
    pub(crate) fn enter(
        &mut self,
        header: &Header<'_>,
        received_at: i64,
        replay_window: Option<i64>,
        must_be_plausible: bool,
        observe: impl FnOnce(&str, LossChange),
    ) -> Verdict {
        if !self.senders.contains_key(&header.sender) {
            if replay_window.is_some_and(|window| header.opened_at < received_at.saturating_sub(window)) {
                return Verdict::Stale;
            }
            if must_be_plausible && header.sequence >= SEQUENCE_END {
                return Verdict::Implausible;
            }
            self.make_room();
            self.senders.insert(header.sender, Sender::new(header, received_at));
        }
        let Some(sender) = self.senders.get_mut(&header.sender) else { return Verdict::New };
        if must_be_plausible && !sender.is_plausible(header.sequence, received_at) {
            sender.implausible += 1;
            return Verdict::Implausible;
        }
        sender.last_seen = received_at;
        let before = sender.losses();
        let verdict = sender.record_arrival(header.sequence);
        if verdict != Verdict::Duplicate {
            sender.datagrams += 1;
            sender.dropped = sender.dropped.max(header.dropped);
        }
        sender.report_change(before, observe);
        verdict
    }

    /// Records a heartbeat, in which a sender reports how many datagrams it has sent. Datagrams not yet received count
    /// as lost, unless they arrive late. Repeating a heartbeat has no effect. An unknown sender's heartbeat is ignored
    /// if it is older than `replay_window` (µs).
    pub fn heartbeat(
        &mut self,
        header: &Header<'_>,
        heartbeat: &Heartbeat,
        received_at: i64,
        replay_window: Option<i64>,
    ) {
        self.heartbeat_observed(header, heartbeat, received_at, replay_window, |_, _| ());
    }

    /// Records a heartbeat, which is the work of [`Senders::heartbeat`]. If the sender's counts of lost datagrams or
    /// dropped messages change, calls `observe` with the sender's logger and the change.
    pub(crate) fn heartbeat_observed(
        &mut self,
        header: &Header<'_>,
        heartbeat: &Heartbeat,
        received_at: i64,
        replay_window: Option<i64>,
        observe: impl FnOnce(&str, LossChange),
    ) {
        let Heartbeat { sender: id, next, dropped } = *heartbeat;
        // A sender that has used another listener's address for a while sends a special heartbeat on its return. That
        // heartbeat reuses the header's `dropped` for the first sequence number that went elsewhere, plus one. In an
        // ordinary heartbeat the field is 0, so `left_at` is `None`.
        let left_at = header.dropped.checked_sub(1).filter(|left_at| *left_at <= next);
        if !self.senders.contains_key(&id) {
            // An unknown sender is tracked from sequence number 0, but only if it has sent at most `SEEN` datagrams.
            let stale = replay_window.is_some_and(|window| header.opened_at < received_at.saturating_sub(window));
            if stale || !(1..=SEEN).contains(&next) {
                return;
            }
            self.make_room();
            let new = Sender::new(&Header { sender: id, sequence: 0, dropped, ..*header }, received_at);
            self.senders.insert(id, new);
        }
        let Some(sender) = self.senders.get_mut(&id) else { return };
        if sender.is_plausible(next, received_at) {
            let before = sender.losses();
            sender.last_seen = received_at;
            sender.dropped = sender.dropped.max(dropped.min(SEQUENCE_END));
            if let Some(left_at) = left_at {
                sender.resume_after_absence(left_at, next);
            }
            if next > sender.next {
                sender.skip_to(next);
            }
            sender.report_change(before, observe);
        }
    }

    /// Forgets the senders that have been silent longest, if there is no room for another.
    fn make_room(&mut self) {
        if self.senders.len() < SENDERS_MAX {
            return;
        }
        // Evict in bulk, so that forged senders cannot each force a full scan.
        let mut by_last_seen: Vec<_> = self.senders.values().map(|sender| (sender.last_seen, sender.id)).collect();
        by_last_seen.select_nth_unstable(SENDERS_FORGOTTEN);
        for (_, id) in &by_last_seen[..SENDERS_FORGOTTEN] {
            if let Some(evicted) = self.senders.remove(id) {
                self.forgotten_lost = self.forgotten_lost.saturating_add(evicted.lost);
                self.forgotten_dropped = self.forgotten_dropped.saturating_add(evicted.dropped);
            }
        }
    }

    /// The number of senders that are remembered.
    pub fn count(&self) -> usize {
        self.senders.len()
    }

    /// Datagrams lost, across all senders ever seen.
    pub fn lost(&self) -> u64 {
        self.senders.values().fold(self.forgotten_lost, |sum, sender| sum.saturating_add(sender.lost))
    }

    /// Messages dropped by clients, across all senders ever seen.
    pub fn dropped(&self) -> u64 {
        self.senders.values().fold(self.forgotten_dropped, |sum, sender| sum.saturating_add(sender.dropped))
    }

    /// The sequence numbers that were accepted from a sender, starting at `from`, as far as they are remembered.
    pub(crate) fn accepted(&self, id: u64, from: u64) -> Vec<u64> {
        let Some(sender) = self.senders.get(&id) else { return Vec::new() };
        let remembered = from.max(sender.next.saturating_sub(SEEN))..sender.next;
        remembered.filter(|number| sender.has_seen(*number)).collect()
    }

    /// A status row for each sender, in order of its first datagram.
    pub fn rows(&self) -> Vec<SenderRow> {
        let mut rows: Vec<SenderRow> = self.senders.values().map(Sender::row).collect();
        rows.sort_by(|a, b| (a.first_seen, &a.sender).cmp(&(b.first_seen, &b.sender)));
        rows
    }
}

/// The index of the word, and the mask of the bit, that stand for a sequence number in [`Sender::seen`].
fn seen_bit(sequence: u64) -> (usize, u64) {
    ((sequence % SEEN / 64) as usize, 1 << (sequence % 64))
}

impl Sender {
    /// Starts tracking a sender. If the header's sequence number is below `SEEN`, tracking starts at 0, and earlier
    /// datagrams count as lost. Otherwise the sender predates the listener, and tracking starts at that number; the
    /// messages that the sender has dropped so far are in the total, but are not reported as a change.
    fn new(header: &Header<'_>, received_at: i64) -> Sender {
        let first = if header.sequence < SEEN { 0 } else { header.sequence };
        Sender {
            id: header.sender,
            hostname: header.hostname.into(),
            logger: header.logger.into(),
            pid: header.pid,
            first,
            next: first,
            seen: [0; WORDS],
            datagrams: 0,
            lost: 0,
            late: 0,
            duplicates: 0,
            dropped: if first == 0 { 0 } else { header.dropped },
            first_seen: received_at,
            last_seen: received_at,
            implausible: 0,
        }
    }

    fn has_seen(&self, sequence: u64) -> bool {
        let (word, bit) = seen_bit(sequence);
        self.seen[word] & bit != 0
    }

    /// The counts `[lost datagrams, dropped messages]`.
    fn losses(&self) -> [u64; 2] {
        [self.lost, self.dropped]
    }

    /// Calls `observe` if the sender's [losses](Sender::losses) differ from `before`.
    fn report_change(&self, before: [u64; 2], observe: impl FnOnce(&str, LossChange)) {
        if self.losses() != before {
            let [lost_before, dropped_before] = before;
            let difference = |now: u64, before: u64| (i128::from(now) - i128::from(before)) as f64;
            observe(&self.logger, [difference(self.lost, lost_before), difference(self.dropped, dropped_before)]);
        }
    }

    /// True if the sender could plausibly have reached `sequence` in the time since its last datagram.
    fn is_plausible(&self, sequence: u64, received_at: i64) -> bool {
        let seconds = u64::try_from(received_at.saturating_sub(self.last_seen) / SECOND).unwrap_or(0) + 1;
        let limit = self.next.saturating_add(JUMP_MAX).saturating_add(seconds.saturating_mul(DATAGRAMS_PER_SECOND_MAX));
        sequence < limit.min(SEQUENCE_END)
    }

    /// Counts the numbers before `sequence` as lost. `sequence` must not be below the next expected number.
    fn skip_to(&mut self, sequence: u64) {
        self.lost = self.lost.saturating_add(sequence - self.next);
        // The bitmap is a ring, so clear the bits that the skipped numbers take over from older ones.
        for passed in self.next.max(sequence.saturating_sub(SEEN))..sequence {
            let (word, bit) = seen_bit(passed);
            self.seen[word] &= !bit;
        }
        self.next = sequence;
    }

    /// Skips the numbers from `left_at` up to `next`, which the sender sent to other addresses, without counting them
    /// as lost. If this listener has seen any of those numbers, the other address also led to this listener, so nothing
    /// is skipped and the missing numbers count as lost.
    fn resume_after_absence(&mut self, left_at: u64, next: u64) {
        if self.next <= left_at {
            self.skip_to(left_at);
            // `skip_to` counts the skipped numbers as lost, so restore the count afterwards.
            let lost = self.lost;
            self.skip_to(next);
            self.lost = lost;
            self.first = next;
        }
    }

    /// Records the arrival of a sequence number, and decides whether its datagram is new, late or a duplicate.
    fn record_arrival(&mut self, sequence: u64) -> Verdict {
        let (word, bit) = seen_bit(sequence);
        if sequence >= self.next {
            self.skip_to(sequence);
            self.seen[word] |= bit;
            self.next = sequence.saturating_add(1);
            return Verdict::New;
        }
        if self.next - sequence > SEEN || self.has_seen(sequence) {
            self.duplicates += 1;
            return Verdict::Duplicate;
        }
        self.seen[word] |= bit;
        self.late += 1;
        // Datagrams sent before tracking began, or while the sender was absent, were never counted as lost. A gap from
        // before an absence cannot be told from those, so it stays counted.
        if sequence >= self.first && self.lost > 0 {
            self.lost -= 1;
        }
        Verdict::Late
    }

    fn row(&self) -> SenderRow {
        SenderRow {
            sender: format!("{:016x}", self.id),
            hostname: self.hostname.clone(),
            logger: self.logger.clone(),
            pid: self.pid,
            datagrams: self.datagrams,
            lost: self.lost,
            late: self.late,
            duplicates: self.duplicates,
            dropped: self.dropped,
            first_seen: self.first_seen,
            last_seen: self.last_seen,
            implausible: self.implausible,
        }
    }
}

#[cfg(test)]
mod tests;
