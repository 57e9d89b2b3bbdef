//! When requests or calls were failing or slow, from their figures by minute.
//! `docs/reference/incidents.md` states these rules.
//!
//! Failing, slow and logging errors are all judged alike: the share of bad requests in the last minutes against the
//! usual share, which comes from the best parts of the past so that an incident does not become its own baseline.
use super::figures::{Figures, Micros, Minutes};
use metlog_model::time::{MINUTE, minute_of};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// The past is cut into at most so many periods, each of at least so many requests.
const PERIODS: usize = 12;
pub(super) const PERIOD_REQUESTS_MIN: f64 = 20.0;
/// A share or a duration is unusual once it has grown by this factor.
pub(super) const FACTOR: f64 = 2.0;
/// A request is slow only if it also takes this much longer than the usual p95, in ms.
const SLOWER_MIN: f64 = 20.0;
/// Real latency drifts, so a few requests that are barely slow begin no episode. On average, the requests must exceed
/// their limit by this share of it: one in ten by as much again, say.
const EXCESS_MIN: f64 = 0.1;
/// Fewer bad requests are no incident.
pub(crate) const BAD_MIN: f64 = 3.0;
/// No share is taken to be usually lower than this, however long it has been 0.
const USUAL_MIN: f64 = 0.001;
/// The [`surprise`] that begins an episode: chance explains it less than once in a million times.
const BEGINS: f64 = 14.0;
/// The one that ends an episode, or keeps a period out of the baseline: less than once in a thousand times.
const DIFFERS: f64 = 7.0;
/// A share that chance explains ends an episode if it has also fallen by this factor.
const FAR_BETTER: f64 = 4.0;
/// How many minutes with requests are looked at together, at most.
const MINUTES_MAX: usize = 15;
/// An episode has also ended once the good requests after it span this long.
pub(super) const CALM: Micros = 3 * MINUTE;
/// A request has the time of its start, but arrives after its end, so the newest minutes have only the quick ones. A
/// minute can end an episode once its longest request has had time to arrive, which is waited for within these limits.
const ARRIVAL_MIN: Micros = MINUTE / 6;
const ARRIVAL_MAX: Micros = 2 * MINUTE;
/// Error messages are counted against this many more messages a minute, since some logs have only errors.
const IMAGINED_MESSAGES: f64 = 100.0;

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
    least: f64,
    always: f64,
}

pub(super) const OF_REQUESTS: Shares = Shares { least: 0.01, always: 0.05 };
/// A client's span is an error even if the answer is only 404, so a high share may be usual.
pub(super) const OF_CALLS: Shares = Shares { least: 0.01, always: 0.5 };
/// One operation may always have failed often, so only a change counts.
pub(super) const OF_OPERATION: Shares = Shares { least: 0.05, always: 1.0 };
pub(super) const OF_SLOW: Shares = Shares { least: 0.05, always: 1.0 };
const OF_MESSAGES: Shares = Shares { least: 0.01, always: 1.0 };

/// The stored requests of some minutes, and how many of them were bad.
#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    /// The time of the first.
    at: Micros,
    all: f64,
    bad: f64,
    /// By how much the slow ones exceeded their limits, in multiples of those.
    excess: f64,
    /// The duration of the longest.
    longest: Micros,
}

impl Tally {
    /// `bad` and `excess` are scaled by sampling probability. Their shares stay so, but only stored rows count as
    /// evidence.
    fn new(figures: &Figures, bad: f64, excess: f64) -> Tally {
        let longest = figures.bins.iter().map(|bin| (bin.ms * 1e3) as Micros).max().unwrap_or_default();
        let stored = figures.stored / figures.count;
        Tally { at: figures.first, all: figures.stored, bad: bad * stored, excess: excess * stored, longest }
    }

    fn and(self, other: Tally) -> Tally {
        Tally {
            at: self.at,
            all: self.all + other.all,
            bad: self.bad + other.bad,
            excess: self.excess + other.excess,
            longest: self.longest.max(other.longest),
        }
    }

    fn sum(tallies: &[Tally]) -> Tally {
        tallies.iter().copied().reduce(Tally::and).unwrap_or_default()
    }

    fn share(self) -> f64 {
        self.bad / self.all
    }

    /// The share to expect of further requests. Few requests do not prove that it is 0 or 1.
    fn expected_share(self) -> f64 {
        (self.bad + 0.5) / (self.all + 1.0)
    }
}

/// How unlikely a tally is if each request is bad with the probability `expected`. By the Chernoff bound, the chance
/// of a share so far from it is at most e to the minus this.
fn surprise(tally: Tally, expected: f64) -> f64 {
    let term = |share: f64, expected: f64| if share > 0.0 { share * (share / expected).ln() } else { 0.0 };
    tally.all * (term(tally.share(), expected) + term(1.0 - tally.share(), 1.0 - expected))
}

