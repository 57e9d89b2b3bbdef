//! The process-wide client. Its functions are safe to call from anywhere, even before `init`.
//!
//! `GLOBAL` holds the client's `Emitter`, which has the settings and the queue, and `Emitter::global()` reads it. There
//! is no emitter before `init` or after the guard is dropped, and nothing is sent then. The last argument of the statsd
//! calls is the text of the tags, which is empty here; [`with_tags`] adds tags.
use crate::client::Client;
use crate::config::{Config, ConfigError};
use crate::emitter::{Emitter, GLOBAL};
use crate::message::MessageBuilder;
use crate::outcome::{Outcome, Stats};
use crate::statsd::{Number, Statsd, Tags};
use crate::tagged::Tagged;
use crate::timer::Timer;
use crate::trace::{ClientRef, Context, Entered, Span};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

/// A lock for unit tests that set up the process-wide client, or rely on there being none.
#[cfg(test)]
pub(crate) static TEST_TURN: std::sync::Mutex<()> = std::sync::Mutex::new(());

/// Keeps the process-wide client alive. When the guard is dropped, everything queued is sent, and later calls return
/// [`Outcome::Off`].
#[derive(Debug)]
#[must_use = "dropping the guard closes the client at once"]
pub struct Guard {
    client: Client,
}

impl Guard {
    /// The process-wide client, to clone and pass on. While a clone exists, dropping the guard only flushes the client.
    pub fn client(&self) -> &Client {
        &self.client
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        // The process-wide client is unset, unless a later `init` has already replaced this guard's client.
        let newest = GLOBAL.get();
        if newest.is_some_and(|newest| std::ptr::eq(newest, Arc::as_ptr(self.client.emitter()))) {
            GLOBAL.replace(newest, None);
        }
        if self.client.is_shared() {
            self.client.flush_timeout(self.client.emitter().settings.exit_timeout);
        }
    }
}

/// Sets up the process-wide client. A second call replaces the first client; dropping the first guard then still
/// flushes what the first client has queued.
///
/// # Errors
/// If the configuration is invalid; then nothing has changed.
pub fn init(config: Config) -> Result<Guard, ConfigError> {
    let client = Client::new(config)?;
    // Replacing fails, and is tried again, if another thread has just changed the process-wide client.
    loop {
        let is_installed = GLOBAL.replace(GLOBAL.get(), Some(client.emitter().clone()));
        if is_installed {
            return Ok(Guard { client });
        }
    }
}

/// Starts a child of the current span, or a new trace, and makes the new span current. Dropping the returned guard ends
/// and sends the span.
///
/// ```
/// let span = metlog::span("work");
/// span.attribute("size", 7);
/// ```
pub fn span(name: &str) -> Entered<'static> {
    start_span(name).entered()
}

/// Starts a child of `parent`, which usually comes from a request, and makes the new span current. `None` starts a new
/// trace. Dropping the returned guard ends and sends the span.
pub fn span_of(parent: Option<&Context>, name: &str) -> Entered<'static> {
    start_span_of(parent, name).entered()
}

/// Starts a child of the current span, or a new trace, without making the new span current.
pub fn start_span(name: &str) -> Span {
    Span::start_here(ClientRef::Global, name)
}

/// Starts a child of `parent`, without making the new span current. `None` starts a new trace.
pub fn start_span_of(parent: Option<&Context>, name: &str) -> Span {
    Span::start(ClientRef::Global, parent, name)
}

/// Runs `call` with the statsd side of the process-wide client; [`Outcome::Off`] if there is no client, or statsd is
/// off.
fn on_statsd(call: impl FnOnce(&Statsd) -> Outcome) -> Outcome {
    Emitter::global().map_or(Outcome::Off, |emitter| Statsd::on(&emitter.statsd, call))
}

/// Sends a message with the configured type, logger and severity.
///
/// ```
/// metlog::send(["browserid", "login"], "user 25");
/// ```
#[inline]
pub fn send<S: AsRef<str>>(tokens: impl AsRef<[S]>, payload: impl AsRef<str>) -> Outcome {
    Emitter::global().map_or(Outcome::Off, |emitter| emitter.send(tokens.as_ref(), payload.as_ref()))
}

/// A message builder that sets type, logger, severity, tokens, fields or timestamp before sending.
///
/// ```
/// use metlog::Severity;
/// metlog::message("bad password").of_type("login").severity(Severity::WARNING).field("userid", 25).send();
/// ```
pub fn message(payload: &str) -> MessageBuilder<'_> {
    MessageBuilder::new(Emitter::global(), payload)
}

/// Adds one to a counter.
pub fn incr(name: &str) -> Outcome {
    count(name, 1)
}

