//! Computes the baseline: how long an operation's requests usually take, and what share of them is usually bad. An
//! operation is the requests of one name, such as `GET /cart`.
//!
//! The baseline of the recent minutes comes from the first of these sources that has enough requests:
//!
//! 1. The same time of day on a few earlier [`days`], after removing each day's faults. A fault that filled all the
//!    hours that are read of a day goes unnoticed, so the worst day is not trusted. The second worst is called the
//!    *typical* day.
//! 2. The recent minutes themselves. They are cut into at most twelve consecutive *[`periods`]*, each with enough
//!    requests for a 95th percentile (p95). The median period counts, so that a brief fault has no effect.
//!
//! # Example
//!
//! | p95 of successful requests 1, 3 and 7 days ago | usual p95 | a request is slow above |
//! |---|---|---|
//! | 400 ms, 30 ms, 40 ms | 40 ms | 80 ms |
//! | 400 ms, 30 ms, no data | 30 ms | 60 ms |
//! | 5 ms, 5 ms, 5 ms | 5 ms | 25 ms |
use super::days::{self, Daily, is_weekend_somewhere, typical};
use super::figures::{Figures, Micros, Minutes};
use super::rules::MINUTES_MAX;
use super::system::System;
use super::tally::{Bad, DIFFERS, FACTOR, SAMPLES_MIN, Tally, median, periods, surprise};

/// A slow request must exceed the usual p95 by at least this many ms. Nobody notices a smaller delay.
const SLOWER_MS_MIN: f64 = 20.0;

/// How long successful requests take, in ms.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Durations {
    pub(super) median: f64,
    p95: f64,
}

impl Durations {
    /// Returns `None` if too few successful requests were stored to have a p95.
    fn from_figures(figures: &Figures) -> Option<Durations> {
        let has_enough = figures.stored - figures.stored_errors >= SAMPLES_MIN;
        let [median, p95] = figures.quantiles_of_successes([0.5, 0.95]).filter(|_| has_enough)?;
        Some(Durations { median, p95 })
    }

    /// Returns the usual durations according to the minutes since `from`: those of the period with the median p95.
    ///
    /// Only the earlier half of the periods is considered. A slowdown that is still going on fills the last periods,
    /// and would look usual if these decided the median.
    pub(crate) fn from_recent(minutes: &Minutes, from: Micros) -> Option<Durations> {
        let minutes = Vec::from_iter(minutes.range(from..).map(|(_, figures)| figures));
        let mut periods = periods(minutes.iter().map(|figures| figures.stored - figures.stored_errors));
        periods.truncate(periods.len().div_ceil(2));
        let sums = periods.into_iter().map(|period| Figures::sum(minutes[period].iter().copied()));
        median(sums.filter_map(|figures| Durations::from_figures(&figures)).collect(), |it| it.p95)
    }

    /// Returns the duration beyond which a request is slow: twice the p95, and at least [`SLOWER_MS_MIN`] more than it.
    pub(crate) fn limit(self) -> f64 {
        (FACTOR * self.p95).max(self.p95 + SLOWER_MS_MIN)
    }
}

/// What one operation is compared with.
#[derive(Debug, Default)]
pub(super) struct Baseline {
    /// The operation's requests on each earlier day at this time of day, or `None` for a day with too few.
    pub(super) days: Daily<Option<Figures>>,
    /// The usual durations, or `None` if too few requests have a duration.
    pub(super) durations: Option<Durations>,
    /// Without earlier days, `durations` may come from a few minutes of one of the hours before the recent minutes.
    /// These are the requests of those few minutes, which then also give the usual share of slow requests.
    pub(super) earlier_hour: Option<Figures>,
}

