//! Computes the baseline: how long an operation's requests usually take, and what share of them is usually bad.
//!
//! The baseline comes from the same time of day 1, 3 and 7 days ago. The median day counts, so that a fault on one day
//! does not hide today's. A service without earlier days is compared with its own recent hours.
//!
//! # Example
//!
//! | p95 of successful requests 1, 3 and 7 days ago | usual p95 | a request is slow above |
//! |---|---|---|
//! | 400 ms, 30 ms, 40 ms | 40 ms | 80 ms |
//! | 400 ms, 30 ms, no data | 30 ms | 60 ms |
//! | 5 ms, 5 ms, 5 ms | 5 ms | 25 ms |
//!
//! On a weekend, the requests of a week ago count instead if they were slower.
use super::figures::{Figures, Micros, Minutes, during};
use super::tally::{Bad, DIFFERS, FACTOR, SAMPLES_MIN, Tally, surprise};
use metlog_model::time::{DAY, HOUR, minute_of};
use std::ops::Range;

/// How many days ago the earlier days are. One of the first two is always a working day, and the last is the same day
/// of the week. This way, the baseline allows for weekends without knowing the time zone.
pub const DAYS: [i64; 3] = [1, 3, 7];
/// A daily event may happen up to this much earlier or later on other days, for example after a change to summer time.
pub const SLACK: Micros = HOUR;
/// The recent hours are cut into at most this many periods, so that a fault of some minutes spoils only a few periods.
const PERIODS: usize = 12;
/// A slow request must exceed the usual p95 by at least this many ms. Nobody notices a smaller delay.
const SLOWER_MIN: f64 = 20.0;

/// One optional value for each of the [`DAYS`].
pub(super) type Daily<T> = [Option<T>; DAYS.len()];

/// Returns the typical day: the median of three days, or the better of two. A fault on one earlier day then does not
/// hide today's fault.
fn typical<T: Copy>(days: Daily<T>, badness: impl Fn(&T) -> f64) -> Option<T> {
    median(days.into_iter().flatten().collect(), badness)
}

/// Returns true if it is Saturday or Sunday 12 hours east or west of UTC. Day 0, the first day of 1970, was a Thursday,
/// so the days 2 and 3 of each week are the weekend.
pub(super) fn is_weekend_somewhere(at: Micros) -> bool {
    [at - DAY / 2, at + DAY / 2].into_iter().any(|local| matches!(local.div_euclid(DAY).rem_euclid(7), 2 | 3))
}

/// Returns the same time range on each of the [`DAYS`], widened by [`SLACK`] at both ends.
pub fn on_earlier_days(time: &Range<Micros>) -> [Range<Micros>; DAYS.len()] {
    DAYS.map(|days| time.start - SLACK - days * DAY..time.end + SLACK - days * DAY)
}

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
    pub(super) days: Daily<Figures>,
    /// On a weekend, the requests of a week ago, without any brief faults. The other earlier days may all be working
    /// days, so these requests become the baseline if they were slower or failed more often.
    pub(super) weekend: Option<Figures>,
    /// The usual durations, or `None` if too few requests have a duration.
    pub(super) durations: Option<Durations>,
    /// The requests behind `durations`, if the durations were taken from an earlier hour of the last 24 hours.
    pub(super) earlier_hour: Option<Figures>,
}

impl Baseline {
    /// Computes the baseline for judging `time`. `earlier` has the figures from before the `recent` minutes.
    pub(super) fn new(recent: &Minutes, earlier: Option<&Minutes>, time: &Range<Micros>) -> Baseline {
        let Some(earlier) = earlier else {
            return Baseline { durations: Durations::from_recent(recent, Micros::MIN), ..Baseline::default() };
        };
        let times = on_earlier_days(time);
        let days = times.each_ref().map(|time| Some(during(earlier, time)).filter(|day| day.stored >= SAMPLES_MIN));
        let [.., week_ago] = &times;
        let weekend = is_weekend_somewhere(time.end).then(|| without_faults(earlier, week_ago)).flatten();
        let daily = typical(days.each_ref().map(|day| Durations::from_figures(day.as_ref()?)), |it| it.p95);
        if daily.is_some() {
            let candidates = daily.into_iter().chain(weekend.as_ref().and_then(Durations::from_figures));
            let durations = candidates.max_by(|one, two| one.p95.total_cmp(&two.p95));
            return Baseline { days, weekend, durations, earlier_hour: None };
        }
        let durations = Durations::from_recent(recent, Micros::MIN);
        // A slowdown may fill all recent hours, so look at earlier hours too. The load differs at another time of day,
        // so such an hour becomes the baseline only if its requests were far quicker.
        for hour in earlier.range(times[0].end..).map(|(_, figures)| figures).rev() {
            let once = Durations::from_figures(hour);
            if once.zip(durations).is_some_and(|(once, now)| now.median > FACTOR * once.limit()) {
                return Baseline { days, weekend, durations: once, earlier_hour: Some(hour.clone()) };
            }
        }
        Baseline { days, weekend, durations, earlier_hour: None }
    }
}

/// Sums the requests in `time`, without the buckets that failed far more often or were far slower than the median
/// bucket.
fn without_faults(buckets: &Minutes, time: &Range<Micros>) -> Option<Figures> {
    let mut own = Vec::new();
    for (_, bucket) in buckets.range(minute_of(time.start)..time.end) {
        let durations = bucket.quantiles_of_successes([0.5, 0.95]).map(|[median, p95]| Durations { median, p95 });
        own.extend(durations.map(|durations| (bucket, durations, Tally::new(&[(bucket, Bad::Failed)]))));
    }
    let (_, usual_durations, _) = median(own.clone(), |(_, durations, _)| durations.p95)?;
    let (_, _, usual_failures) = median(own.clone(), |(_, _, failures)| failures.share())?;
    own.retain(|(_, durations, failures)| {
        durations.p95 <= usual_durations.limit() && failures.share() <= FACTOR * usual_failures.expected_share()
    });
    Some(Figures::sum(own.into_iter().map(|(bucket, ..)| bucket))).filter(|sum| sum.stored >= SAMPLES_MIN)
}

/// Returns the usual number of requests and bad requests according to the earlier days. The result adds up the
/// [typical] day and the other days that are not clearly worse.
pub(super) fn of_days(days: Daily<Tally>) -> Option<Tally> {
    let measure = typical(days, |day| day.share())?;
    Some(pooled(measure, days.into_iter().flatten()))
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

/// Returns the median by `key`. With an even number of values, returns the lower of the two in the middle.
fn median<T: Copy>(mut values: Vec<T>, key: impl Fn(&T) -> f64) -> Option<T> {
    values.sort_by(|one, two| key(one).total_cmp(&key(two)));
    values.get(values.len().checked_sub(1)? / 2).copied()
}

/// Groups consecutive minutes into periods that have enough samples. `counts` has the number of samples in each minute.
/// The last minutes are left out if they do not fill a period.
fn periods(counts: impl ExactSizeIterator<Item = f64>) -> Vec<Range<usize>> {
    let length = counts.len().div_ceil(PERIODS);
    let mut periods = Vec::new();
    let mut start = 0;
    let mut samples = 0.0;
    for (at, count) in counts.enumerate() {
        samples += count;
        if at + 1 - start >= length && samples >= SAMPLES_MIN {
            periods.push(start..at + 1);
            start = at + 1;
            samples = 0.0;
        }
    }
    periods
}
