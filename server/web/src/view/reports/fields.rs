//! Renders a report's parameters as form fields, and parses the input into values.
use super::file::{ChartKind, Parameter, ParameterType, Report};
use crate::part::style::Summary;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::{visible, visible_plain};
use maud::{Markup, html};
use metlog_reports::chart::{Description, InvalidChart, Kind, Show, Statistic};
use metlog_reports::parameter::Value;
use metlog_reports::statement::Statement;

/// The user's input.
pub(in crate::view) struct Typed {
    /// Each parameter's input, or its default.
    pub(in crate::view) texts: Vec<String>,
    /// The parsed values, or the first invalid input.
    values: Result<Values, ViewError>,
}

#[derive(Default)]
struct Values {
    single: Vec<(String, Value)>,
    lists: Vec<(String, Vec<Value>)>,
}

/// A report's query for some values of its parameters.
pub(in crate::view) struct ReportQuery {
    pub(in crate::view) statement: Statement,
    /// What that is made from, unless the report has its text.
    pub(in crate::view) chart: Option<Description>,
}

impl Typed {
    /// A report's query with these values filled in.
    ///
    /// # Errors
    /// The first invalid input.
    pub(in crate::view) fn fill(&self, report: &Report) -> Result<ReportQuery, ViewError> {
        let Values { single, lists } = self.values.as_ref().map_err(ViewError::clone)?;
        let chart = report.description.as_ref().map(|template| template.fill(single, lists)).transpose()?;
        let chart = chart.map(|chart| as_chart_type(chart, report)).transpose()?;
        let statement = match &chart {
            Some(chart) => chart.outline(),
            None => metlog_reports::lists::fill(&report.query.with(single), lists),
        };
        Ok(ReportQuery { statement, chart })
    }
}

/// A description, shown as the report's type of chart needs them.
fn as_chart_type(chart: Description, report: &Report) -> Result<Description, InvalidChart> {
    let Some(settings) = &report.chart else { return Ok(chart) };
    match (&chart.kind, settings.kind) {
        (Kind::Grouped(_) | Kind::Metric(_) | Kind::Scraped(_), ChartKind::Line | ChartKind::Columns) => {
            chart.with("show", "time")
        }
        (Kind::Grouped(_), ChartKind::Bars) => chart.with("show", "top"),
        (Kind::Metric(_) | Kind::Scraped(_), ChartKind::Bars) => chart.with("show", "number"),
        (Kind::Grouped(grouped), ChartKind::Number) if grouped.show != Show::Time => {
            chart.with("show", "number")?.with("previous", "true")
        }
        // A total is not the sum of the points: a user of several days is still one, and a rate's total is its count.
        (kind, ChartKind::Number) if settings.summary == Summary::Sum => {
            let is_rate = match kind {
                Kind::Metric(metric) => metric.statistics == [Statistic::Rate],
                Kind::Scraped(metric) => metric.is_rate(),
                _ => false,
            };
            let keeps_rate = !settings.values.is_empty() || !settings.style.unit.is_empty();
            let whole = chart.with("show", "number")?;
            if is_rate && !keeps_rate { whole.with("stat", "count") } else { Ok(whole) }
        }
        _ => Ok(chart),
    }
}

/// The input of a parameter with several values if none is chosen. Unlike an empty one, it stays in links.
const NONE_CHOSEN: &str = "\n";

/// The values in the input of a parameter that takes several.
pub(in crate::view) fn chosen(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.is_empty())
}

/// Why an input is no value of its parameter.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidInput {
    #[error("choose a value, since its choices cannot all be listed: {why}")]
    NoneChosen { why: String },
    #[error("`{typed}` is not one of {}", .choices.join(", "))]
    NotAChoice { typed: String, choices: Vec<String> },
    #[error("`{0}` is not a number")]
    NotANumber(String),
    #[error("`{0}` is neither true nor false")]
    NotABoolean(String),
    #[error("`{0}` is not a duration such as 90s, 5m, 1h or 1d")]
    NotADuration(String),
}

impl Parameter {
    /// Parses input into its value, or into all of them if it takes several.
    ///
    /// # Errors
    /// Why it is invalid.
    pub(super) fn values(&self, typed: &str) -> Result<Vec<Value>, InvalidInput> {
        let is_left_open = chosen(typed).next().is_none();
        match &self.unlisted {
            Some(why) if is_left_open => Err(InvalidInput::NoneChosen { why: why.clone() }),
            _ if !self.is_multiple => Ok(vec![self.value(typed)?]),
            _ if is_left_open => self.choices.iter().map(|choice| self.value(choice)).collect(),
            _ => chosen(typed).map(|text| self.value(text)).collect(),
        }
    }

