//! Chooses the stored objects that a query reads: first the hours that the filters allow, and then the catalog's
//! objects for each hour.
//!
//! A `TableView` is one reading of the catalog's manifests for a table.
//!
//! Listing the store is slow, so listings are reused. A query tries these in order:
//!
//! 1. its own earlier listings;
//! 2. listings of earlier queries that are still up to date;
//! 3. the recent listing, which all queries of the server share;
//! 4. the store itself.
//!
//! **Invariant.** A query lists each hour once, and only after it has fixed its hot rows. All scans of the query
//! therefore agree, even while objects are being merged or replaced.
use crate::scan::daily;
use crate::scan::objects::reader::OpenObject;
use crate::scan::objects::{Object, ObjectScan, Reading};
use crate::scan::partition::{Hours, Pruning};
use crate::scan::store::listings::{Listing, Of, Partitions, Progress, TableEpoch};
use crate::scan::store::recent_listing::first_recent_hour;
use crate::scan::store::{Bounded, Gaps, QueryStore};
use crate::scan::unpartitioned::{self, file_schema};
use datafusion::catalog::Session;
use datafusion::datasource::source::DataSourceExec;
use datafusion::datasource::table_schema::TableSchema;
use datafusion::error::Result;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::union::UnionExec;
use futures::future::{join, try_join_all};
use futures::{StreamExt, TryStreamExt, stream};
use metlog_catalog::tally::BUSY_OBJECTS_MIN;
use metlog_catalog::{BusyHours, Contents, Day, IndexDemands, Loss, Substitute, TableView, substitute_daily};
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::{Table, TableMap};
use metlog_model::time::Hour;
use metlog_model::trace_index;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// Maximum number of days that are listed concurrently.
pub(crate) const DAYS_AT_ONCE: usize = 32;

/// Up to this many hours are listed without first checking which days exist.
const FEW_HOURS: usize = 12;

/// One query's view of the warehouse.
#[derive(Debug)]
pub(crate) struct Warehouse {
    store: Arc<QueryStore>,
    /// How far each listener had stored its rows when the query took the hot rows.
    progress: Arc<Progress>,
    tables: TableMap<OnceCell<TableView>>,
    /// The listings that this query has used, by what they cover. Later scans of the query get the same listings.
    seen: Mutex<HashMap<Of, Arc<Listing>>>,
}

impl Warehouse {
    /// Creates the view. The query must already have taken its hot rows, which `progress` describes.
    pub(crate) fn new(store: Arc<QueryStore>, progress: Arc<Progress>) -> Warehouse {
        Warehouse { store, progress, tables: TableMap::default(), seen: Mutex::default() }
    }

    /// Returns the record of what the query could not read. Such a gap marks the result as partial, or fails the query
    /// if the query is strict.
    pub(crate) fn gaps(&self) -> &Gaps {
        &self.store.gaps
    }

    /// Returns the store, wrapped so that its requests have this query's timeouts, and their failures are recorded.
    fn bounded(&self) -> Arc<dyn ObjectStore> {
        Arc::new(Bounded::new(Arc::clone(&self.store)))
    }

