//! Evaluates an expression for all steps at once, one series at a time.
//!
//! A series is an array with one element per step. Each array flows from a selector up through the operators, which
//! change it in place, until an aggregation absorbs it. Labels are handled once per series, never once per step. For
//! example, `sum(2 * a)` over three steps holds only the current series and the sums:
//!
//! ```text
//! series      a          2 * a       sums so far
//! a{x="1"}    [1 2 3]    [2 4 6]     [2 4 6]
//! a{x="2"}    [5 _ 5]    [10 _ 10]   [12 4 16]
//! ```
//!
//! `select` turns samples into such arrays, and `aggregate`, `binary` and `histogram` combine the arrays. `natives`
//! lets an array hold native histograms.
//!
//! **Invariant.** Each node of the expression *emits* its series one by one to a callback, and no two of them have the
//! same labels.
mod aggregate;
mod binary;
mod histogram;
mod limits;
mod natives;
mod select;
mod series;

pub(crate) use limits::{Limits, SERIES_MAX};

use crate::functions::statistics::invalid_quantile;
use crate::labels::Labels;
use crate::number;
use crate::storage::{SeriesSamples, Storage};
use crate::syntax::Parsed;
use crate::timing::{Millis, Timing, seconds};
use crate::tree::{Expression, Relabelling, Scalar, Vector};
use hashbrown::HashSet;
use limits::Memory;
use metlog_engine::{Error, ErrorKind};
use natives::Natives;
use series::{ABSENT, Emit, Grid, present, same_labels, update};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;

/// How far back a selector looks for a sample, in milliseconds, unless the request says otherwise.
pub(crate) const LOOKBACK: Millis = 300_000;

/// The maximum number of warnings that the evaluator adds to a result. The same limit applies to infos.
const NOTES_MAX: usize = 10;

/// The type of a result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Shape {
    /// One series without labels, with one sample.
    Scalar,
    /// A string. The result has no series.
    Text(String),
    /// Series with one sample each.
    Vector,
    Matrix,
}

/// One series of a result, with at least one sample.
#[derive(Debug, Clone)]
pub(crate) struct Series {
    pub(crate) labels: Labels,
    pub(crate) times: Vec<i64>,
    pub(crate) values: Vec<f64>,
}

/// The annotations that Prometheus's API returns along with a result.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    pub(crate) warnings: BTreeSet<String>,
    /// Less severe than warnings: an info may be a false alarm.
    pub(crate) infos: BTreeSet<String>,
    /// The metric name of each selector that matched no series, with the start and end of the period that the selector
    /// read. The API does not return these: they let an alert rule report a misspelt name.
    pub(crate) unmatched: BTreeMap<String, (i64, i64)>,
}

#[derive(Debug)]
pub(crate) struct QueryResult {
    pub(crate) shape: Shape,
    pub(crate) series: Vec<Series>,
    pub(crate) notes: Notes,
}

/// Evaluates an expression, which must have been parsed with the same `timing`.
///
/// # Errors
/// If the data does not suit the expression, a limit is reached, or storage fails.
pub(crate) fn evaluate(
    parsed: &Parsed,
    timing: Timing,
    lookback: i64,
    storage: &dyn Storage,
    limits: &Limits,
) -> Result<QueryResult, Error> {
    let natives = Natives::new(limits.memory());
    let evaluator = Evaluator { storage, limits, lookback, natives, notes: RefCell::default() };
    let mut series = Vec::new();
    let mut memory = limits.memory();
    let mut keep = |labels: Labels, found: SeriesSamples<'_>| -> Result<(), Error> {
        let SeriesSamples::Floats(times, values) = found else {
            evaluator.leave_out_histograms();
            return Ok(());
        };
        if !times.is_empty() {
            memory.grow(labels.bytes() + size_of_val(times) + size_of_val(values))?;
            series.push(Series { labels, times: times.to_vec(), values: values.to_vec() });
        }
        Ok(())
    };
    let shape = match &parsed.expression {
        Expression::Text(_) | Expression::Range(_) if !timing.is_instant() => {
            let message = "a range query needs a scalar or an instant vector, not a range vector or a string";
            return Err(Error::new(ErrorKind::Request, message));
        }
        Expression::Text(text) => Shape::Text(text.clone()),
        Expression::Range(range) => evaluator.samples(range, None, timing, &mut keep).map(|()| Shape::Matrix)?,
        Expression::Vector(vector) => evaluator.as_samples(vector, timing, &mut keep).map(|()| Shape::Vector)?,
        Expression::Scalar(scalar) => {
            let times: Vec<i64> = (0..timing.count()).map(|step| timing.at(step)).collect();
            keep(Labels::default(), SeriesSamples::Floats(&times, &evaluator.scalar(scalar, timing)?))?;
            Shape::Scalar
        }
    };
    let shape = if timing.is_instant() { shape } else { Shape::Matrix };
    if !(parsed.is_ordered && shape == Shape::Vector) {
        series.sort_unstable_by(|a, b| a.labels.cmp(&b.labels));
    }
    let mut notes = evaluator.notes.into_inner();
    notes.warnings.extend(storage.warnings());
    Ok(QueryResult { shape, series, notes })
}

