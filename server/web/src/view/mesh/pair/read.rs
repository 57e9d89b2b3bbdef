//! The queries about the network probes between two nodes. The table `pings` has totals for each interval, and `probes`
//! has single probes. Each argument `pair` is the SQL condition that [`both`] returns.
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use metlog_model::sql;

/// About how many buckets of time a chart has.
const BUCKETS: i64 = 100;
/// The most rows in the lists of probes, messages and spans.
pub(super) const ROWS_MAX: usize = 50;
/// The SQL for the name of a line in a chart, such as `a → b udp`.
const LINE: &str = "concat(source, ' → ', target, ' ', kind)";

/// The title of a [`trend`], the SQL for its value, and its unit.
pub(super) type Trend = (&'static str, &'static str, &'static str);

pub(super) const TRENDS: [Trend; 2] = [
    ("Packet loss", "100.0 * sum(lost_forward + lost_reverse + lost_unknown + refused) / nullif(sum(sent), 0)", "%"),
    ("p99 RTT", "sketch_quantile(sketch_merge(sketch), 0.99) / 1000", "ms"),
];

/// Returns the SQL condition for the rows between two nodes, in both directions.
pub(super) fn both(source: &str, target: &str) -> String {
    let source = sql::string(source);
    let target = sql::string(target);
    format!("((source = {source} and target = {target}) or (source = {target} and target = {source}))")
}

/// Returns the condition for the rows behind a whole trend chart, or behind one line of the chart.
pub(super) fn line_condition(pair: &str, line: Option<&str>) -> String {
    line.map_or_else(|| pair.to_owned(), |name| format!("{pair} and {LINE} = {}", sql::string(name)))
}

/// Queries `value` for each bucket (`at`) and line (`what`). Also returns the bucket length in seconds.
pub(super) async fn trend(request: &RequestContext, pair: &str, value: &str) -> Result<(ResultSet, i64), ViewError> {
    let condition = format!("{} and {pair}", request.range.condition("timestamp"));
    let interval =
        request.query(&format!("select max(interval_seconds) as seconds from pings where {condition}")).await?;
    let interval = interval.number().unwrap_or_default();
    // `pings` gets one row per interval. With shorter buckets, some would be empty, and the chart would show false
    // gaps. So make the buckets at least as long as the interval.
    let bucket = request.range.bucket_seconds(BUCKETS).max(interval.ceil() as i64);
    let at = request.calendar().bucket_sql(bucket, "timestamp");
    let sql = format!(
        "select {at} as at, {LINE} as what, {value} as value \
         from pings where {condition} group by 1, 2"
    );
    Ok((request.query(&sql).await?, bucket))
}

pub(super) async fn directions(request: &RequestContext, pair: &str) -> Result<ResultSet, ViewError> {
    let sql = format!(
        "select source, target, kind, sum(sent) as sent, sum(received) as received, sum(lost_forward) as \"lost outbound\", \
           sum(lost_reverse) as \"lost inbound\", sum(lost_unknown) as \"lost (direction unknown)\", sum(refused) as refused, sum(host_late) as late, \
           sum(syn_retransmits) as \"SYN retransmits\", min(rtt_min) as \"min RTT (µs)\", \
           sketch_quantile(sketch_merge(sketch), 0.5) as \"p50 RTT (µs)\", sketch_quantile(sketch_merge(sketch), 0.99) as \"p99 RTT (µs)\", \
           max(rtt_max) as \"max RTT (µs)\" \
         from pings where {} and {pair} group by 1, 2, 3 order by 1, 2, 3",
        request.range.condition("timestamp")
    );
    request.query(&sql).await
}

pub(super) async fn probes(request: &RequestContext, pair: &str) -> Result<ResultSet, ViewError> {
    let sql = format!(
        "select timestamp, source, target, kind, source_port as \"source port\", outcome, rtt as \"RTT (µs)\", \
           syn_retransmits as \"SYN retransmits\", host_late as late, source_late as \"source delay (µs)\", target_late as \"target delay (µs)\" \
         from probes where {} and {pair} order by timestamp desc limit {ROWS_MAX}",
        request.range.condition("timestamp")
    );
    request.query(&sql).await
}

/// Returns the title and SQL of the lists of both hosts' messages and spans.
pub(super) fn host_lists(request: &RequestContext, source: &str, target: &str) -> [(&'static str, String); 2] {
    let within = request.range.condition("timestamp");
    let hosts = [source, target].map(sql::string).join(", ");
    let newest = |select: &str, host: &str| {
        format!("{select} where {within} and {host} in ({hosts}) order by timestamp desc limit {ROWS_MAX}")
    };
    let messages = "select timestamp, hostname, severity, type, logger, payload from messages";
    let spans =
        "select timestamp, service, name, duration_nanos / 1000000.0 as \"duration (ms)\", status, trace_id from spans";
    [
        ("Messages of both hosts", newest(messages, "hostname")),
        ("Spans of both hosts", newest(spans, "coalesce(resource_attributes['host.name'], '')")),
    ]
}
