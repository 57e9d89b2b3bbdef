//! The steps that the inspections of an [hour](super::hour) and of the [unknown partition](super::unpartitioned)
//! share, and their result. Nothing here writes to the store.
use super::content::Format;
use super::remedy::Fix;
use super::{ATTEMPTS_MAX, Inspector, Problem, directory};
use crate::catalog::{self, Defect, HourState, Manifest, Versions};
use crate::error::{Error, Result};
use crate::layout::{self, Day, Kind};
use crate::storage::Listed;
use metlog_model::object_path::Partition;
use metlog_model::time::{Hour, SECOND};
use metlog_model::trace_index::UNKNOWN_HOUR;
use std::ops::Range;
use std::sync::Arc;

/// If a guard is older than this, the replacement or move that it guards is taken to have been interrupted.
const GUARD_AGE_MICROS_MAX: i64 = 10 * 60 * SECOND;

pub(super) const NOT_DELETED: &str = "metlog did not delete it";

/// The result of inspecting one partition.
pub(super) struct Inspection {
    pub(super) problems: Vec<Problem>,
    /// The day's manifest, with the hour's state corrected to match the objects. `None` for the unknown partition.
    pub(super) manifest: Option<Manifest>,
    /// The objects that are not damaged.
    pub(super) listing: Vec<Listed>,
    /// The damaged objects of the unknown partition. For an hour, the damage is recorded in `manifest` instead.
    pub(super) damaged: Vec<Listed>,
}

pub(super) fn only(hour: Hour) -> Range<Hour> {
    hour..Hour(hour.0 + 1)
}

impl Inspector<'_> {
    /// Loads a day's newest undamaged manifest.
    pub(super) async fn manifest(&self, day: Day) -> Result<Arc<Manifest>> {
        let storage = &self.context.storage;
        let versions = Versions::list(storage, self.table).await?;
        match self.state.manifests.load(storage, versions.newest(day)).await {
            Err(Error::DamagedManifest(_)) => Ok(Arc::new(catalog::salvage(storage, &versions, day).await?.0)),
            other => other,
        }
    }

    /// Inspects a partition. A compactor that changes the hour meanwhile can make objects seem lost or doubled. So
    /// problems count only if the manifest has not changed, or if a second inspection finds the same ones.
    pub(super) async fn look(&mut self, partition: Partition) -> Result<Inspection> {
        let mut previous = None;
        for _ in 0..ATTEMPTS_MAX {
            let look = match partition {
                Partition::Hour(hour) => Box::pin(self.look_at_hour(hour)).await,
                Partition::Unknown => Box::pin(self.look_at_unpartitioned()).await,
            };
            let look = match look {
                Err(Error::Conflict) => continue,
                other => other?,
            };
            let Some((hour, seen)) = partition.hour().zip(look.manifest.as_ref()) else { return Ok(look) };
            let findings = Some(look.problems.iter().map(|problem| problem.finding.clone()).collect::<Vec<_>>());
            if look.problems.is_empty()
                || previous == findings
                || self.manifest(hour.into()).await?.version == seen.version
            {
                return Ok(look);
            }
            previous = findings;
        }
        Err(Error::Conflict)
    }

    /// Lists and reads the objects of a partition.
    pub(super) async fn read_partition(&mut self, partition: Partition) -> Result<Vec<Listed>> {
        let listing = self.context.storage.list_with_empty(&directory(self.table, partition)).await?;
        let hour = partition.hour().map_or(UNKNOWN_HOUR, |hour| hour.0);
        let format = if layout::has_traces(self.table) { Format::Spans(hour) } else { Format::Parquet };
        let objects = listing.iter().filter(|object| !matches!(Kind::from(&object.path), Kind::Guard(_)));
        self.read(objects.map(|object| object.meta.clone()).collect(), format).await?;
        Ok(listing)
    }

    /// True if the work that `guard` belongs to may still be running.
    pub(super) fn is_recent(&self, guard: &Listed) -> bool {
        self.context.now() - guard.meta.last_modified.timestamp_micros() < GUARD_AGE_MICROS_MAX
    }

    /// Updates which objects `state` marks as damaged: an object that was read is marked if, and only if, it has lost
    /// rows. Returns the problems that cost no rows: damage outside the rows, and outdated marks.
    pub(super) fn update_marks(&self, state: &mut HourState, listing: &[Listed]) -> Vec<Problem> {
        let mut problems = Vec::new();
        for object in listing {
            let Some(content) = self.content(&object.meta).filter(|content| !content.is_refused) else { continue };
            if content.has_lost_rows() {
                state.losses.note_damaged(object);
                continue;
            }
            let key = object.path.key();
            let was_marked = state.losses.is_damaged(object);
            state.losses.damaged.remove(&key);
            let (reason, fix) = match &content.damage {
                Some(damage) => (format!("{damage}, but its rows are whole"), Fix::Rewrite(object.path.clone())),
                None if was_marked => ("it is whole again, but the catalog has it as damaged".to_owned(), Fix::Unmark),
                None => continue,
            };
            let hours = object.path.partition.hour().map(only);
            problems.push(Problem::new(&key, Defect::Damaged, &reason, hours, fix).with_rows(content.rows));
        }
        problems
    }
}
