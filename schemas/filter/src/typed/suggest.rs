//! Suggests filters that the user may have meant: hints based on the syntax alone, and alternatives for a filter that
//! found nothing.
use super::terms::{Comparison, Term, rewrite};
use super::{groups, in_fields, is_severity_name, loki, without_parent, write_out};
use crate::Operator;
use crate::anywhere::{ANY_FIELD, ANYWHERE, Anywhere, Kind, NAMES, TEXT};
use crate::expression::{Expression, Literal, Test};
use crate::has_case;
use crate::parse::{parse, resolved};
use crate::places::{LONGER_NAMES_MAX, key_of};
use crate::text::{self, term};
use crate::{FILTER_BYTES_MAX, Filter, short_name, units};
use metlog_model::table::Table;
use metlog_search::fields::is_id;
use regex::Regex;

/// The start of every ANSI colour code.
const COLOUR_START: &str = "\u{1b}[";
/// A regular expression for any number of ANSI colour codes, as [`metlog_model::colours`] defines them.
const COLOURS: &str = r"(\x1b\[[0-9;:]*[mK])*";

/// Why a filter probably does not mean what was intended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hint {
    /// The explanation for the user, in one or two sentences.
    pub message: &'static str,
    /// What to write instead.
    pub filter: Option<String>,
}

/// A looser filter to try when the original found nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alternative {
    /// How this filter differs from the original.
    pub difference: Difference,
    /// The filter's text, which is known to parse.
    pub filter: String,
}

/// How an [`Alternative`] differs from the original filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Difference {
    /// The alternative ignores case.
    Case,
    /// The alternative is the same text, read with the looser syntax of a search box, in which `user:u3` tests a field.
    Typed,
    /// The alternative searches the text instead of fields, or allows colour codes within a phrase.
    InText,
    /// The alternative searches all fields instead of the text or the trace ID.
    InField,
}

/// Applies `replace` to each comparison in the text. Returns `None` if nothing was replaced or the result is invalid.
fn of_comparisons(table: Table, text: &str, replace: impl Fn(&Comparison) -> Option<String>) -> Option<String> {
    let mut is_changed = false;
    let new = rewrite(table, text, |found| match found {
        Term::Comparison(comparison) => replace(comparison).inspect(|_| is_changed = true),
        Term::Text(_) | Term::Spaced(..) => None,
    });
    (is_changed && Filter::parse(table, &new).is_ok()).then_some(new)
}

/// Looks for a likely mistake in a filter, valid or not, without running the filter.
pub fn hint(table: Table, text: &str) -> Option<Hint> {
    if text.len() > FILTER_BYTES_MAX {
        return None;
    }
    if loki::is_used_in(text) {
        let filter = loki::translate(table, text).filter(|filter| Filter::parse(table, filter).is_ok());
        let message = "This looks like Loki's LogQL. Filters here are terms side by side, such as logger=app timeout.";
        return Some(Hint { message, filter });
    }
    match groups::spell_out(table, text) {
        Err(unreadable) => return Some(Hint { message: unreadable.message(), filter: None }),
        Ok(spelled) if spelled != text => {
            let filter = Some(write_out(table, text)).filter(|filter| Filter::parse(table, filter).is_ok());
            return Some(Hint { message: "Only the search box understands lists of values and ranges.", filter });
        }
        Ok(_) => (),
    }
    if Filter::parse(table, text).is_err() {
        if let Some(message) = about_units(table, text) {
            return Some(Hint { message, filter: None });
        }
        let is_unknown =
            |name: &str| resolved(table, name).is_none() && key_of(table, name).is_none() && !NAMES.contains(&name);
        let filter = of_comparisons(table, text, |it| is_unknown(&it.name).then(|| in_fields(table, it))?)?;
        return Some(Hint { message: "If that is the name of a field, it needs a prefix.", filter: Some(filter) });
    }
    let filter = of_comparisons(table, text, |Comparison { name, operator, value, .. }| {
        let is_reversed = name == "severity"
            && matches!(operator, Operator::Greater | Operator::AtLeast)
            && is_severity_name(&value.text());
        is_reversed.then(|| term(name, operator.reversed(), &value.text()))
    })?;
    let message = "Severities count down: 0 is an emergency and 7 is debug. So > selects the less severe messages.";
    Some(Hint { message, filter: Some(filter) })
}

