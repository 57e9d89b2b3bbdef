//! The controls that add a column to the list of messages, or remove one.
use crate::part::messages::{columns, title};
use crate::request::RequestContext;
use maud::{Html, html};

/// The columns that the menu offers. A single field is added through its link in the sidebar instead.
const OFFERED: [&str; 11] = [
    "severity",
    "service",
    "type",
    "logger",
    "hostname",
    "pid",
    "tokens",
    "payload",
    "details",
    "fields",
    "received_at",
];

/// Adds a column if it is missing. It comes before the payload, which fills the remaining width.
pub(super) fn with<'c>(mut columns: Vec<&'c str>, column: &'c str) -> Vec<&'c str> {
    if !columns.contains(&column) {
        let at = columns.iter().position(|other| *other == "payload").unwrap_or(columns.len());
        columns.insert(at, column);
    }
    columns
}

/// Returns this page's URL with one column added or removed. A removed column no longer sorts the list.
pub(super) fn toggled(request: &RequestContext, column: &str) -> String {
    let mut columns = columns(request);
    let mut sort = request.get("sort").unwrap_or_default();
    match columns.iter().position(|other| *other == column) {
        Some(at) => {
            columns.remove(at);
            if sort.trim_start_matches('-') == column {
                sort = "";
            }
        }
        None => columns = with(columns, column),
    }
    let columns = if columns.is_empty() { "payload".to_owned() } else { columns.join(",") };
    request.here_with(&[("columns", &columns), ("sort", sort), ("skip", "")])
}

pub(super) fn menu(request: &RequestContext) -> Html {
    let chosen = columns(request);
    let others = chosen.iter().filter(|column| !OFFERED.contains(column));
    html! {
        details.choice {
            summary { "Columns" }
            ul { @for column in OFFERED.iter().chain(others) {
                @let is_chosen = chosen.contains(column);
                li { a href=(toggled(request, column)) aria-current=[is_chosen.then_some("true")] {
                    @if is_chosen { "✓ " } @else { "+ " } (title(column))
                } }
            } }
            p.note { "To add a field, use its “column” link in the field list, or select a part of a line." }
        }
    }
}
