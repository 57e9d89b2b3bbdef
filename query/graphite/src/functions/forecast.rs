//! Graphite functions that fit a model to earlier values: Holt-Winters, exponential smoothing and linear regression.
//!
//! Holt-Winters predicts a value as the sum of three parts, which are updated after each point:
//!
//! ```text
//! level    the smoothed value without the season          100
//! trend    the change of the level per point               +1
//! season   the usual offset at this time of the season    +20
//!                                           prediction    121
//! ```
//!
//! A season lasts a day by default. The model is first trained on the *bootstrap interval* before the requested range.
//!
//! Each function here needs its series over another time range. In `ALL`, the closure that is passed to `with_again`
//! returns that range. The series are fetched again for it, and the function finds them in `Args::again`.
use super::super::aggregate::Aggregation;
use super::super::attime::parse_offset;
use super::super::number::round6;
use super::super::series::Series;
use super::drawing::area;
use super::windows::preview;
use super::{Args, CallError, Context, Param, SERIES, Spec, Type, Value, needed, optional, spec};
use std::collections::HashMap;

const CALCULATE: &str = "Calculate";
const BOOTSTRAP: Param = optional("bootstrapInterval", Type::Interval, "\"7d\"");
const SEASONALITY: Param = optional("seasonality", Type::Interval, "\"1d\"");
const BANDS: &[Param] = &[SERIES, optional("delta", Type::Number, "3"), BOOTSTRAP, SEASONALITY];

/// The weight of a new value when Holt-Winters updates the level, season and deviation, as in graphite-web, Graphite's
/// own implementation.
const SMOOTHING: f64 = 0.1;
/// The weight of a new value when Holt-Winters updates the trend.
const TREND_SMOOTHING: f64 = 0.0035;
const BOOTSTRAP_SECONDS_MAX: i64 = 366 * 86_400;

pub(super) const ALL: &[Spec] = &[
    spec(
        "holtWintersForecast",
        CALCULATE,
        "Predicts each value from the level, trend and season of earlier ones.",
        &[SERIES, BOOTSTRAP, SEASONALITY],
        |_, a| Ok(forecasts(a, 1)?.into_iter().map(Forecast::into_series).collect()),
    )
    .with_again(|context, args| Ok(Some(context.with_history(bootstrap(args, 1)?)))),
    with_bands("holtWintersConfidenceBands", "The forecast minus and plus a multiple of its deviation.", |_, a| {
        Ok(bands(a)?.into_iter().flat_map(|(_, bands)| bands).collect())
    }),
    with_bands("holtWintersConfidenceArea", "The confidence bands, named as the bounds of an area.", |_, a| {
        let named = bands(a)?.into_iter().flat_map(|(_, bands)| area("holtWintersConfidenceArea", bands));
        Ok(named.map(|series| Series { expression: series.name.clone(), ..series }).collect())
    }),
    with_bands("holtWintersAberration", "How far each value is outside the confidence bands.", aberration),
    spec(
        "exponentialMovingAverage",
        CALCULATE,
        "A moving average in which recent values weigh more.",
        &[SERIES, needed("windowSize", Type::IntOrInterval)],
        exponential_average,
    )
    .with_again(|context, args| Ok(Some(context.with_history(preview(args)?)))),
    spec(
        "linearRegression",
        CALCULATE,
        "The least-squares line through the values of a time range, by default the requested one.",
        &[SERIES, optional("startSourceAt", Type::Date, "null"), optional("endSourceAt", Type::Date, "null")],
        regression,
    )
    .with_again(|context, args| source_range(context, args).map(Some)),
];

const fn with_bands(name: &'static str, description: &'static str, run: super::Run) -> Spec {
    spec(name, CALCULATE, description, BANDS, run)
        .with_again(|context, args| Ok(Some(context.with_history(bootstrap(args, 2)?))))
}

fn bootstrap(args: &Args, place: usize) -> Result<i64, CallError> {
    let seconds = parse_offset(args.text(place).unwrap_or("7d"))?;
    if !(0..=BOOTSTRAP_SECONDS_MAX).contains(&seconds) {
        return Err(CallError::must("bootstrap interval", "be from zero to a year"));
    }
    Ok(seconds)
}

/// The predictions for one series in the requested range, and the expected deviation of each.
struct Forecast {
    /// The predictions, with the name and tags of the input series.
    series: Series,
    deviations: Vec<f64>,
}

