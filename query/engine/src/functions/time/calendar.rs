//! `calendar_bucket(interval, timestamp, zone)`: like `time_bucket`, but by the clocks and the calendar of a time zone.
//!
//! For example, a bucket of one day in `'Asia/Tokyo'` starts at 15:00 UTC. In a zone with daylight saving time, a day's
//! bucket can be 23 or 25 hours long. The result is a time in that zone, so its date is the local one.
use crate::functions::documents;
use arrow::array::timezone::Tz;
use arrow::datatypes::{DataType, Field, FieldRef, IntervalUnit, TimeUnit, TimestampNanosecondType};
use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, NaiveTime, Offset, TimeDelta, TimeZone};
use datafusion::common::cast::as_timestamp_nanosecond_array;
use datafusion::common::utils::take_function_args;
use datafusion::common::{ScalarValue, plan_err};
use datafusion::error::Result;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    ColumnarValue, Documentation, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility, cast, lit,
};
use metlog_model::time::{DAY, HOUR, SECOND};
use std::cell::Cell;
use std::sync::Arc;

const NAME: &str = "calendar_bucket";
/// 1970-01-05, in µs since 1970. Buckets are counted from here, so that weeks start on Mondays.
const FIRST_MONDAY: i64 = 4 * DAY;

/// Returns the start of the bucket of `length` that contains `at`, or `None` beyond the years that the calendar
/// supports. Times and lengths are in µs.
pub fn calendar_bucket(length: i64, at: i64, zone: Tz) -> Option<i64> {
    let round_down = |at: i64| at.checked_sub(at.checked_sub(FIRST_MONDAY)?.checked_rem_euclid(length)?);
    let ahead = offset(zone, at)?;
    let local = round_down(at.checked_add(ahead)?)?;
    // `local` is the bucket's start on the zone's clocks. When the clocks go back, they may show that time twice. For a
    // length such as an hour, these are two separate buckets, so take the start that has the same UTC offset as `at`. A
    // bucket of whole days stays one bucket, which begins at the first occurrence.
    if length % DAY != 0 && offset(zone, local - ahead)? == ahead {
        return Some(local - ahead);
    }
    first_instant(zone, DateTime::from_timestamp_micros(local)?.naive_utc())
}

/// Like [`calendar_bucket`], for buckets of whole months, which are counted from January 1970.
fn month_bucket(months: i32, at: i64, zone: Tz) -> Option<i64> {
    let local = DateTime::from_timestamp_micros(at)?.with_timezone(&zone);
    let month = ((local.year() - 1970) * 12 + local.month0() as i32).div_euclid(months) * months;
    let first = NaiveDate::from_ymd_opt(1970 + month.div_euclid(12), month.rem_euclid(12) as u32 + 1, 1)?;
    first_instant(zone, first.and_time(NaiveTime::MIN))
}

