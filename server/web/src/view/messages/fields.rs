//! The sidebar of columns and fields with their most frequent values. A click on a value narrows the search to the
//! messages with that value, or to those without it.
use super::columns::toggled;
use super::facets::{self, Facet, SAMPLE};
use crate::part::bars::track;
use crate::part::block;
use crate::part::colour::severity_label;
use crate::part::messages::title;
use crate::part::save::described;
use crate::part::search::Search;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::{visible, visible_plain, without_colours};
use futures::future::try_join_all;
use futures::join;
use maud::{Html, html};
use metlog_read::extract;
use metlog_read::filter::Operator;
use metlog_reports::chart::{Field, Keys};
use metlog_reports::number::grouped;
use std::collections::BTreeSet;

/// The most fields that the sidebar lists.
const FIELDS_MAX: usize = 60;
/// The most characters that are shown of one value.
const VALUE_CHARACTERS_MAX: usize = 60;
/// How the keys of the fields begin that describe the sender rather than the message.
pub(super) const RESOURCE: &str = "resource.";

pub(super) async fn lists(request: RequestContext, search: Search) -> Result<Html, ViewError> {
    let condition = search.condition(&request);
    let names = BTreeSet::from_iter(extract::all(&search.filter).into_iter().map(|it| format!("fields.{}", it.name)));
    let count = |name: &String| facets::extracted(&request, &condition, Field::from_search(&search.filter, name));
    let (extracted, services, columns, tokens, fields) = join!(
        try_join_all(Vec::from_iter(names.iter().map(count))),
        facets::services(&request, &condition),
        facets::columns(&request, &condition),
        facets::tokens(&request, &condition),
        facets::fields(&request, &condition, FIELDS_MAX)
    );
    // Fields are counted only in the newest `SAMPLE` messages, so their counts are exact only if at most `SAMPLE`
    // messages match. The number of matches is the total over all services, since each message has exactly one.
    let is_sample = !services.as_ref().is_ok_and(|all| !all.is_cut && all.total <= SAMPLE);
    // On a server that only shows a few log files, many columns have the same value in every line. Hide such columns
    // and fields, because filtering by them would change nothing.
    let total = services.as_ref().map_or(0, |all| all.total);
    let is_constant =
        |facet: &Facet, rows: u64| request.site.has_only_logs && facet.distinct == 1 && facet.total == rows;
    let mut of_sender = Vec::new();
    let fields = fields.map(|(mut fields, count)| {
        let hidden = fields
            .extract_if(.., |field| is_constant(field, total.min(SAMPLE)) || names.contains(&field.column))
            .count();
        fields.sort_by_key(|field| is_added_by_library(&field.column));
        of_sender.extend(fields.extract_if(.., |field| title(&field.column).starts_with(RESOURCE)));
        (fields, count - (hidden + of_sender.len()) as u64)
    });
    let exact = |facet: &Facet| html! { @if !is_constant(facet, total) { (list_of(&request, &search, facet, false)) } };
    let parts = [
        extracted.map(|fields| html! { @for field in &fields { (list_of(&request, &search, field, is_sample)) } }),
        services.map(|services| exact(&services)),
        fields.map(|(fields, count)| html! {
            @if count > 0 && is_sample { p.note.apart { "Fields in a sample, the newest " (grouped(SAMPLE)) " messages:" } }
            @for field in &fields { (list_of(&request, &search, field, is_sample)) }
            @if count > fields.len() as u64 { p.note { (grouped(count - fields.len() as u64)) " more" } }
        }),
        columns.map(|columns| html! { @for column in &columns { (exact(column)) } }),
        tokens.map(|tokens| html! { @if tokens.distinct > 0 { (exact(&tokens)) } }),
    ];
    Ok(html! {
        @for part in parts { (part.unwrap_or_else(|error| block::error(&error))) }
        @if !of_sender.is_empty() { p.note.apart { "Resource" } }
        @for field in &of_sender { (list_of(&request, &search, field, is_sample)) }
    })
}

/// Returns true for a field that client libraries add automatically. The application's own fields are listed first.
fn is_added_by_library(column: &str) -> bool {
    let key = title(column);
    ["trace_id", "span_id", "severity_text"].contains(&key)
        || ["service.", "exception.", "scope."].iter().any(|start| key.starts_with(start))
}

/// Formats a count, with a plus sign if the true count may be higher.
fn at_least(count: u64, may_be_more: bool) -> String {
    format!("{}{}", grouped(count), if may_be_more { "+" } else { "" })
}

/// Renders the values of one column or field. Fields start collapsed.
fn list_of(request: &RequestContext, search: &Search, facet: &Facet, is_sample: bool) -> Html {
    let column = facet.column.as_str();
    let values = &facet.values;
    let may_have_more = is_sample || facet.is_cut;
    let unlisted = facet.distinct - values.len() as u64;
    let most = values.first().map_or(1, |(_, n)| *n).max(1) as f64;
    let shown = title(column);
    let listed = if column == "token" { "tokens" } else { column };
    let extractions = column.strip_prefix("fields.").map(|key| extract::of_key(&search.filter, key));
    let is_number = extractions.iter().flatten().any(|extraction| extraction.is_number);
    html! {
        details.facet open[extractions.is_none_or(|all| !all.is_empty())] {
            summary {
                span.name title=(visible_plain(shown)) { (visible(shown.strip_prefix(RESOURCE).unwrap_or(shown))) }
                span.note { (at_least(facet.distinct, may_have_more)) }
            }
            a.column href=(toggled(request, listed)) { "column" }
            ul { @for (value, count) in values { li {
                a.in href=(search.with(request, column, Operator::Equal, value)) title=(format!("Only {}", visible_plain(&label(column, value)))) {
                    span.value { (value_of(column, value)) } span.count { (at_least(*count, is_sample)) } (track(*count as f64 / most))
                }
                a.out href=(search.with(request, column, Operator::NotEqual, value)) title=(format!("Without {}", visible_plain(&label(column, value)))) { "−" span.sr { " Without " (visible_plain(&label(column, value))) } }
            } } }
            @if unlisted > 0 { p.note { (at_least(unlisted, may_have_more)) " more" } }
            @let top = Keys::new([("filter", search.text.as_str()), ("by", column), ("show", "top")]);
            @if search.selection.is_none() { a.top-list href=(described::address(request, &top)) { "top list" } }
            @if is_number && search.selection.is_none() {
                @let mean = Keys::new([("filter", search.text.as_str()), ("measure", "mean"), ("field", shown)]);
                " · " a.top-list href=(described::address(request, &mean)) { "chart" }
            }
        }
    }
}

fn label(column: &str, value: &str) -> String {
    if column == "severity" { severity_label(value) } else { without_colours(value).into_owned() }
}

fn value_of(column: &str, value: &str) -> Html {
    let label = label(column, value);
    if label.is_empty() {
        return html! { span.null { "(empty)" } };
    }
    let cut: String = label.chars().take(VALUE_CHARACTERS_MAX).collect();
    html! { (visible(&cut)) @if cut.len() < label.len() { "…" } }
}
