//! Decides whether the datagrams that a sender sent before it was first heard are lost.
//!
//! They are, unless the listener cannot know where they went: the sender is older than the listener's memory of
//! senders, as in a new data directory, or the warehouse has other listeners. Such datagrams are *unknown*.
use metlog_model::time::MINUTE;
use serde::{Deserialize, Serialize};

/// A running sender is heard within this many µs, since even an idle one sends two heartbeats meanwhile.
pub(super) const HEARD_WITHIN: i64 = MINUTE;

/// The senders of which a listener can tell that nobody else has received their datagrams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Coverage {
    /// Every sender that was heard since this time is remembered. In µs since 1970, like the next field.
    since: i64,
    /// Until this time, a sender that does not tell its age may be older than `since`.
    doubt_until: i64,
    /// True if the warehouse has other listeners.
    pub has_peers: bool,
}

impl Coverage {
    /// The coverage of a listener that knows no sender yet.
    pub(super) fn new(now: i64) -> Coverage {
        Coverage { since: now, doubt_until: now.saturating_add(HEARD_WITHIN), has_peers: false }
    }

    /// Notes a restart. The earlier process has heard the older senders, so a new one began while the listener was down.
    pub(super) fn restart(&mut self, now: i64) {
        self.since = self.since.min(now);
        self.doubt_until = self.doubt_until.min(now);
    }

    /// Notes that a sender was forgotten, which was last heard at this time and may be heard again.
    pub(super) fn forget(&mut self, last_seen: i64) {
        self.since = self.since.max(last_seen.saturating_add(1));
        self.doubt_until = self.doubt_until.max(last_seen.saturating_add(HEARD_WITHIN));
    }

    /// The µs for which all senders have been remembered.
    pub(super) fn length(&self, now: i64) -> i64 {
        now.saturating_sub(self.since)
    }

    /// True if the earlier datagrams of a sender are lost, and not unknown. `first_sent_at` is the time of its
    /// datagram 0, if the sender has told its age.
    pub(super) fn covers(&self, first_sent_at: Option<i64>, now: i64) -> bool {
        !self.has_peers && first_sent_at.map_or(now >= self.doubt_until, |at| at >= self.since)
    }
}
