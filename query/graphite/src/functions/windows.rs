//! Graphite functions that work along the time axis: summaries per interval, moving windows and time shifts.
//!
//! Most of these functions need points outside the requested range. In `ALL`, the second argument of `with_again`
//! computes the range that is needed. The series are fetched again for that range, and the function finds them in
//! `Args::again`. For example:
//!
//! ```text
//! requested                      12:00 to 13:00
//! movingAverage(a.b, '5min')     11:55 to 13:00
//! timeShift(a.b, '1h')           11:00 to 12:00
//! ```
use super::super::aggregate::{Aggregation, is_enough};
use super::super::attime::{TimeError, Unit, localize, parse_offset, unit_of};
use super::super::fetch::POINTS_MAX;
use super::super::series::Series;
use super::{Args, CallError, Context, Param, SERIES, Spec, Type, Value, needed, optional, spec};
use chrono::{Datelike, NaiveTime, TimeZone, Timelike, Utc};

const TRANSFORM: &str = "Transform";
const CALCULATE: &str = "Calculate";
const MOVING: &[Param] =
    &[SERIES, needed("windowSize", Type::IntOrInterval), optional("xFilesFactor", Type::Float, "null")];

/// The maximum work of one call with a moving window: the number of resulting points times the window's length.
const WINDOW_VALUES_MAX: i64 = 4_000_000_000;

pub(super) const ALL: &[Spec] = &[
    spec(
        "summarize",
        TRANSFORM,
        "Summarises values into intervals.",
        &[
            SERIES,
            needed("intervalString", Type::Interval),
            optional("func", Type::Aggregation, "\"sum\""),
            optional("alignToFrom", Type::Boolean, "false"),
        ],
        summarize,
    ),
    spec(
        "smartSummarize",
        TRANSFORM,
        "Summarises values into intervals aligned to a unit of time.",
        &[
            SERIES,
            needed("intervalString", Type::Interval),
            optional("func", Type::Aggregation, "\"sum\""),
            optional("alignTo", Type::Text, "null"),
        ],
        smart_summarize,
    )
    .with_again(|context, args| {
        let Some(unit) = args.text(3) else { return Ok(None) };
        Ok(Some(Context { from: aligned(context, unit_of(unit)?, unit)?, ..context.clone() }))
    }),
    spec(
        "hitcount",
        TRANSFORM,
        "Converts hits per second to hits per interval.",
        &[SERIES, needed("intervalString", Type::Interval), optional("alignToInterval", Type::Boolean, "false")],
        hitcount,
    )
    .with_again(|context, args| {
        if !args.is_true(2) {
            return Ok(None);
        }
        let unit = match interval(args)? {
            86_400.. => Unit::Day,
            3_600.. => Unit::Hour,
            60.. => Unit::Minute,
            _ => return Ok(Some(context.clone())),
        };
        Ok(Some(Context { from: aligned(context, unit, "")?, ..context.clone() }))
    }),
    moving("movingAverage", "The moving average over a number of points or a duration.", |c, a| {
        moved(c, a, "average", 2)
    }),
    moving("movingMedian", "The moving median.", |c, a| moved(c, a, "median", 2)),
    moving("movingSum", "The moving sum.", |c, a| moved(c, a, "sum", 2)),
    moving("movingMin", "The moving minimum.", |c, a| moved(c, a, "min", 2)),
    moving("movingMax", "The moving maximum.", |c, a| moved(c, a, "max", 2)),
    spec(
        "movingWindow",
        CALCULATE,
        "An aggregate over a moving window.",
        &[
            SERIES,
            needed("windowSize", Type::IntOrInterval),
            optional("func", Type::Aggregation, "\"average\""),
            optional("xFilesFactor", Type::Float, "null"),
        ],
        |c, a| {
            let name = a.text(2).unwrap_or("average").to_owned();
            moved(c, a, &name, 3)
        },
    )
    .with_again(before),
    spec(
        "timeShift",
        TRANSFORM,
        "Shifts series in time: \"7d\" shows the values from a week ago.",
        &[
            SERIES,
            needed("timeShift", Type::Interval),
            optional("resetEnd", Type::Boolean, "true"),
            optional("alignDST", Type::Boolean, "false"),
        ],
        time_shift,
    )
    .with_again(|context, args| {
        let delta = parse_offset(&shift(args))?;
        Ok(Some(Context { from: context.from + delta, until: context.until + delta, ..context.clone() }))
    }),
];

