//! Computes the baseline: how long an operation's requests usually take, and what share of them is usually bad.
//!
//! A request is bad if it failed or was slow. The baseline comes from the same time of day on a few earlier [`days`].
//! Of these, the second worst counts as *typical*, since the worst may have had a fault. A service without earlier days
//! is compared with its own last hours.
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
const SLOWER_MIN: f64 = 20.0;

/// How long successful requests take, in ms.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Durations {
    pub(super) median: f64,
    p95: f64,
}

impl Durations {
    fn from_figures(figures: &Figures) -> Option<Durations> {
        let has_enough = figures.stored - figures.stored_errors >= SAMPLES_MIN;
        let [median, p95] = figures.quantiles_of_successes([0.5, 0.95]).filter(|_| has_enough)?;
        Some(Durations { median, p95 })
    }

    /// Returns the usual durations according to the minutes since `from`. The minutes are grouped into [`periods`], and
    /// the period with the median p95 counts. Only the earlier half of the periods is considered, so that an open
    /// incident, which lies at the end, does not become its own baseline.
    pub(crate) fn from_recent(minutes: &Minutes, from: Micros) -> Option<Durations> {
        let minutes = Vec::from_iter(minutes.range(from..).map(|(_, figures)| figures));
        let mut periods = periods(minutes.iter().map(|figures| figures.stored - figures.stored_errors));
        periods.truncate(periods.len().div_ceil(2));
        let sums = periods.into_iter().map(|period| Figures::sum(minutes[period].iter().copied()));
        median(sums.filter_map(|figures| Durations::from_figures(&figures)).collect(), |it| it.p95)
    }

    /// The duration beyond which a request is slow.
    pub(crate) fn limit(self) -> f64 {
        (FACTOR * self.p95).max(self.p95 + SLOWER_MIN)
    }
}

/// What one operation is compared with.
#[derive(Debug, Default)]
pub(super) struct Baseline {
    /// The operation's requests on the earlier days, at the time of day that is judged.
    pub(super) days: Daily<Option<Figures>>,
    /// The usual durations, or `None` if too few requests have a duration.
    pub(super) durations: Option<Durations>,
    /// The requests behind `durations`, if the durations were taken from an earlier hour of the last 24 hours.
    pub(super) earlier_hour: Option<Figures>,
}

impl Baseline {
    /// Computes the baseline for a judgement of `system`. `earlier` has the figures from before the `recent` minutes.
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
        // A slowdown may fill all recent hours, or grow too gently to stand out in them, so look at earlier hours too.
        // The load differs at another time of day, so such an hour counts only if its requests were far quicker.
        let latest = Durations::from_figures(&Figures::sum(recent.values().rev().take(MINUTES_MAX)));
        // If requests have lately become slower, but not enough to count as slow, compare the latest durations.
        let reached = latest.filter(|it| (usual.median..usual.limit()).contains(&it.median)).unwrap_or(usual);
        for (_, hour) in earlier.range(days::times(system)[0].end..).rev() {
            let durations = Durations::from_figures(hour);
            if durations.is_some_and(|once| reached.median > once.p95.max(FACTOR * FACTOR * once.median)) {
                return Baseline { days, durations, earlier_hour: Some(hour.clone()) };
            }
        }
        Baseline { days, durations: Some(usual), earlier_hour: None }
    }
}

fn tallies(day: &[&Figures], criterion: Bad) -> Vec<Tally> {
    day.iter().map(|bucket| Tally::new(&[(bucket, criterion)])).collect()
}

/// Returns what makes a request slow, compared with the median period of its own day.
fn slowness_on(day: &[&Figures]) -> Option<Bad> {
    let means = periods(day.iter().map(|it| it.stored - it.stored_errors)).into_iter().map(|period| {
        let buckets = &day[period];
        let ms: f64 = buckets.iter().flat_map(|it| &it.bins).map(|bin| bin.ms * bin.count).sum();
        (buckets, ms / buckets.iter().map(|it| it.count).sum::<f64>())
    });
    let (buckets, _) = median(means.collect(), |(_, mean)| *mean)?;
    Some(Bad::SlowerThan(Durations::from_figures(&Figures::sum(buckets.iter().copied()))?.limit()))
}

/// Returns the usual number of requests and bad requests according to the days before `now`. The result adds up the
/// [typical] day and the other days that are neither clearly worse nor clearly better.
pub(super) fn of_days(days: Daily<Option<Tally>>, now: Micros) -> Option<Tally> {
    let measure = typical(days, is_weekend_somewhere(now), |day| day.share())?;
    let is_better =
        |day: &Tally| FACTOR * day.share() < measure.share() && surprise(*day, measure.expected_share()) >= DIFFERS;
    Some(pooled(measure, days.into_iter().flatten().filter(|day| !is_better(day))))
}

/// Like [`of_days`], for a service that has only the recent `minutes`. The minutes are grouped into [`periods`], and
/// the median of the earlier half of the periods takes the place of the typical day.
pub(super) fn of_recent(minutes: &[Tally]) -> Option<Tally> {
    let periods = periods(minutes.iter().map(|tally| tally.all));
    let periods = Vec::from_iter(periods.into_iter().map(|period| Tally::sum(&minutes[period])));
    let measure = median(periods[..periods.len().div_ceil(2)].to_vec(), |period| period.share())?;
    Some(pooled(measure, periods))
}

/// Adds to `measure` each tally that is not clearly worse. `all` includes `measure` itself, which is recognised by the
/// time of its first sample.
fn pooled(measure: Tally, all: impl IntoIterator<Item = Tally>) -> Tally {
    let mut pool = measure;
    for other in all.into_iter().filter(|other| other.first != measure.first) {
        let common = pool.and(other).share();
        let differs = surprise(pool, common) + surprise(other, common) >= DIFFERS;
        if !differs || other.share() < FACTOR * pool.expected_share() {
            pool = pool.and(other);
        }
    }
    pool
}
