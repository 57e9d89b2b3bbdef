//! Stores the listener's checkpoints. A restored data directory resumes reading from its checkpoint. This module treats
//! a checkpoint as opaque text.
//!
//! Each data directory's newest checkpoint is written to a file in the warehouse, after the segment's objects. A backup
//! of a local warehouse may copy that file at another moment than the objects, so in a local warehouse the objects also
//! carry their checkpoint in their Parquet footers.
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
/// The largest checkpoint that is put into a footer. The limit is low because every query reads the footers.
const FOOTER_BYTES_MAX: usize = 64 << 10;
/// How much of an object's end is read, which is enough for a footer with the largest checkpoint.
const TAIL_BYTES: u64 = 1 << 20;
/// The most data directories with one name whose checkpoints are read. Each restore adds a directory.
pub(crate) const DIRECTORIES_MAX: usize = 4;
/// A larger checkpoint is not kept. It takes about 20,000 followed files to reach this size.
pub(crate) const BYTES_MAX: usize = 2 << 20;

#[derive(Serialize, Deserialize)]
struct Saved {
    checkpoint: String,
    /// The key of one object of the checkpoint's segment, used to check that the warehouse has that segment.
    object: Option<String>,
}

/// Replaces the checkpoint of the data directory with this configured name and ID.
pub(crate) async fn save(
    writer: &ObjectWriter,
    name: &str,
    id: &str,
    checkpoint: &str,
    object: Option<String>,
) -> Result<(), SinkError> {
    let saved = Saved { checkpoint: checkpoint.to_owned(), object };
    writer.put(&format!("{DIRECTORY}/{name}/{id}.json"), encode_json(&saved)).await
}

/// The checkpoints of the data directories with this configured name, for the most recently active directories.
pub(crate) async fn newest(writer: &ObjectWriter, name: &str) -> Result<Vec<String>, SinkError> {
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

/// Whether the warehouse has the object `key`, or a merged object that may have replaced it. If not, the checkpoint is
/// ahead of the warehouse, and resuming from it would skip lines.
async fn has_rows_of(writer: &ObjectWriter, key: Option<&str>) -> Result<bool, SinkError> {
    let Some(key) = key else { return Ok(true) };
    let Some((directory, _)) = key.rsplit_once('/') else { return Ok(true) };
    if writer.head(key).await?.is_some() {
        return Ok(true);
    }
    let is_merged = |object| ObjectPath::parse(writer.key_of(object)).is_some_and(|path| path.listener == MERGED);
    Ok(list(writer, directory).await?.iter().any(is_merged))
}

/// The checkpoint as a key and value for an object's footer, or `None` if the checkpoint is too large.
pub(crate) fn key_value(checkpoint: &str) -> Option<(&str, &str)> {
    (checkpoint.len() <= FOOTER_BYTES_MAX).then_some((FOOTER_KEY, checkpoint))
}

/// An object of `messages`. Objects are ordered by segment, and then by location.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SegmentObject {
    segment: u64,
    location: object_store::path::Path,
    size: u64,
}

/// The checkpoint in the footer of the last unmerged segment that is stored under this name.
pub(crate) async fn in_last_object(writer: &ObjectWriter, listener: &str) -> Result<Option<String>, SinkError> {
    let store = writer.store();
    let mut listing = store.objects.list(Some(&store.path(Table::Messages.name())));
    let mut last: Option<SegmentObject> = None;
    while let Some(object) = listing.try_next().await.map_err(SinkError::retry)? {
        if let Some(path) = ObjectPath::parse(writer.key_of(&object))
            && path.listener == listener
        {
            let found = SegmentObject { segment: path.segment, location: object.location, size: object.size };
            last = last.max(Some(found));
        }
    }
    let Some(SegmentObject { location, size, .. }) = last else { return Ok(None) };
    if size == 0 {
        return Ok(None);
    }
    let tail = store.objects.get_range(&location, size.saturating_sub(TAIL_BYTES)..size).await;
    // A checkpoint authenticates itself, so the object's checksums are not needed.
    let found = key_values(&tail.map_err(SinkError::retry)?).unwrap_or_default();
    Ok(found.into_iter().find(|(key, _)| key == FOOTER_KEY).map(|(_, checkpoint)| checkpoint))
}

async fn list(writer: &ObjectWriter, directory: &str) -> Result<Vec<ObjectMeta>, SinkError> {
    let store = writer.store();
    store.objects.list(Some(&store.path(directory))).try_collect().await.map_err(SinkError::retry)
}
