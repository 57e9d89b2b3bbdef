//! Counts and durations by minute, in a form that can be added up over any minutes.
//!
//! `query` reads them from any rows, and `peers` those of the calls in client spans.
pub(in crate::view) mod peers;
pub(in crate::view) mod query;

use metlog_model::time::SECOND;
use metlog_reports::range::Micros;
use std::collections::BTreeMap;

pub(in crate::view) const MINUTE: Micros = 60 * SECOND;

/// The start of the minute that a time is in.
pub(in crate::view) fn minute_of(at: Micros) -> Micros {
    at - at.rem_euclid(MINUTE)
}

/// A part of a count, in per cent; `None` if nothing was counted.
pub(in crate::view) fn percent_of(part: f64, count: f64) -> Option<f64> {
    (count > 0.0).then(|| 100.0 * part / count)
}

/// Requests or calls that took about equally long.
#[derive(Debug, Clone, Copy)]
pub(in crate::view) struct Bin {
    /// Their mean duration.
    pub(in crate::view) ms: f64,
    pub(in crate::view) count: f64,
}

/// Some requests, calls or messages.
#[derive(Debug, Clone, Default)]
pub(in crate::view) struct Figures {
    /// Like `errors` and the bins, it is scaled by sampling probability.
    pub(in crate::view) count: f64,
    pub(in crate::view) errors: f64,
    /// The rows that `count` and `errors` were estimated from.
    pub(in crate::view) stored: f64,
    pub(in crate::view) stored_errors: f64,
    /// The times of the first and the last row.
    pub(in crate::view) first: Micros,
    pub(in crate::view) last: Micros,
    /// In no order, and only of those rows that have a duration.
    pub(in crate::view) bins: Vec<Bin>,
}

/// Figures by the start of their minute. Minutes without rows are left out.
pub(in crate::view) type Minutes = BTreeMap<Micros, Figures>;

impl Figures {
    pub(in crate::view) fn sum<'f>(all: impl IntoIterator<Item = &'f Figures>) -> Figures {
        let mut sum = Figures::default();
        all.into_iter().for_each(|figures| sum.add(figures));
        sum
    }

    pub(in crate::view) fn add(&mut self, other: &Figures) {
        let is_empty = self.stored == 0.0;
        self.first = if is_empty { other.first } else { self.first.min(other.first) };
        self.last = if is_empty { other.last } else { self.last.max(other.last) };
        self.count += other.count;
        self.errors += other.errors;
        self.stored += other.stored;
        self.stored_errors += other.stored_errors;
        self.bins.extend(&other.bins);
    }

    pub(in crate::view) fn error_percent(&self) -> Option<f64> {
        percent_of(self.errors, self.count)
    }

    /// How many took longer than this.
    pub(in crate::view) fn slower_than(&self, ms: f64) -> f64 {
        self.bins.iter().filter(|bin| bin.ms > ms).map(|bin| bin.count).sum()
    }

    /// In ms.
    pub(in crate::view) fn p95(&self) -> Option<f64> {
        let mut bins = self.bins.clone();
        bins.sort_by(|one, two| one.ms.total_cmp(&two.ms));
        // The sums are rounded, and a rank that falls between two bins must not depend on how.
        let mut left = (0.95 - 1e-10) * bins.iter().map(|bin| bin.count).sum::<f64>();
        let at_rank = bins.into_iter().find(|bin| {
            left -= bin.count;
            left <= 0.0
        });
        at_rank.map(|bin| bin.ms)
    }
}

/// Adds the figures of one set of minutes to another.
pub(in crate::view) fn merge(minutes: &mut Minutes, more: &Minutes) {
    for (at, figures) in more {
        minutes.entry(*at).or_default().add(figures);
    }
}
