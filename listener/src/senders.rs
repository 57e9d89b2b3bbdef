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
//!   sends heartbeats. `own_drops` finds the gaps that the listener's host has caused, and `coverage` judges the gap
//!   before a sender's first datagram.
//! - *Dropped* messages were never sent, for example because the sender's queue was full. Each datagram's header has
//!   the sender's running total of these, and a heartbeat their causes.
mod coverage;
mod own_drops;

use coverage::Coverage;
use metlog_formats::Verdict;
use metlog_model::time::SECOND;
use metlog_model::wire::v1::{Drops, Header, Heartbeat, Report};
use own_drops::{Burst, OwnDrops};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

pub use metlog_model::status::SenderRow;

/// How many sequence numbers are remembered for each sender.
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

/// The cause of the drops for which a sender gives none.
const UNREPORTED: &str = "unreported";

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
    /// Has its own section in the state file.
    #[serde(skip)]
    pub account: Account,
}

/// The causes of one sender's losses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Account {
    /// The part of [`Sender::lost`] that has claimed [`OwnDrops`].
    lost_at_listener: u64,
    /// The sender's [mark](OwnDrops::mark) from when it was last heard.
    mark: u64,
    /// The sequence number at which the sender was first heard.
    first_heard: u64,
    /// The datagrams before `first_heard` that are [unknown](coverage).
    unknown: u64,
    /// The datagrams before `first_heard` that count as lost or as unknown only until the sender tells its age.
    undecided: u64,
    /// The drops that the datagrams before `first_heard` have claimed, until the sender tells its age.
    first_claim: Option<Burst>,
    /// True until the first count of drops from a sender that has long run elsewhere. Those drops are not new.
    has_old_drops: bool,
    /// The causes of [`Sender::dropped`], in the order of [`Drops::CAUSES`].
    drops: [u64; Drops::CAUSES.len()],
}

impl Account {
    /// Adds the counts of another sender.
    fn add(&mut self, other: &Account) {
        self.lost_at_listener = self.lost_at_listener.saturating_add(other.lost_at_listener);
        self.unknown = self.unknown.saturating_add(other.unknown);
        for (sum, count) in self.drops.iter_mut().zip(other.drops) {
            *sum = sum.saturating_add(count);
        }
    }
}

/// What the listener knows, beyond any one sender, about the causes of losses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Causes {
    /// `None` while a segment of an earlier release is replayed, which must give the rows that it gave then. There, a
    /// sender that was first heard below [`SEEN`] had lost its earlier datagrams, and any other had not.
    coverage: Option<Coverage>,
    own_drops: OwnDrops,
    /// The sum of the senders that have been forgotten.
    forgotten: Account,
}

/// The stored form of [`Causes`], and of each sender's [`Account`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct StoredCauses {
    causes: Causes,
    accounts: Vec<(u64, Account)>,
}

/// What a listener learns beside the senders' datagrams, and journals so that a replay judges their gaps alike.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct News {
    /// Datagrams that the kernel or the listener has dropped, and that may have had sequence numbers.
    pub own_drops: u64,
    /// Whether the warehouse has other listeners, if that has changed.
    pub has_peers: Option<bool>,
}

/// The rules for the datagrams of a segment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Terms {
    /// Guards against replayed traffic, in µs. An unknown sender has no remembered numbers that would reveal a duplicate,
    /// so its datagram is [`Verdict::Stale`] if the sender began to fill it longer ago than this.
    pub replay_window: Option<i64>,
    /// True if a sequence number that no sender can have reached is [`Verdict::Implausible`].
    pub must_be_plausible: bool,
    /// False for a sender that may stay unheard for any time.
    pub has_heartbeats: bool,
}

impl Terms {
    fn is_stale(self, header: &Header<'_>, received_at: i64) -> bool {
        self.replay_window.is_some_and(|window| header.opened_at < received_at.saturating_sub(window))
    }
}

