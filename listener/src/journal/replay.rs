//! Replays a journal segment, record by record, to rebuild its rows and statsd windows. A replay begins from the
//! segment's start state (see `state_file`), and gives the same rows as the live pipeline did.
//!
//! Windows and segments do not line up: a window's rows belong to the segment in which the window closes. The start
//! state has the values of the window that was open when the segment began. The first record of the next segment says
//! which window was open when a segment was sealed:
//!
//! ```text
//! segment 7   BEGIN (window 40)   values   WINDOW 41   values
//! segment 8   BEGIN (window 41)   values   WINDOW 42   ...
//! ```
//!
//! Replaying segment 7 gives the rows of window 40. The values of window 41 go into the start state of segment 8.
//!
//! An `Aggregator` holds the open window, and a `Closer` turns each closed window into rows.
//!
//! A replay with a memory limit *leaves out* each record that would exceed the limit, or that has ended an earlier
//! replay. The record's messages count as accepted but are missing from the rows, so delivery sets the segment aside.
//! The limit, `record_bytes_max`, is the most memory that decoding one record may take; `None` decodes every record.
use crate::aggregate::{Aggregator, Closer, Closing};
use crate::journal::begin::Begin;
use crate::journal::ordered::{self, Ordered};
use crate::journal::reader::{Entry, Reader};
use crate::journal::record::{Builder, Framing, Opened, Record, code, digest, fields, input, is_fatal};
use crate::journal::state_file::{self, StateAt};
use crate::journal::{self, v01};
use crate::ledger::{Totals, Unrecorded};
use crate::retries::Note;
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use metlog_formats::cost::{Terms, estimate};
use metlog_formats::{Decoded, Scratch};
use metlog_model::table::{Table, TableMap};
use metlog_model::window::Window;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Read, Seek};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

/// A batch ends once it has about this many rows, or `BYTES_PER_BATCH` bytes of text.
const ROWS_PER_BATCH: usize = 32 * 1024;
const BYTES_PER_BATCH: usize = 16 << 20;
/// The journal position that is remembered for a replayed request, so that a retry of the request waits for no sync.
const ALREADY_ON_DISK: u64 = 0;

/// Which statsd window was open when a segment was sealed. A replay needs this to close the earlier windows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealed {
    /// The end of the window that was open at the seal, in µs since 1970. Earlier windows closed within the segment.
    pub until: i64,
    /// The serial number of the window that was open at the seal.
    pub serial: u64,
    /// True if the segment was sealed by the next start of the listener, and not by the process that wrote it.
    pub by_start: bool,
}

/// The decoded first record of a segment.
#[derive(Debug, Clone)]
pub(crate) struct Head {
    /// The settings and counts at the segment's start.
    pub begin: Begin,
    /// The start state, which only version 0.1 wrote into the first record.
    pub state: Option<Box<StateAt>>,
    /// When the first record was written, in µs since 1970.
    pub begun_at: i64,
}

/// Receives the rows and windows of a replay.
pub(crate) trait Collector {
    /// Receives a batch of rows.
    fn rows(&mut self, table: Table, batch: RecordBatch);
    /// Receives a closed window, with its `metrics` rows, if any.
    fn window(&mut self, window: Arc<Window>, rows: RecordBatch);
    /// Learns the offset of the record that is decoded next, and then `None` once that is done.
    fn decodes(&mut self, _offset: Option<u64>) {}
    /// Returns the records to decode in place of a record of datagrams, or `None` to decode that record.
    fn rewrite(&mut self, _record: &Record<'_>) -> Option<Vec<Builder>> {
        None
    }
}

/// A collector that keeps everything in memory. Its batches may be [compact](metlog_model::streams).
#[derive(Debug, Default)]
pub(crate) struct Collected {
    /// The rows of every table. The `metrics` rows include those of the closed windows.
    pub rows: TableMap<Vec<RecordBatch>>,
    /// Closed windows, oldest first.
    pub windows: Vec<Arc<Window>>,
}

impl Collected {
    /// Converts compact batches to their tables' full schemas.
    ///
    /// # Errors
    /// If Arrow refuses the rows, which would be a bug.
    pub(crate) fn expand(&mut self) -> io::Result<()> {
        self.rows.expand().map_err(arrow_to_io)
    }
}

