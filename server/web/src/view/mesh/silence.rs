//! Names the [silent probers](super::probers), in the same words on the Mesh page and on the overview.
use super::PATH;
use super::probers::{Cause, Probers, Silent};
use crate::cell::to_the_second;
use crate::partial::SharedQuery;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_reports::number::counted;

/// The most probers that the Mesh page names.
pub(super) const NAMED_MAX: usize = 50;
/// The most probers that the overview names.
const NAMED_ON_OVERVIEW_MAX: usize = 5;

/// The silent probers, for the overview. The queries run once, when a part first needs them.
#[derive(Clone)]
pub(in crate::view) struct Silence {
    request: RequestContext,
    probers: SharedQuery<Probers>,
}

impl Silence {
    pub(in crate::view) fn new(request: &RequestContext) -> Silence {
        let asking = request.clone();
        Silence { request: request.clone(), probers: SharedQuery::new(async move { Probers::read(&asking).await }) }
    }

    /// Returns true if it is known that no prober is silent.
    pub(in crate::view) async fn is_none(&self) -> bool {
        self.probers.get().await.is_ok_and(|probers| probers.silent.is_empty())
    }

    /// Renders the notice with a link to the Mesh page, or nothing if no prober is silent.
    pub(in crate::view) async fn notice(self) -> Html {
        let link = html! { p { a href=(self.request.link(PATH, &[("by", "node")])) { "Mesh" } } };
        match self.probers.get().await {
            Ok(probers) => notice(&probers.silent, NAMED_ON_OVERVIEW_MAX, &link),
            Err(error) if self.request.site.watch.has_mesh() => {
                html! { p.note { "Whether the probers report is not known: " (visible(&error.message)) } }
            }
            Err(_) => html! {},
        }
    }
}

/// Renders a line for each of the first `most` probers, followed by `after`. Renders nothing if there are none.
pub(super) fn notice(silent: &[Silent], most: usize, after: &Html) -> Html {
    let is_fault = silent.iter().any(|it| it.cause != Cause::Left);
    html! { @if !silent.is_empty() { div #silent-probers .banner.warn[is_fault] {
        @for Silent { node, cause, last } in silent.iter().take(most) { p {
            "Node " strong { (visible(node)) } " " (describe(*cause))
            @if let Some(last) = last { " " span.note { "last heard at " (to_the_second(*last)) } }
        } }
        @if silent.len() > most { p { (counted((silent.len() - most) as u64, "more silent node")) } }
        (after)
    } } }
}

fn describe(cause: Cause) -> &'static str {
    match cause {
        Cause::Down => "is down or cut off: its prober is silent, and answers no probes.",
        Cause::Unknown => "is silent: its prober sends no results.",
        Cause::ResultsMissing => "is silent: it answers probes, but its prober's results do not arrive.",
        Cause::Left => "has left the mesh: its prober was stopped.",
    }
}
