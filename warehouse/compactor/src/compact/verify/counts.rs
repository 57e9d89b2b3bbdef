//! Checks the precomputed counts from which queries answer without reading rows.
//!
//! There are two checks. The catalog's row counts must agree with the objects. And the tallies must agree with the
//! catalog's row counts.
//!
//! Checksums cannot replace this check. They show that a file is unchanged since it was written, but not that the file
//! has the right content.
use super::partition::only;
use super::remedy::Fix;
use super::{Inspector, Problem, hours_of};
use crate::catalog::{Defect, HourState, Manifest};
use crate::codec::tallied_rows;
use crate::error::Result;
use crate::layout::Day;
use crate::storage::Listed;
use metlog_catalog::tally::Grouping;
use metlog_model::time::Hour;
use std::collections::BTreeMap;

impl Inspector<'_> {
    /// Removes from `state` the row counts that differ from the objects' footers, so that the counts are read from the
    /// footers again. Returns a problem for each wrong count.
    pub(super) fn drop_wrong_counts(&self, state: &mut HourState, hour: Hour, listing: &[Listed]) -> Vec<Problem> {
        let mut problems = Vec::new();
        for Listed { path, meta } in listing {
            let key = path.key();
            let read = self.content(meta).filter(|content| content.damage.is_none()).and_then(|content| content.rows);
            let recorded = state.contents(&key, meta.size).map(|contents| contents.rows);
            if let Some((read, recorded)) = read.zip(recorded)
                && read != recorded
            {
                state.checked.remove(&key);
                let entry = format!("the catalog's entry for {key}");
                let reason = format!("it counts {recorded} rows, but the object has {read}");
                problems.push(Problem::new(&entry, Defect::Damaged, &reason, Some(only(hour)), Fix::Pass));
            }
        }
        problems
    }

    /// Returns a problem for each readable tally whose counts do not add up to the rows of its hours.
    pub(super) async fn look_at_tallies(&self, manifest: &Manifest, day: Day) -> Result<Vec<Problem>> {
        let storage = &self.context.storage;
        let rows_of = |hour: Hour| Some((hour, manifest.hour(hour).totals(self.table, hour)?.rows?));
        let mut problems = Vec::new();
        for tally in &manifest.tallies {
            let key = tally.key(day);
            let expected: Option<BTreeMap<Hour, u64>> = tally.hours.iter().map(|it| rows_of(it.hour())).collect();
            let Some(mut expected) = expected else { continue };
            expected.retain(|_, rows| *rows > 0);
            let Some(Ok(mut counted)) = self.context.get_unless_refused(&storage.path(&key)).await?.map(tallied_rows)
            else {
                continue;
            };
            // A tally has several groupings, each of which counts all rows once. The exception is the grouping by
            // token: a message may have any number of tokens, so these counts need not add up to the rows.
            let mut groupings = tally.groupings.iter().filter(|grouping| **grouping != Grouping::Tokens as i32);
            if groupings.any(|grouping| counted.remove(grouping).unwrap_or_default() != expected) {
                let reason = "its counts do not add up to the rows of its hours";
                problems.push(Problem::new(&key, Defect::Damaged, reason, Some(hours_of(day)), Fix::Delete));
            }
        }
        Ok(problems)
    }
}
