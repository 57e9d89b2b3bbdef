//! When a service or a dependency was failing, slow or silent, from its figures by minute. `docs/services.md` states
//! these rules.
//!
//! Failing, slow and logging errors are all judged alike: the share of bad requests in the last minutes against the
//! usual share, which comes from the best parts of the past so that an incident does not become its own baseline.
use crate::view::traces::figures::{Figures, MINUTE, Minutes, minute_of};
use metlog_reports::range::Micros;
use std::ops::Range;

/// The past is cut into at most so many periods, each of at least so many requests.
const PERIODS: usize = 12;
const PERIOD_REQUESTS_MIN: f64 = 20.0;
/// A share or a duration is unusual once it has grown by this factor.
const FACTOR: f64 = 2.0;
/// A request is slow only if it also takes this much longer than the usual p95, in ms.
const SLOWER_MIN: f64 = 20.0;
/// Fewer bad requests are no incident.
const BAD_MIN: f64 = 3.0;
/// No share is taken to be usually lower than this, however long it has been 0.
const USUAL_MIN: f64 = 0.001;
/// The [`surprise`] that begins an episode: chance explains it less than once in a million times.
const BEGINS: f64 = 14.0;
/// The one that ends an episode, or keeps a period out of the baseline: less than once in a thousand times.
const DIFFERS: f64 = 7.0;
/// How many minutes with requests are looked at together, at most.
const MINUTES_MAX: usize = 15;
/// An episode has also ended once the good requests after it span this long.
const CALM: Micros = 3 * MINUTE;
/// A request has the time of its start, but arrives after its end, so the newest minutes have only the quick ones. A
/// minute can end an episode once its longest request has had time to arrive, which is waited for within these limits.
const ARRIVAL_MIN: Micros = MINUTE / 6;
const ARRIVAL_MAX: Micros = 2 * MINUTE;
/// An episode is forgotten if no request has come for this long, since nothing says whether it lasts.
const FORGOTTEN: Micros = 30 * MINUTE;
/// Error messages are counted against this many more messages a minute, since some logs have only errors.
const IMAGINED_MESSAGES: f64 = 100.0;

/// The shortest silence that is noticed.
const SILENCE_MIN: Micros = MINUTE;
/// Something must have sent in this many minutes to be missed.
const BUSY_MINUTES_MIN: usize = 5;
/// A silence is this many times the longest pause, of a job on a schedule and of anything else.
const SCHEDULED_PAUSES: f64 = 2.5;
const PAUSES: f64 = 4.0;
/// Something that has sent for less than this, or for less than the time before, may be a burst or a batch. That time
/// then counts as a pause.
const BURST_MAX: Micros = 30 * MINUTE;
/// Earlier pauses were outages only if they are at most so many, and together took less than this fraction of the time.
/// Others may separate bursts.
const OUTAGES_MAX: usize = 3;
const OUTAGE_FRACTION: Micros = 6;

/// What is wrong, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Symptom {
    Failing,
    Silent,
    Slow,
    MoreErrors,
}

/// A time in which something had a symptom.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Episode {
    pub(super) symptom: Symptom,
    pub(super) since: Micros,
    /// `None` while it lasts.
    pub(super) until: Option<Micros>,
}

/// The shares of bad requests that make an episode: never less than the first, and always from the second on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shares {
    least: f64,
    always: f64,
}

pub(super) const OF_REQUESTS: Shares = Shares { least: 0.01, always: 0.05 };
/// A client's span is an error even if the answer is only 404, so a high share may be usual.
const OF_CALLS: Shares = Shares { least: 0.01, always: 0.5 };
const OF_SLOW: Shares = Shares { least: 0.05, always: 1.0 };
const OF_MESSAGES: Shares = Shares { least: 0.01, always: 1.0 };

/// The stored requests of some minutes, and how many of them were bad.
#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    /// The time of the first.
    at: Micros,
    all: f64,
    bad: f64,
    /// The duration of the longest.
    longest: Micros,
}

impl Tally {
    /// `bad` is scaled by sampling probability. The share stays so, but only stored rows count as evidence.
    fn of(figures: &Figures, bad: f64) -> Tally {
        let longest = figures.bins.iter().map(|bin| (bin.ms * 1e3) as Micros).max().unwrap_or_default();
        Tally { at: figures.first, all: figures.stored, bad: bad * figures.stored / figures.count, longest }
    }