    /// Parses input into a value.
    ///
    /// # Errors
    /// Why it is invalid.
    fn value(&self, typed: &str) -> Result<Value, InvalidInput> {
        if self.query.is_none() && !self.choices.is_empty() && !self.choices.iter().any(|choice| choice == typed) {
            return Err(InvalidInput::NotAChoice { typed: typed.to_owned(), choices: self.choices.clone() });
        }
        match self.kind {
            ParameterType::Text => Ok(Value::Text(typed.to_owned())),
            ParameterType::Number => {
                let number = typed.trim().parse::<f64>().ok().filter(|number| number.is_finite());
                number.map(Value::Number).ok_or_else(|| InvalidInput::NotANumber(typed.to_owned()))
            }
            ParameterType::Boolean => match typed {
                "true" => Ok(Value::Boolean(true)),
                "false" => Ok(Value::Boolean(false)),
                _ => Err(InvalidInput::NotABoolean(typed.to_owned())),
            },
            ParameterType::Interval => {
                let micros = metlog_reports::range::moment(&format!("-{}", typed.trim()), 0)
                    .ok()
                    .map(|micros| -micros / 1_000_000);
                let seconds = micros.filter(|seconds| *seconds > 0);
                seconds.map(Value::Seconds).ok_or_else(|| InvalidInput::NotADuration(typed.to_owned()))
            }
        }
    }
}

/// Reads the input, such as a URL's parameters.
pub(in crate::view) fn read(parameters: &[Parameter], input: &[(String, String)]) -> Typed {
    let text = |parameter: &Parameter| {
        let mut given =
            input.iter().filter(|(key, _)| *key == parameter.name).map(|(_, value)| value.as_str()).peekable();
        // A cleared field stays empty rather than reverting to its default.
        let Some(first) = given.peek().copied() else { return parameter.default.clone() };
        if !parameter.is_multiple {
            return first.to_owned();
        }
        let all = given.flat_map(chosen).collect::<Vec<_>>().join("\n");
        if all.is_empty() { NONE_CHOSEN.to_owned() } else { all }
    };
    let texts: Vec<String> = parameters.iter().map(text).collect();
    let values = parameters.iter().zip(&texts).try_fold(Values::default(), |mut values, (parameter, text)| {
        let found = parameter.values(text).map_err(|why| ViewError::new(format!("{}: {why}", parameter.title)))?;
        match parameter.is_multiple {
            true => values.lists.push((parameter.name.clone(), found)),
            false => values.single.extend(found.into_iter().map(|value| (parameter.name.clone(), value))),
        }
        Ok(values)
    });
    Typed { texts, values }
}

/// The form.
pub(in crate::view) fn form(parameters: &[Parameter], request: &RequestContext, typed: &Typed) -> Markup {
    html! {
        @if !parameters.is_empty() {
            form.fields method="get" action=(request.path) {
                @for (key, value) in request.parameters.iter().filter(|(key, _)| matches!(key.as_str(), "from" | "to" | "zone") || key.contains('-')) {
                    input type="hidden" name=(key) value=(value);
                }
                @for (parameter, text) in parameters.iter().zip(&typed.texts) {
                    (field(parameter, &parameter.name, text))
                }
                button.primary type="submit" { "Show" }
            }
            @for parameter in parameters { @if let Some(why) = &parameter.unlisted {
                p.banner.warn { "Not all choices of " (visible(&parameter.title)) " are listed: " (visible(why)) }
            } }
        }
    }
}

/// The control for a parameter, named `name`, with its label.
pub(in crate::view) fn field(parameter: &Parameter, name: &str, text: &str) -> Markup {
    let mut choices: Vec<&str> = match parameter.kind {
        ParameterType::Boolean => vec!["true", "false"],
        _ => parameter.choices.iter().map(String::as_str).collect(),
    };
    let title = visible(&parameter.title);
    let is_free = choices.is_empty() || parameter.unlisted.is_some();
    let given: Vec<&str> = if parameter.is_multiple { chosen(text).collect() } else { vec![text] };
    if parameter.query.is_some() {
        // The query may no longer find what was chosen.
        let others: Vec<&str> = given.iter().copied().filter(|value| !choices.contains(value)).collect();
        choices.extend(others);
    }
    html! { @match (parameter.is_multiple, is_free) {
        (false, true) => label {
            (title)
            input name=(name) value=(text) inputmode=[(parameter.kind == ParameterType::Number).then_some("decimal")] autocomplete="off" spellcheck="false";
        }
        (false, false) => label { (title) select name=(name) { @for choice in choices {
            option value=(choice) selected[choice == text] { @match choice { "true" => "yes", "false" => "no", other => (visible_plain(other)) } }
        } } }
        (true, true) => label { (title) textarea name=(name) rows="1" placeholder="all, or one per line" spellcheck="false" { (given.join("\n")) } }
        (true, false) => div.several role="group" aria-label=(parameter.title) {
            span.note { (title) }
            input type="hidden" name=(name) value=(NONE_CHOSEN);
            details {
                summary.button { @if given.is_empty() { "all" } @else { (visible(&given.join(", "))) } }
                div.choices { @for choice in choices.iter().filter(|choice| !choice.is_empty()) {
                    label.check { input type="checkbox" name=(name) value=(choice) checked[given.contains(choice)]; (visible(choice)) }
                } }
            }
        }
    } }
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
