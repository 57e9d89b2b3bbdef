//! Functions that style graphite-web's images. metlog draws no images, but most of these functions still change names,
//! tags and stacked values.
use super::super::fetch::POINTS_MAX;
use super::super::number::general;
use super::super::series::Series;
use super::{Args, CallError, Context, SERIES, Spec, Type, needed, optional, spec};

const GRAPH: &str = "Graph";
const NO_EFFECT: &str = "Styles an image; the data is unchanged.";
const DEFAULT_STACK: &str = "__DEFAULT__";

pub(super) const ALL: &[Spec] = &[
    spec("alpha", GRAPH, NO_EFFECT, &[SERIES, needed("alpha", Type::Float)], |_, a| Ok(a.series(0))),
    spec("color", GRAPH, NO_EFFECT, &[SERIES, needed("theColor", Type::Text)], |_, a| Ok(a.series(0))),
    spec("lineWidth", GRAPH, NO_EFFECT, &[SERIES, needed("width", Type::Float)], |_, a| Ok(a.series(0))),
    spec("secondYAxis", GRAPH, "Marks series for the right axis, in name and tags.", &[SERIES], |_, a| {
        Ok(marked(a, "secondYAxis", "", "1"))
    }),
    spec("drawAsInfinite", GRAPH, "Marks series as vertical lines, in name and tags.", &[SERIES], |_, a| {
        Ok(marked(a, "drawAsInfinite", "", "1"))
    }),
    spec(
        "dashed",
        GRAPH,
        "Marks series as dashed, in name and tags.",
        &[SERIES, optional("dashLength", Type::Number, "5")],
        |_, a| {
            let shown = format!(", {}", general(a.number(1).unwrap_or(5.0)));
            let tag = a.shown(1, "5");
            Ok(marked(a, "dashed", &shown, &tag))
        },
    ),
    spec(
        "stacked",
        GRAPH,
        "Adds each series to those before it in the stack, also from earlier targets.",
        &[SERIES, optional("stackName", Type::Text, "null")],
        stacked,
    ),
    spec("areaBetween", GRAPH, "Names two series as the lower and upper bound of an area.", &[SERIES], |_, a| {
        let bounds = <[Series; 2]>::try_from(a.series(0));
        let bounds = bounds.map_err(|series| CallError::NotTwoSeries(series.len()))?;
        Ok(area("areaBetween", bounds).into())
    }),
    spec(
        "verticalLine",
        GRAPH,
        "A mark at the given time.",
        &[needed("ts", Type::Date), optional("label", Type::Text, "null"), optional("color", Type::Text, "null")],
        |c, a| {
            let at = a.time(0, c)?.filter(|at| (c.from..=c.until).contains(at));
            let at = at.ok_or(CallError::TimeOutsideRange)?;
            Ok(vec![c.series(a.shown(1, ""), (at, at, 1), vec![Some(1.0); 2])])
        },
    ),
];

fn marked(args: &mut Args, function: &str, arguments: &str, tag: &str) -> Vec<Series> {
    let mark = |series: Series| Series { name: format!("{function}({}{arguments})", series.name), ..series };
    args.series(0).into_iter().map(|series| mark(series).tagged(function, tag)).collect()
}

/// Gives the two series that bound a shaded area the same name and tags, derived from the upper series.
pub(super) fn area(function: &str, [lower, upper]: [Series; 2]) -> [Series; 2] {
    let upper = Series { name: format!("{function}({})", upper.expression), ..upper }.tagged(function, "1");
    [Series { name: upper.name.clone(), tags: upper.tags.clone(), ..lower }, upper]
}

fn stacked(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let stack = args.shown(1, DEFAULT_STACK);
    let series = args.series(0);
    if args.request.stacks.values().map(Vec::len).sum::<usize>() > POINTS_MAX as usize {
        return Err(CallError::StacksTooLarge { limit: POINTS_MAX });
    }
    let totals = args.request.stacks.entry(stack.clone()).or_default();
    let add = |mut series: Series| {
        totals.resize(totals.len().max(series.values.len()), 0.0);
        for (value, total) in series.values.iter_mut().zip(totals.iter_mut()) {
            *total += value.unwrap_or_default();
            *value = value.and(Some(*total));
        }
        let mut name = series.name.clone();
        if stack == DEFAULT_STACK {
            name = format!("stacked({name})");
            series = series.tagged("stacked", DEFAULT_STACK);
        }
        series.renamed(name)
    };
    Ok(series.into_iter().map(add).collect())
}
