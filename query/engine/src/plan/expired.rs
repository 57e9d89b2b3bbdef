//! Refuses a query about a period from which retention or the size cap may have deleted rows that the query would read.
//!
//! Rules of retention select rows by filters, and so does each scan. A rule counts unless the scan's filters rule its rows
//! out. With `type=request` kept for 14 days and the rest for ever, `where type = 'purchase'` is never refused.
use crate::error::{Error, ErrorKind};
use crate::filter::{self, Filter};
use crate::scan::kept::storage_error;
use crate::scan::predicate::{Op, Predicate, Subject, as_text};
use crate::scan::snapshot::SERIES_OF;
use crate::scan::time_range::Times;
use crate::service;
use crate::walk::WalkPlan;
use arrow::array::{ArrayRef, RecordBatch, StringArray};
use arrow::datatypes::DataType;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::{LogicalPlan, Operator, TableScan};
use metlog_kept::{Expired, Kept};
use metlog_model::table::Table;
use metlog_model::time::rfc3339;
use metlog_model::trace_summary;
use std::sync::Arc;

const MESSAGE: &str = "retention or the size cap has deleted rows of";
/// The most combinations of values with which the rules are tried for one scan.
const CASES_MAX: usize = 256;

/// True if a query [of a period](crate::Query::of_period) has failed because rows of that period are gone.
pub fn is_expired(error: &Error) -> bool {
    error.kind == ErrorKind::Request && error.message.starts_with(MESSAGE)
}

/// The rows that one scan reads.
pub(crate) struct Read {
    table: Table,
    predicates: Vec<Predicate>,
    /// The earliest time that the scan asks for, if it names one.
    since: Option<i64>,
}

