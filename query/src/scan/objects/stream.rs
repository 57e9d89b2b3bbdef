//! One partition of a scan: it keeps many objects open, and decodes whichever has its bytes.
//!
//! An object is decoded until it has to wait for the store, which happens only between row groups. So the objects that
//! wait hold compressed bytes, within an allowance, and only one at a time holds a decoder.
use super::metrics::Tracked;
use super::reader::{Allowance, OpenObject, ReaderFactory, tail_bytes};
use super::{Object, ObjectScan};
use crate::error::{is_missing_object, predicate};
use crate::scan::footers::Selective;
use crate::scan::store::REQUESTS_MAX;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use datafusion::common::{ScalarValue, internal_datafusion_err};
use datafusion::datasource::listing::PartitionedFile;
use datafusion::datasource::physical_plan::{
    FileScanConfigBuilder, FileSource, FileStream, FileStreamBuilder, ParquetFileReaderFactory, ParquetSource,
};
use datafusion::error::{DataFusionError, Result};
use datafusion::execution::memory_pool::MemoryLimit;
use datafusion::execution::{RecordBatchStream, TaskContext};
use datafusion::physical_expr::expressions::col;
use datafusion::physical_expr::{EquivalenceProperties, PhysicalSortExpr};
use datafusion::physical_plan::SortOrderPushdownResult;
use futures::stream::{FuturesUnordered, StreamFuture};
use futures::{Stream, StreamExt, ready};
use object_store::ObjectStore;
use std::ops::Range;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

/// A larger object is read in pieces, side by side. A piece has the row groups that start in it.
const PIECE_BYTES: u64 = 4 << 20;

/// A scan may hold this fraction of its query's memory in whole small objects, and as much in ranges of large ones.
const READ_AHEAD_FRACTION: usize = 8;

/// Pieces that a scan with a limit opens at first. Each one that ends without reaching the limit allows one more.
const LIMITED_WIDTH: usize = 2;

pub(super) fn count_pieces(objects: &[Object]) -> usize {
    objects.iter().map(|object| object.meta.size.div_ceil(PIECE_BYTES) as usize).sum()
}

struct Piece {
    /// Its place among the scan's objects.
    object: usize,
    open: Arc<OpenObject>,
    bytes: Range<u64>,
}

/// The pieces that no partition of a scan has taken yet.
pub(super) struct Queue(Mutex<Box<dyn Iterator<Item = Piece> + Send>>);

impl Queue {
    pub(super) fn new(scan: &ObjectScan) -> Queue {
        let (scan, is_reversed) = (scan.clone(), scan.reading.newest_first_by.is_some());
        let pieces = (0..scan.objects().len()).flat_map(move |object| {
            let meta = &scan.objects()[object].meta;
            let (size, open) = (meta.size, OpenObject::new(Arc::clone(&scan.store), meta.clone()));
            (0..size.div_ceil(PIECE_BYTES)).map(move |piece| {
                let start = piece * PIECE_BYTES;
                Piece { object, open: Arc::clone(&open), bytes: start..size.min(start + PIECE_BYTES) }
            })
        });
        Queue(Mutex::new(if is_reversed { Box::new(pieces.rev()) } else { Box::new(pieces) }))
    }

    fn pop(&self) -> Option<Piece> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).next()
    }
}

/// A piece that is being read.
struct OpenPiece {
    rows: FileStream,
    /// What opening it fetches.
    bytes: u64,
    _metrics: Tracked,
}

impl Stream for OpenPiece {
    type Item = Result<RecordBatch>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.rows.poll_next_unpin(context)
    }
}

/// The rows of the pieces that one partition takes from the queue.
pub(super) struct ObjectStream {
    scan: ObjectScan,
    schema: SchemaRef,
    queue: Arc<Queue>,
    /// DataFusion requires it, but reads through [`ReaderFactory`].
    store: Arc<dyn ObjectStore>,
    batch_rows: usize,
    decoding: Option<OpenPiece>,
    waiting: FuturesUnordered<StreamFuture<OpenPiece>>,
    /// How many pieces may be open now, and at most.
    width: usize,
    width_max: usize,
    open_bytes: u64,
    open_bytes_max: u64,
    allowance: Allowance,
    rows_left: usize,
}

impl ObjectStream {
    pub(super) fn new(scan: ObjectScan, queue: Arc<Queue>, context: &TaskContext) -> Result<ObjectStream> {
        let threads = context.session_config().target_partitions();
        let open_bytes_max = match context.memory_pool().memory_limit() {
            MemoryLimit::Finite(bytes) => (bytes / READ_AHEAD_FRACTION / threads) as u64,
            MemoryLimit::Infinite | MemoryLimit::Unknown => u64::MAX,
        };
        // The first partition to start must leave pieces for the others to decode.
        let width_max = REQUESTS_MAX.div_ceil(threads).min(count_pieces(scan.objects()).div_ceil(scan.partitions));
        Ok(ObjectStream {
            schema: scan.config.projected_schema()?,
            queue,
            store: context.runtime_env().object_store(&scan.config.object_store_url)?,
            batch_rows: context.session_config().batch_size(),
            decoding: None,
            waiting: FuturesUnordered::new(),
            width: if scan.config.limit.is_some() { LIMITED_WIDTH.min(width_max) } else { width_max },
            width_max,
            open_bytes: 0,
            open_bytes_max,
            allowance: Allowance::new(open_bytes_max),
            rows_left: scan.config.limit.unwrap_or(usize::MAX),
            scan,
        })
    }

