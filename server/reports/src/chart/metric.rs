//! The chart kind `metric`: statistics of the table `metrics`, which has what programs sent with the statsd protocol or
//! OpenTelemetry's OTLP.
//!
//! A scraped metric is stored elsewhere. Its chart uses the same settings and columns, but another query (see
//! `scraped`).
//!
//! A *line* of the chart combines one or more series, although the result's column that names the line is called
//! `series`.
use super::events::{Buckets, LAST_INSTANT, SEEN_SINCE, fitting, of_heat_map, service_label};
use super::field::Field;
use super::gauges;
use super::grouped::{Column, Show};
use super::keys::{InvalidChart, Keys};
use super::statistic::Statistic;
use crate::range::{Micros, Range};
use crate::unit;
use crate::window::{Windows, overlapping};
use metlog_engine::SERIES;
use metlog_model::sql::string;
use metlog_model::table::Table;
use metlog_model::time::DAY;
use metlog_read::filter::{self, Filter};
use metlog_read::labels;

pub(super) const KEYS: &[&str] =
    &["type", "name", "stat", "find", "by", "every", "gaps", "milliseconds", "show", "previous"];
/// Maximum rows read per chart, at one row per line and bucket.
pub const ROWS_MAX: usize = 100_000;
/// The shortest automatic bucket: the default time for which statsd's samples are summed up into one row.
pub(super) const EVERY_SECONDS_MIN: i64 = 10;
/// The shortest automatic bucket for a scraped metric: Prometheus's default time between scrapes.
const SCRAPED_EVERY_SECONDS_MIN: i64 = 60;
/// The shortest automatic bucket for a scraped count. With shorter buckets, some would have one scrape and others two,
/// and a steady count would zigzag.
const SCRAPED_COUNT_EVERY_SECONDS_MIN: i64 = 300;
/// Buckets per chart, unless their length is chosen.
const BUCKETS: i64 = 120;
/// The SQL for the factor that converts a line's values to ms, such as 1,000 if they are in seconds. The factor is null
/// if the line mixes several units.
const UNIT_MS: &str =
    "case when min(unit_ms(tags['unit'])) = max(unit_ms(tags['unit'])) then max(unit_ms(tags['unit'])) end";
/// The SQL for the tags that can name the service of a series, with the preferred one first.
const SERVICE: &str = "tags['service'], tags['service.name'], tags['logger']";

/// The settings of a chart of one or more metrics with the same type.
#[derive(Debug, Clone)]
pub struct Metric {
    /// The metrics' type, such as `counter`. The key is called `type`, and the table's column `kind`.
    pub kind: String,
    /// The metrics' names. There is at least one.
    pub names: Vec<String>,
    /// The statistics to show. There is at least one.
    pub statistics: Vec<Statistic>,
    pub(super) filter: Filter,
    /// The field that splits the series of a name into lines.
    pub by: Option<Field>,
    /// The length of a bucket in seconds, or `None` if the length follows the time range.
    pub every: Option<i64>,
    /// True if a bucket without a value is shown as 0 instead of as a gap.
    is_filled: bool,
    /// True if a timer's values are converted from the timer's own unit to milliseconds.
    pub is_in_ms: bool,
    /// Whether the chart is a series, plain numbers or a heat map.
    pub show: Show,
    /// The name of the earlier period that is shown too, if any.
    pub previous: Option<&'static str>,
    is_scraped: bool,
}

impl Metric {
    pub(super) fn from_keys(keys: &Keys) -> Result<Metric, InvalidChart> {
        keys.required("name", "the name of a metric")?;
        let kind = keys.required("type", "the metric's type: counter, gauge, timer or set")?;
        let show = keys.one_of("show", &[("time", Show::Time), ("number", Show::Number), ("heat", Show::Heat)])?;
        if show == Show::Heat && !["timer", "histogram"].contains(&kind) {
            return Err(InvalidChart::new("show", "a heat map needs a timer or a histogram"));
        }
        let by = keys.at_most("by", 1)?.first().filter(|_| show != Show::Heat);
        Ok(Metric {
            kind: kind.to_owned(),
            names: keys.all("name").to_vec(),
            statistics: Statistic::from_keys(keys, kind)?,
            filter: keys.filter("find", Table::Metrics)?,
            by: by.map(|name| Metric::field(name).for_groups()),
            every: keys.every()?,
            is_filled: keys.one_of("gaps", &[("gap", false), ("zero", true)])?,
            is_in_ms: keys.is_set("milliseconds")?,
            show,
            previous: keys.previous()?.filter(|_| show != Show::Heat),
            is_scraped: keys.kind() == "scraped",
        })
    }

