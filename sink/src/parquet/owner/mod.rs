//! Chooses the name under which a data directory stores its objects, so that no two directories use the same name.
//!
//! Objects are named after a listener and a segment. Queries hide a listener's objects while they read the same rows
//! from the listener itself. Two journals under one name would therefore overwrite and hide each other's rows.
//!
//! The first directory to claim a name such as `web` in the warehouse owns it permanently. Every other directory
//! appends its own random ID, as in `web.3f9a0c51b7e2`, which needs no claim. A second listener and a replaced disk are
//! therefore the same case, and nothing depends on leases, clocks or knowing whether the owner is alive.
//!
//! The name is settled before intake starts. It changes later only if the warehouse shows that a twin, which has the
//! same ID, has used this directory's segment numbers. That happens after a restore, after a revert to a snapshot, or
//! on a cloned disk.
//!
//! The `Record`, a file in the data directory, keeps the directory's `id`, its current `name`, the `warehouse` that
//! granted that name, and the `former` names that were given up to twins. A `Registry` handles claims, and is either
//! the store or a host's gateways. A name passes through these steps:
//!
//! 1. `settle` chooses the name at start-up, and claims it unless this warehouse has granted it before.
//! 2. `confirm` verifies the claim before anything is stored, if `settle` has not done so.
//! 3. `rename` takes a new ID and name if a twin shows up later.
mod claim;
mod record;
mod registry;
mod stored_keys;
#[cfg(test)]
mod tests;

pub(super) use claim::Claim;
pub use claim::{ClaimError, Stored};
pub(super) use record::is_id;
pub(crate) use registry::{REMOTE_TIMEOUT, Registry};

use super::admit::History;
use super::checkpoint;
use super::put::ObjectWriter;
use crate::SinkError;
use metlog_model::object_path::{LISTENER_BYTES_MAX, ObjectPath, RECOVERED};
use metlog_model::table::Table;
use metlog_runtime::boxed;
use metlog_store::Store;
use record::Record;
use std::io;
use std::path::{Path, PathBuf};

/// The longest name that leaves room for the ID, and for the suffix that recovered segments add to a name.
const STEM_BYTES_MAX: usize = LISTENER_BYTES_MAX - 1 - record::ID_DIGITS - RECOVERED.len();

/// A data directory's right to the name in its object keys.
#[derive(Debug, Clone)]
pub struct Owner {
    /// The data directory.
    data: PathBuf,
    record: Record,
    /// The name that the directory gets if its claim succeeds.
    wanted: String,
    /// Whether the warehouse is inside the data directory, and so is copied along with it.
    contains_warehouse: bool,
    /// How many former names the directory had before this process started.
    former_names_at_start: usize,
    /// What the directory may have stored under its name before this process started.
    stored: Stored,
    /// Whether this process has verified that the name belongs to this directory.
    is_confirmed: bool,
}

impl Owner {
    /// Whether the data directory `data` has settled on `name`, with or without its ID appended.
    pub fn has_name(data: &Path, name: &str) -> bool {
        let Ok(Some(found)) = Record::read(data) else { return false };
        let name = visible_to_hive(name);
        found.record.name == name || found.record.name == unique_name(&name, &found.record.id)
    }

    /// Settles the name of the data directory `data`, whose listener is configured as `name`. The caller must hold the
    /// directory's lock. `last_segment` is the newest segment in the journal, which may have been written by a release
    /// that recorded no owner.
    ///
    /// The store need not be available.
    ///
    /// # Errors
    /// If the data directory cannot be read or written.
    #[boxed]
    pub async fn settle(name: &str, data: &Path, last_segment: Option<u64>, store: &Store) -> io::Result<Owner> {
        Owner::settle_in(name, data, last_segment, &ObjectWriter::new(store.clone(), registry::timeout(store))).await
    }

