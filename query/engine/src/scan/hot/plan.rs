//! The plan that reads hot rows. In-memory rows come in slices; a cold segment is decoded on demand, once for all
//! tables and scans in the query that need it.
use crate::error::HotError;
use crate::scan::hot::{HotSnapshot, Lookup, RowRange};
use arrow::array::{Array, ArrayRef, Int32Array, RecordBatch, RecordBatchOptions, StringArray};
use arrow::array::{StringBuilder, TimestampMicrosecondArray};
use arrow::datatypes::SchemaRef;
use datafusion::common::{internal_datafusion_err, internal_err};
use datafusion::error::Result;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Expr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use futures::stream::{self, Stream, StreamExt, TryStreamExt};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

/// The hot rows as one query sees them: a single snapshot across all its tables.
pub(crate) struct HotView {
    pub(crate) snapshot: Arc<dyn HotSnapshot>,
    /// How many scans of a table have been planned.
    planned: Mutex<HashMap<Table, usize>>,
    cold: Vec<tokio::sync::Mutex<Decoded>>,
}

/// A segment's decoded rows that are still needed, and how often each table has been read.
#[derive(Default)]
struct Decoded {
    kept: HashMap<Table, Kept>,
    read: HashMap<Table, usize>,
}

#[derive(Clone)]
struct Kept {
    batches: Vec<RecordBatch>,
    held: Arc<MemoryReservation>,
}

impl HotView {
    pub(crate) fn new(snapshot: Arc<dyn HotSnapshot>) -> HotView {
        let cold = (0..snapshot.cold()).map(|_| tokio::sync::Mutex::default()).collect();
        HotView { snapshot, planned: Mutex::default(), cold }
    }

    fn planned(&self, table: Table) -> usize {
        let planned = self.planned.lock().unwrap_or_else(PoisonError::into_inner);
        planned.get(&table).copied().unwrap_or_default()
    }

    /// A table's rows from a cold segment. Rows that the query's other scans will need are cached, if its memory limit
    /// allows.
    async fn cold(&self, at: usize, table: Table, context: &TaskContext) -> Result<Kept> {
        let Some(segment) = self.cold.get(at) else { return internal_err!("no cold segment {at}") };
        let mut segment = segment.lock().await;
        if !segment.kept.contains_key(&table) {
            for (of, batches) in self.snapshot.decode(at).await.map_err(HotError)? {
                let held = MemoryConsumer::new("journal segment").register(context.memory_pool());
                let bytes = batches.iter().map(RecordBatch::get_array_memory_size).sum();
                let is_wanted = self.planned(of) > segment.read.get(&of).copied().unwrap_or_default();
                match held.try_grow(bytes) {
                    Err(error) if of == table => return Err(error),
                    Ok(()) if is_wanted || of == table => {
                        segment.kept.insert(of, Kept { batches, held: Arc::new(held) });
                    }
                    _ => (),
                }
            }
        }
        let nothing = || Kept {
            batches: Vec::new(),
            held: Arc::new(MemoryConsumer::new("journal segment").register(context.memory_pool())),
        };
        let rows = segment.kept.get(&table).cloned().unwrap_or_else(nothing);
        let read = segment.read.entry(table).or_default();
        *read += 1;
        if *read >= self.planned(table) {
            segment.kept.remove(&table);
        }
        Ok(rows)
    }
}

/// The plan that reads at least those of a table's hot rows that pass `filters`; `schema` has the table and partition
/// columns. `None` if there are no such rows. At most `partitions_max` of its parts run concurrently.
///
/// # Errors
/// If `projection` names a column that the table does not have.
pub(crate) async fn scan(
    hot: &Arc<HotView>,
    table: Table,
    schema: &SchemaRef,
    projection: Option<&Vec<usize>>,
    filters: &[Expr],
    limit: Option<usize>,
    partitions_max: usize,
) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let columns = Columns::new(table, schema, projection)?;
    let schema = Arc::clone(&columns.schema);
    let columns = Arc::new(columns);
    let mut batches = hot.snapshot.batches(table);
    let found = match Lookup::of(table, &columns.read, filters).filter(|_| !batches.is_empty()) {
        Some(lookup) => hot.snapshot.look_up(lookup).await.map_err(HotError)?,
        None => None,
    };
    batches.retain(|_| found.is_none());
    let mut parts = split(batches, hot.snapshot.cold(), partitions_max.max(1));
    if let Some(found) = found.filter(|found| found.num_rows() > 0) {
        parts.resize_with(parts.len().max(1), Part::default);
        parts[0].found = Some(found);
    }
    let partitions: Vec<Arc<dyn PartitionStream>> = parts
        .into_iter()
        .map(|part| Arc::new(Partition { hot: Arc::clone(hot), columns: Arc::clone(&columns), part }))
        .map(|partition| partition as Arc<dyn PartitionStream>)
        .collect();
    if partitions.is_empty() {
        return Ok(None);
    }
    *hot.planned.lock().unwrap_or_else(PoisonError::into_inner).entry(table).or_default() += 1;
    Ok(Some(Arc::new(StreamingTableExec::try_new(schema, partitions, None, None, false, limit)?)))
}

/// Batches (with their row counts) and cold segments, by index.
#[derive(Debug, Clone, Default)]
struct Part {
    batches: Vec<(usize, usize)>,
    cold: Vec<usize>,
    /// The result of a [`Lookup`], in place of all batches.
    found: Option<RecordBatch>,
}

