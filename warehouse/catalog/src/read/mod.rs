//! The read side: which objects a query must read to see every stored row exactly once.
//!
//! The order of requests is the protocol. Markers are listed before manifests, because a compactor deletes a marker only
//! after committing what it announced. Manifests are listed again after the objects, because a replacement that started
//! in between invalidates the listing. Neither depends on timing: a slow reader can fail, but not be wrong.
mod daily;
mod resolve;

pub use daily::{DailyPart, Substitute, substitute_daily};
pub use resolve::Resolver;
pub use resolve::{Hot, Object};

use crate::catalog::{self, Manifest, ManifestCache, Merged, State, TRUST_MICROS, Versions};
use crate::error::{Error, Result};
use crate::layout::{self, Day};
use crate::storage::{CONCURRENT_REQUESTS, Listed, Storage};
use futures::{StreamExt, TryStreamExt, stream};
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Up to this many hours of a day are listed without first checking which exist.
const FEW_HOURS: usize = 12;
/// How often a day is listed again because objects were being replaced.
const ATTEMPTS_MAX: usize = 6;
/// How long the existence of copies is checked after one was missing.
const DISTRUST_TIME: Duration = Duration::from_secs(60);

/// The catalog of a warehouse, for readers. It caches manifests, so keep one per process.
#[derive(Debug)]
pub struct Catalog {
    prefix: Path,
    directory: Option<PathBuf>,
    manifests: ManifestCache,
    invalidated_at: Mutex<Option<Instant>>,
}

impl Catalog {
    /// The catalog of the warehouse at `prefix` in its store. If the store is a local `directory`, naming it lets
    /// readers notice unannounced changes at once.
    pub fn new(prefix: Path, directory: Option<PathBuf>) -> Catalog {
        Catalog { prefix, directory, manifests: ManifestCache::default(), invalidated_at: Mutex::default() }
    }

    fn storage(&self, store: Arc<dyn ObjectStore>) -> Storage {
        Storage { store, prefix: self.prefix.clone(), directory: self.directory.clone() }
    }

    /// Reports that an object could not be found. For a while, readers then check that copies exist.
    pub fn invalidate(&self) {
        *self.invalidated_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    /// A table as of `now`, in µs. The hot rows must have been taken earlier.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn table(
        self: &Arc<Self>,
        store: Arc<dyn ObjectStore>,
        table: Table,
        hot: Option<Hot>,
        now: i64,
    ) -> Result<TableView> {
        let storage = self.storage(store);
        let late = catalog::late_markers(&storage, table).await?.into_keys().collect();
        let versions = Versions::list(&storage, table).await?;
        let invalidated_at = *self.invalidated_at.lock().unwrap_or_else(PoisonError::into_inner);
        let is_distrustful = invalidated_at.is_some_and(|at| at.elapsed() < DISTRUST_TIME);
        Ok(TableView { catalog: Arc::clone(self), storage, table, hot, now, late, versions, is_distrustful })
    }

