//! The chart kind `scraped`, for a *scraped* metric: one in Prometheus's format, which was fetched from a program or
//! sent by Prometheus's remote write.
//!
//! A Prometheus counter is a running total that resets when its program restarts. PromQL can derive increases from
//! that, so the chart is translated to PromQL instead of SQL.
//!
//! Each series is first reduced over the whole bucket, and then the series of a line are combined. For example, the
//! maximum of an hour is `max(max_over_time(queue[1h]))`, evaluated at the end of that hour.
use super::grouped::{Column, Show};
use super::keys::{InvalidChart, Keys};
use super::metric::Metric;
use super::statistic::Statistic;
use crate::parameter::Value;
use crate::range::{Micros, Range};
use crate::statement::{Language, Prepared, Statement};
use crate::unit;
use metlog_model::sql::string;
use metlog_model::table::Table;
use metlog_read::filter::{Filter, Operator};
use metlog_read::labels::{self, Condition, Matcher};

pub(super) const KEYS: &[&str] = &["type", "name", "stat", "find", "by", "every", "per", "show", "previous"];
/// A counter's increase in a bucket is counted from the last sample before the bucket, which may be up to this old.
/// That is enough for a metric that is scraped once an hour.
const LOOKBACK: &str = "65m";
/// The PromQL for the length of the whole time range. It replaces the bucket's length in an alert, and in a chart that
/// shows one number.
pub(super) const WHOLE_RANGE: &str = "$__range";
/// A pattern that captures the first value that is not empty, among label values that are joined by newlines.
const FIRST_VALUE: &str = r"\n*([^\n]+).*";
/// Like [`FIRST_VALUE`], but captures a host without its port. A loopback address names no host, so any later value is
/// preferred.
const FIRST_HOST: &str =
    r"(?:(?:localhost|127\.0\.0\.1|\[::1\]):\d+\n)?\n*(?:([^\n:]+|\[[^\n]+\]):\d+|([^\n]+))(?:\n.*)?";

fn sql(condition: &Condition) -> String {
    match condition {
        Condition::Is(Matcher { label, operator, value }) => {
            format!("coalesce(json_get_str(labels, {}), '') {operator} {}", string(label), string(value))
        }
        Condition::All(parts) => parts.iter().fold("true".to_owned(), |all, part| format!("{all} and {}", sql(part))),
        Condition::Any(parts) => format!("({})", Vec::from_iter(parts.iter().map(sql)).join(" or ")),
    }
}

/// Returns the PromQL that reads the series that meet both `condition` and `matchers`, such as `__name__="up"`. `read`
/// wraps a selector in a function, such as `max_over_time(…[1h])`.
///
/// A selector cannot say "or", so each alternative is read separately: `read({a="1"}) or read({b="1"})`.
fn select(condition: &Condition, matchers: &str, read: &dyn Fn(&str) -> String) -> String {
    let parts = if let Condition::All(parts) = condition { parts.as_slice() } else { std::slice::from_ref(condition) };
    let mut matchers = matchers.to_owned();
    for part in parts {
        let Condition::Is(Matcher { label: name, operator, value }) = part else { continue };
        // A filter's pattern matches any part of a value, while a PromQL pattern must match the whole value.
        let value = if operator.is_pattern() { format!(".*(?:{value}).*") } else { value.clone() };
        let sign = if *operator == Operator::Matches { "=~" } else { operator.sign() };
        matchers += &format!(", {}{sign}{}", label(name), text(&value));
    }
    let unions = parts.iter().filter_map(|part| {
        let Condition::Any(alternatives) = part else { return None };
        Some(format!("({})", Vec::from_iter(alternatives.iter().map(|it| select(it, &matchers, read))).join(" or ")))
    });
    unions.reduce(|one, two| format!("({one} and {two})")).unwrap_or_else(|| read(&format!("{{{matchers}}}")))
}

fn text(value: &str) -> String {
    Value::Text(value.to_owned()).promql(false)
}

fn label(name: &str) -> String {
    let is_plain = name.starts_with(char::is_alphabetic) && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if is_plain { name.to_owned() } else { text(name) }
}

