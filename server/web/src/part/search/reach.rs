//! Says how far a search reaches into the fields, and keeps a page from reading more of them than it has time for.
//!
//! No index finds a word in a field, so such a search reads the fields of every row. A page with too many rows searches
//! only the text, and says so. Its address, its downloads and what it saves still have the whole search.
use crate::request::RequestContext;
use crate::text::{headline, visible};
use maud::{Html, html};
use metlog_read::fields;
use metlog_read::filter::Filter;

/// The URL parameter with which the user asks for the fields, however many there are.
const READ: &str = "read";
const ALL: &str = "all";
/// The most rows whose fields a page reads unasked, for each second of `query.time_max`.
const ROWS_PER_SECOND: f64 = 500_000.0;
/// The number of characters that are shown on each side of a match in a field.
const AROUND_CHARACTERS: usize = 24;
/// The most fields that a row shows because they match.
const MATCHES_MAX: usize = 3;

/// Returns the filter for the text alone, if the rows that meet the SQL condition `within` are too many to search their
/// fields.
pub(crate) async fn narrowed(request: &RequestContext, filter: &Filter, within: &str) -> Option<Filter> {
    let in_text = fields::in_text_only(filter).filter(|_| request.get(READ) != Some(ALL))?;
    let rows_max = request.pool().ok()?.config().query.time_max.as_secs_f64() * ROWS_PER_SECOND;
    // The first count is the quick one, and is mostly enough.
    for others in [Filter::all(filter.table()), fields::without_words(filter)] {
        let sql =
            format!("select count(*) as n from {} where {within} and ({})", filter.table().name(), others.to_sql());
        let rows = request.query(&sql).await.ok()?;
        if rows.rows().next()?["n"].count() as f64 <= rows_max {
            return None;
        }
    }
    Some(in_text)
}

/// Renders what the search leaves out, with a link to the search that does not.
pub(crate) fn note(request: &RequestContext, is_narrowed: bool) -> Html {
    html! {
        @if is_narrowed {
            p.banner.warn {
                "Only the text was searched, because the fields of this time range are a lot to read. "
                a href=(request.here_with(&[(READ, ALL)])) { "Search the fields too" } "."
            }
        }
    }
}

/// Returns those of a row's fields in which the search has found a word, each with its key and its rendering.
pub(crate) fn matches<'f>(filter: &Filter, all: impl Iterator<Item = (&'f str, &'f str)>) -> Vec<(&'f str, Html)> {
    let mut found = Vec::new();
    for (key, value) in all {
        let Some(place) = fields::place(filter, key, value) else { continue };
        let before = value[..place.start].rsplit('\n').next().unwrap_or_default();
        let before = &before[before.char_indices().rev().nth(AROUND_CHARACTERS - 1).map_or(0, |(at, _)| at)..];
        let after = value[place.end..].split('\n').next().unwrap_or_default();
        let after = &after[..after.char_indices().nth(AROUND_CHARACTERS).map_or(after.len(), |(at, _)| at)];
        let shown = html! {
            span.pair { (headline(key)) "=" b {
                @if before.len() < place.start { "…" }
                (visible(before)) mark { (headline(&value[place.clone()])) } (visible(after))
                @if place.end + after.len() < value.len() { "…" }
            } } " "
        };
        found.push((key, shown));
        if found.len() == MATCHES_MAX {
            break;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::table::Table;

    #[test]
    fn a_field_shows_the_place_that_matched_as_text() {
        let filter = Filter::parse(Table::Messages, "anywhere=bot not anywhere=x").unwrap();
        let long = format!("{}<Bot>\nx", "ä".repeat(500));
        let found = matches(&filter, [("pod", "bot"), ("other", "x"), ("agent", &long)].into_iter());
        let [("agent", shown)] = found.as_slice() else { panic!("{found:?}") };
        assert_eq!(
            shown.clone().into_string(),
            format!("<span class=\"pair\">agent=<b>…{}&lt;<mark>Bot</mark>&gt;…</b></span> ", "ä".repeat(23))
        );
    }
}
