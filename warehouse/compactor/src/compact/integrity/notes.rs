//! Checks that the compactor has found every object that listeners say they have stored.
//!
//! After storing a batch of objects, a listener writes a note (see `metlog_store::stored`). A listener that finds one
//! of its objects missing writes a note too, below `MISSING_KEY`. Without notes, an object that vanished before any
//! pass listed it would never be missed.
//!
//! A pass lists the notes first, then works on the tables, and checks the notes last. So by the time of the check, the
//! pass has nearly always entered the noted objects in the manifests, and no further commit is needed.
//!
//! ```text
//! a note names web-7, and the manifest knows web-7     the note is deleted
//! a note names web-8, which is unknown but exists      the note normally waits for the next pass
//! a note names web-9, which is unknown and is gone     web-9 is recorded as lost, unless it may have expired
//! ```
use super::indexed::IndexKeeper;
use crate::catalog::{self, Cover, HourState, Manifest, Versions};
use crate::compact::context::Context;
use crate::compact::report::Report;
use crate::error::{Error, Result};
use crate::layout::{self, Day};
use crate::storage::{CONCURRENT_REQUESTS, Listed, Storage};
use futures::{StreamExt, TryStreamExt, stream};
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_model::time::{HOUR, Hour};
use metlog_store::{MISSING_KEY, stored};
use object_store::ObjectMeta;
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;

/// A pass reads at most this many notes. Notes pile up while no compactor runs.
const NOTES_MAX: usize = 100_000;

/// The path of each note, with the objects that it names.
#[derive(Default)]
pub(in crate::compact) struct Notes(Vec<(Path, Vec<ObjectPath>)>);

impl Notes {
    fn objects(&self) -> impl Iterator<Item = &ObjectPath> {
        self.0.iter().flat_map(|(_, objects)| objects)
    }

    pub(in crate::compact) fn of_table(&self, table: Table) -> BTreeMap<Partition, Cover> {
        let mut partitions = BTreeMap::<_, Vec<_>>::new();
        for path in self.objects().filter(|path| path.table == table) {
            partitions.entry(path.partition).or_default().push(path);
        }
        partitions.into_iter().map(|(partition, paths)| (partition, paths.into_iter().collect())).collect()
    }
}

/// Lists both kinds of notes: of objects that were stored, and of objects that a listener has found missing.
pub(in crate::compact) async fn read_notes(storage: &Storage) -> Result<Notes> {
    let list = |directory| storage.store.list(Some(&storage.path(directory)));
    let objects = |note: &Path| match storage.key(note).strip_prefix(MISSING_KEY) {
        Some(key) => ObjectPath::parse(key.trim_start_matches('/')).map(|path| vec![path]),
        None => stored::objects(note.filename()?),
    };
    let parse = |meta: ObjectMeta| ready(Ok(objects(&meta.location).map(|objects| (meta.location, objects))));
    let notes = list(MISSING_KEY).chain(list(stored::DIRECTORY)).try_filter_map(parse);
    Ok(Notes(notes.take(NOTES_MAX).try_collect().await?))
}

/// True if retention or the size cap, `max_bytes`, may have deleted an hour's objects, so that a missing object is not
/// a loss.
pub(in crate::compact) fn may_have_expired(context: &Context, manifest: &Manifest, table: Table, hour: Hour) -> bool {
    let state = manifest.hour(hour);
    state.is_expired
        || context.cutoffs(table, 0).expires_all(hour)
        || (manifest.expired.objects > 0 && !state.expects_objects() && hour < Hour::of(context.store_time()))
}

/// Remembers the objects of an hour that is about to be deleted, if their notes may still come.
///
/// By the time that such a note is read, the retention may be longer, and the hour may have new objects. Nothing else
/// would then tell the deleted object from a lost one. Older objects are not remembered, which keeps manifests small.
pub(in crate::compact) fn release_if_recent(state: &mut HourState, objects: &[Listed], now: i64) {
    if objects.iter().any(|object| now - object.meta.last_modified.timestamp_micros() < HOUR) {
        state.released = state.released.union(&state.known());
    }
}