/// Returns the instant at which a zone's clocks first show `local`. If the clocks skip that time, the next time that
/// exists is used.
fn first_instant(zone: Tz, local: NaiveDateTime) -> Option<i64> {
    let mut later = (0..=96).filter_map(|quarters| local.checked_add_signed(TimeDelta::minutes(15 * quarters)));
    later.find_map(|local| zone.from_local_datetime(&local).earliest()).map(|start| start.timestamp_micros())
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Length {
    Micros(i64),
    Months(i32),
}

impl Length {
    pub(crate) fn start(self, at: i64, zone: Tz) -> Option<i64> {
        match self {
            Length::Micros(length) => calendar_bucket(length, at, zone),
            Length::Months(months) => month_bucket(months, at, zone),
        }
    }

    /// Returns the longest step to which UTC times can be rounded down without changing their bucket. `grain` is a
    /// length that divides all of the zone's UTC offsets. For example, daily buckets have a step of an hour in Tokyo
    /// (UTC+9), and of 15 minutes in Kolkata (UTC+5:30).
    fn step(self, grain: i64) -> i64 {
        match self {
            Length::Micros(length) => common_divisor(length, grain),
            Length::Months(_) => grain,
        }
    }
}

fn common_divisor(one: i64, other: i64) -> i64 {
    if other == 0 { one } else { common_divisor(other, one % other) }
}

/// Returns how far a zone is ahead of UTC at the time `at`, in µs.
fn offset(zone: Tz, at: i64) -> Option<i64> {
    let time = DateTime::from_timestamp_micros(at)?.naive_utc();
    Some(i64::from(zone.offset_from_utc_datetime(&time).fix().local_minus_utc()) * SECOND)
}

/// Returns an hour or a quarter of an hour, whichever is the longest that divides all of the zone's UTC offsets from
/// 1970 to 2100, sampled once a month. Returns `None` if neither does.
fn grain(zone: Tz) -> Option<i64> {
    let offsets = (0..130 * 12).filter_map(|month| offset(zone, month * 31 * DAY));
    [HOUR, HOUR / 4].into_iter().find(|grain| offsets.clone().all(|offset| offset % grain == 0))
}

/// The timestamp type of the argument, which is the same as for `time_bucket`.
fn time_type() -> DataType {
    DataType::Timestamp(TimeUnit::Nanosecond, Some("UTC".into()))
}

pub(in crate::functions) fn function() -> ScalarUDF {
    let takes = vec![DataType::Interval(IntervalUnit::MonthDayNano), time_type(), DataType::Utf8];
    ScalarUDF::new_from_impl(CalendarBucket { signature: Signature::exact(takes, Volatility::Immutable) })
}

pub(crate) fn read_length(interval: &ScalarValue) -> Result<Length> {
    if let ScalarValue::IntervalMonthDayNano(Some(interval)) = interval {
        if interval.months > 0 && interval.days == 0 && interval.nanoseconds == 0 {
            return Ok(Length::Months(interval.months));
        }
        if interval.months == 0
            && interval.nanoseconds % 1_000 == 0
            && let Some(days) = i64::from(interval.days).checked_mul(DAY)
            && let Some(length @ 1..) = days.checked_add(interval.nanoseconds / 1_000)
        {
            return Ok(Length::Micros(length));
        }
    }
    plan_err!("{NAME} needs a positive interval of whole microseconds, or of whole months")
}

pub(crate) fn read_zone(name: &ScalarValue) -> Result<Tz> {
    match name.try_as_str().flatten().map(str::parse::<Tz>) {
        Some(Ok(zone)) => Ok(zone),
        _ => plan_err!("{NAME} needs a time zone such as 'Asia/Tokyo', not '{name}'"),
    }
}

fn result_type(zone: &ScalarValue) -> DataType {
    DataType::Timestamp(TimeUnit::Nanosecond, zone.try_as_str().flatten().map(Arc::from))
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

    fn return_field_from_args(&self, call: ReturnFieldArgs) -> Result<FieldRef> {
        let [_, _, Some(zone)] = call.scalar_arguments else {
            return plan_err!("the zone of {NAME} must be a constant such as 'Asia/Tokyo'");
        };
        read_zone(zone)?;
        Ok(Arc::new(Field::new(NAME, result_type(zone), true)))
    }

    /// Rewrites the call to use `time_bucket`. A query that groups by `time_bucket` can be answered from rollups
    /// (precomputed aggregates) or indexes, while one that groups by `calendar_bucket` alone cannot.
    ///
    /// If the zone makes no difference, as for hourly buckets in Tokyo, `time_bucket` replaces the call. Otherwise
    /// `time_bucket` is applied to the argument, and rounds each time down by so little that its bucket stays the same.
    /// For example, a day in Tokyo begins at a whole hour of UTC, so its buckets can be computed from times that are
    /// rounded to the hour.
    fn simplify(&self, arguments: Vec<Expr>, _: &SimplifyContext) -> Result<ExprSimplifyResult> {
        let [Expr::Literal(interval, _), time, Expr::Literal(zone, _)] = arguments.as_slice() else {
            return Ok(ExprSimplifyResult::Original(arguments));
        };
        let in_utc = |interval: ScalarValue| super::bucket().call(vec![lit(interval), time.clone()]);
        let parsed = read_zone(zone)?;
        let length = read_length(interval)?;
        let step = grain(parsed).map(|grain| length.step(grain));
        if result_type(zone) == time_type() {
            return Ok(ExprSimplifyResult::Simplified(in_utc(interval.clone())));
        }
        if step.map(Length::Micros) == Some(length) {
            return Ok(ExprSimplifyResult::Simplified(cast(in_utc(interval.clone()), result_type(zone))));
        }
        let is_of_row = !matches!(time, Expr::ScalarFunction(_))
            && time.column_refs().iter().any(|column| column.name == "timestamp");
        if is_of_row && let Some(step) = step {
            let rounded = in_utc(ScalarValue::new_interval_mdn(0, 0, step * 1_000));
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
        let kind = result_type(&zone);
        let zone = read_zone(&zone)?;
        let times = times.into_array(call.number_rows)?;
        // Times that `time_bucket` has rounded come in long runs of one value, so remember the previous result.
        let previous: Cell<Option<(i64, Option<i64>)>> = Cell::new(None);
        let starts = as_timestamp_nanosecond_array(&times)?.unary_opt::<_, TimestampNanosecondType>(|at| {
            if previous.get().is_none_or(|(time, _)| time != at) {
                previous.set(Some((at, length.start(at.div_euclid(1_000), zone))));
            }
            previous.get().and_then(|(_, start)| start?.checked_mul(1_000))
        });
        Ok(ColumnarValue::Array(Arc::new(starts.with_data_type(kind))))
    }
}
