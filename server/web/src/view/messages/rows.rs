//! The message list, newest first, with user-selected columns.
use super::message::{self, Message};
use super::{PATH, ROW, lookup};
use crate::cell::time;
use crate::part::block;
use crate::part::scroll::ScrollTable;
use crate::part::search::Search;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use maud::{Markup, html};
use metlog_reports::number::iso;

/// The number of messages on one page.
const ROWS: usize = 100;
/// The most rows that paging can skip. To see older messages, the user must choose another time range.
const SKIP_MAX: usize = 10_000;
/// The default columns besides the time, unless the URL names others.
const USUAL: &str = "severity,service,payload,details";
/// The most columns that the URL can select.
const COLUMNS_MAX: usize = 20;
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

/// Returns the columns that the URL selects.
pub(super) fn columns(request: &RequestContext) -> Vec<&str> {
    request.get("columns").unwrap_or(USUAL).split(',').filter(|name| !name.is_empty()).take(COLUMNS_MAX).collect()
}

/// Returns the value of the URL parameter `columns` with one column added or removed.
pub(super) fn toggled(request: &RequestContext, column: &str) -> String {
    let mut columns = columns(request);
    match columns.iter().position(|other| *other == column) {
        Some(at) => drop(columns.remove(at)),
        None => {
            // Insert before the payload, which fills the remaining width.
            let at = columns.iter().position(|other| *other == "payload").unwrap_or(columns.len());
            columns.insert(at, column);
        }
    }
    if columns.is_empty() { "payload".to_owned() } else { columns.join(",") }
}

pub(super) fn part(page: &mut Page, request: &RequestContext, search: &Search) {
    let beside = html! { (choice(request)) (super::patterns::switch(request)) };
    page.card("Rows", beside, matching(request.clone(), search.clone(), search.condition(request)));
}

fn choice(request: &RequestContext) -> Markup {
    let chosen = columns(request);
    html! {
        details.choice {
            summary { "Columns" }
            ul { @for column in OFFERED {
                @let is_chosen = chosen.contains(&column);
                li { a href=(request.here_with(&[("columns", &toggled(request, column))])) aria-current=[is_chosen.then_some("true")] {
                    @if is_chosen { "✓ " } @else { "+ " } (column)
                } }
            } }
            p.note { "To add a field, use its “column” link in the field list." }
        }
    }
}

/// Renders one page of the messages that meet an SQL condition.
pub(super) async fn matching(request: RequestContext, search: Search, condition: String) -> Result<Markup, ViewError> {
    let skip: usize = request.get("skip").and_then(|skip| skip.parse().ok()).unwrap_or(0).min(SKIP_MAX);
    let (rows, scanned) = lookup::newest(&request, &condition, ROWS + 1, skip).await?;
    let scanned =
        html! { @if let Some(scanned) = scanned { p.note.scanned { "Rows: " (block::scanned(scanned)) "." } } };
    let mut messages = message::from_rows(&rows)?;
    let has_more = messages.len() > ROWS;
    messages.truncate(ROWS);
    if messages.is_empty() {
        return Ok(html! { (nothing(skip, &search)) (scanned) });
    }
    Ok(html! {
        (table(&request, &search, &messages, None))
        (pages(&request, skip, messages.len(), has_more))
        (scanned)
    })
}

fn nothing(skip: usize, search: &Search) -> Markup {
    let (what, advice) = match (skip, search.filter.is_all()) {
        (0, true) => {
            ("No messages in this time range.", "Choose a longer range, or send something: metlog send \"hello\".")
        }
        (0, false) => ("No messages match.", "Remove a condition from the filter, or choose a longer range."),
        _ => ("No more messages.", ""),
    };
    block::empty(what, advice)
}

/// Renders links to newer and older pages. The links pin the range, so that new messages do not shift the pages.
fn pages(request: &RequestContext, skip: usize, count: usize, has_more: bool) -> Markup {
    let from = iso(request.range.start);
    let to = iso(request.range.end);
    let turned = |skip: usize| {
        let skip = if skip == 0 { String::new() } else { skip.to_string() };
        request.here_with(&[("from", &from), ("to", &to), ("skip", &skip)])
    };
    html! {
        nav.pages aria-label="Pages" {
            @if skip > 0 { a.button href=(turned(skip.saturating_sub(ROWS))) rel="prev" { "← Newer" } }
            span.note { "Rows " (skip + 1) " to " (skip + count) @if !has_more { " (end of results)" } }
            @if has_more && skip + ROWS <= SKIP_MAX { a.button href=(turned(skip + ROWS)) rel="next" { "Older →" } }
            @if has_more && skip + ROWS > SKIP_MAX { span.note { "Choose a shorter range to see more." } }
        }
    }
}

/// Renders a table of messages. `this` is the ID of the message to highlight.
pub(super) fn table(request: &RequestContext, search: &Search, messages: &[Message], this: Option<&str>) -> Markup {
    let mut columns = columns(request);
    let has_severity = columns.contains(&"severity");
    let cell = |message: &Message, column: &str| message.show(column, &search.filter, has_severity);
    // Leave out the columns that are empty in every row, so that the payload gets more room.
    columns.retain(|column| *column == "payload" || messages.iter().any(|message| !cell(message, column).0.is_empty()));
    let table = ScrollTable::new("Messages", "data list").caption("Messages, newest first").texts(["time"]);
    let headings = columns.iter().map(|&column| visible(if column == "payload" { "message" } else { column }));
    table.texts(headings).show(html! { @for message in messages {
        @let id = message.id();
        tr class=[(this == Some(&id)).then_some("this")] {
            td.t { a.row href=(address(request, search, message, &id)) { (time(message.timestamp)) } }
            @for column in &columns { td class=(class(column)) { (cell(message, column)) } }
        }
    } })
}

fn class(column: &str) -> &'static str {
    match column {
        "payload" => "payload",
        "details" => "details",
        "pid" => "n",
        "tokens" | "fields" => "wide",
        _ => "value",
    }
}

/// Returns the URL of one message. The URL keeps the search and the columns, for the link back to the list.
pub(super) fn address(request: &RequestContext, search: &Search, message: &Message, id: &str) -> String {
    let at = message.timestamp.to_string();
    let columns = request.get("columns").unwrap_or_default();
    request.link(ROW, &[("at", &at), ("id", id), ("filter", &search.text), ("columns", columns)])
}

/// Returns the URL of the list, with the same search and columns.
pub(super) fn back(request: &RequestContext, search: &Search) -> String {
    let columns = request.get("columns").unwrap_or_default();
    request.link(PATH, &[("filter", &search.text), ("columns", columns)])
}
