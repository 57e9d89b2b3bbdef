//! The *register* of a listener name: a list, kept in the warehouse, of the latest segment numbers that were stored
//! under the name, and of each segment's content. The register keeps a restored or cloned data directory from
//! overwriting stored rows; `admit` explains how.
//!
//! An entry is an empty object, `_owners/.segments/<name>/<number>-<fingerprint>`, that is written before the segment's
//! objects. The entry outlives those objects, so a number stays used after they are merged. Entries are never
//! overwritten with other content, so the store needs no conditional writes.
use super::put::{ObjectWriter, is_denied};
use crate::SinkError;
use futures::{TryStreamExt, stream};
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use object_store::{Error, ObjectStore};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The directory of the registers. It cannot clash with a listener's claim, since no listener's name begins with a dot.
const DIRECTORY: &str = "_owners/.segments";
/// The suffix of an entry for a segment that a copy of the data directory stores under another name.
const ELSEWHERE: &str = ".elsewhere";
/// How many segment numbers below the highest keep their entries.
pub(super) const KEPT: u64 = 64;
/// The most entries that are deleted after storing one segment. More than one, so that a backlog shrinks.
const DELETES_MAX: usize = 4;
/// The time limit for searching whole tables for a name's objects. A large warehouse is searched only in part.
const SEARCH_TIME: Duration = Duration::from_millis(1_500);

/// Identifies the content of a journal segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// A random number for each journal file. Only copies of the same file share it, whatever their lengths.
    pub salt: u64,
    /// The file's length.
    pub bytes: u64,
    /// The checksum of everything that determines the segment's rows.
    pub checksum: u32,
}

/// A segment that is stored, or about to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    pub segment: u64,
    pub fingerprint: Fingerprint,
    /// Whether the segment is stored under another name, and so does not use up its number under this name.
    pub is_elsewhere: bool,
}

impl Entry {
    fn file_name(&self) -> String {
        let Fingerprint { salt, bytes, checksum } = self.fingerprint;
        let suffix = if self.is_elsewhere { ELSEWHERE } else { "" };
        format!("{:020}-{salt:016x}-{bytes}-{checksum:08x}{suffix}", self.segment)
    }

    fn parse(name: &str) -> Option<Entry> {
        // `file_name` writes `SEGMENT-SALT-BYTES-CHECKSUM`, with the salt and the checksum in hexadecimal.
        let stem = name.strip_suffix(ELSEWHERE);
        let mut parts = stem.unwrap_or(name).split('-');
        let segment = parts.next()?.parse().ok()?;
        let salt = u64::from_str_radix(parts.next()?, 16).ok()?;
        let bytes = parts.next()?.parse().ok()?;
        let checksum = u32::from_str_radix(parts.next()?, 16).ok()?;
        Some(Entry { segment, fingerprint: Fingerprint { salt, bytes, checksum }, is_elsewhere: stem.is_some() })
    }
}

/// The highest segment number that these entries mark as used.
pub(super) fn highest(entries: &[Entry]) -> Option<u64> {
    entries.iter().filter(|entry| !entry.is_elsewhere).map(|entry| entry.segment).max()
}

/// The register of one listener name in a warehouse.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Register<'a> {
    pub writer: &'a ObjectWriter,
    pub name: &'a str,
}

impl Register<'_> {
    fn key(&self, file_name: &str) -> String {
        format!("{DIRECTORY}/{}/{file_name}", self.name)
    }

    /// Lists the entries from shortly before `segment` onwards. Returns `None` if the credentials may not list them.
    pub(super) async fn around(&self, segment: u64) -> Result<Option<Vec<Entry>>, SinkError> {
        let store = self.writer.store();
        let directory = store.path(&format!("{DIRECTORY}/{}", self.name));
        // Start the listing at an offset, because old entries pile up where deletes are denied.
        let first = store.path(&self.key(&format!("{:020}", segment.saturating_sub(2 * KEPT))));
        let listing = store.objects.list_with_offset(Some(&directory), &first);
        let entries = listing.try_filter_map(async |object| Ok(object.location.filename().and_then(Entry::parse)));
        match self.writer.in_time(entries.try_collect()).await? {
            Ok(entries) => Ok(Some(entries)),
            Err(error) if is_denied(&error) => Ok(None),
            Err(error) => Err(SinkError::retry(error)),
        }
    }

    /// Adds an entry. Does nothing if the credentials may write only to the tables.
    pub(super) async fn enter(&self, entry: &Entry) -> Result<(), SinkError> {
        self.writer.put_if_allowed(&self.key(&entry.file_name())).await
    }

    /// Tries to delete the `entries` that are more than [`KEPT`] below the highest.
    pub(super) async fn prune(&self, entries: &[Entry]) {
        let first_kept = highest(entries).unwrap_or_default().saturating_sub(KEPT);
        for entry in entries.iter().filter(|entry| entry.segment < first_kept).take(DELETES_MAX) {
            let key = self.key(&entry.file_name());
            if !matches!(self.writer.in_time(self.writer.delete(&key)).await, Ok(Ok(()))) {
                return;
            }
        }
    }

    /// Searches the tables, for a limited time, for this name's objects with a segment above `last`. The search is
    /// needed because earlier releases made no entries.
    pub(crate) async fn finds_objects_above(&self, last: u64) -> Result<bool, Error> {
        if self.has_recent_objects_above(last).await? {
            return Ok(true);
        }
        tokio::time::timeout(SEARCH_TIME, self.has_objects_above(last)).await.unwrap_or(Ok(false))
    }

    /// Whether any table has an object of this name with a segment above `last`, in the current hour or the previous
    /// one.
    pub(crate) async fn has_recent_objects_above(&self, last: u64) -> Result<bool, Error> {
        let now = Hour::of(chrono::Utc::now().timestamp_micros());
        let in_hour = |hour| Table::ALL.map(|table| format!("{}/{}", table.name(), Partition::Hour(hour).folder()));
        self.search(last, &[in_hour(now), in_hour(Hour(now.0 - 1))].concat()).await
    }

    /// Whether any table has an object of this name with a segment above `last`.
    pub(crate) async fn has_objects_above(&self, last: u64) -> Result<bool, Error> {
        self.search(last, &Table::ALL.map(|table| table.name().to_owned())).await
    }

    /// Whether any of the `directories` has an object of this name with a segment above `last`. Lists them all at once.
    async fn search(&self, last: u64, directories: &[String]) -> Result<bool, Error> {
        let store = self.writer.store();
        let listings: Vec<_> = directories.iter().map(|key| store.objects.list(Some(&store.path(key)))).collect();
        let mut objects = stream::select_all(listings);
        while let Some(object) = objects.try_next().await? {
            let path = ObjectPath::parse(self.writer.key_of(&object));
            if path.is_some_and(|path| path.listener == self.name && path.segment > last) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
