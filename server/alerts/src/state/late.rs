//! What a rule remembers in order to examine late rows, and to notify of each breach only once.
use super::{Finding, digest, text_of};
use crate::rule::Rule;
use crate::rule::instances::Labels;
use metlog_model::time::DAY;
use metlog_reports::range::Micros;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Rows that arrive later than this are taken for an import of old data, and are not examined.
pub(crate) const LATENESS_MAX: Micros = DAY;
/// The most label sets whose breaches a rule remembers.
const BREACHED_MAX: usize = 10_000;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LateRows {
    /// From this time on, `breached` is complete.
    pub began: Micros,
    /// When the rule was last evaluated with a result.
    pub evaluated: Micros,
    /// The serial number of the [tallies](super::Tallies) at the last evaluation.
    pub serial: u64,
    /// The same for the last evaluation that lacked no rows.
    pub whole_serial: u64,
    /// The ends of the windows with late rows for which there was no time yet.
    pub unread: BTreeSet<Micros>,
    /// For a digest of each label set, the stretches in which it breached the threshold.
    breached: BTreeMap<String, Vec<Stretch>>,
}

/// The ends of the first and the last window of an unbroken breach.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Stretch {
    first: Micros,
    last: Micros,
}

/// A breach that only late rows show.
pub(crate) struct LateBreach {
    /// The window that stands for the breach, with only this one.
    pub finding: Finding,
    /// The end of the first window with the breach.
    pub since: Micros,
    pub discovery: Discovery,
}

/// When late rows were found. Their alert fires for as long as it would have if the rows had come in time.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Discovery {
    /// The rule's previous evaluation, after which the rows arrived.
    pub after: Micros,
    pub at: Micros,
    /// The length of the rule's window.
    pub window: Micros,
}

impl Discovery {
    pub(super) fn keeps_firing(&self, now: Micros) -> bool {
        (0..self.window).contains(&(now - self.at))
    }

    /// Returns the earliest time at which another server can have resolved an alert about the same rows.
    pub(super) fn earliest_end(&self) -> Micros {
        self.after + self.window
    }
}

impl LateRows {
    /// Starts with the rows that have arrived by `now`, when the tallies have this serial number.
    pub(crate) fn new(now: Micros, serial: u64) -> LateRows {
        LateRows { began: now, evaluated: now, serial, whole_serial: serial, ..LateRows::default() }
    }

    /// Notes the breaches of successive windows. The window before them ended at `previous`.
    pub(crate) fn note_findings(&mut self, findings: &[Finding], mut previous: Micros) {
        for Finding { end, evaluation, .. } in findings {
            for labels in evaluation.breaches.keys() {
                let goes_on = self.stretches(labels).iter().any(|it| (it.first..=it.last).contains(&previous));
                self.note(labels, if goes_on { previous.min(*end) } else { *end }, *end);
            }
            previous = *end;
        }
    }

    /// Notes a breach in the windows that end from `first` to `last`.
    pub(crate) fn note(&mut self, labels: &Labels, first: Micros, last: Micros) {
        let stretches = self.breached.entry(digest(&text_of(labels))).or_default();
        let overlapping = stretches.extract_if(.., |it| it.first <= last && first <= it.last);
        let joined = overlapping.fold(Stretch { first, last }, |all, it| Stretch {
            first: all.first.min(it.first),
            last: all.last.max(it.last),
        });
        stretches.push(joined);
    }

    /// Returns true if the rule has fired for a window that overlaps the one which ends at `end`.
    pub(crate) fn has_fired_near(&self, rule: &Rule, labels: &Labels, end: Micros, window: Micros) -> bool {
        let is_near = |it: &Stretch| it.first - window < end && end < it.last + window;
        self.stretches(labels).iter().any(|it| it.last - it.first >= rule.hold && is_near(it))
    }

    fn stretches(&self, labels: &Labels) -> &[Stretch] {
        self.breached.get(&digest(&text_of(labels))).map_or(&[], Vec::as_slice)
    }

    /// Forgets what no late row can concern any more. `oldest` is the time of the oldest row that is still examined.
    pub(crate) fn forget_before(&mut self, oldest: Micros, window: Micros, now: Micros) {
        self.unread = self.unread.split_off(&oldest);
        self.breached.retain(|_, stretches| {
            stretches.retain(|it| it.last + window >= oldest);
            !stretches.is_empty()
        });
        if self.breached.len() > BREACHED_MAX {
            self.breached.clear();
            self.began = now;
        }
    }
}
