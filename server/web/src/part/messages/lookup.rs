//! The queries for messages: a page of the list, the message of a permalink, a message's context, and the messages of a
//! trace.
use super::message::{self, LISTED_CHARACTERS_MAX, Message, TRACE_KEYS};
use crate::query::ViewError;
use crate::request::RequestContext;
use metlog_engine::trace::Trace;
use metlog_reports::range::{Micros, Range, timestamp};

/// The select list for one message.
const WHOLE: &str =
    "timestamp, received_at, type, logger, severity, hostname, pid, tokens, payload, fields, env_version";

/// A permalink names a message by its timestamp and ID. At most this many messages with that timestamp are searched.
const SAME_TIME_MAX: usize = 1_000;

/// Returns the select list for messages, with the given SQL for the payload and the fields.
pub(crate) fn columns(payload: &str, fields: &str) -> String {
    WHOLE.replace("payload, fields", &format!("{payload} as payload, {fields} as fields"))
}

/// Returns the select list with shortened texts, so that a hundred long messages do not take a hundred megabytes.
fn listed_columns() -> String {
    let most = LISTED_CHARACTERS_MAX;
    let payload = format!("case when octet_length(payload) > {most} then left(payload, {most}) else payload end");
    columns(&payload, &format!("left_values(fields, {most})"))
}

/// Reads one page of the messages that meet an SQL condition. `order` is SQL too.
pub(crate) async fn page(
    request: &RequestContext,
    condition: &str,
    order: &str,
    limit: usize,
    skip: usize,
) -> Result<Vec<Message>, ViewError> {
    let selected = listed_columns();
    let sql = format!("select {selected} from messages where {condition} order by {order} limit {limit} offset {skip}");
    message::from_rows(&request.query(&sql).await?.batches)
}

/// Reads the text of the newest message that meets an SQL condition.
pub(crate) async fn newest_payload(request: &RequestContext, condition: &str) -> Result<Option<String>, ViewError> {
    Ok(page(request, condition, "timestamp desc", 1, 0).await?.pop().map(|message| message.text("payload")))
}

/// Finds the message that a permalink names by time and ID.
pub(crate) async fn find(request: &RequestContext) -> Result<Message, ViewError> {
    let at: i64 = request
        .get("at")
        .and_then(|at| at.parse().ok())
        .ok_or_else(|| ViewError::new("`at` must be a message timestamp in µs"))?;
    let sql = format!("select {WHOLE} from messages where timestamp = {} limit {SAME_TIME_MAX}", timestamp(at));
    let messages = message::from_rows(&request.query(&sql).await?.batches)?;
    let id = request.get("id").unwrap_or_default();
    let gone = || {
        ViewError::new(
            "message not found: it may have been deleted from the warehouse, or belong to a logger you cannot access",
        )
    };
    messages.into_iter().find(|message| message.id() == id).ok_or_else(gone)
}

/// A span of time from which at most `limit` of the oldest or the newest messages are read.
pub(crate) struct Stretch {
    pub(crate) times: std::ops::Range<Micros>,
    pub(crate) is_newest_first: bool,
    pub(crate) limit: usize,
}

/// Returns the SQL for the messages in `stretches` that have the same values as `message` in `columns`.
pub(crate) fn around(message: &Message, columns: &[&str], stretches: &[Stretch]) -> String {
    let same = String::from_iter(columns.iter().map(|column| format!(" and {column} = {}", message.literal(column))));
    let selected = listed_columns();
    let mut parts = Vec::new();
    for Stretch { times, is_newest_first, limit } in stretches {
        let order = if *is_newest_first { "desc" } else { "asc" };
        parts.push(format!(
            "select * from (select {selected} from messages where timestamp >= {} and timestamp < {}{same} \
             order by timestamp {order}, received_at {order} limit {limit})",
            timestamp(times.start),
            timestamp(times.end)
        ));
    }
    parts.join(" union all ")
}

/// Reads the messages in a range that have a trace's ID in a field or anywhere in their text, most severe first.
pub(crate) async fn of_trace(
    request: &RequestContext,
    trace: &Trace,
    range: &Range,
    limit: usize,
) -> Result<Vec<Message>, ViewError> {
    let ids = format!("('{}', '{}')", trace.id, trace.id.short());
    let selected = listed_columns();
    let sql = format!(
        "select {selected} from messages where {} and ({} or payload ilike '%{}%') \
         order by severity, timestamp, received_at limit {limit}",
        range.condition("timestamp"),
        TRACE_KEYS.map(|key| format!("fields['{key}'] in {ids}")).join(" or "),
        trace.id.short()
    );
    message::from_rows(&request.query(&sql).await?.batches)
}
