//! Keeps a process's copy of the warehouse's status up to date.
//!
//! The compactor writes the status to the warehouse after each pass. Any process can read it there, whether or not it
//! runs the compactor.
use metlog_model::merge_status::MergeStatus;
use metlog_model::warehouse_status::WarehouseStatus;
use metlog_runtime::outage::Outage;
use metlog_store::Store;
use metlog_store::secret::redact;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// The longest interval between reads of a local warehouse's status. Such reads are cheap, and the status can change
/// between passes, when another command records that stored data is lost.
const LOCAL_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Starts a task that reads the status at every `interval`, and after each compaction pass of this process. `passes`
/// delivers one item per pass: the error if the pass failed, and otherwise `None`. `on_read` is called after each
/// successful read. The task also logs failed passes and lost objects, and redacts any credential in the stored status.
///
/// Returns receivers for the status and for the progress of merging. Needs a Tokio runtime.
pub(super) fn follow(
    store: Store,
    interval: Duration,
    mut passes: mpsc::Receiver<Option<String>>,
    mut on_read: impl FnMut(&WarehouseStatus, &MergeStatus) + Send + 'static,
) -> (watch::Receiver<WarehouseStatus>, watch::Receiver<MergeStatus>) {
    let (sender, receiver) = watch::channel(WarehouseStatus::default());
    let (merging, merging_receiver) = watch::channel(MergeStatus::default());
    let interval = if store.folder.is_some() { interval.min(LOCAL_INTERVAL_MAX) } else { interval };
    tokio::spawn(async move {
        let mut stored = WarehouseStatus::default();
        let mut own_error = None;
        let mut outage = Outage::default();
        loop {
            // The process that ran the last pass, whichever it was, has written the status to the warehouse.
            let found = metlog_compactor::status(&store).await;
            let is_read = found.is_ok();
            if let Ok(Some(status)) = found {
                let error = status.error.as_deref().map(redact);
                if error != status.error {
                    tracing::warn!(
                        "catalog/status.json in the warehouse has shown a credential; replace that credential"
                    );
                    // Ignore a failure: a server may lack write permission, and the next pass replaces the status
                    // anyway.
                    let _ = metlog_store::redact_stored_status(&store).await;
                }
                stored = WarehouseStatus { error, ..status };
            }
            if let Ok(status) = metlog_compactor::merge_status(&store).await {
                if is_read {
                    on_read(&stored, &status);
                }
                let loss = status.loss_warning();
                if merging.send_replace(status).loss_warning() != loss {
                    loss.inspect(|loss| tracing::warn!("{loss}"));
                }
            }
            let status = WarehouseStatus { error: own_error.clone().or(stored.error.clone()), ..stored.clone() };
            // Another obstacle is news, unlike the same one with other sizes or times.
            if status.error.is_some() && without_digits(&status.error) != without_digits(&sender.borrow().error) {
                outage = Outage::default();
            }
            match &status.error {
                Some(error) => outage.fail(format_args!("compaction failed: {error}")),
                None => outage.end("compaction works again"),
            }
            sender.send_replace(status);
            tokio::select! {
                Some(error) = passes.recv() => own_error = error,
                () = tokio::time::sleep(interval) => (),
            }
        }
    });
    (receiver, merging_receiver)
}

fn without_digits(error: &Option<String>) -> String {
    error.as_deref().unwrap_or_default().replace(|character: char| character.is_ascii_digit(), "")
}
