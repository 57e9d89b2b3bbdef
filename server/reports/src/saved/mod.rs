//! The reports, dashboards and other items that users save. They are kept in the warehouse.
//!
//! `item` defines the file format, `owner` decides whose an item is and which loggers it has, and `versions` manages the
//! objects in the store. A user sees an item if they may read all of its loggers, or if it is shared. To change it, they
//! must be an editor of all of its loggers.
//!
//! # Invariants
//!
//! - No update is lost. A change creates the version after the one that the author saw, and the store lets only one
//!   writer create that version.
//! - An alert's history never reaches someone who may not read the data. The history is kept under the report's name,
//!   and is shown to those who may read the report's loggers. So a new report never reuses a name, or it would inherit
//!   another report's history. `metlog-alerts` clears the history when a report loses a logger.
mod erasure;
mod item;
mod owner;
mod submission;
#[cfg(test)]
mod tests;
mod versions;

pub use item::{Item, Kind, Origin};
pub use owner::Choice;
pub use submission::{Submission, Turn};
pub use versions::damage_of;

use crate::range::Micros;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use metlog_engine::Permissions;
use metlog_model::time::HOUR;
use metlog_read::permissions::owner::Owners;
use metlog_runtime::boxed;
use object_store::ObjectStore;
use object_store::path::Path;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use versions::Versions;

/// Maximum number of items of one kind, such as reports, that [`Library::create`] allows.
pub const ITEMS_MAX: usize = 500;
/// The most items of one kind that [`Library::set`] keeps. That function stores users' decisions to resolve or ignore
/// exceptions.
const NAMED_MAX: usize = 5_000;
/// An item of [`Library::set`] is kept for at least this many days, even if the library is full.
const NAMED_DAYS: i64 = 90;
/// How many attempts [`Library::set`] makes when other writers keep taking the next version.
const ATTEMPTS: usize = 3;
/// Maximum size of an item's text.
pub const TEXT_BYTES_MAX: usize = 64 * 1024;
/// How much of a title becomes part of a name.
const SLUG_BYTES_MAX: usize = 40;

/// Why something was not read or saved.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Error {
    /// The user may not save anything.
    #[error("Saving requires the role `editor` or `admin`, or a server without users that listens on loopback.")]
    NotAnEditor,
    /// The item has loggers that the user may not edit.
    #[error("Only editors of all of its loggers can change it.")]
    OtherLoggers,
    /// The user may not choose this owner, or there is no such owner.
    #[error(
        "The owner must be one of the groups in which you are an editor. An administrator can choose any that has access."
    )]
    OtherOwner,
    /// Someone else changed the item in the meantime. Holds the current version.
    #[error("Someone else changed it while you were editing.")]
    Changed(Box<Item>),
    /// The item no longer exists.
    #[error("Someone deleted it while you were editing. You can save it again under a new address.")]
    Deleted,
    /// The text exceeds [`TEXT_BYTES_MAX`]. Holds the size in bytes.
    #[error("It has {0} bytes, and the limit is {TEXT_BYTES_MAX}.")]
    TooLarge(usize),
    /// The library is full.
    #[error("There are already {ITEMS_MAX}, which is the limit. Delete some first.")]
    TooMany,
    /// Reading from the store failed, with this error.
    #[error("The warehouse cannot be read: {0}")]
    Read(String),
    /// Writing to the store failed, with this error.
    #[error("The warehouse cannot be written to: {0}")]
    Write(String),
}

/// The saved items of a warehouse. Clones share a cache.
///
/// The web UI's handlers find the library among a request's extensions. What they get has only the items that the
/// request's user may see. If there is none, they get an empty library that cannot save.
#[derive(Clone, Default)]
pub struct Library {
    versions: Option<Arc<Versions>>,
    owners: Option<Arc<dyn Owners>>,
    /// The user for whom items are read. `None` for the server's own use, which sees all.
    reader: Option<Permissions>,
}

impl std::fmt::Debug for Library {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Library").field("versions", &self.versions).finish_non_exhaustive()
    }
}

impl<S: Sync> FromRequestParts<S> for Library {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Library, Infallible> {
        let Some((library, reader)) = parts.extensions.get::<Library>().zip(parts.extensions.get::<Permissions>())
        else {
            return Ok(Library::default());
        };
        Ok(library.for_reader(reader))
    }
}

impl Library {
    /// Opens the library of the warehouse at `prefix`. If the store is a local directory, `directory` is its root.
    pub fn new(store: Arc<dyn ObjectStore>, prefix: Path, directory: Option<PathBuf>) -> Library {
        Library { versions: Some(Arc::new(Versions::new(store, prefix, directory))), ..Library::default() }
    }

    /// Returns the library with only the items that this user may see.
    #[must_use]
    pub fn for_reader(&self, reader: &Permissions) -> Library {
        Library { reader: Some(reader.clone()), ..self.clone() }
    }

