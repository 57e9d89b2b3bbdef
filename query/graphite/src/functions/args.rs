//! The evaluated arguments of a call to a Graphite function, with typed accessors for the implementations of functions.
//!
//! An accessor's `place` is the position of a parameter, counted from 0. For `scale(a.b, 2)`, `series(0)` returns the
//! series of `a.b`, and `number(1)` returns 2.
use super::super::attime;
use super::super::number::shortest;
use super::super::series::Series;
use super::{CallError, Context};
use std::collections::{HashMap, HashSet};

/// An argument's value.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Value {
    Series(Vec<Series>),
    Integer(i64),
    Float(f64),
    Text(String),
    Boolean(bool),
    None,
}

impl Value {
    /// Formats a number or a string as it appears in a series' name. Other values give an empty string.
    pub(crate) fn shown(&self) -> String {
        match self {
            Value::Integer(number) => number.to_string(),
            Value::Float(number) => shortest(*number),
            Value::Text(text) => text.clone(),
            Value::Series(_) | Value::Boolean(_) | Value::None => String::new(),
        }
    }
}

/// State that a call can set for the later calls of the same request.
#[derive(Debug, Default)]
pub(crate) struct RequestState {
    /// The fraction of values that must be present for an aggregate to be non-null, if the function `setXFilesFactor`
    /// has set it. Overrides the request's `xFilesFactor` parameter.
    pub x_files_factor: Option<f64>,
    /// The running totals of the function `stacked`, which draws series on top of each other, by stack name.
    pub stacks: HashMap<String, Vec<f64>>,
}

/// A call's arguments, indexed by the position of the parameter.
#[derive(Debug)]
pub(crate) struct Args {
    values: Vec<Vec<Value>>,
    /// The series of the first argument, evaluated again over another time range, such as the earlier range of
    /// `timeShift`. Set only if [`super::Spec::again`] asked for such a range.
    pub again: Option<Vec<Series>>,
    /// One list of series for each further time range, expression or set of events that [`super::Spec::reads`] asked
    /// for.
    pub reads: Vec<Vec<Series>>,
    /// The request's state. The evaluator moves the state here for the call, and takes it back afterwards.
    pub request: RequestState,
}

impl Args {
    pub(super) fn new(values: Vec<Vec<Value>>) -> Args {
        Args { values, again: None, reads: Vec::new(), request: RequestState::default() }
    }

    /// Returns the series of all arguments, and those in `reads`.
    pub(crate) fn all_series(&self) -> impl Iterator<Item = &Series> {
        let lists = self.values.iter().flatten().filter_map(|value| match value {
            Value::Series(series) => Some(series),
            _ => None,
        });
        lists.chain(&self.reads).flatten()
    }

    /// Estimates how many bytes the numbers and strings among the arguments add to a result's name, which repeats them:
    /// `scale(a.b,2)`.
    pub(crate) fn text_bytes(&self) -> usize {
        self.values
            .iter()
            .flatten()
            .filter(|value| !matches!(value, Value::Series(_)))
            .map(|value| value.shown().len() + 8)
            .sum()
    }

    /// Takes the series at a position, concatenating multiple lists.
    pub(crate) fn series(&mut self, place: usize) -> Vec<Series> {
        let values = self.values.get_mut(place).map(std::mem::take).unwrap_or_default();
        let lists = values.into_iter().filter_map(|value| match value {
            Value::Series(series) => Some(series),
            _ => None,
        });
        lists.flatten().collect()
    }

    /// Borrows the series at a position.
    pub(crate) fn seen(&self, place: usize) -> &[Series] {
        match self.value(place) {
            Some(Value::Series(series)) => series,
            _ => &[],
        }
    }

    /// Returns the first value at a position, or `None` if the argument is omitted or `none`.
    pub(crate) fn value(&self, place: usize) -> Option<&Value> {
        self.values(place).first().filter(|value| **value != Value::None)
    }

    /// Returns all values at a position. A variadic parameter may have several.
    pub(crate) fn values(&self, place: usize) -> &[Value] {
        self.values.get(place).map_or(&[], Vec::as_slice)
    }

    /// Returns the number at a position, if one was given.
    pub(crate) fn number(&self, place: usize) -> Option<f64> {
        match self.value(place) {
            Some(Value::Float(number)) => Some(*number),
            Some(Value::Integer(number)) => Some(*number as f64),
            _ => None,
        }
    }

    /// Returns the integer at a position, or the default if none was given.
    pub(crate) fn integer(&self, place: usize, default: i64) -> i64 {
        match self.value(place) {
            Some(Value::Integer(number)) => *number,
            _ => default,
        }
    }

    /// Returns the string at a position, if one was given.
    pub(crate) fn text(&self, place: usize) -> Option<&str> {
        match self.value(place) {
            Some(Value::Text(text)) => Some(text),
            _ => None,
        }
    }

    /// Returns the set of integers given for a variadic parameter.
    pub(crate) fn integers(&self, place: usize) -> HashSet<i64> {
        let integer = |value: &Value| if let Value::Integer(number) = value { Some(*number) } else { None };
        self.values(place).iter().filter_map(integer).collect()
    }

    /// Formats the argument as it appears in a series' name, or returns the default if the argument is omitted.
    pub(crate) fn shown(&self, place: usize, default: &str) -> String {
        self.value(place).map_or_else(|| default.to_owned(), Value::shown)
    }

    /// Parses the time at a position, if one was given, into seconds since 1970 UTC.
    pub(crate) fn time(&self, place: usize, context: &Context) -> Result<Option<i64>, CallError> {
        Ok(self.text(place).map(|text| attime::parse(text, context.zone, context.now)).transpose()?)
    }

    /// Returns whether the argument is `true`. An omitted argument counts as false.
    pub(crate) fn is_true(&self, place: usize) -> bool {
        matches!(self.value(place), Some(Value::Boolean(true)))
    }
}
