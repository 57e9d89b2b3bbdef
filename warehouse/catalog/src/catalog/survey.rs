//! Reconciles an hour's manifest with a listing of the hour, for readers and compactors alike.
//!
//! The manifest has an entry for each merged object. Such an object starts as a copy outside the table's directory, and
//! is later put into the table.
//!
//! After a restore, either the manifest or the table may be the newer one, and the table may hold objects from both
//! before and after a replacement. So each replacement records its cover in its own footer, from which a missing entry
//! can be rebuilt. For a merged object M whose inputs are `web-7` and `web-8`:
//!
//! | the manifest has | the listing has | outcome |
//! |---|---|---|
//! | no entry | M, `web-7` | M is entered from its footer, and hides `web-7` |
//! | M as replaced | `web-7`, `web-8` | the entry is dropped, and the inputs count again |
//! | M as replaced | nothing | M is a loss |
//!
//! **Invariant.** An object leaves the manifest only if another object holds its rows, it has no rows, or its hour has
//! expired. Any other object that is not listed is a loss, which queries report.
use super::{Cover, HourState, Losses, Merged, State};
use crate::error::{Error, Result};
use crate::layout::{Kind, MergedId};
use crate::storage::{Listed, Storage};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use object_store::ObjectMeta;
use parquet::file::metadata::ParquetMetaData;
use std::collections::BTreeSet;
use std::mem::take;

/// The key in a merged object's footer whose value is the object's [`Cover`], as JSON.
pub const REPLACES_KEY: &str = "metlog.replaces";

impl Merged {
    /// Rebuilds the entry of a stored merged object. The cover is empty if an earlier release wrote the object.
    pub fn from_footer(id: MergedId, state: State, meta: &ObjectMeta, footer: &ParquetMetaData) -> Merged {
        let mut entries = footer.file_metadata().key_value_metadata().into_iter().flatten();
        let value = entries.find(|entry| entry.key == REPLACES_KEY).and_then(|entry| entry.value.as_deref());
        Merged {
            id,
            state,
            created_at: meta.last_modified.timestamp_micros(),
            size: meta.size,
            sides: Default::default(),
            summary_size: None,
            is_held: false,
            is_filtered: false,
            inputs: Default::default(),
            cover: value.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default(),
        }
    }

    /// True if this merged object has the ID `id`, or has replaced the object with that ID.
    pub fn holds(&self, id: MergedId) -> bool {
        self.id == id || self.joined().any(|joined| joined == id)
    }

    /// True if this object has all rows of `other`. `name` is a cover with only the path of `other`.
    fn supersedes(&self, other: &Merged, name: &Cover) -> bool {
        self.cover.includes(name) || (!other.cover.is_empty() && self.cover.includes(&other.cover))
    }
}

impl HourState {
    /// The merged objects that are replacing or have replaced their inputs. Readers use these objects whether or not
    /// the inputs still exist.
    pub fn replacements(&self) -> impl Iterator<Item = &Merged> {
        self.merged.iter().filter(|merged| merged.state != State::Copy)
    }

    /// Builds entries for the listed replacements that the manifest does not know, by reading their footers. An object
    /// without a valid footer is noted as damaged, and an object that the store refuses stays unknown.
    pub async fn find_unknown(&mut self, storage: &Storage, listing: &[Listed]) -> Result<Vec<Merged>> {
        let mut unknown = Vec::new();
        for (id, object) in self.unexplained(listing) {
            match storage.footer(&object.meta).await {
                Ok(Some(footer)) => unknown.push(Merged::from_footer(id, State::Replaced, &object.meta, &footer)),
                Ok(None) => self.losses.note_damaged(object),
                Err(Error::Refused { .. }) => (),
                Err(error) => return Err(error),
            }
        }
        Ok(unknown)
    }

