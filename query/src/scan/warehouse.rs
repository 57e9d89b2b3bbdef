//! Stored rows: which objects exist, and the plan that reads them. Only paths written by [`ObjectPath`] count; anything
//! else in the store is ignored.
use crate::scan::footers::Selective;
use crate::scan::map_values::Wanted;
use crate::scan::partition::{Hours, Pruning};
use crate::scan::store::listings::{Listing, Listings, Of};
use crate::scan::store::{Bounded, Gaps};
use crate::scan::unpartitioned;
use arrow::datatypes::Field;
use datafusion::catalog::Session;
use datafusion::common::ScalarValue;
use datafusion::common::config::TableParquetOptions;
use datafusion::datasource::listing::PartitionedFile;
use datafusion::datasource::physical_plan::parquet::{CachedParquetFileReaderFactory, ParquetAccessPlan};
use datafusion::datasource::physical_plan::{
    FileGroup, FileScanConfigBuilder, ParquetFileReaderFactory, ParquetSource,
};
use datafusion::datasource::source::DataSourceExec;
use datafusion::datasource::table_schema::TableSchema;
use datafusion::error::Result;
use datafusion::execution::cache::cache_manager::FileMetadataCache;
use datafusion::execution::object_store::{ObjectStoreRegistry, ObjectStoreUrl};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::union::UnionExec;
use futures::{StreamExt, TryStreamExt};
use metlog_schemas::object_path::{ObjectPath, Partition};
use metlog_schemas::table::{PARTITION_COLUMNS, Table};
use metlog_schemas::time::Hour;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use parquet::arrow::async_reader::AsyncFileReader;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use url::Url;

/// Maximum number of folders listed concurrently.
const LISTINGS_AT_ONCE: usize = 8;

/// Up to this many hours are listed individually, without first checking which exist.
const FEW_HOURS: usize = 12;

/// A day with at most this many hours left after pruning is listed hour by hour.
const FEW_HOURS_OF_DAY: usize = 6;

/// The only URL that plans use; see [`OnlyStore`].
const URL: &str = "metlog://warehouse";

/// A table's file columns, plus those derived from paths.
pub(crate) fn file_schema(table: Table) -> TableSchema {
    let partition = PARTITION_COLUMNS.map(|(name, kind)| Arc::new(Field::new(name, kind, false)));
    TableSchema::builder(table.schema()).with_table_partition_cols(partition.to_vec()).build()
}

/// One query's view of the objects under a prefix in an object store.
#[derive(Debug, Clone)]
pub(crate) struct Warehouse {
    store: Arc<Bounded>,
    prefix: Path,
    listings: Arc<Listings>,
    is_selective: bool,
    wanted: Option<Arc<Wanted>>,
}

/// An object and its parsed path.
#[derive(Debug)]
pub(crate) struct Object {
    pub(crate) path: ObjectPath,
    pub(crate) meta: ObjectMeta,
    /// The rows to read, if not all.
    pub(crate) rows: Option<ParquetAccessPlan>,
}

impl Object {
    fn file(self) -> PartitionedFile {
        let file = PartitionedFile::new_from_meta(self.meta);
        self.rows.into_iter().fold(file, PartitionedFile::with_extension)
    }
}

impl Warehouse {
    /// Creates the view for a query with the given per-request timeout.
    pub(crate) fn new(
        store: Arc<dyn ObjectStore>,
        prefix: Path,
        listings: Arc<Listings>,
        wait: Duration,
        gaps: Gaps,
    ) -> Warehouse {
        Warehouse {
            store: Arc::new(Bounded { inner: store, wait, gaps }),
            prefix,
            listings,
            is_selective: false,
            wanted: None,
        }
    }

    /// What the query could not see.
    pub(crate) fn gaps(&self) -> &Gaps {
        &self.store.gaps
    }

    /// A table's objects that may hold matching rows, oldest hour first. If only a few hours survive pruning, those are
    /// listed. Otherwise the days are listed, and then each surviving day, either in full or by hour if the filters
    /// cover only part of it. Listings therefore do not grow with the warehouse. `first_segment` is the start of the
    /// hot rows, which were taken earlier.
    ///
    /// # Errors
    /// Store errors, unless the query is lenient.
    pub(crate) async fn list(
        &self,
        table: Table,
        pruning: &Pruning,
        first_segment: Option<u64>,
    ) -> Result<Vec<Object>> {
        let folder = |partition: Partition| self.path(&format!("{}/{}", table.name(), partition.folder()));
        let folders: Vec<Path> = match pruning.few_hours(FEW_HOURS)? {
            Some(hours) if hours.is_empty() => Vec::new(),
            // The last folder may hold rows from any hour.
            Some(hours) => {
                let hours = hours.into_iter().map(Partition::Hour);
                hours.chain([Partition::Unknown]).map(folder).collect()
            }
            None => self.folders(table, pruning, first_segment).await?,
        };
        let listings = futures::stream::iter(folders)
            .map(|folder| self.listing(Of::Objects(folder), first_segment))
            .buffered(LISTINGS_AT_ONCE)
            .try_collect::<Vec<_>>()
            .await?;
        let metas = listings.iter().flat_map(|listing| &listing.objects);
        self.of_interest(metas.filter_map(|meta| self.object(meta.clone(), table)), pruning)
    }

