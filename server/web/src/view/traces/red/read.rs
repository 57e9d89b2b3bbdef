//! Reads the rate, errors and durations of the spans that the URL selects.
//!
//! Senders may keep only a sample of their spans. A *stored* count is the number of spans that were kept. A *scaled*
//! count estimates the true number: a span that was kept with a probability of 0.1 counts as 10.
use crate::part::durations;
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use crate::view::traces::{search, searched};
use serde::Deserialize;

/// The most services or operations that are listed.
const ROWS_MAX: usize = 300;

/// The condition for spans that serve a request, which are the only ones counted unless the URL selects all kinds.
const SERVED: &str = "kind in ('server', 'consumer')";

/// The share of errors. It is always scaled, since errors are often kept when other spans are not.
const ERROR_PERCENT: &str = "100.0 * coalesce(errors, 0.0) / n";

/// The title, SQL expression and unit of each [`trend`]. `:calls` stands for the column from [`calls`].
pub(super) const TRENDS: [(&str, &str, &str); 3] =
    [("Rate", ":calls", "/s"), ("Error rate", ERROR_PERCENT, "%"), ("95th percentile duration", "p95", "ms")];

/// A row of [`totals`]. Durations are in ms.
#[derive(Deserialize)]
pub(super) struct Totals {
    pub(super) what: String,
    pub(super) calls: u64,
    pub(super) error_percent: f64,
    pub(super) p50: Option<f64>,
    pub(super) p95: Option<f64>,
    pub(super) p99: Option<f64>,
    /// The number of stored spans that report a sampling probability.
    pub(super) sampled: u64,
    pub(super) stored: u64,
}

pub(super) fn is_scaled(request: &RequestContext) -> bool {
    request.get("scaled") == Some("on")
}

/// Returns the column with the calls in a row of [`durations::of_spans`], scaled if the URL asks for that.
fn calls(request: &RequestContext) -> &'static str {
    if is_scaled(request) { "n" } else { "stored" }
}

fn condition(request: &RequestContext) -> Result<String, ViewError> {
    let mut conditions = vec![request.range.condition("timestamp")];
    if request.get("kinds") != Some("all") {
        conditions.push(SERVED.to_owned());
    }

    let wanted = search::filter(&searched(request), "filter")?;
    conditions.extend((!wanted.is_all()).then(|| format!("({})", wanted.to_sql())));
    Ok(conditions.join(" and "))
}

/// Returns the names of the services, busiest first.
pub(super) async fn services(request: &RequestContext) -> Result<Vec<String>, ViewError> {
    let condition = condition(request)?;
    let sql = format!("select service from spans where {condition} group by 1 order by count(*) desc limit {ROWS_MAX}");
    Ok(request.query(&sql).await?.texts())
}

/// Queries the totals of each operation, busiest first.
pub(super) async fn totals(request: &RequestContext) -> Result<Vec<Totals>, ViewError> {
    let calls = calls(request);
    let totals = durations::of_spans(&[("name", "what")], &condition(request)?);
    let sql = format!(
        "select what, round({calls}) as calls, {ERROR_PERCENT} as error_percent, p50, p95, p99, sampled, stored \
         from ({totals}) order by calls desc limit {ROWS_MAX}"
    );
    request.query(&sql).await?.parse()
}

/// Queries `value` for each bucket (`at`) and each of the eight busiest values of `column` (`what`).
pub(super) async fn trend(
    request: &RequestContext,
    column: &str,
    value: &str,
    bucket: i64,
) -> Result<ResultSet, ViewError> {
    let value = value.replace(":calls", calls(request));
    let condition = condition(request)?;
    let busiest = format!("select {column} from spans where {condition} group by 1 order by count(*) desc limit 8");
    let at = request.calendar().bucket_sql(bucket, "timestamp");
    let totals =
        durations::of_spans(&[(&at, "at"), (column, "what")], &format!("{condition} and {column} in ({busiest})"));
    let sql = format!("select at, what, {value} as value from ({totals})");
    request.query(&sql).await
}
