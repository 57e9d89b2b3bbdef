//! Streams a result's rows within the query's limits.
//!
//! A result that is passed on while the query still runs is an *export*. Its time limit is renewed as long as the query
//! makes progress: see [`ResultRows::into_export`].
//!
//! A query can restart before it has returned rows, for example with a plan that spills data to disk if memory ran out.
use super::Config;
use super::fallback::Fallback;
use crate::error::{Error, ErrorKind, too_late};
use crate::memory::pool::QueryMemory;
use crate::output::{MaybePartial, batch_bytes};
use crate::plan::distribution::Coordinator;
use crate::plan::statistics::{Scanned, scanned, spilled_by_export};
use crate::scan::store::Gaps;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::StreamExt;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The bytes that count as progress for an export. Its time limit starts afresh each time it has returned this many
/// bytes. An expired limit is also renewed if the export has meanwhile read or spilled this many.
const PROGRESS_BYTES: usize = 1 << 20;

/// A shared handle to the plan that a query is running. The plan is replaced when the query restarts.
#[derive(Clone, Default)]
pub(crate) struct CurrentPlan(Arc<Mutex<Current>>);

#[derive(Clone, Default)]
struct Current {
    plan: Option<Arc<dyn ExecutionPlan>>,
    /// Hands out the plan's work to other servers. Present only if the current attempt is allowed to use them.
    coordinator: Option<Arc<dyn Coordinator>>,
}

impl CurrentPlan {
    pub(crate) fn get(&self) -> Option<Arc<dyn ExecutionPlan>> {
        self.0.lock().plan.clone()
    }

    pub(super) fn set(&self, plan: Arc<dyn ExecutionPlan>) {
        self.0.lock().plan = Some(plan);
    }

    pub(super) fn coordinator(&self) -> Option<Arc<dyn Coordinator>> {
        self.0.lock().coordinator.clone()
    }

    pub(super) fn set_coordinator(&self, coordinator: Arc<dyn Coordinator>) {
        self.0.lock().coordinator = Some(coordinator);
    }

    /// Drops the current attempt at the query. This frees the attempt's memory, and the workers that it uses on other
    /// servers.
    pub(super) fn clear(&self) {
        *self.0.lock() = Current::default();
    }

    /// Returns what the attempt has read so far, summed over all servers.
    pub(crate) fn scanned(&self) -> Scanned {
        let mut sum = self.get().as_ref().map(scanned).unwrap_or_default();
        if let Some(coordinator) = self.coordinator() {
            sum += coordinator.scanned();
        }
        sum
    }

    /// Returns the bytes that the attempt has read from storage plus those that it has spilled, which count as an
    /// export's progress. Returns `None` if there is no plan, or if the plan does more than list rows: it has a
    /// `LIMIT`, an aggregate or a recursive query.
    fn export_work(&self) -> Option<u64> {
        Some(spilled_by_export(&self.get()?)? as u64 + self.scanned().bytes)
    }
}

/// The limits that apply while a query's rows are read.
pub(crate) struct Bounds {
    pub(crate) rows_max: usize,
    pub(crate) until: Instant,
    pub(crate) time_max: Duration,
    pub(crate) pool: Arc<dyn MemoryPool>,
}

/// The streamed result of a query. Dropping the result stops the query.
pub struct ResultRows {
    stream: SendableRecordBatchStream,
    bounds: Bounds,
    /// The rows returned so far, or `None` before the first batch.
    rows: Option<usize>,
    /// The memory of the batches that [`ResultRows::remaining`] has collected.
    held: Option<MemoryReservation>,
    /// The record of what the query could not read.
    gaps: Gaps,
    plan: CurrentPlan,
    export: Option<Export>,
    /// The second run, which may replace a failed one. Present until a row has been sent to the client.
    fallback: Option<Fallback>,
}

/// The next event of a result, for a caller that buffers rows before sending them, and so can still discard them.
pub(crate) enum Step {
    Rows(RecordBatch),
    /// The query has started over on this server alone. The reader must discard all earlier rows.
    StartedOver,
}

