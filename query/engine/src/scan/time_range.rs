//! Handles filters that compare the time column with constants.
//!
//! If an object's path shows that all rows match, the filters need not be evaluated, and the time column need not be
//! read. With `timestamp >= '2026-03-04T10:30:00Z'`, the objects of hour 10 are filtered, and later objects are not.
//!
//! For all other rows the scan applies the filters itself. So if a filter is a plain range of times, the rest of the
//! plan need not apply it again.
use crate::scan::predicate::{Op, Predicate, Subject};
use arrow::datatypes::SchemaRef;
use datafusion::catalog::Session;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::logical_expr::expr_rewriter::unnormalize_col;
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, ident};
use datafusion::physical_expr::expressions::Column as PhysicalColumn;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::{ExecutionPlan, PhysicalExpr};
use metlog_model::object_path::Partition;
use metlog_model::time::{HOUR, Hour};
use std::sync::Arc;

/// An inclusive range of times, in µs since 1970.
type Range = (i64, i64);

/// Returns true if a scan applies this filter exactly. A placeholder such as `$1` counts as a constant, because it is
/// replaced by a time before the scan is planned.
pub(crate) fn is_exact(time: &str, filter: &Expr) -> bool {
    if let Expr::BinaryExpr(BinaryExpr { left, op, right }) = filter
        && let (Expr::Column(column), Expr::Placeholder(_)) = (&**left, &**right)
    {
        return column.name == time && is_bound(*op);
    }
    range(time, &Predicate::from_expr(filter)).is_some()
}

/// Returns true for the operators that set a lower or an upper bound.
pub(crate) fn is_bound(operator: Operator) -> bool {
    matches!(operator, Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq)
}

/// Returns the times that satisfy a predicate, if the predicate is just a range of the column `time`.
pub(crate) fn range(time: &str, predicate: &Predicate) -> Option<Range> {
    match predicate {
        Predicate::And(sides) => {
            let [left, right] = &**sides;
            Some(intersection(range(time, left)?, range(time, right)?))
        }
        Predicate::Test(Subject::Column(column), op) if column == time => match op {
            Op::Compare(operator, constant) => compared(*operator, micros(constant)?),
            Op::Between { low, high } => Some((micros(low)?, micros(high)?)),
            _ => None,
        },
        _ => None,
    }
}

fn intersection((first, last): Range, (other_first, other_last): Range) -> Range {
    (first.max(other_first), last.min(other_last))
}

fn compared(op: Operator, micros: i64) -> Option<Range> {
    match op {
        Operator::Eq => Some((micros, micros)),
        Operator::GtEq => Some((micros, i64::MAX)),
        Operator::Gt => Some((micros.checked_add(1)?, i64::MAX)),
        Operator::LtEq => Some((i64::MIN, micros)),
        Operator::Lt => Some((i64::MIN, micros.checked_sub(1)?)),
        _ => None,
    }
}

fn micros(constant: &ScalarValue) -> Option<i64> {
    if let ScalarValue::TimestampMicrosecond(micros, _) = constant { *micros } else { None }
}

/// True if a filter compares the time column with constants, or combines such comparisons with `and` and `or`. A bare
/// constant counts too, since DataFusion may simplify a comparison to `true` or `false`.
fn is_of_time(time: &str, filter: &Expr) -> bool {
    match filter {
        Expr::Literal(..) => true,
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And | Operator::Or, right }) => {
            is_of_time(time, left) && is_of_time(time, right)
        }
        comparison => Predicate::from_expr(comparison).only_compares(&|column| column == time),
    }
}

/// The conditions of a scan that involve only the time column.
pub(crate) struct Times {
    /// All conditions combined, if there are any.
    filter: Option<Expr>,
    /// The times that match, if the conditions form a single range.
    range: Option<Range>,
}

impl Times {
    /// Extracts the conditions on the column `time` from a scan's filters.
    pub(crate) fn from_filters(time: &str, filters: &[Expr]) -> Times {
        let filters: Vec<Expr> = filters.iter().filter(|filter| is_of_time(time, filter)).cloned().collect();
        let ranges =
            filters.iter().map(|filter| range(time, &Predicate::from_expr(filter))).collect::<Option<Vec<Range>>>();
        let range = ranges.map(|ranges| ranges.into_iter().fold((i64::MIN, i64::MAX), intersection));
        Times { filter: conjunction(filters), range }
    }

    /// Returns the conditions that select an inclusive range of the column `time`.
    pub(crate) fn between(time: &str, (first, last): Range) -> Times {
        let at = |micros| Expr::Literal(ScalarValue::TimestampMicrosecond(Some(micros), Some("UTC".into())), None);
        Times::from_filters(time, &[ident(time).gt_eq(at(first)), ident(time).lt_eq(at(last))])
    }

