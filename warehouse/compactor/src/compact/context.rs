//! The [`Context`] that all components of a compactor share: the store, the codec, the clock, the settings and the
//! limits.
//!
//! A context remembers nothing about the warehouse's contents, except which objects the store refuses to deliver, and
//! which names of retention rules occur. This module also has the reads and checks that several components need.
use super::clock::Clock;
use super::covered_since;
use super::policy;
use super::refusals::Refusals;
use super::report::Report;
use super::retention::RetentionRule;
use super::settings::{Cutoffs, Mode, Settings, micros};
use super::spelling::SearchedNames;
use crate::catalog::{self, Cover, HourState, Manifest, Versions};
use crate::codec::{self, Codec, RowFilter, is_joined};
use crate::error::{Error, Result};
use crate::layout::{self, Day, Kind};
use crate::read::{Catalog, TableView};
use crate::storage::{CONCURRENT_REQUESTS, Listed, Storage};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_model::trace_index::{self, IndexPath};
use metlog_store::late::COMPACTOR_KEY;
use metlog_store::{ErrorClass, Store};
use object_store::ObjectMeta;
use object_store::path::Path;
use rand::distr::{Distribution, StandardUniform};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::Arc;

/// The limit on the bytes that are downloaded ahead of their use.
const PREFETCH_BYTES: u64 = 32 << 20;
/// Merging stops below this much free space. A listener probably needs the same disk for its journal.
const FREE_BYTES_MIN: u64 = 512 << 20;
/// Below this much free space, superseded objects are deleted at once instead of being kept for running queries.
const FULL_BYTES: u64 = 64 << 20;
/// A manifest of this size or more is stored a second time as a split. Reading a smaller manifest whole is faster than
/// making a second request.
const SPLIT_BYTES_MIN: u64 = 256 << 10;
/// The key of an object that never exists. Deleting this key tests the permission to delete originals.
const PROBE_KEY: &str = "messages/delete-check";

/// The keys and sizes of objects that could not be decoded, or are too large to merge within the memory budget. An
/// object whose size changes is tried again.
pub(super) type SkippedObjects = BTreeSet<(String, u64)>;

/// The handle to one warehouse, with the configuration and tools for working on it.
pub(crate) struct Context {
    pub(super) storage: Storage,
    pub(super) settings: Settings,
    /// The time from which on the rules that spare older rows hold, in µs, once it is known.
    covered_since: Option<i64>,
    /// The warehouse's URL, if tables are exported.
    pub(super) export_url: Option<String>,
    pub(super) refusals: Refusals,
    pub(super) searched_names: SearchedNames,
    /// True while a pass is repeated because a write has failed for lack of space.
    pub(super) has_run_full: bool,
    pub(crate) codec: Arc<dyn Codec>,
    /// False if objects are not Parquet, as in the simulation that tests the compactor.
    pub(crate) reads_footers: bool,
    pub(crate) clock: Clock,
    pub(crate) limits: Limits,
    /// The random generator for the names of new objects. The simulation seeds it, so that a run can be repeated.
    pub(crate) generator: RefCell<StdRng>,
}

/// The thresholds that decide what is merged. Tests use lower values.
pub(crate) struct Limits {
    /// If the warehouse is a local directory, nothing is merged while fewer bytes are free.
    pub(crate) free_bytes_min: u64,
    /// An original of this size or more is not merged with others.
    pub(crate) original_bytes_max: u64,
    /// An original of this size or more *stays*, provided that it has a search index: it gets no copy, and queries go
    /// on reading the original. A smaller original stays only in the cases that `policy::STAYING_FRACTION` lists.
    pub(crate) staying_bytes_min: u64,
    /// A manifest of this size or more also gets a split (see `SPLIT_BYTES_MIN`).
    pub(crate) split_bytes_min: u64,
    /// An hour in which a query reads this many objects is busy. The manifest then records each object's row count and
    /// time range.
    pub(crate) busy_objects_min: u64,
    /// An hour of messages gets a tally if a query would read this many objects.
    pub(crate) tallied_objects_min: u64,
    /// A job merges about this many bytes at most.
    pub(crate) job_bytes: u64,
    /// A copy that grows much larger than its inputs is abandoned at this size, and is merged again from fewer inputs.
    pub(crate) copy_bytes_max: u64,
    /// The compactor's memory, which decides which originals are too large to copy.
    pub(super) memory_bytes: u64,
    /// An hour's only original has nothing to be merged with, but still gets a copy if it has this many rows. A copy of
    /// that size gets a search index, which makes queries faster.
    pub(crate) indexed_rows_min: i64,
    /// The most entries of the trace index that are sorted in memory at a time.
    pub(crate) shard_entries_max: u64,
}

