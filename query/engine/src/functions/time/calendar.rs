//! `calendar_bucket(interval, timestamp, zone)`: `time_bucket`, but whole days begin at midnight in a time zone.
use crate::functions::documents;
use arrow::array::timezone::Tz;
use arrow::datatypes::{DataType, IntervalUnit, TimeUnit, TimestampNanosecondType};
use chrono::{DateTime, Offset, TimeDelta, TimeZone};
use datafusion::common::cast::as_timestamp_nanosecond_array;
use datafusion::common::utils::take_function_args;
use datafusion::common::{ScalarValue, plan_err};
use datafusion::error::Result;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    ColumnarValue, Documentation, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, lit,
};
use metlog_model::time::{DAY, HOUR, SECOND};
use std::cell::Cell;
use std::sync::Arc;

const NAME: &str = "calendar_bucket";
const FIRST_MONDAY: i64 = 4 * DAY;

/// The start of the bucket that a time is in; `None` beyond the years of the calendar. Times and lengths are in µs.
pub fn calendar_bucket(length: i64, at: i64, zone: Tz) -> Option<i64> {
    let round_down = |at: i64| at.checked_sub(at.checked_sub(FIRST_MONDAY)?.checked_rem_euclid(length)?);
    if length % DAY != 0 {
        return round_down(at);
    }
    let midnight = DateTime::from_timestamp_micros(round_down(at + offset(zone, at)?)?)?.naive_utc();
    // Where clocks go forward at midnight, the day begins with the first time that exists.
    let mut later = (0..=96).filter_map(|quarters| midnight.checked_add_signed(TimeDelta::minutes(15 * quarters)));
    later.find_map(|local| zone.from_local_datetime(&local).earliest()).map(|start| start.timestamp_micros())
}

/// How far a zone is ahead of UTC at a time, in µs.
fn offset(zone: Tz, at: i64) -> Option<i64> {
    let time = DateTime::from_timestamp_micros(at)?.naive_utc();
    Some(i64::from(zone.offset_from_utc_datetime(&time).fix().local_minus_utc()) * SECOND)
}

/// An hour or a quarter, if all of a zone's midnights from 1970 to 2100 are at multiples of that in UTC.
fn grain(zone: Tz) -> Option<i64> {
    let offsets = (0..130 * 12).filter_map(|month| offset(zone, month * 31 * DAY));
    [HOUR, HOUR / 4].into_iter().find(|grain| offsets.clone().all(|offset| offset % grain == 0))
}

/// What `time_bucket` takes and returns too.
fn time_type() -> DataType {
    DataType::Timestamp(TimeUnit::Nanosecond, Some("UTC".into()))
}

pub(in crate::functions) fn function() -> ScalarUDF {
    let takes = vec![DataType::Interval(IntervalUnit::MonthDayNano), time_type(), DataType::Utf8];
    ScalarUDF::new_from_impl(CalendarBucket { signature: Signature::exact(takes, Volatility::Immutable) })
}

fn read_length(interval: &ScalarValue) -> Result<i64> {
    if let ScalarValue::IntervalMonthDayNano(Some(interval)) = interval
        && interval.months == 0
        && interval.nanoseconds % 1_000 == 0
        && let Some(days) = i64::from(interval.days).checked_mul(DAY)
        && let Some(length @ 1..) = days.checked_add(interval.nanoseconds / 1_000)
    {
        return Ok(length);
    }
    plan_err!("{NAME} needs a positive interval of whole microseconds; for months, use date_trunc")
}

fn read_zone(name: &ScalarValue) -> Result<Tz> {
    match name.try_as_str().flatten().map(str::parse::<Tz>) {
        Some(Ok(zone)) => Ok(zone),
        _ => plan_err!("{NAME} needs a time zone such as 'Asia/Tokyo', not '{name}'"),
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct CalendarBucket {
    signature: Signature,
}

impl ScalarUDFImpl for CalendarBucket {
    fn name(&self) -> &str {
        NAME
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn documentation(&self) -> Option<&Documentation> {
        documents::of(NAME)
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(time_type())
    }

    /// Rollups and indexes know only `time_bucket`. So that takes its place if the zone does not matter, and otherwise
    /// rounds a row's time first.
    fn simplify(&self, arguments: Vec<Expr>, _: &SimplifyContext) -> Result<ExprSimplifyResult> {
        let [Expr::Literal(interval, _), time, Expr::Literal(zone, _)] = arguments.as_slice() else {
            return Ok(ExprSimplifyResult::Original(arguments));
        };
        let in_utc = |interval: ScalarValue| super::bucket().call(vec![lit(interval), time.clone()]);
        let parsed = read_zone(zone)?;
        if read_length(interval)? % DAY != 0 || zone.try_as_str().flatten() == Some("UTC") {
            return Ok(ExprSimplifyResult::Simplified(in_utc(interval.clone())));
        }
        let is_of_row = !matches!(time, Expr::ScalarFunction(_))
            && time.column_refs().iter().any(|column| column.name == "timestamp");
        if is_of_row && let Some(grain) = grain(parsed) {
            let rounded = in_utc(ScalarValue::new_interval_mdn(0, 0, grain * 1_000));
            let call = function().call(vec![lit(interval.clone()), rounded, lit(zone.clone())]);
            return Ok(ExprSimplifyResult::Simplified(call));
        }
        Ok(ExprSimplifyResult::Original(arguments))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [ColumnarValue::Scalar(interval), times, ColumnarValue::Scalar(zone)] =
            take_function_args(NAME, call.args)?
        else {
            return plan_err!("the interval and the zone of {NAME} must be constants");
        };
        let length = read_length(&interval)?;
        let zone = read_zone(&zone)?;
        let times = times.into_array(call.number_rows)?;
        // Times that were rounded first come in long runs.
        let previous: Cell<Option<(i64, Option<i64>)>> = Cell::new(None);
        let starts = as_timestamp_nanosecond_array(&times)?.unary_opt::<_, TimestampNanosecondType>(|at| {
            if previous.get().is_none_or(|(time, _)| time != at) {
                previous.set(Some((at, calendar_bucket(length, at.div_euclid(1_000), zone))));
            }
            previous.get().and_then(|(_, start)| start?.checked_mul(1_000))
        });
        Ok(ColumnarValue::Array(Arc::new(starts.with_data_type(time_type()))))
    }
}
