//! Renders a list of traces, in which two can be ticked and compared.
use super::source::Source;
use super::{DIFF, colour, format};
use crate::cell::time;
use crate::part::bars::track;
use crate::part::scroll::ScrollTable;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_reports::number::grouped;
use metlog_traces::find::{Order, Summary};

/// The most services that are named in a trace's row.
const SERVICES_MAX: usize = 6;

/// Renders the list. `sorted` is its order, which a click on a heading changes through the URL's `sort`.
pub(super) fn show(request: &RequestContext, source: &Source, traces: &[Summary], sorted: Order) -> Html {
    let heading = |order: Order, title: &str| {
        html! {
            th.n[order != Order::Newest] scope="col" aria-sort=[(sorted == order).then_some("descending")] {
                a href=(request.here_with(&[("sort", order.name()), ("offset", "")])) { (title) }
            }
        }
    };
    let headings = html! {
        (heading(Order::Newest, "start")) th scope="col" { "trace" } (heading(Order::Longest, "duration"))
        (heading(Order::MostSpans, "spans")) (heading(Order::MostErrors, "errors")) th scope="col" { "services" }
    };
    let tick = |trace: &Summary| {
        let label = format!("Compare trace {}", trace.id.short());
        html! { input type="checkbox" name="trace" value=(source.name(trace.id).to_string()) aria-label=(label); }
    };
    html! { form.ticked-traces method="get" action=(DIFF) {
        (request.frame(&[]))
        (rows(request, source, ScrollTable::new("Traces", "data spans").cells(headings), traces, tick))
        p { button type="submit" { "Compare two ticked traces" } }
    } }
}

/// Renders a list in which each trace has a button, to the address that `choose` returns for its name.
pub(super) fn choices(
    request: &RequestContext,
    source: &Source,
    label: &str,
    traces: &[Summary],
    choose: impl Fn(&str) -> String,
) -> Html {
    let table = ScrollTable::new(label, "data spans").texts(["start", "trace"]);
    let table = table.numbers(["duration", "spans", "errors"]).texts(["services"]);
    rows(request, source, table, traces, |trace| {
        html! { a.button href=(choose(&source.name(trace.id).to_string())) {
            "Compare" span.sr { " with " (trace.id.short()) }
        } }
    })
}

fn rows(
    request: &RequestContext,
    source: &Source,
    table: ScrollTable,
    traces: &[Summary],
    action: impl Fn(&Summary) -> Html,
) -> Html {
    let longest = traces.iter().map(Summary::duration).max().unwrap_or_default().max(1);
    table.actions(true).show(html! { @for trace in traces { tr {
        td.t { (time((trace.start / 1_000).cast_signed())) }
        td.name {
            a href=(request.link(&source.name(trace.id).path(), &[])) {
                @if trace.root_name.is_empty() { em { "no root yet" } } @else { (visible(&trace.root_service)) ": " (visible(&trace.root_name)) }
            }
            " " span.note.mono { (format::short_id(trace.id)) }
        }
        td.n { (format::nanos(trace.duration())) (track(trace.duration() as f64 / longest as f64)) }
        td.n data-label="spans" { (grouped(trace.spans)) }
        td.n data-label="errors" { @if trace.errors > 0 { span.badge.bad { (grouped(trace.errors)) } } @else { "0" } }
        td {
            @for service in trace.services.iter().take(SERVICES_MAX) {
                span class={ "service " (colour(&service.name)) } { (visible(&service.name)) " " (service.spans) } " "
            }
            @if trace.services.len() > SERVICES_MAX { span.note { "and " (trace.services.len() - SERVICES_MAX) " more" } }
        }
        td.action { (action(trace)) }
    } } })
}
