//! The outbox: hands sealed journal segments and closed statsd windows to the sinks, and deletes the segments that
//! every sink has.
//!
//! - A segment's rows may be evicted from memory. The segment is then *read back*: decoded from its journal file again.
//! - A segment is set aside if a sink refuses it, or if it cannot be read back.
//! - A sink may have a queue on disk, as Graphite's has. The queue takes over a segment's windows, so that the segment
//!   can be deleted before the windows are delivered.
use super::lock::{Rank, Ranked};
use super::quota::SetAsideQuota;
use super::writer::Writer;
use crate::checkpoint::Checkpoints;
use crate::config::Config;
use crate::config::scale::replayed_bytes_max;
use crate::journal::cold::Cold;
use crate::journal::receipts::write_receipts;
use crate::journal::replay::{self, Collected, Sealed};
use crate::journal::segment::{Content, Segments};
use crate::ledger::Receipts;
use arrow::array::RecordBatch;
use metlog_formats::statsd::timestamped;
use metlog_model::table::Table;
use metlog_model::window::Window;
use metlog_sink::Batch;
use metlog_sink::graphite::Queue;
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::UNIX_EPOCH;
use tokio::sync::watch;

/// The next delivery for a window sink.
#[derive(Debug)]
pub(crate) struct ClosedWindows {
    /// The number of the segment that the windows closed in.
    pub segment: u64,
    /// The windows that the sink has not received.
    pub windows: Vec<Arc<Window>>,
    /// The segment's statsd values that have their own timestamp, as rows of `metrics`. Empty unless `last` is true.
    pub metrics: Vec<RecordBatch>,
    /// True if the segment is sealed, and these are its last windows.
    pub last: bool,
}

/// The sealed segments that one sink has not received.
#[derive(Debug)]
pub(crate) struct SinkBacklog {
    /// The sink's name.
    pub sink: String,
    /// The number of sealed segments that the sink lacks.
    pub segments: u64,
    /// An upper bound on when the oldest of the segments was sealed, in µs since 1970.
    pub oldest_sealed_at: Option<i64>,
}

/// The queues of the sinks that have one, by name. Such a sink's receipt only says that a segment is in its queue.
pub(crate) type Queues = BTreeMap<&'static str, Arc<Queue>>;

/// How far a sink of windows has come.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct WindowCursor {
    /// The number of the segment that the sink is at.
    pub segment: u64,
    /// How many of that segment's windows the sink has taken.
    pub taken: usize,
}

/// Holds each segment until every sink has it.
#[derive(Debug)]
pub(crate) struct Outbox {
    config: Arc<Config>,
    writer: Arc<Writer>,
    /// The listener's name in the warehouse; see [`Outbox::stored_name`].
    name: watch::Sender<Arc<str>>,
    /// How far each log had been read at the end of each segment, which is stored with the segment's rows.
    pub checkpoints: Checkpoints,
    pub(super) segments: Ranked<Segments>,
    /// The share of the journal's budget that set-aside data takes.
    pub quota: SetAsideQuota,
    queues: OnceLock<Queues>,
    /// Held while the receipts are updated and written.
    acknowledging: Ranked<()>,
    /// Signals whenever a sink may have work to do.
    progress: watch::Sender<()>,
    /// Some requests get their response only once the store has their rows. Such requests wait for the segments below
    /// this number; 0 if no request has ever waited.
    awaited_below: AtomicU64,
    /// The journal's position when the store last set a segment aside, if requests wait for the store. Requests up to
    /// this position may not have been stored.
    refused_up_to: AtomicU64,
    /// Held shared by the disk work of deliveries, which outlives an aborted task. A stop takes the lock exclusively to
    /// wait for that work.
    pub delivering: Arc<tokio::sync::RwLock<()>>,
}

