//! Lets the `f64` array of a series hold native histograms, which are samples that are a whole histogram each.
//!
//! The histogram itself is stored in [`Natives`]. The array holds a *handle*: a NaN whose low bits are the histogram's
//! slot. Code that only moves values, such as matching and relabelling, needs no knowledge of histograms, and a float
//! still takes 8 bytes.
//!
//! ```text
//! 0x3ff8_0000_0000_0000    the float 1.5
//! 0x7ffa_17c5_0000_0002    the histogram in slot 2
//! ```
//!
//! # Invariants
//!
//! - A handle is stored in one place only, and the code that consumes a handle takes the histogram out of its slot.
//! - No arithmetic is done on a handle, because the result would be a NaN with the same bits: a second handle.
use super::Evaluator;
use super::limits::Memory;
use super::series::{Emit, update};
use crate::functions::native::{Native, Statistic};
use crate::storage::Track;
use crate::timing::Timing;
use crate::tree::{Operator, Vector};
use metlog_engine::Error;
use std::cell::RefCell;

/// The high 32 bits of every handle.
const HANDLE: u64 = 0x7ffa_17c5;

/// The histograms that an evaluation holds.
pub(super) struct Natives<'l>(RefCell<Slots<'l>>);

struct Slots<'l> {
    slots: Vec<Option<Native>>,
    /// The indexes of the empty slots, which are reused before `slots` grows.
    free: Vec<usize>,
    heap_bytes: usize,
    memory: Memory<'l>,
}

/// Returns the slot that a handle refers to, or `None` if the value is a float.
#[inline]
fn place(value: f64) -> Option<usize> {
    (value.to_bits() >> 32 == HANDLE).then_some(value.to_bits() as u32 as usize)
}

impl<'l> Natives<'l> {
    pub(super) fn new(memory: Memory<'l>) -> Natives<'l> {
        Natives(RefCell::new(Slots { slots: Vec::new(), free: Vec::new(), heap_bytes: 0, memory }))
    }

    /// Stores a histogram, and returns the handle.
    pub(super) fn put(&self, histogram: Native) -> f64 {
        let Slots { slots, free, heap_bytes, .. } = &mut *self.0.borrow_mut();
        let place = free.pop().unwrap_or(slots.len());
        slots.resize(slots.len().max(place + 1), None);
        *heap_bytes += histogram.heap_bytes();
        slots[place] = Some(histogram);
        f64::from_bits(HANDLE << 32 | place as u64)
    }

    /// Removes and returns the histogram behind a handle. Returns `None` if the value is a float.
    #[inline]
    pub(super) fn take(&self, value: f64) -> Option<Native> {
        let place = place(value)?;
        let Slots { slots, free, heap_bytes, .. } = &mut *self.0.borrow_mut();
        let histogram = slots.get_mut(place)?.take()?;
        free.push(place);
        *heap_bytes -= histogram.heap_bytes();
        Some(histogram)
    }

    /// Clones the histogram behind a handle, which stays valid. Returns `None` if the value is a float.
    #[inline]
    pub(super) fn copy(&self, value: f64) -> Option<Native> {
        let place = place(value)?;
        self.0.borrow().slots.get(place)?.clone()
    }

    pub(super) fn are_among(&self, values: &[f64]) -> bool {
        !self.0.borrow().slots.is_empty() && values.iter().any(|value| place(*value).is_some())
    }

    /// Updates the memory reservation to the current size of the stored histograms.
    pub(super) fn account(&self) -> Result<(), Error> {
        let Slots { slots, heap_bytes, memory, .. } = &mut *self.0.borrow_mut();
        memory.resize(*heap_bytes + size_of_val(slots.as_slice()))
    }

    /// Takes the histograms among the samples, and returns them as a [`Track`], the history of one cumulative
    /// histogram. A histogram with a lower count than the one before it is taken for a counter reset.
    pub(super) fn track(&self, times: &[i64], values: &[f64]) -> Track<Native> {
        let samples = times.iter().zip(values).filter_map(|(time, value)| Some((*time, self.take(*value)?)));
        let (times, values): (Vec<i64>, Vec<Native>) = samples.unzip();
        let resets = (1..values.len()).filter(|at| values[*at].count < values[at - 1].count).collect();
        Track { times, values, starts: Vec::new(), resets }
    }
}

impl Evaluator<'_> {
    pub(super) fn leave_out_histograms(&self) {
        self.warn(
            "native histograms were left out where only floats can be used or returned: apply histogram_quantile, \
             histogram_fraction, histogram_count, histogram_sum or histogram_avg first",
        );
    }

    /// Emits a vector, dropping native histograms with a warning.
    pub(super) fn floats(&self, vector: &Vector, timing: Timing, emit: Emit<'_>) -> Result<(), Error> {
        self.vector(vector, timing, &mut |labels, values| {
            self.remove_histograms(values);
            emit(labels, values)
        })
    }

    pub(super) fn remove_histograms(&self, values: &mut [f64]) {
        if self.natives.are_among(values) {
            self.leave_out_histograms();
            update(values, |_, value| self.natives.take(value).is_none().then_some(value));
        }
    }

    /// Applies an operator of which at least one operand is a histogram, and returns a handle to the result. An
    /// unsupported combination gives `None` and a warning.
    pub(super) fn combine(&self, operator: Operator, left: Operand, right: Operand) -> Option<f64> {
        use Operand::{Float, Histogram};
        let result = match (operator, left, right) {
            (Operator::Add | Operator::Subtract, Histogram(mut left), Histogram(right)) => {
                left.add(&right, if operator == Operator::Add { 1.0 } else { -1.0 });
                left
            }
            (Operator::Multiply, Histogram(histogram), Float(factor))
            | (Operator::Multiply, Float(factor), Histogram(histogram)) => histogram.times(factor),
            (Operator::Divide, Histogram(histogram), Float(divisor)) => histogram.times(1.0 / divisor),
            _ => {
                self.leave_out_histograms();
                return None;
            }
        };
        Some(self.natives.put(result))
    }

    /// Emits a statistic of each histogram, and nothing for floats.
    pub(super) fn of_histograms(
        &self,
        name: &str,
        statistic: Statistic,
        input: &Vector,
        timing: Timing,
        emit: Emit<'_>,
    ) -> Result<(), Error> {
        let mut has_found = false;
        let mut noting = |labels, values: &mut [f64]| {
            has_found |= super::series::present(values).next().is_some();
            emit(labels, values)
        };
        self.map(input, timing, &mut noting, |_, value| self.natives.take(value).as_ref().map(statistic))?;
        if !has_found {
            self.inform(&format!("{name} finds nothing: only OTLP's exponential histograms are native histograms"));
        }
        Ok(())
    }
}

/// One side of an operator.
pub(super) enum Operand {
    Float(f64),
    Histogram(Native),
}

impl Operand {
    pub(super) fn new(value: f64, histogram: Option<Native>) -> Operand {
        histogram.map_or(Operand::Float(value), Operand::Histogram)
    }
}
