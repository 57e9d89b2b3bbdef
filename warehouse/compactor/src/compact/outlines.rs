//! What a compactor remembers of the warehouse between its passes, so that a pass reads only what has changed.
//!
//! For each day, the compactor keeps an [`Outline`]: a summary of the newest manifest that takes about 20 KiB, however
//! many objects the day has.
use super::context::Context;
use super::report::Report;
use crate::catalog::{self, Cover, Loss, Losses, Manifest, ManifestCache, Outline, Versions, version_of};
use crate::error::{Error, Result};
use crate::layout::{self, Day};
use crate::storage::Storage;
use futures::{StreamExt, TryStreamExt};
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_model::warehouse_status::TableStatus;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// The warehouse as the compactor last saw it.
#[derive(Default)]
pub(super) struct Outlines {
    pub(super) days: BTreeMap<(Table, Day), Outline>,
    /// The missing and damaged objects of each table's unknown partition.
    pub(super) unpartitioned: BTreeMap<Table, Losses>,
    /// The tables on which this compactor's last work ended without an error.
    pub(super) finished_tables: BTreeSet<Table>,
    /// The highest segment seen so far from each listener. A listener may store the objects of its highest segment
    /// again, for example after a crash, but none with a lower number.
    pub(super) last_segments: HashMap<String, u64>,
    /// The inputs of each held-back copy in the manifests that this compactor has committed. Such a copy cannot replace
    /// an input while a listener could store that input again (see `replace::filter`).
    held_back: BTreeMap<(Table, Hour), Vec<Cover>>,
}

impl Outlines {
    /// Returns the objects that the last pass found missing or damaged, and whose loss has not been accepted.
    pub(super) fn losses(&self) -> impl Iterator<Item = Loss> {
        let of_hours = self.days.iter().flat_map(|((table, day), outline)| {
            day.hours().flat_map(move |hour| outline.head.hour(hour).losses.iter(*table, hour))
        });
        of_hours.chain(self.unpartitioned.iter().flat_map(|(table, losses)| losses.iter(*table, Partition::Unknown)))
    }

    /// Returns a table's hours, each with its day's outline.
    pub(super) fn hours(&self, table: Table) -> impl Iterator<Item = (Hour, &Outline)> {
        let days = self.days.iter().filter(move |((of, _), _)| *of == table);
        days.flat_map(|((_, day), outline)| day.hours().map(move |hour| (hour, outline)))
    }

    /// True if any hour of a table had objects when it was last listed, or has lost objects.
    pub(super) fn expects_objects(&self, table: Table) -> bool {
        self.hours(table).any(|(hour, outline)| outline.head.hour(hour).expects_objects())
    }

    /// Returns the hours of a table that are [kept out](Context::is_withheld) of the Iceberg export, because they may
    /// be about to be deleted to keep the warehouse below `max_bytes`.
    pub(super) fn withheld_hours(&self, context: &Context, table: Table) -> BTreeSet<Hour> {
        let withheld = self.hours(table).filter(|(hour, outline)| context.is_withheld(outline.head.hour(*hour)));
        withheld.map(|(hour, _)| hour).collect()
    }

    /// True if a merged object has begun to replace some of the table's objects. New queries no longer read these
    /// objects, which are only kept for running queries.
    pub(super) fn is_replacing(&self, table: Table) -> bool {
        self.hours(table).any(|(hour, outline)| outline.hour(hour).replacing_bytes > 0)
    }

    /// Returns the size of the hours that are about to be deleted. These hours have left the Iceberg export, and are
    /// only kept for running queries.
    pub(super) fn released_bytes(&self) -> u64 {
        let hours = self.days.iter().flat_map(|((_, day), outline)| day.hours().map(move |hour| (hour, outline)));
        let released = hours.filter(|(hour, outline)| outline.head.hour(*hour).released_at.is_some());
        released.map(|(hour, outline)| outline.hour(hour).stored_bytes).sum()
    }

    /// Adds up the objects and bytes of each table. The `empty` tables are known to have nothing in the unknown
    /// partition, which saves a listing.
    pub(super) async fn measure(
        &self,
        context: &Context,
        tables: &[Table],
        empty: &[Table],
        report: &mut Report,
    ) -> BTreeMap<String, TableStatus> {
        let mut statuses = BTreeMap::new();
        for table in tables {
            let mut status = TableStatus::default();
            let outlines = self.days.iter().filter(|((of, _), _)| of == table);
            outlines.for_each(|((_, day), outline)| add_day(&mut status, *day, outline));
            let others = async {
                let directory = layout::directory(table.name(), Partition::Unknown);
                let unpartitioned =
                    if empty.contains(table) { Vec::new() } else { context.storage.list(&directory).await? };
                Result::Ok((unpartitioned, context.index_objects(*table).await?))
            };
            match others.await {
                Ok((unpartitioned, index)) => {
                    status.originals += unpartitioned.len() as u64;
                    status.bytes += unpartitioned.iter().chain(&index).map(|it| it.size).sum::<u64>();
                }
                Err(error) => report.note_once(*table, Hour::of(context.now()).into(), error),
            }
            statuses.insert(table.name().to_owned(), status);
        }
        statuses
    }

