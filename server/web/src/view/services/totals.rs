//! Aggregates messages, spans and metrics into one common shape: a count, errors and duration percentiles.
//!
//! A row of metrics sums up one series over a window, and keeps durations in a sketch.
use super::access_log;
use super::service::{ERRORS, filter};
use crate::part::durations::{self, PERCENTILES};
use crate::part::measure::Periods;
use crate::query::ViewError;
use crate::query::periods::over;
use crate::request::RequestContext;
use metlog_incidents::conventions::HAS_FAILED;
use metlog_incidents::figures::percent_of;
use metlog_model::table::Table;
use metlog_reports::calendar::Calendar;
use metlog_reports::range::Range;
use metlog_reports::window;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The most buckets that one flush window is spread over. No chart has this many.
const SPREAD_MAX: i64 = 200;

fn percentiles(of: impl Fn(f64) -> String) -> String {
    PERCENTILES.map(|(name, fraction)| format!("{} as {name}", of(fraction))).join(", ")
}

/// Returns the SQL select list that sums up rows of metrics into the columns of a [`Group`].
///
/// The input must have the columns `count`, `samples`, `sketch`, `unit` and `has_failed`. Sketches in different units
/// cannot be merged, so the percentiles are null unless all rows have the same unit of time.
pub(super) fn of_sketches() -> String {
    let each = "coalesce(unit_ms(unit), 0.0)";
    let ms = format!("case when min({each}) = max({each}) then nullif(max({each}), 0.0) end");
    let durations = percentiles(|fraction| format!("sketch_quantile(sketch_merge(sketch), {fraction}) * {ms}"));
    format!(
        "sum(count) as n, sum(count) filter (where has_failed) as errors, count(has_failed) > 0 as has_statuses, \
         cast(sum(samples) as double) as stored, {durations}"
    )
}

/// The totals of a group of rows.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Totals {
    /// The number of messages, spans, counter increments or timer samples. If the sender kept only one in ten, for
    /// example, each counts as ten.
    pub(super) count: f64,
    /// The part of `count` that is errors.
    pub(super) errors: f64,
    /// For metrics, true if the series tell which requests failed.
    pub(super) has_statuses: bool,
    /// How many spans or samples `count` was estimated from.
    pub(super) stored: f64,
    /// The [`PERCENTILES`] of the duration, in ms.
    pub(super) durations: [Option<f64>; 3],
}

impl Totals {
    pub(super) fn p95(self) -> Option<f64> {
        let [_, p95, _] = self.durations;
        p95
    }

    pub(super) fn error_percent(self) -> Option<f64> {
        percent_of(self.errors, self.count)
    }
}

/// The rows to aggregate. Each variant holds the text of a filter.
pub(super) enum Rows {
    Messages(String),
    /// Messages that are lines of an access log.
    AccessLog(String),
    Spans(String),
    /// Spans, additionally grouped by `route`.
    Routes(String),
    /// Metrics, additionally grouped by `kind`. Each group has the `seconds` of its longest flush window.
    Metrics(String),
}

impl Rows {
    /// Queries the totals in each range, grouped by the SQL expression `by`, which becomes the column `subject`.
    pub(super) async fn totals(
        &self,
        request: &RequestContext,
        ranges: &[Range],
        by: &str,
    ) -> Result<Groups, ViewError> {
        let sql = match self {
            Rows::Messages(text) => {
                let wanted = filter(Table::Messages, text)?.to_sql();
                let errors = filter(Table::Messages, ERRORS)?.to_sql();
                let durations = percentiles(|_| "cast(null as double)".to_owned());
                over(ranges, |time| {
                    format!(
                        "select count(*) as n, count(*) filter (where {errors}) as errors, 0.0 as stored, {durations}, \
                         {by} as subject from messages where {time} and ({wanted}) group by subject"
                    )
                })
            }
            Rows::AccessLog(text) => {
                let wanted = filter(Table::Messages, text)?.to_sql();
                let totals = access_log::totals(by)?;
                over(ranges, |time| totals(&format!("{time} and ({wanted})")))
            }
            Rows::Spans(text) | Rows::Routes(text) => {
                let wanted = filter(Table::Spans, text)?.to_sql();
                let route =
                    matches!(self, Rows::Routes(_)).then_some(("coalesce(attributes['http.route'], '')", "route"));
                let keys: Vec<_> = [(by, "subject")].into_iter().chain(route).collect();
                over(ranges, |time| durations::of_spans(&keys, &format!("{time} and ({wanted})")))
            }
            Rows::Metrics(text) => {
                let wanted = filter(Table::Metrics, text)?.to_sql();
                let parts = window::over(ranges, |time| {
                    format!(
                        "select {by} as subject, kind, tags['unit'] as unit, {HAS_FAILED} as has_failed, \
                         max(window_seconds) as seconds, sum(count) as count, sum(samples) as samples, \
                         sketch_merge(sketch) as sketch from metrics where {time} and ({wanted}) group by 1, 2, 3, 4"
                    )
                });
                format!(
                    "select period, {}, subject, kind, max(seconds) as seconds from ({parts}) group by period, subject, kind",
                    of_sketches()
                )
            }
        };
        Ok(Groups { rows: request.query(&sql).await?.parse()? })
    }
}

