//! Draws the chart of a query that a user wrote, and links the chart to the underlying rows: the rows of the query's
//! table that meet the query's condition.
mod sql;

pub(crate) use sql::{in_explore, report_in_explore};

use super::block::{self, cut_ends};
use super::chart::{Chart, Links, SERIES_MAX, Shape};
use super::colour::severity_label;
use super::marks::Marks;
use super::pivot::{Pivot, spread};
use super::style::{Style, promql_label};
use super::suggest::{Drawn, columns_of, is_time};
use crate::query::ResultSet;
use crate::request::RequestContext;
use maud::{Html, html};
use metlog_alerts::{Rule, implied_unit};
use metlog_engine::Measure;
use metlog_reports::bucket;
use metlog_reports::parameter::{bucket_seconds, fill, names, of_range};
use metlog_reports::statement::{Language, Statement};
use regex::Regex;
use sql::Source;
use std::sync::LazyLock;

/// Matches SQL that rounds `:from` down to the start of a bucket, so that the first bucket is complete.
static FROM_WHOLE_BUCKET: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?i)>=?\s*(\w+_bucket|date_bin|date_trunc)\s*\([^,]*,\s*:from\b").expect("a constant pattern is valid")
});

/// The query that a chart is drawn from.
pub(crate) struct Origin<'o> {
    pub(crate) request: &'o RequestContext,
    /// The statement, with its parameters not yet filled in: `:from` and `:to` for the time range, and `:bucket` for
    /// the interval of time that each point covers.
    pub(crate) statement: &'o Statement,
    /// The table and the condition of the query, or `None` for PromQL and for SQL that is too complex to tell.
    source: Option<Source>,
    /// False if the query ignores the time range, so that the chart should span only the times in the rows.
    pub(crate) spans_range: bool,
    /// The alert rule to mark on the chart, if the chart shows the values that the rule compares.
    pub(crate) rule: Option<&'o Rule>,
    pub(crate) style: Style,
}

impl<'o> Origin<'o> {
    pub(crate) fn new(request: &'o RequestContext, statement: &'o Statement) -> Origin<'o> {
        let source = (statement.language == Language::Sql).then(|| Source::from_sql(&statement.text)).flatten();
        Origin { request, statement, source, spans_range: true, rule: None, style: Style::default() }
    }

    /// Returns the step of a PromQL query in seconds. Returns `None` for SQL, where the step can only be seen in the
    /// rows.
    pub(crate) fn step(&self) -> Option<i64> {
        (self.statement.language == Language::Promql).then(|| bucket_seconds(&self.request.range))
    }

    /// Returns the bucket length in µs that the query itself states: the step of PromQL, or the interval that SQL
    /// rounds times to. For SQL, returns `None` unless the result's `times` fit such buckets.
    pub(crate) fn declared(&self, times: &[i64]) -> Option<i64> {
        let of_sql = || bucket::declared(&fill(&self.statement.text, &of_range(&self.request.range)).sql, times);
        self.step().map(|seconds| seconds * 1_000_000).or_else(of_sql)
    }

    /// Renders a note if the time range leaves the result's first or last bucket incomplete.
    pub(crate) fn incomplete(&self, rows: &ResultSet) -> Html {
        let column = columns_of(rows, is_time).first().copied();
        let mut times: Vec<i64> = rows.rows().filter_map(|row| row[column?].time()).collect();
        times.sort_unstable();
        times.dedup();
        let Some((from, seconds)) = self.counting(&times) else { return html! {} };
        block::incomplete(self.request, from, &times, seconds)
    }

    /// Returns the time from which the query counts rows, and the bucket length in seconds. The first bucket is
    /// incomplete if it starts before that time.
    ///
    /// Returns `None` unless the query is SQL that uses `:from` and states a bucket length.
    fn counting(&self, times: &[i64]) -> Option<(i64, i64)> {
        let sql = &self.statement.text;
        let length = self.declared(times).filter(|_| self.step().is_none() && names(sql).contains(&"from"))?;
        let from = if FROM_WHOLE_BUCKET.is_match(sql) { i64::MIN } else { self.request.range.start };
        Some((from, length / 1_000_000))
    }

    /// Returns the URL of the rows behind one result row, which `values` gives as pairs of a column and a value.
    /// Returns `None` if the query's table and condition are unknown.
    pub(crate) fn link(&self, values: &[(&str, &str)]) -> Option<String> {
        self.source.as_ref().map(|source| source.link(self.request, values))
    }

    /// Returns the legend's name for a series that `pivot` made.
    pub(crate) fn legend(&self, pivot: &Pivot<'_>, series: &str) -> String {
        self.style.name(series, |label| match self.statement.language {
            Language::Promql => promql_label(series, label),
            Language::Sql => (pivot.name == Some(label)).then(|| pivot.name_of(series).to_owned()),
        })
    }

    /// Renders a chart that `pivot` made, with the report's style, the alert's marks and links to the rows. If the
    /// underlying rows are unknown, the chart links to the query in Explore.
    pub(crate) fn show(&self, mut chart: Chart, pivot: &Pivot<'_>, rows: &ResultSet) -> Drawn {
        let range = &self.request.range;
        let declared = self.declared(&chart.times);
        let bucket = declared.unwrap_or_else(|| bucket::length("", &chart.times));
        let marks = self.rule.and_then(|rule| Marks::from_rows(rule, rows, (pivot.time, &pivot.values), bucket, range));
        // Do not stack the series, because the threshold applies to each series and not to the sum.
        if marks.is_some() && chart.series.len() > 1 {
            chart.shape = Shape::Line;
        }
        let counting = self.counting(&chart.times);
        spread(&mut chart, declared, self.spans_range.then_some(range));
        let cut = counting.map_or([false; 2], |(from, seconds)| cut_ends(self.request, from, &chart.times, seconds));
        let all = self.link(&[]).unwrap_or_else(|| self.request.link_with_range("/explore", &[self.statement.pair()]));
        let series = chart.series.iter().take(SERIES_MAX).filter_map(|series| {
            let link = self.link(&[(pivot.name?, pivot.name_of(&series.name))]);
            Some(link.unwrap_or_else(|| all.clone()))
        });
        let series = series.collect();
        if pivot.name == Some("severity") {
            chart.series.iter_mut().for_each(|series| series.name = severity_label(&series.name));
        }
        chart.series.iter_mut().for_each(|series| series.name = self.legend(pivot, &series.name));
        chart.unit = match (self.rule, &pivot.values[..]) {
            (Some(rule), [column]) if self.style.unit.is_empty() => implied_unit(rule, column),
            _ => self.style.unit.clone(),
        };
        let has_repeats = pivot.has_repeats(rows);
        let links = Links { bucket, all, series };
        let markup = html! {
            (chart.figure(chart.series.len(), &links, marks.as_ref(), &self.style.levels(), cut))
            @if has_repeats { p.banner.warn { "Several rows have the same time and series, and the chart shows only the last of them." } }
        };
        let columns = [pivot.time].into_iter().chain(pivot.name).chain(pivot.values.iter().copied());
        let has_all_rows = !has_repeats && chart.series.len() <= SERIES_MAX;
        Drawn { is_marked: marks.is_some(), ..Drawn::new(markup, columns, has_all_rows) }
    }
}

/// Returns true if a column is known to be a count or a sum, so that series can be stacked and a missing row means 0.
pub(crate) fn adds_up(rows: &ResultSet, column: &str) -> bool {
    rows.schema.field_with_name(column).is_ok_and(|column| Measure::from_column(column).adds_up)
}
