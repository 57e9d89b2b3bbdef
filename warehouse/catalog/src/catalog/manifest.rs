//! A manifest: what is merged in one day of one table, and what each hour held when it was last listed.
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
/// An hour can be sealed this many µs after its end. By then, writers whose clocks are up to ten minutes slow announce
/// what they add.
pub const CLOSED_AFTER_MICROS: i64 = LATE_AFTER_MICROS + 10 * 60 * SECOND;
/// Readers trust a seal for this many µs, which bounds how long an unannounced change stays unnoticed.
pub const TRUST_MICROS: i64 = 24 * HOUR;
/// A clock may be this many µs ahead of the store's, or of a reader's, before its seals are distrusted.
pub const CLOCK_LEAD_MICROS: i64 = 2 * 60 * SECOND;

/// One version of the state of one day of a table.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// The version of the file's format.
    pub format: u32,
    /// From the file name; 0 if the day has no manifest.
    #[serde(skip)]
    pub version: u64,
    /// The [version](super::version_of) of its file, which damage or a restore changes.
    #[serde(skip)]
    pub stored_as: Option<u32>,
    /// Background passes leave the day alone until then, because rows are being erased. This only saves work.
    pub held_until: i64,
    /// A time that the store's clock had reached before the hours were listed, in µs. Earlier releases drop it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub store_reached: i64,
    /// What retention has deleted.
    pub expired: Expired,
    /// Boxed, because futures hold many manifests by value, and would otherwise overflow a thread's stack.
    pub(super) hours: Box<[HourState; 24]>,
    /// The day's daily objects, by [`super::DailyKind::name`]. Earlier releases drop them when they commit.
    #[serde(default, skip_serializing_if = "is_default")]
    pub daily: BTreeMap<String, StoredDaily>,
    /// The tallies of its busy hours. Earlier releases drop these too.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tallies: Vec<StoredTally>,
    /// The state of the moves. Only the manifest of the unknown partition has it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub moves: Moves,
    /// What the trace index must cover. Only the manifest of the unknown partition of `spans` has it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub indexed: IndexedSegments,
}

impl Manifest {
    /// The state of an hour, which must be of this manifest's day.
    pub fn hour(&self, hour: Hour) -> &HourState {
        &self.hours[hour.of_day() as usize]
    }

    /// The state of an hour, for changing it.
    pub fn hour_mut(&mut self, hour: Hour) -> &mut HourState {
        &mut self.hours[hour.of_day() as usize]
    }

    /// The merged objects of all its hours.
    pub fn merged(&self) -> impl Iterator<Item = &Merged> {
        self.hours.iter().flat_map(|hour| &hour.merged)
    }

