//! Fills in the parameters of a query: `:name` in SQL, or `$name` in PromQL.
//!
//! A parameter becomes a literal, so user input is always a single value and never query syntax:
//!
//! | query | value | result |
//! |---|---|---|
//! | `user = :name` | the text `o'x` | `user = 'o''x'` |
//! | `10-:n` | the number -3 | `10-(-3)` |
//! | `up{job=$job}` | the text `node` | `up{job="node"}` |
use crate::calendar::Calendar;
use crate::distinct::distinct;
use crate::range::{Range, timestamp};
use regex::Regex;
use std::sync::LazyLock;

/// The parameter `:bucket` is chosen to give a chart about this many points.
const BUCKETS: i64 = 100;

/// The parameter for the name of the reader's time zone.
pub(crate) const TIME_ZONE: &str = "time_zone";

/// The PromQL variables of Grafana, which queries copied from there use: the window of a rate, the step between points,
/// and the length of the time range.
pub(crate) const OF_GRAFANA: [&str; 3] = [RATE_INTERVAL, INTERVAL, RANGE];
/// The PromQL parameter for a range that is long enough to compute a rate.
pub const RATE_INTERVAL: &str = "__rate_interval";
/// The PromQL parameter for the length of a step.
pub const INTERVAL: &str = "__interval";
const RANGE: &str = "__range";
/// The longest time between samples that a rate allows for, in seconds. This is the default interval of both
/// OpenTelemetry and Prometheus.
const SAMPLE_SECONDS: i64 = 60;

