//! The queries of Live, which read stored messages in the *order of arrival*: by `received_at`, and then by `timestamp`.
//!
//! They have no bound on `timestamp`, because a message of any age can arrive, as when an old file is read.
use super::newest::as_many_as_fit;
use crate::part::messages::lookup::listed_columns;
use crate::part::messages::message::{self, Message};
use crate::part::search::Search;
use crate::query::ViewError;
use crate::request::RequestContext;
use metlog_reports::range::{Micros, Range, timestamp};
use serde::Deserialize;

/// The messages that arrived last, the newest first.
pub(super) struct Arrivals {
    pub(super) messages: Vec<Message>,
    /// True if there were too many. The last of `messages` is then the newest of those that are left out.
    pub(super) is_cut: bool,
}

/// Reads the newest `most` matches that have arrived since a time, or fewer if they are very large.
pub(super) async fn newest(
    request: &RequestContext,
    search: &Search,
    since: Micros,
    most: usize,
) -> Result<Arrivals, ViewError> {
    let sql = |limit: usize| {
        format!(
            "select {} from messages where received_at >= {} and ({}) \
             order by received_at desc, timestamp desc limit {}",
            listed_columns(),
            timestamp(since),
            search.filter.to_sql(),
            limit + 1
        )
    };
    let (rows, limit) = as_many_as_fit(request, most, sql).await?;
    Ok(Arrivals { messages: message::from_rows(&rows.batches)?, is_cut: rows.len() > limit })
}

/// Returns the SQL condition for what arrived from `since` up to the message that has the times `received_at` and `at`.
pub(super) fn between(since: Micros, received_at: Micros, at: Micros) -> String {
    let [since, received_at, at] = [since, received_at, at].map(timestamp);
    format!(
        "received_at >= {since} and received_at <= {received_at} and (received_at < {received_at} or timestamp <= {at})"
    )
}

#[derive(Deserialize)]
struct Extent {
    earliest: Option<Micros>,
    latest: Option<Micros>,
}

/// Reads the time range that holds all matches that meet an SQL condition, or `None` if there are none.
pub(super) async fn range(
    request: &RequestContext,
    search: &Search,
    condition: &str,
) -> Result<Option<Range>, ViewError> {
    let sql = format!(
        "select min(timestamp) as earliest, max(timestamp) as latest from messages where ({condition}) and ({})",
        search.filter.to_sql()
    );
    let extent: Option<Extent> = request.query(&sql).await?.parse()?.pop();
    Ok(extent.and_then(|it| Some(Range::from_instants(it.earliest?, it.latest?.saturating_add(1)))))
}
