//! Graphite functions that filter or sort whole series, by name or by an aggregate of the values. For example,
//! `highestMax(a.*, 3)` keeps the three series with the highest peaks.
use super::super::aggregate::{Aggregation, are_enough, percentile};
use super::super::number::{general, shortest};
use super::super::series::Series;
use super::rename::compile;
use super::{Args, CallError, Context, Param, SERIES, Spec, Type, needed, optional, spec};
use std::cmp::Ordering;

pub(super) const FILTER: &str = "Filter Series";
const SORT: &str = "Sorting";
pub(super) const N: &[Param] = &[SERIES, needed("n", Type::Float)];
pub(super) const COUNT: &[Param] = &[SERIES, needed("n", Type::Integer)];

pub(super) const ALL: &[Spec] = &[
    spec("currentAbove", FILTER, "Series whose last value is above a number.", N, |_, a| filter(a, "last", ">")),
    spec("currentBelow", FILTER, "Series whose last value is not above a number.", N, |_, a| filter(a, "last", "<=")),
    spec("averageAbove", FILTER, "Series whose mean is above a number.", N, |_, a| filter(a, "average", ">")),
    spec("averageBelow", FILTER, "Series whose mean is not above a number.", N, |_, a| filter(a, "average", "<=")),
    spec("maximumAbove", FILTER, "Series whose largest value is above a number.", N, |_, a| filter(a, "max", ">")),
    spec("maximumBelow", FILTER, "Series whose largest value is not above a number.", N, |_, a| filter(a, "max", "<=")),
    spec("minimumAbove", FILTER, "Series whose smallest value is above a number.", N, |_, a| filter(a, "min", ">")),
    spec("minimumBelow", FILTER, "Series whose smallest value is not above a number.", N, |_, a| {
        filter(a, "min", "<=")
    }),
    spec(
        "filterSeries",
        FILTER,
        "Series whose aggregate satisfies a comparison with a threshold.",
        &[SERIES, needed("func", Type::Aggregation), needed("operator", Type::Text), needed("threshold", Type::Float)],
        |_, a| {
            let name = a.text(1).unwrap_or("last").to_owned();
            let operator = a.text(2).unwrap_or(">").to_owned();
            kept(a.series(0), &name, &operator, a.number(3).unwrap_or_default())
        },
    ),
    spec(
        "removeEmptySeries",
        FILTER,
        "Removes empty series.",
        &[SERIES, optional("xFilesFactor", Type::Float, "null")],
        |_, a| {
            let factor = a.number(1).unwrap_or_default();
            Ok(a.series(0).into_iter().filter(|series| are_enough(&series.points(), factor)).collect())
        },
    ),
    spec("limit", FILTER, "The first n series.", COUNT, |_, a| {
        let count = a.integer(1, 0);
        Ok(first(a.series(0), count))
    }),
    spec("highest", FILTER, "The series with the largest aggregate.", RANKED, |_, a| ranked_by(a, true)),
    spec("highestCurrent", FILTER, "The series with the largest last values.", COUNT, |_, a| ranked(a, "last", true)),
    spec("highestMax", FILTER, "The series with the largest values.", COUNT, |_, a| ranked(a, "max", true)),
    spec("highestAverage", FILTER, "The series with the largest means.", COUNT, |_, a| ranked(a, "average", true)),
    spec("lowest", FILTER, "The series with the smallest aggregate.", RANKED, |_, a| ranked_by(a, false)),
    spec("lowestCurrent", FILTER, "The series with the smallest last values.", COUNT, |_, a| ranked(a, "last", false)),
    spec("lowestAverage", FILTER, "The series with the smallest means.", COUNT, |_, a| ranked(a, "average", false)),
    spec("exclude", FILTER, "Series whose names do not match a regular expression.", PATTERN, |_, a| grep(a, false)),
    spec("grep", FILTER, "Series whose names match a regular expression.", PATTERN, |_, a| grep(a, true)),
    spec(
        "unique",
        FILTER,
        "Removes series with duplicate names.",
        &[super::many("seriesLists", Type::SeriesLists)],
        |_, a| {
            let mut seen = std::collections::HashSet::new();
            Ok(a.series(0).into_iter().filter(|series| seen.insert(series.name.clone())).collect())
        },
    ),
    spec(
        "fallbackSeries",
        "Special",
        "Returns the fallback if no series match.",
        &[SERIES, needed("fallback", Type::SeriesList)],
        |_, a| {
            let series = a.series(0);
            Ok(if series.is_empty() { a.series(1) } else { series })
        },
    ),
    spec("nPercentile", "Calculate", "A line at a percentile of each series.", N, |_, a| {
        let n = a.number(1).unwrap_or_default();
        if n == 0.0 {
            return Err(CallError::must("percentile", "be greater than 0"));
        }
        let line = |series: Series| {
            let value = percentile(&series.points(), n, false)?;
            let count = ((series.end - series.start) / series.step).max(0) as usize;
            let name = format!("nPercentile({}, {})", series.name, general(n));
            Some(series.tagged("nPercentile", shortest(n)).with(name, vec![Some(value); count]))
        };
        Ok(a.series(0).into_iter().filter_map(line).collect())
    }),
    spec("sortByMaxima", SORT, "Sorts by maximum, descending.", &[SERIES], |_, a| Ok(sorted(a.series(0), "max", true))),
    spec(
        "sortByMinima",
        SORT,
        "Sorts by minimum, ascending; series without positive values are omitted.",
        &[SERIES],
        |_, a| {
            let positive = |series: &Series| Aggregation::Max.of(&series.points()).is_some_and(|max| max > 0.0);
            let series = a.series(0).into_iter().filter(positive).collect();
            Ok(sorted(series, "min", false))
        },
    ),
    spec("sortByTotal", SORT, "Sorts by sum, descending.", &[SERIES], |_, a| Ok(sorted(a.series(0), "sum", true))),
    spec(
        "sortBy",
        SORT,
        "Sorts by an aggregate.",
        &[SERIES, optional("func", Type::Aggregation, "\"average\""), optional("reverse", Type::Boolean, "false")],
        |_, a| {
            let name = a.text(1).unwrap_or("average").to_owned();
            let is_reverse = a.is_true(2);
            Ok(sorted(a.series(0), &name, is_reverse))
        },
    ),
    spec(
        "sortByName",
        SORT,
        "Sorts by name.",
        &[SERIES, optional("natural", Type::Boolean, "false"), optional("reverse", Type::Boolean, "false")],
        by_name,
    ),
];