/// Returns what some optimised plans read.
pub(crate) fn reads(plans: &[LogicalPlan]) -> Result<Vec<Read>, Error> {
    let mut reads = Vec::new();
    for plan in plans {
        plan.walk_with_subqueries(|node| {
            if let LogicalPlan::TableScan(scan) = node {
                reads.extend(Read::from_scan(scan));
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
    }
    Ok(reads)
}

/// Fails if any of these rows may have been deleted that are dated at or after `start`, or after an earlier time to which
/// a scan looks back.
pub(crate) async fn check(kept: &Kept, reads: &[Read], start: i64) -> Result<(), Error> {
    let expired = Expired::read(kept).await.map_err(|error| storage_error(&error))?;
    for read in reads {
        let before = read.expired_before(&expired);
        if before > start.min(read.since.unwrap_or(start)).max(0) {
            let message =
                format!("{MESSAGE} `{}` before {} that the query would read", read.table.name(), rfc3339(before));
            return Err(Error::new(ErrorKind::Request, message));
        }
    }
    Ok(())
}

/// A value for each of some columns.
type Case<'r> = Vec<(String, &'r str)>;

impl Read {
    fn from_scan(scan: &TableScan) -> Option<Read> {
        let name = scan.table_name.table();
        let name = SERIES_OF.iter().find(|(series, _)| *series == name).map_or(name, |(_, table)| table);
        // A summary is of all the spans of its trace, whatever it is filtered by.
        if name == trace_summary::NAME {
            return Some(Read { table: Table::Spans, predicates: Vec::new(), since: None });
        }

        let table = Table::from_name(name)?;
        let range = Times::from_filters(table.definition().time, &scan.filters).range();
        let since = range.map(|(first, _)| first).filter(|first| *first > i64::MIN);
        Some(Read { table, predicates: Predicate::of_filters(&scan.filters), since })
    }

    fn expired_before(&self, expired: &Expired) -> i64 {
        let of_case = |case: &Case<'_>| expired.before(self.table, |rule| self.matches(rule, case));
        self.cases().iter().map(of_case).max().unwrap_or(0)
    }

    /// Returns the combinations of the values to which the scan limits columns. Each row that it reads has one of them.
    fn cases(&self) -> Vec<Case<'_>> {
        let mut cases = vec![Case::new()];
        for field in self.table.schema().fields().iter().filter(|field| *field.data_type() == DataType::Utf8) {
            let limits = self.predicates.iter().filter_map(|predicate| only_values(predicate, field.name()));
            let Some(values) = limits.min_by_key(Vec::len).filter(|it| it.len() * cases.len() <= CASES_MAX) else {
                continue;
            };
            let mut longer = Vec::new();
            for case in &cases {
                longer.extend(values.iter().map(|value| [&case[..], &[(field.name().clone(), *value)]].concat()));
            }
            cases = longer;
        }
        cases
    }

    /// Returns whether a rule matches all or none of the scan's rows that have these values, and `None` if that is unknown.
    fn matches(&self, rule: &str, case: &Case<'_>) -> Option<bool> {
        let column =
            |(name, value): &(String, &str)| (name.clone(), Arc::new(StringArray::from(vec![*value])) as ArrayRef);
        let row = RecordBatch::try_from_iter(case.iter().map(column)).ok();
        let of_part = |part: &Filter| {
            // Testing fails if the part needs a column that the row lacks.
            let tested = row.as_ref().and_then(|row| part.select(row, service::rules()).ok());
            tested.map(|it| it.true_count() > 0).or_else(|| self.compare(&part.as_comparison()?))
        };

        let parts = Vec::from_iter(Filter::parse(self.table, rule).ok()?.parts().iter().map(of_part));
        if parts.contains(&Some(false)) { Some(false) } else { parts.iter().all(Option::is_some).then_some(true) }
    }

    /// Like [`Read::matches`], for a comparison such as `fields.env=test`.
    fn compare(&self, comparison: &filter::Comparison) -> Option<bool> {
        let filter::Comparison { column, operator, value } = comparison;
        let is_equal = if self.predicates.iter().any(|predicate| excludes(predicate, column, value)) {
            false
        } else {
            let is_only = |predicate| only_values(predicate, column).is_some_and(|values| values == [value.as_str()]);
            self.predicates.iter().any(is_only).then_some(true)?
        };
        match operator {
            filter::Operator::Equal => Some(is_equal),
            filter::Operator::NotEqual => Some(!is_equal),
            _ => None,
        }
    }
}

/// True if a filter calls the subject by this name.
fn is_named(subject: &Subject, name: &str) -> bool {
    match subject {
        Subject::Column(column) => column == name,
        Subject::Entry { map, key } => name.split_once('.') == Some((map.as_str(), key.as_str())),
        _ => false,
    }
}

/// Returns the texts that a column can have in the rows that pass, or `None` if it may have any.
fn only_values<'p>(predicate: &'p Predicate, column: &str) -> Option<Vec<&'p str>> {
    match predicate {
        Predicate::And(sides) => sides.iter().find_map(|side| only_values(side, column)),
        Predicate::Or(sides) => Some([only_values(&sides[0], column)?, only_values(&sides[1], column)?].concat()),
        Predicate::IsTrue(inner) => only_values(inner, column),
        Predicate::Test(subject, Op::Compare(Operator::Eq, value)) if is_named(subject, column) => {
            Some(vec![as_text(value)?])
        }
        Predicate::Test(subject, Op::In(values)) if is_named(subject, column) => values.iter().map(as_text).collect(),
        _ => None,
    }
}

/// True if no row passes whose column has this text.
fn excludes(predicate: &Predicate, column: &str, value: &str) -> bool {
    match predicate {
        Predicate::And(sides) => sides.iter().any(|side| excludes(side, column, value)),
        Predicate::IsTrue(inner) => excludes(inner, column, value),
        Predicate::Not(inner) if matches!(**inner, Predicate::Test(..)) => {
            only_values(inner, column).is_some_and(|values| values.contains(&value))
        }
        Predicate::Test(subject, Op::Compare(Operator::NotEq, other)) => {
            is_named(subject, column) && as_text(other) == Some(value)
        }
        _ => only_values(predicate, column).is_some_and(|values| !values.contains(&value)),
    }
}
