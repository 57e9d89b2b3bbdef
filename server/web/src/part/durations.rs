//! Counts and percentiles of spans, in SQL. All views use this, so the same spans always give the same numbers.
//!
//! The percentiles are those of `binned_quantile`, as in charts: durations that occurred, at most 0.4 % too low.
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
    let percentiles = PERCENTILES
        .map(|(name, rank)| format!("binned_quantile(duration_nanos, {rank}, {weight}) / 1e6 as {name}"))
        .join(", ");
    format!(
        "select {selected}, sum({weight}) as n, sum({weight}) filter (where status = 'error') as errors, \
           count(*) as stored, count(*) filter (where status = 'error') as stored_errors, \
           count(sampling_probability) as sampled, {percentiles} \
         from spans where {condition} group by {names}"
    )
}
