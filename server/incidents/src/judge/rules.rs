//! Finds the [`Episode`]s in which requests or calls were failing or slow, from figures by minute.
//! `docs/internals/incidents.md` states these rules.
//!
//! Failures, slowness and logged errors are all judged alike. The share of bad samples in the last minutes is compared
//! with the baseline. An episode begins when the share is both large enough to matter and too high to be chance.
//!
//! # Example
//!
//! For a service in which 0.1 % of the requests usually fail, one by one:
//!
//! | failed requests | result |
//! |---|---|
//! | 2 of 10 | no episode: two failures may be one request and its retry |
//! | 50 of 10,000 | no episode: the share is below 1 % |
//! | 3 of 200 | no episode: chance can explain the failures |
//! | 20 of 200 | an episode begins |
use super::baseline::{self, Durations};
use super::figures::{Figures, Micros, Minutes};
use super::tally::{self, BAD_MIN, Bad, CLUMP_MINUTES, DIFFERS, FACTOR, Tally, surprise};
use metlog_model::time::{MINUTE, minute_of};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Real latency drifts, so a few barely slow requests begin no episode. Averaged over all requests, the time beyond the
/// limit for a slow request must be at least this share of that limit. For example, it is just enough if one request in
/// ten takes twice the limit.
const EXCESS_MIN: f64 = 0.1;
/// The lowest usual share of bad requests. Without this floor, a stray failure would be a surprise in a service that
/// has had no failures.
const USUAL_MIN: f64 = 0.001;
/// The [`surprise`] that begins an episode. Chance reaches this value less than once in a million times. The bar is so
/// high because thousands of minutes and operations are judged each day.
pub(super) const BEGINS: f64 = 14.0;
/// The most minutes with requests that are judged together. A longer time says little about the present.
pub(super) const MINUTES_MAX: usize = 15;
/// An episode ends at the latest when requests have been good for this long, since a quiet service has too few samples
/// to prove a recovery sooner. Findings that begin within this time of each other count as beginning together.
pub(crate) const CALM: Micros = 3 * MINUTE;
/// The least and the most time to wait after a minute is over, before that minute can end an episode. Within these
/// limits, the wait grows with the episode's slowest request. A request is dated by its start but arrives after its
/// end, so the newest minutes have only the quick requests.
const ARRIVAL: Range<Micros> = MINUTE / 6..2 * MINUTE;
/// This many messages a minute are added to the total when the share of errors is computed, since some logs have only
/// errors.
const IMAGINED_MESSAGES: f64 = 100.0;
/// Once this share of requests fails, a user is more likely refused than served, whatever is usual.
pub(super) const OUTAGE: f64 = 0.5;
/// The smallest share of errors, among a service's requests or messages, that can be an episode. Most error budgets
/// allow a smaller share.
pub(super) const NOTABLE: f64 = 0.01;
/// The share of requests that are slower than the p95 by definition. If a service has no earlier days to compare with,
/// the same share of failures is an episode too.
pub(super) const COMMON: f64 = 0.05;

/// What is wrong. The variants are ordered from the worst to the mildest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Symptom {
    /// Unusually many requests or calls fail.
    #[default]
    Failing,
    /// Requests or messages have stopped.
    Silent,
    /// Requests still come, but two thirds of them are missing.
    LessTraffic,
    /// Unusually many requests or calls take long.
    Slow,
    /// Jobs wait unusually long in a queue.
    Behind,
    /// Unusually many messages are errors.
    MoreErrors,
}

impl Symptom {
    /// Returns the name that pages, JSON and SQL use for the symptom.
    pub const fn name(self) -> &'static str {
        match self {
            Symptom::Failing => "failing",
            Symptom::Silent => "silent",
            Symptom::LessTraffic => "less traffic",
            Symptom::Slow => "slow",
            Symptom::Behind => "behind",
            Symptom::MoreErrors => "more errors",
        }
    }

    /// True if requests go unserved.
    pub const fn is_outage(self) -> bool {
        matches!(self, Symptom::Failing) || self.lacks_rows()
    }

    /// True if the symptom is that rows are missing, so that there are no bad rows to look at.
    pub const fn lacks_rows(self) -> bool {
        matches!(self, Symptom::Silent | Symptom::LessTraffic)
    }
}

