//! Translates what people type into a search box into a filter. For example, `-Pool user:u3` is *written out* as
//! `not anywhere=Pool field.user=u3`.
//!
//! The filter language itself cannot accept this syntax, because the same text already has a meaning there: `user:u3`
//! is a word to search for. Saved filters, URLs and API calls rely on that meaning. So only what a person
//! has typed is passed to [`write_out`]. [`hint`] and [`alternatives`] suggest other filters.
//!
//! # Invariants
//!
//! - Writing out a filter that is already written out changes nothing.
//! - The result depends on nothing but the text and the table.
mod groups;
mod loki;
mod missing;
mod own_columns;
mod status;
mod suggest;
mod terms;
#[cfg(test)]
mod tests;

pub(crate) use missing::compared_names;
pub use missing::missing_names;
pub use suggest::{Alternative, Difference, Hint, alternatives, hint, pasted_id, with_longer_names};

use super::anywhere::{ANY_FIELD, ANYWHERE, NAMES, TEXT};
use super::column::{self, ColumnType};
use super::parse::resolved;
use super::text::term;
use crate::Operator;
use crate::nearest::called_elsewhere;
use crate::{FILTER_BYTES_MAX, Filter, extraction, has_case, short_name, units};
use metlog_model::table::Table;
use metlog_model::wire::Severity;
use metlog_search::fields::is_id;
use terms::{Comparison, Term, Value, rewrite};

/// The number of hexadecimal digits in a trace ID.
const TRACE_DIGITS: usize = 32;
/// The number of hexadecimal digits in a span ID.
const SPAN_DIGITS: usize = 16;
/// The number of digits to which the web UI shortens a trace ID in lists.
const LISTED_DIGITS: usize = 8;
/// A word is taken for an ID if it has this many hexadecimal digits in a row, or is [`LONG_ID_BYTES`] long.
const ID_RUN_DIGITS: usize = 6;
const LONG_ID_BYTES: usize = 20;
const DURATION: &str = "duration_nanos";

/// Translates typed text into a filter. Text that is not understood is left unchanged, so that the parser reports the
/// error.
pub fn write_out(table: Table, typed: &str) -> String {
    translate(table, typed, |comparison| compare(table, comparison))
}

/// Like [`write_out`], for a search that a file holds. A comparison in the filter language keeps its meaning there, so
/// the `*` of `fields.route=/api/*` is no wildcard.
pub fn write_out_saved(table: Table, typed: &str) -> String {
    translate(table, typed, |comparison| {
        let is_plain = !comparison.is_respelled
            && Filter::parse(table, &term(&comparison.name, comparison.operator, &comparison.value.text())).is_ok();
        if is_plain { None } else { compare(table, comparison) }
    })
}

fn translate(table: Table, typed: &str, compare: impl Fn(&Comparison) -> Option<String>) -> String {
    if typed.len() > FILTER_BYTES_MAX || loki::is_used_in(typed) {
        return typed.to_owned();
    }
    // Recognise an exception's name copied from a service page, such as `KeyError at cart.py:17`.
    if let [name, "at", place] = Vec::from_iter(typed.split_whitespace())[..]
        && name.chars().all(|c| c.is_alphanumeric() || "._$".contains(c))
        && terms::is_place(place)
        && table == Table::Messages
    {
        return term(column::EXCEPTION, Operator::Matches, &regex::escape(&format!("{name} at {place}")));
    }
    let Ok(spelled) = groups::spell_out(table, typed) else { return typed.to_owned() };
    rewrite(table, &spelled, |term| match term {
        Term::Text(value) => Some(search(table, value)),
        Term::Comparison(comparison) => compare(comparison),
        Term::Spaced(comparison, words) => {
            let of_field = compare(comparison).filter(|term| Filter::parse(table, term).is_ok());
            let of_words = Vec::from_iter(words.iter().map(|word| search(table, word))).join(" ");
            // Lines often have such a colon, as in `Error: timeout`. The names of metrics do not.
            let of_words = (table != Table::Metrics || of_field.is_none()).then(|| format!("({of_words})"));
            Some(either(of_field.into_iter().chain(of_words).collect()))
        }
    })
}

/// Joins terms with `or`, in parentheses if there are several.
fn either(mut terms: Vec<String>) -> String {
    terms.dedup();
    if terms.len() == 1 { terms.concat() } else { format!("({})", terms.join(" or ")) }
}

fn is_hexadecimal(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}

/// Returns the trace ID from a W3C `traceparent`. Any other text is returned unchanged.
fn without_parent(text: &str) -> &str {
    match text.split('-').collect::<Vec<_>>().as_slice() {
        ["00", trace, span, _] if (trace.len(), span.len()) == (TRACE_DIGITS, SPAN_DIGITS) && is_hexadecimal(text) => {
            trace
        }
        _ => text,
    }
}

