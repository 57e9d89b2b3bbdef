//! The search box for messages, with error messages, removable terms and the generated SQL. The submodules hold the
//! parts that other search boxes share.
pub(crate) mod bar;
pub(crate) mod choices;
pub(crate) mod complete;
mod count;
pub(crate) mod empty;
pub(crate) mod names;
pub(crate) mod reach;
pub(crate) mod trace_limits;
pub(crate) mod typed;

use crate::part::colour::severity_label;
use crate::part::save::described;
use crate::query::examples;
use crate::request::RequestContext;
use crate::text::{visible, visible_lines, visible_plain};
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_read::filter::{Filter, FilterError, Operator, term};
use metlog_reports::chart::{Description, Keys, List};
use metlog_reports::parameter::{fill, of_range, time_zone};

/// The Logs page.
pub(crate) const PATH: &str = "/messages";
/// The page that applies the same filter to live messages.
pub(crate) const LIVE: &str = "/live";
/// The URL parameters that stay when the filter changes.
pub(crate) const KEPT: [&str; 4] = ["by", "columns", "sort", "where"];

/// The columns of a download if the user has chosen none.
const DOWNLOADED: &str = "severity,service,type,logger,hostname,pid,tokens,payload,fields";

/// A search for messages, parsed from the URL.
#[derive(Debug, Clone)]
pub(crate) struct Search {
    /// The path of the page that has the search box.
    pub(crate) path: &'static str,
    /// The search text from the URL.
    pub(crate) text: String,
    /// The parsed search. Matches all messages if `text` is invalid.
    pub(crate) filter: Filter,
    pub(crate) error: Option<FilterError>,
    /// A further condition in SQL, with which a click on a report's chart selects the messages behind it. Such a search
    /// cannot be saved or watched live.
    pub(crate) selection: Option<String>,
    /// The filter that this page's queries use instead, if the fields are [too much to read](reach).
    pub(crate) narrowed: Option<Filter>,
}

impl Search {
    pub(crate) fn new(request: &RequestContext, path: &'static str) -> Search {
        let text = request.get("filter").unwrap_or_default().to_owned();
        let selection = request.get("where").filter(|_| path == PATH).map(str::to_owned);
        let (filter, error) = match Filter::parse(Table::Messages, &text) {
            Ok(filter) => (filter, None),
            Err(error) => (Filter::all(Table::Messages), Some(error)),
        };
        Search { path, text, filter, error, selection, narrowed: None }
    }

    /// Narrows the search to the text if the range has too many fields to read. [`Search::form`] then says so.
    pub(crate) async fn within_reach(self, request: &RequestContext) -> Search {
        let narrowed = reach::narrowed(request, &self.filter, &request.range.condition("timestamp")).await;
        Search { narrowed, ..self }
    }

    /// Returns the SQL condition for messages that are in the range and match the search.
    pub(crate) fn condition(&self, request: &RequestContext) -> String {
        let filter = self.narrowed.as_ref().unwrap_or(&self.filter);
        format!("{} and ({}){}", request.range.condition("timestamp"), filter.to_sql(), self.and_selected(request))
    }

    /// Returns the SQL that adds the selection to a condition, or the empty string if there is none.
    pub(crate) fn and_selected(&self, request: &RequestContext) -> String {
        let Some(selection) = &self.selection else { return String::new() };
        // The selection is arbitrary SQL from the URL. As in Explore, the query runs with the user's own permissions.
        let mut values = of_range(&request.range);
        values.push(time_zone(request.calendar()));
        format!(" and ({})", fill(selection, &values).sql)
    }

    /// Returns the URL of this search at another path, with further or changed parameters.
    pub(crate) fn link(&self, request: &RequestContext, path: &str, changes: &[(&str, &str)]) -> String {
        let mut parameters = vec![("filter", self.text.as_str())];
        parameters.extend(KEPT.map(|name| (name, request.get(name).unwrap_or_default())));
        parameters.retain(|(name, _)| changes.iter().all(|(changed, _)| changed != name));
        request.link(path, &[changes, &parameters].concat())
    }

    /// Returns this page's URL with a term added to the filter.
    pub(crate) fn with(&self, request: &RequestContext, column: &str, operator: Operator, value: &str) -> String {
        let part = Filter::parse(Table::Messages, &term(column, operator, value));
        let filter = part.map_or_else(|_| self.filter.clone(), |part| self.filter.clone().and(part));
        self.here(request, &filter.to_string())
    }

    fn here(&self, request: &RequestContext, filter: &str) -> String {
        self.link(request, self.path, &[("filter", filter)])
    }

    pub(crate) fn form(&self, request: &RequestContext) -> Html {
        html! {
            form.search method="get" action=(self.path) role="search" {
                @let error = self.error.as_ref().map(|_| "filter-error");
                (bar::show("filter", &typed::shown(request, Table::Messages, &self.text), "words, an ID, -word, user:u3, severity<=warning", error))
                (request.frame(&KEPT))
                (typed::marker(Table::Messages))
            }
            @if let Some(error) = &self.error { (self.wrong(request, error)) }
            (typed::hint(request, Table::Messages, "filter"))
            (reach::note(request, self.narrowed.is_some()))
            div.chips {
                @if self.error.is_none() { (self.chips(request)) }
                details.help {
                    summary { "Filter syntax" }
                    (help())
                }
            }
        }
    }

