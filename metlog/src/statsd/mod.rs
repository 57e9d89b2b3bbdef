//! Sends statsd values. The client of the statsd crate `cadence` writes them to this library's queue instead of a
//! socket, so that no call makes a system call.
//!
//! cadence allocates a `String` for each line, and has no signed gauge deltas, negative gauges, fractional timers or
//! sets of strings. So this library formats its own lines on the stack, and passes them through cadence's `Metric`
//! trait. An application may also call cadence directly, which writes to the same queue.
//!
//! In the methods here, `rate` is the fraction of calls that are sent, and `tags` is a line's finished tag section:
//! empty, or `|#key:value,…`. A line's type is `c` for a counter, `ms` for a timer, and `g` for a gauge.
mod line;
mod number;
pub(crate) mod sample;
#[cfg(feature = "metrics")]
mod value;

pub(crate) use line::Tags;
#[cfg(feature = "metrics")]
pub(crate) use number::Quantity;
pub use number::{ExactDuration, Number};
#[cfg(feature = "metrics")]
pub(crate) use value::{Form, clean};

use crate::outcome::Outcome;
use crate::pipe::Pipes;
use cadence::ext::MetricBackend;
use cadence::{MetricSink, StatsdClient};
use line::Line;
#[cfg(not(feature = "metrics"))]
use number::Quantity;
use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The statsd side of a client, which exists only if statsd is on.
#[derive(Debug)]
pub(crate) struct Statsd {
    cadence: StatsdClient,
    /// What every name begins with: empty, or ending in a dot.
    prefix: String,
    /// The client's queue. `pipes.current()` gives the calling process's own, since a forked child needs a new one.
    pipes: Arc<Pipes>,
}

/// The sink that cadence writes to: the queue of the calling process.
#[derive(Debug)]
struct QueueSink {
    pipes: Arc<Pipes>,
}

impl MetricSink for QueueSink {
    /// Returns 0 bytes for a queued line, because nothing is written yet. Every other outcome becomes a bare
    /// `ErrorKind`, which does not allocate.
    fn emit(&self, lines: &str) -> io::Result<usize> {
        match self.pipes.current().push_statsd(&[lines]) {
            Outcome::Queued => Ok(0),
            Outcome::Oversize => Err(io::ErrorKind::InvalidInput.into()),
            Outcome::Off => Err(io::ErrorKind::NotConnected.into()),
            _ => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    fn flush(&self) -> io::Result<()> {
        let flushed = self.pipes.flush();
        if flushed { Ok(()) } else { Err(io::ErrorKind::TimedOut.into()) }
    }
}

/// Recovers the outcome that [`QueueSink`] reported to cadence as an `ErrorKind`.
fn outcome_of(error: &cadence::MetricError) -> Outcome {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<io::Error>());
    match cause.map(io::Error::kind) {
        Some(io::ErrorKind::InvalidInput) => Outcome::Oversize,
        Some(io::ErrorKind::NotConnected) => Outcome::Off,
        _ => Outcome::Dropped,
    }
}

impl Statsd {
    /// Creates the statsd side of a client. `prefix` is empty or ends in a dot.
    pub(crate) fn new(prefix: &str, pipes: Arc<Pipes>) -> Statsd {
        let cadence = StatsdClient::from_sink(prefix, QueueSink { pipes: pipes.clone() });
        Statsd { cadence, prefix: prefix.to_owned(), pipes }
    }

    pub(crate) fn cadence(&self) -> &StatsdClient {
        &self.cadence
    }

    /// Runs `call`, or returns [`Outcome::Off`] after a single comparison if statsd is off.
    #[inline]
    pub(crate) fn on(statsd: &Option<Statsd>, call: impl FnOnce(&Statsd) -> Outcome) -> Outcome {
        statsd.as_ref().map_or(Outcome::Off, call)
    }

    #[cfg(feature = "tower")]
    pub(crate) fn incr(&self, name: &str) -> Outcome {
        self.count(name, Quantity::Unsigned(1), 1.0, "")
    }

    pub(crate) fn count(&self, name: &str, increment: Quantity, rate: f64, tags: &str) -> Outcome {
        if !number::is_finite(&increment) {
            return self.pipes.current().count_dropped();
        }
        if !sample::is_sampled(rate) {
            return Outcome::SampledOut;
        }
        self.send_line(name, &increment, "c", rate, tags)
    }

    /// Sends a duration that the caller has already sampled at `rate`.
    pub(crate) fn timed(&self, name: &str, elapsed: Duration, rate: f64, tags: &str) -> Outcome {
        self.send_line(name, &Quantity::Float(number::milliseconds(elapsed)), "ms", rate, tags)
    }

    /// Sets a gauge. In etsy's statsd and its successors, a value with a sign changes the gauge instead of setting it.
    /// So -5 is sent as two lines, `g:0|g` and `g:-5|g`, which always share a datagram.
    pub(crate) fn gauge(&self, name: &str, value: Quantity, rate: f64, tags: &str) -> Outcome {
        if !number::is_finite(&value) {
            return self.pipes.current().count_dropped();
        }
        if !sample::is_sampled(rate) {
            return Outcome::SampledOut;
        }
        // The lines get the rate 1, which is not written, because a gauge's value is never scaled up.
        let mut line = Line::default();
        if number::is_negative(&value) {
            line.add(&self.prefix, name, &0, "g", 1.0);
            line.add_tags(tags);
        }
        line.add(&self.prefix, name, &value, "g", 1.0);
        line.add_tags(tags);
        self.enqueue(&line)
    }

    /// Changes a gauge. The value always has a sign, as in `g:+2|g`, because a bare number would set the gauge.
    pub(crate) fn gauge_delta(&self, name: &str, delta: Quantity) -> Outcome {
        if !number::is_finite(&delta) {
            return self.pipes.current().count_dropped();
        }
        let mut line = Line::default();
        if number::is_negative(&delta) {
            line.add(&self.prefix, name, &delta, "g", 1.0);
        } else {
            line.add(&self.prefix, name, &format_args!("+{delta}"), "g", 1.0);
        }
        self.enqueue(&line)
    }

    pub(crate) fn set(&self, name: &str, member: &dyn Display, rate: f64, tags: &str) -> Outcome {
        if !sample::is_sampled(rate) {
            return Outcome::SampledOut;
        }
        let mut line = Line::default();
        line.add_member(&self.prefix, name, member);
        line.add_tags(tags);
        self.enqueue(&line)
    }

    /// Sends a value that the caller has already sampled at `rate`.
    fn send_line(&self, name: &str, value: &dyn Display, kind: &str, rate: f64, tags: &str) -> Outcome {
        let mut line = Line::default();
        line.add(&self.prefix, name, value, kind, rate);
        line.add_tags(tags);
        self.enqueue(&line)
    }

    fn enqueue(&self, line: &Line) -> Outcome {
        match self.cadence.send_metric(line) {
            Ok(()) => Outcome::Queued,
            Err(error) => outcome_of(&error),
        }
    }
}

#[cfg(test)]
mod tests;
