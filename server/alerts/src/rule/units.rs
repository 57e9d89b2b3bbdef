//! Finds the unit of the value that a rule compares, and writes the value in it.
use crate::rule::Rule;
use arrow::array::RecordBatch;
use metlog_incidents::{Row, read_rows};
use metlog_reports::chart::{Column, Description, Keys, Kind};
use metlog_reports::range::{Micros, Range};
use metlog_reports::report::Report;
use metlog_reports::statement::{Language, Prepared, Statement};
use metlog_reports::unit;
use regex::Regex;
use std::collections::BTreeSet;
use std::sync::LazyLock;

/// Matches the parts of PromQL that have no bearing on the unit: matchers, ranges, groups, and a function's first number.
static ASIDE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"\{([^}"]|"[^"]*")*\}|\[[^\]]*\]|\b(by|without)\s*\([^)]*\)|[0-9.]+\s*,"#)
        .expect("a constant pattern is valid")
});
/// The functions of PromQL whose result has the unit of their argument, each also with `_over_time`.
const KEEP_UNIT: [&str; 10] = ["sum", "min", "max", "avg", "last", "quantile", "topk", "bottomk", "increase", "delta"];

/// Returns the unit that names imply for a query that was written by hand, or the empty string. In SQL, that is the name
/// of the compared `column`. In PromQL it is that of the only metric, if the query does no arithmetic.
pub fn implied_unit(rule: &Rule, column: &str) -> String {
    let Statement { language, text } =
        rule.with_own_threshold().map_or_else(|| rule.statement.clone(), |it| it.statement);
    if language == Language::Sql {
        // `requests_per_sec` and `slower_than_500_ms` are not durations.
        let is_plain = column.rsplit('_').nth(1).is_none_or(|word| word != "per" && word.parse::<f64>().is_err());
        return if is_plain { unit::of_name(column) } else { "" }.to_owned();
    }
    let text = ASIDE.replace_all(&text, " ");
    let mut words = Vec::from_iter(text.split(|c: char| c.is_whitespace() || "()".contains(c)));
    words.retain(|word| !word.is_empty() && !KEEP_UNIT.contains(&word.trim_end_matches("_over_time")));
    let Some((metric, functions)) = words.split_last() else { return String::new() };
    let is_name = metric.chars().all(|c| c.is_alphanumeric() || "_:".contains(c));
    match (functions, unit::of_name(metric)) {
        _ if !is_name => String::new(),
        (["histogram_quantile", "rate" | "irate"] | ["histogram_quantile"], unit) => unit.to_owned(),
        _ if metric.ends_with("_bucket") => String::new(),
        (["rate" | "irate"], "bytes") => "bytes/s".to_owned(),
        ([], unit) => unit.to_owned(),
        _ => String::new(),
    }
}

/// Returns the value that a rule compares among a chart's `columns`: the one named `column`, or else the last. If the
/// report sets a `unit` and has only one value, that unit replaces the value's own.
pub fn compared_value(columns: &[Column], column: Option<&str>, unit: &str) -> Column {
    match columns.iter().rfind(|it| column.is_none_or(|name| it.name == name)) {
        Some(found) if unit.is_empty() || columns.len() > 1 => found.clone(),
        Some(only) => Column::new(only.name.clone(), unit),
        None => Column::new(column.unwrap_or("value").to_owned(), unit),
    }
}

/// Formats a rule's value with its unit, and with enough digits to show on which side of the threshold it lies.
pub fn value_in_unit(rule: &Rule, value: f64, unit: &str) -> String {
    let (size, name) = unit::fitting(value, unit);
    let mut rule = rule.with_own_threshold().unwrap_or_else(|| rule.clone());
    rule.threshold /= size;
    unit::joined(&rule.format_value(value / size), &name)
}

/// What a report says about the unit of its values.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Units {
    /// The report's chart, unless the query is written by hand.
    keys: Option<Keys>,
    /// The unit in the report's `[chart]`, or the empty string.
    written: String,
}

impl Units {
    pub(crate) fn new(report: &Report, chart: Option<Description>) -> Units {
        Units { keys: chart.map(|chart| chart.keys), written: report.chart.clone().unwrap_or_default().unit }
    }

    /// Returns the unit of the compared `column` at `now`. The senders of a metric declare its unit, so that takes a query.
    /// Returns `None` if the query fails or finds nothing.
    pub(crate) async fn read<F, E>(
        &self,
        rule: &Rule,
        column: &str,
        now: Micros,
        run: impl Fn(Prepared) -> F,
    ) -> Option<String>
    where
        F: Future<Output = Result<Vec<RecordBatch>, E>>,
    {
        if self.keys.is_none() && self.written.is_empty() {
            return Some(implied_unit(rule, column));
        }

        let chart = self.keys.as_ref().and_then(|keys| Description::from_keys(keys).ok());
        let mut columns = chart.as_ref().map(Description::columns).unwrap_or_default();
        if let Some(Kind::Metric(metric)) = chart.as_ref().map(|chart| &chart.kind) {
            let range = Range::from_instants(now - rule.window, now);
            let units_query = Statement { language: Language::Sql, text: metric.units_sql(&range, now) };
            let batches = run(units_query.over(&range)).await.ok()?;
            let unit_of = |row: &Row<'_>| Ok(metric.sample_unit(&row.text("name")?, &row.text("unit")?));
            let mut units = BTreeSet::from_iter(read_rows(&batches, unit_of).ok()?);
            let first = units.pop_first()?;
            columns = metric.columns(if units.is_empty() { &first } else { "" });
        }

        Some(compared_value(&columns, rule.column.as_deref(), &self.written).unit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_has_a_unit_only_if_its_names_prove_one() {
        let sql = Rule::read("r", "sql = 'select 1'\n[alert]\nthreshold = 1").unwrap().unwrap();
        let columns = ["slowest_nanos", "bytes", "p95_ms", "requests_per_sec", "slower_than_500_ms", "n"];
        assert_eq!(columns.map(|name| implied_unit(&sql, name)), ["ns", "bytes", "ms", "", "", ""]);
        let rule = Rule::read("r", "promql = 'up'\n[alert]").unwrap().unwrap();
        for (promql, unit) in [
            ("memory_bytes{job=~\"a}-(b)\"} > 1e9", "bytes"),
            ("max by (job) (avg_over_time(memory_bytes[5m]))", "bytes"),
            ("sum(rate(sent_bytes_total[5m])) > 5", "bytes/s"),
            ("histogram_quantile(0.99, sum by (le) (rate(wait_seconds_bucket[5m]))) > 2", "s"),
            ("sum(increase(wait_seconds_bucket[5m]))", ""),
            ("rate(cpu_seconds_total[5m])", ""),
            ("count(memory_bytes)", ""),
            ("used_bytes/total_bytes > 0.9", ""),
            ("memory_bytes / 1024 > 5", ""),
            ("8*rate(sent_bytes_total[5m])", ""),
        ] {
            assert_eq!(implied_unit(&rule.with_promql(promql), "value"), unit, "{promql}");
        }
    }

    #[test]
    fn a_value_with_a_unit_stays_on_its_side_of_the_threshold() {
        let rule = Rule::read("r", "sql = 'select 1'\n[alert]\nthreshold = 2e9").unwrap().unwrap();
        let shown = [2.0004e9, 3.456e9, 1_500.0].map(|value| value_in_unit(&rule, value, "ns"));
        assert_eq!(shown, ["2.0004 s", "3.46 s", "1.5 µs"]);
    }
}
