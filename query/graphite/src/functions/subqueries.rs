//! Graphite functions that need to read more than their arguments: other targets, several time ranges, or events.
//!
//! Each function has two parts. In `ALL`, the closure that is passed to `with_reads` lists what to read. The evaluator
//! reads that, and then calls the implementation with the results in `Args::reads`, in the same order. For example:
//!
//! ```text
//! applyByNode(*.hits, 0, 'sumSeries(%.*)')
//! series of the argument    web1.hits            web2.hits
//! targets to read           sumSeries(web1.*)    sumSeries(web2.*)
//! ```
use super::super::aggregate::Aggregation;
use super::super::attime::parse_offset;
use super::super::number::interpolated;
use super::super::series::{Consolidation, Series};
use super::super::target::TARGET_BYTES_MAX;
use super::rename::{GROWTH_BYTES_MAX, Substitution, place};
use super::select::FILTER;
use super::windows::shift;
use super::{Args, CallError, Context, Read, SERIES, Spec, Type, Value, many, needed, optional, spec};
use std::collections::BTreeSet;

/// The maximum number of shifted ranges in one call of `timeStack`.
const SHIFTS_MAX: i64 = 64;
/// Maximum distance of a shifted range: a century.
const SHIFT_SECONDS_MAX: u64 = 100 * 366 * 86_400;
/// Maximum targets that `applyByNode` builds.
const PREFIXES_MAX: usize = 1_000;

pub(super) const ALL: &[Spec] = &[
    spec(
        "timeStack",
        "Transform",
        "Overlays copies of series that are shifted by multiples of an interval.",
        &[
            SERIES,
            optional("timeShiftUnit", Type::Interval, "\"1d\""),
            optional("timeShiftStart", Type::Integer, "0"),
            optional("timeShiftEnd", Type::Integer, "7"),
        ],
        time_stack,
    )
    .with_reads(|context, args| {
        let range = |by: i64| Context { from: context.from + by, until: context.until + by, ..context.clone() };
        Ok(shifts(args)?.into_iter().map(|(_, seconds)| Read::Range(range(seconds))).collect())
    }),
    spec(
        "applyByNode",
        "Combine",
        "Evaluates a target for each prefix of the names up to a node; % stands for the prefix.",
        &[
            SERIES,
            needed("nodeNum", Type::Node),
            needed("templateFunction", Type::Text),
            optional("newName", Type::Text, "null"),
        ],
        apply_by_node,
    )
    .with_reads(|_, args| {
        let target = |prefix: &String| fill(args.text(2).unwrap_or_default(), prefix, TARGET_BYTES_MAX);
        prefixes(args)?.iter().map(|prefix| target(prefix).map(Read::Target)).collect()
    }),
    spec(
        "aliasQuery",
        "Alias",
        "Names series after the last value of a target that is derived from their name.",
        &[SERIES, needed("search", Type::Text), needed("replace", Type::Text), needed("newName", Type::Text)],
        alias_query,
    )
    .with_reads(|_, args| substituted(args, 1, |_| true)),
    spec(
        "useSeriesAbove",
        FILTER,
        "For each series that exceeds a value, a target that is derived from its name.",
        &[SERIES, needed("value", Type::Float), needed("search", Type::Text), needed("replace", Type::Text)],
        |_, a| Ok(std::mem::take(&mut a.reads).into_iter().flatten().collect()),
    )
    .with_reads(|_, args| substituted(args, 2, |series| Aggregation::Max.of(&series.values) > args.number(1))),
    spec(
        "events",
        "Special",
        "The number of messages per second that have all these tags; \"*\" counts those of type event.",
        &[many("tags", Type::Tag)],
        |c, a| {
            let tags: Vec<String> = a.values(0).iter().map(Value::shown).collect();
            let name = format!("events(\"{}\")", tags.join("\", \""));
            let named = |counts: Series| Series {
                consolidation: Consolidation::Sum,
                ..c.series(name.clone(), (counts.start, counts.end, counts.step), counts.values)
            };
            Ok(std::mem::take(&mut a.reads).into_iter().flatten().map(named).collect())
        },
    )
    .with_reads(|_, args| {
        let tags: Vec<String> = args.values(0).iter().map(Value::shown).collect();
        Ok(vec![Read::Events(if tags == ["*"] { Vec::new() } else { tags })])
    }),
];

