//! Gives a query its tables, and makes sure that a table has the same rows wherever the query uses it.
//!
//! A query may have a *local* listener, which belongs to the server that runs the query. All other listeners are peers.
//!
//! Rows keep arriving and moving to the warehouse while a query runs. So the first scan takes a *snapshot*, which fixes
//! the hot rows for the whole query. The warehouse is listed only afterwards. In the opposite order, a segment that is
//! stored between the two steps would be missed by both. In this order, such a segment is seen twice, and the query
//! ignores its objects:
//!
//! ```text
//! the snapshot has   segments 7 and 8
//! the listing has    segments 1 to 7     7 was stored after the snapshot
//! the query reads    1 to 6 from the warehouse, 7 and 8 from the listener
//! ```
//!
//! [`Sources`] takes and holds the snapshot. [`Snapshot`] is the DataFusion schema, which maps names to tables that
//! read from these sources.
use crate::error::HotError;
use crate::permissions::Permissions;
use crate::scan::hot::plan::HotReader;
use crate::scan::hot::{Source, keys};
use crate::scan::kept::KeptTables;
use crate::scan::listed::Listed;
use crate::scan::peers::plan::PeerReader;
use crate::scan::peers::{Peers, SENDERS, latest_time};
use crate::scan::restricted::Filtered;
use crate::scan::status_tables::{GONE_HOSTS, LISTENERS, StatusTable};
use crate::scan::store::listings::Progress;
use crate::scan::store::{Bounded, Gaps, QueryStore};
use crate::scan::table::FactTable;
use crate::scan::trace_summaries::Summaries;
use crate::scan::warehouse::Warehouse;
use crate::service;
use async_trait::async_trait;
use datafusion::catalog::{
    CatalogProvider, CatalogProviderList, MemoryCatalogProvider, MemoryCatalogProviderList, SchemaProvider, Session,
    TableProvider,
};
use datafusion::common::plan_err;
use datafusion::error::Result;
use datafusion::logical_expr::LogicalPlan;
use futures::future::{OptionFuture, join};
use metlog_kept::Kept;
use metlog_model::status::SenderRow;
use metlog_model::table::Table;
use metlog_model::trace_summary;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};
use tokio::sync::OnceCell;

/// The catalog's name in `information_schema`.
pub const CATALOG: &str = "metlog";
/// The schema's name in `information_schema`.
pub const SCHEMA: &str = "public";
/// The name of the table that lists the series of `metrics`.
pub const SERIES: &str = "metric_series";
/// The tables for looking up which series exist. In each pair, the first table is a cheaper version of the second.
/// Queries can use these tables by name, but lists of tables do not show them.
pub(crate) const SERIES_OF: [(&str, &str); 2] = [(SERIES, "metrics"), ("sample_series", "samples")];

/// Where the tables of one query get their rows: the warehouse, the local listener and the peers.
pub(crate) struct Sources {
    store: Arc<QueryStore>,
    listener: Option<Arc<dyn Source>>,
    peers: Option<Arc<dyn Peers>>,
    permissions: Arc<Permissions>,
    /// Set if the query is one of a group, such as the queries of one web page (a [`crate::Round`]). Queries with the
    /// same number use the same snapshot of the peers, and so may reuse each other's listings of the warehouse.
    basis_number: Option<u64>,
    /// The latest time, in µs, for which any scan wants rows. If unset, all peers are contacted.
    latest: OnceLock<i64>,
    /// The keys that the query reads from the map column `fields`, such as `app` for `fields['app']`. Unset if the
    /// query may need all keys.
    keys: OnceLock<BTreeSet<String>>,
    /// Empty until the first scan.
    taken: OnceCell<Taken>,
}

/// The snapshot: the hot rows of the local listener and of the peers, and the stored objects that have all other rows.
struct Taken {
    hot: Option<Arc<HotReader>>,
    peers: Option<Arc<PeerReader>>,
    warehouse: Warehouse,
}

impl Sources {
    pub(crate) fn new(
        store: Arc<QueryStore>,
        listener: Option<Arc<dyn Source>>,
        peers: Option<Arc<dyn Peers>>,
        permissions: &Permissions,
        basis_number: Option<u64>,
    ) -> Arc<Sources> {
        let permissions = Arc::new(permissions.clone());
        Arc::new(Sources {
            store,
            listener,
            peers,
            permissions,
            basis_number,
            latest: OnceLock::new(),
            keys: OnceLock::new(),
            taken: OnceCell::new(),
        })
    }

