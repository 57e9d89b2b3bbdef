//! Draws a scraped metric over time, or as its latest values.
use super::drawing::{Drawing, Look, period_note};
use super::table::{Buckets, CURRENT, ChartTable, Line, PREVIOUS};
use crate::part::block;
use crate::part::chart::{Links, SERIES_MAX};
use crate::part::measure::pinned;
use crate::part::pivot::{Missing, Pivot};
use crate::part::style::{Style, promql_label};
use crate::query::ViewError;
use crate::request::RequestContext;
use maud::{Markup, html};
use metlog_reports::chart::{Column, Description, Scraped};
use metlog_reports::parameter::bucket_seconds;
use metlog_reports::period::Shift;
use std::collections::HashMap;

/// The table, with the previous period if it `is_compared`; and the warnings of its queries.
pub(super) async fn read(
    request: &RequestContext,
    chart: &Description,
    shift: Shift,
    is_compared: bool,
) -> Result<(ChartTable, Markup), ViewError> {
    let range = &request.range;
    let statement = chart.statement(range, request.now);
    let seconds = bucket_seconds(range);
    let pivot = Pivot {
        time: "time",
        name: Some("series"),
        values: vec!["value"],
        bucket_seconds: seconds,
        missing: Missing::Gap,
    };
    let rows = request.run(&statement.over(range)).await?;
    let current = pivot.chart(&rows, range)?;
    let previous = is_compared.then(|| shift.period(range));
    // PromQL counts its steps back from the end, so the earlier range must be as long. Its times are whole ms.
    let distance = previous.as_ref().map_or(0, |previous| (range.start - previous.start) / 1_000 * 1_000);
    let earlier_time = |at: &i64| Some(at - distance).filter(|at| previous.as_ref().is_some_and(|it| *at <= it.end));
    let earlier = current.times.iter().map(earlier_time).collect();
    let mut table = ChartTable {
        title: chart.title(),
        keys: vec!["series".to_owned()],
        columns: vec![Column::new("value".to_owned(), "")],
        buckets: Some(Buckets { seconds, starts: current.times.clone(), earlier }),
        previous,
        lines: Vec::new(),
        link: request.link_with_range("/explore", &[statement.pair()]),
    };
    let mut periods = vec![current];
    if is_compared {
        let before = pinned(range.start - distance, range.end - distance);
        periods.push(pivot.chart(&request.run(&statement.over(&before)).await?, &before)?);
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
    style: &Style,
    shift: Shift,
) -> Result<Markup, ViewError> {
    let (mut table, warnings) = read(request, chart, shift, metric.has_previous).await?;
    let style = style.or_unit(metric.unit());
    table.columns[0].unit.clone_from(&style.unit);
    let is_alone = table.lines.len() == 1;
    for line in &mut table.lines {
        let own = metric.by.as_ref().and_then(|by| promql_label(&line.label, by));
        let own = own.unwrap_or_else(|| if is_alone { metric.title() } else { "(none)".to_owned() });
        line.label = style.name(&own, |label| promql_label(&line.label, label));
    }
    let Some(buckets) = table.buckets.as_ref().filter(|_| !table.lines.is_empty()) else {
        return Ok(html! { (warnings) (block::empty("No data in this time range.", "")) });
    };
    let look = Look::default();
    let drawing = Drawing::new(request, &table, &look, 0..1)?;
    Ok(html! { (warnings) div.grouped {
        @if metric.is_number { (latest(&table, buckets, request.now, &style)) } @else {
            @let (plot, current, links) = drawing.plot(buckets, &[0], false);
            (plot.show_marked(current, &Links { series: Vec::new(), ..links }, None, &style.levels()))
        }
        (block::footnotes(html! {
            @if metric.is_estimate() { p.note { "These are estimates from the samples, as in Prometheus." } }
            @if let Some(previous) = &table.previous { (period_note(previous)) }
        }))
    } })
}

/// A big number for each line: its value at the end of the time range, or at the present if that comes first.
fn latest(table: &ChartTable, buckets: &Buckets, now: i64, style: &Style) -> Markup {
    let last = buckets.starts.partition_point(|at| *at <= now).saturating_sub(1);
    html! { div.big-numbers { @for line in table.lines.iter().take(SERIES_MAX) {
        @let values = [CURRENT, PREVIOUS].map(|period| table.value(line, period, last, 0));
        (style.tile(&line.label, values[CURRENT], html! {
            span.note { "latest" }
            @if table.previous.is_some() { (style.comparison(values)) }
        }))
    } } @if table.lines.len() > SERIES_MAX { (block::truncated(SERIES_MAX, Some(table.lines.len() as u64))) } }
}
