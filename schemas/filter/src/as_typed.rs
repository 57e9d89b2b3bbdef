//! Shows a filter in the words in which a person [typed](crate::typed) it: `duration>1s` rather than
//! `duration_nanos>1000000000`.
//!
//! Addresses and reports keep the typed text beside the filter, under the name [`KEY`]. The filter alone decides what
//! is searched. A typed text is shown only where it is written out as that filter or as a part of it, so an outdated
//! or forged text cannot misstate a search.
use crate::expression::Expression;
use crate::typed::{compared_names, write_out};
use crate::{FILTER_BYTES_MAX, Filter, TERMS_MAX, short_name, term, text};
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
    if let Some(text) = typed.iter().find(|text| Meaning::new(table, text).is_some_and(|it| it.is(&filter))) {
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
    let meanings = Vec::from_iter(terms.filter_map(|term| Some((term, Meaning::new(filter.table, term)?))));
    let parts = filter.parts();
    let mut is_found = false;
    let mut texts = Vec::new();
    for part in &parts {
        let written = part.to_string();
        let term = meanings.iter().find(|(_, meaning)| meaning.is(part));
        is_found |= term.is_some();
        texts.push(match term {
            Some((term, _)) => (*term).to_owned(),
            None if parts.len() > 1 && written.contains(" or ") => format!("({written})"),
            None => written,
        });
    }
    is_found.then(|| texts.join(" "))
}

/// What a typed text is written out as.
///
/// Saved filters may list the fields of a short name one by one, as in `fields.route=/ or fields.http.route=/`. They
/// keep their typed text too, because a chart's columns are named after it.
struct Meaning {
    table: Table,
    /// The columns with a short name that the text compares, such as `field.route`.
    short: Vec<String>,
    outline: String,
}

impl Meaning {
    fn new(table: Table, typed: &str) -> Option<Meaning> {
        let written = (typed.len() <= FILTER_BYTES_MAX).then(|| write_out(table, typed))?;
        let filter = Filter::parse(table, &written).ok()?;
        let mut meaning = Meaning { table, short: compared_names(table, &written), outline: String::new() };
        meaning.outline = meaning.outline(filter.predicate.as_ref()?);
        Some(meaning)
    }

    fn is(&self, filter: &Filter) -> bool {
        filter.predicate.as_ref().is_some_and(|predicate| self.outline(predicate) == self.outline)
    }

    /// Prints a condition with the short name in place of each field that it stands for.
    fn outline(&self, expression: &Expression) -> String {
        match (expression, text::comparison(expression)) {
            (Expression::Not(inner), _) => format!("not ({})", self.outline(inner)),
            (Expression::And(parts) | Expression::Or(parts), _) => {
                let mut parts = Vec::from_iter(parts.iter().map(|part| self.outline(part)));
                parts.dedup();
                let joint = if matches!(expression, Expression::And(_)) { " and " } else { " or " };
                if parts.len() == 1 { parts.concat() } else { format!("({})", parts.join(joint)) }
            }
            (_, Some(it)) => {
                let covers = |name: &str| short_name::covers(self.table, name, &it.column);
                let short =
                    self.short.iter().find(|short| short_name::in_column(self.table, short).is_some_and(covers));
                term(short.unwrap_or(&it.column), it.operator, &it.value)
            }
            (_, None) => text::written(expression),
        }
    }
}
