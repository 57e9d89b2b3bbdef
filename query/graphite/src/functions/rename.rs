//! Graphite functions that rename series. Several choose nodes, which are counted from 0: `aliasByNode(web1.cpu.idle,
//! 0, 2)` gives the name `web1.idle`.
use super::super::series::Series;
use super::super::target::{self, Expression};
use super::combine::path_of;
use super::error::InvalidRegex;
use super::{Args, CallError, Context, SERIES, Spec, Type, Value, many, needed, optional, spec};
use regex::{Regex, RegexBuilder};

/// Memory limit for a compiled pattern, in bytes.
const REGEX_BYTES_MAX: usize = 1 << 20;
/// The maximum number of bytes by which one substitution lengthens a name.
pub(super) const GROWTH_BYTES_MAX: usize = 1_024;

pub(super) const ALL: &[Spec] = &[
    spec("alias", "Alias", "Renames the series.", &[SERIES, needed("newName", Type::Text)], |_, a| {
        let name = a.shown(1, "");
        Ok(a.series(0).into_iter().map(|series| Series { name: name.clone(), ..series }).collect())
    }),
    spec(
        "aliasSub",
        "Alias",
        "Replaces matches of a regular expression in the names; \\1 is the first group.",
        &[SERIES, needed("search", Type::Text), needed("replace", Type::Text)],
        |_, a| {
            let substitution = Substitution::new(&a.shown(1, ""), &a.shown(2, ""))?;
            a.series(0)
                .into_iter()
                .map(|series| Ok(Series { name: substitution.apply(&series.name)?, ..series }))
                .collect()
        },
    ),
    spec(
        "aliasByNode",
        "Alias",
        "Names series after the given nodes or tags.",
        &[SERIES, many("nodes", Type::NodeOrTag)],
        by_nodes,
    ),
    spec(
        "aliasByTags",
        "Alias",
        "Names series after the given tags.",
        &[SERIES, many("tags", Type::NodeOrTag)],
        by_nodes,
    ),
    spec("aliasByMetric", "Alias", "Names series after their last node.", &[SERIES], |_, a| {
        Ok(a.series(0).into_iter().map(|series| substr(series, -1, 0)).collect())
    }),
    spec(
        "substr",
        "Special",
        "Names series after a range of their nodes.",
        &[SERIES, optional("start", Type::Node, "0"), optional("stop", Type::Node, "0")],
        |_, a| {
            let start = a.integer(1, 0);
            let stop = a.integer(2, 0);
            Ok(a.series(0).into_iter().map(|series| substr(series, start, stop)).collect())
        },
    ),
];

/// Compiles a user's regular expression within a memory limit.
///
/// # Errors
/// If the expression is invalid or too large. Look-around and backreferences are not supported.
pub(in super::super) fn compile(pattern: &str) -> Result<Regex, InvalidRegex> {
    let built = RegexBuilder::new(pattern).size_limit(REGEX_BYTES_MAX).build();
    built.map_err(|cause| InvalidRegex { pattern: pattern.to_owned(), cause })
}

/// A regular expression and what replaces its matches.
pub(super) struct Substitution {
    regex: Regex,
    replacement: String,
}

impl Substitution {
    pub(super) fn new(pattern: &str, python_replacement: &str) -> Result<Substitution, CallError> {
        Ok(Substitution { regex: compile(pattern)?, replacement: replacement(python_replacement) })
    }

    /// Replaces all matches in a name. Fails if the name grows by more than [`GROWTH_BYTES_MAX`]. Without this limit,
    /// nested calls could make it grow exponentially.
    pub(super) fn apply(&self, name: &str) -> Result<String, CallError> {
        let too_long = || CallError::NameTooLong { limit: GROWTH_BYTES_MAX };
        let mut result = String::new();
        let mut end = 0;
        let groups = self.replacement.matches('$').count();
        for captures in self.regex.captures_iter(name) {
            let Some(found) = captures.get(0) else { continue };
            if groups * found.len() > target::TARGET_BYTES_MAX {
                return Err(too_long());
            }
            result.push_str(&name[end..found.start()]);
            captures.expand(&self.replacement, &mut result);
            end = found.end();
            if result.len() > end + GROWTH_BYTES_MAX {
                return Err(too_long());
            }
        }
        Ok(result + &name[end..])
    }
}

