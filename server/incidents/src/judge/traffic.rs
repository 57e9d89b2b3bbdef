//! Works out the usual traffic of a sender: how many rows (requests or messages) to expect at some time, and how long
//! the sender may pause.
//!
//! Both are learned from the same hours on a few earlier [`days`], whose rows are counted in buckets of several
//! minutes. A *hole* is a time in which a day lacks far more rows than chance explains. A hole that recurs is a habit.
//! Any other was an outage, and is filled in at the day's mean rate so that it does not make outages look usual.
//!
//! How long a pause may be depends on the pauses that the sender ordinarily makes:
//!
//! | sender | longest ordinary pause | can be silent after |
//! |---|---|---|
//! | a busy service | 1 second | 1 minute |
//! | a service with irregular bursts | 10 minutes | 40 minutes |
//! | a job on a fixed schedule | 10 minutes | 25 minutes |
use super::days::{self, DAYS, Daily, Oddity, SLACK, is_weekend_somewhere, typical};
use super::figures::{Micros, Minutes};
use super::search::SETTLED;
use super::system::System;
use super::tally::{FACTOR, SAMPLES_MIN, median};
use metlog_model::time::{DAY, MINUTE};
use std::collections::BTreeMap;
use std::ops::Range;

/// A pause must be longer than this to be a silence, since even a busy service's rows arrive in batches.
pub(super) const SILENCE_MIN: Micros = MINUTE;
/// The fewest minutes with rows from which a rate or a schedule is inferred.
pub(super) const BUSY_MINUTES_MIN: usize = 5;
/// A scheduled job is silent after this many of its usual pauses. Two runs are then missing, and the second run is not
/// just late.
const SCHEDULED_PAUSES: f64 = 2.5;
/// Any other sender is silent after this multiple of its longest ordinary pause, since clients come in bursts.
pub(super) const PAUSES: f64 = 4.0;
/// Traffic has dropped if at most this share of the usual rows is left.
pub(super) const DROPPED: f64 = 1.0 / 3.0;
/// Less than this share of the expected requests is a trickle. Traffic on a holiday stays above this share.
pub(super) const TRICKLE: f64 = 0.1;

/// The rows of one minute, or of one bucket of an earlier day.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rows {
    pub(super) first: Micros,
    pub(super) last: Micros,
    /// The estimated number of rows before sampling.
    pub(super) count: f64,
    /// The number of rows that were stored.
    pub(super) samples: f64,
}

/// Sums the rows of several operations for each minute or bucket, with the oldest first.
pub(super) fn added_up(operations: &[&Minutes]) -> Vec<Rows> {
    let mut sums: BTreeMap<Micros, Rows> = BTreeMap::new();
    for (at, it) in operations.iter().copied().flatten() {
        let sum = sums.entry(*at).or_insert(Rows { first: it.first, last: it.last, count: 0.0, samples: 0.0 });
        sum.first = sum.first.min(it.first);
        sum.last = sum.last.max(it.last);
        sum.count += it.count;
        sum.samples += it.stored;
    }
    sums.into_values().collect()
}

/// Estimates the number of rows in `time`, assuming that each bucket's rows are evenly spread from its first to its
/// last.
pub(super) fn count_in(rows: &[Rows], time: Range<Micros>) -> f64 {
    let mut count = 0.0;
    for it in &rows[rows.partition_point(|it| it.last < time.start)..] {
        if it.first >= time.end {
            break;
        }
        let overlap = time.end.min(it.last + 1) - time.start.max(it.first);
        count += it.count * overlap.max(0) as f64 / (it.last + 1 - it.first) as f64;
    }
    count
}

/// Returns the pauses between consecutive minutes or buckets.
fn pauses(rows: &[Rows]) -> impl Iterator<Item = Range<Micros>> {
    rows.windows(2).map(|two| two[0].last..two[1].first)
}