/// True for an ID that a program has made up, which is looked up in the search index. A name with a number, such as
/// `iPhone15`, is a word like any other.
fn is_random_id(text: &str) -> bool {
    let is_random = |run: &str| run.len() >= ID_RUN_DIGITS && run.contains(|c: char| c.is_ascii_digit());
    is_id(text) && (text.len() >= LONG_ID_BYTES || text.split(|c: char| !c.is_ascii_hexdigit()).any(is_random))
}

/// Writes out a search for a word, a phrase or an ID.
fn search(table: Table, value: &Value) -> String {
    let text = value.text();
    let words = || words(if table == Table::Metrics { TEXT } else { ANYWHERE }, value);
    // Python prints `cart.py:17` as `"cart.py", line 17`, so search the exception's name as well as the text.
    if table == Table::Messages && terms::is_place(&text) {
        return either(vec![
            words(),
            term(column::EXCEPTION, Operator::Matches, &format!("{}$", regex::escape(&text))),
        ]);
    }
    if value.has_outer_wildcard() || !is_random_id(&text) {
        return words();
    }
    let id = without_parent(&text);
    let mut other_cases = vec![id.to_ascii_lowercase()];
    // Each spelling is one more lookup, which reads some blocks in vain. Hexadecimal IDs are the common ones, and are
    // pasted rather than typed, so nobody turns one into lower case.
    if !is_hexadecimal(id) {
        other_cases.push(id.to_ascii_uppercase());
    }
    let in_fields = term(ANY_FIELD, Operator::Matches, id);
    let mut terms = if table == Table::Metrics {
        vec![term(TEXT, Operator::Equal, id), in_fields.clone()]
    } else {
        vec![term(ANYWHERE, Operator::Equal, id)]
    };
    // The labels that say where a row comes from are searched only for their whole value.
    terms.push(term(ANY_FIELD, Operator::Equal, id));
    terms.extend(other_cases.iter().filter(|other| *other != id).map(|other| term(ANY_FIELD, Operator::Equal, other)));
    // A short number, such as a date or an order's number, is a word like any other.
    if id.len() < SPAN_DIGITS && id.bytes().all(|byte| byte.is_ascii_digit()) {
        terms = vec![words()];
    }
    if table == Table::Spans && is_hexadecimal(id) {
        // metlog stores the IDs of traces and spans in lower case.
        let stored = id.to_ascii_lowercase();
        match (id.len(), id.contains('-')) {
            // A full trace ID. Search for `trace_id` alone, because an `or` with other terms would prevent the use of
            // the trace index.
            (TRACE_DIGITS, false) => return term("trace_id", Operator::Equal, &stored),
            // Either a span ID, or a 64-bit trace ID, which is stored with leading zeros.
            (SPAN_DIGITS, false) => {
                terms.extend([
                    term("span_id", Operator::Equal, &stored),
                    term("trace_id", Operator::Equal, &format!("{stored:0>TRACE_DIGITS$}")),
                ]);
            }
            // The start of a trace ID as the web UI lists it, after the leading zeros of a 64-bit ID.
            (LISTED_DIGITS, false) => terms.push(format!("trace_id~\"^(0{{{SPAN_DIGITS}}})?{stored}\"")),
            // For a UUID, search only the attributes. The search index does not cover span names, so these would make
            // the search slow. A span's name rarely contains a UUID.
            (TRACE_DIGITS.., true) => terms[0] = in_fields,
            _ => (),
        }
    }
    either(terms)
}

/// Writes out a `text` or `anywhere` term. A trailing wildcard, as in `pool*`, matches the start of a word.
fn words(name: &str, value: &Value) -> String {
    let (has_leading, text, has_trailing) = value.between_wildcards();
    let starts_word = text.starts_with(|c: char| c.is_ascii_digit() || (c.is_alphabetic() && has_case(c)));
    match has_trailing && !has_leading && starts_word {
        true => term(name, Operator::Matches, &format!(r"\b{}", regex::escape(&text))),
        false => term(name, Operator::Equal, &text),
    }
}

