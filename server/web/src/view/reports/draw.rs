//! A report's result as the chart that its file asks for.
use super::file::{Chart, ChartKind, Report};
use crate::part::bars::{Bar, bars, link_to};
use crate::part::chart::Shape;
use crate::part::heat;
use crate::part::pivot::{Missing, Pivot};
use crate::part::source::Origin;
use crate::part::suggest::suggest_for;
use crate::query::{ResultSet, ViewError};
use crate::text::visible;
use maud::Markup;
use metlog_reports::number::short;
use std::collections::BTreeMap;

/// Maximum bars, or heat map rows and columns, to draw.
const BARS_MAX: usize = 25;
const HEAT_MAX: usize = 50;

/// The chart, if there is one.
///
/// # Errors
/// If the file names a column that the result lacks.
pub(super) fn chart(report: &Report, rows: &ResultSet, origin: &Origin<'_>) -> Result<Option<Markup>, ViewError> {
    let Some(chart) = &report.chart else { return Ok(suggest_for(rows, origin)) };
    match chart.kind {
        ChartKind::None => Ok(None),
        ChartKind::Line | ChartKind::Columns => over_time(report, chart, rows, origin).map(Some),
        ChartKind::Bars => barred(chart, rows, origin).map(Some),
        ChartKind::Heat => grid(report, chart, rows, origin).map(Some),
    }
}

fn over_time(report: &Report, chart: &Chart, rows: &ResultSet, origin: &Origin<'_>) -> Result<Markup, ViewError> {
    let request = origin.request;
    let is_stack = chart.kind == ChartKind::Columns;
    let pivot = Pivot {
        time: &chart.time,
        name: chart.name.as_deref(),
        values: chart.values.iter().map(String::as_str).collect(),
        bucket_seconds: origin.step().unwrap_or(0),
        missing: if is_stack { Missing::Zero } else { Missing::Gap },
    };
    let mut drawn = pivot.chart(rows, &request.range)?;
    drawn.caption = report.title.clone();
    drawn.unit = chart.unit.clone();
    drawn.shape = if is_stack { Shape::Stack } else { Shape::Line };
    // A bucket may begin before the range does.
    let first = drawn.times.first().copied().unwrap_or(request.range.start);
    drawn.range = Some((request.range.start.min(first), request.range.end));
    Ok(origin.show(drawn, &pivot))
}

fn column(rows: &ResultSet, name: &str) -> Result<usize, ViewError> {
    rows.column(name)
        .ok_or_else(|| ViewError::new(format!("[chart] names the column `{name}`, which is not in the result")))
}

fn barred(chart: &Chart, rows: &ResultSet, origin: &Origin<'_>) -> Result<Markup, ViewError> {
    let name = chart.name.as_deref().unwrap_or_default();
    let value = chart.values.first().map(String::as_str).unwrap_or_default();
    let name_at = column(rows, name)?;
    let value_at = column(rows, value)?;
    let unit = if chart.unit.is_empty() { String::new() } else { format!(" {}", chart.unit) };
    let drawn: Vec<Bar> = rows
        .iter()
        .take(BARS_MAX)
        .filter_map(|row| {
            let number = row[value_at].number()?;
            let text = row[name_at].text();
            let label =
                link_to(origin.link(&[(name, &text)]), visible(if text.is_empty() { "(empty)" } else { &text }));
            Some(Bar { label, value: number.max(0.0), shown: format!("{}{unit}", short(number)) })
        })
        .collect();
    Ok(bars([name, value], &drawn))
}

fn grid(report: &Report, chart: &Chart, rows: &ResultSet, origin: &Origin<'_>) -> Result<Markup, ViewError> {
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
    let rows: Vec<(Markup, Vec<Option<f64>>)> =
        found.iter().take(HEAT_MAX).map(|(name, values)| (visible(name), cells(values))).collect();
    let names: Vec<&String> = found.keys().collect();
    let link =
        |row: usize, column: usize| origin.link(&[(&chart.rows, names[row]), (&chart.columns, &columns[column])]);
    Ok(heat::linked(&report.title, &columns, &rows, &link))
}
