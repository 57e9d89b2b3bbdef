//! Works out up to what time a forwarding host's rows are stored, from the ledgers in its successive announcements.
//!
//! A gateway stores the host's messages, and writes the host's announcement. The ledger in that announcement counts the
//! messages that the host has `received`, and those that are still `held` on its disk, waiting to be stored.
//!
//! Messages are stored in the order of arrival. Once `received - held` reaches the `received` of an earlier
//! announcement, everything from before that announcement is stored. For example, allowing 1 s between counting and
//! announcing:
//!
//! | announced at | received | held | stored until |
//! |---|---|---|---|
//! | 100 s | 0 | 0 | 99 s |
//! | 160 s | 5 | 5 | 99 s |
//! | 220 s | 9 | 9 | 99 s |
//! | 280 s | 12 | 7 | 159 s |
use metlog_model::fleet::Report;
use metlog_model::time::SECOND;
use std::collections::VecDeque;

/// How long a row is assumed to wait for the store if nothing else is known: the default of `roll_after`, the setting
/// for how long rows are collected before they are stored, and a margin.
const USUAL_WAIT: i64 = 75 * SECOND;
/// The assumed time between reading a ledger and writing the announcement that contains it.
const TRANSIT: i64 = SECOND;
/// About how many announcements are remembered until their messages are stored.
const AWAITED_MAX: usize = 64;

#[derive(Debug, Clone, Default)]
pub(crate) struct Progress {
    /// Everything that the host received before this time, in µs, is stored.
    pub(crate) stored_until: Option<i64>,
    /// The announcements that are not wholly stored yet: each one's time, and the number of messages received by then.
    awaited: VecDeque<(i64, u64)>,
}

impl Progress {
    /// Updates the progress with a new announcement. Messages are stored in order, so the number that are no longer
    /// held tells which earlier announcements are wholly stored.
    pub(crate) fn advance(&mut self, announced_at: i64, report: &Report) {
        let received = report.ledger.received;
        // A host with a new disk counts from zero again, so forget counts that are higher than the current one.
        self.awaited.retain(|(_, earlier)| *earlier <= received);
        self.awaited.truncate(AWAITED_MAX);
        self.awaited.push_back((announced_at - TRANSIT, received));
        self.stored_until.get_or_insert(estimate(announced_at, report));
        let released = received.saturating_sub(report.ledger.held);
        while let Some((at, _)) = self.awaited.front().filter(|(_, count)| *count <= released) {
            self.stored_until = Some(*at);
            self.awaited.pop_front();
        }
        // If only the new announcement is still awaited, `stored_until` comes from the previous one that this server
        // read. That may be hours old, because announcements are read only when needed, as when an alert rule runs. So
        // use the estimate if it is later.
        if self.awaited.len() == 1 {
            self.stored_until = self.stored_until.max(Some(estimate(announced_at, report)));
        }
    }
}

/// Estimates [`Progress::stored_until`] from a single report made at the time `at`.
pub(crate) fn estimate(at: i64, report: &Report) -> i64 {
    (at - USUAL_WAIT).saturating_sub((report.lag_seconds * 1e6) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::status::Ledger;

    #[test]
    fn time_advances_only_past_what_is_stored() {
        let mut progress = Progress::default();
        for (second, received, held, expected) in
            [(100, 0, 0, 99), (160, 5, 5, 99), (220, 9, 9, 99), (280, 12, 7, 159), (340, 20, 1, 279), (400, 2, 0, 399)]
        {
            let report = Report { ledger: Ledger { received, held, ..Ledger::default() }, ..Report::default() };
            progress.advance(second * SECOND, &report);
            assert_eq!(progress.stored_until, Some(expected * SECOND), "at {second}");
        }
    }
}
