//! Compares the numbers that queries count by with the rows: the catalog's with the objects, and tallies with those.
//!
//! Checksums show only that a file is as it was written, and not that it is the right one.
use super::hour::only;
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
    /// Takes out of `state` the numbers of rows that differ from what was read, so that a survey records them again.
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

    /// The tallies that can be read, but do not add up to the rows of their hours.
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
            // A message may have any number of tokens.
            let mut groupings = tally.groupings.iter().filter(|grouping| **grouping != Grouping::Tokens as i32);
            if groupings.any(|grouping| counted.remove(grouping).unwrap_or_default() != expected) {
                let reason = "its counts do not add up to the rows of its hours";
                problems.push(Problem::new(&key, Defect::Damaged, reason, Some(hours_of(day)), Fix::Delete));
            }
        }
        Ok(problems)
    }
}
