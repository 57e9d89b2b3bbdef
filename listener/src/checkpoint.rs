//! Checkpoints, which keep a restored listener from storing the same log lines twice.
//!
//! A *checkpoint* says how far each log had been read at the end of a journal segment. The checkpoint is saved in the
//! warehouse together with the segment's rows. If the data directory is later restored from a backup, its journal has
//! older positions than the store, so reading resumes from the checkpoint instead:
//!
//! ```text
//! segment 7   app.log is read up to byte 1000   a backup of the data directory is made
//! segment 9   app.log is read up to byte 5000   the store gets this checkpoint
//! restore     the journal says byte 1000        reading resumes at byte 5000
//! ```
//!
//! `Checkpoints` has two jobs:
//! - Writing. `seal` records the positions when a segment is closed, and `for_segment` encodes them for the store.
//! - Reading. At start-up, the delivery task fetches the stored checkpoints and passes them to `receive`. The threads
//!   that follow logs wait for that in `wait_for_stored`, and then skip ahead.
//!
//! Checkpoints are encrypted with a key that only the data directory and its copies have. The reason is that a position
//! includes checksums of raw lines, from which someone could guess a secret that privacy rules have removed.
use crate::journal::{self, state_file};
use crate::positions::Positions;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const KEY_FILE: &str = "checkpoint.key";
const KEY_BYTES: usize = 32;
const COMPRESSION_LEVEL: i32 = 1;
/// How often a thread that waits for the store checks whether it should stop.
const POLL: Duration = Duration::from_millis(10);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Checkpoint {
    segment: u64,
    positions: Positions,
}

/// Produces the checkpoints of a data directory's segments, and holds those fetched from the store at start-up.
#[derive(Debug)]
pub(crate) struct Checkpoints {
    data: PathBuf,
    /// The number of the last segment that the journal had before this process started.
    last_at_start: u64,
    /// The checkpoint of the most recently sealed (closed) segment. The next segment's state file has the same
    /// positions, but may not be on disk yet.
    sealed: Mutex<Option<Checkpoint>>,
    /// The positions in the stored checkpoints of segment `last_at_start` and later, which may be ahead of this
    /// journal. Unset until the store has been asked.
    stored_positions: OnceLock<Vec<Positions>>,
    /// True if log lines may be stored twice: the data directory was restored or cloned, and no checkpoint says how far
    /// the other copy has read.
    pub may_repeat_lines: AtomicBool,
}

impl Checkpoints {
    /// Creates the checkpoints of the data directory `data`. `active` is the first segment that this process writes. A
    /// directory without a key cannot decrypt any checkpoint, so it does not wait for the store.
    pub(crate) fn new(data: &Path, active: u64) -> Checkpoints {
        let checkpoints = Checkpoints {
            data: data.to_owned(),
            last_at_start: active.saturating_sub(1),
            sealed: Mutex::default(),
            stored_positions: OnceLock::new(),
            may_repeat_lines: AtomicBool::new(false),
        };
        if checkpoints.key().is_none() {
            checkpoints.receive(&[]);
        }
        checkpoints
    }

    fn key(&self) -> Option<LessSafeKey> {
        let bytes = std::fs::read(self.data.join(KEY_FILE)).ok()?;
        UnboundKey::new(&CHACHA20_POLY1305, &bytes).ok().map(LessSafeKey::new)
    }

    fn create_key(&self) -> io::Result<()> {
        // The lock keeps two threads from each creating a key.
        let _creating = self.sealed.lock();
        match self.key() {
            Some(_) => Ok(()),
            None => journal::replace(&self.data.join(KEY_FILE), &rand::random::<[u8; KEY_BYTES]>()),
        }
    }

    /// Records the positions at the end of a segment that is being sealed.
    pub(crate) fn seal(&self, segment: u64, positions: Positions) {
        *self.sealed.lock() = Some(Checkpoint { segment, positions });
    }

