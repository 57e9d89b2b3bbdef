//! The cards that show how the listener parses log files, and any problems with reading log files and syslog.
use crate::part::block;
use crate::text::visible;
use maud::{Markup, html};

/// The most problems that are listed.
const PROBLEMS_MAX: usize = 20;
/// The most logs that are listed with their plans. A plan says where a log's lines have the time, level and text.
const PLANS_MAX: usize = 200;

/// Renders the card of problems, or nothing if there are none.
pub(super) fn card(problems: &[String]) -> Markup {
    html! {
        @if !problems.is_empty() {
            section.card #logs {
                div.card-head { h2 { "Log files and syslog" } span.note { "not read as written, since the start" } }
                ul { @for problem in problems.iter().take(PROBLEMS_MAX) { li { (visible(problem)) } } }
                @if problems.len() > PROBLEMS_MAX { (block::truncated(PROBLEMS_MAX, Some(problems.len() as u64))) }
            }
        }
    }
}

/// Renders each log's path with the plan for parsing the log, or nothing if there are no logs.
pub(super) fn plans(logs: &[(String, Vec<String>)]) -> Markup {
    html! {
        @if !logs.is_empty() {
            section.card #plans {
                div.card-head { h2 { "Log files" } span.note { "where their lines have the time, level and text" } }
                ul {
                    @for (path, plan) in logs.iter().take(PLANS_MAX) {
                        li { code { (visible(path)) } @for line in plan { br; (visible(line)) } }
                    }
                }
                @if logs.len() > PLANS_MAX { (block::truncated(PLANS_MAX, Some(logs.len() as u64))) }
            }
        }
    }
}
