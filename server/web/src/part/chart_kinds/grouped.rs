//! Draws a measure or a ratio: over time, as a top list, or as numbers.
use super::ONLY_STORED;
use super::groups::{Leading, Values};
use crate::cell::time;
use crate::part::bars::{link_to, track};
use crate::part::block;
use crate::part::chart::{Chart, Links, SERIES_MAX, Series, Shape};
use crate::part::colour::{self, severity_label};
use crate::part::measure::{change, periods, pinned};
use crate::part::pivot::POINTS_MAX;
use crate::part::save::described;
use crate::part::style::Style;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Markup, html};
use metlog_model::time::SECOND;
use metlog_reports::chart::{EVERY_MIN, Grouped, Measure, Show, Source, all_of};
use metlog_reports::number::length;
use metlog_reports::parameter::bucket_seconds;
use metlog_reports::range::Micros;

/// In brackets, since a field may well have the value `other`.
const OTHER: &str = "(other)";

/// `period` is the length of the chosen time range, and so how much earlier the previous one is.
pub(super) async fn draw(
    request: &RequestContext,
    chart: &Grouped,
    style: &Style,
    period: Micros,
) -> Result<Markup, ViewError> {
    let lines_per_group = chart.names().len() * (1 + usize::from(chart.has_previous));
    let top = if chart.show == Show::Time { chart.top.min(SERIES_MAX / lines_per_group - 1) } else { chart.top };
    let bucket = (chart.show == Show::Time).then(|| bucket_length(request, chart));
    let leading = Leading::read(request, chart, top, bucket).await?;
    let drawing = Drawing { request, chart, style: style.or_unit(&chart.unit), leading };
    let drawn = match bucket {
        Some(seconds) => drawing.over_time(seconds, period).await?,
        None => drawing.whole_range().await?,
    };
    Ok(match drawn {
        Some(drawn) => html! { div.grouped { (drawing.missing_fields()) (drawn) (drawing.notes()) } },
        None => {
            block::empty("No data in this time range.", "Check the filter and the field, or choose a longer range.")
        }
    })
}

/// The chosen seconds of a bucket, unless those make too many.
fn bucket_length(request: &RequestContext, chart: &Grouped) -> i64 {
    let range = &request.range;
    let least = if chart.events.source == Source::Counters { EVERY_MIN } else { 1 };
    let chosen = chart.every.filter(|every| (range.end - range.start) / SECOND / every <= POINTS_MAX as i64);
    chosen.unwrap_or_else(|| bucket_seconds(range).max(least))
}

struct Drawing<'d> {
    request: &'d RequestContext,
    chart: &'d Grouped,
    style: Style,
    leading: Leading,
}

