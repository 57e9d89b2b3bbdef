//! Limits `EXPLAIN` for readers who are restricted to some loggers. Such a reader may see a query's plan, but no counts
//! or statistics, which would also cover other loggers' rows.
use crate::error::{Error, ErrorKind};
use crate::permissions::Permissions;
use datafusion::common::format::ExplainFormat;
use datafusion::logical_expr::LogicalPlan;

/// Refuses plans that would reveal how much hidden data was read.
///
/// # Errors
/// [`ErrorKind::Forbidden`] if a restricted reader asks for more than a plain `EXPLAIN`.
pub(crate) fn check(plan: &LogicalPlan, permissions: &Permissions) -> Result<(), Error> {
    if !permissions.is_restricted() {
        return Ok(());
    }
    let is_plain = match plan {
        LogicalPlan::Analyze(_) => false,
        LogicalPlan::Explain(explain) => {
            !explain.verbose && explain.explain_format == ExplainFormat::Indent && explain.show_statistics != Some(true)
        }
        _ => true,
    };
    if !is_plain {
        let message = "users restricted to some loggers can use plain EXPLAIN, but not ANALYZE, VERBOSE, \
                       STATISTICS or another FORMAT: the counts would reveal other loggers' rows";
        return Err(Error::new(ErrorKind::Forbidden, message));
    }
    plan.inputs().into_iter().try_for_each(|input| check(input, permissions))
}
