//! When requests or calls were failing or slow, from their figures by minute.
//! `docs/reference/incidents.md` states these rules.
//!
//! Failing, slow and logging errors are all judged alike: the share of bad samples in the last minutes against the
//! share in the baseline.
use super::baseline::{self, Durations};
use super::figures::{Micros, Minutes};
use super::tally::{self, BAD_MIN, Bad, CLUMP_MINUTES, DIFFERS, FACTOR, Tally, surprise};
use metlog_model::time::{MINUTE, minute_of};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Real latency drifts, so a few requests that are barely slow begin no episode. On average, the requests must exceed
/// their limit by this share of it: one in ten by as much again, say.
const EXCESS_MIN: f64 = 0.1;
/// No share is taken to be usually lower than this, or a stray failure would surprise a service that has had none.
const USUAL_MIN: f64 = 0.001;
/// The [`surprise`] that begins an episode: chance explains it less than once in a million times, and thousands of
/// minutes and operations are judged each day.
const BEGINS: f64 = 14.0;
/// How many minutes with requests are looked at together, at most. A longer time says little about the present.
pub(super) const MINUTES_MAX: usize = 15;
/// An episode has also ended once the good requests after it span this long, since a quiet service proves nothing
/// sooner. Findings that begin within this time begin together.
pub(crate) const CALM: Micros = 3 * MINUTE;
/// A request has the time of its start, but arrives after its end, so the newest minutes have only the quick ones. A
/// minute can end an episode once its longest request has had time to arrive, which is waited for within these limits.
const ARRIVAL: Range<Micros> = MINUTE / 6..2 * MINUTE;
/// Error messages are counted against this many more messages a minute, since some logs have only errors.
const IMAGINED_MESSAGES: f64 = 100.0;
/// Once this share of requests fails, a user is more likely refused than served, whatever is usual.
pub(super) const OUTAGE: f64 = 0.5;
/// A smaller share of a service's requests or messages is within most budgets for errors.
pub(super) const NOTABLE: f64 = 0.01;
/// The share of requests that are slower than the p95 anyway. As many failures are an episode even without a past.
const COMMON: f64 = 0.05;

/// What is wrong, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Symptom {
    /// Unusually many requests or calls fail.
    Failing,
    /// Requests or messages have stopped.
    Silent,
    /// Unusually many requests or calls take long.
    Slow,
    /// Jobs wait unusually long in a queue.
    Behind,
    /// Unusually many messages are errors.
    MoreErrors,
}

impl Symptom {
    /// Its name on pages, in JSON and in SQL.
    pub const fn name(self) -> &'static str {
        match self {
            Symptom::Failing => "failing",
            Symptom::Silent => "silent",
            Symptom::Slow => "slow",
            Symptom::Behind => "behind",
            Symptom::MoreErrors => "more errors",
        }
    }

    /// True if requests go unserved.
    pub const fn is_outage(self) -> bool {
        matches!(self, Symptom::Failing | Symptom::Silent)
    }
}

/// A time in which something had a symptom.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Episode {
    /// What was wrong.
    pub symptom: Symptom,
    /// When it began, or became clearly worse.
    pub since: Micros,
    /// `None` while it lasts.
    pub until: Option<Micros>,
    /// When it began, if it later became clearly worse.
    pub milder_since: Option<Micros>,
}

impl Episode {
    /// Its whole time, with any milder beginning.
    pub fn time(&self) -> Range<Micros> {
        self.milder_since.unwrap_or(self.since)..self.until.unwrap_or(Micros::MAX)
    }

    pub(crate) fn overlaps(&self, other: &Episode) -> bool {
        self.time().start <= other.time().end && other.time().start <= self.time().end
    }
}

/// The shares of bad requests that make an episode: never less than the first, and always from the second on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shares {
    pub(super) least: f64,
    always: f64,
}

impl Shares {
    /// Those of a whole service's requests or messages.
    pub(super) fn for_service(symptom: Symptom) -> Shares {
        match symptom {
            Symptom::Failing => Shares { least: NOTABLE, always: COMMON },
            Symptom::MoreErrors => Shares { least: NOTABLE, always: 1.0 },
            _ => Shares::for_operation(),
        }
    }

    /// One operation may always have failed often, so only a change counts.
    pub(super) fn for_operation() -> Shares {
        Shares { least: COMMON, always: 1.0 }
    }

    /// A client's span is an error even if the answer is only 404, so many failed calls may be usual.
    pub(super) fn for_failing_calls() -> Shares {
        Shares { least: NOTABLE, always: OUTAGE }
    }

    /// Databases stall now and then. If that matters, the callers' requests show it.
    pub(super) fn for_slow_dependency() -> Shares {
        Shares { least: OUTAGE, always: 1.0 }
    }
}

