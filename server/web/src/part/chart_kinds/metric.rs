//! Draws metrics of statsd or OTLP over time, with a table of each line's value over the whole range.
use super::drawing::{Drawing, Form, Look, Order};
use super::table::{Buckets, CURRENT, ChartTable, Line};
use crate::part::block;
use crate::part::chart::SERIES_MAX;
use crate::part::source::in_explore;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::{visible, visible_plain};
use maud::{Markup, html};
use metlog_model::table::Table;
use metlog_reports::chart::{Column, Metric, ROWS_MAX, Statistic};
use metlog_reports::number::with_unit;
use metlog_reports::period::Shift;
use metlog_reports::range::Range;
use metlog_reports::window::overlapping;
use serde::Deserialize;
use std::collections::{BTreeSet, HashMap};

/// The series and bucket that a row of [`Metric::sql`] belongs to.
#[derive(Deserialize)]
struct Point {
    series: String,
    time: Option<i64>,
}

/// Draws the metric. `shift` maps the time range to the previous period.
pub(super) async fn draw(
    request: &RequestContext,
    metric: &Metric,
    look: &Look,
    shift: Shift,
) -> Result<Markup, ViewError> {
    let every = metric.buckets(&request.range);
    let has_ends = every.is_some() && look.form == Form::Auto;
    let of_range = async { if has_ends { read(request, metric, None, shift).await.map(Some) } else { Ok(None) } };
    let within = overlapping(&request.range, request.now);
    let ((mut table, is_truncated), whole, units) =
        futures::try_join!(read(request, metric, every, shift), of_range, units(request, metric, &within))?;
    if table.lines.is_empty() {
        return Ok(block::empty("No data in this time range.", ""));
    }
    let unit = look.style.or_unit(if let [unit] = units.as_slice() { unit } else { "" }).unit;
    for column in &mut table.columns {
        column.unit.clone_from(&unit);
    }
    let drawing = Drawing::new(request, &table, look, 0..table.columns.len())?;
    Ok(html! {
        @if units.len() > 1 { p.banner.warn {
            "These series have different units. Choose one with a filter such as " code { "tags.unit=s" } "."
        } }
        @if is_truncated { (block::truncated(ROWS_MAX, None)) }
        div.grouped {
            @match (&table.buckets, look.form) {
                (None, Form::Bars) => (drawing.ranked(&Order { column: 0, is_ascending: false, links: Vec::new() })),
                (None, _) => (drawing.numbers()),
                (Some(buckets), Form::Number(summary)) => (drawing.summaries(buckets, summary, true)),
                (Some(buckets), _) => {
                    (drawing.over_time(buckets, false))
                    @if let Some((whole, _)) = &whole { (ends(&drawing, &table, buckets, whole)) }
                }
            }
            (block::footnotes(html! { (drawing.notes()) (notes(metric)) }))
        }
    })
}

fn notes(metric: &Metric) -> Markup {
    html! {
        @if metric.statistics.iter().any(|statistic| statistic.percent().is_some()) {
            p.note { "Percentiles are estimates: accurate to 1 %, and those of a histogram only to its buckets." }
        }
        @if metric.kind == "set" {
            p.note { "A set counts distinct values within each flush interval, not across them." }
        }
        @if metric.sums_gauges() { p.note { "A sum of gauges adds up the mean of each series." } }
    }
}

/// Returns up to two units of the chart's values, which is enough to detect mixed units.
async fn units(request: &RequestContext, metric: &Metric, within: &str) -> Result<Vec<String>, ViewError> {
    if metric.statistics == [Statistic::Rate] {
        return Ok(vec!["/s".to_owned()]);
    }
    if metric.kind != "timer" || metric.statistics.iter().any(|it| matches!(it, Statistic::Rate | Statistic::Count)) {
        return Ok(Vec::new());
    }
    if metric.is_in_ms {
        return Ok(vec!["ms".to_owned()]);
    }
    Ok(request.query(&metric.units_sql(within)).await?.texts().iter().map(|unit| visible_plain(unit)).collect())
}

/// Reads the table for a download. Fails if there are too many rows, because a file cannot carry a warning.
pub(super) async fn all(request: &RequestContext, metric: &Metric, shift: Shift) -> Result<ChartTable, ViewError> {
    let (table, is_truncated) = read(request, metric, metric.buckets(&request.range), shift).await?;
    if is_truncated {
        return Err(ViewError::new(format!("The chart has {ROWS_MAX} points or more. Choose longer buckets.")));
    }
    Ok(table)
}

