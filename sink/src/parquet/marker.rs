//! Writes markers, whose keys tell compactors something. A marker says that the warehouse is new, that an object is
//! late (see `metlog_store::late`), or which objects a segment has (see `metlog_store::stored`).
use super::put::ObjectWriter;
use crate::SinkError;
use bytes::Bytes;
use metlog_model::object_path::ObjectPath;
use metlog_model::table::Table;
use metlog_model::time::rfc3339;
use metlog_store::checksum::encode_json;
use metlog_store::clock::{self, Record, Uptime};
use metlog_store::late::{COMPACTOR_KEY, key};
use metlog_store::{ONE_COPY_KEY, SERVICES_COVERED_SINCE_KEY};
use object_store::ObjectStoreExt;
use std::sync::Once;
use std::time::Duration;

/// How long a write waits for the listing that shows whether the warehouse is new.
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);

/// What a sink tells compactors about a warehouse that it finds to be new.
#[derive(Debug, Clone, Copy)]
pub(super) struct NewWarehouse {
    /// Whether compactors by default delete the objects that they have merged.
    pub keeps_one_copy: bool,
}

/// Marks the warehouse as new if it has no table yet. A failure is only logged, and does not stop rows from being stored.
pub(super) async fn try_to_mark_if_new(writer: &ObjectWriter, new: NewWarehouse) {
    // Warn only once: while the store is down, every attempt to store the first segment fails here.
    static WARNING: Once = Once::new();
    if let Err(error) = mark_if_new(writer, new).await {
        WARNING.call_once(|| {
            tracing::warn!(
                "parquet: cannot check yet whether the warehouse is new, or mark it; a new one keeps its originals if \
                 rows are stored before that succeeds: {error}"
            );
        });
    }
}

async fn mark_if_new(writer: &ObjectWriter, new: NewWarehouse) -> Result<(), SinkError> {
    let store = writer.store();
    let listing = metlog_store::timeout(LISTING_TIMEOUT, store.objects.list_with_delimiter(Some(&store.prefix))).await;
    let top_level = listing.map_err(SinkError::retry)?.map_err(SinkError::retry)?;
    let has_tables = top_level.common_prefixes.iter().any(|path| path.filename().and_then(Table::from_name).is_some());
    if has_tables {
        return Ok(());
    }

    match writer.try_put(SERVICES_COVERED_SINCE_KEY, rfc3339(0).into()).await {
        // The start-up check reports credentials that may not use this directory.
        Err(failed) if !failed.is_denied => return Err(failed.error),
        _ => (),
    }
    if !new.keeps_one_copy {
        return Ok(());
    }

    writer.put(ONE_COPY_KEY, Bytes::new()).await?;
    // A local warehouse also gets a record that trusts this host's clock; see `metlog_store::clock`.
    if store.folder.is_some() {
        let record = Record::trusting(chrono::Utc::now().timestamp_micros(), &Uptime::now());
        writer.put(clock::KEY, encode_json(&record)).await?;
    }
    Ok(())
}

/// Writes the marker that tells compactors about an object that was just stored, if the object is late.
pub(super) async fn announce(writer: &ObjectWriter, path: &ObjectPath) -> Result<(), SinkError> {
    let store = writer.store();
    let mut marker = key(path, chrono::Utc::now().timestamp_micros());
    // Also check the store's own time, because this host's clock may be slow. A local warehouse needs no such check,
    // because readers notice its changes without a marker.
    if marker.is_none() && store.folder.is_none() {
        let object = writer.head(&path.key()).await?;
        marker = object.and_then(|object| key(path, object.last_modified.timestamp_micros()));
    }
    let Some(marker) = marker else { return Ok(()) };
    match metlog_store::timeout(writer.timeout(), store.objects.head(&store.path(COMPACTOR_KEY))).await {
        // No compactor has announced itself, so nobody would read the marker.
        Ok(Err(object_store::Error::NotFound { .. })) => Ok(()),
        // Also write the marker if it is unknown whether a compactor exists: a needless marker costs only a listing.
        _ => writer.put(&marker, Bytes::new()).await,
    }
}

/// Writes the markers that list the objects of one segment. A failure is only logged, and the segment stays stored.
pub(super) async fn note_objects(writer: &ObjectWriter, paths: &[ObjectPath]) {
    let Some(first) = paths.first() else { return };
    let partitions: Vec<_> = paths.iter().map(|path| (path.table, path.partition)).collect();
    for note in metlog_store::stored::keys(&first.listener, first.segment, &partitions) {
        if let Err(error) = writer.put(&note, Bytes::new()).await {
            tracing::debug!("parquet: cannot write {note}: {error}");
            return;
        }
    }
}
