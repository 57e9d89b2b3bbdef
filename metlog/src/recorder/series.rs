//! The handles behind the `metrics` crate's `Counter`, `Gauge` and `Histogram`. Each call on a handle sends one statsd
//! value.
//!
//! [`Count`] implements a counter, [`Level`] and [`LabelledLevel`] a gauge, and [`Times`] a histogram. Each of the four
//! holds a [`Line`], which is the text that all statsd lines of one series have in common.
use crate::outcome::Outcome;
use crate::statsd::{Form, Quantity, clean};
use crate::trace::ClientRef;
use metrics::{CounterFn, GaugeFn, HistogramFn, Key, Unit};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

/// A histogram's unit. The unit is coded in one byte, so that the histograms with one name can share it in an atomic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Scale(u8);

impl Scale {
    pub const SECONDS: Scale = Scale(0);
    const MILLISECONDS: Scale = Scale(1);
    const MICROSECONDS: Scale = Scale(2);
    const NANOSECONDS: Scale = Scale(3);
    /// Any unit that is not a time. Such values are sent unchanged.
    const NOT_A_TIME: Scale = Scale(4);

    pub fn from_unit(unit: Unit) -> Scale {
        match unit {
            Unit::Seconds => Scale::SECONDS,
            Unit::Milliseconds => Scale::MILLISECONDS,
            Unit::Microseconds => Scale::MICROSECONDS,
            Unit::Nanoseconds => Scale::NANOSECONDS,
            _ => Scale::NOT_A_TIME,
        }
    }

    pub fn code(self) -> u8 {
        self.0
    }

    /// Converts to milliseconds, rounded to the nanosecond. `None` if the unit is not a time.
    fn millis(code: u8, value: f64) -> Option<f64> {
        let millis_per_unit = match Scale(code) {
            Scale::SECONDS => 1e3,
            Scale::MILLISECONDS => 1.0,
            Scale::MICROSECONDS => 1e-3,
            Scale::NANOSECONDS => 1e-6,
            _ => return None,
        };
        let millis = value * millis_per_unit;
        let rounded = (millis * 1e6).round() / 1e6;
        Some(if rounded.is_finite() { rounded } else { millis })
    }
}

/// The preformatted text before and after a series' values, and the client that sends them. The client adds its
/// configured prefix to the name.
#[derive(Debug)]
pub(super) struct Line {
    client: ClientRef,
    /// The sanitized name and its colon.
    head: String,
    /// The tag section: empty, or `|#key:value,…`.
    tags: String,
}

impl Line {
    pub fn new(client: ClientRef, key: &Key) -> Line {
        let mut tags = String::new();
        for label in key.labels() {
            tags.push_str(if tags.is_empty() { "|#" } else { "," });
            tags.push_str(&clean(label.key(), ",:=|"));
            tags.push(':');
            tags.push_str(&clean(label.value(), ",|"));
        }
        Line { client, head: format!("{}:", clean(&key.name().replace("::", "."), ":|@#")), tags }
    }

    fn send(&self, value: Quantity, form: Form) -> Outcome {
        let sent = self
            .client
            .with(|emitter| emitter.statsd.as_ref().map(|statsd| statsd.send(form, &self.head, value, &self.tags)));
        sent.flatten().unwrap_or(Outcome::Off)
    }

    fn count_dropped(&self) {
        self.client.with(|emitter| {
            if emitter.statsd.is_some() {
                emitter.pipes.current().count_dropped();
            }
        });
    }

    fn is_timed(&self, name: &str) -> bool {
        self.client.with(|emitter| emitter.is_timed(name)).unwrap_or_default()
    }
}

/// A counter.
#[derive(Debug)]
pub(super) struct Count {
    line: Line,
    /// The counter's running total. `absolute` sends the difference between its value and this total.
    total: AtomicU64,
    /// True if the recorder caches this counter, so that the next use of its name finds the same total.
    is_cached: bool,
}

impl Count {
    pub fn new(line: Line, is_cached: bool) -> Count {
        Count { line, total: AtomicU64::new(0), is_cached }
    }
}

impl CounterFn for Count {
    fn increment(&self, value: u64) {
        self.total.fetch_add(value, Ordering::Relaxed);
        self.line.send(Quantity::Unsigned(value), Form::Count);
    }

    fn absolute(&self, value: u64) {
        if !self.is_cached {
            // The previous total is unknown, so the whole value would be counted again at each call.
            self.line.count_dropped();
            return;
        }
        let before = self.total.fetch_max(value, Ordering::Relaxed);
        if value <= before {
            return;
        }
        let increase = value - before;
        let outcome = self.line.send(Quantity::Unsigned(increase), Form::Count);
        if outcome != Outcome::Queued {
            // The increase was not sent, so the next absolute value must include it.
            self.total.fetch_sub(increase, Ordering::Relaxed);
        }
    }
}