    /// The listed replacements that have no entry, and are neither replaced themselves nor known to be damaged.
    fn unexplained<'l>(&self, listing: &'l [Listed]) -> Vec<(MergedId, &'l Listed)> {
        let known: BTreeSet<MergedId> = self.merged.iter().chain(&self.losses.merged).map(|it| it.id).collect();
        let is_there = |merged: &&Merged| merged.state == State::Replacing || merged.replacement_in(listing).is_some();
        let joined: BTreeSet<MergedId> = self.replacements().filter(is_there).flat_map(Merged::joined).collect();
        let mut unexplained = Vec::new();
        for object in listing {
            let Kind::Replacement(id) = Kind::from(&object.path) else { continue };
            if !known.contains(&id) && !joined.contains(&id) && !self.losses.is_damaged(object) {
                unexplained.push((id, object));
            }
        }
        unexplained
    }

    /// Brings the entries and losses up to date with `listing`, which must include empty objects, and removes the
    /// damaged objects from the listing. `unknown` is from [`HourState::find_unknown`], and `has_copy` tells whether a
    /// merged object's copy outside the table exists.
    pub fn survey(
        &mut self,
        (table, hour): (Table, Hour),
        listing: &mut Vec<Listed>,
        unknown: Vec<Merged>,
        has_copy: impl Fn(&Merged) -> bool,
    ) {
        let name = |merged: &Merged| Cover::from_iter([&merged.id.path(table, hour)]);
        let listed: Cover = listing.iter().map(|object| &object.path).collect();
        let was_damaged: Cover = self.losses.damaged_paths().iter().collect();
        let mut expected = self.unmerged.union(&self.losses.missing).union(&was_damaged);
        let mut damaged: Vec<Listed> =
            listing.extract_if(.., |object| object.meta.size == 0 || self.losses.is_damaged(object)).collect();

        // Sort all entries, including those recorded as lost. An entry stays in `self.merged`, goes to `arrivals` if
        // its object is newly found in the table, goes to `lost` if its object is gone or unusable, or is dropped in
        // favour of its inputs. `expected` collects the objects that should be listed.
        let mut arrivals = unknown;
        let mut lost = Vec::new();
        let current = take(&mut self.merged).into_iter().map(|merged| (merged, false));
        for (mut merged, was_lost) in
            current.chain(take(&mut self.losses.merged).into_iter().map(|merged| (merged, true)))
        {
            let size_in_table = merged.replacement_in(listing).map(|listed| listed.meta.size);
            let is_in_table = size_in_table.is_some();
            // A repair or an earlier release has rewritten the object, so the files derived from it (`sides`) may no
            // longer match its rows.
            if size_in_table.is_some_and(|size| size != merged.size) {
                merged.sides.clear();
            }
            // True if the inputs are all listed unchanged. An entry that was rebuilt from a footer does not know the
            // sizes of its inputs, so this is never true for such an entry.
            let has_inputs = || merged.inputs.objects > 0 && merged.is_intact(listing);
            if merged.state == State::Copy {
                expected.insert_all(&merged.cover);
            }
            match merged.state {
                _ if is_in_table && (was_lost || merged.state == State::Copy) => {
                    arrivals.push(Merged { state: State::Replaced, ..merged });
                }
                _ if is_in_table => self.merged.push(merged),
                State::Copy if !was_lost && has_inputs() => self.merged.push(merged),
                State::Copy => lost.push(merged),
                State::Replacing if !was_lost && has_copy(&merged) => self.merged.push(merged),
                // The table is older than the manifest, or the copy is gone, so the inputs count again. The inputs may
                // have expired rows, so the retention rules must be checked again.
                _ if has_inputs() && !listed.includes(&name(&merged)) => {
                    expected = expected.without(&name(&merged));
                    self.checked_rules = None;
                }
                _ => {
                    expected.insert_all(&name(&merged));
                    lost.push(merged);
                }
            }
        }
        if !arrivals.is_empty() {
            self.admit_all(arrivals, name, &listed);
        }
        // A vanished replacement is no loss if another replacement has all its rows.
        lost.retain(|lost| lost.state == State::Copy || !self.hide(lost, &name(lost)));

        let replaced = Merged::joint_cover(self.replacements());
        // Damage is no loss if the object has expired, has been replaced, or is a guard. Such objects go back into the
        // listing, to be deleted as usual.
        let is_void = |object: &mut Listed| {
            self.is_expired || replaced.contains(&object.path) || matches!(Kind::from(&object.path), Kind::Guard(_))
        };
        let void: Vec<Listed> = damaged.extract_if(.., is_void).collect();
        if !void.is_empty() {
            listing.extend(void);
            listing.sort_by(|a, b| a.path.cmp(&b.path));
        }
        // While Azure's store copies an object into the table, the target is listed as empty. So an empty replacement
        // need not be damaged.
        let is_arriving = |object: &Listed| {
            let is_target = |it: &Merged| Kind::from(&object.path) == Kind::Replacement(it.id);
            object.meta.size == 0 && self.merged.iter().any(|it| it.state == State::Replacing && is_target(it))
        };
        damaged.retain(|object| !is_arriving(object));
        // An expected object is missing unless it is listed, has been replaced, or is known to have had no rows.
        let absent = expected.without(&listed).without(&replaced);
        let rowless = absent.intersection(&self.rowless());
        lost.retain(|it| it.state == State::Copy || !rowless.includes(&name(it)));
        self.unmerged = self.unmerged.without(&rowless);
        let missing = absent.without(&rowless);
        let unreadable = missing.union(&damaged.iter().map(|object| &object.path).collect());
        // Keep the entry of an unusable copy only if a repair can take the rows of a missing or damaged input from it.
        lost.retain(|it| it.state != State::Copy || (has_copy(it) && it.cover.overlaps(&unreadable)));
        let gone = self.losses.doubled.without(&listed);
        let doubled = self.losses.doubled.without(&gone);
        self.losses = Losses { missing, doubled, merged: lost, ..Losses::default() };
        damaged.iter().for_each(|object| self.losses.note_damaged(object));
        if self.is_expired {
            self.losses = Losses::default();
        }
    }

    /// Adds entries for the `arrivals`, which are replacements newly found in the table, and keeps the covers disjoint.
    /// `name` returns a cover with only an entry's own path.
    fn admit_all(&mut self, mut arrivals: Vec<Merged>, name: impl Fn(&Merged) -> Cover, listed: &Cover) {
        // After the loss of a catalog there are thousands of arrivals. `taken` finds the few that overlap another
        // entry, so that the rest need not be compared in pairs.
        let mut taken = self.covered();
        self.merged.iter().for_each(|merged| taken.insert_all(&name(merged)));
        // If one arrival has replaced another, the replacing one has the larger cover. Admit it first, so that it hides
        // the other.
        arrivals.sort_by_key(|merged| std::cmp::Reverse(merged.cover.len()));
        for new in arrivals {
            // The objects that `new` replaces are about to be deleted. Raise the hour's epoch, so that readers who are
            // listing the hour meanwhile list it again.
            self.epoch += 1;
            self.losses.doubled = self.losses.doubled.without(&name(&new));
            let claimed = new.cover.union(&name(&new));
            if claimed.overlaps(&taken) {
                self.admit(new, &name, listed);
            } else {
                self.merged.push(new);
            }
            taken.insert_all(&claimed);
        }
    }

    /// Enters the replacement `new`, whose cover overlaps other entries. For example, if an older replacement covers
    /// the inputs 7 and 8:
    ///
    /// ```text
    /// new covers 7          the older object has all its rows, and hides it
    /// new covers 7, 8, 9    it takes the place of the older object
    /// new covers 8, 9       it is recorded as a loss of the kind "doubled", and readers skip it
    /// ```
    fn admit(&mut self, mut new: Merged, name: impl Fn(&Merged) -> Cover, listed: &Cover) {
        if self.hide(&new, &name(&new)) {
            return;
        }
        let is_superseded = |new: &Merged, old: &Merged| old.state != State::Copy && new.supersedes(old, &name(old));
        let is_rival =
            |old: &&mut Merged| old.state != State::Copy && !is_superseded(&new, old) && old.cover.overlaps(&new.cover);
        // A *rival* is a replacement that shares only some inputs with `new`. The rival stays, and `new` is recorded as
        // doubled. The compactor later stores the rows that only `new` has under another name, and deletes `new`.
        //
        // `own` has the inputs that only `new` covers, and that have been deleted: input 9 in the example above. They
        // join the rival's cover. Otherwise readers would use them if a restore brought them back, and count their rows
        // twice.
        let own = self.merged.iter().fold(new.cover.without(listed), |own, old| own.without(&old.cover));
        if let Some(rival) = self.merged.iter_mut().find(is_rival) {
            // Only extend the cover of a finished replacement. A rival that is still replacing its inputs deletes
            // everything in its cover without reading it, so the rows that only `new` has would be lost.
            if rival.state == State::Replaced {
                rival.cover = rival.cover.union(&name(&new)).union(&own);
            }
            self.losses.doubled = self.losses.doubled.union(&name(&new));
            return;
        }
        for old in take(&mut self.merged) {
            if is_superseded(&new, &old) {
                new.cover = new.cover.union(&old.cover).union(&name(&old));
            } else if !old.cover.overlaps(&new.cover) {
                self.merged.push(old);
            }
        }
        self.merged.push(new);
    }

    /// Looks for a replacement that has all rows of `other`. If there is one, adds `name`, the path of `other`, to that
    /// replacement's cover, and returns true.
    fn hide(&mut self, other: &Merged, name: &Cover) -> bool {
        let mut entries = self.merged.iter_mut();
        let Some(later) = entries.find(|it| it.state != State::Copy && it.supersedes(other, name)) else {
            return false;
        };
        later.cover = later.cover.union(name);
        true
    }
}
