//! A chart description in which variables stand for values, so that a report's parameters can change the chart.
//!
//! A variable can be the value of a comparison in a search, or the whole value of `by` or `every`:
//!
//! | search | values of `name` | meaning after filling |
//! |---|---|---|
//! | `service=${name}` | `web` | `service=web` |
//! | `service=${name}` | `web`, `api` | `service=web or service=api` |
//! | `service!=${name}` | `web`, `api` | `service!=web and service!=api` |
//! | `service=${name}` | empty | the condition is dropped |
//!
//! `$name` without braces is a variable only if the report declares that name, because searches for literal values such
//! as `$pageview` are common.
use super::Description;
use super::events::{Source, WORD, all_of};
use super::keys::{InvalidChart, Keys, is_search};
use crate::parameter::Value;
use crate::statement::Statement;
use metlog_model::table::Table;
use metlog_read::filter::{Filter, TERMS_MAX, quoted, typed};
use regex::{Captures, Regex};
use std::sync::LazyLock;

/// The keys whose whole value can be a variable.
const WHOLE_KEYS: [&str; 2] = ["by", "every"];
/// A word that holds the place of a variable while a search is parsed or expanded. A condition that still has this word
/// after the values were filled in is dropped.
const STAND_IN: &str = "metlog_variable";

static REFERENCE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^(.+[=~<>:])?\$(?:\{([A-Za-z]\w*)\}|([A-Za-z]\w*))$").expect("a constant pattern is valid")
});

/// A word that ends with what may be a variable.
struct Reference<'r> {
    /// The column and the operator before the variable. Empty if the variable is the whole word.
    comparison: &'r str,
    name: &'r str,
    has_braces: bool,
}

