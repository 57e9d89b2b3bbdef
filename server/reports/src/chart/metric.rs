//! The chart kind `metric`: statistics of the statsd and OTLP metrics in the table `metrics`.
//!
//! A *series* is one metric name from one host with one set of tags. A *line* of the chart combines one or more series,
//! although the result's column that names the line is called `series`. A *bucket* is the time that one point covers.
use super::events::{Buckets, LAST_INSTANT, SEEN_SINCE, fitting, service_label};
use super::keys::{InvalidChart, Keys};
use super::statistic::Statistic;
use crate::range::{Micros, Range};
use crate::window::Windows;
use metlog_model::sql::string;
use metlog_model::table::Table;
use metlog_read::filter::Filter;

pub(super) const KEYS: &[&str] =
    &["type", "name", "stat", "find", "by", "every", "gaps", "milliseconds", "show", "previous"];
/// Maximum rows read per chart, at one row per line and bucket.
pub const ROWS_MAX: usize = 100_000;
/// The shortest automatic bucket, in seconds: the default length of a statsd window.
pub(super) const EVERY_MIN: i64 = 10;
/// Buckets per chart, unless their length is chosen.
const BUCKETS: i64 = 120;
/// The SQL for the factor that converts a line's values to ms, such as 1,000 if they are in seconds. The factor is null
/// if the line mixes several units.
const UNIT_MS: &str =
    "case when min(unit_ms(tags['unit'])) = max(unit_ms(tags['unit'])) then max(unit_ms(tags['unit'])) end";
/// The SQL expressions that together identify a series.
const SERIES: &str = "name, hostname, array_to_string(map_keys(tags), ','), array_to_string(map_values(tags), ',')";

/// How the series with one name are split into the lines of a chart.
#[derive(Debug, Clone)]
pub(super) enum By {
    Nothing,
    Host,
    Tag(String),
}

impl By {
    pub(super) fn from_keys(keys: &Keys) -> Result<By, InvalidChart> {
        Ok(match keys.at_most("by", 1)?.first().map(String::as_str) {
            None => By::Nothing,
            Some("host") => By::Host,
            Some(tag) => By::Tag(tag.strip_prefix("tag:").unwrap_or(tag).to_owned()),
        })
    }
}

/// The settings of a chart of one or more metrics with the same type.
#[derive(Debug, Clone)]
pub struct Metric {
    /// The metrics' type, such as `counter`. The key is called `type`, and the table's column `kind`.
    pub kind: String,
    names: Vec<String>,
    /// The statistics to show. There is at least one.
    pub statistics: Vec<Statistic>,
    filter: Filter,
    by: By,
    /// The length of a bucket in seconds, or `None` if the length follows the time range.
    pub every: Option<i64>,
    /// True if a bucket without a value is shown as 0 instead of as a gap.
    pub is_filled: bool,
    /// True if a timer's values are converted from the timer's own unit to milliseconds.
    pub is_in_ms: bool,
    /// True if each line is shown as one number for the whole time range.
    pub is_number: bool,
    /// True if the previous period is shown too.
    pub has_previous: bool,
}

impl Metric {
    pub(super) fn from_keys(keys: &Keys) -> Result<Metric, InvalidChart> {
        keys.required("name", "the name of a metric")?;
        let kind = keys.required("type", "the metric's type: counter, gauge, timer or set")?;
        let chosen = Statistic::from_keys(keys)?;
        Ok(Metric {
            kind: kind.to_owned(),
            names: keys.all("name").to_vec(),
            statistics: if chosen.is_empty() { Statistic::usual(kind) } else { chosen },
            filter: keys.filter("find", Table::Metrics)?,
            by: By::from_keys(keys)?,
            every: keys.every()?,
            is_filled: keys.one_of("gaps", &[("gap", false), ("zero", true)])?,
            is_in_ms: keys.is_set("milliseconds")?,
            is_number: keys.one_of("show", &[("time", false), ("number", true)])?,
            has_previous: keys.is_set("previous")?,
        })
    }

