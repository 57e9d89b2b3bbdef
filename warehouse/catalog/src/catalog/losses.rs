//! An hour's *losses*, as the day's manifest records them. A loss is an object that is missing, damaged or *doubled*. A
//! doubled object repeats some rows of another object.
//!
//! The manifest keeps a loss until the object is back, or the operator accepts the loss.
use super::{Cover, Manifest, Merged, version_of};
use crate::loss::{Defect, Loss};
use crate::storage::Listed;
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The losses of one hour.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Losses {
    /// The objects that should exist and do not.
    pub missing: Cover,
    /// The damaged objects by key, each with the [version](super::version_of) that is damaged.
    pub damaged: BTreeMap<String, u32>,
    /// The doubled objects. Each is a merged object in the table that shares only some of its inputs with another
    /// merged object, as can happen after a restore. Queries skip a doubled object to avoid duplicate rows, and so miss
    /// the rows that only it has.
    pub doubled: Cover,
    /// The manifest's entries for merged objects that are lost, or whose inputs are lost. The entries are kept so that
    /// a repair can find the rows elsewhere: in the object's copy outside the table, or in a daily object.
    pub merged: Vec<Merged>,
}

impl Losses {
    /// True if nothing is lost.
    pub fn is_empty(&self) -> bool {
        self.missing.is_empty() && self.damaged.is_empty() && self.doubled.is_empty()
    }

    /// True if this very version of an object was found damaged.
    pub fn is_damaged(&self, object: &Listed) -> bool {
        !self.damaged.is_empty() && self.damaged.get(&object.path.key()) == Some(&version_of(&object.meta))
    }

    /// Marks this version of an object as damaged.
    pub fn note_damaged(&mut self, object: &Listed) {
        self.damaged.insert(object.path.key(), version_of(&object.meta));
    }

    pub(super) fn damaged_paths(&self) -> Vec<ObjectPath> {
        self.damaged.keys().filter_map(|key| ObjectPath::parse(key)).collect()
    }

    /// Stops counting the objects in `gone` as missing. Keeps an entry in `merged` only if its object, or one of its
    /// inputs, is still missing or damaged.
    pub fn forget(&mut self, gone: &Cover, table: Table, hour: Hour) {
        self.missing = self.missing.without(gone);
        let left = self.missing.union(&self.damaged_paths().iter().collect());
        self.merged.retain(|merged| left.contains(&merged.id.path(table, hour)) || merged.cover.overlaps(&left));
    }

    /// The number of losses.
    pub fn count(&self) -> u64 {
        self.missing.len() + self.damaged.len() as u64 + self.doubled.len()
    }

    /// Each loss, with the path that its object has in this partition.
    pub fn iter(&self, table: Table, partition: impl Into<Partition>) -> impl Iterator<Item = Loss> {
        let partition: Partition = partition.into();
        let damaged = self.damaged_paths().into_iter().map(|path| Loss { path, defect: Defect::Damaged });
        let missing = self.missing.paths(table, partition).map(|path| Loss { path, defect: Defect::Missing });
        let doubled = self.doubled.paths(table, partition).map(|path| Loss { path, defect: Defect::Doubled });
        damaged.chain(missing).chain(doubled)
    }
}

impl Manifest {
    /// True if any hour of the day has a loss.
    pub fn has_losses(&self) -> bool {
        self.hours.iter().any(|hour| !hour.losses.is_empty())
    }

    pub(super) fn lost(&self) -> impl Iterator<Item = &Merged> {
        self.hours.iter().flat_map(|hour| &hour.losses.merged)
    }
}
