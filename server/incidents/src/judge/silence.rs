//! When something that used to send has stopped, or nearly so, judged by its own earlier pauses and rates.
use super::figures::{Figures, Micros, Minutes};
use super::rules::{CALM, Episode, PERIOD_REQUESTS_MIN, Symptom};
use metlog_model::time::{MINUTE, minute_of};
use std::ops::Range;

/// The shortest silence that is noticed.
const SILENCE_MIN: Micros = MINUTE;
/// Something must have sent in this many minutes to be missed.
const BUSY_MINUTES_MIN: usize = 5;
/// A silence is this many times the longest pause, of a job on a schedule and of anything else.
const SCHEDULED_PAUSES: f64 = 2.5;
const PAUSES: f64 = 4.0;
/// Without a schedule, it also lacks this many rows at the recent rate, since pauses grow as traffic ebbs.
const MISSED_MIN: f64 = 20.0;
/// Something that has sent for less than this, or for less than the time before, may be a burst or a batch. That time
/// then counts as a pause.
const BURST_MAX: Micros = 30 * MINUTE;
/// Earlier pauses were outages only if they are at most so many, and together took less than this fraction of the time.
/// Others may separate bursts.
const OUTAGES_MAX: usize = 3;
const OUTAGE_FRACTION: Micros = 6;
/// Requests can slump only after they have come steadily for this long.
const STEADY_MIN: Micros = 20 * MINUTE;
/// A slump begins below the first share of the quietest earlier minute, and ends above the second.
const SLUMP_SHARE: f64 = 0.1;
const RECOVERY_SHARE: f64 = 0.5;

/// The length from which a pause is a silence, given the usual ones, the longest first; `None` if they are too few.
/// `gap` is the mean time between the last rows.
fn silence(pauses: &[Range<Micros>], rows: f64, gap: f64) -> Option<Micros> {
    let lengths = pauses.iter().map(|pause| (pause.end - pause.start) as f64);
    let longest = lengths.clone().next()?;
    // A job on a schedule pauses equally long between its runs, and briefly within them.
    let long = Vec::from_iter(lengths.filter(|length| *length > longest / 5.0));
    let is_scheduled = long.len() + 1 >= BUSY_MINUTES_MIN && long.iter().all(|length| *length >= 0.8 * longest);
    let length = if is_scheduled { SCHEDULED_PAUSES * longest } else { (PAUSES * longest).max(MISSED_MIN * gap) };
    (is_scheduled || rows >= PERIOD_REQUESTS_MIN).then_some(SILENCE_MIN.max(length as Micros))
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
        let last = Figures::sum(minutes.range(..=pause.start).rev().take(2 * BUSY_MINUTES_MIN).map(|(_, it)| it));
        silence(usual, all.stored, (last.last - last.first) as f64 / last.stored.max(1.0))
            .is_some_and(|silence| pause.end - pause.start > silence.saturating_add(running))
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
    let episode = |since, until| Episode { symptom: Symptom::Silent, since, until, milder_since: None };
    let earlier = outages.iter().map(|outage| episode(outage.start, Some(outage.end)));
    earlier.chain(is_silent.then(|| episode(all.last, None))).collect()
}

/// A time in which only a trickle of the usual requests came.
pub(super) struct Slump {
    pub(super) episode: Episode,
    /// A minute with more requests ends it.
    pub(super) trickle_max: f64,
}

/// The sudden falls of steady traffic. The quietest minute so far is the measure, so neither the end of a burst nor the
/// evening's decline is one.
pub(super) fn slumps(minutes: &Minutes, observed: &Range<Micros>) -> Vec<Slump> {
    let Some(&first) = minutes.keys().next() else { return Vec::new() };
    let steady_from = first + STEADY_MIN.max(first - observed.start);
    let mut slumps = Vec::new();
    let mut quietest = f64::INFINITY;
    // The first minute, and those in which a slump begins or ends, have only a part of the usual requests.
    let mut at = first + MINUTE;
    while let Some(figures) = minutes.get(&at).filter(|_| at + MINUTE + CALM <= observed.end) {
        let next = at + MINUTE;
        let is_trickle = minutes.range(next..next + CALM).all(|(_, it)| it.count < SLUMP_SHARE * quietest);
        if at >= steady_from && is_trickle {
            let trickle_max = RECOVERY_SHARE * quietest;
            let until = minutes.range(next..).find(|(_, it)| it.count > trickle_max).map(|(_, it)| it.first);
            // A plain silence has at most one such minute, in which it ends.
            if minutes.range(next..).take_while(|(_, it)| it.count <= trickle_max).count() > 1 {
                let episode = Episode { symptom: Symptom::Silent, since: figures.last, until, milder_since: None };
                slumps.push(Slump { episode, trickle_max });
            }
            let Some(until) = until else { break };
            at = minute_of(until).max(next) + MINUTE;
        } else if figures.stored >= PERIOD_REQUESTS_MIN {
            quietest = quietest.min(figures.count);
            at = next;
        } else {
            break;
        }
    }
    slumps
}

/// When the requests of an episode stopped coming, if they have by the time `end`.
pub(super) fn given_up(minutes: &Minutes, since: Micros, end: Micros) -> Option<Micros> {
    let last = minutes.values().next_back()?.last;
    let longest_pause = |since: Micros| {
        let minutes = minutes.range(minute_of(since)..).map(|(_, figures)| figures);
        minutes.clone().zip(minutes.skip(1)).map(|(one, next)| next.first - one.last).max()
    };
    let pause = longest_pause(since).or_else(|| longest_pause(0)).unwrap_or_default();
    (end - last > CALM.max((PAUSES * pause as f64) as Micros)).then_some(last + 1)
}
