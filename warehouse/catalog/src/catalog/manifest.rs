//! A manifest: what is merged in one day of one table, and what each hour held when it was last listed.
//!
//! A merged object takes the place of its inputs in three steps, and each step is committed in a manifest:
//!
//! | state | the merged object is | the inputs are |
//! |---|---|---|
//! | `Copy` | outside the table | in the table |
//! | `Replacing` | outside the table, and then also inside | being deleted |
//! | `Replaced` | in the table | gone |
//!
//! "The table" means the table's directory.
//!
//! An hour that needs no more work is *sealed*: the manifest names all its objects, so readers need not list the hour.
use super::cover::{Cover, Fingerprint};
use super::daily::StoredDaily;
use super::indexed::IndexedSegments;
use super::losses::Losses;
use super::moves::Moves;
use super::tallies::StoredTally;
use crate::layout::{self, Day, MergedId, Side};
use crate::storage::{Listed, unquoted};
use metlog_model::table::Table;
use metlog_model::time::{HOUR, Hour, SECOND};
use metlog_store::late::LATE_AFTER_MICROS;
use object_store::ObjectMeta;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The format that this release reads and writes.
pub(crate) const FORMAT: u32 = 1;
/// An hour is *closed*, and can be sealed, this many µs after its end.
///
/// A writer that stores an object more than `LATE_AFTER_MICROS` after the end of its hour also stores a marker. The
/// extra ten minutes make sure that even a writer with a slow clock leaves a marker for every object that it adds to a
/// sealed hour.
pub const CLOSED_AFTER_MICROS: i64 = LATE_AFTER_MICROS + 10 * 60 * SECOND;
/// Readers trust a seal for this many µs, which bounds how long a change without a marker stays unnoticed.
pub const TRUST_MICROS: i64 = 24 * HOUR;
/// A compactor's seals are distrusted if its clock is more than this many µs ahead of the store's or a reader's.
pub const CLOCK_LEAD_MICROS: i64 = 2 * 60 * SECOND;

/// One version of the state of one day of a table.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// The version of the file's format.
    pub format: u32,
    /// The version number in the file's name, or 0 if the day has no manifest.
    #[serde(skip)]
    pub version: u64,
    /// A [checksum](super::version_of) of the size and ETag of the manifest's file, which changes if the file is
    /// damaged or restored.
    #[serde(skip)]
    pub stored_as: Option<u32>,
    /// Background compactors leave the day alone until this time, in µs, because rows are being erased.
    ///
    /// That only saves conflicts between commits, and correctness does not depend on it.
    pub held_until: i64,
    /// A time that the store's clock had reached before the hours were listed, in µs. Earlier releases drop this field.
    #[serde(default, skip_serializing_if = "is_default")]
    pub store_reached: i64,
    /// What retention has deleted.
    pub expired: Expired,
    /// The state of each hour. The array is boxed because futures hold many manifests by value, and would otherwise
    /// overflow a thread's stack.
    pub(super) hours: Box<[HourState; 24]>,
    /// The daily objects, by [`super::DailyKind::name`]. Earlier releases drop this field when they commit.
    #[serde(default, skip_serializing_if = "is_default")]
    pub daily: BTreeMap<String, StoredDaily>,
    /// The files of message counts for the hours that have many objects. Earlier releases drop this field too.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tallies: Vec<StoredTally>,
    /// The progress of moving rows to their hours from the unknown partition. Set only in that partition's own
    /// manifest.
    #[serde(default, skip_serializing_if = "is_default")]
    pub moves: Moves,
    /// Which batches of spans the trace index must cover. Set only in the manifest of the unknown partition of `spans`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub indexed: IndexedSegments,
}

impl Manifest {
    /// The state of an hour, which must be of this manifest's day.
    pub fn hour(&self, hour: Hour) -> &HourState {
        &self.hours[hour.of_day() as usize]
    }

    /// Like [`Manifest::hour`], but mutable.
    pub fn hour_mut(&mut self, hour: Hour) -> &mut HourState {
        &mut self.hours[hour.of_day() as usize]
    }

    /// The merged objects of all 24 hours.
    pub fn merged(&self) -> impl Iterator<Item = &Merged> {
        self.hours.iter().flat_map(|hour| &hour.merged)
    }

