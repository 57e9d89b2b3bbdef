//! Chooses the time range that a rule reads, so that the rule compares the same values as its chart shows.
//!
//! A chart has whole buckets. A rule's *window* is a fixed length of time before the evaluation, and usually begins
//! inside a bucket. Reading only part of that bucket would give another value than the chart shows. A rule that
//! compares the value of each bucket therefore reads from the start of the bucket. Any other rule reads exactly its
//! window.
//!
//! For example, at 00:20:10, with a window of five minutes and buckets of one minute:
//!
//! | compared value | threshold | reads from | reads to |
//! |---|---|---|---|
//! | the count in each bucket | `> 10` | 00:15:00 | 00:20:10 |
//! | the count in each bucket | `< 10` | 00:15:00 | 00:20:00, since the open bucket is still filling |
//! | the total of the window | `< 1` | 00:15:10 | 00:20:10 |
use crate::rule::instances::compared_column;
use crate::rule::{Comparison, Rule};
use arrow::array::{AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, TimeUnit, TimestampMicrosecondType};
use metlog_engine::Measure;
use metlog_reports::bucket;
use metlog_reports::calendar::Calendar;
use metlog_reports::parameter::time_zone;
use metlog_reports::range::{Micros, Range};
use metlog_reports::statement::{Language, Prepared};
use regex::Regex;
use std::sync::LazyLock;

/// An alert links to a chart. The chart starts this long before the window in which the alert began.
const LEAD: Micros = 30 * 60_000_000;

/// Matches a query in PromQL that ends in a comparison with a number, such as `up < 1`.
static CONDITION: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?s)^(.*[^<>=!\s])\s*([<>=!]=|[<>])\s*([-+]?[0-9.]+(?:[eE][-+]?[0-9]+)?)\s*$")
        .expect("a constant pattern is valid")
});

impl Rule {
    /// Returns the rows to compare at `now`. If possible, `run` should return at least one batch even for an empty
    /// result, since the schema is needed.
    ///
    /// # Errors
    /// Any error that `run` returns.
    pub async fn rows<E, F>(&self, now: Micros, run: impl Fn(Prepared) -> F) -> Result<Vec<RecordBatch>, E>
    where
        F: Future<Output = Result<Vec<RecordBatch>, E>>,
    {
        // Try each bucket length that the SQL names. Only the result shows whether its rows really are buckets of that
        // length, or whether the value is a total over the whole window. If no length fits, or the value is a total,
        // the last line of this function reads exactly the window.
        for length in self.bucket_lengths() {
            let until = |end: Micros| run(self.prepare_between(bucket::start(end - self.window, length), end));
            // With a threshold such as `< 10`, an unfinished bucket must be left out if the value is a count, but not
            // if it is a mean. Only the result tells which it is. Assume a count, as most values are, and query again
            // if that was wrong.
            let guessed_end = if self.minds_low_values() { bucket::start(now, length) } else { now };
            let mut batches = until(guessed_end).await?;

            let measure = self.measure(&batches);
            if measure.is_total {
                break;
            }
            if guessed_end != now && !self.waits_for_buckets(measure) {
                batches = until(now).await?;
            }
            if !batches.is_empty() && batches.iter().all(|batch| has_buckets(batch, length)) {
                return Ok(batches);
            }
        }

        run(self.prepare(now)).await
    }

    pub(crate) fn prepare_between(&self, start: Micros, end: Micros) -> Prepared {
        let range = Range::from_instants(start, end);
        // A chart uses the time zone of the person who views it. A rule has no viewer, so days begin at midnight UTC.
        self.statement.with(&self.parameters).with(&[time_zone(Calendar::default())]).at_end_of(&range)
    }

    /// Returns true if the rule ignores the last, unfinished bucket for this kind of value. A count that is still
    /// growing would wrongly breach a threshold such as `< 10`.
    pub fn waits_for_buckets(&self, measure: Measure) -> bool {
        self.minds_low_values() && measure.grows
    }

