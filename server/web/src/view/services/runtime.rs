//! The standard metrics of a service's runtime and host, under the names that OpenTelemetry's and Prometheus's
//! libraries give them.
use super::offer;
use super::service::{Service, filter};
use crate::part::block;
use crate::part::chart::Chart;
use crate::part::pivot::{Missing, Pivot};
use crate::part::save::Forms;
use crate::part::style::promql_label;
use crate::query::ViewError;
use crate::view::reports::threshold::{SUGGEST, Suggestion};
use futures::TryFutureExt;
use futures::future::try_join_all;
use maud::{Markup, html};
use metlog_model::table::Table;
use metlog_reports::parameter::bucket_seconds;
use metlog_reports::statement::{Language, Statement};
use std::collections::BTreeSet;

/// A chart with a line for each instance.
struct Standard {
    title: &'static str,
    unit: &'static str,
    /// PromQL, in which `#` stands for the metric and its matchers.
    query: &'static str,
    /// Its names, the preferred one first. Each may be followed by a space and more matchers.
    metrics: &'static [&'static str],
    /// True if it describes the host rather than the process.
    is_of_host: bool,
    /// The multiple of its usual value at which an alert is suggested. Below 1, it is low values that are bad.
    trouble: f64,
}

/// The labels by which series name their host: an exporter's address, the listener that scrapes it, or OTLP's resource.
const HOST_LABELS: [&str; 3] = ["instance", "scraped_by", "host_name"];
/// The most hosts whose charts are shown.
const HOSTS_MAX: usize = 20;

const SUM: &str = "sum by (instance) (#)";
const RATE: &str = "sum by (instance) (rate(#[5m]))";
const MAX: &str = "max by (instance) (#)";

const fn standard(title: &'static str, unit: &'static str, query: &'static str, metrics: &'static [&str]) -> Standard {
    Standard { title, unit, query, metrics, is_of_host: false, trouble: 2.0 }
}

const fn of_host(title: &'static str, unit: &'static str, query: &'static str, metrics: &'static [&str]) -> Standard {
    Standard { title, unit, query, metrics, is_of_host: true, trouble: 2.0 }
}

const STANDARDS: [Standard; 17] = [
    standard(
        "CPU, in cores",
        "",
        RATE,
        &[
            "process_cpu_seconds_total",
            "process_cpu_time_seconds_total",
            "jvm_cpu_time_seconds_total",
            "process_runtime_cpython_cpu_time_seconds_total",
        ],
    ),
    standard(
        "Resident memory",
        "bytes",
        SUM,
        &[
            "process_resident_memory_bytes",
            "process_memory_usage_bytes",
            "process_runtime_cpython_memory_bytes type=\"rss\"",
        ],
    ),
    standard("JVM heap", "bytes", SUM, &["jvm_memory_used_bytes jvm_memory_type!=\"non_heap\", area!=\"nonheap\""]),
    standard(
        "JVM time in garbage collection",
        "ratio",
        RATE,
        &["jvm_gc_duration_seconds_sum", "jvm_gc_pause_seconds_sum", "jvm_gc_collection_seconds_sum"],
    ),
    standard("JVM threads", "", SUM, &["jvm_thread_count", "jvm_threads_live_threads", "jvm_threads_current"]),
    standard("Node heap", "bytes", SUM, &["v8js_memory_heap_used_bytes", "nodejs_heap_size_used_bytes"]),
    standard(
        "Node event loop delay, p99",
        "s",
        MAX,
        &["nodejs_eventloop_delay_p99_seconds", "nodejs_eventloop_lag_p99_seconds"],
    ),
    standard("Node event loop utilisation", "ratio", MAX, &["nodejs_eventloop_utilization_ratio"]),
    standard(
        "Python garbage collections",
        "/s",
        RATE,
        &["cpython_gc_collections_total", "python_gc_collections_total"],
    ),
    standard("Threads", "", SUM, &["process_thread_count", "process_runtime_cpython_thread_count"]),
    standard("Goroutines", "", SUM, &["go_goroutine_count", "go_goroutines", "process_runtime_go_goroutines"]),
    standard(
        "Go memory",
        "bytes",
        SUM,
        &["go_memory_used_bytes", "go_memstats_heap_inuse_bytes", "process_runtime_go_mem_heap_inuse_bytes"],
    ),
    standard("Open files", "", SUM, &["process_open_fds", "process_open_file_descriptor_count"]),
    of_host(
        "Host CPU, in cores",
        "",
        RATE,
        &[
            "system_cpu_time_seconds_total state!=\"idle\", system_cpu_state!=\"idle\", cpu_mode!=\"idle\"",
            "node_cpu_seconds_total mode!=\"idle\"",
        ],
    ),
    // Twice the usual amount may be more than the host has.
    Standard {
        trouble: 1.25,
        ..of_host(
            "Host memory in use",
            "bytes",
            SUM,
            &["system_memory_usage_bytes state=~\"used|\", system_memory_state=~\"used|\""],
        )
    },
    Standard { trouble: 0.25, ..of_host("Host memory available", "bytes", SUM, &["node_memory_MemAvailable_bytes"]) },
    of_host("Host load", "", MAX, &["system_cpu_load_average_1m", "node_load1"]),
];

/// A metric's name, and its further matchers.
fn parts(metric: &str) -> (&str, &str) {
    metric.split_once(' ').unwrap_or((metric, ""))
}

fn promql(text: String) -> Statement {
    Statement { language: Language::Promql, text }
}

/// The card, which is left out if the service is known to have none of these metrics.
pub(super) async fn card(service: Service) -> Markup {
    let (body, partial) = crate::partial::collect(charts(&service)).await;
    let body = body.unwrap_or_else(|error| block::error(&error));
    html! { @if !body.0.is_empty() || partial.is_some() {
        section.card #runtime { div.card-head { h2 { "Runtime" } } (block::partial(partial.as_deref())) (body) }
    } }
}

