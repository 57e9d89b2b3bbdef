//! Runs scripts in the language of Prometheus's `promqltest`: `load`, `eval` and `clear`.
//!
//! Errors and annotations are compared by kind, not by wording. Each instant query is also evaluated as the middle step
//! of a range query.
use super::memory::{Memory, Unsupported};
use crate::eval::{QueryResult, Shape};
use crate::labels::{Labels, NAME};
use crate::storage::STALE;
use crate::syntax::{self, EXPERIMENTAL};
use crate::timing::{self, Timing};
use regex::Regex;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// A reason to skip an eval. This and the next three constants are worded as in the manual.
pub(super) const NATIVE: Unsupported = "reads native histograms";
pub(super) const FLAGGED: Unsupported = "uses experimental functions or syntax";
pub(super) const START_TIMES: Unsupported = "needs the feature flag `use-start-timestamps`";
pub(super) const DELAYED: Unsupported = "needs the feature flag `promql-delayed-name-removal`";

/// Prometheus runs its scripts with `promql-delayed-name-removal`. In each of these files, an eval that contains the
/// given text may rely on labels that are dropped immediately without the flag.
const DROPPED_EARLY: [(&str, &str); 2] = [("name_label_dropping.test", "rate("), ("type_and_unit.test", "+ 1) ")];

/// The relative error that Prometheus's own tests allow.
const TOLERANCE: f64 = 1e-6;

#[derive(Default)]
pub(super) struct Tally {
    pub(super) passed: usize,
    pub(super) skipped: BTreeMap<Unsupported, usize>,
    pub(super) failures: Vec<String>,
}

impl Tally {
    pub(super) fn run(&mut self, file: &str, script: &str) {
        let mut memory = Memory::default();
        for (number, head, body) in commands(script) {
            match head.split_whitespace().next().unwrap() {
                "clear" => memory = Memory::default(),
                "load" | "load_with_nhcb" => load(&mut memory, head, &body),
                _ => match eval(&memory, head, &body) {
                    Ok(None) => self.passed += 1,
                    Ok(Some(why)) => *self.skipped.entry(why).or_default() += 1,
                    Err(_) if DROPPED_EARLY.iter().any(|(name, dropper)| file == *name && head.contains(dropper)) => {
                        *self.skipped.entry(DELAYED).or_default() += 1;
                    }
                    Err(why) => self.failures.push(format!("{file}:{number}: {head}\n    {why}")),
                },
            }
        }
    }
}

/// Splits a script into commands, each with a line number, the command's line, and the lines that belong to it.
fn commands(script: &str) -> Vec<(usize, &str, Vec<&str>)> {
    let mut commands: Vec<(usize, &str, Vec<&str>)> = Vec::new();
    for (at, line) in script.lines().map(str::trim).enumerate() {
        match line.split_whitespace().next() {
            Some("clear" | "load" | "load_with_nhcb" | "eval" | "eval_fail") => {
                commands.push((at + 1, line, Vec::new()))
            }
            Some(word) if !word.starts_with('#') => commands.last_mut().unwrap().2.push(line),
            _ => (),
        }
    }
    commands
}

fn milliseconds(text: &str) -> i64 {
    timing::duration(text).unwrap_or_else(|| (text.parse::<f64>().expect(text) * 1e3) as i64)
}

#[derive(Debug, Clone, Copy)]
enum Point {
    Missing,
    Float(f64),
    Histogram,
}

/// Parses the series at the start of a line, and returns the labels and the remaining text.
fn series(line: &str) -> (Labels, &str) {
    static SERIES: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r#"^([a-zA-Z_:][\w:]*)?\s*(\{(?:"(?:[^"\\]|\\.)*"|[^"{}])*\})?"#).unwrap());
    let found = SERIES.captures(line).unwrap();
    let written = found.get(2).map_or("{}", |labels| labels.as_str());
    // The extra matcher makes even `{}` a valid selector.
    let matchers = syntax::parse_selector(&written.replacen('{', "{__extra__!=\"\",", 1)).expect(line);
    let name = (NAME, found.get(1).map_or("", |name| name.as_str()));
    let labels = matchers.iter().map(|matcher| (matcher.name.as_str(), matcher.value.as_str()));
    (Labels::new([name].into_iter().chain(labels)), &line[found[0].len()..])
}

