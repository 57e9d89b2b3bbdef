//! The in-memory list of journal segments: their decoded contents, which sinks still need them, and which rows are not
//! in the store yet.
//!
//! A segment goes through these stages:
//!
//! 1. *Active*: records are appended to it.
//! 2. Sealed: the next segment has begun. The rows of its windows may still be being built.
//! 3. *Whole*: all rows are built, so sinks can take it.
//! 4. *Retired*: every sink has it, and its files are deleted.
//!
//! A segment's rows are *resident* (in memory) until they are *evicted* to save memory. Evicted rows are decoded again
//! from the file, which needs the segment's start state.
use super::state_file;
use crate::journal::replay::{Collector, Sealed};
use crate::ledger::Receipts;
use arrow::array::RecordBatch;
use metlog_model::streams::{Measured, Meter};
use metlog_model::table::{Table, TableMap};
use metlog_model::window::{Metric, MetricData, Window};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A segment's decoded rows and windows, or only their counts if the segment is not in memory.
#[derive(Debug, Clone, Default)]
pub(crate) struct Content {
    /// Rows of every table, which may be [compact](metlog_model::streams); `None` if they are only in the journal.
    pub rows: Option<TableMap<Vec<RecordBatch>>>,
    /// The windows that closed in the segment, for window sinks; `None` if they are only in the journal.
    pub windows: Option<Vec<Arc<Window>>>,
    /// The number of facts: rows plus the values in windows. Also known for content that is not in memory.
    pub facts: u64,
    /// Approximate total memory use.
    pub memory_bytes: usize,
    /// The additional memory that a reader needs to expand compact rows, which gives each row its own copy of the
    /// fields that it shares with others.
    pub shared_bytes: usize,
    /// The memory that the content which is only in the journal will take when it is read back.
    pub evicted_bytes: usize,
    /// True if the segment is known to have no row. `facts` cannot tell, because rows that count clients' losses or
    /// hold metadata are not facts.
    has_no_rows: bool,
    /// Measures the memory of the batches that are added.
    meter: Meter,
}

impl Content {
    /// Empty content that is in memory.
    pub(crate) fn empty() -> Content {
        Content { rows: Some(TableMap::default()), windows: Some(Vec::new()), has_no_rows: true, ..Content::default() }
    }

    /// Content that has this many facts, and is only in the journal.
    pub(crate) fn cold(facts: u64) -> Content {
        Content { facts, ..Content::default() }
    }

    /// True if the content is known to have nothing for the store.
    pub(crate) fn is_empty(&self) -> bool {
        self.facts == 0 && self.has_no_rows
    }

    /// Adds decoded rows.
    pub(crate) fn add_rows(&mut self, table: Table, batch: RecordBatch) {
        self.facts += table.definition().counted(batch.num_rows() as u64);
        self.put(table, batch);
    }

    /// Adds a closed window with its rows. Each value in the window counts as one fact.
    pub(crate) fn add_window(&mut self, window: Arc<Window>, rows: RecordBatch) {
        self.facts += window.values;
        self.add_bytes(window_bytes(&window));
        if let Some(windows) = &mut self.windows {
            windows.push(window);
        }
        if rows.num_rows() > 0 {
            self.put(Table::Metrics, rows);
        }
    }

    /// Adds a batch without counting its rows as facts. Evicted content keeps only the size of the batch.
    fn put(&mut self, table: Table, batch: RecordBatch) {
        let Measured { held, shared } = self.meter.add(&batch);
        self.has_no_rows = false;
        self.add_bytes(held);
        self.shared_bytes += shared;
        if let Some(rows) = &mut self.rows {
            rows[table].push(batch);
        }
    }

    fn add_bytes(&mut self, bytes: usize) {
        if self.is_resident() {
            self.memory_bytes += bytes;
        } else {
            self.evicted_bytes += bytes;
        }
    }

    /// True while rows and windows are in memory.
    pub(crate) fn is_resident(&self) -> bool {
        self.rows.is_some() && self.windows.is_some()
    }

    /// Frees the rows and windows. Those that are added later are only counted too.
    pub(crate) fn evict(&mut self) {
        self.evicted_bytes += self.memory_bytes;
        self.rows = None;
        self.windows = None;
        self.memory_bytes = 0;
    }
}

/// A collector that keeps content up to a memory limit, and only the counts beyond the limit.
#[derive(Debug)]
pub(crate) struct Bounded {
    /// The content collected so far.
    pub content: Content,
    /// The memory limit.
    pub bytes_max: usize,
}

impl Collector for Bounded {
    fn rows(&mut self, table: Table, batch: RecordBatch) {
        self.content.add_rows(table, batch);
        self.evict_if_full();
    }

    fn window(&mut self, window: Arc<Window>, rows: RecordBatch) {
        self.content.add_window(window, rows);
        self.evict_if_full();
    }
}

impl Bounded {
    fn evict_if_full(&mut self) {
        if self.content.memory_bytes > self.bytes_max {
            self.content.evict();
        }
    }
}

/// The memory that a window takes, including the idle series that Graphite needs. Names and tags are not counted, since
/// they are shared with the aggregator.
fn window_bytes(window: &Window) -> usize {
    window.rows.iter().map(row_bytes).sum()
}

