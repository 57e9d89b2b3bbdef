//! The trace search page: a form whose state is in the URL, a chart, and the results as traces or spans. Sorting
//! applies to all matches, not only to one page.
use super::matches::Matches;
use super::source::Source;
use super::{colour, downloads, duration_terms, format, list, searched, tabs, traces, upload};
use crate::cell::time;
use crate::part::bars::track;
use crate::part::block;
use crate::part::save::described;
use crate::part::scroll::ScrollTable;
use crate::part::search::empty::Searched;
use crate::part::search::{bar, reach, trace_limits, typed};
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use maud::{Html, html};
use metlog_engine::trace::{Span, Status, Value};
use metlog_model::table::Table;
use metlog_read::filter::Filter;
use metlog_reports::chart::{Description, Keys, all_of};
use metlog_traces::find::{Order, Search};

/// The number of results on a page, unless the URL gives another.
const LIMIT: usize = 50;
/// The most results on a page that the URL can ask for.
pub(super) const LIMIT_MAX: usize = 1_000;

/// The ID of the query bar's form. Controls that wait for data, such as the menu of services, are streamed later and
/// lie outside the form's element. They join the form through this ID.
const FORM: &str = "query";

/// The sort orders that the menu offers, each with a label.
const ORDERS: [(Order, &str); 6] = [
    (Order::Newest, "newest first"),
    (Order::Oldest, "oldest first"),
    (Order::Longest, "longest first"),
    (Order::Shortest, "shortest first"),
    (Order::MostSpans, "most spans first"),
    (Order::MostErrors, "most errors first"),
];

/// Parses a filter on spans. `name` identifies the filter in errors.
///
/// # Errors
/// If the filter is invalid.
pub(super) fn filter(text: &str, name: &str) -> Result<Filter, ViewError> {
    Filter::parse(Table::Spans, text).map_err(|error| ViewError::new(format!("{name}: {error}")))
}

/// Returns the search that the URL asks for.
///
/// # Errors
/// If the filter or a duration is invalid.
pub(super) fn wanted(request: &RequestContext) -> Result<Search, ViewError> {
    let filter = request.get("filter").map(|text| filter(text, "filter")).transpose()?;
    let nanos = |name: &str| -> Result<Option<u64>, ViewError> {
        let Some(text) = request.get(name) else { return Ok(None) };
        let parsed = metlog_traces::jaeger::duration(text).map_err(|why| ViewError::new(format!("{name}: {why}")))?;
        Ok(u64::try_from(parsed).ok())
    };
    let number = |name: &str, usual: usize| request.get(name).and_then(|text| text.parse().ok()).unwrap_or(usual);
    let micros_to_nanos = |at: i64| u64::try_from(at).unwrap_or_default().saturating_mul(1_000);
    let status = (request.get("errors") == Some("1")).then(|| ("error".to_owned(), "true".to_owned()));
    Ok(Search {
        service: request.get("service").map(str::to_owned),
        operation: request.get("operation").map(str::to_owned),
        tags: status.into_iter().collect(),
        filter,
        from: micros_to_nanos(request.range.start),
        until: micros_to_nanos(request.range.end).saturating_sub(1),
        duration_min: nanos("min")?,
        duration_max: nanos("max")?,
        trace_min: nanos("tracemin")?,
        trace_max: nanos("tracemax")?,
        order: request.get("sort").and_then(Order::from_name).unwrap_or_default(),
        limit: number("limit", LIMIT).clamp(1, LIMIT_MAX),
        offset: number("offset", 0),
        ..Search::default()
    })
}

/// Returns the text for the query bar: the filter, plus the limits on durations that the URL keeps in separate
/// parameters.
fn typed_search(request: &RequestContext) -> String {
    let filter = request.get("filter").map(|filter| typed::shown(request, Table::Spans, filter));
    all_of(filter.into_iter().chain(duration_terms(request)).chain(trace_limits::typed(request)))
}

