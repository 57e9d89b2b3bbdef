//! The numbers that statsd calls take.
use cadence::MetricResult;
use cadence::ext::{MetricValue, ToTimerValue};
use std::fmt;
use std::time::Duration;

mod sealed {
    pub trait Sealed {
        /// Widens the number for formatting.
        fn quantity(self) -> super::Quantity;
    }
}

/// A number that a statsd call accepts: any integer or float of up to 64 bits. NaN and infinite values are dropped.
pub trait Number: sealed::Sealed {
    /// The number as cadence's value type.
    fn value(self) -> MetricValue;
}

/// A number in its widest type. `pub` only because the sealed trait returns it; other crates cannot name this type.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Quantity {
    Signed(i64),
    Unsigned(u64),
    Float(f64),
}

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Quantity::Signed(value) => value.fmt(f),
            Quantity::Unsigned(value) => value.fmt(f),
            Quantity::Float(value) => value.fmt(f),
        }
    }
}

/// Implements [`Number`] for each listed type, by widening the type to the one that `$variant` holds.
macro_rules! number {
    ($variant:ident($inner:ty): $($of:ty),+) => {
        $(
            impl Number for $of {
                fn value(self) -> MetricValue {
                    MetricValue::$variant(self as $inner)
                }
            }
            impl sealed::Sealed for $of {
                #[inline]
                fn quantity(self) -> Quantity {
                    Quantity::$variant(self as $inner)
                }
            }
        )+
    };
}

number!(Signed(i64): i8, i16, i32, i64, isize);
number!(Unsigned(u64): u8, u16, u32, u64, usize);
number!(Float(f64): f32, f64);

/// A duration for cadence's timers that keeps fractions of a millisecond. cadence rounds a plain `Duration` down to
/// whole milliseconds before this client sees the line, so 250 µs would be sent as 0.
///
/// ```
/// use metlog::{ExactDuration, cadence::prelude::*};
///
/// let started = std::time::Instant::now();
/// if let Some(statsd) = metlog::statsd() {
///     statsd.time_with_tags("query", ExactDuration(started.elapsed())).with_tag("table", "users").send();
/// }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExactDuration(pub Duration);

impl ToTimerValue for ExactDuration {
    fn try_to_value(self) -> MetricResult<MetricValue> {
        Ok(MetricValue::Float(milliseconds(self.0)))
    }
}

/// A duration in milliseconds, rounded down to whole µs, so that the float has no digits that were never measured.
pub(super) fn milliseconds(elapsed: Duration) -> f64 {
    u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX) as f64 / 1_000.0
}

pub(super) fn is_finite(value: &Quantity) -> bool {
    match value {
        Quantity::Float(value) => value.is_finite(),
        Quantity::Signed(_) | Quantity::Unsigned(_) => true,
    }
}

/// True if the number is written with a minus sign, which includes the float `-0.0`.
pub(super) fn is_negative(value: &Quantity) -> bool {
    match value {
        Quantity::Signed(value) => *value < 0,
        Quantity::Float(value) => value.is_sign_negative(),
        Quantity::Unsigned(_) => false,
    }
}
