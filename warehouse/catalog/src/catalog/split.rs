//! The *split* of a large manifest: a second file with the same content, from which a reader can fetch single hours.
//!
//! ```text
//! checksum   of the root, 8 bytes
//! root       the outline, and the position and checksum of each part
//! 24 parts   each hour's objects, without covers
//! 24 parts   each hour's whole state, with covers
//! ```
//!
//! The root and each part are JSON in a zstd frame. The [`Outline`] has the totals of each hour.
//!
//! **Invariant.** A split is made from one stored manifest alone, and the split's name has a checksum of that file's
//! size and ETag. Readers use a split only if that checksum matches the manifest's file as listed, so the two cannot
//! disagree. If the split is missing or damaged, readers use the manifest instead.
use super::cover::Cover;
use super::manifest::{HourState, Manifest, Merged};
use super::outline::Outline;
use crate::error::{Error, Result};
use crate::layout::{Day, SplitName};
use crate::storage::Storage;
use bytes::Bytes;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use object_store::ObjectMeta;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::Range;
use twox_hash::XxHash64;

/// zstd's fastest usual level, because a busy day's split is written again each time that objects have been merged.
const COMPRESSION_LEVEL: i32 = 1;

/// How much of an hour's state is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// Only the objects, perhaps without covers. That is enough if the manifest is known to name all the hour's
    /// objects, so that the reader does not list the hour's directory.
    Objects,
    /// The whole state, which is needed to compare the hour with a listing.
    Covers,
}

#[derive(Serialize, Deserialize)]
struct Root {
    outline: Outline,
    objects: [HourLocation; 24],
    covers: [HourLocation; 24],
}

/// Where an hour's state is stored in a split.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct HourLocation {
    /// The part's offset, counted from the end of the root.
    start: u64,
    end: u64,
    /// The hash of the compressed part. The hash is also the part's key in the cache, since most hours stay the same in
    /// the next version of the manifest.
    pub(super) checksum: u64,
    /// The size of the uncompressed JSON.
    pub(super) plain_bytes: u64,
}

/// A split whose root has been read.
#[derive(Debug)]
pub(super) struct Split {
    meta: ObjectMeta,
    root_bytes: u64,
    objects: Vec<HourLocation>,
    covers: Vec<HourLocation>,
}

/// Stores the split of a manifest, which must not have changed since it was loaded or committed.
pub async fn write_split(storage: &Storage, table: Table, day: Day, manifest: &Manifest) -> Result<()> {
    let Some(stored_as) = manifest.stored_as else { return Ok(()) };
    let invalid = |error: io::Error| Error::Manifest { key: day.date(), reason: error.to_string() };
    let (mut content, parts) = encode(table, day, manifest, stored_as).map_err(invalid)?;
    let name = SplitName { day, version: manifest.version, stored_as, root_bytes: content.len() as u64 };
    content.extend(parts);
    storage.put(&name.key(table), content.into()).await
}

/// Returns the encoded root, including its checksum, and the encoded parts.
fn encode(table: Table, day: Day, manifest: &Manifest, stored_as: u32) -> io::Result<(Vec<u8>, Vec<u8>)> {
    let outline = Outline::new(table, day, manifest);
    let mut root = Root { outline, objects: Default::default(), covers: Default::default() };
    let mut parts = Vec::new();
    for (part, hour) in root.objects.iter_mut().zip(day.hours()) {
        *part = append(&mut parts, &without_covers(manifest.hour(hour)))?;
    }
    for (part, hour) in root.covers.iter_mut().zip(day.hours()) {
        *part = append(&mut parts, manifest.hour(hour))?;
    }
    let frame = zstd::bulk::compress(&serde_json::to_vec(&root)?, COMPRESSION_LEVEL)?;
    let mut content = XxHash64::oneshot(stored_as.into(), &frame).to_le_bytes().to_vec();
    content.extend(frame);
    Ok((content, parts))
}

fn without_covers(state: &HourState) -> HourState {
    let entry = |merged: &Merged| Merged { cover: Cover::default(), sides: merged.sides.clone(), ..*merged };
    HourState {
        is_sealed: state.is_sealed,
        sealed_replacements: state.sealed_replacements.clone(),
        sealed_objects: state.sealed_objects.clone(),
        merged: state.merged.iter().map(entry).collect(),
        checked: state.checked.clone(),
        losses: state.losses.clone(),
        ..HourState::default()
    }
}