    /// Converts a manifest that an earlier release stored to the current form.
    pub(super) fn upgraded(mut self) -> Manifest {
        // When earlier releases merged objects that were merged already, they also added an entry for each input, whose
        // cover names the input itself. No copy belongs to such an entry, so drop it.
        for hour in self.hours.iter_mut() {
            hour.merged.retain(|merged| merged.joined().all(|id| id != merged.id));
            hour.doubt_overwritten();
        }
        for merged in self.hours.iter_mut().flat_map(|hour| &mut hour.merged) {
            if let Some(size) = merged.summary_size.take() {
                merged.sides.insert(Side::Summary.name().to_owned(), StoredSide { id: merged.id, size });
            }
        }
        self
    }

    /// Marks as expired the hours that an earlier release was about to delete. That release had no `is_expired`, so the
    /// hours are recognised by the state in which it left them.
    pub(super) fn note_unmarked_expiry(&mut self) {
        for hour in self.hours.iter_mut() {
            let is_stripped = hour.merged.iter().all(|it| it.state == State::Replaced && it.sides.is_empty());
            hour.is_expired |= is_stripped && hour.pending_since == Some(hour.listed_at);
        }
    }

    /// Corrects the listing times of a compactor whose clock was fast. `stored_at` is the store's time of the
    /// manifest's file, in µs.
    ///
    /// Such a compactor may have sealed an hour before it was really closed. Writers were then still adding objects
    /// without markers, and readers who trust the seal would miss these objects. So a doubtful seal is removed.
    pub(super) fn correct_times(&mut self, day: Day, stored_at: i64) {
        // Copying the warehouse may have given the file an earlier time than the one at which it was written. The
        // manifest cannot have been written before `store_reached`.
        let stored_at = stored_at.max(self.store_reached);
        for hour in day.hours() {
            let state = self.hour_mut(hour);
            if state.listed_at > stored_at + CLOCK_LEAD_MICROS {
                state.listed_at = stored_at;
                // Allow an extra hour, because the compactor may have stalled between the listing and the commit.
                if stored_at < layout::end(hour) + CLOSED_AFTER_MICROS + HOUR {
                    state.unseal();
                }
            }
        }
    }

    /// Removes from `unmerged` the originals that a merged object's cover already records.
    pub(super) fn shrink_unmerged(&mut self) {
        for hour in self.hours.iter_mut().filter(|hour| !hour.unmerged.is_empty()) {
            hour.unmerged = hour.unmerged.without(&hour.covered());
        }
    }
}

/// What retention has deleted from a day.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Expired {
    /// The number of objects.
    pub objects: u64,
    /// The total size of the deleted objects.
    pub bytes: u64,
}

