//! Compares the data directory with the store at start-up, since either may have been restored from a backup.
use crate::pipeline::Outbox;
use metlog_sink::parquet::Owner;
use metlog_sink::{AnySink, SinkError};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::timeout;

/// How long start-up waits for a remote store: first for the checkpoints of logs, then for the search for missing
/// objects.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(3);
/// The longer timeout for a local store, which is never unreachable, and for a data directory that is known to be
/// restored.
const LONG_TIMEOUT: Duration = Duration::from_secs(30);

/// Fetches the stored checkpoints (read positions in logs) for the threads that follow logs, and reports the objects
/// that this directory has stored but that the warehouse lacks.
pub(crate) async fn compare_with_store(outbox: &Outbox, sink: &mut AnySink) {
    let (owner, is_local) = match sink {
        AnySink::Gateways(gateways) => (gateways.owner(), false),
        AnySink::Parquet(store) => (store.owner(), store.is_local()),
        AnySink::Graphite(_) | AnySink::Other(_) => (None, false),
    };
    let is_restored = owner.is_some_and(Owner::is_restored);
    let limit = if is_restored || is_local { LONG_TIMEOUT } else { REMOTE_TIMEOUT };

    let mut has_checkpoint = false;
    if outbox.checkpoints.is_awaited() {
        let response = timeout(limit, checkpoints(sink)).await.map_err(SinkError::retry);
        let stored = match response {
            Ok(Ok(stored)) => stored,
            Ok(Err(error)) | Err(error) => {
                tracing::info!("logs are read from the journal's positions: {error}");
                Vec::new()
            }
        };
        has_checkpoint = outbox.checkpoints.receive(&stored);
    }
    if is_restored && !has_checkpoint {
        outbox.checkpoints.may_repeat_lines.store(true, Ordering::Relaxed);
    }

    if let AnySink::Parquet(store) = sink {
        // If this times out, the sink finishes the search before it stores the first segment.
        let _ = timeout(limit, store.report_missing()).await;
    }
}

async fn checkpoints(sink: &mut AnySink) -> Result<Vec<String>, SinkError> {
    match sink {
        AnySink::Gateways(gateways) => gateways.checkpoints().await,
        AnySink::Parquet(store) => store.checkpoints().await,
        AnySink::Graphite(_) | AnySink::Other(_) => Ok(Vec::new()),
    }
}
