//! Bounds the size of a query's batches in bytes.
//!
//! DataFusion's operators gather a fixed number of rows into a batch, however long the rows are: 8,192 rows of 100 KiB
//! make a batch of 800 MiB. Row lengths cannot always be known in advance, because not every Parquet footer gives the
//! size of dictionary-encoded data once it is decoded. So scans measure the rows that they return. If the rows are too
//! long, a query that has not returned a row yet restarts with smaller batches.
use crate::output::batch_bytes;
use crate::walk::Walk;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::{Stream, StreamExt};
use metlog_store::parquet::unpacked_bytes;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData, RowGroupMetaData};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::Notify;

/// The most rows in a batch, however short they are.
const ROWS_MAX: usize = 8 * 1024;

/// The target size of a batch is a partition's memory divided by this number.
///
/// A sort that has spilled to disk holds one batch of each file that it merges, so batches must be small for it to
/// merge many files at a time.
const MEMORY_FRACTION: usize = 64;
/// The smallest target size of a batch.
const BYTES_MIN: usize = 128 << 10;
/// The largest target size of a batch.
const BYTES_MAX: usize = 16 << 20;

/// The size that is assumed for a row until rows have been measured.
const USUAL_ROW_BYTES: usize = 128;

/// A restart is worthwhile only if batches are at least this many times too large.
const TOLERANCE: usize = 2;

/// Batches normally shrink only once this many rows, or a whole batch's worth, have been measured. A few long rows must
/// not slow down a query over millions of short ones.
const SAMPLE_ROWS: usize = 1_024;
/// Batches normally keep at least this many rows, because smaller batches are slow.
const FAST_ROWS_MIN: usize = 128;
/// Once the measured rows take this many times the target size, batches shrink regardless of [`SAMPLE_ROWS`] and
/// [`FAST_ROWS_MIN`].
const BURST_TOLERANCE: usize = 32;

/// A scan decodes at most this multiple of a batch's target size at once.
const DECODING_TOLERANCE: usize = 8;

/// The batch size of one run of a query: the `rows` per batch, and the target size in `bytes`. Scans find this value
/// among the extensions of the session's configuration.
#[derive(Debug)]
pub(crate) struct BatchSize {
    pub(crate) rows: usize,
    bytes: usize,
    /// How many of the longest rows measured so far fit in the target size.
    fitting_rows: AtomicUsize,
    /// Notified when a scan finds its rows too long for `rows` per batch.
    exceeded: Notify,
}

impl BatchSize {
    /// Returns the size for the first attempt of a query that has `memory_bytes` in each partition.
    pub(crate) fn first(memory_bytes: usize) -> Arc<BatchSize> {
        let bytes = (memory_bytes / MEMORY_FRACTION).clamp(BYTES_MIN, BYTES_MAX);
        BatchSize::new(ROWS_MAX.min(bytes / USUAL_ROW_BYTES), bytes)
    }

    /// Returns the size for another attempt, with `rows` rows per batch and the same target in bytes.
    pub(crate) fn with_rows(&self, rows: usize) -> Arc<BatchSize> {
        BatchSize::new(rows.max(1), self.bytes)
    }

    fn new(rows: usize, bytes: usize) -> Arc<BatchSize> {
        Arc::new(BatchSize { rows, bytes, fitting_rows: rows.into(), exceeded: Notify::new() })
    }

    /// Applies this batch size to all filters of a plan.
    ///
    /// When DataFusion pushes a filter into a union, the new filter gathers 8,192 rows whatever the configuration says.
    /// That is common, because each table is a union of its stored rows and those not stored yet. So the batch size has
    /// to be set again in the finished plan.
    pub(crate) fn limit_filters(&self, plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
        let limited = plan.rewrite_up(|plan| match plan.downcast_ref::<FilterExec>() {
            Some(filter) if filter.batch_size() > self.rows => {
                Ok(Transformed::yes(Arc::new(filter.with_batch_size(self.rows)?) as _))
            }
            _ => Ok(Transformed::no(plan)),
        });
        Ok(limited?.data)
    }

    /// Returns how many rows of a Parquet file to decode at a time. The estimate uses the column sizes in the file's
    /// `footer`, for the columns that `is_read` selects.
    ///
    /// Measuring the rows after decoding would come too late. All scans of a plan decode at the same time. If each
    /// decoded a whole row group of long rows, that could already be more than the process can hold.
    pub(crate) fn rows_to_decode(&self, footer: &ParquetMetaData, is_read: impl Fn(&str) -> bool) -> usize {
        let bytes_max = self.bytes * DECODING_TOLERANCE;
        let decoded_bytes = |chunk: &ColumnChunkMetaData| {
            chunk.column_path().parts().first().filter(|name| is_read(name))?;
            usize::try_from(unpacked_bytes(chunk)).ok()
        };
        let fitting_rows = |group: &RowGroupMetaData| {
            let rows = usize::try_from(group.num_rows()).ok()?;
            let bytes = group.columns().iter().filter_map(decoded_bytes).fold(0, usize::saturating_add);
            (bytes > bytes_max).then(|| rows.saturating_mul(bytes_max) / bytes)
        };
        footer.row_groups().iter().filter_map(fitting_rows).fold(self.rows, usize::min).max(1)
    }

    /// Waits until a scan finds its rows too long, and returns how many rows a batch should have instead.
    pub(crate) async fn exceeded(&self) -> usize {
        self.exceeded.notified().await;
        self.fitting_rows.load(Ordering::Relaxed)
    }
}

/// Measures a scan's rows. The counts are reset after each batch's worth of rows.
struct Meter {
    size: Arc<BatchSize>,
    rows: usize,
    bytes: usize,
}

impl Meter {
    /// Counts a batch. If the rows are too long for the batch size, notifies the query and returns true.
    fn add(&mut self, batch: &RecordBatch) -> bool {
        self.rows += batch.num_rows();
        self.bytes += batch_bytes(batch);
        let fitting_rows = match self.bytes / self.size.bytes {
            BURST_TOLERANCE.. => (self.rows * self.size.bytes / self.bytes).max(1),
            TOLERANCE.. if self.rows >= SAMPLE_ROWS.min(self.size.rows) => {
                (self.rows * self.size.bytes / self.bytes).max(FAST_ROWS_MIN)
            }
            _ => self.size.rows,
        };
        let is_exceeded = fitting_rows * TOLERANCE <= self.size.rows;
        if is_exceeded {
            self.size.fitting_rows.fetch_min(fitting_rows, Ordering::Relaxed);
            self.size.exceeded.notify_one();
        }
        if is_exceeded || self.rows >= self.size.rows {
            self.rows = 0;
            self.bytes = 0;
        }
        is_exceeded
    }
}

/// Wraps a scan's stream so that the rows are measured against the query's [`BatchSize`].
pub(crate) fn measured(
    schema: SchemaRef,
    rows: impl Stream<Item = Result<RecordBatch>> + Send + 'static,
    context: &TaskContext,
) -> SendableRecordBatchStream {
    let size = context.session_config().get_extension::<BatchSize>();
    let mut meter = size.map(|size| Meter { size, rows: 0, bytes: 0 });
    let measured = rows.then(move |batch| {
        let is_exceeded = meter.as_mut().zip(batch.as_ref().ok()).is_some_and(|(meter, batch)| meter.add(batch));
        async move {
            if is_exceeded {
                // Give the query a chance to restart before more long rows pile up.
                tokio::task::yield_now().await;
            }
            batch
        }
    });
    Box::pin(RecordBatchStreamAdapter::new(schema, measured))
}
