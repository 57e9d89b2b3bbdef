//! Partition pruning: checks filters against paths to find the days and hours that can hold matching rows.
//!
//! ```text
//! timestamp >= '2026-01-02T22:30:00Z'
//!
//! dt=2026-01-01/           skipped
//! dt=2026-01-02/hour=21/   skipped
//! dt=2026-01-02/hour=22/   kept
//! ```
use crate::functions::operators::seconds;
use crate::scan::rounded_times::as_ranges;
use crate::scan::time_range::{Times, is_exact};
use crate::walk::Walk;
use arrow::array::{ArrayRef, BooleanArray, Int32Array, StringArray, StringBuilder, TimestampMicrosecondArray};
use arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::pruning::PruningStatistics;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::logical_expr::expr_rewriter::unnormalize_col;
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{Cast, Expr, TryCast, ident, try_cast};
use datafusion::physical_optimizer::pruning::{PruningPredicate, PruningPredicateBuilder};
use metlog_model::object_path::Partition;
use metlog_model::time::{HOUR, Hour};
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

/// The range of valid hours: 1970 to 9999.
const ALL: Hours = Hours { first: Hour(0), last: Hour(70_389_527) };

/// The hour, in 2262, in which a 64-bit count of nanoseconds overflows.
const END_OF_NANOSECONDS: Hour = Hour(i64::MAX / 1_000 / HOUR);

/// The column by which objects are partitioned.
const TIME: &str = "timestamp";

/// How many parts a time range is split into at each step of the search for hours.
const PARTS: i64 = 32;

/// Consecutive hours: 24 for a `dt=` folder, one for an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Hours {
    pub(crate) first: Hour,
    pub(crate) last: Hour,
}

impl Hours {
    pub(crate) fn of_object(hour: Hour) -> Hours {
        Hours { first: hour, last: hour }
    }

    /// The hours that the rows of a partition may be from.
    pub(crate) fn of_partition(partition: Partition) -> Hours {
        partition.hour().map_or(ALL, Hours::of_object)
    }

    /// Returns each hour of the range, in order.
    pub(crate) fn iter(self) -> impl Iterator<Item = Hour> {
        (self.first.0..=self.last.0).map(Hour)
    }

    /// Splits the range into at most [`PARTS`] parts.
    fn parts(self) -> impl Iterator<Item = Hours> {
        let step = (self.last.0 - self.first.0 + 1 + PARTS - 1) / PARTS;
        let firsts = (self.first.0..=self.last.0).step_by(step.max(1) as usize);
        firsts.map(move |first| Hours { first: Hour(first), last: Hour((first + step - 1).min(self.last.0)) })
    }

    /// Returns the hour of this day that a folder such as `hour=03` covers, or `None` for any other name.
    pub(crate) fn of_folder_in(self, name: &str) -> Option<Hours> {
        let of_day = name.strip_prefix("hour=").filter(|digits| digits.len() == 2)?.parse::<i64>().ok()?;
        let hour = Hour(self.first.0 + of_day);
        (self.first.0..=self.last.0).contains(&hour.0).then(|| Hours::of_object(hour))
    }

    /// Returns the day that a folder such as `dt=2026-01-02` covers, or `None` for any other name.
    pub(crate) fn of_folder(name: &str) -> Option<Hours> {
        let first = Hour::from_date(name.strip_prefix("dt=")?)?;
        Some(Hours { first, last: Hour(first.0 + 23) })
    }
}

/// A session extension that restricts scans to a *stretch*, a range of stored hours. `None` is an open end.
///
/// A search for the newest rows reads one stretch after another, newest first, until it has enough rows. Two kinds of
/// rows belong to no stored hour: rows that are not stored yet, and rows in the unknown partition. Both are read with
/// the newest stretch, where `before` is `None`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HourStretch {
    pub(crate) from: Option<Hour>,
    pub(crate) before: Option<Hour>,
}

/// A session extension that accompanies an [`HourStretch`], and says how many of the newest rows the query wants.
pub(crate) struct WantedRows(pub(crate) usize);

impl HourStretch {
    fn overlaps(self, hours: Hours) -> bool {
        self.from.is_none_or(|from| from <= hours.last) && self.before.is_none_or(|before| hours.first < before)
    }
}

/// Decides which hours a scan reads, from the scan's filters and stretch. Without either, all hours are kept.
pub(crate) struct Pruning {
    predicate: Option<PruningPredicate>,
    stretch: Option<HourStretch>,
    /// No hour outside this range is kept.
    range: Option<Hours>,
    /// Hours whose objects the scan skips, whatever the filters say. Rows from these hours that are in the unknown
    /// partition are still read.
    left_out: BTreeSet<Hour>,
}

