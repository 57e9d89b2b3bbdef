//! Retention: of the users who were first seen in a day or week, how many came back in each later one.
use super::events::{Events, interval};
use super::field::Field;
use super::keys::{InvalidChart, Keys};
use crate::calendar::DAY_SECONDS;
use metlog_read::filter::Filter;

pub(super) const KEYS: &[&str] = &["of", "filter", "user", "first", "again", "every"];

/// The kind `retention`.
#[derive(Debug, Clone)]
pub struct Retention {
    /// The rows that both searches are among.
    pub events: Events,
    /// What identifies a user.
    pub user: Field,
    /// A user belongs to the period of their first such row in the time range.
    first: Filter,
    /// What counts as coming back.
    again: Filter,
    /// The seconds of a day or of a week.
    pub every: i64,
}

impl Retention {
    pub(super) fn from_keys(keys: &Keys) -> Result<Retention, InvalidChart> {
        let events = Events::from_keys(keys)?;
        let table = events.source.table();
        let every = keys.seconds("every")?.unwrap_or(DAY_SECONDS);
        if ![DAY_SECONDS, 7 * DAY_SECONDS].contains(&every) {
            return Err(InvalidChart::new("every", "must be 1d or 7d"));
        }
        let user = Field::new(table, keys.get("user").unwrap_or("user"));
        Ok(Retention { events, user, first: keys.filter("first", table)?, again: keys.filter("again", table)?, every })
    }

    /// What its period is called.
    pub fn period(&self) -> &'static str {
        if self.every == DAY_SECONDS { "day" } else { "week" }
    }

    pub(super) fn title(&self) -> String {
        self.events.titled(&format!("Return of {} by {}", self.user.name, self.period()))
    }

    /// The `users` of each `cohort` in each `period`. In the cohort's own period, those are all of them.
    pub fn sql(&self) -> String {
        format!(
            "with events as (\n  {}),\n\
             firsts as (\n  select who, min(period) as cohort from events where is_first group by 1),\n\
             visits as (\n  select who, period, bool_or(is_again) as is_again from events group by 1, 2)\n\
             select cohort, period, count(*) as users\nfrom firsts join visits using (who)\n\
             where period = cohort or (period > cohort and is_again)\ngroup by 1, 2\norder by 1, 2",
            self.events_sql()
        )
    }

    /// The same rows much sooner, but only if all users fit in memory.
    pub fn in_memory_sql(&self) -> String {
        format!(
            "select cell['cohort'] as cohort, cell['period'] as period, cell['users'] as users\n\
             from (select unnest(cohorts(who, period, is_first, is_again)) as cell from ({}))",
            self.events_sql()
        )
    }

    fn events_sql(&self) -> String {
        format!(
            "select {who} as who, {period} as period, ({first}) as is_first, ({again}) as is_again\n  \
             from {rows} and (({first}) or ({again}))",
            who = self.user.user_hash(),
            period = self.events.bucket(&interval(self.every)),
            first = self.first.to_sql(),
            again = self.again.to_sql(),
            rows = self.events.since(":from"),
        )
    }
}
