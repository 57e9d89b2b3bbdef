//! Makes up for sampling in queries that count spans.

/// Returns a SQL expression for how many spans a row counts as. This is 1, or if `is_scaled`, the inverse of the
/// sampling probability: a span that was kept with a probability of 0.1 counts as ten.
pub const fn span_weight(is_scaled: bool) -> &'static str {
    if is_scaled { "coalesce(1.0 / nullif(sampling_probability, 0.0), 1.0)" } else { "1.0" }
}
