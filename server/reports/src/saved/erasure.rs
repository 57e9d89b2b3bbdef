//! Reaches the versions of saved items that are no longer current, for an erasure.
use super::{Error, Item, Kind, Library};
use metlog_runtime::boxed;

impl Library {
    /// Returns every version that is kept of the items of a kind, also of deleted ones. Each has the origin of its file.
    #[boxed]
    pub async fn all_versions(&self, kind: Kind) -> Result<Vec<Item>, Error> {
        let Some(versions) = &self.versions else { return Ok(Vec::new()) };
        versions.all(kind).await
    }

    /// Deletes a version from [`Library::all_versions`] for good. If it is the current one, `text` takes its place, or
    /// with `None` the item is deleted.
    #[boxed]
    pub async fn erase_version(&self, kind: Kind, item: &Item, text: Option<&str>) -> Result<(), Error> {
        let Some(versions) = &self.versions else { return Ok(()) };
        if versions.latest(kind).await?.get(&item.name).is_some_and(|(latest, _)| *latest == item.version) {
            let file = text.map(|text| item.origin.file(text)).transpose()?;
            versions.create(kind, &item.name, item.version.saturating_add(1), file).await?;
        }
        versions.remove(kind, &item.name, item.version).await
    }
}