    /// Returns a table's objects that may hold matching rows, oldest hour first. Objects whose rows are hot are left
    /// out.
    ///
    /// # Errors
    /// Store errors, if the query is strict.
    pub(crate) async fn list(&self, table: Table, pruning: &Pruning) -> Result<Vec<Object>> {
        let Some(hours) = self.hours_to_read(table, pruning).await? else { return Ok(Vec::new()) };
        if hours.len() > FEW_HOURS {
            // The catalog has counted the objects of its largest hours, so a query over too many objects can fail
            // before listing them.
            let busy = Box::pin(self.busy_hours(table, &hours)).await?;
            self.store.check_planned(busy.totals.iter().map(|hour| hour.objects).sum())?;
        }
        let unknown = pruning.keeps_unpartitioned().then_some(Partition::Unknown);
        let partitions: Vec<Partition> = hours.into_iter().map(Partition::Hour).chain(unknown).collect();
        let is_missing = |partition: &Partition| self.known(&Of::Partition(table, *partition)).is_none();
        let missing: Vec<Partition> = partitions.iter().copied().filter(is_missing).collect();
        if !missing.is_empty() && Box::pin(self.resolve_from_recent_listing(table, &missing)).await.is_none() {
            self.resolve_or_skip(table, &missing).await?;
        }
        let seen = self.seen.lock();
        // Rows in the unknown partition are eventually moved to the directories of their hours, which changes the
        // table's epoch. A reused listing from before the move and a new one from after it could together lose or
        // repeat rows. So if the epochs differ, the query must start again.
        let mut epochs = seen.values().filter_map(|listing| listing.epoch.filter(|epoch| epoch.table == table));
        if epochs.next().is_some_and(|first| epochs.any(|other| other != first)) {
            return Err(store_error(metlog_catalog::Error::Moved(table)).into());
        }
        let listings = partitions.into_iter().filter_map(|partition| seen.get(&Of::Partition(table, partition)));
        self.report(listings.clone().find_map(|listing| listing.losses.first()))?;
        Ok(listings.flat_map(|listing| listing.objects.iter().cloned()).collect())
    }

    /// Returns the hours that may hold matching rows, in order. `None` means that no row can match, not even in the
    /// unknown partition.
    pub(crate) async fn hours_to_read(&self, table: Table, pruning: &Pruning) -> Result<Option<Vec<Hour>>> {
        let mut hours = match pruning.few_hours(FEW_HOURS)? {
            Some(hours) if hours.is_empty() && !pruning.has_stretch() => return Ok(None),
            Some(hours) => hours,
            None => {
                let days = self.days(table, pruning).await?;
                pruning.keep(days.into_iter().flat_map(Hours::iter).collect(), |hour| Hours::of_object(*hour))?
            }
        };
        hours.retain(|hour| !pruning.leaves_out(*hour));
        Ok(Some(hours))
    }

    /// Returns the catalog's counts of objects and rows for those of the sorted `hours` that are busy. This makes only
    /// requests that listing the hours would make anyway.
    pub(crate) async fn busy_hours(&self, table: Table, hours: &[Hour]) -> Result<BusyHours> {
        let may_be_busy = |hour: &&Hour| {
            let listing = self.known(&Of::Partition(table, Partition::Hour(**hour)));
            listing.is_none_or(|listing| listing.objects.len() as u64 >= BUSY_OBJECTS_MIN)
        };
        // Skip the last few hours. Asking for their counts would load a `TableView` from the store. A query over only
        // these hours normally avoids that cost, because their objects come from the recent listing.
        let older = &hours[..hours.partition_point(|hour| *hour < first_recent_hour())];
        let days: BTreeSet<Day> = older.iter().filter(may_be_busy).map(|hour| Day::from(*hour)).collect();
        let listings = stream::iter(days).map(|day| self.busy_day(table, day)).buffered(DAYS_AT_ONCE);
        let listings: Vec<_> = listings.collect().await;
        let is_wanted = |hour: &Hour| hours.binary_search(hour).is_ok();
        let mut all = BusyHours::default();
        for listing in listings {
            match listing {
                Ok(listing) => {
                    let BusyHours { totals, tallies } = &listing.busy;
                    all.totals.extend(totals.iter().filter(|it| is_wanted(&it.hour)).copied());
                    all.tallies.extend(tallies.iter().filter(|it| it.hours.iter().all(is_wanted)).cloned());
                }
                Err(metlog_catalog::Error::Store(error)) if self.gaps().is_strict() => return Err(error.into()),
                // The day's hours are listed next, which reports the failure.
                Err(_) => (),
            }
        }
        Ok(all)
    }