/// What one hour held at its last listing, and which merged objects have the hour's rows.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct HourState {
    /// When the last listing started, in µs.
    pub listed_at: i64,
    /// The fingerprint of the objects that the last listing found.
    #[serde(default, skip_serializing_if = "is_default")]
    pub listed: Fingerprint,
    /// The size of the files that summarize the traces in the originals.
    #[serde(default, skip_serializing_if = "is_default")]
    pub summary_bytes: u64,
    /// True if the hour is sealed, and every listed object is the input of a copy. An hour with other objects is sealed
    /// through `sealed_replacements` or `sealed_objects` instead.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_sealed: bool,
    /// The seal of an hour in which everything is merged, and some merged objects are in the table already: the size
    /// and ETag of each such replacement. Earlier releases do not know this kind of seal, and list the hour.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sealed_replacements: Vec<SealedReplacement>,
    /// The seal of an hour in which some originals stay unmerged: the size and ETag of each such original, and of each
    /// replacement.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sealed_objects: Vec<SealedObject>,
    /// Set while the hour has unfinished work, so that the compactor's next run lists the hour. The time, in µs, is
    /// when the oldest original that waits to be merged was stored, or else when the work was found.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pending_since: Option<i64>,
    /// A counter that goes up whenever a replacement starts. A listing that is made while inputs are being deleted can
    /// miss both the inputs and their replacement. So a reader lists the hour again if the counter has changed
    /// meanwhile.
    #[serde(default, skip_serializing_if = "is_default")]
    pub epoch: u64,
    /// A hash of the retention rules that were found to match no row of the listed objects.
    #[serde(default, skip_serializing_if = "is_default")]
    pub checked_rules: Option<u32>,
    /// The hour's merged objects. Their covers are disjoint.
    #[serde(default, skip_serializing_if = "is_default")]
    pub merged: Vec<Merged>,
    /// The listed originals that are in no cover. Earlier releases drop this and the following fields.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unmerged: Cover,
    /// By key, the objects whose footers have been read: replacements, originals that may never be merged, and the
    /// copies of an hour with many objects.
    #[serde(default, skip_serializing_if = "is_default")]
    pub checked: BTreeMap<String, Checked>,
    /// True if the hour has many objects, and `checked` has the row counts and times of all its objects.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_described: bool,
    /// The objects that are missing, are damaged, or repeat some rows of another object.
    #[serde(default, skip_serializing_if = "is_default")]
    pub losses: Losses,
    /// True while the hour's objects are being deleted for their age. Objects that vanish meanwhile are not losses.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_expired: bool,
    /// The time in µs at which the hour left the Iceberg export, the list of files that other query engines read. That
    /// happens when the hour has expired or the warehouse is too large. The objects are deleted some time later.
    #[serde(default, skip_serializing_if = "is_default")]
    pub released_at: Option<i64>,
    /// When the oldest of the listed objects was stored, in µs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub first_stored_at: Option<i64>,
    /// When the hour's local directory had last changed before the listing, in µs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub modified_at: Option<i64>,
    /// The checksum of the hour's *inventory*, a list of its objects that is kept in [`layout::history`] so that it
    /// survives the loss of the catalog.
    #[serde(default, skip_serializing_if = "is_default")]
    pub inventory: Option<u32>,
    /// The objects whose absence is no loss, for example because they have expired. An hour names them only if it
    /// expired so soon after an object's arrival that the listener's note of the object may still be unread.
    #[serde(default, skip_serializing_if = "is_default")]
    pub released: Cover,
}

/// What was read from the footer of an object. The footer was intact.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Checked {
    /// The object's size when its footer was read.
    pub size: u64,
    /// The number of rows that the footer gives.
    pub rows: u64,
    /// True for a large original that has a search index, and so may stay unmerged.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_indexed: bool,
    /// The earliest and the latest timestamp of the rows, in µs. Earlier releases drop this field.
    #[serde(default, skip_serializing_if = "is_default")]
    pub times: Option<(i64, i64)>,
    /// A checksum of the object's ETag, recorded by earlier releases, which could overwrite objects. Loading the
    /// manifest clears the tag if the object is known to be unchanged. While a tag is left, `rows` is not trusted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tag: Option<u32>,
}

/// The version of an object in the table at the time when its hour was sealed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SealedObject {
    /// The listener in the object's name.
    pub listener: String,
    /// The segment in the object's name.
    pub segment: u64,
    /// The object's size in bytes.
    pub size: u64,
    /// The store's tag for this version of the object.
    pub e_tag: String,
}

