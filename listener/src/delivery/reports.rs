//! Sends the status of a host that forwards its data through gateways. Other listeners cannot connect to such a host,
//! so the host periodically sends its ledger to a gateway, which publishes it. The response has any request for a
//! [flush](metlog_store::flush).
use crate::losses::Losses;
use crate::pipeline::Pipeline;
use metlog_model::fleet::Report;
use metlog_runtime::outage::Outage;
use metlog_sink::forward::{NAME, Reporter};
use metlog_store::flush::{FlushRequest, FlushStatus};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

/// The longest wait after a report has failed.
const RETRY_AFTER: Duration = Duration::from_secs(15);
/// The longest that gateways can delay a stop.
const STOP_WAIT: Duration = Duration::from_secs(5);

/// A task that sends reports periodically, until this handle is stopped or dropped.
pub(crate) struct Reports {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

/// What a report is made from.
#[derive(Clone)]
struct Host {
    pipeline: Arc<Pipeline>,
    losses: Arc<Losses>,
}

impl Reports {
    pub(crate) fn start(reporter: Reporter, pipeline: Arc<Pipeline>, losses: Arc<Losses>, runtime: &Handle) -> Reports {
        let (stop, stopped) = oneshot::channel();
        let task = runtime.spawn(report_until_stopped(reporter, Host { pipeline, losses }, stopped));
        Reports { stop, task }
    }

    /// Reports that the listener has stopped, with its final ledger.
    pub(crate) async fn stop(mut self) {
        let _ = self.stop.send(());
        if timeout(STOP_WAIT, &mut self.task).await.is_err() {
            self.task.abort();
            tracing::warn!("no gateway is responding, so the fleet will report this listener as down");
        }
    }
}

/// Sends one report, notes the result in `outage`, and returns the warehouse's request for a flush. `is_final` says that
/// the listener has stopped.
async fn send(
    reporter: &Reporter,
    host: &Host,
    flush: &FlushStatus,
    is_final: bool,
    outage: &mut Outage,
) -> Option<FlushRequest> {
    let flush = FlushStatus { remains: host.pipeline.remains(is_final), ..flush.clone() };
    let host = host.clone();
    let report = tokio::task::spawn_blocking(move || report(&host)).await.ok()?;
    let sent = reporter.send(report, flush, is_final).await;
    match &sent {
        Ok(_) => outage.end("this listener is announced to the fleet again"),
        Err(refused) => outage.fail(format_args!("cannot announce this listener to the fleet: {refused}")),
    }
    sent.ok().flatten()
}

async fn report_until_stopped(reporter: Reporter, host: Host, mut stopped: oneshot::Receiver<()>) {
    let mut outage = Outage::default();
    let mut flush = FlushStatus::new(reporter.interval, host.pipeline.config.statsd_windows.flush_interval);
    // A flush has a task of its own, so that reports go on while a sink is unavailable.
    let mut flushing = JoinSet::new();
    loop {
        let is_final = false;
        // A stop never interrupts this send, or the report could arrive late and overwrite the final one.
        let request = send(&reporter, &host, &flush, is_final, &mut outage).await;
        if let Some(request) = request.filter(|request| flush.lacks(request) && flushing.is_empty()) {
            let pipeline = Arc::clone(&host.pipeline);
            flushing.spawn(async move {
                pipeline.flush(&request).await;
                request.id
            });
        }

        let wait = if outage.is_ongoing() { reporter.interval.min(RETRY_AFTER) } else { reporter.interval };
        tokio::select! {
            () = sleep(wait) => (),
            Some(Ok(id)) = flushing.join_next() => flush.completed = Some(id),
            stopped = &mut stopped => {
                // An error means that the handle was dropped without a stop, and then no final report is sent.
                if stopped.is_ok() {
                    let is_final = true;
                    // No later attempt follows, so a failure is logged even during an outage.
                    send(&reporter, &host, &flush, is_final, &mut Outage::default()).await;
                }
                return;
            }
        }
    }
}

/// The host's current status: its ledger, and how far the gateways are behind.
fn report(Host { pipeline, losses }: &Host) -> Report {
    let ledger = losses.dated_ledger();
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
