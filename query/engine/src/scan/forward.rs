//! Implements `TableProvider::scan` without `#[async_trait]`, to reduce compile time.
//!
//! Proving that a future which holds an `Expr` is `Send` takes rustc several seconds. The compiler reuses the proof
//! only in functions without lifetime bounds, and `#[async_trait]` puts such bounds on every method.
use datafusion::error::Result;
use datafusion::physical_plan::ExecutionPlan;
use futures::future::BoxFuture;
use std::sync::Arc;

pub(crate) type PlanFuture<'a> = BoxFuture<'a, Result<Arc<dyn ExecutionPlan>>>;

/// Implements `TableProvider::scan` by calling an `async fn` of the table that has the same parameters.
macro_rules! forward_scan {
    ($table:ident::$method:ident) => {
        fn scan<'table: 'future, 'state: 'future, 'projection: 'future, 'filters: 'future, 'future>(
            &'table self,
            state: &'state dyn datafusion::catalog::Session,
            projection: Option<&'projection Vec<usize>>,
            filters: &'filters [datafusion::logical_expr::Expr],
            limit: Option<usize>,
        ) -> $crate::scan::forward::PlanFuture<'future> {
            // A nested function does not inherit the lifetime bounds, so rustc can reuse the `Send` proof here.
            fn boxed<'a>(
                table: &'a $table,
                state: &'a dyn datafusion::catalog::Session,
                projection: Option<&'a Vec<usize>>,
                filters: &'a [datafusion::logical_expr::Expr],
                limit: Option<usize>,
            ) -> $crate::scan::forward::PlanFuture<'a> {
                Box::pin(table.$method(state, projection, filters, limit))
            }
            boxed(self, state, projection, filters, limit)
        }
    };
}
pub(crate) use forward_scan;
