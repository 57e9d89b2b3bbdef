//! Shows the messages before and after one message, from the same process, the same logger, or anywhere. The URL says
//! how many messages to show on each side.
use crate::part::messages::lookup::{self, Extent};
use crate::part::messages::message::Message;
use crate::part::messages::{Purpose, table};
use crate::part::search::Search;
use crate::query::ViewError;
use crate::request::RequestContext;
use maud::{Html, html};
use metlog_reports::number::grouped;

/// The number of messages that each side shows at first.
const FIRST: usize = 10;
/// The number of messages that one click adds to a side.
const STEP: usize = 50;
/// The most messages on one side.
const MOST: usize = 1_000;
const HOUR: i64 = 3_600 * 1_000_000;

/// The choices of which messages count as context: the value of the URL parameter `context`, and a label.
const SCOPES: [(&str, &str); 3] = [("process", "same process"), ("logger", "same logger"), ("all", "all logs")];

fn scope(request: &RequestContext) -> &'static str {
    SCOPES.iter().map(|(name, _)| *name).find(|name| request.get("context") == Some(name)).unwrap_or(SCOPES[0].0)
}

pub(super) fn switch(request: &RequestContext) -> Html {
    html! {
        span.switch { @for (name, words) in SCOPES {
            @let is_chosen = name == scope(request);
            a href=(request.here_with(&[("context", name)])) aria-current=[is_chosen.then_some("true")] { (words) }
        } }
    }
}

/// The context on one side of the message, either before or after.
struct Side {
    /// The name of the URL parameter that holds the count.
    name: &'static str,
    count: usize,
    /// How far to search, in µs. A longer search reads more stored data, so this is an hour until the user asks for
    /// more messages, and then a day.
    reach: i64,
}

impl Side {
    fn from_request(request: &RequestContext, name: &'static str) -> Side {
        let asked = request.get(name).and_then(|count| count.parse::<usize>().ok());
        Side { name, count: asked.unwrap_or(FIRST).min(MOST), reach: if asked.is_some() { 24 * HOUR } else { HOUR } }
    }

    /// Renders a link to more messages on this side, or the reason why there are no more.
    fn more(&self, request: &RequestContext, found: usize, word: &str) -> Html {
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

/// Renders `message` among its neighbours, newest first.
pub(super) async fn show(request: &RequestContext, search: &Search, message: &Message) -> Result<Html, ViewError> {
    // Most log files have no process ID. Match the logger too, since the host alone would mix all programs on the host.
    let has_no_process = scope(request) == "process" && message.text("pid") == "0";
    let columns: &[&str] = match scope(request) {
        "all" => &[],
        "logger" => &["logger"],
        _ if has_no_process => &["hostname", "pid", "logger"],
        _ => &["hostname", "pid"],
    };
    let before = Side::from_request(request, "before");
    let after = Side::from_request(request, "after");

    // One more is read on each side, which shows whether there are more.
    let extents = [&before, &after].map(|side| Extent { limit: side.count + 1, reach: side.reach });
    let messages = lookup::around(request, message, columns, extents).await?;
    let newer = messages.iter().take_while(|other| !other.is(message)).count();
    let older = messages.len() - newer - 1;
    let shown = &messages[newer.saturating_sub(after.count)..messages.len() - older.saturating_sub(before.count)];

    Ok(html! {
        @if has_no_process { p.note { "This message has no process ID, so these are from its logger on the same host." } }
        (after.more(request, newer, "newer"))
        (table(request, search, shown, Purpose::Context(message)))
        (before.more(request, older, "older"))
    })
}