pub(super) async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Traces");
    page.script("traces.js");
    page.now(html! {
        (tabs(&request))
        form.search id=(FORM) method="get" action="/traces" role="search" {
            @let example = "a trace ID, words, error:true, duration>500ms, trace.duration>2s";
            (bar::show("filter", &typed_search(&request), example, None))
            (request.frame(&[]))
            (typed::marker(Table::Spans))
        }
    });
    page.later("Search", form(request.clone()));
    let mut search = wanted(&request);
    if let Ok(search) = &mut search
        && let Some(filter) = search.filter.clone()
    {
        let narrowed = reach::narrowed(&request, &filter, &Search { filter: None, ..search.clone() }.condition()).await;
        page.now(reach::note(&request, narrowed.is_some()));
        search.filter = narrowed.or(Some(filter));
    }
    let matches = search.map(|search| Matches::new(&request, search));
    // The page is streamed in order, so send the results first, where they do not wait for the chart. The style sheet
    // moves the chart above them.
    page.begin("found-traces");
    page.later("Results", results(request.clone(), matches.clone()));
    // If nothing is found, add hints on why. The hints come from counts of spans, so a search that limits the duration
    // of whole traces gets none.
    if let Some(search) = wanted(&request).ok().filter(|search| !search.has_trace_duration()) {
        let others = Search { filter: None, from: 0, until: u64::MAX, ..search }.condition();
        page.if_empty(Searched::new(&request, Table::Spans, "filter").and(others).explain());
    }
    if let Ok(matches) = matches {
        let title = matches.title();
        page.card(&title, block::extras(&title), matches.chart());
    }
    page.end();
    page.now(html! {
        details.card {
            summary { "Open a trace file" }
            (upload::form(&request, ""))
        }
    });
    page
}

async fn form(request: RequestContext) -> Result<Html, ViewError> {
    let traces = traces(&request)?;
    let services = traces.services().await?;
    let service = request.get("service");
    let operations = match service {
        Some(service) => traces.operations(Some(service), None).await?,
        None => Vec::new(),
    };
    let mut names: Vec<&str> = operations.iter().map(|operation| operation.name.as_str()).collect();
    names.dedup();
    let value = |name: &str| request.get(name).unwrap_or_default().to_owned();
    let sort = request.get("sort").and_then(Order::from_name).unwrap_or_default();
    Ok(html! {
        div.find-traces {
            label { "Service"
                select name="service" form=(FORM) data-submits {
                    option value="" { "all" }
                    @for name in &services { option value=(name) selected[service == Some(name)] { (visible(name)) } }
                }
            }
            label { "Operation"
                input name="operation" form=(FORM) list="operations" value=(value("operation")) autocomplete="off";
                datalist #operations { @for name in names { option value=(name) {} } }
            }
            label { "Show"
                select name="results" form=(FORM) data-submits {
                    option value="" { "traces" }
                    option value="spans" selected[request.get("results") == Some("spans")] { "spans" }
                }
            }
            label { "Order"
                select name="sort" form=(FORM) data-submits {
                    @for (order, words) in ORDERS { option value=(order.name()) selected[order == sort] { (words) } }
                }
            }
            label.check {
                @let has_errors = request.get("errors") == Some("1");
                input type="checkbox" name="errors" form=(FORM) value="1" checked[has_errors] data-submits;
                "errors only"
            }
            span.files { (save_links(&request)) a href=(request.link("/traces", &[("filter", "")])) { "Clear" } }
        }
        (typed::hint(&request, Table::Spans, "filter"))
        div.saved hidden { h3 { "Saved searches" } ul {} }
    })
}