/// Matches a parameter in SQL, and also the text that must be skipped although it may contain a colon: a string, a
/// quoted name, a comment or the operator `::`. A quote or comment that is never closed runs to the end.
static SQL_TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"(?s)'[^']*'?|"[^"]*"?|`[^`]*`?|--[^\n]*|/\*.*?(?:\*/|\z)|::|:[A-Za-z_][A-Za-z0-9_]*"#)
        .expect("a constant pattern is valid")
});

/// The value of a parameter.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A string, which is quoted and escaped in the query.
    Text(String),
    /// A number. A whole number is written without a decimal point.
    Number(f64),
    /// A boolean. PromQL has no booleans, and gets 1 or 0.
    Boolean(bool),
    /// A time, µs since 1970 UTC.
    Time(i64),
    /// A duration in seconds.
    Seconds(i64),
}

impl Value {
    /// Returns the value as an SQL literal.
    fn literal(&self) -> String {
        match self {
            Value::Text(text) => metlog_model::sql::string(text),
            Value::Number(number) if number.fract() == 0.0 && number.abs() < 9e15 => format!("{}", *number as i64),
            Value::Number(number) => format!("{number:?}"),
            Value::Boolean(truth) => truth.to_string(),
            Value::Time(micros) => timestamp(*micros),
            Value::Seconds(seconds) => format!("interval '{seconds} seconds'"),
        }
    }

    /// Returns an SQL literal that is safe next to any operator. A negative number gets parentheses, or `10-:n` would
    /// become `10--3`, in which `--` begins a comment.
    fn operand(&self) -> String {
        let literal = self.literal();
        if literal.starts_with('-') { format!("({literal})") } else { literal }
    }

    /// Returns the value as a PromQL literal, or as part of a PromQL string if `is_in_string`.
    pub(crate) fn promql(&self, is_in_string: bool) -> String {
        match self {
            Value::Text(text) if is_in_string => {
                let escape = |(at, c): (usize, char)| match c {
                    '\\' => "\\\\".to_owned(),
                    // A `$` that could begin a parameter is escaped. The result is searched for parameters again, to
                    // fill in the time range, and a `$to` in the value must not be replaced then.
                    '$' if reference_length(&text.as_bytes()[at + 1..]) == 0 => c.to_string(),
                    '$' | '"' | '\'' | '\n' => format!("\\x{:02x}", u32::from(c)),
                    _ => c.to_string(),
                };
                text.char_indices().map(escape).collect()
            }
            Value::Text(_) => format!("\"{}\"", self.promql(true)),
            Value::Boolean(truth) if !is_in_string => u8::from(*truth).to_string(),
            Value::Number(_) | Value::Boolean(_) => self.literal(),
            Value::Time(micros) => (*micros as f64 / 1e6).to_string(),
            Value::Seconds(seconds) => format!("{seconds}s"),
        }
    }
}

/// Returns the parameters that come from the time range: `from`, `to`, and a suitable length for `bucket`.
pub fn of_range(range: &Range) -> Vec<(String, Value)> {
    let of = |name: &str, value| (name.to_owned(), value);
    vec![
        of("from", Value::Time(range.start)),
        of("to", Value::Time(range.end)),
        of("bucket", Value::Seconds(bucket_seconds(range))),
    ]
}

/// Returns the name and value of the parameter [`TIME_ZONE`].
pub fn time_zone(calendar: Calendar) -> (String, Value) {
    (TIME_ZONE.to_owned(), Value::Text(calendar.name()))
}

/// Returns the value of `:bucket` in seconds, which is also PromQL's step.
pub fn bucket_seconds(range: &Range) -> i64 {
    range.bucket_seconds(BUCKETS)
}

/// A query with its parameters filled in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Filled {
    /// The SQL to run.
    pub sql: String,
    /// For each literal, the start and end byte offsets in `sql`, followed by the offsets of the parameter in the
    /// original.
    places: Vec<[usize; 4]>,
    /// The original query, before the parameters were filled in.
    pub(crate) written: String,
}

impl Filled {
    /// Maps a position in `sql` back to the original. Lines and columns start at 1; columns count characters.
    pub fn place(&self, line: u64, column: u64) -> (u64, u64) {
        let at = offset(&self.sql, line, column);
        let mut back = at;
        for [begin, end, was_begin, was_end] in &self.places {
            if at >= *end {
                back = *was_end + (at - end);
            } else if at >= *begin {
                back = *was_begin;
            }
        }
        let before = &self.written[..self.written.floor_char_boundary(back)];
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        (before.matches('\n').count() as u64 + 1, before[line_start..].chars().count() as u64 + 1)
    }
}

fn offset(text: &str, line: u64, column: u64) -> usize {
    let line_start: usize = text.split_inclusive('\n').take(line.saturating_sub(1) as usize).map(str::len).sum();
    let rest = &text[line_start..];
    line_start + rest.char_indices().nth(column.saturating_sub(1) as usize).map_or(rest.len(), |(at, _)| at)
}

/// Returns the names of the parameters in SQL, in order and without duplicates.
pub fn names(sql: &str) -> Vec<&str> {
    distinct(found(sql).into_iter().map(|place| name_at(sql, place)))
}

pub(crate) fn promql_names(text: &str) -> Vec<&str> {
    distinct(found_in_promql(text).into_iter().map(|place| name_at(text, place)))
}

/// Returns true if PromQL has `$name` only inside strings and without braces, as in `{name="mssql$sales"}`. An alert
/// rule treats such a `$name` as plain text, unless the report declares the parameter.
pub fn may_be_text(promql: &str, name: &str) -> bool {
    let places = Vec::from_iter(found_in_promql(promql).into_iter().filter(|place| name_at(promql, *place) == name));
    let is_plain = |&(start, _, is_in_string): &Place| is_in_string && !promql[start..].starts_with("${");
    !places.is_empty() && places.iter().all(is_plain)
}

/// A parameter's position: the offset of the colon or dollar sign, the end offset, and whether it is inside a string.
pub(crate) type Place = (usize, usize, bool);

/// Returns a parameter's name. In Grafana, `${name:regex}` and `${name:pipe}` ask for several values to be joined into
/// a regular expression. metlog always does that, so these suffixes are dropped.
pub(crate) fn name_at(text: &str, (begin, end, _): Place) -> &str {
    let name = text[begin + 1..end].trim_matches(['{', '}']);
    name.strip_suffix(":regex").or(name.strip_suffix(":pipe")).unwrap_or(name)
}

/// Substitutes the parameters that have a value; the rest are left for the engine to report as unknown.
pub fn fill(sql: &str, values: &[(String, Value)]) -> Filled {
    fill_with(sql, |name| Some(value_of(values, name)?.operand()))
}

/// Substitutes parameters like [`fill`]; `write` gives the SQL for a parameter's name.
pub(crate) fn fill_with(sql: &str, write: impl Fn(&str) -> Option<String>) -> Filled {
    substitute(sql, found(sql), |name, _| write(name))
}

fn value_of<'v>(values: &'v [(String, Value)], name: &str) -> Option<&'v Value> {
    values.iter().find(|(known, _)| known == name).map(|(_, value)| value)
}

pub(crate) fn fill_promql(text: &str, values: &[(String, Value)]) -> Filled {
    substitute(text, found_in_promql(text), |name, is_in_string| {
        Some(value_of(values, name).cloned().or_else(|| of_grafana(name, values))?.promql(is_in_string))
    })
}

fn of_grafana(name: &str, values: &[(String, Value)]) -> Option<Value> {
    let seconds = match (name, ["bucket", "from", "to"].map(|name| value_of(values, name))) {
        // The window of a rate is one sample longer than the step, so that no increase falls between two windows. It
        // also spans at least four samples, since a rate needs several.
        (RATE_INTERVAL, [Some(Value::Seconds(step)), ..]) => (step + SAMPLE_SECONDS).max(4 * SAMPLE_SECONDS),
        (INTERVAL, [Some(Value::Seconds(step)), ..]) => *step,
        (RANGE, [_, Some(Value::Time(from)), Some(Value::Time(to))]) => ((to - from) / 1_000_000).max(1),
        _ => return None,
    };
    Some(Value::Seconds(seconds))
}

/// Formats several values as the list for SQL's `in (…)`.
pub(crate) fn sql_list(values: &[Value]) -> String {
    if values.is_empty() { "null".to_owned() } else { values.iter().map(Value::operand).collect::<Vec<_>>().join(", ") }
}

/// Formats several values as a regular expression for PromQL's `=~`.
pub(crate) fn promql_list(values: &[Value]) -> Value {
    let escaped = values.iter().map(|value| match value {
        Value::Text(text) => regex::escape(text),
        other => regex::escape(&other.literal()),
    });
    // An empty list must match nothing. `.^` never matches, since no text has a character before its start.
    Value::Text(if values.is_empty() { ".^".to_owned() } else { escaped.collect::<Vec<_>>().join("|") })
}

fn substitute(sql: &str, places: Vec<Place>, write: impl Fn(&str, bool) -> Option<String>) -> Filled {
    let mut filled = Filled { sql: String::with_capacity(sql.len()), places: Vec::new(), written: sql.to_owned() };
    let mut copied = 0;
    for place @ (begin, end, is_in_string) in places {
        let Some(written) = write(name_at(sql, place), is_in_string) else { continue };
        filled.sql.push_str(&sql[copied..begin]);
        let start = filled.sql.len();
        filled.sql.push_str(&written);
        filled.places.push([start, filled.sql.len(), begin, end]);
        copied = end;
    }
    filled.sql.push_str(&sql[copied..]);
    filled
}

/// Finds the parameters in SQL. A colon directly after a name, a number or `]` belongs to a slice, as in `list[1:n]`.
pub(crate) fn found(sql: &str) -> Vec<Place> {
    let is_slice = |at: usize| sql[..at].ends_with(|c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | ']'));
    let names = SQL_TOKEN.find_iter(sql).filter(|token| token.as_str().starts_with(':') && token.as_str() != "::");
    names.filter(|name| !is_slice(name.start())).map(|name| (name.start(), name.end(), false)).collect()
}

/// Returns the length of the parameter name at the start of `text`, or 0 if there is none.
fn name_length(text: &[u8]) -> usize {
    let length = text.iter().take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_').count();
    let is_of_grafana = OF_GRAFANA.iter().any(|name| name.as_bytes() == &text[..length]);
    if is_of_grafana || text.first().is_some_and(u8::is_ascii_alphabetic) { length } else { 0 }
}

/// Returns the length of the reference after a dollar sign: `name`, `{name}` or `{name:format}`. Returns 0 if there is
/// none.
fn reference_length(text: &[u8]) -> usize {
    let Some(inner) = text.strip_prefix(b"{").filter(|inner| name_length(inner) > 0) else { return name_length(text) };
    let length = inner.iter().take_while(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b':')).count();
    if inner.get(length) == Some(&b'}') { length + 2 } else { 0 }
}

/// Finds the parameters in PromQL. As in Grafana, a label matcher's string may hold a parameter. In other strings,
/// `$name` is left alone, since `label_replace` uses that syntax for the groups of its regular expression.
pub(crate) fn found_in_promql(text: &str) -> Vec<Place> {
    let bytes = text.as_bytes();
    let mut found = Vec::new();
    let mut at = 0;
    let mut is_in_braces = false;
    // The byte that ends the string or comment around `at`, if there is one.
    let mut closing = None;
    while let Some(&byte) = bytes.get(at) {
        let is_in_string = matches!(closing, Some(b'"' | b'\''));
        match byte {
            _ if closing == Some(byte) => closing = None,
            b'\\' if is_in_string => at += 1,
            b'$' if closing.is_none() || (is_in_string && is_in_braces) => match reference_length(&bytes[at + 1..]) {
                0 => (),
                length => {
                    found.push((at, at + 1 + length, is_in_string));
                    at += length;
                }
            },
            _ if closing.is_some() => (),
            b'"' | b'\'' | b'`' => closing = Some(byte),
            b'#' => closing = Some(b'\n'),
            b'{' | b'}' => is_in_braces = byte == b'{',
            _ => (),
        }
        at += 1;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values() -> Vec<(String, Value)> {
        vec![
            ("a".to_owned(), Value::Text("o'x; drop".to_owned())),
            ("n".to_owned(), Value::Number(2.5)),
            ("at".to_owned(), Value::Time(0)),
        ]
    }

    #[test]
    fn a_value_is_one_literal_whatever_it_holds() {
        assert_eq!(
            fill("select :a, :n, :at", &values()).sql,
            "select 'o''x; drop', 2.5, timestamptz '1970-01-01T00:00:00Z'"
        );
        let hostile = vec![("a".to_owned(), Value::Text("'' or 1=1 --\n'\\".to_owned()))];
        assert_eq!(fill("x = :a", &hostile).sql, "x = ''''' or 1=1 --\n''\\'");
        let negative = [("n".to_owned(), Value::Number(-3.0))];
        assert_eq!(fill("10-:n", &negative).sql, "10-(-3)");
        assert_eq!(Value::Number(1e300).literal(), "1e300");
        assert_eq!(Value::Seconds(60).literal(), "interval '60 seconds'");
    }

    #[test]
    fn what_only_looks_like_a_parameter_stays() {
        for sql in
            ["':a'", "\":a\"", "-- :a\n", "/* :a */", "x::a", "'it''s :a'", ":unknown", "x[1:n]", "'open :a", "12:30"]
        {
            assert_eq!(fill(sql, &values()).sql, sql);
        }
        assert_eq!(names("select :a, ':b', :a, :c::int"), ["a", "c"]);
        assert_eq!(names("/* :a\n*/ :b /**/ `:c` :d -- :e\n:f x[1]:g ö:h /*/ :i"), ["b", "d", "f", "h"]);
    }

    #[test]
    fn promql_has_parameters_in_matchers_and_outside_strings() {
        let text = r#"label_replace(a:b{c=$a, d=~'x\'$a$'}[$each] @ $at, "e", "$a", "", `$n`) > $n # $other"#;
        assert_eq!(promql_names(text), ["a", "each", "at", "n"]);
        let mut values = values();
        values[0].1 = Value::Text("\"}\\ $n $".to_owned());
        values.push(("each".to_owned(), Value::Seconds(90)));
        let filled = fill_promql(text, &values).sql;
        let expected = r#"label_replace(a:b{c="\x22}\\ \x24n $", d=~'x\'\x22}\\ \x24n $$'}[90s] @ 0, "e", "$a", "", `$n`) > 2.5 # $other"#;
        assert_eq!(filled, expected);
        assert_eq!(fill_promql(&filled, &values).sql, expected);
    }

    #[test]
    fn a_name_in_promql_may_be_in_braces() {
        let text = r#"a{b="${a}x", c=~"${a:regex}", d=${a}, e="$a${1}", f="${a:csv}"} > ${n}"#;
        assert_eq!(promql_names(text), ["a", "a:csv", "n"]);
        let values = [("a".to_owned(), Value::Text("${n}".to_owned())), ("n".to_owned(), Value::Number(1.0))];
        let expected = r#"a{b="\x24{n}x", c=~"\x24{n}", d="\x24{n}", e="\x24{n}${1}", f="${a:csv}"} > 1"#;
        assert_eq!(fill_promql(text, &values).sql, expected);
    }

    #[test]
    fn rate_interval_covers_the_step_and_several_samples() {
        let filled = |from: &str| {
            let values = of_range(&Range::read(from, "now", 0).unwrap());
            fill_promql("$__rate_interval $__interval $__range $__other", &values).sql
        };
        assert_eq!([filled("-5m"), filled("-7d")], ["240s 5s 300s $__other", "7260s 7200s 604800s $__other"]);
    }

    #[test]
    fn places_lead_back_to_what_was_written() {
        let written = "select :a, ö,\n  :n + wrong";
        let filled = fill(written, &values());
        let place = |what: &str| {
            let at = filled.sql.find(what).unwrap();
            let before = &filled.sql[..at];
            let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
            filled.place(before.matches('\n').count() as u64 + 1, before[line_start..].chars().count() as u64 + 1)
        };
        assert_eq!(
            [place("select"), place("x; drop"), place("ö"), place("2.5"), place("wrong")],
            [(1, 1), (1, 8), (1, 12), (2, 3), (2, 8)]
        );
        assert_eq!(filled.place(99, 99), (2, 13), "beyond the end");
    }
}
