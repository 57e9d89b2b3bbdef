//! statsd calls with tags, for the process-wide client or for a particular `Client`.
use crate::emitter::Emitter;
use crate::outcome::Outcome;
use crate::statsd::{Number, Statsd, Tags};
use crate::timer::Timer;
use std::fmt::Display;
use std::time::Duration;

/// Sends counters, gauges, timers and sets with tags. Made by [`with_tags`](crate::with_tags) or
/// [`Client::with_tags`](crate::Client::with_tags), and may be kept for many calls.
///
/// ```
/// let (destination, captured) = metlog::Destination::capture();
/// let guard = metlog::init(metlog::Config::default().statsd_destination(destination).destinations::<&str>([]))?;
/// metlog::with_tags([("region", "eu")]).incr("orders");
/// metlog::with_tags([("status", 200)]).timing("request", std::time::Duration::from_micros(250));
/// drop(guard);
/// assert_eq!(captured.statsd_lines(), ["orders:1|c|#region:eu", "request:0.25|ms|#status:200"]);
/// # Ok::<(), metlog::ConfigError>(())
/// ```
///
/// In keys and values, `|`, `,`, `#` and control characters become `_`; in keys, so do `:` and `=`. There is no
/// `gauge_delta`, because in a line with tags, a listener reads a signed number as the gauge's new value, as DogStatsD
/// does.
#[derive(Debug, Clone)]
#[must_use = "tags send nothing by themselves: call `incr`, `gauge`, `timing` or another method"]
pub struct Tagged<'a> {
    /// `None` stands for the process-wide client at the time of each call.
    emitter: Option<&'a Emitter>,
    tags: Tags,
    rate: f64,
}

impl<'a> Tagged<'a> {
    pub(crate) fn new(emitter: Option<&'a Emitter>, tags: Tags) -> Tagged<'a> {
        Tagged { emitter, tags, rate: 1.0 }
    }

    /// Sends only this fraction of the calls; the listener scales counts up again. Default: 1.
    pub fn rate(mut self, rate: f64) -> Tagged<'a> {
        self.rate = rate;
        self
    }

    /// Adds one to a counter.
    pub fn incr(&self, name: &str) -> Outcome {
        self.count(name, 1)
    }

    /// Adds to a counter, or subtracts from it.
    pub fn count(&self, name: &str, increment: impl Number) -> Outcome {
        self.on_statsd(|statsd| statsd.count(name, increment.quantity(), self.rate, self.tags.as_str()))
    }

    /// Sets a gauge. The value may be negative.
    pub fn gauge(&self, name: &str, value: impl Number) -> Outcome {
        self.on_statsd(|statsd| statsd.gauge(name, value.quantity(), self.rate, self.tags.as_str()))
    }

    /// Records a duration. Sent in milliseconds with three decimals.
    pub fn timing(&self, name: &str, elapsed: Duration) -> Outcome {
        self.emitter().map_or(Outcome::Off, |emitter| emitter.timing(name, elapsed, self.rate, self.tags.as_str()))
    }

    /// Adds a member to a set; the listener counts distinct members.
    pub fn set(&self, name: &str, member: impl Display) -> Outcome {
        self.on_statsd(|statsd| statsd.set(name, &member, self.rate, self.tags.as_str()))
    }

    /// Measures the time until the guard is dropped.
    pub fn timer(&self, name: &'a str) -> Timer<'a> {
        Timer::start(self.emitter(), name, self.rate).with_tags(self.tags.clone())
    }

    /// Measures the duration of a closure.
    pub fn time<R>(&self, name: &str, run: impl FnOnce() -> R) -> R {
        let _timer = self.timer(name);
        run()
    }

    fn emitter(&self) -> Option<&'a Emitter> {
        self.emitter.or(Emitter::global())
    }

    fn on_statsd(&self, call: impl FnOnce(&Statsd) -> Outcome) -> Outcome {
        self.emitter().map_or(Outcome::Off, |emitter| Statsd::on(&emitter.statsd, call))
    }
}
