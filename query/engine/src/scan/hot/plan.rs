//! Plans and runs the scan of hot rows.
//!
//! Rows in the listener's memory are filtered there, and arrive in several replies. A cold segment is decoded on
//! demand.
//!
//! A segment has the rows of all tables, and is decoded whole. So if memory allows, the first scan that decodes a
//! segment keeps the rows for the query's other scans.
use crate::error::HotError;
use crate::memory::batches::measured;
use crate::memory::pool::bytes_max;
use crate::scan::hot::{HotReply, HotSnapshot, Place, Request};
use crate::scan::partition::{dates, hours_of_day};
use crate::scan::predicate::{self, Predicate};
use arrow::array::{Array, BooleanArray, RecordBatch, RecordBatchOptions, TimestampMicrosecondArray};
use arrow::compute::filter_record_batch;
use arrow::datatypes::SchemaRef;
use datafusion::common::{internal_datafusion_err, internal_err};
use datafusion::error::Result;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use futures::stream::{self, Stream, StreamExt, TryStreamExt};
use metlog_model::table::Table;
use metlog_read::hot::CompiledPushdown;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::{Arc, LazyLock};

/// One query's view of the hot rows. All tables of the query use the same snapshot.
pub(crate) struct HotReader {
    pub(crate) snapshot: Arc<dyn HotSnapshot>,
    /// The keys of `fields` that the query reads, or `None` if the query may need all keys.
    keys: Option<BTreeSet<String>>,
    /// How many scans of each table have been planned. A cold segment's decoded rows are dropped once that many scans
    /// have read them.
    planned: Mutex<HashMap<Table, usize>>,
    /// One entry for each cold segment. The lock is held while the segment is decoded, so that scans do not decode it
    /// concurrently.
    cold: Vec<tokio::sync::Mutex<Decoded>>,
}

/// What the query remembers of one cold segment.
#[derive(Default)]
struct Decoded {
    /// The decoded rows that later scans still need.
    kept: HashMap<Table, Kept>,
    /// How many scans of each table have read the segment.
    read: HashMap<Table, usize>,
}

/// One table's decoded rows, with their reservation in the query's memory pool.
struct Kept {
    batches: Vec<RecordBatch>,
    _held: MemoryReservation,
}

impl HotReader {
    pub(crate) fn new(snapshot: Arc<dyn HotSnapshot>, keys: Option<BTreeSet<String>>) -> HotReader {
        let cold = (0..snapshot.cold()).map(|_| tokio::sync::Mutex::default()).collect();
        HotReader { snapshot, keys, planned: Mutex::default(), cold }
    }

    fn planned(&self, table: Table) -> usize {
        let planned = self.planned.lock();
        planned.get(&table).copied().unwrap_or_default()
    }

    /// Returns a table's rows from the cold segment with index `at`. Rows that the query's other scans will need are
    /// kept, if memory is plentiful.
    async fn cold(&self, at: usize, table: Table, context: &TaskContext) -> Result<Vec<RecordBatch>> {
        let Some(segment) = self.cold.get(at) else { return internal_err!("no cold segment {at}") };
        let mut segment = segment.lock().await;
        *segment.read.entry(table).or_default() += 1;
        let Decoded { kept, read } = &mut *segment;
        let is_wanted = |of: Table| self.planned(of) > read.get(&of).copied().unwrap_or_default();
        if let Some(rows) = kept.get(&table).map(|kept| kept.batches.clone()) {
            kept.retain(|of, _| is_wanted(*of));
            return Ok(rows);
        }
        let mut rows = Vec::new();
        for (of, batches) in self.snapshot.decode(at).await.map_err(HotError)? {
            if of == table {
                // The scan passes these batches straight on, so they are not reserved in the query's memory pool. Only
                // the process's memory limit applies.
                rows.clone_from(&batches);
            }
            let pool = context.memory_pool();
            let bytes = metlog_model::streams::memory_bytes(&batches);
            if is_wanted(of) && pool.reserved() + bytes <= bytes_max(context) / KEPT_FRACTION {
                let held = MemoryConsumer::new("journal segment").register(pool);
                held.grow(bytes);
                kept.insert(of, Kept { batches, _held: held });
            }
        }
        Ok(rows)
    }
}

/// The query memory needed for each cold segment that is decoded concurrently. The amount covers the encoded bytes and
/// the decoded rows of a segment of the default size.
const SEGMENT_MEMORY_BYTES: usize = 256 << 20;

/// Decoded rows are kept for another scan only while the query uses at most `1 / KEPT_FRACTION` of its memory limit.
const KEPT_FRACTION: usize = 4;

/// The most rows in the first reply to a scan with conditions. That reply is fetched during planning.
const FIRST_ROWS_MAX: usize = 8 * 1024;