/// An input of a merged object that cannot be decoded, or that the store refuses to deliver.
pub(super) struct UnreadableInput {
    pub(super) key: String,
    pub(super) reason: Error,
}

impl Context {
    pub(super) fn new(store: Store, settings: Settings) -> Context {
        Context {
            storage: store.into(),
            codec: Arc::new(codec::Parquet::new(settings.compression_level)),
            settings,
            covered_since: None,
            export_url: None,
            refusals: Refusals::default(),
            searched_names: SearchedNames::default(),
            has_run_full: false,
            reads_footers: true,
            clock: Clock::system(),
            limits: Limits {
                free_bytes_min: FREE_BYTES_MIN,
                original_bytes_max: policy::ORIGINAL_BYTES_MAX,
                staying_bytes_min: catalog::STAYING_BYTES_MIN,
                split_bytes_min: SPLIT_BYTES_MIN,
                busy_objects_min: metlog_catalog::tally::BUSY_OBJECTS_MIN,
                tallied_objects_min: metlog_catalog::tally::BUSY_OBJECTS_MIN,
                job_bytes: policy::JOB_BYTES,
                copy_bytes_max: policy::GROWN_BYTES_MAX,
                memory_bytes: u64::MAX,
                indexed_rows_min: metlog_catalog::search::ROWS_MIN as i64,
                shard_entries_max: 1 << 21,
            },
            generator: RefCell::new(StdRng::seed_from_u64(rand::random())),
        }
    }

    pub(super) fn random<T>(&self) -> T
    where
        StandardUniform: Distribution<T>,
    {
        self.generator.borrow_mut().random()
    }

    /// Returns the time on which merging decisions are based, in µs.
    pub(super) fn now(&self) -> i64 {
        self.clock.now()
    }

    /// Returns the estimated time on the store's clock, in µs.
    pub(super) fn store_time(&self) -> i64 {
        self.clock.store_time()
    }

    /// Updates the times that the cutoffs depend on.
    pub(super) async fn check_clock(&mut self, mode: Mode) -> Result<()> {
        self.clock.check(&self.storage, &self.settings, mode).await?;

        // Any other time may still be replaced, by the first listener of a new warehouse.
        if self.settings.retention_rules().any(RetentionRule::spares_older_rows) && self.covered_since != Some(0) {
            self.covered_since = Box::pin(covered_since::find(&self.storage, self.store_time(), mode)).await;
        }
        Ok(())
    }

    /// Returns the current *cutoffs* of a table's retention: the times before which its rows have expired. All rows
    /// before `floor`, in µs, expire as well.
    pub(super) fn cutoffs(&self, table: Table, floor: i64) -> Cutoffs {
        let cutoffs =
            Cutoffs::new(table, self.settings.retention.get(table.name()), self.clock.retention_time(), floor);
        cutoffs.covering_since(self.covered_since.unwrap_or(i64::MAX))
    }

    /// True if an hour ended so long ago that merged objects may replace its originals.
    pub(super) fn is_replace_due(&self, hour: Hour) -> bool {
        self.settings.replace_after.is_some_and(|after| layout::end(hour).saturating_add(micros(after)) <= self.now())
    }

