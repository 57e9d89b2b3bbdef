//! The registry of Graphite's functions, with one file per kind of function. The route `/functions` lists the registry.
//! A request's targets may call only these functions.
//!
//! Functions do no I/O: each maps series and arguments to series. A function that needs points outside the requested
//! range declares that range in [`Spec::again`], and the evaluator fetches the points. For example,
//! `movingAverage(a.b, '5min')` asks for `a.b` from five minutes earlier. [`Spec::reads`] does the same for several
//! ranges, other targets and events.
mod args;
mod change;
mod combine;
mod drawing;
mod error;
mod forecast;
mod legend;
mod make;
mod math;
mod outliers;
mod pairs;
mod rename;
mod select;
mod sequence;
mod subqueries;
mod windows;

pub(crate) use args::{Args, RequestState, Value};
pub(crate) use error::CallError;
pub(super) use error::InvalidRegex;
pub(super) use rename::compile;

use super::series::Series;
use arrow::array::timezone::Tz;

/// The time range and settings under which a function is called.
#[derive(Debug, Clone)]
pub(crate) struct Context {
    /// Start of the requested range, in seconds since 1970 UTC.
    pub from: i64,
    /// End of the requested range, in seconds since 1970 UTC.
    pub until: i64,
    /// The time of the request.
    pub now: i64,
    /// The time zone that defines days.
    pub zone: Tz,
    /// Graphite's `xFilesFactor`: the fraction of values that must be present for an aggregate to be non-null.
    pub x_files_factor: f64,
    /// If set, the step between points is chosen as for a range of this many seconds, instead of `until - from`. Longer
    /// ranges get coarser steps.
    pub step_range: Option<i64>,
    /// Whether a series that has no values in the range is returned as nulls, instead of being left out. Functions that
    /// pair two lists by position need this, or a missing series would shift the pairs.
    pub keeps_empty: bool,
}

impl Context {
    /// Returns a context whose range starts `seconds` earlier. The longer range keeps the step of the original one.
    /// With a coarser step, each point of a counter would count more events.
    fn with_history(&self, seconds: i64) -> Context {
        let step_range = self.step_range.or(Some(self.until - self.from));
        Context { from: self.from - seconds, step_range, ..self.clone() }
    }

    /// A new series with the request's `xFilesFactor`.
    fn series(&self, name: String, times: (i64, i64, i64), values: Vec<Option<f64>>) -> Series {
        Series { x_files_factor: self.x_files_factor, ..Series::new(name, times, values) }
    }
}

/// Series that a function needs besides its arguments.
#[derive(Debug)]
pub(crate) enum Read {
    /// The function's first argument, evaluated over another range.
    Range(Context),
    /// Another target, evaluated over the requested range.
    Target(String),
    /// The number of events with these tags in each second.
    Events(Vec<String>),
}

/// The type of a parameter. The dashboard tool Grafana chooses an input field by this type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Type {
    SeriesList,
    /// Any number of series lists, which are concatenated.
    SeriesLists,
    Float,
    Integer,
    /// An integer or a float. Unlike with `Float`, an integer stays an integer in the result's name.
    Number,
    /// A time, written like a request's `from` parameter: `-1h` or `noon yesterday`, for example.
    Date,
    Text,
    Boolean,
    Interval,
    /// A count of points, or an interval.
    IntOrInterval,
    IntOrInf,
    /// The position of a part of a dotted name, counted from 0.
    Node,
    NodeOrTag,
    Tag,
    Aggregation,
    /// A series list or a number.
    Any,
}

impl Type {
    const fn name(self) -> &'static str {
        match self {
            Type::SeriesList => "seriesList",
            Type::SeriesLists => "seriesLists",
            Type::Float | Type::Number => "float",
            Type::Date => "date",
            Type::Integer => "integer",
            Type::Text => "string",
            Type::Boolean => "boolean",
            Type::Interval => "interval",
            Type::IntOrInterval => "intOrInterval",
            Type::IntOrInf => "intOrInf",
            Type::Node => "node",
            Type::NodeOrTag => "nodeOrTag",
            Type::Tag => "tag",
            Type::Aggregation => "aggFunc",
            Type::Any => "any",
        }
    }
}

