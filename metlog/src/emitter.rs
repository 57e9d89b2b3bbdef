//! The `Emitter`, which holds one client's settings and queues. Every call that sends something goes through an
//! emitter: a `Client`'s own, or the process-wide one for the crate's free functions.
use crate::config::Settings;
use crate::outcome::Outcome;
use crate::pipe::Pipes;
use crate::slot::Slot;
use crate::statsd::{Statsd, sample};
use metlog_wire::v1::Encoded;
use std::sync::Arc;
use std::time::Duration;

/// The process-wide emitter, which [`init`](crate::init) sets.
pub(crate) static GLOBAL: Slot<Emitter> = Slot::empty();

/// The key under which the service's version is sent: as a field of each message, and a resource attribute of each
/// span.
pub(crate) const VERSION: &str = "service.version";

/// One client's settings and queues, shared by [`Client`](crate::Client) and the crate's free functions.
#[derive(Debug)]
pub(crate) struct Emitter {
    pub(crate) settings: Arc<Settings>,
    pub(crate) pipes: Arc<Pipes>,
    /// `None` if statsd is turned off.
    pub(crate) statsd: Option<Statsd>,
    /// True if no filter is configured, so that every message passes.
    pub(crate) unfiltered: bool,
    /// The resource attributes of spans, other than service, host and process: `service.version`, if it is configured.
    pub(crate) resource: Option<Encoded>,
}

impl Emitter {
    /// Starts the sender thread.
    pub(crate) fn new(settings: Settings) -> Emitter {
        let settings = Arc::new(settings);
        let pipes = Arc::new(Pipes::start(settings.clone()));
        let statsd = settings.statsd.as_ref().map(|statsd| Statsd::new(&statsd.prefix, pipes.clone()));
        let unfiltered = settings.filters.is_empty();
        let mut resource = None;
        if !settings.service_version.is_empty() {
            let mut attributes = Encoded::default();
            attributes.attribute(VERSION, settings.service_version.as_str().into());
            resource = Some(attributes);
        }
        Emitter { settings, pipes, statsd, unfiltered, resource }
    }

    /// The process-wide emitter, if there is one.
    #[inline]
    pub(crate) fn global() -> Option<&'static Emitter> {
        GLOBAL.get()
    }

    /// True if statsd is on and `disabled_timers` does not cover this timer.
    pub(crate) fn is_timed(&self, name: &str) -> bool {
        let settings = &self.settings;
        self.statsd.is_some()
            && !settings.all_timers_disabled
            && (settings.disabled_timers.is_empty() || !settings.disabled_timers.contains(name))
    }

    pub(crate) fn timing(&self, name: &str, elapsed: Duration, rate: f64, tags: &str) -> Outcome {
        if !self.is_timed(name) {
            return Outcome::Off;
        }
        if !sample::is_sampled(rate) {
            return Outcome::SampledOut;
        }
        self.timed(name, elapsed, rate, tags)
    }

    /// Sends a duration that the caller has already sampled at `rate`.
    pub(crate) fn timed(&self, name: &str, elapsed: Duration, rate: f64, tags: &str) -> Outcome {
        Statsd::on(&self.statsd, |statsd| statsd.timed(name, elapsed, rate, tags))
    }
}
