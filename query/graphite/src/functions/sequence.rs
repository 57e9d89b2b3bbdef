//! Functions that walk through a series in time order: gaps, changes, slices and running statistics.
use super::super::aggregate::Aggregation;
use super::super::attime::parse_offset;
use super::super::series::Series;
use super::windows::summarized;
use super::{Args, CallError, Context, SERIES, Spec, Type, needed, optional, spec};

const TRANSFORM: &str = "Transform";

pub(super) const ALL: &[Spec] = &[
    spec(
        "interpolate",
        TRANSFORM,
        "Fills gaps of up to the given number of points with a straight line.",
        &[SERIES, optional("limit", Type::IntOrInf, "null")],
        |_, a| {
            let limit = a.number(1).unwrap_or(f64::INFINITY);
            Ok(a.series(0).into_iter().map(|series| interpolate(series, limit)).collect())
        },
    ),
    spec("changed", "Special", "1 where a value differs from the last one, otherwise 0.", &[SERIES], |_, a| {
        let changes = |series: &Series| {
            let mut last = None;
            let mut has_changed = |value: f64| last.replace(value).is_some_and(|last| last != value);
            let values = series.values.iter().map(|value| Some(f64::from(value.is_some_and(&mut has_changed))));
            series.with(format!("changed({})", series.name), values.collect())
        };
        Ok(a.seen(0).iter().map(changes).collect())
    }),
    spec(
        "integralByInterval",
        TRANSFORM,
        "The running total, reset after each interval from the start of the range.",
        &[SERIES, needed("intervalUnit", Type::Interval)],
        integral_by_interval,
    ),
    spec(
        "timeSlice",
        TRANSFORM,
        "Replaces values outside a time range with null.",
        &[SERIES, needed("startSliceAt", Type::Date), optional("endSliceAt", Type::Date, "\"now\"")],
        time_slice,
    ),
    spec(
        "stdev",
        "Calculate",
        "The moving standard deviation over a number of points.",
        &[SERIES, needed("points", Type::Integer), optional("windowTolerance", Type::Float, "0.1")],
        moving_deviation,
    ),
    spec(
        "compressPeriodicGaps",
        TRANSFORM,
        "Widens the step of a series that has a value only every few points.",
        &[SERIES],
        |_, a| Ok(a.series(0).into_iter().map(compress_gaps).collect()),
    ),
    spec(
        "setXFilesFactor",
        "Special",
        "Sets the fraction of values that must be present, for these series and the rest of the request.",
        X_FILES_FACTOR,
        set_x_files_factor,
    ),
    spec("xFilesFactor", "Special", "Short for setXFilesFactor.", X_FILES_FACTOR, set_x_files_factor),
];

const X_FILES_FACTOR: &[super::Param] = &[SERIES, needed("xFilesFactor", Type::Float)];

fn set_x_files_factor(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let x_files_factor = args.number(1).unwrap_or_default();
    let shown = args.shown(1, "");
    args.request.x_files_factor = Some(x_files_factor);
    let set = |series: Series| Series { x_files_factor, ..series }.tagged("xFilesFactor", shown.clone());
    Ok(args.series(0).into_iter().map(set).collect())
}

fn interpolate(mut series: Series, limit: f64) -> Series {
    let mut previous: Option<(usize, f64)> = None;
    for right in 0..series.values.len() {
        let Some(to) = series.values[right] else { continue };
        if let Some((left, from)) = previous.replace((right, to))
            && (right - left - 1) as f64 <= limit
        {
            for (steps, value) in series.values[left..right].iter_mut().enumerate().skip(1) {
                *value = Some(from + steps as f64 * (to - from) / (right - left) as f64);
            }
        }
    }
    let name = format!("interpolate({})", series.name);
    series.renamed(name)
}

fn integral_by_interval(context: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let text = args.shown(1, "");
    let seconds = parse_offset(&text)?.abs();
    if seconds == 0 {
        return Err(CallError::must("interval", "not be zero"));
    }
    let integrated = |series: Series| {
        // The number of the current interval, and the sum so far within it.
        let mut total = (None, 0.0);
        let add = |(value, at): (Option<f64>, i64)| {
            let interval = Some((at - context.from).div_euclid(seconds));
            total = (interval, if total.0 == interval { total.1 } else { 0.0 } + value.unwrap_or_default());
            Some(total.1)
        };
        let values = series.timed().into_iter().map(add).collect();
        let name = format!("integralByInterval({},'{text}')", series.name);
        series.tagged("integralByInterval", text.clone()).with(name, values)
    };
    Ok(args.series(0).into_iter().map(integrated).collect())
}

fn time_slice(context: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let start = args.time(1, context)?.unwrap_or(context.from);
    let end = args.time(2, context)?.unwrap_or(context.now);
    let sliced = |mut series: Series| {
        // As in graphite-web, the time of a value is counted from the start of the requested range, although the
        // series' first point can be up to a step later.
        for (nth, value) in (0..).zip(&mut series.values) {
            *value = value.filter(|_| (start..=end).contains(&(context.from + nth * series.step)));
        }
        series.name = format!("timeSlice({}, {start}, {end})", series.name);
        series.tagged("timeSliceStart", start.to_string()).tagged("timeSliceEnd", end.to_string())
    };
    Ok(args.series(0).into_iter().map(sliced).collect())
}

fn moving_deviation(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let length = usize::try_from(args.integer(1, 0)).ok().filter(|length| *length > 0);
    let length = length.ok_or_else(|| CallError::must("number of points", "be greater than 0"))?;
    let tolerance = args.number(2).unwrap_or(0.1);
    let deviations = |series: Series| {
        let mut count = 0.0_f64;
        let mut sum = 0.0;
        let mut squares = 0.0;
        let deviation = |at: usize| {
            let leaving = at.checked_sub(length).and_then(|at| series.values[at]);
            for (sign, value) in [(-1.0, leaving), (1.0, series.values[at])] {
                if let Some(value) = value {
                    count += sign;
                    sum += sign * value;
                    squares += sign * value * value;
                }
            }
            let spread = count * squares - sum * sum;
            (count > 0.0 && count / length as f64 >= tolerance && spread >= 0.0).then(|| spread.sqrt() / count)
        };
        let values = (0..series.values.len()).map(deviation).collect();
        let name = format!("stdev({},{length})", series.name);
        series.tagged("stdev", length.to_string()).with(name, values)
    };
    Ok(args.series(0).into_iter().map(deviations).collect())
}

/// Detects a series that has a value only every few points, and returns the first value's index and the period. The
/// first three values must be evenly spaced, and the third must have nulls on both sides. As in graphite-web, zeros and
/// the very first point are ignored.
fn period(values: &[Option<f64>]) -> Option<(usize, usize)> {
    let is_set = |at: &usize| values.get(*at).is_some_and(|value| value.is_some_and(|value| value != 0.0));
    let mut set = (1..values.len()).filter(is_set);
    let first = set.next()?;
    let second = set.next()?;
    let third = 2 * second - first;
    let is_alone = is_set(&third) && [third - 1, third + 1].iter().all(|at| values.get(*at) == Some(&None));
    (second - first > 1 && is_alone).then_some((first, second - first))
}

fn compress_gaps(series: Series) -> Series {
    let name = format!("compressPeriodicGaps({})", series.name);
    let Some((first, distance)) = period(&series.values) else { return series.renamed(name) };
    let start = series.start + first as i64 * series.step;
    let step = distance as i64 * series.step;
    let (values, end) = summarized(&series, |values| Aggregation::Last.of(values), step, start, series.end);
    Series { start, end: end - step, step, ..series.with(name, values) }
}
