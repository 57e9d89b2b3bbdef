//! Draws retention: a row for the users who began in each day or week, and a column for each later one.
use super::ONLY_STORED;
use crate::part::block;
use crate::part::measure::percent;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Markup, html};
use metlog_model::time::SECOND;
use metlog_reports::chart::{Retention, Source};
use metlog_reports::number::grouped;
use metlog_reports::range::Micros;
use serde::Deserialize;
use std::collections::HashMap;

/// The table grows with the square of this.
const PERIODS_MAX: i64 = 100;

/// The users of a cohort who came back in a period.
#[derive(Deserialize)]
struct Returned {
    cohort: Micros,
    period: Micros,
    users: u64,
}

pub(super) async fn draw(request: &RequestContext, retention: &Retention) -> Result<Markup, ViewError> {
    let range = &request.range;
    let period = retention.period();
    let end = range.end.min(request.now);
    if (end - range.start) / SECOND / retention.every > PERIODS_MAX {
        return Err(ViewError::new(format!("The time range has more than {PERIODS_MAX} {period}s.")));
    }
    let found = match request.query_over(retention.in_memory_sql(), range).await {
        Err(error) if error.is_out_of_memory() => request.query_over(retention.sql(), range).await,
        found => found,
    };
    let rows: Vec<Returned> = found?.parse()?;
    let users: HashMap<[Micros; 2], u64> = rows.iter().map(|row| ([row.cohort, row.period], row.users)).collect();
    let Some(first) = users.keys().map(|[cohort, _]| *cohort).min() else {
        return Ok(block::empty("No users in this time range.", "Check the user field, or choose a longer range."));
    };
    let calendar = request.calendar();
    let starts = calendar.starts(retention.every, first..end);
    let is_cut = |start: Micros| start < range.start || calendar.shifted(retention.every, start, 1) > end;
    let mark = |start: Micros| if is_cut(start) { "*" } else { "" };
    Ok(html! {
        div.scroll tabindex="0" role="region" aria-label="Retention" { table.heat.retention {
            thead { tr {
                th scope="col" { "first " (period) }
                th scope="col" { "users" }
                @for later in 1..starts.len() { th scope="col" { (period) " " (later) } }
            } }
            tbody { @for (at, &cohort) in starts.iter().enumerate() {
                @if let Some(&all) = users.get(&[cohort, cohort]) { tr {
                    th scope="row" { (calendar.date(cohort)) (mark(cohort)) }
                    td.n { (grouped(all)) }
                    @for &start in &starts[at + 1..] {
                        @let back = users.get(&[cohort, start]).copied().unwrap_or_default();
                        td class={ "n h" ((9 * back).div_ceil(all)) } {
                            (percent(back, all)) (mark(start)) " " small { (grouped(back)) }
                        }
                    }
                } }
            } }
        } }
        p.note {
            "Each value of " code { (visible(&retention.user.name)) } " counts for its first " (period)
            " in the time range, in " (calendar.name()) "."
            @if retention.events.source == Source::Spans { " " (ONLY_STORED) }
            @if starts.iter().copied().any(is_cut) { " * This " (period) " is incomplete." }
        }
    })
}