    fn sum(tallies: &[Tally]) -> Tally {
        let add = |sum: Tally, one: Tally| Tally {
            at: sum.at,
            all: sum.all + one.all,
            bad: sum.bad + one.bad,
            longest: sum.longest.max(one.longest),
        };
        tallies.iter().copied().reduce(add).unwrap_or_default()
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
    let share_of_best = |count: usize| Tally::sum(&periods[..count]).expected_share();
    let is_worse = |at: &usize| {
        let usual = share_of_best(*at);
        periods[*at].share() >= FACTOR * usual && surprise(periods[*at], usual) >= DIFFERS
    };
    let usual = (periods.len().div_ceil(4)..periods.len()).find(is_worse).unwrap_or(periods.len());
    (usual > 0).then(|| share_of_best(usual))
}

/// The episodes in which unusually many requests were bad, up to the time `end`.
fn episodes(symptom: Symptom, tallies: &[Tally], shares: Shares, end: Micros) -> Vec<Episode> {
    let usual = usual_share(tallies).unwrap_or(1.0).max(USUAL_MIN).min(shares.always);
    let bar = (FACTOR * usual).clamp(shares.least, shares.always);
    let mut episodes: Vec<Episode> = Vec::new();
    // The first minute of the current episode, or of the calm after the last one.
    let mut start = 0;
    for now in 0..tallies.len() {
        let candidates = start.max((now + 1).saturating_sub(MINUTES_MAX))..=now;
        let latest = candidates.map(|first| (first, Tally::sum(&tallies[first..=now])));
        let most_surprising = |one: &(usize, f64), two: &(usize, f64)| one.1.total_cmp(&two.1);
        let Some(episode) = episodes.last_mut().filter(|episode| episode.until.is_none()) else {
            let bad = latest.filter(|(_, tally)| tally.bad >= BAD_MIN && tally.share() >= bar && usual < 1.0);
            let best = bad.map(|(first, tally)| (first, surprise(tally, usual))).max_by(most_surprising);
            if let Some((first, _)) = best.filter(|(_, surprise)| *surprise >= BEGINS) {
                episodes.push(Episode { symptom, since: tallies[first].at, until: None });
                start = first;
            }
            continue;
        };
        let arrival = ARRIVAL_MIN.saturating_add(Tally::sum(&tallies[start..=now]).longest).min(ARRIVAL_MAX);
        if minute_of(tallies[now].at) + MINUTE + arrival > end {
            break;
        }
        let good = latest.filter(|(first, tally)| *first > start && tally.share() < bar);
        let change = |first: usize, tally| surprise(tally, Tally::sum(&tallies[start..first]).expected_share());
        let best = good.map(|(first, tally)| (first, change(first, tally))).max_by(most_surprising);
        let is_calm = |first: usize| minute_of(tallies[now].at) - minute_of(tallies[first].at) >= CALM;
        if let Some((first, _)) = best.filter(|(first, surprise)| *surprise >= DIFFERS || is_calm(*first)) {
            episode.until = Some(tallies[first].at);
            start = first;
        }
    }
    if tallies.last().is_some_and(|last| end - last.at > FORGOTTEN) {
        episodes.retain(|episode| episode.until.is_some());
    }
    episodes
}

/// The [`episodes`] that begin after the first minute. What was bad from the start has no better past to be compared
/// with, and so is no change.
fn changes(symptom: Symptom, tallies: &[Tally], shares: Shares, end: Micros) -> Vec<Episode> {
    let mut episodes = episodes(symptom, tallies, shares, end);
    episodes.retain(|episode| episode.since > tallies[0].at);
    episodes
}

pub(super) fn failing(requests: &Minutes, shares: Shares, end: Micros) -> Vec<Episode> {
    let tallies = Vec::from_iter(requests.values().map(|figures| Tally::of(figures, figures.errors)));
    episodes(Symptom::Failing, &tallies, shares, end)
}

/// The duration beyond which a request is slow, in ms; `None` if too few have one.
pub(super) fn slow_ms(requests: &Minutes) -> Option<f64> {
    let minutes = Vec::from_iter(requests.values());
    let periods = periods(minutes.iter().map(|figures| figures.stored));
    let p95 = |period: Range<usize>| Figures::sum(minutes[period].iter().copied()).p95();
    let mut all = Vec::from_iter(periods.into_iter().filter_map(p95));
    all.sort_by(f64::total_cmp);
    let usual = all.get(all.len().checked_sub(1)? / 4)?;
    Some((FACTOR * usual).max(usual + SLOWER_MIN))
}

pub(super) fn slow(requests: &Minutes, end: Micros) -> Vec<Episode> {
    let Some(ms) = slow_ms(requests) else { return Vec::new() };
    let tallies = Vec::from_iter(requests.values().map(|figures| Tally::of(figures, figures.slower_than(ms))));
    changes(Symptom::Slow, &tallies, OF_SLOW, end)
}

/// True if too few requests of some minutes failed or were slow to make an episode.
pub(super) fn is_calm(requests: &Minutes, minutes: Range<Micros>) -> bool {
    let figures = Figures::sum(requests.range(minutes).map(|(_, figures)| figures));
    let slow = slow_ms(requests).map_or(0.0, |ms| figures.slower_than(ms));
    figures.errors < BAD_MIN && slow < BAD_MIN
}

/// When calls failed or were slow. Unlike requests, they may be given up, as by a rollback, and that ends an episode.
pub(super) fn of_calls(calls: &Minutes, end: Micros) -> Vec<Episode> {
    let Some(last) = calls.values().next_back().map(|figures| figures.last) else { return Vec::new() };
    let remembered = end.min(minute_of(last) + FORGOTTEN);
    let mut episodes = [failing(calls, OF_CALLS, remembered), slow(calls, remembered)].concat();
    let longest_pause = |since: Micros| {
        let minutes = calls.range(minute_of(since)..).map(|(_, figures)| figures);
        minutes.clone().zip(minutes.skip(1)).map(|(one, next)| next.first - one.last).max()
    };
    for episode in episodes.iter_mut().filter(|episode| episode.until.is_none()) {
        let pause = longest_pause(episode.since).or_else(|| longest_pause(0)).unwrap_or_default();
        episode.until = (end - last > CALM.max((PAUSES * pause as f64) as Micros)).then_some(last + 1);
    }
    episodes.retain(|episode| episode.until.is_some() || remembered == end);
    episodes
}

pub(super) fn more_errors(messages: &Minutes, observed: &Range<Micros>) -> Vec<Episode> {
    let tally = |at: Micros| {
        let (count, bad) = messages.get(&at).map_or((0.0, 0.0), |figures| (figures.count, figures.errors));
        Tally { at, all: count + IMAGINED_MESSAGES, bad, longest: 0 }
    };
    let minutes = (minute_of(observed.start)..observed.end).step_by(MINUTE as usize);
    changes(Symptom::MoreErrors, &Vec::from_iter(minutes.map(tally)), OF_MESSAGES, observed.end)
}

/// The length from which a pause is a silence, given the usual ones, the longest first; `None` if they are too few.
fn silence(pauses: &[Range<Micros>], rows: f64) -> Option<Micros> {
    let lengths = pauses.iter().map(|pause| (pause.end - pause.start) as f64);
    let longest = lengths.clone().next()?;
    // A job on a schedule pauses equally long between its runs, and briefly within them.
    let long = Vec::from_iter(lengths.filter(|length| *length > longest / 5.0));
    let is_scheduled = long.len() + 1 >= BUSY_MINUTES_MIN && long.iter().all(|length| *length >= 0.8 * longest);
    let factor = if is_scheduled { SCHEDULED_PAUSES } else { PAUSES };
    (is_scheduled || rows >= PERIOD_REQUESTS_MIN).then_some(SILENCE_MIN.max((factor * longest) as Micros))
}

/// `observed` begins with the first row of any service.
pub(super) fn silent(minutes: &Minutes, observed: &Range<Micros>) -> Vec<Episode> {
    let busy = Vec::from_iter(minutes.values());
    if busy.len() < BUSY_MINUTES_MIN {
        return Vec::new();
    }
    let all = Figures::sum(busy.iter().copied());
    let mut pauses = Vec::from_iter(busy.windows(2).map(|two| two[0].last..two[1].first));
    if all.last - all.first < BURST_MAX.max(all.first - observed.start) {
        pauses.push(observed.start..all.first);
    }
    pauses.sort_by_key(|pause| pause.start - pause.end);
    // A span has the time of its start, but arrives after its end.
    let running = (all.p95().unwrap_or_default() * 1e3) as Micros;
    let is_silence = |pause: &Range<Micros>, usual: &[Range<Micros>]| {
        silence(usual, all.stored).is_some_and(|silence| pause.end - pause.start > silence.saturating_add(running))
    };
    // Outages must not count as usual pauses. They stand out from all others, of something that mostly sends.
    let are_outages = |count: &usize| {
        let (longest, usual) = pauses.split_at(*count);
        let total: Micros = longest.iter().map(|pause| pause.end - pause.start).sum();
        let is_outage = |pause: &Range<Micros>| pause.start >= all.first && is_silence(pause, usual);
        OUTAGE_FRACTION * total < all.last - all.first && longest.iter().all(is_outage)
    };
    let possible = if busy.len() >= 2 * BUSY_MINUTES_MIN { OUTAGES_MAX } else { 0 };
    let (outages, usual) = pauses.split_at((1..=possible).rfind(are_outages).unwrap_or_default());
    let is_silent = is_silence(&(all.last..observed.end), usual);
    let episode = |since, until| Episode { symptom: Symptom::Silent, since, until };
    let earlier = outages.iter().map(|outage| episode(outage.start, Some(outage.end)));
    earlier.chain(is_silent.then(|| episode(all.last, None))).collect()
}
