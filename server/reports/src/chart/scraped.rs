//! The chart kind `scraped`, for a metric that was scraped or sent by remote write. The counters of such metrics are
//! running totals, so the chart is translated to PromQL instead of SQL.
use super::events::{WORD, single_term};
use super::keys::{InvalidChart, Keys};
use super::metric::By;
use super::statistic::Statistic;
use crate::number::span;
use crate::parameter::Value;
use crate::statement::{Language, Statement};
use metlog_model::sql::string;
use metlog_model::table::Table;
use metlog_read::filter::Filter;
use regex::Regex;
use std::sync::LazyLock;

pub(super) const KEYS: &[&str] = &["type", "name", "stat", "find", "by", "every", "per", "show", "previous"];
/// The seconds over which a counter's increase is taken, unless an interval is chosen.
const INCREASE_SECONDS: i64 = 300;

/// Matches a quoted text, so as to skip it, or a comparison, whose column is captured.
static COLUMN: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#""(?:[^"\\]|\\.)*"|([\w.]*)[=!~<>]+"#).expect("a constant pattern is valid"));

/// A condition on a label.
#[derive(Debug, Clone)]
struct Matcher {
    label: String,
    /// The operator in the spelling that filters and SQL share: `=`, `!=`, `~` or `!~`.
    operator: &'static str,
    value: String,
}

impl Matcher {
    /// Converts a search to a matcher. The search must be one comparison, or several alternatives for the same label.
    fn from_search(search: &str) -> Option<Matcher> {
        let mut terms = WORD.find_iter(search).map(|word| word.as_str()).filter(|word| *word != "or");
        let first = Matcher::from_term(terms.next()?)?;
        terms.try_fold(first, |one, term| {
            let other = Matcher::from_term(term).filter(|other| other.label == one.label)?;
            Some(Matcher { operator: "~", value: format!("{}|{}", one.pattern()?, other.pattern()?), ..other })
        })
    }

    /// Returns a regular expression for the accepted values, or `None` if the matcher is negated.
    fn pattern(&self) -> Option<String> {
        match self.operator {
            "=" => Some(format!("^{}$", regex::escape(&self.value))),
            // The parentheses keep a flag such as `(?i)` from affecting the next alternative.
            "~" if self.value.contains("(?") => Some(format!("({})", self.value)),
            "~" => Some(self.value.clone()),
            _ => None,
        }
    }

    fn from_term(term: &str) -> Option<Matcher> {
        let (column, operator, value) = single_term(term)?;
        let label = match column.as_str() {
            "service" => "job",
            "hostname" => "instance",
            other => other.strip_prefix("tags.")?,
        };
        Some(Matcher { label: label.to_owned(), operator, value })
    }

    fn sql(&self) -> String {
        format!("coalesce(json_get_str(labels, {}), '') {} {}", string(&self.label), self.operator, string(&self.value))
    }

    fn promql(&self) -> String {
        // A filter's pattern matches any part of a value, while a PromQL pattern must match the whole value.
        let value = if self.operator.ends_with('~') { format!(".*(?:{}).*", self.value) } else { self.value.clone() };
        format!("{}{}{}", label(&self.label), if self.operator == "~" { "=~" } else { self.operator }, text(&value))
    }
}

fn text(value: &str) -> String {
    Value::Text(value.to_owned()).promql(false)
}

fn label(name: &str) -> String {
    let is_plain = name.starts_with(char::is_alphabetic) && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if is_plain { name.to_owned() } else { text(name) }
}

/// Splits a search from the Metrics page into a filter that chooses names, and matchers that choose among a name's
/// series.
fn split(filter: &Filter) -> Result<(Filter, Vec<Matcher>), InvalidChart> {
    let mut of_names = Filter::all(Table::Metrics);
    let mut matchers = Vec::new();
    for part in filter.parts().iter().flat_map(Filter::parts) {
        let written = part.to_string();
        let mut columns = COLUMN.captures_iter(&written).filter_map(|found| found.get(1));
        if columns.all(|column| ["name", "text", "kind"].contains(&column.as_str())) {
            of_names = of_names.and(part);
        } else {
            let message = format!("scraped metrics take conditions such as tags.mode~\"idle|user\", not `{written}`");
            matchers.push(Matcher::from_search(&written).ok_or_else(|| InvalidChart::new("find", message))?);
        }
    }
    Ok((of_names, matchers))
}

