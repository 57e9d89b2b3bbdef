//! A funnel: how many users took each of several steps in order, within a time of the first.
use super::events::{Events, interval, service_label};
use super::field::Field;
use super::keys::{InvalidChart, Keys};
use crate::calendar::DAY_SECONDS;
use metlog_model::time::SECOND;
use metlog_read::filter::Filter;

pub(super) const KEYS: &[&str] = &["of", "filter", "user", "step", "within", "previous"];
/// As many as SQL's `funnel_steps` takes.
pub const STEPS_MAX: usize = 8;

/// The kind `funnel`.
#[derive(Debug, Clone)]
pub struct Funnel {
    /// The rows that all steps are among.
    pub events: Events,
    /// What identifies a user.
    pub user: Field,
    /// At least two.
    pub steps: Vec<Filter>,
    /// The most seconds from the first step to any other.
    pub within: i64,
    /// True if the previous period is shown too.
    pub has_previous: bool,
}

impl Funnel {
    pub(super) fn from_keys(keys: &Keys) -> Result<Funnel, InvalidChart> {
        let events = Events::from_keys(keys)?;
        let table = events.source.table();
        let steps = keys.at_most("step", STEPS_MAX)?.iter().enumerate().map(|(at, text)| {
            Filter::parse(table, text).map_err(|error| InvalidChart::new(&format!("step {}", at + 1), error))
        });
        let steps: Vec<Filter> = steps.collect::<Result<_, _>>()?;
        if steps.len() < 2 {
            return Err(InvalidChart::missing("step", "a search for each of at least two steps"));
        }
        let user = Field::new(table, keys.get("user").unwrap_or("user"));
        let within = keys.seconds("within")?.unwrap_or(DAY_SECONDS);
        Ok(Funnel { events, user, steps, within, has_previous: keys.is_set("previous")? })
    }

    pub(super) fn title(&self) -> String {
        let steps = Vec::from_iter(self.steps.iter().map(Filter::to_string));
        self.events.titled(&format!("Funnel {}", steps.join(" → ")))
    }

    /// The percentage who took all steps, of those whose time for it ran out in the alert's window. Later starters may
    /// still finish, so there is no value while they are the only ones. If nobody took the first step, it is 0.
    pub(super) fn alert_sql(&self) -> String {
        format!(
            "{histories},\nusers as (\n  select funnel_steps(history, {within}, \
             cast(extract(epoch from :to) * 1e6 as bigint) - {within}) as steps,\n         \
             funnel_steps(history, {within}) > 0 as has_started from histories)\n\
             select {service}coalesce({percent}, 0) as percent\nfrom users\n\
             having {first} > 0 or count(*) filter (where has_started) = 0",
            histories = self.histories(&format!(":from - {}", interval(self.within))),
            within = self.within * SECOND,
            service = service_label(&self.events.filter),
            percent = self.percent(),
            first = reached(1),
        )
    }

    /// One row, with the users of each step, and then the percentage who took all.
    pub fn sql(&self) -> String {
        let counts = (1..=self.steps.len()).map(|step| format!("{} as step_{step},\n       ", reached(step)));
        format!(
            "{histories},\nusers as (\n  select funnel_steps(history, {within}) as steps from histories)\n\
             select {counts}{percent} as percent\nfrom users",
            histories = self.histories(":from"),
            within = self.within * SECOND,
            counts = String::from_iter(counts),
            percent = self.percent(),
        )
    }

    /// The start of a `with`, whose table `histories` has each user's events from `start` on.
    fn histories(&self, start: &str) -> String {
        let conditions = Vec::from_iter(self.steps.iter().map(|step| format!("({})", step.to_sql())));
        let bits = conditions.iter().enumerate();
        let bits = bits.map(|(at, step)| format!("case when {step} then {} else 0 end", 1 << at));
        format!(
            "with events as (\n  select {who} as who, cast(timestamp as bigint) * 256\n         + ({bits}) as event\n  \
             from {rows} and ({any})),\n\
             histories as (\n  select array_agg(event) filter (where who is not null) as history \
             from events group by who)",
            who = self.user.user_hash(),
            bits = Vec::from_iter(bits).join("\n          | "),
            rows = self.events.since(start),
            any = conditions.join(" or "),
        )
    }

    fn percent(&self) -> String {
        format!("100.0 * {} / nullif({}, 0)", reached(self.steps.len()), reached(1))
    }
}

/// The SQL for the number of users who took a step, counted from 1.
fn reached(step: usize) -> String {
    format!("count(*) filter (where steps >= {step})")
}
