//! The cards that show how the listener parses log files, and any problems with reading log files and syslog.
use crate::part::block;
use crate::text::visible;
use maud::{Html, html};

/// The most problems that are listed.
const PROBLEMS_MAX: usize = 20;
/// The most logs that are listed with their plans. A plan says where a log's lines have the time, level and text.
const PLANS_MAX: usize = 200;

/// Renders the card of problems, or nothing if there are none.
pub(super) fn card(problems: &[String]) -> Html {
    if problems.is_empty() {
        return html! {};
    }
    let body = html! {
        ul { @for problem in problems.iter().take(PROBLEMS_MAX) { li { (visible(problem)) } } }
        @if problems.len() > PROBLEMS_MAX { (block::truncated(PROBLEMS_MAX, Some(problems.len() as u64))) }
    };
    block::card("logs", "Log files and syslog", "not read as written, since the start", body)
}

/// Renders each log's path with the plan for parsing the log, or nothing if there are no logs.
pub(super) fn plans(logs: &[(String, Vec<String>)]) -> Html {
    if logs.is_empty() {
        return html! {};
    }
    let body = html! {
        ul {
            @for (path, plan) in logs.iter().take(PLANS_MAX) {
                li { code { (visible(path)) } @for line in plan { br; (visible(line)) } }
            }
        }
        @if logs.len() > PLANS_MAX { (block::truncated(PLANS_MAX, Some(logs.len() as u64))) }
    };
    block::card("plans", "Log files", "where their lines have the time, level and text", body)
}