impl Outbox {
    pub(super) fn new(config: Arc<Config>, segments: Segments, writer: Arc<Writer>) -> Outbox {
        Outbox {
            quota: SetAsideQuota::new(&config, writer.clone()),
            name: watch::Sender::new(config.name.as_str().into()),
            checkpoints: Checkpoints::new(&config.data, segments.list.back().map_or(0, |active| active.number)),
            config,
            writer,
            segments: Ranked::new(Rank::Segments, segments),
            queues: OnceLock::new(),
            acknowledging: Ranked::new(Rank::Acknowledging, ()),
            progress: watch::Sender::new(()),
            awaited_below: AtomicU64::new(0),
            refused_up_to: AtomicU64::new(0),
            delivering: Arc::default(),
        }
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// The listener's name in the warehouse. Other sinks keep using the name that the process started with.
    pub(crate) fn stored_name(&self) -> Arc<str> {
        self.name.borrow().clone()
    }

    /// Changes the listener's name in the warehouse. Nothing may be stored under the new name yet, or queries would see
    /// those rows twice.
    pub(crate) fn rename(&self, name: &str) {
        self.name.send_replace(name.into());
        // A rename means that a twin uses the former name.
        self.checkpoints.note_twin();
    }

    /// The number of the active segment.
    pub(crate) fn active_segment(&self) -> u64 {
        self.segments.lock().active().map_or(0, |segment| segment.number)
    }

    /// The number of the oldest segment that is still in the journal.
    pub(super) fn oldest_segment(&self) -> u64 {
        self.segments.lock().list.front().map_or(0, |segment| segment.number)
    }

    /// Asks for the active segment to be sealed and stored soon, because a request's response waits for that. Returns
    /// the segment's number.
    pub(crate) fn await_active(&self) -> u64 {
        let number = self.active_segment();
        self.awaited_below.fetch_max(number + 1, Ordering::SeqCst);
        number
    }

    /// True if a request waits for the active segment.
    pub(super) fn is_active_awaited(&self) -> bool {
        let awaited_below = self.awaited_below.load(Ordering::SeqCst);
        awaited_below > 0 && self.active_segment() < awaited_below
    }

    /// True if the store has every sealed segment.
    pub(super) fn is_store_idle(&self) -> bool {
        self.segments.lock().unstored().all(|segment| segment.sealed.is_none())
    }

    /// True if a request whose record ends at `position`, and which waited for the store, may have been set aside
    /// instead of stored.
    pub(crate) fn may_have_refused(&self, position: u64) -> bool {
        // `refused_up_to` is 0 until a segment is refused, so the position 0 must not match.
        self.refused_up_to.load(Ordering::SeqCst) >= position.max(1)
    }

    /// A channel that signals whenever a sink may have work to do.
    pub(crate) fn watch(&self) -> watch::Receiver<()> {
        self.progress.subscribe()
    }

    pub(super) fn notify(&self) {
        self.progress.send_replace(());
    }

    /// The number of segments in the journal, including the active one.
    pub(crate) fn segment_count(&self) -> u64 {
        self.segments.lock().list.len() as u64
    }

    /// The next segment for a sink that takes whole segments, once that segment is whole.
    pub(crate) fn next_segment(&self, sink: &str) -> Option<u64> {
        let segments = self.segments.lock();
        let first = segments.first_without(sink);
        let next = segments.list.iter().find(|segment| segment.number >= first)?;
        next.is_whole().then_some(next.number)
    }

    /// The next windows for a sink that takes windows as they close. `cursor` holds a segment's number, and how many of
    /// that segment's windows the sink has taken.
    ///
    /// # Errors
    /// If a segment must be read back from the journal and cannot be. `cursor` then holds that segment's number.
    pub(crate) fn next_windows(&self, sink: &str, cursor: &mut WindowCursor) -> io::Result<Option<ClosedWindows>> {
        let segments = self.segments.lock();
        let first = segments.first_without(sink);
        let Some(segment) = segments.list.iter().find(|segment| segment.number >= first) else { return Ok(None) };
        let number = segment.number;
        let is_whole = segment.is_whole();
        // `None` if the windows were evicted from memory.
        let windows = segment.content.windows.clone();
        drop(segments);

        if cursor.segment != number {
            *cursor = WindowCursor { segment: number, taken: 0 };
        }

        // Timestamped values are handed over only once, when the segment is whole.
        let mut metrics = Vec::new();
        let windows = match windows {
            Some(in_memory) if !is_whole => in_memory,
            _ => {
                let in_order = false;
                let Collected { rows, windows } = self.content_of(number, in_order)?;
                if is_whole {
                    metrics = rows[Table::Metrics].iter().filter_map(timestamped::rows).collect();
                }
                windows
            }
        };

        let new_windows = windows.get(cursor.taken..).unwrap_or_default().to_vec();
        cursor.taken = windows.len();
        if new_windows.is_empty() && !is_whole {
            return Ok(None);
        }
        Ok(Some(ClosedWindows { segment: number, windows: new_windows, metrics, last: is_whole }))
    }

    /// A sealed segment's content, from memory or read back from the journal. With `in_order` the segment is always
    /// read back, so that the rows are in journal order, which is the same every time. In memory, rows are grouped by
    /// worker.
    ///
    /// # Errors
    /// If the segment must be read back and cannot be.
    pub(crate) fn batch(&self, number: u64, in_order: bool) -> io::Result<Batch> {
        let mut batch = self.compact_batch(number, in_order)?;
        batch.rows.expand().map_err(io::Error::other)?;
        Ok(batch)
    }

    /// A sealed segment's content, in batches that may be [compact](metlog_model::streams): fields that many rows share
    /// are held only once. `in_order` asks for the rows in journal order.
    ///
    /// # Errors
    /// If the segment must be read back and cannot be.
    pub(crate) fn compact_batch(&self, number: u64, in_order: bool) -> io::Result<Batch> {
        let Collected { rows, windows } = self.content_of(number, in_order)?;
        Ok(Batch { listener: self.config.name.as_str().into(), segment: number, rows, windows })
    }

    /// The rows and windows of a sealed segment. Both come from memory, unless they were evicted or `in_order` asks for
    /// the rows in journal order.
    ///
    /// # Errors
    /// If the segment must be read back and cannot be.
    pub(super) fn content_of(&self, number: u64, in_order: bool) -> io::Result<Collected> {
        let missing = || io::Error::new(io::ErrorKind::NotFound, format!("segment {number} no longer exists"));
        let (sealed, content) = {
            let mut segments = self.segments.lock();
            let segment = segments.get(number).ok_or_else(missing)?;
            (segment.sealed, segment.content.clone())
        };
        match content {
            Content { rows: Some(rows), windows: Some(windows), .. } if !in_order => Ok(Collected { rows, windows }),
            _ => {
                let mut collected = Collected::default();
                let record_bytes_max = Some(replayed_bytes_max(&self.config.budget));
                replay::segment(&self.writer.folder, number, sealed, record_bytes_max, &mut collected)?;
                Ok(collected)
            }
        }
    }

    /// Opens the files of a sealed segment.
    ///
    /// # Errors
    /// If the segment no longer exists.
    pub(crate) fn cold(&self, number: u64) -> io::Result<Cold> {
        let sealed = self.sealed(number).ok_or(io::ErrorKind::NotFound)?;
        Ok(Cold::in_folder(&self.writer.folder, number, Some(sealed)).within(&self.config.budget))
    }

    /// Replays a sealed segment to count the messages that can still be read from it.
    ///
    /// # Errors
    /// If the segment cannot be read at all.
    pub(crate) fn recount(&self, number: u64) -> io::Result<u64> {
        let limit = Some(replayed_bytes_max(&self.config.budget));
        Ok(replay::segment(&self.writer.folder, number, self.sealed(number), limit, &mut replay::Discard)?.facts)
    }

    /// True if a sealed segment is known to have nothing for the store.
    pub(crate) fn has_no_rows(&self, number: u64) -> bool {
        self.segments.lock().get(number).is_some_and(|segment| segment.content.is_empty())
    }

    /// The last segment that the store has.
    pub(crate) fn last_stored(&self) -> Option<u64> {
        let segments = self.segments.lock();
        segments.first_without(segments.store).checked_sub(1)
    }

    /// Records that a sink is done with a segment, which was either delivered or `is_set_aside`. `unreadable` is the
    /// number of the segment's messages that could not be read back.
    ///
    /// # Errors
    /// If the receipt cannot be written; the sink will then get the segment again.
    pub(crate) fn acknowledge(&self, sink: &str, number: u64, is_set_aside: bool, unreadable: u64) -> io::Result<()> {
        if is_set_aside || unreadable > 0 {
            self.record_refusal(sink);
        }
        // Concurrent acknowledgements from two sinks must not overwrite each other's receipts.
        let acknowledging = self.acknowledging.lock();
        let mut segments = self.segments.lock();
        let Some(segment) = segments.get(number) else { return Ok(()) };
        let messages = segment.content.facts;
        let mut receipts = segments.receipts.clone();
        receipts.sinks.insert(sink.to_owned(), number);
        if sink == segments.store {
            let messages_set_aside = if is_set_aside { messages } else { unreadable.min(messages) };
            receipts.set_aside += messages_set_aside;
            receipts.stored += messages - messages_set_aside;
        }
        drop(segments);
        self.write_receipts(receipts)?;
        drop(acknowledging);
        self.retire();
        // Deleting segments may have freed enough space to recreate the reserve, which a full disk has used up.
        self.writer.reserve.restore();
        self.notify();
        Ok(())
    }

    /// Records that `sink` did not get all messages of a segment.
    fn record_refusal(&self, sink: &str) {
        // Measure now, so that `/health` reports the set-aside data no later than the ledger does.
        self.quota.measure();
        // Requests that wait for the store must learn that their records may be among those messages.
        let has_awaited_store = self.awaited_below.load(Ordering::SeqCst) > 0;
        if has_awaited_store && self.is_store(sink) {
            self.refused_up_to.store(self.writer.journal.lock().position(), Ordering::SeqCst);
        }
    }

    fn write_receipts(&self, receipts: Receipts) -> io::Result<()> {
        self.writer.reserve.with(|| write_receipts(&self.config.data, &receipts))?;
        let mut segments = self.segments.lock();
        segments.receipts = receipts;
        // The store's next segment may have to be read back, and needs room.
        segments.evict(self.config.memory_bytes);
        Ok(())
    }

    /// Removes the files of segments that are no longer needed.
    pub(super) fn retire(&self) {
        let retired = self.segments.lock().take_retired();
        for segment in retired {
            segment.remove_files(&self.writer.folder);
            self.writer.journal.lock().removed(segment.bytes);
        }
    }

    /// The state of the windows when a segment was sealed; `None` for an active or unknown segment.
    pub(crate) fn sealed(&self, number: u64) -> Option<Sealed> {
        self.segments.lock().get(number)?.sealed
    }

    /// The size of a sealed segment's files.
    pub(crate) fn bytes(&self, number: u64) -> u64 {
        self.segments.lock().get(number).map_or(0, |segment| segment.bytes)
    }

    /// True for the sink whose receipt makes a message stored.
    pub(crate) fn is_store(&self, sink: &str) -> bool {
        self.segments.lock().store == sink
    }

    /// The number of accepted messages that were counted in a segment.
    pub(crate) fn expected(&self, number: u64) -> u64 {
        self.segments.lock().get(number).map_or(0, |segment| segment.content.facts)
    }

    /// Registers the sinks' queues, before deliveries begin. Only the first call has an effect.
    pub(crate) fn set_queues(&self, queues: Queues) {
        self.queues.get_or_init(|| queues);
    }

    pub(crate) fn queue(&self, sink: &str) -> Option<&Arc<Queue>> {
        self.queues.get()?.get(sink)
    }

    fn all_queues(&self) -> impl Iterator<Item = (&&'static str, &Arc<Queue>)> {
        self.queues.get().into_iter().flatten()
    }

    /// Tells the queues not to send the windows of segments after this one.
    pub(crate) fn end_queues_with(&self, number: u64) {
        for (_, queue) in self.all_queues() {
            queue.end_with(number);
        }
    }

    /// True if a queue has yet to deliver a window of this segment, or of an earlier one.
    pub(crate) fn is_queued(&self, number: u64) -> bool {
        self.all_queues().filter_map(|(_, queue)| queue.oldest()).any(|(oldest, _)| oldest <= number)
    }

    /// Describes the queued windows that an outage delays, or that were given up.
    pub(crate) fn queue_problems(&self) -> Vec<String> {
        self.describe_queues(Queue::problems)
    }

    /// Describes the windows that count as delivered, but whose delivery is in doubt.
    pub(crate) fn queue_warnings(&self) -> Vec<String> {
        self.describe_queues(Queue::warnings)
    }

    fn describe_queues(&self, describe: fn(&Queue) -> Vec<String>) -> Vec<String> {
        let mut lines = Vec::new();
        for (sink, queue) in self.all_queues() {
            lines.extend(describe(queue).into_iter().map(|line| format!("{sink}: {line}")));
        }
        lines
    }

    /// The sinks that lack a sealed segment.
    pub(crate) fn waiting(&self) -> Vec<String> {
        self.backlog().into_iter().filter(|backlog| backlog.segments > 0).map(|backlog| backlog.sink).collect()
    }

    /// The sinks that have yet to take this sealed segment from the journal.
    pub(crate) fn lacking(&self, number: u64) -> Vec<String> {
        let segments = self.segments.lock();
        segments.receipts.sinks.iter().filter(|(_, last)| **last < number).map(|(sink, _)| sink.clone()).collect()
    }

    /// True if a sink has yet to take a sealed segment with messages from the journal.
    pub(super) fn has_undelivered(&self) -> bool {
        let segments = self.segments.lock();
        let is_lacked = |number| segments.receipts.sinks.values().any(|last| *last < number);
        segments.list.iter().any(|it| it.sealed.is_some() && it.content.facts > 0 && is_lacked(it.number))
    }

    /// True if every sink has every segment before the active one.
    pub(crate) fn is_drained(&self) -> bool {
        self.waiting().is_empty()
    }

    /// The backlog of each sink.
    pub(crate) fn backlog(&self) -> Vec<SinkBacklog> {
        let segments = self.segments.lock();
        segments.receipts.sinks.iter().map(|(sink, receipt)| self.sink_backlog(&segments, sink, *receipt)).collect()
    }

    /// The backlog of one sink, in the journal and in its queue. `receipt` is the last segment that the sink has taken.
    fn sink_backlog(&self, segments: &Segments, sink: &str, receipt: u64) -> SinkBacklog {
        let in_journal = segments.list.iter().filter(|segment| segment.number > receipt);
        let seal_times: Vec<i64> = in_journal.filter_map(|segment| Some(segment.sealed?.until)).collect();
        // The queue still holds the segments from `oldest` up to the receipt.
        let queued = self.queue(sink).and_then(|queue| queue.oldest()).filter(|(oldest, _)| *oldest <= receipt);
        let queued_at = queued.and_then(|(_, at)| Some(at.duration_since(UNIX_EPOCH).ok()?.as_micros() as i64));
        SinkBacklog {
            sink: sink.to_owned(),
            segments: seal_times.len() as u64 + queued.map_or(0, |(oldest, _)| receipt - oldest + 1),
            // A segment in the queue is older than any that the sink has yet to take from the journal.
            oldest_sealed_at: queued_at.or(seal_times.first().copied()),
        }
    }
}