    /// Renders the search text with the invalid word highlighted, and a link to a suggested correction.
    fn wrong(&self, request: &RequestContext, error: &FilterError) -> Html {
        let at = self.text.char_indices().nth(error.position).map_or(self.text.len(), |(at, _)| at);
        let (before, rest) = self.text.split_at(at);
        let word = rest.split(char::is_whitespace).next().unwrap_or_default();
        let meant = error.nearest.as_ref().map(|nearest| {
            let name = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
            format!("{before}{nearest}{}", &rest[name..])
        });
        html! {
            div.fault #filter-error role="alert" {
                p { strong { "Invalid filter: " } (visible(&error.message)) "." }
                p.mono { (visible(before)) mark.wrong { @if word.is_empty() { "…" } @else { (visible(word)) } } (visible(&rest[word.len()..])) }
                @if let Some(meant) = meant { p { "Did you mean " a href=(self.here(request, &meant)) { code { (visible(&meant)) } } "?" } }
            }
        }
    }

    /// Renders links to the forms that save the search as a count over time. The links also carry the message list's
    /// columns and order, so that the form can offer to save the list instead.
    fn save_links(&self, request: &RequestContext) -> Html {
        // Group the chart only if the user chose a grouping, since a threshold would apply to each group separately.
        let by = request.get("by").filter(|by| matches!(*by, "type" | "severity")).unwrap_or_default();
        let histogram = Keys::new([("filter", self.text.as_str()), ("by", by)]);
        // An alert counts all matches, so it gets the chart without its grouping.
        let Ok(count) = Description::from_keys(&histogram.clone().with("by", "")) else { return html! {} };
        let columns = request.get("columns").unwrap_or(List::USUAL_COLUMNS);
        let sort = request.get("sort").unwrap_or_default();
        described::save_links(request, &count, &histogram.with("columns", columns).with("sort", sort))
    }

    /// Renders links that download the matching messages.
    fn downloads(&self, request: &RequestContext) -> Html {
        let columns = request.get("columns").unwrap_or(DOWNLOADED);
        let sort = request.get("sort").unwrap_or_default();
        let keys = Keys::new([("kind", "list"), ("filter", &self.text), ("columns", columns), ("sort", sort)]);
        let Ok(list) = List::from_keys(&keys) else { return html! {} };
        let sql = list.sql(&self.and_selected(request));
        html! { span.files { @for (format, title) in [("spreadsheet", "CSV"), ("ndjson", "JSON lines")] {
            a href=(request.link_with_range("/explore/export", &[("format", format), ("sql", &sql)])) download { (title) }
        } } }
    }

    /// Renders each condition of the filter as a label with a button that removes it, followed by links to watch, save
    /// and download the search, and by its SQL.
    fn chips(&self, request: &RequestContext) -> Html {
        let parts = self.filter.parts();
        let without = |at: usize| {
            let others = parts.iter().enumerate().filter(|(other, _)| *other != at).map(|(_, part)| part.clone());
            others.reduce(Filter::and).map(|filter| filter.to_string()).unwrap_or_default()
        };
        let sql = examples::newest_messages(&self.condition(request));
        let is_live = self.path == LIVE;
        html! {
            @for (at, part) in parts.iter().enumerate() { (chip(&chip_text(part), &self.here(request, &without(at)))) }
            @if let Some(selection) = &self.selection {
                (chip(&format!("where {selection}"), &self.link(request, self.path, &[("where", "")])))
            } @else {
                @let other = self.link(request, if is_live { PATH } else { LIVE }, &[]);
                a.watch href=(other) aria-current=[is_live.then_some("true")] { "Live" }
                (self.save_links(request))
            }
            @if !is_live { (self.downloads(request)) }
            details.sql {
                summary { "SQL" }
                pre tabindex="0" { code { (visible_lines(&sql)) } }
                p { a href=(request.link("/explore", &[("sql", &sql)])) { "Open in Explore" } }
            }
        }
    }
}

/// Renders a condition, with a link to the search `without` it.
fn chip(text: &str, without: &str) -> Html {
    html! { span.chip {
        code { (visible(text)) }
        a href=(without) title="Remove this condition" { "×" span.sr { " Remove " (visible_plain(text)) } }
    } }
}

fn help() -> Html {
    html! {
        table.data.terms { tbody { @for (term, meaning) in metlog_read::help::TERMS { tr { td { code { (term) } } td { (meaning) } } } } }
        p.note {
            "To make a part of the text a field, you can also select it in a line. "
            "The labels below the box are your search as a filter, which also works in the API. "
            code { "metlog tail" } " takes both."
        }
    }
}

/// Formats one condition of a filter, with a severity's name in place of the number.
fn chip_text(part: &Filter) -> String {
    let text = part.to_string();
    let start = text.trim_end_matches(|c: char| c.is_ascii_digit());
    match start.trim_end_matches(['=', '!', '<', '>']) {
        "severity" => format!("{start}{}", severity_label(&text[start.len()..])),
        _ => text,
    }
}