    /// Reads the manifests of a table that another server works on.
    pub(super) async fn observe(&mut self, storage: &Storage, table: Table) -> Result<()> {
        let versions = Versions::list(storage, table).await?;
        self.days.retain(|(of, day), _| *of != table || versions.newest(*day).is_some());
        for day in versions.days() {
            match self.refresh(storage, table, day, &versions).await {
                // The server that works on the table rebuilds a damaged manifest.
                Err(Error::DamagedManifest(_)) => (),
                other => other?,
            }
        }
        match catalog::load(storage, versions.newest(Day::UNPARTITIONED)).await {
            Err(Error::DamagedManifest(_) | Error::Conflict) => (),
            other => drop(self.unpartitioned.insert(table, other?.unpartitioned().losses.clone())),
        }
        Ok(())
    }

    /// True if the table had no rows and no unfinished work in the last pass, and a single listing shows no change.
    ///
    /// This shortcut saves money: most warehouses never use some of their tables, and stores charge as much for a
    /// listing as for a write.
    pub(super) async fn is_still_empty(&self, storage: &Storage, table: Table) -> Result<bool> {
        if !self.finished_tables.contains(&table) || self.unpartitioned.get(&table).is_some_and(|it| !it.is_empty()) {
            return Ok(false);
        }
        // Even an unused table has an object without rows, which a listener writes so that other engines find the
        // table's columns.
        let mut rowless = BTreeMap::new();
        for (hour, outline) in self.hours(table) {
            let state = outline.head.hour(hour);
            let Some(files) = &outline.hour(hour).files else { return Ok(false) };
            if !outline.hour(hour).is_rowless || !state.losses.is_empty() || state.pending_since.is_some() {
                return Ok(false);
            }
            rowless.extend(files.iter().map(|(key, size)| (storage.path(key), *size)));
        }
        let listing = storage.store.list(Some(&storage.path(table.name()))).take(rowless.len() + 1);
        let listed: BTreeMap<_, _> = listing.map_ok(|meta| (meta.location, meta.size)).try_collect().await?;
        Ok(listed == rowless)
    }

    /// Reads a day's outline if its manifest has changed.
    pub(super) async fn refresh(
        &mut self,
        storage: &Storage,
        table: Table,
        day: Day,
        versions: &Versions,
    ) -> Result<()> {
        let newest = versions.newest(day);
        let known = self.days.get(&(table, day)).map(|outline| (outline.head.version, outline.head.stored_as));
        if known != newest.map(|(version, meta)| (version, Some(version_of(meta)))) {
            let open = ManifestCache::default().open(storage, table, day, versions).await?;
            self.keep(table, day, Arc::unwrap_or_clone(open.outline));
        }
        Ok(())
    }

    /// Replaces a day's outline with that of `manifest`, which the caller has just committed or read.
    pub(super) fn remember(&mut self, table: Table, day: Day, manifest: &Manifest) {
        self.keep(table, day, Outline::new(table, day, manifest));
        for (hour, merged) in manifest.merged_by_hour(day).filter(|(_, merged)| merged.is_held_back()) {
            self.held_back.entry((table, hour)).or_default().push(merged.cover.clone());
        }
    }

    /// Returns the hours of a table in which a held-back copy can now replace its inputs, because the inputs' listeners
    /// have since stored later segments.
    pub(super) fn ended_holds(&self, table: Table) -> impl Iterator<Item = Hour> {
        let has_moved_on = |(listener, segment): (&str, u64)| {
            listener == layout::MERGED || self.last_segments.get(listener).is_some_and(|last| *last > segment)
        };
        let held = self.held_back.iter().filter(move |((of, _), _)| *of == table);
        let ended = held.filter(move |(_, covers)| covers.iter().any(|cover| cover.listeners().all(has_moved_on)));
        ended.map(|((_, hour), _)| *hour)
    }

    /// Stores a day's outline, updates `last_segments` from the outline, and forgets the day's held-back copies.
    fn keep(&mut self, table: Table, day: Day, mut outline: Outline) {
        self.held_back.retain(|(of, hour), _| (*of, Day::from(*hour)) != (table, day));
        for (listener, segment) in std::mem::take(&mut outline.last_segments) {
            self.note_segment(&listener, segment);
        }
        self.days.insert((table, day), outline);
    }

    pub(super) fn note_segment(&mut self, listener: &str, segment: u64) {
        match self.last_segments.get_mut(listener) {
            Some(last) => *last = segment.max(*last),
            None => drop(self.last_segments.insert(listener.to_owned(), segment)),
        }
    }
}

/// Adds one day's objects and bytes to a table's status.
fn add_day(status: &mut TableStatus, day: Day, outline: &Outline) {
    let manifest = &outline.head;
    status.expired_objects += manifest.expired.objects;
    status.expired_bytes += manifest.expired.bytes;
    status.bytes += manifest.daily_bytes();
    for hour in day.hours() {
        let state = manifest.hour(hour);
        let sums = outline.hour(hour);
        status.bytes += sums.stored_bytes;
        status.originals += state.listed.objects.saturating_sub(sums.replaced);
        status.copied_originals += sums.copied_originals;
        status.merged_objects += sums.merged;
        status.oldest = status.oldest.into_iter().chain((state.listed.objects > 0).then(|| hour.start())).min();
        status.pending_since = status.pending_since.into_iter().chain(state.pending_since).min();
    }
}
