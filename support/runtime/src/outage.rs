//! Logs an *outage*, a run of failed attempts at one job, in a few lines however often the job is tried:
//!
//! ```text
//! WARN graphite is not available and will be retried: connection refused
//! WARN graphite is not available and will be retried: connection refused (for 5 min now)
//! INFO graphite is available again, after 7 min
//! ```
use std::fmt::Display;
use std::time::{Duration, Instant};

/// The log's target for the end of an outage. Show its `info` level wherever warnings are shown.
pub const END_TARGET: &str = "metlog::recovered";
/// The shortest time between two warnings of one outage.
const REMINDER_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The current outage of one job, if there is one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outage(Option<Ongoing>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Ongoing {
    began_at: Instant,
    warned_at: Instant,
}

impl Outage {
    /// Notes a failed attempt. Warns of `problem` if the attempt begins an outage, or a reminder is due.
    pub fn fail(&mut self, problem: impl Display) {
        if let Some(warning) = self.warning(problem, Instant::now()) {
            tracing::warn!("{warning}");
        }
    }

    /// Notes a successful attempt. If that ends an outage, logs `recovery` with the outage's length.
    pub fn end(&mut self, recovery: impl Display) {
        if let Some(ongoing) = self.0.take() {
            tracing::info!(target: END_TARGET, "{recovery}, after {}", in_words(ongoing.began_at.elapsed()));
        }
    }

    /// True if the last attempt failed.
    pub fn is_ongoing(&self) -> bool {
        self.0.is_some()
    }

    fn warning(&mut self, problem: impl Display, now: Instant) -> Option<String> {
        let Some(ongoing) = &mut self.0 else {
            self.0 = Some(Ongoing { began_at: now, warned_at: now });
            return Some(problem.to_string());
        };
        if now - ongoing.warned_at < REMINDER_INTERVAL {
            return None;
        }
        ongoing.warned_at = now;
        Some(format!("{problem} (for {} now)", in_words(now - ongoing.began_at)))
    }
}

fn in_words(length: Duration) -> String {
    match length.as_secs() {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3_600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_warns_at_its_start_and_then_every_five_minutes() {
        let mut outage = Outage::default();
        let start = Instant::now();
        let attempts = (0..660).map(|second| (second, start + Duration::from_secs(second)));
        let warnings = Vec::from_iter(attempts.filter_map(|(second, now)| outage.warning(second, now)));
        assert_eq!(warnings, ["0", "300 (for 5 min now)", "600 (for 10 min now)"]);

        outage.end("it works");
        assert!(!outage.is_ongoing());
        assert_eq!(outage.warning("again", start + Duration::from_secs(661)).as_deref(), Some("again"));
    }
}
