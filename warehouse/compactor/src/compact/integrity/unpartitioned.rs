//! Keeps the manifest of a table's unknown partition, whose objects can be lost like any others.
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

const ATTEMPTS_MAX: usize = 8;
/// How many versions of the manifest are kept. A reader whose version is gone lists the versions again.
const VERSIONS_KEPT: usize = 3;

/// The newest manifest of a table's unknown partition. A damaged one is rebuilt.
pub(in crate::compact) async fn load_unpartitioned(storage: &Storage, table: Table) -> Result<Manifest> {
    let mut versions = Versions::list(storage, table).await?;
    match catalog::load(storage, versions.newest(Day::UNPARTITIONED)).await {
        Err(Error::DamagedManifest(_)) => versions = catalog::rebuild(storage, table, Day::UNPARTITIONED).await?,
        other => return other,
    }
    catalog::load(storage, versions.newest(Day::UNPARTITIONED)).await
}

/// Stores the next version, and deletes old ones.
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

/// Commits changes to the manifests of unknown partitions, each after a fresh survey.
pub(in crate::compact) struct UnpartitionedKeeper<'a> {
    pub(in crate::compact) context: &'a Context,
    /// The objects that were deleted from a full volume ahead of the commit. They are not lost.
    pub(in crate::compact) freed: &'a BTreeSet<Path>,
    pub(in crate::compact) outlines: &'a mut Outlines,
}

impl UnpartitionedKeeper<'_> {
    /// Commits what a survey shows after `change`, if that is anything new.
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

    /// Commits what a survey shows after `change`, which may alter any part of the manifest, or refuse with an error.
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
