//! Prober overhead: CPU, memory, packets, bytes and rows of each, and how often a host was too busy to measure.
use crate::part::block;
use crate::part::table::Table;
use crate::query::ViewError;
use crate::request::RequestContext;
use maud::{Markup, html};

/// Maximum probers listed, busiest first.
const PROBERS_MAX: usize = 50;

pub(super) async fn part(request: &RequestContext) -> Result<Markup, ViewError> {
    let sql = format!(
        "select source as prober, count(distinct target) as peers, \
           1.0 * sum(sent) / greatest(1, (cast(max(timestamp) as bigint) - cast(min(timestamp) as bigint)) / 1000000 + max(interval_seconds)) as \"probes/s\", \
           8.0 * sum(sent * (payload_bytes + 42)) / 1000 / greatest(1, (cast(max(timestamp) as bigint) - cast(min(timestamp) as bigint)) / 1000000 + max(interval_seconds)) as \"traffic (kbit/s)\", \
           count(*) as rows, 1.0 * count(*) / nullif(sum(sent), 0) as \"rows per probe\", 100.0 * sum(host_late) / nullif(sum(sent), 0) as \"late probes (%)\" \
         from pings where {} group by 1 order by sum(sent) desc, 1 limit {PROBERS_MAX}",
        request.range.condition("timestamp")
    );
    let rows = request.query(&sql).await?;
    if rows.is_empty() {
        return Ok(block::empty("No prober has reported in this time range.", ""));
    }
    let usage = request.query(&usage_sql(request)).await?;
    Ok(html! {
        @if !usage.is_empty() {
            p.note { "CPU and memory of the whole process, which under " code { "metlog up" } " includes the listener." }
            (Table::new(&usage, "CPU and memory of each prober").show())
        }
        p.note { "Probe traffic includes packet headers. At most the " (PROBERS_MAX) " busiest probers are listed." }
        (Table::new(&rows, "Traffic of each prober").show())
    })
}

/// Sums the reports that probers send about themselves.
fn usage_sql(request: &RequestContext) -> String {
    let [cpu, seconds, probes, resident] = ["cpu_micros", "seconds", "probes", "resident_bytes"]
        .map(|name| format!("try_cast(fields['{name}'] as double)"));
    format!(
        "select hostname as prober, sum({cpu}) / nullif(sum({seconds}), 0) / 1e4 as \"CPU (%)\", \
           sum({cpu}) / nullif(sum({probes}), 0) as \"CPU per probe (µs)\", max({resident}) / 1e6 as \"resident memory (MB)\" \
         from messages where {} and logger = 'mesh' and type = 'mesh.agent' group by 1 order by 2 desc, 1 limit {PROBERS_MAX}",
        request.range.condition("timestamp")
    )
}
