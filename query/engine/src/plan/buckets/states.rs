//! Divides the input of a final aggregate into buckets by the hash of the group keys, and keeps the buckets in memory
//! or on disk until the input ends.
//!
//! The input consists of the states of partial aggregates. One group may have many states.
//!
//! **Invariant.** All states of a group are in one bucket, in the order in which they arrived.
use super::Plan;
use crate::output::batch_bytes;
use crate::scan::pass_through::{PassThrough, Through};
use arrow::array::RecordBatch;
use datafusion::error::Result;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, SpillFile, TaskContext};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::coop::make_cooperative;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::metrics::{SpillMetrics, Time};
use datafusion::physical_plan::repartition::BatchPartitioner;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{ExecutionPlan, ReplaceChildrenOptions, SpillManager};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use std::mem::take;
use std::sync::Arc;

type Batches = BoxStream<'static, Result<RecordBatch>>;

/// The number of buckets.
///
/// The same hash, modulo the number of partitions, has already chosen the partition. If the numbers of buckets and
/// partitions had a common factor, some buckets would stay empty. The number of partitions follows the number of cores,
/// so this is a prime that few machines have as their number of cores. If a bucket's hash table is still too large,
/// DataFusion spills that table.
const BUCKETS: usize = 31;

/// States up to this size are merged without buckets, since their table is small anyway.
const UNDIVIDED_BYTES_MAX: usize = 4 << 20;

/// The memory overhead of each column of a held batch.
const COLUMN_BYTES: usize = 256;

/// The name under which the states reserve memory and disk.
const CONSUMER: &str = "GROUP BY";

struct Bucket {
    /// The states that arrived before those in `held`, if they were spilled.
    spilled: Option<Arc<dyn SpillFile>>,
    held: Vec<RecordBatch>,
}

/// Collects the input of a final aggregate in one partition, and then runs the aggregate on each bucket.
pub(super) struct States {
    aggregate: Arc<AggregateExec>,
    context: Arc<TaskContext>,
    files: SpillManager,
    reserved: MemoryReservation,
}

impl States {
    pub(super) fn new(aggregate: Arc<AggregateExec>, context: Arc<TaskContext>, metrics: SpillMetrics) -> States {
        let files = SpillManager::new(context.runtime_env(), metrics, aggregate.input().schema());
        let reserved = MemoryConsumer::new(CONSUMER).with_can_spill(true).register(context.memory_pool());
        States { aggregate, context, files, reserved }
    }

    /// Reads all of the input, and returns the aggregate's output.
    pub(super) async fn into_groups(self, mut input: SendableRecordBatchStream) -> Result<Batches> {
        let mut first = Vec::new();
        let mut has_room = true;
        while has_room && self.reserved.size() < UNDIVIDED_BYTES_MAX {
            let Some(batch) = input.try_next().await? else {
                return Ok(self.into_output(vec![Bucket { spilled: None, held: first }]));
            };
            has_room = self.reserved.try_grow(held_bytes(&batch)).is_ok();
            first.push(batch);
        }
        self.reserved.free();
        let buckets = self.divide(from_memory(first).chain(input).boxed()).await?;
        Ok(self.into_output(buckets))
    }

    /// Aggregates the buckets in turn. The buckets are slices of the same batches, so all memory stays reserved until
    /// the last bucket is done.
    fn into_output(self, buckets: Vec<Bucket>) -> Batches {
        stream::iter(buckets).map(move |bucket| self.finish(bucket)).try_flatten().boxed()
    }

    async fn divide(&self, mut input: Batches) -> Result<Vec<Bucket>> {
        let keys = self.aggregate.group_expr().input_exprs();
        let mut partitioner = BatchPartitioner::new_hash_partitioner(keys, BUCKETS, Time::new())?;
        let mut held: Vec<Vec<RecordBatch>> = vec![Vec::new(); BUCKETS];
        let files = (0..BUCKETS).map(|_| self.files.create_in_progress_file(CONSUMER));
        let mut files = files.collect::<Result<Vec<_>>>()?;
        while let Some(batch) = input.try_next().await? {
            let mut bytes = batch_bytes(&batch);
            for part in partitioner.partition_iter(batch)? {
                let (bucket, states) = part?;
                bytes += COLUMN_BYTES * states.num_columns();
                held[bucket].push(states);
            }
            if self.reserved.try_grow(bytes).is_ok() {
                continue;
            }
            for (states, file) in held.iter_mut().zip(&mut files) {
                for batch in self.shrink(states).await? {
                    file.append_batch(&batch)?;
                }
            }
            self.reserved.resize(held.iter().flatten().map(held_bytes).sum());
        }
        held.into_iter().zip(files).map(|(held, mut file)| Ok(Bucket { spilled: file.finish()?, held })).collect()
    }

    /// Frees memory by merging a bucket's states into one for each group. If that halves their size, the states stay in
    /// memory. Otherwise they are removed and returned for spilling. Groups that fit into memory therefore need no
    /// disk, however many partial states arrive.
    async fn shrink(&self, states: &mut Vec<RecordBatch>) -> Result<Vec<RecordBatch>> {
        let bytes_before: usize = states.iter().map(held_bytes).sum();
        *states = self.merge(take(states)).await?;
        let bytes: usize = states.iter().map(held_bytes).sum();
        Ok(if 2 * bytes <= bytes_before { Vec::new() } else { take(states) })
    }

    /// Merges partial states into one state for each group.
    async fn merge(&self, states: Vec<RecordBatch>) -> Result<Vec<RecordBatch>> {
        let merging = AggregateExec::try_new(
            AggregateMode::PartialReduce,
            self.aggregate.group_expr().clone(),
            self.aggregate.aggr_expr().to_vec(),
            self.aggregate.filter_expr().to_vec(),
            self.source(from_memory(states)),
            self.aggregate.input_schema(),
        )?;
        merging.execute(0, Arc::clone(&self.context))?.try_collect().await
    }

    /// Runs the final aggregate on one bucket.
    fn finish(&self, bucket: Bucket) -> Result<Batches> {
        let files = self.files.clone();
        let spilled = stream::iter(bucket.spilled).map(move |file| files.read_spill_as_stream_unbuffered(file, None));
        let states = self.source(spilled.try_flatten().chain(from_memory(bucket.held)).boxed());
        let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep);
        let aggregate = Arc::clone(&self.aggregate).replace_children(vec![states], options)?;
        Ok(aggregate.execute(0, Arc::clone(&self.context))?.boxed())
    }

    /// Wraps `states` in a plan that can be executed once. The plan yields now and then, so that the query can be
    /// cancelled.
    fn source(&self, states: Batches) -> Plan {
        let schema = self.aggregate.input().schema();
        let states = make_cooperative(Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&schema), states)));
        let unread = Mutex::new(Some(states));
        let through: Through = Arc::new(move |nothing, _| unread.lock().take().unwrap_or(nothing));
        PassThrough::over("Bucket", Arc::new(EmptyExec::new(schema)), through)
    }
}

fn from_memory(batches: Vec<RecordBatch>) -> Batches {
    stream::iter(batches).map(Ok).boxed()
}

fn held_bytes(batch: &RecordBatch) -> usize {
    batch_bytes(batch) + COLUMN_BYTES * batch.num_columns()
}
