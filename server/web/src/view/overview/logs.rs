//! What the listener cannot read or understand in log files and syslog.
use crate::part::block;
use crate::text::visible;
use maud::{Markup, html};

/// Maximum problems listed.
const PROBLEMS_MAX: usize = 20;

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
