//! The card that groups a search's messages by pattern, and the switch between patterns and rows. A pattern is a
//! payload with its numbers, IDs and addresses masked, such as `took <*>`.
use super::{PATH, PATTERNS};
use crate::part::patterns;
use crate::part::search::Search;
use crate::request::RequestContext;
use crate::view::page::Page;
use maud::{Html, html};

pub(super) fn part(page: &mut Page, request: &RequestContext, search: &Search) {
    let beside = html! {
        span.note { "Numbers, IDs and addresses are masked: click one to make it a field. Changes are from the previous period." }
        (switch(request, search))
    };
    let request = request.clone();
    let filter = search.filter.clone();
    page.card("Patterns", beside, async move { patterns::table(&request, &filter).await });
}

pub(super) fn switch(request: &RequestContext, search: &Search) -> Html {
    html! { @if search.selection.is_none() {
        span.switch { @for (path, title) in [(PATH, "list"), (PATTERNS, "patterns")] {
            a href=(search.link(request, path, &[])) aria-current=[(request.path == path).then_some("true")] { (title) }
        } }
    } }
}
