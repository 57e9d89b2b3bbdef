//! Conditions on the text columns that identify a time series, such as `name`. A condition can be tested on values, and
//! on the minimum and maximum of a Parquet page.
use crate::scan::predicate::{Op, Predicate, Subject};
use arrow::array::{Array, AsArray, BooleanArray, BooleanBufferBuilder, StringArray};
use arrow::datatypes::Int32Type;
use arrow::error::ArrowError;
use datafusion::common::ScalarValue;
use regex::Regex;
use std::sync::OnceLock;

/// A set of values of a text column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Values {
    /// Only this exact text, compared case-sensitively.
    Exactly(String),
    /// All texts with this prefix.
    StartingWith(String),
}

impl Values {
    /// Returns true if `text` is in the set.
    pub fn contains(&self, text: &str) -> bool {
        match self {
            Values::Exactly(value) => text == value,
            Values::StartingWith(prefix) => text.starts_with(prefix),
        }
    }

    fn overlaps(&self, min: &[u8], max: &[u8]) -> bool {
        match self {
            Values::Exactly(value) => (min..=max).contains(&value.as_bytes()),
            Values::StartingWith(prefix) => {
                max >= prefix.as_bytes() && min[..prefix.len().min(min.len())] <= *prefix.as_bytes()
            }
        }
    }
}

/// A condition that a text column has one of the given values, and optionally matches a regular expression.
#[derive(Debug, Clone)]
pub struct TextCondition {
    pub(crate) column: &'static str,
    values: Vec<Values>,
    pattern: Option<LazyPattern>,
}

/// A user's regular expression, compiled on first use because most scans of `metrics` find no row to test.
#[derive(Debug, Clone)]
struct LazyPattern {
    text: String,
    compiled: OnceLock<Result<Regex, regex::Error>>,
}

impl LazyPattern {
    /// A pattern that does not compile accepts every text.
    fn accepts(&self, text: &str) -> bool {
        self.compiled.get_or_init(|| Regex::new(&self.text)).as_ref().ok().is_none_or(|regex| regex.is_match(text))
    }
}

impl TextCondition {
    /// Creates a condition that `column` has one of `values`. If the table is sorted by the column, the condition rules
    /// out pages.
    pub fn new(column: &'static str, values: Vec<Values>) -> TextCondition {
        TextCondition { column, values, pattern: None }
    }

    /// Narrows the condition to values that match a regular expression. A pattern that is invalid or too large is
    /// ignored.
    pub fn matching(self, pattern: String) -> TextCondition {
        TextCondition { pattern: Some(LazyPattern { text: pattern, compiled: OnceLock::new() }), ..self }
    }

    pub(crate) fn accepts(&self, text: &str) -> bool {
        self.values.iter().any(|values| values.contains(text))
            && self.pattern.as_ref().is_none_or(|pattern| pattern.accepts(text))
    }

    /// Returns false if the condition accepts no text between `min` and `max`.
    pub(crate) fn overlaps(&self, min: Option<&[u8]>, max: Option<&[u8]>) -> bool {
        min.zip(max).is_none_or(|(min, max)| self.values.iter().any(|values| values.overlaps(min, max)))
    }

    /// Tests a plain or dictionary-encoded text column. Each run of equal values is tested once.
    pub(crate) fn test(&self, column: &dyn Array) -> Result<BooleanArray, ArrowError> {
        fn texts<'a>(column: &'a dyn Array, name: &str) -> Result<&'a StringArray, ArrowError> {
            column.as_string_opt().ok_or_else(|| ArrowError::SchemaError(format!("`{name}` is not a text")))
        }
        let mut bits = BooleanBufferBuilder::new(column.len());
        if let Some(dictionary) = column.as_dictionary_opt::<Int32Type>() {
            let texts = texts(dictionary.values(), self.column)?;
            for run in dictionary.keys().values().chunk_by(|a, b| a == b) {
                // The dictionary key of a null is arbitrary, and may be out of range.
                let key = usize::try_from(run[0]).ok().filter(|key| *key < texts.len());
                bits.append_n(run.len(), key.is_some_and(|key| self.accepts(texts.value(key))));
            }
        } else {
            let texts = texts(column, self.column)?;
            let mut last = None;
            for text in texts.iter().map(Option::unwrap_or_default) {
                let known = last.filter(|(before, _)| *before == text);
                bits.append(last.insert(known.unwrap_or_else(|| (text, self.accepts(text)))).1);
            }
        }
        Ok(BooleanArray::new(bits.finish(), column.logical_nulls()))
    }

    /// Returns the condition as a predicate, to be sent to the servers that hold rows which are not stored yet. The
    /// predicate keeps at least the rows that this condition keeps.
    pub(crate) fn predicate(&self) -> Option<Predicate> {
        let exact = |values: &Values| match values {
            Values::Exactly(text) => Some(ScalarValue::from(text.as_str())),
            Values::StartingWith(_) => None,
        };
        let op = match &self.pattern {
            Some(pattern) => Op::Regex { pattern: pattern.text.clone(), ignores_case: false },
            None => Op::In(self.values.iter().map(exact).collect::<Option<_>>()?),
        };
        Some(Predicate::Test(Subject::Column(self.column.to_owned()), op))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_overlap_exactly_if_an_accepted_text_lies_between_them() {
        let texts = ["", "a", "aa", "ab", "aba", "b", "ba", "bé"];
        for values in texts.iter().flat_map(|it| [Values::Exactly((*it).into()), Values::StartingWith((*it).into())]) {
            for (first, last) in (0..texts.len()).flat_map(|first| (first..texts.len()).map(move |it| (first, it))) {
                let expected = texts[first..=last].iter().any(|text| values.contains(text));
                let found = values.overlaps(texts[first].as_bytes(), texts[last].as_bytes());
                assert_eq!(found, expected, "{values:?} in {:?}", &texts[first..=last]);
            }
        }
    }
}