impl Forecast {
    /// Runs Holt-Winters with a season of `season` points, at least two. A missing value resets the level and the
    /// trend. The first `bootstrap_seconds` only train the model, and are dropped from the result.
    fn new(input: Series, season: usize, bootstrap_seconds: i64) -> Forecast {
        let count = input.values.len();
        let mut seasonal = vec![0.0; count];
        let mut deviations = vec![0.0; count];
        let mut predictions = vec![None; count];
        let season_before = |of: &[f64], at: usize| at.checked_sub(season).map_or(0.0, |at| of[at]);
        let blend = |weight: f64, new: f64, old: f64| weight * new + (1.0 - weight) * old;
        // The level and the trend after the previous point, or `None` if that point had no value.
        let mut state: Option<(f64, f64)> = None;
        for (at, value) in input.values.iter().enumerate() {
            let offset = season_before(&seasonal, at);
            predictions[at] = if at == 0 { *value } else { state.map(|(level, trend)| level + trend + offset) };
            state = value.map(|value| {
                let (last_level, last_trend) = state.unwrap_or((value, 0.0));
                let level = blend(SMOOTHING, value - offset, last_level + last_trend);
                seasonal[at] = blend(SMOOTHING, value - level, offset);
                let error = (value - predictions[at].unwrap_or_default()).abs();
                deviations[at] = blend(SMOOTHING, error, season_before(&deviations, at));
                (level, blend(TREND_SMOOTHING, level - last_level, last_trend))
            });
        }
        let skipped = ((bootstrap_seconds / input.step) as usize).min(count);
        let series = Series { start: input.start + bootstrap_seconds, values: predictions.split_off(skipped), ..input };
        let series = series.tagged("holtWintersForecast", "1").tagged("holtWintersDeviation", "1");
        Forecast { series, deviations: deviations.split_off(skipped) }
    }

    fn into_series(self) -> Series {
        let name = format!("holtWintersForecast({})", self.series.name);
        self.series.renamed(name)
    }

    fn band(&self, side: &str, deviations: f64) -> Series {
        let bound = |(predicted, deviation): (&Option<f64>, &f64)| Some((*predicted)? + deviations * deviation);
        let values = self.series.values.iter().zip(&self.deviations).map(bound).collect();
        let band = self.series.with(format!("holtWintersConfidence{side}({})", self.series.name), values);
        let band = band.tagged("holtWintersConfidenceUpper", "1").tagged("holtWintersConfidenceLower", "1");
        Series { expression: self.series.expression.clone(), ..band }
    }
}

/// Forecasts each series. The bootstrap interval is the argument at `place`, and the seasonality is the next one.
fn forecasts(args: &mut Args, place: usize) -> Result<Vec<Forecast>, CallError> {
    let bootstrap = bootstrap(args, place)?;
    let season = parse_offset(args.text(place + 1).unwrap_or("1d"))?;
    let forecast = |series: Series| match season / series.step {
        ..2 => Err(CallError::ShortSeason { step: series.step }),
        points => Ok(Forecast::new(series, points as usize, bootstrap)),
    };
    args.again.take().unwrap_or_default().into_iter().map(forecast).collect()
}

/// Returns the name of each input series, with the lower and upper confidence band.
fn bands(args: &mut Args) -> Result<Vec<(String, [Series; 2])>, CallError> {
    let delta = args.number(1).unwrap_or(3.0);
    let both = |of: Forecast| (of.series.name.clone(), [of.band("Lower", -delta), of.band("Upper", delta)]);
    Ok(forecasts(args, 2)?.into_iter().map(both).collect())
}

/// Pairs each series with the result that was computed for it over another time range.
///
/// Pairing is normally by name, because a series without values in the other range is missing from `others`, which
/// shifts the positions. But some names differ between the ranges. For example, `aggregateLine` puts the value that it
/// computed into the name. So pairing is by position if the lists are equally long, every name looks like a call, and
/// none of the names is in `others`.
fn matched<T>(series: Vec<Series>, others: Vec<(String, T)>) -> Vec<(Series, Option<T>)> {
    let is_parallel = series.len() == others.len();
    let mut by_name: HashMap<String, Vec<usize>> = HashMap::new();
    others.iter().enumerate().rev().for_each(|(at, (name, _))| by_name.entry(name.clone()).or_default().push(at));
    let is_renamed = |series: &Series| series.name.ends_with(')') && !by_name.contains_key(&series.name);
    let by_position = is_parallel && series.iter().all(is_renamed);
    let mut others: Vec<Option<T>> = others.into_iter().map(|(_, other)| Some(other)).collect();
    let pair = |(at, series): (usize, Series)| {
        let at = if by_position { Some(at) } else { by_name.get_mut(&series.name).and_then(Vec::pop) };
        (series, at.and_then(|at| others[at].take()))
    };
    series.into_iter().enumerate().map(pair).collect()
}

