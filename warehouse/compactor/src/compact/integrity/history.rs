//! The records in `history/`, which survive the loss of the catalog. Each partition of a table has two kinds of record:
//!
//! | record | content | purpose |
//! |---|---|---|
//! | `objects.json` | the *inventory* of the partition's objects | shows a lost object even without a manifest |
//! | `erased-…` | the hashes of erased rows | keeps a restored object from bringing these rows back |
//!
//! An hour's records are deleted once the hour has no objects left, and none that is known to be missing or damaged.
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

/// The name of a partition's inventory, which holds the set of the partition's objects as a [`Cover`].
const INVENTORY: &str = "objects.json";
/// The name prefix of the objects that list erased rows, each row as a hash of eight bytes. The name ends with the size
/// and checksum of the object's content.
const ERASED: &str = "erased-";
/// A placeholder in [`HourState::inventory`], which normally has the checksum of the stored inventory. The placeholder
/// says that an inventory exists. It is unlikely to equal a real checksum, so the inventory is later rewritten or
/// deleted.
const UNKNOWN_CHECKSUM: u32 = 0;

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

/// Reads the inventory: the objects that a partition had. The inventory is needed when the manifest knows nothing about
/// the partition, as after the loss of the catalog.
pub(in crate::compact) async fn read_inventory(storage: &Storage, table: Table, partition: Partition) -> Result<Cover> {
    let content = match storage.get(&storage.path(&inventory_key(table, partition))).await {
        // An inventory in an archive tier cannot be read. Go on without it: listing the day writes a new inventory.
        Err(Error::Refused { .. }) => None,
        other => other?,
    };
    Ok(content.and_then(|content| decode_json(&content).ok()).unwrap_or_default())
}

/// Stores the inventory, unless the checksum in `state` shows that the stored inventory is up to date.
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

/// Lists an hour's objects in `history/`.
pub(in crate::compact) async fn history_of(storage: &Storage, table: Table, hour: Hour) -> Result<Vec<Path>> {
    Ok(storage.list(&directory(table, hour)).await?.into_iter().map(|meta| meta.location).collect())
}

/// Stores the hashes of rows that are about to be erased, so that the rows are not taken for new ones if an old object
/// is restored.
pub(in crate::compact) async fn note_erased(
    storage: &Storage,
    table: Table,
    partition: impl Into<Partition>,
    hashes: Vec<u64>,
) -> Result<()> {
    let content: Vec<u8> = hashes.into_iter().flat_map(u64::to_le_bytes).collect();
    let key = format!("{}/{}", directory(table, partition), erased_name(&content));
    match storage.put(&key, content.into()).await {
        // Go on with the erasure, which may be what makes room in the store.
        Err(error) if is_full(&error) => {
            tracing::warn!("warehouse: no room for {key}; a restore can revive its rows")
        }
        other => other?,
    }
    Ok(())
}

/// Returns `rows` together with the rows that were erased from a partition.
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
    // The checksum is not verified here: a damaged hash matches no row, and the other hashes are still useful.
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
    /// Loads the inventory of each hour of which `manifest` records no listing, and enters the inventory's objects as
    /// the ones that the hour should have. Also records which inventories are gone, so that they are written again.
    pub(in crate::compact) async fn recall_inventories(&self, manifest: &mut Manifest) -> Result<()> {
        let storage = &self.context.storage;
        let stored = storage.list(&self.day.directory(&layout::history(self.table))).await?;
        for hour in self.day.hours() {
            let key = inventory_key(self.table, hour);
            let state = manifest.hour_mut(hour);
            if stored.iter().all(|meta| storage.key(&meta.location) != key) {
                state.inventory = None;
            } else if state.listed_at == 0 {
                let inventory = read_inventory(storage, self.table, hour.into()).await?;
                state.unmerged = state.unmerged.union(&inventory);
                state.inventory = Some(UNKNOWN_CHECKSUM);
            }
        }
        Ok(())
    }

    /// Writes the inventory of an hour that needs no more work, or deletes the hour's history if no objects are left.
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
        // While the hour may still get objects, do not write its first inventory, which would soon be outdated.
        let is_closed = state.listed_at >= layout::end(hour) + CLOSED_AFTER_MICROS;
        let is_changing = !is_closed && state.replacements().next().is_none() && self.mode == Mode::Background;
        if is_changing && state.inventory.is_none() {
            return Ok(());
        }
        // Lost objects stay in the inventory, so that the loss is still known without the catalog.
        let lost: Vec<_> = state.losses.iter(self.table, hour).map(|loss| loss.path).collect();
        let paths = listing.iter().map(|object| &object.path).chain(&lost);
        let objects: Cover = paths.filter(|path| !matches!(Kind::from(*path), Kind::Guard(_))).collect();
        let objects = objects.without(&state.rowless());
        write_inventory(&self.context.storage, (self.table, hour.into()), state, &objects).await
    }
}
