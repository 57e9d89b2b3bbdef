//! Remembers how far retention and the size cap have deleted each table's rows, so that no result is computed from what
//! is left of a period.
//!
//! The configuration cannot tell that: a retention may have been shorter once, and the cap has no time. So a compactor
//! stores its cutoffs before it deletes by them. There is one object for each table and each list of rules that it has had.
use crate::Kept;
use crate::error::{Error, Result};
use metlog_model::table::Table;
use metlog_runtime::boxed;
use metlog_store::checksum::{decode_json, encode_json};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash64;

const DIRECTORY: &str = "history/expired";

/// One of a table's rules of retention, of which the first that matches a row decides.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cutoff {
    /// The rule's rows, in the filter language. The empty filter matches all.
    pub filter: String,
    /// The time, in µs, before which such rows are deleted.
    pub before: i64,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Note {
    table: String,
    cutoffs: Vec<Cutoff>,
}

/// What retention and the size cap have deleted from a warehouse.
#[derive(Debug)]
pub struct Expired {
    notes: Vec<Note>,
}

impl Expired {
    /// Reads the notes. Do so after the rows that they are to vouch for have been listed.
    ///
    /// # Errors
    /// If the store fails, or a note is damaged.
    #[boxed]
    pub async fn read(kept: &Kept) -> Result<Expired> {
        let mut notes = Vec::new();
        for meta in kept.storage.list(DIRECTORY).await? {
            let Some(stored) = kept.storage.get(&meta.location).await? else { continue };
            let key = kept.storage.key(&meta.location);
            notes.push(decode_json(&stored).map_err(|_| Error::DamagedNote(key.to_owned()))?);
        }
        Ok(Expired { notes })
    }

    /// Notes that rows of a table are about to be deleted by these cutoffs.
    ///
    /// # Errors
    /// If the store fails.
    #[boxed]
    pub async fn note(kept: &Kept, table: Table, cutoffs: &[Cutoff]) -> Result<()> {
        let rules = cutoffs.iter().fold(0, |hash, cutoff| XxHash64::oneshot(hash, cutoff.filter.as_bytes()));
        let key = format!("{DIRECTORY}/{}-{rules:016x}.json", table.name());
        let stored = kept.storage.get(&kept.storage.path(&key)).await?;
        let stored: Option<Note> = stored.and_then(|stored| decode_json(&stored).ok());

        let mut note = Note { table: table.name().to_owned(), cutoffs: cutoffs.to_vec() };
        for (cutoff, earlier) in note.cutoffs.iter_mut().zip(stored.iter().flat_map(|stored| &stored.cutoffs)) {
            cutoff.before = cutoff.before.max(earlier.before);
        }
        if stored.as_ref() != Some(&note) {
            kept.storage.put(&key, encode_json(&note)).await?;
        }
        Ok(())
    }

    /// Returns the time before which some of a table's rows may have been deleted, or 0.
    ///
    /// Only the rows of interest count. `matches` says whether a filter matches all of them or none, and returns `None` if
    /// it may match some.
    pub fn before(&self, table: Table, matches: impl Fn(&str) -> Option<bool>) -> i64 {
        let mut before = 0;
        for note in self.notes.iter().filter(|note| note.table == table.name()) {
            for cutoff in &note.cutoffs {
                let matches = matches(&cutoff.filter);
                if matches != Some(false) {
                    before = cutoff.before.max(before);
                }
                if matches == Some(true) {
                    break;
                }
            }
        }
        before
    }
}
