//! The outcome of each item of a request, found by watching the one decode that makes its rows.
use metlog_formats::Decoded;

/// What became of an item so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ItemOutcome {
    /// Neither accepted nor rejected, like a heartbeat.
    Undecided,
    Accepted,
    Rejected(&'static str),
}

/// The items of one request. The counts of the [`Decoded`] that it observes must start at zero.
#[derive(Debug, Default)]
pub(super) struct Items {
    outcomes: Vec<ItemOutcome>,
    /// For each datagram of the record, its index in `outcomes`.
    in_record: Vec<usize>,
    /// The counts at the last observation.
    accepted: u64,
    rejected: Vec<(&'static str, u64)>,
}

impl Items {
    /// The next item became a datagram of the record.
    pub fn journaled(&mut self) {
        self.in_record.push(self.outcomes.len());
        self.outcomes.push(ItemOutcome::Undecided);
    }

    /// The next item became this many datagrams of the record. `is_accepted`: a part of it went elsewhere.
    pub fn rewritten(&mut self, datagrams: usize, is_accepted: bool) {
        self.in_record.extend(std::iter::repeat_n(self.outcomes.len(), datagrams));
        self.outcomes.push(if is_accepted { ItemOutcome::Accepted } else { ItemOutcome::Undecided });
    }

    /// The next item was not admitted.
    pub fn refused(&mut self, reasons: &[(&'static str, u64)]) {
        self.outcomes.push(ItemOutcome::Rejected(reasons.first().map_or("empty", |(reason, _)| reason)));
    }

    /// Attributes what changed since the last call to the datagram at `index`. An item is rejected only if no part of
    /// it is accepted.
    pub fn observe(&mut self, index: usize, decoded: &Decoded) {
        let Some(outcome) = self.in_record.get(index).map(|item| &mut self.outcomes[*item]) else { return };
        let accepted = decoded.counts.facts + decoded.samples.len() as u64;
        if std::mem::replace(&mut self.accepted, accepted) < accepted {
            *outcome = ItemOutcome::Accepted;
        }
        if let Some((reason, _)) = decoded.counts.rejected.iter().find(|count| !self.rejected.contains(count)) {
            if *outcome == ItemOutcome::Undecided {
                *outcome = ItemOutcome::Rejected(reason);
            }
            self.rejected.clone_from(&decoded.counts.rejected);
        }
    }

    /// The request's own record is done: later ones hold moved messages.
    pub fn end_record(&mut self) {
        self.in_record = Vec::new();
    }

    /// The index and reason of each rejected item.
    pub fn rejected(self) -> Vec<(usize, &'static str)> {
        let rejected = |(index, outcome)| match outcome {
            ItemOutcome::Rejected(reason) => Some((index, reason)),
            _ => None,
        };
        self.outcomes.into_iter().enumerate().filter_map(rejected).collect()
    }
}