/// What an earlier judgement found, when it could still see the good past.
#[derive(Debug, Clone, Copy)]
pub(super) struct EarlierFinding {
    pub(super) episode: Episode,
    /// The share of bad requests before it.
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

/// The episodes of some requests, and what they were compared with.
#[derive(Debug, Default)]
pub(super) struct Judged {
    pub(super) episodes: Vec<Episode>,
    pub(super) minutes: Vec<Tally>,
    /// The share of bad requests to expect, with a margin for chance.
    pub(super) usual: f64,
    /// The share in the baseline, if there is one.
    pub(super) measured: Option<f64>,
    pub(super) clump_size: f64,
}

/// The episodes in which unusually many requests were bad, up to the time `end`. A known one is the first of them.
fn episodes(symptom: Symptom, mut minutes: Vec<Tally>, shares: Shares, end: Micros, past: Past) -> Judged {
    let Past { known, earlier } = past;
    let baseline = earlier.or_else(|| baseline::of_recent(&minutes));
    // The true share may well be higher by a standard error.
    let likely = baseline.map(|samples| samples.expected_share() + samples.bad.sqrt() / samples.all);
    let usual = known.map(|it| it.usual).or(likely).unwrap_or(1.0).max(USUAL_MIN);
    let always = if earlier.is_some() { shares.always.max(OUTAGE) } else { shares.always };
    let expected = usual.min(always);
    let bar = (FACTOR * expected).clamp(shares.least, always);
    let clump_size = tally::clump_size(&minutes, expected);
    let from = known.map_or(Micros::MIN, |it| minute_of(it.episode.until.unwrap_or(it.episode.since)));
    minutes.retain(|minute| minute.first >= from);
    let scan = Scan { symptom, minutes: &minutes, expected, bar, clump_size };
    let mut episodes = scan.episodes(known.map(|it| it.episode), end);
    // What was bad from the start has no better past to be compared with, and so is no change.
    if always >= 1.0 && known.is_none() && earlier.is_none() {
        episodes.retain(|episode| episode.since > minutes[0].first);
    }
    Judged { episodes, minutes, usual, measured: baseline.map(Tally::share), clump_size }
}

/// Goes through the minutes, and finds where episodes begin and end.
struct Scan<'s> {
    symptom: Symptom,
    minutes: &'s [Tally],
    /// The usual share of bad requests, and the share that makes an episode.
    expected: f64,
    bar: f64,
    clump_size: f64,
}

impl Scan<'_> {
    fn episodes(&self, known: Option<Episode>, end: Micros) -> Vec<Episode> {
        let mut episodes = Vec::from_iter(known);
        // The first minute of the current episode, or of the calm after the last one.
        let mut start = 0;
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
                // That minute may still have the episode's last bad requests, which must not help to begin another.
                start = first + 1;
            }
        }
        episodes
    }

    /// The sums of the last 1 to [`MINUTES_MAX`] minutes up to `now`, each with the place of its first minute.
    fn latest(&self, start: usize, now: usize) -> impl Iterator<Item = (usize, Tally)> {
        let earliest = start.max((now + 1).saturating_sub(MINUTES_MAX));
        (earliest..=now).rev().scan(Tally::default(), |later, first| {
            *later = self.minutes[first].and(*later);
            Some((first, *later))
        })
    }

    /// The first minute of an episode that has become certain by the minute `now`.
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

    /// The first good minute after the episode that began at `start`, if that is certain by the minute `now`.
    fn ending(&self, start: usize, now: usize) -> Option<usize> {
        let before = |first: usize| Tally::sum(&self.minutes[start..first]);
        // A few stray errors must not keep a far worse episode open. One or two such minutes may be luck.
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

/// False if some operations have too few bad requests for any episode. That is usual, and quick to tell.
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

/// The episodes of some operations together. Each has its own measure of a bad request, so that more requests to one
/// that has always been slow are no slowdown.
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

/// The episode within a lasting one in which far more requests are bad, or slow ones take far longer.
fn worsening(lasting: &Episode, operations: &[(&Minutes, Bad)], shares: Shares, end: Micros) -> Option<Episode> {
    // Its first minutes may be only partly bad, so they are nothing to compare with.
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

/// The messages of a time as samples, with the [`IMAGINED_MESSAGES`].
pub(super) fn message_tally(messages: &Minutes, time: Range<Micros>) -> Tally {
    let imagined = IMAGINED_MESSAGES * (time.end - time.start) as f64 / MINUTE as f64;
    let mut tally = Tally { first: time.start, last: time.end, all: imagined, ..Tally::default() };
    for (_, figures) in messages.range(time) {
        tally.all += figures.count;
        tally.bad += figures.errors;
    }
    tally
}

pub(super) fn more_errors(messages: &Minutes, observed: &Range<Micros>, past: Past) -> Judged {
    let minutes = (minute_of(observed.start)..observed.end).step_by(MINUTE as usize);
    let minutes = minutes.map(|at| message_tally(messages, at..at + MINUTE)).collect();
    episodes(Symptom::MoreErrors, minutes, Shares::for_service(Symptom::MoreErrors), observed.end, past)
}
