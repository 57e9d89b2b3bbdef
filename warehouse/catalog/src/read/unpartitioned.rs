//! Reads a table's unknown partition. Keeps a reader's result exact while the compactor moves rows from there to their
//! hours.
//!
//! A table's *epoch* grows whenever such a move begins or finishes, and a [`TableView`], through which a query finds
//! objects, belongs to one epoch. After each listing of objects, the view reads the catalog again, and fails if the
//! epoch has changed. The query then starts afresh.
//!
//! ```text
//! epoch 4    the reader lists an hour, which does not have the row yet
//! epoch 6    a move has taken the row to that hour
//!            the reader lists the unknown partition, which no longer has the row
//!            the reader sees that the epoch has changed, and fails instead of missing the row
//! ```
use super::resolve::LOSSES_MAX;
use super::{ATTEMPTS_MAX, Catalog, FoundObjects, Object, TableView};
use crate::catalog::{Cover, IndexedSegments, Manifest, ManifestCache, Moves, Versions};
use crate::error::{Error, Result};
use crate::layout::{self, Day};
use crate::storage::Storage;
use futures::future::try_join;
use futures::{StreamExt, TryStreamExt};
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_runtime::boxed;
use metlog_store::checksum::decode_json;
use metlog_store::stored;
use object_store::{ObjectMeta, ObjectStore};
use std::sync::Arc;

/// A lookup of traces reads at most this many notes, which is one page of a listing.
///
/// From the listeners' notes, a lookup learns which new segments the trace index must cover. The limit is needed
/// because notes pile up while no compactor runs.
const NOTES_MAX: usize = 1_000;

/// The conditions under which a listing of the trace index is complete.
#[derive(Debug)]
pub struct IndexDemands {
    /// The segments that the listing must cover.
    pub segments: IndexedSegments,
    /// The epoch of the moves in `spans`. If it changes, spans may have moved to hours that the listed index does not
    /// point to.
    pub epoch: u64,
}

impl Catalog {
    /// Returns what the trace index must cover to be complete. Call this before listing the index.
    ///
    /// # Errors
    /// If the store fails.
    #[boxed]
    pub async fn index_demands(&self, store: Arc<dyn ObjectStore>) -> Result<IndexDemands> {
        let storage = self.storage(store);
        let notes = storage.store.list(Some(&storage.path(stored::DIRECTORY))).take(NOTES_MAX);
        let notes = async { Result::<Vec<ObjectMeta>>::Ok(notes.try_collect().await?) };
        let (notes, versions) = try_join(notes, Versions::list(&storage, Table::Spans)).await?;
        let manifest = self.manifests.load(&storage, versions.newest(Day::UNPARTITIONED)).await?;
        let noted = notes.iter().filter_map(|note| stored::objects(note.location.filename()?)).flatten();
        let noted: Vec<ObjectPath> = noted.filter(|path| layout::has_traces(path.table)).collect();
        let mut segments = manifest.indexed.clone();
        segments.expect(&Cover::from_iter(&noted));
        Ok(IndexDemands { segments, epoch: manifest.moves.epoch })
    }
}

/// Loads the manifest of the unknown partition. A damaged manifest counts as empty until the compactor rebuilds it.
///
/// That is safe because results depend on the manifest only during a move. A move keeps guards in the partition, and a
/// reader fails if it finds a guard that its manifest does not know.
pub(super) async fn load(manifests: &ManifestCache, storage: &Storage, versions: &Versions) -> Result<Arc<Manifest>> {
    match manifests.load(storage, versions.newest(Day::UNPARTITIONED)).await {
        Err(Error::DamagedManifest(_)) => Ok(Arc::default()),
        other => other,
    }
}

impl TableView {
    /// The epoch of the table's moves. Two views may share listings only if their epochs are equal.
    pub fn epoch(&self) -> u64 {
        self.unpartitioned.moves.epoch
    }

    /// True while a move is under way. The view leaves out the move's pieces.
    pub fn is_moving(&self) -> bool {
        self.unpartitioned.moves.current.is_some()
    }

