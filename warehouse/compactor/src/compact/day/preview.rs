//! Predicts, for a dry run, what a pass would do to one hour.
//!
//! A real pass can need several commits for an hour, and changes the table between them. A dry run takes the same steps
//! in one go, and changes only the hour's state in memory.
use super::DayJob;
use crate::catalog::{HourState, Manifest, State};
use crate::compact::expire::Due;
use crate::compact::plan::Listing;
use crate::compact::plan::rules::leftovers;
use crate::error::Result;
use crate::storage::Listed;
use metlog_model::object_path::ObjectPath;
use metlog_model::time::Hour;
use std::collections::{BTreeMap, BTreeSet};

/// The objects that an hour would have, with their sizes.
type Sizes = BTreeMap<ObjectPath, ObjectSize>;

/// The bytes of an object, and of its trace summary.
struct ObjectSize {
    object: u64,
    summary: u64,
}

impl DayJob<'_> {
    /// Adds to the report what a real pass would do to an hour. Unless the whole hour expires, `manifest` is left with
    /// the hour's resulting state, from which the dry run later predicts what `warehouse.max_bytes` would delete.
    pub(super) async fn preview(&mut self, manifest: &mut Manifest, hour: Hour, listing: &Listing) -> Result<()> {
        let objects = &listing.objects;
        let version = manifest.version + 1;
        let unused: BTreeSet<_> = leftovers(manifest.hour(hour), listing).into_iter().collect();
        let summaries: BTreeMap<_, _> = listing.summaries.iter().map(|it| (it.location.filename(), it.size)).collect();
        let mut sizes = Sizes::new();
        for Listed { path, meta } in objects.iter().filter(|object| !unused.contains(&object.meta.location)) {
            let summary = summaries.get(&meta.location.filename()).copied().unwrap_or_default();
            sizes.insert(path.clone(), ObjectSize { object: meta.size, summary });
        }
        self.finish_replacing(manifest.hour_mut(hour), hour, &mut sizes);
        match self.expirer().plan(manifest, hour, objects).await? {
            Due::WholeHour => {
                self.report.expired += sizes.len() as u64;
                return Ok(());
            }
            Due::Rows(inputs) => {
                let state = manifest.hour_mut(hour);
                let copies = Box::pin(self.replacer().remove_rows(state, (hour, version), objects, inputs)).await?;
                self.uncommitted.extend(copies);
            }
            Due::Nothing => (),
        }
        let state = manifest.hour_mut(hour);
        loop {
            let merges = self.merger().plan_merges(state, hour, objects, version).await?;
            let mut results = self.merger().run_jobs(&merges.jobs, i64::MAX).await?.into_iter();
            let has_more = self.merger().enter(state, objects, &merges, &mut results).await?;
            if !has_more && !self.side_builder().add_sides(state, hour, objects, version).await? {
                break;
            }
        }
        self.planner().start_replacing(state, hour, objects);
        self.finish_replacing(state, hour, &mut sizes);
        state.listed.objects = sizes.len() as u64;
        state.listed.bytes = sizes.values().map(|size| size.object).sum();
        state.summary_bytes = sizes.values().map(|size| size.summary).sum();
        Ok(())
    }

    /// Pretends that the merged objects which have begun to replace their inputs have finished: each takes the place of
    /// its inputs in `sizes`.
    fn finish_replacing(&mut self, state: &mut HourState, hour: Hour, sizes: &mut Sizes) {
        for merged in state.merged.iter_mut().filter(|merged| merged.state == State::Replacing && !merged.is_held) {
            let before = sizes.len();
            for path in merged.cover.paths(self.table, hour) {
                sizes.remove(&path);
            }
            self.report.replaced += if merged.is_filtered { 0 } else { (before - sizes.len()) as u64 };
            sizes.insert(merged.id.path(self.table, hour), ObjectSize { object: merged.size, summary: 0 });
            merged.state = State::Replaced;
        }
    }
}