/// Cuts minutes with these numbers of requests into periods. The last few requests may be left out.
fn periods(counts: impl ExactSizeIterator<Item = f64>) -> Vec<Range<usize>> {
    let length = counts.len().div_ceil(PERIODS);
    let mut periods = Vec::new();
    let mut start = 0;
    let mut requests = 0.0;
    for (at, count) in counts.enumerate() {
        requests += count;
        if at + 1 - start >= length && requests >= PERIOD_REQUESTS_MIN {
            periods.push(start..at + 1);
            start = at + 1;
            requests = 0.0;
        }
    }
    periods
}

/// The share of bad requests in the best quarter of the periods, and in all others that are not clearly worse.
fn usual_share(tallies: &[Tally]) -> Option<f64> {
    let periods = periods(tallies.iter().map(|tally| tally.all));
    let mut periods = Vec::from_iter(periods.into_iter().map(|period| Tally::sum(&tallies[period])));
    periods.sort_by(|one, two| one.share().total_cmp(&two.share()));
    // The best periods are also the luckiest, so their share is no more certain than that of the next one.
    let is_worse = |at: &usize| {
        let best = Tally::sum(&periods[..*at]);
        let common = Tally::sum(&periods[..=*at]).share();
        let difference = surprise(best, common) + surprise(periods[*at], common);
        periods[*at].share() >= FACTOR * best.expected_share() && difference >= DIFFERS
    };
    let count = (periods.len().div_ceil(4)..periods.len()).find(is_worse).unwrap_or(periods.len());
    let usual = Tally::sum(&periods[..count]);
    // The true share may well be higher by a standard error.
    (count > 0).then(|| usual.expected_share() + usual.bad.sqrt() / usual.all)
}

/// What an earlier judgement found, when it could still see the good past.
#[derive(Debug, Clone, Copy)]
pub(super) struct Known {
    pub(super) episode: Episode,
    /// The share of bad requests before it.
    pub(super) usual: f64,
}

/// The episodes of some requests, and the usual share of bad ones that they were compared with.
#[derive(Debug, Default)]
pub(super) struct Judged {
    pub(super) episodes: Vec<Episode>,
    pub(super) usual: f64,
}

/// The episodes in which unusually many requests were bad, up to the time `end`. A `known` one is the first of them.
fn episodes(symptom: Symptom, tallies: &[Tally], shares: Shares, end: Micros, known: Option<Known>) -> Judged {
    let from = known.map_or(Micros::MIN, |it| minute_of(it.episode.until.unwrap_or(it.episode.since)));
    let tallies = &tallies[tallies.partition_point(|tally| tally.at < from)..];
    let usual = known.map(|it| it.usual).or_else(|| usual_share(tallies));
    let usual = usual.unwrap_or(1.0).max(USUAL_MIN).min(shares.always);
    let bar = (FACTOR * usual).clamp(shares.least, shares.always);
    let mut episodes = Vec::from_iter(known.map(|it| it.episode));
    // The first minute of the current episode, or of the calm after the last one.
    let mut start = 0;
    for now in 0..tallies.len() {
        let earliest = start.max((now + 1).saturating_sub(MINUTES_MAX));
        let latest = (earliest..=now).rev().scan(Tally::default(), |later, first| {
            *later = tallies[first].and(*later);
            Some((first, *later))
        });
        let most_surprising = |one: &(usize, f64), two: &(usize, f64)| one.1.total_cmp(&two.1).then(one.0.cmp(&two.0));
        let Some(episode) = episodes.last_mut().filter(|episode| episode.until.is_none()) else {
            if tallies[now].bad == 0.0 {
                continue;
            }
            let bad = latest.filter(|(_, tally)| tally.bad >= BAD_MIN && tally.share() >= bar && usual < 1.0);
            let bad = bad.filter(|(_, tally)| symptom != Symptom::Slow || tally.excess >= EXCESS_MIN * tally.all);
            let best = bad.map(|(first, tally)| (first, surprise(tally, usual))).max_by(most_surprising);
            if let Some((first, _)) = best.filter(|(_, surprise)| *surprise >= BEGINS) {
                episodes.push(Episode { symptom, since: tallies[first].at, until: None, milder_since: None });
                start = first;
            }
            continue;
        };
        let arrival = ARRIVAL_MIN.saturating_add(Tally::sum(&tallies[start..=now]).longest).min(ARRIVAL_MAX);
        if minute_of(tallies[now].at) + MINUTE + arrival > end {
            break;
        }
        // A few stray errors must not keep a far worse episode open. One or two such minutes may be luck.
        let is_stray = |first: usize, tally: Tally| {
            now - first >= 2
                && surprise(tally, usual) < DIFFERS
                && FAR_BETTER * tally.share() < Tally::sum(&tallies[start..first]).share()
        };
        let good = latest.filter(|(first, tally)| *first > start && (tally.share() < bar || is_stray(*first, *tally)));
        let change = |first: usize, tally| surprise(tally, Tally::sum(&tallies[start..first]).expected_share());
        let best = good.map(|(first, tally)| (first, change(first, tally))).max_by(most_surprising);
        let is_calm = |first: usize| minute_of(tallies[now].at) - minute_of(tallies[first].at) >= CALM;
        if let Some((first, _)) = best.filter(|(first, surprise)| *surprise >= DIFFERS || is_calm(*first)) {
            episode.until = Some(tallies[first].at);
            // That minute may still have the episode's last bad requests, which must not help to begin another.
            start = first + 1;
        }
    }
    // What was bad from the start has no better past to be compared with, and so is no change.
    if shares.always >= 1.0 && known.is_none() {
        episodes.retain(|episode| episode.since > tallies[0].at);
    }
    Judged { episodes, usual }
}

