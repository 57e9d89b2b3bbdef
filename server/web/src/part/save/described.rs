//! Builds the links of a described chart. They lead to the chart's controls, rows and query, and to the forms that save
//! the chart.
//!
//! The chart's keys appear as the parameters of a chart page's URL, and with a prefix as the fields of the report form.
use super::{alert_link, report_links};
use crate::part::block;
use crate::part::source::{in_explore, report_in_explore};
use crate::request::RequestContext;
use maud::{Html, html};
use metlog_read::as_typed;
use metlog_read::filter::Filter;
use metlog_reports::chart::{Description, Events, Keys, Kind, Source};
use metlog_reports::number::length;
use metlog_reports::statement::Prepared;

/// The prefix of a description's keys in a report's form.
pub(crate) const PREFIX: &str = "query.";
/// The most characters in a suggested title, which leaves room below the form's limit.
const TITLE_MAX: usize = 150;

type Fields = Vec<(String, String)>;

pub(crate) fn borrowed(fields: &[(String, String)]) -> Vec<(&str, &str)> {
    fields.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}

/// Returns a copy of the request with the [time range that the chart reads](Description::range).
pub(crate) fn with_its_range(request: &RequestContext, chart: &Description) -> RequestContext {
    RequestContext { range: chart.range(&request.range, request.calendar(), request.now), ..request.clone() }
}

/// Returns the query for a chart's table. `request` must come from [`with_its_range`].
pub(crate) fn prepared(request: &RequestContext, chart: &Description) -> Prepared {
    chart.statement(&request.range, request.now).over(&request.range)
}

/// Returns the URL of the page that shows the chart with these keys.
pub(crate) fn address(request: &RequestContext, keys: &Keys) -> String {
    let path = match (keys.kind(), Source::from_keys(keys)) {
        ("list", _) => "/messages",
        ("exceptions", _) => "/exceptions",
        ("incidents", _) => metlog_incidents::PAGE,
        ("metric", _) => "/series",
        // This chart uses PromQL, where OpenTelemetry metrics have other names than the Metrics page (`/series`) lists.
        // So link to the page that shows only the chart.
        ("scraped", _) => return request.link_with_range("/series/chart", &Vec::from_iter(keys.pairs())),
        (_, Source::Spans) => "/traces/chart",
        (_, Source::Counters) => "/series/chart",
        _ => "/messages/chart",
    };
    let is_implied = |key: &str| key == "type" || (key == "of" && keys.report().is_none());
    request.link_with_range(path, &Vec::from_iter(keys.pairs().filter(|(key, _)| !is_implied(key))))
}

/// Returns the URL of the rows of a chart's source that match a search, or `None` if the search exceeds the limits of a
/// filter.
pub(crate) fn rows(request: &RequestContext, events: &Events, search: &str) -> Option<String> {
    let table = events.source.table();
    match &events.report {
        Some(report) => Some(report_in_explore(request, report, &Filter::parse_own_columns(search).ok()?.to_sql())),
        None if events.source == Source::Counters => {
            Some(in_explore(request, table, &events.of_counters(&Filter::parse(table, search).ok()?)))
        }
        None => stored_rows(request, events.source, search),
    }
}

/// Like [`rows`], for a source that is a stored table.
pub(crate) fn stored_rows(request: &RequestContext, source: Source, search: &str) -> Option<String> {
    let filter = Filter::parse(source.table(), search).ok()?;
    match source {
        Source::Logs => Some(request.link_with_range("/messages", &[("filter", search)])),
        Source::Spans => Some(request.link_with_range("/traces", &[("filter", search), ("results", "spans")])),
        Source::Counters => Some(in_explore(request, source.table(), &format!("({})", filter.to_sql()))),
        Source::Report => None,
    }
}

pub(crate) fn suggested_title(words: &str) -> String {
    words.chars().take(TITLE_MAX).collect()
}

/// Returns the initial fields of the report form for a chart.
pub(crate) fn fields(keys: &Keys, title: &str) -> Fields {
    let mut fields = keys.clone().with("kind", keys.kind()).to_fields(PREFIX);
    fields.push(("title".to_owned(), suggested_title(title)));
    fields
}

/// Returns the initial fields of the alert form for a chart.
fn alert_fields(chart: &Description) -> Fields {
    // An alert compares a single value with its threshold. If the chart has several statistics or percentiles, take the
    // last.
    let single = match &chart.kind {
        Kind::Metric(metric) => metric.statistics.last().map(|last| chart.with("stat", &last.name())),
        _ => chart.keys.get("measure").and_then(|all| Some(chart.with("measure", all.rsplit_once(',')?.1))),
    };
    let single = single.and_then(Result::ok);
    let chart = single.as_ref().unwrap_or(chart);
    // Leave the title empty. Saving then names the alert after its measure and filter, which the user may still change.
    let mut fields = fields(&chart.keys, "");
    fields.extend(chart.alert_window().map(|seconds| ("alert.window".to_owned(), length(seconds))));
    match &chart.kind {
        // An alert on a count of search results should fire on the first match by default.
        Kind::Grouped(it) if it.is_count() => {
            fields.push(("alert.threshold".to_owned(), "0".to_owned()));
        }
        Kind::Funnel(_) => fields.push(("alert.comparison".to_owned(), "<".to_owned())),
        _ => {}
    }
    fields
}

/// Renders the links that save a chart as an alert, a panel or a report. A panel or report gets the keys `shown`, which
/// can have display settings besides the chart's own keys. The link for an alert is left out if the chart cannot become
/// an alert.
pub(crate) fn save_links(request: &RequestContext, chart: &Description, shown: &Keys) -> Html {
    let with_typed = |keys: &Keys| keys.clone().with_typed(request.all(as_typed::KEY));
    let Ok(chart) = &Description::from_keys(&with_typed(&chart.keys)) else { return html! {} };
    let shown = &with_typed(shown);
    html! {
        @if chart.alert_statement(false).is_ok() { (alert_link(request, &borrowed(&alert_fields(chart)))) }
        (report_links(request, &borrowed(&fields(shown, &chart.title()))))
    }
}

/// Returns the URL that downloads the chart's numbers.
pub(crate) fn file(request: &RequestContext, chart: &Description, format: &str) -> String {
    let fields = chart.keys.to_fields(PREFIX);
    request.link_with_range("/explore/export", &[&[("format", format)], borrowed(&fields).as_slice()].concat())
}

/// Renders a link that opens the chart's query in Explore, a link that downloads the numbers, and the toggle that shows
/// the chart's footnotes.
pub(crate) fn query_links(request: &RequestContext, chart: &Description) -> Html {
    let read = with_its_range(request, chart);
    let statement = chart.statement(&read.range, read.now);
    let in_editor = read.link_with_range("/explore", &[statement.pair()]);
    html! {
        a href=(in_editor) { "Show " (statement.language.title()) }
        a href=(file(request, chart, "spreadsheet")) download { "CSV" }
        (block::extras("the chart"))
    }
}

/// Renders all links for saving and exporting a chart.
pub(crate) fn actions(request: &RequestContext, chart: &Description) -> Html {
    html! { span.files { (save_links(request, chart, &chart.keys)) (query_links(request, chart)) } }
}