    /// The piece to poll next, unless it is one that waits: the one being decoded, or a new one if there is room.
    fn next_piece(&mut self) -> Result<Option<OpenPiece>> {
        if self.decoding.is_some() {
            return Ok(self.decoding.take());
        }
        let has_room = self.waiting.len() < self.width && self.open_bytes <= self.open_bytes_max;
        let Some(piece) = has_room.then(|| self.queue.pop()).flatten() else { return Ok(None) };
        let piece = self.open(piece)?;
        self.open_bytes += piece.bytes;
        Ok(Some(piece))
    }

    fn open(&self, piece: Piece) -> Result<OpenPiece> {
        let object = &self.scan.objects()[piece.object];
        let source = self.source(piece.open)?;
        let mut file = PartitionedFile::new_from_meta(object.meta.clone());
        if piece.bytes != (0..object.meta.size) {
            file = file.with_range(piece.bytes.start.cast_signed(), piece.bytes.end.cast_signed());
        }
        if let Some(rows) = self.scan.reading.rows.get(&object.path) {
            file = file.with_extension(rows.clone());
        }
        if let Some(hour) = object.path.partition.hour()
            && !source.table_schema().table_partition_cols().is_empty()
        {
            file.partition_values = vec![ScalarValue::from(hour.date()), ScalarValue::from(hour.of_day() as i32)];
        }
        let config = FileScanConfigBuilder::new(self.scan.config.object_store_url.clone(), Arc::clone(&source))
            .with_file(file)
            .with_limit(self.scan.config.limit)
            .build();
        let rows = FileStreamBuilder::new(&config)
            .with_partition(0)
            .with_morselizer(source.create_morselizer(Arc::clone(&self.store), &config, 0)?)
            .with_metrics(source.metrics())
            .build()?;
        let metrics = self.scan.metrics.track(source.metrics().clone());
        Ok(OpenPiece { rows, bytes: tail_bytes(object.meta.size), _metrics: metrics })
    }

    /// The scan's source for one object. It is built anew, since a clone would share the metrics of the original.
    fn source(&self, object: Arc<OpenObject>) -> Result<Arc<dyn FileSource>> {
        let (reading, planned) = (&self.scan.reading, &self.scan.config.file_source);
        let planned = planned.downcast_ref::<ParquetSource>().ok_or_else(|| internal_datafusion_err!("not Parquet"))?;
        let mut readers: Arc<dyn ParquetFileReaderFactory> =
            Arc::new(ReaderFactory { object, allowance: self.allowance.clone() });
        if reading.is_selective {
            readers = Arc::new(Selective { inner: readers, wanted: reading.wanted.clone() });
        }
        let mut source = ParquetSource::new(planned.table_schema().clone())
            .with_table_parquet_options(planned.table_parquet_options().clone())
            .with_parquet_file_reader_factory(readers);
        if let Some(filter) = planned.filter() {
            source = source.with_predicate(filter);
        }
        let projected = planned.projection().map(|columns| source.try_pushdown_projection(columns)).transpose()?;
        let mut source = projected.flatten().ok_or_else(|| internal_datafusion_err!("a scan without columns"))?;
        if let Some(time) = reading.newest_first_by {
            let schema = planned.table_schema().table_schema();
            let order = [PhysicalSortExpr::new_default(col(time, schema)?).desc()];
            let sorted = source.try_pushdown_sort(&order, &EquivalenceProperties::new(Arc::clone(schema)))?;
            if let SortOrderPushdownResult::Inexact { inner } = sorted {
                source = inner;
            }
        }
        Ok(source.with_batch_size(self.batch_rows))
    }

    fn poll_batch(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<RecordBatch>>> {
        while self.rows_left > 0 {
            let (step, piece) = match self.next_piece()? {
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
            let gaps = &self.scan.store.gaps;
            match step {
                Some(Ok(batch)) => {
                    let rows = batch.num_rows().min(self.rows_left);
                    self.rows_left -= rows;
                    self.decoding = Some(piece);
                    return Poll::Ready(Some(Ok(if rows < batch.num_rows() { batch.slice(0, rows) } else { batch })));
                }
                Some(Err(error)) if gaps.is_strict() || !is_unreadable(&error) => {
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

/// True if the store did not deliver an object, or its bytes are damaged. An object that is gone is another matter: its
/// rows may be in one that the query has not listed.
fn is_unreadable(error: &DataFusionError) -> bool {
    let is_of_object = match error.find_root() {
        root @ DataFusionError::ParquetError(_) => predicate::recover(root).is_none(),
        DataFusionError::ArrowError(error, _) => matches!(**error, ArrowError::ParquetError(_)),
        _ => false,
    };
    is_of_object && !is_missing_object(error)
}

impl Stream for ObjectStream {
    type Item = Result<RecordBatch>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_batch(context)
    }
}

impl RecordBatchStream for ObjectStream {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }
}