    /// Settles the name: finds or creates the directory's record, and then claims the wanted name through `registry`,
    /// unless the record's name needs no claim or is already granted.
    pub(crate) async fn settle_in(
        name: &str,
        data: &Path,
        last_segment: Option<u64>,
        registry: &impl Registry,
    ) -> io::Result<Owner> {
        let wanted = visible_to_hive(name);
        let warehouse = registry.warehouse();
        let found = Record::read(data)?;
        // If the warehouse is inside the data directory, a copy has a warehouse of its own, and can keep its name.
        let contains_warehouse = match (registry.folder(), data.canonicalize()) {
            (Some(folder), Ok(data)) => folder.starts_with(data),
            _ => false,
        };
        let former_names_at_start = found.as_ref().map_or(0, |found| found.record.former.len());
        // `may_be_copy` is weak evidence that the record's file was copied. That is enough here, because wrongly
        // treating the directory as a restored backup costs only a listing.
        let is_backup = contains_warehouse && found.as_ref().is_some_and(|found| found.may_be_copy);
        let record = match found {
            // The record's file is certainly a copy. The successor has a new ID, and no name until its claim is
            // decided.
            Some(found) if found.is_copy && !contains_warehouse => {
                tracing::warn!("{} is a copy of another data directory, and gets an ID of its own", data.display());
                found.record.successor(last_segment)
            }
            Some(found) => resume_record(found.record, &wanted, data, last_segment, is_backup, registry).await?,
            // A journal without a record was written under the configured name.
            None if last_segment.is_some() => {
                let record = Record::new(name.to_owned());
                record.write(data)?;
                record
            }
            // A new directory has no name until its claim is decided.
            None => Record::new(String::new()),
        };
        let has_wanted_name = record.name == wanted;
        let stored = stored_under_wanted_name(has_wanted_name, last_segment);
        // A name that ends in the directory's ID needs no claim.
        let is_confirmed = record.name == unique_name(&wanted, &record.id);
        // A name that this warehouse has granted before is verified later, by `confirm`.
        let was_granted = has_wanted_name && record.warehouse.as_ref() == Some(&warehouse);
        let mut owner = Owner {
            data: data.to_owned(),
            record,
            wanted,
            contains_warehouse,
            former_names_at_start,
            stored,
            is_confirmed,
        };
        if !is_confirmed && !was_granted {
            owner.claim_or_fall_back(warehouse, registry).await?;
        }
        Ok(owner)
    }

    /// Claims the wanted name in `warehouse`, or else takes the name that ends in the directory's ID.
    async fn claim_or_fall_back(&mut self, warehouse: String, registry: &impl Registry) -> io::Result<()> {
        let Owner { data, record, wanted, .. } = self;
        // The listener has announced its status under its current name only if it had a right to that name.
        let was_announced = record.warehouse.as_ref() == Some(&warehouse) || record.name.ends_with(&record.id);
        let former_name = record.name.clone();
        // Start-up waits for this claim, so the short time limit applies.
        let is_patient = false;
        match registry.acquire(wanted, &record.id, self.stored, is_patient).await {
            Ok(()) => {
                record.name.clone_from(wanted);
                record.warehouse = Some(warehouse);
            }
            // Keep the name: a segment may be partly stored under it, and the retry must overwrite that part.
            Err(ClaimError::Unavailable(_)) if record.name == *wanted => {
                // An earlier warehouse's grant does not hold in this one.
                if record.warehouse.is_some() {
                    record.warehouse = None;
                    record.write(data)?;
                }
                return Ok(());
            }
            Err(error) => {
                let fallback = unique_name(wanted, &record.id);
                tracing::warn!("objects are stored as `{fallback}`, since `{wanted}` cannot be claimed: {error}");
                record.name = fallback;
                record.warehouse = None;
            }
        }
        record.write(data)?;
        // Delete the announcement (the listener's status in the warehouse) under the former name. Otherwise the
        // listener's messages would be counted twice, and the former name would look like a listener that is down.
        if was_announced {
            registry.withdraw(&former_name, &record.id).await;
        }
        self.is_confirmed = true;
        Ok(())
    }

