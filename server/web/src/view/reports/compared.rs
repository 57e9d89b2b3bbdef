//! Describes the value that an alert rule compares with its threshold: the value's name and unit, the condition in
//! words, and a chart of past values.
//!
//! A report's result can have several values, such as a count and a mean, and the rule compares one of them. The chart
//! is made by evaluating the rule for a series of earlier times.
use super::alert::rows;
use super::draft::Fields;
use super::form;
use crate::part::chart::{Chart, Links, Series};
use crate::part::marks::Marks;
use crate::part::measure::pinned;
use crate::part::{block, chart_kinds};
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use futures::{StreamExt, stream};
use maud::{Html, html};
use metlog_alerts::{Labels, Rule, compared_value, is_silence_a_breach, values};
use metlog_reports::chart::{Column, Kind};
use metlog_reports::number::span;
use metlog_reports::range::Micros;
use metlog_reports::report::{Input, Report};
use metlog_reports::statement::{Language, Statement};
use metlog_reports::{exceptions, unit};
use std::collections::BTreeMap;
use std::time::Duration;

/// Roughly the most evaluations for a chart of a rule's past values. Each evaluation is a query.
const EVALUATIONS_MAX: i64 = 60;
pub(super) const CONCURRENT_EVALUATIONS: usize = 2;
/// The time limit for all evaluations of one chart. The newest run first, so a timeout drops the oldest.
const TIME_MAX: Duration = Duration::from_secs(5);
/// The number of windows that the chart shows if the time range covers only one, as in a notification's link.
const WINDOWS: i64 = 6;

/// The values that a report's alert can compare.
#[derive(Default)]
pub(super) struct Values {
    /// The name and unit of each value, if the report's chart is defined by settings. Empty for a hand-written query,
    /// whose columns are unknown until it runs.
    columns: Vec<Column>,
    /// The unit that the report's `[chart]` gives.
    unit: String,
}

impl Values {
    pub(super) async fn from_report(request: &RequestContext, report: &Report) -> Values {
        let unit = report.chart.clone().unwrap_or_default().unit;
        // Ignore the report's `[chart]`. A chart type can change the measure that is drawn, as from a rate to a count,
        // but the rule still compares the original measure.
        let query = Input::new(&report.parameters, &[]).fill(&Report { chart: None, ..report.clone() });
        let Some(chart) = query.ok().and_then(|query| query.chart) else { return Values { columns: Vec::new(), unit } };
        // Ignore an error here, since drawing the chart will show it.
        let mut columns = chart_kinds::columns(request, &chart).await.unwrap_or_default();
        // PromQL calls every result "value".
        if let (Kind::Scraped(scraped), [column]) = (&chart.kind, &mut columns[..]) {
            column.name = scraped.metric.statistics[0].name();
        }
        Values { columns, unit }
    }

    /// Finds the values of a form's report, whose title and thresholds need not be valid yet.
    pub(super) async fn from_fields(request: &RequestContext, fields: &Fields) -> Values {
        let mut fields = fields.clone();
        fields.0.retain(|(name, _)| !name.starts_with("alert.") && name != "chart.warning" && name != "chart.critical");
        fields.set("title", "Preview");
        match form::read(&fields) {
            Ok((report, _)) => Values::from_report(request, &report).await,
            Err(_) => Values::default(),
        }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().map(|column| column.name.as_str())
    }

    pub(super) fn compared(&self, column: Option<&str>) -> Column {
        compared_value(&self.columns, column, &self.unit)
    }

    /// Returns the fields with each threshold as a plain number: `2s` becomes `2000` for a value in ms.
    ///
    /// # Errors
    /// If a threshold's unit does not suit its value.
    pub(super) fn in_numbers(&self, fields: &Fields) -> Result<Fields, Vec<String>> {
        let compared = self.compared(fields.text("alert.column").as_deref());
        // The warning and critical lines are drawn on the chart's first plot, and so take its unit. That plot shows the
        // first value, or the quotient (the last value) if one measure is divided by another.
        let drawn = self.compared(self.names().next().filter(|_| fields.text("query.divide").is_none()));
        let mut plain = fields.clone();
        // A comparison that is typed with the threshold, as in `> 2s`, replaces that of the menu.
        let typed = fields.get("alert.threshold").trim();
        let amount = typed.trim_start_matches(['<', '>', '=', '!']);
        if let Some(comparison) = typed.strip_suffix(amount).filter(|it| !it.is_empty() && !amount.is_empty()) {
            plain.set("alert.comparison", comparison);
            plain.set("alert.threshold", amount);
        }
        for (name, value) in [("alert.threshold", &compared), ("chart.warning", &drawn), ("chart.critical", &drawn)] {
            let text = plain.get(name).trim();
            if text.trim_start_matches(['-', '.']).starts_with(|c: char| c.is_ascii_digit())
                && text.parse::<f64>().is_err()
            {
                let number = unit::read(text, &value.unit).map_err(|why| vec![format!("{name}: {why}")])?;
                plain.set(name, number.to_string());
            }
        }
        Ok(plain)
    }
}

