//! Draws a funnel: a bar for each step.
use super::ONLY_STORED;
use crate::cell::Cell;
use crate::part::bars::{link_to, track};
use crate::part::block;
use crate::part::measure::{percent, periods};
use crate::part::save::described;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Markup, html};
use metlog_reports::chart::{Funnel, Source, all_of};
use metlog_reports::number::{grouped, length};
use metlog_reports::range::Range;

/// The users of each step.
async fn read(request: &RequestContext, funnel: &Funnel, range: &Range) -> Result<Vec<u64>, ViewError> {
    let row = request.query_over(funnel.sql(), range).await?.iter().next().unwrap_or_default();
    Ok((0..funnel.steps.len()).map(|at| row.get(at).map_or(0, Cell::count)).collect())
}

pub(super) async fn draw(request: &RequestContext, funnel: &Funnel) -> Result<Markup, ViewError> {
    let [range, before] = periods(&request.range);
    let users = read(request, funnel, &range).await?;
    let previous = if funnel.has_previous { Some(read(request, funnel, &before).await?) } else { None };
    if users[0] == 0 && previous.as_ref().is_none_or(|users| users[0] == 0) {
        let advice = "Check its search and the user field, or choose a longer range.";
        return Ok(block::empty("Nobody took the first step in this time range.", advice));
    }
    let events = &funnel.events;
    Ok(html! {
        div.scroll tabindex="0" role="region" aria-label="Funnel" { table.bars.ranked {
            thead { tr {
                th scope="col" { "step" }
                @for head in ["users", "of the first", "of the one before"] { th.n scope="col" { (head) } }
                @if previous.is_some() { th.n scope="col" { "previous period" } }
                th aria-hidden="true" {}
            } }
            tbody { @for (at, step) in funnel.steps.iter().enumerate() { tr {
                @let search = all_of([events.filter.to_string(), step.to_string()]);
                @let link = described::rows(request, events.source, &search);
                th scope="row" { (link_to(link.clone(), visible(&step.to_string()))) }
                td.n { (grouped(users[at])) }
                td.n { (percent(users[at], users[0])) }
                td.n { @if at > 0 { (percent(users[at], users[at - 1])) } }
                @if let Some(users) = &previous {
                    td.n { (grouped(users[at])) " (" (percent(users[at], users[0])) ")" }
                }
                td.track aria-hidden="true" {
                    a href=[link] tabindex="-1" { (track(users[at] as f64 / users[0].max(1) as f64)) }
                }
            } } }
        } }
        p.note {
            "Distinct values of " code { (visible(&funnel.user.name)) } " that took the steps in this order, within "
            (length(funnel.within)) " of the first and inside the time range, so late starters had less time. "
            "A step leads to all matches of its search."
            @if events.source == Source::Spans { " " (ONLY_STORED) }
        }
    })
}
