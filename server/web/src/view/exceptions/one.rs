//! The page of one exception: the message, stack trace, causes and trend, and the versions, hosts and traces affected.
mod read;

use super::{ENVIRONMENT, Inbox, PATH, badge, decided, decisions, to_the_second};
use crate::cell::ago;
use crate::part::bars::{Bar, bars};
use crate::part::block;
use crate::part::chart::{Chart, Links, Series, Shape};
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::{self, visible, visible_plain};
use crate::view::page::Page;
use arrow::array::{ArrayRef, AsArray};
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_read::exception::{self, Frame, Raised, Thrown};
use metlog_read::filter::{Operator, term};
use metlog_read::service::entries;
use metlog_reports::chart::all_of;
use metlog_reports::exceptions::{self, Exception, Status};
use metlog_reports::number::{grouped, iso, span};
use metlog_reports::range::Range;
use metlog_reports::saved::Library;

/// The most entries in each of the lists of versions, hosts and traces.
const LISTED_MAX: usize = 10;
/// The most causes that are shown below the exception. The stack trace as it was printed follows as plain text.
const CAUSES_MAX: usize = 10;
/// The most stack frames that are shown for the exception, and for each cause.
const FRAMES_MAX: usize = 200;
/// A run of more than this many library frames is folded, provided that the stack trace also has frames of the
/// application's own code.
const LIBRARY_FRAMES_MAX: usize = 3;

pub(super) async fn show(library: Library, mut request: RequestContext) -> Page {
    let mut found = look_up(&request, &library).await;
    // Widen the range if the exception is absent, so that a link in an old notification still works.
    let is_absent = found.as_ref().is_ok_and(|inbox| inbox.all.is_empty());
    if is_absent {
        let start = exceptions::history_start(&request.range);
        request.parameters.retain(|(name, _)| name != "from" && name != "to");
        request.parameters.push(("from".to_owned(), iso(start)));
        request.set_range(Range { from: iso(start), to: "now".to_owned(), start, end: request.now });
        found = look_up(&request, &library).await;
    }
    let list = request.link(PATH, &[("service", "")]);
    let back = html! { a href=(list) { "All exceptions" } };
    let Some((inbox, exception)) = found.as_ref().ok().and_then(|inbox| Some((inbox, inbox.all.first()?))) else {
        let mut page = request.page("Exception");
        page.now(match &found {
            Ok(_) => block::empty("No such exception in this time range.", "Choose a longer one."),
            Err(error) => block::error(error),
        });
        page.now(html! { p { (back) } });
        return page;
    };
    // If this query fails, the cards below say why.
    let users = read::users(&request, exception).await.unwrap_or_default();
    let mut page = request.page(exception.name.clone());
    page.now(html! {
        @if is_absent { p.banner { "It did not occur in the chosen time range, so a longer one is shown." } }
        (inbox.warnings)
        (summary(&request, exception, inbox.status(exception), &users, back))
        @for other in &inbox.all[1..] { p.note {
            "Another exception has had this name: "
            a href=(super::link(&request, other)) { (visible(&other.name)) " " (visible(&other.text)) }
        } }
    });
    page.later("Stack trace", latest(request.clone(), exception.clone()));
    page.later("Trend", std::future::ready(Ok(trend(&request, exception))));
    page.begin("grid three");
    page.later("Versions", shares(request.clone(), exception.clone(), "version"));
    page.later("Hosts", shares(request.clone(), exception.clone(), "host"));
    page.later("Example traces", traces(request, exception.clone()));
    page.end();
    page
}

/// Finds the exceptions that the URL names. An ID matches one exception, but a name can match several.
async fn look_up(request: &RequestContext, library: &Library) -> Result<Inbox, ViewError> {
    let service = request.get("service").unwrap_or_default();
    let mut inbox = Inbox::read(request, library, Some(service)).await?;
    inbox.all.retain(|exception| request.get("id").is_some_and(|id| exception.is_called(id)));
    Ok(inbox)
}

fn summary(request: &RequestContext, exception: &Exception, status: Status, users: &[read::Share], back: Html) -> Html {
    let service = term("service", Operator::Equal, &exception.service);
    let occurrences = format!("severity<=warning exception={}", exception.id);
    let search = all_of([service, request.scope.in_environment(Table::Messages), occurrences]);
    html! { section.card.exception #summary {
        @if !exception.text.is_empty() { p.said { (visible(&exception.text)) } }
        dl {
            div { dt { "status" } dd { (badge(status)) } }
            div { dt { "service" } dd { (super::service_link(request, exception)) } }
            @if exception.environments_since(request.range.start).next().is_some() {
                div { dt { "environment" } dd {
                    (super::environment_links(request, exception))
                    @if exception.environment.is_some() { " · " a href=(request.here_with(&[(ENVIRONMENT, "")])) { "all" } }
                } }
            }
            div {
                dt { @if exception.is_logged { "messages" } @else { "failed spans" } }
                dd { (grouped(exception.count.unsigned_abs())) }
            }
            @if !users.is_empty() { div { dt { "users" } dd {
                @for (at, read::Share { name, n }) in users.iter().enumerate() {
                    @if at > 0 { ", " } (grouped(*n))
                    @if exception.environment.is_none() && !name.is_empty() { " in " (visible(name)) }
                }
            } } }
            div { dt { "first seen" } dd {
                (to_the_second(exception.first))
                @if !exception.version.is_empty() { " in " (visible(&exception.version)) }
            } }
            div { dt { "last seen" } dd { (ago(exception.last)) } }
        }
        (decided(exception))
        div.actions {
            (decisions::buttons(request, exception, status))
            @if exception.is_logged {
                a.button href=(request.link("/messages", &[("filter", &search)])) { "Show logs" }
            }
            (back)
        }
    } }
}

