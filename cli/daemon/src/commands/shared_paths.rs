//! Finds out for `metlog status` whether listeners overwrite each other's values in carbon.
//!
//! Listeners *share their paths* if they send to the same carbon under the same prefix.
//!
//! Shared paths alone are only a warning, because the hosts may send different metrics. They are a problem if a query
//! of the table `metrics` shows that two of the hosts send the same series.
use crate::client::ApiClient;
use metlog_fleet::Overwriting;
use metlog_model::sql;
use metlog_model::window::LOSS_COUNTERS;
use metlog_read::escape;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::timeout;

/// The SQL condition for the rows of `metrics` that came from statsd, which are the ones that carbon gets.
///
/// Such a row either sums up a flush interval (`window_seconds > 0`), or is one counter or gauge value that was sent
/// with its own timestamp (`samples` is set although it is no timer). The second line excludes OpenTelemetry's points,
/// which have `percentiles` but no `sum_squares`.
pub const OF_STATSD: &str = "(window_seconds > 0 or kind <> 'timer' and samples is not null) \
     and (percentiles is null or sum_squares is not null)";
/// The longest that `status` waits for the query.
const QUERY_WAIT: Duration = Duration::from_secs(10);

/// A series that two hosts have sent.
#[derive(Deserialize)]
struct SharedSeries {
    name: String,
    first_host: String,
    last_host: String,
}

/// What `status` says about shared paths.
pub(super) struct SharedPaths {
    /// A sentence for each listener that shares its paths.
    pub warnings: Vec<String>,
    /// A sentence for each group of such listeners that is known to send the same series.
    pub problems: Vec<String>,
}

impl SharedPaths {
    /// Asks about the server's own listener, or with `is_for_all` about every listener. There are no warnings if the
    /// server does not look for other listeners (`fleet.enabled = false`). There are no problems if it serves no SQL,
    /// since finding them takes a query.
    pub(super) async fn from_server(server: &ApiClient, is_for_all: bool) -> SharedPaths {
        let Overwriting { problems: warnings, hostnames, .. } =
            overwriting(server, is_for_all).await.unwrap_or_default();
        let mut problems = Vec::new();
        for group in &hostnames {
            if let Ok(Some(series)) = timeout(QUERY_WAIT, shared_series(server, group)).await {
                let SharedSeries { name, first_host, last_host } = series;
                problems.push(escape(&format!(
                    "{first_host} and {last_host} both send {name}, and carbon keeps only one of their values"
                )));
            }
        }
        SharedPaths { warnings, problems }
    }
}

async fn overwriting(server: &ApiClient, is_for_all: bool) -> Option<Overwriting> {
    let all = is_for_all.to_string();
    server.get_with_timeout("/api/fleet/overwriting", &[("all", &all)]).await.ok()?.json().await.ok()
}

/// A series that two of these hosts have recently sent to carbon.
async fn shared_series(server: &ApiClient, hostnames: &BTreeSet<String>) -> Option<SharedSeries> {
    let hosts = Vec::from_iter(hostnames.iter().map(|hostname| sql::string(hostname))).join(", ");
    let not_sent = LOSS_COUNTERS.map(sql::string).join(", ");
    let query = format!(
        "select name, min(hostname) as first_host, max(hostname) as last_host from metrics \
         where timestamp > now() - interval '5 minutes' and hostname in ({hosts}) and name not in ({not_sent}) \
         and {OF_STATSD} group by name, kind, tags having min(hostname) <> max(hostname) order by name limit 1"
    );
    // Any example will do, so take the rows at hand.
    let response = server.post("/api/sql", &json!({"query": query, "strict": false}), "application/json").await.ok()?;
    response.json::<Vec<SharedSeries>>().await.ok()?.pop()
}
