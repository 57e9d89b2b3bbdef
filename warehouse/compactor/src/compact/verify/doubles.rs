//! Finds what an interrupted replacement has left in an hour, for `metlog verify`.
//!
//! While a merged object replaces its inputs, their rows are in the table twice, so guards make other engines fail.
//! Guards and inputs that remain afterwards are problems, and so is a replacement that the catalog does not know.
use super::partition::only;
use super::remedy::Fix;
use super::{Inspector, Problem};
use crate::catalog::{Defect, HourState, Merged, State};
use crate::layout::{Kind, MergedId};
use crate::storage::Listed;
use metlog_model::time::Hour;

impl Inspector<'_> {
    /// `stored` is the hour's state in the stored manifest, and `corrected` is the state that matches the objects.
    pub(super) fn look_for_doubles(
        &self,
        stored: &HourState,
        corrected: &HourState,
        hour: Hour,
        listing: &[Listed],
    ) -> Vec<Problem> {
        let mut problems = Vec::new();
        let replaced = Merged::joint_cover(corrected.replacements());
        for object in listing {
            // Such an object is reported as a loss.
            if corrected.losses.doubled.contains(&object.path) {
                continue;
            }
            let key = object.path.key();
            let rows = self.content(&object.meta).and_then(|content| content.rows);
            let mut report = |key: &str, defect, reason: &str, fix| {
                problems.push(Problem::new(key, defect, reason, Some(only(hour)), fix).with_rows(rows));
            };
            let kind = Kind::from(&object.path);
            if let Kind::Guard(id) = kind {
                if let Some(fix) = self.fix_for_guard(object, id, stored, corrected) {
                    report(&key, Defect::Doubled, "it guards a replacement that was interrupted", fix);
                }
            } else if replaced.contains(&object.path)
                && let Some(replacement) = corrected.replacements().find(|merged| merged.cover.contains(&object.path))
            {
                if replacement.state == State::Replaced {
                    let reason = format!("{} has replaced it", replacement.id.path(self.table, hour).key());
                    report(&key, Defect::Doubled, &reason, Fix::Pass);
                }
            } else if let Kind::Replacement(id) = kind {
                let is_known = stored.replacements().any(|merged| merged.id == id);
                // `update_marks` reports an object that was marked as damaged and is whole again.
                if !is_known && !stored.losses.is_damaged(object) {
                    let entry = format!("the catalog's entry for {key}");
                    report(&entry, Defect::Missing, "the catalog is older than the table", Fix::Pass);
                }
            }
        }
        problems
    }

    /// Decides what to do about a guard of the merged object `id`. Returns `None` if the replacement is still running.
    fn fix_for_guard(&self, guard: &Listed, id: MergedId, stored: &HourState, corrected: &HourState) -> Option<Fix> {
        let entry = corrected.merged.iter().chain(&corrected.losses.merged).find(|merged| merged.id == id);
        match entry {
            Some(merged) if merged.state == State::Replacing && self.is_recent(guard) => None,
            Some(merged) if corrected.merged.contains(merged) && merged.state != State::Copy => Some(Fix::Pass),
            // The catalog and the merged object are both gone, so nothing shows whether the interrupted replacement
            // had deleted originals. Rows may be lost, so the guard stays until the user accepts the loss.
            None if stored.listed_at == 0 && corrected.merged.is_empty() => Some(Fix::None),
            _ => Some(Fix::Delete),
        }
    }
}
