//! Writes the SQL for counts and duration percentiles of spans. Pages share this SQL, so that the same spans give the
//! same numbers on different pages.
//!
//! Percentiles come from the SQL function `binned_quantile`, as in charts. Each is a duration that occurred, and is at
//! most 0.4 % too low.
use metlog_read::sampling::span_weight;

/// The column name and the fraction of each percentile.
pub(crate) const PERCENTILES: [(&str, f64); 3] = [("p50", 0.5), ("p95", 0.95), ("p99", 0.99)];

/// Returns a query over the spans that meet a condition, grouped by `keys` (pairs of an expression and a name).
///
/// The columns `n`, `errors` and the [`PERCENTILES`] (in ms) make up for sampling: a span that was kept with a
/// probability of 1/10 counts ten times. `stored` and `stored_errors` are unweighted, and `sampled` counts the spans
/// that have a sampling probability.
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