    /// Brings what an earlier release stored into today's form.
    pub(super) fn upgraded(mut self) -> Manifest {
        // During a join, earlier releases added an entry for each input, which replaces itself and has no copy.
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

    /// Marks as expired the hours that an earlier release was about to delete. It set no mark, so only their state
    /// tells.
    pub(super) fn note_unmarked_expiry(&mut self) {
        for hour in self.hours.iter_mut() {
            let is_stripped = hour.merged.iter().all(|it| it.state == State::Replaced && it.sides.is_empty());
            hour.is_expired |= is_stripped && hour.pending_since == Some(hour.listed_at);
        }
    }

    /// Takes back what a compactor with a fast clock has claimed, given the store's time of this manifest in µs. Writers
    /// do not announce what they add to an hour that is still open.
    pub(super) fn correct_times(&mut self, day: Day, stored_at: i64) {
        // A copy may give the file an earlier time than it was written at.
        let stored_at = stored_at.max(self.store_reached);
        for hour in day.hours() {
            let state = self.hour_mut(hour);
            if state.listed_at > stored_at + CLOCK_LEAD_MICROS {
                state.listed_at = stored_at;
                // A stall may have come between the listing and the commit.
                if stored_at < layout::end(hour) + CLOSED_AFTER_MICROS + HOUR {
                    state.unseal();
                }
            }
        }
    }

    /// Leaves out of `unmerged` what a cover says already.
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
    /// Their total size.
    pub bytes: u64,
}

/// What one hour held at its last listing, and which merged objects have its rows.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct HourState {
    /// When the last listing started, in µs.
    pub listed_at: i64,
    /// The fingerprint of the objects that the last listing found.
    #[serde(default, skip_serializing_if = "is_default")]
    pub listed: Fingerprint,
    /// The size of the originals' trace summaries.
    #[serde(default, skip_serializing_if = "is_default")]
    pub summary_bytes: u64,
    /// True if the hour was closed and copies covered all that was listed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_sealed: bool,
    /// The versions of the replacements, if only these keep the hour from being `is_sealed`. Readers trust it like a
    /// seal; earlier releases list such hours.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sealed_replacements: Vec<SealedReplacement>,
    /// The versions of the originals that stay unmerged and of the replacements, if only these keep the hour from being
    /// `is_sealed`. Earlier releases list such hours too.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sealed_objects: Vec<SealedObject>,
    /// When the oldest original that waits to be merged was stored.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pending_since: Option<i64>,
    /// Counts the replacements that were started. Each invalidates the listings in progress.
    #[serde(default, skip_serializing_if = "is_default")]
    pub epoch: u64,
    /// Identifies the retention rules that match no row of what was listed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub checked_rules: Option<u32>,
    /// The hour's merged objects. Their covers are disjoint.
    #[serde(default, skip_serializing_if = "is_default")]
    pub merged: Vec<Merged>,
    /// The originals that were listed, as far as no cover has them. Earlier releases drop this and the following fields.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unmerged: Cover,
    /// By key, the objects whose footers have been read: replacements, originals that may never be merged, and the
    /// copies of a busy hour.
    #[serde(default, skip_serializing_if = "is_default")]
    pub checked: BTreeMap<String, Checked>,
    /// True for a busy hour if `checked` has all that the footers of its objects tell.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_described: bool,
    /// The objects that are missing, damaged or doubled.
    #[serde(default, skip_serializing_if = "is_default")]
    pub losses: Losses,
    /// True from when its objects may be deleted for their age until they are all gone. They are no losses.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_expired: bool,
    /// When retention or the size cap took the hour out of the export, in µs. Its objects go some time later.
    #[serde(default, skip_serializing_if = "is_default")]
    pub released_at: Option<i64>,
    /// When the oldest of the listed objects was stored, in µs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub first_stored_at: Option<i64>,
    /// When its local directory had last changed before the listing, in µs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub modified_at: Option<i64>,
    /// The checksum of the list of its objects in [`layout::history`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub inventory: Option<u32>,
    /// Only for the unknown partition: the objects that may be gone, because they have expired or were given up.
    #[serde(default, skip_serializing_if = "is_default")]
    pub released: Cover,
}

/// An object whose footer is whole.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Checked {
    /// The object's size when its footer was read.
    pub size: u64,
    /// The number of rows that the footer gives.
    pub rows: u64,
    /// True for an original that is searched as fast as a merged object.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_indexed: bool,
    /// The first and the last time of its rows, in µs. Earlier releases drop this field.
    #[serde(default, skip_serializing_if = "is_default")]
    pub times: Option<(i64, i64)>,
    /// Identifies the version that a release which overwrote objects has read. Kept only if the object has changed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tag: Option<u32>,
}

/// An object in the table as it was listed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SealedObject {
    /// The listener in its name.
    pub listener: String,
    /// The segment in its name.
    pub segment: u64,
    /// In bytes.
    pub size: u64,
    /// The store's tag for this version of it.
    pub e_tag: String,
}