impl Collector for Collected {
    fn rows(&mut self, table: Table, batch: RecordBatch) {
        self.rows[table].push(batch);
    }
    fn window(&mut self, window: Arc<Window>, rows: RecordBatch) {
        self.windows.push(window);
        if rows.num_rows() > 0 {
            self.rows[Table::Metrics].push(rows);
        }
    }
}

/// A collector that keeps nothing, for callers that only want the final state.
#[derive(Debug)]
pub(crate) struct Discard;

impl Collector for Discard {
    fn rows(&mut self, _: Table, _: RecordBatch) {}
    fn window(&mut self, _: Arc<Window>, _: RecordBatch) {}
}

/// The result of replaying a segment.
#[derive(Debug)]
pub(crate) struct Replayed {
    /// The senders and the open window at the segment's end.
    pub ordered: Ordered,
    /// Builds rows for windows that close afterwards.
    pub closer: Closer,
    /// The counts of everything up to the segment's end.
    pub totals: Totals,
    /// The number of facts: the segment's rows, plus the values in windows that closed in it.
    pub facts: u64,
    /// The number of messages in the records that were left out. `totals` counts them as facts, and `facts` does not.
    pub left_out: u64,
    /// Byte ranges of corrupt records, from the start of the file.
    pub corrupt: Vec<Range<u64>>,
    /// Byte ranges of records from a newer program.
    pub unknown: Vec<Range<u64>>,
    /// The byte range of a torn final record, if any.
    pub torn: Option<Range<u64>>,
    /// The number of intact records after the first.
    pub records: u64,
    /// When the last record of datagrams was received, in µs since 1970.
    pub last_received_at: i64,
}

impl Replayed {
    /// The state at the segment's end, which is the start state of the next segment.
    pub(crate) fn state(&mut self) -> StateAt {
        let aggregate = self.closer.state(&self.ordered.aggregator.cut());
        StateAt { aggregate, senders: self.ordered.senders.clone() }
    }

    /// Closes the open window and opens the one containing `now`.
    ///
    /// # Errors
    /// If Arrow refuses the window's rows, which would be a bug.
    pub(crate) fn close_window(&mut self, now: i64, collector: &mut dyn Collector) -> io::Result<()> {
        let closing = self.ordered.aggregator.close(now);
        self.emit_window(closing, collector)
    }

    /// Builds the rows of a closed window, and passes them to the collector.
    fn emit_window(&mut self, closing: Closing, collector: &mut dyn Collector) -> io::Result<()> {
        let percentiles = self.ordered.aggregator.percentiles();
        let Some(closed) = self.closer.close_with_ends(closing, percentiles) else { return Ok(()) };
        let rows = closed.rows().map_err(arrow_to_io)?;
        self.facts += closed.window.values;
        collector.window(Arc::new(closed.window), rows);
        Ok(())
    }
}

/// Reads a segment's head; `None` if it cannot be decoded.
///
/// # Errors
/// If the file cannot be read.
pub(crate) fn head(path: &Path) -> io::Result<Option<Head>> {
    Ok(read_head(File::open(path)?)?.map(|(head, _)| head))
}

/// A segment's head, and a reader of the records after it; `None` if the head cannot be decoded.
fn read_head<R: Read + Seek>(segment: R) -> io::Result<Option<(Head, Reader<R>)>> {
    let Some(mut reader) = Reader::new(segment)? else { return Ok(None) };
    let Some((_, Entry::Record(Record { code, payload, received_at }, _))) = reader.next()? else { return Ok(None) };
    let head = match code {
        code::BEGIN => {
            let Some(begin) = Begin::decode(payload) else { return Ok(None) };
            Head { begin, state: None, begun_at: received_at }
        }
        code::CHECKPOINT => {
            let Some((begin, state)) = v01::checkpoint(payload) else { return Ok(None) };
            Head { begin, state: Some(Box::new(state)), begun_at: received_at }
        }
        _ => return Ok(None),
    };
    Ok(Some((head, reader)))
}