    /// The encrypted checkpoint to store with a sealed segment; `None` if no logs are followed.
    pub(crate) fn for_segment(&self, segment: u64) -> Option<String> {
        let key = self.key()?;
        let sealed = self.sealed.lock().clone().filter(|sealed| sealed.segment == segment);
        let positions = match sealed {
            Some(sealed) => sealed.positions,
            None => state_file::read(&self.data.join("journal"), segment + 1)?.senders.positions,
        };
        if positions.is_empty() {
            return None;
        }
        encode(&Checkpoint { segment, positions }, &key)
    }

    /// True until the store's checkpoints have been [received](Checkpoints::receive).
    pub(crate) fn is_awaited(&self) -> bool {
        self.stored_positions.get().is_none()
    }

    /// Accepts the checkpoints that were fetched from the store, which ends the wait in `wait_for_stored`. Returns true
    /// if any checkpoint can be decrypted, which means that it is from this directory or a copy of it.
    pub(crate) fn receive(&self, stored: &[String]) -> bool {
        let key = self.key();
        let known: Vec<_> = stored.iter().filter_map(|text| decode(text, key.as_ref()?)).collect();
        let ahead = known.iter().filter(|checkpoint| checkpoint.segment >= self.last_at_start);
        self.stored_positions.get_or_init(|| ahead.map(|checkpoint| checkpoint.positions.clone()).collect());
        !known.is_empty()
    }

    /// Notes that a twin was discovered while this process ran. Sets `may_repeat_lines` unless a checkpoint was
    /// received at start-up.
    pub(crate) fn note_twin(&self) {
        if self.stored_positions.get().is_none_or(Vec::is_empty) {
            self.may_repeat_lines.store(true, Ordering::Relaxed);
        }
    }

    /// The stored positions that may be ahead of the journal's own. A thread calls this before it follows logs, and
    /// skips to these positions. Blocks until the store has responded or failed, or `end` is set. Also creates the
    /// directory's key if there is none yet.
    pub(crate) fn wait_for_stored(&self, end: &AtomicBool) -> &[Positions] {
        if let Err(error) = self.create_key() {
            tracing::warn!("{KEY_FILE} cannot be written, so a restore would read logs again: {error}");
        }
        while self.is_awaited() && !end.load(Ordering::Relaxed) {
            std::thread::sleep(POLL);
        }
        self.stored_positions.get().map_or(&[], Vec::as_slice)
    }
}

/// Encodes a checkpoint as Base64 of a nonce followed by the compressed and encrypted checkpoint.
fn encode(checkpoint: &Checkpoint, key: &LessSafeKey) -> Option<String> {
    let mut bytes = zstd::encode_all(&*postcard::to_vec(checkpoint).ok()?, COMPRESSION_LEVEL).ok()?;
    let nonce: [u8; NONCE_LEN] = rand::random();
    key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut bytes).ok()?;
    Some(STANDARD.encode([&nonce[..], &bytes].concat()))
}

fn decode(text: &str, key: &LessSafeKey) -> Option<Checkpoint> {
    let mut bytes = STANDARD.decode(text).ok()?;
    let (nonce, encrypted) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
    let compressed = key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), encrypted).ok()?;
    postcard::from_bytes(&zstd::decode_all(&*compressed).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn following(data: &Path, active: u64) -> Checkpoints {
        let checkpoints = Checkpoints::new(data, active);
        checkpoints.create_key().unwrap();
        checkpoints
    }

    #[test]
    fn only_a_copy_that_is_behind_goes_on_from_a_checkpoint() {
        let [data, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let mut positions = Positions::default();
        positions.apply(&Positions::encode(&[(1, "MARKER".to_owned())]));
        let writer = following(data.path(), 7);
        writer.seal(7, positions.clone());
        let stored = [writer.for_segment(7).unwrap()];
        assert!(!String::from_utf8_lossy(&STANDARD.decode(&stored[0]).unwrap()).contains("MARKER"));
        following(other.path(), 1);
        let cases = [(&data, 8, true, vec![positions]), (&data, 9, true, vec![]), (&other, 8, false, vec![])];
        for (data, active, is_known, later) in cases {
            let restarted = Checkpoints::new(data.path(), active);
            assert_eq!(restarted.receive(&stored), is_known);
            assert_eq!(restarted.wait_for_stored(&AtomicBool::new(false)), later);
        }
    }
}