/// Reads the table, in buckets of `every` seconds if given. Also returns whether the rows were truncated.
async fn read(
    request: &RequestContext,
    metric: &Metric,
    every: Option<i64>,
    shift: Shift,
) -> Result<(ChartTable, bool), ViewError> {
    let shift = every.map_or(shift, |seconds| shift.in_buckets(seconds));
    let previous = metric.has_previous.then(|| shift.period(&request.range));
    let mut periods = Vec::new();
    for range in [Some(&request.range), previous.as_ref()].into_iter().flatten() {
        periods.push(points(request, metric, range, every).await?);
    }
    let buckets = every.map(|seconds| {
        // A flush window that overlaps the range may end after the range, which adds a bucket.
        let found = periods[CURRENT].iter().filter_map(|(point, _)| point.time);
        let starts = BTreeSet::from_iter(request.bucket_starts(seconds).into_iter().chain(found));
        Buckets::new(seconds, starts.into_iter().collect(), shift, previous.as_ref())
    });
    let column = |statistic: &Statistic| Column {
        is_total: metric.is_filled,
        adds_up: metric.kind != "gauge" && matches!(statistic, Statistic::Count | Statistic::Sum),
        ..Column::new(statistic.name(), "")
    };
    let link = |series: Option<&str>| in_explore(request, Table::Metrics, &metric.condition(series));
    let mut table = ChartTable {
        title: metric.title(),
        keys: vec!["series".to_owned()],
        columns: metric.statistics.iter().map(column).collect(),
        buckets,
        previous,
        lines: Vec::new(),
        link: link(None),
    };
    let is_truncated = periods.iter().any(|points| points.len() == ROWS_MAX);
    let mut ranks = HashMap::new();
    for (period, points) in periods.into_iter().enumerate() {
        for (Point { series, time, .. }, values) in points {
            let rank = *ranks.entry(series.clone()).or_insert(table.lines.len());
            if rank == table.lines.len() {
                table.lines.push(Line { group: vec![Some(series.clone())], label: series, ..Line::default() });
            }
            table.insert(rank, period, time, values);
        }
    }
    sort_by_size(&mut table.lines);
    for line in table.lines.iter_mut().take(SERIES_MAX) {
        line.links = vec![Some(link(Some(&line.label))); metric.statistics.len()];
    }
    Ok((table, is_truncated))
}

/// Reads the points of one period, each with the values of the statistics.
async fn points(
    request: &RequestContext,
    metric: &Metric,
    range: &Range,
    every: Option<i64>,
) -> Result<Vec<(Point, Vec<Option<f64>>)>, ViewError> {
    let rows = request.query_over(format!("{} limit {ROWS_MAX}", metric.sql(range, request.now, every)), range).await?;
    Ok(rows.parse::<Point>()?.into_iter().zip(rows.numbers(&metric.columns())).collect())
}

/// Sorts the lines by the sum of their current values, largest first, and then by label.
fn sort_by_size(lines: &mut Vec<Line>) {
    let size = |line: &Line| line.cells[CURRENT].values().flatten().flatten().filter(|it| it.is_finite()).sum::<f64>();
    let mut sized = Vec::from_iter(lines.drain(..).map(|line| (size(&line), line)));
    sized.sort_by(|(one, first), (two, second)| two.total_cmp(one).then_with(|| first.label.cmp(&second.label)));
    lines.extend(sized.into_iter().map(|(_, line)| line));
}

/// Renders a table with each series' value over the whole range, and the last, lowest and highest point.
fn ends(drawing: &Drawing<'_>, table: &ChartTable, buckets: &Buckets, whole: &ChartTable) -> Markup {
    let (chart, count, links) = drawing.plot(buckets, drawing.shown(), false);
    let numbers = |line: &Line, column: usize| {
        let course = table.course(line, CURRENT, column);
        let points = || course.iter().flatten().copied().filter(|value| value.is_finite());
        let of_range = whole.lines.iter().find(|other| other.label == line.label);
        let of_range = of_range.and_then(|line| whole.value(line, CURRENT, 0, column));
        [of_range, points().next_back(), points().reduce(f64::min), points().reduce(f64::max)]
    };
    let rows = drawing.pairs(drawing.shown()).into_iter().zip(chart.colours(count, &links));
    html! { div.scroll tabindex="0" role="group" aria-label="Series" { table.data.ends {
        thead { tr {
            th scope="col" { "series" }
            @for head in ["whole range", "last point", "lowest point", "highest point"] { th.n scope="col" { (head) } }
        } }
        tbody { @for ((line, column), colour) in rows { tr {
            th scope="row" class=(colour) { i.swatch {} (visible(&drawing.name(line, column))) }
            @for number in numbers(line, column) { td.n title=[number] { @match number {
                Some(number) => { (with_unit(number, &chart.unit)) }
                None => { span.null { "–" } }
            } } }
        } } }
    } } }
}