/// Returns the rows that `hole` would have had at the mean rate of the rest of the day, or `None` if the rest is too
/// short to count as steady traffic.
fn filling(day: &[Rows], hole: &Range<Micros>) -> Option<Rows> {
    let length = hole.end - hole.start;
    let fraction = length as f64 / (day.last()?.last - day[0].first - length) as f64;
    let mut filling = Rows { first: hole.start, last: hole.end - 1, count: 0.0, samples: 0.0 };
    for rows in day.iter().filter(|rows| !hole.contains(&rows.first)) {
        filling.count += fraction * rows.count;
        filling.samples += fraction * rows.samples;
    }
    (fraction <= FACTOR).then_some(filling)
}

/// Returns the buckets with ordinary traffic, between which holes are looked for.
///
/// A bucket with over half of the median count is ordinary. So is a smaller one that is more than a trickle, unless the
/// day has far busier buckets both before and after it. This keeps the quiet dawn and evening from being holes.
fn busy_buckets(day: &[Rows]) -> Vec<Rows> {
    let usual = median(day.to_vec(), |rows| rows.count).map_or(0.0, |rows| rows.count);
    let busy = day.iter().enumerate().filter(|&(at, rows)| {
        let has_busier = |side: &[Rows]| side.iter().any(|other| other.count >= FACTOR * rows.count);
        let is_dip = || has_busier(&day[..at]) && has_busier(&day[at..]);
        FACTOR * rows.count > usual || (rows.count > TRICKLE * usual && !is_dip())
    });
    busy.map(|(_, rows)| *rows).collect()
}

/// Returns the times between the busy buckets of a day in which more rows are missing than chance explains.
fn holes(day: &[Rows], days_ago: i64) -> Vec<Oddity> {
    let busy = busy_buckets(day);
    let rate = |rows: Rows| rows.count / MINUTE.max(rows.last - rows.first) as f64;
    let holes = busy.windows(2).filter_map(|two| {
        let time = Some(two[0].last + 1..two[1].first).filter(|time| time.end - time.start > SILENCE_MIN)?;
        let by_day = filling(day, &time)?;
        // Expect the lower of the day's mean rate and the rate of the neighbouring buckets. By the mean alone, the low
        // and uneven traffic at dawn would look like holes.
        let by_neighbours = rate(two[0]).max(rate(two[1])) * (time.end - time.start) as f64;
        // The rows that came count double, since traffic may also halve without a fault.
        let shortfall = by_day.count.min(by_neighbours) - FACTOR * count_in(day, time.clone());
        (FACTOR * shortfall * by_day.samples / by_day.count >= SAMPLES_MIN).then_some(time)
    });
    holes.map(|time| Oddity { days_ago, is_brief: longest_pause(day, &time) < SETTLED, time, share: 1.0 }).collect()
}

/// Replaces the rows in `hole` with those that it would have had without an outage.
fn fill(day: &mut Vec<Rows>, hole: &Range<Micros>) {
    if let Some(filling) = filling(day, hole) {
        day.retain(|rows| !hole.contains(&rows.first));
        day.insert(day.partition_point(|rows| rows.first < hole.start), filling);
    }
}

/// How many rows the earlier days had in some time.
pub(super) struct Expected {
    /// The typical day's count at the same time of day.
    pub(super) usual: f64,
    /// The lowest count in any equally long time up to an hour ([`SLACK`]) earlier or later. Daily events shift by that
    /// much, so only fewer rows than this are unusual.
    pub(super) least: f64,
    /// True if there are several days, and at least half differ from the typical day by less than a drop. So a weekend
    /// with half of the traffic still agrees with a working day.
    pub(super) is_agreed: bool,
}

/// The usual traffic of a service, or of some of its operations.
pub(super) struct Habits<'h> {
    system: &'h System,
    /// The rows of each earlier day, moved to today and without the day's outages. `None` for a day without rows.
    pub(super) days: Daily<Option<Vec<Rows>>>,
    /// The longest pause that is ordinary at any time of day.
    pause: Micros,
    /// True if the sender runs at fixed intervals, like a cron job.
    pub(super) is_scheduled: bool,
}