    /// Returns true if the value 0 is too low for the rule, so that a count of a silent service is a breach. A rule from
    /// Prometheus ignores a series that has ended, as it does there.
    pub(crate) fn minds_silence(&self) -> bool {
        self.minds_low_values() && self.is_breach(0.0) && !self.details.is_from_prometheus
    }

    /// Returns true if a value that is too low can breach the threshold, as with `<`, `==` and `!=`.
    fn minds_low_values(&self) -> bool {
        !matches!(self.comparison, Comparison::Above | Comparison::AtLeast | Comparison::Any)
    }

    /// Returns what the query engine says about the compared column: whether its value is a total over the whole
    /// window, and whether the value grows with more rows, as a count does.
    pub(crate) fn measure(&self, batches: &[RecordBatch]) -> Measure {
        let Some(schema) = batches.first().map(RecordBatch::schema) else { return Measure::default() };
        compared_column(self, &schema).map(|at| Measure::from_column(schema.field(at))).unwrap_or_default()
    }

    /// Turns a comparison at the end of the rule's PromQL into the threshold, so that a chart can show the values on
    /// both sides: `up < 1` becomes the query `up` with the threshold `< 1`. Returns `None` if there is no such
    /// comparison, or if that comparison is not the only condition.
    pub fn with_own_threshold(&self) -> Option<Rule> {
        let statement = self.statement.with(&self.parameters);
        let (expression, comparison, threshold) = split_condition(&statement.text)?;
        let is_plain = statement.language == Language::Promql && self.comparison == Comparison::Any;
        is_plain.then(|| Rule { comparison, threshold, ..self.with_promql(expression) })
    }

    /// Returns a function that computes the time range for an alert's link from the time at which the alert began.
    ///
    /// If the rule's report is a chart over time, the range includes the alert's start. If the report shows a total,
    /// the range is exactly the window that ends at `now`, so that the report shows the value that the rule has found.
    pub(crate) fn time_in_question(&self, measure: Measure, now: Micros) -> impl Fn(Micros) -> [Micros; 2] {
        let is_by_bucket = !measure.is_total && !self.bucket_lengths().is_empty();
        let is_chart = self.is_promql() || is_by_bucket;
        move |since| [if is_chart { since - self.window - LEAD } else { now - self.window }, now]
    }

    /// Returns the bucket lengths that the rule's SQL names, with the longest first.
    fn bucket_lengths(&self) -> Vec<Micros> {
        if self.is_promql() {
            return Vec::new();
        }
        let sql = self.sql_at(0).to_lowercase();
        let mut lengths: Vec<Micros> = bucket::named(&sql).filter(|length| *length < bucket::MONTH).collect();
        lengths.sort_unstable_by(|one, two| two.cmp(one));
        lengths.dedup();
        lengths
    }
}

/// Returns true if the batch has a column of times that are all starts of buckets of this length.
fn has_buckets(batch: &RecordBatch, length: Micros) -> bool {
    let times = batch.columns().iter().filter(|column| matches!(column.data_type(), DataType::Timestamp(..)));
    let mut times = times.filter_map(|column| cast(column, &DataType::Timestamp(TimeUnit::Microsecond, None)).ok());
    times.any(|column| {
        let mut times = column.as_primitive::<TimestampMicrosecondType>().iter().flatten();
        times.all(|at| bucket::start(at, length) == at)
    })
}