/// All known senders, and the other state of inputs that depends on journal order.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Senders {
    pub(crate) senders: HashMap<u64, Sender>,
    /// The lost datagrams and dropped messages of senders that have been forgotten.
    pub(crate) forgotten_lost: u64,
    pub(crate) forgotten_dropped: u64,
    /// Has its own section in the state file.
    #[serde(skip)]
    pub(crate) causes: Causes,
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
    /// Notes that the listener starts at `now`, in µs since 1970.
    pub(crate) fn start(&mut self, now: i64) {
        match &mut self.causes.coverage {
            Some(coverage) => coverage.restart(now),
            None => self.causes.coverage = Some(Coverage::new(now)),
        }
    }

    /// Takes news that was journaled at `now`.
    pub(crate) fn learn(&mut self, news: News, now: i64) {
        if news.own_drops > 0 {
            self.causes.own_drops.add(news.own_drops, now);
        }
        if let (Some(coverage), Some(has_peers)) = (&mut self.causes.coverage, news.has_peers) {
            coverage.has_peers = has_peers;
        }
    }

    /// True if the warehouse had other listeners, according to the last [`News`].
    pub(crate) fn has_peers(&self) -> bool {
        self.causes.coverage.is_some_and(|coverage| coverage.has_peers)
    }

    /// Records a datagram that arrived at `received_at` (µs since 1970), and decides whether to accept it.
    ///
    /// If the sender's counts of lost datagrams or dropped messages change, calls `observe` with the sender's logger
    /// (its service's name) and the change.
    pub(crate) fn enter(
        &mut self,
        header: &Header<'_>,
        received_at: i64,
        terms: Terms,
        observe: impl FnOnce(&str, LossChange),
    ) -> Verdict {
        let is_new = !self.senders.contains_key(&header.sender);
        if is_new {
            if terms.is_stale(header, received_at) {
                return Verdict::Stale;
            }
            if terms.must_be_plausible && header.sequence >= SEQUENCE_END {
                return Verdict::Implausible;
            }
            self.add_sender(header, received_at, terms);
        }
        let Some(sender) = self.senders.get_mut(&header.sender) else { return Verdict::New };
        if terms.must_be_plausible && !sender.is_plausible(header.sequence, received_at) {
            sender.implausible += 1;
            return Verdict::Implausible;
        }

        let mut before = if is_new { [0; 2] } else { sender.losses() };
        sender.last_seen = received_at;
        let verdict = sender.record_arrival(header.sequence, &mut self.causes.own_drops);
        if verdict != Verdict::Duplicate {
            sender.datagrams += 1;
            sender.record_drops(header.dropped, &mut before);
        }
        sender.report_change(before, observe);
        verdict
    }

    /// Records a heartbeat, in which a sender reports how many datagrams it has sent. Datagrams not yet received count
    /// as lost, unless they arrive late. Repeating a heartbeat has no effect. Calls `observe` as [`Senders::enter`] does.
    pub(crate) fn heartbeat(
        &mut self,
        header: &Header<'_>,
        (heartbeat, report): (Heartbeat, Option<Report>),
        received_at: i64,
        terms: Terms,
        observe: impl FnOnce(&str, LossChange),
    ) {
        let Heartbeat { sender: id, next, dropped } = heartbeat;
        // A sender that has used another listener's address for a while sends a special heartbeat on its return. That
        // heartbeat reuses the header's `dropped` for the first sequence number that went elsewhere, plus one. In an
        // ordinary heartbeat the field is 0, so `left_at` is `None`.
        let left_at = header.dropped.checked_sub(1).filter(|left_at| *left_at <= next);
        let is_new = !self.senders.contains_key(&id);
        if is_new {
            let is_covered = self.causes.coverage.is_some();
            let next_max = if is_covered { SEQUENCE_END - 1 } else { SEEN };
            if terms.is_stale(header, received_at) || !(1..=next_max).contains(&next) {
                return;
            }
            let sequence = if is_covered { left_at.unwrap_or(next) } else { 0 };
            self.add_sender(&Header { sender: id, sequence, ..*header }, received_at, terms);
        }
        let Some(sender) = self.senders.get_mut(&id) else { return };
        if !is_new && !sender.is_plausible(next, received_at) {
            return;
        }

        let mut before = if is_new { [0; 2] } else { sender.losses() };
        sender.last_seen = received_at;
        let own_drops = &mut self.causes.own_drops;
        if let Some(left_at) = left_at {
            sender.account.has_old_drops |= is_new && next > SEEN;
            sender.resume_after_absence(left_at, next, own_drops);
        }
        // The notice of a move has no count of drops.
        if left_at.is_none() || dropped > 0 {
            sender.record_drops(dropped.min(SEQUENCE_END), &mut before);
        }
        if next >= sender.next {
            sender.lose_until(next, own_drops);
        }
        if let (Some(report), Some(coverage)) = (report, &self.causes.coverage) {
            // A sender's clock may be ahead, and a heartbeat may have waited. The earlier time claims the smaller loss.
            let age = header.opened_at.saturating_sub(report.first_sent_at);
            let first_sent_at = report.first_sent_at.min(received_at.saturating_sub(age));
            sender.record_causes(report.drops);
            sender.give_back_claim(first_sent_at, own_drops);
            sender.decide(coverage.covers(Some(first_sent_at), received_at));
        }
        sender.report_change(before, observe);
    }

    /// Begins to track a sender at the header's sequence number, and accounts for the datagrams before it.
    fn add_sender(&mut self, header: &Header<'_>, received_at: i64, terms: Terms) {
        self.make_room();
        let Causes { coverage, own_drops, .. } = &mut self.causes;
        let mut sender = Sender::new(header, received_at);
        let is_long_running = header.sequence >= SEEN;
        match coverage {
            Some(coverage) => {
                sender.account.first_heard = header.sequence;
                sender.account.mark = own_drops.first_mark(received_at);
                sender.account.first_claim = sender.lose_until(header.sequence, own_drops);
                let rest = sender.lost_in_transit();
                let may_be_covered = terms.has_heartbeats && rest < sent_at_most(coverage.length(received_at));
                if may_be_covered {
                    sender.account.undecided = rest;
                }
                if !(may_be_covered && coverage.covers(None, received_at)) {
                    sender.lost -= rest;
                    sender.account.unknown = rest;
                    sender.account.has_old_drops = is_long_running && rest > 0;
                }
            }
            None if is_long_running => {
                sender.first = header.sequence;
                sender.next = header.sequence;
                sender.account.has_old_drops = true;
            }
            None => (),
        }
        self.senders.insert(header.sender, sender);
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
                self.causes.forgotten.add(&evicted.account);
                if let Some(coverage) = &mut self.causes.coverage {
                    coverage.forget(evicted.last_seen);
                }
            }
        }
    }

    /// The number of senders that are remembered.
    pub fn count(&self) -> usize {
        self.senders.len()
    }

    /// The losses of all senders ever seen.
    pub(crate) fn losses(&self) -> SendersLosses {
        let mut account = self.causes.forgotten;
        let mut lost = self.forgotten_lost.saturating_sub(account.lost_at_listener);
        let mut dropped = self.forgotten_dropped;
        for sender in self.senders.values() {
            account.add(&sender.account);
            lost = lost.saturating_add(sender.lost_in_transit());
            dropped = dropped.saturating_add(sender.dropped);
        }

        let unreported = account.drops.into_iter().fold(dropped, u64::saturating_sub);
        let causes = Drops::CAUSES.into_iter().zip(account.drops).chain([(UNREPORTED, unreported)]);
        let dropped_by_cause = causes.filter(|(_, count)| *count > 0).map(|(cause, count)| (cause.to_owned(), count));
        SendersLosses { lost, unknown: account.unknown, dropped, dropped_by_cause: dropped_by_cause.collect() }
    }

    /// The content of the state file's section on causes; `None` if an earlier release would have had this state.
    pub(crate) fn stored_causes(&self) -> Option<StoredCauses> {
        self.causes.coverage?;
        let accounts = self.senders.values().filter(|sender| sender.account != Account::default());
        let accounts = accounts.map(|sender| (sender.id, sender.account)).collect();
        Some(StoredCauses { causes: self.causes.clone(), accounts })
    }

    /// The reverse of [`Senders::stored_causes`].
    pub(crate) fn restore_causes(&mut self, StoredCauses { causes, accounts }: StoredCauses) {
        self.causes = causes;
        for (id, account) in accounts {
            if let Some(sender) = self.senders.get_mut(&id) {
                sender.account = account;
            }
        }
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

/// The senders' part of the ledger.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SendersLosses {
    /// Datagrams that were lost in transit.
    pub lost: u64,
    /// Datagrams that are [unknown](coverage).
    pub unknown: u64,
    /// Messages that clients have dropped.
    pub dropped: u64,
    pub dropped_by_cause: BTreeMap<String, u64>,
}

