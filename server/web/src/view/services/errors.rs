//! The card of a service's errors. Error messages are grouped by exception or else by pattern (the text with numbers
//! and IDs masked).
mod read;

use super::one::Data;
use super::service::{ERRORS, Service};
use crate::cell::to_the_second;
use crate::part::measure::{Measure, Unit};
use crate::query::ViewError;
use crate::text::visible;
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_read::filter::{Operator, term};
use metlog_reports::exceptions::{self, Status};
use metlog_reports::number::grouped;
use read::{GROUPS_MAX, Group};

pub(super) async fn card(data: Data) -> Result<Html, ViewError> {
    let service = &data.service;
    let has_errors = data.messages.get().await?.by_time().values().any(|[totals, _]| totals.errors > 0.0);
    let has_failed = data.spans.get().await?.by_name().values().any(|[totals, _]| totals.errors > 0.0);
    let groups = if has_errors { read::in_messages(service).await? } else { Vec::new() };
    let new = new_exceptions(service, &groups).await?;
    let all = service.request.link("/messages/patterns", &[("filter", &service.search(Table::Messages, ERRORS))]);
    Ok(html! {
        @if let Some(Group { total, .. }) = groups.first() {
            @let rows = html! { @for group in &groups { (row(service, group, new.contains(&group.exception.as_str()))) } };
            (super::table("Errors in messages", &["error"], &["messages"], &["first seen", "last seen"], rows))
            @if *total > GROUPS_MAX as u64 { p.note { "The " (GROUPS_MAX) " most frequent of " (grouped(*total)) "." } }
        }
        @if has_errors || has_failed { p.note {
            @if has_errors { a href=(all) { "All errors" } } @else { "None was logged" }
            @if has_failed { " · " a href=(service.span_links("status=error", "")[0]) { "Failed spans" } }
        } }
    })
}

/// Returns the names of the listed exceptions that are new, as on their own pages.
async fn new_exceptions<'g>(service: &Service, groups: &'g [Group]) -> Result<Vec<&'g str>, ViewError> {
    let candidates = groups.iter().filter(|group| !group.exception.is_empty() && group.before == 0);
    let mut names = Vec::from_iter(candidates.map(|group| group.exception.as_str()));
    if names.is_empty() {
        return Ok(names);
    }

    let range = &service.request.range;
    let run = service.request.runner();
    let start = exceptions::history_start(range);
    let all = exceptions::of_service(&run, &service.name, service.environment.as_deref(), range, start).await?;
    names.retain(|name| {
        let mut named = all.iter().filter(|exception| exception.is_called(name)).peekable();
        named.peek().is_some() && named.all(|exception| exception.status(range) == Status::New)
    });
    Ok(names)
}

fn row(service: &Service, group: &Group, is_new: bool) -> Html {
    let Group { exception, pattern, example, .. } = group;
    let of_pattern =
        if exception.is_empty() { format!(" {}", term("pattern", Operator::Equal, pattern)) } else { String::new() };
    let links =
        service.message_links(&format!("{ERRORS} {}{of_pattern}", term("exception", Operator::Equal, exception)));
    let title = [exception, pattern].into_iter().find(|text| !text.is_empty()).map_or("(empty)", String::as_str);
    let count = Measure { unit: Unit::Count, values: [group.n, group.before].map(|count| Some(count as f64)), links };
    // A count that was 0 in the previous period is shown as new, but the exception may be older than that period.
    let count = if group.before == 0 && !exception.is_empty() && !is_new { count.alone() } else { count };
    html! { tr {
        td.pattern {
            a href=(count.links[0]) { (visible(title)) }
            @if !exception.is_empty() { div.note { (visible(example.lines().next().unwrap_or_default())) } }
        }
        (count.cell())
        td.t { (to_the_second(group.earliest)) }
        td.t { (to_the_second(group.latest)) }
    } }
}
