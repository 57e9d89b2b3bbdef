//! Why one value of the configuration is invalid.
//!
//! The code that reads a value does not know where the value came from, so its error has only the cause. The caller
//! adds the key and the position in the file, or the name of the environment variable.
use metlog_model::object_path::LISTENER_BYTES_MAX;
use metlog_model::table::Table;
use metlog_store::StoreError;
use std::borrow::Cow;
use std::error::Error;
use toml::de::DeValue;

/// What is wrong with a value. The message completes the sentence "`<key>`: …".
#[derive(Debug, thiserror::Error)]
pub enum ValueError {
    #[error("must not be empty")]
    Empty,
    /// It has the wrong type or form. `found` describes it, as in "the number 3".
    #[error("must be {expected}, not {found}")]
    Unexpected { expected: Cow<'static, str>, found: String },
    /// It has the wrong type or form, and is not repeated, because it may be a secret.
    #[error("must be {expected}")]
    Malformed { expected: &'static str },
    /// A duration or a size is out of bounds. All three are written with their units.
    #[error("must be from {least} to {most}, not {found}")]
    OutOfRange { least: String, most: String, found: String },
    #[error("must be one of {choices}, not {found}{}", suggestion(.meant.as_deref()))]
    UnknownChoice { choices: String, found: String, meant: Option<String> },
    #[error("must not contain {what}")]
    Contains { what: &'static str },
    #[error("is longer than {bytes_max} bytes")]
    TooLong { bytes_max: usize },
    /// It breaks a rule that only its own key has.
    #[error("{rule}")]
    Constraint { rule: &'static str },
    /// One item of a list, or a short value, is wrong. `rule` continues the sentence that the item begins.
    #[error("`{item}` {rule}")]
    Item { item: String, rule: Cow<'static, str> },
    /// TOML reads `a.b = "x"` as a table `a`, which is rarely meant where strings are expected.
    #[error("must be a string, not a table; put a key with dots in quotes")]
    DottedKey,
    #[error("is not a valid regular expression: {}", last_line(.0))]
    Regex(regex::Error),
    #[error("cannot be anchored: {}", last_line(.0))]
    Unanchorable(regex::Error),
    #[error("`{pattern}`: {reason}")]
    Glob { pattern: String, reason: &'static str },
    #[error("percentiles must be from -100 to 100 and non-zero, not {0}")]
    Percentile(f64),
    #[error("may only contain \"udp\", \"tcp\", \"http\", \"grpc\" and \"icmp\", not `{0}`")]
    UnknownProbeKind(String),
    #[error("is not a table; expected one of: {}", Table::ALL.map(Table::name).join(", "))]
    UnknownTable,
    #[error("{cause}{}", suggestion(.meant.as_deref()))]
    UnknownStoreOption { cause: Box<StoreError>, meant: Option<String> },
    #[error(
        "must be 1 to {} characters from a-z A-Z 0-9 _ . (it is used in paths), such as `{valid}`",
        LISTENER_BYTES_MAX
    )]
    ListenerName { valid: String },
    /// The key takes either a duration, which this is not, or the word "never".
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

/// An environment variable with an invalid value.
#[derive(Debug, thiserror::Error)]
#[error("{name}: {cause}")]
pub struct VariableError {
    pub(in crate::config) name: &'static str,
    pub(in crate::config) cause: ValueError,
}

/// Describes a value for an error message: "the number 3", "the text `x`".
pub fn described(value: &DeValue<'_>) -> String {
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

fn suggestion(meant: Option<&str>) -> String {
    meant.map_or_else(String::new, |name| format!(", did you mean `{name}`?"))
}

/// The cause alone: the lines before it repeat the expression and point into it.
fn last_line(error: &regex::Error) -> String {
    error.to_string().lines().last().unwrap_or_default().trim().trim_start_matches("error: ").to_owned()
}
