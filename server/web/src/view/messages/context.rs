//! The messages around one: those of its process, of its logger, or all. The URL says how many.
use super::lookup::{self, Stretch};
use super::message::{self, Message};
use super::rows;
use crate::part::block;
use crate::part::search::Search;
use crate::query::ViewError;
use crate::request::RequestContext;
use maud::{Markup, html};
use metlog_model::table::Table;
use metlog_read::filter::Filter;
use metlog_reports::number::grouped;

/// Messages on each side: at first, added by a click, and at most.
const FIRST: usize = 10;
const STEP: usize = 50;
const MOST: usize = 1_000;
const HOUR: i64 = 3_600 * 1_000_000;

const SCOPES: [(&str, &str); 3] = [("process", "same process"), ("logger", "same logger"), ("all", "all messages")];

fn scope(request: &RequestContext) -> &'static str {
    SCOPES.iter().map(|(name, _)| *name).find(|name| request.get("context") == Some(name)).unwrap_or(SCOPES[0].0)
}

pub(super) fn switch(request: &RequestContext) -> Markup {
    html! {
        span.switch { @for (name, words) in SCOPES {
            @let is_chosen = name == scope(request);
            a href=(request.here_with(&[("context", name)])) aria-current=[is_chosen.then_some("true")] { (words) }
        } }
    }
}

/// The messages before or after.
struct Side {
    /// Its parameter in the URL.
    name: &'static str,
    count: usize,
    /// How far it looks, in µs. Looking further reads more objects, so that waits until the user asks for more.
    reach: i64,
}

impl Side {
    fn of(request: &RequestContext, name: &'static str) -> Side {
        let asked = request.get(name).and_then(|count| count.parse::<usize>().ok());
        Side { name, count: asked.unwrap_or(FIRST).min(MOST), reach: if asked.is_some() { 24 * HOUR } else { HOUR } }
    }

    /// The way to more of them, given how many were found.
    fn more(&self, request: &RequestContext, found: usize, word: &str) -> Markup {
        let link = request.here_with(&[(self.name, &(self.count + STEP).to_string())]);
        html! { p.pages {
            @if found <= self.count && self.reach > HOUR {
                span.note { "No " (word) " messages within a day." }
            } @else if self.count == MOST {
                span.note { "Context is limited to " (grouped(MOST as u64)) " " (word) " messages." }
            } @else {
                a.button href={ (link) "#context" } { "Show " (word) " messages" }
            }
        } }
    }
}

pub(super) async fn show(request: &RequestContext, search: &Search, message: &Message) -> Result<Markup, ViewError> {
    // Without a process ID, as in most log files, the host alone would mix all of its programs.
    let has_no_process = scope(request) == "process" && message.text("pid") == "0";
    let columns: &[&str] = match scope(request) {
        "all" => &[],
        "logger" => &["logger"],
        _ if has_no_process => &["hostname", "pid", "logger"],
        _ => &["hostname", "pid"],
    };
    let before = Side::of(request, "before");
    let after = Side::of(request, "after");
    let at = message.timestamp;
    // Many logs have whole seconds, so messages of the same time must not use up a side.
    let stretches = [
        Stretch { times: at - before.reach..at, is_newest_first: true, limit: before.count + 1 },
        Stretch { times: at..at + 1, is_newest_first: false, limit: MOST },
        Stretch { times: at + 1..at + after.reach, is_newest_first: false, limit: after.count + 1 },
    ];
    let rows = request.query(&lookup::around(message, columns, &stretches)).await?;
    let mut messages = message::of(&rows)?;
    if !messages.contains(message) {
        messages.push(message.clone());
    }
    messages.sort_by_cached_key(|other| (other.timestamp, other.text("received_at")));
    messages.reverse();
    let newer = messages.iter().filter(|other| other.timestamp > at).count();
    let older = messages.iter().filter(|other| other.timestamp < at).count();
    let shown = &messages[newer.saturating_sub(after.count)..messages.len() - older.saturating_sub(before.count)];
    let plain = Search { filter: Filter::all(Table::Messages), ..search.clone() };
    Ok(html! {
        (block::partial(rows.partial.as_deref()))
        @if has_no_process { p.note { "This message has no process ID, so these are from its logger on the same host." } }
        (after.more(request, newer, "newer"))
        (rows::table(request, &plain, shown, Some(&message.id())))
        (before.more(request, older, "older"))
    })
}