    /// Returns true if listing the library sends requests to another host.
    pub fn is_remote(&self) -> bool {
        self.versions.as_ref().is_some_and(|versions| versions.is_remote())
    }

    /// Returns the number of changes that this server has made, by which callers notice that a listing is stale.
    pub fn changes(&self) -> u64 {
        self.versions.as_ref().map_or(0, |versions| versions.changes())
    }

    fn is_visible(&self, item: &Item) -> bool {
        self.reader.as_ref().is_none_or(|reader| item.can_be_seen_by(reader))
    }

    /// Returns the visible items of a kind, sorted by name.
    #[boxed]
    pub async fn list(&self, kind: Kind) -> Result<Vec<Item>, Error> {
        Ok(self.current(kind, None).await?.into_iter().filter(|item| self.is_visible(item)).collect())
    }

    /// Returns the current version of an item, or `None` if the item does not exist, was deleted or is not visible.
    #[boxed]
    pub async fn get(&self, kind: Kind, name: &str) -> Result<Option<Item>, Error> {
        Ok(self.current_one(kind, name).await?.filter(|item| self.is_visible(item)))
    }

    /// Returns the current version of an item that the user is about to change.
    ///
    /// # Errors
    /// If the item exists, and the user may not change it.
    #[boxed]
    pub async fn get_to_change(&self, kind: Kind, name: &str, by: &Permissions) -> Result<Option<Item>, Error> {
        match self.current_one(kind, name).await? {
            Some(item) if !item.can_be_changed_by(by) => Err(Error::OtherLoggers),
            item => Ok(item),
        }
    }

    async fn current_one(&self, kind: Kind, name: &str) -> Result<Option<Item>, Error> {
        Ok(self.current(kind, Some(&BTreeSet::from([name.to_owned()]))).await?.pop())
    }

    /// Returns the current versions of the items that are not deleted, visible or not. With `names`, no other item is read.
    pub(crate) async fn current(&self, kind: Kind, names: Option<&BTreeSet<String>>) -> Result<Vec<Item>, Error> {
        let Some(versions) = &self.versions else { return Ok(Vec::new()) };
        let items = versions.current(kind, names).await?;
        Ok(items.into_iter().map(|item| self.with_present_loggers(item)).collect())
    }

    /// Writes an item under a name that the caller chooses. The item belongs to one logger, and the last write wins. At
    /// [`NAMED_MAX`] items, a new item replaces the oldest one if that is old enough.
    pub(crate) async fn set(
        &self,
        kind: Kind,
        name: &str,
        text: &str,
        logger: &str,
        by: &Permissions,
    ) -> Result<(), Error> {
        let versions = self.writable(by)?;
        let loggers = Some([logger.to_owned()].into());
        let origin = Origin { author: by.user().map(str::to_owned), loggers, ..Origin::default() };
        let file = origin.file(text)?;
        for _ in 0..ATTEMPTS {
            let latest = versions.latest(kind).await?;
            let (version, saved_at) = latest.get(name).copied().unwrap_or_default();
            let kept = latest.iter().filter_map(|(name, (version, at))| Some(((*at)?, name, *version)));
            if saved_at.is_none() && kept.clone().count() >= NAMED_MAX {
                let is_old = |at: Micros| chrono::Utc::now().timestamp_micros() - at > NAMED_DAYS * 24 * HOUR;
                let full =
                    || Error::Write(format!("it has {NAMED_MAX} {} of the last {NAMED_DAYS} days", kind.plural()));
                let (_, oldest, version) = kept.min().filter(|(at, ..)| is_old(*at)).ok_or_else(full)?;
                versions.create(kind, oldest, version.saturating_add(1), None).await?;
            }
            if versions.create(kind, name, version.saturating_add(1), Some(file.clone())).await? {
                return Ok(());
            }
        }
        Err(Error::Write("others are changing it at the same time; try again".to_owned()))
    }

    /// Returns the number and time of each version of an item that is still kept, with the oldest first.
    async fn history(&self, kind: Kind, name: &str) -> Result<Vec<(u64, Micros)>, Error> {
        let Some(versions) = &self.versions else { return Ok(Vec::new()) };
        versions.history(kind, name).await
    }

    /// Returns the visible versions of an item that are still kept, with the oldest first.
    #[boxed]
    pub async fn kept_versions(&self, kind: Kind, name: &str) -> Result<Vec<Item>, Error> {
        let Some(versions) = &self.versions else { return Ok(Vec::new()) };
        let items = versions.of_name(kind, name).await?.into_iter().map(|item| self.with_present_loggers(item));
        Ok(items.filter(|item| self.is_visible(item)).collect())
    }

    /// Returns one version of an item, or `None` if that version is no longer kept or is not visible. It may have had
    /// another owner than the current one.
    #[boxed]
    pub async fn version(&self, kind: Kind, name: &str, version: u64) -> Result<Option<Item>, Error> {
        let Some(versions) = &self.versions else { return Ok(None) };
        let item = versions.get(kind, name, version).await?.map(|item| self.with_present_loggers(item));
        Ok(item.filter(|item| self.is_visible(item)))
    }

