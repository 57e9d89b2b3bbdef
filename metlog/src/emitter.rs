//! The state behind every call of a client, and the process-wide instance of that state.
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

/// The field, and the attribute of a resource, that holds the service's version.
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
    /// The attributes that spans have besides service, host and process, if any.
    pub(crate) resource: Option<Encoded>,
}

impl Emitter {
    /// Starts the sender thread.
    pub(crate) fn new(settings: Settings) -> Emitter {
        let settings = Arc::new(settings);
        let pipes = Arc::new(Pipes::start(settings.clone()));
        let statsd = settings.statsd.as_ref().map(|statsd| Statsd::new(&statsd.prefix, pipes.clone()));
        let unfiltered = settings.filters.is_empty();
        let resource = (!settings.service_version.is_empty()).then(|| {
            let mut resource = Encoded::default();
            resource.attribute(VERSION, settings.service_version.as_str().into());
            resource
        });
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
        if !sample::takes(rate) {
            return Outcome::SampledOut;
        }
        self.timed(name, elapsed, rate, tags)
    }

    /// Sends a duration that the caller has already sampled at `rate`.
    pub(crate) fn timed(&self, name: &str, elapsed: Duration, rate: f64, tags: &str) -> Outcome {
        Statsd::on(&self.statsd, |statsd| statsd.timed(name, elapsed, rate, tags))
    }
}
