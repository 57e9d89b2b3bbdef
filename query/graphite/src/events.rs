//! Serves Graphite's `/events/get_data`, which returns log messages as chart annotations. Also counts such messages for
//! the Graphite function `events`.
//!
//! A message has a tag if that is in its `tokens` column or is its `type`. If the request lists `tags`, a message must
//! have all of them, or any of them with `set=union`. Otherwise the messages of type `event` are returned, such as the
//! events of DogStatsD.
use super::request::{ApiError, Parameters, json};
use super::rows::{MetricSource, list_of, quoted, text_of};
use super::series::Series;
use super::{Graphite, seconds_now};
use arrow::array::AsArray;
use arrow::datatypes::TimestampMicrosecondType;
use axum::extract::State;
use axum::response::Response;
use metlog_model::time::{Hour, SECOND};
use metlog_read::columns::Columns;
use metlog_read::error::{Error, ErrorKind};
use metlog_read::permissions::Permissions;
use serde_json::{Value, json};

/// Maximum events in a result; the latest are kept.
const EVENTS_MAX: usize = 1_000;
/// Maximum tags per request.
const TAGS_MAX: usize = 50;
/// Number of payload characters used as the event's title.
const TITLE_CHARACTERS_MAX: usize = 120;
/// The longest time range that is searched, in seconds.
const SECONDS_MAX: i64 = 31 * 86_400;

/// Returns the SQL for the latest matching events. Times are in seconds since 1970 UTC.
fn query(from: i64, until: i64, tags: &[String], is_union: bool) -> String {
    let events = matching(from, until, tags, is_union);
    format!("select timestamp, type, logger, payload, tokens from {events} order by timestamp desc limit {EVENTS_MAX}")
}

/// Counts the events in each second of `from..until`. A second without events is null.
pub(super) async fn count(rows: &dyn MetricSource, from: i64, until: i64, tags: &[String]) -> Result<Series, Error> {
    if tags.len() > TAGS_MAX || until - from > SECONDS_MAX {
        let message = format!("events: at most {TAGS_MAX} tags and {} days", SECONDS_MAX / 86_400);
        return Err(Error::new(ErrorKind::Limit, message));
    }
    let sql = format!(
        "select to_unixtime(timestamp) as t, count(*) as n from {} group by 1",
        matching(from, until, tags, false)
    );
    let mut values = vec![None; (until - from).max(0) as usize];
    for batch in &rows.rows(sql).await?.complete_unless_allowed()? {
        for (at, count) in Columns(batch).numbers("t")?.into_iter().zip(Columns(batch).doubles("n")?) {
            if let Some(value) = usize::try_from(at - from).ok().and_then(|nth| values.get_mut(nth)) {
                *value = count;
            }
        }
    }
    Ok(Series::new("events", (from, until, 1), values))
}

/// Returns the SQL that follows `from`: the table and the `where` clause.
fn matching(from: i64, until: i64, tags: &[String], is_union: bool) -> String {
    let one = |tag: &String| format!("(array_has(tokens, {0}) or type = {0})", quoted(tag));
    let each: Vec<String> = tags.iter().map(one).collect();
    let condition = match each.as_slice() {
        [] => "type = 'event'".to_owned(),
        each => each.join(if is_union { " or " } else { " and " }),
    };
    let date = |at: i64| Hour::of(at.max(0) * SECOND).date();
    format!(
        "messages where dt >= '{}' and dt <= '{}' \
         and timestamp >= to_timestamp_micros({}) and timestamp <= to_timestamp_micros({}) and ({condition})",
        date(from),
        date(until),
        from * SECOND,
        until * SECOND
    )
}

pub(super) async fn get_data(
    State(graphite): State<Graphite>,
    permissions: Permissions,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let now = parameters.now(seconds_now())?;
    let until = parameters.time("until", now)?.unwrap_or(now);
    let from = parameters.time("from", now)?.unwrap_or(until - 86_400).max(until - SECONDS_MAX);
    let tags: Vec<String> =
        parameters.all("tags").iter().flat_map(|tags| tags.split_whitespace()).map(str::to_owned).collect();
    if tags.len() > TAGS_MAX {
        return Err(ApiError::request(format!("more than {TAGS_MAX} tags")));
    }
    let is_union = parameters.get("set") == Some("union");
    let found =
        graphite.rows(permissions).rows(query(from, until, &tags, is_union)).await?.complete_unless_allowed()?;
    let mut events: Vec<Value> = Vec::new();
    for batch in &found {
        let column = |name: &str| batch.column_by_name(name);
        let [r#type, logger, payload] = ["type", "logger", "payload"].map(|name| text_of(batch, name));
        let at = column("timestamp").and_then(|column| column.as_primitive_opt::<TimestampMicrosecondType>().cloned());
        let tokens = list_of(batch, "tokens");
        let (Some(at), Some(r#type), Some(logger), Some(payload), Some(tokens)) = (at, r#type, logger, payload, tokens)
        else {
            continue;
        };
        for row in 0..batch.num_rows() {
            let title = payload.value(row).lines().next().unwrap_or_default();
            let title: String = title.chars().take(TITLE_CHARACTERS_MAX).collect();
            let title = if title.is_empty() { format!("{} {}", r#type.value(row), logger.value(row)) } else { title };
            events.push(json!({
                "id": events.len() + 1, "when": at.value(row).div_euclid(SECOND), "what": title,
                "data": payload.value(row), "tags": tokens.texts(row),
            }));
        }
    }
    Ok(json(&events.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_text_in_the_query() {
        let sql = query(0, 60, &["it's".to_owned(), "b".to_owned()], false);
        assert!(
            sql.contains("((array_has(tokens, 'it''s') or type = 'it''s') and (array_has(tokens, 'b') or type = 'b'))"),
            "{sql}"
        );
        assert!(query(0, 60, &[], false).contains("(type = 'event')"));
    }
}
