//! Shows the [scope](crate::request::scope) of a page that has no search box to show it in.
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_read::filter::quoted;

/// Renders the service and the environment as people type them, each with a link that removes it.
pub(crate) fn chips(request: &RequestContext) -> Html {
    let names = [("service", "service", "All services"), ("environment", "env", "All environments")];

    html! { @for (key, typed, all) in names { @if let Some(name) = request.get(key) { span.chip {
        code { (typed) ":" (visible(&quoted(name))) }
        a href=(request.here_with(&[(key, "")])) title=(all) { "×" span.sr { " " (all) } }
    } } } }
}
