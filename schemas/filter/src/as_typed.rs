//! Shows a filter in the words in which a person [typed](crate::typed) it: `duration>1s` rather than
//! `duration_nanos>1000000000`.
//!
//! Addresses and reports keep the typed text beside the filter, under the name [`KEY`]. The filter alone decides what
//! is searched. A typed text is shown only where it is written out as that filter or as a part of it, so an outdated
//! or forged text cannot misstate a search.
use crate::typed::{compared_names, write_out, write_out_among};
use crate::{FILTER_BYTES_MAX, Filter, TERMS_MAX};
use metlog_model::table::Table;
use regex::regex;

/// The name of the URL parameter, and of a chart's key, that holds typed texts.
pub const KEY: &str = "as";
/// The most typed texts that are tried, which is more than any form has boxes.
const TEXTS_MAX: usize = 20;

/// Returns the text that a search box shows for the filter `written`.
pub fn shown<'t>(table: Table, written: &str, typed: impl IntoIterator<Item = &'t str>) -> String {
    let typed = Vec::from_iter(typed.into_iter().take(TEXTS_MAX));
    if let Some(text) = typed.iter().find(|text| write_out(table, text) == written) {
        return (*text).to_owned();
    }
    let parsed = if typed.is_empty() { None } else { Filter::parse(table, written).ok() };
    let Some(filter) = parsed else { return written.to_owned() };
    if let Some(text) = typed.iter().find(|text| means(text, &filter)) {
        return (*text).to_owned();
    }
    // A filter that is printed again has its variables in quotes, where they are no variables any more.
    by_parts(&filter, &typed).filter(|_| !written.contains('$')).unwrap_or_else(|| written.to_owned())
}

/// Returns the filter, which now remembers how [`shown`] shows it.
pub fn remembered<'t>(filter: Filter, typed: impl IntoIterator<Item = &'t str>) -> Filter {
    let typed = Some(shown(filter.table, &filter.to_string(), typed));
    Filter { typed, ..filter }
}

/// Returns the text that a filter has [`remembered`], or else the filter itself.
pub fn text(filter: &Filter) -> String {
    filter.typed.clone().unwrap_or_else(|| filter.to_string())
}

/// Prints a filter to which a click has added a part, or from which a click has removed one. Returns `None` if no part
/// is among the `typed` terms.
fn by_parts(filter: &Filter, typed: &[&str]) -> Option<String> {
    // A term may have spaces in quotes and brackets.
    let one_term = regex!(r#"(?:"(?:\\"|[^"])*"|\([^()]*\)|\[[^\[\]]*\]|\S)+"#);
    let terms = typed.iter().flat_map(|text| one_term.find_iter(text)).map(|term| term.as_str()).take(TERMS_MAX);
    let names = compared_names(filter.table, &filter.to_string());
    let meanings = Vec::from_iter(terms.map(|term| (term, meanings(filter.table, term, &names))));
    let parts = filter.parts();
    let mut is_found = false;
    let mut texts = Vec::new();
    for part in &parts {
        let written = part.to_string();
        let term = meanings.iter().find(|(_, meanings)| meanings.contains(&written));
        is_found |= term.is_some();
        texts.push(match term {
            Some((term, _)) => (*term).to_owned(),
            None if parts.len() > 1 && written.contains(" or ") => format!("({written})"),
            None => written,
        });
    }
    is_found.then(|| texts.join(" "))
}

fn means(typed: &str, filter: &Filter) -> bool {
    let written = filter.to_string();
    meanings(filter.table, typed, &compared_names(filter.table, &written)).contains(&written)
}

/// Returns the filters that `typed` may have been written out as, if the result compares the columns `names`.
///
/// A short name such as `route` was resolved among the fields that the rows had then. These are not recorded, so
/// the likely lists are tried: none, all `names`, and those that the short name does not stand for by itself.
fn meanings(table: Table, typed: &str, names: &[String]) -> Vec<String> {
    if typed.len() > FILTER_BYTES_MAX {
        return Vec::new();
    }
    let alone = write_out(table, typed);
    let implied = compared_names(table, &alone);
    let others = Vec::from_iter(names.iter().filter(|name| !implied.contains(name)).cloned());
    let mut all = vec![alone, write_out_among(table, typed, names), write_out_among(table, typed, &others)];
    all.dedup();
    all.iter().filter_map(|written| Some(Filter::parse(table, written).ok()?.to_string())).collect()
}
