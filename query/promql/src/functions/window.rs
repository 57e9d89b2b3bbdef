//! The functions of a series' samples in a range: `rate`, `max_over_time`…
use super::statistics::{self, Accumulator, Max, Mean, Min, Sum, Variance};
use crate::timing::seconds;

/// A counter's decrease: the time after it, and the value before it.
pub(crate) type Reset = (i64, f64);

/// The samples of one series for one step; at least one.
pub(crate) struct Window<'a> {
    pub(crate) times: &'a [i64],
    pub(crate) values: &'a [f64],
    /// For increments, when each value began to accumulate; otherwise empty.
    pub(crate) starts: &'a [i64],
    /// Those of the whole series, if the function [`WindowFunction::needs_resets`].
    pub(crate) resets: &'a [Reset],
    /// Exclusive.
    pub(crate) start: i64,
    /// Inclusive.
    pub(crate) end: i64,
    /// The time of the step, which `offset` and `@` do not change.
    pub(crate) now: i64,
    /// The function's scalar, if it takes one.
    pub(crate) argument: f64,
}

impl Window<'_> {
    fn seconds(&self) -> f64 {
        seconds(self.end - self.start)
    }

    /// The time in which its increments accumulated. The first may have begun before the range, and one that is still
    /// running at its end is missing.
    fn seconds_of_increments(&self) -> f64 {
        let last = self.times[self.times.len() - 1];
        let since = self.starts[self.starts.len() - 1];
        let end = if self.end - last < last - since { last } else { self.end };
        seconds(end - self.start.min(self.starts[0]))
    }
}

/// `None` if the samples are too few.
pub(crate) type Apply = fn(&Window<'_>) -> Option<f64>;

pub(crate) struct WindowFunction {
    pub(crate) name: &'static str,
    pub(crate) apply: Apply,
    /// The same for a counter that is stored as increments, which need no extrapolation.
    pub(crate) of_increments: Option<Apply>,
    /// The position of its scalar argument, if it has one. Only then may its result depend on [`Window::now`].
    pub(crate) scalar_at: Option<usize>,
    pub(crate) keeps_name: bool,
    pub(crate) needs_resets: bool,
}

const fn plain(name: &'static str, apply: Apply) -> WindowFunction {
    WindowFunction { name, apply, of_increments: None, scalar_at: None, keeps_name: false, needs_resets: false }
}

const fn of_counter(name: &'static str, apply: Apply, of_increments: Option<Apply>) -> WindowFunction {
    WindowFunction { needs_resets: true, of_increments, ..plain(name, apply) }
}

/// What `absent_over_time` looks for. It keeps the name, so that series cannot collide.
pub(crate) static PRESENCE: WindowFunction =
    WindowFunction { keeps_name: true, ..plain("absent_over_time", |_| Some(1.0)) };

pub(crate) const QUANTILE: &str = "quantile_over_time";

static FUNCTIONS: [WindowFunction; 20] = [
    of_counter(
        "rate",
        |window| extrapolated(window, true, window.seconds()),
        Some(|window| Some(Sum::of(window.values) / window.seconds_of_increments())),
    ),
    of_counter("increase", |window| extrapolated(window, true, 1.0), Some(|window| Some(Sum::of(window.values)))),
    of_counter("resets", |window| Some(resets(window).len() as f64), None),
    plain("delta", |window| extrapolated(window, false, 1.0)),
    plain("irate", instant_rate),
    plain("idelta", |window| window.values.last_chunk::<2>().map(|[before, last]| last - before)),
    plain("changes", changes),
    plain("deriv", |window| regression(window, window.times[0]).map(|(slope, _)| slope)),
    WindowFunction { scalar_at: Some(1), ..plain("predict_linear", predict) },
    plain("avg_over_time", |window| Some(Mean::of(window.values))),
    plain("min_over_time", |window| Some(Min::of(window.values))),
    plain("max_over_time", |window| Some(Max::of(window.values))),
    plain("sum_over_time", |window| Some(Sum::of(window.values))),
    plain("count_over_time", |window| Some(window.values.len() as f64)),
    plain("stddev_over_time", |window| Some(Variance::of(window.values).sqrt())),
    plain("stdvar_over_time", |window| Some(Variance::of(window.values))),
    plain("present_over_time", |_| Some(1.0)),
    WindowFunction { scalar_at: Some(0), ..plain(QUANTILE, quantile) },
    WindowFunction { keeps_name: true, ..plain("first_over_time", |window| window.values.first().copied()) },
    WindowFunction { keeps_name: true, ..plain("last_over_time", |window| window.values.last().copied()) },
];

pub(crate) fn find(name: &str) -> Option<&'static WindowFunction> {
    FUNCTIONS.iter().find(|function| function.name == name)
}