    /// Narrows the snapshot to what the optimised `plans` need. Must be called before the snapshot is taken.
    ///
    /// Peers whose hot rows are all newer than the query's time range are then not contacted, and hot rows are fetched
    /// without the keys of `fields` that no plan reads.
    pub(crate) fn narrow_to(&self, plans: &[LogicalPlan], state: &dyn Session) -> Result<()> {
        let keys: Option<Vec<BTreeSet<String>>> = plans.iter().map(keys::of_plan).collect();
        if let Some(keys) = keys {
            // The condition that hides other teams' rows reads one more key, which no plan names.
            let of_permission = self.permissions.is_restricted().then(|| service::FIELD.to_owned());
            let _ = self.keys.set(keys.into_iter().flatten().chain(of_permission).collect());
        }
        if self.peers.is_some() {
            let times = plans.iter().map(|plan| latest_time(plan, state)).collect::<Result<Vec<_>>>()?;
            self.end_at(times.into_iter().fold(i64::MIN, i64::max));
        }
        Ok(())
    }

    /// Makes the snapshot skip the peers whose hot rows are all newer than `latest`, in µs.
    pub(crate) fn end_at(&self, latest: i64) {
        let _ = self.latest.set(latest);
    }

    /// Returns the local listener's hot rows, and the warehouse without the objects whose rows are in the snapshot.
    ///
    /// The first call takes the snapshot. Scans reach the warehouse through this method, and so cannot list it earlier.
    pub(crate) async fn get(&self) -> Result<(Option<&Arc<HotReader>>, &Warehouse)> {
        let taken = self.taken.get_or_try_init(|| self.take()).await?;
        Ok((taken.hot.as_ref(), &taken.warehouse))
    }

    /// Returns the peers' hot rows, taking the snapshot if necessary.
    pub(crate) async fn peers(&self) -> Result<Option<&Arc<PeerReader>>> {
        Ok(self.taken.get_or_try_init(|| self.take()).await?.peers.as_ref())
    }

    /// Returns `table` filtered by the user's permissions, or `None` if the user may not read the table.
    pub(crate) fn table(self: &Arc<Self>, table: Table) -> Option<Arc<dyn TableProvider>> {
        Filtered::wrap(table, Arc::new(FactTable::new(table, Arc::clone(self))), &self.permissions)
    }

    /// Returns the warehouse's kept tables, which are read with the query's timeouts.
    pub(crate) fn kept(&self) -> Kept {
        Kept::new(Arc::new(Bounded::new(Arc::clone(&self.store))), self.store.shared.prefix.clone(), None)
    }

    /// Returns the keys of `fields` that the query reads, or `None` if the query may need all keys.
    pub(crate) fn keys(&self) -> Option<&BTreeSet<String>> {
        self.keys.get()
    }

    pub(crate) fn permissions(&self) -> &Permissions {
        &self.permissions
    }

    /// Returns the record of the rows that the query could not read. Such a gap marks the result as partial, or fails
    /// the query if it allows no partial result.
    pub(crate) fn gaps(&self) -> &Gaps {
        &self.store.gaps
    }

