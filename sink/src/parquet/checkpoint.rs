//! Checkpoints: how far a listener had read its logs in the segments that are stored. A restored data directory goes on
//! from there. Their content is opaque here.
//!
//! The newest of each data directory is written after its segment's objects. A copy of a warehouse directory may have
//! that file from before or after the objects, so there the objects carry their checkpoint as well.
use super::put::ObjectWriter;
use crate::SinkError;
use futures::TryStreamExt;
use metlog_model::object_path::{MERGED, ObjectPath};
use metlog_model::table::Table;
use metlog_store::checksum::{decode_json, encode_json, key_values};
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

const DIRECTORY: &str = "_owners/.checkpoints";
const FOOTER_KEY: &str = "metlog.checkpoint";
/// Every query reads an object's footer, so a larger checkpoint is not put there.
const FOOTER_BYTES_MAX: usize = 64 << 10;
/// How much of an object's end is read, which is enough for a footer with the largest checkpoint.
const TAIL_BYTES: u64 = 1 << 20;
/// Of how many data directories with one name the checkpoints are read. Each restore adds one.
pub const DIRECTORIES_MAX: usize = 4;
/// A larger checkpoint is not kept. It takes about 20,000 followed files to reach this size.
pub const BYTES_MAX: usize = 2 << 20;

#[derive(Serialize, Deserialize)]
struct Saved {
    checkpoint: String,
    /// The key of an object of its segment.
    object: Option<String>,
}

/// Replaces the checkpoint of the data directory with this configured name and ID.
pub async fn save(
    writer: &ObjectWriter,
    name: &str,
    id: &str,
    checkpoint: &str,
    object: Option<String>,
) -> Result<(), SinkError> {
    let saved = Saved { checkpoint: checkpoint.to_owned(), object };
    writer.put(&format!("{DIRECTORY}/{name}/{id}.json"), encode_json(&saved)).await
}

/// The checkpoints of the data directories with this configured name that have stored last.
pub async fn newest(writer: &ObjectWriter, name: &str) -> Result<Vec<String>, SinkError> {
    let mut objects = list(writer, &format!("{DIRECTORY}/{name}")).await?;
    objects.sort_by_key(|object| Reverse(object.last_modified));
    let mut checkpoints = Vec::new();
    for object in objects.iter().take(DIRECTORIES_MAX) {
        let response = writer.store().objects.get(&object.location).await.map_err(SinkError::retry)?;
        let bytes = response.bytes().await.map_err(SinkError::retry)?;
        let Ok(saved) = decode_json::<Saved>(&bytes) else {
            tracing::warn!("parquet: {} is damaged, and is ignored", object.location);
            continue;
        };
        if has_rows_of(writer, saved.object.as_deref()).await? {
            checkpoints.push(saved.checkpoint);
        }
    }
    Ok(checkpoints)
}

/// False for a checkpoint that is ahead of its warehouse: going on from there would skip lines.
async fn has_rows_of(writer: &ObjectWriter, key: Option<&str>) -> Result<bool, SinkError> {
    let Some((key, (directory, _))) = key.and_then(|key| Some((key, key.rsplit_once('/')?))) else { return Ok(true) };
    if writer.head(key).await?.is_some() {
        return Ok(true);
    }
    let is_merged = |object| ObjectPath::parse(writer.key_of(object)).is_some_and(|path| path.listener == MERGED);
    Ok(list(writer, directory).await?.iter().any(is_merged))
}

/// The checkpoint as it goes into an object's footer, if it fits there.
pub fn key_value(checkpoint: &str) -> Option<(&str, &str)> {
    (checkpoint.len() <= FOOTER_BYTES_MAX).then_some((FOOTER_KEY, checkpoint))
}

/// The checkpoint in the last segment that is stored under this name, and has not been merged.
pub async fn in_last_object(writer: &ObjectWriter, listener: &str) -> Result<Option<String>, SinkError> {
    let store = writer.store();
    let mut listing = store.objects.list(Some(&store.path(Table::Messages.name())));
    let mut last = None;
    while let Some(object) = listing.try_next().await.map_err(SinkError::retry)? {
        if let Some(path) = ObjectPath::parse(writer.key_of(&object)).filter(|path| path.listener == listener) {
            last = last.max(Some((path.segment, object.location, object.size)));
        }
    }
    let Some((_, location, size)) = last.filter(|(.., size)| *size > 0) else { return Ok(None) };
    let tail = store.objects.get_range(&location, size.saturating_sub(TAIL_BYTES)..size).await;
    // A checkpoint authenticates itself, so the object's checksums are not needed.
    let found = key_values(&tail.map_err(SinkError::retry)?).unwrap_or_default();
    Ok(found.into_iter().find(|(key, _)| key == FOOTER_KEY).map(|(_, checkpoint)| checkpoint))
}

async fn list(writer: &ObjectWriter, directory: &str) -> Result<Vec<ObjectMeta>, SinkError> {
    let store = writer.store();
    store.objects.list(Some(&store.path(directory))).try_collect().await.map_err(SinkError::retry)
}
