//! Finds a time for the messages that state no date: from their time of day, or from the lines around them.
use crate::parse::columns::{self, Column};
use crate::parse::head::Head;
use crate::parse::time::{Clock, Stamp};
use crate::parse::{Context, Dated, Parser, Previous, Source};

/// An undated line inherits the previous timestamp only if it is read within this time of the dated line. A line that
/// is read later was written since, so the current time is closer.
const NEIGHBOURS_MICROSECONDS: i64 = 60_000_000;

impl Parser {
    /// Finds a time of day without a date: in the group `time` of the user's pattern, under a key, or in the head.
    pub(super) fn find_clock(&mut self, head: Option<Head>, lines: &str) -> Option<Clock> {
        if self.clock.is_some() {
            return self.clock;
        }
        if !self.is_keyed {
            return head?.read_clock(lines, |text| self.times.clock(text))?;
        }
        let fields = &self.record.fields;
        for (key, value) in fields.iter().filter(|(_, value)| value.starts_with(|c: char| c.is_ascii_digit())) {
            let column = self.keys.choose(key, fields, columns::column_of(key, fields));
            if (matches!(column, Some((Column::Time, _))) || key.eq_ignore_ascii_case("time"))
                && let Some(clock) = self.times.clock(value)
            {
                if let Some(keyed) = self.observed.as_mut().and_then(|all| all.last_mut()?.keyed.as_mut()) {
                    keyed.time_key = Some(key.to_owned());
                }
                return Some(clock);
            }
        }
        None
    }

    /// Gives a time of day its date, if the plan says that the log has only such times.
    pub(super) fn date_clock(
        &mut self,
        clock: Clock,
        source: &Source,
        previous: &mut Previous,
        context: Context<'_>,
    ) -> Option<Stamp> {
        if !source.plan.has_clocks {
            return None;
        }
        // The joiner has already marked the message as passed on, so this is where the message ends.
        let offset = previous.passed[0];
        if let Some(days) = &mut self.days {
            days.push(offset, clock);
        }
        let date = source.calendar.as_ref().and_then(|calendar| calendar.date_at(offset));
        let stamp = self.times.date_clock(clock, date, context.moment())?;
        self.more.clocks += 1;
        previous.timestamp = Some(stamp.micros);
        Some(stamp)
    }

    /// Chooses a message's timestamp. `own` is the time that the message states. A message without one inherits the
    /// previous line's time or, before the file's first time, that first time. `invalid_times` is the count of invalid
    /// times before this message.
    pub(super) fn timestamp(
        &mut self,
        own: Option<i64>,
        invalid_times: u64,
        previous: &mut Previous,
        context: Context<'_>,
    ) -> i64 {
        let now = context.now;
        if let Some(time) = own {
            previous.dated = Some(Dated { time, read_at: now });
            return time;
        }
        if context.is_dated {
            return now;
        }
        let is_invalid = self.counts.without_time > invalid_times;
        match (previous.dated, context.plan.first_time) {
            (Some(dated), _) if now.saturating_sub(dated.read_at) <= NEIGHBOURS_MICROSECONDS => {
                self.counts.without_time = invalid_times;
                self.more.misdated += u64::from(is_invalid);
                self.more.inherited += u64::from(!is_invalid);
                dated.time
            }
            (None, Some(first_time)) if !is_invalid => {
                self.more.banners += 1;
                first_time
            }
            _ => now,
        }
    }
}
