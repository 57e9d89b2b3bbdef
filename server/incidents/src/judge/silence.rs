//! Finds silences: periods in which requests or messages have stopped, or are far fewer than usual.
//!
//! How long a pause may be depends on the pauses that the sender ordinarily makes:
//!
//! | sender | longest ordinary pause | can be silent after |
//! |---|---|---|
//! | a busy service | 1 second | 1 minute |
//! | a service with irregular bursts | 10 minutes | 40 minutes |
//! | a job on a fixed schedule | 10 minutes | 25 minutes |
//!
//! Enough rows must also have been expected during the pause, judging by earlier days or else by the recent rate.
use super::baseline::{DAYS, Daily, SLACK, is_weekend_somewhere, on_earlier_days};
use super::figures::{Figures, Micros, Minutes};
use super::rules::{CALM, Episode, Symptom};
use super::system::System;
use super::tally::{FACTOR, SAMPLES_MIN};
use metlog_model::time::{DAY, MINUTE, minute_of};
use std::collections::BTreeMap;
use std::ops::Range;

/// A pause must be longer than this to be a silence, since even a busy service's rows arrive in batches.
pub(super) const SILENCE_MIN: Micros = MINUTE;
/// The fewest minutes with rows from which a rate or a schedule is inferred.
const BUSY_MINUTES_MIN: usize = 5;
/// A scheduled job is silent after this many of its usual pauses. Two runs are then missing, and the second run is not
/// just late.
const SCHEDULED_PAUSES: f64 = 2.5;
/// Any other sender is silent after this multiple of its longest ordinary pause, since clients come in bursts.
const PAUSES: f64 = 4.0;
/// Without earlier days, this many of the longest pauses are ignored. They may have been outages, as in a crash loop.
const OUTAGES_MAX: usize = 3;
/// Less than this share of the expected requests is a trickle. Traffic on a holiday stays above this share.
const TRICKLE: f64 = 0.1;

/// The rows of one minute, or of one bucket of an earlier day.
#[derive(Debug, Clone, Copy)]
struct Rows {
    first: Micros,
    last: Micros,
    count: f64,
    samples: f64,
}

fn added_up(operations: &[&Minutes]) -> Vec<Rows> {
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
fn count_in(rows: &[Rows], time: Range<Micros>) -> f64 {
    let mut count = 0.0;
    for it in rows {
        let overlap = time.end.min(it.last + 1) - time.start.max(it.first);
        count += it.count * overlap.max(0) as f64 / (it.last + 1 - it.first) as f64;
    }
    count
}

/// Returns the pauses between consecutive minutes or buckets, with the longest first.
fn pauses(rows: &[Rows]) -> Vec<Micros> {
    let mut pauses = Vec::from_iter(rows.windows(2).map(|two| two[1].first - two[0].last));
    pauses.sort_unstable_by_key(|pause| -pause);
    pauses
}

/// Returns the pauses that are normal for the sender, with the longest first. A worker that gets jobs in batches has
/// such pauses. All pauses of one day may have been outages, as in a crash loop, so the day with the longest pause is
/// left out.
fn ordinary_pauses(days: &Daily<Vec<Rows>>, recent: &[Rows]) -> Vec<Micros> {
    let mut by_day = Vec::from_iter(days.iter().flatten().map(|rows| pauses(rows)));
    let earlier_days = by_day.len();
    if earlier_days == 0 {
        // Without earlier days a silence pages nobody, so it is safe to treat the few longest pauses as unusual.
        let exceptions = if recent.len() >= 2 * BUSY_MINUTES_MIN { OUTAGES_MAX } else { 0 };
        return pauses(recent).into_iter().skip(exceptions).collect();
    }
    // Today stands in for a missing day.
    by_day.extend((earlier_days < DAYS.len()).then(|| pauses(recent)));
    let worst = (0..by_day.len()).max_by_key(|day| by_day[*day].first()).unwrap_or_default();
    let left_out = by_day.remove(worst);
    if earlier_days == 1 && worst == 0 {
        // Today's few hours cannot show that the only earlier day's pauses were unusual, so only the longest pause of
        // that day is left out.
        by_day.push(left_out.into_iter().skip(1).collect());
    }
    let mut ordinary = by_day.concat();
    ordinary.sort_unstable_by_key(|pause| -pause);
    ordinary
}

/// A time with far too few rows.
pub(super) struct Silence {
    pub(super) episode: Episode,
    /// If a trickle of rows continues, the rows per minute above which the silence ends.
    pub(super) trickle_max: Option<f64>,
    /// The rows that were expected in a minute.
    pub(super) usual_rate: f64,
    /// True if earlier days had traffic at this time. Otherwise the sender may go quiet like this every day.
    pub(super) is_unusual: bool,
}

/// The rows of a service, or of some of its operations.
pub(super) struct Traffic<'t> {
    system: &'t System,
    operations: &'t [&'t Minutes],
    recent: Vec<Rows>,
    days: Daily<Vec<Rows>>,
    /// Only a pause that is longer than this can be a silence.
    pause_max: Micros,
    is_scheduled: bool,
}

