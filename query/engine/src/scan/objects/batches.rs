//! Runs one partition of a scan, which keeps many objects open and decodes whichever object's bytes have arrived.
//!
//! The unit of work is a piece. The partitions of a scan, which run in parallel, take pieces from one [`Queue`].
//!
//! A piece is decoded until more bytes are needed from the store, which happens only between row groups. So waiting
//! pieces hold only compressed bytes, up to a memory limit, and only one piece at a time holds a decoder.
use super::metrics::Rows;
use super::piece::{Partition, Piece};
use super::reader::{Allowance, OpenObject};
use super::search::ObjectSearch;
use super::{Object, ObjectScan};
use crate::error::{is_missing_object, predicate};
use crate::memory::pool::bytes_max;
use crate::scan::footers;
use crate::scan::started::Started;
use crate::scan::store::{Gaps, REQUESTS_MAX};
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use datafusion::error::{DataFusionError, Result};
use datafusion::execution::TaskContext;
use futures::stream::{FuturesUnordered, StreamFuture};
use futures::{Stream, StreamExt, ready};
use parking_lot::Mutex;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

/// An object larger than this is split into pieces, which are read concurrently. A row group belongs to the piece that
/// contains the group's first byte.
const PIECE_BYTES: u64 = 4 << 20;

/// A scan may use `1 / READ_AHEAD_FRACTION` of the query's memory for whole small objects, and the same amount again
/// for byte ranges of large objects.
const READ_AHEAD_FRACTION: usize = 8;

/// The *width*, or number of open pieces, with which a partition starts if the scan has a limit. Each piece that ends
/// without reaching the limit allows one more open piece.
const LIMITED_WIDTH: usize = 2;

/// If the objects are on a local disk, each partition opens only `1 / LOCAL_SHARE_FRACTION` of its share of the
/// remaining pieces.
///
/// Decoding takes longer there than waiting for bytes, so opening many pieces gains nothing. And no other partition can
/// take over an open piece, so a partition with many would still be decoding when the others have finished.
const LOCAL_SHARE_FRACTION: usize = 4;
/// [`LOCAL_SHARE_FRACTION`] does not reduce a partition's open pieces below this number.
const LOCAL_WIDTH_MIN: usize = 2;

pub(crate) fn count_pieces(object: &Object) -> usize {
    object.meta.size.div_ceil(PIECE_BYTES) as usize
}

/// Returns the byte range that a range of an object's pieces covers.
pub(crate) fn piece_bytes(object: &Object, pieces: &Range<usize>) -> Range<u64> {
    pieces.start as u64 * PIECE_BYTES..object.meta.size.min(pieces.end as u64 * PIECE_BYTES)
}

/// Returns the latest time in an object. The time comes from the catalog or, for an object of several pieces, from a
/// cached footer.
fn last_time(scan: &ObjectScan, object: &Object, time: &str) -> Option<i64> {
    if let Some(latest) = scan.reading.latest_times.get(&object.path) {
        return Some(*latest);
    }
    let footer = (count_pieces(object) > 1).then(|| scan.known_footer(object))??;
    footer.row_groups().iter().filter_map(|group| footers::bounds(group, time)).map(|(_, last)| last).max()
}

/// The pieces that no partition of a scan has taken yet.
pub(super) struct Queue {
    pieces: Mutex<Box<dyn Iterator<Item = Piece> + Send>>,
    count: AtomicUsize,
    /// Detects a partition that is executed again after the queue has been used up.
    pub(super) started: Started,
}

