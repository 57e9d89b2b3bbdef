//! Counts and percentiles of spans, in SQL. All views use this, so the same spans always give the same numbers.
//!
//! Spans are counted in bins that are 0.5 % wide, and a percentile is the shortest duration in the bin of its rank. So
//! it is one that occurred, and does not depend on the order of the rows, as that of a t-digest does.
use metlog_engine::trace::find::span_weight;

/// The name of each percentile, which is also that of its column, and its fraction.
pub(crate) const PERCENTILES: [(&str, f64); 3] = [("p50", 0.5), ("p95", 0.95), ("p99", 0.99)];

/// A query over the spans that meet a condition, grouped by `keys`, each an expression and its name.
///
/// It has the [`PERCENTILES`] in ms, and `n` and `errors`, all weighted by sampling. `stored` and `stored_errors` are
/// not, and `sampled` counts the spans that know their probability.
pub(crate) fn of_spans(keys: &[(&str, &str)], condition: &str) -> String {
    let weight = span_weight(true);
    let selected = keys.iter().map(|(key, name)| format!("{key} as {name}")).collect::<Vec<_>>().join(", ");
    let names = keys.iter().map(|(_, name)| *name).collect::<Vec<_>>().join(", ");
    // The sums are rounded, and a rank that falls between two bins must not depend on how.
    let percentiles = PERCENTILES
        .map(|(name, rank)| format!("min(shortest) filter (where up_to >= ({rank} - 1e-10) * total) / 1e6 as {name}"))
        .join(", ");
    let bins = format!(
        "select {selected}, floor(200 * ln(cast(greatest(coalesce(duration_nanos, 0), 1) as double))) as bin, \
           min(duration_nanos) as shortest, sum({weight}) filter (where duration_nanos is not null) as timed, \
           sum({weight}) as n, sum({weight}) filter (where status = 'error') as errors, count(*) as stored, \
           count(*) filter (where status = 'error') as stored_errors, count(sampling_probability) as sampled \
         from spans where {condition} group by {names}, bin"
    );
    format!(
        "select {names}, sum(n) as n, sum(errors) as errors, sum(stored) as stored, \
           sum(stored_errors) as stored_errors, sum(sampled) as sampled, {percentiles} \
         from (select *, sum(timed) over (partition by {names} order by bin) as up_to, \
           sum(timed) over (partition by {names}) as total from ({bins})) group by {names}"
    )
}