    /// Resolves the value of `by`. A name such as `kind` is a tag here, although `metrics` also has such a column.
    pub fn field(by: &str) -> Field {
        let is_column =
            !["service", "hostname"].contains(&by) && filter::names(Table::Metrics).iter().any(|it| it == by);
        let tag = by.strip_prefix("tag:").or(is_column.then_some(by));
        Field::new(Table::Metrics, &tag.map_or(by.to_owned(), |tag| format!("tags.{tag}")))
    }

    /// Returns the bucket length in seconds for `range`, or `None` if the chart shows plain numbers.
    pub fn buckets(&self, range: &Range) -> Option<i64> {
        let least = match self.is_scraped {
            true if self.is_per_interval() => SCRAPED_COUNT_EVERY_SECONDS_MIN,
            true => SCRAPED_EVERY_SECONDS_MIN,
            false => EVERY_SECONDS_MIN,
        };
        match self.show {
            Show::Time => Some(fitting(self.every, range).unwrap_or(range.bucket_seconds(BUCKETS).max(least))),
            Show::Heat => Some(of_heat_map(self.every, range).max(least)),
            Show::Top | Show::Number => None,
        }
    }

    /// Returns the unit of a metric's samples, given the unit that the sender `declared` in OTLP, which may be empty.
    pub fn sample_unit(&self, name: &str, declared: &str) -> String {
        let is_timer = self.kind == "timer";
        match (unit::of_otlp(declared), unit::of_name(name)) {
            _ if self.is_in_ms && is_timer => "ms",
            ("", "") if is_timer && declared.is_empty() => "ms",
            ("", implied) => implied,
            (declared, _) => declared,
        }
        .to_owned()
    }

    /// Returns a column for each statistic, for samples in `unit`.
    pub fn columns(&self, unit: &str) -> Vec<Column> {
        let is_counter = self.kind == "counter";
        let column = |statistic: &Statistic| {
            let unit = match statistic {
                Statistic::Rate => unit::per_second(if is_counter { unit } else { "" }),
                Statistic::Count if !is_counter => String::new(),
                _ => unit.to_owned(),
            };
            Column {
                is_total: self.is_filled || self.kind == "set" || (self.kind != "gauge" && statistic.is_total()),
                adds_up: statistic.is_total(),
                waits_for_window: *statistic == Statistic::Rate && !self.is_scraped,
                ..Column::new(statistic.name(), &unit)
            }
        };
        self.statistics.iter().map(column).collect()
    }

    /// Returns a title that lists the metrics and the statistics.
    pub fn title(&self) -> String {
        let statistics = Vec::from_iter(self.statistics.iter().map(Statistic::name)).join(", ");
        format!("{}: {}", self.names.join(", "), if self.show == Show::Heat { "distribution" } else { &statistics })
    }

    /// True if a value depends on the length of its bucket.
    pub fn is_per_interval(&self) -> bool {
        let is_total = |statistic: &Statistic| matches!(statistic, Statistic::Count | Statistic::Sum);
        self.show == Show::Time && self.kind != "gauge" && self.statistics.iter().any(is_total)
    }

    /// Returns true if the chart adds up the series of a gauge.
    pub fn sums_gauges(&self) -> bool {
        self.kind == "gauge" && self.statistics.iter().any(|it| matches!(it, Statistic::Sum | Statistic::Last))
    }

