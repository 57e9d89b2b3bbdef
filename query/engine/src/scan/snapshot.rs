//! Resolves a query's table names against one snapshot, so that a table has the same rows wherever the query uses it.
//!
//! The snapshot is taken lazily, when the first table is scanned: first the *hot* (not yet stored) rows of this
//! listener and of its *peers*, the other listeners, and then the listings of the warehouse.
use crate::error::HotError;
use crate::permissions::Permissions;
use crate::scan::hot::plan::HotView;
use crate::scan::hot::{Source, keys};
use crate::scan::peers::plan::PeerView;
use crate::scan::peers::{Peers, SENDERS, latest_time};
use crate::scan::restricted::Filtered;
use crate::scan::status_tables::{LISTENERS, StatusTable};
use crate::scan::store::listings::Progress;
use crate::scan::store::{Gaps, QueryStore};
use crate::scan::table::FactTable;
use crate::scan::trace_summaries::Summaries;
use crate::scan::warehouse::Warehouse;
use async_trait::async_trait;
use datafusion::catalog::{
    CatalogProvider, CatalogProviderList, MemoryCatalogProvider, MemoryCatalogProviderList, SchemaProvider, Session,
    TableProvider,
};
use datafusion::common::plan_err;
use datafusion::error::Result;
use datafusion::logical_expr::LogicalPlan;
use futures::future::{OptionFuture, join};
use metlog_model::status::SenderRow;
use metlog_model::table::Table;
use metlog_model::trace_summary;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};
use tokio::sync::OnceCell;

/// The catalog's name in `information_schema`.
pub(crate) const CATALOG: &str = "metlog";
/// The schema's name in `information_schema`.
pub(crate) const SCHEMA: &str = "public";
/// The name of the table in which Graphite's series names are looked up; see [`FactTable::of_series`]. The table is not
/// shown in lists of tables.
pub const SERIES: &str = "metric_series";
/// The tables for looking up which series exist, each with the table that it reads. They are not shown in lists of
/// tables.
const SERIES_OF: [(&str, &str); 2] = [(SERIES, "metrics"), ("sample_series", "samples")];

/// The sources from which all tables of a query get their rows, as of the time when the first table is scanned.
pub(crate) struct Sources {
    store: Arc<QueryStore>,
    listener: Option<Arc<dyn Source>>,
    peers: Option<Arc<dyn Peers>>,
    permissions: Arc<Permissions>,
    /// Set if the query belongs to a [`crate::Round`], a group of queries that share listings and a snapshot of the
    /// peers. The number identifies what they share; see [`Progress::new`].
    view_number: Option<u64>,
    /// The latest time, in µs, for which any scan wants rows.
    latest: OnceLock<i64>,
    /// The keys of `fields` that the query reads. Unset if the query may need all keys.
    keys: OnceLock<BTreeSet<String>>,
    taken: OnceCell<Taken>,
}

/// The snapshot: the hot rows of this listener and of the peers, and the stored objects that have all other rows.
struct Taken {
    hot: Option<Arc<HotView>>,
    peers: Option<Arc<PeerView>>,
    warehouse: Warehouse,
}

impl Sources {
    pub(crate) fn new(
        store: Arc<QueryStore>,
        listener: Option<Arc<dyn Source>>,
        peers: Option<Arc<dyn Peers>>,
        permissions: &Permissions,
        view_number: Option<u64>,
    ) -> Arc<Sources> {
        let permissions = Arc::new(permissions.clone());
        Arc::new(Sources {
            store,
            listener,
            peers,
            permissions,
            view_number,
            latest: OnceLock::new(),
            keys: OnceLock::new(),
            taken: OnceCell::new(),
        })
    }

    /// Narrows the snapshot to what the optimised `plans` need. Peers whose rows are all too new are not contacted, and
    /// unused keys of `fields` are not fetched with hot rows.
    pub(crate) fn narrow_to(&self, plans: &[LogicalPlan], state: &dyn Session) -> Result<()> {
        // A restricted user's permission filter reads fields that the plan does not name, and so needs all keys.
        let keys: Option<Vec<BTreeSet<String>>> = plans.iter().map(keys::of_plan).collect();
        if let Some(keys) = keys.filter(|_| !self.permissions.is_restricted()) {
            let _ = self.keys.set(keys.into_iter().flatten().collect());
        }
        if self.peers.is_some() {
            let times = plans.iter().map(|plan| latest_time(plan, state)).collect::<Result<Vec<_>>>()?;
            self.end_at(times.into_iter().fold(i64::MIN, i64::max));
        }
        Ok(())
    }

    /// Skips the peers whose rows are all newer than `latest`, in µs.
    pub(crate) fn end_at(&self, latest: i64) {
        let _ = self.latest.set(latest);
    }

    /// Returns this listener's hot rows, and a view of the warehouse that hides objects whose rows are hot here or in a
    /// peer. The first call takes the snapshot, which ensures that the warehouse is listed only afterwards.
    pub(crate) async fn get(&self) -> Result<(Option<&Arc<HotView>>, &Warehouse)> {
        let taken = self.taken.get_or_try_init(|| self.take()).await?;
        Ok((taken.hot.as_ref(), &taken.warehouse))
    }

    /// Returns the view of other listeners' hot rows, taking the snapshot if necessary.
    pub(crate) async fn peers(&self) -> Result<Option<&Arc<PeerView>>> {
        Ok(self.taken.get_or_try_init(|| self.take()).await?.peers.as_ref())
    }

    /// Returns `table` filtered by the user's permissions, or `None` if the user may not read the table.
    pub(crate) fn table(self: &Arc<Self>, table: Table) -> Option<Arc<dyn TableProvider>> {
        Filtered::wrap(table, Arc::new(FactTable::new(table, Arc::clone(self))), &self.permissions)
    }

