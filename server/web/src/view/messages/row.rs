//! The page of one message: the full contents, filter links for each value, a link to the trace, and the surrounding
//! messages.
use super::lookup::find;
use super::message::{self, Message};
use super::{PATH, context, rows};
use crate::cell::time;
use crate::part::block;
use crate::part::search::Search;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::{self, visible};
use crate::view::page::Page;
use axum::response::Html;
use maud::{Markup, html};

pub(super) async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Message");
    page.script("messages.js");
    let search = Search::new(&request, PATH);
    page.now(html! { p { a href=(rows::back(&request, &search)) { "← All logs" } } });
    page.later("Message", whole(request.clone()));
    page.card("Context", context::switch(&request), async move {
        let message = find(&request).await?;
        context::show(&request, &search, &message).await
    });
    page
}

/// Serves the message without the page frame, for expanding a row of the list.
pub(super) async fn alone(request: RequestContext) -> Html<String> {
    Html(block::build(whole(request)).await.into_string())
}

async fn whole(request: RequestContext) -> Result<Markup, ViewError> {
    Ok(fields(&request, &Search::new(&request, PATH), &find(&request).await?))
}

fn fields(request: &RequestContext, search: &Search, message: &Message) -> Markup {
    let filters = |column: &str, value: &str| {
        html! {
            td.act {
                a href=(search.with(request, column, "=", value)) title="Filter for this value" { "+" span.sr { " filter for this value" } }
                " "
                a href=(search.with(request, column, "!=", value)) title="Filter out this value" { "−" span.sr { " filter out this value" } }
            }
        }
    };
    html! {
        div.message {
            (text::block(&message.text("payload")))
            (message.long_fields())
            p.acts {
                a href=(rows::address(request, search, message, &message.id())) { "Permalink and context" }
                @if let Some(trace) = message.trace() {
                    @let span = message.span().map(|span| format!("#span-{span}")).unwrap_or_default();
                    " · " a.trace href={ (request.link(&format!("/traces/{trace}"), &[])) (span) } { "View trace" }
                }
            }
            table.data.fields { tbody {
                tr { th scope="row" { "timestamp" } td { (time(message.timestamp)) } td.act {} }
                @for (name, cell) in message.columns.iter().filter(|(name, _)| *name != "payload") {
                    tr { th scope="row" { (name) } td { @if *name == "severity" { (message::severity(&cell.text())) } @else { (cell.show()) } }
                        @if cell.time().is_some() { td.act {} } @else { (filters(name, &cell.text())) } }
                }
                @for token in &message.tokens { tr { th scope="row" { "token" } td { (visible(token)) } (filters("token", token)) } }
                @for (key, value) in message.fields.iter().filter(|(_, value)| !text::has_lines(value)) {
                    tr { th scope="row" { span.note { "fields." } (visible(key)) } td { (text::cell(value)) } (filters(&format!("fields.{key}"), value)) }
                }
            } }
        }
    }
}
