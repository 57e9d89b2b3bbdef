//! `Client`, the handle through which an application sends with one configuration. The crate's free functions offer the
//! same calls for the process-wide client.
//!
//! Each call goes to the client's `Emitter`, which holds the settings and the pipes. `pipes.current()` is the calling
//! process's pipe. The last argument of the statsd calls is the text of the tags, which is empty here;
//! [`Client::with_tags`] adds tags.
use crate::config::{Config, ConfigError};
use crate::emitter::Emitter;
use crate::message::MessageBuilder;
use crate::outcome::{Outcome, Stats};
use crate::statsd::{Number, Statsd, Tags};
use crate::tagged::Tagged;
use crate::timer::Timer;
use crate::trace::{ClientRef, Context, Entered, Span};
use metlog_wire::v1::{Ping, Probe};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

/// A client that is not global. Clones are cheap and share everything; when the last one is dropped, everything
/// queued is sent, within [`Config::exit_timeout`].
///
/// No call waits for I/O, panics or fails, whatever the state of network and listener. A forked child may continue to
/// use the client: on the child's first call, the child gets its own queue, sender thread and sender ID.
///
/// ```
/// use metlog::{Client, Config, Destination, Outcome};
///
/// let (destination, captured) = Destination::capture();
/// let client = Client::new(Config::default().destination(destination).statsd(false))?;
/// assert_eq!(client.send(["browserid", "login"], "user 25"), Outcome::Queued);
/// client.flush();
/// assert_eq!(captured.messages()[0].tokens, ["browserid", "login"]);
/// # Ok::<(), metlog::ConfigError>(())
/// ```
#[derive(Debug, Clone)]
pub struct Client {
    owner: Arc<Owner>,
}

/// Closes the queue and stops the sender thread when the last clone of a client is dropped.
#[derive(Debug)]
struct Owner {
    emitter: Arc<Emitter>,
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.emitter.pipes.close(self.emitter.settings.exit_timeout);
    }
}

impl Client {
    /// Creates a client and its sender thread. DNS lookups and sockets wait for the first message.
    ///
    /// # Errors
    /// If the configuration is invalid. A missing network or thread is not an error: messages are dropped and counted.
    pub fn new(config: Config) -> Result<Client, ConfigError> {
        let emitter = Arc::new(Emitter::new(config.settings()?));
        Ok(Client { owner: Arc::new(Owner { emitter }) })
    }

    pub(crate) fn emitter(&self) -> &Arc<Emitter> {
        &self.owner.emitter
    }