/// A period in which a service or an operation had a symptom.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Episode {
    /// What was wrong during the episode.
    pub symptom: Symptom,
    /// When the episode began, or when it last became clearly worse.
    pub since: Micros,
    /// When the episode ended, or `None` while it is open.
    pub until: Option<Micros>,
    /// The original beginning, if the episode later became clearly worse.
    pub milder_since: Option<Micros>,
}

impl Episode {
    /// Returns the whole time range, including any milder beginning. An open episode ends at `Micros::MAX`.
    pub fn time(&self) -> Range<Micros> {
        self.milder_since.unwrap_or(self.since)..self.until.unwrap_or(Micros::MAX)
    }

    pub(crate) fn overlaps(&self, other: &Episode) -> bool {
        self.time().start <= other.time().end && other.time().start <= self.time().end
    }
}

/// The limits on the share of bad requests that makes an episode. A share below `least` never does, and a share of
/// `always` or more does even if the baseline is just as bad.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shares {
    pub(super) least: f64,
    always: f64,
}

impl Shares {
    /// Returns the limits for all requests or messages of a service.
    pub(super) fn for_service(symptom: Symptom) -> Shares {
        match symptom {
            Symptom::Failing => Shares { least: NOTABLE, always: COMMON },
            Symptom::MoreErrors => Shares { least: NOTABLE, always: 1.0 },
            _ => Shares::FOR_OPERATION,
        }
    }

    /// The limits for one operation. An operation may always have failed often, so only a change counts.
    pub(super) const FOR_OPERATION: Shares = Shares { least: COMMON, always: 1.0 };

    /// The limits for failed calls. A client's span is an error even for a 404, so many failures may be usual.
    pub(super) const FOR_FAILING_CALLS: Shares = Shares { least: NOTABLE, always: OUTAGE };

    /// The limits for slow calls to a dependency. They are high because databases stall now and then. A stall
    /// that matters also shows in the callers' requests.
    pub(super) const FOR_SLOW_DEPENDENCY: Shares = Shares { least: OUTAGE, always: 1.0 };
}

/// An episode that an earlier run of the rules found. That run could still see the rows from before the episode.
#[derive(Debug, Clone, Copy)]
pub(super) struct EarlierFinding {
    pub(super) episode: Episode,
    /// The share of bad requests before the episode.
    pub(super) usual: f64,
}

/// What is known besides the recent minutes.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Past {
    /// An episode that is to be continued.
    pub(super) known: Option<EarlierFinding>,
    /// The samples of the baseline, if that lies before the recent minutes.
    pub(super) earlier: Option<Tally>,
}

/// The episodes of a series of requests, and the baseline that was used to find the episodes.
#[derive(Debug, Default)]
pub(super) struct Judged {
    pub(super) episodes: Vec<Episode>,
    pub(super) minutes: Vec<Tally>,
    /// The share of bad requests to expect, with a margin for chance.
    pub(super) usual: f64,
    /// The share in the baseline, if there is one.
    pub(super) measured: Option<f64>,
    /// How many bad samples usually come together in a burst. A burst is only as much evidence as one sample.
    pub(super) clump_size: f64,
}

/// Finds the episodes in which unusually many requests were bad, up to the time `end`. If `past` has a known episode,
/// that episode comes first in the result.
fn episodes(symptom: Symptom, mut minutes: Vec<Tally>, shares: Shares, end: Micros, past: Past) -> Judged {
    let Past { known, earlier } = past;
    let baseline = earlier.or_else(|| baseline::of_recent(&minutes));
    // The baseline is measured from few bad samples, so add one standard error as a margin for chance.
    let likely = baseline.map(|samples| samples.expected_share() + samples.bad.sqrt() / samples.all);
    let usual = known.map(|it| it.usual).or(likely).unwrap_or(1.0).max(USUAL_MIN);
    // The recent minutes may all lie within a fault, so a baseline from them excuses no share above `shares.always`.
    // An earlier baseline shows that so many bad requests really are usual, and excuses anything short of an outage.
    let always = if earlier.is_some() { shares.always.max(OUTAGE) } else { shares.always };
    let expected = usual.min(always);
    let bar = (FACTOR * expected).clamp(shares.least, always);
    let clump_size = tally::clump_size(&minutes, expected);
    let from = known.map_or(Micros::MIN, |it| minute_of(it.episode.until.unwrap_or(it.episode.since)));
    minutes.retain(|minute| minute.first >= from);
    let scan = Scan { symptom, minutes: &minutes, expected, bar, clump_size };
    let mut episodes = scan.episodes(known.map(|it| it.episode), end);
    // With `always` at 1, only a change is an episode. If requests were bad from the first minute and there is no
    // earlier baseline, nothing shows a change, so that episode is dropped.
    if always >= 1.0 && known.is_none() && earlier.is_none() {
        episodes.retain(|episode| episode.since > minutes[0].first);
    }
    Judged { episodes, minutes, usual, measured: baseline.map(Tally::share), clump_size }
}

