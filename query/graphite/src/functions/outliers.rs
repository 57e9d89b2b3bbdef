//! Functions that select series or values by how far they are from the rest.
use super::super::aggregate::{Aggregation, percentile};
use super::super::number::{general, shortest};
use super::super::series::{Series, normalize, rows};
use super::select::{COUNT, FILTER, N, first, sorted};
use super::{Args, CallError, Context, Spec, spec};

pub(super) const ALL: &[Spec] = &[
    spec("averageOutsidePercentile", FILTER, "Series whose mean is outside a band of percentiles.", N, |_, a| {
        let means: Vec<_> = a.seen(0).iter().map(|series| Aggregation::Average.of(&series.values)).collect();
        let band = Band::new(&means, percent(a)?);
        let outside = a.series(0).into_iter().zip(means).filter(|(_, mean)| band.excludes(*mean));
        Ok(outside.map(|(series, _)| series).collect())
    }),
    spec(
        "removeBetweenPercentile",
        FILTER,
        "Series that are outside a band of percentiles at some time.",
        N,
        remove_between,
    ),
    spec("mostDeviant", FILTER, "The series with the largest standard deviations.", COUNT, |_, a| {
        let mut series = a.series(0);
        series.retain(|series| series.values.iter().any(Option::is_some));
        Ok(first(sorted(series, "stddev", true), a.integer(1, 0)))
    }),
    spec("removeAbovePercentile", "Filter Data", "Replaces values above a percentile with null.", N, |_, a| {
        remove_beyond(a, "removeAbovePercentile", |value, bound| value > bound)
    }),
    spec("removeBelowPercentile", "Filter Data", "Replaces values below a percentile with null.", N, |_, a| {
        remove_beyond(a, "removeBelowPercentile", |value, bound| value < bound)
    }),
];

fn percent(args: &Args) -> Result<f64, CallError> {
    let percent = args.number(1).filter(|percent| (0.0..=100.0).contains(percent));
    percent.ok_or_else(|| CallError::must("percentile", "be from 0 to 100"))
}

/// The lower and upper bound of the usual values, which lie strictly between the percentiles `n` and `100 - n`. Holds
/// `None` if there were no values.
struct Band(Option<(f64, f64)>);

impl Band {
    fn new(values: &[Option<f64>], percent: f64) -> Band {
        let upper = percent.max(100.0 - percent);
        Band(percentile(values, 100.0 - upper, false).zip(percentile(values, upper, false)))
    }

    fn excludes(&self, value: Option<f64>) -> bool {
        self.0.zip(value).is_some_and(|((low, high), value)| value <= low || value >= high)
    }
}

fn remove_between(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let percent = percent(args)?;
    let series = args.series(0);
    let mut aligned = series.clone();
    normalize(&mut aligned);
    let mut is_outlier = vec![false; series.len()];
    for row in rows(&aligned) {
        let band = Band::new(&row, percent);
        is_outlier.iter_mut().zip(row).for_each(|(is_outlier, value)| *is_outlier |= band.excludes(value));
    }
    Ok(series.into_iter().zip(is_outlier).filter_map(|(series, is_outlier)| is_outlier.then_some(series)).collect())
}

fn remove_beyond(args: &mut Args, function: &str, is_beyond: fn(f64, f64) -> bool) -> Result<Vec<Series>, CallError> {
    let percent = percent(args)?;
    if percent == 0.0 {
        return Err(CallError::must("percentile", "be greater than 0"));
    }
    let trimmed = |series: &Series| {
        let bound = percentile(&series.values, percent, false);
        let values = series
            .values
            .iter()
            .map(|value| value.filter(|value| bound.is_some_and(|bound| !is_beyond(*value, bound))))
            .collect();
        let trimmed = series.with(format!("{function}({}, {})", series.name, general(percent)), values);
        if bound.is_some() { trimmed.tagged("nPercentile", shortest(percent)) } else { trimmed }
    };
    Ok(args.seen(0).iter().map(trimmed).collect())
}