/// More datagrams than a sender can send in this many µs.
fn sent_at_most(micros: i64) -> u64 {
    let seconds = u64::try_from(micros / SECOND).unwrap_or(0) + 1;
    JUMP_MAX.saturating_add(seconds.saturating_mul(DATAGRAMS_PER_SECOND_MAX))
}

/// The index of the word, and the mask of the bit, that stand for a sequence number in [`Sender::seen`].
fn seen_bit(sequence: u64) -> (usize, u64) {
    ((sequence % SEEN / 64) as usize, 1 << (sequence % 64))
}

impl Sender {
    /// A sender of which nothing has arrived yet.
    fn new(header: &Header<'_>, received_at: i64) -> Sender {
        Sender {
            id: header.sender,
            hostname: header.hostname.into(),
            logger: header.logger.into(),
            pid: header.pid,
            first: 0,
            next: 0,
            seen: [0; WORDS],
            datagrams: 0,
            lost: 0,
            late: 0,
            duplicates: 0,
            dropped: 0,
            first_seen: received_at,
            last_seen: received_at,
            implausible: 0,
            account: Account::default(),
        }
    }

    fn lost_in_transit(&self) -> u64 {
        self.lost.saturating_sub(self.account.lost_at_listener)
    }

    /// Takes the sender's total of dropped messages. Old drops are added to `before` too, so that they are no change.
    fn record_drops(&mut self, total: u64, [_, dropped_before]: &mut [u64; 2]) {
        self.dropped = self.dropped.max(total);
        if std::mem::take(&mut self.account.has_old_drops) {
            *dropped_before = self.dropped;
        }
    }