impl Baseline {
    /// Computes one operation's baseline for the time that `system` covers.
    ///
    /// `earlier` has the operation's requests from before the `recent` minutes, summed in buckets of ten minutes. It
    /// has some hours of each earlier day, and single buckets from 1, 3, 6 and 12 hours before the recent minutes.
    pub(super) fn new(system: &System, recent: &Minutes, earlier: &Minutes) -> Baseline {
        let mut buckets = days::buckets(system, earlier);
        days::remove_faults(&mut buckets, |day| tallies(day, Bad::Failed));
        days::remove_faults(&mut buckets, |day| slowness_on(day).map(|slow| tallies(day, slow)).unwrap_or_default());
        let days = days::sums(system, &buckets).map(|day| day.filter(|day| day.stored >= SAMPLES_MIN));
        let daily = days.each_ref().map(|day| Durations::from_figures(day.as_ref()?));
        if let Some(usual) = typical(daily, is_weekend_somewhere(system.observed.end), |it| it.p95) {
            return Baseline { days, durations: Some(usual), earlier_hour: None };
        }
        let Some(usual) = Durations::from_recent(recent, Micros::MIN) else {
            return Baseline { days, ..Baseline::default() };
        };
        // `usual` is itself too slow if a slowdown fills all recent minutes, or has grown gently over hours. The single
        // buckets from earlier hours can reveal that. They are compared with `reached`, which is how slow requests have
        // become by now.
        let latest = Durations::from_figures(&Figures::sum(recent.values().rev().take(MINUTES_MAX)));
        // A gentle slowdown is greatest in the latest minutes, so these are taken if they are slower than `usual`. But
        // if they exceed the limit of `usual`, the slowdown is sudden, and `usual` is enough to find it.
        let reached = latest.filter(|it| (usual.median..usual.limit()).contains(&it.median)).unwrap_or(usual);
        // Try the buckets after yesterday's hours, starting with the latest. A lighter load at another time of day also
        // makes requests somewhat quicker. So a bucket replaces `usual` only if the median has since grown fourfold,
        // and beyond that bucket's p95.
        for (_, hour) in earlier.range(days::times(system)[0].end..).rev() {
            let durations = Durations::from_figures(hour);
            if durations.is_some_and(|once| reached.median > once.p95.max(FACTOR * FACTOR * once.median)) {
                return Baseline { days, durations, earlier_hour: Some(hour.clone()) };
            }
        }
        Baseline { days, durations: Some(usual), earlier_hour: None }
    }
}

/// Counts the requests and the bad requests in each bucket of an earlier day.
fn tallies(day: &[&Figures], criterion: Bad) -> Vec<Tally> {
    day.iter().map(|bucket| Tally::new(&[(bucket, criterion)])).collect()
}

/// Returns the limit for slow requests within one earlier day, with which that day's slowdowns are found and removed.
/// The limit comes from the period with the median mean duration, since most of the day is assumed to be healthy.
fn slowness_on(day: &[&Figures]) -> Option<Bad> {
    let means = periods(day.iter().map(|it| it.stored - it.stored_errors)).into_iter().map(|period| {
        let buckets = &day[period];
        let ms: f64 = buckets.iter().flat_map(|it| &it.bins).map(|bin| bin.ms * bin.count).sum();
        (buckets, ms / buckets.iter().map(|it| it.count).sum::<f64>())
    });
    let (buckets, _) = median(means.collect(), |(_, mean)| *mean)?;
    Some(Bad::SlowerThan(Durations::from_figures(&Figures::sum(buckets.iter().copied()))?.limit()))
}

/// Returns the requests of the earlier days that give the usual share of bad requests at the time `now`.
///
/// The [typical] day alone may have too few requests for an exact share, so the days with a similar share are added to
/// it. A clearly worse day is left out because it would hide a fault today. A clearly better day is left out because it
/// would make the typical share look like a fault.
pub(super) fn of_days(days: Daily<Option<Tally>>, now: Micros) -> Option<Tally> {
    let measure = typical(days, is_weekend_somewhere(now), |day| day.share())?;
    let is_better =
        |day: &Tally| FACTOR * day.share() < measure.share() && surprise(*day, measure.expected_share()) >= DIFFERS;
    Some(pooled(measure, days.into_iter().flatten().filter(|day| !is_better(day))))
}

/// Returns the requests that give the usual share of bad requests, for a service that has only the recent `minutes`.
///
/// The result is the median of the earlier half of the periods, plus all periods that are not clearly worse. The later
/// half does not decide the median, because a fault that is still going on may fill it.
pub(super) fn of_recent(minutes: &[Tally]) -> Option<Tally> {
    let periods = periods(minutes.iter().map(|tally| tally.all));
    let periods = Vec::from_iter(periods.into_iter().map(|period| Tally::sum(&minutes[period])));
    let measure = median(periods[..periods.len().div_ceil(2)].to_vec(), |period| period.share())?;
    Some(pooled(measure, periods))
}

/// Adds to `measure`, the typical day or the median period, each of the other days or periods that is not clearly
/// worse. A clearly worse one has twice the share of bad requests, and chance cannot explain the difference.
///
/// `all` includes `measure` itself. It is recognised by the time of its first request, and is not added twice.
fn pooled(measure: Tally, all: impl IntoIterator<Item = Tally>) -> Tally {
    let mut pool = measure;
    for other in all.into_iter().filter(|other| other.first != measure.first) {
        // If both had the same true share, that share would be `common`. They differ if their counts are then unlikely.
        let common = pool.and(other).share();
        let differs = surprise(pool, common) + surprise(other, common) >= DIFFERS;
        if !differs || other.share() < FACTOR * pool.expected_share() {
            pool = pool.and(other);
        }
    }
    pool
}
