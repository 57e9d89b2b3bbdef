//! Renders a report's parameters as form fields, and parses the input into values.
use super::file::{Parameter, ParameterType};
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Markup, html};
use metlog_reports::parameter::Value;
use metlog_reports::statement::Statement;

/// The user's input.
pub(in crate::view) struct Typed {
    /// Each parameter's input, or its default.
    pub(in crate::view) texts: Vec<String>,
    /// The parsed values.
    ///
    /// # Errors
    /// The first invalid input.
    values: Result<Vec<(String, Value)>, String>,
}

impl Typed {
    /// The query with these values filled in.
    ///
    /// # Errors
    /// The first invalid input.
    pub(in crate::view) fn fill(&self, query: &Statement) -> Result<Statement, ViewError> {
        Ok(query.with(self.values.as_ref().map_err(ViewError::new)?))
    }
}

impl Parameter {
    /// Parses input into a value.
    ///
    /// # Errors
    /// Why it is invalid.
    pub(super) fn value(&self, typed: &str) -> Result<Value, String> {
        if !self.choices.is_empty() && !self.choices.iter().any(|choice| choice == typed) {
            return Err(format!("`{typed}` is not one of {}", self.choices.join(", ")));
        }
        match self.kind {
            ParameterType::Text => Ok(Value::Text(typed.to_owned())),
            ParameterType::Number => {
                let number = typed.trim().parse::<f64>().ok().filter(|number| number.is_finite());
                number.map(Value::Number).ok_or_else(|| format!("`{typed}` is not a number"))
            }
            ParameterType::Boolean => match typed {
                "true" => Ok(Value::Boolean(true)),
                "false" => Ok(Value::Boolean(false)),
                _ => Err(format!("`{typed}` is neither true nor false")),
            },
            ParameterType::Interval => {
                let micros = metlog_reports::range::moment(&format!("-{}", typed.trim()), 0)
                    .ok()
                    .map(|micros| -micros / 1_000_000);
                let seconds = micros.filter(|seconds| *seconds > 0);
                seconds
                    .map(Value::Seconds)
                    .ok_or_else(|| format!("`{typed}` is not a duration such as 90s, 5m, 1h or 1d"))
            }
        }
    }
}

/// Reads the input, such as a URL's parameters.
pub(in crate::view) fn read(parameters: &[Parameter], input: &[(String, String)]) -> Typed {
    // A cleared field stays empty rather than reverting to its default.
    let find = |name: &str| input.iter().find(|(key, _)| key == name).map(|(_, value)| value.clone());
    let texts: Vec<String> =
        parameters.iter().map(|parameter| find(&parameter.name).unwrap_or_else(|| parameter.default.clone())).collect();
    let values = parameters.iter().zip(&texts).map(|(parameter, text)| {
        let value = parameter.value(text).map_err(|why| format!("{}: {why}", parameter.title))?;
        Ok((parameter.name.clone(), value))
    });
    let values = values.collect();
    Typed { texts, values }
}

/// The form.
pub(in crate::view) fn form(parameters: &[Parameter], request: &RequestContext, typed: &Typed) -> Markup {
    html! {
        @if !parameters.is_empty() {
            form.fields method="get" action=(request.path) {
                @for (key, value) in request.parameters.iter().filter(|(key, _)| matches!(key.as_str(), "from" | "to" | "zone")) {
                    input type="hidden" name=(key) value=(value);
                }
                @for (parameter, text) in parameters.iter().zip(&typed.texts) {
                    label { (visible(&parameter.title)) (field(parameter, &parameter.name, text)) }
                }
                button.primary type="submit" { "Show" }
            }
        }
    }
}

/// The control for a parameter, named `name`.
pub(in crate::view) fn field(parameter: &Parameter, name: &str, text: &str) -> Markup {
    let choices: Vec<&str> = match parameter.kind {
        ParameterType::Boolean => vec!["true", "false"],
        _ => parameter.choices.iter().map(String::as_str).collect(),
    };
    html! {
        @if choices.is_empty() {
            input name=(name) value=(text) inputmode=[(parameter.kind == ParameterType::Number).then_some("decimal")] autocomplete="off" spellcheck="false";
        } @else {
            select name=(name) {
                @for choice in choices {
                    option value=(choice) selected[choice == text] { @match choice { "true" => "yes", "false" => "no", other => (other) } }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parameter(kind: ParameterType, choices: &[&str]) -> Parameter {
        let choices = choices.iter().map(|&choice| choice.to_owned()).collect();
        Parameter { name: "p".to_owned(), title: "P".to_owned(), kind, default: String::new(), choices }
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
        assert_eq!(parameter(ParameterType::Number, &["1", "2"]).value("3"), Err("`3` is not one of 1, 2".to_owned()));
    }
}
