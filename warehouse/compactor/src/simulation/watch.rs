//! Checks, at each write to the simulated store, two properties on which other engines rely:
//!
//! - All files of the newest Iceberg snapshot exist.
//! - An object with rows never changes its bytes, because engines cache objects by path.
use bytes::Bytes;
use object_store::ObjectMeta;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The URL under which the simulated warehouse is exported.
pub(super) const URL: &str = "s3://simulation";

type Objects = BTreeMap<String, (ObjectMeta, Bytes)>;

#[derive(Debug, Default)]
pub(super) struct Watch {
    /// The bytes that each path had when it first held an undamaged object.
    pub(super) first_bytes: BTreeMap<String, Bytes>,
    version: u64,
    /// The data files of the newest version.
    snapshot: BTreeSet<String>,
    /// The number of data files that have left the snapshot and then been deleted.
    pub(super) released: u64,
    ever_exported: BTreeSet<String>,
    /// The paths whose bytes have changed, each of which is a violation.
    pub(super) changed_paths: Vec<String>,
    /// The files that were missing while the newest snapshot named them.
    pub(super) missing_files: Vec<String>,
}

impl Watch {
    /// Checks a write that is about to happen. `bytes` is `None` for a delete.
    pub(super) fn see(&mut self, objects: &Objects, key: &str, bytes: Option<&Bytes>) {
        let Some(bytes) = bytes else {
            if self.snapshot.contains(key) && objects.contains_key(key) {
                self.missing_files.push(key.to_owned());
            }
            self.released += u64::from(self.ever_exported.remove(key));
            return;
        };
        let has_rows =
            ["messages/", "merged/messages/", "iceberg/messages/links/"].iter().any(|it| key.starts_with(it));
        if has_rows
            && bytes.first() == Some(&0)
            && self.first_bytes.entry(key.to_owned()).or_insert(bytes.clone()) != bytes
        {
            self.changed_paths.push(key.to_owned());
        }
        let version = key.strip_prefix("iceberg/messages/metadata/v").and_then(|it| it.strip_suffix(".metadata.json"));
        if let Some(version) = version.and_then(|number| number.parse().ok()).filter(|number| *number > self.version) {
            let files = data_files(objects, bytes);
            self.missing_files
                .extend(files.difference(&self.snapshot).filter(|key| !objects.contains_key(*key)).cloned());
            self.ever_exported.extend(files.iter().cloned());
            self.snapshot = files;
            self.version = version;
        }
    }
}

/// Follows the paths from a version's metadata to its data files. The Avro files are not compressed, so a text search
/// finds the paths.
fn data_files(objects: &Objects, metadata: &[u8]) -> BTreeSet<String> {
    let metadata: Value = serde_json::from_slice(metadata).unwrap();
    let named = |key: &str, ending: &str| -> Vec<String> {
        let content = String::from_utf8_lossy(&objects[key].1).into_owned();
        let paths = content.split(URL).skip(1).filter_map(|rest| Some(&rest[1..rest.find(ending)? + ending.len()]));
        paths.map(str::to_owned).collect()
    };
    let list = &metadata["snapshots"][0]["manifest-list"].as_str().unwrap()[URL.len() + 1..];
    named(list, ".avro").iter().flat_map(|manifest| named(manifest, ".parquet")).collect()
}
