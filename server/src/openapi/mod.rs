//! The HTTP API description at `/api`: our own paths, Prometheus's, Graphite's, Jaeger's, Zipkin's and the intake's.
use axum::Router;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use metlog_query::api::{graphite, jaeger, sql, zipkin};
use metlog_query::{Permissions, filter};
use metlog_schemas::openapi::Description;
use serde_json::Value;
use std::sync::LazyLock;

/// The title, tags and shared components of the OpenAPI 3.1 document, and the route that serves it.
const BASE: Description = Description::new(include_str!("base.json"));

/// The description of every router.
fn parts() -> impl Iterator<Item = Description> {
    let own = [BASE, crate::access::OPENAPI, crate::monitoring::OPENAPI, crate::status::OPENAPI];
    let fleet = [crate::fleet::OPENAPI, crate::tail::OPENAPI, crate::status::ALERTS_OPENAPI];
    let query =
        [sql::OPENAPI, filter::OPENAPI, metlog_promql::OPENAPI, graphite::OPENAPI, jaeger::OPENAPI, zipkin::OPENAPI];
    own.into_iter()
        .chain(fleet)
        .chain(query)
        .chain(metlog_listener::OPENAPI)
        .chain([metlog_listener::SHIPPERS_OPENAPI, metlog_listener::GATEWAY_OPENAPI])
}

static DOCUMENT: LazyLock<String> = LazyLock::new(|| {
    let mut whole = Value::Null;
    for part in parts() {
        merge(&mut whole, part.to_json());
    }
    whole.to_string()
});

/// Merges in another description's object members and list elements.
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

/// The OpenAPI description that `/api` serves, as JSON.
pub fn openapi_document() -> &'static str {
    DOCUMENT.as_str()
}

/// The route that serves the description.
pub fn routes() -> Router {
    BASE.register(Router::new(), Router::route, [("/api", get(show))])
}

async fn show(_: Permissions) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], openapi_document()).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document() -> Value {
        serde_json::from_str(&DOCUMENT).unwrap()
    }

    #[test]
    fn document_has_the_package_version() {
        assert_eq!(document()["info"]["version"], env!("CARGO_PKG_VERSION"));
    }

    #[test]
    fn parts_do_not_overwrite_each_other() {
        let operations = |part: Value| {
            let items = part["paths"].as_object().unwrap().values();
            let members = items.flat_map(|item| item.as_object().unwrap().values());
            members.filter(|member| member.get("responses").is_some()).count()
        };
        let separate: usize = parts().map(|part| operations(part.to_json())).sum();
        assert_eq!(operations(document()), separate);
    }

    #[test]
    fn every_reference_resolves() {
        let whole = document();
        let references = DOCUMENT.split("\"$ref\":\"#").skip(1);
        let pointers: Vec<&str> = references.filter_map(|rest| rest.split('"').next()).collect();
        assert!(pointers.len() > 5);
        for pointer in pointers {
            assert!(whole.pointer(pointer).is_some(), "{pointer}");
        }
    }
}
