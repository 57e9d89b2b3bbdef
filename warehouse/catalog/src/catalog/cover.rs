//! The cover of a merged object: the exact set of originals whose rows the object holds.
//!
//! A listener names each original with its own name and the number of the segment. So a cover can store ranges of
//! segments:
//!
//! ```text
//! originals   web-7, web-8, web-9, web-12, db-3
//! cover       {"db": [[3, 3]], "web": [[7, 9], [12, 12]]}
//! ```
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// For each listener, sorted and disjoint inclusive ranges of segments.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cover(BTreeMap<String, Vec<(u64, u64)>>);

impl Cover {
    /// Builds a cover from pairs of a listener and a range of segments, which may be in any order.
    pub(crate) fn from_ranges<'l>(ranges: impl IntoIterator<Item = (&'l str, RangeInclusive<u64>)>) -> Cover {
        let mut unsorted = Cover::default();
        for (listener, range) in ranges {
            match unsorted.0.get_mut(listener) {
                Some(known) => known.push(range.into_inner()),
                None => drop(unsorted.0.insert(listener.to_owned(), vec![range.into_inner()])),
            }
        }
        Cover::default().union(&unsorted)
    }

    /// Returns each range of segments with its listener, in the form that [`Cover::from_ranges`] takes.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = (&str, RangeInclusive<u64>)> {
        self.0.iter().flat_map(|(listener, all)| all.iter().map(|(first, last)| (listener.as_str(), *first..=*last)))
    }

    /// True if the cover contains the path's listener and segment. The table and the partition are not compared.
    pub fn contains(&self, path: &ObjectPath) -> bool {
        let Some(ranges) = self.0.get(&path.listener) else { return false };
        let next = ranges.get(ranges.partition_point(|(_, last)| *last < path.segment));
        next.is_some_and(|(first, _)| *first <= path.segment)
    }

    /// A listener's highest segment.
    pub fn last(&self, listener: &str) -> Option<u64> {
        Some(self.0.get(listener)?.last()?.1)
    }

    /// A listener's segments, in order.
    pub(super) fn segments(&self, listener: &str) -> impl Iterator<Item = u64> {
        self.0.get(listener).into_iter().flatten().flat_map(|(first, last)| *first..=*last)
    }

    /// Each listener with its highest segment.
    pub fn listeners(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().filter_map(|(listener, ranges)| Some((listener.as_str(), ranges.last()?.1)))
    }
}

/// Within one hour, a listener and a segment name one object, so these methods treat a cover as a set of objects.
impl Cover {
    /// True if the cover contains no segment.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of segments, over all listeners.
    pub fn len(&self) -> u64 {
        self.0.values().flatten().map(|(first, last)| last.saturating_sub(*first) + 1).sum()
    }

    /// Returns the path that the object of each segment would have in a partition.
    pub fn paths(&self, table: Table, partition: impl Into<Partition>) -> impl Iterator<Item = ObjectPath> {
        let partition = partition.into();
        self.0.iter().flat_map(move |(listener, ranges)| {
            let segments = ranges.iter().flat_map(|(first, last)| *first..=*last);
            segments.map(move |segment| ObjectPath { table, partition, listener: listener.clone(), segment })
        })
    }

    /// Returns a cover with every segment from 0 up to each listener's highest segment in this cover.
    pub(super) fn filled(&self) -> Cover {
        Cover(self.listeners().map(|(listener, last)| (listener.to_owned(), vec![(0, last)])).collect())
    }

    /// True if this cover contains every segment of `other`.
    pub fn includes(&self, other: &Cover) -> bool {
        other.without(self).is_empty()
    }

    /// True if this cover has a segment in common with `other`.
    pub fn overlaps(&self, other: &Cover) -> bool {
        self.without(other) != *self
    }

    /// Returns the segments that are in either cover.
    #[must_use]
    pub fn union(&self, other: &Cover) -> Cover {
        let mut union = self.clone();
        union.insert_all(other);
        union
    }

