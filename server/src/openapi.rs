//! The HTTP API description of a server: a listener's paths, and those of alerts, SQL, Prometheus, Graphite, Jaeger and Zipkin.
use metlog_engine::api::sql;
use metlog_runtime::openapi::Description;
use metlog_traces::{jaeger, zipkin};
use std::sync::LazyLock;

const PARTS: &[Description] = &[
    crate::alerts::OPENAPI,
    crate::incidents::OPENAPI,
    sql::OPENAPI,
    metlog_promql::OPENAPI,
    metlog_graphite::OPENAPI,
    jaeger::OPENAPI,
    zipkin::OPENAPI,
];

static DOCUMENT: LazyLock<String> = LazyLock::new(|| metlog_http::openapi::document(PARTS));

/// The OpenAPI description that `/api` serves, as JSON.
pub fn openapi_document() -> &'static str {
    DOCUMENT.as_str()
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_http::openapi::parts;
    use serde_json::Value;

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
        let separate: usize = parts(PARTS).into_iter().map(|part| operations(part.to_json())).sum();
        assert_eq!(operations(document()), separate);
    }

    #[test]
    fn every_reference_resolves() {
        for text in [openapi_document(), &metlog_http::openapi::document(&[])] {
            let whole: Value = serde_json::from_str(text).unwrap();
            let references = text.split("\"$ref\":\"#").skip(1);
            let pointers: Vec<&str> = references.filter_map(|rest| rest.split('"').next()).collect();
            assert!(pointers.len() > 5);
            for pointer in pointers {
                assert!(whole.pointer(pointer).is_some(), "{pointer}");
            }
        }
    }
}
