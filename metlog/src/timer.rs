//! A guard that records its lifetime as a timer.
use crate::emitter::Emitter;
use crate::outcome::Outcome;
use crate::statsd::{Tags, sample};
use std::time::{Duration, Instant};

/// Measures monotonic time from its creation until it is stopped or dropped. Sampling is decided at creation.
#[derive(Debug)]
#[must_use = "a timer that is dropped at once times nothing"]
pub struct Timer<'a> {
    name: &'a str,
    rate: f64,
    tags: Option<Tags>,
    /// The emitter and the start time; or, for a timer that is not running, the outcome that `stop` returns.
    running: Result<(&'a Emitter, Instant), Outcome>,
}

impl<'a> Timer<'a> {
    pub(crate) fn start(emitter: Option<&'a Emitter>, name: &'a str, rate: f64) -> Timer<'a> {
        let running = match emitter {
            Some(emitter) if emitter.is_timed(name) => {
                if sample::is_sampled(rate) {
                    Ok((emitter, Instant::now()))
                } else {
                    Err(Outcome::SampledOut)
                }
            }
            _ => Err(Outcome::Off),
        };
        Timer { name, rate, tags: None, running }
    }

    pub(crate) fn with_tags(mut self, tags: Tags) -> Timer<'a> {
        self.tags = Some(tags);
        self
    }

    /// The time since the timer started; `None` if the timer is disabled, sampled out or stopped.
    pub fn elapsed(&self) -> Option<Duration> {
        self.running.as_ref().ok().map(|(_, started)| started.elapsed())
    }

    /// Records the duration now, instead of on drop.
    pub fn stop(mut self) -> Outcome {
        self.finish()
    }

    /// Discards the timer without recording.
    pub fn cancel(mut self) {
        self.running = Err(Outcome::Off);
    }

    fn finish(&mut self) -> Outcome {
        let tags = self.tags.as_ref().map_or("", Tags::as_str);
        // The timer is marked as stopped, so that dropping it after `stop` sends nothing more.
        let running = std::mem::replace(&mut self.running, Err(Outcome::Off));
        match running {
            Ok((emitter, started)) => emitter.timed(self.name, started.elapsed(), self.rate, tags),
            Err(outcome) => outcome,
        }
    }
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        self.finish();
    }
}