/// Splits a search from the Metrics page into a filter that chooses names, and a condition that chooses among a name's
/// series.
fn split(filter: &Filter) -> Result<(Filter, Condition), InvalidChart> {
    let parts: (Vec<_>, Vec<_>) = filter.parts().iter().flat_map(Filter::parts).partition(labels::is_of_names);
    let [of_names, of_series] =
        [parts.0, parts.1].map(|it| it.into_iter().fold(Filter::all(Table::Metrics), Filter::and));
    let message = format!("scraped metrics take conditions such as tags.mode~\"idle|user\", not `{of_series}`");
    Ok((of_names, Condition::from_filter(&of_series).ok_or_else(|| InvalidChart::new("find", message))?))
}

/// Returns the SQL for the `name` and `kind` of the scraped metrics in the time range that match a search. The kind
/// comes from the metadata if the reader `sees_metadata`, and otherwise from the ending of the name.
///
/// # Errors
/// If the search has a condition that does not apply to scraped metrics.
pub fn scraped_names(filter: &Filter, sees_metadata: bool) -> Result<String, InvalidChart> {
    let (of_names, condition) = split(filter)?;
    let labelled = sql(&condition);
    let declared = match sees_metadata {
        true => {
            "select name as family, min(type) as type from sample_metadata \
             where timestamp >= :from - interval '2 hours' and type in ('counter', 'gauge') group by 1"
        }
        false => "select '' as family, 'gauge' as type",
    };
    Ok(format!(
        "select * from (select name, coalesce(type, case when ends_with(name, '_bucket') then 'histogram' \
           when name ~ '_(total|count|sum)$' then 'counter' else 'gauge' end) as kind \
         from (select name from sample_series where timestamp >= :from and timestamp < :to and {labelled} group by 1) \
         left join ({declared}) on name = family) where ({})",
        of_names.to_sql()
    ))
}

