//! Graphite functions that combine several series into one, or into one per group.
//!
//! Groups are chosen by tags or by nodes, which are counted from 0:
//!
//! ```text
//! groupByNode(*.*, 1, 'sum')    web1.hits, web2.hits    become    hits
//!                               web1.errors             becomes   errors
//! ```
use super::super::aggregate::{Aggregation, are_enough, percentile};
use super::super::number::{general, shortest};
use super::super::series::{Series, normalize, rows};
use super::rename::{first_path, key_of};
use super::{Args, CallError, Context, Param, SERIES, Spec, Type, Value, any, many, needed, optional, spec};
use std::collections::{BTreeMap, HashMap, HashSet};

const LISTS: &[Param] = &[many("seriesLists", Type::SeriesLists)];
const PERCENT: &[Param] = &[SERIES, optional("total", Type::Any, "null"), any("nodes", Type::NodeOrTag)];
const GROUP: &str = "Combine";

pub(super) const ALL: &[Spec] = &[
    spec("sumSeries", GROUP, "Adds the values of all series.", LISTS, |c, a| all_by(c, a, "sum")),
    spec("sum", GROUP, "Short for sumSeries.", LISTS, |c, a| all_by(c, a, "sum")),
    spec("averageSeries", GROUP, "The mean of the values of all series.", LISTS, |c, a| all_by(c, a, "average")),
    spec("avg", GROUP, "Short for averageSeries.", LISTS, |c, a| all_by(c, a, "average")),
    spec("maxSeries", GROUP, "The largest value of all series.", LISTS, |c, a| all_by(c, a, "max")),
    spec("max", GROUP, "Short for maxSeries.", LISTS, |c, a| all_by(c, a, "max")),
    spec("minSeries", GROUP, "The smallest value of all series.", LISTS, |c, a| all_by(c, a, "min")),
    spec("min", GROUP, "Short for minSeries.", LISTS, |c, a| all_by(c, a, "min")),
    spec("diffSeries", GROUP, "Subtracts the other series from the first.", LISTS, |c, a| all_by(c, a, "diff")),
    spec("stddevSeries", GROUP, "The standard deviation of all series.", LISTS, |c, a| all_by(c, a, "stddev")),
    spec("rangeOfSeries", GROUP, "The largest value minus the smallest.", LISTS, |c, a| all_by(c, a, "rangeOf")),
    spec("multiplySeries", GROUP, "The product of all series.", LISTS, multiply),
    spec("countSeries", GROUP, "The number of series.", LISTS, count),
    spec("group", GROUP, "Joins several series lists into one.", LISTS, |_, a| Ok(a.series(0))),
    spec(
        "aggregate",
        GROUP,
        "Aggregates all series with the given function.",
        &[SERIES, needed("func", Type::Aggregation), optional("xFilesFactor", Type::Float, "null")],
        |c, a| {
            let name = a.shown(1, "average");
            let factor = a.number(2);
            by_factor(a.series(0), &name, factor.unwrap_or(c.x_files_factor))
        },
    ),
    spec(
        "percentileOfSeries",
        GROUP,
        "A percentile of all series at each time.",
        &[SERIES, needed("n", Type::Float), optional("interpolate", Type::Boolean, "false")],
        percentile_of,
    ),
    spec(
        "groupByNode",
        GROUP,
        "Groups series by one node of the name.",
        &[SERIES, needed("nodeNum", Type::NodeOrTag), optional("callback", Type::Aggregation, "\"average\"")],
        |c, a| {
            let callback = a.shown(2, "average");
            let nodes = a.values(1).to_vec();
            group_by(c, a.series(0), &callback, |series| key_of(series, &nodes))
        },
    ),
    spec(
        "groupByNodes",
        GROUP,
        "Groups series by several nodes of the name.",
        &[SERIES, needed("callback", Type::Aggregation), many("nodes", Type::NodeOrTag)],
        |c, a| {
            let callback = a.shown(1, "average");
            let nodes = a.values(2).to_vec();
            group_by(c, a.series(0), &callback, |series| key_of(series, &nodes))
        },
    ),
    spec(
        "groupByTags",
        GROUP,
        "Groups series by tags.",
        &[SERIES, needed("callback", Type::Aggregation), many("tags", Type::Tag)],
        by_tags,
    ),
    spec(
        "aggregateWithWildcards",
        GROUP,
        "Aggregates series, ignoring the given nodes of the name.",
        &[SERIES, needed("func", Type::Aggregation), many("positions", Type::Node)],
        |c, a| {
            let name = a.shown(1, "sum");
            without_nodes(c, a, &name, 2)
        },
    ),
    spec(
        "sumSeriesWithWildcards",
        GROUP,
        "Sums series, ignoring the given nodes of the name.",
        &[SERIES, many("position", Type::Node)],
        |c, a| without_nodes(c, a, "sum", 1),
    ),
    spec(
        "averageSeriesWithWildcards",
        GROUP,
        "Averages series, ignoring the given nodes of the name.",
        &[SERIES, many("position", Type::Node)],
        |c, a| without_nodes(c, a, "average", 1),
    ),
    spec(
        "multiplySeriesWithWildcards",
        GROUP,
        "Multiplies series, ignoring the given nodes of the name.",
        &[SERIES, many("position", Type::Node)],
        |c, a| without_nodes(c, a, "multiply", 1),
    ),
    spec(
        "divideSeries",
        GROUP,
        "Each series divided by another one.",
        &[needed("dividendSeriesList", Type::SeriesList), needed("divisorSeries", Type::SeriesList)],
        divide,
    ),
    spec(
        "asPercent",
        GROUP,
        "Each series as a percentage of a total: their sum, another series, or a number.",
        PERCENT,
        as_percent,
    ),
    spec("pct", GROUP, "Short for asPercent.", PERCENT, as_percent),
];

