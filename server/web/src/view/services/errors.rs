//! The cards of a service's errors. Error messages are grouped by exception or else by pattern (the text with numbers
//! and IDs masked), and failed spans by exception and name.
mod read;

use super::one::Data;
use super::service::ERRORS;
use crate::cell::to_the_second;
use crate::part::measure::{Measure, Periods, Unit};
use crate::query::ViewError;
use crate::text::visible;
use maud::{Markup, html};
use metlog_read::filter::term;
use metlog_reports::number::grouped;
use read::{GROUPS_MAX, Group};

pub(super) async fn of_messages(data: Data) -> Result<Markup, ViewError> {
    let service = &data.service;
    if !data.messages.get().await?.by_time().values().any(|[totals, _]| totals.errors > 0.0) {
        return Ok(html! {});
    }
    let groups = read::in_messages(service).await?;
    let describe = |row: &Group| {
        let Group { exception, detail: pattern, .. } = row;
        let narrowed = format!("{ERRORS} {}", term("exception", "=", exception));
        if exception.is_empty() {
            let links = service.message_links(&format!("{narrowed} {}", term("pattern", "=", pattern)));
            let pattern = if pattern.is_empty() { "(empty)" } else { pattern.as_str() };
            return (html! { a href=(links[0]) { (visible(pattern)) } }, links);
        }
        let links = service.message_links(&narrowed);
        (html! { a href=(links[0]) { (visible(exception)) } (example(row)) }, links)
    };
    let groups = table("messages", &groups, describe);
    let all = service.request.link("/messages/patterns", &[("filter", &service.rows(ERRORS))]);
    Ok(html! { @if let Some(groups) = groups { (groups) p.note { a href=(all) { "All errors" } } } })
}

pub(super) async fn of_spans(data: Data) -> Result<Markup, ViewError> {
    let service = &data.service;
    if !data.operations.get().await?.by_name().values().any(|[totals, _]| totals.errors > 0.0) {
        return Ok(html! {});
    }
    let failed = read::failed_spans(service)?;
    let groups = read::in_spans(service, &failed).await?;
    let describe = |row: &Group| {
        let Group { exception, detail: name, .. } = row;
        let traces = service.span_links(&format!("{} status=error", term("name", "=", name)), "");
        let title = html! {
            @if !exception.is_empty() { (visible(exception)) " in " }
            a href=(traces[0]) { (visible(name)) }
            (example(row))
        };
        (title, service.links("/explore", &[("sql", &read::spans_sql(&failed, row))]))
    };
    Ok(table("stored spans", &groups, describe).unwrap_or_default())
}

/// Renders the first line of a group's newest text.
fn example(row: &Group) -> Markup {
    html! { div.note { (visible(row.example.lines().next().unwrap_or_default())) } }
}

/// Renders a table of groups, or returns `None` if there are none. `describe` returns a group's title and the links to
/// the group's rows.
fn table(what: &str, groups: &[Group], describe: impl Fn(&Group) -> (Markup, Periods<String>)) -> Option<Markup> {
    let total = groups.first()?.total;
    let body = html! { @for row in groups { tr {
        @let (title, links) = describe(row);
        td.pattern { (title) }
        (Measure { unit: Unit::Count, values: [row.n, row.before].map(|count| Some(count as f64)), links }.cell())
        td.t { (to_the_second(row.earliest)) }
        td.t { (to_the_second(row.latest)) }
    } } };
    Some(html! {
        (super::table(&format!("Errors in {what}"), &["error"], &[what], &["first seen", "last seen"], body))
        @if total > GROUPS_MAX as u64 { p.note { "The " (GROUPS_MAX) " most frequent of " (grouped(total)) "." } }
    })
}