/// The declaration of one parameter of a function.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Param {
    name: &'static str,
    r#type: Type,
    /// The default value as JSON, or `None` if the parameter is required.
    default: Option<&'static str>,
    is_multiple: bool,
}

/// A required parameter.
const fn needed(name: &'static str, r#type: Type) -> Param {
    Param { name, r#type, default: None, is_multiple: false }
}

/// An optional parameter.
const fn optional(name: &'static str, r#type: Type, default: &'static str) -> Param {
    Param { name, r#type, default: Some(default), is_multiple: false }
}

/// A variadic parameter that takes the remaining arguments, at least one.
const fn many(name: &'static str, r#type: Type) -> Param {
    Param { name, r#type, default: None, is_multiple: true }
}

/// A variadic parameter that takes the remaining arguments, if there are any.
const fn any(name: &'static str, r#type: Type) -> Param {
    Param { name, r#type, default: Some("null"), is_multiple: true }
}

const SERIES: Param = needed("seriesList", Type::SeriesList);

/// A function's implementation.
type Run = fn(&Context, &mut Args) -> Result<Vec<Series>, CallError>;

/// Returns the other time range over which a function needs its first argument, if there is one.
type Again = fn(&Context, &Args) -> Result<Option<Context>, CallError>;

/// Returns the further ranges, targets or events that a function needs.
type Reads = fn(&Context, &Args) -> Result<Vec<Read>, CallError>;

/// The declaration and implementation of one function.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Spec {
    /// The name by which targets call the function.
    pub name: &'static str,
    /// The group under which Grafana's query editor lists the function.
    pub group: &'static str,
    /// A one-sentence description.
    pub description: &'static str,
    /// The parameters, in positional order.
    pub params: &'static [Param],
    /// Set for a function that needs its first argument over another time range.
    pub again: Option<Again>,
    /// Set for a function that needs several ranges, other targets or events.
    pub reads: Option<Reads>,
    run: Run,
}

const fn spec(
    name: &'static str,
    group: &'static str,
    description: &'static str,
    params: &'static [Param],
    run: Run,
) -> Spec {
    Spec { name, group, description, params, again: None, reads: None, run }
}

/// Returns all functions, grouped by the file that defines them.
pub(crate) fn all() -> impl Iterator<Item = &'static Spec> {
    [
        combine::ALL,
        change::ALL,
        select::ALL,
        rename::ALL,
        windows::ALL,
        make::ALL,
        math::ALL,
        sequence::ALL,
        pairs::ALL,
        outliers::ALL,
        forecast::ALL,
        legend::ALL,
        drawing::ALL,
        subqueries::ALL,
    ]
    .into_iter()
    .flatten()
}

/// The function with this name.
pub(crate) fn find(name: &str) -> Option<&'static Spec> {
    all().find(|spec| spec.name == name)
}

impl Spec {
    const fn with_reads(self, reads: Reads) -> Spec {
        Spec { reads: Some(reads), ..self }
    }

    const fn with_again(self, again: Again) -> Spec {
        Spec { again: Some(again), ..self }
    }

    /// Binds positional and named arguments to the parameters, converting each to the parameter's type.
    ///
    /// # Errors
    /// If an argument is missing or has the wrong type, or there are too many.
    pub(crate) fn bind(&self, by_place: Vec<Value>, by_name: Vec<(String, Value)>) -> Result<Args, CallError> {
        let mut values: Vec<Vec<Value>> = vec![Vec::new(); self.params.len()];
        let function = self.name;
        let given = by_place.len();
        for (nth, value) in by_place.into_iter().enumerate() {
            let place = nth.min(self.params.len().saturating_sub(1));
            match self.params.get(place) {
                Some(param) if nth == place || param.is_multiple => values[place].push(param.typed(function, value)?),
                _ => return Err(CallError::ArgumentCount { function, expected: self.params.len(), given }),
            }
        }
        for (name, value) in by_name {
            let found = self.params.iter().position(|param| param.name == name);
            let Some(place) = found else { return Err(CallError::UnknownParameter { function, name }) };
            if !values[place].is_empty() {
                return Err(CallError::GivenTwice { function, name });
            }
            values[place].push(self.params[place].typed(function, value)?);
        }
        for (param, values) in self.params.iter().zip(&values) {
            if values.is_empty() && param.default.is_none() {
                return Err(CallError::MissingArgument { function, name: param.name });
            }
        }
        Ok(Args::new(values))
    }

    /// Runs the function.
    ///
    /// # Errors
    /// If the arguments are invalid.
    pub(crate) fn call(&self, context: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
        (self.run)(context, args).map_err(|why| self.failed(why))
    }

    /// Returns the name of the first parameter, or an empty string if there is none.
    pub(crate) fn first_parameter(&self) -> &'static str {
        self.params.first().map_or("", |param| param.name)
    }

    /// Prefixes an error with the function's name.
    pub(crate) fn failed(&self, why: CallError) -> CallError {
        why.in_function(self.name)
    }

    /// Returns whether the function can pad every series to the length of the longest, which takes extra memory.
    pub(crate) fn aligns_series(&self) -> bool {
        (self.group == "Combine" && self.name != "group")
            || ["transformNull", "removeBetweenPercentile"].contains(&self.name)
    }

    /// Returns the function's entry for `/functions`.
    pub(crate) fn described(&self) -> serde_json::Value {
        let params = self.params.iter().map(|param| {
            let mut json = serde_json::json!({
                "name": param.name, "type": param.r#type.name(), "required": param.default.is_none(),
            });
            if param.is_multiple {
                json["multiple"] = true.into();
            }
            if let Some(default) = param.default.and_then(|json| serde_json::from_str::<serde_json::Value>(json).ok()) {
                json["default"] = default;
            }
            if param.r#type == Type::Aggregation {
                json["options"] = super::aggregate::NAMES.to_vec().into();
            }
            json
        });
        let names: Vec<&str> = self.params.iter().map(|param| param.name).collect();
        serde_json::json!({
            "name": self.name, "function": format!("{}({})", self.name, names.join(", ")),
            "description": self.description, "module": "metlog", "group": self.group,
            "params": params.collect::<Vec<_>>(),
        })
    }
}

