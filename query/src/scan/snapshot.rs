//! A query's snapshot: the table names, each resolving to the same rows wherever the query uses it.
use crate::error::HotError;
use crate::permissions::Permissions;
use crate::scan::hot::Source;
use crate::scan::hot::plan::HotView;
use crate::scan::restricted::{self, Filtered};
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

/// State shared by all tables in a query: the point in time at which they are seen.
pub(crate) struct Shared {
    source: Option<Arc<dyn Source>>,
    /// Taken on first use, then shared by every table reference in the query.
    hot: OnceCell<Arc<HotView>>,
}

impl Shared {
    pub(crate) async fn hot(&self) -> Result<Option<&Arc<HotView>>> {
        let Some(source) = &self.source else { return Ok(None) };
        let take = || async {
            let snapshot = source.take().await.map_err(HotError)?;
            Result::Ok(Arc::new(HotView::new(snapshot)))
        };
        self.hot.get_or_try_init(take).await.map(Some)
    }
}

pub(crate) struct Snapshot {
    /// The tables visible to the user.
    tables: Vec<(&'static str, Arc<dyn TableProvider>)>,
    source: Option<Arc<dyn Source>>,
    permissions: Arc<Permissions>,
}

impl Snapshot {
    /// A catalog for one query, restricted to these permissions.
    ///
    /// # Errors
    /// None that external input can cause.
    pub(crate) fn catalogs(
        warehouse: &Warehouse,
        source: Option<&Arc<dyn Source>>,
        permissions: &Permissions,
    ) -> Result<Arc<dyn CatalogProviderList>> {
        let shared = Arc::new(Shared { source: source.cloned(), hot: OnceCell::new() });
        let permissions = Arc::new(permissions.clone());
        let seen = |table: Table| {
            let rows = Arc::new(FactTable::new(table, warehouse.clone(), Arc::clone(&shared)));
            Some((table.name(), Filtered::of(table, rows, &permissions)?))
        };
        let summaries = seen(Table::Spans).map(|(_, spans)| {
            let stored = (!permissions.is_restricted()).then(|| (warehouse.clone(), Arc::clone(&shared)));
            (trace_summary::NAME, Arc::new(Summaries { spans, stored }) as Arc<dyn TableProvider>)
        });
        let tables = Table::ALL.into_iter().filter_map(seen).chain(summaries).collect();
        let catalog = MemoryCatalogProvider::new();
        catalog.register_schema(
            SCHEMA,
            Arc::new(Snapshot { tables, source: source.cloned(), permissions: Arc::clone(&permissions) }),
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
        let senders = self.source.is_some().then_some(SENDERS);
        self.tables.iter().map(|(table, _)| *table).chain(senders).map(str::to_owned).collect()
    }

    fn table_exist(&self, name: &str) -> bool {
        self.tables.iter().any(|(table, _)| *table == name) || (name == SENDERS && self.source.is_some())
    }

    async fn table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        if let Some((_, table)) = self.tables.iter().find(|(table, _)| *table == name) {
            return Ok(Some(Arc::clone(table)));
        }
        match &self.source {
            _ if name != SENDERS => Ok(None),
            None => plan_err!("`senders` is only available from a running listener, not from the warehouse"),
            Some(source) => {
                let batch = restricted::senders(source.senders().await.map_err(HotError)?, &self.permissions)?;
                Ok(Some(Arc::new(MemTable::try_new(batch.schema(), vec![vec![batch]])?)))
            }
        }
    }
}
