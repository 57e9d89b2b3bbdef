//! Finds the periods in which a sender's rows, which are its requests or log messages, have stopped or are far fewer
//! than usual. A sender is a service, or some of its operations.
//!
//! | of the usual 100 requests a minute, there are | result |
//! |---|---|
//! | none for over a minute | a silence |
//! | 5 for three minutes | a silence with a trickle |
//! | 25 for five minutes | a drop |
//!
//! What is usual comes from the sender's [`Habits`], which are learned from the same hours on a few earlier days.
//! `count` estimates the real number of rows, and `samples` is the number that was stored after sampling. Only the
//! samples count as statistical evidence.
//!
//! A *pause* is any time between two rows, and is a silence only if it is unusually long and misses enough samples. A
//! *trickle* is under a tenth of the usual rows.
use super::days::{DAYS, SLACK, is_weekend_somewhere};
use super::figures::{Figures, Micros, Minutes};
use super::harm::LASTING;
use super::rules::{CALM, Episode, Symptom};
use super::search::SETTLED;
use super::system::System;
use super::tally::{FACTOR, SAMPLES_MIN, median};
use super::traffic::{
    BUSY_MINUTES_MIN, DROPPED, Expected, Habits, PAUSES, Rows, SILENCE_MIN, TRICKLE, added_up, count_in,
};
use metlog_model::time::{MINUTE, minute_of};
use std::cell::OnceCell;
use std::ops::Range;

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
    /// The recent figures of each operation.
    operations: &'t [&'t Minutes],
    /// The sum of `operations` for each minute that has rows, with the oldest first.
    recent: Vec<Rows>,
    /// The figures of each operation on the earlier days.
    earlier: &'t [&'t Minutes],
    /// Worked out only once rows seem to be missing.
    habits: OnceCell<Habits<'t>>,
    /// True if the sender's health checks have stopped with its last rows.
    pub(super) is_unchecked: bool,
    /// True if the sender's scrapes fail.
    pub(super) is_down: bool,
}