    async fn busy_day(&self, table: Table, day: Day) -> Result<Arc<Listing>, metlog_catalog::Error> {
        let of = Of::Busy(table, day);
        if let Some(listing) = self.known(&of) {
            return Ok(listing);
        }
        let made = Instant::now();
        let view = self.view(table).await?;
        let epoch = Some(TableEpoch { table, number: view.epoch() });
        let busy = view.busy_hours(day).await?;
        Ok(self.keep(of, made, Listing { busy, epoch, ..Listing::default() }))
    }

    /// Returns what the catalog knows about the rows of a listed object: their number and time range. This is kept only
    /// for hours with many objects.
    pub(crate) fn contents(&self, object: &Object) -> Option<Contents> {
        self.seen
            .lock()
            .get(&Of::Partition(object.path.table, object.path.partition))?
            .contents
            .get(&object.path)
            .copied()
    }

    /// Reports an object that the catalog names but that is missing or damaged, which fails a strict query and makes
    /// any other query partial.
    fn report(&self, loss: Option<&Loss>) -> Result<()> {
        let Some(error) = loss.cloned().map(metlog_catalog::Error::Lost) else { return Ok(()) };
        if self.gaps().is_strict() {
            return Err(store_error(error).into());
        }
        self.gaps().leave_out("some stored rows could not be read");
        self.gaps().note_cause(&error);
        Ok(())
    }

    /// Returns the days of a table that may hold matching rows, oldest first. Days that the catalog expects but the
    /// store lacks are included, so that the loss is noticed.
    pub(crate) async fn days(&self, table: Table, pruning: &Pruning) -> Result<Vec<Hours>> {
        let listing = self.directories(table, None).await?;
        let mut days: Vec<Hours> =
            listing.directories.iter().filter_map(|day| Hours::of_folder(day.filename()?)).collect();
        days.sort_unstable_by_key(|day| day.first);
        pruning.keep(days, |day| *day)
    }

    /// Returns the hours of a day that may hold matching rows, oldest first. Hours that the catalog expects but the
    /// store lacks are included.
    pub(crate) async fn hours(&self, table: Table, day: Hours, pruning: &Pruning) -> Result<Vec<Hours>> {
        let listing = self.directories(table, Some(day.first.into())).await?;
        let mut hours: Vec<Hours> =
            listing.directories.iter().filter_map(|hour| day.of_folder_in(hour.filename()?)).collect();
        hours.sort_unstable_by_key(|hour| hour.first);
        pruning.keep(hours, |hour| *hour)
    }

    /// Lists the subdirectories of a table or of one day. Directories that have lost all their objects are added from
    /// the catalog, so that the loss is noticed.
    async fn directories(&self, table: Table, day: Option<Day>) -> Result<Arc<Listing>> {
        let root = table.name();
        let of = Of::Directories(self.path(&day.map_or_else(|| root.to_owned(), |day| day.directory(root))));
        if let Some(listing) = self.known(&of) {
            return Ok(listing);
        }
        let made = Instant::now();
        // Load the catalog view concurrently, since the next step needs the view anyway and reports any failure.
        let (listing, view) = join(self.fetch(&of), self.view(table)).await;
        let Some(mut listing) = listing? else { return Ok(self.fall_back(of)) };
        listing.epoch = view.as_ref().ok().map(|view| TableEpoch { table, number: view.epoch() });
        // The hours of the day, or the days of the table, that should exist according to the catalog.
        let expected: Vec<String> = match (view, day) {
            (Err(_), _) => Vec::new(),
            (Ok(view), Some(day)) => {
                let hours = view.expected_hours(day).await.into_iter();
                hours.map(|hour| format!("{root}/{}", Partition::Hour(hour).folder())).collect()
            }
            (Ok(view), None) => {
                let days = listing.directories.iter().filter_map(|path| Hours::of_folder(path.filename()?));
                let mut days: Vec<Day> = days.map(|day| day.first.into()).collect();
                days.sort_unstable();
                view.vanished_days(&days).await.into_iter().map(|day| day.directory(root)).collect()
            }
        };
        listing.directories.extend(expected.iter().map(|directory| self.path(directory)));
        listing.directories.sort_unstable();
        listing.directories.dedup();
        Ok(self.keep(of, made, listing))
    }