impl Param {
    /// Converts a value to the parameter's type, by the same rules as graphite-web, Graphite's own implementation.
    fn typed(&self, function: &'static str, value: Value) -> Result<Value, CallError> {
        let wrong = |value: &Value| {
            let given = match value {
                Value::Series(_) => "series".to_owned(),
                Value::Integer(number) => format!("the number {number}"),
                Value::Float(number) => format!("the number {}", super::number::shortest(*number)),
                Value::Text(text) => format!("the string \"{text}\""),
                Value::Boolean(truth) => format!("{truth}"),
                Value::None => "none".to_owned(),
            };
            CallError::WrongType { function, name: self.name, expected: self.r#type.name(), given }
        };
        let typed = match (self.r#type, value) {
            (_, Value::None) if self.default.is_some() => Value::None,
            (Type::SeriesList | Type::SeriesLists | Type::Any, Value::Series(series)) => Value::Series(series),
            (Type::Float, Value::Integer(number)) => Value::Float(number as f64),
            (Type::Float | Type::Number, Value::Float(number)) => Value::Float(number),
            (Type::Number, Value::Integer(number)) => Value::Integer(number),
            (Type::Number, Value::Text(text)) if text.trim().parse::<i64>().is_ok() => {
                Value::Integer(text.trim().parse().unwrap_or_default())
            }
            (Type::Date, value @ (Value::Text(_) | Value::Integer(_))) => Value::Text(value.shown()),
            (Type::IntOrInf, Value::Text(text)) if text.eq_ignore_ascii_case("inf") => Value::Float(f64::INFINITY),
            (Type::Float | Type::Number, Value::Text(text)) => match text.trim().parse::<f64>() {
                Ok(number) => Value::Float(number),
                Err(_) => return Err(wrong(&Value::Text(text))),
            },
            (Type::Integer | Type::Node | Type::IntOrInf, Value::Integer(number)) => Value::Integer(number),
            (Type::IntOrInf, Value::Float(number)) if number == f64::INFINITY => Value::Float(number),
            (Type::Integer | Type::Node | Type::IntOrInf, Value::Text(text)) => match text.trim().parse::<i64>() {
                Ok(number) => Value::Integer(number),
                Err(_) => return Err(wrong(&Value::Text(text))),
            },
            (Type::Boolean, Value::Boolean(truth)) => Value::Boolean(truth),
            (Type::Boolean, Value::Integer(number @ 0..=1)) => Value::Boolean(number == 1),
            (Type::Boolean, Value::Text(text)) => match text.to_ascii_lowercase().as_str() {
                "true" => Value::Boolean(true),
                "false" => Value::Boolean(false),
                _ => return Err(wrong(&Value::Text(text))),
            },
            (Type::Interval, Value::Text(text)) => {
                super::attime::parse_offset(&text).map_err(|why| CallError::from(why).in_function(function))?;
                Value::Text(text)
            }
            (Type::Text | Type::Tag | Type::IntOrInterval | Type::NodeOrTag, Value::Text(text)) => Value::Text(text),
            (Type::IntOrInterval | Type::NodeOrTag | Type::Any | Type::Text, Value::Integer(number)) => {
                Value::Integer(number)
            }
            (Type::Any, value @ (Value::Float(_) | Value::Boolean(_) | Value::Text(_))) => value,
            (Type::Aggregation, Value::Text(text)) => {
                super::aggregate::Aggregation::from_name(&text)
                    .ok_or_else(|| CallError::UnknownAggregation(text.clone()).in_function(function))?;
                Value::Text(text)
            }
            (_, value) => return Err(wrong(&value)),
        };
        Ok(typed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_is_taken_twice_and_defaults_are_json() {
        let mut names: Vec<_> = all().map(|spec| spec.name).collect();
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count);
        for spec in all() {
            for param in spec.params {
                let json = param.default.map(serde_json::from_str::<serde_json::Value>);
                assert!(json.is_none_or(|json| json.is_ok()), "{}.{}", spec.name, param.name);
            }
        }
    }

    #[test]
    fn arguments_are_put_at_their_places() {
        let spec = find("summarize").unwrap();
        let text = |text: &str| Value::Text(text.to_owned());
        let series = || Value::Series(Vec::new());
        let args = spec.bind(vec![series(), text("1h")], vec![("alignToFrom".into(), text("TRUE"))]).unwrap();
        assert!(args.is_true(3) && args.text(2).is_none());
        for (by_place, by_name, why) in [
            (vec![], vec![], "summarize: `seriesList` is required"),
            (vec![series(), text("1x")], vec![], "summarize: invalid unit `x`; available: s, min, h, d, w, mon and y"),
            (
                vec![series(), Value::Integer(3)],
                vec![],
                "summarize: `intervalString` must be of type interval, not the number 3",
            ),
            (
                vec![series(), text("1h"), text("sum"), text("true"), text("x")],
                vec![],
                "summarize takes 4 arguments, not 5",
            ),
            (vec![series(), text("1h"), text("mode")], vec![], "summarize: unsupported aggregation `mode`"),
            (vec![series(), text("1h")], vec![("x".into(), text("y"))], "summarize has no parameter `x`"),
        ] {
            assert_eq!(spec.bind(by_place, by_name).map(drop).unwrap_err().to_string(), why);
        }
    }
}