/// Writes out a comparison. Returns `None` to leave the comparison as typed.
fn compare(table: Table, comparison: &Comparison) -> Option<String> {
    let Comparison { name, operator, value, is_respelled } = comparison;
    if name == extraction::EXTRACT && extraction::is_template(&value.text()) {
        return Some(term(name, *operator, &value.text()));
    }
    if let Some(term) = as_elsewhere(table, comparison).or_else(|| status::write_out(table, comparison)) {
        return Some(term);
    }
    // A plain comparison is already in the filter language's syntax. `ours` is metlog's column for a name from another
    // system, such as `payload` for `message`.
    let is_plain = !is_respelled && !comparison.has_wildcard();
    let ours = called_elsewhere(name).filter(|ours| resolved(table, ours).is_some());
    // These names all become a `text` search: `text` itself, `message` and the like, `payload:…`, and `exception` for
    // spans. Spans have no such column, but `text` searches their exceptions.
    let is_message = (table == Table::Spans && name == column::EXCEPTION)
        || name == TEXT
        || ours == Some("payload")
        || (name == "payload" && *is_respelled);
    if short_name::in_column(table, name).is_some() {
        return (!is_plain).then(|| comparison.of(name));
    }
    if is_plain && (resolved(table, name).is_some() || NAMES.contains(&name.as_str())) {
        return None;
    }
    let searched = if name == ANYWHERE { Some(ANYWHERE) } else { is_message.then_some(TEXT) };
    if let Some(searched) = searched {
        return Some(match *operator {
            Operator::Equal => words(searched, value),
            Operator::NotEqual => format!("not {}", words(searched, value)),
            _ => term(searched, *operator, &value.text()),
        });
    }
    Some(match (resolved(table, name), ours) {
        // Match a part of the value, because the column also holds the exception's place, which people do not type.
        (Some(_), _) if name == column::EXCEPTION && *operator == Operator::Equal && !comparison.has_wildcard() => {
            term(name, Operator::Matches, &format!("(?i){}", regex::escape(&value.text())))
        }
        (Some(column), _) if matches!(column.kind, ColumnType::Text | ColumnType::List | ColumnType::Map) => {
            comparison.of(name)
        }
        // In tools that say `level`, higher is worse. For `severity`, lower is worse.
        (None, Some("severity")) if is_severity_name(&value.text()) => {
            term("severity", operator.reversed(), &value.text())
        }
        (None, Some("logger")) => or_in_logger(table, comparison)?,
        // After a colon, a name such as `host_name` is a field, however much it resembles a column.
        (None, _) if name != ANY_FIELD && column::find(table, name).is_none() && *is_respelled => {
            in_fields(table, comparison)?
        }
        (None, _) if name != ANY_FIELD && (ours == Some("hostname") || !is_misspelled(table, name)) => {
            in_fields(table, comparison)?
        }
        _ => term(name, *operator, &value.text()),
    })
}

/// Translates a comparison in the style of OpenTelemetry and tracing tools, such as `error:true` or `duration>500ms`.
fn as_elsewhere(table: Table, comparison: &Comparison) -> Option<String> {
    let Comparison { name, operator, value, .. } = comparison;
    let value = value.text();
    let is_span = table == Table::Spans;
    match name.as_str() {
        "service.name" | "resource.service.name" if resolved(table, column::SERVICE).is_some() => {
            Some(comparison.of(column::SERVICE))
        }
        column::EXCEPTION if !is_span && crate::exception::Group::is_id(&value) => Some(comparison.of(name)),
        "error" if is_span && operator.is_equality() && matches!(&*value, "true" | "false") => {
            let not = if (*operator == Operator::Equal) == (value == "true") { "" } else { "not " };
            Some(format!("{not}(status=error or attributes.error=true)"))
        }
        "duration" | DURATION if is_span => Some(term(DURATION, *operator, &units::converted(DURATION, &value)?)),
        _ if resolved(table, name).is_some() => Some(term(name, *operator, &comparison.bound(name)?)),
        _ => None,
    }
}

/// Returns whether a name looks like a misspelled column. Such a name is left for the parser to reject with a
/// suggestion, rather than treated as a field.
fn is_misspelled(table: Table, name: &str) -> bool {
    if name.contains('.') {
        return false;
    }
    // Require a minimum length, because short names such as `id` and `env` resemble a column's name by chance.
    let is_meant = |near: String| {
        (name.len() > 3 && strsim::osa_distance(name, &near) == 1) || (name.len() > 4 && near.starts_with(name))
    };
    column::find(table, name).is_some() || column::nearest(table, name).is_some_and(is_meant)
}

/// Applies a comparison to the fields of its short name.
fn in_fields(table: Table, comparison: &Comparison) -> Option<String> {
    Some(comparison.of(&short_name::column(table, &comparison.name)?))
}

/// Applies a comparison to the logger too. One match is enough, so `!=` and `!~` negate both together.
fn or_in_logger(table: Table, comparison: &Comparison) -> Option<String> {
    if comparison.operator.is_negative() {
        let operator = comparison.operator.negated();
        return Some(format!("not {}", or_in_logger(table, &Comparison { operator, ..comparison.clone() })?));
    }
    Some(either(vec![comparison.of("logger"), in_fields(table, comparison)?]))
}

fn is_severity_name(value: &str) -> bool {
    Severity::find(value).is_some() && !value.starts_with(|c: char| c.is_ascii_digit())
}