fn aberration(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let outside = |(series, bands): (Series, Option<[Series; 2]>)| {
        let bound = |side: usize, at: usize| *bands.as_ref()?[side].values.get(at)?;
        let excess = |(at, value): (usize, &Option<f64>)| {
            let above = value.zip(bound(1, at)).map(|(value, upper)| value - upper).filter(|by| *by > 0.0);
            let below = value.zip(bound(0, at)).map(|(value, lower)| value - lower).filter(|by| *by < 0.0);
            above.or(below).or(Some(0.0))
        };
        let values = series.values.iter().enumerate().map(excess).collect();
        series.with(format!("holtWintersAberration({})", series.name), values).tagged("holtWintersAberration", "1")
    };
    let bands = bands(args)?;
    Ok(matched(args.series(0), bands).into_iter().map(outside).collect())
}

fn exponential_average(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let seconds = preview(args)?;
    let tag = args.shown(1, "");
    let (points, shown) = match args.value(1) {
        Some(Value::Integer(..0)) => return Err(CallError::must("window", "not be negative")),
        Some(Value::Integer(points)) => (Some(*points), tag.clone()),
        _ => (None, format!("\"{tag}\"")),
    };
    // For a window given as a duration, graphite-web computes the weight from the number of seconds rather than of
    // points. Do the same, so that the results match.
    let weight = 2.0 / (points.unwrap_or(seconds) as f64 + 1.0);
    let smoothed = |series: Series| {
        let length = (points.unwrap_or(seconds / series.step) as usize).min(series.values.len());
        let (history, rest) = series.values.split_at(length);
        let mut average = Aggregation::Average.of(history).unwrap_or_default();
        let mut values = vec![Some(round6(average))];
        values.extend(rest.iter().map(|value| {
            average = weight * (*value)? + (1.0 - weight) * average;
            Some(round6(average))
        }));
        let name = format!("exponentialMovingAverage({},{shown})", series.name);
        let series = series.tagged("exponentialMovingAverage", tag.clone());
        Series { start: series.start + seconds, ..series.with(name, values) }
    };
    Ok(args.again.take().unwrap_or_default().into_iter().map(smoothed).collect())
}

fn source_range(context: &Context, args: &Args) -> Result<Context, CallError> {
    let from = args.time(1, context)?.unwrap_or(context.from);
    let until = args.time(2, context)?.unwrap_or(context.until);
    if from >= until {
        return Err(CallError::must("source range", "start before it ends"));
    }
    Ok(Context { from, until, ..context.with_history(0) })
}

/// Fits a least-squares line, and returns the slope per second and the value at time zero. Returns `None` for fewer
/// than two values.
fn fit(series: &Series) -> Option<(f64, f64)> {
    let mut count = 0_i128;
    let mut sum_x = 0;
    let mut sum_xx = 0;
    let mut sum_y = 0.0;
    let mut sum_xy = 0.0;
    for (x, y) in (0_i128..).zip(&series.values).filter_map(|(x, y)| Some((x, (*y)?))) {
        count += 1;
        sum_x += x;
        sum_xx += x * x;
        sum_y += y;
        sum_xy += x as f64 * y;
    }
    let spread = (count * sum_xx - sum_x * sum_x) as f64;
    let slope = (count as f64 * sum_xy - sum_x as f64 * sum_y) / spread / series.step as f64;
    let at_start = (sum_xx as f64 * sum_y - sum_xy * sum_x as f64) / spread;
    (count > 1).then_some((slope, at_start - slope * series.start as f64))
}

fn regression(context: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let source = source_range(context, args)?;
    let range = format!("{}, {}", source.from, source.until);
    let lines = args.again.take().unwrap_or_default().iter().map(|of| (of.name.clone(), fit(of))).collect();
    let drawn = |(series, line): (Series, Option<Option<(f64, f64)>>)| {
        let (slope, intercept) = line??;
        let value = |nth: usize| Some(intercept + (series.start + nth as i64 * series.step) as f64 * slope);
        let values = (0..series.values.len()).map(value).collect();
        let name = format!("linearRegression({}, {range})", series.name);
        Some(series.with(name, values).tagged("linearRegressions", range.clone()))
    };
    Ok(matched(args.series(0), lines).into_iter().filter_map(drawn).collect())
}
