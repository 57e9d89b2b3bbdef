//! Chooses the objects to read for one hour, from the manifest, the listing and the hot rows, so that each row is read
//! exactly once.
//!
//! | object | is read |
//! |---|---|
//! | a copy | if all its inputs are listed unchanged, and none is hot |
//! | a merged object that is replacing or has replaced its inputs | always; a hot input is an error |
//! | an original | unless it is hot, or in the cover of a merged object that is read |
//! | a guard | never; a guard that is newer than the manifest is an error |
use crate::catalog::{Contents, Defect, HourState, Loss, Manifest, Merged, State};
use crate::error::{Error, Result};
use crate::layout::{Kind, MergedId, Side};
use crate::storage::{Listed, Storage};
use chrono::DateTime;
use metlog_model::object_path::ObjectPath;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use object_store::ObjectMeta;
use std::collections::{BTreeMap, BTreeSet};

/// A reader names at most this many of an hour's losses.
pub(super) const LOSSES_MAX: usize = 16;

/// The rows that a query takes from running listeners rather than from the store. For each listener, this map has the
/// first segment whose rows the query takes from the listener.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Hot(BTreeMap<String, u64>);

impl Hot {
    /// True if the query has all the rows that `other` names.
    pub fn includes(&self, other: &Hot) -> bool {
        other.0.iter().all(|(listener, segment)| self.contains(listener, *segment))
    }

    /// True if the query already has the rows of this segment.
    pub fn contains(&self, listener: &str, segment: u64) -> bool {
        self.0.get(listener).is_some_and(|first| segment >= *first)
    }
}

impl FromIterator<(String, u64)> for Hot {
    fn from_iter<I: IntoIterator<Item = (String, u64)>>(first_segments: I) -> Hot {
        Hot(first_segments.into_iter().collect())
    }
}

/// An object to read.
#[derive(Debug, Clone, PartialEq)]
pub struct Object {
    /// The object's partition and a unique name. A merged object need not be stored under this path.
    pub path: ObjectPath,
    /// Where the object is stored, and its size.
    pub meta: ObjectMeta,
    /// The side objects of a merged object.
    pub sides: Vec<(Side, ObjectMeta)>,
    /// True if `meta` names a summary, rollup or daily object, which a query reads in place of other objects.
    pub is_summary: bool,
}

impl Object {
    /// Returns the side object of this kind, if there is one.
    pub fn side(&self, kind: Side) -> Option<&ObjectMeta> {
        self.sides.iter().find(|(side, _)| *side == kind).map(|(_, meta)| meta)
    }

    /// True if the compactor wrote the object, from one or more originals.
    pub fn is_merged(&self) -> bool {
        Kind::from(&self.path) != Kind::Original
    }
}

impl From<&Listed> for Object {
    fn from(listed: &Listed) -> Object {
        Object { path: listed.path.clone(), meta: listed.meta.clone(), sides: Vec::new(), is_summary: false }
    }
}

/// The objects that a query must read, and the losses.
#[derive(Debug, Default)]
pub struct FoundObjects {
    /// The objects to read, sorted by path.
    pub objects: Vec<Object>,
    /// At least one loss of each hour that has any. If the list is not empty, `objects` may lack or repeat rows.
    pub losses: Vec<Loss>,
    /// The row counts and time ranges of `objects`, as far as the catalog knows them.
    pub contents: BTreeMap<ObjectPath, Contents>,
}

impl FoundObjects {
    pub(super) fn append(&mut self, other: FoundObjects) {
        self.objects.extend(other.objects);
        self.losses.extend(other.losses);
        self.contents.extend(other.contents);
    }
}

/// Chooses a table's objects for one query.
#[derive(Debug, Clone, Copy)]
pub struct Resolver<'r> {
    /// The warehouse that holds the table.
    pub storage: &'r Storage,
    /// The table whose objects are chosen.
    pub table: Table,
    /// The segments that the query has from listeners, if any.
    pub hot: Option<&'r Hot>,
}