    /// Returns the SQL for the name of a row's line: the metric's name, followed by the value of `by` if there is one.
    fn line_name(&self) -> String {
        let Some(by) = &self.by else { return "name".to_owned() };
        let value = match by.name.as_str() {
            "service" => SERVICE.to_owned(),
            "hostname" => "tags['hostname'], hostname".to_owned(),
            _ => by.text(),
        };
        format!("concat(name, ' ', coalesce({value}, '(none)'))")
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

    /// Returns a query that lists the chart's metric names, leaving out the names that the filter rules out. An empty
    /// result means that the filter rules out the whole chart. Returns `None` if the filter says nothing about names.
    pub fn matching_names_sql(&self) -> Option<String> {
        let parts = self.filter.parts();
        let words = parts.iter().flat_map(Filter::parts).filter(labels::is_of_names).reduce(Filter::and)?;
        let names = format!("select unnest([{}]) as name, {} as kind", self.name_list(), string(&self.kind));
        Some(format!("select name from ({names}) where {}", words.to_sql()))
    }

    /// Returns a select list with a column for each statistic. The column of a rate holds a count, which `table_sql`
    /// then divides by the seconds covered.
    fn values(&self) -> String {
        if self.show == Show::Heat {
            let sketch = if self.is_in_ms { "sketch_scale(sketch, unit_ms(tags['unit']))" } else { "sketch" };
            return format!("sketch_merge({sketch}) as sketch");
        }
        let value = |statistic: &Statistic| match statistic {
            Statistic::Rate | Statistic::Count => statistic.sql(&self.kind),
            _ if self.is_in_ms => format!("{} * {UNIT_MS}", statistic.sql(&self.kind)),
            _ => statistic.sql(&self.kind),
        };
        Vec::from_iter(self.statistics.iter().map(|it| format!("{} as \"{}\"", value(it), it.name()))).join(", ")
    }

    /// Returns a query that computes `values` for each line, from the rows that meet the time condition `within`.
    /// `bucket` is the SQL for a bucket's start, and splits each line by time.
    fn select(&self, within: &str, bucket: Option<&str>, values: &str) -> String {
        let rows = format!("metrics\n  where {within} and {}", self.condition(None));
        let time = bucket.map(|bucket| format!("{bucket} as time,\n         ")).unwrap_or_default();
        let groups = if bucket.is_some() { "1, 2" } else { "1" };
        format!("select {time}{} as series,\n         {values}\n  from {rows}\n  group by {groups}", self.line_name())
    }

    /// Returns a query with a row for each line, and for each bucket if `bucket_seconds` is given. A value for the
    /// whole range needs its own query, since a mean or a percentile cannot be derived from the buckets' values.
    fn table_sql(&self, windows: &Windows, bucket_seconds: Option<i64>) -> String {
        if self.kind == "gauge" {
            return gauges::sql(&self.condition(None), &self.line_name(), windows, bucket_seconds, &self.statistics);
        }
        let buckets = bucket_seconds.map(Buckets::from_seconds);
        let start = buckets.as_ref().map(|it| format!("calendar_bucket({}, {LAST_INSTANT}, :time_zone)", it.length));
        if self.show == Show::Heat || !self.statistics.contains(&Statistic::Rate) {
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

    /// Returns a query with a row for each `name` and declared `unit` of the chart's metrics.
    pub fn units_sql(&self, range: &Range, now: Micros) -> String {
        format!(
            "select distinct name, tags['unit'] as unit from {SERIES} where {} and {} order by 1, 2 limit 100",
            overlapping(range, now),
            self.condition(None)
        )
    }

    /// Returns a query like [`Metric::units_sql`], whose further column `seconds` has the usual length of the windows.
    /// Returns `None` if the chart shows no count or sum over time, so that this length does not matter.
    ///
    /// The query is fast if it can read rollups, but a rollup keeps only the longest of its windows. So the query takes
    /// the longest window of each minute or hour, and then the median of these.
    pub fn windows_sql(&self, range: &Range, now: Micros) -> Option<String> {
        let period = if range.end - range.start < DAY { "minute" } else { "hour" };
        let sql = format!(
            "select name, unit, binned_quantile(longest, 0.5, 1) as seconds \
             from (select name, tags['unit'] as unit, date_trunc('{period}', timestamp), max(window_seconds) as longest \
               from metrics where {} and {} group by 1, 2, 3) group by 1, 2 order by 1, 2 limit 100",
            overlapping(range, now),
            self.condition(None)
        );
        let has_total = self.kind != "gauge" && self.statistics.iter().any(Statistic::is_total);
        (has_total && self.show != Show::Number).then_some(sql)
    }

    /// Returns the query for an alert. A line without rows in the time range gets 0 as its count, rate or sum, instead
    /// of disappearing.
    pub(super) fn alert_sql(&self) -> String {
        let service = service_label(&self.filter);
        let measured = self.table_sql(&Windows::until_present(), None);
        let columns = self.columns("");
        if !columns.iter().any(|column| column.is_total) {
            return format!("select {service}* from ({measured})");
        }
        let expected = match self.by {
            None => format!("select unnest([{}]) as series", self.name_list()),
            _ => format!(
                "select {} as series from metrics\n  \
                 where timestamp > {SEEN_SINCE} and timestamp <= :to and {}\n  group by 1",
                self.line_name(),
                self.condition(None)
            ),
        };
        let columns = columns.iter().map(|column| match column.is_total {
            true => format!("coalesce(\"{0}\", 0) as \"{0}\"", column.name),
            false => format!("\"{}\"", column.name),
        });
        format!(
            "with measured as (\n  {measured}),\nexpected as (\n  {expected})\n\
             select {service}expected.series, {}\n\
             from expected left join measured on expected.series = measured.series",
            columns.collect::<Vec<_>>().join(", ")
        )
    }
}
