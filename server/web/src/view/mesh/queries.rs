//! The SQL of the Mesh page's heat map, and of its tables of the probers' overhead.
//!
//! A row of `pings` sums up the probes from one `source` to one `target` in one interval.
use super::matrix::Measure;
use crate::request::RequestContext;
use metlog_model::sql;
use metlog_reports::range::Range;

pub(super) const NEWEST_PINGS: &str = "select * from pings where timestamp >= :from order by timestamp desc limit 100";

/// The most probers in each table of overhead, which lists the busiest first.
pub(super) const PROBERS_MAX: usize = 50;

/// The levels at which a map can group nodes. Each has a name, its plural, and the SQL for a node's group. In that SQL,
/// `:side` is replaced with `source` or `target`, so that `:side_zone` becomes `source_zone`.
pub(super) const LEVELS: [(&str, &str, &str); 3] = [
    ("zone", "zones", "case when :side_zone = '' then '(no zone)' else :side_zone end"),
    ("rack", "racks", "case when :side_rack = '' then :side else :side_zone || '/' || :side_rack end"),
    ("node", "nodes", ":side"),
];

/// Returns the entry of [`LEVELS`] that the URL selects, which is racks by default.
pub(super) fn level(request: &RequestContext) -> (&'static str, &'static str, &'static str) {
    let asked = request.get("by").unwrap_or("rack");
    LEVELS.into_iter().find(|(name, ..)| *name == asked).unwrap_or(LEVELS[1])
}

/// Returns the cell that the user drilled into: the SQL for the cell's level, and the source and target groups.
pub(super) fn selection(request: &RequestContext) -> Option<(&'static str, &str, &str)> {
    let (.., group) = LEVELS.into_iter().find(|(name, ..)| Some(*name) == request.get("within"))?;
    Some((group, request.get("source")?, request.get("target")?))
}

/// Returns the SQL for the cells of a heat map of `range`.
///
/// Packets from A to B are of two kinds: A's probes, and A's replies to B's probes. The lost probes are `lost_forward`
/// in A's rows (`there`). The lost replies are `lost_reverse` in B's rows (`back`, with source and target swapped). The
/// loss from A to B adds both.
///
/// The rows of `back` get a null timestamp, so that B's measurements do not make A look as if it were still reporting.
pub(super) fn heat_map(request: &RequestContext, range: &Range, group: &str, measure: Measure) -> String {
    let of = |side: &str| group.replace(":side", side);
    let kind = request.get("kind").map_or_else(String::new, |kind| format!(" and kind = {}", sql::string(kind)));
    let selected = selection(request).map_or_else(String::new, |(group, source, target)| {
        let groups = format!("({}, {})", sql::string(source), sql::string(target));
        ["source", "target"].map(|side| format!(" and {} in {groups}", group.replace(":side", side))).concat()
    });
    let condition = format!("{}{kind}{selected}", range.condition("timestamp"));
    let (value, from) = match measure {
        Measure::Median => ("sketch_quantile(sketch_merge(sketch), 0.5) / 1000", "pings"),
        Measure::P99 => ("sketch_quantile(sketch_merge(sketch), 0.99) / 1000", "pings"),
        Measure::Loss => ("100.0 * sum(lost) / nullif(sum(sent), 0)", "there union all select * from back"),
    };
    let from = if from == "pings" { from.to_owned() } else { format!("(select * from {from})") };
    let condition_outside = if measure == Measure::Loss { "true" } else { condition.as_str() };
    format!(
        "with there as (select source, target, source_zone, target_zone, source_rack, target_rack, timestamp, interval_seconds, sent, \
           lost_forward + lost_unknown + refused as lost from pings where {condition}), \
         back as (select target as source, source as target, target_zone, source_zone, target_rack, source_rack, cast(null as timestamp), \
           interval_seconds, sent - lost_forward - lost_unknown - refused, lost_reverse from pings where {condition}) \
         select {} as source, {} as target, {value} as value, max(timestamp) as last, max(interval_seconds) as interval \
         from {from} where {condition_outside} group by 1, 2 order by 1, 2",
        of("source"),
        of("target"),
    )
}

/// Returns the SQL for the traffic that each prober has sent.
pub(super) fn traffic(request: &RequestContext) -> String {
    format!(
        "select source as prober, count(distinct target) as peers, \
           1.0 * sum(sent) / greatest(1, (cast(max(timestamp) as bigint) - cast(min(timestamp) as bigint)) div 1000000 + max(interval_seconds)) as \"probes/s\", \
           8.0 * sum(sent * (payload_bytes + 42)) / 1000 / greatest(1, (cast(max(timestamp) as bigint) - cast(min(timestamp) as bigint)) div 1000000 + max(interval_seconds)) as \"traffic (kbit/s)\", \
           count(*) as rows, 1.0 * count(*) / nullif(sum(sent), 0) as \"rows per probe\", 100.0 * sum(host_late) / nullif(sum(sent), 0) as \"late probes (%)\" \
         from pings where {} group by 1 order by sum(sent) desc, 1 limit {PROBERS_MAX}",
        request.range.condition("timestamp")
    )
}

/// Returns the SQL for each prober's CPU and memory, from the reports that probers send about themselves.
pub(super) fn usage(request: &RequestContext) -> String {
    let [cpu, seconds, probes, resident] = ["cpu_micros", "seconds", "probes", "resident_bytes"]
        .map(|name| format!("try_cast(fields['{name}'] as double)"));
    format!(
        "select hostname as prober, sum({cpu}) / nullif(sum({seconds}), 0) / 1e4 as \"CPU (%)\", \
           sum({cpu}) / nullif(sum({probes}), 0) as \"CPU per probe (µs)\", max({resident}) / 1e6 as \"resident memory (MB)\" \
         from messages where {} and logger = 'mesh' and type = 'mesh.agent' group by 1 order by 2 desc, 1 limit {PROBERS_MAX}",
        request.range.condition("timestamp")
    )
}
