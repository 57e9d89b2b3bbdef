//! Graphite functions that match series with one another, by position or by name, and combine each match.
//!
//! Names are matched by their nodes, which are counted from 0. For example, `reduceSeries(*.*, 'divideSeries', 1,
//! 'errors', 'hits')` groups series by what precedes node 1, and picks the two arguments by that node:
//!
//! ```text
//! web1.errors, web1.hits    give    divideSeries(web1.errors, web1.hits)
//! web2.errors, web2.hits    give    divideSeries(web2.errors, web2.hits)
//! ```
use super::super::fetch::POINTS_MAX;
use super::super::series::Series;
use super::combine::{by_factor, divided, groups, paired};
use super::rename::key_of;
use super::{Args, CallError, Context, Param, SERIES, Spec, Type, Value, any, many, needed, optional, spec};
use std::collections::{BTreeSet, HashMap};

const COMBINE: &str = "Combine";
const FIRST: Param = needed("seriesListFirstPos", Type::SeriesList);
const SECOND: Param = needed("seriesListSecondPos", Type::SeriesList);
const MAP: &[Param] = &[SERIES, many("mapNodes", Type::NodeOrTag)];
const REDUCE: &[Param] = &[
    needed("seriesLists", Type::SeriesLists),
    needed("reduceFunction", Type::Text),
    needed("reduceNode", Type::Node),
    many("reduceMatchers", Type::Text),
];

/// The maximum number of *matchers* in `reduceSeries`: the node values that pick the arguments, such as `'errors'` and
/// `'hits'` above. In each group, a matcher without a series gets a series of nulls, so a long list of matchers could
/// take many times the memory of the input.
const MATCHERS_MAX: usize = 64;

pub(super) const ALL: &[Spec] = &[
    spec(
        "aggregateSeriesLists",
        COMBINE,
        "Aggregates each series with the one at its position in another list.",
        &[FIRST, SECOND, needed("func", Type::Aggregation), optional("xFilesFactor", Type::Float, "null")],
        |c, a| {
            let name = a.shown(2, "");
            aggregate_pairs(c, a, &name)
        },
    ),
    spec("sumSeriesLists", COMBINE, "Adds two lists, series by series.", &[FIRST, SECOND], |c, a| {
        aggregate_pairs(c, a, "sum")
    }),
    spec("diffSeriesLists", COMBINE, "Subtracts one list from another, series by series.", &[FIRST, SECOND], |c, a| {
        aggregate_pairs(c, a, "diff")
    }),
    spec("multiplySeriesLists", COMBINE, "Multiplies two lists, series by series.", &[FIRST, SECOND], |c, a| {
        aggregate_pairs(c, a, "multiply")
    }),
    spec(
        "divideSeriesLists",
        COMBINE,
        "Divides one list by another, series by series.",
        &[needed("dividendSeriesList", Type::SeriesList), needed("divisorSeriesList", Type::SeriesList)],
        |c, a| {
            check_lengths(a)?;
            let quotient = |(a, b): (&Series, &Series)| {
                paired(a, b, format!("divideSeries({},{})", a.name, b.name), c.x_files_factor, divided)
            };
            Ok(a.seen(0).iter().zip(a.seen(1)).map(quotient).collect())
        },
    ),
    spec(
        "weightedAverage",
        COMBINE,
        "The mean of series, each weighted by the series that has the same nodes.",
        &[
            needed("seriesListAvg", Type::SeriesList),
            needed("seriesListWeight", Type::SeriesList),
            any("nodes", Type::NodeOrTag),
        ],
        weighted_average,
    ),
    spec("mapSeries", COMBINE, "Groups series by nodes of their names, for reduceSeries.", MAP, map),
    spec("map", COMBINE, "Short for mapSeries.", MAP, map),
    spec("reduceSeries", COMBINE, "Calls a function on series whose names differ in one node.", REDUCE, reduce),
    spec("reduce", COMBINE, "Short for reduceSeries.", REDUCE, reduce),
];

fn check_lengths(args: &Args) -> Result<(), CallError> {
    match (args.seen(0).len(), args.seen(1).len()) {
        (first, second) if first == second => Ok(()),
        (first, second) => Err(CallError::UnequalLists { first, second }),
    }
}

