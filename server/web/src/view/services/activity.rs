//! Counts what each version of each service sent, in the time range and in the period before. *Deploys*, the changes of
//! a service's version, are found by comparing these counts.
//!
//! A *sender* here is one version of a service in one environment.
use super::service::{ERRORS, Service, filter};
use crate::part::measure::with_lead_up;
use crate::query::ViewError;
use crate::query::periods::over;
use crate::request::RequestContext;
use futures::try_join;
use metlog_incidents::activity::{Seen, Sender};
use metlog_model::table::Table;
use metlog_read::service::OF_MESSAGE;
use metlog_reports::range::{Micros, Range};
use metlog_reports::version;
use serde::Deserialize;

/// Each period is split into about this many time buckets. The number of buckets that have rows tells whether a sender
/// is steady or sends in bursts, and so how long a silence must last before that version counts as stopped.
const BUCKETS: i64 = 60;

/// A result row: what one version of a service sent in one period.
#[derive(Deserialize)]
struct Sent {
    /// 0 for the time range, and 1 for the period before.
    period: usize,
    /// The service's name.
    owner: String,
    environment: String,
    version: String,
    n: f64,
    errors: f64,
    /// The number of time buckets that have rows.
    buckets: i64,
    earliest: Micros,
    latest: Micros,
}

/// Reads one table's senders.
async fn senders(request: &RequestContext, table: Table, service: Option<&Service>) -> Result<Vec<Sender>, ViewError> {
    let seconds = request.range.bucket_seconds(BUCKETS);
    let query = sql(&with_lead_up(&request.range), table, service, seconds)?;
    let rows: Vec<Sent> = request.query(&query).await?.parse()?;
    let senders = rows.into_iter().map(|sent| {
        let Sent { period, owner, environment, version, n, errors, buckets, earliest, latest } = sent;
        let busy = buckets * seconds * 1_000_000;
        let seen = Seen { count: n, errors, buckets, busy, first: earliest, last: latest };
        Sender { service: owner, environment, version, period, seen }
    });
    Ok(senders.collect())
}

fn sql(periods: &[Range], table: Table, service: Option<&Service>, seconds: i64) -> Result<String, ViewError> {
    let wanted = filter(table, &service.map(|service| service.rows(table, "")).unwrap_or_default())?.to_sql();
    let [owner, environment, raw_version, is_error] = match table == Table::Messages {
        true => {
            let is_error = filter(table, ERRORS)?.to_sql();
            [OF_MESSAGE.to_owned(), version::environment_of_message(), version::of_message(), is_error]
        }
        false => ["service", version::ENVIRONMENT_OF_SPAN, version::OF_SPAN, "false"].map(str::to_owned),
    };
    let buckets = over(periods, |time| {
        format!(
            "select {owner} as owner, {environment} as environment, {raw_version} as raw_version, \
               time_bucket(interval '{seconds} seconds', timestamp) as at, count(*) as n, \
               count(*) filter (where {is_error}) as errors, min(timestamp) as earliest, max(timestamp) as latest \
             from {} where {time} and ({wanted}) group by 1, 2, 3, 4",
            table.name()
        )
    });
    Ok(format!(
        "select period, owner, environment, {} as version, sum(n) as n, sum(errors) as errors, count(*) as buckets, \
           min(earliest) as earliest, max(latest) as latest from ({buckets}) group by 1, 2, 3, 4",
        version::normalised("raw_version")
    ))
}

/// The senders of messages and of spans, for one service or for all.
pub(super) struct Activity {
    pub(super) messages: Vec<Sender>,
    pub(super) spans: Vec<Sender>,
}

impl Activity {
    /// Reads the time range and the period immediately before. Other cards compare with a "previous period", which can
    /// end before the range begins. That would miss a deploy in the gap.
    pub(super) async fn read(request: &RequestContext, service: Option<&Service>) -> Result<Activity, ViewError> {
        let (spans, messages) =
            try_join!(senders(request, Table::Spans, service), senders(request, Table::Messages, service))?;
        Ok(Activity { messages, spans })
    }
}