/// Goes through the minutes, and finds where episodes begin and end.
struct Scan<'s> {
    symptom: Symptom,
    minutes: &'s [Tally],
    /// The usual share of bad requests.
    expected: f64,
    /// The share of bad requests from which an episode can begin.
    bar: f64,
    clump_size: f64,
}

impl Scan<'_> {
    fn episodes(&self, known: Option<Episode>, end: Micros) -> Vec<Episode> {
        let mut episodes = Vec::from_iter(known);
        // The first minute of the current episode, or of the calm after the last one.
        let mut start = 0;
        // The duration of the current episode's slowest request, which decides how late its requests may arrive.
        let mut longest = 0;
        for (now, minute) in self.minutes.iter().enumerate() {
            let Some(episode) = episodes.last_mut().filter(|episode| episode.until.is_none()) else {
                if let Some(first) = self.beginning(start, now) {
                    let since = self.minutes[first].first;
                    episodes.push(Episode { symptom: self.symptom, since, until: None, milder_since: None });
                    start = first;
                    longest = Tally::sum(&self.minutes[first..=now]).longest;
                }
                continue;
            };
            longest = longest.max(minute.longest);
            if minute_of(minute.first) + MINUTE + ARRIVAL.start.saturating_add(longest).min(ARRIVAL.end) > end {
                break;
            }
            if let Some(first) = self.ending(start, now) {
                episode.until = Some(self.minutes[first].first);
                // Skip that minute, which may still have the episode's last bad requests. These must not count towards
                // a new episode.
                start = first + 1;
            }
        }
        episodes
    }

    /// Returns the sums of the last 1 to [`MINUTES_MAX`] minutes up to `now`, each with the index of its first minute.
    fn latest(&self, start: usize, now: usize) -> impl Iterator<Item = (usize, Tally)> {
        let earliest = start.max((now + 1).saturating_sub(MINUTES_MAX));
        (earliest..=now).rev().scan(Tally::default(), |later, first| {
            *later = self.minutes[first].and(*later);
            Some((first, *later))
        })
    }

    /// Returns the first minute of a new episode, if the episode has become certain by the minute `now`.
    fn beginning(&self, start: usize, now: usize) -> Option<usize> {
        if self.minutes[now].share() < self.bar || self.expected >= 1.0 {
            return None;
        }
        let bad = self.latest(start, now).filter(|(_, tally)| {
            let matters = self.symptom != Symptom::Slow || tally.excess >= EXCESS_MIN * tally.all;
            tally.bad >= BAD_MIN && tally.share() >= self.bar && matters
        });
        let (first, surprise) = most_surprising(bad.map(|(first, tally)| (first, surprise(tally, self.expected))))?;
        (surprise / tally::clump_size_in(&self.minutes[first..=now], self.clump_size) >= BEGINS).then_some(first)
    }

    /// Returns the first good minute after the episode that began at `start`, if the recovery is certain by the minute
    /// `now`.
    fn ending(&self, start: usize, now: usize) -> Option<usize> {
        let before = |first: usize| Tally::sum(&self.minutes[start..first]);
        // A few stray errors must not keep a far worse episode open. One or two better minutes may be luck, so more are
        // required.
        let is_stray = |first: usize, tally: Tally| {
            now - first >= CLUMP_MINUTES
                && surprise(tally, self.expected) / self.clump_size < DIFFERS
                && FACTOR * FACTOR * tally.share() < before(first).share()
        };
        let is_good = |&(first, tally): &(usize, Tally)| tally.share() < self.bar || is_stray(first, tally);
        let good = self.latest(start + 1, now).filter(is_good);
        let changes = good.map(|(first, tally)| (first, surprise(tally, before(first).expected_share())));
        let (first, surprise) = most_surprising(changes)?;
        let is_calm = minute_of(self.minutes[now].first) - minute_of(self.minutes[first].first) >= CALM;
        (surprise >= DIFFERS || is_calm).then_some(first)
    }
}