/// The version of a replacement at the time when its hour was sealed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SealedReplacement {
    /// The ID of the merged object.
    pub id: MergedId,
    /// The object's size in bytes.
    pub size: u64,
    /// The store's tag for this version of the object.
    pub e_tag: String,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl HourState {
    /// Seals the hour if possible, so that readers need not list it.
    ///
    /// The hour must have been closed when `listing` was made, and must have no losses. Each listed object must be a
    /// copy's input, a replacement, or one of the originals that are `staying` unmerged.
    pub fn seal(&mut self, hour: Hour, listing: &[Listed], staying: &[&Listed]) {
        // Count the listed objects that the manifest accounts for. The hour is sealed only if that is all of them.
        let mut covered = staying.len() as u64;
        let mut replacements = Vec::new();
        for merged in &self.merged {
            let listed = merged.replacement_in(listing).map(|listed| (listed.meta.size, listed.meta.e_tag.clone()));
            match (merged.state, listed) {
                (State::Copy, _) => covered += merged.inputs.objects,
                (State::Replaced, Some((size, Some(e_tag)))) => {
                    covered += 1;
                    replacements.push(SealedReplacement { id: merged.id, size, e_tag });
                }
                _ => return,
            }
        }
        let is_closed = self.listed_at >= layout::end(hour) + CLOSED_AFTER_MICROS;
        if covered != self.listed.objects || !is_closed || !self.losses.is_empty() {
            return;
        }
        if staying.is_empty() {
            self.is_sealed = replacements.is_empty();
            self.sealed_replacements = replacements;
            return;
        }
        let version = |Listed { path, meta }: &Listed| {
            let listener = path.listener.clone();
            Some(SealedObject { listener, segment: path.segment, size: meta.size, e_tag: meta.e_tag.clone()? })
        };
        let replacements = self.replacements().filter_map(|merged| merged.replacement_in(listing));
        let versions: Option<_> = replacements.chain(staying.iter().copied()).map(version).collect();
        self.sealed_objects = versions.unwrap_or_default();
    }

    /// True if the hour has a seal that names objects in the table. Such a seal holds only while the objects keep the
    /// recorded versions.
    pub fn is_sealed_in_table(&self) -> bool {
        !self.sealed_replacements.is_empty() || !self.sealed_objects.is_empty()
    }

    /// Makes readers list the hour again.
    pub fn unseal(&mut self) {
        self.is_sealed = false;
        self.sealed_replacements.clear();
        self.sealed_objects.clear();
    }

    /// True if the hour had objects at its last listing, or has lost some.
    pub fn expects_objects(&self) -> bool {
        self.listed.objects > 0 || !self.losses.is_empty()
    }

    /// The objects whose rows are in a merged object.
    pub fn covered(&self) -> Cover {
        Merged::joint_cover(&self.merged)
    }

    /// The originals that the hour expects, so that their absence would be a loss.
    pub fn known(&self) -> Cover {
        let mut known = Merged::joint_cover(self.merged.iter().chain(&self.losses.merged));
        known.insert_all(&self.unmerged);
        known.insert_all(&self.losses.missing);
        known.insert_all(&self.losses.damaged_paths().iter().collect());
        known
    }
}

/// How far a merged object has come in taking the place of its inputs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// The object lies outside the table. Readers use the copy only while all its inputs still exist.
    Copy,
    /// Readers use the copy, whatever becomes of the inputs. Once running queries have had time to finish, the object
    /// is put into the table, and the inputs are deleted.
    Replacing,
    /// The object is in the table, like any other. If an input is stored again, readers ignore that input.
    Replaced,
}

/// A merged object as the manifest records it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Merged {
    /// The ID in the file names of the copy and of the replacement.
    pub id: MergedId,
    /// How far the object has come in taking the place of its inputs.
    pub state: State,
    /// When the object was merged, in µs.
    pub created_at: i64,
    /// The size in bytes with which the object was written.
    pub size: u64,
    /// The summaries, rollups and other side objects that were derived from this object, by [`Side::name`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub sides: BTreeMap<String, StoredSide>,
    /// The size of the summary, in manifests that were written before `sides` existed.
    #[serde(default, skip_serializing)]
    pub summary_size: Option<u64>,
    /// True if the object must not replace its inputs yet, because a listener may store an input again, or the store
    /// refuses to deliver the copy.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_held: bool,
    /// True if some rows of the inputs were left out, because they have expired or were erased.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_filtered: bool,
    /// The fingerprint of the inputs as they were listed, which shows whether an input has changed since.
    pub inputs: Fingerprint,
    /// The objects that were merged into this one.
    pub cover: Cover,
}

/// A side object as the manifest records it.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct StoredSide {
    /// The ID in the side object's file name.
    pub id: MergedId,
    /// The size in bytes, or 0 if there was nothing worth storing.
    pub size: u64,
}

/// A checksum that changes when an object is overwritten, as a restore or a repair does.
pub fn version_of(object: &ObjectMeta) -> u32 {
    let tag = unquoted(object).map_or_else(|| object.last_modified.to_rfc3339(), str::to_owned);
    crc32c::crc32c(format!("{} {tag}", object.size).as_bytes())
}