/// The progress of an export, which is a result that is passed on while the query still runs.
struct Export {
    /// The bytes of rows returned so far. On reaching [`PROGRESS_BYTES`], this count renews the time limit and restarts
    /// at 0.
    bytes: usize,
    /// When the reader got the last batch.
    returned_at: Instant,
    /// The value of [`CurrentPlan::export_work`] when the time limit last expired.
    work: u64,
}

impl ResultRows {
    pub(super) fn new(
        stream: SendableRecordBatchStream,
        bounds: Bounds,
        gaps: Gaps,
        plan: CurrentPlan,
        fallback: Option<Fallback>,
    ) -> ResultRows {
        ResultRows { stream, bounds, rows: None, held: None, gaps, plan, export: None, fallback }
    }

    /// Wraps a batch that was computed without a plan.
    pub(crate) fn of_batch(batch: RecordBatch, config: &Config, until: Instant) -> ResultRows {
        let gaps = Gaps::new(true);
        let batch = MaybePartial::from_marked(batch).report(|reason| gaps.adopt(reason));
        let schema = batch.schema();
        let pool = Arc::new(QueryMemory::new(config.memory_bytes, 1, false));
        let bounds = Bounds { rows_max: config.rows_max, until, time_max: config.time_max, pool };
        let stream = RecordBatchStreamAdapter::new(schema, futures::stream::iter([Ok(batch)]));
        ResultRows::new(Box::pin(stream), bounds, gaps, CurrentPlan::default(), None)
    }

    /// Returns a handle to the running plan, whose metrics show how much has been read.
    pub(crate) fn current_plan(&self) -> CurrentPlan {
        self.plan.clone()
    }

    /// Returns the plan of the current attempt.
    #[cfg(test)]
    pub(crate) fn plan(&self) -> Arc<dyn ExecutionPlan> {
        self.plan.get().unwrap()
    }

    /// Returns the reason why the result is partial, if part of the store has been unreadable so far.
    pub fn partial(&self) -> Option<String> {
        self.gaps.reason()
    }

    /// Returns the record of what has been unreadable so far.
    pub(crate) fn gaps(&self) -> &Gaps {
        &self.gaps
    }

    /// Lets the query run for as long as it makes progress.
    ///
    /// [`Config::time_max`] then applies to each MiB of rows, and the time between calls of [`ResultRows::next`] does
    /// not count. If the plan has no aggregate or `LIMIT`, a MiB that is read or spilled is progress too, since a
    /// filter or a sort may return nothing for a long time.
    #[must_use]
    pub fn into_export(self) -> ResultRows {
        ResultRows { export: Some(Export { bytes: 0, returned_at: Instant::now(), work: 0 }), ..self }
    }

    /// Returns the result's columns, which are known before the first batch.
    pub fn schema(&self) -> SchemaRef {
        self.stream.schema()
    }

    /// Returns the next batch, or `None` at the end and after an error.
    ///
    /// # Errors
    /// [`ErrorKind::Timeout`] or [`ErrorKind::Limit`] if a limit is reached, and any read error.
    pub async fn next(&mut self) -> Option<Result<RecordBatch, Error>> {
        loop {
            match self.step().await? {
                Ok(Step::Rows(batch)) => {
                    self.note_rows_sent();
                    return Some(Ok(batch));
                }
                Ok(Step::StartedOver) => (),
                Err(error) => return Some(Err(error)),
            }
        }
    }

    /// True if the query may still start over with a new time limit.
    pub(crate) fn may_get_more_time(&self) -> bool {
        self.fallback.as_ref().is_some_and(|fallback| fallback.is_distributed)
    }

    /// Declares that the rows returned so far can no longer be discarded.
    pub(crate) fn note_rows_sent(&mut self) {
        if self.rows.is_some_and(|rows| rows > 0) {
            self.fallback = None;
        }
    }

