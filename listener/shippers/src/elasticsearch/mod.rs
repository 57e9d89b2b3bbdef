//! Elasticsearch's API, as far as log shippers use it: adding documents, and the calls that they make before.
mod bulk;
#[cfg(test)]
mod tests;

pub use bulk::{read_bulk, read_document};

use serde_json::{Value, json};

/// The version that senders are told. Those of the major versions 7, 8 and 9 all write to it.
const VERSION: &str = "8.19.0";

/// What a request asks for.
#[derive(Debug, PartialEq, Eq)]
pub enum Call<'p> {
    /// See [`read_bulk`].
    Bulk {
        /// For actions that name none; may be empty.
        index: &'p str,
    },
    /// See [`read_document`].
    Document {
        /// Where it goes.
        index: &'p str,
        /// It is only returned.
        id: Option<&'p str>,
    },
    /// A handshake, or the setup of something that metlog does not need. This is the response.
    Fixed(Value),
    /// Anything else, such as a search.
    Unsupported,
}

/// `path` has the parts of the path below the API's root.
pub fn call<'p>(method: &str, path: &[&'p str]) -> Call<'p> {
    let reads = matches!(method, "GET" | "HEAD");
    let writes = matches!(method, "POST" | "PUT");
    let is_index = |name: &str| !name.starts_with('_');
    // Whatever is looked for exists, so that senders skip most of their setup.
    let setup = || Call::Fixed(if reads { json!({}) } else { json!({"acknowledged": true}) });
    match *path {
        _ if !reads && !writes => Call::Unsupported,
        ["_bulk"] if writes => Call::Bulk { index: "" },
        [index, "_bulk"] | [index, _, "_bulk"] if writes && is_index(index) => Call::Bulk { index },
        [index, "_doc"] if writes && is_index(index) => Call::Document { index, id: None },
        [index, "_doc" | "_create", id] if writes && is_index(index) => Call::Document { index, id: Some(id) },
        [] if reads => Call::Fixed(json!({
            "name": "metlog", "cluster_name": "metlog", "cluster_uuid": "metlog",
            "version": {"number": VERSION, "build_flavor": "default"},
        })),
        // Logstash and Filebeat send nothing without this response.
        ["_license"] if reads => {
            Call::Fixed(json!({"license": {"uid": "metlog", "type": "basic", "status": "active"}}))
        }
        ["_xpack"] if reads => Call::Fixed(json!({"features": {"ilm": {"available": true, "enabled": true}}})),
        ["_cluster", "health"] if reads => Call::Fixed(json!({"cluster_name": "metlog", "status": "green"})),
        // Rows can be queried as soon as they are accepted.
        ["_refresh"] | [_, "_refresh"] => Call::Fixed(json!({"_shards": {"total": 1, "successful": 1, "failed": 0}})),
        ["_index_template" | "_component_template" | "_template" | "_data_stream" | "_alias", _]
        | ["_ilm", "policy", _]
        | ["_ingest", "pipeline", _]
        | ["_cat", "templates", _] => setup(),
        // A document that is posted here must not seem to be stored.
        [index] if is_index(index) && method != "POST" => setup(),
        _ => Call::Unsupported,
    }
}

/// The body of a response that reports a failure.
pub fn error(status: u16, kind: &str, reason: &str) -> Value {
    let cause = json!({"type": kind, "reason": reason});
    json!({"error": {"root_cause": [cause], "type": kind, "reason": reason}, "status": status})
}
