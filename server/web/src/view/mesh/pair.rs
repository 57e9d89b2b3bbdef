//! A node pair: probes over time in both directions, individual probes, and what both hosts logged and did meanwhile.
use super::{PATH, verdicts};
use crate::part::block;
use crate::part::chart::Links;
use crate::part::pivot::{Missing, Pivot};
use crate::part::source::in_explore;
use crate::part::table::Table;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use axum::http::StatusCode;
use maud::{Markup, html};
use metlog_model::sql;
use metlog_model::table::Table::Pings;
use metlog_read::filter::term;

/// Points per chart.
const BUCKETS: i64 = 100;
/// Maximum rows per table.
const ROWS_MAX: usize = 50;
/// The SQL for the name of a line.
const LINE: &str = "concat(source, ' → ', target, ' ', kind)";

pub(super) async fn show(request: RequestContext) -> Page {
    let named = |name: &str| request.get(name).map(str::to_owned);
    let (Some(source), Some(target)) = (named("source"), named("target")) else {
        let mut page = request.page("Pair of nodes");
        page.status(StatusCode::BAD_REQUEST);
        page.now(block::empty("Which pair?", "Group the heat map by node, then select a cell."));
        return page;
    };
    let mut page = request.page(format!("{source} and {target}"));
    page.now(links(&request, &source, &target));
    page.begin("grid");
    for (title, value, unit) in [
        (
            "Packet loss",
            "100.0 * sum(lost_forward + lost_reverse + lost_unknown + refused) / nullif(sum(sent), 0)",
            "%",
        ),
        ("p99 RTT", "sketch_quantile(sketch_merge(sketch), 0.99) / 1000", "ms"),
    ] {
        let asking = request.clone();
        let pair = both(&source, &target);
        page.later(title, async move { course(&asking, &pair, title, value, unit).await });
    }
    page.end();
    let asking = request.clone();
    let pair = (source.clone(), target.clone());
    page.later("Verdicts", async move { verdicts::part(&asking, Some((&pair.0, &pair.1))).await });
    let asking = request.clone();
    let pair = both(&source, &target);
    page.later("In each direction", async move { directions(&asking, &pair).await });
    let asking = request.clone();
    let pair = both(&source, &target);
    page.later("Probes", async move { probes(&asking, &pair).await });
    let hosts = format!("hostname in ({}, {})", sql::string(&source), sql::string(&target));
    page.begin("grid");
    let asking = request.clone();
    let of = hosts.clone();
    page.later("Messages of both hosts", async move {
        let sql = "select timestamp, hostname, severity, type, logger, payload from messages";
        list(&asking, sql, &of, "Messages of both hosts").await
    });
    let of = format!(
        "coalesce(resource_attributes['host.name'], '') in ({}, {})",
        sql::string(&source),
        sql::string(&target)
    );
    page.later("Spans of both hosts", async move {
        let sql = "select timestamp, service, name, duration_nanos / 1000000.0 as \"duration (ms)\", status, trace_id from spans";
        list(&request, sql, &of, "Spans of both hosts").await
    });
    page.end();
    page
}

fn both(source: &str, target: &str) -> String {
    let source = sql::string(source);
    let target = sql::string(target);
    format!("((source = {source} and target = {target}) or (source = {target} and target = {source}))")
}

fn links(request: &RequestContext, source: &str, target: &str) -> Markup {
    let messages = |host: &str| request.link("/messages", &[("filter", &term("hostname", "=", host))]);
    html! {
        p { a href=(request.link(PATH, &[("by", "node")])) { "← Mesh" } }
        p.actions {
            a.button href=(request.here_with(&[("source", target), ("target", source)])) { "Swap nodes" }
            a.button href=(messages(source)) { "Messages of " (visible(source)) }
            a.button href=(messages(target)) { "Messages of " (visible(target)) }
        }
    }
}

async fn course(
    request: &RequestContext,
    pair: &str,
    title: &str,
    value: &str,
    unit: &str,
) -> Result<Markup, ViewError> {
    let condition = format!("{} and {pair}", request.range.condition("timestamp"));
    let interval =
        request.query(&format!("select max(interval_seconds) as seconds from pings where {condition}")).await?;
    let interval = interval.rows().next().and_then(|row| row["seconds"].number()).unwrap_or_default();
    // An empty bucket is a gap, so buckets must be at least as long as the interval between rows.
    let bucket = request.range.bucket_seconds(BUCKETS).max(interval.ceil() as i64);
    let at = request.calendar().bucket_sql(bucket, "timestamp");
    let sql = format!(
        "select {at} as at, {LINE} as what, {value} as value \
         from pings where {condition} group by 1, 2"
    );
    let rows = request.query(&sql).await?;
    // Leave gaps where nothing was measured: an outage must not look like a straight line.
    let pivot =
        Pivot { time: "at", name: Some("what"), values: vec!["value"], bucket_seconds: bucket, missing: Missing::Gap };
    let mut chart = pivot.chart_for(&rows, request)?;
    chart.caption = title.to_owned();
    chart.unit = unit.to_owned();
    let links = Links::by_name(&chart, bucket, |name| {
        let line = name.map(|name| format!(" and {LINE} = {}", sql::string(name)));
        in_explore(request, Pings, &format!("{pair}{}", line.unwrap_or_default()))
    });
    Ok(html! { (block::partial(rows.partial.as_deref())) (chart.show_linked(&links)) })
}

async fn directions(request: &RequestContext, pair: &str) -> Result<Markup, ViewError> {
    let sql = format!(
        "select source, target, kind, sum(sent) as sent, sum(received) as received, sum(lost_forward) as \"lost outbound\", \
           sum(lost_reverse) as \"lost inbound\", sum(lost_unknown) as \"lost (direction unknown)\", sum(refused) as refused, sum(host_late) as late, \
           sum(syn_retransmits) as \"SYN retransmits\", min(rtt_min) as \"min RTT (µs)\", \
           sketch_quantile(sketch_merge(sketch), 0.5) as \"p50 RTT (µs)\", sketch_quantile(sketch_merge(sketch), 0.99) as \"p99 RTT (µs)\", \
           max(rtt_max) as \"max RTT (µs)\" \
         from pings where {} and {pair} group by 1, 2, 3 order by 1, 2, 3",
        request.range.condition("timestamp")
    );
    Ok(Table::new(&request.query(&sql).await?, "Totals in each direction").show())
}

async fn probes(request: &RequestContext, pair: &str) -> Result<Markup, ViewError> {
    let sql = format!(
        "select timestamp, source, target, kind, source_port as \"source port\", outcome, rtt as \"RTT (µs)\", \
           syn_retransmits as \"SYN retransmits\", host_late as late, source_late as \"source delay (µs)\", target_late as \"target delay (µs)\" \
         from probes where {} and {pair} order by timestamp desc limit {ROWS_MAX}",
        request.range.condition("timestamp")
    );
    let rows = request.query(&sql).await?;
    Ok(html! {
        p.note { "Every lost, refused or late probe, and a sample of the others; the newest " (ROWS_MAX) "." }
        (Table::new(&rows, "Single probes").show())
    })
}

async fn list(request: &RequestContext, sql: &str, of: &str, caption: &str) -> Result<Markup, ViewError> {
    let sql = format!(
        "{sql} where {} and {of} order by timestamp desc limit {ROWS_MAX}",
        request.range.condition("timestamp")
    );
    Ok(Table::new(&request.query(&sql).await?, caption).show())
}