/// What makes a request bad.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Bad {
    Failed,
    /// In ms.
    SlowerThan(f64),
}

impl Bad {
    pub(crate) fn count(self, figures: &Figures) -> f64 {
        match self {
            Bad::Failed => figures.errors,
            Bad::SlowerThan(ms) => figures.slower_than(ms),
        }
    }

    fn excess(self, figures: &Figures) -> f64 {
        let Bad::SlowerThan(limit) = self else { return 0.0 };
        figures.bins.iter().map(|bin| bin.count * (bin.ms / limit - 1.0).max(0.0)).sum()
    }
}

/// The episodes of some operations together. Each has its own measure of a bad request, so that more requests to one
/// that has always been slow are no slowdown.
pub(super) fn judge(
    symptom: Symptom,
    operations: &[(&Minutes, Bad)],
    shares: Shares,
    end: Micros,
    known: Option<Known>,
) -> Judged {
    let bad = operations.iter().flat_map(|(minutes, bad)| minutes.values().map(|figures| bad.count(figures)));
    if known.is_none() && bad.sum::<f64>() < BAD_MIN {
        return Judged::default();
    }
    let mut judged = episodes(symptom, &tallies(operations, Micros::MIN), shares, end, known);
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
        let settled = tallies(operations, from);
        let worse = episodes(lasting.symptom, &settled, shares, end, None).episodes.pop()?;
        (worse.until.is_none() && worse.since >= settled[0].at + CALM).then_some(worse)
    };
    let with_higher_limits = operations.iter().map(|&(minutes, bad)| match (bad, slow_ms(minutes, from)) {
        (Bad::SlowerThan(old), Some(new)) => (minutes, Bad::SlowerThan(old.max(new))),
        _ => (minutes, bad),
    });
    match find(operations) {
        None if lasting.symptom == Symptom::Slow => find(&Vec::from_iter(with_higher_limits)),
        worse => worse,
    }
}

/// A tally for each minute with requests, from a time on.
fn tallies(operations: &[(&Minutes, Bad)], from: Micros) -> Vec<Tally> {
    let mut by_minute: BTreeMap<Micros, Vec<(&Figures, Bad)>> = BTreeMap::new();
    for (minutes, bad) in operations {
        minutes.range(from..).for_each(|(at, figures)| by_minute.entry(*at).or_default().push((figures, *bad)));
    }
    Vec::from_iter(by_minute.values().map(|operations| {
        let all = Figures::sum(operations.iter().map(|(figures, _)| *figures));
        let sum = |part: fn(Bad, &Figures) -> f64| operations.iter().map(|(figures, bad)| part(*bad, figures)).sum();
        Tally::new(&all, sum(Bad::count), sum(Bad::excess))
    }))
}

/// The duration beyond which a request is slow, in ms, by the requests from a time on; `None` if too few have one.
pub(crate) fn slow_ms(requests: &Minutes, from: Micros) -> Option<f64> {
    let minutes = Vec::from_iter(requests.range(from..).map(|(_, figures)| figures));
    let periods = periods(minutes.iter().map(|figures| figures.stored));
    let periods = Vec::from_iter(periods.into_iter().map(|period| Figures::sum(minutes[period].iter().copied())));
    // A slowdown may fill nearly all of the past.
    if is_far_slower(periods.last()?, periods.first()?) {
        return periods[0].p95().map(limit_above);
    }
    let mut all = Vec::from_iter(periods.iter().filter_map(Figures::p95));
    all.sort_by(f64::total_cmp);
    all.get(all.len().checked_sub(1)? / 4).copied().map(limit_above)
}

fn limit_above(usual_p95: f64) -> f64 {
    (FACTOR * usual_p95).max(usual_p95 + SLOWER_MIN)
}

/// True if most requests take twice as long as would once have been slow, which no daily rhythm explains.
pub(crate) fn is_far_slower(now: &Figures, once: &Figures) -> bool {
    let is_slower = |p95: f64| now.slower_than(FACTOR * limit_above(p95)) > now.count / 2.0;
    now.stored.min(once.stored) >= PERIOD_REQUESTS_MIN && once.p95().is_some_and(is_slower)
}

pub(super) fn more_errors(messages: &Minutes, observed: &Range<Micros>, known: Option<Known>) -> Judged {
    let tally = |at: Micros| {
        let (count, bad) = messages.get(&at).map_or((0.0, 0.0), |figures| (figures.count, figures.errors));
        Tally { at, all: count + IMAGINED_MESSAGES, bad, ..Tally::default() }
    };
    let minutes = (minute_of(observed.start)..observed.end).step_by(MINUTE as usize);
    episodes(Symptom::MoreErrors, &Vec::from_iter(minutes.map(tally)), OF_MESSAGES, observed.end, known)
}