/// Finds a segment's start state in its first record, in its state file, or by replaying earlier segments. Returns
/// `None` if all three fail. `record_bytes_max` limits the memory for one record of the earlier segments.
///
/// # Errors
/// If a file cannot be read.
pub(crate) fn state_within(
    folder: &Path,
    segment: u64,
    record_bytes_max: Option<usize>,
) -> io::Result<Option<StateAt>> {
    let Some(mut head) = head(&journal::path(folder, segment))? else { return Ok(None) };
    // Go back to a segment that has a state, then replay forwards. Recursion could be deep if many states are missing.
    let mut from = segment;
    let mut state = loop {
        if let Some(state) = head.state.map(|state| *state).or_else(|| state_file::read(folder, from)) {
            break state;
        }
        let Some(before) = from.checked_sub(1) else { return Ok(None) };
        let Ok(Some(earlier)) = self::head(&journal::path(folder, before)) else { return Ok(None) };
        head = earlier;
        from = before;
    };
    while from < segment {
        let sealed = self::head(&journal::path(folder, from + 1))?.map(|head| head.begin.sealed());
        let file = File::open(journal::path(folder, from))?;
        state = replay(file, state, sealed, record_bytes_max, &mut Discard)?.state();
        from += 1;
    }
    Ok(Some(state))
}

/// Replays a whole segment from a folder. `sealed` is `None` if the segment was never sealed.
///
/// # Errors
/// If the file is not a segment, or its first record or start state cannot be read.
pub(crate) fn segment(
    folder: &Path,
    number: u64,
    sealed: Option<Sealed>,
    record_bytes_max: Option<usize>,
    collector: &mut dyn Collector,
) -> io::Result<Replayed> {
    segment_from(folder, number, sealed, MissingState::Fail, record_bytes_max, collector)
}

/// How to handle a missing state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MissingState {
    /// Return an error, since the segment cannot be decoded as it was originally.
    Fail,
    /// Start with no series and no senders. Used at start-up, when there is no better option.
    StartEmpty,
}

/// Replays a whole segment from a folder. `sealed` is `None` if the segment was never sealed, and `missing` says what
/// to do if its start state is missing.
///
/// # Errors
/// If the file is not a segment, its first record cannot be read, or a start state is required and missing.
pub(crate) fn segment_from(
    folder: &Path,
    number: u64,
    sealed: Option<Sealed>,
    missing: MissingState,
    record_bytes_max: Option<usize>,
    collector: &mut dyn Collector,
) -> io::Result<Replayed> {
    let path = journal::path(folder, number);
    let file = File::open(&path)?;
    // During the search, another thread may write the state file and remove the previous segment, so look again.
    let state = match state_within(folder, number, record_bytes_max)? {
        None => state_file::read(folder, number),
        found => found,
    };
    let state = match (state, missing) {
        (Some(state), _) => state,
        (None, MissingState::StartEmpty) => StateAt::default(),
        (None, MissingState::Fail) => {
            let lost = format!("{}: the start state is missing", path.display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, lost));
        }
    };
    replay(file, state, sealed, record_bytes_max, collector)
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

/// The head of a segment in memory; `None` if it cannot be decoded.
pub(crate) fn head_in(segment: &[u8]) -> Option<Head> {
    read_head(io::Cursor::new(segment)).ok()?.map(|(head, _)| head)
}

/// The state in a segment's first record, if version 0.1 wrote it.
pub(crate) fn state_in(segment: &[u8]) -> Option<StateAt> {
    head_in(segment)?.state.map(|state| *state)
}

/// Replays a whole segment from its start state.
///
/// # Errors
/// If the bytes are not a segment, the first record cannot be read, or Arrow refuses the rows.
pub(crate) fn replay(
    segment: impl Read + Seek,
    state: StateAt,
    sealed: Option<Sealed>,
    record_bytes_max: Option<usize>,
    collector: &mut dyn Collector,
) -> io::Result<Replayed> {
    let problem = "not a journal segment of this version, or its beginning is corrupt";
    let (head, mut reader) = read_head(segment)?.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, problem))?;
    let framing = reader.framing();
    let Begin { context, totals, window_end, window_serial, .. } = head.begin;
    // Resume at a time within the window that was open when the segment began.
    let now = if window_end > 0 { window_end - 1 } else { head.begun_at };
    let (mut aggregator, mut closer) =
        Aggregator::new(context.windows.clone(), context.hostname.clone(), state.aggregate, now);
    aggregator.set_window_serial(window_serial);
    closer.revision = context.revision;
    if framing.is_v1() {
        // Version 0.1 had no limits on the names and memory of series, so the replay must not reject any.
        aggregator.without_bounds();
    }
    let ordered = Ordered { senders: state.senders, aggregator, context, is_v1: framing.is_v1() };
    let corrupt = Vec::new();
    let unknown = Vec::new();
    let last_received_at = head.begun_at;
    let replayed = Replayed {
        ordered,
        closer,
        totals,
        facts: 0,
        left_out: 0,
        corrupt,
        unknown,
        torn: None,
        records: 0,
        last_received_at,
    };
    let mut reading = Reading::new(replayed, record_bytes_max, collector);
    while let Some((range, entry)) = reader.next()? {
        match entry {
            Entry::Record(record, bytes) => reading.record(&record, bytes, range)?,
            Entry::Corrupt => reading.replayed.corrupt.push(range),
            Entry::Torn => reading.replayed.torn = Some(range),
        }
    }
    reading.finish(sealed)
}

