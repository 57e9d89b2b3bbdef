//! The read side: which objects a query must read to see every stored row exactly once.
//!
//! Readers take no locks, so correctness rests on the order of their requests:
//!
//! 1. List the markers.
//! 2. List and read the manifests. A compactor deletes a marker only after committing the late object, so the reader
//!    sees either the marker or the commit.
//! 3. List the objects of the hours that have no trusted seal.
//! 4. List the manifests again. If a merged object has started to replace its inputs since step 2, the listing is
//!    invalid, and is repeated.
//!
//! No step depends on timing: a slow reader can get an error, but not a wrong result.
//!
//! A query must not read from the store the hot rows that it has fetched from listeners.
mod daily;
mod locate;
mod resolve;
mod tallies;
mod unpartitioned;

pub use daily::{DailyPart, Substitute, substitute_daily};
pub use resolve::Resolver;
pub use resolve::{FoundObjects, Hot, Object};
pub use tallies::{BusyHours, Tally};
pub use unpartitioned::IndexDemands;

use crate::catalog::{
    self, CLOCK_LEAD_MICROS, Detail, HourState, HourTotals, Loss, Manifest, ManifestCache, Merged, OpenDay, Outline,
    State, TRUST_MICROS, Versions,
};
use crate::error::{Error, Result};
use crate::layout::{self, Day};
use crate::storage::{CONCURRENT_REQUESTS, Listed, Storage};
use futures::{StreamExt, TryStreamExt, stream};
use metlog_model::object_path::Partition;
use metlog_model::table::{Table, TableMap};
use metlog_model::time::Hour;
use metlog_runtime::boxed;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// If at most this many hours of a day must be listed, they are listed one by one, without first checking which exist.
const FEW_HOURS: usize = 12;
/// The most attempts at a listing that concurrent replacements or moves keep invalidating.
const ATTEMPTS_MAX: usize = 6;
/// How long readers stay *distrustful* after an object was found missing. They then check that each copy exists.
const DISTRUST_TIME: Duration = Duration::from_secs(60);

/// The catalog of a warehouse, for readers. A `Catalog` caches manifests, so keep one per process.
#[derive(Debug)]
pub struct Catalog {
    prefix: Path,
    directory: Option<PathBuf>,
    manifests: Arc<ManifestCache>,
    invalidated_at: Mutex<Option<Instant>>,
    /// The epoch of each table's moves, as last seen. An epoch grows whenever a move begins or finishes.
    epochs: Mutex<TableMap<u64>>,
}

impl Catalog {
    /// Creates the catalog of the warehouse at `prefix` in its store. For a local warehouse, also pass the `directory`,
    /// whose modification times let readers notice at once even a change that has no marker.
    pub fn new(prefix: Path, directory: Option<PathBuf>) -> Catalog {
        Catalog {
            prefix,
            directory,
            manifests: Arc::default(),
            invalidated_at: Mutex::default(),
            epochs: Mutex::default(),
        }
    }

    fn storage(&self, store: Arc<dyn ObjectStore>) -> Storage {
        Storage { store, prefix: self.prefix.clone(), directory: self.directory.clone() }
    }

    /// Reports that an object could not be found. For a while, readers then check that copies exist.
    pub fn invalidate(&self) {
        *self.invalidated_at.lock() = Some(Instant::now());
    }

    /// True for a while after [`Catalog::invalidate`].
    pub fn is_distrustful(&self) -> bool {
        let invalidated_at = *self.invalidated_at.lock();
        invalidated_at.is_some_and(|at| at.elapsed() < DISTRUST_TIME)
    }

    /// Returns a view of a table as of `now`, in µs. `hot` names the rows that the query has from running listeners,
    /// and the caller must have taken those rows before this call.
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
        self.view(self.storage(store), table, hot, now).await
    }

    async fn view(&self, storage: Storage, table: Table, hot: Option<Hot>, now: i64) -> Result<TableView> {
        let epochs = || self.epochs.lock();
        let mut known_epoch = epochs()[table];
        for _ in 0..ATTEMPTS_MAX {
            let late = catalog::late_markers(&storage, table).await?.into_keys().collect();
            let versions = Versions::list(&storage, table).await?;
            let unpartitioned = match unpartitioned::load(&self.manifests, &storage, &versions).await {
                Err(Error::Conflict) => continue,
                other => other?,
            };
            // A move leaves markers for its new objects before it finishes. If the epoch has changed, a move may have
            // finished after the markers were listed above, and some would be missing. So list again.
            if unpartitioned.moves.epoch != known_epoch {
                known_epoch = unpartitioned.moves.epoch;
                epochs()[table] = known_epoch;
                continue;
            }
            let is_distrustful = self.is_distrustful();
            let manifests = Arc::clone(&self.manifests);
            return Ok(TableView {
                manifests,
                storage,
                table,
                hot,
                now,
                late,
                versions,
                unpartitioned,
                is_distrustful,
            });
        }
        Err(Error::Moved(table))
    }
}

