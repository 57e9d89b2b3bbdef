//! Parses selectors, and what may follow an operand: a range or subquery, `offset` and `@`.
use super::cursor::Cursor;
use super::{Parser, type_name};
use crate::labels::{Comparison, Matcher, NAME};
use crate::timing::Millis;
use crate::tree::{Expression, Range, Samples, Shift, Vector};
use metlog_engine::Error;

/// The default step of a subquery in milliseconds, which is Prometheus's default evaluation interval.
const SUBQUERY_STEP: Millis = 60_000;

/// Keywords that cannot be the name of a metric.
const RESERVED: [&str; 6] = ["bool", "on", "ignoring", "group_left", "group_right", "atan2"];

const COMPARISONS: [(&str, Comparison); 4] = [
    ("=~", Comparison::Matches),
    ("!~", Comparison::NotMatches),
    ("!=", Comparison::NotEqual),
    ("=", Comparison::Equal),
];

impl Parser<'_> {
    /// Parses the rest of a selector, after the optional name. `start` is where the selector began, for errors.
    pub(super) fn selector(&mut self, name: Option<&str>, start: Cursor<'_>) -> Result<Vector, Error> {
        if RESERVED.iter().any(|word| name.is_some_and(|name| name.eq_ignore_ascii_case(word))) {
            return Err(start.expected("an expression"));
        }
        let mut matchers = if self.cursor.take("{") { self.list("}", Self::matcher)? } else { Vec::new() };
        if let Some(name) = name {
            if matchers.iter().any(|matcher| matcher.name == NAME) {
                return Err(start.error("the metric's name is given twice"));
            }
            matchers.insert(0, Matcher::new(NAME, Comparison::Equal, name)?);
        }
        if matchers.iter().all(|matcher| matcher.accepts("")) {
            return Err(start.error("a selector needs a name, or a matcher that does not match the empty string"));
        }
        Ok(Vector::Select(matchers, Shift::default()))
    }

    fn matcher(&mut self) -> Result<Matcher, Error> {
        let is_quoted = ["\"", "'", "`"].iter().any(|quote| self.cursor.is_at(quote));
        let name = self.label()?;
        match self.cursor.take_any(&COMPARISONS) {
            None if is_quoted => Matcher::new(NAME, Comparison::Equal, &name),
            None => Err(self.cursor.expected("`=`, `!=`, `=~` or `!~`")),
            Some(comparison) => {
                let at = self.cursor;
                let value = self.cursor.string()?.ok_or_else(|| at.expected("a string in quotes"))?;
                Matcher::new(&name, comparison, &value).map_err(|error| at.error(error.message))
            }
        }
    }

    /// Parses any ranges, `offset` and `@` after an operand, and applies them to the operand. `is_bracketed` means that
    /// the operand was in parentheses, in which case only a subquery can follow directly.
    pub(super) fn modifiers(&mut self, mut operand: Expression, mut is_bracketed: bool) -> Result<Expression, Error> {
        loop {
            self.reject_experimental(&["anchored", "smoothed"])?;
            let at = self.cursor;
            if self.cursor.take("[") {
                operand = Expression::Range(self.range(operand, is_bracketed, at)?);
                is_bracketed = false;
                continue;
            }
            let Some(word) = self.cursor.take_any(&[("offset", "offset"), ("@", "@")]) else { return Ok(operand) };
            let shift = match &mut operand {
                Expression::Vector(Vector::Select(_, shift)) | Expression::Range(Range { shift, .. })
                    if !is_bracketed =>
                {
                    shift
                }
                _ => return Err(at.error(format!("`{word}` must follow a selector or a subquery"))),
            };
            let before = match word {
                "@" => shift.at.replace(self.fixed_time()?),
                _ => shift.offset.replace(self.offset()?),
            };
            if before.is_some() {
                return Err(at.error(format!("`{word}` is given twice")));
            }
        }
    }

    /// Parses the rest of `[5m]` or `[5m:10s]`, after the opening bracket.
    fn range(&mut self, operand: Expression, is_bracketed: bool, at: Cursor<'_>) -> Result<Range, Error> {
        let length = self.length()?;
        let step = match self.cursor.take(":") {
            true if self.cursor.is_at("]") => Some(SUBQUERY_STEP),
            true => Some(self.length()?),
            false => None,
        };
        self.cursor.expect("]")?;
        let samples = match (operand, step) {
            (Expression::Vector(inner), Some(step)) => Samples::Subquery(Box::new(inner), step),
            (Expression::Vector(Vector::Select(matchers, shift)), None) if !is_bracketed => {
                if shift != Shift::default() {
                    return Err(at.error("a range must come before `offset` and `@`"));
                }
                Samples::Stored(matchers)
            }
            (Expression::Vector(_), None) => {
                return Err(at.error("only a selector takes a range; for a subquery, add a colon, as in `[5m:]`"));
            }
            (other, _) => return Err(at.error(format!("a range needs an instant vector, not {}", type_name(&other)))),
        };
        Ok(Range { samples, length, shift: Shift::default() })
    }
}