    /// The listener's name in object keys.
    pub fn name(&self) -> &str {
        &self.record.name
    }

    /// The data directory's ID.
    pub(crate) fn id(&self) -> &str {
        &self.record.id
    }

    /// The configured name as it appears in keys, which the directory shares with its twins.
    pub(crate) fn wanted(&self) -> &str {
        &self.wanted
    }

    /// Whether a segment in the directory's journal was begun under a former name.
    pub fn history(&self, segment: u64) -> History {
        // Use the name under which the segment began, because every twin with a copy of the segment knows that name.
        let former = self.record.former.iter().find(|former| segment <= former.last_segment);
        former.map_or(History::Own, |former| History::Inherited(former.name.clone()))
    }

    /// True if this process has found the directory to be restored, reverted or cloned.
    pub fn is_restored(&self) -> bool {
        self.abandoned_name().is_some()
    }

    /// The name that the directory gave up to a twin, if this process has found the directory to be a copy.
    pub(crate) fn abandoned_name(&self) -> Option<&str> {
        // Names are appended, so this index is that of the first name given up since the process started.
        self.record.former.get(self.former_names_at_start).map(|former| former.name.as_str())
    }

    /// Gives up the name to a twin, and takes a new ID. `last_segment` is the newest segment in the journal.
    pub(crate) async fn rename(&mut self, last_segment: u64) -> Result<(), SinkError> {
        let record = self.record.clone();
        let wanted = self.wanted.clone();
        let data = self.data.clone();
        let write = move || write_renamed_record(&record, &wanted, last_segment, &data).map_err(SinkError::retry);
        self.record = super::in_background(write).await?;
        self.is_confirmed = true;
        Ok(())
    }

    /// Records a stored segment's checkpoint (read positions in logs) in the warehouse, and its object keys in the data
    /// directory. Only a restore needs these records, so failures are not errors.
    pub(super) async fn note_stored(&self, writer: &ObjectWriter, paths: Vec<ObjectPath>, checkpoint: Option<&str>) {
        // Only an object of `messages` can prove that a warehouse has the lines up to the checkpoint.
        let object = paths.iter().rfind(|path| path.table == Table::Messages).map(ObjectPath::key);
        if let Some(checkpoint) = checkpoint
            && object.is_some()
            && checkpoint.len() <= checkpoint::BYTES_MAX
            && let Err(error) = checkpoint::save(writer, &self.wanted, self.id(), checkpoint, object).await
        {
            tracing::warn!("parquet: the positions in logs cannot be stored for a restore: {error}");
        }
        let data = self.data.clone();
        let contains_warehouse = self.contains_warehouse;
        let note = move || {
            if contains_warehouse {
                // Touch the record, so that a restore which skips unchanged files replaces it and is recognised. If
                // this call fails, a restore is merely noticed later.
                Record::touch(&data)?;
            }
            stored_keys::append(&data, &paths)
        };
        let _ = tokio::task::spawn_blocking(note).await;
    }

    /// Reports the objects that this directory has stored but that the warehouse lacks.
    pub(super) async fn report_missing(&self, writer: &ObjectWriter) -> Result<(), SinkError> {
        let count = stored_keys::report_missing(&self.data, writer).await?;
        if count > 0 {
            let data = self.data.display();
            tracing::error!(
                "the warehouse is older than {data}, and lacks {count} of its objects; run `metlog verify`"
            );
        }
        Ok(())
    }

    /// Makes the next [`Owner::confirm`] claim the name again, unless the name ends in the ID and so needs no claim.
    pub(crate) fn doubt(&mut self) {
        self.is_confirmed = self.record.name.ends_with(&self.record.id);
    }