/// Splits PromQL that ends in a comparison with a number into the expression, the comparison and the number. Returns
/// `None` if the text has a comment, or one of `and`, `or` and `unless`, since the comparison may then not apply to the
/// whole expression. No other operator binds less tightly than a comparison.
fn split_condition(promql: &str) -> Option<(&str, Comparison, f64)> {
    let mut words = promql.split(|c: char| !c.is_alphanumeric() && c != '_');
    if promql.contains('#') || words.any(|word| ["and", "or", "unless"].iter().any(|it| word.eq_ignore_ascii_case(it)))
    {
        return None;
    }
    let found = CONDITION.captures(promql)?;
    let (_, comparison) = Comparison::SYMBOLS.into_iter().find(|(symbol, _)| *symbol == &found[2])?;
    Some((found.get(1)?.as_str(), comparison, found[3].parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_engine::{Config, Engine};
    use object_store::memory::InMemory;
    use parking_lot::Mutex;
    use std::sync::Arc;

    const COUNTS: &str = "select time_bucket(:bucket, timestamp) as time, count(*) as n from messages \
                          where timestamp >= :from and timestamp < :to group by 1";

    /// Evaluates a rule at 00:20:10. Returns the `:bucket`, and the minutes and seconds between which the rule read.
    async fn read(top: &str, sql: &str, threshold: &str) -> String {
        let text = format!("{top}\nsql = \"{sql}\"\n[alert]\nthreshold = \"{threshold}\"\nwindow = \"5m\"");
        let rule = Rule::read("r", &text).unwrap().unwrap();
        let engine = Engine::new(Config::default(), Arc::new(InMemory::new()), "".into(), None).unwrap();
        let last = Mutex::new(String::new());
        let run = |query: Prepared| async {
            let sql = query.filled.sql;
            let result = engine.query(&sql).await;
            *last.lock() = sql;
            result.map(|result| vec![RecordBatch::new_empty(result.schema())])
        };
        rule.rows(1_210_000_000, run).await.unwrap();
        let sql = last.into_inner();
        sql.split('\'').skip(1).step_by(2).collect::<Vec<_>>().join(", ").replace("1970-01-01T00:", "")
    }

    #[tokio::test]
    async fn a_rule_reads_the_whole_buckets_of_its_chart() {
        assert_eq!(read("", COUNTS, "> 10").await, "60 seconds, 15:00Z, 20:10Z");
        assert_eq!(read("from = '-24h'", COUNTS, "> 10").await, "900 seconds, 15:00Z, 20:10Z");
        let hourly = COUNTS.replace("time_bucket(:bucket", "date_trunc('hour'");
        assert_eq!(read("", &hourly, "> 10").await, "hour, 00:00Z, 20:10Z");
    }

    #[tokio::test]
    async fn only_a_value_that_grows_waits_for_its_bucket() {
        for count in ["count(*)", "count (*)", "approx_distinct(pid)", "SUM (pid) / 60"] {
            let sql = COUNTS.replace("count(*)", count);
            assert_eq!(read("", &sql, "< 10").await, "60 seconds, 15:00Z, 20:00Z", "{count}");
        }
        let lowest = COUNTS.replace("count(*)", "count(*) as all_rows, min(pid)");
        assert_eq!(read("", &lowest, "< 10").await, "60 seconds, 15:00Z, 20:10Z");
    }

    #[tokio::test]
    async fn a_total_is_of_exactly_the_window() {
        for total in ["sum(count(*)) OVER ()", "(sum(count(*)) over ()) * 2"] {
            let sql = COUNTS.replace("count(*)", total);
            assert_eq!(read("", &sql, "< 1").await, "60 seconds, 15:10Z, 20:10Z", "{total}");
        }
        let without_times = format!("select n from ({COUNTS})");
        assert_eq!(read("", &without_times, "> 10").await, "60 seconds, 15:10Z, 20:10Z");
    }

    #[test]
    fn a_final_comparison_of_promql_is_its_threshold() {
        assert_eq!(split_condition("a{b!=\"c\"} / 2\n>= 5e-1 "), Some(("a{b!=\"c\"} / 2", Comparison::AtLeast, 0.5)));
        assert_eq!(split_condition("up==0"), Some(("up", Comparison::Equal, 0.0)));
        for promql in ["a and b > 1", "a > bool 1", "a > b", "(a > 1)", "a > 1 + 2", "a # > 1", "absent(a)"] {
            assert_eq!(split_condition(promql), None, "{promql}");
        }
    }
}