    /// Takes the snapshot, from the local listener and the peers concurrently.
    async fn take(&self) -> Result<Taken> {
        let latest = self.latest.get().copied().unwrap_or(i64::MAX);
        let hot = OptionFuture::from(self.listener.as_ref().map(|listener| listener.take()));
        let peers = self.peers.as_ref().map(|peers| peers.snapshot(latest, Permissions::clone(&self.permissions)));
        let (hot, peers) = join(hot, OptionFuture::from(peers)).await;
        let hot = hot.transpose().map_err(HotError)?.map(|hot| Arc::new(HotReader::new(hot, self.keys.get().cloned())));
        // A *backlog* is input, such as the rest of a log file, that the listener has yet to read. The result will lack
        // these rows.
        if let Some(backlog) = hot.as_ref().and_then(|hot| hot.snapshot.backlog()) {
            self.gaps().miss_backlog(backlog)?;
        }
        let peers = peers.transpose().map_err(HotError)?;
        let peers =
            peers.map(|peers| PeerReader::new(peers, self.gaps().clone(), self.keys.get().cloned())).transpose()?;
        // Tell the warehouse at which segment each listener's hot rows start, so that it hides the objects of that
        // segment and of later ones. `others` changes when a listener outside the snapshot has stored rows, which makes
        // the cached listings of earlier queries out of date.
        let own = hot.as_ref().map(|hot| (hot.snapshot.listener().to_owned(), hot.snapshot.first_segment()));
        // A server whose listener has not started has an empty snapshot without a name.
        let own = own.filter(|(name, _)| !name.is_empty());
        let first_segments = peers.iter().flat_map(|peers| peers.coverage.first_segments.clone());
        let others = peers.as_ref().map_or(0, |peers| peers.coverage.others);
        let progress = Progress::new(own, first_segments, others, self.basis_number);
        Ok(Taken { hot, peers, warehouse: Warehouse::new(Arc::clone(&self.store), progress) })
    }
}

impl fmt::Debug for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sources").field("store", &self.store).finish_non_exhaustive()
    }
}

/// The DataFusion schema of one query, whose tables all read from the same [`Sources`].
#[derive(Debug)]
pub(crate) struct Snapshot {
    /// The tables visible to the user.
    tables: Vec<(&'static str, Arc<dyn TableProvider>)>,
    sources: Arc<Sources>,
}

impl Snapshot {
    /// Returns the names that lists of tables show. Besides the tables of rows, there are two status tables that only
    /// running listeners can supply: `senders`, about the programs that send rows, and `listeners`.
    fn names(&self) -> impl Iterator<Item = &'static str> {
        let has_peers = self.sources.peers.is_some();
        let senders = (has_peers || self.sources.listener.is_some()).then_some(SENDERS);
        // The counts in `listeners` include the messages of all loggers, so the table is hidden from a user who may see
        // only some loggers.
        let listeners = (has_peers && !self.sources.permissions.is_restricted()).then_some(LISTENERS);
        self.tables.iter().map(|(table, _)| *table).chain(senders).chain(listeners)
    }

    /// Returns the DataFusion catalog for one query, with only the tables and rows that the user may see.
    ///
    /// # Errors
    /// None that external input can cause.
    pub(crate) fn catalogs(sources: &Arc<Sources>) -> Result<Arc<dyn CatalogProviderList>> {
        let seen = |table: Table| Some((table.name(), sources.table(table)?));
        // `trace_summaries` has totals of the spans of each trace. The totals that are stored in the warehouse include
        // spans that a restricted user may not see, so for that user they are computed from the visible spans.
        let summaries = seen(Table::Spans).map(|(_, spans)| {
            let stored = (!sources.permissions.is_restricted()).then(|| Arc::clone(sources));
            (trace_summary::NAME, Arc::new(Summaries { spans, stored }) as Arc<dyn TableProvider>)
        });
        let tables = Table::ALL.into_iter().filter_map(seen).chain(summaries).collect();
        let catalog = MemoryCatalogProvider::new();
        catalog.register_schema(SCHEMA, Arc::new(Snapshot { tables, sources: Arc::clone(sources) }))?;
        let kept = KeptTables::new(sources.kept(), sources.permissions().clone(), sources.gaps().clone());
        catalog.register_schema(metlog_kept::SCHEMA, Arc::new(kept))?;
        let catalogs = MemoryCatalogProviderList::new();
        catalogs.register_catalog(CATALOG.to_owned(), Arc::new(catalog));
        Ok(Arc::new(catalogs))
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
            let listed = Listed::new(table, Arc::clone(&self.sources));
            return Ok(self.sources.permissions.sees_table(table).then(|| Arc::new(listed) as _));
        }
        let sources = Arc::clone(&self.sources);
        let table = match (name, &self.sources.listener, &self.sources.peers) {
            (GONE_HOSTS, ..) => StatusTable::gone_hosts(sources)?,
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
                StatusTable::senders(own, sources)
            }
            (LISTENERS, _, Some(peers)) if self.table_exist(name) => {
                StatusTable::listeners(Arc::clone(peers), sources)?
            }
            _ => return Ok(None),
        };
        Ok(Some(Arc::new(table)))
    }
}
