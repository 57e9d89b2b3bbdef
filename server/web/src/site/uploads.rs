//! Holds *uploads*, the files of traces that users have opened, so that their pages have addresses.
//!
//! An upload is only in this process's memory, where no query reaches it, and only its uploader can read it. Its *key*
//! follows from the user and the content, so an address that has expired works again once the file is opened again.
use metlog_engine::{Permissions, ResultMemory};
use metlog_model::time::HOUR;
use metlog_reports::range::Micros;
use metlog_traces::find::TraceFile;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::sync::Arc;

/// How long an upload is kept after it was last viewed.
pub(crate) const KEPT_HOURS: i64 = 24;

/// All uploads together may take the server's memory budget divided by this number, up to `BYTES_MAX`.
const BUDGET_FRACTION: u64 = 8;
const BYTES_MAX: u64 = 512 << 20;
/// Each upload counts as at least this large, which limits their number.
const BYTES_MIN: usize = 256 << 10;

/// The number of hex digits in a key.
const KEY_DIGITS: usize = 32;

/// One uploaded file.
#[derive(Debug)]
pub(crate) struct Upload {
    pub(crate) key: String,
    /// The file's name, as the browser gave it.
    pub(crate) name: String,
    pub(crate) traces: TraceFile,
    /// Why parts of the file are not among the traces.
    pub(crate) omissions: Vec<String>,
    /// Counts the upload in the server's budget, until the last page that shows it is sent.
    pub(crate) _memory: ResultMemory,
}

impl Upload {
    /// Returns the key under which a user's file is held.
    pub(crate) fn key_of(rights: &Permissions, file: &[u8]) -> String {
        let user = Sha256::digest(rights.user().unwrap_or_default());
        let digits = hex::encode(Sha256::new().chain_update(user).chain_update(file).finalize());
        digits[..KEY_DIGITS].to_owned()
    }
}

#[derive(Debug)]
struct Held {
    upload: Arc<Upload>,
    user: Option<String>,
    bytes: usize,
    viewed_at: Micros,
}

/// The uploads of all users.
#[derive(Debug)]
pub struct Uploads {
    bytes_max: usize,
    held: Mutex<Vec<Held>>,
}

impl Default for Uploads {
    fn default() -> Uploads {
        Uploads::new(u64::MAX)
    }
}

impl Uploads {
    /// Creates an empty store for a server whose `limits.memory` is `budget_bytes`.
    pub(super) fn new(budget_bytes: u64) -> Uploads {
        Uploads { bytes_max: (budget_bytes / BUDGET_FRACTION).min(BYTES_MAX) as usize, held: Mutex::default() }
    }

    /// Returns the memory that all uploads together may take.
    pub(crate) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Adds an upload. Room is made at the cost of whoever holds most, so that one user cannot displace the others.
    pub(crate) fn add(&self, rights: &Permissions, upload: Arc<Upload>, now: Micros) {
        let bytes = upload.traces.bytes().max(BYTES_MIN);
        let mut held = self.held.lock();
        held.retain(|old| old.upload.key != upload.key && !old.is_expired(now));

        while held.iter().map(|old| old.bytes).sum::<usize>() + bytes > self.bytes_max {
            let mut totals = HashMap::from([(rights.user(), bytes)]);
            for old in held.iter() {
                *totals.entry(old.user.as_deref()).or_default() += old.bytes;
            }
            let urgency = |at: &usize| (totals[&held[*at].user.as_deref()], -held[*at].viewed_at);
            let Some(place) = (0..held.len()).max_by_key(urgency) else { break };
            held.remove(place);
        }
        held.push(Held { upload, user: rights.user().map(str::to_owned), bytes, viewed_at: now });
    }

    /// Returns one of a user's uploads, and keeps it for longer.
    pub(crate) fn view(&self, rights: &Permissions, key: &str, now: Micros) -> Option<Arc<Upload>> {
        let mut held = self.held.lock();
        held.retain(|old| !old.is_expired(now));
        let found = held.iter_mut().find(|held| held.upload.key == key && held.is_of(rights))?;
        found.viewed_at = now;
        Some(Arc::clone(&found.upload))
    }

    /// Returns a user's uploads, newest first. Without logins, nobody is known to have uploaded anything.
    pub(crate) fn of_user(&self, rights: &Permissions, now: Micros) -> Vec<Arc<Upload>> {
        let mut held = self.held.lock();
        held.retain(|old| !old.is_expired(now));
        let own = held.iter().rev().filter(|held| held.user.is_some() && held.is_of(rights));
        own.map(|held| Arc::clone(&held.upload)).collect()
    }
}

impl Held {
    fn is_of(&self, rights: &Permissions) -> bool {
        self.user.as_deref() == rights.user()
    }

    fn is_expired(&self, now: Micros) -> bool {
        now - self.viewed_at > KEPT_HOURS * HOUR
    }
}