/// Returns a message if a duration lacks a unit, or is compared with a field whose unit is unknown.
fn about_units(table: Table, text: &str) -> Option<&'static str> {
    let mut message = None;
    rewrite(table, text, |found| {
        let Term::Comparison(it) = found else { return None };
        let is_duration = units::nanos(&it.value.text()).is_some();
        if table == Table::Spans && it.name == "duration" && !is_duration {
            message = Some("A duration needs a unit, as in duration>500ms. The units are ns, us, ms, s, m and h.");
        } else if is_duration && it.is_order() && resolved(table, &it.name).is_some_and(|it| it.key.is_some()) {
            message = Some("The field's name does not say in which unit it is. Compare it with a plain number.");
        }
        None
    });
    message
}

/// Replaces each field that the rows lack with the fields that they have (`known`) and that end with the same name. For
/// example, `fields.version` can become `fields.resource.service.version`. Returns `None` if nothing was replaced.
pub fn with_longer_names(table: Table, filter: &str, known: &[String]) -> Option<String> {
    of_comparisons(table, filter, |it| {
        let key = resolved(table, &it.name)?.key.filter(|_| !known.contains(&it.name))?;
        let fields = known.iter().filter(|field| short_name::covers(table, &key, field)).take(LONGER_NAMES_MAX);
        let terms: Vec<String> = fields.map(|field| it.of(field)).collect();
        let joint = if it.operator.is_negative() { " and " } else { " or " };
        (!terms.is_empty()).then(|| format!("({})", terms.join(joint)))
    })
}

/// Returns the filters to try after `text` found nothing.
pub fn alternatives(table: Table, text: &str) -> Vec<Alternative> {
    let written = write_out(table, text);
    let in_text = |Comparison { name, operator, value, .. }: &Comparison| {
        let value = (*operator == Operator::Equal).then(|| value.text())?;
        if name == ANY_FIELD {
            return Some(term(TEXT, Operator::Equal, &value));
        }
        let key = key_of(table, name)?;
        // Match the key followed by the value, as in `user=u3`, `"user": "u3"` or `user:u3`.
        Some(term(
            TEXT,
            Operator::Matches,
            &format!(r"{}\W?[=:]\W{{0,2}}{}", regex::escape(&key), regex::escape(&value)),
        ))
    };
    let in_field = |Comparison { name, operator, value, .. }: &Comparison| {
        // A word may be the value of a label. An ID may be in a field with another name, such as `trace_id` for
        // `traceId`.
        let is_in_any =
            [TEXT, ANYWHERE, "trace_id"].contains(&name.as_str()) || (name.contains('.') && is_id(&value.text()));
        (*operator == Operator::Equal && is_in_any).then(|| term(ANY_FIELD, Operator::Equal, &value.text()))
    };
    // If the filter already searches both the text and all fields, moving a term between them finds nothing new.
    let has_both = [TEXT, ANYWHERE].iter().any(|name| written.contains(&format!("{name}=")))
        && written.contains(&format!("{ANY_FIELD}="));
    let moved = |replace: &dyn Fn(&Comparison) -> Option<String>| {
        let of_term = |own: &Expression| parse(table, &of_comparisons(table, &text::written(own), replace)?).ok()?;
        with_terms(table, &written, &of_term).filter(|_| !has_both)
    };
    let all = [
        (Difference::Case, with_terms(table, text, &|own| in_any_case(table, own))),
        (Difference::Typed, (written != text).then(|| written.clone())),
        (Difference::InText, moved(&in_text)),
        (Difference::InText, with_terms(table, &written, &|own| across_colours(table, own))),
        (Difference::InField, moved(&in_field)),
    ];
    let all = all.into_iter().filter_map(|(difference, filter)| Some(Alternative { difference, filter: filter? }));
    all.filter(|it| Filter::parse(table, &it.filter).is_ok()).collect()
}

