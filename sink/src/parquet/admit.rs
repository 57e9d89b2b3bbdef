//! Decides whether a journal segment may be stored under its listener's name and its number, and which of its rows.
//!
//! An object's key is made of that name and number, so that a retry overwrites the first attempt instead of duplicating
//! it. That is safe only while a number always means the same rows. A data directory that was restored, reverted or
//! cloned has a *twin* that uses the same name and numbers: either another directory, or the same directory as it was
//! before the restore. The local disk may show no sign of a twin, so the check uses the warehouse.
//!
//! In the warehouse, each name has a register with an entry for each recent segment: the segment's number, and a
//! fingerprint of its journal file. A writer adds its entry, and then lists the register again. Of two writers with the
//! same number, at least the later one sees the other's entry, and continues under a new name.
//!
//! For an ordinary segment (not one that was set aside as damaged or unstorable), the register decides like this:
//!
//! | for the segment's number, the register has | which means | so the segment is |
//! |---|---|---|
//! | no entry, and none for a higher number | the segment is new | registered, and stored whole |
//! | the segment's own entry | this is a retry | stored whole, over the earlier attempt |
//! | an entry with another fingerprint | a twin has used the number | refused |
//! | no entry, but one for a higher number | a twin has gone further | refused |
//! | a note that the file is stored under another name | a twin stored some rows | stored without those rows |
//!
//! A new segment is also refused if its keys already hold other rows, since earlier releases made no entries.
//!
//! A fingerprint has a salt, which is random for each journal file, and the file's length and checksum. Copies of a
//! file have the same salt, even if one copy has grown since. An entry with `is_elsewhere` is the note in the table's
//! last row, and does not use up its number. Entries far below the highest number are *pruned* (deleted).
//!
//! Rows are compared in one of two ways. `Match::Row` needs all values to be equal. `Match::Series` also counts two
//! statsd aggregates as the same if they have the same series and window, whatever their values.
//!
//! # Invariants
//!
//! - An object is overwritten only by an object that has all of its rows.
//! - A row is left out only if it has been found in an object of the warehouse. An entry alone does not prove that the
//!   segment's objects were written, or that a backup has them.
//!
//! # Example
//!
//! The disk of `web` is copied while segment 7 has the rows a and b. The listener adds c, and stores `web-7` and
//! `web-8`. Later the copy is restored, and its listener wants to store segment 7 with a and b.
//!
//! The register has another fingerprint for 7, and a higher number, so [`admit`] gives [`Unstored::Reused`]. The
//! listener takes a new name, and tries again with [`History::Inherited`]. The old name's register shows that its
//! segment 7 came from the same file, so the rows are compared with the stored ones. Both are found in `web-7`, and
//! [`Admitted::Rest`] is empty. Nothing is overwritten, and nothing is stored twice.
use super::put::{ObjectWriter, is_denied};
use super::register::{Entry, Fingerprint, KEPT, Register, highest};
use super::stored_rows::{self, Match};
use crate::{Batch, SinkError};
use metlog_model::object_path::ObjectPath;
use serde::{Deserialize, Serialize};

/// What a segment's data directory knows about earlier attempts to store the segment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum History {
    /// The segment was written under the directory's current name, and was never set aside.
    #[default]
    Own,
    /// The segment was begun while the directory had this former name, which a twin has too.
    Inherited(String),
    /// The segment was set aside, so later segments are already stored. The segment's readable part may be stored too,
    /// and is then replaced.
    SetAside,
    /// The segment was set aside, and is stored under a separate name because its usual keys may be in use.
    Recovered,
}

/// The journal segment that a batch was built from.
#[derive(Debug, Clone)]
pub struct Origin {
    /// Identifies the segment's content.
    pub fingerprint: Fingerprint,
    /// Whether the segment ends where its process was killed or its file was copied, which may be in the middle of a
    /// statsd window.
    pub is_cut: bool,
    /// What is known about earlier attempts to store the segment.
    pub history: History,
    /// How far the logs had been read at the end of the segment.
    pub checkpoint: Option<String>,
}

impl Origin {
    /// An origin that equals no other. Used for rows whose journal file is lost, which no other attempt can have
    /// stored.
    pub fn unique() -> Origin {
        let fingerprint = Fingerprint { salt: rand::random(), bytes: 0, checksum: 0 };
        Origin { fingerprint, is_cut: false, history: History::Own, checkpoint: None }
    }
}

