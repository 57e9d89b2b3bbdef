//! Chooses the earlier days that say what is usual, and tells their faults from their habits.
//!
//! An [`Oddity`] is a time in which requests failed, were slow or were missing, unlike in the hours around that time.
//! An oddity that recurs is a *habit*, such as a nightly backup, and is expected today too. Any other oddity was a
//! fault, and is removed from its day so that a fault today does not look usual.
//!
//! Only a few hours of each earlier day are read, around the present time of day. Their requests are summed in buckets
//! of ten minutes.
//!
//! | no requests came | verdict |
//! |---|---|
//! | a week ago from 12:00 to 14:00 | a fault |
//! | yesterday at 12:00 and three days ago at 14:00, for 15 minutes each | two faults |
//! | one and two weeks ago from 12:00 to 12:30 | a habit at that time |
//! | several times on each day | a habit at any time |
use super::figures::{Figures, Micros, Minutes};
use super::rules::{BEGINS, COMMON};
use super::search::SETTLED;
use super::system::System;
use super::tally::{BAD_MIN, FACTOR, Tally, median, periods, surprise};
use metlog_model::time::{DAY, HOUR};
use std::ops::Range;

/// How many days ago the earlier days are. One of the first two is always a working day, and the last two are the same
/// day of the week as today. This allows for weekends without knowing the time zone.
pub(crate) const DAYS: [i64; 4] = [1, 3, 7, 14];
/// A daily event may happen up to this much earlier or later on other days, for example after a change to summer time.
pub(super) const SLACK: Micros = HOUR;

/// One value for each of the [`DAYS`].
pub(super) type Daily<T> = [T; DAYS.len()];

/// Returns the same time range on each of the [`DAYS`], widened by [`SLACK`] at both ends.
pub(super) fn on_earlier_days(time: &Range<Micros>) -> Daily<Range<Micros>> {
    DAYS.map(|days| time.start - SLACK - days * DAY..time.end + SLACK - days * DAY)
}

/// Returns the whole hours that are read of each earlier day. They include one extra hour at the end, which only shows
/// whether traffic came back after a pause. If it did, the pause may be an outage, and not the day's end.
pub(crate) fn times(system: &System) -> Daily<Range<Micros>> {
    on_earlier_days(&(system.read_from..(system.observed.end - 1).div_euclid(HOUR) * HOUR + 2 * HOUR))
}

/// Returns true if it is Saturday or Sunday 12 hours east or west of UTC. Day 0, the first day of 1970, was a Thursday,
/// so the days 2 and 3 of each week are the weekend.
pub(super) fn is_weekend_somewhere(at: Micros) -> bool {
    [at - DAY / 2, at + DAY / 2].into_iter().any(|local| matches!(local.div_euclid(DAY).rem_euclid(7), 2 | 3))
}

/// Returns the value of the typical day: the second worst by `badness`, or the only one. The worst day is not trusted,
/// since a fault may have filled all of its hours.
///
/// If today `may_be_day_off`, only the same weekday is comparable. So while there is no day from two weeks ago, the day
/// from a week ago counts twice, and is chosen even if it is the worst.
pub(super) fn typical<T: Copy>(days: Daily<Option<T>>, may_be_day_off: bool, badness: impl Fn(&T) -> f64) -> Option<T> {
    let [.., week_ago, two_weeks_ago] = days;
    let second_week = week_ago.filter(|_| may_be_day_off && two_weeks_ago.is_none());
    let mut days = Vec::from_iter(days.into_iter().flatten().chain(second_week));
    days.sort_by(|one, two| badness(two).total_cmp(&badness(one)));
    days.get(1).or(days.first()).copied()
}

/// A time in which requests were far worse, or far fewer, than in the hours around that time.
#[derive(Debug, Clone)]
pub(super) struct Oddity {
    pub(super) days_ago: i64,
    /// When the oddity happened, plus `days_ago` days, so that the times of different days can be compared.
    pub(super) time: Range<Micros>,
    /// The share of the requests that were bad or missing.
    pub(super) share: f64,
    /// True if the trouble never lasted for a quarter of an hour ([`SETTLED`]), so that it may be part of a crash loop.
    pub(super) is_brief: bool,
}

impl Oddity {
    pub(super) fn length(&self) -> Micros {
        self.time.end - self.time.start
    }