/// Converts a replacement from Python's syntax (`\1`, `\g<name>`) to the regex crate's (`${1}`, `${name}`).
fn replacement(text: &str) -> String {
    let mut made = String::new();
    let mut rest = text;
    while let Some(at) = rest.find(['\\', '$']) {
        made.push_str(&rest[..at]);
        let behind = &rest[at + 1..];
        if rest.as_bytes()[at] == b'$' {
            made.push_str("$$");
            rest = behind;
            continue;
        }
        let digits = behind.len() - behind.trim_start_matches(|c: char| c.is_ascii_digit()).len();
        let named = behind.strip_prefix("g<").and_then(|rest| rest.split_once('>'));
        rest = match named {
            _ if digits > 0 => {
                made.extend(["${", &behind[..digits], "}"]);
                &behind[digits..]
            }
            Some((name, rest)) => {
                made.extend(["${", name, "}"]);
                rest
            }
            None => {
                made.push('\\');
                behind
            }
        };
    }
    made + rest
}

fn by_nodes(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let nodes = args.values(1).to_vec();
    let named = |series: Series| Series { name: key_of(&series, &nodes), ..series };
    Ok(args.series(0).into_iter().map(named).collect())
}

/// Joins the chosen parts of a series with dots. An integer selects a node of the path, and a string selects a tag's
/// value. For `a.b.c;env=x`, the arguments `-1` and `'env'` give `c.x`.
pub(super) fn key_of(series: &Series, nodes: &[Value]) -> String {
    let path = path_of(series);
    let parts: Vec<&str> = path.split(';').next().unwrap_or_default().split('.').collect();
    let tag = |name: &str| series.tags.get(name).cloned().unwrap_or_default();
    let part = |node: &Value| match node {
        Value::Integer(at) => {
            let place = if *at < 0 { parts.len() as i64 + at } else { *at };
            let found = usize::try_from(place).ok().and_then(|place| parts.get(place));
            found.map_or_else(|| tag(&at.to_string()), |part| (*part).to_owned())
        }
        Value::Text(name) => tag(name),
        _ => String::new(),
    };
    nodes.iter().map(part).collect::<Vec<_>>().join(".")
}

/// Returns the first path in a name that is a call: `a.b` for `scale(a.b,2)`.
pub(super) fn first_path(name: &str) -> Option<String> {
    let mut expression = target::parse(name).ok()?;
    loop {
        expression = match expression {
            Expression::Path(path) => return Some(path),
            Expression::Call(mut call) if !call.arguments.is_empty() => call.arguments.swap_remove(0),
            _ => return None,
        };
    }
}

/// Resolves an index as a Python slice does: a negative one counts from the end, and the result is clamped.
pub(super) fn place(at: i64, length: usize) -> usize {
    let at = if at < 0 { length as i64 + at } else { at };
    at.clamp(0, length as i64) as usize
}

/// Names a series after the nodes `start..stop` of the path inside its innermost call. A `stop` of 0 means the end.
fn substr(series: Series, start: i64, stop: i64) -> Series {
    let left = series.name.rfind('(').map_or(0, |at| at + 1);
    let right = series.name.find(')').unwrap_or(series.name.len());
    let clean = series.name.get(left..right.max(left)).unwrap_or_default();
    let nodes: Vec<&str> = clean.split('.').collect();
    let from = place(start, nodes.len());
    let to = if stop == 0 { nodes.len() } else { place(stop, nodes.len()) };
    let name = nodes.get(from..to.max(from)).unwrap_or_default().join(".");
    let name = name.split(',').next().unwrap_or_default().to_owned();
    Series { name, ..series }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_in_replacements_are_those_of_python() {
        for (python, ours) in [("\\1-$x", "${1}-$$x"), ("a\\g<name>b", "a${name}b"), ("\\n", "\\n"), ("", "")] {
            assert_eq!(replacement(python), ours);
        }
        assert!(compile("(?=a)").is_err() && compile("a{1000}{1000}").is_err());
    }

    #[test]
    fn a_call_is_named_by_its_first_path() {
        assert_eq!(first_path("scale(sumSeries(a.b.*,c),2)").as_deref(), Some("a.b.*"));
        assert_eq!(first_path("constantLine(1)"), None);
    }
}
