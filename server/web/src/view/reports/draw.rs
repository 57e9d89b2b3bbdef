//! Draws a report's result as the type of chart that the report asks for.
use crate::part::bars::{Bar, bars, link_to};
use crate::part::chart::Shape;
use crate::part::heat;
use crate::part::pivot::{Missing, Pivot};
use crate::part::source::Origin;
use crate::part::suggest::{Drawn, columns_of, is_text, is_time, suggest_for};
use crate::query::{ResultSet, ViewError};
use crate::text::visible;
use arrow::datatypes::DataType;
use maud::Html;
use metlog_reports::number::with_unit;
use metlog_reports::report::{Chart, ChartKind, Report};
use std::collections::BTreeMap;

/// The most bars that are drawn.
const BARS_MAX: usize = 25;
/// The most rows, and the most columns, that a heat map has.
const HEAT_MAX: usize = 50;

/// Draws the chart, or returns `None` if the report has none. Big numbers are drawn by the module `number` instead.
///
/// # Errors
/// If the report names a column that the result lacks, or names no column and the result has no suitable one.
pub(super) fn chart(report: &Report, rows: &ResultSet, origin: &Origin<'_>) -> Result<Option<Drawn>, ViewError> {
    let Some(chart) = &report.chart else { return Ok(suggest_for(rows, origin)) };
    match chart.kind {
        ChartKind::Auto => Ok(suggest_for(rows, origin)),
        ChartKind::None | ChartKind::Number => Ok(None),
        ChartKind::Line | ChartKind::Columns => over_time(report, &completed(chart, rows)?, rows, origin).map(Some),
        ChartKind::Bars => barred(&completed(chart, rows)?, rows, origin).map(Some),
        ChartKind::Heat => grid(report, &completed(chart, rows)?, rows, origin).map(Some),
    }
}

/// Returns the chart's settings, with suitable columns of the result filled in wherever the report names none.
fn completed(given: &Chart, rows: &ResultSet) -> Result<Chart, ViewError> {
    let lacks =
        |what: &str| ViewError::new(format!("this type of chart needs a column of {what}, and the result has none"));
    let mut chart = given.clone();
    let mut numbers = columns_of(rows, DataType::is_numeric);
    numbers.retain(|name| ![given.name.as_deref(), Some(&*given.rows), Some(&*given.columns)].contains(&Some(*name)));
    if given.values.is_empty() {
        // A heat map takes only the last numeric column, because the axes can be numbers too.
        let chosen = if given.kind == ChartKind::Heat { &numbers[numbers.len().saturating_sub(1)..] } else { &numbers };
        chart.values = chosen.iter().map(|&name| name.to_owned()).collect();
    }
    let temporal = columns_of(rows, DataType::is_temporal);
    chart.values.retain(|name| !temporal.contains(&name.as_str()));
    if chart.values.is_empty() {
        return Err(lacks("numbers"));
    }
    let first = |is_wanted| columns_of(rows, is_wanted).first().map(|&name| name.to_owned());
    match given.kind {
        ChartKind::Heat => {
            let mut others = columns_of(rows, |_| true).into_iter().map(str::to_owned);
            let is_free =
                |name: &String| !chart.values.contains(name) && ![&given.rows, &given.columns].contains(&name);
            for axis in [&mut chart.rows, &mut chart.columns].into_iter().filter(|axis| axis.is_empty()) {
                *axis = others.find(is_free).ok_or_else(|| lacks("names for each axis"))?;
            }
        }
        ChartKind::Bars => chart.name = Some(chart.name.or_else(|| first(is_text)).ok_or_else(|| lacks("text"))?),
        _ => {
            if given.time.is_empty() {
                chart.time = first(is_time).ok_or_else(|| lacks("times"))?;
            }
            if given.time.is_empty() || given.values.is_empty() {
                chart.name = chart.name.or_else(|| first(is_text));
            }
        }
    }
    Ok(chart)
}