impl Drawing<'_> {
    /// The ranks of the groups to show. The previous period may have groups that the time range lacks.
    fn ranks(&self, previous: Option<&Values>) -> Vec<usize> {
        let named = self.leading.groups.len();
        let has_others = self.leading.has_others || previous.is_some_and(|values| values.has(named));
        (0..named + usize::from(has_others)).collect()
    }

    fn label(&self, rank: usize) -> String {
        let Some(group) = self.leading.groups.get(rank) else {
            return if self.chart.by.is_empty() { "all" } else { OTHER }.to_owned();
        };
        let words = self.chart.by.iter().zip(group).map(|(field, value)| match value.as_deref() {
            None => "(none)".to_owned(),
            Some("") => "(empty)".to_owned(),
            Some(number) if field.name == "severity" => severity_label(number),
            Some(text) => text.to_owned(),
        });
        Vec::from_iter(words).join(" · ")
    }

    /// The name of a line or a number.
    fn name(&self, rank: usize, column: usize) -> String {
        let names = self.chart.names();
        let own = match names.len() {
            _ if self.chart.by.is_empty() => names[column].clone(),
            1 => self.label(rank),
            _ => format!("{} {}", self.label(rank), names[column]),
        };
        let Some(group) = self.leading.groups.get(rank) else { return own };
        self.style.name(&own, |wanted| group[self.chart.by.iter().position(|field| field.name == wanted)?].clone())
    }

    fn is_by_list(&self) -> bool {
        self.chart.by.iter().any(|field| field.is_list())
    }

    /// The URL of a group's rows, if a search can tell them.
    fn link(&self, rank: usize) -> Option<String> {
        let Drawing { request, chart, leading, .. } = self;
        let group = match leading.groups.get(rank) {
            Some(group) => chart.group_search(group),
            // A row with another token may have a leading one too.
            None if self.is_by_list() => return None,
            None => all_of(leading.groups.iter().map(|group| format!("not ({})", chart.group_search(group)))),
        };
        described::rows(request, chart.events.source, &all_of([chart.search(), group]))
    }

    /// A warning for each field that divides the rows into no groups, because none has it.
    fn missing_fields(&self) -> Markup {
        let Leading { groups, has_others, .. } = &self.leading;
        let is_missing = |at: usize| !has_others && !groups.is_empty() && groups.iter().all(|it| it[at].is_none());
        html! { @for (at, field) in self.chart.by.iter().enumerate() { @if is_missing(at) { p.banner.warn {
            "None of these rows has the field " code { (visible(&field.name)) } "."
            @if let Some(column) = field.similar_column(self.chart.events.source.table()) {
                " Did you mean " code { (column) } "?"
            }
        } } } }
    }

    fn notes(&self) -> Markup {
        let chart = self.chart;
        html! { p.note {
            @if self.leading.has_others && !chart.by.is_empty() && chart.show == Show::Time {
                "The " (self.leading.groups.len()) @if chart.ranks_by_rows() { " most frequent" } @else { " largest" }
                " groups are shown by name. "
            }
            @if self.is_by_list() && chart.events.source == Source::Logs {
                "A message counts once for each of its tokens, and not at all without one. "
            }
            @if let Some(field) = chart.measure.field() {
                "Rows without " @if !matches!(chart.measure, Measure::Distinct(_)) { "a number in " }
                code { (visible(&field.name)) } " are left out. "
            }
            @if matches!(chart.measure, Measure::Percentiles(..)) { "Percentiles are estimates, within 0.4 %. " }
            @if chart.events.source == Source::Spans { @match chart.measure {
                Measure::Mean(_) | Measure::Percentiles(..) => "Spans are weighted by sampling probability.",
                Measure::Count | Measure::Rate | Measure::Sum(_) if chart.is_scaled => {
                    "These are estimates, scaled by sampling probability."
                }
                _ => (ONLY_STORED),
            } }
        } }
    }

    async fn over_time(&self, seconds: i64, period: Micros) -> Result<Option<Markup>, ViewError> {
        let Drawing { request, chart, leading, style } = self;
        let range = &request.range;
        let bucket = seconds * SECOND;
        let calendar = request.calendar();
        // By whole buckets, so that both periods cut theirs alike. A day of 25 hours is still one.
        let shift = ((period + bucket - bucket / 20) / bucket).max(1);
        let earlier = |at: i64| {
            let start = calendar.start(seconds, at);
            calendar.shifted(seconds, start, -shift) + (at - start)
        };
        let before = pinned(earlier(range.start), earlier(range.end));
        let previous = if chart.has_previous {
            Some(leading.measure(request, chart, &before, Some(seconds)).await?)
        } else {
            None
        };
        let periods: Vec<&Values> = std::iter::once(&leading.values).chain(previous.as_ref()).collect();
        let mut ranks = self.ranks(previous.as_ref());
        ranks.retain(|rank| chart.is_total() || periods.iter().any(|values| values.has(*rank)));
        if ranks.is_empty() {
            return Ok(None);
        }
        let columns = 0..chart.names().len();
        let lines = Vec::from_iter(ranks.iter().flat_map(|&rank| columns.clone().map(move |column| (rank, column))));
        let times = request.bucket_starts(seconds);
        let mut series = Vec::new();
        for (values, suffix) in periods.iter().zip(["", ", previous period"]) {
            for &(rank, column) in &lines {
                let starts = times.iter().map(|&at| if suffix.is_empty() { at } else { earlier(at) });
                let values = starts.map(|at| values.get(rank, Some(at), column)).collect();
                series.push(Series { name: self.name(rank, column) + suffix, values });
            }
        }
        let all = described::rows(request, chart.events.source, &chart.search()).unwrap_or_default();
        let links = lines.iter().map(|(rank, _)| self.link(*rank).unwrap_or_else(|| all.clone()));
        let links = Links { bucket, series: if chart.by.is_empty() { Vec::new() } else { links.collect() }, all };
        let shape = self.shape(&series);
        let unit = style.unit.clone();
        let drawn = Chart { caption: chart.title(), unit, shape, times, series, range: Some((range.start, range.end)) };
        Ok(Some(html! {
            (drawn.show_marked(lines.len(), &links, None, &style.levels()))
            p.note {
                "In buckets of " (length(seconds))
                @if chart.every.is_some_and(|every| every != seconds) { ", since the chosen ones would be too many" }
                "."
            }
            (block::incomplete(request, range.start, &drawn.times, seconds))
        }))
    }

    /// Bars are stacked only if their sum means something: one user can be in several groups.
    fn shape(&self, series: &[Series]) -> Shape {
        let adds_up = match self.chart.measure {
            Measure::Count => true,
            Measure::Sum(_) => series.iter().flat_map(|it| it.values.iter().flatten()).all(|value| *value >= 0.0),
            Measure::Distinct(_) => self.chart.by.is_empty(),
            _ => false,
        };
        if adds_up && self.chart.is_total() && !self.chart.has_previous { Shape::Stack } else { Shape::Line }
    }

    async fn whole_range(&self) -> Result<Option<Markup>, ViewError> {
        let Drawing { request, chart, leading, .. } = self;
        let [_, before] = periods(&request.range);
        let previous =
            if chart.has_previous { Some(leading.measure(request, chart, &before, None).await?) } else { None };
        let mut entries = Vec::new();
        for rank in self.ranks(previous.as_ref()) {
            for column in 0..chart.names().len() {
                entries.push(Entry {
                    name: self.name(rank, column),
                    link: self.link(rank),
                    is_other: rank > 0 && rank == leading.groups.len(),
                    value: leading.values.get(rank, None, column).or(chart.is_total().then_some(0.0)),
                    previous: previous.as_ref().and_then(|values| values.get(rank, None, column)),
                });
            }
        }
        entries.retain(|entry| entry.value.or(entry.previous).is_some());
        let is_list = chart.show == Show::Top && !chart.by.is_empty();
        Ok((!entries.is_empty()).then(|| if is_list { self.top_list(&entries) } else { self.numbers(&entries) }))
    }

    fn change(&self, entry: &Entry) -> Option<String> {
        change([entry.value, entry.previous], self.style.unit == "%")
    }

    fn top_list(&self, entries: &[Entry]) -> Markup {
        let chart = self.chart;
        // The others together would often dwarf every bar, so they get none.
        let size = |entry: &Entry| entry.value.filter(|value| *value > 0.0 && !entry.is_other);
        let most = entries.iter().filter_map(size).fold(0.0, f64::max);
        let fields = Vec::from_iter(chart.by.iter().map(|field| field.name.as_str())).join(" · ");
        // As in a list of when each user was last seen.
        let is_time = matches!(&chart.measure, Measure::Min(it) | Measure::Max(it) if it.name == "timestamp");
        let cell = |value: Option<f64>| match value {
            Some(micros) if is_time => html! { td.n { (time(micros as Micros)) } },
            _ => html! { td.n title=[value] { (self.style.format(value)) } },
        };
        let colour = colour::of_chart(&chart.title(), &[""], true).concat();
        html! { div.scroll tabindex="0" role="region" aria-label=(chart.title()) { table.bars.ranked.(colour) {
            thead { tr {
                th scope="col" { (visible(&fields)) }
                th.n scope="col" { (visible(&chart.names().join(", "))) }
                @if chart.has_previous { th.n scope="col" { "previous period" } th.n scope="col" { "change" } }
                th aria-hidden="true" {}
            } }
            tbody { @for entry in entries { tr {
                th scope="row" { (link_to(entry.link.clone(), visible(&entry.name))) }
                (cell(entry.value))
                @if chart.has_previous { (cell(entry.previous)) td.n { (self.change(entry).unwrap_or_default()) } }
                td.track aria-hidden="true" { @if let Some(size) = size(entry) {
                    a href=[entry.link.as_ref()] tabindex="-1" { (track(size / most)) }
                } }
            } } }
        } } }
    }

    fn numbers(&self, entries: &[Entry]) -> Markup {
        let below = |entry: &Entry| {
            html! {
                @if self.chart.has_previous { span.note.previous {
                    @if let Some(change) = self.change(entry) { b { (change) } ", " }
                    @if entry.previous.is_some() { "was " (self.style.format(entry.previous)) }
                    @else { "no earlier data" }
                } }
                @if let Some(link) = &entry.link { a.note href=(link) { "Show rows" } }
            }
        };
        html! { div.big-numbers {
            @for entry in entries { (self.style.tile(&entry.name, entry.value, below(entry))) }
        } }
    }
}

/// One value of one group over the whole time range.
struct Entry {
    name: String,
    link: Option<String>,
    is_other: bool,
    value: Option<f64>,
    previous: Option<f64>,
}