    /// Keeps the objects that may hold matching rows, oldest hour first.
    pub(crate) fn of_interest(
        &self,
        objects: impl IntoIterator<Item = Object>,
        pruning: &Pruning,
    ) -> Result<Vec<Object>> {
        let (of_hours, mut objects): (Vec<Object>, Vec<Object>) =
            objects.into_iter().partition(|object| object.path.partition.hour().is_some());
        let of_hours =
            of_hours.into_iter().filter_map(|object| Some((object.path.partition.hour()?, object))).collect();
        let kept = pruning.keep(of_hours, |(hour, _): &(Hour, Object)| Hours::of_object(*hour))?;
        objects.extend(kept.into_iter().map(|(_, object)| object));
        objects.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(objects)
    }

    /// The day and hour folders to list.
    async fn folders(&self, table: Table, pruning: &Pruning, first_segment: Option<u64>) -> Result<Vec<Path>> {
        let days = self.listing(Of::Folders(self.path(table.name())), first_segment).await?;
        let mut folders: Vec<Path> = days.folders.iter().filter(|day| unpartitioned::is_folder(day)).cloned().collect();
        let days = days.folders.iter().filter_map(|day| {
            let hours = day.parts().next_back().and_then(|name| Hours::of_folder(name.as_ref()))?;
            Some((day.clone(), hours))
        });
        let days = pruning.keep(days.collect(), |(_, hours)| *hours)?;
        for (day, hours) in days {
            if pruning.keeps_all(hours)? {
                folders.push(day);
                continue;
            }
            let found = self.listing(Of::Folders(day.clone()), first_segment).await?;
            let found = found.folders.iter().filter_map(|folder| {
                let hour = folder.parts().next_back().and_then(|name| hours.of_folder_in(name.as_ref()))?;
                Some((folder.clone(), hour))
            });
            let left = pruning.keep(found.collect(), |(_, hour)| *hour)?;
            match left.len() <= FEW_HOURS_OF_DAY {
                true => folders.extend(left.into_iter().map(|(folder, _)| folder)),
                false => folders.push(day),
            }
        }
        Ok(folders)
    }

    /// A fresh listing. If the store fails and the query is not strict, falls back to the previous one, if any.
    async fn listing(&self, of: Of, first_segment: Option<u64>) -> Result<Arc<Listing>> {
        let made = Instant::now();
        if let Some(listing) = self.listings.fresh(&of, first_segment, made) {
            return Ok(listing);
        }
        let listed = match &of {
            Of::Folders(folder) => self
                .store
                .list_with_delimiter(Some(folder))
                .await
                .map(|found| Listing { folders: found.common_prefixes, objects: Vec::new() }),
            Of::Objects(folder) => {
                self.store.list_all(folder).await.map(|objects| Listing { folders: Vec::new(), objects })
            }
        };
        match listed {
            Ok(listing) => Ok(self.listings.keep(of, made, first_segment, listing)),
            Err(error) if self.gaps().is_strict() => Err(error.into()),
            Err(_) => {
                let last = self.listings.last(&of);
                self.gaps().leave_out(match last {
                    Some(_) => "recently stored rows may be missing",
                    None => "stored rows are missing",
                });
                Ok(last.unwrap_or_default())
            }
        }
    }

    /// All objects in a warehouse folder.
    pub(crate) async fn listing_of(&self, folder: &str, first_segment: Option<u64>) -> Result<Arc<Listing>> {
        self.listing(Of::Objects(self.path(folder)), first_segment).await
    }

    /// Invalidates the cached listings.
    pub(crate) fn forget_listings(&self) {
        self.listings.clear();
    }