impl<'r> Reference<'r> {
    fn from_word(word: &'r str) -> Option<Reference<'r>> {
        let found = REFERENCE.captures(word)?;
        let [comparison, braced, bare] = [1, 2, 3].map(|group| found.get(group).map(|it| it.as_str()));
        Some(Reference { comparison: comparison.unwrap_or(""), name: braced.or(bare)?, has_braces: braced.is_some() })
    }

    fn from_term(term: &'r str) -> Option<Reference<'r>> {
        Reference::from_word(term).filter(|it| !it.comparison.is_empty())
    }

    fn from_whole_value(key: &str, value: &'r str) -> Option<Reference<'r>> {
        Reference::from_word(value.trim()).filter(|it| it.comparison.is_empty() && WHOLE_KEYS.contains(&key))
    }

    /// Returns the search that compares the column with any of `values`. A negated comparison must hold for all values.
    fn search(&self, values: &[String]) -> String {
        let is_negated = self.comparison.ends_with("!=") || self.comparison.ends_with("!~");
        let terms = Vec::from_iter(values.iter().map(|value| format!("{}{}", self.comparison, quoted(value))));
        format!("({})", terms.join(if is_negated { " and " } else { " or " }))
    }
}

impl Keys {
    /// Returns the table that the chart's searches apply to.
    pub fn table(&self) -> Table {
        match self.kind() {
            "metric" | "scraped" => Table::Metrics,
            _ => Source::from_keys(self).table(),
        }
    }

    /// Returns the names of the variables in the keys, sorted and without duplicates.
    pub fn variables(&self, is_declared: impl Fn(&str) -> bool) -> Vec<String> {
        let mut names = Vec::new();
        for (key, value) in self.pairs() {
            let words = WORD.find_iter(value).filter(|_| is_search(key));
            let found = words.filter_map(|word| Reference::from_term(word.as_str()));
            let found = found.chain(Reference::from_whole_value(key, value));
            names.extend(found.filter(|it| it.has_braces || is_declared(it.name)).map(|it| it.name.to_owned()));
        }
        names.sort();
        names.dedup();
        names
    }
}

/// Expands the shorthand that a search box accepts to a full filter.
pub fn write_out(table: Table, text: &str) -> String {
    keeping_variables(text, |masked| typed::write_out(table, masked))
}

/// Expands the words and the shorthand in a search of a report's file.
pub(crate) fn write_out_saved(table: Table, text: &str) -> String {
    keeping_variables(text, |masked| typed::write_out_saved(table, masked))
}

/// Applies `write` to a search. That would put a variable in quotes, so each variable is swapped for a plain word
/// first, and swapped back afterwards.
fn keeping_variables(text: &str, write: impl Fn(&str) -> String) -> String {
    let mut hidden = Vec::new();
    let masked = WORD.replace_all(text, |word: &Captures<'_>| {
        let Some(reference) = Reference::from_term(&word[0]) else { return word[0].to_owned() };
        let stand_in = format!("{STAND_IN}{}_", hidden.len());
        hidden.push((stand_in.clone(), word[0][reference.comparison.len()..].to_owned()));
        format!("{}{stand_in}", reference.comparison)
    });
    let written = write(&masked);
    hidden.iter().fold(written, |written, (stand_in, variable)| written.replace(stand_in, variable))
}

/// A chart description that is valid apart from the values of its variables.
#[derive(Debug, Clone, PartialEq)]
pub struct Template {
    /// The keys as they are saved, with the variables still in place.
    pub keys: Keys,
    /// The names of the variables that the keys use.
    pub variables: Vec<String>,
    /// The chart's query as if all variables were empty. It is only good for finding the language and the parameters.
    pub outline: Statement,
}

impl Template {
    /// Parses the keys of the chart's kind, and ignores any other keys.
    ///
    /// # Errors
    /// The first key that is wrong or missing.
    pub fn from_keys(keys: &Keys, is_declared: impl Fn(&str) -> bool) -> Result<Template, InvalidChart> {
        let unknown = Vec::from_iter(keys.variables(&is_declared).into_iter().map(|name| (name, Vec::new())));
        let example = Description::from_keys(&Keys::from_fields(&substitute(keys, &unknown), ""))?;
        let keys = keys.only(example.known_keys).with("kind", keys.kind());
        Ok(Template { variables: keys.variables(is_declared), keys, outline: example.outline() })
    }

    /// Returns the field that the chart's own search requires to equal a variable, without its prefix: `plan` for
    /// `fields.plan=${name}`.
    pub(crate) fn field_equal_to(&self, name: &str) -> Option<String> {
        let search = self.keys.get("filter").or(self.keys.get("find"))?;
        let words = WORD.find_iter(search).map(|word| word.as_str());
        let required = words.take_while(|word| !word.eq_ignore_ascii_case("not"));
        let comparison = required.filter_map(Reference::from_term).find(|it| it.name == name)?.comparison;
        let field = comparison.strip_suffix('=').filter(|field| !field.ends_with(['!', '<', '>']))?;
        Some(metlog_read::places::key_of(self.keys.table(), field).unwrap_or_else(|| field.to_owned()))
    }

    /// Fills in the variables, and returns the resulting description. `single` has the parameters with one value, and
    /// `lists` those with several. A condition on an empty variable is dropped from its search.
    ///
    /// # Errors
    /// The first key that the values make invalid.
    pub fn fill(
        &self,
        single: &[(String, Value)],
        lists: &[(String, Vec<Value>)],
    ) -> Result<Description, InvalidChart> {
        let mut values = Vec::new();
        for name in &self.variables {
            let texts: Vec<String> = match lists.iter().find(|(known, _)| known == name) {
                Some((_, list)) if (1..TERMS_MAX).contains(&list.len()) => list.iter().map(text).collect(),
                Some(_) => return Err(InvalidChart::new(name, format!("choose 1 to {} values", TERMS_MAX - 1))),
                None => {
                    let own = single.iter().filter(|(known, _)| known == name);
                    own.map(|(_, value)| text(value)).filter(|text| !text.is_empty()).collect()
                }
            };
            values.push((name.clone(), texts));
        }
        let mut fields = substitute(&self.keys, &values);
        for (key, search) in fields.iter_mut().filter(|(key, _)| is_search(key) && !values.is_empty()) {
            let filter = self.keys.parse_alone(search).map_err(|error| InvalidChart::new(key, error))?;
            let is_complete = |part: &String| WORD.find_iter(part).all(|word| !is_stand_in(word.as_str()));
            *search = all_of(filter.parts().iter().map(Filter::to_string).filter(is_complete));
            if search.is_empty() && key == "step" {
                return Err(InvalidChart::missing(key, "a value for its variable"));
            }
        }
        Description::from_keys(&Keys::from_fields(&fields, ""))
    }
}

/// True for a printed term that holds the place of a variable. For a report's rows, it compares a column.
fn is_stand_in(term: &str) -> bool {
    term == STAND_IN || term.strip_prefix("field.").is_some_and(|rest| rest.starts_with(STAND_IN))
}

fn text(value: &Value) -> String {
    match value {
        Value::Text(text) => text.clone(),
        other => other.promql(true),
    }
}

/// Returns the keys and values with the variables filled in. A term whose variable has no value becomes [`STAND_IN`].
fn substitute(keys: &Keys, values: &[(String, Vec<String>)]) -> Vec<(String, String)> {
    let look_up = |wanted: &str| values.iter().find(|(name, _)| name == wanted).map(|(_, texts)| texts.as_slice());
    let fill_term = |word: &Captures<'_>| {
        let filled = Reference::from_term(&word[0]).and_then(|reference| match look_up(reference.name)? {
            [] if keys.report().is_some() => Some(format!("{STAND_IN}=0")),
            [] => Some(STAND_IN.to_owned()),
            texts => Some(reference.search(texts)),
        });
        filled.unwrap_or_else(|| word[0].to_owned())
    };
    let mut fields = Vec::new();
    for (key, value) in keys.pairs() {
        let filled = match Reference::from_whole_value(key, value).and_then(|reference| look_up(reference.name)) {
            Some(texts) => texts.to_vec(),
            None if is_search(key) => vec![WORD.replace_all(value, fill_term).into_owned()],
            None => vec![value.to_owned()],
        };
        fields.extend(filled.into_iter().map(|value| (key.to_owned(), value)));
    }
    fields
}