    pub(super) fn is_low_on_disk(&self) -> bool {
        self.storage.free_bytes().is_some_and(|free| free < self.limits.free_bytes_min)
    }

    /// True if the disk is so full that objects must be deleted at once. Keeping the objects for running queries, as is
    /// usual, would leave no room to store anything meanwhile.
    pub(super) fn is_disk_full(&self) -> bool {
        self.has_run_full || self.storage.free_bytes().is_some_and(|free| free < FULL_BYTES)
    }

    /// True for an hour that must be kept out of the export, because it may be about to be deleted to keep the
    /// warehouse below `max_bytes`.
    ///
    /// An hour leaves the export some time before it is deleted, so that running queries can finish. If `max_bytes` is
    /// set, the hour stays out until a pass has either deleted the hour, or found that the space is no longer needed.
    pub(super) fn is_withheld(&self, state: &HourState) -> bool {
        self.settings.max_bytes.is_some() && state.released_at.is_some()
    }

    /// True for an original of messages or spans that is large enough to stay unmerged, if it has a search index.
    pub(super) fn may_stay(&self, object: &Listed) -> bool {
        is_joined(object.path.table)
            && Kind::from(&object.path) == Kind::Original
            && object.meta.size >= self.limits.staying_bytes_min / policy::STAYING_FRACTION
    }

    /// True for an original that [is large enough](Context::may_stay) to stay unmerged, has a search index, and is not
    /// among the `covered` objects, whose rows a merged object has already.
    pub(super) fn can_stay(&self, state: &HourState, covered: &Cover, object: &Listed) -> bool {
        self.may_stay(object)
            && state.checked.get(&object.path.key()).map_or(!self.reads_footers, |checked| checked.is_indexed)
            && !covered.contains(&object.path)
    }

    /// Commits a day's manifest as [`catalog::commit`] does, and also stores a split if the manifest is large.
    pub(super) async fn commit(&self, table: Table, day: Day, manifest: &mut Manifest) -> Result<Versions> {
        let versions = catalog::commit(&self.storage, table, day, manifest).await?;
        if self.lacks_split(&versions, day) {
            self.split(table, day, manifest).await;
        }
        Ok(versions)
    }

    /// True if a day's newest manifest is large, and has no split.
    pub(super) fn lacks_split(&self, versions: &Versions, day: Day) -> bool {
        let Some((version, meta)) = versions.newest(day) else { return false };
        meta.size >= self.limits.split_bytes_min && versions.split(day, version).is_none()
    }

    /// Stores the split of a manifest. A failure is only logged: a missing split just slows readers down, and an error
    /// would keep retention from making room.
    pub(super) async fn split(&self, table: Table, day: Day, manifest: &Manifest) {
        if let Err(error) = Box::pin(catalog::write_split(&self.storage, table, day, manifest)).await {
            tracing::warn!("warehouse: cannot split the manifest of {}: {error}", day.directory(table.name()));
        }
    }

    /// Returns a new catalog, through which queries find a table's objects. Its caches are empty.
    pub(super) fn new_catalog(&self) -> Arc<Catalog> {
        Arc::new(Catalog::new(self.storage.prefix.clone(), self.storage.directory.clone()))
    }

    /// Returns the table as a query would see it, except that every hour is listed, even if the manifest claims to name
    /// all the hour's objects.
    pub(super) async fn verified_view(&self, table: Table) -> Result<TableView> {
        let catalog = self.new_catalog();
        catalog.invalidate();
        catalog.table(Arc::clone(&self.storage.store), table, None, i64::MAX).await
    }