/// Distributes batches and segments evenly. No part is empty.
fn split(batch_rows: Vec<usize>, cold: usize, parts_max: usize) -> Vec<Part> {
    let batches = batch_rows.into_iter().enumerate().filter(|(_, rows)| *rows > 0);
    let batches: Vec<(usize, usize)> = batches.collect();
    let parts = parts_max.min(batches.len().max(cold));
    let mut split = vec![Part::default(); parts];
    for (at, batch) in batches.into_iter().enumerate() {
        split[at % parts].batches.push(batch);
    }
    for at in 0..cold {
        split[at % parts].cold.push(at);
    }
    split
}

/// Which columns are read, and which are derived from them.
#[derive(Debug)]
pub(crate) struct Columns {
    table: Table,
    /// After projection.
    pub(crate) schema: SchemaRef,
    /// Indices into the table's columns followed by the partition columns.
    asked: Vec<usize>,
    /// Indices into the table's columns, ascending.
    pub(crate) read: Arc<[usize]>,
    /// Number of the table's own columns.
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

    /// The row times from a batch with those columns.
    fn times<'b>(&self, batch: &'b RecordBatch) -> Result<&'b TimestampMicrosecondArray> {
        let column = batch.column_by_name(self.table.definition().time);
        let times = column.and_then(|column| column.as_any().downcast_ref());
        times.ok_or_else(|| internal_datafusion_err!("hot rows without a time"))
    }

    /// Builds the requested columns from those read; `dt` and `hour` are derived from the time.
    pub(crate) fn finish(&self, batch: &RecordBatch) -> Result<RecordBatch> {
        let columns = self.asked.iter().map(|at| match at.checked_sub(self.own) {
            None => match self.read.binary_search(at) {
                Ok(place) if place < batch.num_columns() => Ok(Arc::clone(batch.column(place))),
                _ => internal_err!("no column {at}"),
            },
            Some(0) => dates(self.times(batch)?),
            Some(1) => hours(self.times(batch)?),
            Some(_) => internal_err!("no column {at}"),
        });
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        Ok(RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns.collect::<Result<_>>()?, &options)?)
    }
}

struct Partition {
    hot: Arc<HotView>,
    columns: Arc<Columns>,
    part: Part,
}

impl fmt::Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Partition")
            .field("batches", &self.part.batches)
            .field("cold", &self.part.cold)
            .finish_non_exhaustive()
    }
}

impl PartitionStream for Partition {
    fn schema(&self) -> &SchemaRef {
        &self.columns.schema
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let rows_max = context.session_config().batch_size().max(1);
        let hot = Arc::clone(&self.hot);
        let columns = Arc::clone(&self.columns);
        let warm = stream::iter(self.part.batches.clone()).flat_map(move |(batch, rows)| {
            let place = RowRange { table: columns.table, batch, from: 0, rows_max };
            warm(Arc::clone(&hot), place, rows, Arc::clone(&columns.read))
        });
        let hot = Arc::clone(&self.hot);
        let columns = Arc::clone(&self.columns);
        let cold = stream::iter(self.part.cold.clone())
            .then(move |at| cold(Arc::clone(&hot), at, Arc::clone(&columns), Arc::clone(&context)))
            .try_flatten();
        let columns = Arc::clone(&self.columns);
        let rows = stream::iter(self.part.found.clone().map(Ok))
            .chain(warm)
            .chain(cold)
            .map(move |batch| columns.finish(&batch?));
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.columns.schema), rows))
    }
}

/// Streams an in-memory batch in slices, so that the reader gets a chance to stop.
fn warm(
    hot: Arc<HotView>,
    first: RowRange,
    rows: usize,
    columns: Arc<[usize]>,
) -> impl Stream<Item = Result<RecordBatch>> {
    stream::try_unfold(first, move |place| {
        let hot = Arc::clone(&hot);
        let columns = Arc::clone(&columns);
        async move {
            if place.from >= rows {
                return Ok(None);
            }
            let slice = hot.snapshot.rows(place, columns).await.map_err(HotError)?;
            let next = RowRange { from: place.from + slice.num_rows().max(1), ..place };
            Ok(Some((slice, next)))
        }
    })
}

/// Streams a cold segment's rows in slices.
async fn cold(
    hot: Arc<HotView>,
    at: usize,
    columns: Arc<Columns>,
    context: Arc<TaskContext>,
) -> Result<impl Stream<Item = Result<RecordBatch>>> {
    let rows_max = context.session_config().batch_size().max(1);
    let Kept { batches, held } = hot.cold(at, columns.table, &context).await?;
    let slices = batches.into_iter().map(move |batch| slices(batch, rows_max, Arc::clone(&held)));
    Ok(stream::iter(slices).flatten().map(move |batch| Ok(batch?.project(&columns.read)?)))
}

/// Streams a decoded batch in slices. `held` is kept until the last slice is yielded.
fn slices(
    batch: RecordBatch,
    rows_max: usize,
    held: Arc<MemoryReservation>,
) -> impl Stream<Item = Result<RecordBatch>> {
    let starts = (0..batch.num_rows()).step_by(rows_max);
    stream::iter(starts).map(move |start| {
        let _ = &held;
        Ok(batch.slice(start, rows_max.min(batch.num_rows() - start)))
    })
}

fn dates(times: &TimestampMicrosecondArray) -> Result<ArrayRef> {
    let mut dates = StringBuilder::new();
    let mut last = (i64::MIN, String::new());
    for time in times.values() {
        let hour = Hour::of(*time);
        if hour.days() != last.0 {
            last = (hour.days(), hour.date());
        }
        dates.append_value(&last.1);
    }
    let dates: StringArray = dates.finish();
    Ok(Arc::new(dates))
}

fn hours(times: &TimestampMicrosecondArray) -> Result<ArrayRef> {
    let hours = times.values().iter().map(|time| Hour::of(*time).of_day() as i32);
    Ok(Arc::new(Int32Array::from_iter_values(hours)))
}