fn append(parts: &mut Vec<u8>, state: &HourState) -> io::Result<HourLocation> {
    let plain = serde_json::to_vec(state)?;
    let frame = zstd::bulk::compress(&plain, COMPRESSION_LEVEL)?;
    let start = parts.len() as u64;
    parts.extend(&frame);
    Ok(HourLocation {
        start,
        end: parts.len() as u64,
        checksum: XxHash64::oneshot(0, &frame),
        plain_bytes: plain.len() as u64,
    })
}

fn decode<T: DeserializeOwned>(frame: &[u8], seed: u64, checksum: u64) -> Option<T> {
    if XxHash64::oneshot(seed, frame) != checksum {
        return None;
    }
    serde_json::from_slice(&zstd::stream::decode_all(frame).ok()?).ok()
}

fn decode_root(content: &[u8], name: SplitName) -> Option<Box<Root>> {
    let (checksum, frame) = content.split_first_chunk()?;
    decode(frame, name.stored_as.into(), u64::from_le_bytes(*checksum))
}

/// True if the content of a split with this name is complete, and matches its checksums.
pub fn is_split_whole(name: SplitName, content: &[u8]) -> bool {
    let Some((root, parts)) = content.split_at_checked(name.root_bytes as usize) else { return false };
    let Some(root) = decode_root(root, name) else { return false };
    root.objects.iter().chain(&root.covers).all(|part| {
        let frame = parts.get(part.start as usize..part.end as usize);
        frame.is_some_and(|frame| XxHash64::oneshot(0, frame) == part.checksum)
    })
}

/// Reads a range of a split. Returns `None` if the split is gone or cut short.
async fn fetch(storage: &Storage, meta: &ObjectMeta, range: Range<u64>) -> Result<Option<Bytes>> {
    if range.end > meta.size {
        return Ok(None);
    }
    match storage.range(meta, range).await {
        Err(Error::Conflict) => Ok(None),
        other => other.map(Some),
    }
}

impl Split {
    /// Reads the root of the split of `manifest`. Returns `None` if the split is gone or damaged.
    pub(super) async fn open(
        storage: &Storage,
        name: SplitName,
        meta: &ObjectMeta,
        manifest: &ObjectMeta,
    ) -> Result<Option<(Outline, Split)>> {
        let content = fetch(storage, meta, 0..name.root_bytes).await?;
        let Some(root) = content.and_then(|content| decode_root(&content, name)) else { return Ok(None) };
        let Root { mut outline, objects, covers } = *root;
        outline.head.version = name.version;
        outline.head.stored_as = Some(name.stored_as);
        outline.head.correct_times(name.day, manifest.last_modified.timestamp_micros());
        let root_bytes = name.root_bytes;
        Ok(Some((outline, Split { meta: meta.clone(), root_bytes, objects: objects.into(), covers: covers.into() })))
    }

    pub(super) fn part(&self, hour: Hour, detail: Detail) -> HourLocation {
        match detail {
            Detail::Objects => self.objects[hour.of_day() as usize],
            Detail::Covers => self.covers[hour.of_day() as usize],
        }
    }

    /// Reads some parts with one request; `None` if any is gone or damaged.
    pub(super) async fn read(&self, storage: &Storage, parts: &[HourLocation]) -> Result<Option<Vec<HourState>>> {
        let start = parts.iter().map(|part| part.start).min().unwrap_or_default();
        let end = parts.iter().map(|part| part.end).max().unwrap_or_default();
        let content = fetch(storage, &self.meta, self.root_bytes + start..self.root_bytes + end).await?;
        let Some(content) = content else { return Ok(None) };
        let state = |part: &HourLocation| -> Option<HourState> {
            let frame = content.get((part.start - start) as usize..(part.end - start) as usize)?;
            let mut state: HourState = decode(frame, 0, part.checksum)?;
            state.doubt_overwritten();
            Some(state)
        };
        Ok(parts.iter().map(state).collect())
    }
}