/// A replacement as it was listed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SealedReplacement {
    /// The merged object that it is.
    pub id: MergedId,
    /// In bytes.
    pub size: u64,
    /// The store's tag for this version of it.
    pub e_tag: String,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl HourState {
    /// Seals the hour, so that readers need not list it. It does so only if the hour was closed when `listing` was
    /// made, and that has only what is merged and the originals that are `staying` as they are.
    pub fn seal(&mut self, hour: Hour, listing: &[Listed], staying: &[&Listed]) {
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

    /// True if readers can do without a listing as long as its objects in the table are the versions that it names.
    pub fn is_sealed_in_table(&self) -> bool {
        !self.sealed_replacements.is_empty() || !self.sealed_objects.is_empty()
    }

    /// Makes readers list the hour again.
    pub fn unseal(&mut self) {
        self.is_sealed = false;
        self.sealed_replacements.clear();
        self.sealed_objects.clear();
    }

    /// True if it had objects at its last listing, or should have had.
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
    /// Beside the table. It stands in for its inputs only while they are all there.
    Copy,
    /// Readers use the copy, whatever becomes of its inputs. Once running queries have had their time, the inputs are
    /// deleted, and the table gets its replacement.
    Replacing,
    /// In the table, like any other object. It hides inputs that are stored again.
    Replaced,
}

/// A merged object as the manifest records it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Merged {
    /// Names its copy, and its replacement in the table.
    pub id: MergedId,
    /// How far it has come in taking the place of its inputs.
    pub state: State,
    /// When it was merged, in µs.
    pub created_at: i64,
    /// Its size as it was written, in bytes.
    pub size: u64,
    /// Its side objects, by [`Side::name`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub sides: BTreeMap<String, StoredSide>,
    /// Only in manifests from before `sides`.
    #[serde(default, skip_serializing)]
    pub summary_size: Option<u64>,
    /// True if it cannot replace its inputs yet, because a listener may store one of them again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_held: bool,
    /// True if rows of its inputs were left out of it, because they have expired or were erased.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_filtered: bool,
    /// Identifies its inputs as they were listed, so that a change to them shows.
    pub inputs: Fingerprint,
    /// The objects whose rows it has.
    pub cover: Cover,
}

/// A side object as the manifest records it.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct StoredSide {
    /// Names its file.
    pub id: MergedId,
    /// 0 if there was nothing worth storing.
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

    /// The merged objects that it replaces, directly or not.
    pub fn joined(&self) -> impl Iterator<Item = MergedId> {
        self.cover.segments(layout::MERGED).map(MergedId::from_segment)
    }

    /// True for a copy that nothing but time is known to keep from replacing its inputs.
    pub fn is_ready(&self) -> bool {
        self.state == State::Copy && !self.is_held
    }

    /// True if readers use it in place of inputs with expired rows, which must stay until their listener has moved on.
    /// No compactor swaps those inputs before a commit has ended the hold.
    pub fn is_held_back(&self) -> bool {
        self.state == State::Replacing && self.is_held
    }

    /// False for what an earlier release has merged, once its manifest is lost: then only the rows tell.
    pub fn knows_originals(&self) -> bool {
        self.cover.listeners().any(|(listener, _)| listener != layout::MERGED)
    }

    /// Its side objects that are stored.
    pub fn stored_sides(&self, table: Table) -> impl Iterator<Item = (Side, &StoredSide)> {
        Side::of(table).filter_map(|side| Some((side, self.sides.get(side.name()).filter(|it| it.size > 0)?)))
    }

    /// Those of its inputs that a listing has. Here and below, that must be of its hour alone, and sorted by path.
    pub fn inputs_in<'l>(&self, listing: &'l [Listed]) -> impl Iterator<Item = &'l Listed> {
        self.cover.ranges().flat_map(move |(listener, segments)| segments_in(listing, listener, segments))
    }

    /// True if a listing of its hour has all its inputs, unchanged.
    pub fn is_intact(&self, listing: &[Listed]) -> bool {
        fingerprint(self.inputs_in(listing)) == self.inputs
    }

    /// Its own object in the table, if a listing has that.
    pub fn replacement_in<'l>(&self, listing: &'l [Listed]) -> Option<&'l Listed> {
        segments_in(listing, layout::MERGED, self.id.segment()..=self.id.segment()).first()
    }
}

/// A listener's objects with these segments. A fleet's hour has thousands of merged objects and tens of thousands of
/// originals, so its listing cannot be read whole for each.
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
