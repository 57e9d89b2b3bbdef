//! Keeps the rows with a null sort key in one batch, for a window whose `RANGE` ends before the current row.
//!
//! The frame of a row with a null key consists of all such rows. DataFusion would end that frame at the end of the
//! current batch (datafusion#25860).
use super::Plan;
use crate::memory::pool::WINDOW;
use crate::output::batch_bytes;
use crate::scan::pass_through::{PassThrough, Through};
use crate::walk::Walk;
use arrow::array::{Array, RecordBatch};
use arrow::compute::concat_batches;
use datafusion::error::Result;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{WindowFrame, WindowFrameBound, WindowFrameUnits};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::windows::BoundedWindowAggExec;
use futures::stream::{self, Fuse};
use futures::{StreamExt, TryStreamExt};
use std::sync::Arc;

type Keys = Vec<Arc<dyn PhysicalExpr>>;

/// Below each such window of an optimised plan, inserts a node that gathers the rows with null keys into one batch.
///
/// # Errors
/// Only if DataFusion rejects a rebuilt node, which would be a defect.
pub(crate) fn apply(plan: Plan) -> Result<Plan> {
    plan.replace_up(|plan| {
        let Some(bounded) = plan.downcast_ref::<BoundedWindowAggExec>() else { return Ok(None) };
        let windows = bounded.window_expr().iter().filter(|window| ends_early(window.get_window_frame()));
        let keys: Keys = windows.flat_map(|window| window.order_by()).map(|key| Arc::clone(&key.expr)).collect();
        if keys.is_empty() {
            return Ok(None);
        }
        let through: Through = Arc::new(move |input, context| gather(input, keys.clone(), context));
        let input = PassThrough::over("GatherNulls", Arc::clone(bounded.input()), through);
        replace_children_if_necessary(Arc::clone(plan), vec![input]).map(Some)
    })
}

fn ends_early(frame: &WindowFrame) -> bool {
    frame.units == WindowFrameUnits::Range && matches!(frame.end_bound, WindowFrameBound::Preceding(_))
}

fn gather(input: SendableRecordBatchStream, keys: Keys, context: &TaskContext) -> SendableRecordBatchStream {
    let schema = input.schema();
    let reserved = MemoryConsumer::new(WINDOW).register(context.memory_pool());
    let batches = stream::try_unfold(Gatherer { input: input.fuse(), keys, reserved }, Gatherer::advance);
    Box::pin(RecordBatchStreamAdapter::new(schema, batches.fuse()))
}

struct Gatherer {
    input: Fuse<SendableRecordBatchStream>,
    keys: Keys,
    reserved: MemoryReservation,
}

impl Gatherer {
    /// Concatenates batches until one ends with a row that has no null key. Sorting has put the rows with null keys
    /// next to each other, so they all end up in one batch.
    async fn advance(mut self) -> Result<Option<(RecordBatch, Gatherer)>> {
        let mut batches = Vec::new();
        while let Some(batch) = self.input.try_next().await? {
            if ends_with_values(&batch, &self.keys)? {
                batches.push(batch);
                break;
            }
            self.reserved.try_grow(batch_bytes(&batch))?;
            batches.push(batch);
        }
        let Some(first) = batches.first() else { return Ok(None) };
        let joined = concat_batches(&first.schema(), &batches)?;
        self.reserved.free();
        Ok(Some((joined, self)))
    }
}

/// True if the batch has a last row, and none of that row's keys is null.
fn ends_with_values(batch: &RecordBatch, keys: &[Arc<dyn PhysicalExpr>]) -> Result<bool> {
    let Some(last) = batch.num_rows().checked_sub(1) else { return Ok(false) };
    let row = batch.slice(last, 1);
    for key in keys {
        if key.evaluate(&row)?.into_array(1)?.logical_null_count() > 0 {
            return Ok(false);
        }
    }
    Ok(true)
}
