//! Draws metrics of statsd or OTLP over time, with a table of each line's value over the whole range.
use crate::part::block;
use crate::part::chart::{Chart, Links, Series};
use crate::part::pivot::{Missing, POINTS_MAX, Pivot};
use crate::part::source::in_explore;
use crate::part::style::Style;
use crate::part::window::{overlapping, seconds_covered};
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use crate::text::{visible, visible_plain};
use maud::{Markup, html};
use metlog_model::table::Table;
use metlog_model::time::SECOND;
use metlog_reports::chart::{EVERY_MIN, Metric, ROWS_MAX, Statistic};
use metlog_reports::number::{length, span, with_unit};
use metlog_reports::range::Range;
use serde::Deserialize;
use std::collections::BTreeMap;

/// Buckets per chart.
const BUCKETS: i64 = 120;

/// What a row of [`Metric::page_sql`] has besides its values.
#[derive(Deserialize)]
struct Point {
    series: String,
    time: Option<i64>,
    window_seconds: Option<f64>,
}

/// The chosen length of a bucket, unless that makes too many.
pub(crate) fn bucket_seconds(range: &Range, chosen: Option<i64>) -> i64 {
    let chosen = chosen.filter(|every| (range.end - range.start) / SECOND / every <= POINTS_MAX as i64);
    chosen.unwrap_or_else(|| range.bucket_seconds(BUCKETS).max(EVERY_MIN))
}

pub(super) async fn draw(request: &RequestContext, metric: &Metric, style: &Style) -> Result<Markup, ViewError> {
    let every = bucket_seconds(&request.range, metric.every);
    let within = overlapping(&request.range, request.now);
    let sql = metric.page_sql(&within, Some((request.calendar(), every)));
    let whole_sql = metric.page_sql(&within, None);
    let (rows, whole, units) =
        futures::try_join!(request.query(&sql), request.query(&whole_sql), units(request, metric, &within))?;
    let (mut chart, links) = chart(request, metric, every, &rows)?;
    chart.unit = style.or_unit(if let [unit] = units.as_slice() { unit } else { "" }).unit;
    chart.caption = format!("{}, per {}", metric.title(), span(every as f64));
    let ends = ends(&chart, &links, &whole_range(request, metric, &whole)?);
    chart.series.iter_mut().for_each(|series| series.name = style.name(&series.name, |_| None));
    Ok(html! {
        @if units.len() > 1 { p.banner.warn {
            "These series have different units. Choose one with a filter such as " code { "tags.unit=s" } "."
        } }
        @if rows.len() == ROWS_MAX { (block::truncated(ROWS_MAX, None)) }
        (chart.show_marked(chart.series.len(), &links, None, &style.levels()))
        @if !rows.is_empty() {
            (block::incomplete(request, request.range.start, &chart.times, every))
            (ends)
            p.note {
                "In buckets of " (length(every)) "."
                @if metric.statistics.iter().any(|statistic| statistic.percent().is_some()) {
                    " Percentiles are estimates: accurate to 1 %, and those of a histogram only to its buckets."
                }
                @if metric.kind == "set" {
                    " A set counts distinct values within each flush interval, not across them."
                }
                @if metric.sums_gauges() { " A sum of gauges adds up the mean of each series." }
            }
        }
    })
}

/// The units of a chart's values, up to two.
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

fn chart(request: &RequestContext, metric: &Metric, every: i64, rows: &ResultSet) -> Result<(Chart, Links), ViewError> {
    let statistics = metric.statistics.as_slice();
    let values = metric.columns();
    let missing = if metric.is_filled { Missing::Zero } else { Missing::Gap };
    let pivot = Pivot {
        time: "time",
        name: Some("series"),
        values: values.iter().map(String::as_str).collect(),
        bucket_seconds: every,
        missing,
    };
    let mut chart = pivot.chart_for(rows, request)?;
    let calendar = request.calendar();
    let end_of = |start: i64| calendar.shifted(every, start, 1);
    // The first bucket may begin long before the range.
    let first = chart.times.first().copied().unwrap_or(request.range.start);
    chart.range = Some((request.range.start.min(first), request.range.end));
    let links = Links::by_name(&chart, every, |series| {
        in_explore(request, Table::Metrics, &metric.condition(series.map(|series| pivot.name_of(series))))
    });
    let window = |point: Point| Some(((point.series, point.time?), point.window_seconds?));
    let windows: BTreeMap<(String, i64), f64> = rows.parse::<Point>()?.into_iter().filter_map(window).collect();
    // The last bucket is still open, so its count is incomplete.
    let open = chart.times.partition_point(|at| end_of(*at) <= request.now);
    for series in &mut chart.series {
        let is_rate = match statistics {
            [one] => *one == Statistic::Rate,
            _ => series.name.ends_with(" rate"),
        };
        let is_count = is_rate || series.name.ends_with(" count") || matches!(statistics, [Statistic::Count]);
        for (at, value) in series.values.iter_mut().enumerate() {
            if is_count && at >= open {
                *value = None;
            } else if is_rate {
                let start = chart.times[at];
                let window = windows.get(&(pivot.name_of(&series.name).to_owned(), start)).copied().unwrap_or_default();
                *value = value.map(|count| count / seconds_covered(&request.range, start..end_of(start), window));
            }
        }
    }
    Ok((chart, links))
}

/// The value of each of the chart's series over the whole time range, by its name in the chart.
fn whole_range(
    request: &RequestContext,
    metric: &Metric,
    rows: &ResultSet,
) -> Result<BTreeMap<String, f64>, ViewError> {
    let statistics = &metric.statistics;
    let mut values = BTreeMap::new();
    for (point, numbers) in rows.parse::<Point>()?.into_iter().zip(rows.numbers(&metric.columns())) {
        let line = point.series;
        let seconds = seconds_covered(&request.range, i64::MIN..request.now, point.window_seconds.unwrap_or_default());
        for (statistic, value) in statistics.iter().zip(numbers) {
            let column = statistic.name();
            let Some(value) = value else { continue };
            let name = if statistics.len() == 1 { line.clone() } else { format!("{line} {column}") };
            values.insert(name, if *statistic == Statistic::Rate { value / seconds } else { value });
        }
    }
    Ok(values)
}

/// Each series' value over the whole range, and its last, lowest and highest point.
fn ends(chart: &Chart, links: &Links, whole: &BTreeMap<String, f64>) -> Markup {
    let numbers = |series: &Series| {
        let points = || series.values.iter().flatten().copied().filter(|value| value.is_finite());
        [whole.get(&series.name).copied(), points().next_back(), points().reduce(f64::min), points().reduce(f64::max)]
    };
    html! {
        div.scroll tabindex="0" role="region" aria-label="Series" {
            table.data.ends {
                thead { tr { th scope="col" { "series" } @for head in ["whole range", "last point", "lowest point", "highest point"] { th.n scope="col" { (head) } } } }
                tbody { @for (series, colour) in chart.series.iter().zip(chart.colours(chart.series.len(), links)) { tr {
                    th scope="row" class=(colour) { i.swatch {} (visible(&series.name)) }
                    @for number in numbers(series) { td.n title=[number] { @match number {
                        Some(number) => { (with_unit(number, &chart.unit)) }
                        None => { span.null { "–" } }
                    } } }
                } } }
            }
        }
    }
}
