//! A funnel: how many users took each of several steps in order, within a time of the first.
use super::events::{Events, service_label};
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

    /// The percentage who took all steps, which is 0 if nobody took the first.
    pub(super) fn alert_sql(&self) -> String {
        format!("select {}coalesce(percent, 0) as percent from ({})", service_label(&self.events.filter), self.sql())
    }

    /// One row, with the users of each step, and then the percentage who took all.
    pub fn sql(&self) -> String {
        let conditions = Vec::from_iter(self.steps.iter().map(|step| format!("({})", step.to_sql())));
        let bits = conditions.iter().enumerate();
        let bits = bits.map(|(at, step)| format!("\n         + case when {step} then {} else 0 end", 1 << at));
        let reached = |step: usize| format!("count(*) filter (where steps >= {step})");
        let counts = (1..=self.steps.len()).map(|step| format!("{} as step_{step},\n       ", reached(step)));
        format!(
            "with events as (\n  select {who} as who, cast(timestamp as bigint) * 256{bits} as event\n  \
             from {rows} and ({any})),\n\
             users as (\n  select funnel_steps(array_agg(event) filter (where who != ''), {within}) as steps \
             from events group by who)\n\
             select {counts}100.0 * {last} / nullif({first}, 0) as percent\nfrom users",
            who = self.user.text(),
            bits = String::from_iter(bits),
            rows = self.events.since(":from"),
            any = conditions.join(" or "),
            within = self.within * SECOND,
            counts = String::from_iter(counts),
            last = reached(self.steps.len()),
            first = reached(1),
        )
    }
}