/// Why a segment is not stored.
#[derive(Debug, thiserror::Error)]
pub enum Unstored {
    /// The data directory must store the segment under another name.
    #[error("its name and number are used for other rows: the data directory was restored, reverted or cloned")]
    Reused,
    /// A request to the store failed, as it can for any batch.
    #[error(transparent)]
    Failed(#[from] SinkError),
}

/// Which rows of a segment to store.
#[derive(Debug)]
pub(super) enum Admitted {
    /// All rows, overwriting any earlier attempt.
    Whole,
    /// Only the rows that the warehouse lacks. An earlier attempt's objects are kept, because a twin may have omitted
    /// rows that it found in them.
    Rest(Box<Batch>),
    /// Only the rows that the warehouse lacks, for a segment that was set aside. The rows overwrite any earlier
    /// attempt, which has been checked to hold no other rows.
    Recovered(Box<Batch>),
}

/// Decides which rows of a segment may be stored under its name and number, and enters it in the name's register.
pub(super) async fn admit(writer: &ObjectWriter, batch: &Batch, origin: &Origin) -> Result<Admitted, Unstored> {
    let register = Register { writer, name: &batch.listener };
    let Some(entries) = register.around(batch.segment).await? else {
        // The credentials do not allow listing the register, so only check the objects at the segment's keys. The
        // start-up check reports the missing permission.
        let has_other_rows = inspect_existing(register, batch, Match::Row).await?.has_other_rows;
        return if has_other_rows { Err(Unstored::Reused) } else { Ok(Admitted::Whole) };
    };
    let this_entry = Entry { segment: batch.segment, fingerprint: origin.fingerprint, is_elsewhere: false };
    // A set-aside segment comes after later ones, so a higher number in the register is no sign of a twin.
    if origin.history == History::SetAside {
        return if may_replace(register, &this_entry, &entries, batch).await? {
            Ok(Admitted::Whole)
        } else {
            Err(Unstored::Reused)
        };
    }
    // A recovered segment has keys of its own, but some of its rows may be stored under its usual keys.
    if origin.history == History::Recovered {
        let unstored = stored_rows::unstored_rows(writer, batch, Match::Row).await?;
        let has_other_rows = inspect_existing(register, &unstored, Match::Row).await?.has_other_rows;
        return if has_other_rows { Err(Unstored::Reused) } else { Ok(Admitted::Recovered(unstored.into())) };
    }
    // An ordinary segment must get its number in the register. What remains is to decide which rows to store.
    let mut entries = reserve(register, &this_entry, entries, batch).await?;
    // The segment is shared if a twin has a copy of the same journal file, and may have stored some of its rows.
    let mut may_be_shared = copies(&this_entry, &entries).any(|entry| entry.is_elsewhere);
    if let History::Inherited(former) = &origin.history {
        let former = Register { writer, name: former };
        // A twin has entered its copy under the former name, so that name's entries are used from here on.
        entries = former.around(batch.segment).await?.unwrap_or_default();
        may_be_shared |= !is_other_file(&this_entry, &entries);
        // Leave a note in the old register for any twin that has yet to store its copy of the segment.
        former.enter(&Entry { is_elsewhere: true, ..this_entry }).await?;
    }
    if !may_be_shared {
        return Ok(Admitted::Whole);
    }
    let matching = matching_for_copies(&this_entry, &entries, origin.is_cut);
    Ok(Admitted::Rest(stored_rows::unstored_rows(writer, batch, matching).await?.into()))
}

/// How to compare a segment's rows with those that twins have stored from their copies of the same journal file.
///
/// If this copy is cut within a statsd window, a twin's longer copy has the whole window with other values, so the
/// window's rows are matched by series. If a twin stored a shorter copy, that copy has only a part of the window, so
/// whole rows are matched.
fn matching_for_copies(this_entry: &Entry, entries: &[Entry], is_cut: bool) -> Match {
    let has_shorter_copy =
        copies(this_entry, entries).any(|entry| entry.fingerprint.bytes < this_entry.fingerprint.bytes);
    if is_cut && !has_shorter_copy { Match::Series } else { Match::Row }
}

/// Adds the segment's entry to the register, unless a twin has used the number. `entries` are the register's entries
/// from shortly before that number onwards. Returns those entries, listed again if the entry was added.
async fn reserve(
    register: Register<'_>,
    this_entry: &Entry,
    mut entries: Vec<Entry>,
    batch: &Batch,
) -> Result<Vec<Entry>, Unstored> {
    // A rival is an entry that uses the same number for other content.
    let has_rival = |entries: &[Entry]| {
        entries.iter().any(|entry| entry.segment == this_entry.segment && !entry.is_elsewhere && entry != this_entry)
    };
    let is_used = |entries: &[Entry]| has_rival(entries) || has_entry_above(entries, this_entry.segment);
    // Finding the segment's own entry proves a retry only if the entry is recent. Far below the highest number, a
    // twin's entry for the same number may have been pruned.
    let is_retry = entries.contains(this_entry) && !may_be_pruned(&entries, this_entry.segment);
    if is_retry {
        return if has_rival(&entries) { Err(Unstored::Reused) } else { Ok(entries) };
    }
    if is_used(&entries) || is_used_without_entry(register, &entries, batch).await? {
        return Err(Unstored::Reused);
    }
    register.enter(this_entry).await?;
    // List again, because a twin may have added its entry at the same time.
    entries = register.around(this_entry.segment).await?.unwrap_or_default();
    if is_used(&entries) {
        return Err(Unstored::Reused);
    }
    register.prune(&entries).await;
    Ok(entries)
}

/// Whether stored objects show that the segment's number is used, although the register does not. Earlier releases made
/// no entries, and a backup may have objects that are newer than its entries.
async fn is_used_without_entry(register: Register<'_>, entries: &[Entry], batch: &Batch) -> Result<bool, SinkError> {
    // If no entry marks a number as used, search the tables for this name's objects with a higher number.
    if highest(entries).is_none() {
        match register.writer.in_time(register.finds_objects_above(batch.segment)).await? {
            Ok(true) => return Ok(true),
            Err(error) if !is_denied(&error) => return Err(SinkError::retry(error)),
            // Nothing was found, or the credentials do not allow the search.
            _ => (),
        }
    }
    Ok(inspect_existing(register, batch, Match::Row).await?.has_other_rows)
}

/// Whether a set-aside segment can be stored under its usual keys without overwriting other rows, and without being
/// hidden by a merged object. A compactor writes such an object to replace those of several segments.
async fn may_replace(
    register: Register<'_>,
    this_entry: &Entry,
    entries: &[Entry],
    batch: &Batch,
) -> Result<bool, SinkError> {
    if is_other_file(this_entry, entries) {
        return Ok(false);
    }
    // An entry for the same journal file means that the segment's readable part may have been stored.
    let is_entered = copies(this_entry, entries).next().is_some();
    // A missing entry proves that the number was never used only if the entry cannot have been pruned.
    let is_unused = !is_entered && !may_be_pruned(entries, this_entry.segment);
    // Match by series, because windows that were built from the readable part lack the damaged part's values.
    let found = inspect_existing(register, batch, if is_entered { Match::Series } else { Match::Row }).await?;
    // If the number may have been used, a key without an object may mean that the object has been merged.
    Ok(!found.has_other_rows && (is_unused || !found.has_gaps))
}

/// What the warehouse already holds under the keys that a batch would write.
#[derive(Default)]
struct ExistingObjects {
    /// True if some of the objects have rows that the batch does not.
    has_other_rows: bool,
    /// True if some of the keys have no object.
    has_gaps: bool,
}

/// Compares the batch with the objects that are already stored under its keys.
async fn inspect_existing(
    register: Register<'_>,
    batch: &Batch,
    matching: Match,
) -> Result<ExistingObjects, SinkError> {
    let mut found = ExistingObjects::default();
    for (table, rows) in batch.rows.iter() {
        let mut existing = Vec::new();
        for partition in stored_rows::likely_partitions(table, rows)? {
            let path = ObjectPath { table, partition, listener: register.name.to_owned(), segment: batch.segment };
            let object = register.writer.head(&path.key()).await?;
            found.has_gaps |= object.is_none();
            existing.extend(object);
        }
        found.has_other_rows |= !stored_rows::includes(register.writer, table, rows, matching, &existing).await?;
    }
    Ok(found)
}

/// Whether a number above `segment` is used.
fn has_entry_above(entries: &[Entry], segment: u64) -> bool {
    highest(entries).is_some_and(|used| used > segment)
}

/// Whether `segment` is so far below the highest used number that its entries may have been deleted.
fn may_be_pruned(entries: &[Entry], segment: u64) -> bool {
    has_entry_above(entries, segment.saturating_add(KEPT))
}

/// The entries for copies of the same journal file as `this_entry`.
fn copies<'e>(this_entry: &'e Entry, entries: &'e [Entry]) -> impl Iterator<Item = &'e Entry> {
    entries
        .iter()
        .filter(|entry| entry.segment == this_entry.segment && entry.fingerprint.salt == this_entry.fingerprint.salt)
}

/// Whether the segment's number is used, and only by journal files that are not copies of `this_entry`.
fn is_other_file(this_entry: &Entry, entries: &[Entry]) -> bool {
    let is_used = entries.iter().any(|entry| entry.segment == this_entry.segment && !entry.is_elsewhere);
    is_used && copies(this_entry, entries).next().is_none()
}
