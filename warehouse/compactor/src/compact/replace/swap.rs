//! Carries out a *swap*, which puts a merged object into the table in the place of its inputs. The swap is committed in
//! the day's manifest first, and then has these steps:
//!
//! 1. Write guards into the hour's directory, so that other query engines fail instead of counting rows twice.
//! 2. Copy the merged object into the directory, and read it back.
//! 3. Delete the inputs.
//! 4. Delete the guards.
//!
//! Every step can be repeated, so the next pass finishes a swap that was killed at any point.
use super::Replacer;
use crate::catalog::{HourState, Merged};
use crate::error::{Error, Result};
use crate::layout::{Kind, MergedId};
use crate::storage::Listed;
use bytes::Bytes;
use futures::{StreamExt, stream};
use metlog_model::object_path::ObjectPath;
use metlog_model::time::Hour;
use metlog_store::late;

const GUARD_TEXT: &[u8] =
    b"metlog is replacing the small objects of this directory with a merged one. This file is not \
Parquet, so that queries fail rather than count rows twice. If it stays, run `metlog compact`. Do not delete it.\n";

/// How a replacement ended.
enum SwapOutcome {
    /// The swap is finished. `originals` counts the deleted inputs that were not merged objects themselves, and is 0 if
    /// the swap's purpose was to remove rows.
    Swapped { originals: u64 },
    /// The object in the table differs from the one that was merged, so the inputs and the guards stay.
    Unsound,
}

impl Replacer<'_> {
    /// Carries out the swaps of an hour's merged objects that are `due`.
    pub(in crate::compact) async fn replace_all(
        &mut self,
        hour: Hour,
        state: &HourState,
        listing: &[Listed],
        due: &[MergedId],
    ) -> Result<()> {
        let replacing = || state.merged.iter().filter(|merged| due.contains(&merged.id));
        let replacements = stream::iter(replacing()).map(|merged| self.replace(hour, merged, listing));
        let outcomes: Vec<Result<SwapOutcome>> = replacements.buffered(self.runner.workers()).collect().await;
        let mut result = Ok(());
        for (merged, outcome) in replacing().zip(outcomes) {
            match outcome {
                Ok(SwapOutcome::Swapped { originals }) => {
                    self.report.replaced += originals;
                    continue;
                }
                Ok(SwapOutcome::Unsound) => drop(self.unsound.insert(merged.id)),
                Err(error) => result = result.and(Err(error)),
            }
            result = result.and(self.announce_guards(hour, merged).await);
        }
        result
    }

    /// Carries out the swap of one merged object. A store cannot exchange objects in one step, so guards make other
    /// engines fail for as long as the rows are in the table twice.
    async fn replace(&self, hour: Hour, merged: &Merged, listing: &[Listed]) -> Result<SwapOutcome> {
        let storage = &self.context.storage;
        // Some inputs may be merged objects themselves. First delete their copies in `merged/`. Otherwise a stalled
        // server could resume an earlier swap, and put such an input back into the table.
        storage.delete(merged.joined().map(|id| storage.path(&id.copy_key(self.table, hour))).collect()).await?;
        let guards = merged.id.guard_keys(self.table, hour);
        for guard in &guards {
            storage.put(guard, Bytes::from_static(GUARD_TEXT)).await?;
        }
        let target = merged.id.path(self.table, hour).key();
        // Checks the merged object in the table. Gives `None` if the object is not there.
        let check_target = async || match storage.head(&target).await? {
            Some(meta) if meta.size == merged.size => self.checker().is_sound(meta, merged, listing).await.map(Some),
            other => Ok(other.map(|_| false)),
        };
        // Copy only if necessary. An earlier attempt may have put a good object into the table, and the copy may have
        // been damaged or deleted since.
        if check_target().await? != Some(true) {
            match storage.copy(&merged.id.copy_key(self.table, hour), &target).await {
                Ok(()) | Err(Error::Conflict) => (),
                Err(error) => return Err(error),
            }
            if !check_target().await?.ok_or(Error::Conflict)? {
                return Ok(SwapOutcome::Unsound);
            }
        }
        storage.delete(merged.inputs_in(listing).map(|input| input.meta.location.clone()).collect()).await?;
        storage.delete(guards.iter().map(|guard| storage.path(guard)).collect()).await?;
        let originals = merged.inputs_in(listing).filter(|input| Kind::from(&input.path) == Kind::Original);
        let originals = originals.filter(|_| !merged.is_filtered);
        Ok(SwapOutcome::Swapped { originals: originals.count() as u64 })
    }

    /// Makes the next pass list an hour in which a failed swap has left guards, by writing a marker.
    ///
    /// Without the marker, the guards could stay for good. While this compactor was stalled, another may have finished
    /// the same swap, and recorded that the hour needs no more listing. Remembering the hour in memory is not enough,
    /// because another compactor may run the next pass.
    async fn announce_guards(&mut self, hour: Hour, merged: &Merged) -> Result<()> {
        // The marker gets a new name, since a pass that has listed an existing marker may be about to delete that one.
        let path = ObjectPath { segment: self.context.random(), ..merged.id.path(self.table, hour) };
        let Some(marker) = late::key(&path, i64::MAX) else { return Ok(()) };
        self.context.storage.put(&marker, Bytes::new()).await
    }
}
