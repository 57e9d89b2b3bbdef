//! The exceptions of all services that occur in the time range, but not in the period before it.
use crate::cell::time;
use crate::part::block;
use crate::part::measure::{over, periods};
use crate::query::{Row, ViewError};
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::services::errors::SPAN_EXCEPTION;
use futures::try_join;
use maud::{Markup, html};
use metlog_read::filter::term;
use metlog_read::service::OF_MESSAGE;
use metlog_reports::number::grouped;

/// Maximum exceptions listed.
const LISTED_MAX: usize = 8;
/// Maximum new exceptions read from each table.
const READ_MAX: usize = 200;
/// Maximum length of an exception's message.
const MESSAGE_MAX: usize = 200;

pub(super) async fn card(request: RequestContext) -> Result<Markup, ViewError> {
    let of_messages = new_among(&request, |time| {
        format!(
            "select {OF_MESSAGE} as service, exception_of(payload, fields) as exception, timestamp, \
               coalesce(fields['exception.message'], fields['err.message'], fields['error.message'], '') as message \
             from messages where {time} and severity <= 3"
        )
    });
    let of_spans = new_among(&request, |time| {
        format!(
            "select service, {SPAN_EXCEPTION} as exception, timestamp, \
               coalesce(attribute_values(events, 'exception.message')[1], '') as message \
             from spans where {time} and status = 'error'"
        )
    });
    let (logged, traced) = try_join!(request.query(&of_messages), request.query(&of_spans))?;
    let mut all: Vec<(Row<'_>, String)> = Vec::new();
    for row in logged.rows() {
        let filter = format!("{} {}", of_service(&row), term("exception", "=", &row["exception"].text()));
        all.push((row, request.link("/messages", &[("filter", &filter)])));
    }
    for row in traced.rows() {
        // A message says more than its span: it has the place.
        let exception = row["exception"].text();
        let is_same = |other: &Row<'_>| {
            let name = |text: &str| text.split(' ').next().and_then(|kind| kind.rsplit('.').next()).map(str::to_owned);
            other["service"] == row["service"] && name(&other["exception"].text()) == name(&exception)
        };
        if !logged.rows().any(|other| is_same(&other)) {
            let filter = format!("{} status=error {}", of_service(&row), term("text", "=", &exception));
            all.push((row, request.link("/traces", &[("filter", &filter), ("results", "spans")])));
        }
    }
    if all.is_empty() {
        return Ok(block::empty("No new exceptions.", ""));
    }
    all.sort_by_key(|(row, _)| std::cmp::Reverse(row["n"].count()));
    Ok(html! {
        div.scroll tabindex="0" role="region" aria-label="New exceptions" { table.data {
            thead { tr { th scope="col" { "exception" } th scope="col" { "service" } th.n scope="col" { "count" } th scope="col" { "first seen" } } }
            tbody { @for (row, link) in all.iter().take(LISTED_MAX) { tr {
                td.pattern {
                    a href=(link) { (visible(&row["exception"].text())) }
                    div.note { (visible(row["message"].text().lines().next().unwrap_or_default())) }
                }
                td.t { (super::service_link(&request, &row["service"].text())) }
                td.n { (grouped(row["n"].count())) }
                td.t { @if let Some(at) = row["earliest"].time() { (time(at - at.rem_euclid(1_000_000))) } }
            } } }
        } }
        @if all.len() > LISTED_MAX { p.note { "The " (LISTED_MAX) " most frequent." } }
    })
}

fn of_service(row: &Row<'_>) -> String {
    term("service", "=", &row["service"].text())
}

/// The query for the new ones among rows with a `service`, `exception`, `timestamp` and `message`.
fn new_among(request: &RequestContext, rows: impl Fn(&str) -> String) -> String {
    let each = over(&periods(&request.range), |time| {
        format!(
            "select service, exception, count(*) as n, min(timestamp) as earliest, \
               arg_max(left(message, {MESSAGE_MAX}), timestamp) as message from ({}) where exception != '' group by 1, 2",
            rows(time)
        )
    });
    format!(
        "select service, exception, sum(n) as n, min(earliest) as earliest, max(message) as message from ({each}) \
         group by 1, 2 having max(period) = 0 order by 3 desc, 1, 2 limit {READ_MAX}"
    )
}