    /// Returns the oddities in `all` that are at least a quarter as large as this one, by share times length. Smaller
    /// ones are no recurrence: brief daily restarts must not make a long outage look usual.
    fn alike<'o>(&self, all: &'o [Oddity]) -> impl Iterator<Item = &'o Oddity> {
        let size = |it: &Oddity| it.share * it.length() as f64;
        all.iter().filter(move |other| FACTOR * FACTOR * size(other) >= size(self))
    }

    /// Returns true if another day has such an oddity at the same time, or two other days have one within [`SLACK`].
    pub(super) fn is_daily(&self, all: &[Oddity]) -> bool {
        let mut near = Vec::from_iter(self.alike(all).filter(|other| other.days_ago != self.days_ago));
        near.retain(|other| (other.time.start - self.time.start).abs() <= SLACK);
        let overlap = |other: &Oddity| self.time.end.min(other.time.end) - self.time.start.max(other.time.start);
        near.iter().any(|it| 2 * overlap(it) >= self.length().max(it.length()) || it.days_ago != near[0].days_ago)
    }

    /// Returns true if oddities of this size are a habit at any time of day: `all` has more of them than there are
    /// `days` with rows, or more than three. Brief ones within [`SLACK`] count as one, since they may be a single crash
    /// loop. `all` must be ordered by day and time.
    pub(super) fn is_frequent(&self, all: &[Oddity], days: usize) -> bool {
        let mut separate = Vec::from_iter(self.alike(all));
        separate.dedup_by(|next, first| {
            next.is_brief && next.days_ago == first.days_ago && next.time.start - first.time.start <= SLACK
        });
        separate.len() > days.min(DAYS.len() - 1)
    }
}

/// Returns the buckets of each earlier day.
pub(super) fn buckets<'m>(system: &System, earlier: &'m Minutes) -> Daily<Vec<&'m Figures>> {
    times(system).map(|time| earlier.range(time).map(|(_, bucket)| bucket).collect())
}

/// Removes the buckets of each day's faults. `tally` counts the bad samples in each of a day's buckets.
pub(super) fn remove_faults(days: &mut Daily<Vec<&Figures>>, tally: impl Fn(&[&Figures]) -> Vec<Tally>) {
    let mut oddities = Vec::new();
    // The oddities that chance cannot explain. The others can still confirm a daily habit.
    let mut certain = Vec::new();
    for (day, days_ago) in days.iter().zip(DAYS) {
        let buckets = tally(day);
        let sums = periods(buckets.iter().map(|it| it.all)).into_iter().map(|period| Tally::sum(&buckets[period]));
        let Some(usual) = median(sums.collect(), |sum| sum.share()).map(Tally::expected_share) else { continue };
        let whole = Tally::sum(&buckets);
        // An oddity is a run of consecutive buckets that each have at least twice the day's usual share of bad samples.
        let runs = buckets.split(|bucket| bucket.share() < FACTOR * usual).map(Tally::sum);
        for run in runs.filter(|run| run.bad >= BAD_MIN) {
            let time = run.first + days_ago * DAY..run.last + 1 + days_ago * DAY;
            let oddity = Oddity { days_ago, time, share: run.share(), is_brief: run.last - run.first < SETTLED };
            let rest = Tally { all: whole.all - run.all, bad: whole.bad - run.bad, ..whole }.expected_share();
            certain.extend((run.share() > rest.max(COMMON) && surprise(run, rest) >= BEGINS).then(|| oddity.clone()));
            oddities.push(oddity);
        }
    }
    let count = days.iter().filter(|day| !day.is_empty()).count();
    for fault in certain.iter().filter(|it| !it.is_daily(&oddities) && !it.is_frequent(&certain, count)) {
        for day in days.iter_mut() {
            day.retain(|bucket| !fault.time.contains(&(bucket.first + fault.days_ago * DAY)));
        }
    }
}

/// Sums each day's buckets at the time of day that is judged. A day without rows at that time gives `None`.
pub(super) fn sums(system: &System, days: &Daily<Vec<&Figures>>) -> Daily<Option<Figures>> {
    let times = on_earlier_days(&system.judged());
    std::array::from_fn(|day| {
        let own = days[day].iter().copied().filter(|bucket| times[day].contains(&bucket.first));
        Some(Figures::sum(own)).filter(|sum| sum.stored > 0.0)
    })
}
