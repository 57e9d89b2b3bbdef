//! Rates how much a finding harms requests or jobs. Also decides whether the harm is certain enough to *page*, that is,
//! to notify somebody at once.
//!
//! | finding | severity | pages |
//! |---|---|---|
//! | all requests have failed for 1 minute | critical | no |
//! | all requests have failed for 2 minutes | critical | yes, as a clear outage |
//! | a quarter have failed for 4 minutes | error | no |
//! | a quarter have failed for 6 minutes | error | yes, since the failures have lasted |
use super::figures::Micros;
use super::rules::{Episode, Judged, MINUTES_MAX, OUTAGE, Shares, Symptom};
use super::tally::{BAD_MIN, CLUMP_MINUTES, DIFFERS, FACTOR, SAMPLES_MIN, Tally, clump_size_in, surprise};
use metlog_model::time::{MINUTE, SECOND, minute_of};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// How long a fault must last to page. A briefer fault needs no response, and late spans have arrived by then. An
/// incident's cause is also found from only this much of its beginning, so the cause stays the same afterwards.
pub(crate) const LASTING: Micros = 5 * MINUTE;
/// An outage pages early once it has lost as many requests as arrive in this time. A restart or a failover loses fewer.
pub(super) const CLEAR_OUTAGE: Micros = 90 * SECOND;

/// How urgent an incident is, the mildest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Requests are served, but late.
    Warning,
    /// Some requests are not served.
    Error,
    /// At least half of a service's requests are not served.
    Critical,
}

impl Severity {
    /// Returns the name that labels, JSON and SQL use for the severity.
    pub const fn name(self) -> &'static str {
        match self {
            Severity::Warning => "warning",
            Severity::Error => "error",
            Severity::Critical => "critical",
        }
    }
}

/// The harm that requests or jobs currently suffer.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Harm {
    /// How urgent the harm is.
    pub severity: Severity,
    /// The share of a service's requests that are not served. For a warning, this is a bad request's duration as a
    /// multiple of the limit, or the share of error messages.
    pub size: f64,
    /// True if the harm justifies a page, because it has lasted or is a clear outage.
    pub pages: bool,
}

impl Harm {
    /// Rates an episode that has not ended yet. Returns `None` if about as many requests are bad as usual.
    ///
    /// `judged` has the counts by minute and the usual share of bad requests. `fraction` is the share of the service's
    /// requests that the episode is about, which is below 1 for a single operation among several.
    pub(super) fn new(episode: &Episode, judged: &Judged, shares: Shares, fraction: f64) -> Option<Harm> {
        let start = minute_of(episode.since);
        let own = &judged.minutes[judged.minutes.partition_point(|minute| minute.first < start)..];
        let minutes = &own[own.len().saturating_sub(MINUTES_MAX)..];
        let all = Tally::sum(minutes);
        // To page, a fault needs twice the share of bad requests that is usual, or that is the least for an episode.
        let harmful = (FACTOR * shares.least.max(judged.usual)).min(OUTAGE);
        let outage = clear_outage(minutes).filter(|_| episode.symptom == Symptom::Failing);
        if all.share() < (FACTOR * judged.usual).min(OUTAGE) && outage.is_none() {
            return None;
        }
        let is_late = |minute: &Tally| minute.first >= start + LASTING && minute.share() >= harmful;
        let rest = without_worst(minutes);
        let is_spread = all.share() >= harmful && rest.bad >= BAD_MIN && FACTOR * rest.share() >= harmful;
        let clump_size = clump_size_in(minutes, judged.clump_size);
        let is_certain = surprise(rest, judged.usual.min(OUTAGE / FACTOR)) / clump_size >= DIFFERS;
        // Short of a clear outage, a fault pages if it is still harmful after `LASTING` (`is_late`), is more than one
        // brief burst (`is_spread`), and cannot be chance even without its worst minutes (`is_certain`).
        let pages = outage.is_some() || (minutes.iter().any(is_late) && is_spread && is_certain);
        let unserved = fraction * all.share().max(outage.unwrap_or_default());
        let (severity, size) = match episode.symptom {
            Symptom::Failing if unserved >= OUTAGE => (Severity::Critical, unserved),
            Symptom::Failing => (Severity::Error, unserved),
            Symptom::MoreErrors => (Severity::Warning, all.share()),
            _ => (Severity::Warning, 1.0 + all.excess / all.bad),
        };
        Some(Harm { severity, size, pages })
    }

    /// Returns true if someone who was notified of the `earlier` harm must be notified again. A share that wavers
    /// around the boundary between two severities does not count.
    pub fn is_clearly_worse_than(&self, earlier: &Harm) -> bool {
        // A large share cannot double, but the odds of going unserved can: from 50 % to 75 %, the odds grow from 1:1 to
        // 3:1.
        let have_odds_doubled = self.size * (1.0 - earlier.size) >= FACTOR * earlier.size * (1.0 - self.size);
        match (self.severity.cmp(&earlier.severity), earlier.severity) {
            (Ordering::Greater, Severity::Warning) => true,
            (Ordering::Greater, _) => have_odds_doubled,
            // The share must grow by more than 25 percentage points, which is half the distance from `OUTAGE` to a
            // total outage.
            (Ordering::Equal, Severity::Critical) => self.size - earlier.size > (1.0 - OUTAGE) / FACTOR,
            (Ordering::Equal, _) => self.size >= FACTOR * FACTOR * earlier.size,
            (Ordering::Less, _) => false,
        }
    }
}

/// Returns the share of failures in the last minutes, if the failures amount to a [`CLEAR_OUTAGE`].
///
/// The share leaves out the first of these minutes, which may be only partly bad. With that minute, the share would
/// begin too low and then rise, so every outage would seem to get worse.
fn clear_outage(minutes: &[Tally]) -> Option<f64> {
    let latest = &minutes[minutes.len().saturating_sub(CLUMP_MINUTES + 1)..];
    // The failures as a length of time: a minute in which half of the requests failed adds 30 seconds.
    let mut lost = 0.0;
    let mut reached = Micros::MIN;
    for minute in latest {
        lost += minute.share() * MINUTE.min(minute.last.saturating_sub(reached)) as f64;
        reached = minute.last;
    }
    let all = Tally::sum(latest);
    (lost >= CLEAR_OUTAGE as f64 && all.bad >= SAMPLES_MIN).then(|| Tally::sum(&latest[1..]).share())
}

/// Sums the minutes, except for the [`CLUMP_MINUTES`] worst. A single brief burst of failures could explain those.
fn without_worst(minutes: &[Tally]) -> Tally {
    let mut minutes = minutes.to_vec();
    minutes.sort_by(|one, two| two.bad.total_cmp(&one.bad));
    Tally::sum(minutes.get(CLUMP_MINUTES..).unwrap_or_default())
}
