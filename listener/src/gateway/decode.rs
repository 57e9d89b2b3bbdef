//! Decodes a forwarded segment into rows, within the request's memory reservation. The segment carries its own decoding
//! settings, so the gateway's configuration does not affect the result.
//!
//! A host sends an envelope with three things: a segment, the segment's start state, and a label with the host's name,
//! the segment's number, and the sizes and count of messages. Decoding is a *replay*: the segment's records are applied
//! to the start state, and a `Collector` receives the rows.
use super::memory::Room;
use super::refusal::Refusal;
use crate::journal::envelope::{Label, Opened};
use crate::journal::replay::{self, Collector, Replayed};
use crate::journal::state_file;
use arrow::array::RecordBatch;
use metlog_model::streams::Meter;
use metlog_model::table::{Table, TableMap};
use metlog_model::window::Window;
use metlog_sink::Batch;
use metlog_sink::parquet::Origin;
use std::cell::Cell;
use std::io::{self, Cursor, Read, Seek, SeekFrom};
use std::sync::Arc;

/// The memory to reserve for rows, as a multiple of their size. Sorting and encoding take up to as much as the rows.
const ROW_COPIES: u64 = 2;
/// The total memory that a segment usually needs, as a multiple of its size.
const USUAL_COPIES: u64 = 5;
/// The memory of a decoded start state, as a multiple of the size of its file.
const STATE_COPIES: u64 = 8;
/// Approximate memory of a series while its segment is replayed.
const SERIES_BYTES: u64 = 512;

/// The decoded content of an envelope.
pub(super) struct Decoded {
    pub batch: Batch,
    /// Identifies the segment, so that the store can recognise a retry.
    pub origin: Origin,
    pub messages: u64,
}

/// Decodes an envelope, growing the reservation `room` as needed. `allow` checks the label, which names the listener
/// and the segment, before anything else is read.
pub(super) fn decode(
    envelope: Vec<u8>,
    room: &mut Room,
    allow: impl FnOnce(&Label) -> Result<(), Refusal>,
) -> Result<Decoded, Refusal> {
    let opened = Opened::new(&envelope).map_err(Refusal::damaged)?;
    let label = opened.label.clone();
    allow(&label)?;
    // The input is the unpacked content, `label.bytes` long, and the start state once that is decoded.
    let input_bytes = label.bytes.saturating_add(label.state_bytes.saturating_mul(STATE_COPIES));
    room.grow_to(input_bytes.saturating_add(envelope.capacity() as u64))?;
    // Reserve the likely total now. Otherwise many requests would start at once, and none would have the memory to
    // finish.
    room.grow_to_estimate(label.bytes.saturating_mul(USUAL_COPIES))?;
    let content = opened.content().map_err(Refusal::damaged)?;
    drop(envelope);
    let (state, segment) = content.split_at(label.state_bytes as usize);
    // Version 0.1 kept the start state in the segment's first record, and later versions in a file of its own.
    let state = replay::state_in(segment).or_else(|| state_file::decode(state));
    let state = state.ok_or_else(|| Refusal::Unreadable("its start state is invalid".to_owned()))?;
    let is_full = Cell::new(false);
    let mut rows = Rows {
        rows: TableMap::default(),
        room,
        bytes: input_bytes,
        meter: Meter::default(),
        series: 0,
        refusal: None,
        is_full: &is_full,
    };
    let reader = AbortableReader { source: Cursor::new(segment), is_full: &is_full };
    let record_bytes_max = usize::try_from(rows.room.bytes_max).unwrap_or(usize::MAX);
    let replayed = replay::replay(reader, state, label.sealed, Some(record_bytes_max), &mut rows);
    if let Some(refusal) = rows.refusal {
        return Err(refusal);
    }
    let unreadable = |error: io::Error| Refusal::Unreadable(error.to_string());
    // The replay's facts are the messages that it accepted.
    let Replayed { facts: messages, left_out, .. } = replayed.map_err(unreadable)?;
    if messages != label.messages {
        // A record that was left out is a reason to refuse the segment, unless the host has left it out too.
        if left_out > 0 {
            return Err(Refusal::TooLarge(rows.room.bytes_max));
        }
        return Err(Refusal::Miscounted { read: messages, counted: label.messages });
    }
    let origin = label.origin(segment).map_err(unreadable)?;
    // The store needs no windows: their rows are in `metrics`.
    let batch = Batch { listener: label.listener.into(), segment: label.segment, rows: rows.rows, windows: vec![] };
    Ok(Decoded { batch, origin, messages })
}

/// Collects rows for as long as the memory reservation can grow with them.
struct Rows<'r> {
    rows: TableMap<Vec<RecordBatch>>,
    room: &'r mut Room,
    /// The memory needed for the input and for the rows so far.
    bytes: u64,
    /// Measures the memory of batches.
    meter: Meter,
    /// The largest number of series in any window so far.
    series: u64,
    /// Why the reservation could not grow.
    refusal: Option<Refusal>,
    /// Set together with `refusal`, and shared with the [`AbortableReader`].
    is_full: &'r Cell<bool>,
}

impl Collector for Rows<'_> {
    fn rows(&mut self, table: Table, batch: RecordBatch) {
        if self.is_full.get() {
            return;
        }
        if batch.num_rows() > 0 {
            self.bytes += ROW_COPIES * self.meter.add(&batch).held as u64;
            self.rows[table].push(batch);
        }
        self.refusal = self.room.grow_to(self.bytes + self.series * SERIES_BYTES).err();
        self.is_full.set(self.refusal.is_some());
    }

    fn window(&mut self, window: Arc<Window>, rows: RecordBatch) {
        self.series = self.series.max(window.rows.len() as u64);
        self.rows(Table::Metrics, rows);
    }
}

/// A reader that fails once memory is exhausted. This ends a replay early, which a collector cannot do.
struct AbortableReader<'r> {
    source: Cursor<&'r [u8]>,
    is_full: &'r Cell<bool>,
}

impl Read for AbortableReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.is_full.get() { Err(io::ErrorKind::OutOfMemory.into()) } else { self.source.read(buffer) }
    }
}

impl Seek for AbortableReader<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.source.seek(to)
    }
}