    /// Like [`ResultRows::next`], but the query may start over until [`ResultRows::note_rows_sent`] is called.
    pub(crate) async fn step(&mut self) -> Option<Result<Step, Error>> {
        let next = match self.fallback.as_ref().filter(|it| it.is_distributed).map(Fallback::watch_for_lag) {
            Some(watching) => tokio::select! {
                next = self.next_in_time() => next,
                never = watching => match never {},
            },
            None => self.next_in_time().await,
        };
        let batch = match next? {
            Ok(batch) => batch,
            Err(error) => return Some(self.start_over(error).await.map(|()| Step::StartedOver)),
        };
        let rows = self.rows.unwrap_or(0) + batch.num_rows();
        self.rows = Some(rows);
        if rows > self.bounds.rows_max {
            let message = format!(
                "the result has more than {} rows, which is `query.rows_max`: raise that, or add LIMIT",
                self.bounds.rows_max
            );
            self.leave_out_rows();
            return Some(Err(Error::new(ErrorKind::Limit, message)));
        }
        if let Some(export) = &mut self.export {
            export.returned_at = Instant::now();
            export.bytes += batch_bytes(&batch);
            if export.bytes >= PROGRESS_BYTES {
                export.bytes = 0;
                self.bounds.until = export.returned_at + self.bounds.time_max;
            }
        }
        Some(Ok(Step::Rows(batch)))
    }

    async fn next_in_time(&mut self) -> Option<Result<RecordBatch, Error>> {
        if let Some(export) = &self.export {
            // The time that the reader took since the last batch does not count.
            self.bounds.until += export.returned_at.elapsed();
        }
        loop {
            match timeout_at(self.bounds.until, self.stream.next()).await {
                Ok(next) => return next.map(|batch| batch.map_err(Error::from)),
                Err(_) if self.has_worked() => self.bounds.until = Instant::now() + self.bounds.time_max,
                Err(_) => return Some(Err(too_late(self.bounds.time_max))),
            }
        }
    }

    /// Ends the run that has failed with `error`, and starts the fallback. Returns `error` if no fallback can help.
    async fn start_over(&mut self, error: Error) -> Result<(), Error> {
        let fallback = self.fallback.take().filter(|fallback| fallback.may_avoid(&error, self.rows.is_some()));
        self.leave_out_rows();
        // The second run waits until the first has freed its memory.
        self.held = None;
        let Fallback { start, is_distributed, .. } = fallback.ok_or(error)?;

        let until = if is_distributed { Instant::now() + self.bounds.time_max } else { self.bounds.until };
        let alone = start(until).await?;
        *self = if self.export.is_some() { alone.into_export() } else { alone };
        Ok(())
    }

    /// Returns true if the result is an export that has read or spilled `PROGRESS_BYTES` since the last call.
    fn has_worked(&mut self) -> bool {
        let work = self.plan.export_work();
        let Some((export, work)) = self.export.as_mut().zip(work) else { return false };
        // The count can go down, because a restarted query counts from zero.
        work.abs_diff(std::mem::replace(&mut export.work, work)) >= PROGRESS_BYTES as u64
    }

    /// Collects all batches, which count towards the query's memory limit.
    ///
    /// # Errors
    /// As for [`ResultRows::next`].
    pub async fn collect(mut self) -> Result<Vec<RecordBatch>, Error> {
        self.remaining().await
    }

    /// Like [`ResultRows::collect`], and says whether the result is partial.
    ///
    /// # Errors
    /// As for [`ResultRows::next`].
    pub async fn collect_maybe_partial(mut self) -> Result<MaybePartial<Vec<RecordBatch>>, Error> {
        let batches = self.remaining().await?;
        Ok(MaybePartial::new(batches, self.partial()))
    }

    pub(super) async fn remaining(&mut self) -> Result<Vec<RecordBatch>, Error> {
        let mut batches = Vec::new();
        while let Some(step) = self.step().await {
            match step? {
                Step::Rows(batch) => {
                    let held =
                        self.held.get_or_insert_with(|| MemoryConsumer::new("result").register(&self.bounds.pool));
                    held.try_grow(batch_bytes(&batch))?;
                    batches.push(batch);
                }
                Step::StartedOver => batches.clear(),
            }
        }
        Ok(batches)
    }

    /// Ends the query, keeping only its schema.
    pub(crate) fn leave_out_rows(&mut self) {
        let schema = self.stream.schema();
        self.stream = Box::pin(datafusion::physical_plan::EmptyRecordBatchStream::new(schema));
    }
}