struct Evaluator<'e> {
    storage: &'e dyn Storage,
    limits: &'e Limits,
    lookback: Millis,
    natives: Natives<'e>,
    notes: RefCell<Notes>,
}

/// A scalar's value for each step.
struct Numbers<'e> {
    values: Vec<f64>,
    _memory: Memory<'e>,
}

impl std::ops::Deref for Numbers<'_> {
    type Target = [f64];

    fn deref(&self) -> &[f64] {
        &self.values
    }
}

impl<'e> Evaluator<'e> {
    fn warn(&self, message: &str) {
        note(&mut self.notes.borrow_mut().warnings, format!("PromQL warning: {message}"));
    }

    fn inform(&self, message: &str) {
        note(&mut self.notes.borrow_mut().infos, format!("PromQL info: {message}"));
    }

    fn check_quantiles(&self, quantiles: &[f64]) {
        if let Some(invalid) = quantiles.iter().find(|quantile| invalid_quantile(**quantile).is_some()) {
            self.warn(&format!("quantile value should be between 0 and 1, got {}", number::plain(*invalid)));
        }
    }

    /// Allocates an array with `value` at each step, within the memory limit.
    fn filled(&self, timing: Timing, value: f64) -> Result<Numbers<'e>, Error> {
        let memory = self.limits.reserve(timing.count())?;
        self.limits.work(timing.count())?;
        Ok(Numbers { values: vec![value; timing.count()], _memory: memory })
    }

    fn grid<T: Clone>(&self, timing: Timing, blank: T) -> Grid<'e, T> {
        Grid::new(self.limits, timing.count(), blank)
    }

    fn scalar(&self, scalar: &Scalar, timing: Timing) -> Result<Numbers<'e>, Error> {
        match scalar {
            Scalar::Number(number) => self.filled(timing, *number),
            Scalar::Time => {
                let mut times = self.filled(timing, 0.0)?;
                update(&mut times.values, |step, _| Some(seconds(timing.at(step))));
                Ok(times)
            }
            Scalar::Only(vector) => {
                let mut only = self.filled(timing, ABSENT)?;
                self.floats(vector, timing, &mut |_, values| {
                    for (step, value) in present(values) {
                        only.values[step] = if series::is_present(only[step]) { f64::NAN } else { value };
                    }
                    Ok(())
                })?;
                // `scalar()` is NaN unless exactly one series has a value. `ABSENT` is a special NaN, so make it plain.
                only.values.iter_mut().filter(|value| value.is_nan()).for_each(|value| *value = f64::NAN);
                Ok(only)
            }
            Scalar::Binary(operator, left, right) => {
                let mut left = self.scalar(left, timing)?;
                let right = self.scalar(right, timing)?;
                update(&mut left.values, |step, value| Some(operator.apply(value, right[step])));
                Ok(left)
            }
        }
    }

    fn scalars(&self, scalars: &[Scalar], timing: Timing) -> Result<Vec<Numbers<'e>>, Error> {
        scalars.iter().map(|scalar| self.scalar(scalar, timing)).collect()
    }

    /// Evaluates a vector, and calls `emit` for each series that has a value at any step.
    fn vector(&self, vector: &Vector, timing: Timing, emit: Emit<'_>) -> Result<(), Error> {
        let emit: Emit<'_> = &mut |labels, values| {
            self.limits.work(values.len())?;
            self.natives.account()?;
            if present(values).next().is_some() { emit(labels, values) } else { Ok(()) }
        };
        match vector {
            Vector::Select(matchers, shift) => self.latest(matchers, *shift, timing, |_, value| value, emit),
            Vector::Constant(scalar) => emit(Labels::default(), &mut self.scalar(scalar, timing)?.values),
            Vector::Timestamp(input) => match &**input {
                Vector::Select(matchers, shift) => self.without_names(input.may_mix_names(), timing, emit, &|emit| {
                    self.latest(matchers, *shift, timing, |time, _| seconds(time), emit)
                }),
                _ => self.map(input, timing, emit, |step, _| Some(seconds(timing.at(step)))),
            },
            Vector::Map(function, input, scalars) => {
                let scalars = self.scalars(scalars, timing)?;
                let arguments = |step: usize| [0, 1].map(|at| scalars.get(at).map_or(0.0, |scalar| scalar[step]));
                self.map(input, timing, emit, |step, value| {
                    if self.natives.take(value).is_some() {
                        self.leave_out_histograms();
                        return None;
                    }
                    function(value, arguments(step))
                })
            }
            Vector::OverRange(function, range, scalars) => self.over_ranges(function, range, scalars, timing, emit),
            Vector::WithScalar { operation, vector, scalar, is_scalar_left } => {
                self.with_scalar(*operation, vector, scalar, *is_scalar_left, timing, emit)
            }
            Vector::Join(join) => self.join(join, timing, emit),
            Vector::Set { operator, matching, left, right } => {
                self.set(*operator, matching, [left, right], timing, emit)
            }
            Vector::Aggregate(aggregation, grouping, input) => {
                self.aggregate(aggregation, grouping, input, timing, emit)
            }
            Vector::Histogram(function, input) => self.histogram(function, input, timing, emit),
            Vector::Absent(input, labels) => {
                let mut absent = self.filled(timing, 1.0)?;
                self.vector(input, timing, &mut |_, values| {
                    present(values).for_each(|(step, _)| absent.values[step] = ABSENT);
                    Ok(())
                })?;
                emit(labels.clone(), &mut absent.values)
            }
            Vector::Relabel(input, label, relabelling) => {
                let mut merged = self.grid(timing, ABSENT);
                self.vector(input, timing, &mut |labels, values| {
                    merged.merge(relabel(&labels, label, relabelling), values)
                })?;
                merged.emit(emit)
            }
            Vector::Sort(input, order) if timing.is_instant() => {
                let mut all = self.collect(input, timing)?;
                all.rows.sort_by(|a, b| order.compare(a.1[0], b.1[0]));
                all.emit(emit)
            }
            Vector::Sort(input, _) => {
                self.warn("sort is ineffective for range queries since results are always ordered by labels");
                self.vector(input, timing, emit)
            }
            Vector::OfNativeHistograms(name, statistic, input) => {
                self.of_histograms(name, *statistic, input, timing, emit)
            }
        }
    }

    /// Evaluates a vector into memory, with the series sorted by labels.
    fn collect(&self, vector: &Vector, timing: Timing) -> Result<Grid<'e, f64>, Error> {
        let mut all = self.grid(timing, ABSENT);
        self.vector(vector, timing, &mut |labels, values| all.merge(labels, values))?;
        Ok(all.sorted())
    }

    /// Like `collect`, but drops native histograms with a warning.
    fn collect_floats(&self, vector: &Vector, timing: Timing) -> Result<Grid<'e, f64>, Error> {
        let mut all = self.collect(vector, timing)?;
        all.rows.iter_mut().for_each(|(_, values)| self.remove_histograms(values));
        Ok(all)
    }

    /// Emits a vector with `change` applied to each value. As in Prometheus, computed values lose the metric name.
    fn map(
        &self,
        input: &Vector,
        timing: Timing,
        emit: Emit<'_>,
        change: impl Fn(usize, f64) -> Option<f64>,
    ) -> Result<(), Error> {
        self.without_names(input.may_mix_names(), timing, emit, &|emit| {
            self.vector(input, timing, &mut |labels, values| {
                update(values, &change);
                emit(labels, values)
            })
        })
    }

    /// Emits the series of `source` without their metric names. `may_mix_names` says that the series may belong to
    /// different metrics, like `a{x="1"}` and `b{x="1"}`. Those have the same labels once the names are gone, so all
    /// series are buffered and merged first. Otherwise the series are streamed.
    fn without_names(
        &self,
        may_mix_names: bool,
        timing: Timing,
        emit: Emit<'_>,
        source: &dyn Fn(Emit<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if may_mix_names {
            let mut merged = self.grid(timing, ABSENT);
            source(&mut |labels, values| merged.merge(labels.without_name(), values))?;
            return merged.emit(emit);
        }
        // `__type__` and `__unit__` are removed with the name, so series that differ only in those can still collide.
        let mut seen: HashSet<u64> = HashSet::new();
        source(&mut |labels, values| {
            let labels = labels.without_name();
            let hash = seen.hasher().hash_one(&labels);
            if present(values).next().is_some() && !seen.insert(hash) {
                return Err(same_labels(&labels));
            }
            emit(labels, values)
        })
    }
}

fn note(notes: &mut BTreeSet<String>, note: String) {
    if notes.len() < NOTES_MAX {
        notes.insert(note);
    }
}

fn relabel(labels: &Labels, label: &str, relabelling: &Relabelling) -> Labels {
    let mut value = String::new();
    match relabelling {
        Relabelling::Replace { source, pattern, replacement } => match pattern.captures(labels.get(source)) {
            Some(captures) => captures.expand(replacement, &mut value),
            None => return labels.clone(),
        },
        Relabelling::Join { sources, separator } => {
            value = sources.iter().map(|source| labels.get(source)).collect::<Vec<_>>().join(separator);
        }
    }
    labels.with(label, &value)
}
