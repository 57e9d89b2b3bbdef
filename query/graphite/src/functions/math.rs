//! Mathematical functions of each value. `exp`, `log`, `logit` and the powers give null for a value outside their
//! domain, and for an overflow.
use super::super::aggregate::Aggregation;
use super::super::number::{general, round, shortest};
use super::super::series::{Series, normalize, rows};
use super::change::each;
use super::{Args, CallError, Context, SERIES, Spec, Type, many, needed, optional, spec};

const TRANSFORM: &str = "Transform";

pub(super) const ALL: &[Spec] = &[
    spec("add", TRANSFORM, "Adds a constant to each value.", &[SERIES, needed("constant", Type::Float)], |_, a| {
        let constant = a.number(1).unwrap_or_default();
        let shown = format!(",{:.0}", constant.trunc() + 0.0);
        each(a, &shown, "add", Some(("add", shortest(constant))), |v| Some(v? + constant))
    }),
    spec("exp", TRANSFORM, "Raises e to the power of each value.", &[SERIES], |_, a| {
        each(a, "", "exp", Some(("exp", "e".to_owned())), |v| finite(v?.exp()))
    }),
    spec("sigmoid", TRANSFORM, "The logistic function of each value: 1 / (1 + exp(-x)).", &[SERIES], |_, a| {
        each(a, "", "sigmoid", Some(("sigmoid", "sigmoid".to_owned())), |v| Some(1.0 / (1.0 + (-v?).exp())))
    }),
    spec("logit", TRANSFORM, "The inverse of sigmoid: log(x / (1 - x)).", &[SERIES], |_, a| {
        each(a, "", "logit", Some(("logit", "logit".to_owned())), |v| finite((v? / (1.0 - v?)).ln()))
    }),
    spec("pow", TRANSFORM, "Raises each value to a power.", &[SERIES, needed("factor", Type::Float)], |_, a| {
        let exponent = a.number(1).unwrap_or(1.0);
        let shown = format!(",{}", general(exponent));
        each(a, &shown, "pow", Some(("pow", shortest(exponent))), |v| power(v, Some(exponent)))
    }),
    spec("squareRoot", TRANSFORM, "The square root of each value.", &[SERIES], |_, a| {
        each(a, "", "squareRoot", Some(("squareRoot", "1".to_owned())), |v| power(v, Some(0.5)))
    }),
    spec("log", TRANSFORM, "The logarithm of each value.", &[SERIES, optional("base", Type::Number, "10")], logarithm),
    spec(
        "round",
        TRANSFORM,
        "Rounds each value to a number of decimal places, half to even.",
        &[SERIES, optional("precision", Type::Integer, "0")],
        |_, a| {
            let places = a.integer(1, 0);
            let shown = a.number(1).map(|places| format!(",{}", general(places))).unwrap_or_default();
            each(a, &shown, "round", Some(("round", places.to_string())), |v| Some(round(v?, places)))
        },
    ),
    spec("offsetToZero", TRANSFORM, "Subtracts each series' minimum from its values.", &[SERIES], |_, a| {
        let lowered = |series: Series| {
            let min = Aggregation::Min.of(&series.values);
            let values = series.values.iter().map(|value| Some((*value)? - min?)).collect();
            let name = format!("offsetToZero({})", series.name);
            series.tagged("offsetToZero", min.map_or_else(|| "None".to_owned(), shortest)).with(name, values)
        };
        Ok(a.series(0).into_iter().map(lowered).collect())
    }),
    spec("minMax", TRANSFORM, "Scales each series to the range from 0 to 1.", &[SERIES], |_, a| {
        let scaled = |series: &Series| {
            let [min, range] = [Aggregation::Min, Aggregation::Range].map(|of| of.of(&series.values).unwrap_or(0.0));
            let share = |value: f64| if range == 0.0 { 0.0 } else { (value - min) / range };
            series.with(format!("minMax({})", series.name), series.values.iter().map(|v| v.map(share)).collect())
        };
        Ok(a.seen(0).iter().map(scaled).collect())
    }),
    spec(
        "powSeries",
        "Combine",
        "Raises the first series to the power of each of the others in turn.",
        &[many("seriesLists", Type::SeriesLists)],
        |c, a| {
            let mut series = a.series(0);
            let Some(times) = normalize(&mut series) else { return Ok(Vec::new()) };
            let names: Vec<&str> = series.iter().map(|series| series.name.as_str()).collect();
            let values = rows(&series).into_iter().map(|row| row.into_iter().reduce(power).flatten()).collect();
            Ok(vec![c.series(format!("powSeries({})", names.join(",")), times, values)])
        },
    ),
];

fn finite(value: f64) -> Option<f64> {
    value.is_finite().then_some(value)
}

fn power(base: Option<f64>, exponent: Option<f64>) -> Option<f64> {
    finite(base?.powf(exponent?))
}

fn logarithm(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let base = args.number(1).unwrap_or(10.0);
    let shown = args.shown(1, "10");
    if !(base > 0.0 && base != 1.0) {
        return Err(CallError::must("base", "be greater than 0, and not 1"));
    }
    each(args, &format!(", {shown}"), "log", Some(("log", shown.clone())), |value| finite(value?.ln() / base.ln()))
}
