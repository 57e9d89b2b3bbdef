//! The *notes* that tell other compactors which objects were deleted to make room on a full volume, before a manifest
//! could record the deletions.
//!
//! If the deleting compactor is killed before its commit, the next compactor would otherwise report these objects as
//! lost.
use crate::compact::context::Context;
use crate::compact::garbage::GRACE_MICROS;
use crate::error::Result;
use crate::storage::Storage;
use metlog_store::checksum::{decode_json, encode_json};
use object_store::ObjectMeta;
use object_store::path::Path;
use std::collections::BTreeSet;

/// The directory of the notes. Each note is a JSON list of keys.
const DIRECTORY: &str = "catalog/freed";

/// One compactor's note.
#[derive(Debug)]
pub(super) struct FreedNote {
    key: String,
    /// The number of keys in the stored note.
    written: usize,
}

impl Default for FreedNote {
    fn default() -> FreedNote {
        FreedNote { key: format!("{DIRECTORY}/{:016x}.json", rand::random::<u64>()), written: 0 }
    }
}

impl FreedNote {
    /// Stores the keys of the `freed` objects, if there are new ones. A failure is ignored, because there may be no
    /// room for the note yet.
    pub(super) async fn write(&mut self, storage: &Storage, freed: &BTreeSet<Path>) {
        if storage.directory.is_some() && freed.len() > self.written {
            let keys: Vec<&str> = freed.iter().map(|path| storage.key(path)).collect();
            if storage.put(&self.key, encode_json(&keys)).await.is_ok() {
                self.written = keys.len();
            }
        }
    }

    /// Deletes the note. Call this method only when all deletions that the note names are committed.
    pub(super) async fn withdraw(&self, storage: &Storage) -> Result<()> {
        storage.delete(Vec::from_iter((self.written > 0).then(|| storage.path(&self.key)))).await
    }
}

/// Adds the objects that other compactors have deleted to `freed`, and returns the notes. A remote store is assumed
/// never to run full, so only a directory has notes.
pub(super) async fn read_freed(storage: &Storage, freed: &mut BTreeSet<Path>) -> Result<Vec<ObjectMeta>> {
    let notes = if storage.directory.is_some() { storage.list(DIRECTORY).await? } else { Vec::new() };
    for note in &notes {
        let content = storage.get(&note.location).await?.unwrap_or_default();
        let keys: Vec<String> = decode_json(&content).unwrap_or_default();
        freed.extend(keys.iter().map(|key| storage.path(key)));
    }
    Ok(notes)
}

/// Deletes old notes, after a run of the compactor over the whole warehouse has committed their deletions.
///
/// A young note stays, because it may belong to an erasure that is still running. Compactors keep away from the days in
/// which rows are being erased, so the deletions in these days may not be committed yet.
pub(super) async fn delete_old_notes(context: &Context, notes: Vec<ObjectMeta>) -> Result<()> {
    let is_old = |note: &ObjectMeta| note.last_modified.timestamp_micros() + GRACE_MICROS <= context.now();
    context.storage.delete(notes.into_iter().filter(is_old).map(|note| note.location).collect()).await
}
