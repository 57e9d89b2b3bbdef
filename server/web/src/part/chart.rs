//! A time series chart. The server renders a static SVG with a data table below. A script replaces the SVG with an
//! interactive chart, which shows values, selects a time range on a drag, and opens the rows behind a point on a click.
//!
//! Values are usually aggregated in *buckets*, consecutive intervals of time that each give one point.
use crate::cell::{or_dash, time};
use crate::part::colour;
use crate::part::marks::Marks;
use crate::part::scroll::ScrollTable;
use crate::part::style::Level;
use crate::text::{visible, visible_plain};
use maud::{Html, html};
use metlog_reports::number::with_unit;
use serde_json::json;

/// The most series that a chart draws. The rest are omitted, with a notice.
pub(crate) const SERIES_MAX: usize = 20;

/// The most rows in a chart's data table, which keeps the latest points.
const TABLE_ROWS_MAX: usize = 200;

/// A series is sparse if more than 1/`SPARSE_GAP_EVERY` of its values are followed by a gap.
const SPARSE_GAP_EVERY: usize = 6;
/// Even a sparse line breaks at a gap of more than this many times the usual distance between points.
const USUAL_DISTANCES_MAX: i64 = 4;

/// The width and height of the static SVG, in `viewBox` units.
const SIZE: (f64, f64) = (800.0, 200.0);

/// Returns true if a bucket that starts at this time may be drawn.
pub(crate) fn has_begun(start: i64) -> bool {
    start <= chrono::Utc::now().timestamp_micros()
}

/// How values are drawn.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Shape {
    /// A line, which breaks at missing values unless gaps are usual in the series.
    #[default]
    Line,
    /// Bars that are stacked on each other, for series that add up.
    Stack,
}

/// One line or one layer of bars in a chart.
#[derive(Debug, Clone, Default)]
pub struct Series {
    /// The name in the legend.
    pub name: String,
    /// One value for each of the chart's times, or `None` for a gap.
    pub values: Vec<Option<f64>>,
}

impl Series {
    /// Returns the points that have a finite value.
    fn points(&self, times: &[i64]) -> Vec<Point> {
        let all = times.iter().zip(&self.values).enumerate();
        all.filter_map(|(index, (&at, value))| Some(Point { index, at, value: value.filter(|it| it.is_finite())? }))
            .collect()
    }
}

struct Point {
    /// The index into the chart's times.
    index: usize,
    at: i64,
    value: f64,
}

/// Returns the longest gap, in µs, that a line is drawn across. In a series with a value in most buckets, every gap is
/// meaningful, so the result is 0. In a sparse series, only a gap of several times the usual distance is meaningful.
fn reach(points: &[Point]) -> i64 {
    let mut distances = Vec::from_iter(points.windows(2).map(|pair| pair[1].at.saturating_sub(pair[0].at)));
    let gaps = points.windows(2).filter(|pair| pair[1].index > pair[0].index + 1).count();
    if gaps * SPARSE_GAP_EVERY <= distances.len() {
        return 0;
    }
    distances.sort_unstable();
    let upper_quartile = distances[(distances.len() - 1) * 3 / 4];
    upper_quartile.saturating_mul(USUAL_DISTANCES_MAX)
}

/// The data and appearance of a time series chart.
#[derive(Debug, Clone, Default)]
pub struct Chart {
    /// A description of the chart for screen readers.
    pub caption: String,
    /// The unit, such as `ms`. May be empty.
    pub unit: String,
    /// Whether the series are drawn as lines or as stacked bars.
    pub shape: Shape,
    /// The times of the points in ascending order, in µs since 1970 UTC.
    pub times: Vec<i64>,
    /// The series, in the order of the legend.
    pub series: Vec<Series>,
    /// The start and end of the time axis in µs. Defaults to the first and last of `times`.
    pub range: Option<(i64, i64)>,
}

/// The URLs of the pages that list the rows behind a chart. A click replaces `from` and `to` in a URL with the ends of
/// the clicked bucket.
#[derive(Debug, Clone, Default)]
pub(crate) struct Links {
    /// The length of a bucket in µs, which is also the width of a bar.
    pub(crate) bucket: i64,
    /// The URL of the rows of all series, or empty if unknown.
    pub(crate) all: String,
    /// A URL for each series. Empty if all series are computed from the same rows.
    pub(crate) series: Vec<String>,
}

impl Links {
    /// Builds the links of a chart whose series are groups. `link` returns the URL for a series name, or for all series
    /// if given `None`.
    pub(crate) fn by_name(chart: &Chart, bucket_seconds: i64, link: impl Fn(Option<&str>) -> String) -> Links {
        let series = chart.series.iter().take(SERIES_MAX).map(|series| link(Some(&series.name))).collect();
        Links { bucket: bucket_seconds * 1_000_000, all: link(None), series }
    }
}

