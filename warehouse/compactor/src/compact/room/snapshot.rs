//! Keeps a table readable for other query engines while objects are deleted from a full volume.
//!
//! These engines read the table through the export. The export's current snapshot lists the table's files, and should
//! name no deleted file. But writing a new snapshot takes space. So the objects are deleted in this order:
//!
//! 1. Of the objects to delete, first delete those that the snapshot does not name. Delete older snapshots too.
//! 2. Use the freed space to write a snapshot that lacks the rest of the objects to delete.
//! 3. Delete that rest.
//!
//! If step 2 still finds no room, the snapshot names missing files until the compactor exports the table again.
use crate::compact::context::{Context, is_full};
use crate::error::Result;
use crate::iceberg::{DataFile, Transaction};
use crate::layout::Day;
use crate::read::{FoundObjects, Object};
use metlog_model::table::Table;
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};

/// The objects to delete, each with the objects that hold its rows from then on. For example, a merged object that only
/// duplicates its inputs maps to these inputs, and an expired object maps to nothing.
pub(super) type Doomed = BTreeMap<Path, Vec<Object>>;

/// Returns the files that the current snapshot names for a day.
pub(super) async fn exported_paths(context: &Context, table: Table, day: Day) -> Result<BTreeSet<Path>> {
    let Some(url) = &context.export_url else { return Ok(BTreeSet::new()) };
    let transaction = Transaction::begin(context.storage.clone(), url, table).await?;
    let files = transaction.files(Some(day)).await?.unwrap_or_default();
    Ok(files.iter().map(|file| context.storage.path(file.exported_key())).collect())
}

/// Takes objects out of the snapshot, and deletes them. The objects belong to `day`. With `None`, they belong to the
/// unknown partition.
pub(super) async fn delete_exported(context: &Context, table: Table, day: Option<Day>, doomed: Doomed) -> Result<()> {
    let storage = &context.storage;
    let Some(url) = context.export_url.as_ref().filter(|_| !doomed.is_empty()) else {
        return storage.delete(doomed.into_keys().collect()).await;
    };
    let transaction = Transaction::begin(storage.clone(), url, table).await?;
    let files = transaction.files(day).await?.unwrap_or_default();
    let mut named = BTreeSet::new();
    let mut substitutes = FoundObjects::default();
    for file in &files {
        let Some(objects) = doomed.get(&storage.path(&file.key)) else { continue };
        named.insert(storage.path(file.exported_key()));
        substitutes.objects.extend(objects.iter().cloned());
    }
    storage.delete(doomed.keys().filter(|path| !named.contains(path)).cloned().collect()).await?;
    if named.is_empty() {
        return Ok(());
    }
    let keeps = |file: &DataFile| !doomed.contains_key(&storage.path(&file.key));
    match commit_day(transaction, day, files, &keeps, &substitutes, context.now()).await {
        Err(error) if is_full(&error) => {
            tracing::warn!("warehouse: the disk is too full to take files out of the Iceberg export before they go");
        }
        other => other?,
    }
    storage.delete(named.into_iter().collect()).await
}

/// Commits a version in which a day consists of the `files` that `keeps` accepts, and of the `substitutes`. All older
/// versions are deleted.
async fn commit_day(
    mut transaction: Transaction,
    day: Option<Day>,
    files: Vec<DataFile>,
    keeps: &dyn Fn(&DataFile) -> bool,
    substitutes: &FoundObjects,
    now: i64,
) -> Result<()> {
    transaction.prune(i64::MAX, i64::MAX).await?;
    let mut manifests = transaction.manifests().to_vec();
    manifests.retain(|manifest| manifest.day() != day);
    manifests.extend(transaction.add_manifest(day, files, keeps, substitutes, None).await?);
    manifests.sort_by_key(|manifest| (manifest.day().is_none(), manifest.day()));
    transaction.commit(&manifests, false, now, i64::MAX).await
}
