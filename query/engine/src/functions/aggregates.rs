//! Builds metlog's own aggregate functions from their accumulators, and the lists of structs that some of them return.
use arrow::array::{Array, ArrayRef, ListArray, StructArray};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::{DataType, Field, FieldRef, Fields};
use datafusion::common::ScalarValue;
use datafusion::error::Result;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, AggregateUDF, Volatility, create_udaf};
use std::sync::Arc;

/// Creates an aggregate that begins each group with a default `A`. `state` has the types of `A`'s partial result.
pub(super) fn function<A>(name: &str, takes: Vec<DataType>, returns: DataType, state: Vec<DataType>) -> AggregateUDF
where
    A: Accumulator + Default + 'static,
{
    let new = Arc::new(|_: AccumulatorArgs| Ok(Box::new(A::default()) as Box<dyn Accumulator>));
    create_udaf(name, takes, Arc::new(returns), Volatility::Immutable, new, Arc::new(state))
}

/// Returns the field of an item in a list of structs.
pub(super) fn element(fields: Fields) -> FieldRef {
    Arc::new(Field::new("element", DataType::Struct(fields), true))
}

/// Returns one list, with an [`element`] for each row of `columns`.
pub(super) fn list(fields: Fields, columns: Vec<ArrayRef>) -> Result<ScalarValue> {
    let entries = StructArray::try_new(fields.clone(), columns, None)?;
    let offsets = OffsetBuffer::from_lengths([entries.len()]);
    Ok(ScalarValue::List(Arc::new(ListArray::try_new(element(fields), offsets, Arc::new(entries), None)?)))
}