/// Renders the stack trace of the last occurrence.
async fn latest(request: RequestContext, exception: Exception) -> Result<Html, ViewError> {
    let found = read::last(&request, &exception).await?;
    let batch = found.batches.iter().find(|batch| batch.num_rows() > 0);
    let shown = batch.and_then(|batch| first_stack_trace(batch.column(0), batch.column(1)));
    shown.ok_or_else(|| ViewError::new("Its last occurrence can no longer be read."))
}

fn first_stack_trace(payloads: &ArrayRef, fields: &ArrayRef) -> Option<Html> {
    let payloads = arrow::compute::cast(payloads, &arrow::datatypes::DataType::Utf8).ok()?;
    exception::read(payloads.as_string::<i32>().value(0), entries(fields).ok()?.next()?, stack_trace)
}

fn stack_trace(thrown: &Thrown<'_>) -> Html {
    if thrown.chain.is_empty() && !thrown.stack.is_empty() {
        return html! {
            p { (text::cell(thrown.message)) }
            p.note { "The format of its stack trace is unknown, so it is grouped by its type and text." }
            (text::block(thrown.stack))
        };
    }
    if thrown.chain.is_empty() {
        return html! { p.note { "It was reported without a stack trace, so it is grouped by its type and text." } (text::block(thrown.message)) };
    }
    html! {
        @for (at, raised) in thrown.chain.iter().take(CAUSES_MAX + 1).enumerate() { div.raised {
            h3 {
                @if at > 0 { span.note { "Caused by " } (visible(raised.kind)) } @else { (visible(thrown.kind)) }
            }
            p { (text::cell(if at > 0 { raised.message } else { thrown.message })) }
            (frames(raised))
        } }
        details.sql { summary { "As it was printed" } (text::block(thrown.stack)) }
    }
}

/// Renders the frames, innermost first. The application's frames are marked, and long runs of library frames are
/// folded.
fn frames(raised: &Raised<'_>) -> Html {
    let shown = &raised.frames[..raised.frames.len().min(FRAMES_MAX)];
    let has_own = shown.iter().any(|frame| frame.is_own);
    html! {
        @for run in shown.chunk_by(|one, two| one.is_own == two.is_own) {
            @let list = html! { ul.frames { @for each in run { (frame(each)) } } };
            @if has_own && !run[0].is_own && run.len() > LIBRARY_FRAMES_MAX {
                details { summary { (run.len()) " frames in libraries" } (list) }
            } @else { (list) }
        }
        @if shown.len() < raised.frames.len() { p.note { (raised.frames.len() - shown.len()) " more frames" } }
    }
}

fn frame(frame: &Frame<'_>) -> Html {
    html! { li.own[frame.is_own] {
        b { (visible(if frame.function.is_empty() { "(anonymous)" } else { frame.function })) } " "
        @if !frame.line.is_empty() { span { (visible(frame.path)) ":" (visible(frame.line)) } " " }
        @if frame.is_own { span.badge.good { "in app" } }
    } }
}

fn trend(request: &RequestContext, exception: &Exception) -> Html {
    let range = &request.range;
    let bucket = range.bucket_seconds(super::BUCKETS);
    let times = request.bucket_starts(bucket);
    let values = times
        .iter()
        .map(|at| exception.trend.get(at).map(|count| *count as f64).or((*at <= request.now).then_some(0.0)))
        .collect();
    let chart = Chart {
        caption: format!("Occurrences per {}", span(bucket as f64)),
        times,
        series: vec![Series { name: "errors".to_owned(), values }],
        shape: Shape::Stack,
        range: Some((range.start, range.end)),
        ..Chart::default()
    };
    let links = Links { bucket: bucket * 1_000_000, ..Links::default() };
    html! { (chart.show_linked(&links)) (block::incomplete(request, range.start, &chart.times, bucket)) }
}

/// Renders bars of the occurrences by `version` or by `host`.
async fn shares(request: RequestContext, exception: Exception, column: &'static str) -> Result<Html, ViewError> {
    let found = read::shares(&request, &exception, column, LISTED_MAX + 1).await?;
    let listed = found.iter().take(LISTED_MAX).map(|read::Share { name, n }| {
        let label = html! { @if name.is_empty() { span.null { "not given" } } @else { (visible(name)) } };
        Bar { label, value: *n as f64, shown: grouped(*n) }
    });
    Ok(html! {
        (bars([column, "count"], &listed.collect::<Vec<_>>()))
        @if found.len() > LISTED_MAX { p.note { "The " (LISTED_MAX) " most frequent." } }
    })
}

/// Renders the latest traces in which a message or a span has the exception.
async fn traces(request: RequestContext, exception: Exception) -> Result<Html, ViewError> {
    let listed = read::traces(&request, &exception, LISTED_MAX).await?;
    if listed.is_empty() {
        return Ok(block::empty("No traces.", "Its messages name none, and no span has it."));
    }
    Ok(html! { table.data aria-label=(format!("Traces with {}", visible_plain(&exception.name))) {
        thead { tr { th scope="col" { "trace" } th scope="col" { "time" } } }
        tbody { @for (id, at) in &listed { tr {
            td.mono { a href=(request.link(&format!("/traces/{}", id.short()), &[])) { (id.short()) } }
            td.t { (ago(*at)) }
        } } }
    } })
}