    /// Returns the last version of a deleted item, for as long as that version is kept.
    #[boxed]
    pub async fn deleted(&self, kind: Kind, name: &str) -> Result<Option<Item>, Error> {
        match (self.history(kind, name).await?.pop(), self.current_one(kind, name).await?) {
            (Some((last, _)), None) => self.version(kind, name, last).await,
            _ => Ok(None),
        }
    }

    /// Undoes a deletion. Returns false if there is none to undo.
    #[boxed]
    pub async fn restore(&self, kind: Kind, name: &str, by: &Permissions) -> Result<bool, Error> {
        let versions = self.writable(by)?;
        let Some(item) = self.deleted(kind, name).await? else { return Ok(false) };
        let text = item.text.as_ref().map_err(|damage| Error::Read(damage.to_string()))?;
        if !item.can_be_changed_by(by) {
            return Err(Error::OtherLoggers);
        }
        if self.current(kind, None).await?.len() >= ITEMS_MAX {
            return Err(Error::TooMany);
        }
        let origin = self.next_origin(Some(&item.origin), None, by)?;
        // Add 2, because the deletion itself took the next version.
        versions.create(kind, name, item.version.saturating_add(2), Some(origin.file(text)?)).await
    }

    /// Saves a new item, and returns its name. `origin` comes from [`Library::next_origin`]. Without one, the item
    /// belongs to the user or the user's groups.
    #[boxed]
    pub async fn create(
        &self,
        kind: Kind,
        title: &str,
        text: &str,
        origin: Option<&Origin>,
        by: &Permissions,
    ) -> Result<String, Error> {
        let origin = origin.cloned().map_or_else(|| self.next_origin(None, None, by), Ok)?;
        let versions = self.writable(by)?;
        if self.current(kind, None).await?.len() >= ITEMS_MAX {
            return Err(Error::TooMany);
        }
        let name = format!("{}-{:08x}", slug(title), rand::random::<u32>());
        match versions.create(kind, &name, 1, Some(origin.file(text)?)).await? {
            true => Ok(name),
            false => Err(Error::Write(format!("the name `{name}` is taken; save again"))),
        }
    }

    /// Replaces the text of version `base`, or deletes the item if `text` is `None`. Fails if `base` is no longer
    /// current. `chosen` is what the user has chosen about the owner and sharing.
    #[boxed]
    pub async fn change(
        &self,
        kind: Kind,
        name: &str,
        base: u64,
        text: Option<&str>,
        chosen: Option<&Choice>,
        by: &Permissions,
    ) -> Result<(), Error> {
        let versions = self.writable(by)?;
        let mut current = self.current_one(kind, name).await?;
        // The item's loggers are unknown while the file cannot be read, and a new version would lose them.
        if let Some(Item { text: Err(item::Damage::Unreadable(why)), .. }) = &current {
            return Err(Error::Read(why.clone()));
        }
        if current.as_ref().is_some_and(|item| !item.can_be_changed_by(by)) {
            return Err(Error::OtherLoggers);
        }
        if let Some(item) = current.as_ref().filter(|item| item.version == base) {
            let origin = self.next_origin(Some(&item.origin), chosen, by)?;
            let file = text.map(|text| origin.file(text)).transpose()?;
            if versions.create(kind, name, base.saturating_add(1), file).await? {
                return Ok(());
            }
            current = self.get_to_change(kind, name, by).await?;
        }
        let is_as_chosen = |item: &Item| chosen.is_none_or(|chosen| chosen.holds_for(&item.origin));
        match (current, text) {
            // The item already is as requested, which counts as success. The form was submitted twice, or the store's
            // client repeated a request that had succeeded.
            (None, None) => Ok(()),
            (Some(item), Some(text)) if item.text.as_deref() == Ok(text) && is_as_chosen(&item) => Ok(()),
            (None, Some(_)) => Err(Error::Deleted),
            (Some(item), _) => Err(Error::Changed(Box::new(item))),
        }
    }

    fn writable(&self, by: &Permissions) -> Result<&Arc<Versions>, Error> {
        if !by.can_edit() {
            return Err(Error::NotAnEditor);
        }
        self.versions.as_ref().ok_or_else(|| Error::Write("this server has none".to_owned()))
    }
}

/// Returns the ASCII words of a title in lower case, joined by hyphens: `Errors by host` becomes `errors-by-host`.
fn slug(title: &str) -> String {
    let words: Vec<&str> = title.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let mut slug = if words.is_empty() { "saved".to_owned() } else { words.join("-").to_ascii_lowercase() };
    slug.truncate(SLUG_BYTES_MAX);
    slug.trim_end_matches('-').to_owned()
}