    /// The objects that hold the rows of these originals of one table, such as those that the trace index names. The
    /// result omits hot and deleted ones, and may hold other rows too.
    ///
    /// # Errors
    /// If the store fails, or a manifest cannot be read.
    pub async fn locate(
        &self,
        store: Arc<dyn ObjectStore>,
        mut paths: BTreeSet<ObjectPath>,
        hot: Option<&Hot>,
    ) -> Result<Vec<Object>> {
        let Some(table) = paths.first().map(|path| path.table) else { return Ok(Vec::new()) };
        let storage = &self.storage(store);
        let resolver = Resolver { storage, table, hot };
        paths.retain(|path| !resolver.is_hot(path));
        let heads = stream::iter(paths).map(|path| async move { Result::Ok((storage.head(&path.key()).await?, path)) });
        let heads: Vec<_> = heads.buffered(CONCURRENT_REQUESTS).try_collect().await?;
        let mut objects = Vec::new();
        let mut missing = BTreeMap::<Hour, Vec<ObjectPath>>::new();
        for (meta, path) in heads {
            match (meta.filter(|meta| meta.size > 0), path.partition) {
                (Some(meta), _) => objects.push(Object { path, meta, sides: Vec::new(), is_summary: false }),
                (None, Partition::Hour(hour)) => missing.entry(hour).or_default().push(path),
                (None, Partition::Unknown) => (),
            }
        }
        // A replacement is committed before it deletes anything, so these manifests know where the rows went.
        let versions = if missing.is_empty() { Versions::default() } else { Versions::list(storage, table).await? };
        for (hour, paths) in missing {
            let manifest = self.manifests.load(storage, versions.newest(hour.into())).await?;
            for merged in &manifest.hour(hour).merged {
                if merged.state == State::Copy || !paths.iter().any(|path| merged.cover.contains(path)) {
                    continue;
                }
                if resolver.has_hot_rows(merged) {
                    return Err(Error::Redelivery(table));
                }
                let mut object = resolver.copy(hour, merged);
                if merged.state == State::Replaced {
                    let Some(meta) = storage.head(&object.path.key()).await? else { continue };
                    object = resolver.stored_at(hour, merged, meta);
                }
                objects.retain(|it| it.path.partition != hour.into() || !merged.cover.contains(&it.path));
                objects.push(object);
            }
        }
        objects.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(objects)
    }
}

/// One query's view of a table.
#[derive(Debug)]
pub struct TableView {
    catalog: Arc<Catalog>,
    storage: Storage,
    table: Table,
    hot: Option<Hot>,
    now: i64,
    /// The hours that have markers.
    late: BTreeSet<Hour>,
    versions: Versions,
    /// True if an object was missing a moment ago.
    is_distrustful: bool,
}

/// What was found for some hours of a day, before the manifest is checked again.
struct Draft {
    day: Day,
    hours: Vec<Hour>,
    version: u64,
    /// The hours that were listed, with their epochs.
    listed: Vec<(Hour, u64)>,
    objects: Result<Vec<Object>>,
}