    async fn view(&self, table: Table) -> Result<&TableView, metlog_catalog::Error> {
        let now = chrono::Utc::now().timestamp_micros();
        let view = || self.store.shared.catalog.table(self.bounded(), table, Some(self.progress.hot.clone()), now);
        self.tables[table].get_or_try_init(view).await
    }

    /// Finds the objects of these partitions in the recent listing that the server's queries share. Returns `None` if
    /// some partition is not recent, or if anything fails. The caller must then list the partitions.
    async fn resolve_from_recent_listing(&self, table: Table, partitions: &[Partition]) -> Option<()> {
        let first = first_recent_hour();
        let hours: Vec<Hour> = partitions.iter().filter_map(|partition| partition.hour()).collect();
        if hours.len() > FEW_HOURS || hours.iter().any(|hour| *hour < first) {
            return None;
        }
        let (recent, made) = self.store.recent_listing(table, self.progress.digest?).await?;
        let store: Arc<dyn ObjectStore> = Arc::new(Bounded::with_recent_listing(Arc::clone(&self.store), recent));
        // Normally the catalog trusts its record of a finished hour, unless a marker file says that an object has
        // arrived late. A recent listing lacks these markers. Passing `i64::MAX` as the current time makes the catalog
        // list every hour instead of trusting its record, so that no markers are needed.
        let view = self.store.shared.catalog.table(store, table, Some(self.progress.hot.clone()), i64::MAX).await;
        let found = Partitions::find(&view.ok()?, made, partitions).await.ok()?;
        self.keep_partitions(table, found);
        Some(())
    }

    /// Finds the objects of these partitions. If a day's manifest cannot be read, a query that is not strict loses only
    /// that day's rows.
    async fn resolve_or_skip(&self, table: Table, partitions: &[Partition]) -> Result<()> {
        let Err(error) = self.resolve(table, partitions).await else { return Ok(()) };
        self.store.check_listed()?;
        if self.gaps().is_strict() || matches!(error, metlog_catalog::Error::Moved(_)) {
            return Err(store_error(error).into());
        }
        let day = |partition: &Partition| partition.hour().map(Hour::days);
        let mut attempts = Vec::new();
        for day in partitions.chunk_by(|a, b| day(a) == day(b)) {
            attempts.push(async move {
                let Err(error) = self.resolve(table, day).await else { return };
                self.gaps().note_cause(&error);
                for partition in day {
                    self.fall_back(Of::Partition(table, *partition));
                }
            });
        }
        stream::iter(attempts).buffer_unordered(DAYS_AT_ONCE).collect::<()>().await;
        Ok(())
    }

    async fn resolve(&self, table: Table, partitions: &[Partition]) -> Result<(), metlog_catalog::Error> {
        let made = Instant::now();
        let find = Box::pin(async move { Partitions::find(self.view(table).await?, made, partitions).await });
        let found = self.store.once_in_round(table, partitions, &self.progress, find).await?;
        self.keep_partitions(table, found);
        Ok(())
    }

    fn keep_partitions(&self, table: Table, found: Partitions) {
        let epoch = Some(TableEpoch { table, number: found.epoch });
        for (partition, listing) in found.listings {
            self.keep(Of::Partition(table, partition), found.made, Listing { epoch, ..listing });
        }
    }

    /// Returns the objects that now hold the rows of `originals`, which are objects as listeners wrote them, and may
    /// have been merged since. Rows that are hot or no longer exist are left out.
    pub(crate) async fn locate(&self, originals: BTreeSet<ObjectPath>) -> Result<Vec<Object>> {
        let found = self.store.shared.catalog.find_originals(self.bounded(), originals, Some(&self.progress.hot)).await;
        let found = found.map_err(store_error)?;
        self.report(found.losses.first())?;
        Ok(found.objects.into_iter().map(Arc::new).collect())
    }

