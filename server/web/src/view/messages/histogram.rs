//! The chart of message counts over time, by type or by severity. Dragging across the chart selects a time range.
use super::counts::Counts;
use crate::part::block;
use crate::part::chart::{Links, Series, Shape};
use crate::part::colour::severity_label;
use crate::part::pivot::{Missing, Pivot};
use crate::part::search::Search;
use crate::partial::SharedQuery;
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use crate::view::page::Page;
use maud::{Html, html};
use metlog_read::filter::Operator;
use metlog_reports::number::counted;
use std::sync::Arc;

const BUCKETS: i64 = 90;
/// The number of series that keep their names when the rest are merged into one. A single further series is not merged.
const SERIES_MAX: usize = 7;

/// Adds the chart's card, and returns its query, which also counts the values for the sidebar.
pub(super) fn part(page: &mut Page, request: &RequestContext, search: &Search) -> SharedQuery<Arc<Counts>> {
    let by = if request.get("by") == Some("type") { "type" } else { "severity" };
    let choice = html! {
        span.switch { @for other in ["severity", "type"] {
            a href=(request.here_with(&[("by", other)])) aria-current=[(other == by).then_some("true")] { "by " (other) }
        } }
    };
    let counts = SharedQuery::new({
        let request = request.clone();
        let search = search.clone();
        async move { Counts::read(&request, &search, by, request.range.bucket_seconds(BUCKETS)).await.map(Arc::new) }
    });
    page.card("Over time", choice, {
        let request = request.clone();
        let search = search.clone();
        let counts = counts.clone();
        async move {
            let counts = counts.get().await?;
            over_time(&request, &search, by, &counts.rows, counts.total)
        }
    });
    counts
}

/// Renders the chart of all messages by severity, for the overview.
pub(in crate::view) async fn by_severity(request: RequestContext) -> Result<Html, ViewError> {
    let search = Search::new(&request, super::PATH);
    let (rows, total) =
        super::counts::over_time(&request, &search, "severity", request.range.bucket_seconds(BUCKETS)).await?;
    over_time(&request, &search, "severity", &rows, total)
}

/// Renders the counts `n` of each bucket `at` and `value` of the column `by`.
fn over_time(
    request: &RequestContext,
    search: &Search,
    by: &str,
    rows: &ResultSet,
    total: u64,
) -> Result<Html, ViewError> {
    let bucket = request.range.bucket_seconds(BUCKETS);
    let pivot =
        Pivot { time: "at", name: Some("value"), values: vec!["n"], bucket_seconds: bucket, missing: Missing::Zero };
    let mut chart = pivot.chart_for(rows, request)?;
    if by == "severity" {
        // Sort by severity number, which puts the most severe first.
        chart.series.sort_by(|one, two| one.name.cmp(&two.name));
    }
    let mut links = Links::by_name(&chart, bucket, |name| match name {
        Some(name) => search.with(request, by, Operator::Equal, name),
        None => format!("{}#rows", search.link(request, super::PATH, &[])),
    });
    if by == "severity" {
        chart.series.iter_mut().for_each(|series| series.name = severity_label(&series.name));
    } else if chart.series.len() > SERIES_MAX + 1 {
        // The merged series gets no link of its own, so a click there opens all rows.
        links.series.truncate(SERIES_MAX);
    }
    chart.series = summed_up(std::mem::take(&mut chart.series));
    chart.caption = format!("Logs by {by} per {}", metlog_reports::number::span(bucket as f64));
    chart.shape = Shape::Stack;
    Ok(html! {
        @if total > 0 {
            p.note { strong { (counted(total, "message")) } ", in buckets of " (metlog_reports::number::span(bucket as f64)) ". Click a bar, or drag to zoom." }
        }
        @let cut = block::cut_ends(request, request.range.start, &chart.times, bucket);
        (chart.show_buckets(chart.series.len(), &links, &[], cut))
        (block::incomplete(request, request.range.start, &chart.times, bucket))
    })
}

/// Keeps the first [`SERIES_MAX`] series, which are the largest, and merges the rest into one if there are several.
fn summed_up(mut series: Vec<Series>) -> Vec<Series> {
    if series.len() <= SERIES_MAX + 1 {
        return series;
    }
    let others = series.split_off(SERIES_MAX);
    let times = others.first().map_or(0, |series| series.values.len());
    let sum = |at: usize| others.iter().filter_map(|series| series.values.get(at).copied().flatten()).sum();
    series.push(Series {
        name: format!("{} others", others.len()),
        values: (0..times).map(|at| Some(sum(at))).collect(),
    });
    series
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_rare_is_one_series() {
        let series = (0..20).map(|n| Series { name: n.to_string(), values: vec![Some(1.0), Some(f64::from(n))] });
        let shown = summed_up(series.collect());
        assert_eq!((shown.len(), shown[7].name.as_str()), (8, "13 others"));
        assert_eq!(shown[7].values, [Some(13.0), Some((7..20).map(f64::from).sum())]);
    }
}
