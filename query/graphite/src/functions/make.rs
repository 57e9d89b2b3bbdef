//! Functions that generate series: horizontal lines, functions of time, and random walks.
use super::super::aggregate::Aggregation;
use super::super::fetch::POINTS_MAX;
use super::super::number::{general, shortest};
use super::super::series::Series;
use super::{Args, CallError, Context, Param, SERIES, Spec, Type, needed, optional, spec};
use std::hash::{BuildHasher, RandomState};

const NAME: Param = needed("name", Type::Text);
const STEP: Param = optional("step", Type::Integer, "60");
const SINE: &[Param] = &[NAME, optional("amplitude", Type::Number, "1"), STEP];

pub(super) const ALL: &[Spec] = &[
    spec(
        "constantLine",
        "Special",
        "A horizontal line at the given value.",
        &[needed("value", Type::Float)],
        |c, a| Ok(vec![line(c, a.number(0))]),
    ),
    spec(
        "threshold",
        "Special",
        "A labelled horizontal line at the given value.",
        &[needed("value", Type::Float), optional("label", Type::Text, "null"), optional("color", Type::Text, "null")],
        |c, a| {
            let label = a.text(1).filter(|label| !label.is_empty()).map(str::to_owned);
            let line = line(c, a.number(0));
            Ok(vec![Series { name: label.unwrap_or_else(|| line.name.clone()), ..line }])
        },
    ),
    spec(
        "aggregateLine",
        "Calculate",
        "A horizontal line at an aggregate of each series.",
        &[SERIES, optional("func", Type::Aggregation, "\"average\""), optional("keepStep", Type::Boolean, "false")],
        aggregate_line,
    ),
    spec("identity", "Calculate", "The time of each minute, as its value.", &[NAME], |c, a| {
        let expression = format!("identity(\"{}\")", a.shown(0, ""));
        Ok(time(c, a)?.into_iter().map(|series| Series { expression: expression.clone(), ..series }).collect())
    }),
    spec("timeFunction", "Transform", "The time of each point, as its value.", &[NAME, STEP], time),
    spec("time", "Transform", "Short for timeFunction.", &[NAME, STEP], time),
    spec("sinFunction", "Transform", "The sine of each point's time.", SINE, sine),
    spec("sin", "Transform", "Short for sinFunction.", SINE, sine),
    spec("randomWalkFunction", "Special", "A random walk that starts at 0.", &[NAME, STEP], random_walk),
    spec("randomWalk", "Special", "Short for randomWalkFunction.", &[NAME, STEP], random_walk),
];

fn line(context: &Context, value: Option<f64>) -> Series {
    let step = ((context.until - context.from) as f64 / 2.0) as i64;
    let text = value.map(shortest).unwrap_or_else(|| "None".to_owned());
    let series = Series::new(text.clone(), (context.from, context.until, step), vec![value; 3]);
    Series { expression: format!("constantLine({text})"), x_files_factor: context.x_files_factor, ..series }
}

fn aggregate_line(context: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let aggregation = args.text(1).and_then(Aggregation::from_name).unwrap_or(Aggregation::Average);
    let level = |series: &Series| {
        let value = aggregation.of(&series.values);
        let name = format!("aggregateLine({}, {})", series.name, value.map_or_else(|| "None".to_owned(), general));
        if args.is_true(2) {
            series.with(name, vec![value; series.values.len()])
        } else {
            line(context, value).renamed(name)
        }
    };
    Ok(args.seen(0).iter().map(level).collect())
}

/// Generates a series by calling `of` for each time. The name is the first argument, and the step is the argument at
/// `place`.
fn generate(
    context: &Context,
    args: &Args,
    place: usize,
    of: impl FnMut(i64) -> f64,
) -> Result<Vec<Series>, CallError> {
    let step = args.integer(place, 60);
    if !(1..=i64::from(u32::MAX)).contains(&step) {
        return Err(CallError::InvalidStep);
    }
    if (context.until - context.from) / step > POINTS_MAX {
        return Err(CallError::StepTooShort { limit: POINTS_MAX });
    }
    let values = (context.from..context.until).step_by(step as usize).map(of).map(Some).collect();
    Ok(vec![context.series(args.shown(0, ""), (context.from, context.until, step), values)])
}

fn time(context: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    generate(context, args, 1, |at| at as f64)
}

fn sine(context: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let amplitude = args.number(1).unwrap_or(1.0);
    generate(context, args, 2, |at| (at as f64).sin() * amplitude)
}

fn random_walk(context: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let random = RandomState::new();
    let mut position = 0.0;
    generate(context, args, 1, |at| {
        let next = position + random.hash_one(at) as f64 / u64::MAX as f64 - 0.5;
        std::mem::replace(&mut position, next)
    })
}