/// Returns the SQL for the `name` and `kind` of the scraped metrics in the time range that match a search. The kind
/// comes from the metadata if the reader `sees_metadata`, and otherwise from the ending of the name.
///
/// # Errors
/// If the search has a condition that does not apply to scraped metrics.
pub fn scraped_names(filter: &Filter, sees_metadata: bool) -> Result<String, InvalidChart> {
    let (of_names, matchers) = split(filter)?;
    let labelled = String::from_iter(matchers.iter().map(|matcher| format!(" and {}", matcher.sql())));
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
         from (select name from sample_series where timestamp >= :from and timestamp < :to{labelled} group by 1) \
         left join ({declared}) on name = family) where ({})",
        of_names.to_sql()
    ))
}

/// Returns a query that finds which of `names` have a series that matches `search`. The result has one series for each
/// such name, with the label `__name__`.
///
/// # Errors
/// If the search is invalid, or has a condition that does not apply to scraped metrics.
pub fn scraped_among(names: &[&str], search: &str) -> Result<Statement, InvalidChart> {
    let (_, matchers) = split(&Keys::new([("find", search)]).filter("find", Table::Metrics)?)?;
    let names = Vec::from_iter(names.iter().copied().map(regex::escape)).join("|");
    let text = format!("count by (__name__) ({})", selector("=~", &names, &matchers));
    Ok(Statement { language: Language::Promql, text })
}

fn selector(operator: &str, name: &str, matchers: &[Matcher]) -> String {
    let matchers = String::from_iter(matchers.iter().map(|matcher| format!(", {}", matcher.promql())));
    format!("{{__name__{operator}{}{matchers}}}", text(name))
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
    kind: Type,
    name: String,
    /// If set, the value is shown as a percentage of this other metric.
    per: Option<String>,
    statistic: Statistic,
    matchers: Vec<Matcher>,
    /// The label that splits the chart into lines.
    pub by: Option<String>,
    pub(super) increase_seconds: i64,
    /// True if each line is shown as one number.
    pub is_number: bool,
    /// True if the previous period is shown too.
    pub has_previous: bool,
}

impl Scraped {
    pub(super) fn from_keys(keys: &Keys) -> Result<Scraped, InvalidChart> {
        let types = [("gauge", Type::Gauge), ("counter", Type::Counter), ("histogram", Type::Histogram)];
        let kind = keys.one_of("type", &types)?;
        keys.at_most("name", 1)?;
        keys.at_most("stat", 1)?;
        let statistic = match (Statistic::from_keys(keys)?.pop(), kind) {
            (Some(Statistic::Min | Statistic::Max | Statistic::Deviation | Statistic::Last), Type::Histogram) => {
                return Err(InvalidChart::new("stat", "a histogram has only a rate, count, sum, mean and percentiles"));
            }
            (Some(chosen), _) => chosen,
            (None, Type::Gauge) => Statistic::Mean,
            (None, Type::Counter) => Statistic::Rate,
            (None, Type::Histogram) => Statistic::Percentile("95".to_owned()),
        };
        let by = match By::from_keys(keys)? {
            By::Nothing => None,
            By::Host => Some("instance".to_owned()),
            By::Tag(label) => Some(label),
        };
        Ok(Scraped {
            kind,
            name: keys.required("name", "the name of a metric")?.to_owned(),
            per: keys.get("per").map(str::to_owned),
            statistic,
            matchers: split(&keys.filter("find", Table::Metrics)?)?.1,
            by,
            increase_seconds: keys.every()?.unwrap_or(INCREASE_SECONDS),
            is_number: keys.one_of("show", &[("time", false), ("number", true)])?,
            has_previous: keys.is_set("previous")?,
        })
    }

    /// Returns a title that names the metric and the statistic.
    pub fn title(&self) -> String {
        let statistic = self.statistic.name();
        let what = match (self.kind, &self.statistic) {
            (_, Statistic::Last) => "sum of the last values".to_owned(),
            (Type::Gauge, Statistic::Count) => "number of series".to_owned(),
            (Type::Gauge, _) | (_, Statistic::Rate) => statistic,
            (_, Statistic::Count | Statistic::Sum) if self.is_number => statistic,
            (_, Statistic::Count | Statistic::Sum) => format!("{statistic} in {}", span(self.increase_seconds as f64)),
            (Type::Counter, _) => format!("{statistic} of the rates"),
            (Type::Histogram, _) => statistic,
        };
        let per = self.per.as_ref().map(|per| format!(" in % of {per}")).unwrap_or_default();
        format!("{}: {what}{per}", self.name)
    }

    /// Returns true if the values are estimates rather than the samples themselves. PromQL extrapolates rates, and
    /// interpolates within histogram buckets.
    pub fn is_estimate(&self) -> bool {
        self.statistic == Statistic::Rate || (self.kind != Type::Gauge && self.statistic != Statistic::Last)
    }