impl Pruning {
    /// `filters` refer to `schema`, which includes the partition columns. An unsupported filter prunes nothing, which
    /// is safe because DataFusion applies the filter to the rows later.
    pub(crate) fn new(state: &dyn datafusion::catalog::Session, schema: &SchemaRef, filters: &[Expr]) -> Pruning {
        // Building and applying a `PruningPredicate` takes longer than a whole query over recent rows, so plain time
        // ranges are handled without one.
        let filters = filters.iter().filter(|filter| may_prune(filter));
        let filters = filters.map(|filter| with_plain_times(filter, schema).unwrap_or_else(|_| filter.clone()));
        let (ranges, others): (Vec<Expr>, Vec<Expr>) = filters.partition(|filter| is_exact(TIME, filter));
        let range = Times::from_filters(TIME, &ranges).range().and_then(|range| Pruning::between(range).range);
        let predicate = conjunction(others).and_then(|filter| {
            let columns = DFSchema::try_from(Arc::clone(schema)).ok()?;
            let expression = state.create_physical_expr(filter, &columns).ok()?;
            PruningPredicateBuilder::new().with_file_schema(Arc::clone(schema)).try_build(expression).ok()
        });
        let stretch = state.config().get_extension::<HourStretch>().map(|stretch| *stretch);
        Pruning {
            predicate: predicate.filter(|predicate| !predicate.always_true()),
            stretch,
            range,
            left_out: BTreeSet::new(),
        }
    }

    /// Keeps the hours that overlap an inclusive range of times in µs.
    pub(crate) fn between((first, last): (i64, i64)) -> Pruning {
        let range = Some(Hours { first: Hour::of(first), last: Hour::of(last) });
        Pruning { predicate: None, stretch: None, range, left_out: BTreeSet::new() }
    }

    /// True for an hour that [`Pruning::without`] has left out.
    pub(crate) fn leaves_out(&self, hour: Hour) -> bool {
        self.left_out.contains(&hour)
    }

    /// Leaves out the objects of these hours.
    pub(crate) fn without(self, left_out: BTreeSet<Hour>) -> Pruning {
        Pruning { left_out, ..self }
    }

    /// Returns true if the query reads the table one [`HourStretch`] at a time, and this scan is for one of these
    /// stretches.
    pub(crate) fn has_stretch(&self) -> bool {
        self.stretch.is_some()
    }

    /// True if the scan includes the rows that belong to no stored hour.
    pub(crate) fn keeps_unpartitioned(&self) -> bool {
        self.stretch.is_none_or(|stretch| stretch.before.is_none())
    }

    /// Returns the hours that survive pruning, or `None` if there may be more than `hours_max`.
    ///
    /// This needs no listing. Starting from all of time, the search splits each range into parts and drops the parts
    /// that the filters rule out, until only single hours are left.
    pub(crate) fn few_hours(&self, hours_max: usize) -> Result<Option<Vec<Hour>>> {
        let mut ranges = vec![ALL];
        while ranges.len() <= hours_max {
            if ranges.iter().all(|hours| hours.first == hours.last) {
                return Ok(Some(ranges.into_iter().map(|hours| hours.first).collect()));
            }
            ranges = self.keep(ranges.into_iter().flat_map(Hours::parts).collect(), |hours| *hours)?;
        }
        Ok(None)
    }

    /// Returns the items whose hours may hold matching rows, in the original order.
    pub(crate) fn keep<T>(&self, mut items: Vec<T>, hours: impl Fn(&T) -> Hours) -> Result<Vec<T>> {
        items.retain(|item| self.stretch.is_none_or(|stretch| stretch.overlaps(hours(item))));
        items.retain(|item| self.range.is_none_or(|it| it.first <= hours(item).last && hours(item).first <= it.last));
        let Some(predicate) = self.predicate.as_ref().filter(|_| !items.is_empty()) else { return Ok(items) };
        let kept = may_match(predicate, &Vec::from_iter(items.iter().map(hours)));
        Ok(items.into_iter().zip(kept).filter(|(_, kept)| *kept).map(|(item, _)| item).collect())
    }
}

/// Returns, for each range, whether the range may hold matching rows.
///
/// The predicate is evaluated on the first and last time of each range, and can fail for a time that no row has. For
/// example, a cast to a time zone fails after 2261. That must not fail the query, so a range that cannot be judged is
/// kept.
fn may_match(predicate: &PruningPredicate, ranges: &[Hours]) -> Vec<bool> {
    let prune = |ranges: Vec<Hours>| predicate.prune(&Statistics(ranges)).ok();
    // One failing bound fails the whole call, so the second try judges only the ranges that end before 2262.
    let without_far_future = || {
        let is_near = |hours: &Hours| hours.last < END_OF_NANOSECONDS;
        let mut near = prune(ranges.iter().copied().filter(is_near).collect())?.into_iter();
        Some(ranges.iter().map(|hours| !is_near(hours) || near.next() != Some(false)).collect())
    };
    prune(ranges.to_vec()).or_else(without_far_future).unwrap_or_else(|| vec![true; ranges.len()])
}