impl Merged {
    /// The union of the covers of some merged objects.
    pub fn joint_cover<'m>(all: impl IntoIterator<Item = &'m Merged>) -> Cover {
        Cover::from_ranges(all.into_iter().flat_map(|merged| merged.cover.ranges()))
    }

    /// The earlier merged objects that were merged again into this one, directly or indirectly.
    pub fn joined(&self) -> impl Iterator<Item = MergedId> {
        self.cover.segments(layout::MERGED).map(MergedId::from_segment)
    }

    /// True for a copy that, as far as is known, needs only to wait before it can replace its inputs.
    pub fn is_ready(&self) -> bool {
        self.state == State::Copy && !self.is_held
    }

    /// True for a copy that leaves out the expired rows of its inputs, and whose inputs must not be deleted yet.
    ///
    /// Readers already use the copy, so that they see no expired rows. But a listener may store an input a second time,
    /// so the inputs stay until that can no longer happen. No compactor deletes the inputs before a commit has cleared
    /// `is_held`.
    pub fn is_held_back(&self) -> bool {
        self.state == State::Replacing && self.is_held
    }

    /// True if the cover names an original. False if the entry was rebuilt from an object whose footer has no cover,
    /// because an earlier release wrote it. Only comparing rows can then tell which originals were merged.
    pub fn knows_originals(&self) -> bool {
        self.cover.listeners().any(|(listener, _)| listener != layout::MERGED)
    }

    /// The side objects that have a file, which excludes entries of size 0.
    pub fn stored_sides(&self, table: Table) -> impl Iterator<Item = (Side, &StoredSide)> {
        Side::of(table).filter_map(|side| Some((side, self.sides.get(side.name()).filter(|it| it.size > 0)?)))
    }

    /// Returns the inputs that appear in `listing`. Here and in the following methods, the listing must be of the
    /// object's hour alone, and sorted by path.
    pub fn inputs_in<'l>(&self, listing: &'l [Listed]) -> impl Iterator<Item = &'l Listed> {
        self.cover.ranges().flat_map(move |(listener, segments)| segments_in(listing, listener, segments))
    }

    /// True if `listing` has all the object's inputs, unchanged.
    pub fn is_intact(&self, listing: &[Listed]) -> bool {
        fingerprint(self.inputs_in(listing)) == self.inputs
    }

    /// Finds this merged object itself in a listing of the table.
    pub fn replacement_in<'l>(&self, listing: &'l [Listed]) -> Option<&'l Listed> {
        segments_in(listing, layout::MERGED, self.id.segment()..=self.id.segment()).first()
    }
}

/// Finds a listener's objects with these segments by binary search. With many listeners, an hour has thousands of
/// merged objects and tens of thousands of originals, so scanning the listing for each merged object would be too slow.
fn segments_in<'l>(listing: &'l [Listed], listener: &str, segments: RangeInclusive<u64>) -> &'l [Listed] {
    debug_assert!(listing.iter().take(8).is_sorted_by_key(|it| (&it.path.listener, it.path.segment)));
    let first = (listener, *segments.start());
    let rest = &listing[listing.partition_point(|it| (it.path.listener.as_str(), it.path.segment) < first)..];
    let found = rest.iter().take_while(|it| it.path.listener == listener && segments.contains(&it.path.segment));
    &rest[..found.count()]
}

/// Identifies a set of objects by their paths and sizes.
pub fn fingerprint<'l>(objects: impl IntoIterator<Item = &'l Listed>) -> Fingerprint {
    let mut fingerprint = Fingerprint::default();
    objects.into_iter().for_each(|object| fingerprint.add(&object.path, object.meta.size));
    fingerprint
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_entries_that_replace_themselves_are_skipped() {
        let replacing_7 = |id: u64| {
            let entry = serde_json::json!({
                "id": id, "state": "replacing", "created_at": 0, "size": 64,
                "inputs": Fingerprint::default(), "cover": {"metlog.merged": [[7, 7]]},
            });
            serde_json::from_value::<Merged>(entry).unwrap()
        };
        let mut stored = Manifest::default();
        stored.hour_mut(Hour(3)).merged = vec![replacing_7(9), replacing_7(7)];
        assert_eq!(stored.upgraded().hour(Hour(3)).merged, [replacing_7(9)]);
    }
}