/// Applies `replace` to each term, and returns `None` if nothing changed. Negated terms are kept, so that the new
/// filter excludes the same rows.
fn with_terms(table: Table, filter: &str, replace: &dyn Fn(&Expression) -> Option<Expression>) -> Option<String> {
    fn replaced(expression: &Expression, replace: &dyn Fn(&Expression) -> Option<Expression>) -> Expression {
        match expression {
            Expression::And(parts) => Expression::And(parts.iter().map(|part| replaced(part, replace)).collect()),
            Expression::Or(parts) => Expression::Or(parts.iter().map(|part| replaced(part, replace)).collect()),
            Expression::Not(_) => expression.clone(),
            _ => replace(expression).unwrap_or_else(|| expression.clone()),
        }
    }
    let old = parse(table, filter).ok()??;
    Some(text::written(&replaced(&old, replace))).filter(|new| *new != text::written(&old))
}

fn in_any_case(table: Table, own: &Expression) -> Option<Expression> {
    if let Expression::Shorthand { column, operator, value, .. } = own {
        let pattern = match operator {
            Operator::Equal => format!("(?i)^{}$", regex::escape(value)),
            Operator::Matches if !value.starts_with("(?i)") => format!("(?i){value}"),
            _ => return None,
        };
        return parse(table, &term(column, Operator::Matches, &pattern)).ok()?.filter(|_| value.chars().any(has_case));
    }
    let Expression::Is(column, test) = own else { return None };
    let pattern = match test {
        Test::Contains(text) => regex::escape(text),
        Test::Equal(Literal::Text(text)) => format!("^{}$", regex::escape(text)),
        Test::Matches(pattern) if !pattern.as_str().starts_with("(?i)") => pattern.to_string(),
        _ => return None,
    };
    let regex = pattern.chars().any(has_case).then(|| Regex::new(&format!("(?i){pattern}")))?.ok()?;
    Some(Expression::Is(column.clone(), Test::Matches(regex)))
}

/// Builds a search for a phrase that may have colour codes between its words. The web UI hides the codes, so a phrase
/// copied from the screen lacks them.
///
/// An ordinary `text=` search does not allow for colour codes, because that takes a regular expression for which the
/// search index cannot skip any rows. To limit this cost, the search that is built here also requires the plain text
/// `COLOUR_START`. The index can then skip the payloads that have no colour code at all.
fn across_colours(table: Table, own: &Expression) -> Option<Expression> {
    let Expression::Anywhere(Anywhere { kind: Kind::Contains(_), value, .. }) = own else { return None };
    let letters = Vec::from_iter(value.chars());
    let words = letters.chunk_by(|one, next| one.is_alphanumeric() && next.is_alphanumeric());
    let pieces = Vec::from_iter(words.map(|word| regex::escape(&String::from_iter(word))));
    if table != Table::Messages || pieces.len() < 2 || is_id(value) {
        return None;
    }
    let phrase = term("payload", Operator::Matches, &format!("(?i){}", pieces.join(COLOURS)));
    parse(table, &format!("{} and {phrase}", text::quoted(COLOUR_START))).ok()?
}

/// Returns the first ID, such as a trace ID or a UUID, that a filter searches for, so that the caller can look for the
/// ID in other tables.
pub fn pasted_id(table: Table, text: &str) -> Option<String> {
    let mut id = None;
    rewrite(table, text, |term| {
        let value = match term {
            Term::Text(value) | Term::Spaced(Comparison { value, .. }, _) => value.text(),
            Term::Comparison(it) if [TEXT, ANYWHERE, ANY_FIELD, "trace_id"].contains(&it.name.as_str()) => {
                it.value.text()
            }
            Term::Comparison(_) => return None,
        };
        id = id.take().or_else(|| is_id(&value).then(|| without_parent(&value).to_owned()));
        None
    });
    id
}