/// Returns a query that finds which of `names` have a series that matches `search`. The result has one series for each
/// such name, with the label `__name__`. The search must not have alternatives for different labels.
///
/// # Errors
/// If the search is invalid, or has a condition that does not apply to scraped metrics.
pub fn scraped_among(names: &[&str], search: &str) -> Result<Statement, InvalidChart> {
    let (_, condition) = split(&Keys::new([("find", search)]).filter("find", Table::Metrics)?)?;
    let names = Vec::from_iter(names.iter().copied().map(regex::escape)).join("|");
    let read = |selector: &str| format!("count by (__name__) ({selector})");
    Ok(Statement {
        language: Language::Promql,
        text: select(&condition, &format!("__name__=~{}", text(&names)), &read),
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Type {
    Gauge,
    Counter,
    Histogram,
}

/// The settings of a chart of one statistic of one scraped metric.
#[derive(Debug, Clone)]
pub struct Scraped {
    /// The settings that all metrics have, with one name and one statistic.
    pub metric: Metric,
    kind: Type,
    /// If set, the value is shown as a percentage of this other metric.
    per: Option<String>,
    condition: Condition,
    /// The label that splits the chart into lines, followed by its fallbacks. The first of these labels that a series
    /// has supplies the value, and the result names it `by[0]`.
    pub by: Vec<String>,
}

impl Scraped {
    pub(super) fn from_keys(keys: &Keys) -> Result<Scraped, InvalidChart> {
        let types = [("gauge", Type::Gauge), ("counter", Type::Counter), ("histogram", Type::Histogram)];
        let kind = keys.one_of("type", &types)?;
        keys.at_most("name", 1)?;
        let own = keys.only(KEYS).with("kind", "scraped").with("type", keys.get("type").unwrap_or("gauge"));
        let metric = Metric::from_keys(&own)?;
        match (&metric.statistics[..], kind) {
            ([Statistic::Min | Statistic::Max | Statistic::Deviation | Statistic::Last], Type::Histogram) => {
                Err(InvalidChart::new("stat", "a histogram has only a rate, count, sum, mean and percentiles"))
            }
            ([_], _) => Ok(Scraped {
                per: keys.get("per").filter(|_| metric.show != Show::Heat).map(str::to_owned),
                condition: split(&metric.filter)?.1,
                by: metric.by.as_ref().map(|by| labels::named(&by.name)).unwrap_or_default(),
                kind,
                metric,
            }),
            _ => Err(InvalidChart::new("stat", "a chart of a scraped metric has one statistic")),
        }
    }

    fn statistic(&self) -> &Statistic {
        &self.metric.statistics[0]
    }

    /// Returns true if the statistic is computed from the rate of each of a counter's series. For example, `max` is
    /// then the highest of these rates.
    fn is_of_rates(&self) -> bool {
        self.kind == Type::Counter && !self.statistic().is_total() && *self.statistic() != Statistic::Last
    }

    /// Returns a title that names the metric and the statistic.
    pub fn title(&self) -> String {
        let name = &self.metric.names[0];
        let title = match (self.kind, self.statistic()) {
            (_, Statistic::Last) => format!("{name}: sum of the last values"),
            (Type::Gauge, Statistic::Count) => format!("{name}: number of series"),
            _ if self.is_of_rates() => format!("{} of the rates", self.metric.title()),
            _ => self.metric.title(),
        };
        title + &self.per.as_ref().map(|per| format!(" in % of {per}")).unwrap_or_default()
    }

    /// Returns true if the chart shows a count per second.
    pub fn is_rate(&self) -> bool {
        *self.statistic() == Statistic::Rate && self.kind != Type::Gauge && self.per.is_none()
    }

    pub(super) fn column(&self) -> Column {
        let name = "value".to_owned();
        let unit = unit::of_name(&self.metric.names[0]);
        match self.per {
            Some(_) => Column::new(name, "%"),
            None if self.is_of_rates() => Column::new(name, &unit::per_second(unit)),
            None => Column { name, ..self.metric.columns(unit).remove(0) },
        }
    }

    /// Returns the PromQL that applies `read` to the selector of the chart's series in the metric `name`. If `by` has
    /// several labels, each series also gets the first of their values under the label `by[0]`.
    fn each(&self, name: &str, read: &dyn Fn(&str) -> String) -> String {
        let series = select(&self.condition, &format!("__name__={}", text(name)), read);
        let [first, _, ..] = &self.by[..] else { return series };
        // PromQL has no `coalesce`, so join the labels' values, and take the first that is not empty.
        let all = Vec::from_iter(self.by.iter().map(|name| text(name))).join(", ");
        let joined = format!(r#"label_join({series}, "__all", "\n", {all})"#);
        let pattern = if first == "instance" { FIRST_HOST } else { FIRST_VALUE };
        format!(r#"label_replace({joined}, {}, {}, "__all", {})"#, text(first), text("$1$2"), text(pattern))
    }

    /// Returns the PromQL that combines the series of each line with an aggregation such as `sum`.
    fn across(&self, function: &str, argument: &str) -> String {
        match self.by.first() {
            Some(by) => format!("{function} by ({}) ({argument})", label(by)),
            None => format!("{function}({argument})"),
        }
    }

    /// Returns the PromQL for the statistic of the metric `name`, over all samples in a bucket of this `length`.
    fn measured(&self, name: &str, length: &str) -> String {
        // A histogram consists of three metrics, whose names end in `_bucket`, `_sum` and `_count`, and `ending`
        // chooses one. `growth` applies metlog's own `rate_within` or `increase_within`, which count from the last
        // sample before the bucket.
        let family = name.strip_suffix("_bucket").filter(|_| self.kind == Type::Histogram);
        let growth = |function: &str, ending: &str| {
            let name = family.map_or(name.to_owned(), |family| format!("{family}{ending}"));
            self.each(&name, &|series| format!("{function}_within({series}[{length} + {LOOKBACK}], {length})"))
        };
        let over_time = |function: &str| self.each(name, &|series| format!("{function}_over_time({series}[{length}])"));
        let each = |function: &str| if self.kind == Type::Gauge { over_time(function) } else { growth("rate", "") };
        let latest = self.each(name, &str::to_owned);
        let sum = |series: String| self.across("sum", &series);
        let mean = |sums: String| format!("({} / {})", sum(sums), sum(over_time("count")));
        // Sum the gauges at each moment, and then average these sums. Summing each series' average would count a pod
        // and the pod that replaced it as if both ran at once. The sums are taken at up to 500 moments in a bucket, at
        // least 15 s apart. A very short bucket may contain no such moment, and then gets the sum at its end.
        let mean_over_time =
            |total: String| format!("(avg_over_time({total}[{length}:15s + {length} / 500]) or {total})");
        let by = self.by.first().map(|by| format!(", {}", label(by))).unwrap_or_default();
        let bins = format!("sum by (le{by}) ({})", growth("increase", "_bucket"));
        let q = self.statistic().percent().unwrap_or_default() / 100.0;
        match (self.statistic(), self.kind) {
            _ if self.metric.show == Show::Heat => bins,
            (Statistic::Rate, _) => sum(growth("rate", "_count")),
            (Statistic::Count, Type::Gauge) => mean_over_time(self.across("count", &latest)),
            (Statistic::Sum, Type::Gauge) => mean_over_time(sum(latest)),
            (Statistic::Last, _) => format!("({} or {})", sum(latest), sum(over_time("last"))),
            (Statistic::Count, _) => sum(growth("increase", "_count")),
            (Statistic::Sum, _) => sum(growth("increase", "_sum")),
            (Statistic::Mean, Type::Gauge) => mean(over_time("sum")),
            (Statistic::Mean, Type::Counter) => self.across("avg", &each("avg")),
            (Statistic::Mean, _) => {
                format!("({} / {})", sum(growth("increase", "_sum")), sum(growth("increase", "_count")))
            }
            (Statistic::Min, _) => self.across("min", &each("min")),
            (Statistic::Max, _) => self.across("max", &each("max")),
            (Statistic::Deviation, Type::Gauge) => {
                let squares = format!("{} * ({} + {} ^ 2)", over_time("count"), over_time("stdvar"), over_time("avg"));
                format!("sqrt(abs({} - {} ^ 2))", mean(squares), mean(over_time("sum")))
            }
            (Statistic::Deviation, _) => self.across("stddev", &each("stddev")),
            (Statistic::Percentile(_), Type::Histogram) => format!("histogram_quantile({q}, {bins})"),
            (Statistic::Percentile(_), Type::Counter) => {
                self.across("quantile", &format!("{q}, {}", growth("rate", "")))
            }
            (Statistic::Percentile(_), Type::Gauge) => {
                let own = self.each(name, &|series| format!("quantile_over_time({q}, {series}[{length}])"));
                self.across("quantile", &format!("{q}, {own}"))
            }
        }
    }

    /// Returns the PromQL for the value of the bucket of this `length` that ends at the time of evaluation.
    pub(super) fn promql(&self, length: &str) -> String {
        let part = self.measured(&self.metric.names[0], length);
        let Some(whole) = self.per.as_ref().map(|per| self.measured(per, length)) else { return part };
        // A counter of failures often has no series until the first failure, so `or 0 * whole` makes a missing part 0.
        format!("100 * ({part} or 0 * {whole}) / ({whole} != 0)")
    }

    /// Returns the queries for the buckets between `edges`, whose rows have a bucket's end as their `time`. A PromQL
    /// query is evaluated at equal intervals, but days and months differ in length. So each run of equally long buckets
    /// needs its own query.
    pub fn queries(&self, edges: &[Micros]) -> Vec<Prepared> {
        let buckets = edges.windows(2).map(|pair| (pair[1] / 1_000 - pair[0] / 1_000, pair[1]));
        let buckets = Vec::from_iter(buckets.filter(|(length, _)| *length > 0));
        let query = |run: &[(i64, Micros)]| {
            let (length, first_end) = run[0];
            let statement = Statement { language: Language::Promql, text: self.promql(&format!("{length}ms")) };
            statement.in_steps(&Range::from_instants(first_end, run[run.len() - 1].1), length)
        };
        buckets.chunk_by(|one, next| one.0 == next.0).map(query).collect()
    }

    /// Returns a query whose result has a column for each label of the chart's series, followed by a value.
    pub fn labels(&self, range: &Range) -> Prepared {
        let text = self.each(&self.metric.names[0], &|series| format!("count_over_time({series}[{WHOLE_RANGE}])"));
        Statement { language: Language::Promql, text }.at_end_of(range)
    }

    /// Returns the PromQL for an alert, which cannot fire without a value. So two cases get a value that the chart
    /// lacks:
    ///
    /// - If the value 0 would cross the threshold (`is_zero_a_breach`), a count whose series have ended is 0.
    /// - If a count is divided by a `per` that is 0 or missing, the result is 100 % for a count above 0, and otherwise
    ///   0.
    pub(super) fn alert_promql(&self, is_zero_a_breach: bool) -> String {
        let name = &self.metric.names[0];
        let mut value = self.promql(WHOLE_RANGE);
        let is_count = self.kind != Type::Gauge && self.statistic().is_total();
        if is_count && self.per.is_some() {
            value = format!("{value} or 100 * ({} > bool 0)", self.measured(name, WHOLE_RANGE));
        }
        if !is_count || !is_zero_a_breach {
            return value;
        }
        let seen = self.each(self.per.as_ref().unwrap_or(name), &|series| format!("last_over_time({series}[1d])"));
        let seen = self.across("group", &seen);
        if self.by.is_empty() { format!("{value} or vector(0)") } else { format!("{value} or 0 * {seen}") }
    }
}
