//! Serves the OpenAPI description at `/api`, which is merged from the descriptions of all routers.
use axum::Router;
use axum::http::header;
use axum::routing::get;
use metlog_read::{Permissions, filter};
use metlog_runtime::openapi::Description;
use serde_json::Value;

/// The title, tags and shared components of the OpenAPI 3.1 document, and the route that serves it.
const BASE: Description = Description::new(include_str!("base.json"));

/// Returns all descriptions in order: this crate's routers, then `more`, then the listener's intake routes.
pub fn parts(more: &[Description]) -> Vec<Description> {
    let own = [BASE, crate::access::OPENAPI, crate::monitoring::OPENAPI, crate::status::OPENAPI];
    let live = [crate::fleet::OPENAPI, crate::tail::OPENAPI, filter::OPENAPI];
    [
        &own[..],
        &live,
        more,
        &metlog_listener::OPENAPI,
        &[metlog_listener::SHIPPERS_OPENAPI, metlog_listener::GATEWAY_OPENAPI],
    ]
    .concat()
}

/// Merges all [`parts`] into one JSON document.
pub fn document(more: &[Description]) -> String {
    let mut whole = Value::Null;
    for part in parts(more) {
        merge(&mut whole, part.to_json());
    }
    whole.to_string()
}

/// Merges `more` into `whole`: objects recursively, and lists by appending. Any other value is replaced.
fn merge(whole: &mut Value, more: Value) {
    match (whole, more) {
        (Value::Object(whole), Value::Object(more)) => {
            for (name, value) in more {
                merge(whole.entry(name).or_insert(Value::Null), value);
            }
        }
        (Value::Array(whole), Value::Array(more)) => whole.extend(more),
        (whole, more) => *whole = more,
    }
}

/// Returns the route `/api`. `document` is a function, so that the text is not built before the first request.
pub fn routes(document: fn() -> &'static str) -> Router {
    let show = move |_: Permissions| async move { ([(header::CONTENT_TYPE, "application/json")], document()) };
    BASE.register(Router::new(), Router::route, [("/api", get(show))])
}