fn all_by(context: &Context, args: &mut Args, name: &str) -> Result<Vec<Series>, CallError> {
    by_factor(args.series(0), name, context.x_files_factor)
}

/// Joins the distinct expressions that the series came from, for use in the name of a result, such as the `a.*,b.*` in
/// `sumSeries(a.*,b.*)`.
fn expressions(series: &[Series]) -> String {
    let mut seen = HashSet::new();
    let distinct = series.iter().map(|series| series.expression.as_str()).filter(|expression| seen.insert(*expression));
    distinct.collect::<Vec<_>>().join(",")
}

/// Combines all series into one with the named aggregation. A point is null if the fraction of series that have a value
/// is below `factor`.
pub(super) fn by_factor(mut series: Vec<Series>, name: &str, factor: f64) -> Result<Vec<Series>, CallError> {
    let name = name.strip_suffix("Series").unwrap_or(name);
    let aggregation = Aggregation::from_name(name).ok_or_else(|| CallError::UnknownAggregation(name.to_owned()))?;
    let Some(times) = normalize(&mut series) else { return Ok(Vec::new()) };
    let called = format!("{name}Series({})", expressions(&series));
    let value = |row: &Vec<Option<f64>>| if are_enough(row, factor) { aggregation.of(row) } else { None };
    let values = rows(&series).iter().map(value).collect();
    let mut tags = series[0].tags.clone();
    tags.retain(|tag, value| series.iter().all(|series| series.tags.get(tag) == Some(value)));
    tags.entry("name".to_owned()).or_insert_with(|| called.clone());
    tags.insert("aggregatedBy".to_owned(), name.to_owned());
    Ok(vec![Series { tags, x_files_factor: factor, ..Series::new(called, times, values) }])
}

fn multiply(context: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let series = args.series(0);
    if series.len() == 1 { Ok(series) } else { by_factor(series, "multiply", context.x_files_factor) }
}

