//! *Links*: second names for objects that may be deleted while queries on the Iceberg export still read them.
//!
//! The export uses links for the objects of the unknown partition. A link is a hard link in a local warehouse, and a
//! copy in a bucket.
//!
//! Once the compactor has moved such an object's rows to their hours, the object is deleted at once, because engines
//! that read the table's directory fail while a row is there twice. If a version of the export named the object
//! directly, the deletion would break running queries on the export:
//!
//! ```text
//! version 4 names a link to web-7     a query starts on version 4
//! the rows move, web-7 is deleted     the query goes on reading the link
//! version 4 is deleted                the link is deleted too
//! ```
//!
//! A link normally stays for as long as any kept version names the link. Only commands such as `metlog compact`, and a
//! full disk, delete links sooner.
use super::{DataFile, Transaction, Version};
use crate::catalog::version_of;
use crate::error::{Error, Result};
use crate::read::Object;
use crate::storage::CONCURRENT_REQUESTS;
use futures::{StreamExt, TryStreamExt, stream};
use metlog_model::ddl::ICEBERG_DIRECTORY;
use metlog_model::table::Table;
use std::collections::BTreeSet;

/// The name of the links' directory, which is beside `metadata`.
pub(super) const DIRECTORY: &str = "links";

/// Returns the key of the directory with a table's links.
pub(crate) fn directory(table: Table) -> String {
    format!("{ICEBERG_DIRECTORY}/{}/{DIRECTORY}", table.name())
}

/// Parses a link's name, and returns the version number with which the name begins. The link was made for that version
/// of the export, and a later version can only inherit the link from its predecessor. Returns `None` for the name of
/// any other file.
pub(super) fn version_in(name: &str) -> Option<u64> {
    name.strip_suffix(".parquet")?.split_once('-')?.0.parse().ok()
}

impl Transaction {
    /// Gives each of `files` a link to the object at the same position in `objects`.
    pub(super) async fn link_all(&self, files: &mut [DataFile], objects: &[Object]) -> Result<()> {
        let links = stream::iter(files.iter().zip(objects)).map(|(file, object)| self.link(file, object));
        let links: Vec<Option<String>> = links.buffered(CONCURRENT_REQUESTS).try_collect().await?;
        for (file, link) in files.iter_mut().zip(links) {
            file.link = link;
        }
        Ok(())
    }

    /// Returns the key of a file's link, and creates the link if necessary. Returns `None` if the store will not copy
    /// the object.
    async fn link(&self, file: &DataFile, object: &Object) -> Result<Option<String>> {
        let exists = |key: &&String| {
            key.rsplit('/').next().and_then(|name| self.files.get(name)).is_some_and(|meta| meta.size == file.size)
        };
        // The name has no random part, so an export that keeps failing reuses one link instead of piling up copies.
        let name = object.meta.location.filename().unwrap_or_default();
        let new = self.key(&format!("{}-{:08x}-{name}", self.base.number + 1, version_of(&object.meta)));
        if let Some(key) = file.link.iter().chain([&new]).find(exists) {
            return Ok(Some(key.clone()));
        }
        match self.storage.copy(&file.key, &new).await {
            Ok(()) => Ok(Some(new)),
            Err(error)
                if matches!(error, Error::Refused { .. }) || error.to_string().contains("501 Not Implemented") =>
            {
                tracing::debug!("warehouse: the Iceberg export names {} without a link: {error}", file.key);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Deletes the links that the newest version does not use, without waiting for running queries.
    pub(crate) async fn delete_unused_links(&self) -> Result<()> {
        self.delete_links_before(&self.base).await
    }

    /// Deletes the links that neither `version` nor a later version uses.
    pub(super) async fn delete_links_before(&self, version: &Version) -> Result<()> {
        // A link that was made for a later version is kept. Any other link is in a later version only if it is in
        // `version` too.
        let is_decided = |name: &str| version_in(name).is_some_and(|number| number <= version.number);
        let mut links = Vec::from_iter(self.files.iter().filter(|(name, _)| is_decided(name)).map(|(_, meta)| meta));
        let Some(manifests) = version.manifests.as_ref().filter(|_| !links.is_empty()) else { return Ok(()) };
        let Some(files) = self.files_among(manifests, None).await? else { return Ok(()) };
        let used: BTreeSet<&str> = files.iter().map(DataFile::exported_key).collect();
        links.retain(|meta| !used.contains(self.storage.key(&meta.location)));
        self.storage.delete(links.into_iter().map(|meta| meta.location.clone()).collect()).await
    }
}
