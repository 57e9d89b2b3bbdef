//! Loads and commits the manifest of a table's unknown partition. The manifest records which objects the partition
//! should have, so that a lost object is noticed.
use super::history::write_inventory;
use super::losses::Surveyor;
use crate::catalog::{self, Cover, HourState, Manifest, Versions};
use crate::compact::context::Context;
use crate::compact::outlines::Outlines;
use crate::error::{Error, Result};
use crate::layout::Day;
use crate::storage::Storage;
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use object_store::path::Path;
use std::collections::BTreeSet;

/// A change is given up after this many attempts have met a conflict or a damaged manifest.
const ATTEMPTS_MAX: usize = 8;
/// How many versions of the manifest are kept. A reader whose version is gone lists the versions again.
const VERSIONS_KEPT: usize = 3;

/// Loads the newest manifest of a table's unknown partition. A damaged manifest is rebuilt first.
pub(in crate::compact) async fn load_unpartitioned(storage: &Storage, table: Table) -> Result<Manifest> {
    let mut versions = Versions::list(storage, table).await?;
    match catalog::load(storage, versions.newest(Day::UNPARTITIONED)).await {
        Err(Error::DamagedManifest(_)) => versions = catalog::rebuild(storage, table, Day::UNPARTITIONED).await?,
        other => return other,
    }
    catalog::load(storage, versions.newest(Day::UNPARTITIONED)).await
}

/// Commits the next version of the unknown partition's manifest, and deletes old versions.
pub(in crate::compact) async fn commit_unpartitioned(
    storage: &Storage,
    table: Table,
    manifest: &mut Manifest,
) -> Result<()> {
    let versions = catalog::commit(storage, table, Day::UNPARTITIONED, manifest).await?;
    let old = versions.all(Day::UNPARTITIONED).rev().skip(VERSIONS_KEPT);
    // A failure is ignored, since old versions only take up space.
    let _ = storage.delete(old.map(|(_, meta)| meta.location.clone()).collect()).await;
    Ok(())
}

/// Commits changes to the manifests of unknown partitions, each after a fresh survey (see `losses`).
pub(in crate::compact) struct UnpartitionedKeeper<'a> {
    pub(in crate::compact) context: &'a Context,
    /// The objects that were deleted to make room on a full volume, before a commit could record that. These objects
    /// must not be reported as lost.
    pub(in crate::compact) freed: &'a BTreeSet<Path>,
    pub(in crate::compact) outlines: &'a mut Outlines,
}

impl UnpartitionedKeeper<'_> {
    /// Surveys the partition, applies `change` to its state, and commits the result if anything differs. `noted` has
    /// the objects that the receiving processes say they have stored (see `notes`).
    pub(in crate::compact) async fn update(
        &mut self,
        table: Table,
        noted: &Cover,
        change: impl Fn(&mut HourState),
    ) -> Result<()> {
        let change = |manifest: &mut Manifest| {
            change(manifest.unpartitioned_mut());
            Ok(())
        };
        self.change(table, noted, change).await
    }

    /// Like `update`, but `change` may alter any part of the manifest, or cancel the commit with an error. After a
    /// conflict, the survey and the change are repeated.
    pub(in crate::compact) async fn change(
        &mut self,
        table: Table,
        noted: &Cover,
        change: impl Fn(&mut Manifest) -> Result<()>,
    ) -> Result<()> {
        for _ in 0..ATTEMPTS_MAX {
            match Box::pin(self.try_change(table, noted, &change)).await {
                Err(Error::Conflict | Error::DamagedManifest(_)) => (),
                other => return other,
            }
        }
        Err(Error::Conflict)
    }

    async fn try_change(
        &mut self,
        table: Table,
        noted: &Cover,
        change: &dyn Fn(&mut Manifest) -> Result<()>,
    ) -> Result<()> {
        let mut manifest = load_unpartitioned(&self.context.storage, table).await?;
        let before = manifest.clone();
        let surveyor = Surveyor { context: self.context, freed: self.freed };
        let mut listing = surveyor.survey_unpartitioned(table, &mut manifest, noted).await?;
        change(&mut manifest)?;
        listing.retain(|object| manifest.moves.counts(&object.path));
        let state = manifest.unpartitioned_mut();
        state.losses = state.unpartitioned_losses(&listing);
        state.listed = catalog::fingerprint(listing.iter().filter(|object| state.unmerged.contains(&object.path)));
        if state != before.unpartitioned() {
            let objects = state.unmerged.without(&state.rowless());
            write_inventory(&self.context.storage, (table, Partition::Unknown), state, &objects).await?;
        }
        if manifest != before {
            commit_unpartitioned(&self.context.storage, table, &mut manifest).await?;
        }
        self.outlines.unpartitioned.insert(table, manifest.unpartitioned().losses.clone());
        Ok(())
    }
}
