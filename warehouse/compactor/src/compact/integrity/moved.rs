//! Keeps the names of moved objects in `history/`, which survives the loss of the catalog.
//!
//! A move (see `moves`) takes the rows of its sources to their hours, and deletes the sources. The catalog records the
//! move, but that record is gone if the catalog is lost, or restored from an old backup. Thanks to the names in
//! `history/`, no source is then moved twice or reported as missing.
//!
//! To add names, a compactor reads the stored lists, writes their union with the new names as a new object, and deletes
//! only the lists that it has read. So compactors that add names at the same time lose none of each other's additions.
use super::history;
use crate::catalog::{Cover, Moves};
use crate::compact::context::{Context, download};
use crate::error::Result;
use crate::storage::Storage;
use bytes::Bytes;
use futures::TryStreamExt;
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_store::checksum::{decode_json, encode_json};
use object_store::ObjectMeta;

/// One of the two lists of sources that a table has.
#[derive(Debug, Clone, Copy)]
pub(in crate::compact) enum MoveRecord {
    /// The sources whose move has begun, so that some of their rows may be in their hours already.
    Begun,
    /// The sources whose rows have all been moved.
    Finished,
}

impl MoveRecord {
    fn prefix(self) -> &'static str {
        match self {
            MoveRecord::Begun => "moving-",
            MoveRecord::Finished => Moves::FINISHED_RECORD,
        }
    }
}

/// Reads the sources that a record lists.
pub(in crate::compact) async fn recorded_sources(storage: &Storage, table: Table, record: MoveRecord) -> Result<Cover> {
    read_records(storage, list_records(storage, table, record).await?).await
}

pub(in crate::compact) async fn add_to_record(
    context: &Context,
    table: Table,
    record: MoveRecord,
    sources: &Cover,
) -> Result<()> {
    let objects = list_records(&context.storage, table, record).await?;
    let known = read_records(&context.storage, objects.clone()).await?;
    if known.includes(sources) {
        return Ok(());
    }
    let name = format!("{}{:016x}.json", record.prefix(), context.random::<u64>());
    let key = format!("{}/{name}", history::directory(table, Partition::Unknown));
    context.storage.put(&key, encode_json(&known.union(sources))).await?;
    context.storage.delete(objects.into_iter().map(|meta| meta.location).collect()).await
}

async fn list_records(storage: &Storage, table: Table, record: MoveRecord) -> Result<Vec<ObjectMeta>> {
    let mut objects = storage.list(&history::directory(table, Partition::Unknown)).await?;
    objects.retain(|meta| meta.location.filename().is_some_and(|name| name.starts_with(record.prefix())));
    Ok(objects)
}

/// Returns the union of the sources that `objects` list. A damaged object counts as empty, and `metlog verify` reports
/// it.
async fn read_records(storage: &Storage, objects: Vec<ObjectMeta>) -> Result<Cover> {
    let add =
        async |all: Cover, (_, content): (ObjectMeta, Bytes)| Ok(all.union(&decode_json(&content).unwrap_or_default()));
    download(storage, objects).try_fold(Cover::default(), add).await
}