/// A gauge without labels. Increments and decrements are sent as deltas, which the listener adds up.
#[derive(Debug)]
pub(super) struct Level(Line);

impl Level {
    pub fn new(line: Line) -> Level {
        Level(line)
    }
}

impl GaugeFn for Level {
    fn increment(&self, value: f64) {
        self.0.send(Quantity::Float(value), Form::Delta);
    }

    fn decrement(&self, value: f64) {
        self.0.send(Quantity::Float(-value), Form::Delta);
    }

    fn set(&self, value: f64) {
        self.0.send(Quantity::Float(value), Form::Gauge);
    }
}

/// A gauge with labels. Labels become DogStatsD tags, and DogStatsD has no gauge deltas: `g:-1|g|#a:b` would set the
/// gauge to -1. So the gauge's value is kept here, and each change sends the new absolute value.
#[derive(Debug)]
pub(super) struct LabelledLevel {
    line: Line,
    /// The gauge's value, as the bits of a finite `f64`.
    value: AtomicU64,
    /// True if the recorder caches this gauge, so that the next use of its name finds the same value.
    is_cached: bool,
}

impl LabelledLevel {
    pub fn new(line: Line, is_cached: bool) -> LabelledLevel {
        LabelledLevel { line, value: AtomicU64::new(0.0_f64.to_bits()), is_cached }
    }

    /// Applies `change` to the value, and sends the new value. A result that is not finite is dropped instead.
    fn update(&self, change: impl Fn(f64) -> f64) {
        let changed = |bits| Some(change(f64::from_bits(bits))).filter(|value| value.is_finite()).map(f64::to_bits);
        let updated = self.value.fetch_update(Ordering::Relaxed, Ordering::Relaxed, changed);
        if updated.is_err() {
            return self.line.count_dropped();
        }
        let Line { client, head, tags } = &self.line;
        let read = || f64::from_bits(self.value.load(Ordering::Relaxed));
        client.with(|emitter| {
            if let Some(statsd) = &emitter.statsd {
                statsd.send_latest(head, read, tags);
            }
        });
    }
}

impl GaugeFn for LabelledLevel {
    fn increment(&self, value: f64) {
        if !self.is_cached {
            // The gauge's earlier value is unknown, so the sum would be wrong.
            return self.line.count_dropped();
        }
        self.update(|before| before + value);
    }

    fn decrement(&self, value: f64) {
        self.increment(-value);
    }

    fn set(&self, value: f64) {
        self.update(|_| value);
    }
}

/// A histogram. Times are sent as statsd timers in milliseconds, and other values as statsd histograms.
#[derive(Debug)]
pub(super) struct Times {
    line: Line,
    /// The name before sanitizing, which is looked up in `disabled_timers`.
    name: String,
    /// The [`Scale::code`] of the unit, which changes if the program describes the histogram later.
    scale: Arc<AtomicU8>,
}

impl Times {
    pub fn new(line: Line, name: &str, scale: Arc<AtomicU8>) -> Times {
        Times { line, name: name.to_owned(), scale }
    }
}

impl HistogramFn for Times {
    fn record(&self, value: f64) {
        if !self.line.is_timed(&self.name) {
            return;
        }
        match Scale::millis(self.scale.load(Ordering::Relaxed), value) {
            // A statsd timer cannot be negative, so a negative time is sent as a histogram value.
            Some(millis) if !millis.is_sign_negative() || millis.is_nan() => {
                self.line.send(Quantity::Float(millis), Form::Millis)
            }
            Some(millis) => self.line.send(Quantity::Float(millis), Form::Histogram),
            None => self.line.send(Quantity::Float(value), Form::Histogram),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_become_milliseconds() {
        let millis = |unit, value| Scale::millis(Scale::from_unit(unit).code(), value);
        assert_eq!(millis(Unit::Seconds, 0.0123), Some(12.3), "not 12.299999999999999");
        assert_eq!(millis(Unit::Milliseconds, 0.5), Some(0.5));
        assert_eq!(millis(Unit::Microseconds, 1_234.0), Some(1.234));
        assert_eq!(millis(Unit::Nanoseconds, 7.0), Some(0.000_007));
        assert_eq!(millis(Unit::Seconds, 1e300), Some(1e303));
        assert_eq!(millis(Unit::Bytes, 7.0), None);
    }
}