fn aggregate_pairs(context: &Context, args: &mut Args, function: &str) -> Result<Vec<Series>, CallError> {
    check_lengths(args)?;
    let factor = args.number(3).unwrap_or(context.x_files_factor);
    let mut results = Vec::new();
    for (first, second) in args.series(0).into_iter().zip(args.series(1)) {
        let name = format!("{}Series({},{})", function.trim_end_matches("Series"), first.name, second.name);
        results.extend(by_factor(vec![first, second], function, factor)?.pop().map(|one| Series { name, ..one }));
    }
    Ok(results)
}

fn weighted_average(context: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    check_lengths(args)?;
    let factor = context.x_files_factor;
    let nodes = args.values(2).to_vec();
    let expressions = |list: &[Series]| {
        let sorted: BTreeSet<&str> = list.iter().map(|series| series.expression.as_str()).collect();
        Vec::from_iter(sorted).join(",")
    };
    let shown: Vec<String> = nodes.iter().map(Value::shown).collect();
    let name =
        format!("weightedAverage({}, {}, {})", expressions(args.seen(0)), expressions(args.seen(1)), shown.join(","));
    let averages = args.series(0);
    let weights = args.series(1);
    // A series' key is made of the chosen nodes. If several series have the same key, the last one is used.
    let by_key: HashMap<String, &Series> = weights.iter().map(|series| (key_of(series, &nodes), series)).collect();
    let product = |(key, group): &(String, Vec<Series>)| {
        Some(paired(group.last()?, by_key.get(key)?, String::new(), factor, |value, weight| Some(value? * weight?)))
    };
    let products = groups(averages, |series| key_of(series, &nodes)).iter().filter_map(product).collect();
    let sums = by_factor(products, "sum", factor)?.pop().zip(by_factor(weights, "sum", factor)?.pop());
    Ok(Vec::from_iter(sums.map(|(products, weights)| paired(&products, &weights, name, factor, divided))))
}

/// Implements `mapSeries`. The result is a flat list ordered by group, rather than a list of lists, because
/// `reduceSeries` only reads the groups one after another.
fn map(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let series = args.series(0);
    Ok(groups(series, |series| key_of(series, args.values(1))).into_iter().flat_map(|(_, group)| group).collect())
}

fn reduce(context: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let name = args.shown(1, "");
    let node = args.integer(2, 0);
    let function = super::find(&name).filter(|function| function.again.is_none() && function.reads.is_none());
    let function = function.ok_or_else(|| CallError::UnknownReducer(name.clone()))?;
    let matchers: Vec<String> = args.values(3).iter().map(Value::shown).collect();
    if matchers.len() > MATCHERS_MAX {
        return Err(CallError::TooMany { what: "matchers", limit: MATCHERS_MAX });
    }
    // Returns the part of the name before `node`, and the index of the matcher that equals that node.
    let split = |series: &Series| {
        let nodes: Vec<&str> = series.name.split('.').collect();
        let at = usize::try_from(if node < 0 { node + nodes.len() as i64 } else { node }).ok()?;
        let own = *nodes.get(at)?;
        Some((nodes[..at].join("."), matchers.iter().position(|matcher| matcher == own)))
    };
    let mut matched = Vec::new();
    for series in args.series(0) {
        let (_, position) =
            split(&series).ok_or_else(|| CallError::MissingNode { series: series.name.clone(), node })?;
        matched.extend(position.map(|_| series));
    }
    let mut results = Vec::new();
    for (prefix, group) in groups(matched, |series| split(series).unwrap_or_default().0) {
        if group.iter().any(|series| series.values.len() * matchers.len() > POINTS_MAX as usize) {
            return Err(CallError::TooMany { what: "points in a group", limit: POINTS_MAX as usize });
        }
        // A series without values is not fetched, so substitute nulls for any matcher that has no series.
        let nulls = group[0].with("MISSING".to_owned(), vec![None; group[0].values.len()]);
        let mut lists = vec![None; matchers.len()];
        for series in group {
            if let Some((_, Some(position))) = split(&series) {
                lists[position] = Some(series);
            }
        }
        let list = |series: Option<Series>| Value::Series(vec![series.unwrap_or_else(|| nulls.clone())]);
        let mut bound = function.bind(lists.into_iter().map(list).collect(), Vec::new())?;
        let first = function.call(context, &mut bound)?.into_iter().next();
        results.extend(first.map(|series| Series { name: format!("{prefix}.reduce.{name}"), ..series }));
    }
    Ok(results)
}