    /// Verifies the claim before this process stores anything, unless [`Owner::settle`] already has.
    pub(crate) async fn confirm(&mut self, registry: &impl Registry) -> Result<(), SinkError> {
        if self.is_confirmed {
            return Ok(());
        }
        let name = &self.record.name;
        let was_granted = self.record.warehouse.is_some();
        // A name that was once granted stays in use even while the claim cannot be confirmed. `Stored::Unknown` skips
        // the search for another listener's objects under the name, and only a name without a grant is worth the long
        // time limit (`is_patient`).
        let stored = if was_granted { Stored::Unknown } else { self.stored };
        let is_patient = !was_granted;
        let message = match registry.acquire(name, &self.record.id, stored, is_patient).await {
            Ok(()) => {
                self.is_confirmed = true;
                return Ok(());
            }
            Err(ClaimError::Unavailable(_) | ClaimError::Denied(_)) if was_granted => return Ok(()),
            Err(error @ ClaimError::Unavailable(_)) => format!("the name `{name}` cannot be claimed yet: {error}"),
            Err(error) => format!("the name `{name}` cannot be claimed: {error}; restart to store under a unique name"),
        };
        // Forget the grant, so that the next start claims the name again or takes a unique name.
        if was_granted {
            self.record.warehouse = None;
            let record = self.record.clone();
            let data = self.data.clone();
            super::in_background(move || record.write(&data).map_err(SinkError::retry)).await?;
        }
        Err(SinkError::retry(message))
    }
}

/// What a data directory may have stored under the name that it wants. `last_segment` is the newest in its journal.
fn stored_under_wanted_name(has_wanted_name: bool, last_segment: Option<u64>) -> Stored {
    match (has_wanted_name, last_segment) {
        (true, Some(last)) => Stored::UpTo(last),
        (true, None) => Stored::Unknown,
        // The journal's segments were stored under another name, so no segment of the wanted name is this directory's.
        (false, Some(_)) => Stored::UpTo(0),
        (false, None) => Stored::Nothing,
    }
}

/// Returns the directory's existing `record`, or a renamed one if a twin has stored later segments under its name.
/// `is_backup` says that the directory may have been restored together with the warehouse inside it.
async fn resume_record(
    record: Record,
    wanted: &str,
    data: &Path,
    last_segment: Option<u64>,
    is_backup: bool,
    registry: &impl Registry,
) -> io::Result<Record> {
    if let Some(last) = last_segment
        && registry.is_ahead(&record.name, last, is_backup).await
    {
        let renamed = write_renamed_record(&record, wanted, last, data)?;
        registry.withdraw(&record.name, &record.id).await;
        return Ok(renamed);
    }
    if is_backup {
        // Rewriting the record saves the file's new identity, so that the next start does not suspect a restore.
        record.write(data)?;
    }
    Ok(record)
}

/// Writes and returns the directory's new record, after the directory has given up its name to a twin.
fn write_renamed_record(former: &Record, wanted: &str, last_segment: u64, data: &Path) -> io::Result<Record> {
    let mut record = former.successor(Some(last_segment));
    record.name = unique_name(wanted, &record.id);
    tracing::warn!(
        "the warehouse has segments of `{}` that {} did not store: it was restored, reverted or cloned. Both sets of rows \
         are kept, and objects are now stored as `{}`",
        former.name,
        data.display(),
        record.name
    );
    record.write(data)?;
    Ok(record)
}

/// The name for a directory that cannot have the `wanted` one: that name with the directory's ID appended.
pub(super) fn unique_name(wanted: &str, id: &str) -> String {
    format!("{}.{id}", &wanted[..wanted.floor_char_boundary(STEM_BYTES_MAX)])
}

/// Adds a prefix to a name that starts with `_` or `.`, because Hive, Spark and Trino skip files with such names.
pub(super) fn visible_to_hive(name: &str) -> String {
    let prefix = if name.starts_with(['_', '.']) { "listener" } else { "" };
    prefix.chars().chain(name.chars()).take(LISTENER_BYTES_MAX).collect()
}