/// Returns false for a filter that reads only columns for which [`Statistics`] has no bounds.
fn may_prune(filter: &Expr) -> bool {
    let columns = filter.column_refs();
    columns.is_empty() || columns.iter().any(|column| matches!(column.name.as_str(), TIME | "dt" | "hour"))
}

/// Rewrites comparisons on `dt::date`, and on rounded times such as `date_trunc('day', timestamp)`, as ranges of the
/// time column, for which [`Statistics`] has bounds.
fn with_plain_times(filter: &Expr, schema: &SchemaRef) -> Result<Expr> {
    if is_exact(TIME, filter) {
        return Ok(filter.clone());
    }
    let of_times = unnormalize_col(filter.clone()).rewrite_up(|mut part| {
        let parsed = match &mut part {
            Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) => {
                field.data_type().is_temporal().then_some(&mut **expr)
            }
            Expr::ScalarFunction(call) if call.name() == "to_date" && call.args.len() == 1 => call.args.first_mut(),
            _ => None,
        };
        let Some(day) = parsed.filter(|text| is_day(text)) else { return Ok(Transformed::no(part)) };
        *day = try_cast(ident(TIME), DataType::Date32);
        Ok(Transformed::yes(part))
    })?;
    as_ranges(of_times.data, &DFSchema::try_from(Arc::clone(schema))?)
}

/// True for the column `dt`, alone or as the argument of [`seconds::NAME`]. The planner wraps every text in that
/// function before casting the text to a time.
fn is_day(text: &Expr) -> bool {
    match text {
        Expr::ScalarFunction(call) if call.name() == seconds::NAME => call.args.iter().all(is_day),
        other => other.try_as_col().is_some_and(|column| column.name == "dt"),
    }
}

/// Computes the partition column `dt` from times in µs, for rows whose path does not give the date. Neighbouring rows
/// are mostly from the same day, so the last formatted date is reused.
pub(crate) fn dates(times: &[i64]) -> ArrayRef {
    let mut dates = StringBuilder::new();
    let mut day = i64::MIN;
    let mut date = String::new();
    for time in times {
        let hour = Hour::of(*time);
        if hour.days() != day {
            day = hour.days();
            date = hour.date();
        }
        dates.append_value(&date);
    }
    Arc::new(dates.finish())
}

/// Returns the column `hour` for rows with these times.
pub(crate) fn hours_of_day(times: &[i64]) -> ArrayRef {
    Arc::new(Int32Array::from_iter_values(times.iter().map(|time| Hour::of(*time).of_day() as i32)))
}

/// Presents ranges of hours to DataFusion's pruning as if they were files, with bounds for `dt`, `hour` and the time.
struct Statistics(Vec<Hours>);

impl Statistics {
    /// Returns the lower or upper bound of `column` for each range. `end` picks the first or last hour, and `extra` µs
    /// are added to that hour's start. `whole` is the bound for `hour` if the range crosses midnight.
    fn bound(&self, column: &Column, end: impl Fn(&Hours) -> Hour, extra: i64, whole: i32) -> Option<ArrayRef> {
        let hours = self.0.iter().map(&end);
        let of_day = |hours: &Hours| match hours.first.days() == hours.last.days() {
            true => end(hours).of_day() as i32,
            false => whole,
        };
        match column.name.as_str() {
            "dt" => Some(Arc::new(StringArray::from_iter_values(hours.map(Hour::date)))),
            "hour" => Some(Arc::new(Int32Array::from_iter_values(self.0.iter().map(of_day)))),
            TIME => {
                let times = TimestampMicrosecondArray::from_iter_values(hours.map(|hour| hour.start() + extra));
                Some(Arc::new(times.with_timezone("UTC")))
            }
            _ => None,
        }
    }
}

impl PruningStatistics for Statistics {
    fn min_values(&self, column: &Column) -> Option<ArrayRef> {
        self.bound(column, |hours| hours.first, 0, 0)
    }

    fn max_values(&self, column: &Column) -> Option<ArrayRef> {
        self.bound(column, |hours| hours.last, HOUR - 1, 23)
    }

    fn num_containers(&self) -> usize {
        self.0.len()
    }

    fn null_counts(&self, _column: &Column) -> Option<ArrayRef> {
        None
    }

    fn row_counts(&self) -> Option<ArrayRef> {
        None
    }

    /// DataFusion calls this method to prune by long `IN` lists.
    fn contained(&self, column: &Column, values: &HashSet<ScalarValue>) -> Option<BooleanArray> {
        let value_of = |hours: &Hours| match column.name.as_str() {
            "dt" if hours.first.days() == hours.last.days() => Some(ScalarValue::from(hours.first.date())),
            "hour" if hours.first == hours.last => Some(ScalarValue::from(hours.first.of_day() as i32)),
            _ => None,
        };
        Some(self.0.iter().map(|hours| value_of(hours).map(|value| values.contains(&value))).collect())
    }
}
