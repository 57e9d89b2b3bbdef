//! The exact set of originals whose rows a merged object holds.
use metlog_model::object_path::ObjectPath;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// For each listener, sorted and disjoint inclusive ranges of segments.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cover(BTreeMap<String, Vec<(u64, u64)>>);

impl Cover {
    pub fn contains(&self, path: &ObjectPath) -> bool {
        let Some(ranges) = self.0.get(&path.listener) else { return false };
        let next = ranges.get(ranges.partition_point(|(_, last)| *last < path.segment));
        next.is_some_and(|(first, _)| *first <= path.segment)
    }

    /// A listener's highest segment.
    pub fn last(&self, listener: &str) -> Option<u64> {
        Some(self.0.get(listener)?.last()?.1)
    }

    /// Each listener with its highest segment.
    pub fn listeners(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().filter_map(|(listener, ranges)| Some((listener.as_str(), ranges.last()?.1)))
    }
}

impl<'p> FromIterator<&'p ObjectPath> for Cover {
    fn from_iter<I: IntoIterator<Item = &'p ObjectPath>>(paths: I) -> Cover {
        let mut paths: Vec<_> = paths.into_iter().collect();
        paths.sort();
        let mut cover = Cover::default();
        for path in paths {
            let ranges = cover.0.entry(path.listener.clone()).or_default();
            match ranges.last_mut() {
                Some((_, last)) if path.segment - *last <= 1 => *last = path.segment,
                _ => ranges.push((path.segment, path.segment)),
            }
        }
        cover
    }
}

/// Detects that a set of originals has lost a member, or that one was rewritten. It uses neither ETags nor times, so it
/// survives copying the warehouse to another store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    pub objects: u64,
    pub bytes: u64,
    checksum: u32,
}

impl Fingerprint {
    pub fn add(&mut self, path: &ObjectPath, size: u64) {
        let parts = [path.listener.as_bytes(), &path.segment.to_le_bytes(), &size.to_le_bytes()];
        self.objects += 1;
        self.bytes += size;
        self.checksum = self.checksum.wrapping_add(parts.into_iter().fold(0, crc32c::crc32c_append));
    }
}
