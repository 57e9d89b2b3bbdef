//! Parses a report's `[[parameters]]`, and converts a default or a reader's input to typed values.
use crate::parameter::Value;
use crate::range::moment;
use metlog_document::Section;
use metlog_document::value::{ValueError, any_text, boolean, choice, list, scalar};
use toml::de::DeValue;

/// The names that a report's URL uses for other purposes.
const RESERVED: [&str; 5] = ["from", "to", "bucket", "zone", "sql"];

/// The values of the key `type`. For `choice`, the type is inferred from the choices.
const TYPES: [(&str, Option<ParameterType>); 5] = [
    ("text", Some(ParameterType::Text)),
    ("number", Some(ParameterType::Number)),
    ("boolean", Some(ParameterType::Boolean)),
    ("interval", Some(ParameterType::Interval)),
    ("choice", None),
];

/// An input that a report declares, and that the reader can change.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Parameter {
    /// The parameter's name in the query and in URLs.
    pub name: String,
    /// The label of the parameter's form field.
    pub title: String,
    /// The type that the input must have.
    pub kind: ParameterType,
    /// The default, as a reader would type it. Several values are on separate lines.
    pub default: String,
    /// The values that an alert on the report runs with, since no reader chooses any: the default, or all choices.
    /// Empty if the default is invalid, or has to come from `query`.
    pub alert_values: Vec<Value>,
    /// The available choices, as a reader would type them. An empty list allows any value.
    pub choices: Vec<String>,
    /// The query that lists the choices. Values outside its result are allowed too, since the result depends on the
    /// time range, and a saved link may have a value from another time.
    pub query: Option<String>,
    /// The reason why `query` did not list all choices, if it did not.
    pub unlisted: Option<String>,
    /// True if the parameter takes several values. Selecting no value then means all choices.
    pub is_multiple: bool,
}

/// The type of a parameter's values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ParameterType {
    /// Any text.
    #[default]
    Text,
    /// A finite number.
    Number,
    /// `true` or `false`.
    Boolean,
    /// A duration: `90s`, `1h`.
    Interval,
}

/// Why an input is not a valid value for a parameter.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum InvalidInput {
    #[error("choose a value, since its choices cannot all be listed: {why}")]
    NoneChosen { why: String },
    #[error("`{typed}` is not one of {}", .choices.join(", "))]
    NotAChoice { typed: String, choices: Vec<String> },
    #[error("`{typed}` is not {expected}")]
    WrongType { typed: String, expected: &'static str },
}

/// Splits the input of a multi-valued parameter into the values, which are on separate lines.
pub fn chosen(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.is_empty())
}

impl ParameterType {
    /// Returns the value of the key `type` that selects this type.
    pub fn name(self) -> &'static str {
        TYPES.iter().find(|(_, kind)| *kind == Some(self)).map_or("", |(name, _)| name)
    }

    fn parse(self, typed: &str) -> Option<Value> {
        match self {
            ParameterType::Text => Some(Value::Text(typed.to_owned())),
            ParameterType::Number => typed.trim().parse().ok().map(Value::Number),
            ParameterType::Boolean => typed.parse().ok().map(Value::Boolean),
            ParameterType::Interval => {
                Some(Value::Seconds(-moment(&format!("-{}", typed.trim()), 0).ok()? / 1_000_000))
            }
        }
    }

    fn expected(self) -> &'static str {
        match self {
            ParameterType::Text => "text",
            ParameterType::Number => "a number",
            ParameterType::Boolean => "true or false",
            ParameterType::Interval => "a duration such as 90s, 5m, 1h or 1d",
        }
    }
}

/// A default or a choice, as written in the file.
#[derive(Clone, Default)]
struct Written {
    text: String,
    /// The type of an unquoted number or boolean. An alert uses this type even if `type` says otherwise.
    unquoted: Option<ParameterType>,
}

impl Written {
    fn from_value(value: &DeValue<'_>) -> Result<Written, ValueError> {
        let unquoted = match value {
            DeValue::Integer(_) | DeValue::Float(_) => Some(ParameterType::Number),
            DeValue::Boolean(_) => Some(ParameterType::Boolean),
            _ => None,
        };
        Ok(Written { text: scalar(value)?, unquoted })
    }
}

fn texts(values: &[Written]) -> Vec<String> {
    values.iter().map(|value| value.text.clone()).collect()
}

/// Reads the default values. A single-valued parameter falls back to the first choice, and then to the empty text.
fn read_defaults(section: &mut Section<'_>, choices: &[Written], is_multiple: bool) -> Vec<Written> {
    if !is_multiple {
        return vec![
            section.read("default", Written::from_value).or_else(|| choices.first().cloned()).unwrap_or_default(),
        ];
    }
    let read = |value: &DeValue<'_>| {
        if value.as_str() == Some("") { Ok(Vec::new()) } else { list(value, Written::from_value) }
    };
    section.read("default", read).unwrap_or_default()
}