fn count(context: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let mut series = args.series(0);
    let Some(times) = normalize(&mut series) else { return Ok(Vec::new()) };
    let called = format!("countSeries({})", expressions(&series));
    let values = rows(&series).iter().map(|row| Some(row.len() as f64)).collect();
    Ok(vec![Series { x_files_factor: context.x_files_factor, ..Series::new(called, times, values) }])
}

fn percentile_of(context: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let percent = args.number(1).unwrap_or_default();
    let is_interpolated = args.is_true(2);
    if percent <= 0.0 {
        return Err(CallError::must("percentile", "be greater than 0"));
    }
    let mut series = args.series(0);
    let Some(times) = normalize(&mut series) else { return Ok(Vec::new()) };
    let called = format!("percentileOfSeries({},{})", series[0].expression, general(percent));
    let values = rows(&series).iter().map(|row| percentile(row, percent, is_interpolated)).collect();
    Ok(vec![Series { x_files_factor: context.x_files_factor, ..Series::new(called, times, values) }])
}

/// Groups series by key, in order of first appearance.
pub(super) fn groups(series: Vec<Series>, key: impl Fn(&Series) -> String) -> Vec<(String, Vec<Series>)> {
    let mut groups: Vec<(String, Vec<Series>)> = Vec::new();
    let mut places: HashMap<String, usize> = HashMap::new();
    for series in series {
        let key = key(&series);
        let place = *places.entry(key.clone()).or_insert(groups.len());
        match groups.get_mut(place) {
            Some((_, group)) => group.push(series),
            None => groups.push((key, vec![series])),
        }
    }
    groups
}

/// Combines the series of each key into one, with the aggregation named `callback`. The key becomes the result's name.
fn group_by(
    context: &Context,
    series: Vec<Series>,
    callback: &str,
    key: impl Fn(&Series) -> String,
) -> Result<Vec<Series>, CallError> {
    // Expand `avg`, so that the result's expression is `averageSeries(…)`.
    let name = match callback {
        "avg" => "average",
        other => other,
    };
    let mut made = Vec::new();
    for (key, group) in groups(series, key) {
        let one = match (name, group.len()) {
            ("multiplySeries", 1) => group,
            _ => by_factor(group, name, context.x_files_factor)?,
        };
        made.extend(one.into_iter().map(|series| Series { name: key.clone(), ..series }));
    }
    Ok(made)
}

/// Implements `groupByTags`. A result has a name such as `hits;env=prod`. If `name` is among the grouping tags, the
/// first part is the group's value of that tag. Otherwise it is the name that all series share or, if their names
/// differ, the name of the aggregation.
fn by_tags(context: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let callback = args.shown(1, "average");
    let tags: Vec<String> = args
        .values(2)
        .iter()
        .filter_map(|value| if let Value::Text(tag) = value { Some(tag.clone()) } else { None })
        .collect();
    let series = args.series(0);
    let mut names: Vec<&str> = series.iter().filter_map(|series| series.tags.get("name").map(String::as_str)).collect();
    names.dedup();
    names.sort_unstable();
    names.dedup();
    let common = if names.len() == 1 { names[0].to_owned() } else { callback.clone() };
    let is_by_name = tags.iter().any(|tag| tag == "name");
    let tag = |series: &Series, tag: &str| series.tags.get(tag).cloned().unwrap_or_default();
    let key = |series: &Series| {
        let name = if is_by_name { tag(series, "name") } else { common.clone() };
        let mut pairs: Vec<String> =
            tags.iter().filter(|key| *key != "name").map(|key| format!("{key}={}", tag(series, key))).collect();
        pairs.sort_unstable();
        std::iter::once(name).chain(pairs).collect::<Vec<_>>().join(";")
    };
    let made = group_by(context, series, &callback, key)?;
    Ok(made
        .into_iter()
        .map(|series| {
            let tags = Series::new(series.name.clone(), (0, 0, 1), Vec::new()).tags;
            Series { expression: series.name.clone(), tags, ..series }
        })
        .collect())
}

