//! Draws a retention table, which shows how many users come back. It has a row for each *cohort* (the users who began
//! in one period, such as a week), and a column for each period since.
use super::ONLY_STORED;
use crate::part::block;
use crate::part::measure::percent;
use crate::part::scroll::ScrollTable;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_model::time::SECOND;
use metlog_reports::chart::{Retention, Source};
use metlog_reports::number::grouped;
use metlog_reports::range::Micros;
use serde::Deserialize;
use std::collections::HashMap;

/// The most periods in a table, whose size grows with the square of this number.
const PERIODS_MAX: i64 = 100;
/// The most periods for which the faster, in-memory query is tried. Its SQL function `cohorts` handles 128 periods. Of
/// these, two are reserved for incomplete periods at the ends of the time range, and one for users who began earlier.
const IN_MEMORY_PERIODS_MAX: i64 = 125;
/// The number of the darkest shade in the style sheet.
const SHADES: f64 = 9.0;

/// A result row: how many users of a cohort came back in a period.
#[derive(Deserialize)]
struct Returned {
    cohort: Micros,
    period: Micros,
    returned: u64,
    /// The size of the cohort.
    users: u64,
}

/// Reads the table's cells. Tries the in-memory query if there are few periods, and falls back to the general query if
/// memory runs out.
async fn read(request: &RequestContext, retention: &Retention) -> Result<Vec<Returned>, ViewError> {
    let range = &request.range;
    if ((range.end - range.start) / SECOND + retention.beyond) / retention.every <= IN_MEMORY_PERIODS_MAX {
        match request.query_over(retention.in_memory_sql(), range).await {
            Err(error) if error.is_out_of_memory() => {}
            found => return found?.parse(),
        }
    }
    request.query_over(retention.sql(), range).await?.parse()
}

pub(super) async fn draw(request: &RequestContext, retention: &Retention) -> Result<Html, ViewError> {
    let range = &request.range;
    let period = retention.period();
    if (range.end.min(request.now) - range.start) / SECOND / retention.every > PERIODS_MAX {
        return Err(ViewError::new(format!("The time range has more than {PERIODS_MAX} {period}s.")));
    }
    // Cohorts begin inside the time range, but their returns are followed for `beyond` seconds after it.
    let end = (range.end + retention.beyond * SECOND).min(request.now);
    let rows = read(request, retention).await?;
    let cells: HashMap<[Micros; 2], &Returned> = rows.iter().map(|row| ([row.cohort, row.period], row)).collect();
    let Some(first) = rows.iter().map(|row| row.cohort).min() else {
        return Ok(block::empty("No users in this time range.", "Check the user field, or choose a longer range."));
    };
    let size = |cohort: Micros| cells.get(&[cohort, cohort]).map(|cell| cell.users);
    // Scale the shades by the later periods only. The first period is often near 100 %, which would leave all later
    // cells equally pale.
    let later = rows.iter().filter(|row| row.period > row.cohort);
    let highest = later.filter_map(|row| Some(row.returned as f64 / size(row.cohort)? as f64)).fold(0.0, f64::max);
    let shade = |back: u64, all: u64| (SHADES * back as f64 / all as f64 / highest.max(1e-9)).ceil().min(SHADES);
    let calendar = request.calendar();
    // Include periods in the future, from senders whose clocks are ahead, so that the table has the same rows as the
    // download.
    let after_last = rows.iter().map(|row| row.period + 1).fold(end, Micros::max);
    let starts = calendar.starts(retention.every, first..after_last);
    let is_cut = |start: Micros, end: Micros| start < range.start || calendar.end(retention.every, start) > end;
    let mark = |start: Micros, end: Micros| if is_cut(start, end) { "*" } else { "" };
    let end_of_cohorts = range.end.min(end);
    Ok(html! { div.grouped {
        @let table = ScrollTable::new("Retention", "heat retention").texts([format!("first {period}")]).texts(["users"])
            .texts((0..starts.len()).map(|later| format!("{period} {later}")));
        (table.show(html! { @for (at, &cohort) in starts.iter().enumerate() { @if let Some(all) = size(cohort) { tr {
            th scope="row" { (calendar.date(cohort)) (mark(cohort, end_of_cohorts)) }
            td.n { (grouped(all)) }
            @for &start in &starts[at..] {
                @let back = cells.get(&[cohort, start]).map_or(0, |cell| cell.returned);
                td class={ "n h" (shade(back, all) as u8) } {
                    (percent(back, all)) (mark(start, end)) " " small { (grouped(back)) }
                }
            }
        } } } }))
        (block::footnotes(html! {
            p.note {
                "Each value of " code { (visible(&retention.user.name)) } " counts for its first " (period)
                " in the time range, in " (calendar.name())
                @if retention.is_only_new { ", unless it was there at any time before" } "."
            }
            @if starts.iter().any(|start| is_cut(*start, end_of_cohorts)) {
                p.note.incomplete { "* This " (period) " is incomplete." }
            }
            @if retention.events.source == Source::Spans { p.note { (ONLY_STORED) } }
        }))
    } })
}
