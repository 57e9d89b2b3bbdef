//! Parses durations, including arithmetic such as `[2 * step()]`. A duration does not depend on data, so the parser
//! computes its value.
use super::Parser;
use super::cursor::Cursor;
use super::operators::{INFIXES, Infix, POWER};
use crate::timing::{TIME_MAX, seconds};
use crate::tree::Operator;
use metlog_engine::Error;

/// The longest duration in seconds, as in Prometheus: about 292 years.
const SECONDS_MAX: f64 = i64::MAX as f64 / 1e9;

/// The number of operators at the start of [`INFIXES`] that durations support: `+`, `-`, `*`, `/`, `%` and `^`.
const ARITHMETIC: usize = 6;

impl Parser<'_> {
    /// Parses the length of a range or of a subquery's step, in milliseconds.
    pub(super) fn length(&mut self) -> Result<i64, Error> {
        let at = self.cursor;
        match milliseconds(self.duration(0)?, at)? {
            ..=0 => Err(at.error("the duration must be greater than 0")),
            length => Ok(length),
        }
    }

    /// Parses the duration after `offset`, in milliseconds. Operators are part of the duration only inside parentheses,
    /// so `a offset 1m * 2` doubles the values and not the offset.
    pub(super) fn offset(&mut self) -> Result<i64, Error> {
        let at = self.cursor;
        let sign = self.sign().unwrap_or(1.0);
        milliseconds(sign * self.single_duration()?, at)
    }

    /// Parses the time after `@`, in milliseconds since 1970.
    pub(super) fn fixed_time(&mut self) -> Result<i64, Error> {
        let at = self.cursor;
        if let Some(time) = self.cursor.take_any(&[("start", self.timing.start), ("end", self.timing.end)]) {
            return self.no_arguments(time);
        }
        let sign = self.sign().unwrap_or(1.0);
        let time = self.cursor.number()?.ok_or_else(|| at.expected("seconds since 1970, `start()` or `end()`"))?;
        let time = (sign * time * 1e3).round();
        if time.abs() <= TIME_MAX as f64 { Ok(time as i64) } else { Err(at.error("the time is out of range")) }
    }

    fn sign(&mut self) -> Option<f64> {
        self.cursor.take_any(&[("-", -1.0), ("+", 1.0)])
    }

    fn no_arguments<T>(&mut self, value: T) -> Result<T, Error> {
        self.cursor.expect("(")?;
        self.cursor.expect(")").map(|()| value)
    }

    /// Parses a duration in seconds, consuming only operators with a precedence of at least `least`.
    fn duration(&mut self, least: u8) -> Result<f64, Error> {
        let mut left = self.nested(|parser| match parser.sign() {
            Some(sign) => Ok(sign * parser.duration(POWER)?),
            None => parser.single_duration(),
        })?;
        while let Some((Infix::Value(operator), right_least)) = self.infix(&INFIXES[..ARITHMETIC], least)? {
            let at = self.cursor;
            let right = self.nested(|parser| parser.duration(right_least))?;
            if right == 0.0 && matches!(operator, Operator::Divide | Operator::Remainder) {
                return Err(at.error("division by zero"));
            }
            left = operator.apply(left, right);
        }
        Ok(left)
    }

    fn single_duration(&mut self) -> Result<f64, Error> {
        let timing = self.timing;
        if let Some(length) = self.cursor.take_any(&[("step", timing.step), ("range", timing.end - timing.start)]) {
            return self.no_arguments(seconds(length));
        }
        let duration = if let Some(is_min) = self.cursor.take_any(&[("min_of", true), ("max_of", false)]) {
            self.cursor.expect("(")?;
            let first = self.duration(0)?;
            self.cursor.expect(",")?;
            let second = self.duration(0)?;
            if first.is_nan() || (if is_min { first < second } else { first > second }) { first } else { second }
        } else if self.cursor.take("(") {
            self.duration(0)?
        } else {
            return self.cursor.number()?.ok_or_else(|| self.cursor.expected("a duration such as `5m`"));
        };
        self.cursor.expect(")").map(|()| duration)
    }
}

/// Converts seconds to milliseconds. Fractions of a millisecond are dropped, but only after rounding to µs, so that a
/// floating-point error cannot lose a whole millisecond.
fn milliseconds(seconds: f64, at: Cursor<'_>) -> Result<i64, Error> {
    match seconds.abs() <= SECONDS_MAX {
        true => Ok((seconds * 1e6).round() as i64 / 1_000),
        false => Err(at.error("the duration is out of range")),
    }
}