    /// An object by its path; `None` if there is none.
    pub(crate) async fn find(&self, path: ObjectPath) -> Result<Option<Object>> {
        // Bypass this query's store wrapper: a missing object here does not indicate a stale listing.
        match self.store.inner.head(&self.path(&path.key())).await {
            Ok(meta) => Ok((meta.size > 0).then_some(Object { path, meta, rows: None })),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// The same for a scan that wants few rows: see [`crate::scan::footers`].
    pub(crate) fn selective(&self, wanted: Option<Arc<Wanted>>) -> Warehouse {
        Warehouse { is_selective: true, wanted, ..self.clone() }
    }

    fn readers(&self, state: &dyn Session) -> Arc<dyn ParquetFileReaderFactory> {
        let footers: Arc<FileMetadataCache> = state.runtime_env().cache_manager.get_file_metadata_cache();
        let store = Arc::clone(&self.store) as Arc<dyn ObjectStore>;
        let inner = Arc::new(CachedParquetFileReaderFactory::new(store, footers));
        if self.is_selective { Arc::new(Selective { inner, wanted: self.wanted.clone() }) } else { inner }
    }

    /// A reader of one Parquet object, outside of a plan. Its footer is cached.
    pub(crate) fn open(&self, state: &dyn Session, meta: ObjectMeta) -> Result<Box<dyn AsyncFileReader + Send>> {
        let footer_bytes = state.config_options().execution.parquet.metadata_size_hint;
        self.readers(state).create_reader(0, PartitionedFile::new_from_meta(meta), footer_bytes, &Default::default())
    }

    /// The path of a key below the warehouse.
    pub(crate) fn path(&self, below: &str) -> Path {
        Path::from_iter(self.prefix.parts().chain(Path::from(below).parts()))
    }

    fn object(&self, meta: ObjectMeta, table: Table) -> Option<Object> {
        let parts: Vec<_> = meta.location.prefix_match(&self.prefix)?.collect();
        let key = parts.iter().map(AsRef::as_ref).collect::<Vec<_>>().join("/");
        let path = ObjectPath::parse(&key).filter(|path| path.table == table && meta.size > 0)?;
        Some(Object { path, meta, rows: None })
    }

    /// The plan that reads these objects; the partition columns come from their paths.
    ///
    /// # Errors
    /// If `projection` names a column that the table lacks.
    pub(crate) fn scan(
        &self,
        state: &dyn Session,
        table: Table,
        objects: Vec<Object>,
        reading: Reading,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let (of_hours, unpartitioned): (Vec<_>, Vec<_>) =
            objects.into_iter().partition(|object| object.path.partition.hour().is_some());
        let mut plans = Vec::new();
        if !unpartitioned.is_empty() {
            let files = unpartitioned.into_iter().map(Object::file).collect();
            plans.push(unpartitioned::scan(table, reading.projection.as_deref(), |schema, columns| {
                self.read(state, schema, files, Reading { projection: Some(columns), ..reading })
            })?);
        }
        if !of_hours.is_empty() {
            let files = of_hours.into_iter().filter_map(|object| {
                let hour = object.path.partition.hour()?;
                let values = vec![ScalarValue::from(hour.date()), ScalarValue::from(hour.of_day() as i32)];
                Some(object.file().with_partition_values(values))
            });
            plans.push(self.read(state, file_schema(table), files.collect(), reading)?);
        }
        UnionExec::try_new(plans)
    }

    /// The plan that reads these files.
    pub(crate) fn read(
        &self,
        state: &dyn Session,
        schema: TableSchema,
        files: Vec<PartitionedFile>,
        reading: Reading,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let groups = FileGroup::new(files).split_files(state.config().target_partitions());
        let mut options = state.config_options().execution.parquet.clone();
        options.pushdown_filters = reading.filters_first;
        let source = ParquetSource::new(schema)
            .with_table_parquet_options(TableParquetOptions { global: options, ..TableParquetOptions::default() })
            .with_parquet_file_reader_factory(self.readers(state));
        let config = FileScanConfigBuilder::new(ObjectStoreUrl::parse(URL)?, Arc::new(source))
            .with_file_groups(groups)
            .with_projection_indices(reading.projection)?
            .with_limit(reading.limit)
            .build();
        Ok(DataSourceExec::from_data_source(config))
    }
}

/// What to read from a table's objects.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reading {
    /// Column indices; `None` means all.
    pub(crate) projection: Option<Vec<usize>>,
    /// The number of rows after which the scan may stop.
    pub(crate) limit: Option<usize>,
    /// Reads filter columns first, then only the matching parts of the others. This costs an extra request per
    /// condition and object, but decodes only ten of 131,072 rows for a trace.
    pub(crate) filters_first: bool,
}

/// The only store that DataFusion can reach: no other URL is available, not even for local files.
#[derive(Debug)]
pub(crate) struct OnlyStore(pub(crate) Arc<dyn ObjectStore>);

impl ObjectStoreRegistry for OnlyStore {
    fn register_store(&self, _url: &Url, store: Arc<dyn ObjectStore>) -> Option<Arc<dyn ObjectStore>> {
        Some(store)
    }

    fn get_store(&self, url: &Url) -> Result<Arc<dyn ObjectStore>> {
        match url.as_str().trim_end_matches('/') {
            URL => Ok(Arc::clone(&self.0)),
            other => datafusion::common::plan_err!("`{other}` cannot be read: only the warehouse can"),
        }
    }
}