/// Returns the shifts of `timeStack`, each as the multiple of the interval and as seconds.
fn shifts(args: &Args) -> Result<Vec<(i64, i64)>, CallError> {
    let unit = parse_offset(&shift(args))?;
    let start = args.integer(2, 0);
    let end = args.integer(3, 7);
    if end.saturating_sub(start) > SHIFTS_MAX {
        return Err(CallError::TooMany { what: "shifts", limit: SHIFTS_MAX as usize });
    }
    let shift = |nth: i64| {
        let seconds = unit.checked_mul(nth).filter(|seconds| seconds.unsigned_abs() <= SHIFT_SECONDS_MAX);
        Ok((nth, seconds.ok_or(CallError::ShiftTooLong)?))
    };
    (start..end).map(shift).collect()
}

fn time_stack(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let unit = shift(args);
    let original = args.seen(0).first().map(|series| (series.start, series.end));
    let mut stack = Vec::new();
    for ((nth, seconds), found) in shifts(args)?.into_iter().zip(std::mem::take(&mut args.reads)) {
        for series in found {
            let (start, end) = original.unwrap_or((series.start - seconds, series.end - seconds));
            let name = format!("timeShift({}, {unit}, {nth})", series.name);
            let series = Series { start, end, ..series }.renamed(name);
            stack.push(series.tagged("timeShiftUnit", unit.clone()).tagged("timeShift", nth.to_string()));
        }
    }
    Ok(stack)
}

fn prefixes(args: &Args) -> Result<BTreeSet<String>, CallError> {
    let prefix = |series: &Series| {
        let nodes: Vec<&str> = series.name.split('.').collect();
        nodes[..place(args.integer(1, 0).saturating_add(1), nodes.len())].join(".")
    };
    let prefixes: BTreeSet<String> = args.seen(0).iter().map(prefix).collect();
    if prefixes.len() > PREFIXES_MAX {
        Err(CallError::TooMany { what: "prefixes", limit: PREFIXES_MAX })
    } else {
        Ok(prefixes)
    }
}

/// Replaces each `%` in the template with the prefix. Fails if the result would be longer than about `bytes_max`.
fn fill(template: &str, prefix: &str, bytes_max: usize) -> Result<String, CallError> {
    if template.len() + template.matches('%').count() * prefix.len() > bytes_max {
        return Err(CallError::TemplateTooLong { limit: bytes_max });
    }
    Ok(template.replace('%', prefix))
}

fn apply_by_node(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let mut results = Vec::new();
    for (prefix, found) in prefixes(args)?.into_iter().zip(std::mem::take(&mut args.reads)) {
        let template = args.text(3).filter(|template| !template.is_empty());
        let name = template.map(|template| fill(template, &prefix, GROWTH_BYTES_MAX)).transpose()?;
        // Keep each result's own start time. Graphite's own implementation gives it the start of the input series. That
        // shifts the points if the target uses a function such as `summarize`, whose result starts at another time.
        results.extend(found.into_iter().map(|series| Series {
            name: name.clone().unwrap_or(series.name),
            expression: prefix.clone(),
            ..series
        }));
    }
    Ok(results)
}

/// Derives a target from the name of each wanted series. The pattern is the argument at `place`, and the replacement is
/// the next one.
fn substituted(args: &Args, place: usize, is_wanted: impl Fn(&Series) -> bool) -> Result<Vec<Read>, CallError> {
    let substitution = Substitution::new(&args.shown(place, ""), &args.shown(place + 1, ""))?;
    let wanted = args.seen(0).iter().filter(|series| is_wanted(series));
    wanted.map(|series| substitution.apply(&series.name).map(Read::Target)).collect()
}

fn alias_query(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let format = args.shown(3, "");
    let named = |(series, found): (Series, Vec<Series>)| {
        let last = found.first().and_then(|found| Aggregation::Last.of(&found.values));
        let last = last.ok_or_else(|| CallError::EmptyTarget { series: series.name.clone() })?;
        let name = interpolated(&format, last)
            .ok_or_else(|| CallError::must("name", "have one placeholder, such as %d or %.2f"))?;
        Ok(Series { name, ..series })
    };
    args.series(0).into_iter().zip(std::mem::take(&mut args.reads)).map(named).collect()
}
