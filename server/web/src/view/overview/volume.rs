//! The Volume page: the loggers and patterns that take the most bytes, each with a rule that would drop its messages,
//! and counts of what existing rules have dropped.
//!
//! Each rule is a `[[rules]]` entry for the listeners' configuration. The page prints it for the user to copy.
mod read;

use crate::part::bars::track;
use crate::part::block;
use crate::part::scroll::ScrollTable;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use maud::{Html, html};
use metlog_model::status::Ledger;
use metlog_read::escape;
use metlog_read::filter::{Operator, term};
use metlog_reports::number::{grouped, with_unit};

pub(super) const PATH: &str = "/overview/volume";

/// How many words of a logger and a pattern make the name of a rule.
const NAME_WORDS_MAX: usize = 5;

pub(super) async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Volume");
    page.now(html! { p.note {
        "The text of messages' payloads and fields, before compression. To stop storing some of them, add their rule to "
        "the listeners' configuration. It drops exactly what its link finds."
    } });
    if let Some(live) = request.site.live.as_ref().filter(|_| !request.rights.is_restricted()) {
        page.now(filtered(&live.snapshot().ledger));
    }
    page.later("Largest loggers", largest(request.clone(), &["logger"]));
    page.later("Largest patterns", largest(request, &["logger", "pattern"]));
    page
}

fn filtered(ledger: &Ledger) -> Html {
    html! { @if ledger.filtered > 0 { section.card #filtered {
        div.card-head { h2 { "Filtered by rules" } span.note { "at this listener, since the data directory was created" } }
        table.data {
            thead { tr { th scope="col" { "rule" } th.n scope="col" { "messages and spans" } } }
            tbody { @for (rule, count) in &ledger.filtered_by_rule { tr { td { code { (visible(rule)) } } td.n { (grouped(*count)) } } } }
        }
    } } }
}

/// Renders the largest groups of messages, grouped by `columns`. The columns must also be valid in a filter.
async fn largest(request: RequestContext, columns: &'static [&'static str]) -> Result<Html, ViewError> {
    let keys = columns.join(", ");
    let groups = read::largest(&request, &keys).await?;
    let Some(total) = groups.rows().next().map(|row| row["total"].count().max(1) as f64) else {
        return Ok(block::empty("No messages in this time range.", ""));
    };
    let table = ScrollTable::new(format!("Bytes by {keys}"), "data volume")
        .texts([columns.join(" and ")])
        .numbers(["bytes", "share", "messages"])
        .texts(["rule that would drop them"]);
    Ok(table.show(html! { @for row in groups.rows() { tr {
        @let values = Vec::from_iter(columns.iter().map(|column| row[*column].text()));
        @let filter = Vec::from_iter(columns.iter().zip(&values).map(|(column, value)| term(column, Operator::Equal, value))).join(" ");
        @let share = row["bytes"].count() as f64 / total;
        td.pattern {
            a href=(request.link("/messages", &[("filter", &filter)])) {
                @for value in &values { div { (visible(if value.is_empty() { "(empty)" } else { value })) } }
            }
            (track(share))
        }
        td.n { (grouped(row["bytes"].count())) }
        td.n { (with_unit(share, "ratio")) }
        td.n { (grouped(row["n"].count())) }
        td { pre { (rule(&values.join(" "), &filter)) } }
    } } }))
}

/// Returns the TOML for a rule that drops the messages matching `filter`. The rule is named after the first words of
/// `text`.
fn rule(text: &str, filter: &str) -> String {
    let words = text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).take(NAME_WORDS_MAX);
    let name = Vec::from_iter(words).join("-").to_lowercase();
    let name = if name.is_empty() { "no-logger" } else { name.as_str() };
    format!("[[rules]]\nname = {}\nwhere = {}\ndrop = true", toml_string(name), toml_string(filter))
}

/// Quotes text as a TOML string for the configuration. Senders control the text, so `${env:…}` and `${file:…}`, which
/// the configuration would expand, are escaped.
fn toml_string(text: &str) -> String {
    let text = text.replace("${env:", "$${env:").replace("${file:", "$${file:");
    if !text.contains('\'') && escape(&text) == text {
        return format!("'{text}'");
    }
    let escaped = |c: char| match c.to_string() {
        _ if matches!(c, '"' | '\\') => format!("\\{c}"),
        letter if escape(&letter) == letter => letter,
        _ => format!("\\U{:08X}", u32::from(c)),
    };
    format!("\"{}\"", String::from_iter(text.chars().map(escaped)))
}
