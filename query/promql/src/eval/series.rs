//! The form of series during evaluation: an array with one element for each step. For example, `[1.0, ABSENT, 3.0]` has
//! no value at the second of three steps. A [`Grid`] maps labels to such arrays.
use super::limits::{Limits, Memory};
use crate::error::unevaluable;
use crate::labels::Labels;
use crate::storage::{STALE, is_stale};
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use metlog_engine::Error;

/// Marks a step without a value. This is Prometheus's staleness marker, a special NaN that marks the end of a series.
/// It is safe to reuse, because it is never a real value and no arithmetic produces it.
pub(super) const ABSENT: f64 = STALE;

pub(super) fn is_present(value: f64) -> bool {
    !is_stale(value)
}

/// Iterates over the steps that have a value, as `(step, value)`.
pub(super) fn present(values: &[f64]) -> impl Iterator<Item = (usize, f64)> {
    values.iter().copied().enumerate().filter(|(_, value)| is_present(*value))
}

/// Replaces each present value with `change(step, value)`. A result of `None` makes the step absent.
pub(super) fn update(values: &mut [f64], mut change: impl FnMut(usize, f64) -> Option<f64>) {
    for (step, value) in values.iter_mut().enumerate().filter(|(_, value)| is_present(**value)) {
        *value = change(step, *value).unwrap_or(ABSENT);
    }
}

/// Receives the series of a vector one by one. The callback may overwrite the values, so that operators work in place.
pub(super) type Emit<'a> = &'a mut dyn FnMut(Labels, &mut [f64]) -> Result<(), Error>;

/// A table with one row per set of labels, and one `T` per step in each row. Rows stay in insertion order.
pub(super) struct Grid<'l, T> {
    pub(super) rows: Vec<(Labels, Vec<T>)>,
    places: HashMap<Labels, usize>,
    steps: usize,
    /// What a new row is filled with.
    blank: T,
    memory: Memory<'l>,
}

impl<'l, T: Clone> Grid<'l, T> {
    pub(super) fn new(limits: &'l Limits, steps: usize, blank: T) -> Grid<'l, T> {
        Grid { rows: Vec::new(), places: HashMap::new(), steps, blank, memory: limits.memory() }
    }

    pub(super) fn get(&self, labels: &Labels) -> Option<&[T]> {
        self.places.get(labels).map(|place| self.rows[*place].1.as_slice())
    }

    /// Returns the row for these labels, adding a blank one if necessary.
    pub(super) fn row(&mut self, labels: Labels) -> Result<&mut [T], Error> {
        let place = match self.places.entry(labels) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => {
                self.memory.grow(new.key().bytes() + self.steps * size_of::<T>())?;
                self.rows.push((new.key().clone(), vec![self.blank.clone(); self.steps]));
                *new.insert(self.rows.len() - 1)
            }
        };
        Ok(&mut self.rows[place].1)
    }

    /// Sorts the rows by labels, so that no result depends on the order of storage. Sorting invalidates the row numbers
    /// in `places`, so they are cleared, and `get` finds nothing afterwards.
    pub(super) fn sorted(mut self) -> Self {
        self.places.clear();
        self.rows.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        self
    }
}

impl Grid<'_, f64> {
    /// Adds a series. Series with the same labels are merged into one, which fails if both have a value at the same
    /// step.
    pub(super) fn merge(&mut self, labels: Labels, values: &[f64]) -> Result<(), Error> {
        if present(values).next().is_none() {
            return Ok(());
        }
        let row = self.row(labels.clone())?;
        for (step, value) in present(values) {
            if is_present(std::mem::replace(&mut row[step], value)) {
                return Err(same_labels(&labels));
            }
        }
        Ok(())
    }

    pub(super) fn emit(mut self, emit: Emit<'_>) -> Result<(), Error> {
        self.rows.drain(..).try_for_each(|(labels, mut values)| emit(labels, &mut values))
    }
}

/// Returns the error for duplicate series, in Prometheus's wording so that users can search for it.
pub(super) fn same_labels(labels: &Labels) -> Error {
    unevaluable(format!("vector cannot contain metrics with the same labelset: {labels}"))
}
