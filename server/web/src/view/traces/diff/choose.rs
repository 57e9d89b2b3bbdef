//! Offers traces to compare a trace with: others of the same operation, one by its ID, and one from a file.
use super::Side;
use crate::part::block;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::view::page::Page;
use crate::view::traces::source::Source;
use crate::view::traces::{DIFF, list, traces, upload};
use maud::{Html, html};
use metlog_model::time::HOUR;
use metlog_traces::find::{Search, Summary};

/// The most traces in one list.
const OFFERED_MAX: usize = 20;

/// Renders the form that takes the traces' IDs or addresses. `given` are those that the URL has.
pub(super) fn form(request: &RequestContext, given: &[&str]) -> Html {
    html! { form.inline.two-traces method="get" action=(DIFF) {
        (request.frame(&[]))
        @for (place, label) in ["Trace A", "Trace B"].into_iter().enumerate() {
            label { (label)
                input name="trace" value=[given.get(place)] placeholder="ID or address" required autocomplete="off" spellcheck="false";
            }
        }
        button type="submit" { "Compare" }
    } }
}

/// Adds the lists of traces to compare `first` with, and the form for a file.
pub(super) fn offer(page: &mut Page, request: &RequestContext, first: &Side) {
    let id = first.outline.trace.id;
    let name = first.source.name(id).to_string();
    if let Source::Uploaded(file) = &first.source
        && file.traces.summaries().len() > 1
    {
        let others = file.traces.summaries().iter().filter(|trace| trace.id != id);
        let others: Vec<Summary> = others.take(OFFERED_MAX).cloned().collect();
        let body = html! {
            (choices(request, &first.source, "Traces of the same file", &others, &name))
            p { a href=(request.link(&upload::path(file), &[("trace", &name)])) { "All traces of the file" } }
        };
        page.now(block::card("same-file", "Traces of the same file", "", body));
    }

    page.later("Stored traces of the same operation", stored(request.clone(), similar(request, first), name.clone()));
    page.now(block::card("file", "A trace from a file", "", upload::form(request, &name)));
}

/// Returns the search for traces like `first`. It covers the page's range, and for a stored trace also the hour around
/// that, since a trace's page is reached by its ID, whatever the range.
fn similar(request: &RequestContext, first: &Side) -> Search {
    let trace = &first.outline.trace;
    let root = trace.root().map(|root| &trace.spans[root]);
    let mut range = request.range.start..request.range.end;
    let start = (trace.start() / 1_000).cast_signed();
    if matches!(first.source, Source::Stored) && !range.contains(&start) {
        range = start - HOUR / 2..start + HOUR / 2;
    }

    let nanos = |micros: i64| u64::try_from(micros).unwrap_or_default().saturating_mul(1_000);
    Search {
        service: root.map(|root| metlog_traces::find::shown_service(&root.service).to_owned()),
        operation: root.map(|root| root.name.clone()),
        from: nanos(range.start),
        until: nanos(range.end),
        limit: OFFERED_MAX + 1,
        ..Search::default()
    }
}

async fn stored(request: RequestContext, search: Search, first: String) -> Result<Html, ViewError> {
    let traces = traces(&request)?;
    let (mut ids, _) = traces.search(&search).await?;
    ids.retain(|id| id.short() != first);
    ids.truncate(OFFERED_MAX);
    let found = traces.summaries(&ids, false).await?;
    if found.is_empty() {
        let advice = "Choose a longer time range, give a trace's ID above, or tick two traces in a search.";
        return Ok(block::empty("No other trace has this operation.", advice));
    }
    Ok(choices(&request, &Source::Stored, "Stored traces", &found, &first))
}

fn choices(request: &RequestContext, source: &Source, label: &str, traces: &[Summary], first: &str) -> Html {
    list::choices(request, source, label, traces, |second| request.link(DIFF, &[("trace", first), ("trace", second)]))
}
