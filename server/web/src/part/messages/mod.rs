//! The list of messages, the same in Logs, live, around one message and on a dashboard. The URL chooses its columns and
//! its order.
mod in_text;
pub(crate) mod lookup;
pub(crate) mod message;
mod prefix;

use crate::cell::time;
use crate::part::block;
use crate::part::scroll::ScrollTable;
pub(crate) use crate::part::search::PATH;
use crate::part::search::Search;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::{is_blank, visible};
use maud::{Html, html};
use message::Message;
use metlog_model::table::Table;
use metlog_read::as_typed;
use metlog_reports::chart::{Keys, List, Order};
use metlog_reports::number::iso;

/// The path of the page of one message.
pub(crate) const ROW: &str = "/messages/row";
/// The number of messages on one page.
const ROWS: usize = 100;
/// The most rows that paging can skip. To see further messages, the user must choose another time range.
const SKIP_MAX: usize = 10_000;
/// The most columns that the URL can select.
const COLUMNS_MAX: usize = 20;
const TIME: &str = "timestamp";

/// Returns the columns that the URL selects, besides the time.
pub(crate) fn columns(request: &RequestContext) -> Vec<&str> {
    let names = request.get("columns").unwrap_or(List::USUAL_COLUMNS).split(',').map(str::trim);
    names.filter(|name| !matches!(*name, "" | TIME)).take(COLUMNS_MAX).collect()
}

/// Returns the name by which users know a column.
pub(crate) fn title(column: &str) -> &str {
    match column {
        TIME => "time",
        "payload" => "message",
        _ => column.strip_prefix("fields.").unwrap_or(column),
    }
}

pub(crate) fn order(request: &RequestContext) -> Order {
    Order::from_text(request.get("sort").unwrap_or_default())
}

/// Returns the positions of the messages that the URL asks for, and of the next one, which shows that there are more.
pub(crate) fn wanted(request: &RequestContext) -> std::ops::Range<usize> {
    let skip: usize = request.get("skip").and_then(|skip| skip.parse().ok()).unwrap_or(0).min(SKIP_MAX);
    skip..skip + ROWS + 1
}

/// Reads the [`wanted`] messages of a search.
pub(crate) async fn read(request: &RequestContext, search: &Search) -> Result<Vec<Message>, ViewError> {
    let wanted = wanted(request);
    let order = order(request).sql(&search.filter);
    lookup::page(request, &search.condition(request), &order, wanted.len(), wanted.start).await
}

/// Reads and renders one page of the messages that match a search.
pub(crate) async fn page(request: RequestContext, search: Search) -> Result<Html, ViewError> {
    Ok(show(&request, &search, read(&request, &search).await?))
}

/// Renders the [`wanted`] messages of a search.
pub(crate) fn show(request: &RequestContext, search: &Search, mut messages: Vec<Message>) -> Html {
    let skip = wanted(request).start;
    let order = order(request);
    let has_more = messages.len() > ROWS;
    messages.truncate(ROWS);
    if messages.is_empty() {
        return nothing(skip, search);
    }
    html! {
        (table(request, search, &messages, Purpose::Results(&order)))
        (pages(request, &order, skip, messages.len(), has_more))
    }
}

/// Renders a saved list as Logs would, so that its headings and further pages lead there.
pub(crate) async fn saved(request: &RequestContext, keys: &Keys) -> Result<Html, ViewError> {
    let columns = keys.all("columns").join(",");
    let parameters = [
        ("from", request.range.from.as_str()),
        ("to", &request.range.to),
        ("zone", request.get("zone").unwrap_or_default()),
        ("filter", keys.get("filter").unwrap_or_default()),
        (as_typed::KEY, keys.get(as_typed::KEY).unwrap_or_default()),
        ("sort", keys.get("sort").unwrap_or_default()),
        ("columns", &columns),
    ];
    let parameters = parameters.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let in_logs = RequestContext { path: PATH.to_owned(), parameters, ..request.clone() };
    let search = Search::new(&in_logs, PATH);
    page(in_logs, search).await
}

fn nothing(skip: usize, search: &Search) -> Html {
    let (what, advice) = match (skip, search.filter.is_all() && search.selection.is_none()) {
        (0, true) => {
            ("No messages in this time range.", "Choose a longer range, or send something: metlog send \"hello\".")
        }
        (0, false) => ("No messages match.", "Remove a condition from the filter, or choose a longer range."),
        _ => ("No more messages.", ""),
    };
    block::empty(what, advice)
}

