//! Draws a scraped metric, which is queried with PromQL, over time, as bars, or as big numbers.
use super::drawing::{Drawing, Form, Look, Order, period_note};
use super::table::{Buckets, CURRENT, ChartTable, Line, PREVIOUS};
use crate::cell::Cell;
use crate::part::block;
use crate::part::chart::{Chart, Links, SERIES_MAX, Series};
use crate::part::measure::pinned;
use crate::part::pivot::{Missing, Pivot};
use crate::part::style::{Style, promql_label};
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use maud::{Markup, html};
use metlog_reports::chart::{Column, Description, Scraped};
use metlog_reports::parameter::bucket_seconds;
use metlog_reports::period::Shift;
use metlog_reports::range::Range;
use metlog_reports::statement::{Prepared, Statement};
use serde_json::json;
use std::collections::HashMap;

fn prepare(metric: &Scraped, statement: &Statement, range: &Range) -> Prepared {
    if metric.is_of_range() { statement.at_end_of(range) } else { statement.over(range) }
}

/// Splits a result into series. A value for the whole range becomes a point at the end of the range.
fn series(metric: &Scraped, rows: &ResultSet, range: &Range) -> Result<Chart, ViewError> {
    if metric.is_of_range() {
        // Such a result has a column for the grouping label, unless no series has the label.
        let name = |row: &[Cell]| match (&metric.by, row) {
            (Some(by), [label, _]) if *label != Cell::Null => format!("{{{}={}}}", json!(by), json!(label.text())),
            _ => "{}".to_owned(),
        };
        let each = rows.iter().map(|row| Series { name: name(&row), values: vec![row.last().and_then(Cell::number)] });
        return Ok(Chart { times: vec![range.end], series: each.collect(), ..Chart::default() });
    }
    let bucket_seconds = bucket_seconds(range);
    Pivot { time: "time", name: Some("series"), values: vec!["value"], bucket_seconds, missing: Missing::Gap }
        .chart(rows, range)
}

/// Reads the chart's table. Also returns the rendered warnings of the current period's query.
pub(super) async fn read(
    request: &RequestContext,
    chart: &Description,
    metric: &Scraped,
    shift: Shift,
) -> Result<(ChartTable, Markup), ViewError> {
    let range = &request.range;
    let statement = chart.statement(range, request.now);
    let seconds = bucket_seconds(range);
    let rows = request.run(&prepare(metric, &statement, range)).await?;
    let current = series(metric, &rows, range)?;
    let previous = metric.has_previous.then(|| shift.period(range));
    // PromQL counts steps back from the end, so the earlier range must have the same length. PromQL's times are whole
    // milliseconds.
    let distance = previous.as_ref().map_or(0, |previous| (range.start - previous.start) / 1_000 * 1_000);
    let earlier_time = |at: &i64| Some(at - distance).filter(|at| previous.as_ref().is_some_and(|it| *at <= it.end));
    let earlier = current.times.iter().map(earlier_time).collect();
    let mut table = ChartTable {
        title: chart.title(),
        keys: vec!["series".to_owned()],
        columns: vec![Column::new("value".to_owned(), "")],
        buckets: (!metric.is_of_range()).then(|| Buckets { seconds, starts: current.times.clone(), earlier }),
        previous,
        lines: Vec::new(),
        link: request.link_with_range("/explore", &[statement.pair()]),
    };
    let mut periods = vec![current];
    if let Some(previous) = &table.previous {
        let end = if metric.is_of_range() { previous.end } else { range.end - distance };
        let before = pinned(range.start - distance, end);
        periods.push(series(metric, &request.run(&prepare(metric, &statement, &before)).await?, &before)?);
    }
    // A series that has ended since the previous period is left out.
    let line = |name: &String| Line { group: vec![Some(name.clone())], label: name.clone(), ..Line::default() };
    table.lines = periods[CURRENT].series.iter().map(|series| line(&series.name)).collect();
    let ranks: HashMap<&String, usize> = periods[CURRENT].series.iter().map(|series| &series.name).zip(0..).collect();
    for (period, found) in periods.iter().enumerate() {
        for series in &found.series {
            let Some(&rank) = ranks.get(&series.name) else { continue };
            for (time, value) in found.times.iter().zip(&series.values).filter(|(_, value)| value.is_some()) {
                table.insert(rank, period, Some(*time), vec![*value]);
            }
        }
    }
    Ok((table, block::notes(&rows)))
}