/// Returns a plan that reads a table's hot rows, or `None` if no hot row can match.
///
/// The plan yields every row that satisfies `predicates`, and may yield other rows too. `schema` has the table's
/// columns and the partition columns. The plan has at most `partitions_max` partitions.
///
/// # Errors
/// If `projection` names a column that the table does not have.
pub(crate) async fn scan(
    hot: &Arc<HotReader>,
    table: Table,
    schema: &SchemaRef,
    projection: Option<&Vec<usize>>,
    predicates: &[Predicate],
    limit: Option<usize>,
    partitions_max: usize,
) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let columns = Columns::new(table, schema, projection)?;
    let schema = Arc::clone(&columns.schema);
    let columns = Arc::new(columns);
    let request = Request {
        table: table.name().to_owned(),
        columns: columns.read.to_vec(),
        pushdown: predicate::hot::pushdown(predicates, hot.keys.as_ref()),
        from: Place { batch: 0, row: 0 },
        end: hot.snapshot.batches(table),
        rows_max: FIRST_ROWS_MAX,
    };
    // With conditions, the first reply usually has all matching rows. Fetching that reply now allows a plan with fewer
    // partitions, or no plan at all.
    let (found, next) = match request.end > 0 && !request.pushdown.conditions.is_empty() {
        true => hot.snapshot.rows(request.clone()).await.map(|it| (Some(it.rows), it.next)).map_err(HotError)?,
        false => (None, Some(request.from)),
    };
    let mut parts = split(next, request.end, hot.snapshot.cold(), partitions_max.max(1));
    if let Some(found) = found.filter(|found| found.num_rows() > 0) {
        parts.resize_with(parts.len().max(1), HotShare::default);
        parts[0].found = Some(found);
    }
    let partitions: Vec<Arc<dyn PartitionStream>> = parts
        .into_iter()
        .map(|part| Partition { hot: Arc::clone(hot), columns: Arc::clone(&columns), request: request.clone(), part })
        .map(|partition| Arc::new(partition) as Arc<dyn PartitionStream>)
        .collect();
    if partitions.is_empty() {
        return Ok(None);
    }
    *hot.planned.lock().entry(table).or_default() += 1;
    Ok(Some(Arc::new(StreamingTableExec::try_new(schema, partitions, None, None, false, limit)?)))
}

/// The share of the hot rows that one partition reads.
#[derive(Debug, Clone, Default)]
struct HotShare {
    /// Rows that were fetched during planning.
    found: Option<RecordBatch>,
    /// The first in-memory row to read, if any. Reading stops before the batch with index `end`.
    from: Option<Place>,
    end: usize,
    /// This part is number `nth` of `parts`. The two numbers decide which cold segments the part reads.
    nth: usize,
    parts: usize,
}

/// Divides the in-memory batches from `first` up to `end` evenly among at most `parts_max` parts. There are never more
/// parts than the larger of the number of batches and the number of `cold` segments.
fn split(first: Option<Place>, end: usize, cold: usize, parts_max: usize) -> Vec<HotShare> {
    let first = first.unwrap_or(Place { batch: end, row: 0 });
    let batches = end - first.batch;
    let parts = parts_max.min(batches.max(cold));
    let part = |nth: usize| {
        let [batch, end] = [nth, nth + 1].map(|nth| first.batch + (nth * batches).div_ceil(parts));
        let from = (batch < end).then_some(if batch == first.batch { first } else { Place { batch, row: 0 } });
        HotShare { found: None, from, end, nth, parts }
    };
    (0..parts).map(part).collect()
}

/// Maps the columns that a scan outputs to the columns that must be read. The *partition columns*, `dt` and `hour`, are
/// not in the hot rows, and are derived from the time.
#[derive(Debug)]
pub(crate) struct Columns {
    table: Table,
    /// The columns of the output, after projection.
    pub(crate) schema: SchemaRef,
    /// The output columns, as indices into the table's columns followed by the partition columns.
    asked: Vec<usize>,
    /// The columns to read, as ascending indices into the table's columns.
    pub(crate) read: Arc<[usize]>,
    /// The number of columns in the table, not counting the partition columns.
    own: usize,
}

impl Columns {
    pub(crate) fn new(table: Table, schema: &SchemaRef, projection: Option<&Vec<usize>>) -> Result<Columns> {
        let own = table.schema().fields().len();
        let asked = projection.cloned().unwrap_or_else(|| (0..schema.fields().len()).collect());
        let of_time = match asked.iter().any(|at| *at >= own) {
            true => Some(table.schema().index_of(table.definition().time)?),
            false => None,
        };
        let mut read: Vec<usize> = asked.iter().copied().filter(|at| *at < own).chain(of_time).collect();
        read.sort_unstable();
        read.dedup();
        Ok(Columns { table, schema: Arc::new(schema.project(&asked)?), asked, read: read.into(), own })
    }