/// Removes some nodes from each name, and combines the series whose names are then equal. The argument at `place` lists
/// these nodes. For example, without node 0, `web1.hits` and `web2.hits` become `hits`.
fn without_nodes(context: &Context, args: &mut Args, name: &str, place: usize) -> Result<Vec<Series>, CallError> {
    let positions = args.integers(place);
    group_by(context, args.series(0), name, |series| {
        let nodes = series.name.split('.').enumerate().filter(|(at, _)| !positions.contains(&(*at as i64)));
        nodes.map(|(_, node)| node).collect::<Vec<_>>().join(".")
    })
}

pub(super) fn divided(a: Option<f64>, b: Option<f64>) -> Option<f64> {
    let a = a?;
    let b = b?;
    (b != 0.0).then(|| a / b)
}

/// Brings two series to a common time step, and combines each pair of points with `of`. `factor` becomes the result's
/// `xFilesFactor`, the fraction of values that must be present when its points are aggregated later.
pub(super) fn paired(
    a: &Series,
    b: &Series,
    name: String,
    factor: f64,
    of: impl Fn(Option<f64>, Option<f64>) -> Option<f64>,
) -> Series {
    let mut both = [a.clone(), b.clone()];
    let times = normalize(&mut both).unwrap_or((a.start, a.end, a.step));
    let values = rows(&both).iter().map(|row| of(row[0], row[1])).collect();
    Series { x_files_factor: factor, ..Series::new(name, times, values) }
}

fn divide(context: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let dividends = args.series(0);
    let divisors = args.series(1);
    let divisor = match divisors.as_slice() {
        [] => {
            let missing = |series: Series| {
                let name = format!("divideSeries({},MISSING)", series.name);
                let values = vec![None; series.values.len()];
                Series { values, ..series }.renamed(name)
            };
            return Ok(dividends.into_iter().map(missing).collect());
        }
        [divisor] => divisor,
        more => return Err(CallError::SeveralDivisors(more.len())),
    };
    let quotient = |series: &Series| {
        let name = format!("divideSeries({},{})", series.name, divisor.name);
        paired(series, divisor, name, context.x_files_factor, divided)
    };
    Ok(dividends.iter().map(quotient).collect())
}

fn percent(value: Option<f64>, total: Option<f64>) -> Option<f64> {
    divided(value, total).map(|share| share * 100.0)
}

/// Implements `asPercent`. The total is the sum of all series by default. It can also be a number, one series, or a
/// list with one total for each series. Series and totals are then both sorted by name, and paired in that order.
fn as_percent(context: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let factor = context.x_files_factor;
    let nodes = args.values(2).to_vec();
    let total = args.value(1).cloned();
    let mut series = args.series(0);
    if normalize(&mut series).is_none() {
        return Ok(Vec::new());
    }
    if !nodes.is_empty() {
        return percent_by_nodes(series, total, &nodes, factor);
    }
    // Divides each series by the same `totals`. `text` stands for the total in the result's name.
    let of_all = |series: &[Series], totals: &[Option<f64>], text: &str| {
        let made = series.iter().map(|series| {
            let points = series.points();
            let longest = series.points().len().max(totals.len());
            let at = |of: &[Option<f64>], row: usize| of.get(row).copied().flatten();
            let values = (0..longest).map(|row| percent(at(&points, row), at(totals, row))).collect();
            let text = if text.is_empty() { &series.expression } else { text };
            let times = (series.start, series.end, series.step);
            let name = format!("asPercent({},{text})", series.name);
            Series { x_files_factor: factor, ..Series::new(name, times, values) }
        });
        made.collect::<Vec<_>>()
    };
    match total {
        None => {
            let totals: Vec<_> = rows(&series).iter().map(|row| Aggregation::Sum.of(row)).collect();
            let text = format!("sumSeries({})", expressions(&series));
            Ok(of_all(&series, &totals, &text))
        }
        Some(Value::Series(totals)) if totals.len() == series.len() => {
            let by_name = |list: &[Series]| {
                let mut sorted = list.to_vec();
                sorted.sort_by(|a, b| a.name.cmp(&b.name));
                sorted
            };
            let pairs = by_name(&series).into_iter().zip(by_name(&totals));
            Ok(pairs
                .map(|(a, b)| paired(&a, &b, format!("asPercent({},{})", a.name, b.name), factor, percent))
                .collect())
        }
        Some(Value::Series(totals)) if totals.len() == 1 => {
            let count = series.len();
            series.extend(totals);
            normalize(&mut series);
            let total = series.split_off(count).remove(0);
            Ok(of_all(&series, &total.points(), &total.name))
        }
        Some(Value::Series(totals)) => Err(CallError::TotalCount { inputs: series.len(), totals: totals.len() }),
        Some(value) => {
            let (number, text) = match value {
                Value::Integer(number) => (number as f64, number.to_string()),
                Value::Float(number) => (number, shortest(number)),
                _ => return Err(CallError::must("total", "be a series list or a number")),
            };
            let length = series.first().map_or(0, |series| series.points().len());
            Ok(of_all(&series, &vec![Some(number); length], &text))
        }
    }
}