fn row_bytes(row: &Metric) -> usize {
    /// Approximate memory of one percentile of a timer.
    const PERCENTILE_BYTES: usize = 64;
    let MetricData::Timer(Some(timer)) = &row.data else { return size_of::<Metric>() };
    size_of::<Metric>() + size_of_val(&**timer) + timer.sketch.len() + timer.percentiles.len() * PERCENTILE_BYTES
}

/// A segment that is being written or that some sink still needs.
#[derive(Debug)]
pub(crate) struct Segment {
    pub number: u64,
    /// The path of the segment's file.
    pub path: PathBuf,
    pub content: Content,
    /// The state of the windows at the seal; `None` while the segment is being written.
    pub sealed: Option<Sealed>,
    /// The size of the segment's state file, plus the size of its own file once it is sealed.
    pub bytes: u64,
    /// The number of closed windows whose rows are still being built.
    pub closing: usize,
    /// The number of values in the windows whose rows are still being built.
    pub closing_values: u64,
    /// True if the start state is on disk, so the segment can be read back without the previous one.
    pub has_state: bool,
}

impl Segment {
    /// A newly started segment.
    pub(crate) fn new(number: u64, path: PathBuf) -> Segment {
        let content = Content::empty();
        Segment { number, path, content, sealed: None, bytes: 0, closing: 0, closing_values: 0, has_state: false }
    }

    /// True if the segment is sealed and all its rows are built, so it can be handed to sinks.
    pub(crate) fn is_whole(&self) -> bool {
        self.sealed.is_some() && self.closing == 0
    }

    /// Removes the segment's file and its state file. A failure is only logged.
    pub(crate) fn remove_files(&self, folder: &Path) {
        if let Err(error) = super::remove_files(&[self.path.clone(), state_file::path(folder, self.number)]) {
            tracing::warn!("{} cannot be removed: {error}", self.path.display());
        }
    }

    /// The memory that the content takes while a sink writes the segment. For a segment that was never decoded, the
    /// size on disk serves as the estimate.
    fn decoded_bytes(&self) -> usize {
        if self.content.is_resident() {
            self.content.memory_bytes
        } else {
            self.content.evicted_bytes.max(self.bytes as usize)
        }
    }

    /// The number of messages in the segment, including the values of windows whose rows are still being built.
    fn held(&self) -> u64 {
        self.content.facts + self.closing_values
    }
}

/// All segments, oldest first; the last is the active one.
#[derive(Debug)]
pub(crate) struct Segments {
    /// Never empty once the pipeline is open.
    pub list: VecDeque<Segment>,
    /// The sinks' progress.
    pub receipts: Receipts,
    /// The name of the store: the sink whose receipt marks a message as stored.
    pub store: &'static str,
}

impl Segments {
    /// The segment being written.
    pub(crate) fn active(&mut self) -> Option<&mut Segment> {
        self.list.back_mut()
    }

    /// The segment with this number.
    pub(crate) fn get(&mut self, number: u64) -> Option<&mut Segment> {
        self.list.iter_mut().find(|segment| segment.number == number)
    }

    /// The first segment that a sink has no receipt for.
    pub(crate) fn first_without(&self, sink: &str) -> u64 {
        self.receipts.sinks.get(sink).map_or(0, |last| last + 1)
    }

    /// Segments whose content is not in the store.
    pub(crate) fn unstored(&self) -> impl Iterator<Item = &Segment> {
        let first = self.first_without(self.store);
        self.list.iter().filter(move |segment| segment.number >= first)
    }

    /// The number of rows, and of values in closed windows, that are not in the store.
    pub(crate) fn held(&self) -> u64 {
        self.unstored().map(Segment::held).sum()
    }

    /// Removes and returns the segments that every sink has, so that their files can be deleted. A segment stays until
    /// the next segment's start state is on disk, since rebuilding that state would need the segment.
    pub(crate) fn take_retired(&mut self) -> Vec<Segment> {
        let Some(last_delivered) = self.receipts.sinks.values().min().copied() else { return Vec::new() };
        let delivered =
            self.list.iter().take_while(|segment| segment.is_whole() && segment.number <= last_delivered).count();
        // Take as many delivered segments as possible, such that the first remaining segment has its state.
        let count = (1..=delivered).rev().find(|count| self.list.get(*count).is_some_and(|next| next.has_state));
        self.list.drain(..count.unwrap_or_default()).collect()
    }

    /// Approximate memory used by sealed segments.
    pub(crate) fn resident_bytes(&self) -> usize {
        self.list.iter().filter(|segment| segment.sealed.is_some()).map(|segment| segment.content.memory_bytes).sum()
    }

    /// Evicts sealed segments' rows beyond `memory_bytes`, keeping the newest in memory. The segment that the store is
    /// writing is counted first, evicted or not, because the store holds its rows either way.
    pub(crate) fn evict(&mut self, memory_bytes: usize) {
        let being_stored = self.unstored().next().filter(|segment| segment.is_whole()).map(|segment| segment.number);
        let mut used = 0;
        if let Some(segment) = being_stored.and_then(|number| self.get(number)) {
            used = segment.decoded_bytes();
            if used > memory_bytes {
                segment.content.evict();
            }
        }
        for segment in self.list.iter_mut().rev() {
            let is_waiting = segment.is_whole() && Some(segment.number) != being_stored;
            if is_waiting && segment.content.is_resident() {
                used += segment.content.memory_bytes;
                if used > memory_bytes {
                    segment.content.evict();
                }
            }
        }
    }
}
