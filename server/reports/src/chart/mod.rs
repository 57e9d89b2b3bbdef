//! The description of a chart, and the one place where a description becomes SQL or PromQL.
//!
//! A URL, a form and a report's `[query]` all hold the same [`Keys`]. For example, these keys describe the number of
//! errors by service over time:
//!
//! ```text
//! kind = "measure"
//! filter = "severity<=error"
//! by = "service"
//! ```
//!
//! A *bucket* is the time that one point of a chart covers. The keys are parsed into a [`Kind`], whose settings are
//! defined in the files here. The generated query is never stored, so a saved chart opens in the controls that made the
//! chart.
//!
//! **Invariant.** Text that a user typed reaches a query only as a literal or a quoted name.
mod events;
mod field;
mod funnel;
mod gauges;
mod grouped;
mod histogram;
mod keys;
mod list;
mod measure;
mod metric;
mod overview;
mod retention;
mod scraped;
mod statistic;
mod template;

pub use events::{Events, POINTS_MAX, Source, all_of, in_words, rows_of_report};
pub use field::Field;
pub use funnel::{Funnel, STEPS_MAX};
pub use grouped::{Column, Group, Grouped, Show};
pub use histogram::{BINS_MAX, Histogram, LOGARITHMIC_STEPS};
pub use keys::{COMPARISONS, InvalidChart, Keys, MEASURE_KEYS, is_search};
pub use list::{List, Order};
pub use measure::{MEASURES, Measure, Measured};
pub use metric::{Metric, ROWS_MAX};
pub use overview::Overview;
pub use retention::Retention;
pub use scraped::{Scraped, scraped_among, scraped_names};
pub use statistic::Statistic;
pub(crate) use template::write_out_saved;
pub use template::{Template, write_out};

use crate::calendar::{Calendar, DAY_SECONDS, MONTH_SECONDS, is_whole_days};
use crate::number::{iso, length};
use crate::period::Shift;
use crate::range::{Micros, Range, is_relative};
use crate::statement::{Language, Statement};
use metlog_read::filter::Filter;

/// The table of a report's file that holds a description.
pub const TABLE: &str = "query";

/// What a chart shows.
#[derive(Debug, Clone)]
pub enum Kind {
    /// Measures or a ratio, by up to two fields.
    Grouped(Box<Grouped>),
    /// How a field's numbers are distributed.
    Histogram(Box<Histogram>),
    /// How many users took each of several steps.
    Funnel(Box<Funnel>),
    /// How many users came back.
    Retention(Box<Retention>),
    /// The newest messages.
    List(Box<List>),
    /// Metrics that were sent with the statsd protocol or OpenTelemetry's OTLP.
    Metric(Box<Metric>),
    /// A Prometheus metric.
    Scraped(Box<Scraped>),
    /// The exceptions that are new, or that have come back after being marked as resolved.
    Exceptions(Overview),
    /// The incidents that have not ended.
    Incidents(Overview),
}

/// A chart's keys, after they have been parsed and found valid.
#[derive(Debug, Clone)]
pub struct Description {
    /// The keys as they are saved, limited to the keys of the chart's kind.
    pub keys: Keys,
    /// The parsed form of the keys.
    pub kind: Kind,
    /// The names of all keys that a chart of this kind can have.
    known_keys: &'static [&'static str],
}

impl Description {
    /// Parses the keys of the chart's kind. Other keys are ignored, since a URL has further parameters.
    ///
    /// # Errors
    /// The first key that is wrong or missing.
    pub fn from_keys(keys: &Keys) -> Result<Description, InvalidChart> {
        let (known_keys, kind) = match keys.kind() {
            "measure" | "ratio" => (grouped::KEYS, Kind::Grouped(Grouped::from_keys(keys)?.into())),
            "histogram" => (histogram::KEYS, Kind::Histogram(Histogram::from_keys(keys)?.into())),
            "funnel" => (funnel::KEYS, Kind::Funnel(Funnel::from_keys(keys)?.into())),
            "retention" => (retention::KEYS, Kind::Retention(Retention::from_keys(keys)?.into())),
            "list" => (list::KEYS, Kind::List(List::from_keys(keys)?.into())),
            "metric" => (metric::KEYS, Kind::Metric(Metric::from_keys(keys)?.into())),
            "scraped" => (scraped::KEYS, Kind::Scraped(Scraped::from_keys(keys)?.into())),
            "exceptions" => (&["service"][..], Kind::Exceptions(Overview::from_exception_keys(keys))),
            "incidents" => (&["cause", "environment"][..], Kind::Incidents(Overview::from_incident_keys(keys))),
            _ => {
                let message = "must be measure, ratio, histogram, funnel, retention, list, metric, scraped, \
                               exceptions or incidents";
                return Err(InvalidChart::new("kind", message));
            }
        };
        Ok(Description { keys: keys.only(known_keys).with("kind", keys.kind()), kind, known_keys })
    }