const fn moving(name: &'static str, description: &'static str, run: super::Run) -> Spec {
    spec(name, CALCULATE, description, MOVING, run).with_again(before)
}

/// Returns the second argument, an interval, in seconds. Fails unless the interval is positive.
fn interval(args: &Args) -> Result<i64, CallError> {
    let seconds = parse_offset(args.text(1).unwrap_or_default())?;
    if seconds > 0 { Ok(seconds) } else { Err(CallError::must("interval", "be greater than zero")) }
}

/// Aggregates the points of each interval from `start` to `end`. Returns the values and the end of the last interval.
pub(super) fn summarized(
    series: &Series,
    of: impl Fn(&[Option<f64>]) -> Option<f64>,
    interval: i64,
    start: i64,
    end: i64,
) -> (Vec<Option<f64>>, i64) {
    let points = series.points();
    let times = ((series.end - series.start).max(0) as usize).div_ceil(series.step as usize);
    let count = times.min(points.len());
    let time = |nth: usize| series.start + nth as i64 * series.step;
    let expected = interval as f64 / series.step as f64;
    let mut values = Vec::new();
    let mut at = start;
    let mut nth = 0;
    while at < end {
        // Advance `nth` past the interval that starts at `at`. The interval's points are then `first..nth`.
        let mut first = nth;
        let mut present = 0;
        while nth < count && time(nth) < at + interval {
            if time(nth) <= at {
                first = nth;
            }
            if time(nth) >= at && points[nth].is_some() {
                present += 1;
            }
            nth += 1;
        }
        let is_there = is_enough(present, expected, series.x_files_factor);
        values.push(if is_there { of(&points[first..nth]) } else { None });
        at += interval;
    }
    (values, at)
}

fn aggregation(args: &Args, place: usize) -> Result<(String, Aggregation), CallError> {
    let name = args.text(place).unwrap_or("sum").to_owned();
    let found = Aggregation::from_name(&name).ok_or_else(|| CallError::UnknownAggregation(name.clone()))?;
    Ok((name, found))
}

/// Fails if cutting the series into intervals of this many seconds would give too many points.
fn bounded(series: &[Series], interval: i64) -> Result<(), CallError> {
    let total: i64 = series.iter().map(|series| (series.end - series.start) / interval).sum();
    if total > POINTS_MAX { Err(CallError::TooMany { what: "intervals", limit: POINTS_MAX as usize }) } else { Ok(()) }
}

fn summarize(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let seconds = interval(args)?;
    let (name, aggregation) = aggregation(args, 2)?;
    let is_from = args.is_true(3);
    let text = args.text(1).unwrap_or_default().to_owned();
    let series = args.series(0);
    bounded(&series, seconds)?;
    let summed = |series: Series| {
        let (start, end) = if is_from {
            (series.start, series.end)
        } else {
            let floor = |at: i64| at - at.rem_euclid(seconds);
            (floor(series.start), floor(series.end) + seconds)
        };
        let (values, aligned_end) = summarized(&series, |values| aggregation.of(values), seconds, start, end);
        let behind = if is_from { ", true" } else { "" };
        let called = format!("summarize({}, \"{text}\", \"{name}\"{behind})", series.name);
        let series = series.tagged("summarize", text.clone()).tagged("summarizeFunction", name.clone());
        let end = if is_from { aligned_end } else { end };
        Series { start, end, step: seconds, ..series.with(called, values) }
    };
    Ok(series.into_iter().map(summed).collect())
}

fn smart_summarize(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let seconds = interval(args)?;
    let (name, aggregation) = aggregation(args, 2)?;
    let text = args.text(1).unwrap_or_default().to_owned();
    let series = args.again.take().unwrap_or_else(|| args.series(0));
    bounded(&series, seconds)?;
    let summed = |series: Series| {
        let (values, end) = summarized(&series, |values| aggregation.of(values), seconds, series.start, series.end);
        let called = format!("smartSummarize({}, \"{text}\", \"{name}\")", series.name);
        let series = series.tagged("smartSummarize", text.clone()).tagged("smartSummarizeFunction", name.clone());
        Series { end, step: seconds, ..series.with(called, values) }
    };
    Ok(series.into_iter().map(summed).collect())
}