    /// Returns the conditions as one predicate, if there are any.
    pub(crate) fn predicate(&self) -> Option<Predicate> {
        self.filter.as_ref().map(Predicate::from_expr)
    }

    /// Returns true if the scan has no condition on the time.
    pub(crate) fn is_empty(&self) -> bool {
        self.filter.is_none()
    }

    /// Returns the inclusive range that the conditions allow, or `None` if the conditions are not a single range.
    pub(crate) fn range(&self) -> Option<Range> {
        self.range
    }

    /// Returns true if the conditions hold for every row in `partition`. Always false for the unknown partition, whose
    /// objects mix many hours.
    pub(crate) fn hold_throughout(&self, partition: Partition) -> bool {
        let Some(start) = partition.hour().map(Hour::start) else { return false };
        self.filter.is_none() || self.range.is_some_and(|(first, last)| first <= start && start + HOUR - 1 <= last)
    }

    /// Returns the `wanted` columns, followed by the time column if [`Times::apply`] needs it.
    pub(crate) fn columns(
        &self,
        schema: &SchemaRef,
        time: &str,
        wanted: Option<&Vec<usize>>,
    ) -> Result<Option<Vec<usize>>> {
        let Some(mut columns) = wanted.cloned() else { return Ok(None) };
        let at = schema.index_of(time)?;
        if self.filter.is_some() && !columns.contains(&at) {
            columns.push(at);
        }
        Ok(Some(columns))
    }

    /// Filters the rows of `plan` by these conditions. If `width` is given, only the first `width` columns are kept.
    pub(crate) fn apply(
        &self,
        state: &dyn Session,
        mut plan: Arc<dyn ExecutionPlan>,
        width: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        if let Some(filter) = &self.filter {
            let columns = DFSchema::try_from(plan.schema())?;
            let filter = unnormalize_col(filter.clone());
            plan = Arc::new(FilterExec::try_new(state.create_physical_expr(filter, &columns)?, plan)?);
        }
        let schema = plan.schema();
        let Some(width) = width.filter(|width| *width < schema.fields().len()) else { return Ok(plan) };
        let columns = (0..width).map(|at| {
            let name = schema.field(at).name();
            (Arc::new(PhysicalColumn::new(name, at)) as Arc<dyn PhysicalExpr>, name.clone())
        });
        Ok(Arc::new(ProjectionExec::try_new(columns.collect::<Vec<_>>(), plan)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::prelude::{col, lit};

    fn at(micros: i64) -> Expr {
        Expr::Literal(ScalarValue::TimestampMicrosecond(Some(micros), Some("UTC".into())), None)
    }

    #[test]
    fn ranges_are_known_by_their_ends() {
        let time = || col("timestamp");
        let cases = [
            (time().gt_eq(at(5)), Some((5, i64::MAX))),
            (time().gt(at(5)), Some((6, i64::MAX))),
            (at(5).gt(time()), Some((i64::MIN, 4))),
            (time().lt_eq(at(5)).and(time().gt(at(1))), Some((2, 5))),
            (time().between(at(1), at(5)), Some((1, 5))),
            (time().eq(at(5)), Some((5, 5))),
            (time().gt(at(i64::MAX)), None),
            (time().not_eq(at(5)), None),
            (time().not_between(at(1), at(5)), None),
            (time().lt(at(5)).or(time().gt(at(9))), None),
            (time().gt(time()), None),
            (time().gt(lit("2026")), None),
            (col("received_at").gt(at(5)), None),
            (lit(true), None),
        ];
        for (filter, expected) in cases {
            assert_eq!(range("timestamp", &Predicate::from_expr(&filter)), expected, "{filter}");
        }
    }

    #[test]
    fn an_hour_is_within_only_where_all_of_it_is() {
        let hour = Hour(1_000);
        let holds = |filters: &[Expr]| Times::from_filters("timestamp", filters).hold_throughout(Partition::Hour(hour));
        let time = || col("timestamp");
        let start = hour.start();
        assert!(holds(&[]) && holds(&[col("payload").eq(lit("x"))]), "what is not about time is for others");
        assert!(holds(&[time().gt_eq(at(start)), time().lt(at(start + HOUR))]));
        for outside in [
            &[time().gt(at(start))][..],
            &[time().lt(at(start + HOUR - 1))],
            &[time().gt_eq(at(start)), time().lt(at(start))],
            &[time().gt_eq(at(0)), time().not_eq(at(start))],
            &[lit(true)],
        ] {
            assert!(!holds(outside), "{outside:?}");
        }
    }
}