    /// Fails unless the store refuses to create an object twice, which every commit relies on.
    ///
    /// The object that this check creates also tells listeners that a compactor runs. Readers stop listing an hour once
    /// a compactor has finished it, and would miss an object that is stored there later. So once listeners see the
    /// check's object, they write a marker for each late object. A compactor makes this check before it lists any hour,
    /// so the markers begin in time.
    pub(super) async fn check_conditional_writes(&self) -> Result<()> {
        for _ in 0..2 {
            // Each attempt has its own content. Otherwise a retry of the second create could find the first object, and
            // conclude that its own write had succeeded.
            let content =
                format!("metlog checks here that the store rejects a second create: {:x}\n", rand::random::<u64>());
            if !self.storage.create(COMPACTOR_KEY, content.into()).await? {
                return Ok(());
            }
        }
        Err(Error::NoConditionalWrites)
    }

    /// Fails if the store does not let this compactor delete objects in the tables.
    pub(super) async fn try_deleting(&self) -> Result<()> {
        self.storage.delete(vec![self.storage.path(PROBE_KEY)]).await
    }

    /// Lists the unknown partition.
    ///
    /// While rows are being moved from there to their hours (see `moves`), the directory also has guard files, which
    /// make other engines fail rather than count rows twice. The result leaves the guards out. All objects with rows
    /// are included, even those that readers ignore because of a move.
    pub(super) async fn list_unpartitioned(&self, table: Table) -> Result<Vec<Listed>> {
        let mut objects = self.storage.list_objects(&layout::directory(table.name(), Partition::Unknown)).await?;
        objects.retain(|object| !is_guard(object));
        Ok(objects)
    }

    /// Lists the objects of the trace index. The result is empty for a table without traces.
    pub(super) async fn index_objects(&self, table: Table) -> Result<Vec<ObjectMeta>> {
        let mut objects =
            if layout::has_traces(table) { self.storage.list(trace_index::FOLDER).await? } else { Vec::new() };
        objects.retain(|meta| IndexPath::parse(self.storage.key(&meta.location)).is_some());
        Ok(objects)
    }

    /// Makes sure that the current hour has an object, if need be an empty one, because other engines take a table's
    /// columns from its files. Returns the current day.
    pub(super) async fn keep_columns(&self, table: Table) -> Result<Day> {
        let hour = Hour::of(self.store_time());
        if self.storage.list_objects(&layout::directory(table.name(), hour)).await?.is_empty() {
            let path = ObjectPath { table, partition: hour.into(), listener: layout::EMPTY.to_owned(), segment: 0 };
            self.storage.put(&path.key(), self.codec.empty(table)?).await?;
        }
        Ok(hour.into())
    }

    /// Counts the rows of `objects` that match `filter`. Unreadable objects are reported and skipped.
    pub(super) async fn count_rows(
        &self,
        table: Table,
        objects: Vec<ObjectMeta>,
        filter: &dyn RowFilter,
        report: &mut Report,
    ) -> Result<u64> {
        Ok(self.find_matching(table, objects, filter, report).await?.iter().map(|(_, rows)| rows).sum())
    }

    /// Returns the objects that have matching rows, each with the number of matches.
    pub(super) async fn find_matching(
        &self,
        table: Table,
        objects: Vec<ObjectMeta>,
        filter: &dyn RowFilter,
        report: &mut Report,
    ) -> Result<Vec<(ObjectMeta, u64)>> {
        let mut matching = Vec::new();
        let mut downloads = std::pin::pin!(download_each(&self.storage, objects));
        while let Some((meta, bytes)) = downloads.next().await {
            let count = bytes.and_then(|bytes| self.codec.count(table, bytes, filter));
            if let Some(rows @ 1..) = self.skip_unreadable(&meta, count, report)? {
                matching.push((meta, rows));
            }
        }
        Ok(matching)
    }

    /// Turns a failure to download or decode one object into `None`, and reports the object.
    pub(super) fn skip_unreadable<T>(
        &self,
        meta: &ObjectMeta,
        result: Result<T>,
        report: &mut Report,
    ) -> Result<Option<T>> {
        let Err(Error::Parquet(error)) = result else { return self.skip_refused(result) };
        report.note_unreadable(self.storage.key(&meta.location), &error);
        Ok(None)
    }