impl Chart {
    /// Renders the chart with a legend and a data table.
    pub fn show(&self) -> Html {
        self.show_linked(&Links::default())
    }

    /// Renders the chart so that a click on a point opens the point's rows.
    pub(crate) fn show_linked(&self, links: &Links) -> Html {
        self.show_buckets(self.series.len(), links, &[], [false; 2])
    }

    /// Returns the CSS colour class of each series. The first `current` series belong to the chart's time range. Any
    /// further ones are the same series in an earlier period, and get the same colours.
    pub(crate) fn colours(&self, current: usize, links: &Links) -> Vec<&'static str> {
        let names: Vec<&str> = self.series.iter().take(current.min(SERIES_MAX)).map(|series| &*series.name).collect();
        let colours = colour::of_chart(&self.caption, &names, links.series.is_empty());
        colours.into_iter().cycle().take(self.series.len().min(SERIES_MAX)).collect()
    }

    /// Like [`Chart::show_linked`], with threshold lines. The series after the first `current` belong to an earlier
    /// period, and are drawn dashed. `cut` says whether the first and the last bucket are incomplete.
    pub(crate) fn show_buckets(&self, current: usize, links: &Links, levels: &[Level], cut: [bool; 2]) -> Html {
        self.figure(current, links, None, levels, cut)
    }

    /// Like [`Chart::show_buckets`], with an alert's `marks`: a line at its threshold, and shading where it would have
    /// fired.
    pub(crate) fn figure(
        &self,
        current: usize,
        links: &Links,
        marks: Option<&Marks>,
        levels: &[Level],
        cut: [bool; 2],
    ) -> Html {
        let shown = &self.series[..self.series.len().min(SERIES_MAX)];
        if self.times.is_empty() || shown.is_empty() {
            return crate::part::block::empty("No data in this time range.", "");
        }
        // The future has no zeros, and no line. Rows that are dated ahead keep their bars, and their place in the table.
        let begun = self.times.partition_point(|at| has_begun(*at));
        let mut listed = shown.to_vec();
        for value in listed.iter_mut().take(current).flat_map(|series| series.values.iter_mut().skip(begun)) {
            value.take_if(|value| *value == 0.0);
        }
        let mut shown = listed.clone();
        for series in shown.iter_mut().take(current).filter(|_| self.shape == Shape::Line) {
            series.values.iter_mut().skip(begun).for_each(|value| *value = None);
        }
        let names: Vec<_> = shown.iter().map(|series| visible_plain(&series.name)).collect();
        let values: Vec<&[Option<f64>]> = shown.iter().map(|series| series.values.as_slice()).collect();
        let has_more = listed
            .iter()
            .zip(&shown)
            .any(|(all, drawn)| all.values.iter().flatten().count() > drawn.values.iter().flatten().count());
        let seconds = |micros: i64| micros as f64 / 1e6;
        let colours = self.colours(current, links);
        let style = |(at, colour): (usize, &&str)| format!("{colour}{}", if at < current { "" } else { " earlier" });
        let styles: Vec<String> = colours.iter().enumerate().map(style).collect();
        let bucket = if links.bucket > 0 { links.bucket } else { metlog_reports::bucket::length("", &self.times) };
        // `chart.js` builds the interactive chart from this data, in which all times are in seconds.
        let data = json!({
            "times": self.times.iter().map(|at| seconds(*at)).collect::<Vec<_>>(),
            "names": names,
            "values": values,
            "reach": shown.iter().map(|series| seconds(reach(&series.points(&self.times)))).collect::<Vec<_>>(),
            "current": current,
            "colours": colours,
            "bucket": seconds(bucket),
            "cut": cut,
            "begun": begun,
            "links": links.series,
            "unit": self.unit,
            "stack": self.shape == Shape::Stack,
            "range": self.range.map(|(start, end)| [seconds(start), seconds(end)]),
            "threshold": marks.and_then(|marks| marks.threshold),
            "levels": levels,
            "firing": marks.iter().flat_map(|marks| &marks.firing).map(|it| it.map(seconds)).collect::<Vec<_>>(),
        });
        html! {
            figure.chart data-chart=(data.to_string()) {
                figcaption.sr { (visible(&self.caption)) }
                div.plot { (self.drawn(&shown, &styles, marks, levels)) }
                ul.legend { @for (series, style) in shown.iter().zip(&styles) {
                    li class=(style) { @if series.name.is_empty() { "(empty)" } @else { (visible(&series.name)) } }
                } }
                @if self.series.len() > SERIES_MAX {
                    p.banner.warn { "Showing " (SERIES_MAX) " of " (self.series.len()) " series." }
                }
                @if has_more { p.note { "Values after the present are only in the data table." } }
                @if let Some(marks) = marks { (marks.note(&self.unit)) }
                @if !levels.is_empty() { p.note.levels { @for (value, class, name) in levels.iter().rev() {
                    span class={ "threshold " (class) } { (name) " at " (with_unit(*value, &self.unit)) } " "
                } } }
                div.below {
                    (self.table(&listed))
                    @if !links.all.is_empty() { a.behind href=(links.all) { "Show rows" span.sr { ": " (visible(&self.caption)) } } }
                }
            }
        }
    }

    fn table(&self, shown: &[Series]) -> Html {
        let first = self.times.len().saturating_sub(TABLE_ROWS_MAX);
        let names = shown.iter().map(|series| visible(&series.name));
        html! {
            details.numbers {
                summary { "Data table" }
                @let table = ScrollTable::new(&self.caption, "data").caption(visible(&self.caption)).texts(["time"])
                    .numbers(names);
                (table.show(html! { @for (at, micros) in self.times.iter().enumerate().skip(first).rev() { tr {
                    th.t scope="row" { (time(*micros)) }
                    @for series in shown { td.n {
                        @let value = series.values.get(at).copied().flatten();
                        (or_dash(value.map(|value| html! { span title=(value) { (with_unit(value, &self.unit)) } })))
                    } }
                } } }))
                @if first > 0 { p.note { "The last " (TABLE_ROWS_MAX) " points." } }
            }
        }
    }

    /// Draws the static SVG for browsers without scripts, in the same place and size as the interactive chart.
    fn drawn(&self, shown: &[Series], styles: &[String], marks: Option<&Marks>, levels: &[Level]) -> Html {
        let first = self.times.first().copied().unwrap_or(0);
        let last = self.times.last().copied().unwrap_or(0);
        let (start, end) = self.range.unwrap_or((first, last));
        let width = (end - start).max(1) as f64;
        let all = shown.iter().flat_map(|series| series.values.iter().flatten().copied());
        let most = all.filter(|value| value.is_finite()).fold(0.0, f64::max);
        let threshold = marks.and_then(|marks| marks.threshold);
        let top = levels.iter().map(|(value, ..)| *value).chain(threshold).fold(most, f64::max);
        let x = |at: i64| (at - start) as f64 / width * SIZE.0;
        let y = |value: f64| if top > 0.0 { SIZE.1 - value / top * (SIZE.1 - 8.0) } else { SIZE.1 };
        let path = |series: &Series| {
            let points = series.points(&self.times);
            let reach = reach(&points);
            let is_joined = |one: &Point, next: &Point| next.index == one.index + 1 || next.at - one.at <= reach;
            let runs = points.chunk_by(is_joined).map(|run| {
                let points = run.iter().map(|point| format!("{:.1},{:.1}", x(point.at), y(point.value)));
                // The final `h1` draws a short dash, so that a single point is visible.
                format!("M{}h1", points.collect::<Vec<_>>().join(" "))
            });
            runs.collect::<String>()
        };
        html! {
            svg.drawn viewBox=(format!("0 0 {} {}", SIZE.0, SIZE.1)) preserveAspectRatio="none" role="img" aria-label=(format!("{}, peak {}", self.caption, with_unit(most, &self.unit))) {
                @for [from, to] in marks.iter().flat_map(|marks| &marks.firing) {
                    rect.fired x=(x(*from)) width=(x(*to) - x(*from)) height=(SIZE.1) {}
                }
                @if let Some(value) = threshold { path.limit d=(format!("M0,{:.1}H{}", y(value), SIZE.0)) {} }
                @for (value, class, _) in levels { path class={ "limit " (class) } d=(format!("M0,{:.1}H{}", y(*value), SIZE.0)) {} }
                @for (series, style) in shown.iter().zip(styles) {
                    path class=(format!("line {style}")) d=(path(series)) {}
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_breaks_only_at_unusual_gaps() {
        for (buckets, lines) in
            [("x..x..x..x", 1), ("xx.x...x.xx..x", 1), ("xxxxx.xxxxx", 2), ("x.x.x.x...........x.x", 2), ("..x", 1)]
        {
            let values = buckets.chars().map(|bucket| (bucket == 'x').then_some(1.0)).collect();
            let chart = Chart { times: (0..buckets.len() as i64).collect(), ..Chart::default() };
            let drawn = chart.drawn(&[Series { name: String::new(), values }], &[String::new()], None, &[]);
            assert_eq!(drawn.into_string().matches('M').count(), lines, "{buckets}");
        }
    }
}