    /// Returns true if the chart shows one number that covers the whole time range. A gauge shown as a number has its
    /// latest value instead.
    pub fn is_of_range(&self) -> bool {
        self.is_number && self.is_estimate()
    }

    /// Returns true if the chart shows a count per second.
    pub fn is_rate(&self) -> bool {
        self.statistic == Statistic::Rate && self.kind != Type::Gauge && self.per.is_none()
    }

    /// Returns the unit that the statistic and the metric's name imply, or the empty string.
    pub fn unit(&self) -> &'static str {
        match self.name.trim_end_matches("_bucket").rsplit('_').next() {
            _ if self.per.is_some() => "%",
            // Seconds per second have no unit.
            _ if self.statistic == Statistic::Rate && self.name.ends_with("_seconds_total") => "",
            _ if self.statistic == Statistic::Rate => "/s",
            _ if self.statistic == Statistic::Count => "",
            Some("seconds") => "s",
            Some("bytes") => "bytes",
            _ => "",
        }
    }

    fn selector(&self, name: &str) -> String {
        selector("=", name, &self.matchers)
    }

    fn across(&self, function: &str, argument: &str) -> String {
        match &self.by {
            Some(by) => format!("{function} by ({}) ({argument})", label(by)),
            None => format!("{function}({argument})"),
        }
    }

    /// Returns the PromQL for the statistic of the metric `name`, with rates over `window` and increases over
    /// `interval`.
    fn measured(&self, name: &str, window: &str, interval: &str) -> String {
        let family = name.strip_suffix("_bucket").filter(|_| self.kind == Type::Histogram);
        let series = |ending: &str| self.selector(&family.map_or(name.to_owned(), |it| format!("{it}{ending}")));
        let rate = |ending: &str| format!("rate({}[{window}])", series(ending));
        let increase = |ending: &str| format!("increase({}[{interval}])", series(ending));
        let each = if self.kind == Type::Gauge { series("") } else { rate("") };
        let q = self.statistic.percent().unwrap_or_default() / 100.0;
        match (&self.statistic, self.kind) {
            (Statistic::Rate, _) => self.across("sum", &rate("_count")),
            (Statistic::Count, Type::Gauge) => self.across("count", &each),
            (Statistic::Count, _) => self.across("sum", &increase("_count")),
            (Statistic::Sum, Type::Gauge) | (Statistic::Last, _) => self.across("sum", &series("")),
            (Statistic::Sum, _) => self.across("sum", &increase("_sum")),
            (Statistic::Mean, Type::Histogram) => {
                format!("{} / {}", self.across("sum", &rate("_sum")), self.across("sum", &rate("_count")))
            }
            (Statistic::Mean, _) => self.across("avg", &each),
            (Statistic::Min, _) => self.across("min", &each),
            (Statistic::Max, _) => self.across("max", &each),
            (Statistic::Deviation, _) => self.across("stddev", &each),
            (Statistic::Percentile(_), Type::Histogram) => {
                let by = self.by.as_ref().map(|by| format!(", {}", label(by))).unwrap_or_default();
                format!("histogram_quantile({q}, sum by (le{by}) ({}))", rate("_bucket"))
            }
            (Statistic::Percentile(_), _) => self.across("quantile", &format!("{q}, {each}")),
        }
    }

    fn expression(&self, window: &str, interval: &str) -> String {
        let part = self.measured(&self.name, window, interval);
        let Some(whole) = self.per.as_ref().map(|per| self.measured(per, window, interval)) else { return part };
        // A counter of failures often has no series until the first one.
        format!("100 * ({part} or 0 * {whole}) / ({whole} != 0)")
    }

    pub(super) fn promql(&self) -> String {
        if self.is_of_range() {
            return self.expression("$__range", "$__range");
        }
        self.expression("$__rate_interval", &format!("{}s", self.increase_seconds))
    }

    /// Returns the PromQL for an alert. If `is_zero_a_breach`, a count whose series have ended gets the value 0. A
    /// ratio of counts whose whole is 0 or missing is 100 % if the part is above 0, and otherwise 0.
    pub(super) fn alert_promql(&self, is_zero_a_breach: bool) -> String {
        let mut value = self.expression("$__range", "$__range");
        let is_count = self.kind != Type::Gauge && self.statistic.is_total();
        if is_count && self.per.is_some() {
            value = format!("{value} or 100 * ({} > bool 0)", self.measured(&self.name, "$__range", "$__range"));
        }
        if !is_count || !is_zero_a_breach {
            return value;
        }
        let name = self.per.as_ref().unwrap_or(&self.name);
        let seen = self.across("group", &format!("last_over_time({}[1d])", self.selector(name)));
        if self.by.is_some() { format!("{value} or 0 * {seen}") } else { format!("{value} or vector(0)") }
    }
}