    /// Turns the store's refusal to deliver one object into `None`, and remembers the refusal.
    pub(super) fn skip_refused<T>(&self, result: Result<T>) -> Result<Option<T>> {
        let Err(Error::Refused { key, cause }) = result else { return result.map(Some) };
        self.refusals.note(&key, &cause);
        Ok(None)
    }

    /// Remembers the refused object, if a refusal is the error that ended the work on a day or a table.
    pub(super) fn note_if_refused(&self, error: &Error) {
        if let Error::Refused { key, cause } = error {
            self.refusals.note(key, cause);
        }
    }

    /// Downloads an object. Returns `None` if the object is gone, or the store refuses to deliver it.
    pub(super) async fn get_unless_refused(&self, path: &Path) -> Result<Option<Bytes>> {
        Ok(self.skip_refused(self.storage.get(path).await)?.flatten())
    }

    /// Adds the refused objects to the report of a finished pass.
    pub(super) fn report_refusals(&self, report: &mut Report) {
        report.unreadable.extend(self.refusals.all().into_keys());
    }

    /// Decodes the inputs of a copy, and returns the first that cannot be read.
    ///
    /// Callers make this check before they discard a good copy, because the copy is the only source of a damaged
    /// input's rows. A listing is not enough, since an input can be damaged without a change in size.
    pub(super) async fn unreadable_input<'l>(
        &self,
        table: Table,
        inputs: impl Iterator<Item = &'l Listed>,
    ) -> Result<Option<UnreadableInput>> {
        let inputs = inputs.filter(|_| self.reads_footers).map(|input| input.meta.clone()).collect();
        let mut downloads = std::pin::pin!(download_each(&self.storage, inputs));
        while let Some((meta, bytes)) = downloads.next().await {
            match bytes.and_then(|bytes| self.codec.count(table, bytes, &self.cutoffs(table, 0))) {
                Ok(_) => (),
                Err(reason) if reason.is_unreadable() => {
                    return Ok(Some(UnreadableInput { key: self.storage.key(&meta.location).to_owned(), reason }));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}

/// Downloads objects in order, several at a time. An object that has vanished or changed its size since the listing
/// gives [`Error::Conflict`].
pub(super) fn download(storage: &Storage, objects: Vec<ObjectMeta>) -> impl Stream<Item = Result<(ObjectMeta, Bytes)>> {
    download_each(storage, objects).map(|(meta, bytes)| Ok((meta, bytes?)))
}

/// Like [`download`], for a caller that goes on after an object has failed.
pub(super) fn download_each(
    storage: &Storage,
    objects: Vec<ObjectMeta>,
) -> impl Stream<Item = (ObjectMeta, Result<Bytes>)> {
    let largest = objects.iter().map(|meta| meta.size).max().unwrap_or_default().max(1);
    let concurrency = ((PREFETCH_BYTES / largest) as usize).clamp(1, CONCURRENT_REQUESTS);
    let get = move |meta: ObjectMeta| async move {
        let stored = storage.get(&meta.location).await;
        let bytes = stored.and_then(|it| it.filter(|bytes| bytes.len() as u64 == meta.size).ok_or(Error::Conflict));
        (meta, bytes)
    };
    futures::stream::iter(objects).map(get).buffered(concurrency)
}

pub(super) fn is_guard(object: &Listed) -> bool {
    matches!(Kind::from(&object.path), Kind::Guard(_))
}

/// True if an error says that the store is failing, and not just one object or one day.
pub(super) fn is_store_failing(error: &Error) -> bool {
    match error {
        Error::Export(cause) => is_store_failing(cause),
        Error::Store(cause) => ErrorClass::from(cause) == ErrorClass::Failing,
        _ => false,
    }
}

/// True if a write failed for lack of space.
pub(super) fn is_full(error: &Error) -> bool {
    match error {
        Error::Export(cause) => is_full(cause),
        Error::Store(object_store::Error::Generic { source, .. }) => source
            .downcast_ref::<io::Error>()
            .is_some_and(|error| matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)),
        _ => false,
    }
}
