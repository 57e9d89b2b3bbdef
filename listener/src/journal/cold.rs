//! Cold segments: journal segments whose rows are not in memory, and so must be decoded from disk. Decoding needs the
//! segment's file and its start state.
//!
//! [`Cold`] holds the files of the segment and of its start state open, so they stay readable after being deleted.
//! [`decode_segment`] turns their bytes into rows, possibly in another process.
use crate::config::scale::replayed_bytes_max;
use crate::journal::replay::{self, Collected, Sealed};
use crate::journal::segment::Segment;
use crate::journal::state_file;
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use metlog_model::hot::ColdSegment;
use metlog_model::table::TableMap;
use metlog_runtime::budget::Budget;
use metlog_sink::parquet::{History, Origin};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// Bytes read at a time.
const PIECE_BYTES: usize = 128 << 10;

/// A segment's state file and segment file, which are read as one sequence of bytes in that order.
#[derive(Debug)]
pub(crate) struct Cold {
    /// Opened when the segment was found: the file may be deleted before it is read.
    segment: io::Result<File>,
    /// The state file. After an error, `rebuilt_state` takes its place.
    state: io::Result<File>,
    /// The journal's folder, which is needed only to rebuild the start state.
    folder: PathBuf,
    pub(super) number: u64,
    /// Which statsd window was open when the segment was closed for writing; `None` if it is still being written.
    pub(super) sealed: Option<Sealed>,
    /// The encoded start state, for a segment that has no state file.
    rebuilt_state: OnceLock<Vec<u8>>,
    /// The most memory that decoding one record may take; `None` to decode every record.
    record_bytes_max: Option<usize>,
}

/// What [`decode_segment`] needs to know besides the bytes.
#[derive(Debug, Serialize, Deserialize)]
struct Description {
    sealed: Option<Sealed>,
    /// The number of leading bytes that belong to the state file.
    state_bytes: u64,
    /// Larger records are left out, as they are when the listener stores the segment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    record_bytes_max: Option<usize>,
}

impl Cold {
    /// Opens the files of a segment.
    pub(crate) fn open(folder: &Path, segment: &Segment) -> Cold {
        Cold::in_folder(folder, segment.number, segment.sealed)
    }

    /// Opens the files of the segment with this number.
    pub(crate) fn in_folder(folder: &Path, number: u64, sealed: Option<Sealed>) -> Cold {
        Cold {
            segment: File::open(super::path(folder, number)),
            state: File::open(state_file::path(folder, number)),
            folder: folder.to_owned(),
            number,
            sealed,
            rebuilt_state: OnceLock::new(),
            record_bytes_max: None,
        }
    }

    /// Leaves out the records that a listener with this budget cannot decode.
    pub(crate) fn within(self, budget: &Budget) -> Cold {
        Cold { record_bytes_max: Some(replayed_bytes_max(budget)), ..self }
    }

    /// Opens a file of records that is not part of the journal, and is decoded from an empty start state.
    pub(crate) fn stateless(file: &Path, number: u64, sealed: Sealed) -> io::Result<Cold> {
        Ok(Cold {
            segment: File::open(file),
            // There is no state file, and `rebuilt_state` is filled in advance, so no folder is ever read.
            state: Err(io::ErrorKind::NotFound.into()),
            folder: PathBuf::new(),
            number,
            sealed: Some(sealed),
            rebuilt_state: state_file::encode(&state_file::StateAt::default())?.into(),
            record_bytes_max: None,
        })
    }

    /// Computes the segment's origin, with which the store recognises a retry. `messages` is the number of messages in
    /// the segment.
    pub(crate) fn origin(&self, messages: u64, history: History) -> io::Result<Origin> {
        super::origin::from_file(self.segment()?, self.sealed, messages, history)
    }

    /// Calls `consume` with successive chunks of the state file and the segment file.
    pub(super) fn for_each_chunk(&self, mut consume: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let end = self.bytes()?;
        let mut piece = vec![0; PIECE_BYTES];
        let mut at = 0;
        while at < end {
            let length = (end - at).min(PIECE_BYTES as u64) as usize;
            match self.read_at(&mut piece[..length], at)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                read => {
                    consume(&piece[..read])?;
                    at += read as u64;
                }
            }
        }
        Ok(())
    }

    /// The size of the start state, whether that is in a file or rebuilt.
    pub(super) fn state_bytes(&self) -> io::Result<u64> {
        match &self.state {
            Ok(file) => Ok(file.metadata()?.len()),
            Err(_) => Ok(self.rebuilt_state().len() as u64),
        }
    }

    /// The start state of a segment that has no state file, which is rare. The state is rebuilt from earlier segments.
    fn rebuilt_state(&self) -> &[u8] {
        self.rebuilt_state.get_or_init(|| {
            // On failure the bytes are empty, so decoding fails with an error.
            let state = replay::state_within(&self.folder, self.number, self.record_bytes_max).ok().flatten();
            state.and_then(|state| state_file::encode(&state).ok()).unwrap_or_default()
        })
    }

    fn segment(&self) -> io::Result<&File> {
        self.segment.as_ref().map_err(|error| io::Error::new(error.kind(), error.to_string()))
    }
}

/// The interface through which queries read a segment: its bytes, and a description to pass to [`decode_segment`].
impl ColdSegment for Cold {
    fn description(&self) -> String {
        let description = Description {
            sealed: self.sealed,
            state_bytes: self.state_bytes().unwrap_or_default(),
            record_bytes_max: self.record_bytes_max,
        };
        serde_json::to_string(&description).unwrap_or_default()
    }

    fn bytes(&self) -> io::Result<u64> {
        Ok(self.state_bytes()? + self.segment()?.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let state_bytes = self.state_bytes()?;
        if offset >= state_bytes {
            return self.segment()?.read_at(buffer, offset - state_bytes);
        }
        let state_part = buffer.len().min((state_bytes - offset) as usize);
        let buffer = &mut buffer[..state_part];
        match &self.state {
            Ok(file) => file.read_at(buffer, offset),
            Err(_) => {
                buffer.copy_from_slice(&self.rebuilt_state()[offset as usize..][..state_part]);
                Ok(state_part)
            }
        }
    }
}

/// Decodes a segment's rows into batches that may be [compact](metlog_model::streams): the fields that many rows share
/// are stored only once. Blocking and CPU-bound.
///
/// # Errors
/// If the bytes are not a segment, or are too corrupt to read.
pub fn decode_segment(description: &str, bytes: &[u8]) -> Result<TableMap<Vec<RecordBatch>>, ArrowError> {
    let to_arrow_error = |error: io::Error| ArrowError::IoError(error.to_string(), error);
    let Description { sealed, state_bytes, record_bytes_max } =
        serde_json::from_str(description).map_err(|error| ArrowError::JsonError(error.to_string()))?;
    let Some((state, segment)) = bytes.split_at_checked(state_bytes as usize) else {
        return Err(to_arrow_error(io::ErrorKind::UnexpectedEof.into()));
    };
    let mut collected = Collected::default();
    // Version 0.1 kept the start state in the first record of the segment, and later versions in the state file.
    let state = replay::state_in(segment).or_else(|| state_file::decode(state)).ok_or_else(|| {
        to_arrow_error(io::Error::new(io::ErrorKind::InvalidData, "the state of a segment cannot be read"))
    })?;
    replay::replay(io::Cursor::new(segment), state, sealed, record_bytes_max, &mut collected)
        .map_err(to_arrow_error)?;
    Ok(collected.rows)
}
