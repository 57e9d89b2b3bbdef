//! Reads the groups of messages that take the most bytes.
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;

/// The most loggers or patterns that are listed.
const LISTED_MAX: usize = 15;
/// The SQL for the size of a message: the bytes of the payload, and of the fields' keys and values.
const BYTES: &str = "octet_length(payload) + map_bytes(fields)";

/// Queries the largest groups by the columns `keys`. Each row has these columns, the number of messages `n`, the
/// group's `bytes`, and the `total` bytes of all groups.
pub(super) async fn largest(request: &RequestContext, keys: &str) -> Result<ResultSet, ViewError> {
    let sql = format!(
        "select *, sum(bytes) over () as total from ( \
           select {keys}, count(*) as n, sum(size) as bytes \
           from (select logger, log_pattern(payload) as pattern, {BYTES} as size from messages where {}) group by {keys}) \
         order by bytes desc, {keys} limit {LISTED_MAX}",
        request.range.condition("timestamp")
    );
    request.query(&sql).await
}