/// Expands `1 _ stale 2+3x4 5x2 _x3 {{…}}x2`.
fn points(text: &str) -> Vec<Point> {
    static HISTOGRAM: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\{\{.*?\}\}").unwrap());
    let mut points = Vec::new();
    for word in HISTOGRAM.replace_all(text, "H").split_whitespace().take_while(|word| !word.starts_with('#')) {
        let (first, repeats) =
            word.split_once('x').map_or((word, 0), |(first, count)| (first, count.parse().expect(word)));
        if first == "_" {
            points.extend(vec![Point::Missing; repeats.max(1)]);
        } else if first.starts_with('H') {
            points.extend(vec![Point::Histogram; repeats + 1]);
        } else {
            let is_step = |at: &usize| first[*at..].starts_with(['+', '-']) && !first[..*at].ends_with(['e', 'E']);
            let (first, step) = (1..first.len()).find(is_step).map_or((first, "0"), |at| first.split_at(at));
            let first = if first == "stale" { STALE } else { first.parse().expect(word) };
            let step: f64 = step.strip_prefix('+').unwrap_or(step).parse().expect(word);
            points.extend(
                std::iter::successors(Some(first), |value| Some(value + step)).take(repeats + 1).map(Point::Float),
            );
        }
    }
    points
}

fn load(memory: &mut Memory, head: &str, body: &[&str]) {
    let interval = milliseconds(head.split_whitespace().nth(1).unwrap());
    for line in body {
        let (labels, rest) = series(line);
        if rest.starts_with("@st") {
            memory.unsupported.extend((0..100).map(|at| (labels.clone(), at * interval, START_TIMES)));
            continue;
        }
        // `load_with_nhcb` also creates a native histogram from each classic one.
        let base = labels.get(NAME).strip_suffix("_bucket").filter(|_| head.starts_with("load_with_nhcb"));
        let native = base.map(|base| labels.with(NAME, base).with("le", ""));
        for (time, point) in (0..).map(|at| at * interval).zip(points(rest)) {
            match point {
                Point::Missing => continue,
                Point::Float(value) => _ = memory.floats.entry(labels.clone()).or_default().insert(time, value),
                Point::Histogram => memory.unsupported.push((labels.clone(), time, NATIVE)),
            }
            memory.unsupported.extend(native.iter().map(|native| (native.clone(), time, NATIVE)));
        }
    }
}

/// Parses the times and the expression of `eval instant at 1m …` or `eval range from 0 to 1m step 10s …`.
fn query(head: &str) -> (Timing, &str) {
    static HEAD: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"^\w+\s+(?:instant(?:\s+at\s+(\S+))?|range\s+from\s+(\S+)\s+to\s+(\S+)\s+step\s+(\S+))\s+").unwrap()
    });
    let found = HEAD.captures(head).expect(head);
    let time = |group: usize| found.get(group).map_or(0, |time| milliseconds(time.as_str()));
    let timing =
        if found.get(2).is_some() { Timing::range(time(2), time(3), time(4)) } else { Timing::instant(time(1)) };
    (timing.unwrap(), &head[found[0].len()..])
}

