//! The chart kind `funnel`: how many users took each of several steps in order, within a time limit from the first
//! step.
//!
//! The time range selects the users who start, so later steps are also read beyond the end of the range. For example,
//! with the steps `cart` and `pay`, a limit of one hour, and a range that ends at 12:00:
//!
//! | user's events | steps taken |
//! |---|---|
//! | `cart` at 11:50, `pay` at 12:20 | 2 |
//! | `cart` at 09:00, `pay` at 11:00 | 1, since `pay` came too late |
//! | `cart` at 12:10, `pay` at 12:20 | 0, since the user started after the range |
use super::events::{Events, in_words, service_label};
use super::field::Field;
use super::keys::{InvalidChart, Keys};
use crate::calendar::{DAY_SECONDS, interval};
use crate::range::{Micros, Range};
use metlog_model::sql::{identifier, string};
use metlog_model::time::SECOND;
use metlog_read::filter::Filter;

pub(super) const KEYS: &[&str] =
    &["of", "filter", "user", "step", "among", "within", "previous", "by", "left", "group"];
/// The most steps in a funnel, which is the limit of the SQL function `funnel_steps`.
pub const STEPS_MAX: usize = 8;
/// The end of the time range in µs.
const TO: &str = "cast(extract(epoch from :to) * 1e6 as bigint)";

/// The settings of a funnel chart.
#[derive(Debug, Clone)]
pub struct Funnel {
    /// The rows among which all steps are searched.
    pub events: Events,
    /// The field that identifies a user.
    pub user: Field,
    /// The search for each step, in order. There are at least two steps.
    pub steps: Vec<Filter>,
    /// The search that a user's first step must also match. It chooses users as a value of `by` does.
    pub among: Filter,
    /// The most seconds that may pass between the first step and any later step.
    pub within: i64,
    /// The name of the earlier period that is shown too, if any.
    pub previous: Option<&'static str>,
    /// The field to group users by. A user belongs to the value that the field has at the user's first step.
    pub by: Option<Field>,
    /// If set, the chart lists the users who left after this step, counted from 1.
    pub left: Option<usize>,
    /// If set, the list of users who left has only those with this value of `by`.
    group: Option<String>,
}

impl Funnel {
    pub(super) fn from_keys(keys: &Keys) -> Result<Funnel, InvalidChart> {
        let events = Events::from_keys(keys)?;
        let table = events.source.table();
        let steps = keys.at_most("step", STEPS_MAX)?.iter().enumerate().map(|(at, text)| {
            keys.parse(table, text).map_err(|error| InvalidChart::new(&format!("step {}", at + 1), error))
        });
        let steps: Vec<Filter> = steps.collect::<Result<_, _>>()?;
        if steps.len() < 2 {
            return Err(InvalidChart::missing("step", "a search for each of at least two steps"));
        }
        let user = Field::from_chart(keys, &events.filter, keys.get("user").unwrap_or("user"));
        let within = keys.seconds("within")?.unwrap_or(DAY_SECONDS);
        // A user must be in exactly one group, so a list such as `token` cannot group a funnel. Such a key may be left
        // over from another kind of chart, and is ignored.
        let by = keys.get("by").map(|name| Field::from_chart(keys, &events.filter, name).for_groups());
        let by = by.filter(|by| !by.is_list());
        Ok(Funnel {
            among: keys.filter("among", table)?,
            previous: keys.previous()?,
            left: keys.number("left", steps.len() - 1)?,
            group: keys.get("group").filter(|_| by.is_some()).map(str::to_owned),
            events,
            user,
            steps,
            within,
            by,
        })
    }

    /// Returns a title that describes the funnel.
    pub fn title(&self) -> String {
        let steps = Vec::from_iter(self.steps.iter().map(in_words));
        let narrowed =
            self.by.as_ref().zip(self.group.as_ref()).map(|(by, value)| format!(" with {} {value}", by.name));
        let by = self.by.as_ref().map(|by| format!(" by {}", by.name));
        let title = self.events.titled(&match self.left {
            Some(step) => format!("Users{} who left after {}", narrowed.unwrap_or_default(), steps[step - 1]),
            None => format!("Funnel {}{}", steps.join(" → "), by.unwrap_or_default()),
        });
        if self.among.is_all() { title } else { format!("{title}, starting with {}", in_words(&self.among)) }
    }

    /// Returns the query for an alert: the percentage of users who took all steps, among the users whose time limit ran
    /// out in the alert's window.
    ///
    /// Users who started later may still finish, so they are not counted. If all users started later, the query returns
    /// no row. If nobody took the first step at all, the value is 0.
    pub(super) fn alert_sql(&self) -> String {
        let is_by_service = self.by.as_ref().is_some_and(|by| by.name == "service");
        format!(
            "{histories},\nusers as (\n  select *, \
             funnel_steps(history, {within}, {TO} - {within}) as steps,\n         \
             funnel_steps(history, {within}) > 0 as has_started from histories)\n\
             select {service}{key}coalesce({percent}, 0) as percent\nfrom users{grouping}\n\
             having {first} > 0 or count(*) filter (where has_started) = 0",
            histories = self.histories(&format!(":from - {}", interval(self.within)), ":to"),
            within = self.within * SECOND,
            service = if is_by_service { String::new() } else { service_label(&self.events.filter) },
            key = self.named_key(),
            percent = self.percent(),
            grouping = if self.by.is_some() { " where has_started group by key" } else { "" },
            first = reached(1),
        )
    }