impl<'t> Traffic<'t> {
    pub(super) fn new(system: &'t System, operations: &'t [&'t Minutes], earlier: &[&Minutes]) -> Traffic<'t> {
        let recent = added_up(operations);
        let earlier = added_up(earlier);
        let days = on_earlier_days(&(system.read_from..system.observed.end)).map(|time| {
            let own = Vec::from_iter(earlier.iter().copied().filter(|rows| time.contains(&rows.first)));
            (!own.is_empty()).then_some(own)
        });
        let ordinary = ordinary_pauses(&days, &recent);
        let longest = ordinary.first().copied().unwrap_or_default();
        // A scheduled job has equally long pauses between runs, and only brief pauses within a run.
        let long = &ordinary[..ordinary.partition_point(|pause| 5 * pause > longest)];
        let is_scheduled = long.len() + 1 >= BUSY_MINUTES_MIN && long.iter().all(|pause| 5 * pause >= 4 * longest);
        let allowed_pauses = if is_scheduled { SCHEDULED_PAUSES } else { PAUSES };
        let pause_max = SILENCE_MIN.max((longest as f64 * allowed_pauses) as Micros);
        Traffic { system, operations, recent, days, pause_max, is_scheduled }
    }

    /// Returns the silences after the first recent row, with the oldest first.
    pub(super) fn silences(&self) -> Vec<Silence> {
        let mut silences: Vec<Silence> = Vec::new();
        for (at, rows) in self.recent.iter().enumerate() {
            if silences.last().is_none_or(|last| last.episode.time().end <= rows.first) {
                silences.extend(self.slump_after(at).or_else(|| self.pause_after(at)));
            }
        }
        silences
    }

    /// Returns the silence before the first recent row. Such a silence began before the time that was read.
    ///
    /// A sender that was idle a week ago too, while other services were not, has the day off. A sender that has rows
    /// only from a week ago was retired, or ran once. Neither case is a silence.
    pub(super) fn absence(&self) -> Option<Silence> {
        let [last_days @ .., week_ago] = &self.days;
        if last_days.iter().all(Option::is_none) || (week_ago.is_none() && self.system.has_rows_of(DAYS[2])) {
            return None;
        }
        let silence = self.judge(0, self.system.read_from, 0)?;
        // Without a week of history, only the calendar can tell that today may be a day off.
        Some(Silence { is_unusual: week_ago.is_some() || !is_weekend_somewhere(self.system.observed.end), ..silence })
    }

    fn has_days(&self) -> bool {
        self.days.iter().any(Option::is_some)
    }

    fn pause_after(&self, at: usize) -> Option<Silence> {
        self.judge(at + 1, self.recent[at].last, at + 1)
    }

    /// Detects a sudden fall to a trickle after the minute `at`. The trickle must last for some minutes, since a plain
    /// pause also has a minute with few rows at either end.
    fn slump_after(&self, at: usize) -> Option<Silence> {
        let before = &self.recent[at.saturating_sub(BUSY_MINUTES_MIN)..=at];
        let limit = TRICKLE * before.iter().map(|rows| rows.count).fold(0.0, f64::max);
        let later = &self.recent[at + 1..];
        let trickling = later.iter().take_while(|rows| rows.count < limit).count();
        if (trickling as Micros) * MINUTE < CALM {
            return None;
        }
        let silence = self.judge(at + 1, self.recent[at].last, at + 1 + trickling)?;
        // A trickle varies, so only a clearly busier minute ends the silence.
        let trickle_max = FACTOR * FACTOR * TRICKLE * silence.usual_rate;
        let until = later[trickling..].iter().find(|rows| rows.count > trickle_max).map(|rows| rows.first);
        Some(Silence { episode: Episode { until, ..silence.episode }, trickle_max: Some(trickle_max), ..silence })
    }

    /// Decides whether the time from `since` to the start of `recent[back]` is a silence. The minutes
    /// `recent[from..back]` lie within that time. If `back` is past the last minute, the silence is still open.
    fn judge(&self, from: usize, since: Micros, back: usize) -> Option<Silence> {
        let until = self.recent.get(back).map(|rows| rows.first);
        let time = since..until.unwrap_or(self.system.observed.end);
        let length = time.end - time.start;
        if length <= self.pause_max || length <= self.pause_max.saturating_add(self.running(since)) {
            return None;
        }
        let before = &self.recent[..from];
        let last_minutes = &before[from.saturating_sub(2 * BUSY_MINUTES_MIN)..];
        let expected = match self.has_days() {
            true => self.expected_by_days(before, &time),
            false if from == back => self.recent_rate(before, last_minutes)? * length as f64,
            false => self.recent_rate(before, last_minutes).and(lowest_rate(before))? * length as f64,
        };
        let sampled = if from > 0 { last_minutes } else { self.days.iter().flatten().next()? };
        let samples: f64 = sampled.iter().map(|rows| rows.samples).sum();
        let sample_rate = samples / sampled.iter().map(|rows| rows.count).sum::<f64>();
        let missing = expected * sample_rate;
        let came = sample_rate * self.recent[from..back].iter().map(|rows| rows.count).sum::<f64>();
        let is_enough = missing >= if self.is_scheduled { 1.0 } else { SAMPLES_MIN };
        // By chance, the count that arrived may be two standard errors below the true rate.
        (is_enough && came + 2.0 * came.sqrt() < TRICKLE * missing).then(|| Silence {
            episode: Episode { symptom: Symptom::Silent, since, until, milder_since: None },
            trickle_max: None,
            usual_rate: expected * MINUTE as f64 / length as f64,
            is_unusual: self.has_days(),
        })
    }

    /// Returns the p95 duration of the requests in the hour before `until`. A span is dated by its start but arrives
    /// after its end, so requests that are still running look like a pause of this length.
    fn running(&self, until: Micros) -> Micros {
        let time = minute_of(until) - SLACK..=until;
        let minutes = self.operations.iter().flat_map(|minutes| minutes.range(time.clone()));
        let figures = Figures::sum(minutes.map(|(_, figures)| figures));
        (figures.p95().unwrap_or_default() * 1e3) as Micros
    }

    /// Estimates how many rows to expect in `time`, from the earlier days.
    ///
    /// Each day offers its lowest count in a range of the same length, shifted a little earlier or later. The count is
    /// scaled down if today has been quieter than that day. Of the two more recent days the busier one counts, so that
    /// an outage on one day does not hide today's. A lower count from a week ago wins, however, since each day of the
    /// week may have its own hours.
    fn expected_by_days(&self, before: &[Rows], time: &Range<Micros>) -> f64 {
        let today: f64 = before.iter().map(|rows| rows.count).sum();
        let [yesterday, earlier, week_ago]: Daily<f64> = std::array::from_fn(|place| {
            let day = self.days[place].as_ref()?;
            let ago = DAYS[place] * DAY;
            let shifts = (-SLACK..=SLACK).step_by(MINUTE as usize).map(|shift| shift - ago);
            let counts = shifts.map(|shift| count_in(day, time.start + shift..time.end + shift));
            let so_far = count_in(day, self.system.read_from - ago..time.start - ago);
            Some(counts.fold(f64::INFINITY, f64::min) * if today < so_far { today / so_far } else { 1.0 })
        });
        let busier = yesterday.into_iter().chain(earlier).reduce(f64::max);
        busier.into_iter().chain(week_ago).reduce(f64::min).unwrap_or_default()
    }

    /// Returns the rows per µs in the last minutes that had rows, or `None` if too few were sent to notice a silence.
    fn recent_rate(&self, before: &[Rows], last_minutes: &[Rows]) -> Option<f64> {
        let has_enough = self.is_scheduled || before.iter().map(|rows| rows.samples).sum::<f64>() >= SAMPLES_MIN;
        // If other services have earlier days, a service without any is new, or is a job that somebody ran once.
        let is_job = before.last()?.last - before[0].first < SLACK && self.system.has_rows_of(DAYS[0]);
        let length = last_minutes.last()?.last + 1 - last_minutes[0].first;
        let mut counts = Vec::from_iter(last_minutes.iter().map(|rows| rows.count));
        counts.sort_by(f64::total_cmp);
        // Take the lower of mean and median. A burst inflates the mean, and the median ignores minutes without rows.
        let rate = (counts.iter().sum::<f64>() / length as f64).min(counts[counts.len() / 2] / MINUTE as f64);
        (has_enough && before.len() >= BUSY_MINUTES_MIN && !is_job).then_some(rate)
    }
}

/// Returns the rows per µs in the quietest of `minutes`, so that neither the end of a burst nor the evening counts as a
/// slump. The first and the last minute are skipped, since they are only partly busy.
fn lowest_rate(minutes: &[Rows]) -> Option<f64> {
    let whole = minutes.get(1..minutes.len().checked_sub(1)?)?;
    whole.iter().map(|rows| rows.count / MINUTE as f64).reduce(f64::min)
}

/// Returns when the requests of an open episode stopped coming, or `None` if requests may still be coming at `end`.
pub(super) fn given_up(minutes: &Minutes, since: Micros, end: Micros) -> Option<Micros> {
    let last = minutes.values().next_back()?.last;
    let longest_pause = |since: Micros| {
        let minutes = minutes.range(minute_of(since)..).map(|(_, figures)| figures);
        minutes.clone().zip(minutes.skip(1)).map(|(one, next)| next.first - one.last).max()
    };
    let pause = longest_pause(since).or_else(|| longest_pause(0)).unwrap_or_default();
    (end - last > CALM.max((PAUSES * pause as f64) as Micros)).then_some(last + 1)
}