/// Records in the manifests the objects that listeners have noted.
impl IndexKeeper<'_> {
    /// Records the noted objects that are missing as losses, and deletes the notes that have been dealt with.
    ///
    /// A noted object may exist although no pass has listed it yet. Unless `thorough` is set, such a note is left for
    /// the next pass, because a commit now would conflict with the next commit of the server that works on the table.
    pub(in crate::compact) async fn enter_notes(&mut self, notes: Notes, thorough: bool, report: &mut Report) {
        let mut days = BTreeMap::<(Table, Day), Vec<&ObjectPath>>::new();
        for path in notes.objects() {
            let day = path.partition.hour().map_or(Day::UNPARTITIONED, Day::from);
            days.entry((path.table, day)).or_default().push(path);
        }
        // If this process has deleted objects to make room, leave no note for later. Another process might not know of
        // these deletions, and would record the noted objects as lost.
        let thorough = thorough || !self.freed.is_empty();
        let mut unfinished = BTreeSet::new();
        let of_spans = || notes.objects().filter(|path| layout::has_traces(path.table));
        // The traces of each noted object of spans must also be in the trace index. Record that in the catalog, so that
        // a missing index object is noticed.
        if let Err(error) = Box::pin(self.survey(&of_spans().collect(), thorough)).await {
            unfinished.extend(of_spans());
            if !matches!(error, Error::Conflict) {
                report.errors.push((Table::Spans, Hour::of(self.context.now()).into(), error));
            }
        }
        for ((table, day), paths) in days {
            let outcome = if day == Day::UNPARTITIONED {
                let noted = paths.iter().copied().collect();
                self.unpartitioned().update(table, &noted, |_| ()).await.map(|()| Vec::new())
            } else {
                self.enter_day(table, day, &paths, thorough).await
            };
            match outcome {
                Ok(left) => unfinished.extend(left),
                Err(error) => {
                    unfinished.extend(paths);
                    if !matches!(error, Error::Conflict | Error::DamagedManifest(_)) {
                        report.errors.push((table, day.max(Day(0)), error));
                    }
                }
            }
        }
        let finished = notes.0.iter().filter(|(_, objects)| objects.iter().all(|path| !unfinished.contains(path)));
        if let Err(error) = self.context.storage.delete(finished.map(|(note, _)| note.clone()).collect()).await {
            tracing::debug!("warehouse: cannot delete the notes in {}: {error}", stored::DIRECTORY);
        }
    }

    /// Enters the noted objects of one day in its manifest. Returns the objects that are left for the next pass.
    async fn enter_day<'p>(
        &mut self,
        table: Table,
        day: Day,
        paths: &[&'p ObjectPath],
        thorough: bool,
    ) -> Result<Vec<&'p ObjectPath>> {
        let storage = &self.context.storage.clone();
        let mut manifest = catalog::load(storage, Versions::list(storage, table).await?.newest(day)).await?;
        let hours: BTreeSet<Hour> = paths.iter().filter_map(|path| path.partition.hour()).collect();
        let known: BTreeMap<Hour, Cover> = hours.into_iter().map(|hour| (hour, manifest.hour(hour).known())).collect();
        let is_new = |(hour, path): &(Hour, &ObjectPath)| {
            !known[hour].contains(path)
                && !manifest.hour(*hour).released.contains(path)
                && !may_have_expired(self.context, &manifest, table, *hour)
                && !self.freed.contains(&storage.path(&path.key()))
        };
        let new = paths.iter().filter_map(|path| Some((path.partition.hour()?, *path))).filter(is_new);
        let look = |(hour, path): (Hour, &'p ObjectPath)| async move {
            Result::Ok((hour, path, storage.head(&path.key()).await?.is_some()))
        };
        let new: Vec<_> = stream::iter(new).map(look).buffered(CONCURRENT_REQUESTS).try_collect().await?;
        if new.is_empty() || (!thorough && new.iter().all(|(.., exists)| *exists)) {
            return Ok(new.into_iter().map(|(_, path, _)| path).collect());
        }
        // Record the objects that exist as unmerged, and the others as missing. Readers must list the hour again.
        for hour in new.iter().map(|(hour, ..)| *hour).collect::<BTreeSet<_>>() {
            let those = |exist: bool| -> Cover {
                new.iter().filter(|(of, _, exists)| *of == hour && *exists == exist).map(|(_, path, _)| *path).collect()
            };
            let state = manifest.hour_mut(hour);
            state.unmerged = state.unmerged.union(&those(true));
            state.losses.missing = state.losses.missing.union(&those(false));
            state.unseal();
        }
        // A compactor commits before it deletes an object. So if a missing object was deleted on purpose since the
        // manifest was read, this commit fails, and no false loss is recorded.
        self.context.commit(table, day, &mut manifest).await?;
        self.outlines.remember(table, day, &manifest);
        Ok(Vec::new())
    }
}