/// Runs one eval. Returns `Ok(None)` if it passed, the reason if it was skipped, or an error if it failed.
fn eval(memory: &Memory, head: &str, body: &[&str]) -> Result<Option<Unsupported>, String> {
    let (timing, expression) = query(head);
    let (expects, lines): (Vec<&str>, Vec<&str>) = body.iter().copied().partition(|line| line.starts_with("expect "));
    let expected = |what: &str| expects.iter().find_map(|line| line["expect".len()..].trim_start().strip_prefix(what));
    memory.missed.set(None);
    let result = memory.evaluate(expression, timing);
    if let Some(why) = memory.missed.get() {
        return Ok(Some(why));
    }
    let outcome = match (result, head.starts_with("eval_fail") || expected("fail").is_some()) {
        (Err(error), _) if error.message.ends_with(EXPERIMENTAL) => return Ok(Some(FLAGGED)),
        (Err(error), _) if error.message.contains("is for native histograms") => return Ok(Some(NATIVE)),
        (Err(_), true) => return Ok(None),
        (Err(error), false) => return Err(error.to_string()),
        (Ok(_), true) => return Err("it did not fail".to_owned()),
        (Ok(outcome), false) => outcome,
    };
    for (kind, notes) in [("warn", &outcome.notes.warnings), ("info", &outcome.notes.infos)] {
        if expected(&if notes.is_empty() { kind.to_owned() } else { format!("no_{kind}") }).is_some() {
            return Err(format!("{kind}: {notes:?}"));
        }
    }
    if let Some(text) = expected("string") {
        let text = text.trim();
        let is_same = outcome.shape == Shape::Text(text[1..text.len() - 1].to_owned());
        return if is_same { Ok(None) } else { Err(format!("got {:?}", outcome.shape)) };
    }
    let times = expected("range vector").map_or(timing, |rest| query(&format!("eval range{rest} ")).0);
    let wanted: Vec<Samples> =
        lines.iter().map(|line| expected_samples(line, times)).filter(|(_, all)| !all.is_empty()).collect();
    compare(samples(&outcome, None), wanted.clone(), expected("ordered").is_some())?;
    if timing.is_instant() && lines.first().is_some_and(|line| is_number(line)) != (outcome.shape == Shape::Scalar) {
        return Err(format!("got a {:?}", outcome.shape));
    }
    let depends_on_range = ["range()", "step()", "start()", "end()"].iter().any(|call| expression.contains(call));
    if timing.is_instant() && outcome.shape != Shape::Matrix && !depends_on_range {
        let around = Timing::range(timing.start - 60_000, timing.start + 60_000, 60_000).unwrap();
        let outcome = memory.evaluate(expression, around).map_err(|error| format!("in a range: {error}"))?;
        compare(samples(&outcome, Some(timing.start)), wanted, false).map_err(|why| format!("in a range: {why}"))?;
    }
    Ok(None)
}

type Samples = (Labels, Vec<(i64, f64)>);

fn is_number(line: &str) -> bool {
    line.parse::<f64>().is_ok()
}

fn expected_samples(line: &str, times: Timing) -> Samples {
    let (labels, rest) = if is_number(line) { (Labels::default(), line) } else { series(line) };
    let sample = |(at, point)| match point {
        Point::Missing => None,
        Point::Float(value) => Some((times.at(at), value)),
        // An expected histogram must fail the comparison, so give it a time that no result has.
        Point::Histogram => Some((i64::MIN, 0.0)),
    };
    (labels, points(rest).into_iter().enumerate().filter_map(sample).collect())
}

/// Returns all samples of a result, or only the samples at the time `only`.
fn samples(outcome: &QueryResult, only: Option<i64>) -> Vec<Samples> {
    let all = outcome.series.iter().map(|series| {
        let samples = series.times.iter().copied().zip(series.values.iter().copied());
        (series.labels.clone(), samples.filter(|(time, _)| only.is_none_or(|only| only == *time)).collect::<Vec<_>>())
    });
    all.filter(|(_, samples)| !samples.is_empty()).collect()
}

fn compare(mut got: Vec<Samples>, mut wanted: Vec<Samples>, is_ordered: bool) -> Result<(), String> {
    if !is_ordered {
        got.sort_by(|a, b| a.0.cmp(&b.0));
        wanted.sort_by(|a, b| a.0.cmp(&b.0));
    }
    let is_close = |a: f64, b: f64| {
        a == b || (a.is_nan() && b.is_nan()) || (a - b).abs() < TOLERANCE * (a.abs() + b.abs()).min(f64::MAX)
    };
    let is_same = |(a, b): (&Samples, &Samples)| {
        a.0 == b.0 && a.1.len() == b.1.len() && a.1.iter().zip(&b.1).all(|(a, b)| a.0 == b.0 && is_close(a.1, b.1))
    };
    if got.len() == wanted.len() && got.iter().zip(&wanted).all(is_same) {
        return Ok(());
    }
    let show =
        |all: &[Samples]| all.iter().map(|(labels, samples)| format!("{labels} {samples:?}; ")).collect::<String>();
    Err(format!("got {}\n    expected {}", show(&got), show(&wanted)))
}
