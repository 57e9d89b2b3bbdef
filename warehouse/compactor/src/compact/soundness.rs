//! Checks whether a merged object is undamaged, and whether it could be made again from its inputs.
//!
//! A *waiting copy* is a merged object that has not begun to replace its inputs, so the copy and the inputs hold the
//! same rows. Merging, replacing and expiring all make these checks before they discard either the copy or the inputs.
use super::context::{Context, SkippedObjects};
use super::report::Report;
use super::settings::Cutoffs;
use crate::catalog::{HourState, Merged, State};
use crate::error::{Error, Result};
use crate::layout::MergedId;
use crate::read::Resolver;
use crate::storage::Listed;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_store::checksum::Integrity;
use object_store::ObjectMeta;

/// Checks the merged objects of one table.
pub(super) struct CopyChecker<'a> {
    pub(super) context: &'a Context,
    pub(super) table: Table,
    pub(super) cutoffs: &'a Cutoffs,
    pub(super) skipped: &'a SkippedObjects,
}

impl CopyChecker<'_> {
    /// Reads a merged object back, and returns true if the object is *sound*: fit to replace its inputs.
    ///
    /// An earlier release wrote objects without checksums, and decoding does not reveal all damage. So such an object
    /// is rejected if it can be merged again from its inputs, which adds checksums. Otherwise it is accepted if it
    /// decodes.
    pub(super) async fn is_sound(&self, meta: ObjectMeta, merged: &Merged, listing: &[Listed]) -> Result<bool> {
        let storage = &self.context.storage;
        let key = storage.key(&meta.location);
        let bytes = storage.get(&meta.location).await?.ok_or(Error::Conflict)?;
        let checked = match self.context.codec.check(&bytes) {
            Ok(Integrity::Verified) => return Ok(bytes.len() as u64 == merged.size),
            Ok(Integrity::NoChecksum) if self.can_merge_again(merged, listing).await? => {
                tracing::info!("warehouse: {key} has no checksums, so it is merged again");
                return Ok(false);
            }
            Ok(Integrity::NoChecksum) => self.context.codec.count(self.table, bytes, self.cutoffs),
            Err(error) => Err(error),
        };
        let Err(Error::Parquet(error)) = checked else { return checked.map(|_| true) };
        tracing::warn!("warehouse: {key} does not replace its inputs: {error}");
        Ok(false)
    }

    pub(super) fn copy_of(&self, hour: Hour, merged: &Merged) -> ObjectMeta {
        Resolver { storage: &self.context.storage, table: self.table, hot: None }.copy(hour, merged).meta
    }

    /// True if all inputs of a merged object still exist, and can be decoded.
    pub(super) async fn can_merge_again(&self, merged: &Merged, listing: &[Listed]) -> Result<bool> {
        let is_skipped = |input: &Listed| self.skipped.contains(&(input.path.key(), input.meta.size));
        if !merged.is_intact(listing) || merged.inputs_in(listing).any(is_skipped) {
            return Ok(false);
        }
        Ok(self.context.unreadable_input(self.table, merged.inputs_in(listing)).await?.is_none())
    }

    /// Removes a waiting copy from `state` if its inputs are the better source of the rows. Returns true if the copy
    /// was removed.
    ///
    /// The inputs must be unchanged. The copy is then removed if it is unsound, or if the store refuses to deliver the
    /// copy while the inputs can be read.
    ///
    /// A copy that matches its checksums stays, even if this release cannot decode it.
    pub(super) async fn drop_if_unsound(
        &self,
        state: &mut HourState,
        hour: Hour,
        id: MergedId,
        listing: &[Listed],
    ) -> Result<bool> {
        let copy = state.merged.iter().find(|it| it.id == id && it.state == State::Copy && it.is_intact(listing));
        let Some(copy) = copy else { return Ok(false) };
        let stays = match self.is_sound(self.copy_of(hour, copy), copy, listing).await {
            Err(Error::Refused { .. }) => !self.can_merge_again(copy, listing).await?,
            other => other?,
        };
        if stays {
            return Ok(false);
        }
        state.merged.retain(|merged| merged.id != id);
        Ok(true)
    }

    /// Removes from `state` the copies that were found unreadable and can be merged again. Returns true if any copy was
    /// removed.
    pub(super) async fn drop_unreadable_copies(
        &self,
        state: &mut HourState,
        hour: Hour,
        listing: &[Listed],
        report: &mut Report,
    ) -> Result<bool> {
        let mut has_dropped = false;
        for id in state.merged.iter().map(|merged| merged.id).collect::<Vec<_>>() {
            let key = id.copy_key(self.table, hour);
            let is_unreadable = report.unreadable.contains(&key) || self.context.refusals.contains(&key);
            if is_unreadable && self.drop_if_unsound(state, hour, id, listing).await? {
                self.context.refusals.forget(&key);
                report.unreadable.remove(&key);
                has_dropped = true;
            }
        }
        Ok(has_dropped)
    }
}
