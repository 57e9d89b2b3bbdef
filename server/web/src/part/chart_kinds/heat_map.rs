//! Draws a heat map: a column for each *bucket* of time, a row for each *bin* (a range of values, such as 20 to 30 ms),
//! and darker cells where more values fall.
//!
//! Where the bins come from depends on the data:
//!
//! - For a field of logs or spans, the histogram query chooses them.
//! - A Prometheus histogram (a *scraped* metric) has bins of its own.
//! - A timer metric is stored as *sketches*, which count its values in very narrow bins. This file merges those into
//!   bins with round bounds.
use super::histogram::{self, Bin};
use super::points::{self, Point, Survey};
use super::table::{result_of, times};
use crate::cell::time;
use crate::part::save::described;
use crate::part::style::{Style, promql_label};
use crate::part::{block, heat};
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use arrow::array::{ArrayRef, AsArray, Float64Array};
use maud::{Html, html};
use metlog_model::sent::sketch;
use metlog_reports::calendar::is_whole_days;
use metlog_reports::chart::{Description, Kind, LOGARITHMIC_STEPS};
use metlog_reports::number::{length, with_unit};
use metlog_reports::range::{Micros, Range};
use metlog_reports::unit::exactly;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most labels on the axis of numbers, and on the axis of time.
const LABELS_MAX: (usize, usize) = (6, 3);

/// Reads the cells, each a count for one bin in one bucket, and the unit of the bins' bounds.
async fn cells(request: &RequestContext, chart: &Description) -> Result<(Vec<Bin>, String), ViewError> {
    let Some(metric) = chart.metric() else {
        let unit = if let Kind::Histogram(histogram) = &chart.kind { &histogram.unit } else { "" };
        return Ok((histogram::read(request, chart).await?, unit.to_owned()));
    };
    let query = described::prepared(request, chart);
    let unit = Survey::read(request, chart).await?.unit(metric, &metric.names);
    let cells = match &chart.kind {
        Kind::Scraped(scraped) => {
            let every = chart.buckets(&request.range);
            of_cumulative(points::scraped(request, scraped, &request.range, every, &mut BTreeSet::new()).await?)
        }
        _ => of_sketches(&request.run(&query).await?)?,
    };
    Ok((cells, unit.ok_or_else(|| ViewError::new(points::MIXED_UNITS))?))
}

/// Converts the points of a Prometheus histogram into cells. Each point counts all values up to its label `le`, so a
/// bin's own count is the difference from the point with the next lower bound.
fn of_cumulative(points: Vec<Point>) -> Vec<Bin> {
    let read = |it: &Point| Some((it.time, promql_label(&it.series, "le")?.parse::<f64>().ok()?, it.values[0]?));
    let mut totals = Vec::from_iter(points.iter().filter_map(read));
    totals.sort_by(|one, two| one.0.cmp(&two.0).then(one.1.total_cmp(&two.1)));
    let bins = totals.iter().enumerate().map(|(at, &(time, bound, total))| {
        let lower = totals[..at].last().filter(|lower| lower.0 == time);
        let count = (total - lower.map_or(0.0, |lower| lower.2)).max(0.0);
        Bin { time, at_least: lower.map(|lower| lower.1), below: bound.is_finite().then_some(bound), count }
    });
    bins.collect()
}

/// Returns the bounds of all bins of a logarithmic scale.
fn logarithmic_bounds() -> Vec<f64> {
    let round = |power: i32| LOGARITHMIC_STEPS.map(|step| (step * 10_f64.powi(power + 9)).round() / 1e9);
    Vec::from_iter((-6..15).flat_map(round))
}

/// Counts the values in each bucket's sketch, on a logarithmic scale.
fn of_sketches(rows: &ResultSet) -> Result<Vec<Bin>, ViewError> {
    let bounds = logarithmic_bounds();
    let sketches = rows.batches.iter().filter_map(|it| it.column_by_name("sketch")?.as_binary_opt::<i32>()).flatten();
    let mut counts: BTreeMap<(Option<Micros>, usize), f64> = BTreeMap::new();
    let mut read = sketch::Bins::default();
    for (Point { time, .. }, bytes) in rows.parse()?.into_iter().zip(sketches) {
        let Some(bytes) = bytes else { continue };
        read.read(bytes).ok_or_else(|| ViewError::new("A timer's sketch cannot be read."))?;
        for (value, count) in &read.bins {
            // A sketch's values are up to 1 % off, so 20 may come back as 19.9 and fall below the bound 20. Raise each
            // value to the greatest number that it can stand for, so that round numbers land in the right bin.
            *counts.entry((time, bounds.partition_point(|bound| *bound <= 1.0102 * value))).or_default() += count;
        }
    }
    // Bin 0 holds the zeros. Its upper bound is raised to where the lowest other bin in use begins.
    let first = counts.keys().map(|(_, bin)| *bin).filter(|bin| *bin > 0).min().unwrap_or(1);
    let bin = |((time, bin), count): ((_, usize), _)| Bin {
        time,
        at_least: bounds[..bin].last().copied(),
        below: bounds.get(bin.max(first - 1)).copied(),
        count,
    };
    Ok(counts.into_iter().map(bin).collect())
}