    /// Fails if the query has fetched rows from a running listener (`hot`), and the stored form of these rows has been
    /// moved. A piece mixes rows of many objects, so the query could not skip these rows, and would count them twice.
    pub(super) fn check_hot_sources(&self) -> Result<()> {
        let mut sources = self.unpartitioned.moves.finished.listeners();
        match sources.any(|(listener, last)| self.hot.as_ref().is_some_and(|hot| hot.contains(listener, last))) {
            true => Err(Error::Redelivery(self.table)),
            false => Ok(()),
        }
    }

    /// Lists the manifests again, after objects were listed. Fails if the epoch has changed since the view was created.
    pub(super) async fn look_again(&self) -> Result<Versions> {
        for _ in 0..ATTEMPTS_MAX {
            let versions = Versions::list(&self.storage, self.table).await?;
            match load(&self.manifests, &self.storage, &versions).await {
                Ok(manifest) if manifest.moves.epoch == self.epoch() => return Ok(versions),
                Ok(_) => return Err(Error::Moved(self.table)),
                // The listed version of the manifest has been deleted in favour of a newer one, so list again.
                Err(Error::Conflict) => (),
                Err(error) => return Err(error),
            }
        }
        Err(Error::Conflict)
    }

    /// Returns the sources of finished moves, according to the records in `history/`, which survive the loss of the
    /// catalog. A damaged record counts as empty.
    async fn recorded_sources(&self) -> Result<Cover> {
        let mut records =
            self.storage.list(&layout::directory(&layout::history(self.table), Partition::Unknown)).await?;
        records.retain(|meta| meta.location.filename().is_some_and(|name| name.starts_with(Moves::FINISHED_RECORD)));
        let mut sources = Cover::default();
        for record in records {
            // Only a move replaces a record, so a record that has vanished since the listing means that rows have
            // moved.
            let content = self.storage.get(&record.location).await?.ok_or(Error::Moved(self.table))?;
            sources = sources.union(&decode_json(&content).unwrap_or_default());
        }
        Ok(sources)
    }

    /// The objects and losses of the unknown partition. The result holds only once [`TableView::look_again`] has
    /// succeeded.
    pub(super) async fn find_unpartitioned(&self) -> Result<FoundObjects> {
        let directory = layout::directory(self.table.name(), Partition::Unknown);
        let mut manifest = Arc::clone(&self.unpartitioned);
        for _ in 0..ATTEMPTS_MAX {
            let mut listing = self.storage.list_with_empty(&directory).await?;
            let guard = listing.iter().find(|it| manifest.is_unknown_guard(&it.path)).map(|it| it.path.key());
            listing.retain(|object| manifest.moves.counts(&object.path));
            let losses = manifest.unpartitioned().unpartitioned_losses(&listing);
            // An object that seems lost may have expired or moved. Both are committed before the deletion, so check for
            // a newer manifest.
            if !losses.missing.is_empty() || guard.is_some() {
                let newest = load(&self.manifests, &self.storage, &self.look_again().await?).await?;
                if newest.version != manifest.version {
                    manifest = newest;
                    continue;
                }
            }
            if let Some(guard) = guard {
                return Err(Error::UnknownGuard(guard));
            }
            // A catalog that knows of no move may be new because the old one was lost. A restore may also have brought
            // back an object whose rows were moved. So leave out the objects that `history/` records as moved.
            if manifest.moves.epoch == 0 && !listing.is_empty() {
                let moved = self.recorded_sources().await?;
                listing.retain(|object| !moved.contains(&object.path));
            }
            let resolver = self.resolver();
            let readable = listing.iter().filter(|object| object.meta.size > 0 && !resolver.is_hot(&object.path));
            let losses = losses.iter(self.table, Partition::Unknown).filter(|loss| !resolver.is_hot(&loss.path));
            return Ok(FoundObjects {
                objects: readable.map(Object::from).collect(),
                losses: losses.take(LOSSES_MAX).collect(),
                ..FoundObjects::default()
            });
        }
        Err(Error::Conflict)
    }
}
