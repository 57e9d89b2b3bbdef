//! Finds out which items of a request were rejected, without decoding the request a second time.
//!
//! The decoders keep only running counts. [`Items`] looks at the counts after each datagram, and attributes any change
//! to the item that the datagram came from.
use metlog_formats::Decoded;

/// The outcome of an item so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ItemOutcome {
    /// Neither accepted nor rejected, like a heartbeat.
    Undecided,
    Accepted,
    Rejected(&'static str),
}

/// The outcomes of the items of one request. The counts of the observed [`Decoded`] must start at zero.
#[derive(Debug, Default)]
pub(super) struct Items {
    outcomes: Vec<ItemOutcome>,
    /// For each datagram of the record, the index of its item in `outcomes`.
    in_record: Vec<usize>,
    /// The number of accepted messages at the last call of [`Items::observe`].
    accepted: u64,
    /// The number of rejected messages for each reason, at the last call of [`Items::observe`].
    rejected: Vec<(&'static str, u64)>,
}

impl Items {
    /// Notes that the next item became one datagram of the record.
    pub(super) fn journaled(&mut self) {
        self.in_record.push(self.outcomes.len());
        self.outcomes.push(ItemOutcome::Undecided);
    }

    /// Notes that rules turned the next item into this many datagrams of the record. `is_accepted` is true if the item
    /// counts as accepted whatever becomes of the datagrams, as when a part of the item went into another record.
    pub(super) fn rewritten(&mut self, datagrams: usize, is_accepted: bool) {
        self.in_record.extend(std::iter::repeat_n(self.outcomes.len(), datagrams));
        self.outcomes.push(if is_accepted { ItemOutcome::Accepted } else { ItemOutcome::Undecided });
    }

    /// Notes that admission refused the next item.
    pub(super) fn refused(&mut self, reasons: &[(&'static str, u64)]) {
        self.outcomes.push(ItemOutcome::Rejected(reasons.first().map_or("empty", |(reason, _)| reason)));
    }

    /// Attributes the change in the counts since the last call to the datagram at `index`. An item counts as rejected
    /// only if no part of it is accepted.
    pub(crate) fn observe(&mut self, index: usize, decoded: &Decoded) {
        let Some(outcome) = self.in_record.get(index).map(|item| &mut self.outcomes[*item]) else { return };
        let accepted = decoded.counts.facts + decoded.samples.len() as u64;
        if accepted > self.accepted {
            *outcome = ItemOutcome::Accepted;
        }
        self.accepted = accepted;
        // A pair of reason and count that was not there before shows which reason's count has grown.
        let changed_count = decoded.counts.rejected.iter().find(|count| !self.rejected.contains(count));
        if let Some((reason, _)) = changed_count {
            if *outcome == ItemOutcome::Undecided {
                *outcome = ItemOutcome::Rejected(reason);
            }
            self.rejected.clone_from(&decoded.counts.rejected);
        }
    }

    /// Stops observing, because the request's own record is done. Any later records hold messages that rules have
    /// converted to another format.
    pub(crate) fn end_record(&mut self) {
        self.in_record = Vec::new();
    }

    /// The index and reason of each rejected item.
    pub(super) fn rejected(self) -> Vec<(usize, &'static str)> {
        let rejected = |(index, outcome)| match outcome {
            ItemOutcome::Rejected(reason) => Some((index, reason)),
            _ => None,
        };
        self.outcomes.into_iter().enumerate().filter_map(rejected).collect()
    }
}
