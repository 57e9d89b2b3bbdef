//! The search box for messages, with error messages, removable terms and the generated SQL. The submodules hold the
//! parts that other search boxes share.
pub(crate) mod bar;
pub(crate) mod complete;
mod count;
pub(crate) mod empty;
pub(crate) mod names;
pub(crate) mod trace_limits;
pub(crate) mod typed;

use crate::part::colour::severity_label;
use crate::part::save::described;
use crate::query::examples;
use crate::request::RequestContext;
use crate::text::{visible, visible_lines, visible_plain};
use maud::{Markup, html};
use metlog_model::table::Table;
use metlog_read::filter::{Filter, FilterError, term};
use metlog_reports::chart::{Description, Keys, List};
use metlog_reports::number::grouped;

/// The page that applies the same filter to live messages.
const LIVE: &str = "/live";

/// The most messages in a download, limited because the rows are sorted in memory.
const DOWNLOAD_MAX: u64 = 100_000;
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
}

impl Search {
    pub(crate) fn new(request: &RequestContext, path: &'static str) -> Search {
        let text = request.get("filter").unwrap_or_default().to_owned();
        match Filter::parse(Table::Messages, &text) {
            Ok(filter) => Search { path, text, filter, error: None },
            Err(error) => Search { path, text, filter: Filter::all(Table::Messages), error: Some(error) },
        }
    }

    /// Returns the SQL condition for messages that are in the range and match the search.
    pub(crate) fn condition(&self, request: &RequestContext) -> String {
        format!("{} and ({})", request.range.condition("timestamp"), self.filter.to_sql())
    }

    /// Returns this page's URL with a term added to the filter.
    pub(crate) fn with(&self, request: &RequestContext, column: &str, operator: &str, value: &str) -> String {
        let part = Filter::parse(Table::Messages, &term(column, operator, value));
        let filter = part.map_or_else(|_| self.filter.clone(), |part| self.filter.clone().and(part));
        self.here(request, &filter.to_string())
    }

    fn here(&self, request: &RequestContext, filter: &str) -> String {
        let columns = request.get("columns").unwrap_or_default();
        let by = request.get("by").unwrap_or_default();
        request.link(self.path, &[("filter", filter), ("by", by), ("columns", columns)])
    }

    pub(crate) fn form(&self, request: &RequestContext) -> Markup {
        html! {
            form.search method="get" action=(self.path) role="search" {
                @let error = self.error.as_ref().map(|_| "filter-error");
                (bar::show("filter", &self.text, "words, an ID, -word, user:u3, severity<=warning", error))
                (request.frame(&["by", "columns"]))
                (typed::marker(Table::Messages))
            }
            @if let Some(error) = &self.error { (self.wrong(request, error)) }
            (typed::hint(request, Table::Messages, "filter"))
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
    fn wrong(&self, request: &RequestContext, error: &FilterError) -> Markup {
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
    /// columns, so that the form can offer to save a list of the newest messages instead.
    fn save_links(&self, request: &RequestContext) -> Markup {
        // Group the chart only if the user chose a grouping, since a threshold would apply to each group separately.
        let by = request.get("by").filter(|by| matches!(*by, "type" | "severity")).unwrap_or_default();
        let histogram = Keys::new([("filter", self.text.as_str()), ("by", by)]);
        // An alert counts all matches, so it gets the chart without its grouping.
        let Ok(count) = Description::from_keys(&histogram.clone().with("by", "")) else { return html! {} };
        let columns = request.get("columns").unwrap_or(List::USUAL_COLUMNS);
        described::save_links(request, &count, &histogram.with("columns", columns))
    }

    /// Renders links that download the matching messages.
    fn downloads(&self, request: &RequestContext) -> Markup {
        let columns = request.get("columns").unwrap_or(DOWNLOADED);
        let keys = Keys::new([("kind", "list"), ("filter", &self.text), ("columns", columns)]);
        let Ok(list) = List::from_keys(&keys) else { return html! {} };
        let sql = list.sql(DOWNLOAD_MAX);
        html! { span.files { @for (format, title) in [("spreadsheet", "CSV"), ("ndjson", "JSON lines")] {
            a href=(request.link_with_range("/explore/export", &[("format", format), ("sql", &sql)])) download { (title) }
        } span.note { "of the newest " (grouped(DOWNLOAD_MAX)) } } }
    }

    /// Renders each condition of the filter as a label with a button that removes it, followed by links to watch, save
    /// and download the search, and by its SQL.
    fn chips(&self, request: &RequestContext) -> Markup {
        let parts = self.filter.parts();
        let without = |at: usize| {
            let others = parts.iter().enumerate().filter(|(other, _)| *other != at).map(|(_, part)| part.clone());
            others.reduce(Filter::and).map(|filter| filter.to_string()).unwrap_or_default()
        };
        let sql = examples::newest_messages(&self.condition(request));
        html! {
            @for (at, part) in parts.iter().enumerate() {
                @let text = chip_text(part);
                span.chip {
                    code { (visible(&text)) }
                    a href=(self.here(request, &without(at))) title="Remove this condition" {
                        "×" span.sr { " Remove " (visible_plain(&text)) }
                    }
                }
            }
            @if self.path != LIVE { a.watch href=(request.link(LIVE, &[("filter", &self.text)])) { "Watch live" } }
            (self.save_links(request))
            @if self.path != LIVE { (self.downloads(request)) }
            details.sql {
                summary { "SQL" }
                pre tabindex="0" { code { (visible_lines(&sql)) } }
                p { a href=(request.link("/explore", &[("sql", &sql)])) { "Open in Explore" } }
            }
        }
    }
}

fn help() -> Markup {
    const TERMS: [(&str, &str); 15] = [
        ("refused \"not found\"", "words and phrases, in any case, in the payload or the exception"),
        ("-health pool*", "without a word; a word that starts so"),
        ("4bf92f3577b34da6", "a trace or request ID, in the text or in any field"),
        ("user:u3", "a field has this value, the same as user=u3"),
        ("service:(web OR api)", "one of several values"),
        ("amount:[50 TO 100]", "a range, with * for an open end; also took_ms>1.5s"),
        ("type=login", "equal; also logger, hostname, pid, env_version, token, fields.<key>"),
        ("logger=shop*", "starts with"),
        ("logger!=web", "not equal, or missing"),
        ("payload~time.?out", "matches a regular expression, in this case only; !~ does not"),
        ("severity<=warning", "numbers, and severities by name: 0 is the most severe; also < > >="),
        ("fields.ms>500", "field values compared as numbers"),
        ("pattern=\"took <*>\"", "the payload, with numbers, IDs and addresses masked"),
        ("token=login logger=web", "both must match, the same as and"),
        ("not (type=page or token=health)", "not, or, and parentheses"),
    ];
    html! {
        table.data.terms { tbody { @for (term, meaning) in TERMS { tr { td { code { (term) } } td { (meaning) } } } } }
        p.note {
            "The box writes out what you type as a filter, which also works in the API. "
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