pub(super) type ByName = BTreeMap<String, Periods<Totals>>;

/// The value that a group's rows share: a bucket's start or a name.
#[derive(Debug, Clone, Deserialize)]
#[serde(untagged)]
enum Subject {
    Time(i64),
    Name(String),
}

/// A row of a query for totals. [`Rows`] says which queries have `route`, `kind` and `seconds`. The numbers mean the
/// same as in [`Totals`], where `n` is called `count`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Group {
    /// The index of the row's range, which is normally 0 for the page's time range and 1 for the previous period.
    pub(super) period: usize,
    subject: Option<Subject>,
    pub(super) route: String,
    kind: String,
    seconds: Option<f64>,
    n: Option<f64>,
    errors: Option<f64>,
    has_statuses: bool,
    stored: Option<f64>,
    p50: Option<f64>,
    p95: Option<f64>,
    p99: Option<f64>,
}

impl Group {
    pub(super) fn name(&self) -> String {
        if let Some(Subject::Name(name)) = &self.subject { name.clone() } else { String::new() }
    }

    fn time(&self) -> Option<i64> {
        if let Some(Subject::Time(at)) = self.subject { Some(at) } else { None }
    }

    pub(super) fn totals(&self) -> Totals {
        let [count, errors, stored] = [self.n, self.errors, self.stored].map(Option::unwrap_or_default);
        Totals { count, errors, has_statuses: self.has_statuses, stored, durations: [self.p50, self.p95, self.p99] }
    }
}

/// The result of [`Rows::totals`].
#[derive(Debug, Clone)]
pub(super) struct Groups {
    pub(super) rows: Vec<Group>,
}

impl Groups {
    pub(super) fn by_name(&self) -> ByName {
        self.by(|row| Some(row.name()))
    }

    /// Returns the totals of the metrics of one kind, by name.
    pub(super) fn of_kind(&self, kind: &str) -> ByName {
        self.by(|row| (row.kind == kind).then(|| row.name()))
    }

    pub(super) fn by_time(&self) -> BTreeMap<i64, Periods<Totals>> {
        self.by(Group::time)
    }

    /// Returns the totals of metrics for each time bucket of a chart. A flush window that is longer than a bucket is
    /// spread evenly over the buckets up to the window's end. For example, a window of 60 s with 600 requests adds 100
    /// to each of six buckets of 10 s.
    pub(super) fn by_window(&self, calendar: Calendar, bucket_seconds: i64) -> BTreeMap<i64, Periods<Totals>> {
        let mut groups: BTreeMap<i64, Periods<Totals>> = BTreeMap::new();
        for row in &self.rows {
            let totals = row.totals();
            let end = row.time().unwrap_or_default();
            let buckets = (row.seconds.unwrap_or_default() / bucket_seconds as f64).round().max(1.0);
            for back in 0..(buckets as i64).min(SPREAD_MAX) {
                let slot = &mut groups.entry(calendar.shifted(bucket_seconds, end, -back)).or_default()[row.period];
                let count = slot.count + totals.count / buckets;
                let errors = slot.errors + totals.errors / buckets;
                // Percentiles cannot be added, so prefer those of the window that ends in this bucket.
                *slot = Totals { count, errors, ..if back == 0 || slot.count == 0.0 { totals } else { *slot } };
            }
        }
        groups
    }

    /// Returns the totals of both periods by `key`. Rows for which `key` returns `None` are skipped.
    pub(super) fn by<K: Ord>(&self, key: impl Fn(&Group) -> Option<K>) -> BTreeMap<K, Periods<Totals>> {
        let mut groups: BTreeMap<K, Periods<Totals>> = BTreeMap::new();
        for row in &self.rows {
            if let Some(key) = key(row) {
                groups.entry(key).or_default()[row.period] = row.totals();
            }
        }
        groups
    }
}