/// Adds one to a counter, but sends only the fraction `rate` of the calls. The listener scales the count up again.
pub fn incr_with_rate(name: &str, rate: f64) -> Outcome {
    count_with_rate(name, 1, rate)
}

/// Adds to a counter, or subtracts from it.
pub fn count(name: &str, increment: impl Number) -> Outcome {
    count_with_rate(name, increment, 1.0)
}

/// Adds to a counter, but sends only the fraction `rate` of the calls. The listener scales the count up again.
pub fn count_with_rate(name: &str, increment: impl Number, rate: f64) -> Outcome {
    on_statsd(|statsd| statsd.count(name, increment.quantity(), rate, ""))
}

/// Sets a gauge. The value may be negative.
pub fn gauge(name: &str, value: impl Number) -> Outcome {
    gauge_with_rate(name, value, 1.0)
}

/// Sets a gauge, but sends only the fraction `rate` of the calls.
pub fn gauge_with_rate(name: &str, value: impl Number, rate: f64) -> Outcome {
    on_statsd(|statsd| statsd.gauge(name, value.quantity(), rate, ""))
}

/// Adds to a gauge, or subtracts from it.
pub fn gauge_delta(name: &str, delta: impl Number) -> Outcome {
    on_statsd(|statsd| statsd.gauge_delta(name, delta.quantity()))
}

/// Records a duration. Sent in milliseconds with three decimals.
pub fn timing(name: &str, elapsed: Duration) -> Outcome {
    timing_with_rate(name, elapsed, 1.0)
}

/// Records a duration, but sends only the fraction `rate` of the calls. The listener scales the count up again.
pub fn timing_with_rate(name: &str, elapsed: Duration, rate: f64) -> Outcome {
    Emitter::global().map_or(Outcome::Off, |emitter| emitter.timing(name, elapsed, rate, ""))
}

/// Adds a member to a set; the listener counts distinct members.
pub fn set(name: &str, member: impl Display) -> Outcome {
    set_with_rate(name, member, 1.0)
}

/// Adds a member to a set, but sends only the fraction `rate` of the calls. A count of distinct members cannot be
/// scaled up.
pub fn set_with_rate(name: &str, member: impl Display, rate: f64) -> Outcome {
    on_statsd(|statsd| statsd.set(name, &member, rate, ""))
}

/// Measures the time until the guard is dropped.
///
/// ```
/// let timer = metlog::timer("login.time");
/// // the work
/// drop(timer);
/// ```
pub fn timer(name: &str) -> Timer<'_> {
    timer_with_rate(name, 1.0)
}

/// Measures the time until the guard is dropped, in the fraction `rate` of the calls. The other calls do not read the
/// clock.
pub fn timer_with_rate(name: &str, rate: f64) -> Timer<'_> {
    Timer::start(Emitter::global(), name, rate)
}

/// Measures the duration of a closure.
///
/// ```
/// let sum = metlog::time("addition", || 1 + 1);
/// assert_eq!(sum, 2);
/// ```
pub fn time<R>(name: &str, run: impl FnOnce() -> R) -> R {
    let _timer = timer(name);
    run()
}

/// Adds tags to a counter, gauge, timer or set.
///
/// ```
/// metlog::with_tags([("region", "eu")]).incr("orders");
/// ```
pub fn with_tags(tags: impl IntoIterator<Item = (impl Display, impl Display)>) -> Tagged<'static> {
    // `None` stands for the process-wide client.
    Tagged::new(None, Tags::new(tags))
}

/// Returns a client of the statsd crate `cadence` that writes to the same queue, for histograms and distributions;
/// `None` before [`init`] or if statsd is off. To keep fractions of a millisecond, pass an
/// [`ExactDuration`](crate::ExactDuration).
pub fn statsd() -> Option<&'static cadence::StatsdClient> {
    Emitter::global()?.statsd.as_ref().map(Statsd::cadence)
}

/// Waits up to [`Config::flush_timeout`] for everything queued so far to be sent, and returns false on timeout.
/// Services rarely need to flush, because dropping the guard does the same.
pub fn flush() -> bool {
    Emitter::global().is_none_or(|emitter| emitter.pipes.flush())
}

/// Waits up to `timeout` for everything queued so far to be sent, and returns false on timeout.
pub fn flush_timeout(timeout: Duration) -> bool {
    Emitter::global().is_none_or(|emitter| emitter.pipes.flush_timeout(timeout))
}

/// Returns the process-wide client's running totals; all zero if there is none.
pub fn stats() -> Stats {
    Emitter::global().map_or(Stats::default(), |emitter| emitter.pipes.current().stats())
}
