//! Translates the free-form text in a search box into a filter, and redirects to the URL with that filter.
//!
//! For example, `user:u3` becomes an explicit comparison on the field `user`, so that a URL keeps the same meaning in
//! every release. The URL also gets the text [as it was typed](as_typed), which is what the box shows.
use super::{complete, trace_limits};
use crate::request::{RequestContext, address, pairs};
use crate::site::Site;
use crate::text::visible;
use axum::extract::{FromRequestParts, Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_read::filter::{Filter, typed};
use metlog_read::{as_typed, places};
use std::time::Duration;

/// The URL parameter that marks a form's search boxes as typed text. The value names the table.
const TYPED: &str = "typed";
/// How long a search waits for the list of existing fields. After a timeout, the text is translated without the list.
/// If that finds nothing, the results page can still suggest the field that was meant.
const FIELDS_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns true if a URL parameter comes from a search box. The parameter `base` is the Compare page's second box.
fn is_box(name: &str) -> bool {
    metlog_reports::chart::is_search(name) || name == "base"
}

/// Renders the hidden input that makes a form's search boxes accept free-form text.
pub(crate) fn marker(table: Table) -> Html {
    html! { input type="hidden" name=(TYPED) value=(table.name()); }
}

/// Returns the text that a box shows for a filter of this request's URL.
pub(crate) fn shown(request: &RequestContext, table: Table, filter: &str) -> String {
    as_typed::shown(table, filter, request.all(as_typed::KEY))
}

/// Middleware that translates the search boxes of a form with a [`marker`], and redirects to the result.
pub(crate) async fn write_out(State(site): State<Site>, request: Request, next: Next) -> Response {
    let mut parameters = pairs(request.uri().query().unwrap_or_default());
    let table = parameters.iter().find(|(key, _)| key == TYPED).and_then(|(_, name)| Table::from_name(name));
    let Some(table) = table.filter(|_| request.method() == Method::GET) else { return next.run(request).await };
    parameters.retain(|(key, _)| key != TYPED && key != as_typed::KEY);
    let (mut parts, _) = request.into_parts();
    if parts.uri.path() == trace_limits::PATH {
        let filter = parameters.iter_mut().find(|(key, _)| key == "filter");
        let limits = filter.map(|(_, text)| trace_limits::take(text));
        parameters.extend(limits.unwrap_or_default());
    }
    let mut known = Vec::new();
    if parameters.iter().any(|(key, text)| is_box(key) && has_short_names(table, text))
        && let Ok(request) = RequestContext::from_request_parts(&mut parts, &site).await
        && let Ok(Ok(fields)) =
            tokio::time::timeout(FIELDS_TIMEOUT, complete::fields(&request, table, Some(complete::SAMPLE))).await
    {
        known = fields;
        // A search of metrics also applies to Prometheus samples, whose labels are not in `fields`. A standard name
        // such as `host` may be such a label, so treat these names as known.
        let standard = places::STANDARD.iter().filter(|_| table == Table::Metrics);
        known.extend(standard.flat_map(|name| places::of(table, name, &[])));
    }
    let mut texts = Vec::new();
    for (_, text) in parameters.iter_mut().filter(|(key, _)| is_box(key)) {
        let written = typed::write_out_among(table, text, &known);
        if written != text.trim() {
            texts.push((as_typed::KEY.to_owned(), text.trim().to_owned()));
        }
        *text = written;
    }
    parameters.extend(texts);
    let parameters = parameters.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    Redirect::to(&address(parts.uri.path(), parameters)).into_response()
}

/// Returns true if the text names a field without a prefix, or an unknown column. Translating such text needs the list
/// of fields.
pub(super) fn has_short_names(table: Table, text: &str) -> bool {
    let written = typed::write_out(table, text);
    // The translation has added a prefix if the name of a map column, such as `fields`, now occurs more often.
    let has_more = |map: &String| written.matches(map.as_str()).count() > text.matches(map.as_str()).count();
    complete::maps(table).iter().any(has_more) || Filter::parse(table, &written).is_err()
}

/// Renders a warning if the filter in a box probably does not mean what the user intended.
pub(crate) fn hint(request: &RequestContext, table: Table, name: &str) -> Html {
    let Some(hint) = request.get(name).and_then(|text| typed::hint(table, text)) else { return html! {} };
    html! {
        p.banner.warn.hint {
            (hint.message)
            @if let Some(filter) = &hint.filter {
                " Try " a href=(request.here_with(&[(name, filter)])) { code { (visible(filter)) } } "."
            }
        }
    }
}