/// Renders links to the previous and the next page. The links pin the range, so that new messages do not shift the
/// pages.
fn pages(request: &RequestContext, order: &Order, skip: usize, count: usize, has_more: bool) -> Html {
    let from = iso(request.range.start);
    let to = iso(request.range.end);
    let turned = |skip: usize| {
        let skip = if skip == 0 { String::new() } else { skip.to_string() };
        request.here_with(&[("from", &from), ("to", &to), ("skip", &skip)])
    };
    let [previous, next] =
        if order.is_newest_first() { ["← Newer", "Older →"] } else { ["← Previous", "Next →"] };
    html! {
        nav.pages aria-label="Pages" {
            @if skip > 0 { a.button href=(turned(skip.saturating_sub(ROWS))) rel="prev" { (previous) } }
            span.note { "Logs " (skip + 1) " to " (skip + count) @if !has_more { " (end of results)" } }
            @if has_more && skip + ROWS <= SKIP_MAX { a.button href=(turned(skip + ROWS)) rel="next" { (next) } }
            @if has_more && skip + ROWS > SKIP_MAX { span.note { "Choose a shorter range to see more." } }
        }
    }
}

/// What a table of messages shows.
#[derive(Clone, Copy)]
pub(crate) enum Purpose<'p> {
    /// The results of a search, in an order that the headings change.
    Results(&'p Order),
    /// The messages around this one.
    Context(&'p Message),
    /// Messages as they arrive, to which further rows are added.
    Live,
}

/// Renders a table of messages.
pub(crate) fn table(request: &RequestContext, search: &Search, messages: &[Message], purpose: Purpose<'_>) -> Html {
    let mut columns = columns(request);
    let has_severity = columns.contains(&"severity");
    let cell = |message: &Message, column: &str| message.show(column, &search.filter, has_severity);
    if !matches!(purpose, Purpose::Live) {
        // Leave out the columns that are empty in every row, so that the payload gets more room.
        columns.retain(|column| *column == "payload" || messages.iter().any(|it| !is_blank(&cell(it, column))));
    }
    let headings = html! { @for column in [TIME].iter().chain(&columns) { (heading(request, column, purpose)) } };
    ScrollTable::new("Logs", "data list").cells(headings).show(html! { @for message in messages {
        @let is_this = matches!(purpose, Purpose::Context(this) if this.is(message));
        @let classes = [(is_this, "this"), (message.is_server_error(), "server-error")];
        @let classes = Vec::from_iter(classes.into_iter().filter_map(|(applies, class)| applies.then_some(class)));
        tr class=[(!classes.is_empty()).then(|| classes.join(" "))] {
            td.t {
                button.open type="button" aria-label="Show details" aria-expanded="false" {}
                a.row href=(address(request, search, message)) title="Show context" {
                    (time(message.timestamp - message.timestamp.rem_euclid(1_000)))
                }
            }
            @for column in &columns { td class=(class(column)) { (cell(message, column)) } }
        }
    } })
}

/// Renders a column's heading, with a link that sorts by the column, or reverses its order.
fn heading(request: &RequestContext, column: &str, purpose: Purpose<'_>) -> Html {
    let name = visible(title(column));
    let order = match purpose {
        Purpose::Results(order) if Order::can_sort(column) => order,
        _ => return html! { th scope="col" { (name) } },
    };
    let is_sorted = order.column == column;
    // Users look for the newest, the largest and the most severe, which has the lowest number. Names start at A.
    let is_name = Table::Messages.schema().field_with_name(column).is_ok_and(|it| !it.data_type().is_primitive());
    let starts_ascending = is_name || matches!(column, "severity" | "service");
    let descends_next = if is_sorted { !order.is_descending } else { !starts_ascending };
    let sort = if descends_next { format!("-{column}") } else { column.to_owned() };
    let direction = if order.is_descending { "descending" } else { "ascending" };
    html! { th scope="col" aria-sort=[is_sorted.then_some(direction)] {
        a href=(request.here_with(&[("sort", &sort), ("skip", "")])) { (name) }
    } }
}

fn class(column: &str) -> &'static str {
    match column {
        "payload" => "payload",
        "details" => "details",
        "tokens" | "fields" => "wide",
        _ => "value",
    }
}

/// Returns the URL of one message. The URL keeps the search, for the link back to the list.
pub(crate) fn address(request: &RequestContext, search: &Search, message: &Message) -> String {
    let [at, received] = [message.timestamp, message.received_at()].map(|micros| micros.to_string());
    search.link(request, ROW, &[("at", &at), ("id", &message.id()), ("received", &received)])
}