impl TableView {
    /// The days that have objects, in order.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn days(&self) -> Result<Vec<Day>> {
        self.storage.days(self.table.name()).await
    }

    /// The objects with the stored rows of these partitions, except those that are hot, sorted by path.
    ///
    /// # Errors
    /// If the store fails, a manifest cannot be read, or no exact result is possible at the moment.
    pub async fn objects(&self, partitions: &[Partition]) -> Result<Vec<Object>> {
        let mut days: BTreeMap<Day, Vec<Hour>> = BTreeMap::new();
        for hour in partitions.iter().filter_map(|partition| partition.hour()).collect::<BTreeSet<_>>() {
            days.entry(hour.into()).or_default().push(hour);
        }
        let unknown = async {
            if !partitions.contains(&Partition::Unknown) {
                return Ok(Vec::new());
            }
            self.storage.list_objects(&layout::directory(self.table.name(), Partition::Unknown)).await
        };
        let (mut objects, unknown) = futures::future::try_join(self.days_objects(days), unknown).await?;
        objects.extend(unknown.iter().filter(|object| !self.resolver().is_hot(&object.path)).map(Object::from));
        // Paths are unique, and a stable sort would need room for half the objects again.
        objects.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        Ok(objects)
    }

    fn resolver(&self) -> Resolver<'_> {
        Resolver { storage: &self.storage, table: self.table, hot: self.hot.as_ref() }
    }

    async fn days_objects(&self, mut days: BTreeMap<Day, Vec<Hour>>) -> Result<Vec<Object>> {
        let mut objects = Vec::<Object>::new();
        let mut newer = None;
        for _ in 0..ATTEMPTS_MAX {
            let versions = newer.as_ref().unwrap_or(&self.versions);
            let drafts = stream::iter(std::mem::take(&mut days)).map(|(day, hours)| self.draft(versions, day, hours));
            let drafts: Vec<Draft> = drafts.buffer_unordered(CONCURRENT_REQUESTS).try_collect().await?;
            if drafts.iter().any(|draft| !draft.listed.is_empty()) {
                newer = Some(Versions::list(&self.storage, self.table).await?);
            }
            objects.reserve_exact(drafts.iter().map(|draft| draft.objects.as_ref().map_or(0, Vec::len)).sum());
            for draft in drafts {
                if self.is_current(&draft, newer.as_ref().unwrap_or(&self.versions)).await? {
                    objects.extend(draft.objects?);
                } else {
                    days.insert(draft.day, draft.hours);
                }
            }
            if days.is_empty() {
                return Ok(objects);
            }
        }
        Err(Error::Conflict)
    }

    async fn is_current(&self, draft: &Draft, versions: &Versions) -> Result<bool> {
        let newest = versions.newest(draft.day);
        if draft.listed.is_empty() || newest.map_or(0, |(version, _)| version) == draft.version {
            return Ok(true);
        }
        let manifest = self.catalog.manifests.load(&self.storage, newest).await?;
        Ok(draft.listed.iter().all(|(hour, epoch)| manifest.hour(*hour).epoch == *epoch))
    }

    async fn draft(&self, versions: &Versions, day: Day, hours: Vec<Hour>) -> Result<Draft> {
        let manifest = self.catalog.manifests.load(&self.storage, versions.newest(day)).await?;
        let is_cheap =
            || self.storage.directory.is_some() && !(hours.len() == 24 && self.has_daily_objects(&manifest, day));
        let is_checked = (self.is_distrustful || is_cheap()) && manifest.merged().next().is_some();
        let existing = if is_checked { Some(self.storage.list_copies(self.table, day).await?) } else { None };
        let exists =
            |meta: &ObjectMeta| existing.as_ref().is_none_or(|sizes| sizes.get(&meta.location) == Some(&meta.size));
        let resolver = self.resolver();
        let is_usable = |hour, merged: &Merged| {
            existing.is_none() || merged.state == State::Replaced || exists(&resolver.copy(hour, merged).meta)
        };
        let (sealed, open): (Vec<Hour>, Vec<Hour>) = hours.iter().partition(|hour| {
            let state = manifest.hour(**hour);
            (state.is_sealed || (!state.sealed_replacements.is_empty() && !self.is_distrustful))
                && self.now < state.listed_at + TRUST_MICROS
                && !self.late.contains(hour)
                && !state.is_modified(&self.storage, self.table, **hour)
                && state.merged.iter().all(|merged| is_usable(**hour, merged) && !resolver.has_hot_rows(merged))
        });
        let listing = self.list(day, &manifest, &open).await?;
        let resolve = || {
            let mut objects = Vec::new();
            for hour in &sealed {
                let state = manifest.hour(*hour);
                objects.extend(state.merged.iter().map(|merged| resolver.sealed(*hour, state, merged)));
            }
            for hour in &open {
                let start = listing.partition_point(|object| object.path.partition < Partition::Hour(*hour));
                let end = listing.partition_point(|object| object.path.partition <= Partition::Hour(*hour));
                objects.extend(resolver.resolve(&manifest, *hour, &listing[start..end], |it| is_usable(*hour, it))?);
            }
            for object in &mut objects {
                object.sides.retain(|(_, meta)| exists(meta));
            }
            objects.shrink_to_fit();
            Ok(objects)
        };
        let listed = open.iter().map(|hour| (*hour, manifest.hour(*hour).epoch)).collect();
        Ok(Draft { day, hours, version: manifest.version, listed, objects: resolve() })
    }

    /// Lists at least these hours of a day, sorted by path.
    async fn list(&self, day: Day, manifest: &Manifest, hours: &[Hour]) -> Result<Vec<Listed>> {
        let root = self.table.name();
        let mut hours = hours.to_vec();
        if hours.len() > FEW_HOURS {
            let is_replaced = |merged: &Merged| merged.state == State::Replaced;
            let is_wanted = hours.len() == 24 || manifest.merged().next().is_some();
            if is_wanted && manifest.merged().all(is_replaced) {
                return self.storage.list_objects(&day.directory(root)).await;
            }
            let existing = self.storage.hours(root, day).await?;
            hours.retain(|hour| existing.contains(hour));
        }
        let listings = stream::iter(hours)
            .map(|hour| async move { self.storage.list_objects(&layout::directory(root, hour)).await });
        listings.buffered(CONCURRENT_REQUESTS).try_concat().await
    }
}
