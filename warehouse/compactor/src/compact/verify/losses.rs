//! Describes an hour's missing and damaged objects for `metlog verify`, and finds where else their rows are.
use super::content::Format;
use super::partition::{NOT_DELETED, only};
use super::remedy::{Fix, Source};
use super::{Inspector, Problem};
use crate::catalog::{DailyKind, Defect, Loss, Manifest, Merged};
use crate::error::Result;
use crate::layout::Kind;
use crate::storage::Listed;
use metlog_model::time::Hour;

impl Inspector<'_> {
    /// Describes a loss as a problem, with its fix. `all` is the partition's listing, including the damaged objects.
    pub(super) async fn describe_loss(
        &mut self,
        loss: &Loss,
        manifest: &Manifest,
        hour: Hour,
        all: &[Listed],
    ) -> Result<Problem> {
        let state = manifest.hour(hour);
        let key = loss.path.key();
        let listed = all.binary_search_by(|object| object.path.cmp(&loss.path)).ok();
        let content = listed.and_then(|at| self.content(&all[at].meta)).cloned().unwrap_or_default();
        let rows = state.checked.get(&key).map(|checked| checked.rows).or(content.rows);
        let (reason, fix) = match loss.defect {
            Defect::Doubled => ("another merged object has some of its rows".to_owned(), Fix::Pass),
            _ => {
                let reason = content.damage.unwrap_or_else(|| NOT_DELETED.to_owned());
                (reason, self.find_fix(loss, manifest, hour, all).await?)
            }
        };
        Ok(Problem::new(&key, loss.defect, &reason, Some(only(hour)), fix).with_rows(rows))
    }

    /// Looks for another source of a missing or damaged object's rows: a copy, the object's inputs, or the daily
    /// object.
    async fn find_fix(&mut self, loss: &Loss, manifest: &Manifest, hour: Hour, all: &[Listed]) -> Result<Fix> {
        let table = self.table;
        let state = manifest.hour(hour);
        // Find the merged objects that contain the lost rows: the lost object itself if it is a merged one, and any
        // object into which it was merged. Try the one with the most inputs first.
        let is_itself = |merged: &Merged| Kind::from(&loss.path) == Kind::Replacement(merged.id);
        let entries = state.losses.merged.iter().chain(&state.merged);
        let mut candidates: Vec<&Merged> =
            entries.filter(|it| is_itself(it) || it.cover.contains(&loss.path)).collect();
        candidates.sort_by_key(|merged| std::cmp::Reverse(merged.cover.len()));
        for merged in candidates {
            let put_back = |source| Fix::PutBack { merged: Box::new(merged.clone()), source };
            // `merged.size` is the merged object's size as it was written, and `checked.size` is its size in the table
            // when its footer was last read. If the two differ, an earlier release has erased rows from the object in
            // place. The copy and the inputs would bring these rows back, so neither may be used.
            let checked = state.checked.get(&merged.id.path(table, hour).key());
            if checked.is_none_or(|checked| checked.size == merged.size) {
                let key = merged.id.copy_key(table, hour);
                if self.is_whole(&key).await? {
                    return Ok(put_back(Source::Copy(key)));
                }
                // If the inputs are all still there, deleting the damaged object is enough: the compactor merges them
                // again.
                let has_inputs = merged.inputs.objects > 0 && !merged.is_filtered && merged.is_intact(all);
                if is_itself(merged) && has_inputs && !merged.inputs_in(all).any(|it| state.losses.is_damaged(it)) {
                    return Ok(Fix::Delete);
                }
            }
            let name = DailyKind(None).name();
            let daily = manifest.daily.get(&name).filter(|daily| daily.mark(&name, merged).is_some());
            if let Some((key, _)) = daily.and_then(|daily| daily.files(table, hour.into(), DailyKind(None)).next())
                && self.is_whole(&key).await?
            {
                return Ok(put_back(Source::Daily(key)));
            }
        }
        Ok(Fix::None)
    }

    async fn is_whole(&mut self, key: &str) -> Result<bool> {
        Ok(self.read_key(key, Format::Parquet).await?.is_some_and(|(_, it)| it.damage.is_none() && !it.is_refused))
    }
}
