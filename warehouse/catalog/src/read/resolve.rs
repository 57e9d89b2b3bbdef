//! The rule that gives each row of an hour exactly once: from its manifest, its listing and the hot rows to objects.
use crate::catalog::{HourState, Manifest, Merged, State};
use crate::error::{Error, Result};
use crate::layout::{Kind, Side};
use crate::storage::{Listed, Storage};
use chrono::DateTime;
use metlog_model::object_path::ObjectPath;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use object_store::ObjectMeta;
use std::collections::BTreeMap;

/// The rows that a query takes from running listeners rather than from the store: for each listener's name, those of one
/// segment and all later ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Hot(BTreeMap<String, u64>);

impl Hot {
    /// True if all of `other`'s rows are among these.
    pub fn includes(&self, other: &Hot) -> bool {
        other.0.iter().all(|(listener, segment)| self.contains(listener, *segment))
    }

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
    /// Its partition and a unique name. A merged object need not be stored under this path.
    pub path: ObjectPath,
    /// Where it is stored, and its size.
    pub meta: ObjectMeta,
    /// The side objects of a merged object.
    pub sides: Vec<(Side, ObjectMeta)>,
    /// True if `meta` names a summary, rollup or daily object, which a query reads in place of other objects.
    pub is_summary: bool,
}

impl Object {
    /// Its side object of this kind, if it has one.
    pub fn side(&self, kind: Side) -> Option<&ObjectMeta> {
        self.sides.iter().find(|(side, _)| *side == kind).map(|(_, meta)| meta)
    }

    /// True if the compactor wrote it, from one or more originals.
    pub fn is_merged(&self) -> bool {
        Kind::from(&self.path) != Kind::Original
    }
}

impl From<&Listed> for Object {
    fn from(listed: &Listed) -> Object {
        Object { path: listed.path.clone(), meta: listed.meta.clone(), sides: Vec::new(), is_summary: false }
    }
}

/// One reader's way of choosing a table's objects.
#[derive(Debug, Clone, Copy)]
pub struct Resolver<'r> {
    pub storage: &'r Storage,
    pub table: Table,
    pub hot: Option<&'r Hot>,
}

impl Resolver<'_> {
    pub fn is_hot(&self, path: &ObjectPath) -> bool {
        self.hot.is_some_and(|hot| hot.contains(&path.listener, path.segment))
    }

    pub fn has_hot_rows(&self, merged: &Merged) -> bool {
        let mut first_segments = self.hot.into_iter().flat_map(|hot| &hot.0);
        first_segments.any(|(listener, first)| merged.cover.last(listener).is_some_and(|last| last >= *first))
    }

    /// The copy of a merged object.
    pub fn copy(&self, hour: Hour, merged: &Merged) -> Object {
        self.stored_at(hour, merged, self.meta(merged, &merged.id.copy_key(self.table, hour), merged.size))
    }

    /// A merged object of a sealed hour.
    pub fn sealed(&self, hour: Hour, state: &HourState, merged: &Merged) -> Object {
        let Some(replacement) = state.sealed_replacements.iter().find(|it| it.id == merged.id) else {
            return self.copy(hour, merged);
        };
        let meta = self.meta(merged, &merged.id.path(self.table, hour).key(), replacement.size);
        self.stored_at(hour, merged, ObjectMeta { e_tag: Some(replacement.e_tag.clone()), ..meta })
    }

    /// A merged object, given its copy or its replacement.
    pub fn stored_at(&self, hour: Hour, merged: &Merged, meta: ObjectMeta) -> Object {
        let sides = merged.stored_sides(self.table).filter(|(_, stored)| stored.describes(&meta));
        let sides = sides.map(|(side, it)| (side, self.meta(merged, &side.key(self.table, hour, it.id), it.size)));
        Object { path: merged.id.path(self.table, hour), sides: sides.collect(), meta, is_summary: false }
    }

    fn meta(&self, merged: &Merged, key: &str, size: u64) -> ObjectMeta {
        let last_modified = DateTime::from_timestamp_micros(merged.created_at).unwrap_or_default();
        ObjectMeta { location: self.storage.path(key), last_modified, size, e_tag: None, version: None }
    }

    /// The objects to read for an hour. The hour's epoch must not have changed between reading `manifest` and the end of
    /// `listing`. Copies that are not `is_usable` give way to their inputs.
    pub fn resolve(
        &self,
        manifest: &Manifest,
        hour: Hour,
        listing: &[Listed],
        is_usable: impl Fn(&Merged) -> bool,
    ) -> Result<Vec<Object>> {
        let mut objects = Vec::new();
        let mut used = Vec::new();
        for merged in &manifest.hour(hour).merged {
            let object = match merged.state {
                State::Copy if self.has_hot_rows(merged) || !is_usable(merged) || !merged.is_intact(listing) => {
                    continue;
                }
                State::Copy | State::Replacing => self.copy(hour, merged),
                State::Replaced => match merged.replacement_in(listing) {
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
        for listed in listing {
            let is_hidden = match Kind::from(&listed.path) {
                Kind::Original => self.is_hot(&listed.path) || used.iter().any(|it| it.cover.contains(&listed.path)),
                Kind::Replacement(id) => {
                    used.iter().any(|merged| merged.id == id || merged.cover.contains(&listed.path))
                }
                Kind::Guard(id) if id.version() <= manifest.version => true,
                Kind::Guard(_) => return Err(Error::UnknownGuard(listed.path.key())),
            };
            if !is_hidden {
                objects.push(listed.into());
            }
        }
        Ok(objects)
    }
}