/// One query's view of a table.
#[derive(Debug)]
pub struct TableView {
    manifests: Arc<ManifestCache>,
    storage: Storage,
    table: Table,
    hot: Option<Hot>,
    now: i64,
    /// The hours that have markers of late objects. Their seals are not trusted.
    late: BTreeSet<Hour>,
    versions: Versions,
    /// The newest manifest of the unknown partition.
    unpartitioned: Arc<Manifest>,
    /// True if an object was found missing within the last [`DISTRUST_TIME`].
    is_distrustful: bool,
}

/// The provisional result for some hours of a day, which counts only once the manifest has been checked again.
struct Draft {
    day: Day,
    hours: Vec<Hour>,
    version: u64,
    /// The hours that were listed, each with its *epoch*: a counter that grows when a merged object starts to replace
    /// its inputs.
    listed: Vec<(Hour, u64)>,
    found: Result<FoundObjects>,
}

impl TableView {
    /// Returns the days that have objects or have lost objects, in order.
    ///
    /// # Errors
    /// If the store fails.
    #[boxed]
    pub async fn days(&self) -> Result<Vec<Day>> {
        let mut days = self.storage.days(self.table.name()).await?;
        days.extend(self.vanished_days(&days).await);
        days.sort();
        Ok(days)
    }

    /// Returns the days that should have objects, but are not in `listed`, which must be sorted.
    #[boxed]
    pub async fn vanished_days(&self, listed: &[Day]) -> Vec<Day> {
        let absent: Vec<Day> = self.versions.days().filter(|day| listed.binary_search(day).is_err()).collect();
        let mut vanished = Vec::new();
        for day in absent.into_iter().rev() {
            match self.outline(day).await {
                Ok(outline) if !day.hours().any(|hour| outline.head.hour(hour).expects_objects()) => {
                    // Manifests of expired days stay for ever. The oldest days expire first, so stop at the first
                    // expired day that lies before all listed days.
                    if outline.head.expired.objects > 0 && listed.first().is_none_or(|first| day < *first) {
                        break;
                    }
                }
                // A day whose manifest cannot be read is included, so that looking up its objects reports the error.
                _ => vanished.push(day),
            }
        }
        // `listed` can be a little older than the view, and a move may have added days in between. Such days have
        // markers.
        vanished.extend(self.late.iter().map(|hour| Day::from(*hour)).filter(|day| listed.binary_search(day).is_err()));
        vanished.sort_unstable();
        vanished.dedup();
        vanished
    }

    /// Returns the hours of a day that should have objects, or all 24 if the manifest cannot be read.
    #[boxed]
    pub async fn expected_hours(&self, day: Day) -> Vec<Hour> {
        let outline = self.outline(day).await.ok();
        let is_expected = |hour: &Hour| outline.as_ref().is_none_or(|it| it.head.hour(*hour).expects_objects());
        day.hours().filter(|hour| is_expected(hour) || self.late.contains(hour)).collect()
    }

    /// The hours of a day whose objects are being deleted for their age.
    ///
    /// # Errors
    /// If the store fails, or the day's manifest cannot be read.
    #[boxed]
    pub async fn expired_hours(&self, day: Day) -> Result<Vec<Hour>> {
        let outline = self.outline(day).await?;
        Ok(day.hours().filter(|hour| outline.head.hour(*hour).is_expired).collect())
    }

    /// Returns the totals of the day's hours that need no listing and have no hot rows. Only the outline is used.
    ///
    /// # Errors
    /// As for [`TableView::find`].
    #[boxed]
    pub async fn totals(&self, day: Day) -> Result<Vec<HourTotals>> {
        self.check_hot_sources()?;
        let outline = self.outline(day).await?;
        let is_moving = self.unpartitioned.moves.current.as_ref().is_some_and(|it| it.days.contains(&day.0));
        if self.is_distrustful || is_moving || self.may_have_hot_rows(&outline) {
            return Ok(Vec::new());
        }
        let trusted = day.hours().filter(|hour| self.trusts_seal(&outline, *hour));
        Ok(trusted.filter_map(|hour| outline.totals(hour)).collect())
    }

    async fn open(&self, versions: &Versions, day: Day) -> Result<OpenDay> {
        self.manifests.open(&self.storage, self.table, day, versions).await
    }

    async fn outline(&self, day: Day) -> Result<Arc<Outline>> {
        Ok(self.open(&self.versions, day).await?.outline)
    }

