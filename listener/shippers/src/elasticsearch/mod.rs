//! The part of Elasticsearch's API that log shippers use: adding documents, and the setup calls that come first.
mod bulk;
mod index;
#[cfg(test)]
mod tests;

pub use bulk::{Listing, read_bulk, read_document};

use serde_json::{Value, json};

/// The version that is reported to senders. Senders of the major versions 7, 8 and 9 all accept it.
const VERSION: &str = "8.19.0";
/// A placeholder for the dates that clients require in responses.
const EPOCH: &str = "1970-01-01T00:00:00Z";

/// What a request asks for.
#[derive(Debug, PartialEq, Eq)]
pub enum Call<'p> {
    /// A `_bulk` request; see [`read_bulk`].
    Bulk {
        /// The default index for actions without one. May be empty.
        index: &'p str,
    },
    /// A single document; see [`read_document`].
    Document {
        /// The document's index.
        index: &'p str,
        /// The document's ID, which is only echoed in the response.
        id: Option<&'p str>,
    },
    /// A handshake, or the setup of something that metlog does not need. Holds the response to send.
    Fixed(Value),
    /// Anything else, such as a search.
    Unsupported,
}

/// Classifies a request. `path` holds the segments of the path below the API's root.
pub fn call<'p>(method: &str, path: &[&'p str]) -> Call<'p> {
    let reads = matches!(method, "GET" | "HEAD");
    let writes = matches!(method, "POST" | "PUT");
    let is_index = |name: &str| !name.starts_with('_');
    // Answer requests for templates, policies and indexes with success, so that senders skip most of their setup.
    let setup = || Call::Fixed(if reads { json!({}) } else { json!({"acknowledged": true}) });
    match *path {
        _ if !reads && !writes => Call::Unsupported,
        ["_bulk"] if writes => Call::Bulk { index: "" },
        [index, "_bulk"] | [index, _, "_bulk"] if writes && is_index(index) => Call::Bulk { index },
        [index, "_doc"] if writes && is_index(index) => Call::Document { index, id: None },
        [index, "_doc" | "_create", id] if writes && is_index(index) => Call::Document { index, id: Some(id) },
        [] if reads => Call::Fixed(info()),
        // Logstash and Filebeat send nothing without this response.
        ["_license"] if reads => Call::Fixed(json!({"license": {
            "uid": "metlog", "type": "basic", "status": "active", "issuer": "metlog", "issued_to": "metlog",
            "issue_date": EPOCH, "issue_date_in_millis": 0, "start_date_in_millis": 0,
        }})),
        ["_xpack"] if reads => Call::Fixed(json!({"features": {"ilm": {"available": true, "enabled": true}}})),
        ["_cluster", "health"] | ["_cluster", "health", _] if reads => Call::Fixed(health()),
        // Nothing to refresh: rows can be queried as soon as they are accepted.
        ["_refresh" | "_flush"] | [_, "_refresh" | "_flush"] => {
            Call::Fixed(json!({"_shards": {"total": 1, "successful": 1, "failed": 0}}))
        }
        ["_index_template", _] if reads => Call::Fixed(json!({"index_templates": []})),
        ["_component_template", _] if reads => Call::Fixed(json!({"component_templates": []})),
        ["_data_stream", _] if reads => Call::Fixed(json!({"data_streams": []})),
        ["_index_template" | "_component_template" | "_template" | "_data_stream" | "_alias", _]
        | ["_ilm", "policy", _]
        | ["_ingest", "pipeline", _]
        | ["_cat", "templates", _] => setup(),
        [index, "_mapping" | "_settings"] | [index, "_alias" | "_aliases", _] if is_index(index) => setup(),
        [index] if is_index(index) && reads => setup(),
        // Only PUT, which creates an index. A document that is sent here by POST must not seem to be stored.
        [index] if is_index(index) && method == "PUT" => {
            Call::Fixed(json!({"acknowledged": true, "shards_acknowledged": true, "index": index}))
        }
        _ => Call::Unsupported,
    }
}

/// The response for the API's root. The Java client throws an exception if any of these keys is missing.
fn info() -> Value {
    let version = json!({
        "number": VERSION, "build_flavor": "default", "build_type": "metlog", "build_hash": "metlog",
        "build_date": EPOCH, "build_snapshot": false, "lucene_version": "9.12.2",
        "minimum_wire_compatibility_version": "7.17.0", "minimum_index_compatibility_version": "7.0.0",
    });
    // Clients of version 7 compare the tagline.
    json!({
        "name": "metlog", "cluster_name": "metlog", "cluster_uuid": "metlog", "version": version,
        "tagline": "You Know, for Search",
    })
}

/// The cluster's health. The Java client throws an exception if any of these keys is missing.
fn health() -> Value {
    json!({
        "cluster_name": "metlog", "status": "green", "timed_out": false, "number_of_nodes": 1,
        "number_of_data_nodes": 1, "active_primary_shards": 1, "active_shards": 1, "relocating_shards": 0,
        "initializing_shards": 0, "unassigned_shards": 0, "unassigned_primary_shards": 0,
        "delayed_unassigned_shards": 0, "number_of_pending_tasks": 0, "number_of_in_flight_fetch": 0,
        "task_max_waiting_in_queue_millis": 0, "active_shards_percent_as_number": 100.0,
    })
}

/// The body of a response that reports a failure.
pub fn error(status: u16, kind: &str, reason: &str) -> Value {
    let cause = json!({"type": kind, "reason": reason});
    json!({"error": {"root_cause": [cause], "type": kind, "reason": reason}, "status": status})
}
