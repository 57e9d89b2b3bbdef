//! The statistics that can be charted for a metric, and the SQL that computes them from the table `metrics`. The rows
//! of one bucket may come from many hosts.
//!
//! Each row of a timer has a sketch. A percentile is read from the merged sketches of all rows, since the rows' own
//! percentiles could not be combined correctly.
use super::keys::{InvalidChart, Keys};
use super::measure::MEASURES;
use crate::distinct::distinct;

/// Maximum length of a percentile's number, in characters.
const DIGITS_MAX: usize = 8;

/// An aggregate over the rows of a metric in one bucket.
#[derive(Debug, Clone, PartialEq)]
pub enum Statistic {
    /// Increments or samples per second.
    Rate,
    /// The number of increments or samples.
    Count,
    /// The sum of the values.
    Sum,
    /// The mean of the values.
    Mean,
    /// The smallest value.
    Min,
    /// The largest value.
    Max,
    /// The standard deviation of the values.
    Deviation,
    /// The last value of a gauge.
    Last,
    /// A percentile from 0 to 100, with the digits as they were typed.
    Percentile(String),
}

/// The name of each statistic that is not a percentile.
const NAMES: [(&str, Statistic); 8] = [
    ("rate", Statistic::Rate),
    ("count", Statistic::Count),
    ("sum", Statistic::Sum),
    ("mean", Statistic::Mean),
    ("min", Statistic::Min),
    ("max", Statistic::Max),
    ("std", Statistic::Deviation),
    ("last", Statistic::Last),
];

impl Statistic {
    /// Returns the values of the key `stat` that suit a type of metric, each with its label. The first is the default.
    pub fn suited(kind: &str) -> Vec<(&'static str, &'static str)> {
        let names: &[&str] = match kind {
            "counter" => &["rate", "count"],
            "timer" => &[
                "p50,p95,p99",
                "p50",
                "p75",
                "p90",
                "p95",
                "p99",
                "p99.9",
                "mean",
                "min",
                "max",
                "std",
                "sum",
                "count",
                "rate",
            ],
            "histogram" => &["p95", "p50", "p75", "p90", "p99", "p99.9", "mean", "sum", "count", "rate"],
            "set" => &["max", "min"],
            _ => &["mean", "min", "max", "sum", "last"],
        };
        let labels = MEASURES.into_iter().chain([("std", "standard deviation"), ("last", "last value")]);
        names.iter().filter_map(|name| labels.clone().find(|(other, _)| other == name)).collect()
    }

    /// Parses a name: `mean`, `p99`, `p99.9`.
    pub fn read(name: &str) -> Option<Statistic> {
        let Some(digits) = name.strip_prefix('p') else {
            return NAMES.into_iter().find(|(known, _)| *known == name).map(|(_, statistic)| statistic);
        };
        let is_plain = digits.len() <= DIGITS_MAX && digits.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        let value: f64 = digits.parse().ok().filter(|_| is_plain)?;
        (0.0..=100.0).contains(&value).then(|| Statistic::Percentile(digits.to_owned()))
    }

    /// Parses the values of the key `stat`, and drops duplicates. The default depends on the `kind` of metric.
    pub(super) fn from_keys(keys: &Keys, kind: &str) -> Result<Vec<Statistic>, InvalidChart> {
        let mut all = Vec::new();
        let chosen = keys.all("stat").join(",");
        let names = if chosen.is_empty() { Statistic::suited(kind)[0].0 } else { &chosen };
        for name in names.split(',') {
            let unknown = || InvalidChart::new("stat", format!("`{name}` is no statistic, as rate, mean and p95 are"));
            all.push(Statistic::read(name).ok_or_else(unknown)?);
        }
        Ok(distinct(all))
    }

    /// Returns the rank of a percentile, from 0 to 100, or `None` for another statistic.
    pub fn percent(&self) -> Option<f64> {
        let Statistic::Percentile(digits) = self else { return None };
        digits.parse().ok()
    }

    /// Returns the name that [`Statistic::read`] parses.
    pub fn name(&self) -> String {
        match self {
            Statistic::Percentile(digits) => format!("p{digits}"),
            other => NAMES.into_iter().find(|(_, known)| known == other).map_or("", |(name, _)| name).to_owned(),
        }
    }

    /// Returns true if the statistic adds up the values in a bucket.
    pub fn is_total(&self) -> bool {
        matches!(self, Statistic::Rate | Statistic::Count | Statistic::Sum)
    }

    /// Returns the SQL aggregate over a bucket's rows of this `kind`, which is null where the statistic is undefined. A
    /// rate is returned as a count, which the caller divides by the time.
    pub(super) fn sql(&self, kind: &str) -> String {
        let mean = "sum(scaled(sum, count, samples)) / nullif(sum(count), 0)";
        match self {
            Statistic::Rate | Statistic::Count => "sum(count)".to_owned(),
            // Like its count, a timer's sum includes the calls that sampling left out.
            Statistic::Sum if kind == "timer" => "coalesce(sum(scaled(sum, count, samples)), sum(sum))".to_owned(),
            Statistic::Sum => "sum(sum)".to_owned(),
            Statistic::Mean => format!("coalesce({mean}, avg(value))"),
            Statistic::Min => format!("min(coalesce(min, value, {}))", extreme_of_row(0)),
            Statistic::Max => format!("max(coalesce(max, value, {}))", extreme_of_row(1)),
            Statistic::Deviation => {
                format!(
                    "sqrt(abs(sum(scaled(sum_squares, count, samples)) / nullif(sum(count), 0) - ({mean}) * ({mean})))"
                )
            }
            Statistic::Last => "arg_max(value, timestamp)".to_owned(),
            Statistic::Percentile(digits) => {
                let q = digits.parse().unwrap_or(50.0_f64) / 100.0;
                format!("sketch_quantile(sketch_merge(sketch), {q:?})")
            }
        }
    }
}

/// Returns the SQL for the least (`q` = 0) or greatest (1) value of a row that has no column for it. A set counts
/// distinct members, and has no value but that count. Older rows of cumulative histograms have only their sketch.
fn extreme_of_row(q: u8) -> String {
    format!("case kind when 'set' then count when 'timer' then sketch_quantile(sketch, {q}) end")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_read_again() {
        for name in ["timer", "gauge"].into_iter().flat_map(Statistic::suited).flat_map(|(names, _)| names.split(',')) {
            assert_eq!(Statistic::read(name).unwrap().name(), name);
        }
        assert_eq!(
            Statistic::read("p99.9").unwrap().sql("timer"),
            "sketch_quantile(sketch_merge(sketch), 0.9990000000000001)"
        );
        for wrong in ["", "p", "p101", "p-1", "pNaN", "p1e1", "median", "p0.00000000001", "p5'"] {
            assert_eq!(Statistic::read(wrong), None, "{wrong}");
        }
    }
}
