//! Translates the free-form text in a search box into a filter, and redirects to the URL with that filter.
//!
//! For example, `user:u3` becomes the filter `field.user=u3`, so that a URL keeps the same meaning in every
//! release. The URL also gets the text [as it was typed](as_typed), which is what the box shows.
use super::trace_limits;
use crate::request::scope::is_box;
use crate::request::{RequestContext, address, pairs};
use crate::text::visible;
use axum::extract::Request;
use axum::http::Method;
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_read::as_typed;
use metlog_read::filter::typed;
use metlog_reports::calendar::Calendar;
use metlog_reports::chart::Keys;
use metlog_reports::number::iso;
use metlog_reports::range::moment_in;
use regex::{Captures, regex};

/// The URL parameter that marks a form's search boxes as typed text. The value names the table.
const TYPED: &str = "typed";

/// Renders the hidden input that makes a form's search boxes accept free-form text.
pub(crate) fn marker(table: Table) -> Html {
    html! { input type="hidden" name=(TYPED) value=(table.name()); }
}

/// Returns the text that a box shows for a filter of this request's URL.
pub(crate) fn shown(request: &RequestContext, table: Table, filter: &str) -> String {
    as_typed::shown(table, filter, request.all(as_typed::KEY))
}

/// Middleware that translates the search boxes of a form with a [`marker`], and redirects to the result.
pub(crate) async fn write_out(request: Request, next: Next) -> Response {
    let mut parameters = pairs(request.uri().query().unwrap_or_default());
    let table = parameters.iter().find(|(key, _)| key == TYPED).and_then(|(_, name)| Table::from_name(name));
    let Some(table) = table.filter(|_| request.method() == Method::GET) else { return next.run(request).await };
    parameters.retain(|(key, _)| key != TYPED && key != as_typed::KEY);
    let path = request.uri().path();
    if path == trace_limits::PATH {
        let filter = parameters.iter_mut().find(|(key, _)| key == "filter");
        let limits = filter.map(|(_, text)| trace_limits::take(text));
        parameters.extend(limits.unwrap_or_default());
    }
    // A search of a report's rows stays as it was typed.
    let is_of_report = Keys::from_fields(&parameters, "").report().is_some();
    let zone = parameters.iter().find(|(key, _)| key == "zone").and_then(|(_, name)| Calendar::from_name(name));
    let mut texts = Vec::new();
    for (_, text) in parameters.iter_mut().filter(|(key, _)| is_box(key) && !is_of_report) {
        let written = in_zone(&typed::write_out(table, text), zone.unwrap_or_default());
        if written != text.trim() {
            texts.push((as_typed::KEY.to_owned(), text.trim().to_owned()));
        }
        *text = written;
    }
    parameters.extend(texts);
    let parameters = parameters.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    Redirect::to(&address(path, parameters)).into_response()
}

/// Reads the times that a filter compares in the zone in which the page shows times, and writes them in UTC.
pub(super) fn in_zone(filter: &str, calendar: Calendar) -> String {
    // The first alternative skips quoted text.
    let compared =
        regex!(r#""(?:\\"|[^"])*"|((?:^|[ (])(?:timestamp|received_at) ?[!<=>]+ ?)("\d{4}-[^"]*"|\d{4}-[^ ()]*)"#);

    let written = compared.replace_all(filter, |found: &Captures<'_>| {
        let read = |calendar| moment_in(calendar, found.get(2)?.as_str().trim_matches('"'), 0);
        match read(calendar).filter(|at| Some(*at) != read(Calendar::default())) {
            Some(at) => format!("{}{}", &found[1], iso(at)),
            None => found[0].to_owned(),
        }
    });
    written.into_owned()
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
