//! A query's snapshot: the table names, each resolving to the same rows wherever the query uses it.
use crate::error::HotError;
use crate::permissions::Permissions;
use crate::scan::hot::Source;
use crate::scan::hot::plan::HotView;
use crate::scan::restricted::{self, Filtered};
use crate::scan::store::QueryStore;
use crate::scan::table::FactTable;
use crate::scan::trace_summaries::Summaries;
use crate::scan::warehouse::Warehouse;
use async_trait::async_trait;
use datafusion::catalog::{
    CatalogProvider, CatalogProviderList, MemTable, MemoryCatalogProvider, MemoryCatalogProviderList, SchemaProvider,
    TableProvider,
};
use datafusion::common::plan_err;
use datafusion::error::Result;
use metlog_schemas::table::Table;
use metlog_schemas::trace_summary;
use std::fmt;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// The catalog's name in `information_schema`.
pub(crate) const CATALOG: &str = "metlog";
/// The schema's name in `information_schema`.
pub(crate) const SCHEMA: &str = "public";
/// Senders and how much of their data was lost; known only to a running listener.
const SENDERS: &str = "senders";
/// What Graphite's names are looked up in: see [`FactTable::of_series`]. It is not listed among the tables.
pub(crate) const SERIES: &str = "metric_series";

/// Where all tables of a query get their rows, at the point in time at which the first of them is scanned.
pub(crate) struct Sources {
    store: Arc<QueryStore>,
    listener: Option<Arc<dyn Source>>,
    taken: OnceCell<(Option<Arc<HotView>>, Warehouse)>,
}

impl Sources {
    pub(crate) fn new(store: Arc<QueryStore>, listener: Option<Arc<dyn Source>>) -> Arc<Sources> {
        Arc::new(Sources { store, listener, taken: OnceCell::new() })
    }

    /// The hot rows, and the warehouse without them. It cannot be listed before they are taken.
    pub(crate) async fn get(&self) -> Result<(Option<&Arc<HotView>>, &Warehouse)> {
        let take = || async {
            let hot = match &self.listener {
                Some(listener) => Some(Arc::new(HotView::new(listener.take().await.map_err(HotError)?))),
                None => None,
            };
            let warehouse = Warehouse::new(Arc::clone(&self.store), hot.as_deref());
            Result::<_>::Ok((hot, warehouse))
        };
        let (hot, warehouse) = self.taken.get_or_try_init(take).await?;
        Ok((hot.as_ref(), warehouse))
    }
}

impl fmt::Debug for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sources").field("store", &self.store).finish_non_exhaustive()
    }
}

pub(crate) struct Snapshot {
    /// The tables visible to the user.
    tables: Vec<(&'static str, Arc<dyn TableProvider>)>,
    sources: Arc<Sources>,
    permissions: Arc<Permissions>,
}

impl Snapshot {
    /// A catalog for one query, restricted to these permissions.
    ///
    /// # Errors
    /// None that external input can cause.
    pub(crate) fn catalogs(sources: &Arc<Sources>, permissions: &Permissions) -> Result<Arc<dyn CatalogProviderList>> {
        let permissions = Arc::new(permissions.clone());
        let seen = |table: Table| {
            let rows = Arc::new(FactTable::new(table, Arc::clone(sources)));
            Some((table.name(), Filtered::of(table, rows, &permissions)?))
        };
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
        let senders = self.sources.listener.is_some().then_some(SENDERS);
        self.tables.iter().map(|(table, _)| *table).chain(senders).map(str::to_owned).collect()
    }

    fn table_exist(&self, name: &str) -> bool {
        self.tables.iter().any(|(table, _)| *table == name) || (name == SENDERS && self.sources.listener.is_some())
    }

    async fn table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        if let Some((_, table)) = self.tables.iter().find(|(table, _)| *table == name) {
            return Ok(Some(Arc::clone(table)));
        }
        if name == SERIES {
            let rows = Arc::new(FactTable::of_series(Arc::clone(&self.sources)));
            return Ok(Filtered::of(Table::Metrics, rows, &self.permissions));
        }
        match &self.sources.listener {
            _ if name != SENDERS => Ok(None),
            None => plan_err!("`senders` is only available from a running listener, not from the warehouse"),
            Some(source) => {
                let batch = restricted::senders(source.senders().await.map_err(HotError)?, &self.permissions)?;
                Ok(Some(Arc::new(MemTable::try_new(batch.schema(), vec![vec![batch]])?)))
            }
        }
    }
}
