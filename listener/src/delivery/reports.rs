//! Sends the status of a host that forwards its data through gateways. Other listeners (the *fleet*) cannot connect to
//! such a host, so the host periodically sends its ledger (its counts of messages) to a gateway, which publishes it.
use crate::pipeline::Pipeline;
use metlog_model::fleet::Report;
use metlog_sink::forward::{NAME, Reporter};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// The longest wait after a report has failed.
const RETRY_AFTER: Duration = Duration::from_secs(15);
/// The longest that gateways can delay a stop.
const STOP_WAIT: Duration = Duration::from_secs(5);

/// A task that sends reports periodically, until this handle is stopped or dropped.
pub struct Reports {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Reports {
    pub fn start(reporter: Reporter, pipeline: Arc<Pipeline>, runtime: &Handle) -> Reports {
        let (stop, stopped) = oneshot::channel();
        let task = runtime.spawn(report_until_stopped(reporter, pipeline, stopped));
        Reports { stop, task }
    }

    /// Reports that the listener has stopped, with its final ledger.
    pub async fn stop(mut self) {
        let _ = self.stop.send(());
        if timeout(STOP_WAIT, &mut self.task).await.is_err() {
            self.task.abort();
            tracing::warn!("no gateway is responding, so the fleet will report this listener as down");
        }
    }
}

/// Sends one report; false if that failed. `is_final` says that the listener has stopped. With `is_quiet`, a failure is
/// not logged.
async fn send(reporter: &Reporter, pipeline: &Arc<Pipeline>, is_final: bool, is_quiet: bool) -> bool {
    let pipeline = pipeline.clone();
    let Ok(report) = tokio::task::spawn_blocking(move || report(&pipeline)).await else { return false };
    let sent = reporter.send(report, is_final).await;
    if let Err(refused) = &sent
        && !is_quiet
    {
        tracing::warn!("cannot announce this listener to the fleet: {refused}");
    }
    sent.is_ok()
}

async fn report_until_stopped(reporter: Reporter, pipeline: Arc<Pipeline>, mut stopped: oneshot::Receiver<()>) {
    let mut is_failing = false;
    loop {
        let is_final = false;
        // Log only the first of several failures in a row.
        let is_quiet = is_failing;
        // A stop never interrupts this send, or the report could arrive late and overwrite the final one.
        let is_sent = send(&reporter, &pipeline, is_final, is_quiet).await;
        is_failing = !is_sent;
        let wait = if is_failing { reporter.interval.min(RETRY_AFTER) } else { reporter.interval };
        tokio::select! {
            () = sleep(wait) => (),
            stopped = &mut stopped => {
                // An error means that the handle was dropped without a stop, and then no final report is sent.
                if stopped.is_ok() {
                    let is_final = true;
                    let is_quiet = false;
                    send(&reporter, &pipeline, is_final, is_quiet).await;
                }
                return;
            }
        }
    }
}

/// The host's current status: its ledger, and how far the gateways are behind.
fn report(pipeline: &Pipeline) -> Report {
    let ledger = pipeline.ledger();
    let backlog = pipeline.outbox.backlog().into_iter().find(|backlog| backlog.sink == NAME);
    let sealed_at = backlog.and_then(|backlog| backlog.oldest_sealed_at);
    Report {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        // Segment numbers do not start at zero, so a new journal has a receipt before anything is stored.
        stored_segment: if ledger.stored > 0 { pipeline.outbox.last_stored() } else { None },
        lag_seconds: sealed_at.map_or(0, |at| crate::clock::wall().saturating_sub(at).max(0)) as f64 / 1e6,
        ledger,
    }
}