    /// Returns the time column of a batch that has the `read` columns.
    fn times<'b>(&self, batch: &'b RecordBatch) -> Result<&'b TimestampMicrosecondArray> {
        let column = batch.column_by_name(self.table.definition().time);
        let times = column.and_then(|column| column.as_any().downcast_ref());
        times.ok_or_else(|| internal_datafusion_err!("hot rows without a time"))
    }

    /// Builds the output columns from the `read` columns. `dt` and `hour` are derived from the time.
    pub(crate) fn finish(&self, batch: &RecordBatch) -> Result<RecordBatch> {
        let columns = self.asked.iter().map(|at| match at.checked_sub(self.own) {
            None => match self.read.binary_search(at) {
                Ok(place) if place < batch.num_columns() => Ok(Arc::clone(batch.column(place))),
                _ => internal_err!("no column {at}"),
            },
            Some(0) => Ok(dates(self.times(batch)?.values())),
            Some(1) => Ok(hours_of_day(self.times(batch)?.values())),
            Some(_) => internal_err!("no column {at}"),
        });
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        Ok(RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns.collect::<Result<_>>()?, &options)?)
    }
}

struct Partition {
    hot: Arc<HotReader>,
    columns: Arc<Columns>,
    /// The request for all batches. Each partition narrows the request to its own part.
    request: Request,
    part: HotShare,
}

impl fmt::Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Partition")
            .field("from", &self.part.from)
            .field("end", &self.part.end)
            .field("cold", &self.hot.snapshot.cold())
            .finish_non_exhaustive()
    }
}

impl Partition {
    /// Returns the indices of the cold segments that this partition reads. A segment is decoded whole, so when memory
    /// is short only some partitions read cold segments.
    fn cold(&self, context: &TaskContext) -> Vec<usize> {
        let HotShare { nth, parts, .. } = self.part;
        let readers = (bytes_max(context) / SEGMENT_MEMORY_BYTES).clamp(1, parts.max(1));
        if nth < readers { (nth..self.hot.snapshot.cold()).step_by(readers).collect() } else { Vec::new() }
    }
}

impl PartitionStream for Partition {
    fn schema(&self) -> &SchemaRef {
        &self.columns.schema
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let rows_max = context.session_config().batch_size().max(1);
        let request = Request { end: self.part.end, rows_max, ..self.request.clone() };
        let warm = warm(Arc::clone(&self.hot), request, self.part.from);
        let hot = Arc::clone(&self.hot);
        let columns = Arc::clone(&self.columns);
        let pushdown = self.request.pushdown.clone();
        let task = Arc::clone(&context);
        // Most partitions have no cold segment, and need not compile any pattern.
        let compiled = LazyLock::new(move || Arc::new(CompiledPushdown::new(&pushdown)));
        let cold = stream::iter(self.cold(&context))
            .then(move |at| cold(Arc::clone(&hot), at, Arc::clone(&columns), Arc::clone(&compiled), Arc::clone(&task)))
            .try_flatten();
        let columns = Arc::clone(&self.columns);
        let rows = stream::iter(self.part.found.clone().map(Ok))
            .chain(warm)
            .chain(cold)
            .map(move |batch| columns.finish(&batch?));
        measured(Arc::clone(&self.columns.schema), rows, &context)
    }
}

/// Yields the in-memory rows one reply at a time, so that no more are fetched once the consumer stops.
fn warm(hot: Arc<HotReader>, request: Request, first: Option<Place>) -> impl Stream<Item = Result<RecordBatch>> {
    let replies = stream::try_unfold(first, move |from| {
        let hot = Arc::clone(&hot);
        let request = from.map(|from| Request { from, ..request.clone() });
        async move {
            let Some(request) = request else { return Ok(None) };
            let HotReply { rows, next } = hot.snapshot.rows(request).await.map_err(HotError)?;
            Result::Ok(Some((rows, next)))
        }
    });
    replies.try_filter(|rows| std::future::ready(rows.num_rows() > 0))
}

/// Yields a cold segment's rows in slices. A compact batch is filtered first, so that the shared fields are copied only
/// into rows that may match.
async fn cold(
    hot: Arc<HotReader>,
    at: usize,
    columns: Arc<Columns>,
    compiled: Arc<CompiledPushdown>,
    context: Arc<TaskContext>,
) -> Result<impl Stream<Item = Result<RecordBatch>>> {
    let rows_max = context.session_config().batch_size().max(1);
    let batches = hot.cold(at, columns.table, &context).await?;
    let slices = batches.into_iter().map(move |batch| slices(batch, rows_max));
    let matching = move |batch: Result<RecordBatch>| -> Result<RecordBatch> {
        let batch = batch?;
        let rows = batch.project(&columns.read)?;
        if batch.schema() == columns.table.schema() {
            return Ok(rows);
        }
        let matches = BooleanArray::new(compiled.select(&batch), None);
        Ok(compiled.finish(&filter_record_batch(&rows, &matches)?)?)
    };
    Ok(stream::iter(slices).flatten().map(matching))
}

/// Yields `batch` in slices of at most `rows_max` rows.
pub(crate) fn slices(batch: RecordBatch, rows_max: usize) -> impl Stream<Item = Result<RecordBatch>> {
    let starts = (0..batch.num_rows()).step_by(rows_max);
    stream::iter(starts).map(move |start| Ok(batch.slice(start, rows_max.min(batch.num_rows() - start))))
}
