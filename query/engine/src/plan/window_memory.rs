//! Counts the input of window functions against the query's memory. DataFusion buffers that input in full without
//! reserving memory for it.
//!
//! Windows whose frames end at or near the current row stream over sorted rows, and need no accounting.
use crate::memory::pool::WINDOW;
use crate::output::batch_bytes;
use crate::scan::pass_through::PassThrough;
use crate::walk::Walk;
use datafusion::error::Result;
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::windows::WindowAggExec;
use datafusion::physical_plan::{ExecutionPlan, ReplaceChildrenOptions};
use futures::StreamExt;
use std::sync::Arc;

/// Inserts an accounting node below each window operator that buffers its whole input.
pub(crate) fn count_windows(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    plan.replace_up(|plan| {
        if !plan.is::<WindowAggExec>() {
            return Ok(None);
        }
        let reserving =
            |input: &Arc<dyn ExecutionPlan>| PassThrough::over("ReserveMemory", Arc::clone(input), Arc::new(reserve));
        let inputs = plan.children().into_iter().map(reserving).collect();
        let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
        Arc::clone(plan).replace_children(inputs, options).map(Some)
    })
}

/// Passes batches on, and reserves their memory until the stream is dropped.
fn reserve(input: SendableRecordBatchStream, context: &TaskContext) -> SendableRecordBatchStream {
    let reserved = MemoryConsumer::new(WINDOW).register(context.memory_pool());
    let schema = input.schema();
    let counted = input.map(move |batch| {
        let batch = batch?;
        reserved.try_grow(batch_bytes(&batch))?;
        Ok(batch)
    });
    Box::pin(RecordBatchStreamAdapter::new(schema, counted))
}