    /// Returns the same chart with another value for a key.
    ///
    /// # Errors
    /// If the value is wrong.
    pub fn with(&self, key: &str, value: &str) -> Result<Description, InvalidChart> {
        Description::from_keys(&self.keys.clone().with(key, value))
    }

    /// Returns the key of the search that selects the chart's rows, or `None` if this kind of chart has no search.
    pub fn search_key(&self) -> Option<&'static str> {
        ["filter", "find"].into_iter().find(|key| self.known_keys.contains(key))
    }

    /// Like [`Description::search_key`], for a dashboard's picker. It chooses the users of a funnel or of retention by
    /// how they start, since their later rows often lack the field.
    pub fn picker_key(&self) -> Option<&'static str> {
        ["among", "first"].into_iter().find(|key| self.known_keys.contains(key)).or(self.search_key())
    }

    /// Returns the same chart, with `more` added to the search in `key`. Returns `None` if the chart cannot apply such a
    /// filter.
    pub fn narrowed(&self, key: &str, more: Filter) -> Option<Description> {
        self.with(key, &self.keys.filter(key, more.table()).ok()?.and(more).to_string()).ok()
    }

    /// Returns the settings of a chart of metrics, whether they were sent or scraped.
    pub fn metric(&self) -> Option<&Metric> {
        match &self.kind {
            Kind::Metric(metric) => Some(metric),
            Kind::Scraped(scraped) => Some(&scraped.metric),
            _ => None,
        }
    }

    /// Returns the values that an alert can compare, with the units that their names imply.
    pub fn columns(&self) -> Vec<Column> {
        match &self.kind {
            Kind::Grouped(grouped) => grouped.columns(),
            Kind::Metric(metric) => metric.columns(&metric.sample_unit(&metric.names[0], "")),
            Kind::Scraped(scraped) => vec![scraped.column()],
            Kind::Funnel(_) => vec![Column::new("percent".to_owned(), "%")],
            Kind::List(_) => vec![Column::new("messages".to_owned(), "")],
            _ => Vec::new(),
        }
    }

    /// Returns the bucket length in seconds for `range`, or `None` if the chart is not over time.
    pub fn buckets(&self, range: &Range) -> Option<i64> {
        match &self.kind {
            Kind::Grouped(grouped) => grouped.buckets(range),
            Kind::Histogram(histogram) => histogram.buckets(range),
            _ => self.metric()?.buckets(range),
        }
    }

    /// True if the chart is a heat map over time.
    pub fn is_heat_map(&self) -> bool {
        self.keys.get("show") == Some("heat")
    }

    /// True if the chart is of metrics, and a value depends on the length of its bucket.
    pub fn is_per_interval(&self) -> bool {
        self.metric().is_some_and(Metric::is_per_interval)
    }

    /// Returns the offset from the `chosen` time range back to the earlier period that the chart compares it with.
    ///
    /// # Errors
    /// If the offset is not a whole number of the chart's buckets, as with buckets of a week and "a day earlier".
    pub fn shift(&self, chosen: &Range, calendar: Calendar, now: Micros) -> Result<Shift, InvalidChart> {
        let Ok(Some(back)) = self.keys.seconds("previous") else { return Ok(Shift::new(chosen, calendar, now)) };
        if let Some(every) = self.buckets(chosen).filter(|every| back % every != 0) {
            let message =
                format!("buckets of {} cannot be moved by {}; choose days or hours", length(every), length(back));
            return Err(InvalidChart::new("previous", message));
        }
        Ok(Shift::from_days(back / DAY_SECONDS, calendar, now))
    }

    /// Returns a title that describes the chart.
    pub fn title(&self) -> String {
        match &self.kind {
            Kind::Grouped(grouped) => grouped.title(),
            Kind::Histogram(histogram) => histogram.title(),
            Kind::Funnel(funnel) => funnel.title(),
            Kind::Retention(retention) => retention.title(),
            Kind::List(list) => list.title(),
            Kind::Metric(metric) => metric.title(),
            Kind::Scraped(scraped) => scraped.title(),
            Kind::Exceptions(overview) | Kind::Incidents(overview) => overview.title.clone(),
        }
    }

    /// Adjusts the `chosen` time range to the range that the chart reads.
    ///
    /// "Last 7 days" begins in the middle of a day, which would make that day's values look too low. A chart of days or
    /// weeks therefore reads all of its first bucket. A chart with a rate stops at the present, since the count would
    /// otherwise be divided by time that has not passed yet.
    pub fn range(&self, chosen: &Range, calendar: Calendar, now: Micros) -> Range {
        let mut range = chosen.clone();
        let every = match &self.kind {
            Kind::Retention(retention) => Some(retention.every),
            _ => self.buckets(chosen).and(self.keys.every().unwrap_or_default()),
        };
        if let Some(every) = every.filter(|every| is_relative(&chosen.from) && is_whole_days(*every)) {
            range.start = calendar.start(every, chosen.start);
            range.from = iso(range.start);
        }
        let is_rate = |measured: &Measured| matches!(measured.measure, Measure::Rate);
        let has_rate = matches!(&self.kind, Kind::Grouped(grouped) if grouped.measures.iter().any(is_rate));
        if has_rate && range.start < now && now < range.end {
            range.end = now;
            range.to = "now".to_owned();
        }
        range
    }

    /// Returns the query for the chart's table, for the [adjusted range](Description::range) at `now`. The query takes
    /// the range as parameters. It returns every group, whereas the drawn chart merges the lesser groups into "other".
    pub fn statement(&self, range: &Range, now: Micros) -> Statement {
        let (language, text) = match &self.kind {
            Kind::Grouped(grouped) => (Language::Sql, grouped.sql(range, grouped.buckets(range))),
            Kind::Histogram(histogram) => (Language::Sql, histogram.sql(range)),
            Kind::Funnel(funnel) => (Language::Sql, funnel.sql()),
            Kind::Retention(retention) => (Language::Sql, retention.sql()),
            Kind::List(list) => (Language::Sql, format!("{}\nlimit {}", list.sql(""), list::ROWS_SHOWN)),
            Kind::Metric(metric) => (Language::Sql, metric.sql(range, now, metric.buckets(range))),
            Kind::Exceptions(overview) | Kind::Incidents(overview) => (Language::Sql, overview.sql.clone()),
            Kind::Scraped(scraped) => {
                let length = self.buckets(range).map(|seconds| format!("{seconds}s"));
                (Language::Promql, scraped.promql(length.as_deref().unwrap_or(scraped::WHOLE_RANGE)))
            }
        };
        Statement { language, text }
    }

    /// Returns the [statement](Description::statement) for a default range, for callers that only need to know the
    /// query's language and parameters.
    pub fn outline(&self) -> Statement {
        self.statement(&Range::usual(0), 0)
    }

    /// Returns the query for an alert, with one row for each group over the alert's whole window.
    ///
    /// `is_zero_a_breach` means that the value 0 crosses the alert's threshold. Only then must the query include the
    /// groups that have no rows in the window, which are costly to find.
    ///
    /// # Errors
    /// If this kind of chart has no single value to compare.
    pub fn alert_statement(&self, is_zero_a_breach: bool) -> Result<Statement, InvalidChart> {
        let (language, text) = match &self.kind {
            _ if self.is_heat_map() => {
                return Err(InvalidChart::new("alert", "a heat map has no single value to compare"));
            }
            Kind::Grouped(grouped) => (Language::Sql, grouped.alert_sql(is_zero_a_breach)),
            Kind::Funnel(funnel) => (Language::Sql, funnel.alert_sql()),
            Kind::Retention(_) | Kind::Histogram(_) => {
                return Err(InvalidChart::new("alert", format!("{} has no single value to compare", self.keys.kind())));
            }
            Kind::List(list) => (Language::Sql, list.alert_sql()),
            Kind::Metric(metric) => (Language::Sql, metric.alert_sql()),
            Kind::Exceptions(overview) | Kind::Incidents(overview) => (Language::Sql, overview.sql.clone()),
            Kind::Scraped(scraped) => (Language::Promql, scraped.alert_promql(is_zero_a_breach)),
        };
        Ok(Statement { language, text })
    }

    /// Suggests how many seconds a new alert on the chart should look back. That is usually the chosen bucket length,
    /// since a user who views counts per hour expects a threshold per hour.
    pub fn alert_window(&self) -> Option<i64> {
        let seconds = match &self.kind {
            Kind::Grouped(grouped) => grouped.every.filter(|_| grouped.show == Show::Time),
            Kind::Funnel(funnel) => Some(funnel.within),
            _ => self.metric().filter(|metric| metric.is_per_interval()).and_then(|metric| metric.every),
        };
        seconds.map(|seconds| if seconds == MONTH_SECONDS { 30 * DAY_SECONDS } else { seconds.max(60) })
    }
}
