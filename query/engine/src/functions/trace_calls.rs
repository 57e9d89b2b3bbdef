//! `trace_calls(trace_id, span_id, parent_span_id, service, kind, status)`: an aggregate that counts the calls between
//! services, over any number of traces. For example, a span of the service `db` whose parent is a span of the service
//! `web` counts as one call from `web` to `db`.
//!
//! An SQL join of spans with their parents would hold a row of strings for each span. Here a span takes 12 bytes: the
//! service as a number, and a 64-bit hash of the trace ID and span ID. The reference to the span's parent takes another
//! 12 bytes, or 20 for a server span. With ten million spans, a hash collision occurs once in about 370,000 queries.
//!
//! `summary_calls(trace_id, shape, span_ids)` gives the same result from the table `trace_summaries`, in which one row
//! describes many spans of a trace.
use super::aggregates;
use arrow::array::{ArrayRef, BinaryArray, Int64Array, StringArray};
use arrow::datatypes::{DataType, Field, Fields};
use calls::{Call, Calls, Spans};
use datafusion::common::ScalarValue;
use datafusion::common::cast::as_binary_array;
use datafusion::common::exec_datafusion_err;
use datafusion::error::Result;
use datafusion::logical_expr::{Accumulator, AggregateUDF};
use std::sync::Arc;
use summaries::Summaries;

mod calls;
mod summaries;

/// The names of the two aggregates. Each must keep all its input until the end, so partial results per partition would
/// save nothing. The planner recognises these names, and runs the aggregates in a single stage.
pub(crate) const NAMES: [&str; 2] = ["trace_calls", "summary_calls"];

pub(super) fn function() -> AggregateUDF {
    counting::<Spans>(NAMES[0], vec![DataType::Utf8; 6])
}

pub(super) fn of_summaries() -> AggregateUDF {
    counting::<Summaries>(NAMES[1], vec![DataType::Utf8, DataType::Binary, DataType::Binary])
}

fn counting<S: State>(name: &str, arguments: Vec<DataType>) -> AggregateUDF {
    let returns = DataType::List(aggregates::element(fields()));
    aggregates::function::<Counting<S>>(name, arguments, returns, vec![DataType::Binary])
}

/// What an aggregate keeps of its rows. Calls can be counted only after all rows have been seen.
trait State: Default + std::fmt::Debug + Send + Sync + 'static {
    /// Adds a batch of the function's arguments.
    fn add(&mut self, arguments: &[ArrayRef]) -> Result<()>;
    /// Returns the memory that the state holds.
    fn bytes(&self) -> usize;
    /// Serialises the state for [`State::read`].
    fn written(self) -> Vec<u8>;
    /// Merges a serialised state into this one. Returns `None` if the bytes are truncated.
    fn read(&mut self, bytes: &[u8]) -> Option<()>;
    /// Counts the calls between services.
    ///
    /// Some tracers give the client span and the server span of one call the same ID. The client then counts as the
    /// server's caller, and a span that names this ID as its parent counts as called by the server.
    ///
    /// No call is counted if the parent span is missing, or if either service has no name.
    fn calls(self) -> Calls;
}

fn fields() -> Fields {
    let field = |name, of| Field::new(name, of, false);
    Fields::from(vec![
        field("parent", DataType::Utf8),
        field("child", DataType::Utf8),
        field("calls", DataType::Int64),
        field("errors", DataType::Int64),
    ])
}

#[derive(Debug, Default)]
struct Counting<S>(S);

impl<S: State> Accumulator for Counting<S> {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.add(values)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        for states in states {
            let states: &BinaryArray = as_binary_array(states)?;
            for state in states.iter().flatten() {
                self.0.read(state).ok_or_else(|| exec_datafusion_err!("trace_calls: truncated aggregate state"))?;
            }
        }
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![ScalarValue::Binary(Some(std::mem::take(&mut self.0).written()))])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let found: Calls = std::mem::take(&mut self.0).calls();
        let numbers = |of: fn(&Call) -> u64| -> ArrayRef {
            let numbers = found.values().map(|call| i64::try_from(of(call)).unwrap_or(i64::MAX));
            Arc::new(Int64Array::from_iter_values(numbers))
        };
        let columns: Vec<ArrayRef> = vec![
            Arc::new(StringArray::from_iter_values(found.keys().map(|(parent, _)| parent))),
            Arc::new(StringArray::from_iter_values(found.keys().map(|(_, child)| child))),
            numbers(|call| call.count),
            numbers(|call| call.errors),
        ];
        aggregates::list(fields(), columns)
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.0.bytes()
    }
}