    /// Returns the query for the chart. Each group has a row, with the largest group first. A row has the group's
    /// value, the number of users at each step, and the percentage who took all steps. With [`Funnel::left`], the query
    /// lists the users who left instead.
    pub(super) fn sql(&self) -> String {
        self.sql_beyond(self.within)
    }

    /// Returns the query for the earlier period with which `range` is compared. `now` is the current time.
    ///
    /// If a range ends now, its last users have had no time yet for the later steps. So the users of the earlier period
    /// get only as much time after its end as the current users have had. Otherwise every range that ends now would
    /// look worse than the period before.
    pub fn previous_sql(&self, range: &Range, now: Micros) -> String {
        self.sql_beyond(((now - range.end) / SECOND).clamp(0, self.within))
    }

    /// Returns the query that reads later steps until `seconds` after the end of the time range.
    fn sql_beyond(&self, seconds: i64) -> String {
        let users = format!(
            "{histories},\nusers as (\n  select *, funnel_steps(history, {within}, {TO}) as steps from histories)",
            histories = self.histories(":from", &format!(":to + interval '{seconds} seconds'")),
            within = self.within * SECOND,
        );
        let key = self.named_key();
        if let Some(step) = self.left {
            let narrowed = self.group.as_ref().map(|value| format!(" and key = {}", string(value))).unwrap_or_default();
            return format!(
                "{users}\nselect name as \"user\", {key}last_seen\nfrom users where steps = {step}{narrowed}\n\
                 order by last_seen desc, 1"
            );
        }
        let counts = (1..=self.steps.len()).map(|step| format!("{} as step_{step},\n       ", reached(step)));
        let grouping = if self.by.is_some() { " where steps > 0 group by 1 order by 2 desc, 1" } else { "" };
        format!("{users}\nselect {key}{}{} as percent\nfrom users{grouping}", String::from_iter(counts), self.percent())
    }

    /// Returns the start of a select list with the group's value, or the empty string if there are no groups.
    fn named_key(&self) -> String {
        let Some(by) = &self.by else { return String::new() };
        let is_taken = ["user", "percent", "last_seen"].contains(&by.name.as_str()) || by.name.starts_with("step_");
        format!("key as {}, ", identifier(&format!("{}{}", if is_taken { "by_" } else { "" }, by.name)))
    }

    /// Returns the start of a `with` clause whose table `histories` has each user's events between two times. An event
    /// is one integer: the time, followed by 8 bits for the steps that the row matches.
    ///
    /// The SQL function `funnel_steps` takes such a history, the time limit and optionally the latest start, and
    /// returns how many steps the user took.
    fn histories(&self, start: &str, end: &str) -> String {
        let conditions = Vec::from_iter(self.steps.iter().map(|step| format!("({})", self.events.condition(step))));
        let bits = conditions.iter().enumerate();
        let bits = bits.map(|(at, step)| format!("case when {step} then {} else 0 end", 1 << at));
        let mut of_event = String::new();
        let mut of_user = String::new();
        let mut having = "";
        if self.by.is_some() || !self.among.is_all() {
            of_event += &format!(",\n         case when {} then timestamp end as started", conditions[0]);
        }
        if let Some(by) = &self.by {
            of_event += &format!(", {} as key", by.text());
            of_user += ", arg_min(key, started) as key";
        }
        if !self.among.is_all() {
            of_event += &format!(", case when {} then 1 else 0 end as is_among", self.among.to_sql());
            having = " having arg_min(is_among, started) = 1";
        }
        if self.left.is_some() {
            of_event += &format!(",\n         {} as name, timestamp", self.user.text());
            of_user += ", min(name) as name, max(timestamp) as last_seen";
        }
        format!(
            "with events as (\n  select {who} as who, cast(timestamp as bigint) * 256\n         \
             + ({bits}) as event{of_event}\n  from {rows} and ({any})),\n\
             histories as (\n  select array_agg(event) filter (where who is not null) as history{of_user} \
             from events group by who{having})",
            who = self.user.user_hash(),
            bits = Vec::from_iter(bits).join("\n          | "),
            rows = self.events.between(start, end),
            any = conditions.join(" or "),
        )
    }

    fn percent(&self) -> String {
        format!("100.0 * {} / nullif({}, 0)", reached(self.steps.len()), reached(1))
    }
}

/// Returns the SQL for the number of users who took a step, counted from 1.
fn reached(step: usize) -> String {
    format!("count(*) filter (where steps >= {step})")
}
