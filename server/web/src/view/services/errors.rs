//! A service's errors, grouped: its error messages by exception or else by pattern, and its failed spans by exception.
use super::one::Data;
use super::service::{ERRORS, Service, filter};
use crate::cell::time;
use crate::part::measure::{Measure, Periods, Unit, over};
use crate::query::{Row, ViewError};
use crate::text::visible;
use maud::{Markup, html};
use metlog_model::sql::string;
use metlog_model::table::Table;
use metlog_read::filter::term;
use metlog_reports::exceptions::{MESSAGE_TEXT, OF_SPAN as SPAN_EXCEPTION};
use metlog_reports::number::grouped;

/// Maximum groups listed.
const GROUPS_MAX: usize = 10;
/// Maximum length of a group's example.
const EXAMPLE_CHARS_MAX: usize = 300;

pub(super) async fn of_messages(data: Data) -> Result<Markup, ViewError> {
    let service = &data.service;
    if !data.messages.get().await?.by_time().values().any(|[totals, _]| totals.errors > 0.0) {
        return Ok(html! {});
    }
    let wanted = filter(Table::Messages, &service.rows(ERRORS))?.to_sql();
    let rows = |time: &str| {
        format!(
            "select exception, case when exception = '' then log_pattern(payload) else '' end as detail, timestamp, \
               {MESSAGE_TEXT} as example \
             from (select exception_of(payload, fields) as exception, payload, fields, timestamp \
               from messages where {time} and ({wanted}))"
        )
    };
    let describe = |row: &Row<'_>| {
        let exception = row["exception"].text();
        let pattern = row["detail"].text();
        let narrowed = format!("{ERRORS} {}", term("exception", "=", &exception));
        if exception.is_empty() {
            let links = service.message_links(&format!("{narrowed} {}", term("pattern", "=", &pattern)));
            let pattern = if pattern.is_empty() { "(empty)" } else { pattern.as_str() };
            return (html! { a href=(links[0]) { (visible(pattern)) } }, links);
        }
        let links = service.message_links(&narrowed);
        (html! { a href=(links[0]) { (visible(&exception)) } (example(row)) }, links)
    };
    let groups = table(service, "messages", rows, describe).await?;
    let all = service.request.link("/messages/patterns", &[("filter", &service.rows(ERRORS))]);
    Ok(html! { @if let Some(groups) = groups { (groups) p.note { a href=(all) { "All errors" } } } })
}

pub(super) async fn of_spans(data: Data) -> Result<Markup, ViewError> {
    let service = &data.service;
    if !data.operations.get().await?.by_name().values().any(|[totals, _]| totals.errors > 0.0) {
        return Ok(html! {});
    }
    let failed = filter(Table::Spans, &service.rows("status=error"))?.to_sql();
    let rows = |time: &str| {
        format!(
            "select {SPAN_EXCEPTION} as exception, name as detail, timestamp, \
               coalesce(attribute_values(events, 'exception.message')[1], status_message) as example \
             from spans where {time} and {failed}"
        )
    };
    let describe = |row: &Row<'_>| {
        let exception = row["exception"].text();
        let name = row["detail"].text();
        // Filters cannot look into a span's events.
        let sql = format!(
            "select timestamp, trace_id, status_message, duration_nanos / 1e6 as duration_ms\nfrom spans\n\
             where timestamp >= :from and timestamp < :to and {failed} and name = {}\n  and {SPAN_EXCEPTION} = {}\n\
             order by timestamp desc",
            string(&name),
            string(&exception)
        );
        let traces = service.span_links(&format!("{} status=error", term("name", "=", &name)), "");
        let title = html! {
            @if !exception.is_empty() { (visible(&exception)) " in " }
            a href=(traces[0]) { (visible(&name)) }
            (example(row))
        };
        (title, service.links("/explore", &[("sql", &sql)]))
    };
    Ok(table(service, "stored spans", rows, describe).await?.unwrap_or_default())
}

/// The first line of a group's newest text.
fn example(row: &Row<'_>) -> Markup {
    html! { div.note { (visible(row["example"].text().lines().next().unwrap_or_default())) } }
}

/// The largest groups of `rows`, which have the columns `exception`, `detail`, `timestamp` and `example`; `None` if
/// there are none. `describe` gives a group's title, and the links to its rows.
async fn table(
    service: &Service,
    what: &str,
    rows: impl Fn(&str) -> String,
    describe: impl Fn(&Row<'_>) -> (Markup, Periods<String>),
) -> Result<Option<Markup>, ViewError> {
    let periods = over(&service.periods, |time| {
        format!(
            "select exception, detail, count(*) as n, min(timestamp) as earliest, max(timestamp) as latest, \
               arg_max(left(example, {EXAMPLE_CHARS_MAX}), timestamp) as example from ({}) group by 1, 2",
            rows(time)
        )
    });
    let sql = format!(
        "select *, count(*) over () as total from ( \
           select exception, detail, sum(n) filter (where period = 0) as n, sum(n) filter (where period = 1) as before, \
             min(earliest) filter (where period = 0) as earliest, max(latest) as latest, \
             max(example) filter (where period = 0) as example \
           from ({periods}) group by 1, 2) \
         where n > 0 order by n desc, exception, detail limit {GROUPS_MAX}"
    );
    let groups = service.request.query(&sql).await?;
    let Some(total) = groups.rows().next().map(|row| row["total"].count()) else { return Ok(None) };
    let body = html! { @for row in groups.rows() { tr {
        @let (title, links) = describe(&row);
        td.pattern { (title) }
        (Measure { unit: Unit::Count, values: ["n", "before"].map(|name| Some(row[name].count() as f64)), links }.cell())
        @for at in ["earliest", "latest"].map(|name| row[name].time().unwrap_or_default()) {
            td.t { (time(at - at.rem_euclid(1_000_000))) }
        }
    } } };
    Ok(Some(html! {
        (super::table(&format!("Errors in {what}"), &["error"], &[what], &["first seen", "last seen"], body))
        @if total > GROUPS_MAX as u64 { p.note { "The " (GROUPS_MAX) " most frequent of " (grouped(total)) "." } }
    }))
}
