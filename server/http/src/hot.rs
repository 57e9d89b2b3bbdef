//! Gives queries access to a running listener's hot rows. The listener and the query engine do not depend on each
//! other, and this adapter connects them.
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use futures::FutureExt;
use futures::future::BoxFuture;
use metlog_listener::{HotRows, Listener};
use metlog_read::Hot;
use std::sync::Arc;

/// Wraps a listener as the source of hot rows for a query pool.
pub fn hot_rows(listener: &Listener) -> Arc<dyn Hot> {
    Arc::new(HotListener(listener.clone()))
}

pub(crate) struct HotListener(pub(crate) Listener);

impl Hot for HotListener {
    fn rows(&self) -> BoxFuture<'_, Result<HotRows, ArrowError>> {
        let listener = self.0.clone();
        // `hot` waits for a lock and copies rows, so keep it off the threads that serve connections.
        let rows = tokio::task::spawn_blocking(move || listener.hot());
        async move { rows.await.map_err(|error| ArrowError::ExternalError(Box::new(error))) }.boxed()
    }

    fn senders(&self) -> Result<RecordBatch, ArrowError> {
        self.0.senders_batch()
    }
}
