//! Describes a plan to the user: where the time, the level and the text are, and then each assumption together with the
//! option that overrides it.
//!
//! ```text
//! plan: time in "logged.time"; level in "level"; text perhaps in "text" (--message-key)
//! assumed: times without a zone are in UTC (--time-zone)
//! ```
//!
//! Each [`Observed`] records how one message of the plan's sample was parsed:
//! - `format` is the name of the message's format. The format of the user's pattern is named after its option,
//!   `--line-regex`.
//! - `keyed` is set for a structured line, such as JSON or a row. It holds the fields, and the keys that supplied the
//!   time, the level and the text.
//! - `pairs` holds the `key=TIME` pairs of a text line that has no other time.
//! - `head` is the time and level that were found near the start of a text line.
//!
//! In this file, a place is a phrase for the user, such as `in "level"` or `after column 2`.
use super::grouped;
use crate::parse::Parser;
use crate::parse::head::examined;
use crate::parse::plan::Plan;
use crate::parse::read::{Keyed, Observed};
use metlog_model::time::Hour;
use std::cmp::Reverse;

/// The most places that the description lists for one column.
const PLACES_MAX: usize = 3;

/// Says where the sample's `messages` have their time, level and text when they are parsed with the plan.
pub(super) fn columns(plan: &Plan, messages: &[Observed]) -> String {
    let time = most_frequent(messages.iter().filter_map(time_place));
    let level = most_frequent(messages.iter().filter_map(|message| level_place(plan, message)));
    let text = most_frequent(messages.iter().map(|message| text_place(plan, message)));
    let is_structured = messages.iter().any(|message| message.keyed.is_some());
    let level_option = if is_structured { "--severity-key" } else { "--line-regex" };
    format!(
        "time {}; level {}; text {}",
        time.as_deref().unwrap_or("not found"),
        level.unwrap_or_else(|| format!("not found, so info ({level_option})")),
        text.unwrap_or_default()
    )
}

/// One line for each assumption that was needed to parse the sample's `messages`.
pub(crate) fn assumptions(plan: &Plan, messages: &[Observed], parser: &Parser, now: i64) -> Vec<String> {
    let times = &parser.times;
    let stamps = Vec::from_iter(messages.iter().filter_map(|message| message.time));
    let mut lines = Vec::new();
    if stamps.iter().any(|stamp| stamp.is_local) && !parser.is_zone_given {
        lines.push(match times.shown {
            Some(zone) => format!("found: times without a zone are in {zone}, by the file's last change (--time-zone)"),
            None => format!("assumed: times without a zone are in {} (--time-zone)", times.own_zone),
        });
    }
    if stamps.iter().any(|stamp| stamp.lacks_year) {
        let day = Hour::of(times.last_written(now)).date();
        lines.push(format!("assumed: dates without a year are in the year up to the file's last change, on {day}"));
    }
    if stamps.iter().any(|stamp| stamp.lacks_date) {
        lines.push("assumed: times without a date are on the days up to the file's last change".to_owned());
    }
    // The plan's order of day, month and year matters only for `unordered` dates, such as `03/04/25`.
    if let Some(order) = plan.order
        && stamps.iter().any(|stamp| stamp.unordered.is_some())
    {
        lines.push(format!("{}: dates are {} (--time-format)", verb(order.is_guess), order.value.name()));
    }
    // Describe each scale on which numeric levels were read. A line's scale is *undecided* if neither the user nor the
    // line's keys determine it, so that the plan had to choose.
    let numbers = messages.iter().filter_map(|message| message.number);
    let scales = numbers.filter_map(|number| Some((number.scale?, number.scale_is_undecided)));
    for (scale, are_undecided) in grouped(scales) {
        let is_guess = are_undecided.contains(&true) && plan.scale.is_some_and(|planned| planned.is_guess);
        lines.push(format!("{}: levels are on the scale of {} (--severity-scale)", verb(is_guess), scale.describe()));
    }
    lines
}

/// The word that introduces a decision of the plan. A decision is a guess if the sample did not prove it.
fn verb(is_guess: bool) -> &'static str {
    if is_guess { "guessed" } else { "found" }
}

/// Joins the most frequent of the places with "or". Returns `None` if there are no places.
fn most_frequent(places: impl Iterator<Item = String>) -> Option<String> {
    // Group equal places. The values are empty, because only the size of each group matters.
    let mut groups = grouped(places.map(|place| (place, ())));
    groups.sort_by_key(|(_, occurrences)| Reverse(occurrences.len()));
    let listed = Vec::from_iter(groups.into_iter().take(PLACES_MAX).map(|(place, _)| place));
    (!listed.is_empty()).then(|| listed.join(" or "))
}

/// Quotes and escapes a key, because text from a file must not reach a terminal unescaped.
fn in_key(key: &str) -> String {
    format!("in {:?}", crate::parse::short(key))
}

/// Says where a message has its time. Returns `None` if the message has no time, not even from a container's runtime.
fn time_place(message: &Observed) -> Option<String> {
    if message.time.is_none() {
        return message.is_in_container.then(|| "from the container's runtime".to_owned());
    }
    let fields = message.keyed.as_ref().or(message.pairs.as_ref());
    if let Some(key) = fields.and_then(|fields| fields.time_key.as_deref()) {
        return Some(in_key(key));
    }
    if message.format == "--line-regex" {
        return Some("in its group".to_owned());
    }
    Some(match message.head.and_then(|head| head.columns_before_time(&message.line)) {
        Some(0) => "at the start".to_owned(),
        Some(columns) => format!("after column {columns}"),
        None if message.keyed.is_some() || message.format == "text" => "in the text".to_owned(),
        None => format!("as in the format {}", message.format),
    })
}

/// Says where a message has its level. Returns `None` if the message has no level.
fn level_place(plan: &Plan, message: &Observed) -> Option<String> {
    message.severity?;
    if let Some(keyed) = &message.keyed {
        return Some(keyed.severity_key.as_deref().map_or_else(|| "from the text or other fields".to_owned(), in_key));
    }
    if message.format != "text" || plan.has_json_after_header {
        return Some("in the header or after it".to_owned());
    }
    // In a text line, the level is either in a column that the plan names, or where a known logger puts it. Columns are
    // counted in the `examined` text: the start of the line, without padding and colours.
    let time = message.head.and_then(|head| head.time);
    let Some((place, _)) = plan.places.find_level(&examined(&message.line), time) else {
        return Some("near the start".to_owned());
    };
    let side = if place.is_before_time || time.is_none() { "" } else { " after the time" };
    Some(format!("in column {}{side}", place.column + 1))
}

/// Says where a message has its text. The format `combined` is the access log of Apache and nginx.
fn text_place(plan: &Plan, message: &Observed) -> String {
    if let Some(keyed) = &message.keyed {
        return text_key(plan, keyed);
    }
    let place = match message.format {
        "combined" => "is the request",
        "syslog" => "after the header",
        "--line-regex" => "as the pattern says",
        _ => "is the line",
    };
    place.to_owned()
}

/// Says where a structured line has its text. A line can have a text without a key for it, if the text was built from a
/// template. The plan's `message_key` is only a suggestion, which the parser does not use.
fn text_key(plan: &Plan, line: &Keyed) -> String {
    if let Some(key) = &line.message_key {
        in_key(key)
    } else if line.has_message {
        "from its template".to_owned()
    } else if let Some(key) = plan.message_key.as_ref().filter(|key| line.fields.get(key).is_some()) {
        format!("perhaps {} (--message-key)", in_key(key))
    } else {
        "not found (--message-key)".to_owned()
    }
}