fn over_time(report: &Report, chart: &Chart, rows: &ResultSet, origin: &Origin<'_>) -> Result<Drawn, ViewError> {
    let is_stack = chart.kind == ChartKind::Columns;
    let pivot = Pivot {
        time: &chart.time,
        name: chart.name.as_deref(),
        values: chart.values.iter().map(String::as_str).collect(),
        bucket_seconds: origin.step().unwrap_or(0),
        // An alert rule does not treat a missing row as 0, so the rule's chart must not either.
        missing: if is_stack && origin.rule.is_none() { Missing::Zero } else { Missing::Gap },
    };
    let mut drawn = pivot.chart(rows, &origin.request.range)?;
    drawn.caption = report.title.clone();
    drawn.shape = if is_stack { Shape::Stack } else { Shape::Line };
    Ok(origin.show(drawn, &pivot, rows))
}

/// Returns the index of a column that the report's `[chart]` names, or an error for the report's author.
pub(super) fn column(rows: &ResultSet, name: &str) -> Result<usize, ViewError> {
    rows.column(name)
        .ok_or_else(|| ViewError::new(format!("[chart] names the column `{name}`, which is not in the result")))
}

fn barred(chart: &Chart, rows: &ResultSet, origin: &Origin<'_>) -> Result<Drawn, ViewError> {
    let name = chart.name.as_deref().unwrap_or_default();
    let value = chart.values.first().map(String::as_str).unwrap_or_default();
    let name_at = column(rows, name)?;
    let value_at = column(rows, value)?;
    let drawn: Vec<Bar> = rows
        .iter()
        .take(BARS_MAX)
        .filter_map(|row| {
            let number = row[value_at].number()?;
            let text = row[name_at].text();
            let label =
                link_to(origin.link(&[(name, &text)]), visible(if text.is_empty() { "(empty)" } else { &text }));
            Some(Bar { label, value: number.max(0.0), shown: with_unit(number, &chart.unit) })
        })
        .collect();
    Ok(Drawn::new(bars([name, value], &drawn), [name, value], drawn.len() == rows.len()))
}

/// Draws a heat map, in which each value is placed by two columns of the result, one for each axis.
fn grid(report: &Report, chart: &Chart, rows: &ResultSet, origin: &Origin<'_>) -> Result<Drawn, ViewError> {
    let value = chart.values.first().map(String::as_str).unwrap_or_default();
    let row_at = column(rows, &chart.rows)?;
    let column_at = column(rows, &chart.columns)?;
    let value_at = column(rows, value)?;
    let mut found: BTreeMap<String, BTreeMap<String, f64>> = BTreeMap::new();
    let mut columns: Vec<String> = Vec::new();
    for row in rows.iter() {
        let name = row[column_at].text();
        if !columns.contains(&name) && columns.len() < HEAT_MAX {
            columns.push(name.clone());
        }
        if let Some(number) = row[value_at].number() {
            found.entry(row[row_at].text()).or_default().insert(name, number);
        }
    }
    // Sort numbers numerically and names alphabetically.
    columns.sort_by(|a, b| match (a.parse::<f64>(), b.parse::<f64>()) {
        (Ok(a), Ok(b)) => a.total_cmp(&b),
        _ => a.cmp(b),
    });
    let cells = |values: &BTreeMap<String, f64>| columns.iter().map(|column| values.get(column).copied()).collect();
    let count = rows.len();
    let rows: Vec<(Html, Vec<Option<f64>>)> =
        found.iter().take(HEAT_MAX).map(|(name, values)| (visible(name), cells(values))).collect();
    let names: Vec<&String> = found.keys().collect();
    let link =
        |row: usize, column: usize| origin.link(&[(&chart.rows, names[row]), (&chart.columns, &columns[column])]);
    let has_all_rows = rows.iter().flat_map(|(_, values)| values.iter().flatten()).count() == count;
    let markup = heat::linked(&report.title, &columns, &rows, &link);
    Ok(Drawn::new(markup, [chart.rows.as_str(), &chart.columns, value], has_all_rows))
}
