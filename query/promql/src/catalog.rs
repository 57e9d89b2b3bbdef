//! The reference of functions and aggregations that the web UI shows.

/// Groups of related functions, each as space-separated names and a description.
pub const FUNCTIONS: [(&str, &str); 24] = [
    (
        "rate increase irate",
        "A counter's growth over a range: per second, in total, or per second between its last two samples.",
    ),
    ("rate_within increase_within", "Only in metlog: growth in a range's last seconds, from the sample before them."),
    ("sum avg min max count group stddev stdvar", "Across series, optionally by or without some labels."),
    ("topk bottomk", "The k series with the greatest or least values."),
    ("quantile", "A quantile across series."),
    ("count_values", "The number of series with each value, which becomes a label."),
    ("histogram_quantile", "A quantile, estimated from buckets with the label le, or from a native histogram."),
    ("histogram_fraction", "The share of observations between two bounds, estimated likewise."),
    (
        "histogram_count histogram_sum histogram_avg histogram_stddev histogram_stdvar",
        "Of the observations in a native histogram, which an exponential one of OTLP becomes.",
    ),
    ("delta idelta deriv", "A gauge's change over a range: in total, between its last two samples, or per second."),
    ("predict_linear", "A gauge's value some seconds from now, if its trend over a range continues."),
    ("changes resets", "How often a value changed, or decreased, in a range."),
    (
        "avg_over_time min_over_time max_over_time sum_over_time count_over_time quantile_over_time stddev_over_time \
         stdvar_over_time first_over_time last_over_time present_over_time",
        "Of each series' samples in a range.",
    ),
    ("absent absent_over_time", "1 if there is no such series, and otherwise nothing."),
    ("label_replace", "Sets a label from a pattern's match in another."),
    ("label_join", "Sets a label to the values of others, with a separator."),
    ("sort sort_desc", "Orders the result of an instant query by value."),
    ("clamp clamp_min clamp_max", "Limits values to bounds."),
    ("round ceil floor", "Rounds values; round optionally to a multiple."),
    ("abs sgn sqrt exp ln log2 log10", "Of each value."),
    ("sin cos tan asin acos atan sinh cosh tanh asinh acosh atanh deg rad pi", "Trigonometry, in radians."),
    ("time timestamp", "Seconds since 1970: of the evaluation, or of each sample."),
    (
        "minute hour day_of_week day_of_month day_of_year days_in_month month year",
        "A part of a time in UTC; of now by default.",
    ),
    ("scalar vector", "Converts between a number and a single series."),
];

#[cfg(test)]
mod tests {
    use super::FUNCTIONS;
    use crate::Timing;

    #[test]
    fn every_listed_function_exists() {
        for name in FUNCTIONS.iter().flat_map(|(names, _)| names.split(' ')) {
            let error = crate::syntax::parse(&format!("{name}()"), Timing::instant(0).unwrap()).err();
            assert!(error.is_none_or(|error| error.message.contains("needs another argument")), "{name}");
        }
    }
}
