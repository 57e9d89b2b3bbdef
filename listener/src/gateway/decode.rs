//! Decodes a forwarded segment into rows, within the request's memory reservation. The segment carries its own decoding
//! settings, so nothing in the gateway's configuration affects the result but its privacy rules.
//!
//! A host sends an envelope with three things: a segment, the segment's start state, and a label with the host's name,
//! the segment's number, and the sizes and count of messages. Decoding is a *replay*: the segment's records are applied
//! to the start state, and a `Collector` receives the rows.
use super::memory::Room;
use super::privacy::{Privacy, SeriesKey, Variants};
use super::refusal::Refusal;
use crate::journal::envelope::{Label, Opened};
use crate::journal::record::{Builder, Record};
use crate::journal::replay::{self, Collector, Replayed};
use crate::journal::state_file;
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use metlog_model::streams::{Meter, pieces};
use metlog_model::table::{Table, TableMap};
use metlog_model::window::Window;
use metlog_rules::Buffers;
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
    /// How many of the messages the privacy rules have left out of `batch`.
    pub filtered: u64,
}

/// Decodes an envelope, growing the reservation `room` as needed. `allow` checks the label, which names the listener
/// and the segment, before anything else is read.
pub(super) fn decode(
    envelope: Vec<u8>,
    room: &mut Room,
    rules: Option<(&Variants, &SeriesKey)>,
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

    let applied = || replay::head_in(segment)?.begin.context.hash_rules;
    let variant = rules.map(|(variants, key)| (variants.after(applied().as_deref()), key));
    let privacy = variant.as_ref().map(|(privacy, key)| (&**privacy, *key));
    let is_full = Cell::new(false);
    let mut rows = Rows {
        rows: TableMap::default(),
        room,
        bytes: input_bytes,
        meter: Meter::default(),
        series: 0,
        refusal: None,
        is_full: &is_full,
        pass: privacy.map_or(Pass::All, |(privacy, key)| Pass::Metrics(privacy, key)),
        filtered: 0,
    };

    // The replay's facts are the messages that it accepted.
    let Replayed { facts: messages, left_out, .. } = rows.replay(state, segment, &label)?;
    if messages != label.messages {
        // A record that was left out is a reason to refuse the segment, unless the host has left it out too.
        if left_out > 0 {
            return Err(Refusal::TooLarge(rows.room.bytes_max));
        }
        return Err(Refusal::Miscounted { read: messages, counted: label.messages });
    }
    if let Some((privacy, key)) = privacy {
        rows.pass = Pass::Others(privacy, key, Buffers::default());
        rows.replay(state, segment, &label)?;
    }

    // The origin does not depend on the rules, so a retry is recognised even if they have changed.
    let origin = label.origin(segment).map_err(unreadable)?;
    let filtered = rows.filtered;
    // The store needs no windows: their rows are in `metrics`.
    let batch = Batch { listener: label.listener.into(), segment: label.segment, rows: rows.rows, windows: vec![] };
    Ok(Decoded { batch, origin, messages, filtered })
}

fn unreadable(error: impl ToString) -> Refusal {
    Refusal::Unreadable(error.to_string())
}

/// Which rows a replay keeps. With privacy rules, a segment is replayed twice, for the reason given in `privacy`.
enum Pass<'r> {
    All,
    /// Keeps only the table `metrics`, and covers its tags.
    Metrics(&'r Privacy, &'r SeriesKey),
    /// Rewrites the datagrams, and keeps the other tables.
    Others(&'r Privacy, &'r SeriesKey, Buffers),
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
    /// Why the replay has ended early, as when the reservation could not grow.
    refusal: Option<Refusal>,
    /// Set together with `refusal`, and shared with the [`AbortableReader`].
    is_full: &'r Cell<bool>,
    pass: Pass<'r>,
    /// The messages that the first pass has left to the second, less those that the second has kept.
    filtered: u64,
}

impl Rows<'_> {
    /// Replays a segment, given the file of its start state, and keeps the rows of the current pass.
    fn replay(&mut self, state: &[u8], segment: &[u8], label: &Label) -> Result<Replayed, Refusal> {
        // Version 0.1 kept the start state in the segment's first record, and later versions in a file of its own.
        let state = replay::state_in(segment).or_else(|| state_file::decode(state));
        let state = state.ok_or_else(|| unreadable("its start state is invalid"))?;

        let reader = AbortableReader { source: Cursor::new(segment), is_full: self.is_full };
        let record_bytes_max = usize::try_from(self.room.bytes_max).unwrap_or(usize::MAX);
        let replayed = replay::replay(reader, state, label.sealed, Some(record_bytes_max), self);
        self.refusal.take().map_or_else(|| replayed.map_err(unreadable), Err)
    }

    /// Covers the tags of a batch of `metrics`, and keeps it. Rows that share their tags get copies, piece by piece.
    fn keep_covered(&mut self, batch: &RecordBatch, privacy: &Privacy, key: &SeriesKey) -> Result<(), ArrowError> {
        for piece in pieces(batch)? {
            if !self.is_full.get() {
                self.keep(Table::Metrics, privacy.cover_series(&piece, key)?);
            }
        }
        Ok(())
    }

    fn keep(&mut self, table: Table, batch: RecordBatch) {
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
}

impl Collector for Rows<'_> {
    fn rows(&mut self, table: Table, batch: RecordBatch) {
        let messages = table.definition().counted(batch.num_rows() as u64);
        let is_metrics = table == Table::Metrics;
        match self.pass {
            Pass::All => self.keep(table, batch),
            Pass::Metrics(privacy, key) if is_metrics => {
                if let Err(error) = self.keep_covered(&batch, privacy, key) {
                    self.refusal = Some(unreadable(error));
                    self.is_full.set(true);
                }
            }
            Pass::Metrics(..) => self.filtered += messages,
            Pass::Others(..) if is_metrics => (),
            Pass::Others(..) => {
                self.filtered = self.filtered.saturating_sub(messages);
                self.keep(table, batch);
            }
        }
    }

    fn rewrite(&mut self, record: &Record<'_>) -> Option<Vec<Builder>> {
        let Pass::Others(privacy, key, buffers) = &mut self.pass else { return None };
        Some(privacy.rewrite(record, key, buffers))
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