impl Parameter {
    /// Parses one entry of `[[parameters]]`, and records any problems. Returns `None` if the entry has no name.
    pub(super) fn from_section(mut section: Section<'_>) -> Option<Parameter> {
        section.require("name");
        let name = section.read("name", any_text)?;
        if !name.starts_with(|c: char| c.is_ascii_alphabetic())
            || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        {
            section.problem("name", "must be letters, digits and `_`");
        }
        if RESERVED.contains(&name.as_str()) {
            section.problem("name", format!("`{name}` is a built-in parameter"));
        }
        let title = section.read("title", any_text).unwrap_or_else(|| name.clone());
        let declared = section.read("type", choice(&TYPES)).unwrap_or(Some(ParameterType::Text));
        let choices = section.read("choices", |value| list(value, Written::from_value)).unwrap_or_default();
        let query = section.read("query", any_text);
        let is_multiple = section.read("multiple", boolean).unwrap_or_default();
        if is_multiple && choices.is_empty() && query.is_none() {
            section.problem("multiple", "needs `choices` or a `query`");
        }
        let defaults = read_defaults(&mut section, &choices, is_multiple);
        let default = texts(&defaults).join("\n");
        let is_left_to_query = default.is_empty() && query.is_some();
        let for_alert: &[Written] = match (is_left_to_query, defaults.is_empty()) {
            (true, _) => &[],
            (false, true) => &choices,
            (false, false) => &defaults,
        };
        let alert_values =
            for_alert.iter().filter_map(|it| it.unquoted.or(declared).unwrap_or_default().parse(&it.text)).collect();
        let choices = texts(&choices);
        let has_numbers = !choices.is_empty() && choices.iter().all(|choice| choice.parse::<f64>().is_ok());
        let kind = declared.unwrap_or(if has_numbers { ParameterType::Number } else { ParameterType::Text });
        let parameter =
            Parameter { name, title, kind, default, alert_values, choices, query, unlisted: None, is_multiple };
        if !is_left_to_query && let Err(why) = parameter.values(&parameter.default) {
            section.problem("default", why.to_string());
        }
        section.finish();
        Some(parameter)
    }

    /// Parses a reader's input into one value, or into several if the parameter is multi-valued.
    ///
    /// # Errors
    /// If the input has the wrong type, or is not among the choices.
    pub fn values(&self, typed: &str) -> Result<Vec<Value>, InvalidInput> {
        let is_left_open = chosen(typed).next().is_none();
        match &self.unlisted {
            Some(why) if is_left_open => Err(InvalidInput::NoneChosen { why: why.clone() }),
            _ if !self.is_multiple => Ok(vec![self.value(typed)?]),
            _ if is_left_open => self.choices.iter().map(|choice| self.value(choice)).collect(),
            _ => chosen(typed).map(|text| self.value(text)).collect(),
        }
    }

    fn value(&self, typed: &str) -> Result<Value, InvalidInput> {
        if self.query.is_none() && !self.choices.is_empty() && !self.choices.iter().any(|choice| choice == typed) {
            return Err(InvalidInput::NotAChoice { typed: typed.to_owned(), choices: self.choices.clone() });
        }
        let value = self.kind.parse(typed).filter(|value| match value {
            Value::Number(number) => number.is_finite(),
            Value::Seconds(seconds) => *seconds > 0,
            _ => true,
        });
        value.ok_or_else(|| InvalidInput::WrongType { typed: typed.to_owned(), expected: self.kind.expected() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parameter(kind: ParameterType, choices: &[&str]) -> Parameter {
        let choices = choices.iter().map(|&choice| choice.to_owned()).collect();
        Parameter { name: "p".to_owned(), title: "P".to_owned(), kind, choices, ..Parameter::default() }
    }

    #[test]
    fn what_is_typed_is_a_value_of_its_type_or_a_mistake() {
        let value = |kind, typed: &str| parameter(kind, &[]).value(typed).ok();
        assert_eq!(value(ParameterType::Text, "'; drop"), Some(Value::Text("'; drop".to_owned())));
        assert_eq!(value(ParameterType::Number, " 2.5 "), Some(Value::Number(2.5)));
        assert_eq!(
            [
                value(ParameterType::Number, "1; select"),
                value(ParameterType::Number, "inf"),
                value(ParameterType::Number, "")
            ],
            [None, None, None]
        );
        assert_eq!(value(ParameterType::Boolean, "true"), Some(Value::Boolean(true)));
        assert_eq!(value(ParameterType::Interval, "1h30m"), Some(Value::Seconds(5_400)));
        assert_eq!(
            [
                value(ParameterType::Interval, "0s"),
                value(ParameterType::Interval, "x"),
                value(ParameterType::Interval, "")
            ],
            [None, None, None]
        );
        let error = parameter(ParameterType::Number, &["1", "2"]).value("3").unwrap_err();
        assert_eq!(error.to_string(), "`3` is not one of 1, 2");
    }
}