    /// Returns what a listing of the trace index, which maps trace ids to objects, must contain to be complete. The
    /// result is cached in the same way as listings.
    pub(crate) async fn index_demands(&self) -> Result<Arc<IndexDemands>> {
        if let Some(demands) = self.known(&Of::IndexDemands).and_then(|listing| listing.index_demands.clone()) {
            return Ok(demands);
        }
        let made = Instant::now();
        let demands = Arc::new(self.current_index_demands().await?);
        self.keep(Of::IndexDemands, made, Listing { index_demands: Some(Arc::clone(&demands)), ..Listing::default() });
        Ok(demands)
    }

    /// Like [`Warehouse::index_demands`], but always reads from the store.
    pub(crate) async fn current_index_demands(&self) -> Result<IndexDemands> {
        Ok(self.store.shared.catalog.index_demands(self.bounded()).await.map_err(store_error)?)
    }

    /// Lists all objects in `directories`, which must not be the directories of a table.
    pub(crate) async fn files(&self, directories: &[String]) -> Result<Vec<ObjectMeta>> {
        // Empty objects are ignored, except in the trace index. There an empty object must fail the lookup, which would
        // otherwise miss traces.
        let index = self.path(trace_index::FOLDER);
        let is_used = |meta: &&ObjectMeta| meta.size > 0 || meta.location.prefix_matches(&index);
        let mut files = Vec::new();
        for some in directories.chunks(DAYS_AT_ONCE) {
            let listings = try_join_all(some.iter().map(|name| self.listing(Of::Files(self.path(name))))).await?;
            files.extend(listings.iter().flat_map(|listing| &listing.files).filter(is_used).cloned());
        }
        Ok(files)
    }

    /// Makes the next call of [`Warehouse::files`] list `directory` again, and the next call of
    /// [`Warehouse::index_demands`] read from the store.
    pub(crate) fn forget_files(&self, directory: &str) {
        self.seen.lock().remove(&Of::Files(self.path(directory)));
        self.seen.lock().remove(&Of::IndexDemands);
        self.store.shared.listings.clear();
    }

    async fn listing(&self, of: Of) -> Result<Arc<Listing>> {
        if let Some(listing) = self.known(&of) {
            return Ok(listing);
        }
        let made = Instant::now();
        Ok(match self.fetch(&of).await? {
            Some(listing) => self.keep(of, made, listing),
            None => self.fall_back(of),
        })
    }

    /// Lists the store. Returns `None` if the listing fails and the query is not strict.
    async fn fetch(&self, of: &Of) -> Result<Option<Listing>> {
        let store = self.bounded();
        let mut listing = Listing::default();
        let listed = match of {
            Of::Directories(path) => {
                store.list_with_delimiter(Some(path)).await.map(|found| listing.directories = found.common_prefixes)
            }
            Of::Files(path) => store.list(Some(path)).try_collect().await.map(|files| listing.files = files),
            Of::Partition(..) | Of::Busy(..) | Of::IndexDemands => {
                return datafusion::common::internal_err!("this is listed by the catalog");
            }
        };
        self.store.check_listed()?;
        match listed {
            Ok(()) => Ok(Some(listing)),
            Err(error) if self.gaps().is_strict() => Err(error.into()),
            Err(_) => Ok(None),
        }
    }

    /// Records `listing` for this query, unless the query already has a listing for `of`. Returns the recorded listing.
    fn see(&self, of: Of, listing: Arc<Listing>) -> Arc<Listing> {
        Arc::clone(self.seen.lock().entry(of).or_insert(listing))
    }

    /// Returns a listing that this query has made, or else a listing from an earlier query that is still fresh.
    fn known(&self, of: &Of) -> Option<Arc<Listing>> {
        let seen = self.seen.lock().get(of).cloned();
        let fresh = || self.store.shared.listings.fresh(of, &self.progress, Instant::now());
        seen.or_else(|| Some(self.see(of.clone(), fresh()?)))
    }