    /// Returns the keys of `fields` that the query reads, or `None` if the query may need all keys.
    pub(crate) fn keys(&self) -> Option<&BTreeSet<String>> {
        self.keys.get()
    }

    pub(crate) fn permissions(&self) -> &Permissions {
        &self.permissions
    }

    pub(crate) fn gaps(&self) -> &Gaps {
        &self.store.gaps
    }

    async fn take(&self) -> Result<Taken> {
        let latest = self.latest.get().copied().unwrap_or(i64::MAX);
        let hot = OptionFuture::from(self.listener.as_ref().map(|listener| listener.take()));
        let peers = self.peers.as_ref().map(|peers| peers.snapshot(latest, Permissions::clone(&self.permissions)));
        let (hot, peers) = join(hot, OptionFuture::from(peers)).await;
        let hot = hot.transpose().map_err(HotError)?.map(|hot| Arc::new(HotView::new(hot, self.keys.get().cloned())));
        if let Some(backlog) = hot.as_ref().and_then(|hot| hot.snapshot.backlog()) {
            self.gaps().miss_backlog(backlog)?;
        }
        let peers = peers.transpose().map_err(HotError)?;
        let peers =
            peers.map(|peers| PeerView::new(peers, self.gaps().clone(), self.keys.get().cloned())).transpose()?;
        let own = hot.as_ref().map(|hot| (hot.snapshot.listener().to_owned(), hot.snapshot.first_segment()));
        let first_segments = peers.iter().flat_map(|peers| peers.coverage.first_segments.clone());
        let others = peers.as_ref().map_or(0, |peers| peers.coverage.others);
        let progress = Progress::new(own, first_segments, others, self.view_number);
        Ok(Taken { hot, peers, warehouse: Warehouse::new(Arc::clone(&self.store), progress) })
    }
}

impl fmt::Debug for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sources").field("store", &self.store).finish_non_exhaustive()
    }
}

/// The DataFusion schema of one query, whose tables all read from the same [`Sources`].
pub(crate) struct Snapshot {
    /// The tables visible to the user.
    tables: Vec<(&'static str, Arc<dyn TableProvider>)>,
    sources: Arc<Sources>,
    permissions: Arc<Permissions>,
}

impl Snapshot {
    fn names(&self) -> impl Iterator<Item = &'static str> {
        let has_peers = self.sources.peers.is_some();
        let senders = (has_peers || self.sources.listener.is_some()).then_some(SENDERS);
        // `listeners` counts the messages of all loggers, so a restricted user may not see that table.
        let listeners = (has_peers && !self.permissions.is_restricted()).then_some(LISTENERS);
        self.tables.iter().map(|(table, _)| *table).chain(senders).chain(listeners)
    }

    /// Returns the DataFusion catalog for one query, with only the tables and rows that the user may see.
    ///
    /// # Errors
    /// None that external input can cause.
    pub(crate) fn catalogs(sources: &Arc<Sources>) -> Result<Arc<dyn CatalogProviderList>> {
        let permissions = Arc::clone(&sources.permissions);
        let seen = |table: Table| Some((table.name(), sources.table(table)?));
        let summaries = seen(Table::Spans).map(|(_, spans)| {
            let stored = (!permissions.is_restricted()).then(|| Arc::clone(sources));
            (trace_summary::NAME, Arc::new(Summaries { spans, stored }) as Arc<dyn TableProvider>)
        });
        let tables = Table::ALL.into_iter().filter_map(seen).chain(summaries).collect();
        let catalog = MemoryCatalogProvider::new();
        catalog.register_schema(
            SCHEMA,
            Arc::new(Snapshot { tables, sources: Arc::clone(sources), permissions: Arc::clone(&permissions) }),
        )?;
        let catalogs = MemoryCatalogProviderList::new();
        catalogs.register_catalog(CATALOG.to_owned(), Arc::new(catalog));
        Ok(Arc::new(catalogs))
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot").field("tables", &self.tables).finish_non_exhaustive()
    }
}

#[async_trait]
impl SchemaProvider for Snapshot {
    fn table_names(&self) -> Vec<String> {
        self.names().map(str::to_owned).collect()
    }

    fn table_exist(&self, name: &str) -> bool {
        self.names().any(|table| table == name)
    }

    async fn table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        if let Some((_, table)) = self.tables.iter().find(|(table, _)| *table == name) {
            return Ok(Some(Arc::clone(table)));
        }
        if let Some(table) = SERIES_OF.iter().find(|(series, _)| *series == name).and_then(|it| Table::from_name(it.1))
        {
            let rows = Arc::new(FactTable::of_series(table, Arc::clone(&self.sources)));
            return Ok(Filtered::wrap(table, rows, &self.permissions));
        }
        let sources = Arc::clone(&self.sources);
        let table = match (name, &self.sources.listener, &self.sources.peers) {
            (SENDERS | LISTENERS, None, None) => {
                return plan_err!(
                    "`{name}` is only available from a running listener or server, not from the warehouse"
                );
            }
            (SENDERS, listener, _) => {
                let own = match listener {
                    Some(listener) => listener.senders().await.map_err(HotError)?,
                    None => SenderRow::batch(&[])?,
                };
                StatusTable::senders(own, sources, Arc::clone(&self.permissions))
            }
            (LISTENERS, _, Some(peers)) if self.table_exist(name) => {
                StatusTable::listeners(Arc::clone(peers), sources)?
            }
            _ => return Ok(None),
        };
        Ok(Some(Arc::new(table)))
    }
}
