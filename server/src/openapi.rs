//! Assembles a server's OpenAPI document from a listener's paths and the paths for alerts, SQL, Prometheus, Graphite,
//! Jaeger and Zipkin.
use metlog_api::sql;
use metlog_runtime::openapi::Description;
use metlog_traces::{jaeger, zipkin};
use serde_json::{Value, json};
use std::sync::LazyLock;

const PARTS: &[Description] = &[
    crate::alerts::OPENAPI,
    crate::incidents::OPENAPI,
    crate::keep::OPENAPI,
    crate::servers::OPENAPI,
    metlog_http::ready::OPENAPI,
    metlog_http::iceberg::OPENAPI,
    sql::OPENAPI,
    crate::reports::OPENAPI,
    metlog_promql::OPENAPI,
    crate::prometheus_rules::OPENAPI,
    metlog_graphite::OPENAPI,
    jaeger::OPENAPI,
    zipkin::OPENAPI,
];

static DOCUMENT: LazyLock<String> = LazyLock::new(|| {
    let mut document: Value = serde_json::from_str(&metlog_http::openapi::document(PARTS)).unwrap_or_default();
    let partial = "Answer even if some rows cannot be read. The header `metlog-partial` then has the reason.";
    for part in [metlog_graphite::OPENAPI, jaeger::OPENAPI, zipkin::OPENAPI] {
        add_flag(&mut document, part, "partial", partial);
    }
    add_flag(&mut document, metlog_promql::OPENAPI, "strict", "Fail instead of warning if some rows cannot be read.");
    document.to_string()
});

/// Adds a boolean query parameter to every path of one API.
fn add_flag(document: &mut Value, api: Description, name: &str, description: &str) {
    let schema = json!({"type": "boolean", "default": false});
    let flag = json!({"name": name, "in": "query", "description": description, "schema": schema});
    for (path, _) in api.to_json()["paths"].as_object().into_iter().flatten() {
        match &mut document["paths"][path]["parameters"] {
            Value::Array(parameters) => parameters.push(flag.clone()),
            none => *none = json!([flag]),
        }
    }
}

/// Returns the OpenAPI document that `/api` serves, as JSON.
pub fn openapi_document() -> &'static str {
    DOCUMENT.as_str()
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_http::openapi::parts;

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
    fn every_route_that_reads_rows_waits_for_the_whole_input() {
        let of_grpc = jaeger::grpc_methods().into_iter().map(|name| format!("/jaeger.api_v3.QueryService/{name}"));
        let mut paths = Vec::from_iter(of_grpc);
        for part in PARTS {
            paths.extend(part.to_json()["paths"].as_object().unwrap().keys().cloned());
        }
        paths.retain(|path| !metlog_http::is_query_path(path));
        paths.sort();
        assert_eq!(paths, ["/functions", "/functions/{name}", "/health/ready", "/version"]);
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