    fn record_causes(&mut self, drops: Drops) {
        // Heartbeats may arrive out of order, and a broken sender's causes may exceed its total.
        let known = self.account.drops.into_iter().fold(0, u64::saturating_add);
        if (known..=self.dropped).contains(&drops.total()) {
            self.account.drops = drops.counts();
        }
    }

    /// Gives back the drops that the sender's first gap has claimed, if they are older than its datagram 0.
    fn give_back_claim(&mut self, first_sent_at: i64, own_drops: &mut OwnDrops) {
        let account = &mut self.account;
        if let Some(claim) = account.first_claim.take().filter(|claim| claim.noted_at < first_sent_at) {
            let datagrams = claim.datagrams.min(account.lost_at_listener);
            account.lost_at_listener -= datagrams;
            account.undecided += datagrams;
            own_drops.insert(claim);
        }
    }

    /// Counts the undecided datagrams as lost or as unknown, by what the sender's age [says](Coverage::covers).
    fn decide(&mut self, is_covered: bool) {
        let undecided = std::mem::take(&mut self.account.undecided);
        if undecided == 0 {
            return;
        }
        self.lost = self.lost.saturating_add(std::mem::take(&mut self.account.unknown));
        if !is_covered {
            self.account.unknown = undecided.min(self.lost_in_transit());
            self.lost -= self.account.unknown;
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
        let limit = self.next.saturating_add(sent_at_most(received_at.saturating_sub(self.last_seen)));
        sequence < limit.min(SEQUENCE_END)
    }

    /// Counts the numbers before `sequence` as lost. `sequence` must not be below the next expected number. Returns
    /// the drops that they have claimed.
    fn lose_until(&mut self, sequence: u64, own_drops: &mut OwnDrops) -> Option<Burst> {
        let gap = sequence - self.next;
        self.lost = self.lost.saturating_add(gap);
        let claim = own_drops.claim(gap, self.account.mark);
        self.account.lost_at_listener += claim.map_or(0, |claim| claim.datagrams);
        self.account.mark = own_drops.mark();
        self.skip_to(sequence);
        claim
    }

    /// Makes `sequence` the next expected number, which must not be lower than now.
    fn skip_to(&mut self, sequence: u64) {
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
    fn resume_after_absence(&mut self, left_at: u64, next: u64, own_drops: &mut OwnDrops) {
        if self.next <= left_at {
            self.lose_until(left_at, own_drops);
            self.skip_to(next);
            self.first = next;
        }
    }

    /// Records the arrival of a sequence number, and decides whether its datagram is new, late or a duplicate.
    fn record_arrival(&mut self, sequence: u64, own_drops: &mut OwnDrops) -> Verdict {
        let (word, bit) = seen_bit(sequence);
        if sequence >= self.next {
            self.lose_until(sequence, own_drops);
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
        if sequence >= self.first {
            self.take_back(sequence);
        }
        Verdict::Late
    }

    /// Takes a datagram that has arrived late off the count that its gap went into.
    fn take_back(&mut self, sequence: u64) {
        let account = &mut self.account;
        if sequence < account.first_heard {
            account.undecided = account.undecided.saturating_sub(1);
            if account.unknown > 0 {
                account.unknown -= 1;
                return;
            }
        }
        self.lost = self.lost.saturating_sub(1);
        account.lost_at_listener = account.lost_at_listener.min(self.lost);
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
            lost_at_listener: self.account.lost_at_listener,
            unknown: self.account.unknown,
        }
    }
}

#[cfg(test)]
mod tests;
