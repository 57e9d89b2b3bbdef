//! The card that groups a search's messages by pattern, and the switch between patterns and rows. A pattern is a
//! payload with its numbers, IDs and addresses masked, such as `took <*>`.
use super::{PATH, PATTERNS};
use crate::part::patterns;
use crate::part::search::Search;
use crate::request::RequestContext;
use crate::view::page::Page;
use maud::{Markup, html};

pub(super) fn part(page: &mut Page, request: &RequestContext, search: &Search) {
    let beside = html! {
        span.note { "Numbers, IDs and addresses are masked. Changes are from the previous period." }
        (switch(request))
    };
    let request = request.clone();
    let filter = search.filter.clone();
    page.card("Patterns", beside, async move { patterns::table(&request, &filter).await });
}

pub(super) fn switch(request: &RequestContext) -> Markup {
    let kept = ["filter", "by", "columns"].map(|name| (name, request.get(name).unwrap_or_default()));
    html! {
        span.switch { @for (path, title) in [(PATH, "rows"), (PATTERNS, "patterns")] {
            a href=(request.link(path, &kept)) aria-current=[(request.path == path).then_some("true")] { (title) }
        } }
    }
}