impl<'t> Traffic<'t> {
    pub(super) fn new(system: &'t System, operations: &'t [&'t Minutes], earlier: &'t [&'t Minutes]) -> Traffic<'t> {
        Traffic {
            system,
            operations,
            recent: added_up(operations),
            earlier,
            habits: OnceCell::new(),
            is_unchecked: false,
            is_down: false,
        }
    }

    fn habits(&self) -> &Habits<'t> {
        self.habits.get_or_init(|| Habits::new(self.system, &self.recent, &added_up(self.earlier)))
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
        let silence = self.judge(0, self.system.read_from, 0)?;
        // Earlier days are read until at least two hours after the present time of day. If a day's first row comes more
        // than an hour (`SLACK`) after that time, the sender only began its work then, and was not busy at this time.
        let was_busy = |day: &Vec<Rows>| day[0].first < self.system.observed.end + SLACK;
        let [yesterday, earlier, week_ago, _] =
            self.habits().days.each_ref().map(|it| it.as_ref().is_some_and(was_busy));
        // Without a week of history, only the calendar can tell that today may be a day off.
        let is_unusual = week_ago || !is_weekend_somewhere(self.system.observed.end);
        let is_missed = (yesterday || earlier) && (week_ago || !self.system.has_rows_of(DAYS[2]));
        is_missed.then_some(Silence { is_unusual, ..silence })
    }

    /// Returns the periods in which rows kept coming, but at no more than the share [`DROPPED`] of their usual rate.
    pub(super) fn drops(&self) -> Vec<Silence> {
        let mut drops: Vec<Silence> = Vec::new();
        for at in (SETTLED / MINUTE) as usize..self.recent.len() {
            if drops.last().is_none_or(|last| last.episode.time().end <= self.recent[at].first) {
                drops.extend(self.drop_from(at));
            }
        }
        drops
    }

    /// Detects a drop whose first minute with rows is `recent[at]`.
    fn drop_from(&self, at: usize) -> Option<Silence> {
        let (before, later) = self.recent.split_at(at);
        let since = before.last()?.last;
        let start = before[0].first.max(since - SLACK);
        let rate = self.rate(start..since);
        if FACTOR * later[0].count >= rate || FACTOR * self.rate(since..since + LASTING) >= rate {
            return None;
        }
        let until = self.recovery(since, rate);
        let time = since..until.unwrap_or(self.system.observed.end);
        let minutes = (time.end - since) as f64 / MINUTE as f64;
        let own = &later[..later.partition_point(|rows| rows.first < time.end)];
        let samples: f64 = own.iter().map(|rows| rows.samples).sum();
        // In a drop, rows keep coming in at least half of the minutes; bursts with long gaps do not count. If there are
        // fewer samples than minutes, half as many minutes as samples are enough.
        let keeps_coming = own.len() >= BUSY_MINUTES_MIN && FACTOR * own.len() as f64 >= minutes.min(samples);
        if !keeps_coming || time.end - since <= self.habits().pause_max(since).saturating_add(self.running(since)) {
            return None;
        }
        let Expected { usual, least, is_agreed } = self.habits().expected(before, &time).or_else(|| {
            let starts = (before[0].first..since - LASTING).step_by(MINUTE as usize);
            let least = starts.map(|start| self.rate(start..start + LASTING)).fold(rate, f64::min);
            // Without earlier days, a gradual fall may be the ordinary decline in the evening. So only a sudden fall
            // from a steady rate counts.
            let first = count_in(later, since..since + LASTING);
            let is_sudden =
                FACTOR * least > rate && FACTOR * (first + first.sqrt()) < least * (LASTING / MINUTE) as f64;
            is_sudden.then_some(Expected { usual: rate * minutes, least: least * minutes, is_agreed: false })
        })?;
        // `came` is estimated from the samples, so it is the less certain the fewer samples there are.
        let came: f64 = own.iter().map(|rows| rows.count).sum();
        let standard_error = came / samples.sqrt();
        // The rows must also be clearly fewer than `least`, the earlier days' lowest count within an hour of this time:
        // normally under half of it. But while traffic rises at dawn, `least` is itself little more than half of the
        // usual count, which would hide a real drop. So if the days agree and the drop has lasted, two thirds of
        // `least` is the limit.
        let share_max = if is_agreed && time.end - since >= SETTLED { FACTOR * DROPPED } else { 1.0 / FACTOR };
        let has_dropped = came - standard_error <= DROPPED * usual && came + 2.0 * standard_error < share_max * least;
        has_dropped.then_some(Silence {
            episode: Episode { symptom: Symptom::LessTraffic, since, until, milder_since: None },
            trickle_max: None,
            usual_rate: usual / minutes,
            is_unusual: is_agreed,
        })
    }

    /// Returns the end of a drop from `rate` rows a minute: the first minutes after `since` that have two thirds of
    /// that rate, or of the earlier days' rate at that time if that is lower.
    pub(super) fn recovery(&self, since: Micros, rate: f64) -> Option<Micros> {
        let is_back = |rows: &&Rows| {
            let time = rows.first..rows.first + LASTING;
            let usual = self.habits().count(&time).map_or(rate, |count| rate.min(count / (LASTING / MINUTE) as f64));
            rows.count.min(self.rate(time)) > FACTOR * DROPPED * usual
        };
        self.recent.iter().filter(|rows| rows.first > since).find(is_back).map(|rows| rows.first)
    }

    /// Returns the recent rows per minute in `time`.
    fn rate(&self, time: Range<Micros>) -> f64 {
        MINUTE as f64 / (time.end - time.start).max(1) as f64 * count_in(&self.recent, time)
    }

    /// Decides whether the pause after the minute `recent[at]` is a silence.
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
        let habits = (length > SILENCE_MIN).then(|| self.habits())?;
        // Normally, a pause is allowed if the sender's habits have such pauses. Two signs that the sender has died
        // override the habits, except for a job with long scheduled pauses. If its scrapes fail, no habitual pause is
        // allowed. If its health checks have stopped, the pauses of just one earlier day are not trusted.
        let is_job = habits.is_scheduled && habits.pause_max(since) > LASTING;
        let is_last = from > 0 && from == self.recent.len() && !is_job;
        let is_down = is_last && self.is_down;
        let doubts_days = is_last && (self.is_down || self.is_unchecked) && habits.days.iter().flatten().count() <= 1;
        let pause_max = if is_down || doubts_days { SILENCE_MIN } else { habits.pause_max(since).max(SILENCE_MIN) };
        if length <= pause_max || length <= pause_max.saturating_add(self.running(since)) {
            return None;
        }
        let before = &self.recent[..from];
        let last_minutes = &before[from.saturating_sub(2 * BUSY_MINUTES_MIN)..];
        // If the only earlier day is doubted, and was far quieter at some time within an hour, that lull must not
        // excuse the pause either. The day is then ignored, and today's rate decides.
        let by_days = habits.expected(before, &time).filter(|it| !doubts_days || FACTOR * it.least > it.usual);
        // With little traffic, an earlier day's `count` for a few minutes is often low by chance, and would excuse the
        // pause. Today's last quarter of an hour has more samples. So for a lasting pause, expect the recent or usual
        // rate, up to twice that count. The pause's first minute is left out, since its rows may only be late.
        let corrected = |count: f64, usual: f64| {
            let rate = (self.rate(since - SETTLED..since) / MINUTE as f64).max(usual / length as f64);
            let likely = if length >= LASTING { rate * (length - SILENCE_MIN) as f64 } else { 0.0 };
            likely.max(count).min(FACTOR * count)
        };
        // The number of rows that should have come in `time`. With `from == back`, none came at all.
        let expected = match &by_days {
            // If scrapes fail, it is no excuse that earlier days were quiet within an hour of this time.
            Some(by_days) if is_down => corrected(by_days.usual, by_days.usual),
            Some(by_days) if from == back && from >= 2 * BUSY_MINUTES_MIN => {
                let expected = corrected(by_days.least, by_days.usual);
                // Expect no more than the rate just before the pause. Traffic that has already dropped has longer
                // pauses than the earlier days had.
                expected.min(highest_rate(last_minutes)? * length as f64)
            }
            Some(by_days) => by_days.least,
            None if from == back => self.recent_rate(before, last_minutes)? * length as f64,
            None => self.recent_rate(before, last_minutes).and(lowest_rate(before))? * length as f64,
        };
        // Convert rows to samples, by the share of rows that was stored just before the pause, or on an earlier day.
        let sampled = if from > 0 { last_minutes } else { habits.days.iter().flatten().next()? };
        let samples: f64 = sampled.iter().map(|rows| rows.samples).sum();
        let sample_rate = samples / sampled.iter().map(|rows| rows.count).sum::<f64>();
        let missing = expected * sample_rate;
        let came = sample_rate * self.recent[from..back].iter().map(|rows| rows.count).sum::<f64>();
        let is_enough = missing >= if habits.is_scheduled { 1.0 } else { SAMPLES_MIN };
        // By chance, the count that arrived may be two standard errors below the true rate.
        (is_enough && came + 2.0 * came.sqrt() < TRICKLE * missing).then(|| Silence {
            episode: Episode { symptom: Symptom::Silent, since, until, milder_since: None },
            trickle_max: None,
            usual_rate: by_days.as_ref().map_or(expected, |it| it.usual) * MINUTE as f64 / length as f64,
            is_unusual: by_days.is_some(),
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

    /// Returns the rows per µs in the last minutes that had rows, or `None` if too few were sent to notice a silence.
    fn recent_rate(&self, before: &[Rows], last_minutes: &[Rows]) -> Option<f64> {
        let has_enough =
            self.habits().is_scheduled || before.iter().map(|rows| rows.samples).sum::<f64>() >= SAMPLES_MIN;
        // If other services have earlier days, a service without any is new. If it also sent for less than an hour, it
        // may be a job that somebody ran once, whose end is no silence.
        let is_job = before.last()?.last - before[0].first < SLACK && self.system.has_rows_of(DAYS[0]);
        let length = last_minutes.last()?.last + 1 - last_minutes[0].first;
        let mut counts = Vec::from_iter(last_minutes.iter().map(|rows| rows.count));
        counts.sort_by(f64::total_cmp);
        // Take the lower of mean and median. A burst inflates the mean, and the median ignores minutes without rows.
        let rate = (counts.iter().sum::<f64>() / length as f64).min(counts[counts.len() / 2] / MINUTE as f64);
        (has_enough && before.len() >= BUSY_MINUTES_MIN && (self.is_unchecked || self.is_down || !is_job))
            .then_some(rate)
    }
}

/// Returns the rows per µs in the quietest of `minutes`, so that neither the end of a burst nor the evening counts as a
/// slump. The first and the last minute are skipped, since they are only partly busy.
fn lowest_rate(minutes: &[Rows]) -> Option<f64> {
    let whole = minutes.get(1..minutes.len().checked_sub(1)?)?;
    whole.iter().map(|rows| rows.count / MINUTE as f64).reduce(f64::min)
}

/// Returns the most rows per µs that `minutes` make plausible: those of the busiest, but at most twice the median. The
/// median allows for the empty minutes in between.
fn highest_rate(minutes: &[Rows]) -> Option<f64> {
    let busiest = minutes.iter().map(|rows| rows.count).reduce(f64::max)? / MINUTE as f64;
    let rates = minutes.windows(2).map(|two| two[1].count / (two[1].last - two[0].last).max(1) as f64);
    Some(busiest.min(FACTOR * median(rates.collect(), |rate| *rate)?))
}

/// Returns when the requests in `minutes` stopped coming, or `None` if they may only be pausing at `end`. The pause is
/// compared with the longest one since `since`, when the requests began to fail or to be slow.
pub(super) fn given_up(minutes: &Minutes, since: Micros, end: Micros) -> Option<Micros> {
    let last = minutes.values().next_back()?.last;
    let longest_pause = |since: Micros| {
        let minutes = minutes.range(minute_of(since)..).map(|(_, figures)| figures);
        minutes.clone().zip(minutes.skip(1)).map(|(one, next)| next.first - one.last).max()
    };
    let pause = longest_pause(since).or_else(|| longest_pause(0)).unwrap_or_default();
    (end - last > CALM.max((PAUSES * pause as f64) as Micros)).then_some(last + 1)
}
