//! How the listener reads log files, and what it cannot read or understand in them and in syslog.
use crate::part::block;
use crate::text::visible;
use maud::{Markup, html};

/// Maximum problems listed.
const PROBLEMS_MAX: usize = 20;
/// Maximum logs whose plans are listed.
const PLANS_MAX: usize = 200;

/// Nothing if there are no problems.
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

/// Each log's path with the lines of its plan. Nothing if there are no logs.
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
