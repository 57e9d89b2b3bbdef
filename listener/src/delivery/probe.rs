//! The start-up check of a sink's destination. The check runs in parallel with intake, before the sink's first batch,
//! and is repeated until it passes. A wrong address or a missing permission is thus reported even before there is data
//! to deliver.
use super::SinkStates;
use metlog_sink::AnySink;
use std::time::Duration;
use tokio::time::Instant;

/// How long after a failed check the next one runs.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The schedule of one sink's check.
pub(super) struct Probe {
    /// When the next check is due; `None` once a check has passed.
    next: Option<Instant>,
}

impl Probe {
    /// A schedule whose first check is due immediately.
    pub(super) fn new() -> Probe {
        Probe { next: Some(Instant::now()) }
    }

    /// Waits until a check is due. Never completes if the last check passed.
    pub(super) async fn due(&self) {
        match self.next {
            Some(next) => tokio::time::sleep_until(next).await,
            None => std::future::pending().await,
        }
    }

    /// Runs the check if it is due, and reports the result.
    pub(super) async fn run(&mut self, sink: &mut AnySink, states: &SinkStates) {
        if self.next.is_none_or(|next| next > Instant::now()) {
            return;
        }
        let name = sink.name();
        let result = sink.probe().await;
        self.next = if result.is_ok() { None } else { Some(Instant::now() + RETRY_INTERVAL) };
        let mut states = states.lock();
        let state = states.entry(name).or_default();
        state.probe_failure = result.err().map(|error| format!("start-up check failed: {error}"));
        if let Some(failure) = &state.probe_failure {
            state.outage.fail(format_args!("{name} is not available and will be retried: {failure}"));
        } else {
            tracing::info!("{name}: start-up check passed");
            state.end_outage(name);
        }
    }
}