    /// Like [`Cover::union`], but in place.
    pub(crate) fn insert_all(&mut self, other: &Cover) {
        for (listener, more) in &other.0 {
            let ranges = self.0.entry(listener.clone()).or_default();
            ranges.extend(more);
            ranges.sort_unstable();
            ranges.dedup_by(|(next_first, next_last), (_, last)| {
                let is_joined = *next_first <= last.saturating_add(1);
                if is_joined {
                    *last = (*last).max(*next_last);
                }
                is_joined
            });
        }
    }

    /// Returns the segments that are in both covers.
    #[must_use]
    pub fn intersection(&self, other: &Cover) -> Cover {
        self.without(&self.without(other))
    }

    /// Returns the segments of this cover that `other` lacks.
    #[must_use]
    pub fn without(&self, other: &Cover) -> Cover {
        let mut rest = Cover::default();
        for (listener, ranges) in &self.0 {
            let holes = other.0.get(listener).map_or(&[][..], Vec::as_slice);
            let mut left = Vec::new();
            for (first, last) in ranges.iter().copied() {
                // `next` is the lowest segment of this range that has been neither kept nor removed yet.
                let mut next = Some(first);
                let reached = &holes[holes.partition_point(|(_, hole_last)| *hole_last < first)..];
                for &(hole_first, hole_last) in reached.iter().take_while(|(hole_first, _)| *hole_first <= last) {
                    left.extend(next.filter(|next| *next < hole_first).map(|next| (next, hole_first - 1)));
                    next = hole_last.checked_add(1);
                }
                left.extend(next.filter(|next| *next <= last).map(|next| (next, last)));
            }
            if !left.is_empty() {
                rest.0.insert(listener.clone(), left);
            }
        }
        rest
    }
}

impl<'p> FromIterator<&'p ObjectPath> for Cover {
    fn from_iter<I: IntoIterator<Item = &'p ObjectPath>>(paths: I) -> Cover {
        Cover::from_ranges(paths.into_iter().map(|path| (path.listener.as_str(), path.segment..=path.segment)))
    }
}

/// A hash of the names and sizes of a set of objects, which changes if an object is lost, or rewritten with another
/// size. The hash uses neither ETags nor times, so it survives copying the warehouse to another store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// The number of objects.
    pub objects: u64,
    /// The total size of the objects.
    pub bytes: u64,
    checksum: u32,
}

impl Fingerprint {
    /// Adds an object to the fingerprint. The order of additions does not matter.
    pub fn add(&mut self, path: &ObjectPath, size: u64) {
        let parts = [path.listener.as_bytes(), &path.segment.to_le_bytes(), &size.to_le_bytes()];
        self.objects += 1;
        self.bytes += size;
        self.checksum = self.checksum.wrapping_add(parts.into_iter().fold(0, crc32c::crc32c_append));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::time::Hour;
    use proptest::collection::btree_set;
    use proptest::proptest;
    use std::collections::BTreeSet;

    fn cover<'s>(members: impl IntoIterator<Item = &'s (u8, u64)>) -> Cover {
        let path = |(listener, segment): &(u8, u64)| ObjectPath {
            table: Table::Messages,
            partition: Hour(0).into(),
            listener: listener.to_string(),
            segment: *segment,
        };
        members.into_iter().map(path).collect::<Vec<_>>().iter().collect()
    }

    proptest! {
        #[test]
        fn behaves_like_a_set(a in btree_set((0..2_u8, 0..9_u64), 0..14), b in btree_set((0..2_u8, 0..9_u64), 0..14)) {
            assert_eq!(cover(&a).union(&cover(&b)), cover(a.union(&b)));
            assert_eq!(cover(&a).without(&cover(&b)), cover(a.difference(&b)));
            assert_eq!(cover(&a).overlaps(&cover(&b)), !a.is_disjoint(&b));
            assert_eq!(cover(&a).len(), a.len() as u64);
            let paths: BTreeSet<_> = cover(&a).paths(Table::Messages, Hour(0)).collect();
            assert_eq!(Cover::from_iter(&paths), cover(&a));
        }
    }
}
