//! Stores the results of recording rules for `metlog serve`, which receives nothing else.
//!
//! The results go through a listener without any input. They are thus journaled, visible to this server's queries at
//! once, and stored in as few objects as a listener's rows. The listener starts with the first result, so a server
//! without recording rules writes nothing.
//!
//! It is not announced to the fleet. Every server records for itself, and one that is replaced must not make the
//! others' results partial.
use super::sinks::open_store_for_writing;
use crate::config::Config;
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use futures::future::{BoxFuture, FutureExt};
use metlog_alerts::StoreSamples;
use metlog_listener::config::Options;
use metlog_listener::sampling::SamplingConfig;
use metlog_listener::{HotRows, Listener};
use metlog_model::object_path::LISTENER_BYTES_MAX;
use metlog_model::status::SenderRow;
use metlog_model::table::TableMap;
use metlog_read::Hot;
use metlog_runtime::error::with_causes;
use metlog_store::Store;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;

/// Follows `listener.name` in the names of the objects, so that a listener on the same host keeps its own.
const SUFFIX: &str = "_rules";

/// The results of one server's recording rules.
pub(crate) struct Recorded {
    config: Config,
    warehouse: Store,
    listener: OnceCell<Listener>,
}

impl Recorded {
    /// Resumes the journal of the server at `port`, if there is one. Several servers may share a data directory.
    pub(crate) async fn open(config: &Config, port: u16, warehouse: &Store) -> Arc<Recorded> {
        let mut config = config.clone();
        config.sinks.forward = None;
        let own = &mut config.listener;
        own.data.push(format!("alerts-serve-{port}.results"));
        own.name.truncate(own.name.floor_char_boundary(LISTENER_BYTES_MAX - SUFFIX.len()));
        own.name.push_str(SUFFIX);
        own.sockets.clear();
        own.http.clear();
        own.servers.clear();
        own.tls = None;
        own.sampling = SamplingConfig::default();

        let recorded = Arc::new(Recorded { config, warehouse: warehouse.clone(), listener: OnceCell::new() });
        if recorded.config.listener.data.exists()
            && let Err(error) = recorded.started().await
        {
            tracing::warn!("cannot resume the results of recording rules: {error}");
        }
        recorded
    }

    /// Returns the function with which rules store their results.
    pub(crate) fn store(self: &Arc<Recorded>) -> StoreSamples {
        let recorded = Arc::clone(self);
        Box::new(move |samples| {
            let recorded = Arc::clone(&recorded);
            Box::pin(async move {
                if samples.is_empty() {
                    return Ok(());
                }
                let store = recorded.started().await?.derived_samples();
                store(samples).await
            })
        })
    }

    /// Gives the warehouse a few seconds to take the last results. The rest stays in the journal.
    pub(crate) async fn stop(&self) {
        let Some(listener) = self.listener.get().cloned() else { return };
        listener.deliver_rest().await;
        listener.end_deliveries().await;
        _ = tokio::task::spawn_blocking(move || listener.close()).await;
    }

    async fn started(&self) -> Result<&Listener, String> {
        let start = || async {
            let mut config = self.config.clone();
            let warehouse = self.warehouse.clone();
            let runtime = Handle::current();
            let started = tokio::task::spawn_blocking(move || {
                let store = runtime.block_on(open_store_for_writing(&mut config, warehouse));
                let store = store.map_err(|failure| failure.to_string())?;
                let listener = Listener::start(config.listener, Options::default(), vec![store], &runtime);
                listener.map_err(|error| with_causes(&error))
            });
            started.await.map_err(|error| error.to_string())?
        };
        self.listener.get_or_try_init(start).await
    }
}

impl Hot for Recorded {
    fn rows(&self) -> BoxFuture<'_, Result<HotRows, ArrowError>> {
        let rows = async {
            match self.listener.get().map(metlog_http::hot_rows) {
                Some(hot) => hot.rows().await,
                None => {
                    Ok(HotRows { listener: "".into(), first_segment: 0, batches: TableMap::default(), cold: vec![] })
                }
            }
        };
        rows.boxed()
    }

    fn senders(&self) -> Result<RecordBatch, ArrowError> {
        SenderRow::batch(&[])
    }
}
