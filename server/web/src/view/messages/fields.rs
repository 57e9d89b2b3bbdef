//! The sidebar of columns and fields with their most frequent values. A click on a value narrows the search to the
//! messages with that value, or to those without it.
use super::columns::toggled;
use super::counts::Counts;
use super::facets::{CHARACTERS_MAX, Facet};
use super::newest::{Newest, Sample};
use crate::part::bars::track;
use crate::part::block;
use crate::part::colour::severity_label;
use crate::part::messages::title;
use crate::part::save::described;
use crate::part::search::Search;
use crate::partial::SharedQuery;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::{visible, visible_plain, without_colours};
use futures::join;
use maud::{Html, html};
use metlog_read::extract;
use metlog_read::filter::Operator;
use metlog_reports::chart::Keys;
use metlog_reports::number::grouped;
use std::sync::Arc;

/// The most fields that the sidebar lists.
const FIELDS_MAX: usize = 60;
/// The most characters that are shown of one value.
const VALUE_CHARACTERS_MAX: usize = 60;
/// How the keys of the fields begin that describe the sender rather than the message.
pub(super) const RESOURCE: &str = "resource.";

pub(super) async fn lists(
    request: RequestContext,
    search: Search,
    newest: SharedQuery<Arc<Newest>>,
    counts: SharedQuery<Arc<Counts>>,
) -> Result<Html, ViewError> {
    let sample = async {
        let newest = newest.get().await?;
        let sample = newest.sample(&request, &search, FIELDS_MAX).await?;
        Ok::<_, ViewError>((newest, sample))
    };
    let (sample, counts) = join!(sample, counts.get());

    // On a server that only shows a few log files, many columns have the same value in every line. Hide such columns
    // and fields, because filtering by them would change nothing.
    let is_constant = |facet: &Facet, rows: u64| {
        request.site.has_only_logs && facet.distinct == 1 && facet.total == rows && !facet.is_cut
    };
    let list = |facet: &Facet, is_sample: bool| list_of(&request, &search, facet, is_sample);
    let exact = |facet: &Facet, total: u64| html! { @if !is_constant(facet, total) { (list(facet, false)) } };

    let of_sample = |(newest, sample): (Arc<Newest>, Sample)| {
        let Sample { messages, has_more, mut facets, fields } = sample;
        let unlisted = fields - facets.len() as u64;
        facets.retain(|field| !is_constant(field, messages) && !newest.extracted.contains(&field.column));
        facets.sort_by_key(|field| is_added_by_library(&field.column));
        let of_sender = Vec::from_iter(facets.extract_if(.., |field| title(&field.column).starts_with(RESOURCE)));
        [
            html! { @for field in &newest.extracted_facets() { (list(field, newest.has_more())) } },
            html! {
                @if has_more && (unlisted > 0 || !facets.is_empty()) {
                    p.note.apart { "Fields in a sample, the newest " (grouped(messages)) " messages:" }
                }
                @for field in &facets { (list(field, has_more)) }
                @if unlisted > 0 { p.note { (grouped(unlisted)) " more" } }
            },
            html! {
                @if !of_sender.is_empty() { p.note.apart { "Resource" } }
                @for field in &of_sender { (list(field, has_more)) }
            },
        ]
    };
    let [extracted, own, of_sender] = sample.map_or_else(|error| [html! {}, block::error(&error), html! {}], of_sample);

    Ok(html! {
        (extracted)
        @match &counts {
            Ok(counts) => (exact(&counts.services, counts.total)),
            Err(error) => (block::error(error)),
        }
        (own)
        @if let Ok(counts) = &counts {
            @for column in &counts.columns { (exact(column, counts.total)) }
            @if counts.tokens.distinct > 0 { (exact(&counts.tokens, counts.total)) }
        }
        (of_sender)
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
            @if facet.has_long_values { p.note { "Values of over " (CHARACTERS_MAX) " characters are not listed." } }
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