/// Renders the links that save the number of matching spans as an alert, a panel or a report. A search by trace
/// duration gets none, because a filter on spans cannot express that limit.
fn save_links(request: &RequestContext) -> Html {
    let is_of_spans = wanted(request).is_ok_and(|search| !search.has_trace_duration());
    let keys = Keys::new([("of", "spans"), ("filter", &searched(request))]);
    let chart = Description::from_keys(&keys).ok().filter(|_| is_of_spans);
    chart.map(|chart| described::save_links(request, &chart, &chart.keys)).unwrap_or_default()
}

async fn results(request: RequestContext, matches: Result<Matches, ViewError>) -> Result<Html, ViewError> {
    match request.get("results") {
        Some("spans") => of_spans(&request, &matches?.search).await,
        _ => of_traces(&request, &matches?).await,
    }
}

async fn of_traces(request: &RequestContext, matches: &Matches) -> Result<Html, ViewError> {
    let search = &matches.search;
    let ids = matches.page().await?;
    let found = traces(request)?.summaries(&ids, false).await?;
    if found.is_empty() {
        let advice = "Choose a longer time range, or fewer conditions.";
        return Ok(block::empty("No traces found.", advice));
    }
    Ok(html! {
        (list::show(request, &Source::Stored, &found, search.order))
        (pages(request, search, found.len()))
    })
}

/// Renders links to the previous and next pages, and to downloads.
fn pages(request: &RequestContext, search: &Search, shown: usize) -> Html {
    let before = search.offset.saturating_sub(search.limit);
    html! {
        p.pages {
            @if search.offset > 0 { a.button rel="prev" href=(request.here_with(&[("offset", &before.to_string())])) { "Previous" } }
            span.note { (search.offset + 1) " to " (search.offset + shown) }
            @if shown >= search.limit {
                a.button rel="next" href=(request.here_with(&[("offset", &(search.offset + shown).to_string())])) { "Next" }
            }
            span.files { (downloads(|format| request.moved_to("/traces/export", &[("format", format), ("limit", ""), ("offset", "")]))) }
        }
    }
}

/// Renders the attributes in which the search has found a word.
fn matching_attributes(span: &Span, search: &Search) -> Html {
    let Some(filter) = &search.filter else { return html! {} };
    let texts = span.attributes.iter().filter_map(|attribute| match &attribute.value {
        Value::Text(text) => Some((attribute.key.as_str(), text.as_str())),
        _ => None,
    });
    html! { span.details { @for (_, shown) in reach::matches(filter, texts) { (shown) } } }
}

async fn of_spans(request: &RequestContext, search: &Search) -> Result<Html, ViewError> {
    let found = traces(request)?.found_spans(search).await?;
    let spans = found.plain();
    if spans.is_empty() {
        return Ok(block::empty("No spans found.", "Choose a longer time range, or fewer conditions."));
    }
    let longest = spans.iter().map(Span::duration).max().unwrap_or_default().max(1);
    let sorting = |order: &str, title: &str| html! { a href=(request.here_with(&[("sort", order)])) { (title) } };
    let link = |span: &Span| {
        let id = span.span_id.to_string();
        request.link(&format!("/traces/{}", span.trace_id.short()), &[("span", &id)])
    };
    Ok(html! {
        (block::partial(found.partial.as_deref()))
        @let table = ScrollTable::new("Spans", "data spans").texts([sorting("newest", "start")])
            .texts(["service", "operation", "kind"]).numbers([sorting("longest", "duration")]).texts(["status"]);
        (table.show(html! { @for span in &spans { tr {
            td.t { (time((span.start / 1_000).cast_signed())) }
            td { span class={ "service " (colour(&span.service)) } { (visible(&span.service)) } }
            td.name { a href=(link(span)) { (visible(&span.name)) } " " (matching_attributes(span, search)) }
            td { (span.kind.word()) }
            td.n { (format::nanos(span.duration())) (track(span.duration() as f64 / longest as f64)) }
            td { @if span.status == Status::Error { span.badge.bad { "error" } " " (visible(&span.status_message)) } @else { (span.status.word()) } }
        } } }))
        (pages(request, search, spans.len()))
    })
}