    /// True if another clone of this client exists, so that dropping this one will not close the queue.
    pub(crate) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.owner) > 1
    }

    /// Sends a message with the configured type, logger and severity.
    #[inline]
    pub fn send<S: AsRef<str>>(&self, tokens: impl AsRef<[S]>, payload: impl AsRef<str>) -> Outcome {
        self.emitter().send(tokens.as_ref(), payload.as_ref())
    }

    /// Returns a builder for a message with its own type, logger, severity, tokens, fields or timestamp.
    pub fn message<'a>(&'a self, payload: &'a str) -> MessageBuilder<'a> {
        MessageBuilder::new(Some(self.emitter()), payload)
    }

    /// Starts a child of the current span, or a new trace, and makes the new span current. Dropping the returned guard
    /// ends and sends the span.
    pub fn span(&self, name: &str) -> Entered<'static> {
        self.start_span(name).entered()
    }

    /// Starts a child of `parent`, which usually comes from a request, and makes the new span current. `None` starts a
    /// new trace. Dropping the returned guard ends and sends the span.
    pub fn span_of(&self, parent: Option<&Context>, name: &str) -> Entered<'static> {
        self.start_span_of(parent, name).entered()
    }

    /// Starts a child of the current span, or a new trace, without making the new span current.
    pub fn start_span(&self, name: &str) -> Span {
        Span::start_here(self.downgrade(), name)
    }

    /// Starts a child of `parent`, without making the new span current. `None` starts a new trace.
    pub fn start_span_of(&self, parent: Option<&Context>, name: &str) -> Span {
        Span::start(self.downgrade(), parent, name)
    }

    /// A weak reference for spans and metric handles, which must not keep the client alive.
    pub(crate) fn downgrade(&self) -> ClientRef {
        ClientRef::Client(Arc::downgrade(self.emitter()))
    }

    /// Sends a summary of network probes for the mesh. The message filters do not apply.
    pub fn ping(&self, ping: &Ping<'_>) -> Outcome {
        self.emitter().pipes.current().push_ping(ping)
    }

    /// Sends a single network probe for the mesh. The message filters do not apply.
    pub fn probe(&self, probe: &Probe<'_>) -> Outcome {
        self.emitter().pipes.current().push_probe(probe)
    }

    /// Adds one to a counter.
    pub fn incr(&self, name: &str) -> Outcome {
        self.count(name, 1)
    }

    /// Adds one to a counter, but sends only the fraction `rate` of the calls. The listener scales the count up again.
    pub fn incr_with_rate(&self, name: &str, rate: f64) -> Outcome {
        self.count_with_rate(name, 1, rate)
    }

    /// Adds to a counter, or subtracts from it.
    pub fn count(&self, name: &str, increment: impl Number) -> Outcome {
        self.count_with_rate(name, increment, 1.0)
    }

    /// Adds to a counter, but sends only the fraction `rate` of the calls. The listener scales the count up again.
    pub fn count_with_rate(&self, name: &str, increment: impl Number, rate: f64) -> Outcome {
        Statsd::on(&self.emitter().statsd, |statsd| statsd.count(name, increment.quantity(), rate, ""))
    }

    /// Sets a gauge. The value may be negative.
    pub fn gauge(&self, name: &str, value: impl Number) -> Outcome {
        self.gauge_with_rate(name, value, 1.0)
    }

    /// Sets a gauge, but sends only the fraction `rate` of the calls.
    pub fn gauge_with_rate(&self, name: &str, value: impl Number, rate: f64) -> Outcome {
        Statsd::on(&self.emitter().statsd, |statsd| statsd.gauge(name, value.quantity(), rate, ""))
    }

    /// Adds to a gauge, or subtracts from it.
    pub fn gauge_delta(&self, name: &str, delta: impl Number) -> Outcome {
        Statsd::on(&self.emitter().statsd, |statsd| statsd.gauge_delta(name, delta.quantity()))
    }

    /// Records a duration. Sent in milliseconds with three decimals.
    pub fn timing(&self, name: &str, elapsed: Duration) -> Outcome {
        self.timing_with_rate(name, elapsed, 1.0)
    }

    /// Records a duration, but sends only the fraction `rate` of the calls. The listener scales the count up again.
    pub fn timing_with_rate(&self, name: &str, elapsed: Duration, rate: f64) -> Outcome {
        self.emitter().timing(name, elapsed, rate, "")
    }

    /// Adds a member to a set; the listener counts distinct members.
    pub fn set(&self, name: &str, member: impl Display) -> Outcome {
        self.set_with_rate(name, member, 1.0)
    }

    /// Adds a member to a set, but sends only the fraction `rate` of the calls. A count of distinct members cannot be
    /// scaled up.
    pub fn set_with_rate(&self, name: &str, member: impl Display, rate: f64) -> Outcome {
        Statsd::on(&self.emitter().statsd, |statsd| statsd.set(name, &member, rate, ""))
    }

    /// Measures the time until the guard is dropped.
    pub fn timer<'a>(&'a self, name: &'a str) -> Timer<'a> {
        self.timer_with_rate(name, 1.0)
    }

    /// Measures the time until the guard is dropped, in the fraction `rate` of the calls. The other calls do not read
    /// the clock.
    pub fn timer_with_rate<'a>(&'a self, name: &'a str, rate: f64) -> Timer<'a> {
        Timer::start(Some(self.emitter()), name, rate)
    }

    /// Measures the duration of a closure.
    pub fn time<R>(&self, name: &str, run: impl FnOnce() -> R) -> R {
        let _timer = self.timer(name);
        run()
    }

    /// Adds tags to a counter, gauge, timer or set: `client.with_tags([("region", "eu")]).incr("orders")`.
    pub fn with_tags(&self, tags: impl IntoIterator<Item = (impl Display, impl Display)>) -> Tagged<'_> {
        Tagged::new(Some(self.emitter()), Tags::new(tags))
    }

    /// Returns a client of the statsd crate `cadence` that writes to the same queue, for histograms and distributions;
    /// `None` if statsd is off. cadence's calls allocate but do not block. To keep fractions of a millisecond, pass an
    /// [`ExactDuration`](crate::ExactDuration).
    pub fn statsd(&self) -> Option<&cadence::StatsdClient> {
        self.emitter().statsd.as_ref().map(Statsd::cadence)
    }

    /// Waits up to [`Config::flush_timeout`] for everything queued so far to be sent, and returns false on timeout.
    /// Services rarely need to flush, because dropping the last client does the same.
    pub fn flush(&self) -> bool {
        self.emitter().pipes.flush()
    }

    /// Waits up to `timeout` for everything queued so far to be sent, and returns false on timeout.
    pub fn flush_timeout(&self, timeout: Duration) -> bool {
        self.emitter().pipes.flush_timeout(timeout)
    }

    /// Returns this client's running totals in this process.
    pub fn stats(&self) -> Stats {
        self.emitter().pipes.current().stats()
    }
}

#[cfg(test)]
mod tests;
