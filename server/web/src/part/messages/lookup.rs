//! The queries for messages: a page of the list, the message of a permalink, a message's context, and the messages of a
//! trace.
use super::message::{self, LISTED_CHARACTERS_MAX, Message, TRACE_KEYS};
use crate::query::ViewError;
use crate::request::RequestContext;
use metlog_engine::trace::Trace;
use metlog_reports::range::{Micros, Range, timestamp};
use std::cmp::Reverse;

/// The select list for one message.
const WHOLE: &str =
    "timestamp, received_at, type, logger, severity, hostname, pid, tokens, payload, fields, env_version";

/// The most messages that one query reads of those that their times do not tell apart.
const SAME_TIME_MAX: usize = 1_000;

/// Returns the select list for messages, with the given SQL for the payload and the fields.
pub(crate) fn columns(payload: &str, fields: &str) -> String {
    WHOLE.replace("payload, fields", &format!("{payload} as payload, {fields} as fields"))
}

/// Returns the select list with shortened texts, so that a hundred long messages do not take a hundred megabytes.
pub(crate) fn listed_columns() -> String {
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

/// Finds the message that a permalink names by its time and ID. Its time of receipt, if given, shortens the search.
pub(crate) async fn find(request: &RequestContext) -> Result<Message, ViewError> {
    let time = |name: &str| request.get(name)?.parse().ok().map(timestamp);
    let at = time("at").ok_or_else(|| ViewError::new("`at` must be a message timestamp in µs"))?;
    let and_received = time("received").map(|received| format!(" and received_at = {received}")).unwrap_or_default();
    let id = request.get("id").unwrap_or_default();

    let mut skip = 0;
    loop {
        let sql = format!(
            "select {WHOLE} from messages where timestamp = {at}{and_received} \
             order by received_at, payload limit {SAME_TIME_MAX} offset {skip}"
        );
        let rows = request.query(&sql).await?;
        if let Some(message) = message::from_rows(&rows.batches)?.into_iter().find(|message| message.id() == id) {
            return Ok(message);
        }
        if rows.len() < SAME_TIME_MAX {
            return Err(ViewError::new(
                "message not found: it may have been deleted from the warehouse, or belong to a logger you cannot access",
            ));
        }
        skip += SAME_TIME_MAX;
    }
}

/// How far to look on one side of a message: for at most `limit` messages, within `reach` µs.
pub(crate) struct Extent {
    pub(crate) limit: usize,
    pub(crate) reach: Micros,
}

/// Reads `message` and its neighbours that have the same values in `columns`, in the order of the list: the newest first.
/// Many logs record only whole seconds, so the time of receipt decides among those with the message's timestamp.
pub(crate) async fn around(
    request: &RequestContext,
    message: &Message,
    columns: &[&str],
    [before, after]: [Extent; 2],
) -> Result<Vec<Message>, ViewError> {
    let [at, received] = [message.timestamp, message.received_at()].map(timestamp);
    let first = timestamp(message.timestamp.saturating_sub(before.reach));
    let last = timestamp(message.timestamp.saturating_add(after.reach));
    let older =
        format!("timestamp >= {first} and timestamp <= {at} and (timestamp < {at} or received_at < {received})");
    let newer = format!("timestamp >= {at} and timestamp < {last} and (timestamp > {at} or received_at > {received})");
    let tied = format!("timestamp = {at} and received_at = {received}");

    let same = String::from_iter(columns.iter().map(|column| format!(" and {column} = {}", message.literal(column))));
    let selected = listed_columns();
    let part = |condition: &str, order: &str, limit: usize| {
        format!(
            "select * from (select {selected} from messages where {condition}{same} order by {order} limit {limit})"
        )
    };
    let parts = [
        part(&older, "timestamp desc, received_at desc, payload", before.limit),
        part(&tied, "payload", SAME_TIME_MAX),
        part(&newer, "timestamp, received_at, payload desc", after.limit),
    ];
    let mut messages = message::from_rows(&request.query(&parts.join(" union all ")).await?.batches)?;

    if !messages.iter().any(|other| other.is(message)) {
        messages.push(message.clone());
    }
    messages.sort_by_cached_key(|other| (Reverse((other.timestamp, other.received_at())), other.text("payload")));
    Ok(messages)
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