    /// Returns the bucket length in seconds for `range`. The `chosen` length is used unless it gives too many buckets.
    pub fn bucket_seconds(range: &Range, chosen: Option<i64>) -> i64 {
        fitting(chosen, range).unwrap_or_else(|| range.bucket_seconds(BUCKETS).max(EVERY_MIN))
    }

    /// Returns the bucket length in seconds for `range`, or `None` if the chart shows plain numbers.
    pub fn buckets(&self, range: &Range) -> Option<i64> {
        (!self.is_number).then(|| Metric::bucket_seconds(range, self.every))
    }

    /// Returns the names of the statistics, which are also the names of the result's columns.
    pub fn columns(&self) -> Vec<String> {
        self.statistics.iter().map(Statistic::name).collect()
    }

    /// Returns a title that lists the metrics and the statistics.
    pub fn title(&self) -> String {
        format!("{}: {}", self.names.join(", "), self.columns().join(", "))
    }

    /// True if a value depends on the length of its bucket.
    pub fn is_per_interval(&self) -> bool {
        let is_total = |statistic: &Statistic| matches!(statistic, Statistic::Count | Statistic::Sum);
        !self.is_number && self.kind != "gauge" && self.statistics.iter().any(is_total)
    }

    /// Returns true if the chart sums gauges. Such a sum adds up the mean of each series, not every sample: if one host
    /// reports 2 and 4, and another reports 10, the sum is 13.
    pub fn sums_gauges(&self) -> bool {
        self.kind == "gauge" && self.statistics.contains(&Statistic::Sum)
    }

    fn line_name(&self) -> String {
        match &self.by {
            By::Nothing => "name".to_owned(),
            By::Host => "concat(name, ' ', hostname)".to_owned(),
            By::Tag(tag) => format!("concat(name, ' ', coalesce(tags[{}], '(none)'))", string(tag)),
        }
    }

    fn name_list(&self) -> String {
        Vec::from_iter(self.names.iter().map(|name| string(name))).join(", ")
    }

    /// Returns the SQL condition for the chart's rows, or for the rows of one `line`. The condition does not limit the
    /// time.
    pub fn condition(&self, line: Option<&str>) -> String {
        let mut all = vec![format!("kind = {} and name in ({})", string(&self.kind), self.name_list())];
        all.extend((!self.filter.is_all()).then(|| format!("({})", self.filter.to_sql())));
        all.extend(line.map(|line| format!("{} = {}", self.line_name(), string(line))));
        all.join(" and ")
    }

    /// Returns a select list with a column for each statistic. The column of a rate holds a count, which `table_sql`
    /// then divides by the seconds covered.
    fn values(&self) -> String {
        let value = |statistic: &Statistic| match statistic {
            Statistic::Rate | Statistic::Count => statistic.sql(),
            Statistic::Sum if self.sums_gauges() => "sum(share)".to_owned(),
            _ if self.is_in_ms => format!("{} * {UNIT_MS}", statistic.sql()),
            _ => statistic.sql(),
        };
        Vec::from_iter(self.statistics.iter().map(|it| format!("{} as \"{}\"", value(it), it.name()))).join(", ")
    }

    /// Returns a query that computes `values` for each line, from the rows that meet the time condition `within`.
    /// `bucket` is the SQL for a bucket's start, and splits each line by time.
    fn select(&self, within: &str, bucket: Option<&str>, values: &str) -> String {
        let mut rows = format!("metrics\n  where {within} and {}", self.condition(None));
        if self.sums_gauges() {
            let alike = bucket.map_or_else(|| SERIES.to_owned(), |bucket| format!("{SERIES}, {bucket}"));
            rows = format!("(select *, value / count(value) over (partition by {alike}) as share from {rows})");
        }
        let time = bucket.map(|bucket| format!("{bucket} as time,\n         ")).unwrap_or_default();
        let groups = if bucket.is_some() { "1, 2" } else { "1" };
        format!("select {time}{} as series,\n         {values}\n  from {rows}\n  group by {groups}", self.line_name())
    }