/// Describes in words when a rule fires.
pub(super) fn condition(rule: &Rule, value: &Column) -> Html {
    let rule = &rule.with_own_threshold().unwrap_or_else(|| rule.clone());
    let Statement { language, text } = rule.statement.clone();
    html! {
        "the " (visible(&value.name)) " is "
        @if rule.condition() == "any" { "returned at all" } @else { code { (visible(&unit::condition(&rule.condition(), &value.unit))) } }
        @if language == Language::Sql || text.contains("$__range") { " over the last " (seconds(rule.window)) }
        @if let Some(bucket) = rule.bucket_seconds() { ", with buckets of " (span(bucket as f64)) }
        @if rule.hold > 0 { ", for " (seconds(rule.hold)) }
    }
}

fn seconds(length: Micros) -> String {
    span(length as f64 / 1e6)
}

/// Returns true if the rule can be evaluated for an earlier time. PromQL always can. SQL must use the parameter `:to`
/// or the table `:new_exceptions`, which both end at the time of the evaluation. Otherwise every evaluation would read
/// up to the present.
pub(super) fn has_past(rule: &Rule) -> bool {
    let Statement { language, text } = rule.statement.clone();
    language == Language::Promql
        || metlog_reports::tables::passes_range_on(&text)
        || language.names(&text).iter().any(|name| ["to", exceptions::PARAMETER].contains(name))
}

/// Renders a chart of the values that the rule would have found over the time range.
pub(super) async fn chart(request: &RequestContext, rule: &Rule, value: &Column) -> Result<Html, ViewError> {
    let rule = &rule.with_own_threshold().unwrap_or_else(|| rule.clone());
    if !has_past(rule) {
        return Ok(
            html! { p.note { "Its past cannot be shown, because the query does not end at " code { ":to" } "." } },
        );
    }
    let end = request.range.end.min(request.now);
    let is_one_window = end - request.range.start <= rule.window;
    let range = pinned(if is_one_window { end - WINDOWS * rule.window } else { request.range.start }, end);
    let step = rule.every.max((range.end - range.start) / EVALUATIONS_MAX);
    let newest_first: Vec<Micros> = (0..=(range.end - range.start) / step).map(|back| end - back * step).collect();
    let evaluations = stream::iter(newest_first.clone()).map(|at| rows(request, rule, at));
    let found: Vec<_> =
        evaluations.buffered(CONCURRENT_EVALUATIONS).take_until(tokio::time::sleep(TIME_MAX)).collect().await;
    let times: Vec<Micros> = newest_first[..found.len()].iter().rev().copied().collect();
    let mut lines: BTreeMap<Labels, Vec<Option<f64>>> = BTreeMap::new();
    for (at, batches) in found.into_iter().rev().enumerate() {
        let batches = batches?;
        // A chart's query has its own rows for silent groups.
        if is_silence_a_breach(rule, &batches) && !rule.details.is_chart {
            lines.values_mut().for_each(|line| line[at] = Some(0.0));
        }
        for (labels, value) in values(rule, &batches)? {
            lines.entry(labels).or_insert_with(|| vec![None; times.len()])[at] = Some(value);
        }
    }
    let is_breach = |value: &Option<f64>| value.is_some_and(|value| rule.comparison.holds(value, rule.threshold));
    let breaches = lines.values().map(|values| {
        times.iter().zip(values).filter(|(_, value)| is_breach(value)).map(|(at, _)| [*at, at + step]).collect()
    });
    // Extend the range by 1 µs, so that a breach in the newest evaluation is marked too.
    let marks = Marks::new(rule, breaches, &pinned(range.start, end + 1));
    let is_ungrouped = lines.keys().all(Labels::is_empty);
    let mut series: Vec<Series> =
        lines.into_iter().map(|(labels, values)| Series { name: name(value, &labels), values }).collect();
    series.sort_by_key(|series| !series.values.iter().any(is_breach));
    let caption = "The values that the alert compares".to_owned();
    let unit = value.unit.clone();
    let chart = Chart { caption, unit, times, series, range: Some((range.start, end)), ..Chart::default() };
    Ok(html! { div.ungrouped[is_ungrouped] {
        @if chart.times.len() < newest_first.len() {
            p.banner.warn { "Only the last " (chart.times.len()) " of " (newest_first.len()) " evaluations were done in time." }
        }
        @if step > rule.window.max(rule.every) { p.banner.warn {
            "The points are " (seconds(step)) " apart, so the chart can miss a peak. Choose a shorter time range."
        } }
        (chart.figure(chart.series.len(), &Links { bucket: step, ..Links::default() }, Some(&marks), &[], [false; 2]))
        (block::footnotes(html! { p.note {
            "Evaluated every " (seconds(step)) "."
            @if step > rule.every { " The alert is checked every " (seconds(rule.every)) ", so it can also fire in between." }
        } }))
    } })
}

fn name(value: &Column, labels: &Labels) -> String {
    let labels: Vec<String> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    if labels.is_empty() { value.name.clone() } else { labels.join(", ") }
}
