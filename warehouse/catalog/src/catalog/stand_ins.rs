//! Keeps earlier releases from counting rows twice while a merged object replaces other merged objects.
//!
//! They read every merged object in a table that the manifest does not name. So while that lasts, the stored manifest
//! has a *stand-in* for each: an entry that is `Replacing`, whose copy does not exist. Their readers then skip the
//! object, and start again for want of that copy. Their compactors finish the replacement, and drop the entry.
use super::cover::Fingerprint;
use super::{Manifest, Merged, State};
use crate::layout::{self, Day, MergedId};
use metlog_model::table::Table;
use std::collections::BTreeMap;

/// No copy has this size, so no compactor puts one in the table for a stand-in. A reader might skip an empty one.
const SIZE: u64 = 64;

impl Merged {
    /// The merged objects that it replaces, directly or not.
    pub fn joined(&self) -> impl Iterator<Item = MergedId> {
        self.cover.segments(layout::MERGED).map(MergedId::from_segment)
    }
}

impl Manifest {
    /// This manifest as it is stored, with its stand-ins.
    pub(super) fn with_stand_ins(&self, table: Table, day: Day) -> Manifest {
        let mut stored = self.clone();
        for (hour, merged) in self.merged_by_hour(day).filter(|(_, merged)| merged.state == State::Replacing) {
            // Last, so that the object is gone by the time that a compactor turns to its stand-in.
            stored.hour_mut(hour).merged.extend(merged.joined().map(|id| Merged {
                id,
                size: SIZE,
                sides: BTreeMap::new(),
                inputs: Fingerprint::default(),
                // As its own input, it does not count as replaced while it exists.
                cover: [&id.path(table, hour)].into_iter().collect(),
                ..merged.clone()
            }));
        }
        stored
    }

    pub(super) fn without_stand_ins(mut self) -> Manifest {
        for hour in self.hours.iter_mut() {
            hour.merged.retain(|merged| merged.joined().all(|id| id != merged.id));
        }
        self
    }
}
