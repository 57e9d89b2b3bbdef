//! The page of one message: the full contents, filter links for each value, a link to the trace, and the surrounding
//! messages.
use super::fields::RESOURCE;
use super::{PATH, context, live};
use crate::cell::{Cell, time};
use crate::part::block;
use crate::part::messages::address;
use crate::part::messages::lookup::find;
use crate::part::messages::message::{self, Message};
use crate::part::search::{LIVE, Search};
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::{self, visible};
use crate::view::page::Page;
use axum::response;
use maud::{Html, html};
use metlog_read::filter::Operator;

pub(super) async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Log");
    let search = Search::new(&request, PATH);
    page.now(html! { p { a href=(search.link(&request, PATH, &[])) { "← All logs" } } });
    page.card_with_id("message", "Log", html! {}, whole(request.clone()));
    page.card("Context", context::switch(&request), async move {
        let message = find(&request).await?;
        context::show(&request, &search, &message).await
    });
    page
}

/// Serves the message without the page frame, for expanding a row of the list.
pub(super) async fn alone(request: RequestContext) -> response::Html<String> {
    response::Html(block::build(whole(request)).await.into_string())
}

/// Like [`alone`], for the live message in the request's body.
pub(super) async fn of_line(request: RequestContext, line: String) -> Result<response::Html<String>, ViewError> {
    let message = live::from_lines(&line)?.pop().ok_or_else(|| ViewError::new("the request has no message"))?;
    Ok(response::Html(fields(&request, &Search::new(&request, LIVE), &message).into_string()))
}

/// Returns false for a column that the sender did not fill.
fn is_given(name: &str, cell: &Cell) -> bool {
    !matches!((name, cell.text().as_str()), (_, "") | ("pid", "0"))
}

async fn whole(request: RequestContext) -> Result<Html, ViewError> {
    Ok(fields(&request, &Search::new(&request, PATH), &find(&request).await?))
}

fn fields(request: &RequestContext, search: &Search, message: &Message) -> Html {
    let filters = |column: &str, value: &str| {
        html! {
            td.act {
                a href=(search.with(request, column, Operator::Equal, value)) title="Filter for this value" { "+" span.sr { " filter for this value" } }
                " "
                a href=(search.with(request, column, Operator::NotEqual, value)) title="Filter out this value" { "−" span.sr { " filter out this value" } }
            }
        }
    };
    let short = message.fields.iter().filter(|(_, value)| !text::has_lines(value));
    let (of_sender, own): (Vec<_>, Vec<_>) = short.partition(|(key, _)| key.starts_with(RESOURCE));
    let rows = |fields: &[&(String, String)]| {
        html! { @for (key, value) in fields {
            tr { th scope="row" { (visible(key)) } td { (text::cell(value)) } (filters(&format!("fields.{key}"), value)) }
        } }
    };
    html! {
        div.message {
            (text::block(&message.text("payload")))
            (message.long_fields())
            p.acts {
                a href=(address(request, search, message)) { "Permalink and context" }
                @if let Some(trace) = message.trace() {
                    @let span = message.span().map(|span| format!("#span-{span}")).unwrap_or_default();
                    " · " a.trace href={ (request.link(&format!("/traces/{trace}"), &[])) (span) } { "View trace" }
                }
            }
            table.data.fields { tbody {
                (rows(&own))
                tr { th scope="row" { "time" } td { (time(message.timestamp)) } td.act {} }
                @for (name, cell) in message.columns.iter().filter(|(name, cell)| *name != "payload" && is_given(name, cell)) {
                    tr { th scope="row" { (name) } td { @if *name == "severity" { (message::severity(&cell.text())) } @else { (cell.show()) } }
                        @if cell.time().is_some() { td.act {} } @else { (filters(name, &cell.text())) } }
                }
                @for token in &message.tokens { tr { th scope="row" { "token" } td { (visible(token)) } (filters("token", token)) } }
                (rows(&of_sender))
            } }
        }
    }
}
