//! The chart kind `retention`: how many of the users who were first seen in a day, week or month came back in that
//! period and in each later one.
//!
//! The time range selects the users who start, so returns are also read beyond the end of the range. The users who
//! start in the same period form a cohort. For example, if ann and bob match the search `first` on Monday, and the only
//! match of the search `again` is by ann on Wednesday:
//!
//! | cohort | period | returned | users |
//! |---|---|---|---|
//! | Monday | Monday | 0 | 2 |
//! | Monday | Wednesday | 1 | 2 |
use super::events::Events;
use super::field::Field;
use super::keys::{InvalidChart, Keys};
use crate::calendar::{DAY_SECONDS, MONTH_SECONDS, WEEK_SECONDS, interval, unit_name};
use metlog_read::filter::Filter;

pub(super) const KEYS: &[&str] = &["of", "filter", "user", "first", "again", "every", "new"];
/// The length of each supported period in seconds, and for how many days after the time range returns are read.
const PERIODS: [(i64, i64); 3] = [(DAY_SECONDS, 30), (WEEK_SECONDS, 84), (MONTH_SECONDS, 366)];
/// With [`Retention::is_only_new`], all events before the time range get this as their period. Users who started before
/// the range then fall into this one cohort, which the query drops.
const LONG_AGO: &str = "timestamp '1970-01-01T00:00:00Z'";

/// The settings of a retention chart.
#[derive(Debug, Clone)]
pub struct Retention {
    /// The rows to which both searches apply.
    pub events: Events,
    /// The field that identifies a user.
    pub user: Field,
    /// The search for a user's start. The user's cohort is the period of the first matching row in the time range.
    first: Filter,
    /// The search for the rows that count as coming back.
    again: Filter,
    /// The length of a period in seconds: a day, a week or a month.
    pub every: i64,
    /// For how many seconds after the time range returns are read.
    pub beyond: i64,
    /// True to leave out the users who matched `first` at any time before the range.
    pub is_only_new: bool,
}

impl Retention {
    pub(super) fn from_keys(keys: &Keys) -> Result<Retention, InvalidChart> {
        let events = Events::from_keys(keys)?;
        let table = events.source.table();
        let every = keys.every()?.unwrap_or(DAY_SECONDS);
        let Some((_, days)) = PERIODS.into_iter().find(|(seconds, _)| *seconds == every) else {
            return Err(InvalidChart::new("every", "must be 1d, 7d or 1mo"));
        };
        Ok(Retention {
            user: Field::from_chart(keys, &events.filter, keys.get("user").unwrap_or("user")),
            first: keys.filter("first", table)?,
            again: keys.filter("again", table)?,
            beyond: days * DAY_SECONDS,
            is_only_new: keys.is_set("new")?,
            events,
            every,
        })
    }

    /// Returns the name of the period: `day`, `week` or `month`.
    pub fn period(&self) -> &'static str {
        unit_name(self.every).unwrap_or_default()
    }

    pub(super) fn title(&self) -> String {
        let whose = if self.is_only_new { " of new users" } else { "" };
        self.events.titled(&format!("Retention{whose} by {}", self.period()))
    }

    /// Returns the query for the table in the module's example. The column `returned` counts the cohort's users who
    /// came back in the period. `users` is the cohort's size, which is the number of rows in its own period.
    pub fn sql(&self) -> String {
        format!(
            "with events as (\n  {}),\n\
             firsts as (\n  select who, min(period) as cohort from events where is_first group by 1),\n\
             visits as (\n  select who, period, bool_or(is_again) as is_again from events group by 1, 2)\n\
             select cohort, period, count(*) filter (where is_again) as returned,\n       \
               max(count(*)) over (partition by cohort) as users\n\
             from firsts join visits using (who)\n\
             where cohort > {LONG_AGO} and (period = cohort or (period > cohort and is_again))\n\
             group by 1, 2\norder by 1, 2",
            self.events_sql()
        )
    }

    /// Returns a much faster query with the same result as [`Retention::sql`]. It works only if all users fit in
    /// memory, and there are at most 128 periods.
    pub fn in_memory_sql(&self) -> String {
        format!(
            "select * from (select cell['cohort'] as cohort, cell['period'] as period, \
             cell['returned'] as returned, max(cell['users']) over (partition by cell['cohort']) as users\n\
             from (select unnest(cohorts(who, period, is_first, is_again)) as cell from ({})))\n\
             where cohort > {LONG_AGO} order by 1, 2",
            self.events_sql()
        )
    }

    fn events_sql(&self) -> String {
        let mut period = self.events.bucket(&interval(self.every));
        let mut start = ":from";
        if self.is_only_new {
            period = format!("case when timestamp < :from then {LONG_AGO} else {period} end");
            start = LONG_AGO;
        }
        let first = self.first.to_sql();
        let is_first = format!("(timestamp < :to and ({first}))");
        let end = format!(":to + {}", interval(self.beyond));
        let again = format!("({})", self.again.to_sql());
        format!(
            "select {who} as who, {period} as period, {is_first} as is_first, {again} as is_again\n  \
             from {rows} and (({first}) or {again})",
            who = self.user.user_hash(),
            rows = self.events.between(start, &end),
        )
    }
}