pub(super) async fn draw(
    request: &RequestContext,
    chart: &Description,
    metric: &Scraped,
    look: &Look,
    shift: Shift,
) -> Result<Markup, ViewError> {
    let (mut table, warnings) = read(request, chart, metric, shift).await?;
    let style = look.style.or_unit(metric.unit());
    table.columns[0].unit.clone_from(&style.unit);
    let is_alone = table.lines.len() == 1;
    for line in &mut table.lines {
        let own = metric.by.as_ref().and_then(|by| promql_label(&line.label, by));
        let own = own.unwrap_or_else(|| if is_alone { metric.title() } else { "(none)".to_owned() });
        line.label = style.name(&own, |label| promql_label(&line.label, label));
    }
    if table.lines.is_empty() {
        return Ok(html! { (warnings) (block::empty("No data in this time range.", "")) });
    }
    if look.form == Form::Bars {
        keep_latest(&mut table, request.now);
    }
    // The report's legend template was applied to the labels above, and must not be applied twice.
    let look = Look { style: Style { legend: String::new(), ..style.clone() }, ..look.clone() };
    let drawing = Drawing::new(request, &table, &look, 0..1)?;
    Ok(html! { (warnings) div.grouped {
        @match (table.buckets.as_ref().filter(|_| !metric.is_number), look.form) {
            (None, Form::Bars) => (drawing.ranked(&Order { column: 0, is_ascending: false, links: Vec::new() })),
            (None, _) => (numbers(&table, request.now, &style)),
            (Some(buckets), Form::Number(summary)) => (drawing.summaries(buckets, summary, false)),
            (Some(buckets), _) => {
                @let (plot, current, links) = drawing.plot(buckets, &[0], false);
                (plot.show_marked(current, &Links { series: Vec::new(), ..links }, None, &style.levels()))
            }
        }
        (block::footnotes(html! {
            @if metric.is_estimate() { p.note { "These are estimates from the samples, as in Prometheus." } }
            @if let Some(previous) = &table.previous { (period_note(previous)) }
        }))
    } })
}

/// Returns the index of the last bucket that is not in the future, or 0 without buckets.
fn latest_bucket(table: &ChartTable, now: i64) -> usize {
    table.buckets.as_ref().map_or(0, |it| it.starts.partition_point(|at| *at <= now).saturating_sub(1))
}

/// Reduces each line to the latest value, and sorts the lines by descending value.
fn keep_latest(table: &mut ChartTable, now: i64) {
    let last = latest_bucket(table, now);
    table.buckets = None;
    for cells in table.lines.iter_mut().flat_map(|line| &mut line.cells) {
        *cells = cells.remove(&last).map(|values| (0, values)).into_iter().collect();
    }
    let size = |line: &Line| line.cells[CURRENT].get(&0).and_then(|values| values[0]).unwrap_or(f64::MIN);
    table.lines.sort_by(|one, two| size(two).total_cmp(&size(one)));
}

/// Renders a big number for each line. A line over time shows the latest value.
fn numbers(table: &ChartTable, now: i64, style: &Style) -> Markup {
    let last = latest_bucket(table, now);
    html! { div.big-numbers { @for line in table.lines.iter().take(SERIES_MAX) {
        @let values = [CURRENT, PREVIOUS].map(|period| table.value(line, period, last, 0));
        (style.tile(&line.label, values[CURRENT], html! {
            span.note { @if table.buckets.is_some() { "latest" } @else { "whole range" } }
            @if table.previous.is_some() { (style.comparison(values)) }
        }))
    } } @if table.lines.len() > SERIES_MAX { (block::truncated(SERIES_MAX, Some(table.lines.len() as u64))) } }
}