/// Returns the cells that are not empty, for a download.
pub(super) async fn rows(request: &RequestContext, chart: &Description) -> Result<ResultSet, ViewError> {
    let (mut cells, _) = cells(request, chart).await?;
    cells.retain(|cell| cell.count > 0.0);
    let column = |name: &str, read: fn(&Bin) -> Option<f64>| {
        (name.to_owned(), Arc::new(Float64Array::from_iter(cells.iter().map(read))) as ArrayRef)
    };
    let time = ("time".to_owned(), times(cells.iter().map(|cell| cell.time)));
    let bounds = [column("at_least", |it| it.at_least), column("below", |it| it.below)];
    result_of([time].into_iter().chain(bounds).chain([column("count", |it| Some(it.count))]).collect())
}

pub(super) async fn draw(request: &RequestContext, chart: &Description, style: &Style) -> Result<Html, ViewError> {
    let (cells, unit) = cells(request, chart).await?;
    let most = cells.iter().map(|cell| cell.count).fold(0.0, f64::max);
    let Some(seconds) = chart.buckets(&request.range).filter(|_| most > 0.0) else {
        return Ok(histogram::empty(request, chart).await);
    };
    let unit = style.or_unit(&unit).unit;
    let of_events = if let Kind::Histogram(histogram) = &chart.kind { Some(histogram) } else { None };
    let lower = |bin: &Bin| bin.at_least.unwrap_or(f64::MIN);
    // The rows of the map are the distinct bins, in ascending order and without gaps.
    let mut bins = cells.clone();
    bins.sort_by(|one, two| lower(one).total_cmp(&lower(two)));
    bins.dedup_by_key(|bin| bin.at_least);
    let is_logarithmic = matches!(chart.kind, Kind::Metric(_)) || of_events.is_some_and(|it| it.is_logarithmic());
    let bins = histogram::filled(bins, &if is_logarithmic { logarithmic_bounds() } else { Vec::new() });
    // `grid` maps the start of each bucket to its count in each bin.
    let empty = vec![0.0; bins.len()];
    let mut grid = BTreeMap::from_iter(request.bucket_starts(seconds).into_iter().map(|start| (start, empty.clone())));
    for (start, cell) in cells.iter().filter_map(|cell| Some((cell.time?, cell))) {
        grid.entry(start).or_insert_with(|| empty.clone())[bins.partition_point(|bin| lower(bin) < lower(cell))] +=
            cell.count;
    }
    let calendar = request.calendar();
    let link = |start: Micros, bin: &Bin| {
        let range =
            Range::from_instants(start.max(request.range.start), calendar.end(seconds, start).min(request.range.end));
        bin.link(&RequestContext { range, ..request.clone() }, of_events?)
    };
    let names = Vec::from_iter(bins.iter().map(|bin| bin.bounds(&unit)));
    let x = |column: usize| format!("{:.3}%", 100.0 * column as f64 / grid.len() as f64);
    let y = |rows: usize| format!("{:.3}%", 100.0 * rows as f64 / bins.len() as f64);
    // Which characters of a time such as `2026-01-02 03:04:05` the axis shows: those that tell its labels apart.
    let label = match seconds {
        _ if is_whole_days(seconds) => 0..10,
        ..60 => 11..19,
        60..900 => 11..16,
        _ => 5..16,
    };
    let busy = grid.iter().rev().filter(|(_, counts)| **counts != empty);
    let table = Vec::from_iter(busy.map(|(start, counts)| (time(*start), counts.iter().copied().map(Some).collect())));
    Ok(html! { div.grouped {
        figure.heat-map {
            figcaption.note {
                "The fullest cell counts " (with_unit(most, "")) " in " (length(seconds)) "."
                @if let Some(top) = bins.last().filter(|bin| bin.below.is_none()) {
                    " The top row is " (top.bounds(&unit)) "."
                }
            }
            // Keyboards and screen readers skip the drawing, since the data table below has the same numbers.
            svg aria-hidden="true" {
                @for (column, (start, counts)) in grid.iter().enumerate() {
                    @let when = calendar.readable(*start);
                    @for (row, count) in counts.iter().enumerate().filter(|(_, count)| **count > 0.0) {
                        @let shade = format!("{:.2}", 0.1 + 0.9 * (count / most).sqrt());
                        a href=[link(*start, &bins[row])] tabindex="-1" {
                            rect x=(x(column)) y=(y(bins.len() - 1 - row)) width=(x(1)) height=(y(1)) fill-opacity=(shade) {
                                title { (when) ", " (names[row]) ": " (with_unit(*count, "")) }
                            }
                        }
                    }
                    @if column % grid.len().div_ceil(LABELS_MAX.1) == 0 {
                        text x=(x(column)) y="100%" dy="16" { (when.get(label.clone()).unwrap_or(&when)) }
                    }
                }
                @for (row, bin) in bins.iter().enumerate().step_by(bins.len().div_ceil(LABELS_MAX.0)) {
                    @if let Some(bound) = bin.at_least {
                        text x="-6" y=(y(bins.len() - row)) dy="4" text-anchor="end" { (exactly(bound, &unit)) }
                    }
                }
            }
            div.below { details.numbers { summary { "Data table" } (heat::heat(&chart.title(), &names, &table)) } }
        }
        (block::footnotes(html! { @match &chart.kind {
            Kind::Histogram(histogram) => (histogram::notes(request, histogram).await?),
            Kind::Scraped(_) => p.note { "As in Prometheus, a number that equals a bound is in the row below." },
            _ => p.note { "A timer's numbers are accurate to 2 %, and those of a histogram only to its buckets." },
        } }))
    } })
}