impl Queue {
    pub(super) fn new(scan: &ObjectScan) -> Queue {
        let count = AtomicUsize::new(scan.pieces.len());
        let wanted = scan.pieces.clone();
        let is_reversed = scan.reading.newest_first_by.is_some();
        let scan = scan.clone();
        let last = scan.objects().len().saturating_sub(1);
        let before_last: usize = scan.objects()[..last].iter().map(count_pieces).sum();
        let mut order = Vec::from_iter(0..scan.objects().len());
        if let Some(time) = scan.reading.newest_first_by {
            // Sort by hour, and then by latest time. An object whose latest time is unknown is usually small. Small
            // objects are merged into larger ones as they age, so such an object is probably new, and counts as the
            // newest of its hour.
            let place =
                |object: &Object| (object.path.partition.hour(), last_time(&scan, object, time).unwrap_or(i64::MAX));
            order.sort_by_cached_key(|at| place(&scan.objects()[*at]));
        }
        let pieces = order.into_iter().flat_map(move |at| {
            let object = Arc::clone(&scan.objects()[at]);
            let open = OpenObject::for_scan(Arc::clone(&scan.store), &object);
            // The scan may cover only some pieces of its first and last object. `wanted` counts pieces from the start
            // of the first object.
            let start = if at == 0 { wanted.start } else { 0 };
            let end = if at == last { wanted.end - before_last } else { count_pieces(&object) };
            (start..end).map(move |piece| Piece {
                object: Arc::clone(&object),
                open: Arc::clone(&open),
                bytes: piece_bytes(&object, &(piece..piece + 1)),
            })
        });
        Queue {
            pieces: Mutex::new(if is_reversed { Box::new(pieces.rev()) } else { Box::new(pieces) }),
            count,
            started: Started::default(),
        }
    }

    fn pop(&self) -> Option<Piece> {
        let piece = self.pieces.lock().next()?;
        self.count.fetch_sub(1, Ordering::Relaxed);
        Some(piece)
    }
}

/// A piece that is being read.
struct OpenPiece {
    object: Object,
    rows: Rows,
    /// The estimated memory that the piece holds while waiting for the store.
    bytes: u64,
}

impl Stream for OpenPiece {
    type Item = Result<RecordBatch>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.rows.poll_next_unpin(context)
    }
}

/// The rows of the pieces that one partition takes from the queue.
pub(super) struct ObjectBatches {
    partition: Arc<Partition>,
    search: Option<Arc<ObjectSearch>>,
    schema: SchemaRef,
    queue: Arc<Queue>,
    decoding: Option<OpenPiece>,
    /// The open pieces that wait for bytes from the store.
    waiting: FuturesUnordered<StreamFuture<OpenPiece>>,
    /// How many pieces may be open now. Grows up to `width_max`.
    width: usize,
    width_max: usize,
    open_bytes: u64,
    open_bytes_max: u64,
    /// How many more rows the scan's limit allows.
    rows_left: usize,
}

impl ObjectBatches {
    pub(super) fn new(scan: ObjectScan, queue: Arc<Queue>, context: &TaskContext) -> Result<ObjectBatches> {
        let threads = context.session_config().target_partitions();
        let open_bytes_max = (bytes_max(context) / READ_AHEAD_FRACTION / threads) as u64;
        // The first partition to start must leave pieces for the others to decode.
        let width_max = REQUESTS_MAX.div_ceil(threads).min(scan.pieces.len().div_ceil(scan.partitions));
        Ok(ObjectBatches {
            schema: scan.config.projected_schema()?,
            queue,
            decoding: None,
            waiting: FuturesUnordered::new(),
            width: if scan.config.limit.is_some() { LIMITED_WIDTH.min(width_max) } else { width_max },
            width_max,
            open_bytes: 0,
            open_bytes_max,
            rows_left: scan.config.limit.unwrap_or(usize::MAX),
            search: ObjectSearch::for_scan(&scan)?.map(Arc::new),
            partition: Arc::new(Partition {
                store: context.runtime_env().object_store(&scan.config.object_store_url)?,
                batch_rows: context.session_config().batch_size(),
                batch_size: context.session_config().get_extension(),
                allowance: Allowance::new(open_bytes_max),
                scan,
            }),
        })
    }

    /// Returns how many pieces may be waiting for the store at this moment.
    fn waiting_max(&self) -> usize {
        let scan = &self.partition.scan;
        if !scan.store.shared.is_local() {
            return self.width;
        }
        let share = self.queue.count.load(Ordering::Relaxed) / scan.partitions;
        self.width.min(LOCAL_WIDTH_MIN.max(share / LOCAL_SHARE_FRACTION))
    }