    /// Records a new listing, which was begun at `made`, for this query and in the cache for later queries.
    fn keep(&self, of: Of, made: Instant, listing: Listing) -> Arc<Listing> {
        self.see(of.clone(), self.store.shared.listings.keep(of, made, &self.progress, listing))
    }

    /// Handles a failed listing by using the previous listing, if there is one, and marks the result as partial.
    fn fall_back(&self, of: Of) -> Arc<Listing> {
        let last = self.store.shared.listings.last(&of, &self.progress);
        if last.is_some() {
            self.gaps().note_old_listing();
        }
        // An old listing promises nothing: the objects that it names are in the same failing store.
        self.gaps().leave_out("stored rows are missing");
        self.see(of, last.unwrap_or_default())
    }

    /// Returns the full path of a key that is relative to the warehouse.
    pub(crate) fn path(&self, below: &str) -> Path {
        Path::from_iter(self.store.shared.prefix.parts().chain(Path::from(below).parts()))
    }

    /// Opens an object for reading outside a plan.
    pub(crate) fn open(&self, meta: ObjectMeta) -> Arc<OpenObject> {
        OpenObject::new(Arc::clone(&self.store), meta)
    }

    /// Returns the plan that reads these objects of a table, including the partition columns.
    ///
    /// # Errors
    /// If the projection names a column that the table lacks.
    pub(crate) fn scan(
        &self,
        state: &dyn Session,
        table: Table,
        objects: Vec<Object>,
        reading: Reading,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let (of_hours, others): (Vec<_>, Vec<_>) =
            objects.into_iter().partition(|object| object.path.partition.hour().is_some());
        let mut plans = Vec::new();
        if !others.is_empty() {
            plans.push(unpartitioned::scan(
                &file_schema(table),
                table.definition().time,
                reading.projection.as_deref(),
                |schema, columns| {
                    self.read(state, schema, others, Reading { projection: Some(columns), ..reading.clone() })
                },
            )?);
        }
        if !of_hours.is_empty() {
            plans.push(self.read(state, file_schema(table), of_hours, reading)?);
        }
        UnionExec::try_new(plans)
    }

    /// Returns the plan that reads `objects` with `schema`. Daily objects are read in place of small objects where
    /// possible.
    pub(crate) fn read(
        &self,
        state: &dyn Session,
        schema: TableSchema,
        mut objects: Vec<Object>,
        reading: Reading,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        // `reading.rows` chooses rows by their numbers in the original objects. These numbers would be wrong in a daily
        // object, so none is used then.
        let substitutes = if reading.rows.is_empty() { self.substitute(&mut objects) } else { Vec::new() };
        daily::plan(state, &schema, objects, substitutes, reading, &|schema, objects, reading| {
            let scan = ObjectScan::new(state.config_options(), Arc::clone(&self.store), schema, objects, reading)?;
            Ok(DataSourceExec::from_data_source(scan) as Arc<dyn ExecutionPlan>)
        })
    }

    /// Removes from `objects` those that a readable daily object can replace, and returns these daily objects.
    fn substitute(&self, objects: &mut Vec<Object>) -> Vec<Substitute> {
        let seen = self.seen.lock();
        substitute_daily(objects, |object| {
            let parts = &seen.get(&Of::Partition(object.path.table, object.path.partition))?.daily;
            parts.iter().find(|it| it.daily_for(object).is_some_and(|it| self.gaps().sides.allows(&it.meta.location)))
        })
    }
}

fn store_error(error: metlog_catalog::Error) -> object_store::Error {
    match error {
        metlog_catalog::Error::Store(error) | metlog_catalog::Error::Refused { cause: error, .. } => error,
        // `NotFound` makes the query start again with new listings.
        moved @ metlog_catalog::Error::Moved(table) => {
            object_store::Error::NotFound { path: table.name().to_owned(), source: Box::new(moved) }
        }
        other => object_store::Error::Generic { store: "warehouse", source: Box::new(other) },
    }
}
