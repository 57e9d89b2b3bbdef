//! `time_bucket(interval, timestamp[, origin])`: the start of the interval that a time is in.
//!
//! The function is DataFusion's `date_bin`, but with intervals counted from a Monday, so that weeks start on Mondays.
//! An interval that divides a day, such as an hour, is unaffected. Months and years count from January 1970.
pub(crate) mod calendar;

use super::documents;
use arrow::array::{Array, ArrayRef, AsArray, PrimitiveArray};
use arrow::compute::{max, min};
use arrow::datatypes::{
    ArrowTimestampType, DataType, Field, FieldRef, TimeUnit, TimestampMicrosecondType, TimestampNanosecondType,
};
use datafusion::common::ScalarValue;
use datafusion::error::Result;
use datafusion::functions::datetime::date_bin;
use datafusion::logical_expr::{
    ColumnarValue, Documentation, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
};
use std::sync::Arc;

/// 1970-01-05, in nanoseconds since 1970-01-01.
const FIRST_MONDAY_NANOS: i64 = 4 * 86_400 * 1_000_000_000;

pub(super) fn bucket() -> ScalarUDF {
    ScalarUDF::new_from_impl(TimeBucket { inner: date_bin() })
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct TimeBucket {
    inner: Arc<ScalarUDF>,
}

impl ScalarUDFImpl for TimeBucket {
    fn name(&self) -> &str {
        "time_bucket"
    }

    fn signature(&self) -> &Signature {
        self.inner.signature()
    }

    fn documentation(&self) -> Option<&Documentation> {
        documents::of(self.name())
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        self.inner.return_type(arguments)
    }

    fn return_field_from_args(&self, arguments: ReturnFieldArgs) -> Result<FieldRef> {
        self.inner.return_field_from_args(arguments)
    }

    fn invoke_with_args(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        if let Some(start) = shared_bucket(self, &call)? {
            return Ok(start);
        }
        if let [interval, time] = call.args.as_slice()
            && matches!(time.data_type(), DataType::Timestamp(..))
            && !has_months(interval)
        {
            let origin = ScalarValue::TimestampNanosecond(Some(FIRST_MONDAY_NANOS), Some("+00:00".into()));
            call.args.push(ColumnarValue::Scalar(origin));
            let kind = DataType::Timestamp(TimeUnit::Nanosecond, Some("+00:00".into()));
            call.arg_fields.push(Arc::new(Field::new("origin", kind, false)));
        }
        self.inner.invoke_with_args(call)
    }
}

/// A fast path: returns the result for a whole batch if the earliest and the latest time fall into the same bucket. The
/// rows of a batch are usually close together in time, so this is the usual case.
fn shared_bucket(function: &TimeBucket, call: &ScalarFunctionArgs) -> Result<Option<ColumnarValue>> {
    let [ColumnarValue::Scalar(_), ColumnarValue::Array(times)] = call.args.as_slice() else { return Ok(None) };
    // Two units are common. Stored times are in µs. Times in nanoseconds come from calls of `calendar_bucket`, which
    // casts its argument to nanoseconds and is then rewritten to use `time_bucket`.
    let found = ends::<TimestampMicrosecondType>(times).or_else(|| ends::<TimestampNanosecondType>(times));
    let Some(found) = found else { return Ok(None) };
    let args = vec![call.args[0].clone(), ColumnarValue::Array(found)];
    let starts =
        function.invoke_with_args(ScalarFunctionArgs { args, number_rows: 2, ..call.clone() })?.into_array(2)?;
    let first = ScalarValue::try_from_array(&starts, 0)?;
    let is_shared = !first.is_null() && first == ScalarValue::try_from_array(&starts, 1)?;
    is_shared.then(|| first.to_array_of_size(times.len()).map(ColumnarValue::Array)).transpose()
}

/// Returns the earliest and the latest time. Returns `None` unless there are more than two times, all of type `T` and
/// none null.
fn ends<T: ArrowTimestampType>(times: &ArrayRef) -> Option<ArrayRef> {
    let times = times.as_primitive_opt::<T>().filter(|times| times.len() > 2 && times.null_count() == 0)?;
    let ends = PrimitiveArray::<T>::from_iter_values([min(times)?, max(times)?]);
    Some(Arc::new(ends.with_data_type(times.data_type().clone())))
}

fn has_months(interval: &ColumnarValue) -> bool {
    matches!(interval, ColumnarValue::Scalar(ScalarValue::IntervalMonthDayNano(Some(interval))) if interval.months != 0)
}