    /// Returns a query with a row for each line, and for each bucket if `bucket_seconds` is given. A value for the
    /// whole range needs its own query, since a mean or a percentile cannot be derived from the buckets' values.
    fn table_sql(&self, windows: &Windows, bucket_seconds: Option<i64>) -> String {
        let buckets = bucket_seconds.map(Buckets::from_seconds);
        let start = buckets.as_ref().map(|it| format!("calendar_bucket({}, {LAST_INSTANT}, :time_zone)", it.length));
        if !self.statistics.contains(&Statistic::Rate) {
            return self.select(&windows.condition, start.as_deref(), &self.values());
        }
        let values = format!("{}, cast(max(window_seconds) as double) as window_seconds", self.values());
        let end = buckets.map(|buckets| buckets.end("time"));
        let seconds = windows.seconds_covered(end.as_deref().map(|end| ["time", end]));
        let column = |statistic: &Statistic| match statistic {
            Statistic::Rate => format!("rate / {seconds} as rate"),
            other => format!("\"{}\"", other.name()),
        };
        format!(
            "select {}series, {}\nfrom ({})",
            if start.is_some() { "time, " } else { "" },
            Vec::from_iter(self.statistics.iter().map(column)).join(", "),
            self.select(&windows.condition, start.as_deref(), &values)
        )
    }

    /// Returns the query for the chart's table, for a range that is read at `now`. Without `bucket_seconds`, each line
    /// has one row.
    pub fn sql(&self, range: &Range, now: Micros, bucket_seconds: Option<i64>) -> String {
        let order = if bucket_seconds.is_some() { "1, 2" } else { "1" };
        format!("{}\norder by {order}", self.table_sql(&Windows::new(range, now), bucket_seconds))
    }

    /// Returns the query for up to two units of the chart's timers, which is enough to detect a mix. A timer is in ms
    /// unless its tag `unit` names another unit, as in OpenTelemetry.
    pub fn units_sql(&self, within: &str) -> String {
        let unit = "coalesce(nullif(tags['unit'], ''), 'ms')";
        format!("select distinct {unit} as unit from metrics where {within} and {} limit 2", self.condition(None))
    }

    /// Returns the query for an alert. For a rate, a count or a sum, an idle line gets the value 0 instead of
    /// disappearing. The same holds for any statistic of a set, but never for a gauge.
    pub(super) fn alert_sql(&self) -> String {
        let service = service_label(&self.filter);
        let measured = self.table_sql(&Windows::until_present(), None);
        let is_zero_if_idle =
            |statistic: &Statistic| self.kind == "set" || (self.kind != "gauge" && statistic.is_total());
        if !self.statistics.iter().any(is_zero_if_idle) {
            return format!("select {service}* from ({measured})");
        }
        let expected = match self.by {
            By::Nothing => format!("select unnest([{}]) as series", self.name_list()),
            _ => format!(
                "select {} as series from metrics\n  \
                 where timestamp > {SEEN_SINCE} and timestamp <= :to and {}\n  group by 1",
                self.line_name(),
                self.condition(None)
            ),
        };
        let columns = self.statistics.iter().map(|statistic| match is_zero_if_idle(statistic) {
            true => format!("coalesce(\"{0}\", 0) as \"{0}\"", statistic.name()),
            false => format!("\"{}\"", statistic.name()),
        });
        format!(
            "with measured as (\n  {measured}),\nexpected as (\n  {expected})\n\
             select {service}expected.series, {}\n\
             from expected left join measured on expected.series = measured.series",
            columns.collect::<Vec<_>>().join(", ")
        )
    }
}