impl Resolver<'_> {
    /// True if the query already has this object's rows from a listener.
    pub fn is_hot(&self, path: &ObjectPath) -> bool {
        self.hot.is_some_and(|hot| hot.contains(&path.listener, path.segment))
    }

    /// True if the query has some of a merged object's rows from a listener.
    pub fn has_hot_rows(&self, merged: &Merged) -> bool {
        let Some(hot) = self.hot else { return false };
        merged.cover.listeners().any(|(listener, last)| hot.0.get(listener).is_some_and(|first| last >= *first))
    }

    /// Builds the [`Object`] with which a query reads a merged object's copy outside the table.
    pub fn copy(&self, hour: Hour, merged: &Merged) -> Object {
        self.stored_at(hour, merged, self.meta(merged.created_at, &merged.id.copy_key(self.table, hour), merged.size))
    }

    /// Returns the objects of a sealed hour, without a listing.
    pub(super) fn sealed(&self, hour: Hour, state: &HourState) -> FoundObjects {
        let mut objects = Vec::new();
        let replacements = state.sealed_versions();
        for sealed in &state.sealed_objects {
            let listener = sealed.listener.clone();
            let path = ObjectPath { table: self.table, partition: hour.into(), listener, segment: sealed.segment };
            if Kind::from(&path) == Kind::Original && !self.is_hot(&path) {
                let meta = ObjectMeta { e_tag: Some(sealed.e_tag.clone()), ..self.meta(0, &path.key(), sealed.size) };
                objects.push(Object { path, meta, sides: Vec::new(), is_summary: false });
            }
        }
        for merged in &state.merged {
            objects.push(match replacements.get(&merged.id) {
                Some((size, e_tag)) => {
                    let meta = self.meta(merged.created_at, &merged.id.path(self.table, hour).key(), *size);
                    self.stored_at(hour, merged, ObjectMeta { e_tag: Some((*e_tag).to_owned()), ..meta })
                }
                None => self.copy(hour, merged),
            });
        }
        self.with_contents(state, objects, Vec::new())
    }

    fn with_contents(&self, state: &HourState, objects: Vec<Object>, losses: Vec<Loss>) -> FoundObjects {
        let entry = |Object { path, meta, .. }: &Object| {
            let contents = state.contents(self.storage.key(&meta.location), meta.size)?;
            Some((path.clone(), contents))
        };
        // A damaged object may no longer have what its footer once said.
        let contents = objects.iter().filter(|_| state.losses.damaged.is_empty()).filter_map(entry).collect();
        FoundObjects { objects, losses, contents }
    }

    /// Builds the [`Object`] for a merged object whose copy or replacement is `meta`. The side objects are left out if
    /// the size has changed, because the object has then been rewritten.
    pub fn stored_at(&self, hour: Hour, merged: &Merged, meta: ObjectMeta) -> Object {
        let sides = merged.stored_sides(self.table).filter(|_| meta.size == merged.size);
        let sides =
            sides.map(|(side, it)| (side, self.meta(merged.created_at, &side.key(self.table, hour, it.id), it.size)));
        Object { path: merged.id.path(self.table, hour), sides: sides.collect(), meta, is_summary: false }
    }

    /// Describes a file from what the catalog records, without asking the store.
    pub(super) fn meta(&self, created_at: i64, key: &str, size: u64) -> ObjectMeta {
        let last_modified = DateTime::from_timestamp_micros(created_at).unwrap_or_default();
        ObjectMeta { location: self.storage.path(key), last_modified, size, e_tag: None, version: None }
    }

    /// Returns the objects and losses of an hour, given its `state` in the manifest `version`, and a listing that
    /// includes empty objects. No replacement may have started between reading the manifest and the end of the listing,
    /// which the caller checks by the hour's `epoch`.
    ///
    /// `unknown` has the merged objects that are listed but not in the manifest, and `is_usable` tells whether a merged
    /// object's copy can be read.
    pub(super) fn find(
        &self,
        (hour, version): (Hour, u64),
        mut state: HourState,
        mut listing: Vec<Listed>,
        unknown: Vec<Merged>,
        is_usable: impl Fn(&Merged) -> bool,
    ) -> Result<FoundObjects> {
        let is_original = |object: &Listed| Kind::from(&object.path) == Kind::Original;
        // A query still reads what it can of damaged objects.
        let damaged: Vec<Listed> = listing.iter().filter(|it| state.losses.is_damaged(it)).cloned().collect();
        // A replacement from an earlier release has no cover in its footer, so it may repeat the listed originals. Only
        // a comparison of rows can tell, which is left to the compactor. Until then, report the replacement as a loss.
        let has_originals = listing.iter().any(is_original);
        let doubtful = unknown.iter().filter(|merged| has_originals && !merged.knows_originals());
        let doubtful = doubtful.map(|merged| Loss { path: merged.id.path(self.table, hour), defect: Defect::Doubled });
        let mut losses: Vec<Loss> = doubtful.collect();
        state.survey((self.table, hour), &mut listing, unknown, &is_usable);
        let mut objects = self.choose(&state, version, hour, &listing, is_usable)?;
        for object in damaged.iter().filter(|it| it.meta.size > 0 && state.losses.is_damaged(it)) {
            let is_read = match is_original(object) {
                true => !self.is_hot(&object.path),
                false => self.has_only_copy_of_rows(object, &state, &objects),
            };
            objects.extend(is_read.then(|| Object::from(object)));
        }
        losses.extend(state.losses.iter(self.table, hour).filter(|loss| !self.is_hot(&loss.path)).take(LOSSES_MAX));
        Ok(self.with_contents(&state, objects, losses))
    }

    /// True if a damaged replacement is worth reading: the object has its full size, and none of its rows are hot, in
    /// another merged object, or in the `chosen` objects.
    fn has_only_copy_of_rows(&self, damaged: &Listed, state: &HourState, chosen: &[Object]) -> bool {
        let is_itself = |merged: &&Merged| Kind::from(&damaged.path) == Kind::Replacement(merged.id);
        let Some(merged) = state.losses.merged.iter().find(is_itself) else { return false };
        let size = state.checked.get(&damaged.path.key()).map_or(merged.size, |checked| checked.size);
        let mut others = state.merged.iter().chain(&state.losses.merged).filter(|other| !is_itself(other));
        damaged.meta.size == size
            && !self.has_hot_rows(merged)
            && !others.any(|other| other.cover.overlaps(&merged.cover))
            && !chosen.iter().any(|object| merged.cover.contains(&object.path))
    }

    /// Returns the objects to read for an hour whose state in `manifest` is up to date with `listing`. If `is_usable`
    /// rejects a copy, its inputs are read instead.
    pub fn resolve(
        &self,
        manifest: &Manifest,
        hour: Hour,
        listing: &[Listed],
        is_usable: impl Fn(&Merged) -> bool,
    ) -> Result<Vec<Object>> {
        self.choose(manifest.hour(hour), manifest.version, hour, listing, is_usable)
    }

    /// Applies the table at the top of this file to one hour's listing.
    fn choose(
        &self,
        state: &HourState,
        version: u64,
        hour: Hour,
        listing: &[Listed],
        is_usable: impl Fn(&Merged) -> bool,
    ) -> Result<Vec<Object>> {
        let mut objects = Vec::new();
        let mut used = Vec::new();
        for merged in &state.merged {
            let object = match merged.state {
                State::Copy if self.has_hot_rows(merged) || !is_usable(merged) || !merged.is_intact(listing) => {
                    continue;
                }
                State::Copy => self.copy(hour, merged),
                State::Replacing if is_usable(merged) => self.copy(hour, merged),
                State::Replacing | State::Replaced => match merged.replacement_in(listing) {
                    Some(listed) => self.stored_at(hour, merged, listed.meta.clone()),
                    None => continue,
                },
            };
            if self.has_hot_rows(merged) {
                return Err(Error::Redelivery(self.table));
            }
            objects.push(object);
            used.push(merged);
        }
        let covered = Merged::joint_cover(used.iter().copied());
        let used_ids: BTreeSet<MergedId> = used.iter().map(|merged| merged.id).collect();
        for listed in listing {
            let is_hidden = match Kind::from(&listed.path) {
                Kind::Original => self.is_hot(&listed.path) || covered.contains(&listed.path),
                Kind::Replacement(id) => used_ids.contains(&id) || covered.contains(&listed.path),
                Kind::Guard(id) if id.version() <= version || used.iter().any(|it| it.holds(id)) => true,
                Kind::Guard(_) => return Err(Error::UnknownGuard(listed.path.key())),
            };
            if !is_hidden && listed.meta.size > 0 {
                objects.push(listed.into());
            }
        }
        Ok(objects)
    }
}
