//! What a compactor remembers of the warehouse between passes, so that a pass reads only what has changed.
//!
//! An *outline* is a day's newest manifest without its covers, which are nearly all of its size.
use super::context::Context;
use crate::catalog::{self, HourState, Loss, Losses, Manifest, State, StoredSide, Versions};
use crate::error::{Error, Result};
use crate::layout::{self, Day};
use crate::storage::Storage;
use futures::{StreamExt, TryStreamExt};
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::warehouse_status::TableStatus;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The warehouse as the compactor last saw it.
#[derive(Default)]
pub(super) struct Outlines {
    pub(super) days: BTreeMap<(Table, Day), Manifest>,
    /// What the unknown partitions have lost.
    pub(super) unpartitioned: BTreeMap<Table, Losses>,
    /// The tables that it finished without an error when it last worked on them.
    pub(super) finished_tables: BTreeSet<Table>,
    /// Each listener's highest segment seen so far.
    pub(super) last_segments: HashMap<String, u64>,
}

impl Outlines {
    /// The objects that the last pass found missing or damaged, and whose loss has not been accepted.
    pub(super) fn losses(&self) -> impl Iterator<Item = Loss> {
        let of_hours = self.days.iter().flat_map(|((table, day), outline)| {
            day.hours().flat_map(move |hour| outline.hour(hour).losses.iter(*table, hour))
        });
        of_hours.chain(self.unpartitioned.iter().flat_map(|(table, losses)| losses.iter(*table, Partition::Unknown)))
    }

    /// Adds up what each table holds. The `empty` tables are known to have nothing in the unknown partition.
    pub(super) async fn measure(
        &self,
        context: &Context,
        tables: &[Table],
        empty: &[Table],
    ) -> Result<BTreeMap<String, TableStatus>> {
        let mut statuses = BTreeMap::new();
        for table in tables {
            let mut status = TableStatus::default();
            let outlines = self.days.iter().filter(|((of, _), _)| of == table);
            outlines.for_each(|((_, day), outline)| add_day(&mut status, *day, outline));
            let unpartitioned = match empty.contains(table) {
                true => Vec::new(),
                false => context.storage.list(&layout::directory(table.name(), Partition::Unknown)).await?,
            };
            status.originals += unpartitioned.len() as u64;
            status.bytes +=
                unpartitioned.iter().chain(&context.index_objects(*table).await?).map(|it| it.size).sum::<u64>();
            statuses.insert(table.name().to_owned(), status);
        }
        Ok(statuses)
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

    /// True if the last pass left nothing to do in a table without rows, and one listing shows that it still has none.
    /// Most warehouses never use some of their tables, and a listing costs as much as a write.
    pub(super) async fn is_still_empty(&self, storage: &Storage, table: Table) -> Result<bool> {
        if !self.finished_tables.contains(&table) || self.unpartitioned.get(&table).is_some_and(|it| !it.is_empty()) {
            return Ok(false);
        }
        // A listener gives each table an object without rows, from which other engines take its columns.
        let mut rowless = BTreeMap::new();
        for ((_, day), outline) in self.days.iter().filter(|((of, _), _)| *of == table) {
            for state in day.hours().map(|hour| outline.hour(hour)) {
                let checked = state.checked.iter().filter(|(_, checked)| checked.rows == 0);
                let has_rows = checked.clone().count() as u64 != state.listed.objects || !state.merged.is_empty();
                if has_rows || !state.losses.is_empty() || state.pending_since.is_some() {
                    return Ok(false);
                }
                rowless.extend(checked.map(|(key, checked)| (storage.path(key), checked.size)));
            }
        }
        let listing = storage.store.list(Some(&storage.path(table.name()))).take(rowless.len() + 1);
        let listed: BTreeMap<_, _> = listing.map_ok(|meta| (meta.location, meta.size)).try_collect().await?;
        Ok(listed == rowless)
    }

    /// Reads a day's manifest if it has changed.
    pub(super) async fn refresh(
        &mut self,
        storage: &Storage,
        table: Table,
        day: Day,
        versions: &Versions,
    ) -> Result<()> {
        let newest = versions.newest(day);
        let known = self.days.get(&(table, day)).map(|outline| (outline.version, outline.stored_as));
        if known != newest.map(|(version, meta)| (version, Some(StoredSide::version_of(meta)))) {
            let manifest = catalog::load(storage, newest).await?;
            self.remember(table, day, &manifest);
        }
        Ok(())
    }

    pub(super) fn remember(&mut self, table: Table, day: Day, manifest: &Manifest) {
        for (listener, segment) in manifest.merged().flat_map(|merged| merged.cover.listeners()) {
            self.note_segment(listener, segment);
        }
        self.days.insert((table, day), manifest.outline());
    }

    pub(super) fn note_segment(&mut self, listener: &str, segment: u64) {
        match self.last_segments.get_mut(listener) {
            Some(last) => *last = segment.max(*last),
            None => drop(self.last_segments.insert(listener.to_owned(), segment)),
        }
    }
}

/// Adds a day to its table's figures.
fn add_day(status: &mut TableStatus, day: Day, manifest: &Manifest) {
    status.expired_objects += manifest.expired.objects;
    status.expired_bytes += manifest.expired.bytes;
    status.bytes += manifest.daily_bytes();
    for hour in day.hours() {
        let state = manifest.hour(hour);
        let in_state = |wanted: State| state.merged.iter().filter(move |merged| merged.state == wanted);
        status.bytes += stored_bytes(state);
        status.originals += state.listed.objects.saturating_sub(in_state(State::Replaced).count() as u64);
        status.copied_originals += in_state(State::Copy).map(|merged| merged.inputs.objects).sum::<u64>();
        status.merged_objects += state.merged.len() as u64;
        status.oldest = status.oldest.into_iter().chain((state.listed.objects > 0).then(|| hour.start())).min();
        status.pending_since = status.pending_since.into_iter().chain(state.pending_since).min();
    }
}

/// What deleting an hour would free.
pub(super) fn stored_bytes(state: &HourState) -> u64 {
    let copies = state.merged.iter().filter(|merged| merged.state != State::Replaced).map(|merged| merged.size);
    let sides = state.merged.iter().flat_map(|merged| merged.sides.values()).map(|side| side.size);
    state.listed.bytes + state.summary_bytes + copies.chain(sides).sum::<u64>()
}
