//! The handles behind the `metrics` crate's `Counter`, `Gauge` and `Histogram`. Each call on a handle sends one statsd
//! value.
//!
//! Each series has a [`LineSender`], which holds the text that all of the series' statsd lines have in common:
//! `logins:` and `|#region:eu` in the line `logins:1|c|#region:eu`.
use crate::outcome::Outcome;
use crate::statsd::{Form, Quantity, clean};
use crate::trace::ClientRef;
use metrics::{CounterFn, GaugeFn, HistogramFn, Key, Unit};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

const NANOS_PER_MILLI: f64 = 1e6;
// The characters that would end a part of a statsd line, and are therefore replaced with `_`.
const NAME_DELIMITERS: &str = ":|@#";
const TAG_KEY_DELIMITERS: &str = ",:=|";
const TAG_VALUE_DELIMITERS: &str = ",|";

/// Whether the recorder caches a series. Only a cached series keeps its value from one use of a macro to the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Caching {
    Cached,
    /// The cache was full, so each use of a macro creates the series again.
    Uncached,
}

/// A histogram's unit. The unit is coded in one byte, so that the histograms with one name can share it in an atomic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct HistogramUnit(u8);

impl HistogramUnit {
    pub(super) const SECONDS: HistogramUnit = HistogramUnit(0);
    const MILLISECONDS: HistogramUnit = HistogramUnit(1);
    const MICROSECONDS: HistogramUnit = HistogramUnit(2);
    const NANOSECONDS: HistogramUnit = HistogramUnit(3);
    /// Any unit that is not a time. Such values are sent unchanged.
    const NOT_A_TIME: HistogramUnit = HistogramUnit(4);

    pub(super) fn from_unit(unit: Unit) -> HistogramUnit {
        match unit {
            Unit::Seconds => HistogramUnit::SECONDS,
            Unit::Milliseconds => HistogramUnit::MILLISECONDS,
            Unit::Microseconds => HistogramUnit::MICROSECONDS,
            Unit::Nanoseconds => HistogramUnit::NANOSECONDS,
            _ => HistogramUnit::NOT_A_TIME,
        }
    }

    pub(super) fn code(self) -> u8 {
        self.0
    }

    /// Converts to milliseconds, rounded to the nanosecond. `None` if the unit is not a time.
    fn millis(code: u8, value: f64) -> Option<f64> {
        let millis_per_unit = match HistogramUnit(code) {
            HistogramUnit::SECONDS => 1e3,
            HistogramUnit::MILLISECONDS => 1.0,
            HistogramUnit::MICROSECONDS => 1e-3,
            HistogramUnit::NANOSECONDS => 1e-6,
            _ => return None,
        };
        let millis = value * millis_per_unit;
        // Rounding removes float noise, so that 0.0123 s is sent as 12.3. For a huge value the product overflows.
        let rounded = (millis * NANOS_PER_MILLI).round() / NANOS_PER_MILLI;
        Some(if rounded.is_finite() { rounded } else { millis })
    }
}

/// The preformatted text before and after a series' values, and the client that sends them. The client adds its
/// configured prefix to the name.
#[derive(Debug)]
pub(super) struct LineSender {
    client: ClientRef,
    /// The sanitized name and its colon.
    head: String,
    /// The tag section: empty, or `|#key:value,…`.
    tags: String,
}

impl LineSender {
    pub(super) fn new(client: ClientRef, key: &Key) -> LineSender {
        let mut tags = String::new();
        for label in key.labels() {
            tags.push_str(if tags.is_empty() { "|#" } else { "," });
            tags.push_str(&clean(label.key(), TAG_KEY_DELIMITERS));
            tags.push(':');
            tags.push_str(&clean(label.value(), TAG_VALUE_DELIMITERS));
        }
        let name = clean(&key.name().replace("::", "."), NAME_DELIMITERS);
        LineSender { client, head: format!("{name}:"), tags }
    }

    /// Queues one line. `form` selects the line's statsd type, such as `|c` for `Form::Count`.
    fn send(&self, value: Quantity, form: Form) -> Outcome {
        let sent = self.client.with(|emitter| match &emitter.statsd {
            Some(statsd) => statsd.send(form, &self.head, value, &self.tags),
            None => Outcome::Off,
        });
        sent.unwrap_or(Outcome::Off)
    }

    /// Counts a value that cannot be sent in the client's statistics, if statsd is on.
    fn count_dropped(&self) {
        self.client.with(|emitter| {
            if emitter.statsd.is_some() {
                emitter.pipes.current().count_dropped();
            }
        });
    }

    /// True if statsd is on, and the option `disabled_timers` does not cover this name.
    fn is_timed(&self, name: &str) -> bool {
        self.client.with(|emitter| emitter.is_timed(name)).unwrap_or_default()
    }
}

/// A counter.
#[derive(Debug)]
pub(super) struct CounterSeries {
    sender: LineSender,
    /// The counter's running total. `absolute` sends the difference between its value and this total.
    total: AtomicU64,
    caching: Caching,
}

impl CounterSeries {
    pub(super) fn new(sender: LineSender, caching: Caching) -> CounterSeries {
        CounterSeries { sender, total: AtomicU64::new(0), caching }
    }
}

