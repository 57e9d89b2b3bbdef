//! Inspects one hour of a table for `metlog verify`. Nothing here writes to the store.
//!
//! 1. `read_hour` lists and reads the hour's objects.
//! 2. `correct` makes a private version of the day's manifest match them.
//! 3. The checks look for problems. They change neither the listing nor the manifest, so a new check is one more line
//!    in `look_at_hour`.
//!
//! Each problem comes with the [`Fix`] that a repair would apply:
//!
//! ```text
//! web-6 is still there, although it was replaced   Fix::Pass
//! web-7 is missing, but a copy has its rows        Fix::PutBack
//! web-8 is damaged only in its search index        Fix::Rewrite
//! web-9 is missing, and nothing else has its rows  Fix::None
//! ```
use super::content::Format;
use super::partition::{Inspection, only};
use super::remedy::Fix;
use super::{Inspector, Problem, directory};
use crate::catalog::{Cover, Defect, HourState, Manifest, State};
use crate::compact::integrity::history::read_inventory;
use crate::compact::integrity::notes::may_have_expired;
use crate::error::Result;
use crate::layout::{self, COPIES, Side};
use crate::storage::Listed;
use metlog_model::object_path::Partition;
use metlog_model::time::Hour;
use metlog_model::trace_summary;
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What the store has for one hour.
struct StoredHour {
    hour: Hour,
    /// The day's manifest, as it is stored.
    manifest: Arc<Manifest>,
    /// Everything in the hour's directory, including damaged and empty objects.
    objects: Vec<Listed>,
    /// The paths and sizes of the hour's copies.
    copies: BTreeMap<Path, u64>,
    /// The objects that should exist, even if the manifest does not name them.
    expected: Cover,
}

impl StoredHour {
    /// True if the hour is empty because its objects have expired.
    fn has_expired(&self) -> bool {
        self.objects.is_empty() && self.manifest.expired.objects > 0
    }
}

/// The result of [`Inspector::correct`].
struct Corrected {
    /// The day's manifest, in which the hour's state matches the objects, and names those that are lost.
    manifest: Manifest,
    /// The objects that are not damaged.
    undamaged: Vec<Listed>,
    /// The problems that cost no rows, such as a wrong count in the catalog.
    problems: Vec<Problem>,
}

impl Inspector<'_> {
    pub(super) async fn look_at_hour(&mut self, hour: Hour) -> Result<Inspection> {
        let stored = self.read_hour(hour).await?;
        let Corrected { manifest, undamaged, mut problems } = self.correct(&stored).await?;
        let state = manifest.hour(hour);

        for loss in state.losses.iter(self.table, hour) {
            // A bad footer counts as a loss even if the rows are intact. Such an object is already reported, with
            // `Fix::Rewrite`.
            let is_reported = problems.iter().any(|it| matches!(&it.fix, Fix::Rewrite(path) if *path == loss.path));
            if !is_reported {
                problems.push(self.describe_loss(&loss, &manifest, hour, &stored.objects).await?);
            }
        }
        problems.extend(self.look_for_doubles(stored.manifest.hour(hour), state, hour, &undamaged));
        // An empty directory is reported only if none of the problems above explains it.
        if problems.is_empty() {
            problems.extend(self.look_for_empty_directory(&stored));
        }
        let derived = self.derived_files(state, hour).await?;
        problems.extend(self.look_at_derived(derived, only(hour)).await?);
        problems.extend(self.look_at_traces(&undamaged).await?);
        problems.extend(self.look_at_history(hour.into()).await?);

        Ok(Inspection { problems, manifest: Some(manifest), listing: undamaged, damaged: Vec::new() })
    }

    async fn read_hour(&mut self, hour: Hour) -> Result<StoredHour> {
        let manifest = self.manifest(hour.into()).await?;

        // List the copies first, and only then the hour's own objects. A copy is written after its inputs, so an input
        // that the later listing lacks is really gone. In the other order, the input could just have been stored after
        // the hour was listed.
        let copies_directory = layout::directory(&format!("{COPIES}/{}", self.table.name()), hour);
        let listed_copies = self.context.storage.list(&copies_directory).await?;
        let copies = listed_copies.into_iter().map(|meta| (meta.location, meta.size)).collect();

        // Expect the objects that listeners have reported. If the manifest has never listed the hour, also expect
        // those in the hour's inventory, which survives the loss of the catalog.
        let mut expected = self.state.noted.get(&Partition::Hour(hour)).cloned().unwrap_or_default();
        if manifest.hour(hour).listed_at == 0 {
            expected = expected.union(&read_inventory(&self.context.storage, self.table, hour.into()).await?);
        }

        let objects = self.read_partition(hour.into()).await?;
        Ok(StoredHour { hour, manifest, objects, copies, expected })
    }

    /// Makes a private version of the manifest match the hour's objects.
    async fn correct(&mut self, stored: &StoredHour) -> Result<Corrected> {
        let table = self.table;
        let hour = stored.hour;
        let mut manifest = Manifest::clone(&stored.manifest);
        let state = manifest.hour_mut(hour);

        // First add what should exist, and what reading the objects has shown.
        if !may_have_expired(self.context, &stored.manifest, table, hour) {
            state.unmerged = state.unmerged.union(&stored.expected);
        }
        let mut problems = self.update_marks(state, &stored.objects);
        problems.extend(self.drop_wrong_counts(state, hour, &stored.objects));
        // A copy's footer names its originals. So even a copy that the manifest does not know shows which originals
        // should exist. Ignore such a copy in an expired hour, though. The originals were deleted there on purpose, and
        // the copy may remain only because its upload finished after that deletion.
        if !stored.has_expired() {
            self.surveyor.add_unknown_copies((table, hour), state, &stored.copies, &stored.objects).await?;
        }

        // Then compare all that with the listing. This records the missing and damaged objects in `state.losses`.
        let mut undamaged = stored.objects.clone();
        self.surveyor.survey((table, hour), state, &mut undamaged, &stored.copies, &BTreeSet::new()).await?;
        Ok(Corrected { manifest, undamaged, problems })
    }

    fn look_for_empty_directory(&self, stored: &StoredHour) -> Option<Problem> {
        let hour = stored.hour;
        if !stored.objects.is_empty()
            || stored.has_expired()
            || self.context.storage.modified_at(self.table, hour).is_none()
        {
            return None;
        }
        let reason = "the directory is empty, as when its objects vanish during a copy";
        Some(Problem::new(&directory(self.table, hour.into()), Defect::Missing, reason, Some(only(hour)), Fix::None))
    }

    /// Returns the keys and formats of the files that are derived from the hour's objects, and that queries may read:
    /// copies, summaries, rollups, and the search indexes that earlier releases stored as separate files.
    async fn derived_files(&self, state: &HourState, hour: Hour) -> Result<Vec<(String, Format)>> {
        let storage = &self.context.storage;
        let mut files = Vec::new();
        for merged in &state.merged {
            if merged.state != State::Replaced {
                files.push((merged.id.copy_key(self.table, hour), Format::Parquet));
            }
            for (side, stored) in merged.stored_sides(self.table) {
                let format = if side == Side::Search { Format::SearchIndex } else { Format::Parquet };
                files.push((side.key(self.table, hour, stored.id), format));
            }
        }
        if layout::has_traces(self.table) {
            let summaries = storage.list(&layout::directory(trace_summary::NAME, hour)).await?;
            let keys = summaries.iter().map(|meta| storage.key(&meta.location)).filter(|key| key.ends_with(".parquet"));
            files.extend(keys.map(|key| (key.to_owned(), Format::Parquet)));
        }
        Ok(files)
    }
}