impl<'h> Habits<'h> {
    pub(super) fn new(system: &'h System, recent: &[Rows], earlier: &[Rows]) -> Habits<'h> {
        let mut days: Daily<Option<Vec<Rows>>> = Daily::default();
        let mut found = Vec::new();
        // A hole is daily if other days have one of these `lulls` at the same time. The lulls are all holes, and the
        // empty times at both ends of the hours that were read of each day. Those ends are needed because a hole has
        // rows on both sides: a pause that is a hole on one day may, on another, last beyond the hours that were read.
        let mut lulls = Vec::new();
        for ((day, time), days_ago) in days.iter_mut().zip(days::times(system)).zip(DAYS) {
            let ago = days_ago * DAY;
            let own = earlier.iter().filter(|rows| time.contains(&rows.first));
            let own = Vec::from_iter(own.map(|it| Rows { first: it.first + ago, last: it.last + ago, ..*it }));
            let Some(last) = own.last() else { continue };
            let edges = [time.start + ago..own[0].first, last.last..time.end + ago];
            lulls.extend(edges.map(|time| Oddity { days_ago, time, share: 1.0, is_brief: false }));
            found.extend(holes(&own, days_ago));
            *day = Some(own);
        }
        lulls.extend(found.iter().cloned());
        let todays = holes(recent, 0);
        // Today's holes count towards the habits too, except for brief ones in the last hour. Those may be a crash loop
        // that is going on now, which must not become its own excuse.
        found.extend(todays.iter().filter(|it| !it.is_brief || it.time.start < system.observed.end - SLACK).cloned());
        let count = days.iter().flatten().count();
        let usual_today = found.iter().filter(|it| it.days_ago == 0 && it.is_frequent(&found, count));
        // A frequent hole is a habit at any time of day, and raises `pause`. A daily hole stays in its day, where it
        // excuses a pause at that time only. Any other hole was an outage, and is filled in.
        let mut pause = usual_today.map(|hole| longest_pause(recent, &hole.time)).max().unwrap_or_default();
        for (day, days_ago) in days.iter_mut().zip(DAYS).filter_map(|(day, ago)| Some((day.as_mut()?, ago))) {
            for hole in found.iter().filter(|it| it.days_ago == days_ago) {
                if hole.is_frequent(&found, count) {
                    pause = pause.max(longest_pause(day, &hole.time));
                } else if !hole.is_daily(&lulls) {
                    fill(day, &hole.time);
                }
            }
        }
        // Without an earlier day, today's rows show the usual pauses. If the sender was busy for most of today, its
        // holes were outages, and are filled in first.
        let mut today = recent.to_vec();
        if todays.iter().map(Oddity::length).sum::<Micros>() < recent.len() as Micros * MINUTE {
            todays.iter().for_each(|hole| fill(&mut today, &hole.time));
        }
        let always = Micros::MIN..Micros::MAX;
        // `model` is the typical day by its longest pause, among the days that had begun by the present time of day.
        let whole_days = days.each_ref().map(|day| day.as_ref().filter(|day| day[0].first < system.observed.end));
        let model = typical(whole_days, false, |day| longest_pause(day, &always) as f64);
        let longest = longest_pause(model.unwrap_or(&today), &always);
        // A scheduled job has equally long pauses between runs, and only brief pauses within a run.
        let lengths = pauses(model.unwrap_or(&today)).map(|time| time.end - time.start);
        let long = Vec::from_iter(lengths.filter(|pause| 5 * pause > longest));
        let is_scheduled = long.len() + 1 >= BUSY_MINUTES_MIN && long.iter().all(|pause| 5 * pause >= 4 * longest);
        Habits { system, pause: if is_scheduled || model.is_none() { longest } else { pause }, days, is_scheduled }
    }

    /// Returns how long a pause that begins at `since` can last without being a silence.
    pub(super) fn pause_max(&self, since: Micros) -> Micros {
        let daily = self.days.each_ref().map(|day| Some(longest_break(day.as_ref()?, since - SLACK..since + SLACK)));
        let daily = typical(daily, false, |pause| *pause as f64).unwrap_or_default();
        let allowed =
            |pause: Micros| (pause as f64 * if self.is_scheduled { SCHEDULED_PAUSES } else { PAUSES }) as Micros;
        // A long pause at a fixed time, such as for maintenance, varies far less than the pauses between bursts.
        allowed(self.pause).max(allowed(daily).min(daily + SETTLED))
    }

    /// Returns the number of rows in `time` on the typical day.
    pub(super) fn count(&self, time: &Range<Micros>) -> Option<f64> {
        let counts = self.days.each_ref().map(|day| Some(count_in(day.as_ref()?, time.clone())));
        typical(counts, is_weekend_somewhere(time.start), |count| -count)
    }

    /// Estimates how many rows to expect in `time`, after today's rows `before`. A day is scaled down if today has been
    /// quieter. Returns `None` if no earlier day shows that time.
    pub(super) fn expected(&self, before: &[Rows], time: &Range<Micros>) -> Option<Expected> {
        let today: f64 = before.iter().map(|rows| rows.count).sum();
        // An earlier day may begin late, as on the day of the installation. Once today has had half an hour of traffic,
        // the empty time before that day's first row must not excuse a stop today. That day's first minutes then stand
        // in for any earlier time, if they lie within `SLACK`.
        let is_under_way = before.len() as Micros * MINUTE >= SLACK / 2;
        let estimate = |slack: Micros| {
            let counts = self.days.each_ref().map(|day| {
                let day = day.as_ref()?;
                let shift_min = if is_under_way { day[0].first - time.start } else { Micros::MIN };
                let shifts = (-slack..=slack).step_by(MINUTE as usize).map(|shift| shift.max(shift_min));
                let shifts = shifts.filter(|shift| *shift <= SLACK);
                let least = shifts.map(|shift| count_in(day, time.start + shift..time.end + shift)).reduce(f64::min)?;
                let so_far = count_in(day, self.system.read_from..time.start);
                Some(least * if today < so_far { today / so_far } else { 1.0 })
            });
            typical(counts, before.is_empty() || is_weekend_somewhere(time.start), |count| -count)
        };
        let count = self.count(time)?;
        let counts = self.days.iter().flatten().map(|day| count_in(day, time.clone()));
        let alike = counts.clone().filter(|other| count.min(*other) > DROPPED * count.max(*other)).count();
        let is_agreed = alike > 1 && 2 * alike >= counts.count();
        Some(Expected { usual: estimate(0)?, least: estimate(SLACK)?, is_agreed })
    }
}

/// Returns the length of the longest pause that overlaps `time`.
fn longest_pause(rows: &[Rows], time: &Range<Micros>) -> Micros {
    let own = pauses(rows).filter(|pause| pause.start < time.end && time.start < pause.end);
    own.map(|pause| pause.end - pause.start).max().unwrap_or_default()
}

/// Returns the length of the longest pause that overlaps `time`, or 0 if chance explains it.
///
/// Thin traffic has pauses in which a few samples are missing. They are no habit, and a multiple of one would delay the
/// news of a death. A silence must miss [`SAMPLES_MIN`] samples anyway, which is twice as many as such a pause.
fn longest_break(rows: &[Rows], time: Range<Micros>) -> Micros {
    let pause = longest_pause(rows, &time);
    let samples: f64 = rows.iter().filter(|it| time.contains(&it.first)).map(|it| it.samples).sum();
    let is_chance = FACTOR * samples * (pause as f64) < SAMPLES_MIN * (time.end - time.start - pause) as f64;
    if is_chance { 0 } else { pause }
}
