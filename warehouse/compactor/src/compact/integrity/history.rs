//! What a partition must remember even without the catalog, in `history/`: which objects it has, and which rows were
//! erased from it. Both go when it has no objects left.
use super::rows::RowSet;
use crate::catalog::{CLOSED_AFTER_MICROS, Cover, HourState, Manifest};
use crate::compact::context::{Context, download, is_full};
use crate::compact::garbage::tidy;
use crate::compact::report::Report;
use crate::compact::settings::Mode;
use crate::error::{Error, Result};
use crate::layout::{self, Day, Kind};
use crate::storage::{Listed, Storage};
use futures::TryStreamExt;
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_store::checksum::{check_json, decode_json, encode_json};
use object_store::path::Path;

/// The name of a partition's inventory, which holds a [`Cover`] of its objects.
const INVENTORY: &str = "objects.json";
/// Begins the name of an object with a hash of eight bytes for each erased row. The name ends in its checksum.
const ERASED: &str = "erased-";

pub(in crate::compact) fn directory(table: Table, partition: impl Into<Partition>) -> String {
    layout::directory(&layout::history(table), partition)
}

pub(in crate::compact) fn inventory_key(table: Table, partition: impl Into<Partition>) -> String {
    format!("{}/{INVENTORY}", directory(table, partition))
}

fn erased_name(hashes: &[u8]) -> String {
    format!("{ERASED}{}-{:08x}", hashes.len(), crc32c::crc32c(hashes))
}

/// True if an object in `history/` does not match its checksum.
pub(in crate::compact) fn is_damaged(name: &str, content: &[u8]) -> bool {
    if name.ends_with(".json") {
        check_json(content).is_err()
    } else {
        name.starts_with(ERASED) && name != erased_name(content)
    }
}

/// Reads the inventory: the objects that a partition had. It stands in for a manifest that has never listed the
/// partition.
pub(in crate::compact) async fn read_inventory(storage: &Storage, table: Table, partition: Partition) -> Result<Cover> {
    let content = match storage.get(&storage.path(&inventory_key(table, partition))).await {
        // An archived inventory must not keep its day from being listed, which replaces it.
        Err(Error::Refused { .. }) => None,
        other => other?,
    };
    Ok(content.and_then(|content| decode_json(&content).ok()).unwrap_or_default())
}

/// Stores the inventory unless `state` says that it is up to date.
pub(super) async fn write_inventory(
    storage: &Storage,
    (table, partition): (Table, Partition),
    state: &mut HourState,
    objects: &Cover,
) -> Result<()> {
    let content = encode_json(objects);
    let checksum = Some(crc32c::crc32c(&content));
    if state.inventory != checksum {
        storage.put(&inventory_key(table, partition), content).await?;
        state.inventory = checksum;
    }
    Ok(())
}

pub(in crate::compact) async fn history_of(storage: &Storage, table: Table, hour: Hour) -> Result<Vec<Path>> {
    Ok(storage.list(&directory(table, hour)).await?.into_iter().map(|meta| meta.location).collect())
}

/// Remembers rows that are about to be erased, so that they are not taken for new ones if an old object returns.
pub(in crate::compact) async fn note_erased(
    storage: &Storage,
    table: Table,
    partition: impl Into<Partition>,
    hashes: Vec<u64>,
) -> Result<()> {
    let content: Vec<u8> = hashes.into_iter().flat_map(u64::to_le_bytes).collect();
    let key = format!("{}/{}", directory(table, partition), erased_name(&content));
    match storage.put(&key, content.into()).await {
        // The erasure may be what makes room.
        Err(error) if is_full(&error) => {
            tracing::warn!("warehouse: no room for {key}; a restore can revive its rows")
        }
        other => other?,
    }
    Ok(())
}

/// Adds the rows that were erased from a partition.
pub(in crate::compact) async fn with_erased(
    storage: &Storage,
    rows: RowSet,
    table: Table,
    partition: impl Into<Partition>,
) -> Result<RowSet> {
    let mut objects = storage.list(&directory(table, partition)).await?;
    objects.retain(|meta| meta.location.filename().is_some_and(|name| name.starts_with(ERASED)));
    let mut erased = Vec::new();
    let mut downloads = std::pin::pin!(download(storage, objects));
    // A damaged hash matches no row, and the others still count.
    while let Some((_, content)) = downloads.try_next().await? {
        erased.extend(content.as_chunks().0.iter().map(|hash| u64::from_le_bytes(*hash)));
    }
    Ok(rows.with(erased))
}

/// Reads and writes the inventories of one day's hours.
pub(in crate::compact) struct DayHistory<'a> {
    pub(in crate::compact) context: &'a Context,
    pub(in crate::compact) table: Table,
    pub(in crate::compact) day: Day,
    pub(in crate::compact) mode: Mode,
    pub(in crate::compact) report: &'a mut Report,
}

impl DayHistory<'_> {
    /// Makes each hour that `manifest` has never listed expect the objects in its inventory, and notes which
    /// inventories are gone.
    pub(in crate::compact) async fn recall_inventories(&self, manifest: &mut Manifest) -> Result<()> {
        let storage = &self.context.storage;
        let stored = storage.list(&self.day.directory(&layout::history(self.table))).await?;
        for hour in self.day.hours() {
            let key = inventory_key(self.table, hour);
            let state = manifest.hour_mut(hour);
            if stored.iter().all(|meta| storage.key(&meta.location) != key) {
                state.inventory = None;
            } else if state.listed_at == 0 {
                state.unmerged =
                    state.unmerged.union(&read_inventory(&self.context.storage, self.table, hour.into()).await?);
                // It is written again or deleted, whatever it holds.
                state.inventory = Some(crc32c::crc32c(&[]));
            }
        }
        Ok(())
    }

    /// Writes the inventory of an hour that needs no more work, or deletes its history if it has no objects left.
    pub(in crate::compact) async fn update(
        &mut self,
        state: &mut HourState,
        hour: Hour,
        listing: &[Listed],
    ) -> Result<()> {
        if !state.expects_objects() {
            if state.inventory.is_some() {
                let history = history_of(&self.context.storage, self.table, hour).await?;
                if tidy(&self.context.storage, self.table, self.day, history, self.report).await {
                    state.inventory = None;
                }
            }
            return Ok(());
        }
        let is_closed = state.listed_at >= layout::end(hour) + CLOSED_AFTER_MICROS;
        let is_changing = !is_closed && state.replacements().next().is_none() && self.mode == Mode::Background;
        if is_changing && state.inventory.is_none() {
            return Ok(());
        }
        let lost: Vec<_> = state.losses.iter(self.table, hour).map(|loss| loss.path).collect();
        let paths = listing.iter().map(|object| &object.path).chain(&lost);
        let objects: Cover = paths.filter(|path| !matches!(Kind::from(*path), Kind::Guard(_))).collect();
        let objects = objects.without(&state.rowless());
        write_inventory(&self.context.storage, (self.table, hour.into()), state, &objects).await
    }
}