/// Rounds the start of the range down to a whole `unit` in the request's time zone. For weeks, a digit at the end of
/// `word` chooses the first day, with 1 for Monday.
fn aligned(context: &Context, unit: Unit, word: &str) -> Result<i64, CallError> {
    let begin = Utc.timestamp_opt(context.from, 0).single().ok_or(TimeError::OutOfRange)?;
    let local = begin.with_timezone(&context.zone).naive_local();
    let date = local.date();
    let day = |date: Option<chrono::NaiveDate>| date.map(|date| date.and_time(NaiveTime::MIN));
    let found = match unit {
        Unit::Year => day(chrono::NaiveDate::from_ymd_opt(date.year(), 1, 1)),
        Unit::Month => day(chrono::NaiveDate::from_ymd_opt(date.year(), date.month(), 1)),
        Unit::Week => {
            let first = word.chars().last().and_then(|last| last.to_digit(10)).unwrap_or(1);
            let back = (date.weekday().number_from_monday() + 7 - first.clamp(1, 7)) % 7;
            day(date.checked_sub_days(chrono::Days::new(back.into())))
        }
        Unit::Day => day(Some(date)),
        Unit::Hour => date.and_hms_opt(local.hour(), 0, 0),
        Unit::Minute => date.and_hms_opt(local.hour(), local.minute(), 0),
        Unit::Second => date.and_hms_opt(local.hour(), local.minute(), local.second()),
    };
    found.map(|local| localize(local, context.zone).timestamp()).ok_or(CallError::Offset(TimeError::OutOfRange))
}

fn hitcount(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let seconds = interval(args)?;
    let is_aligned = args.is_true(2);
    let text = args.text(1).unwrap_or_default().to_owned();
    let mut series = args.again.take().unwrap_or_else(|| args.series(0));
    bounded(&series, seconds)?;
    if is_aligned {
        for series in &mut series {
            series.end = series.start + (series.end - series.start).div_euclid(seconds) * seconds + seconds;
        }
    }
    let counted = |series: Series| {
        let buckets = ((series.end - series.start).max(0) as usize).div_ceil(seconds as usize);
        let start = series.end - buckets as i64 * seconds;
        let values = hits(&series, start, seconds, buckets);
        let behind = if is_aligned { ", true" } else { "" };
        let called = format!("hitcount({}, \"{text}\"{behind})", series.name);
        let series = series.tagged("hitcount", text.clone());
        Series { start, step: seconds, ..series.with(called, values) }
    };
    Ok(series.into_iter().map(counted).collect())
}

/// Converts rates per second to counts for `count` intervals from `start`. Each point's hits are spread over the
/// intervals that the point's step overlaps.
fn hits(series: &Series, start: i64, interval: i64, count: usize) -> Vec<Option<f64>> {
    let mut buckets: Vec<Option<f64>> = vec![None; count];
    let mut add = |bucket: i64, hits: f64| {
        if let Some(sum) = usize::try_from(bucket).ok().and_then(|bucket| buckets.get_mut(bucket)) {
            *sum = Some(sum.unwrap_or_default() + hits);
        }
    };
    for (nth, value) in series.points().into_iter().enumerate() {
        let Some(value) = value else { continue };
        let from = series.start + nth as i64 * series.step - start;
        let until = from + series.step;
        // The point covers `from..until`, in seconds since `start`. That time begins `first_part` seconds into the
        // interval `first`, and ends `last_part` seconds into the interval `last`.
        let first = from.div_euclid(interval);
        let first_part = from.rem_euclid(interval);
        let mut last = until.div_euclid(interval);
        let mut last_part = until.rem_euclid(interval);
        if last >= count as i64 {
            last = count as i64 - 1;
            last_part = interval;
        }
        if first == last {
            add(first, value * (last_part - first_part) as f64);
            continue;
        }
        add(first, value * (interval - first_part) as f64);
        (first + 1..last).for_each(|bucket| add(bucket, value * interval as f64));
        if last_part > 0 {
            add(last, value * last_part as f64);
        }
    }
    buckets
}

