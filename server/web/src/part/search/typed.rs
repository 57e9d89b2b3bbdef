//! What every search box does with typed text: it leads to the URL of the filter that the text is written out as, so
//! that the box shows what is searched, and a URL means the same in every release.
use crate::request::{RequestContext, address, pairs};
use crate::text::visible;
use axum::extract::Request;
use axum::http::Method;
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Markup, html};
use metlog_model::table::Table;
use metlog_read::filter::typed;

/// The parameter by which a form says that its boxes were typed into, and for which table.
const TYPED: &str = "typed";
/// The names of those boxes.
const BOXES: [&str; 3] = ["filter", "find", "base"];

/// Makes the boxes of a form take what people type.
pub(crate) fn marker(table: Table) -> Markup {
    html! { input type="hidden" name=(TYPED) value=(table.name()); }
}

/// Redirects the requests of forms with a [`marker`].
pub(crate) async fn write_out(request: Request, next: Next) -> Response {
    let mut parameters = pairs(request.uri().query().unwrap_or_default());
    let table = parameters.iter().find(|(key, _)| key == TYPED).and_then(|(_, name)| Table::from_name(name));
    let Some(table) = table.filter(|_| request.method() == Method::GET) else { return next.run(request).await };
    parameters.retain(|(key, _)| key != TYPED);
    for (_, text) in parameters.iter_mut().filter(|(key, _)| BOXES.contains(&key.as_str())) {
        *text = typed::write_out(table, text);
    }
    let parameters = parameters.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    Redirect::to(&address(request.uri().path(), parameters)).into_response()
}

/// A note if the filter in a box probably does not mean what was intended.
pub(crate) fn hint(request: &RequestContext, table: Table, name: &str) -> Markup {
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