/// Returns the sum of a group of series. A single series is returned unchanged.
fn sum_of(mut group: Vec<Series>, factor: f64) -> Option<Series> {
    if group.len() == 1 {
        return group.pop();
    }
    let times = normalize(&mut group)?;
    let values = rows(&group).iter().map(|row| Aggregation::Sum.of(row)).collect();
    let name = format!("sumSeries({})", expressions(&group));
    Some(Series { x_files_factor: factor, ..Series::new(name, times, values) })
}

/// Implements `asPercent` with nodes. The series and the totals are both grouped by these nodes, and each series is
/// divided by the sum of its group's totals. A group with no series or no totals gives nulls, with `MISSING` in the
/// name.
fn percent_by_nodes(
    series: Vec<Series>,
    total: Option<Value>,
    nodes: &[Value],
    factor: f64,
) -> Result<Vec<Series>, CallError> {
    let of_series = groups(series, |series| key_of(series, nodes));
    let of_totals = match total {
        None => of_series.clone(),
        Some(Value::Series(totals)) => groups(totals, |series| key_of(series, nodes)),
        Some(_) => return Err(CallError::TotalNotSeries),
    };
    let mut keys: Vec<String> = of_series.iter().map(|(key, _)| key.clone()).collect();
    keys.extend(of_totals.iter().map(|(key, _)| key.clone()).filter(|key| of_series.iter().all(|(k, _)| k != key)));
    let sums = of_totals.into_iter().filter_map(|(key, group)| Some((key, sum_of(group, factor)?)));
    let totals: BTreeMap<String, Series> = sums.collect();
    let mut made = Vec::new();
    for key in keys {
        let total = totals.get(&key);
        let Some((_, group)) = of_series.iter().find(|(of, _)| *of == key) else {
            made.extend(total.map(|total| {
                let nothing = vec![None; total.points().len()];
                let times = (total.start, total.end, total.step);
                Series::new(format!("asPercent(MISSING,{})", total.name), times, nothing)
            }));
            continue;
        };
        made.extend(group.iter().map(|series| match total {
            Some(total) => paired(series, total, format!("asPercent({},{})", series.name, total.name), factor, percent),
            None => {
                let nothing = vec![None; series.points().len()];
                let times = (series.start, series.end, series.step);
                Series::new(format!("asPercent({},MISSING)", series.name), times, nothing)
            }
        }));
    }
    Ok(made)
}

/// Returns the path from which functions take nodes. That is the series' name or, if the name is a call, the first path
/// in it: `a.b` for `scale(a.b,2)`.
pub(super) fn path_of(series: &Series) -> String {
    if series.name.ends_with(')') {
        first_path(&series.name).unwrap_or_else(|| series.name.clone())
    } else {
        series.name.clone()
    }
}
