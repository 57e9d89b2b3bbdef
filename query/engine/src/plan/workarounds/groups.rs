//! Corrects the aggregates whose fast path for `GROUP BY` gives other results than the code for a single group.
//!
//! - `corr` loses all digits of large numbers such as times (datafusion#24953).
//! - `bit_xor` ignores `DISTINCT`.
//! - `min` and `max` of floating-point numbers forget every value before a NaN, and start from a finite number rather
//!   than infinity (datafusion#24432).
//! - `array_agg` and `string_agg` share one sort of their input, forwards or backwards. That fails for two different
//!   orders, and reverses a result with `DISTINCT` (datafusion#26440).
use super::sliding::Frame;
use arrow::array::{ArrowNativeTypeOp, ArrowPrimitiveType};
use arrow::datatypes::{DataType, FieldRef, Float32Type, Float64Type};
use datafusion::common::DFSchema;
use datafusion::error::Result;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Expr, ExprSchemable, GroupsAccumulator, Signature,
};
use datafusion_functions_aggregate_common::aggregate::groups_accumulator::prim_op::PrimitiveGroupsAccumulator;
use std::cmp::Ordering;
use std::sync::Arc;

/// Wraps `function` if its fast path is faulty. A window function needs this too: if a query runs out of memory, it is
/// planned again, and the window may then be computed with `GROUP BY`.
pub(super) fn correct(function: &mut Arc<AggregateUDF>, arguments: &[Expr], is_distinct: bool, schema: &DFSchema) {
    let is_faulty = match function.name() {
        "corr" => true,
        "bit_xor" => is_distinct,
        "min" | "max" => arguments.iter().any(|it| it.get_type(schema).is_ok_and(|kind| kind.is_floating())),
        _ => false,
    };
    if is_faulty {
        drop_shortcuts(function);
    }
}

/// Wraps the function of a sliding window without `DISTINCT`, so that metlog's accumulator [`Frame`] computes the
/// result if it supports the function. DataFusion's accumulator subtracts the rows that leave the frame, which loses
/// precision.
pub(super) fn correct_sliding(function: &mut Arc<AggregateUDF>, arguments: &[Expr], schema: &DFSchema) {
    let is_double = |argument: &Expr| matches!(argument.get_type(schema), Ok(DataType::Float64));
    if Frame::from_function(function.name()).is_some() && arguments.iter().all(is_double) {
        drop_shortcuts(function);
    }
}

/// Returns the function that [`drop_shortcuts`] has wrapped, or `None` if `function` is not such a wrapper.
pub(crate) fn without_workaround(function: &AggregateUDF) -> Option<&Arc<AggregateUDF>> {
    function.inner().downcast_ref::<SoundGroups>().map(|sound| &sound.0)
}

/// Replaces `function` with a wrapper that avoids the faulty fast paths.
pub(crate) fn drop_shortcuts(function: &mut Arc<AggregateUDF>) {
    *function = Arc::new(AggregateUDF::new_from_impl(SoundGroups(Arc::clone(function))));
}

/// An aggregate function without its faulty fast paths. The wrapper also does not tell DataFusion that it is a `min` or
/// `max`. That turns off DataFusion's shortcut for `ORDER BY max(x) LIMIT n`, which mishandles NaN too.
#[derive(Debug, PartialEq, Eq, Hash)]
struct SoundGroups(Arc<AggregateUDF>);

impl AggregateUDFImpl for SoundGroups {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn coerce_types(&self, arguments: &[DataType]) -> Result<Vec<DataType>> {
        self.0.coerce_types(arguments)
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        self.0.return_type(arguments)
    }

    fn state_fields(&self, call: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        self.0.state_fields(call)
    }

    fn accumulator(&self, call: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        self.0.accumulator(call)
    }

    fn create_sliding_accumulator(&self, call: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        match Frame::from_function(self.name()) {
            Some(frame) => Ok(Box::new(frame)),
            None => self.0.create_sliding_accumulator(call),
        }
    }

    /// Each group sorts its own values, so the input may have any order.
    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Beneficial
    }

    fn with_beneficial_ordering(self: Arc<Self>, _: bool) -> Result<Option<Arc<dyn AggregateUDFImpl>>> {
        Ok(Some(self))
    }

    fn groups_accumulator_supported(&self, call: AccumulatorArgs) -> bool {
        matches!((self.name(), call.return_field.data_type()), ("min" | "max", DataType::Float32 | DataType::Float64))
    }

    fn create_groups_accumulator(&self, call: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        let better = if self.name() == "max" { Ordering::Greater } else { Ordering::Less };
        Ok(match call.return_field.data_type() {
            DataType::Float32 => extremes::<Float32Type>(better),
            _ => extremes::<Float64Type>(better),
        })
    }
}

/// Returns a grouped `min` or `max` that compares numbers as `ORDER BY` does, including NaN.
fn extremes<T: ArrowPrimitiveType + Send>(better: Ordering) -> Box<dyn GroupsAccumulator> {
    let worst = if better == Ordering::Greater { T::Native::MIN_TOTAL_ORDER } else { T::Native::MAX_TOTAL_ORDER };
    let keep_better = move |best: &mut T::Native, value: T::Native| {
        if value.compare(*best) == better {
            *best = value;
        }
    };
    Box::new(PrimitiveGroupsAccumulator::<T, _>::new(&T::DATA_TYPE, keep_better).with_starting_value(worst))
}