impl CounterFn for CounterSeries {
    fn increment(&self, value: u64) {
        self.total.fetch_add(value, Ordering::Relaxed);
        self.sender.send(Quantity::Unsigned(value), Form::Count);
    }

    fn absolute(&self, value: u64) {
        if self.caching == Caching::Uncached {
            // The previous total is unknown, so the whole value would be counted again at each call.
            self.sender.count_dropped();
            return;
        }
        let before = self.total.fetch_max(value, Ordering::Relaxed);
        if value <= before {
            return;
        }
        let increase = value - before;
        let outcome = self.sender.send(Quantity::Unsigned(increase), Form::Count);
        if outcome != Outcome::Queued {
            // The increase was not sent, so the next absolute value must include it.
            self.total.fetch_sub(increase, Ordering::Relaxed);
        }
    }
}

/// A gauge without labels. Increments and decrements are sent as deltas, which the listener adds up.
#[derive(Debug)]
pub(super) struct GaugeSeries {
    sender: LineSender,
}

impl GaugeSeries {
    pub(super) fn new(sender: LineSender) -> GaugeSeries {
        GaugeSeries { sender }
    }
}

impl GaugeFn for GaugeSeries {
    fn increment(&self, value: f64) {
        self.sender.send(Quantity::Float(value), Form::Delta);
    }

    fn decrement(&self, value: f64) {
        self.sender.send(Quantity::Float(-value), Form::Delta);
    }

    fn set(&self, value: f64) {
        self.sender.send(Quantity::Float(value), Form::Gauge);
    }
}

/// A gauge with labels. Labels become DogStatsD tags, and DogStatsD has no gauge deltas: `g:-1|g|#a:b` would set the
/// gauge to -1. So the gauge's value is kept here, and each change sends the new absolute value.
#[derive(Debug)]
pub(super) struct LabelledGaugeSeries {
    sender: LineSender,
    /// The gauge's value, as the bits of a finite `f64`.
    value: AtomicU64,
    caching: Caching,
}

impl LabelledGaugeSeries {
    pub(super) fn new(sender: LineSender, caching: Caching) -> LabelledGaugeSeries {
        LabelledGaugeSeries { sender, value: AtomicU64::new(0.0_f64.to_bits()), caching }
    }

    /// Applies `change` to the value, and sends the new value. A result that is not finite is dropped instead.
    fn update(&self, change: impl Fn(f64) -> f64) {
        #[allow(deprecated, reason = "the oldest supported Rust lacks `try_update`")]
        let updated = self.value.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |bits| {
            let value = change(f64::from_bits(bits));
            if value.is_finite() { Some(value.to_bits()) } else { None }
        });
        if updated.is_err() {
            return self.sender.count_dropped();
        }
        // `send_latest` reads the value under the queue's lock, so that no thread queues an older value after a newer
        // one.
        let LineSender { client, head, tags } = &self.sender;
        let read = || f64::from_bits(self.value.load(Ordering::Relaxed));
        client.with(|emitter| {
            if let Some(statsd) = &emitter.statsd {
                statsd.send_latest(head, read, tags);
            }
        });
    }
}

impl GaugeFn for LabelledGaugeSeries {
    fn increment(&self, value: f64) {
        if self.caching == Caching::Uncached {
            // The gauge's earlier value is unknown, so the sum would be wrong.
            return self.sender.count_dropped();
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

/// A histogram. Durations are sent as statsd timers in milliseconds, and other values as statsd histograms.
#[derive(Debug)]
pub(super) struct HistogramSeries {
    sender: LineSender,
    /// The name before sanitizing, which is looked up in `disabled_timers`.
    name: String,
    /// The [`HistogramUnit::code`] of the unit, which changes if the program describes the histogram later.
    unit_code: Arc<AtomicU8>,
}

impl HistogramSeries {
    pub(super) fn new(sender: LineSender, name: &str, unit_code: Arc<AtomicU8>) -> HistogramSeries {
        HistogramSeries { sender, name: name.to_owned(), unit_code }
    }
}

impl HistogramFn for HistogramSeries {
    fn record(&self, value: f64) {
        if !self.sender.is_timed(&self.name) {
            return;
        }
        match HistogramUnit::millis(self.unit_code.load(Ordering::Relaxed), value) {
            // A statsd timer cannot be negative, so a negative time is sent as a histogram value.
            Some(millis) if !millis.is_sign_negative() || millis.is_nan() => {
                self.sender.send(Quantity::Float(millis), Form::Millis)
            }
            Some(millis) => self.sender.send(Quantity::Float(millis), Form::Histogram),
            None => self.sender.send(Quantity::Float(value), Form::Histogram),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_become_milliseconds() {
        let millis = |unit, value| HistogramUnit::millis(HistogramUnit::from_unit(unit).code(), value);
        assert_eq!(millis(Unit::Seconds, 0.0123), Some(12.3), "not 12.299999999999999");
        assert_eq!(millis(Unit::Milliseconds, 0.5), Some(0.5));
        assert_eq!(millis(Unit::Microseconds, 1_234.0), Some(1.234));
        assert_eq!(millis(Unit::Nanoseconds, 7.0), Some(0.000_007));
        assert_eq!(millis(Unit::Seconds, 1e300), Some(1e303));
        assert_eq!(millis(Unit::Bytes, 7.0), None);
    }
}