const PATTERN: &[Param] = &[SERIES, needed("pattern", Type::Text)];
const RANKED: &[Param] =
    &[SERIES, optional("n", Type::Integer, "1"), optional("func", Type::Aggregation, "\"average\"")];

fn filter(args: &mut Args, aggregation: &str, operator: &str) -> Result<Vec<Series>, CallError> {
    let n = args.number(1).unwrap_or_default();
    kept(args.series(0), aggregation, operator, n)
}

fn aggregate_of(series: &Series, name: &str) -> Option<f64> {
    Aggregation::from_name(name).and_then(|aggregation| aggregation.of(&series.points()))
}

fn kept(series: Vec<Series>, aggregation: &str, operator: &str, n: f64) -> Result<Vec<Series>, CallError> {
    let holds: fn(f64, f64) -> bool = match operator {
        "=" => |a, b| a == b,
        "!=" => |a, b| a != b,
        ">" => |a, b| a > b,
        ">=" => |a, b| a >= b,
        "<" => |a, b| a < b,
        "<=" => |a, b| a <= b,
        other => return Err(CallError::UnknownOperator(other.to_owned())),
    };
    let is_kept = |series: &Series| aggregate_of(series, aggregation).is_some_and(|value| holds(value, n));
    Ok(series.into_iter().filter(is_kept).collect())
}

/// Keeps the first `count` series. As in a Python slice, a negative count drops that many series from the end.
pub(super) fn first(mut series: Vec<Series>, count: i64) -> Vec<Series> {
    let length = series.len() as i64;
    series.truncate((if count < 0 { length + count } else { count }).clamp(0, length) as usize);
    series
}

/// Sorts series by the named aggregate of their points. A series whose aggregate is null counts as the lowest.
pub(super) fn sorted(series: Vec<Series>, aggregation: &str, is_reverse: bool) -> Vec<Series> {
    let key = |series: Series| (aggregate_of(&series, aggregation).unwrap_or(f64::NEG_INFINITY), series);
    let mut keyed: Vec<(f64, Series)> = series.into_iter().map(key).collect();
    keyed.sort_by(|(a, _), (b, _)| {
        let order = a.partial_cmp(b).unwrap_or(Ordering::Equal);
        if is_reverse { order.reverse() } else { order }
    });
    keyed.into_iter().map(|(_, series)| series).collect()
}

fn ranked(args: &mut Args, aggregation: &str, is_highest: bool) -> Result<Vec<Series>, CallError> {
    let count = args.integer(1, 1);
    Ok(first(sorted(args.series(0), aggregation, is_highest), count))
}

fn ranked_by(args: &mut Args, is_highest: bool) -> Result<Vec<Series>, CallError> {
    let name = args.text(2).unwrap_or("average").to_owned();
    ranked(args, &name, is_highest)
}

fn grep(args: &mut Args, is_kept: bool) -> Result<Vec<Series>, CallError> {
    let regex = compile(args.text(1).unwrap_or_default())?;
    Ok(args.series(0).into_iter().filter(|series| regex.is_match(&series.name) == is_kept).collect())
}

/// Returns a key for natural sorting: the name with each run of digits padded to ten digits with zeros, so that `web9`
/// sorts before `web10`.
fn natural(name: &str) -> String {
    let mut made = String::new();
    let mut digits = String::new();
    for character in name.chars() {
        if character.is_ascii_digit() {
            digits.push(character);
            continue;
        }
        if !digits.is_empty() {
            made.push_str(&format!("{digits:0>10}"));
            digits.clear();
        }
        made.push(character);
    }
    if digits.is_empty() { made } else { format!("{made}{digits:0>10}") }
}

fn by_name(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let is_natural = args.is_true(1);
    let is_reverse = args.is_true(2);
    let key = |series: &Series| if is_natural { natural(&series.name) } else { series.name.clone() };
    let mut series = args.series(0);
    series.sort_by(|a, b| if is_reverse { key(b).cmp(&key(a)) } else { key(a).cmp(&key(b)) });
    Ok(series)
}
