//! Remembers the *groups* of a rule, which are the label sets of its rows, so that one which falls silent counts as 0.
//!
//! The labels come from rows, so they are only as good as the query, the permissions and the rows that they were read
//! with. When any of these changes, the labels are dropped, and only the times at which groups were last seen are kept.
//! The rule then *recalls* the groups by reading those windows again.
use crate::rule::instances::Labels;
use metlog_model::time::DAY;
use metlog_reports::range::Micros;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// A group is forgotten once it has been silent for this long.
pub(crate) const SILENCE_MAX: Micros = 7 * DAY;
/// The most groups that a rule remembers. Beyond this, it keeps those that it has known for the longest time.
const GROUPS_MAX: usize = 10_000;
/// The most times at which groups are recalled. The latest ones are kept.
const RECALLS_MAX: usize = 50;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Groups {
    /// A digest of the query and the permissions that the labels were read with.
    source: String,
    /// When the labels were last dropped.
    dropped_at: Micros,
    /// Sorted by their labels.
    known: Vec<Group>,
    /// The ends of the windows whose groups must be recalled.
    to_recall: BTreeSet<Micros>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Group {
    labels: Labels,
    /// The end of the first window in which the group had rows.
    first: Micros,
    /// The end of the last such window.
    last: Micros,
}

impl Groups {
    pub(crate) fn is_empty(&self) -> bool {
        self.source.is_empty() && self.to_recall.is_empty()
    }

    /// Drops the labels unless they are from `source`. `open_since` says when the rule's open alerts began, whose groups
    /// are then recalled too.
    pub(crate) fn follow(&mut self, source: String, open_since: &[Micros], now: Micros) {
        if self.source != source {
            self.source = source;
            self.drop_labels(now);
            self.recall_at(open_since.iter().copied());
        }
    }

    /// Drops the labels if they may be from rows that were erased at `time`. Returns true if it did.
    pub(super) fn erase(&mut self, time: Micros, now: Micros) -> bool {
        let is_affected = self.dropped_at < time && !self.source.is_empty();
        if is_affected {
            self.drop_labels(now);
        }
        is_affected
    }

    fn drop_labels(&mut self, now: Micros) {
        self.dropped_at = now;
        let known = std::mem::take(&mut self.known);
        self.recall_at(known.iter().map(|group| group.last));
    }

    /// Asks for the groups of the windows with these ends to be recalled.
    pub(super) fn recall_at(&mut self, ends: impl IntoIterator<Item = Micros>) {
        self.to_recall.extend(ends);
        while self.to_recall.len() > RECALLS_MAX {
            self.to_recall.pop_first();
        }
    }

    /// Returns the ends of the windows that the caller must now read and [note](Groups::note).
    pub(crate) fn take_recalls(&mut self) -> BTreeSet<Micros> {
        std::mem::take(&mut self.to_recall)
    }

    /// Notes the groups that have rows in the window that ends at `end`, and forgets those that are long silent.
    pub(crate) fn note<'l>(&mut self, groups: impl IntoIterator<Item = &'l Labels>, end: Micros) {
        let mut new = Vec::new();
        for labels in groups {
            match self.known.binary_search_by(|group| group.labels.cmp(labels)) {
                Ok(at) => {
                    let group = &mut self.known[at];
                    group.first = group.first.min(end);
                    group.last = group.last.max(end);
                }
                Err(_) => new.push(Group { labels: labels.clone(), first: end, last: end }),
            }
        }

        self.known.extend(new);
        self.known.retain(|group| end - group.last < SILENCE_MAX);
        if self.known.len() > GROUPS_MAX {
            self.known.sort_by_key(|group| Reverse(group.last - group.first));
            self.known.truncate(GROUPS_MAX);
        }
        self.known.sort_by(|one, two| one.labels.cmp(&two.labels));
    }

    /// Returns the groups that had rows before the window that ends at `end`.
    pub(crate) fn expected(&self, end: Micros) -> impl Iterator<Item = &Labels> {
        self.known.iter().filter(move |group| group.first < end).map(|group| &group.labels)
    }

    /// Returns the end of the last window in which the group had rows.
    pub(crate) fn last_seen(&self, labels: &Labels) -> Option<Micros> {
        let at = self.known.binary_search_by(|group| group.labels.cmp(labels)).ok()?;
        Some(self.known[at].last)
    }
}
