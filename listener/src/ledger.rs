//! The counts behind the ledger. Each message is in exactly one column:
//!
//! ```text
//! received = rejected + filtered + dropped + stored + set_aside + held
//!
//! rejected    invalid, not allowed, or a duplicate
//! filtered    discarded by a configured rule
//! dropped     lost for lack of disk space or memory
//! stored      in the warehouse
//! set_aside   refused by the store or unreadable, and kept for an operator
//! held        in the journal, on the way to the store
//! ```
//!
//! A statsd value counts as one message. `Totals` and `Receipts` hold the counts that the pipeline updates, and
//! `Ledger` is the summary that users see.
use crate::senders::News;
use metlog_formats::Counts;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::collections::BTreeMap;

pub use metlog_model::status::Ledger;

/// The journal keeps the count of a rule among the rejections, under this prefix and the rule's name.
const STORED_RULE_PREFIX: &str = "filtered:";

/// Counts since the data folder was created. Written as JSON: fields may be added, and missing ones are 0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Totals {
    /// Everything received, valid or not.
    pub received: u64,
    /// Rejected messages by reason.
    pub rejected: BTreeMap<Cow<'static, str>, u64>,
    /// Messages that rules have dropped, by the rule's name.
    #[serde(skip)]
    pub filtered: BTreeMap<String, u64>,
    /// Messages lost because the disk or the journal's budget refused them.
    pub dropped: u64,
    /// Facts: each became a row, or a value in a window.
    pub facts: u64,
    /// The number of datagrams and socket reads that carried the messages.
    pub datagrams: u64,
    /// Journal records that could not be read back; each counts as one message received and set aside.
    pub corrupt_records: u64,
    /// Journal records from a newer program; each counts as one message received and set aside.
    pub unknown_records: u64,
    /// Datagrams that the kernel dropped at the listener's sockets. They are not among those received.
    pub dropped_by_kernel: u64,
}

/// The content of a journal record of counts: what no record of datagrams shows.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unrecorded {
    #[serde(flatten)]
    pub totals: Totals,
    #[serde(default)]
    pub news: News,
}

impl Serialize for Totals {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut stored = self.clone();
        for (rule, count) in &self.filtered {
            stored.rejected.insert(format!("{STORED_RULE_PREFIX}{rule}").into(), *count);
        }
        Totals::serialize(&stored, serializer)
    }
}

impl<'de> Deserialize<'de> for Totals {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Totals, D::Error> {
        let mut totals = Totals::deserialize(deserializer)?;
        for (key, count) in std::mem::take(&mut totals.rejected) {
            match key.strip_prefix(STORED_RULE_PREFIX) {
                Some(rule) => totals.filtered.insert(rule.to_owned(), count),
                None => totals.rejected.insert(key, count),
            };
        }
        Ok(totals)
    }
}

impl From<Counts> for Totals {
    fn from(counts: Counts) -> Totals {
        let mut totals = Totals::default();
        totals.count(&counts);
        totals
    }
}

impl Totals {
    /// Counts rejected messages.
    pub fn reject(&mut self, reason: &'static str, count: u64) {
        if count > 0 {
            self.received += count;
            *self.rejected.entry(Cow::Borrowed(reason)).or_default() += count;
        }
    }

    /// Counts messages that a rule has dropped.
    pub(crate) fn filter(&mut self, rule: &str, count: u64) {
        if count > 0 {
            self.received += count;
            *self.filtered.entry(rule.to_owned()).or_default() += count;
        }
    }

    /// Adjusts a request's counts for the response: to the sender, messages that rules dropped count as accepted.
    pub(crate) fn accept_filtered(&mut self) {
        self.facts += self.filtered();
        self.filtered.clear();
    }

    /// The number of messages that rules have dropped.
    pub(crate) fn filtered(&self) -> u64 {
        self.filtered.values().sum()
    }

    /// Counts messages dropped because the disk was full.
    pub fn drop(&mut self, count: u64) {
        self.received += count;
        self.dropped += count;
    }

    /// Adds other counts to these.
    pub fn add(&mut self, other: &Totals) {
        self.received += other.received;
        for (reason, count) in &other.rejected {
            *self.rejected.entry(reason.clone()).or_default() += count;
        }
        for (rule, count) in &other.filtered {
            *self.filtered.entry(rule.clone()).or_default() += count;
        }
        self.dropped += other.dropped;
        self.facts += other.facts;
        self.datagrams += other.datagrams;
        self.corrupt_records += other.corrupt_records;
        self.unknown_records += other.unknown_records;
        self.dropped_by_kernel += other.dropped_by_kernel;
    }

    /// Adds the counts of a format's decoder.
    pub fn count(&mut self, counts: &Counts) {
        self.received += counts.received;
        self.facts += counts.facts;
        self.datagrams += counts.datagrams;
        for (reason, count) in counts.rejected.iter() {
            *self.rejected.entry(Cow::Borrowed(*reason)).or_default() += count;
        }
    }

    /// True if nothing was counted.
    pub fn is_empty(&self) -> bool {
        *self == Totals::default()
    }

    /// The number of rejected messages, for all reasons.
    pub fn rejected(&self) -> u64 {
        self.rejected.values().sum()
    }
}

/// The sinks' progress, kept in one file that is replaced as a whole.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Receipts {
    /// The last segment that each sink has, by sink name. A sink has all earlier segments too.
    pub sinks: BTreeMap<String, u64>,
    /// Messages in the store.
    pub stored: u64,
    /// Messages set aside, including `missing`.
    pub set_aside: u64,
    /// The part of `set_aside` that was journaled but whose files are gone.
    pub missing: u64,
    /// Records from a newer program that have been offered again, and so are no longer set aside.
    pub recovered_records: u64,
    /// Files in `set_aside` that were offered again, and how many of their messages are now stored. A second entry,
    /// whose name ends in `.rejected`, counts a file's messages that turned out to be invalid.
    pub recovered: BTreeMap<String, u64>,
    /// Additional messages in recovered records, each of which had been counted as one message.
    pub recovered_more: u64,
}

/// Ends the names in [`Receipts::recovered`] that count rejected messages.
const REJECTED_SUFFIX: &str = ".rejected";

impl Receipts {
    /// The messages that were set aside before they were decoded, and were rejected when they were offered again.
    pub(crate) fn rejected(&self) -> u64 {
        self.recovered.iter().filter(|(name, _)| name.ends_with(REJECTED_SUFFIX)).map(|(_, count)| count).sum()
    }

    /// Counts messages of a file in `set_aside` as rejected. A repeated call changes nothing.
    pub(crate) fn reject(&mut self, file_name: &str, messages: u64) {
        let counted = self.recovered.insert(format!("{file_name}{REJECTED_SUFFIX}"), messages).unwrap_or_default();
        self.set_aside = (self.set_aside + counted).saturating_sub(messages);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_counts_of_rules_are_stored_among_the_rejections() {
        let stored = json!({"not_json": 2, "filtered:noise": 3});
        let totals: Totals = serde_json::from_value(json!({"received": 5, "rejected": stored})).unwrap();

        let mut expected = Totals::default();
        expected.reject("not_json", 2);
        expected.filter("noise", 3);
        assert_eq!(totals, expected);
        assert_eq!((totals.rejected(), totals.filtered()), (2, 3));
        assert_eq!(json!(totals)["rejected"], stored);

        let of_earlier_release = serde_json::from_value(json!({"received": 5, "rejected": stored}));
        assert_eq!(of_earlier_release.ok(), Some(Unrecorded { totals, news: News::default() }));
    }
}
