//! The arguments of a call, as a function reads them.
use super::super::attime;
use super::super::number::shortest;
use super::super::series::Series;
use super::{CallError, Context};
use std::collections::{HashMap, HashSet};

/// An argument's value.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Series(Vec<Series>),
    Integer(i64),
    Float(f64),
    Text(String),
    Boolean(bool),
    None,
}

impl Value {
    /// A number or a string, as it appears in names.
    pub fn shown(&self) -> String {
        match self {
            Value::Integer(number) => number.to_string(),
            Value::Float(number) => shortest(*number),
            Value::Text(text) => text.clone(),
            Value::Series(_) | Value::Boolean(_) | Value::None => String::new(),
        }
    }
}

/// What calls leave behind for the later calls of a request.
#[derive(Debug, Default)]
pub struct RequestState {
    /// Replaces the request's parameter.
    pub x_files_factor: Option<f64>,
    /// The totals of `stacked`, by stack.
    pub stacks: HashMap<String, Vec<f64>>,
}

/// A call's arguments, each at its parameter's position.
#[derive(Debug)]
pub struct Args {
    values: Vec<Vec<Value>>,
    /// What [`super::Spec::again`] asked for.
    pub again: Option<Vec<Series>>,
    /// The series of each of [`super::Spec::reads`].
    pub reads: Vec<Vec<Series>>,
    /// Lent to the function while it runs.
    pub request: RequestState,
}

impl Args {
    pub(super) fn new(values: Vec<Vec<Value>>) -> Args {
        Args { values, again: None, reads: Vec::new(), request: RequestState::default() }
    }

    /// All series, of arguments and of reads.
    pub fn all_series(&self) -> impl Iterator<Item = &Series> {
        let lists = self.values.iter().flatten().filter_map(|value| match value {
            Value::Series(series) => Some(series),
            _ => None,
        });
        lists.chain(&self.reads).flatten()
    }

    /// The size of the other arguments, as text with separators.
    pub fn text_bytes(&self) -> usize {
        self.values
            .iter()
            .flatten()
            .filter(|value| !matches!(value, Value::Series(_)))
            .map(|value| value.shown().len() + 8)
            .sum()
    }

    fn first(&self, place: usize) -> Option<&Value> {
        self.values.get(place).and_then(|values| values.first()).filter(|value| **value != Value::None)
    }

    /// Takes the series at a position, concatenating multiple lists.
    pub fn series(&mut self, place: usize) -> Vec<Series> {
        let values = self.values.get_mut(place).map(std::mem::take).unwrap_or_default();
        let lists = values.into_iter().filter_map(|value| match value {
            Value::Series(series) => Some(series),
            _ => None,
        });
        lists.flatten().collect()
    }

    /// Borrows the series at a position.
    pub fn seen(&self, place: usize) -> &[Series] {
        match self.first(place) {
            Some(Value::Series(series)) => series,
            _ => &[],
        }
    }

    /// The value at a position, if any.
    pub fn value(&self, place: usize) -> Option<&Value> {
        self.first(place)
    }

    /// All values at a position.
    pub fn values(&self, place: usize) -> &[Value] {
        self.values.get(place).map_or(&[], Vec::as_slice)
    }

    /// A number, if given.
    pub fn number(&self, place: usize) -> Option<f64> {
        match self.first(place) {
            Some(Value::Float(number)) => Some(*number),
            Some(Value::Integer(number)) => Some(*number as f64),
            _ => None,
        }
    }

    /// An integer, or the default if omitted.
    pub fn integer(&self, place: usize, default: i64) -> i64 {
        match self.first(place) {
            Some(Value::Integer(number)) => *number,
            _ => default,
        }
    }

    /// A string, if given.
    pub fn text(&self, place: usize) -> Option<&str> {
        match self.first(place) {
            Some(Value::Text(text)) => Some(text),
            _ => None,
        }
    }

    /// The integers at a position.
    pub fn integers(&self, place: usize) -> HashSet<i64> {
        let integer = |value: &Value| if let Value::Integer(number) = value { Some(*number) } else { None };
        self.values(place).iter().filter_map(integer).collect()
    }

    /// A number or a string as it appears in names, or the default if omitted.
    pub fn shown(&self, place: usize, default: &str) -> String {
        self.first(place).map_or_else(|| default.to_owned(), Value::shown)
    }

    /// A time in seconds since 1970 UTC, if given.
    pub fn time(&self, place: usize, context: &Context) -> Result<Option<i64>, CallError> {
        Ok(self.text(place).map(|text| attime::parse(text, context.zone, context.now)).transpose()?)
    }

    /// True if it is given and true.
    pub fn is_true(&self, place: usize) -> bool {
        matches!(self.first(place), Some(Value::Boolean(true)))
    }
}
