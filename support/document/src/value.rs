//! Reads single values, and says why one is invalid.
//!
//! The code that reads a value does not know where the value came from, so its error has only the cause. The caller
//! adds the key and the position in the file, or the name of the environment variable.
use std::borrow::Cow;
use std::error::Error;
use toml::de::DeValue;

/// What is wrong with a value. The message completes the sentence "`<key>`: …".
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ValueError {
    #[error("must not be empty")]
    Empty,
    /// The value has the wrong type or form. `found` describes the value, as in "the number 3".
    #[error("must be {expected}, not {found}")]
    Unexpected { expected: Cow<'static, str>, found: String },
    /// The value has the wrong type or form. The message leaves the value out, because it may be a secret.
    #[error("must be {expected}")]
    Malformed { expected: &'static str },
    /// A duration or a size is out of bounds. All three fields are written with their units.
    #[error("must be from {least} to {most}, not {found}")]
    OutOfRange { least: String, most: String, found: String },
    #[error("must be one of {choices}, not {found}{}", suggestion(.meant.as_deref()))]
    UnknownChoice { choices: String, found: String, meant: Option<String> },
    #[error("must not contain {what}")]
    Contains { what: &'static str },
    #[error("is longer than {bytes_max} bytes")]
    TooLong { bytes_max: usize },
    /// The value breaks a rule that only its own key has.
    #[error("{rule}")]
    Constraint { rule: &'static str },
    /// One item of a list, or a short value, is wrong. `rule` continues the sentence that the item begins.
    #[error("`{item}` {rule}")]
    Item { item: String, rule: Cow<'static, str> },
    /// TOML reads `a.b = "x"` as a table `a`, which is rarely meant where strings are expected.
    #[error("must be a string, not a table; put a key with dots in quotes")]
    DottedKey,
    /// The key takes a duration or the word "never", and the value is neither. Holds the error of the duration.
    #[error("{0}; or \"never\"")]
    NorNever(Box<ValueError>),
    /// The crate that uses the value has a parser of its own, which refused it.
    #[error("{0}")]
    Refused(Box<dyn Error + Send + Sync>),
}

impl ValueError {
    /// A value of the wrong type or form.
    pub fn unexpected(expected: impl Into<Cow<'static, str>>, found: &DeValue<'_>) -> ValueError {
        ValueError::Unexpected { expected: expected.into(), found: described(found) }
    }

    /// A string, or a part of one, of the wrong form.
    pub fn unexpected_text(expected: impl Into<Cow<'static, str>>, found: &str) -> ValueError {
        ValueError::Unexpected { expected: expected.into(), found: format!("`{found}`") }
    }

    /// A wrong item of a list.
    pub fn item(item: &str, rule: impl Into<Cow<'static, str>>) -> ValueError {
        ValueError::Item { item: item.to_owned(), rule: rule.into() }
    }

    /// The error of another crate's parser.
    pub fn refused(cause: impl Into<Box<dyn Error + Send + Sync>>) -> ValueError {
        ValueError::Refused(cause.into())
    }
}

/// A non-empty string.
pub fn text(value: &DeValue<'_>) -> Result<String, ValueError> {
    match value.as_str() {
        Some("") => Err(ValueError::Empty),
        Some(text) => Ok(text.to_owned()),
        None => Err(ValueError::unexpected("a string", value)),
    }
}

/// A string that may be empty.
pub fn any_text(value: &DeValue<'_>) -> Result<String, ValueError> {
    if value.as_str() == Some("") { Ok(String::new()) } else { text(value) }
}

/// `true` or `false`.
pub fn boolean(value: &DeValue<'_>) -> Result<bool, ValueError> {
    value.as_bool().ok_or_else(|| ValueError::unexpected("true or false", value))
}

/// One of a fixed set of words.
pub fn choice<T: Copy>(words: &[(&str, T)]) -> impl Fn(&DeValue<'_>) -> Result<T, ValueError> {
    move |value| {
        if let Some((_, chosen)) = words.iter().find(|(word, _)| value.as_str() == Some(word)) {
            return Ok(*chosen);
        }
        let names: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
        let meant = value.as_str().and_then(|typed| nearest(typed, &names)).map(str::to_owned);
        Err(ValueError::UnknownChoice { choices: names.join(", "), found: described(value), meant })
    }
}

/// A single value, as it would be typed into a form.
pub fn scalar(value: &DeValue<'_>) -> Result<String, ValueError> {
    let text = match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) if number.radix() == 10 => Some(number.as_str().to_owned()),
        DeValue::Integer(number) => u64::from_str_radix(number.as_str(), number.radix()).ok().map(|it| it.to_string()),
        DeValue::Float(number) => Some(number.as_str().to_owned()),
        DeValue::Boolean(truth) => Some(truth.to_string()),
        DeValue::Datetime(time) => Some(time.to_string()),
        DeValue::Array(_) | DeValue::Table(_) => None,
    };
    text.ok_or_else(|| ValueError::unexpected("a string, a number or a boolean", value))
}

/// The items of a list. A single value is a list of one.
pub fn list<T>(value: &DeValue<'_>, read: fn(&DeValue<'_>) -> Result<T, ValueError>) -> Result<Vec<T>, ValueError> {
    match value.as_array() {
        Some(items) => items.iter().map(|item| read(item.get_ref())).collect(),
        None => Ok(vec![read(value)?]),
    }
}

/// The similarity, from 0 to 1, above which a name is suggested for a misspelt one.
const LIKENESS_MIN: f64 = 0.75;

/// The one of `names` that was probably meant, if any is similar to the text that the user typed.
pub fn nearest<'n>(typed: &str, names: &[&'n str]) -> Option<&'n str> {
    let likeness = |name: &str| strsim::jaro_winkler(typed, name);
    let best = names.iter().copied().max_by(|a, b| likeness(a).total_cmp(&likeness(b)))?;
    (likeness(best) > LIKENESS_MIN).then_some(best)
}

/// The end of a message that names what was probably meant.
pub fn suggestion(meant: Option<&str>) -> String {
    meant.map_or_else(String::new, |name| format!(", did you mean `{name}`?"))
}

/// Describes a value for an error message: "the number 3", "the string `x`".
fn described(value: &DeValue<'_>) -> String {
    match value {
        DeValue::String(text) => format!("the string `{text}`"),
        DeValue::Integer(number) => format!("the number {}", number.as_str()),
        DeValue::Float(number) => format!("the number {}", number.as_str()),
        DeValue::Boolean(truth) => format!("`{truth}`"),
        DeValue::Datetime(_) => "a date".to_owned(),
        DeValue::Array(_) => "a list".to_owned(),
        DeValue::Table(_) => "a table".to_owned(),
    }
}
