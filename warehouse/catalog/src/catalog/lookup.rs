//! Finds merged objects and their inputs in an hour's listing. A large fleet has thousands of them in tens of thousands
//! of objects, so a reader cannot search the whole listing for each.
use super::manifest::{Merged, fingerprint};
use crate::layout::{Kind, MergedId};
use crate::storage::Listed;
use std::collections::{BTreeMap, HashMap};

/// An index of a listing.
#[derive(Default)]
pub(crate) struct Lookup<'l> {
    /// Each listener's objects, sorted by segment.
    by_listener: HashMap<&'l str, Vec<&'l Listed>>,
    replacements: BTreeMap<MergedId, &'l Listed>,
}

impl<'l> Lookup<'l> {
    pub(crate) fn new(listing: &'l [Listed]) -> Lookup<'l> {
        let mut lookup = Lookup::default();
        for object in listing {
            lookup.by_listener.entry(&object.path.listener).or_default().push(object);
            if let Kind::Replacement(id) = Kind::from(&object.path) {
                lookup.replacements.entry(id).or_insert(object);
            }
        }
        lookup.by_listener.values_mut().for_each(|objects| objects.sort_by_key(|object| object.path.segment));
        lookup
    }

    /// Like [`Merged::is_intact`].
    pub(crate) fn is_intact(&self, merged: &Merged) -> bool {
        let inputs = merged.cover.ranges().flat_map(|(listener, segments)| {
            let objects = self.by_listener.get(listener).map_or(&[][..], Vec::as_slice);
            let first = objects.partition_point(|object| object.path.segment < *segments.start());
            objects[first..].iter().copied().take_while(move |object| segments.contains(&object.path.segment))
        });
        fingerprint(inputs) == merged.inputs
    }

    /// Like [`Merged::replacement_in`].
    pub(crate) fn replacement(&self, merged: &Merged) -> Option<&'l Listed> {
        self.replacements.get(&merged.id).copied()
    }
}
