//! Describes a plan to the user: where the time, the level and the text are, and then each assumption together with the
//! option that overrides it.
use super::grouped;
use crate::parse::plan::Plan;
use crate::parse::read::Observed;
use crate::parse::time::{TimeReader, Zone};
use metlog_model::time::Hour;

/// The most positions that the description lists for one column.
const PLACES_MAX: usize = 3;

/// The lines of the description, given how the sample's `messages` were parsed with the plan.
pub fn lines(plan: &Plan, messages: &[Observed], times: &TimeReader, now: i64) -> Vec<String> {
    if messages.is_empty() {
        return Vec::new();
    }
    let places = |place: &dyn Fn(&Observed) -> Option<String>| {
        let mut all = grouped(messages.iter().filter_map(|it| Some((place(it)?, ()))));
        all.sort_by_key(|(_, messages)| std::cmp::Reverse(messages.len()));
        all.into_iter().take(PLACES_MAX).map(|(place, _)| place).reduce(|all, next| format!("{all} or {next}"))
    };
    let option = if messages.iter().any(|it| it.keyed.is_some()) { "--severity-key" } else { "--line-regex" };
    let time = places(&time_place).unwrap_or_else(|| "not found".to_owned());
    let level = places(&|it| level_place(plan, it)).unwrap_or_else(|| format!("not found, so info ({option})"));
    let text = places(&|it| Some(text_place(plan, it))).unwrap_or_default();
    let mut lines = vec![format!("plan: time {time}; level {level}; text {text}")];

    let stamps = || messages.iter().filter_map(|it| it.time);
    let verb = |is_guess: bool| if is_guess { "guessed" } else { "found" };
    if stamps().any(|it| it.is_local) && times.zone == Zone::default() {
        lines.push("assumed: times without a zone are in UTC (--time-zone)".to_owned());
    }
    if stamps().any(|it| it.lacks_year) {
        let day = Hour::of(times.last_written(now)).date();
        lines.push(format!("assumed: dates without a year are in the year up to the file's last change, on {day}"));
    }
    if let Some(order) = plan.order {
        lines.push(format!("{}: dates are {} (--time-format)", verb(order.is_guess), order.value.name()));
    }
    let scales = messages.iter().filter_map(|it| it.number).filter_map(|it| Some((it.scale?, it.scale_is_undecided)));
    for (scale, are_open) in grouped(scales) {
        let is_guess = are_open.contains(&true) && plan.scale.is_some_and(|it| it.is_guess);
        lines.push(format!("{}: levels are on the scale of {} (--severity-scale)", verb(is_guess), scale.describe()));
    }
    lines
}

/// Quotes and escapes a key, because text from a file must not reach a terminal unescaped.
fn in_key(key: &str) -> String {
    format!("in {:?}", crate::parse::short(key))
}

fn time_place(message: &Observed) -> Option<String> {
    if message.time.is_none() {
        return message.is_in_container.then(|| "from the container's runtime".to_owned());
    }
    let key = message.keyed.as_ref().or(message.pairs.as_ref()).and_then(|it| it.time_key.as_deref());
    Some(match (key, message.head.and_then(|head| head.columns_before_time(&message.line))) {
        (Some(key), _) => in_key(key),
        _ if message.format == "--line-regex" => "in its group".to_owned(),
        (_, Some(0)) => "at the start".to_owned(),
        (_, Some(columns)) => format!("after column {columns}"),
        _ if message.keyed.is_some() || message.format == "text" => "in the text".to_owned(),
        _ => format!("as in the format {}", message.format),
    })
}

fn level_place(plan: &Plan, message: &Observed) -> Option<String> {
    message.severity?;
    Some(match (message.keyed.as_ref().map(|it| it.severity_key.as_deref()), plan.places.level) {
        (Some(Some(key)), _) => in_key(key),
        (Some(None), _) => "from the text or other fields".to_owned(),
        _ if message.format != "text" || plan.has_json_after_header => "in the header or after it".to_owned(),
        (_, Some(place)) if place.is_before_time || plan.places.is_undated => format!("in column {}", place.column + 1),
        (_, Some(place)) => format!("in column {} after the time", place.column + 1),
        (_, None) => "near the start".to_owned(),
    })
}

fn text_place(plan: &Plan, message: &Observed) -> String {
    let place = match (&message.keyed, message.format) {
        (Some(keyed), _) => match &keyed.message_key {
            Some(key) => return in_key(key),
            None if keyed.has_message => "from its template",
            None => match &plan.message_key {
                Some(key) => return format!("perhaps {} (--message-key)", in_key(key)),
                None => "not found (--message-key)",
            },
        },
        (_, "combined") => "is the request",
        (_, "syslog") => "after the header",
        (_, "--line-regex") => "as the pattern says",
        _ => "is the line",
    };
    place.to_owned()
}
