//! Lists what can be queried: tables with their columns, types and descriptions, and functions.
use crate::part::table::kind;
use crate::request::RequestContext;
use axum::Json;
use axum::response::{IntoResponse, Response};
use metlog_model::table::{PARTITION_COLUMNS, Table};
use serde_json::json;

/// The SQL that lists each function once, however many signatures the function has.
pub(super) const FUNCTIONS: &str =
    "select routine_name as name, min(description) as description, min(syntax_example) as example
from information_schema.routines group by 1 order by 1";

/// The name, type and meaning of each column of `senders`, which is not a stored table.
const SENDERS: [(&str, &str, &str); 12] = [
    ("sender", "string", "sender ID; changes each time a client starts"),
    ("hostname", "string", "host"),
    ("logger", "string", "logger"),
    ("pid", "bigint", "process"),
    ("datagrams", "bigint", "accepted"),
    ("lost", "bigint", "gaps in its sequence numbers"),
    ("late", "bigint", "arrived out of order"),
    ("duplicates", "bigint", "duplicate datagrams, rejected"),
    ("dropped", "bigint", "dropped by the client before sending"),
    ("first_seen", "timestamp", "when the first datagram was received"),
    ("last_seen", "timestamp", "when the last datagram was received"),
    ("implausible", "bigint", "rejected: implausibly high sequence number"),
];

/// A table, as the editor's side panel and its completions show it.
pub(super) struct Listed {
    pub(super) name: &'static str,
    /// A description of what one row of the table is.
    pub(super) row: &'static str,
    /// A query for a few example rows.
    pub(super) sample: String,
    /// The name, type and meaning of each column.
    pub(super) columns: Vec<(String, String, String)>,
}

pub(super) fn listed(request: &RequestContext) -> Vec<Listed> {
    let seen = Table::ALL.into_iter().filter(|table| request.rights.sees_table(*table));
    let mut all: Vec<Listed> = seen
        .map(|table| {
            let definition = table.definition();
            let own = definition
                .columns
                .iter()
                .map(|column| (column.field.name().clone(), kind(column.field.data_type()), plain(column.meaning)));
            let of_path = PARTITION_COLUMNS
                .iter()
                .map(|(name, of)| ((*name).to_owned(), kind(of), "from the object's path, in UTC".to_owned()));
            let sample = format!(
                "select * from {}\nwhere {time} >= :from and {time} < :to\norder by {time} desc\nlimit 20",
                table.name(),
                time = definition.time
            );
            Listed { name: table.name(), row: definition.row, sample, columns: own.chain(of_path).collect() }
        })
        .collect();
    if request.site.sees_listeners() {
        let columns = SENDERS.map(|(name, kind, meaning)| (name.to_owned(), kind.to_owned(), meaning.to_owned()));
        all.push(Listed {
            name: "senders",
            row: "One row per sender known to a running listener; not stored.",
            sample: "select * from senders order by lost desc limit 20".to_owned(),
            columns: columns.into(),
        });
    }
    all
}

/// Converts a line of Markdown to plain text by removing the backticks.
pub(super) fn plain(markdown: &str) -> String {
    markdown.replace('`', "")
}

/// Serves the tables and SQL functions as JSON, for completion in the editor.
pub(super) async fn as_json(request: RequestContext) -> Response {
    let column =
        |(name, kind, meaning): &(String, String, String)| json!({"name": name, "type": kind, "meaning": meaning});
    let table = |it: &Listed| json!({"name": it.name, "columns": Vec::from_iter(it.columns.iter().map(column))});
    let tables = Vec::from_iter(listed(&request).iter().map(table));
    let mut functions = request.query(FUNCTIONS).await.map(|rows| rows.texts()).unwrap_or_default();
    functions.retain(|name| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'));
    Json(json!({"tables": tables, "functions": functions})).into_response()
}