    /// True if an hour is sealed, and nothing suggests that it has changed since.
    fn trusts_seal(&self, outline: &Outline, hour: Hour) -> bool {
        let state = outline.head.hour(hour);
        let doubts_versions = self.is_distrustful && outline.hour(hour).is_sealed_in_table;
        state.is_sealed
            && !doubts_versions
            && (state.listed_at - CLOCK_LEAD_MICROS..state.listed_at + TRUST_MICROS).contains(&self.now)
            && !self.late.contains(&hour)
            && !outline.is_modified(&self.storage, self.table, hour)
    }

    /// True if hot rows may be in one of a day's merged objects, or in a sealed hour. To find out which object has
    /// them, the caller must load the lists of inputs, which the outline lacks.
    fn may_have_hot_rows(&self, outline: &Outline) -> bool {
        let Some(hot) = &self.hot else { return false };
        outline.last_segments.iter().any(|(listener, last)| hot.contains(listener, *last))
    }

    /// Like [`TableView::find`], but ignores losses.
    ///
    /// # Errors
    /// Same as [`TableView::find`].
    #[boxed]
    pub async fn objects(&self, partitions: &[Partition]) -> Result<Vec<Object>> {
        Ok(self.find(partitions).await?.objects)
    }

    /// Returns the objects to read for these partitions, and the objects that are lost. Objects whose rows the query
    /// has as hot rows are left out.
    ///
    /// # Errors
    /// If the store fails, a manifest cannot be read, or no exact result is possible at the moment.
    #[boxed]
    pub async fn find(&self, partitions: &[Partition]) -> Result<FoundObjects> {
        let mut days: BTreeMap<Day, Vec<Hour>> = BTreeMap::new();
        for hour in partitions.iter().filter_map(|partition| partition.hour()).collect::<BTreeSet<_>>() {
            days.entry(hour.into()).or_default().push(hour);
        }
        self.check_hot_sources()?;
        let mut found = self.find_days(days, partitions.contains(&Partition::Unknown)).await?;
        found.objects.retain(|object| !self.unpartitioned.moves.is_unfinished_piece(&object.path));
        // Paths are unique, so an unstable sort will do. A stable sort would allocate room for half of the objects.
        found.objects.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        Ok(found)
    }

