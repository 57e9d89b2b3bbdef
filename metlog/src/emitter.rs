//! The state behind every call, and which instance of it is the process-wide one.
use crate::config::Settings;
use crate::outcome::Outcome;
use crate::pipe::Pipes;
use crate::slot::Slot;
use crate::statsd::{Statsd, sample};
use std::sync::Arc;
use std::time::Duration;

/// Set by [`init`](crate::init).
pub(crate) static GLOBAL: Slot<Emitter> = Slot::empty();

/// Shared by [`Client`](crate::Client) and the crate's free functions.
#[derive(Debug)]
pub(crate) struct Emitter {
    pub(crate) settings: Arc<Settings>,
    pub(crate) pipes: Arc<Pipes>,
    /// `None`: `statsd = false`.
    pub(crate) statsd: Option<Statsd>,
    /// No filter is set.
    pub(crate) unfiltered: bool,
}

impl Emitter {
    /// Starts the sender thread.
    pub(crate) fn new(settings: Settings) -> Emitter {
        let settings = Arc::new(settings);
        let pipes = Arc::new(Pipes::start(settings.clone()));
        let statsd = settings.statsd.as_ref().map(|statsd| Statsd::new(&statsd.prefix, pipes.clone()));
        let unfiltered = settings.filters.is_empty();
        Emitter { settings, pipes, statsd, unfiltered }
    }

    /// The process-wide emitter, if there is one.
    #[inline]
    pub(crate) fn global() -> Option<&'static Emitter> {
        GLOBAL.get()
    }

    /// `disabled_timers` says which names are not timed.
    pub(crate) fn is_timed(&self, name: &str) -> bool {
        let settings = &self.settings;
        self.statsd.is_some()
            && !settings.all_timers_disabled
            && (settings.disabled_timers.is_empty() || !settings.disabled_timers.contains(name))
    }

    pub(crate) fn timing(&self, name: &str, elapsed: Duration, rate: f64) -> Outcome {
        if !self.is_timed(name) {
            return Outcome::Off;
        }
        if !sample::takes(rate) {
            return Outcome::SampledOut;
        }
        self.timed(name, elapsed, rate)
    }

    pub(crate) fn timed(&self, name: &str, elapsed: Duration, rate: f64) -> Outcome {
        Statsd::on(&self.statsd, |statsd| statsd.timed(name, elapsed, rate))
    }
}
