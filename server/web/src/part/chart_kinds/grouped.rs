//! Draws a chart of measures (such as the count and the mean duration by service) or of a ratio, with notes on how the
//! numbers are counted.
use super::ONLY_STORED;
use super::drawing::{Drawing, Form, Look, Order};
use super::groups::Reader;
use super::table::ChartTable;
use crate::part::block;
use crate::part::chart::SERIES_MAX;
use crate::part::save::described;
use crate::part::search::names;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_reports::chart::{Grouped, Keys, Measure, Show, Source};
use metlog_reports::number::counted;
use std::collections::BTreeSet;

/// Runs the chart's queries through `reader`, and draws the result. `keys` are the chart's settings as they appear in a
/// URL, and `look` has a report's choices of appearance.
pub(super) async fn draw(reader: Reader<'_>, keys: &Keys, look: &Look) -> Result<Html, ViewError> {
    let request = reader.request;
    let mut chart = reader.chart.clone();
    if !look.style.unit.is_empty() {
        chart.unit = Some(look.style.unit.clone());
    }
    let chart = &chart;
    let count = chart.names().len();
    // If one measure is divided by another, a table shows the measures and the quotient. Other charts show just the
    // quotient, which is the last column.
    let shown = if chart.has_quotient() && chart.show != Show::Top { count - 1..count } else { 0..count };
    // Each group takes a series for each shown measure, or two with a previous period. Name only as many groups as fit
    // in the limit on series, leaving room for the group "(other)".
    let groups_max =
        (SERIES_MAX / (shown.len() * (1 + usize::from(chart.previous.is_some())))).saturating_sub(1).max(1);
    let top = if chart.show == Show::Time { chart.top.min(groups_max) } else { chart.top };
    let table = Reader { chart, ..reader }.leading(top).await?;
    let drawing = Drawing::new(request, &table, look, shown)?;
    // If there are no values, or a grouping field is null in every group, the user may have mistyped a field's name.
    // Checking that takes further queries, so it is done only then.
    let lacks_group = |at: usize| table.lines.iter().all(|line| line.group.get(at) == Some(&None));
    let may_lack_field = !table.lines.iter().any(|line| table.has_data(line)) || (0..chart.by.len()).any(lacks_group);
    let missing = match may_lack_field && !table.lines.is_empty() {
        true => names::missing_fields(request, keys).await,
        false => Html::default(),
    };
    if drawing.pairs().is_empty() {
        let advice = "Check the filter and the field, or choose a longer range.";
        return Ok(html! { (missing) (block::empty("No data in this time range.", advice)) });
    }
    let drawn = match (&table.buckets, look.form) {
        (Some(buckets), Form::Number(summary)) => drawing.summaries(buckets, summary, false),
        (Some(buckets), _) => drawing.over_time(buckets, true),
        (None, _) if chart.show == Show::Top && !chart.by.is_empty() => drawing.ranked(&order(request, chart, keys)),
        (None, _) => drawing.numbers(),
    };
    Ok(html! { div.grouped.ungrouped[chart.by.is_empty()] {
        (missing)
        (drawn)
        (block::footnotes(html! { (drawing.notes()) (notes(chart, &table)) (sampling_note(chart)) }))
    } })
}

/// Returns the sort order, with a link for each heading. Sorting needs a new query, because another order can bring
/// other groups to the top.
fn order(request: &RequestContext, chart: &Grouped, keys: &Keys) -> Order {
    let link = |column: usize| {
        let direction = if column == chart.sort && !chart.is_ascending { "ascending" } else { "" };
        described::address(request, &keys.clone().with("sort", &(column + 1).to_string()).with("order", direction))
    };
    Order { column: chart.sort, is_ascending: chart.is_ascending, links: (0..chart.names().len()).map(link).collect() }
}

fn notes(chart: &Grouped, table: &ChartTable) -> Html {
    let named = table.lines.iter().filter(|line| !line.group.is_empty()).count();
    let measures = || chart.measures.iter().map(|measured| &measured.measure);
    // Measures of the same field share a note.
    let mut left_out = BTreeSet::new();
    for ((measured, _), &count) in chart.left_out().zip(&table.left_out).filter(|(_, count)| **count > 0) {
        let needs_number = !matches!(measured.measure, Measure::Distinct(_));
        left_out.extend(measured.measure.field().map(|field| (&field.name, needs_number, count)));
    }
    let seconds = table.buckets.as_ref().map(|buckets| buckets.seconds);
    html! {
        @if seconds.zip(chart.every).is_some_and(|(seconds, chosen)| seconds != chosen) {
            p.note { "The chosen buckets would be too many." }
        }
        @if seconds.is_some() && 0 < named && named < table.lines.len() { p.note {
            "The " (named) @if chart.ranks_by_rows() { " most frequent" } @else { " largest" }
            " groups are shown by name."
        } }
        @if chart.by.iter().any(|field| field.is_list()) && chart.events.source == Source::Logs {
            p.note { "A message counts once for each of its tokens, and not at all without one." }
        }
        @for (name, needs_number, count) in left_out {
            (left_out_note(count, name, needs_number, chart.measures.len() > 1))
        }
        @if measures().any(|measure| matches!(measure, Measure::Percentiles(..))) {
            p.note { "Percentiles are estimates, within 0.4 %." }
        }
    }
}

/// Says how many rows lack the field `name`, or a number in it. `has_others` is true if other measures may count them.
pub(super) fn left_out_note(count: u64, name: &str, needs_number: bool, has_others: bool) -> Html {
    html! { p.note {
        (counted(count, "row")) " without " @if needs_number { "a number in " } code { (visible(name)) }
        @if count == 1 { " is" } @else { " are" } " left out" @if has_others { " of its measures" } "."
    } }
}

/// Renders notes on how sampling affects a chart of spans.
fn sampling_note(chart: &Grouped) -> Html {
    let notes = chart.measures.iter().map(|measured| match measured.measure {
        Measure::Mean(_) | Measure::Percentiles(..) => "Means and percentiles are weighted by sampling probability.",
        Measure::Count | Measure::Rate | Measure::Sum(_) if chart.is_scaled => {
            "Totals are estimates, scaled by sampling probability."
        }
        _ => ONLY_STORED,
    });
    html! { @if chart.events.source == Source::Spans {
        @for note in BTreeSet::from_iter(notes) { p.note { (note) } }
    } }
}
