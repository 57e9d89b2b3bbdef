//! Checks a store by writing, listing, reading and deleting a probe object.
//!
//! The object is in a folder beside the tables, where no reader looks: the readers of this project list only the
//! folders of tables, and Hive and Spark skip names that begin with `_`.
use super::put::ObjectWriter;
use crate::SinkError;
use bytes::Bytes;
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};

/// The folder for probe objects.
const FOLDER: &str = "_probe";
/// A second folder that is probed. Credentials may be limited to some prefixes, and restores are only noticed if
/// `_owners` can be used.
const OWNERS: &str = "_owners/.probe";
/// The content of a probe object, which explains the object to anyone who finds it.
const CONTENT: &[u8] = b"Written by metlog to test this store. It can be deleted.\n";

/// The store check of one sink. The key is always the same, so a store that forbids deletes keeps only one object.
#[derive(Debug)]
pub(super) struct Probe {
    name: String,
    /// The folder in which the last check passed except for the delete. The next check only retries the delete there,
    /// because writing again would add a version in a versioned bucket.
    undeleted_in: Option<&'static str>,
}

impl Probe {
    /// Creates a check. No two sinks that run at the same time may have the same `name`.
    pub(super) fn new(name: &str) -> Probe {
        Probe { name: name.to_owned(), undeleted_in: None }
    }

    /// Puts an object, lists and reads it, and deletes it.
    ///
    /// # Errors
    /// The operation that failed, with the store's message.
    pub(super) async fn run(&mut self, writer: &ObjectWriter) -> Result<(), SinkError> {
        self.run_in(FOLDER, writer).await?;
        // In a local warehouse, the first check has shown that a missing `_owners` can be created.
        if writer.store().folder.as_ref().is_some_and(|root| !root.join("_owners").exists()) {
            return Ok(());
        }
        let unprotected = |error| {
            SinkError::retry(format!(
                "in _owners/, {error}; without that, a restored data directory can hide stored rows"
            ))
        };
        self.run_in(OWNERS, writer).await.map_err(unprotected)
    }

    async fn run_in(&mut self, folder: &'static str, writer: &ObjectWriter) -> Result<(), SinkError> {
        let store = writer.store();
        let key = format!("{folder}/{}", self.name);
        let path = store.path(&key);
        let mut checked = Ok(());
        if self.undeleted_in != Some(folder) {
            let written = writer.put(&key, Bytes::from_static(CONTENT)).await;
            written.map_err(|error| step_error("written", error.message))?;
            checked = check_listed_and_readable(&*store.objects, &store.path(folder), &path).await;
        }
        // Delete the object even if it could not be read, so that nothing is left behind.
        self.undeleted_in = if checked.is_ok() { Some(folder) } else { None };
        let deleted = writer.delete(&key).await.map_err(|error| step_error("deleted", error));
        if deleted.is_ok() {
            self.undeleted_in = None;
        }
        if let Some(warehouse) = &store.folder {
            let folder = warehouse.join(folder);
            // Removing the folder fails harmlessly if another listener has an object in it.
            let _ = tokio::task::spawn_blocking(move || std::fs::remove_dir(folder)).await;
        }
        checked.and(deleted)
    }
}

async fn check_listed_and_readable(objects: &dyn ObjectStore, folder: &Path, path: &Path) -> Result<(), SinkError> {
    let mut listing = objects.list(Some(folder));
    let mut is_listed = false;
    while let Some(object) = listing.try_next().await.map_err(|error| step_error("listed", error))? {
        is_listed |= object.location == *path;
    }
    if !is_listed {
        return Err(step_error("listed", "the object just written is not in the listing"));
    }
    let object = objects.get(path).await.map_err(|error| step_error("read", error))?;
    let content = object.bytes().await.map_err(|error| step_error("read", error))?;
    if content == CONTENT { Ok(()) } else { Err(step_error("read", "the content differs from what was written")) }
}

/// An error that names the operation that failed; `step` is a word such as "written".
fn step_error(step: &str, reason: impl std::fmt::Display) -> SinkError {
    SinkError::retry(format!("objects cannot be {step}: {reason}"))
}