fn arrow_to_io(error: ArrowError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// A replay in progress.
struct Reading<'k> {
    replayed: Replayed,
    record_bytes_max: Option<usize>,
    scratch: Scratch,
    decoded: Decoded,
    /// The counts of this segment alone.
    counted: Totals,
    collector: &'k mut dyn Collector,
}

impl<'k> Reading<'k> {
    fn new(replayed: Replayed, record_bytes_max: Option<usize>, collector: &'k mut dyn Collector) -> Reading<'k> {
        let scratch = replayed.ordered.context.scratch();
        Reading {
            replayed,
            record_bytes_max,
            scratch,
            decoded: Decoded::default(),
            counted: Totals::default(),
            collector,
        }
    }

    /// Applies one intact record. `bytes` is the raw record with its header, and `range` is its place in the file.
    fn record(&mut self, record: &Record<'_>, bytes: &[u8], range: Range<u64>) -> io::Result<()> {
        self.replayed.records += 1;
        match record.code {
            code::BEGIN | code::CHECKPOINT => return Ok(()),
            // Version 0.1's record for counts of refused input.
            code::TALLY => self.counted.add(&v01::tally(record.payload).unwrap_or_default()),
            // A record of this kind holds either counts of refused input, or a `Note`: the digest of a request that
            // rules changed before it was journaled. The digest is remembered, so that a retry is recognised.
            code::COUNTS => match serde_json::from_slice(record.payload) {
                Ok(Note { request }) => {
                    self.replayed.ordered.senders.requests.insert(request, None, record.received_at, ALREADY_ON_DISK)
                }
                Err(_) => {
                    let Unrecorded { totals, news } = serde_json::from_slice(record.payload).unwrap_or_default();
                    self.counted.add(&totals);
                    self.replayed.ordered.senders.learn(news, record.received_at);
                }
            },
            code::WINDOW => {
                let Some((end, rest)) = record.payload.split_first_chunk() else { return Ok(()) };
                let Some(serial) = rest.first_chunk() else { return Ok(()) };
                return self.window_began(i64::from_le_bytes(*end), u64::from_le_bytes(*serial));
            }
            // A code without a known format was written by a newer program.
            _ if metlog_formats::name(record.open().input.code).is_none() => {
                self.replayed.unknown.push(range);
                return Ok(());
            }
            _ => {
                self.collector.decodes(Some(range.start));
                if !self.leave_out_if_too_large(record, is_fatal(bytes)) {
                    self.datagrams_or_replacements(record, bytes)?;
                }
                self.collector.decodes(None);
            }
        }
        Ok(())
    }

    /// If a record of datagrams cannot be decoded within the memory limit, counts its messages and returns true.
    fn leave_out_if_too_large(&mut self, record: &Record<'_>, is_fatal: bool) -> bool {
        let Some(bytes_max) = self.record_bytes_max else { return false };
        let bytes_max = if is_fatal { 0 } else { bytes_max };
        let Opened { constants, positions, input } = record.open();
        let terms = Terms { constants: &constants, revision: self.scratch.revision, ..Terms::new(bytes_max) };
        let cost = estimate(input.code, input.datagrams(), &terms);
        if cost.bytes(&terms) <= bytes_max {
            return false;
        }
        // The lines of the record are kept with it, and must not be read from their files again.
        if let Some(positions) = positions {
            self.replayed.ordered.senders.positions.apply(positions);
        }
        let messages = cost.items.max(1) as u64;
        let mebibytes = cost.bytes(&terms) >> 20;
        tracing::error!("a journal record is left out: it has {messages} messages, and decodes to {mebibytes} MiB");
        self.counted.received += messages;
        self.counted.facts += messages;
        self.replayed.left_out += messages;
        true
    }

    /// Closes the open window and opens the one that ends at `end`.
    fn window_began(&mut self, end: i64, serial: u64) -> io::Result<()> {
        if self.replayed.ordered.aggregator.window_serial() == serial {
            return Ok(());
        }
        let closing = self.replayed.ordered.aggregator.close_into(end, serial);
        self.replayed.emit_window(closing, self.collector)
    }

    /// Applies a record of datagrams, or the records that the collector makes of it.
    fn datagrams_or_replacements(&mut self, record: &Record<'_>, bytes: &[u8]) -> io::Result<()> {
        let Some(replacements) = self.collector.rewrite(record) else { return self.datagrams(record, bytes) };
        for mut replacement in replacements {
            // These bytes reach no file, so any framing will do.
            let bytes = replacement.finish(Framing::V1, record.received_at);
            self.datagrams(&fields(bytes).ok_or(io::ErrorKind::InvalidData)?, bytes)?;
        }
        Ok(())
    }

    /// Applies a record of datagrams in three phases: `enter` updates the state that depends on journal order, `decode`
    /// builds the rows, and `settle` adds the metric values that decoding found, if any, to the open window.
    fn datagrams(&mut self, record: &Record<'_>, bytes: &[u8]) -> io::Result<()> {
        if self.replayed.ordered.is_v1 {
            self.close_until(record.received_at)?;
        }
        self.replayed.last_received_at = record.received_at;
        let Reading { replayed, scratch, decoded, .. } = self;
        ordered::enter(record, input(bytes), &mut replayed.ordered, scratch, decoded, |_, _| ());
        if ordered::decode(record, scratch, decoded, |_, _| ()) {
            ordered::settle(record, &mut replayed.ordered, decoded);
        }
        // Remember a request of which something was accepted, so that a retry is recognised.
        if let Some(digest) = digest(bytes)
            && self.decoded.counts.facts > 0
        {
            self.replayed.ordered.senders.requests.insert(digest, None, record.received_at, ALREADY_ON_DISK);
        }
        self.counted.count(&std::mem::take(&mut self.decoded.counts));
        self.decoded.rejects.clear();
        if self.decoded.rows.len() >= ROWS_PER_BATCH || self.decoded.rows.text_bytes() >= BYTES_PER_BATCH {
            self.emit_rows()?;
        }
        Ok(())
    }

    /// Passes the rows decoded so far to the collector.
    fn emit_rows(&mut self) -> io::Result<()> {
        for (table, batch) in self.decoded.rows.compact_batches().map_err(arrow_to_io)? {
            if let Some(batch) = batch {
                self.replayed.facts += table.definition().counted(batch.num_rows() as u64);
                self.collector.rows(table, batch);
            }
        }
        Ok(())
    }

    /// Closes the windows that end by `moment`, one by one. In version 0.1, the records' times decided when windows
    /// closed.
    fn close_until(&mut self, moment: i64) -> io::Result<()> {
        while self.replayed.ordered.aggregator.window_end() <= moment {
            let end = self.replayed.ordered.aggregator.window_end();
            self.replayed.close_window(end, self.collector)?;
        }
        Ok(())
    }

    /// Closes the windows that ended before the seal, emits the remaining rows, and adds up the counts.
    fn finish(mut self, sealed: Option<Sealed>) -> io::Result<Replayed> {
        let open_until = self.replayed.ordered.aggregator.window_end();
        match sealed {
            // This arm is for the current format. The next three reproduce how version 0.1 closed windows.
            Some(Sealed { until, serial, .. }) if !self.replayed.ordered.is_v1 => self.window_began(until, serial)?,
            // At start-up, version 0.1 closed only the last window, and skipped the windows of the downtime.
            Some(Sealed { until, by_start: true, .. }) if open_until < until => {
                self.replayed.close_window(until - 1, self.collector)?;
            }
            Some(Sealed { by_start: true, .. }) => (),
            Some(Sealed { until, .. }) => self.close_until(until - 1)?,
            None => (),
        }
        self.emit_rows()?;
        let corrupt = self.replayed.corrupt.len() as u64;
        let unknown = self.replayed.unknown.len() as u64;
        // A record that cannot be read counts as one received message.
        self.counted.received += corrupt + unknown;
        self.counted.corrupt_records += corrupt;
        self.counted.unknown_records += unknown;
        self.replayed.totals.add(&self.counted);
        Ok(self.replayed)
    }
}

impl Begin {
    /// How the previous segment was sealed, which follows from this record because that segment ends where this one
    /// begins.
    pub fn sealed(&self) -> Sealed {
        Sealed { until: self.window_end, serial: self.window_serial, by_start: self.by_start }
    }
}
