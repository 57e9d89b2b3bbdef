//! Inspects the unknown partition for `metlog verify`: its objects, and what an interrupted move has left behind.
//! Nothing here writes to the store.
use super::content::Content;
use super::partition::{Inspection, NOT_DELETED};
use super::remedy::Fix;
use super::{Inspector, Problem};
use crate::catalog::{Defect, Manifest};
use crate::compact::context::is_guard;
use crate::compact::integrity::moved::{MoveRecord, recorded_sources};
use crate::error::{Error, Result};
use crate::layout::Day;
use crate::storage::Listed;
use metlog_model::object_path::Partition;

impl Inspector<'_> {
    pub(super) async fn look_at_unpartitioned(&mut self) -> Result<Inspection> {
        let mut manifest = Manifest::clone(&*self.manifest(Day::UNPARTITIONED).await?);
        let noted = self.state.noted.get(&Partition::Unknown).cloned().unwrap_or_default();
        self.surveyor.survey_unpartitioned(self.table, &mut manifest, &noted).await?;
        let mut listing = self.read_partition(Partition::Unknown).await?;
        let mut problems = self.look_at_moves(&manifest, &listing).await?;
        listing.retain(|object| manifest.moves.counts(&object.path));
        let missing = manifest.unpartitioned().unpartitioned_losses(&listing).missing;
        let is_troubled = !missing.is_empty() || !problems.is_empty();
        if is_troubled && self.manifest(Day::UNPARTITIONED).await?.version != manifest.version {
            return Err(Error::Conflict);
        }
        problems.extend(self.look_at_traces(&listing).await?);
        for path in missing.paths(self.table, Partition::Unknown) {
            problems.push(Problem::new(&path.key(), Defect::Missing, NOT_DELETED, None, Fix::None));
        }
        problems.extend(self.update_marks(manifest.unpartitioned_mut(), &listing));
        let has_lost_rows = |object: &mut Listed| self.content(&object.meta).is_some_and(Content::has_lost_rows);
        let damaged: Vec<Listed> = listing.extract_if(.., has_lost_rows).collect();
        for object in &damaged {
            let Some(Content { damage: Some(reason), rows, .. }) = self.content(&object.meta) else { continue };
            problems.push(Problem::new(&object.path.key(), Defect::Damaged, reason, None, Fix::None).with_rows(*rows));
        }
        problems.extend(self.look_at_history(Partition::Unknown).await?);
        Ok(Inspection { problems, manifest: None, listing, damaged })
    }

    /// Finds what a move has left behind in the unknown partition: guards, and objects whose rows are already in their
    /// hours. They remain if the move was interrupted, or if a restore from a backup has partly undone it. The steps of
    /// a move are described in [`crate::compact::moves`].
    async fn look_at_moves(&self, manifest: &Manifest, listing: &[Listed]) -> Result<Vec<Problem>> {
        if listing.is_empty() {
            return Ok(Vec::new());
        }
        let begun = recorded_sources(&self.context.storage, self.table, MoveRecord::Begun)
            .await?
            .union(&manifest.moves.finished);
        if manifest.moves.current.is_some() && listing.iter().any(|it| is_guard(it) && self.is_recent(it)) {
            return Ok(Vec::new());
        }
        let mut problems = Vec::new();
        for object in listing {
            let reason = if is_guard(object) {
                "it guards a move that was interrupted"
            } else if begun.contains(&object.path) {
                "its rows have been moved to their hours"
            } else {
                continue;
            };
            problems.push(Problem::new(&object.path.key(), Defect::Doubled, reason, None, Fix::Move));
        }
        Ok(problems)
    }
}