/// A series' resets. They are found once, so that a rate costs the same however long its window is.
pub(crate) fn find_resets(times: &[i64], values: &[f64]) -> impl Iterator<Item = Reset> {
    let pairs = values.windows(2).zip(times.iter().skip(1));
    pairs.filter(|(pair, _)| pair[1] < pair[0]).map(|(pair, time)| (*time, pair[0]))
}

/// Those between the window's samples.
fn resets<'a>(window: &Window<'a>) -> &'a [Reset] {
    let until = |limit: i64| window.resets.partition_point(|(time, _)| *time <= limit);
    &window.resets[until(window.times[0])..until(window.end)]
}

/// The change between the first and the last sample, stretched to the ends of the window and divided by `per`.
fn extrapolated(window: &Window<'_>, is_counter: bool, per: f64) -> Option<f64> {
    let (&[first_time, .., last_time], &[first, .., last]) = (window.times, window.values) else { return None };
    let change = resets(window).iter().fold(last - first, |change, (_, lost)| change + lost);
    let covered = seconds(last_time - first_time);
    let interval = covered / (window.times.len() - 1) as f64;
    // A longer gap means that the series began or ended inside the window, presumably half an interval from its samples.
    let reach = |gap: i64| if seconds(gap) < interval * 1.1 { seconds(gap) } else { interval / 2.0 };
    let mut before = reach(first_time - window.start);
    if is_counter && change > 0.0 && first >= 0.0 {
        // It cannot have been negative.
        before = before.min(covered * (first / change));
    }
    Some(change * ((covered + before + reach(window.end - last_time)) / covered / per))
}

fn instant_rate(window: &Window<'_>) -> Option<f64> {
    let (&[.., before_time, last_time], &[.., before, last]) = (window.times, window.values) else { return None };
    Some(if last < before { last } else { last - before } / seconds(last_time - before_time))
}

fn changes(window: &Window<'_>) -> Option<f64> {
    let differs = |pair: &&[f64]| pair[0] != pair[1] && !(pair[0].is_nan() && pair[1].is_nan());
    Some(window.values.windows(2).filter(differs).count() as f64)
}

fn predict(window: &Window<'_>) -> Option<f64> {
    regression(window, window.now).map(|(slope, now)| slope * window.argument + now)
}

fn quantile(window: &Window<'_>) -> Option<f64> {
    Some(statistics::quantile(window.argument, &mut window.values.to_vec()))
}

/// The line of least squares: its slope per second, and its value at the time `origin`.
fn regression(window: &Window<'_>, origin: i64) -> Option<(f64, f64)> {
    let &[first, _, ..] = window.values else { return None };
    if first.is_finite() && window.values.iter().all(|value| *value == first) {
        return Some((0.0, first));
    }
    let mut sums: [Sum; 4] = Default::default();
    for (time, y) in window.times.iter().zip(window.values) {
        let x = seconds(time - origin);
        sums.iter_mut().zip([x, *y, x * y, x * x]).for_each(|(sum, term)| sum.add(term));
    }
    let [x, y, xy, xx] = sums.map(|sum| sum.total());
    let count = window.values.len() as f64;
    let slope = (xy - x * y / count) / (xx - x * x / count);
    Some((slope, y / count - slope * x / count))
}