    /// Returns the piece that is being decoded, or else a new piece if there is room. `None` means that the caller
    /// should poll the waiting pieces.
    fn next_piece(&mut self) -> Option<OpenPiece> {
        if self.decoding.is_some() {
            return self.decoding.take();
        }
        let has_room = self.waiting.len() < self.waiting_max() && self.open_bytes <= self.open_bytes_max;
        let piece = has_room.then(|| self.queue.pop()).flatten()?;
        let piece = self.open(piece);
        self.open_bytes += piece.bytes;
        Some(piece)
    }

    fn open(&self, piece: Piece) -> OpenPiece {
        let object = Arc::clone(&piece.object);
        let size = piece.object.meta.size;
        // Estimate the memory that the piece holds while it waits. Normally that is the end of the object, which is
        // fetched to get the footer. A search may keep columns in memory. It can then hold as much as the whole piece.
        let holds_columns = self.search.as_ref().is_some_and(|search| search.holds_columns());
        let bytes = if holds_columns { size } else { piece.open.tail_bytes() }.min(PIECE_BYTES);
        let rows = match (&self.partition.scan.reading.series, &self.search) {
            (Some(series), _) => series.read(&self.partition, piece, &self.schema),
            (None, Some(search)) => search.read(&self.partition, piece),
            (None, None) => Arc::clone(&self.partition).read(piece),
        };
        OpenPiece { object, rows, bytes }
    }
}

/// Returns true if an error in `object` ends the scan, and false if the scan skips the object.
///
/// An unreadable summary ends the scan even if a partial result is allowed, so that the query can start again and read
/// the summarised objects instead.
fn ends_scan(object: &Object, error: &DataFusionError, gaps: &Gaps) -> bool {
    let can_skip = is_unreadable(error);
    let starts_again = object.is_summary
        && (can_skip || is_missing_object(error))
        && gaps.sides.note(&object.meta.location, error.find_root());
    starts_again || gaps.is_strict() || !can_skip
}

/// Returns true if the store failed to deliver an object, or the object is damaged. A missing object does not count,
/// and so is never skipped: its rows may have been merged into an object that the query has not listed.
fn is_unreadable(error: &DataFusionError) -> bool {
    let is_of_object = match error.find_root() {
        root @ DataFusionError::ParquetError(_) => predicate::recover(root).is_none(),
        DataFusionError::ArrowError(error, _) => matches!(**error, ArrowError::ParquetError(_)),
        _ => false,
    };
    is_of_object && !is_missing_object(error)
}

impl Stream for ObjectBatches {
    type Item = Result<RecordBatch>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while self.rows_left > 0 {
            let (step, piece) = match self.next_piece() {
                Some(mut piece) => match piece.poll_next_unpin(context) {
                    Poll::Ready(step) => (step, piece),
                    Poll::Pending => {
                        self.waiting.push(piece.into_future());
                        continue;
                    }
                },
                None => match ready!(self.waiting.poll_next_unpin(context)) {
                    Some(next) => next,
                    None => break,
                },
            };
            let gaps = &self.partition.scan.store.gaps;
            match step {
                Some(Ok(batch)) => {
                    let rows = batch.num_rows().min(self.rows_left);
                    self.rows_left -= rows;
                    self.decoding = Some(piece);
                    return Poll::Ready(Some(Ok(if rows < batch.num_rows() { batch.slice(0, rows) } else { batch })));
                }
                Some(Err(error)) if ends_scan(&piece.object, &error, gaps) => {
                    self.rows_left = 0;
                    return Poll::Ready(Some(Err(error)));
                }
                Some(Err(error)) => gaps.skip_object(error.find_root()),
                None => (),
            }
            self.open_bytes -= piece.bytes;
            self.width = self.width_max.min(self.width + 1);
        }
        self.decoding = None;
        self.waiting.clear();
        Poll::Ready(None)
    }
}
