//! Draws a histogram, with a column for each *bin* (a range of values). Each column links to the rows that it counts.
use super::ONLY_STORED;
use super::grouped::left_out_note;
use crate::part::bars::link_to;
use crate::part::block;
use crate::part::save::described;
use crate::part::scroll::ScrollTable;
use crate::part::search::names;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_reports::chart::{BINS_MAX, Description, Histogram, Kind, Source, all_of};
use metlog_reports::number::with_unit;
use metlog_reports::range::Micros;
use metlog_reports::unit::exactly;
use serde::Deserialize;

/// The most labels on the horizontal axis.
const LABELS_MAX: usize = 6;

/// A range of values, and how many values fall in that range.
#[derive(Clone, Copy, Deserialize)]
pub(super) struct Bin {
    /// In a heat map, the start of the interval of time that the count is for.
    pub(super) time: Option<Micros>,
    /// The lower bound, or `None` for a first bin that collects all smaller numbers.
    pub(super) at_least: Option<f64>,
    /// The upper bound, or `None` for a last bin that collects all greater numbers.
    pub(super) below: Option<f64>,
    pub(super) count: f64,
}

impl Bin {
    /// Describes the bounds. They are not rounded, because rounding would make the bounds of narrow bins equal.
    pub(super) fn bounds(&self, unit: &str) -> String {
        let exact = |bound: f64| exactly(bound, unit);
        match (self.at_least.map(exact), self.below.map(exact)) {
            (Some(start), Some(end)) => format!("{start} to under {end}"),
            (Some(start), None) => format!("{start} or more"),
            (None, end) => format!("under {}", end.unwrap_or_default()),
        }
    }

    /// Returns the URL of the bin's rows.
    pub(super) fn link(&self, request: &RequestContext, Histogram { events, field, .. }: &Histogram) -> Option<String> {
        let search = all_of([events.filter.to_string(), field.search_between(self.at_least, self.below)]);
        described::rows(request, events, &search)
    }
}

/// Inserts the empty bins, which the query does not return. `scale` has the bounds of all bins, unless they are equally
/// wide.
pub(super) fn filled(found: Vec<Bin>, scale: &[f64]) -> Vec<Bin> {
    let width = found.iter().find_map(|bin| Some(bin.below? - bin.at_least?)).unwrap_or(f64::INFINITY);
    let mut all: Vec<Bin> = Vec::new();
    for bin in found {
        let limit = all.len() + BINS_MAX;
        while let Some(&Bin { below: Some(end), .. }) = all.last().filter(|_| all.len() < limit) {
            let next = scale.iter().copied().find(|bound| *bound > end * (1.0 + 1e-9));
            let next = next.unwrap_or(((end + width) * 1e9).round() / 1e9);
            if bin.at_least.is_none_or(|start| start < end.midpoint(next)) {
                break;
            }
            all.push(Bin { at_least: Some(end), below: Some(next), count: 0.0, ..bin });
        }
        all.push(bin);
    }
    all
}

/// Reads the bins that are not empty. A histogram of a field finds their width first, so that its counts are cached.
pub(super) async fn read(request: &RequestContext, chart: &Description) -> Result<Vec<Bin>, ViewError> {
    let mut step = chart.clone();
    if let Kind::Histogram(histogram) = &chart.kind
        && let Some(finding) = histogram.finding_width()
    {
        step.kind = Kind::Histogram(finding.into());
        let Some(width) = request.run(&described::prepared(request, &step)).await?.number() else {
            return Ok(Vec::new());
        };
        step.kind = Kind::Histogram(histogram.with_found_width(width).into());
    }
    request.run(&described::prepared(request, &step)).await?.parse()
}

pub(super) async fn draw(
    request: &RequestContext,
    chart: &Description,
    histogram: &Histogram,
    unit: &str,
) -> Result<Html, ViewError> {
    let bins = filled(read(request, chart).await?, &[]);
    if bins.is_empty() {
        return Ok(empty(request, chart).await);
    }
    let notes = notes(request, histogram).await?;
    let total: f64 = bins.iter().map(|bin| bin.count).sum();
    let most = bins.iter().map(|bin| bin.count).fold(0.0, f64::max);
    let link = |bin: &Bin| bin.link(request, histogram);
    let share = |bin: &Bin| with_unit(100.0 * bin.count / total, "%");
    Ok(html! { div.grouped {
        figure.histogram {
            figcaption.note { "The highest column has " (with_unit(most, "")) " of " (with_unit(total, "")) "." }
            // Keyboards and screen readers skip the drawing, since the data table below has the same numbers and links.
            ol aria-hidden="true" { @for (at, bin) in bins.iter().enumerate() { li.rest[bin.at_least.and(bin.below).is_none()] {
                @let height = 100.0 * bin.count / most;
                @let tip = format!("{}: {} ({})", bin.bounds(unit), with_unit(bin.count, ""), share(bin));
                a href=[link(bin)] tabindex="-1" title=(tip) {
                    svg viewBox="0 0 1 100" preserveAspectRatio="none" {
                        @if bin.count > 0.0 { rect y=(100.0 - height.max(0.7)) width="1" height="100" {} }
                    }
                }
                @if let Some(bound) = bin.at_least.filter(|_| at % bins.len().div_ceil(LABELS_MAX) == 0) {
                    span { (exactly(bound, unit)) }
                }
            } } }
            details.numbers {
                summary { "Data table" }
                @let table = ScrollTable::new(histogram.title(), "data").texts([visible(&histogram.field.name)]);
                (table.numbers(["count", "share"]).show(html! { @for bin in &bins { tr {
                    th scope="row" { (link_to(link(bin), html! { (bin.bounds(unit)) })) }
                    td.n title=(bin.count) { (with_unit(bin.count, "")) }
                    td.n { (share(bin)) }
                } } }))
            }
        }
        (block::footnotes(html! {
            (notes)
            @if let Some(first) = bins.first().filter(|bin| bin.at_least.is_none()) {
                p.note { "The first column has " (first.bounds(unit)) "." }
            }
            @if let Some(last) = bins.last().filter(|bin| bin.below.is_none()) {
                p.note { "The last column has " (last.bounds(unit)) "." }
            }
        }))
    } })
}

pub(super) async fn empty(request: &RequestContext, chart: &Description) -> Html {
    let missing = names::missing_fields(request, &chart.keys).await;
    let advice = "Check the filter and the field, or choose a longer range.";
    html! { (missing) (block::empty("No numbers in this time range.", advice)) }
}

pub(super) async fn notes(request: &RequestContext, histogram: &Histogram) -> Result<Html, ViewError> {
    let left_out = match histogram.left_out_sql() {
        Some(sql) => request.query_over(sql, &request.range).await?.number().unwrap_or_default() as u64,
        None => 0,
    };
    Ok(html! {
        @if left_out > 0 { (left_out_note(left_out, &histogram.field.name, true, false)) }
        @if histogram.events.source == Source::Spans { p.note {
            @if histogram.is_scaled { "These are estimates, scaled by sampling probability." } @else { (ONLY_STORED) }
        } }
    })
}