/// Some series, and the label that tells their senders apart.
struct Selection {
    matcher: String,
    by: &'static str,
}

/// The chart of a [`Standard`].
struct Drawn {
    chart: Markup,
    is_of_host: bool,
}

/// A pattern for exactly this text. A `$` would begin a parameter.
fn exactly(text: &str) -> String {
    regex::escape(text).replace("\\$", "\\x24")
}

fn matching(label: &str, pattern: String) -> String {
    format!("{label}=~{}", serde_json::Value::from(pattern))
}

async fn charts(service: &Service) -> Result<Markup, ViewError> {
    // OTLP's `job` has the service's namespace before its name.
    let own = Selection { matcher: matching("job", format!("(.*/)?{}", exactly(&service.name))), by: "instance" };
    let mut drawn = charts_of(service, &Vec::from_iter(&STANDARDS), &own).await?;
    let of_hosts = Vec::from_iter(STANDARDS.iter().filter(|standard| standard.is_of_host));
    let has_hosts = |drawn: &[Drawn]| drawn.iter().any(|drawn| drawn.is_of_host);
    let hosts = if has_hosts(&drawn) { Vec::new() } else { hosts(service).await? };
    // A listener's name has `_` in place of the other signs in its host's.
    let names = Vec::from_iter(hosts.iter().map(|host| host.replace(|c: char| !c.is_ascii_alphanumeric(), "[-._]")));
    for by in HOST_LABELS {
        if !hosts.is_empty() && !has_hosts(&drawn) {
            let matcher = matching(by, format!("({})(:[0-9]+)?", names.join("|")));
            drawn.extend(charts_of(service, &of_hosts, &Selection { matcher, by }).await?);
        }
    }
    Ok(html! { @if !drawn.is_empty() { div.grid.three { @for one in drawn { (one.chart) } } } })
}

/// The hosts that the service's messages and spans come from.
async fn hosts(service: &Service) -> Result<Vec<String>, ViewError> {
    let time = service.request.range.condition("timestamp");
    let of = |table: Table, host: &str| {
        let rows = filter(table, &service.rows(""))?.to_sql();
        Ok::<_, ViewError>(format!("select {host} as host from {} where {time} and ({rows}) group by 1", table.name()))
    };
    let sql = format!(
        "select host from ({} union {}) where host != '' order by 1 limit {HOSTS_MAX}",
        of(Table::Messages, "hostname")?,
        of(Table::Spans, "resource_attributes['host.name']")?
    );
    Ok(service.request.query(&sql).await?.rows().map(|row| row["host"].text()).collect())
}

/// The chart of each of these standards that the selected series have.
async fn charts_of(service: &Service, standards: &[&Standard], selection: &Selection) -> Result<Vec<Drawn>, ViewError> {
    let request = &service.request;
    let Selection { matcher, by } = selection;
    let names = Vec::from_iter(standards.iter().flat_map(|it| it.metrics).map(|metric| parts(metric).0)).join("|");
    let sent = promql(format!("count by (__name__) ({{__name__=~\"{names}\", {matcher}}})"));
    // A service that has stopped has them only earlier in the range.
    let rows = request.run(&sent.over(&request.range)).await?;
    let sent = BTreeSet::from_iter(rows.rows().filter_map(|row| promql_label(&row["series"].text(), "__name__")));
    let drawn = standards.iter().filter_map(|standard| {
        let (name, more) =
            standard.metrics.iter().map(|metric| parts(metric)).find(|(name, _)| sent.contains(*name))?;
        let comma = if more.is_empty() { "" } else { ", " };
        let query = standard.query.replace("instance", by).replace('#', &format!("{name}{{{matcher}{comma}{more}}}"));
        let is_of_host = standard.is_of_host;
        Some(chart(service, standard, query, by).map_ok(move |chart| Drawn { chart, is_of_host }))
    });
    try_join_all(Vec::from_iter(drawn)).await
}

async fn chart(service: &Service, standard: &Standard, query: String, by: &str) -> Result<Markup, ViewError> {
    let request = &service.request;
    let rows = request.run(&promql(query.clone()).over(&request.range)).await?;
    let bucket_seconds = bucket_seconds(&request.range);
    let pivot =
        Pivot { time: "time", name: Some("series"), values: vec!["value"], bucket_seconds, missing: Missing::Gap };
    let mut chart = pivot.chart(&rows, &request.range)?;
    for series in &mut chart.series {
        series.name = promql_label(&series.name, by).unwrap_or_else(|| service.name.clone());
    }
    let chart = Chart { caption: standard.title.to_owned(), unit: standard.unit.to_owned(), ..chart };
    let title = format!("{}: {}", service.name, standard.title);
    let comparison = if standard.trouble < 1.0 { "<" } else { ">" };
    // A share never exceeds 1.
    let suggestion = Suggestion { factor: standard.trouble, min: None, max: (standard.unit == "ratio").then_some(0.9) };
    let suggestion = suggestion.to_json();
    let both = [("title", &*title), ("sql", &query), ("language", Language::Promql.key())];
    let legend = format!("{{{{{by}}}}}");
    let forms = Forms {
        panel: &[&both[..], &[("chart.type", "line"), ("chart.unit", standard.unit), ("chart.legend", &legend)]]
            .concat(),
        alert: &[&both[..], &[("alert.comparison", comparison), (SUGGEST, &suggestion)]].concat(),
    };
    Ok(html! { div { h3 { (standard.title) } (chart.show()) (offer::links(request, forms)) } })
}