    fn resolver(&self) -> Resolver<'_> {
        Resolver { storage: &self.storage, table: self.table, hot: self.hot.as_ref() }
    }

    /// Carries out steps 3 and 4 of the module's description, and repeats both for each day whose listing has become
    /// invalid.
    async fn find_days(
        &self,
        mut days: BTreeMap<Day, Vec<Hour>>,
        mut wants_unpartitioned: bool,
    ) -> Result<FoundObjects> {
        let mut found = FoundObjects::default();
        let mut newer = None;
        for _ in 0..ATTEMPTS_MAX {
            let versions = newer.as_ref().unwrap_or(&self.versions);
            let drafts = stream::iter(std::mem::take(&mut days)).map(|(day, hours)| self.draft(versions, day, hours));
            let drafts = drafts.buffer_unordered(CONCURRENT_REQUESTS).try_collect::<Vec<Draft>>();
            let lists_unpartitioned = std::mem::take(&mut wants_unpartitioned);
            let unpartitioned = async {
                if lists_unpartitioned { self.find_unpartitioned().await } else { Ok(FoundObjects::default()) }
            };
            let (drafts, unpartitioned) = futures::future::try_join(drafts, unpartitioned).await?;
            found.append(unpartitioned);
            if lists_unpartitioned || drafts.iter().any(|draft| !draft.listed.is_empty()) {
                newer = Some(self.look_again().await?);
            }
            found.objects.reserve_exact(drafts.iter().flat_map(|draft| &draft.found).map(|it| it.objects.len()).sum());
            for draft in drafts {
                if self.is_current(&draft, newer.as_ref().unwrap_or(&self.versions)).await? {
                    found.append(draft.found?);
                } else {
                    days.insert(draft.day, draft.hours);
                }
            }
            if days.is_empty() {
                return Ok(found);
            }
        }
        Err(Error::Conflict)
    }

    /// True if a draft still holds under the manifests in `versions`, which were listed after the draft was made.
    async fn is_current(&self, draft: &Draft, versions: &Versions) -> Result<bool> {
        let newest = versions.newest(draft.day);
        if matches!(draft.found, Err(Error::Conflict)) {
            return Ok(false);
        }
        if draft.listed.is_empty() || newest.map_or(0, |(version, _)| version) == draft.version {
            return Ok(true);
        }
        let outline = self.open(versions, draft.day).await?.outline;
        let manifest = &outline.head;
        // An object that seems lost may just have expired. Expiry is committed before the deletion, so a loss that the
        // newer manifest does not record is a reason to look again.
        let is_known = |loss: &Loss| {
            let recorded = |hour| manifest.hour(hour).losses.iter(self.table, hour).any(|it| it == *loss);
            loss.path.partition.hour().is_some_and(recorded)
        };
        Ok(draft.listed.iter().all(|(hour, epoch)| manifest.hour(*hour).epoch == *epoch)
            && draft.found.iter().flat_map(|found| &found.losses).all(is_known))
    }

    /// Finds the objects of some hours of a day: from the manifest if an hour's seal is trusted, or else by listing.
    async fn draft(&self, versions: &Versions, day: Day, hours: Vec<Hour>) -> Result<Draft> {
        let stored = self.open(versions, day).await?;
        let outline = &stored.outline;
        let manifest = &outline.head;
        // Check that the day's copies exist if an object was missing a moment ago, or if the check is cheap, as it
        // usually is in a local directory. Otherwise `existing` is `None`, and every copy is assumed to exist.
        let is_cheap =
            || self.storage.directory.is_some() && !(hours.len() == 24 && self.has_daily_objects(manifest, day));
        let is_checked = (self.is_distrustful || is_cheap()) && outline.has_merged();
        let existing = if is_checked { Some(self.storage.list_copies(self.table, day).await?) } else { None };
        let exists =
            |meta: &ObjectMeta| existing.as_ref().is_none_or(|sizes| sizes.get(&meta.location) == Some(&meta.size));
        let resolver = self.resolver();
        let is_usable = |hour, merged: &Merged| {
            existing.is_none() || merged.state == State::Replaced || exists(&resolver.copy(hour, merged).meta)
        };
        // A sealed hour needs no listing. But if one of its merged objects is missing or has hot rows, the query needs
        // that object's inputs instead, so the hour joins the `open` ones, which are listed.
        let (sealed, mut open): (Vec<Hour>, Vec<Hour>) = hours.iter().partition(|it| self.trusts_seal(outline, **it));
        let detail = if self.may_have_hot_rows(outline) { Detail::Covers } else { Detail::Objects };
        let states = self.manifests.hours(&self.storage, &stored, &sealed, detail).await?;
        let mut found = FoundObjects::default();
        for (hour, state) in sealed.into_iter().zip(states) {
            if state.merged.iter().all(|merged| is_usable(hour, merged) && !resolver.has_hot_rows(merged)) {
                found.append(resolver.sealed(hour, &state));
            } else {
                open.push(hour);
            }
        }
        open.sort_unstable();
        let states = self.manifests.hours(&self.storage, &stored, &open, Detail::Covers).await?;
        let states: Vec<HourState> = states.into_iter().map(|state| HourState::clone(&state)).collect();
        let mut listing = self.list(day, outline, &open).await?;
        // Cut the listing into hours, starting from its end. For each hour, read the footers of the merged objects that
        // the manifest does not know.
        let mut surveys = Vec::new();
        for (hour, mut state) in open.iter().zip(states).rev() {
            listing.truncate(listing.partition_point(|object| object.path.partition <= Partition::Hour(*hour)));
            let start = listing.partition_point(|object| object.path.partition < Partition::Hour(*hour));
            let of_hour = listing.split_off(start);
            let unknown = state.find_unknown(&self.storage, &of_hour).await;
            surveys.push((*hour, state, of_hour, unknown));
        }
        drop(listing);
        let resolve = || {
            for (hour, state, listing, unknown) in surveys {
                let is_usable = |merged: &Merged| is_usable(hour, merged);
                found.append(resolver.find((hour, manifest.version), state, listing, unknown?, is_usable)?);
            }
            for object in &mut found.objects {
                object.sides.retain(|(_, meta)| exists(meta));
            }
            found.objects.shrink_to_fit();
            Ok(found)
        };
        let found = resolve();
        let listed = open.iter().map(|hour| (*hour, manifest.hour(*hour).epoch)).collect();
        Ok(Draft { day, hours, version: manifest.version, listed, found })
    }

    /// Lists at least these hours of a day, sorted by path.
    async fn list(&self, day: Day, outline: &Outline, hours: &[Hour]) -> Result<Vec<Listed>> {
        let root = self.table.name();
        let mut hours = hours.to_vec();
        if hours.len() > FEW_HOURS {
            // List the whole day at once if all hours are wanted, or if the day has been merged and so has few objects.
            // Do not if the day has copies: their many inputs are still in the table, and would be listed too.
            let is_wanted = hours.len() == 24 || outline.has_merged();
            if is_wanted && !outline.has_copies() {
                return self.storage.list_with_empty(&day.directory(root)).await;
            }
            let existing = self.storage.hours(root, day).await?;
            hours.retain(|hour| existing.contains(hour));
        }
        let listings = stream::iter(hours)
            .map(|hour| async move { self.storage.list_with_empty(&layout::directory(root, hour)).await });
        listings.buffered(CONCURRENT_REQUESTS).try_concat().await
    }
}