fn most_surprising(candidates: impl Iterator<Item = (usize, f64)>) -> Option<(usize, f64)> {
    candidates.max_by(|one, two| one.1.total_cmp(&two.1).then(one.0.cmp(&two.0)))
}

/// A quick check that returns false if the operations have too few bad requests for any episode, as is usual.
pub(super) fn may_have_episodes(operations: &[(&Minutes, Bad)], shares: Shares) -> bool {
    let mut bad = 0.0;
    let mut has_bad_minute = false;
    for (minutes, criterion) in operations {
        for figures in minutes.values() {
            let count = criterion.count(figures);
            bad += count;
            has_bad_minute |= count >= shares.least * figures.count;
        }
    }
    has_bad_minute && bad >= BAD_MIN
}

/// Finds the episodes of several operations together. Each operation has its own criterion for a bad request, so more
/// traffic to an operation that has always been slow is no slowdown.
pub(super) fn judge(
    symptom: Symptom,
    operations: &[(&Minutes, Bad)],
    shares: Shares,
    end: Micros,
    past: Past,
) -> Judged {
    let mut judged = episodes(symptom, tally::by_minute(operations, Micros::MIN), shares, end, past);
    if let Some(lasting) = judged.episodes.last_mut().filter(|episode| episode.until.is_none())
        && let Some(worse) = worsening(lasting, operations, Shares { always: 1.0, ..shares }, end)
    {
        *lasting = Episode { milder_since: Some(lasting.time().start), ..worse };
    }
    judged
}

/// Looks within an open episode for a later one in which far more requests are bad, or slow requests take far longer.
fn worsening(lasting: &Episode, operations: &[(&Minutes, Bad)], shares: Shares, end: Micros) -> Option<Episode> {
    // The episode's first minutes may be only partly bad, so they would make too mild a baseline.
    let from = minute_of(lasting.since) + CALM;
    let find = |operations: &[(&Minutes, Bad)]| {
        let mut settled = episodes(lasting.symptom, tally::by_minute(operations, from), shares, end, Past::default());
        let worse = settled.episodes.pop()?;
        (worse.until.is_none() && worse.since >= settled.minutes[0].first + CALM).then_some(worse)
    };
    let with_higher_limits =
        operations.iter().map(|&(minutes, bad)| match (bad, Durations::from_recent(minutes, from)) {
            (Bad::SlowerThan(old), Some(new)) => (minutes, Bad::SlowerThan(old.max(new.limit()))),
            _ => (minutes, bad),
        });
    match find(operations) {
        None if lasting.symptom == Symptom::Slow => find(&Vec::from_iter(with_higher_limits)),
        worse => worse,
    }
}

/// Returns the `messages` of `time` as samples, with the [`IMAGINED_MESSAGES`] added to the total.
pub(super) fn message_tally(messages: &Figures, time: Range<Micros>) -> Tally {
    let all = messages.count + IMAGINED_MESSAGES * MINUTE.max(time.end - time.start) as f64 / MINUTE as f64;
    Tally { first: time.start, last: time.end, all, bad: messages.errors, ..Tally::default() }
}

/// Finds the episodes in which unusually many of a service's log messages were errors.
pub(super) fn more_errors(messages: &Minutes, observed: &Range<Micros>, past: Past) -> Judged {
    let minutes = (minute_of(observed.start)..observed.end).step_by(MINUTE as usize);
    let minutes =
        minutes.map(|at| message_tally(messages.get(&at).unwrap_or(&Figures::default()), at..at + MINUTE)).collect();
    episodes(Symptom::MoreErrors, minutes, Shares::for_service(Symptom::MoreErrors), observed.end, past)
}
