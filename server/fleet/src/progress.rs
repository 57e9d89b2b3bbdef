//! How far in time a forwarding host has stored its rows, as its successive ledgers show.
use metlog_model::fleet::Report;
use metlog_model::time::SECOND;
use std::collections::VecDeque;

/// How long a row is assumed to wait for the store if nothing else is known: the default `roll_after`, and a margin.
const USUAL_WAIT: i64 = 75 * SECOND;
/// A ledger is read a moment before its announcement is written.
const TRANSIT: i64 = SECOND;
const AWAITED_MAX: usize = 64;

#[derive(Debug, Clone, Default)]
pub(crate) struct Progress {
    /// Everything that it received before this time, in µs, is stored.
    pub(crate) stored_until: Option<i64>,
    /// Later times, each with the number of messages that it had received by then.
    awaited: VecDeque<(i64, u64)>,
}

impl Progress {
    /// Takes in an announcement. Segments are stored in order, so the count of messages that have left the journal
    /// tells which of the earlier announcements are wholly stored.
    pub(crate) fn advance(&mut self, announced_at: i64, report: &Report) {
        let received = report.ledger.received;
        // A host on a new disk counts from zero.
        self.awaited.retain(|(_, earlier)| *earlier <= received);
        self.awaited.truncate(AWAITED_MAX);
        self.awaited.push_back((announced_at - TRANSIT, received));
        self.stored_until.get_or_insert(estimate(announced_at, report));
        let released = received.saturating_sub(report.ledger.held);
        while let Some((at, _)) = self.awaited.front().filter(|(_, count)| *count <= released) {
            self.stored_until = Some(*at);
            self.awaited.pop_front();
        }
        // With rules that seldom run, the announcement before this one may be hours old.
        if self.awaited.len() == 1 {
            self.stored_until = self.stored_until.max(Some(estimate(announced_at, report)));
        }
    }
}

/// What a single report suggests for [`Progress::stored_until`].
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