/// Returns how many seconds of history before the requested range a moving window needs.
pub(super) fn preview(args: &Args) -> Result<i64, CallError> {
    let seconds = match args.value(1) {
        Some(Value::Text(text)) => parse_offset(text)?.abs(),
        Some(Value::Integer(points)) => {
            let step = args.seen(0).iter().map(|series| series.step).max().unwrap_or_default();
            step.checked_mul(points.saturating_abs()).ok_or(CallError::WindowOverflows)?
        }
        _ => 0,
    };
    if seconds > 366 * 86_400 { Err(CallError::WindowTooLong) } else { Ok(seconds) }
}

/// Returns the requested range with the history that a moving window needs, or `None` if there are no series.
fn before(context: &Context, args: &Args) -> Result<Option<Context>, CallError> {
    let seconds = preview(args)?;
    let wider = match args.value(1) {
        // The window is given in points, and `preview` has converted it to seconds with the step of the requested
        // range. The extended range could get a coarser step, and these seconds would then hold too few points.
        // `with_history` keeps the step.
        Some(Value::Integer(_)) => context.with_history(seconds),
        _ => Context { from: context.from - seconds, ..context.clone() },
    };
    Ok((!args.seen(0).is_empty()).then_some(wider))
}

fn capitalized(name: &str) -> String {
    let mut characters = name.chars();
    characters.next().map_or_else(String::new, |first| first.to_uppercase().collect::<String>() + characters.as_str())
}

/// Applies the aggregation `name` over a moving window. `factor_at` is the position of the `xFilesFactor` argument.
fn moved(_: &Context, args: &mut Args, name: &str, factor_at: usize) -> Result<Vec<Series>, CallError> {
    let Some(again) = args.again.take() else { return Ok(Vec::new()) };
    let seconds = preview(args)?;
    let factor = args.number(factor_at);
    let aggregation = Aggregation::from_name(name).ok_or_else(|| CallError::UnknownAggregation(name.to_owned()))?;
    let function = format!("moving{}", capitalized(name));
    let (size, shown) = match args.value(1) {
        Some(Value::Integer(points)) => (Some(*points), points.to_string()),
        Some(Value::Text(text)) => (None, format!("\"{text}\"")),
        _ => (None, String::new()),
    };
    let visits = |series: &Series| {
        let count = series.values.len() as i64;
        let length = size.unwrap_or(seconds / series.step).max(0);
        (count - length).max(0) * length
    };
    if again.iter().map(visits).sum::<i64>() > WINDOW_VALUES_MAX {
        return Err(CallError::WindowTooCostly);
    }
    let window = |series: Series| {
        let length = size.unwrap_or(seconds / series.step).max(0) as usize;
        let factor = factor.unwrap_or(series.x_files_factor);
        let points = series.points();
        let value = |end: usize| {
            let part = points.get(end.saturating_sub(length)..end).unwrap_or_default();
            let present: Vec<Option<f64>> = part.iter().copied().filter(Option::is_some).collect();
            if is_enough(present.len(), length as f64, factor) { aggregation.of(&present) } else { None }
        };
        let values = (length + 1..points.len() + 1).map(value).collect();
        let called = format!("{function}({},{shown})", series.name);
        let tag = shown.trim_matches('"').to_owned();
        let start = series.start + seconds;
        Series { start, ..series.tagged(&function, tag).with(called, values) }
    };
    Ok(again.into_iter().map(window).collect())
}

/// Returns the shift argument with an explicit sign. A shift without a sign goes into the past.
pub(super) fn shift(args: &Args) -> String {
    let text = args.text(1).unwrap_or("1d");
    if text.starts_with(|c: char| c.is_ascii_digit()) { format!("-{text}") } else { text.to_owned() }
}

fn time_shift(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let shift = shift(args);
    let does_reset = args.value(2).is_none() || args.is_true(2);
    let shifted = args.again.take().unwrap_or_default();
    let offset = parse_offset(&shift)?;
    // The shifted series are given the start and end of the unshifted ones, so that they appear in the requested range.
    // There may be no unshifted series, as during an outage, because series without values are not fetched. The times
    // are then computed from the shift.
    let original = args.seen(0).first().map(|series| (series.start, series.end));
    let moved = |series: Series| {
        let (start, end) = original.unwrap_or((series.start - offset, series.end - offset));
        let name = format!("timeShift({}, \"{shift}\")", series.name);
        let end = if does_reset { end } else { series.end - series.start + start };
        Series { name, start, end, ..series }.tagged("timeShift", shift.clone())
    };
    Ok(shifted.into_iter().map(moved).collect())
}
