//! Computes `row_number()`, `lag(x)` and `lead(x)` a batch at a time.
//!
//! DataFusion creates a scalar value for each row and a state for each partition, which is slow for many small
//! partitions, as in `PARTITION BY user_id`. Over sorted rows, these functions need only the batch itself, the row
//! before it and the row after it.
use crate::scan::pass_through::{PassThrough, Through};
use crate::walk::Walk;
use arrow::array::{ArrayRef, RecordBatch, UInt64Array};
use arrow::compute::{concat, partition, take};
use arrow::datatypes::SchemaRef;
use datafusion::common::ScalarValue;
use datafusion::error::Result;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_expr::window::StandardWindowExpr;
use datafusion::physical_expr_common::physical_expr::is_volatile;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowUDFExpr};
use datafusion::physical_plan::{ExecutionPlan, InputOrderMode, WindowExpr};
use futures::stream::{self, Fuse};
use futures::{StreamExt, TryStreamExt};
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;
type Expression = Arc<dyn PhysicalExpr>;

/// Replaces each window operator of an optimised physical plan, if the operator computes only these three functions.
pub(crate) fn apply(plan: Plan) -> Result<Plan> {
    plan.replace_up(|plan| {
        let Some(window) = plan.downcast_ref::<BoundedWindowAggExec>().and_then(Window::from_plan) else {
            return Ok(None);
        };
        let through: Through = Arc::new(move |input, _| window.clone().execute(input));
        Ok(Some(PassThrough::replacing("WindowBatches", plan, through)))
    })
}

#[derive(Clone)]
enum Function {
    RowNumber,
    Lag(Expression),
    Lead(Expression),
}

impl Function {
    fn from_window(window: &Arc<dyn WindowExpr>) -> Option<Function> {
        let function = window.as_any().downcast_ref::<StandardWindowExpr>()?.get_standard_func_expr();
        let call = function.as_any().downcast_ref::<WindowUDFExpr>()?;
        let is_one = |offset: &Expression| {
            offset.downcast_ref::<Literal>().is_some_and(|it| *it.value() == ScalarValue::Int64(Some(1)))
        };
        let value = match (call.fun().name(), call.args()) {
            ("row_number", []) => return Some(Function::RowNumber),
            ("lag" | "lead", [value]) => value,
            ("lag" | "lead", [value, offset]) if is_one(offset) => value,
            _ => return None,
        };
        // DataFusion may have reversed the function, turning `lag` into `lead`, or the call may ignore nulls.
        // DataFusion exposes neither fact, so ask which rows the function needs in order to compute row 5 of 10. A
        // plain `lag` needs the rows `4..6`. A plain `lead` starts at row 5, and needs no row after 6.
        let needed = function.create_evaluator().ok()?.get_range(5, 10).ok()?;
        match (needed.start, needed.end) {
            _ if is_volatile(value) => None,
            (4, 6) => Some(Function::Lag(Arc::clone(value))),
            (5, 6 | 7) => Some(Function::Lead(Arc::clone(value))),
            _ => None,
        }
    }
}

#[derive(Clone)]
struct Window {
    schema: SchemaRef,
    keys: Vec<Expression>,
    functions: Vec<Function>,
    /// The last row that has been returned.
    before: Option<RecordBatch>,
    /// That row's number within its partition.
    number: u64,
    /// The batch that cannot be computed until the row after it has arrived.
    waiting: Option<RecordBatch>,
}

impl Window {
    fn from_plan(plan: &BoundedWindowAggExec) -> Option<Window> {
        let windows = plan.window_expr();
        let keys = windows.first()?.partition_by().to_vec();
        let functions = windows.iter().map(Function::from_window).collect::<Option<_>>()?;
        let fits = plan.input_order_mode == InputOrderMode::Sorted
            && windows.iter().all(|window| window.partition_by() == keys.as_slice())
            && !keys.iter().any(is_volatile);
        fits.then(|| Window { schema: plan.schema(), keys, functions, before: None, number: 0, waiting: None })
    }

    fn execute(self, input: SendableRecordBatchStream) -> SendableRecordBatchStream {
        let schema = Arc::clone(&self.schema);
        let batches = stream::try_unfold((self, input.fuse()), |(mut window, mut input)| async move {
            window.next(&mut input).await.map(|batch| batch.map(|batch| (batch, (window, input))))
        });
        Box::pin(RecordBatchStreamAdapter::new(schema, batches.fuse()))
    }

    async fn next(&mut self, input: &mut Fuse<SendableRecordBatchStream>) -> Result<Option<RecordBatch>> {
        while let Some(batch) = input.try_next().await? {
            if batch.num_rows() > 0
                && let Some(ready) = self.waiting.replace(batch)
            {
                return self.compute(&ready).map(Some);
            }
        }
        self.waiting.take().map(|last| self.compute(&last)).transpose()
    }

    /// Adds a column for each function to `batch`, whose rows lie between `before` and `waiting`.
    fn compute(&mut self, batch: &RecordBatch) -> Result<RecordBatch> {
        let before = self.before.replace(batch.slice(batch.num_rows() - 1, 1));
        let after = self.waiting.as_ref().map(|next| next.slice(0, 1));
        let parts: Vec<&RecordBatch> = before.iter().chain([batch]).chain(&after).collect();
        let first = usize::from(before.is_some());
        let own_rows = first..first + batch.num_rows();
        let numbers = self.row_numbers(&parts)?;
        self.number = numbers[own_rows.end - 1];
        let has_previous = |row: usize| numbers.get(row).is_some_and(|number| *number > 1);
        let mut columns = batch.columns().to_vec();
        for function in &self.functions {
            let rows = own_rows.clone();
            columns.push(match function {
                Function::RowNumber => Arc::new(UInt64Array::from(numbers[rows].to_vec())),
                Function::Lag(value) => {
                    let sources: UInt64Array = rows.map(|row| has_previous(row).then(|| row as u64 - 1)).collect();
                    take(&evaluate(value, &parts)?, &sources, None)?
                }
                Function::Lead(value) => {
                    let sources: UInt64Array =
                        rows.map(|row| has_previous(row + 1).then_some(row as u64 + 1)).collect();
                    take(&evaluate(value, &parts)?, &sources, None)?
                }
            });
        }
        Ok(RecordBatch::try_new(Arc::clone(&self.schema), columns)?)
    }

    /// Numbers each row of `parts` within its partition. If any row has been returned, `parts` begins with the last
    /// such row.
    fn row_numbers(&self, parts: &[&RecordBatch]) -> Result<Vec<u64>> {
        let count = parts.iter().map(|part| part.num_rows()).sum();
        let mut first = self.number.max(1);
        if self.keys.is_empty() {
            return Ok((first..).take(count).collect());
        }
        let keys = self.keys.iter().map(|key| evaluate(key, parts)).collect::<Result<Vec<_>>>()?;
        let mut numbers = Vec::with_capacity(count);
        for rows in partition(&keys)?.ranges() {
            numbers.extend((first..).take(rows.len()));
            first = 1;
        }
        Ok(numbers)
    }
}

fn evaluate(expression: &Expression, parts: &[&RecordBatch]) -> Result<ArrayRef> {
    let values = parts.iter().map(|part| expression.evaluate(part)?.into_array(part.num_rows()));
    let values = values.collect::<Result<Vec<ArrayRef>>>()?;
    Ok(concat(&Vec::from_iter(values.iter().map(|array| &**array)))?)
}
