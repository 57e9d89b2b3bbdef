//! Chooses messages by time, before the pages of other columns are read.
//!
//! The messages in a Parquet row group are not sorted by time. Each page therefore spans nearly the same times, and its
//! minimum and maximum rule out little. So the time column is decoded first, and the rows outside the query's time
//! range are removed from the selection.
//!
//! The same times speed up `order by timestamp desc limit n`. Such a sort gives the scan a filter on the time, and
//! tightens that filter as it finds newer rows. The selected rows are decoded in up to three *waves*, newest first, so
//! that the filter can exclude the later waves before they are decoded.
use super::condition::Expression;
use super::decode;
use super::rows::{Reader, RowRange};
use super::selection::{Selection, groups};
use crate::scan::footers;
use arrow::array::{AsArray, BooleanBufferBuilder};
use arrow::datatypes::TimestampMicrosecondType;
use datafusion::common::ScalarValue;
use datafusion::error::Result;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, Column, IsNullExpr, Literal};
use datafusion::physical_expr_common::physical_expr::snapshot_physical_expr;
use futures::TryStreamExt;
use metlog_catalog::search::ROWS_MIN;
use parquet::basic::ConvertedType;
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};
use std::sync::Arc;

/// The first wave takes at least this many rows, which is enough for a page of the web UI.
const NEWEST_ROWS: usize = 256;

/// The inclusive range of times, in µs, that a condition allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Interval {
    first: i64,
    last: i64,
    /// Whether every row in the range passes the condition.
    pub(super) is_exact: bool,
}

impl Interval {
    const ALL: Interval = Interval { first: i64::MIN, last: i64::MAX, is_exact: true };
    const NONE: Interval = Interval { first: i64::MAX, last: i64::MIN, is_exact: true };
    const UNKNOWN: Interval = Interval { is_exact: false, ..Interval::ALL };

    /// Returns the interval that `condition` currently allows. If the condition is a sort's filter, the interval may
    /// shrink later. The column `time` must have no nulls.
    pub(super) fn from_condition(condition: &Expression, time: &str) -> Interval {
        snapshot_physical_expr(Arc::clone(condition))
            .map_or(Interval::UNKNOWN, |current| Interval::of_fixed(&current, time))
    }

    fn of_fixed(condition: &Expression, time: &str) -> Interval {
        let is_time = |expr: &Expression| expr.downcast_ref::<Column>().is_some_and(|column| column.name() == time);
        if condition.downcast_ref::<IsNullExpr>().is_some_and(|test| is_time(test.arg())) {
            return Interval::NONE;
        }
        let Some(binary) = condition.downcast_ref::<BinaryExpr>() else { return Interval::UNKNOWN };
        let sides = || [binary.left(), binary.right()].map(|side| Interval::of_fixed(side, time));
        let micros = match binary.right().downcast_ref::<Literal>().map(Literal::value) {
            Some(ScalarValue::TimestampMicrosecond(micros, _)) if is_time(binary.left()) => *micros,
            _ => None,
        };
        let from = |first: Option<i64>| first.map_or(Interval::NONE, |first| Interval { first, ..Interval::ALL });
        let until = |last: Option<i64>| last.map_or(Interval::NONE, |last| Interval { last, ..Interval::ALL });
        match (binary.op(), micros) {
            (Operator::And, _) => sides().into_iter().fold(Interval::ALL, Interval::and),
            (Operator::Or, _) => {
                let [a, b] = sides();
                Interval { first: a.first.min(b.first), last: a.last.max(b.last), is_exact: false }
            }
            (Operator::Eq, Some(micros)) => Interval { first: micros, last: micros, is_exact: true },
            (Operator::GtEq, Some(micros)) => from(Some(micros)),
            (Operator::Gt, Some(micros)) => from(micros.checked_add(1)),
            (Operator::LtEq, Some(micros)) => until(Some(micros)),
            (Operator::Lt, Some(micros)) => until(micros.checked_sub(1)),
            _ => Interval::UNKNOWN,
        }
    }

    pub(super) fn and(self, other: Interval) -> Interval {
        let is_exact = self.is_exact && other.is_exact;
        Interval { first: self.first.max(other.first), last: self.last.min(other.last), is_exact }
    }

    /// Returns the times at which the condition's outcome changes, or `None` if the interval is not exact.
    pub(super) fn cuts(self) -> Option<impl Iterator<Item = i64>> {
        self.is_exact.then(|| [Some(self.first), self.last.checked_add(1)].into_iter().flatten())
    }

    pub(super) fn starts_after(self, time: i64) -> bool {
        time < self.first
    }

    fn contains(self, time: i64) -> bool {
        (self.first..=self.last).contains(&time)
    }

    fn is_unbounded(self) -> bool {
        (self.first, self.last) == (i64::MIN, i64::MAX)
    }
}

/// How many rows of a range are within an interval, according to the footer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Overlap {
    None,
    Part,
    Whole,
}

/// A selection, with the time of each selected row.
pub(super) struct Timed {
    rows: Selection,
    times: Vec<i64>,
}

impl Timed {
    /// Returns the selected rows whose time is in `interval`.
    pub(super) fn within(&self, interval: Interval) -> Selection {
        let mut bits = BooleanBufferBuilder::new(self.rows.bits.len());
        bits.append_n(self.rows.bits.len(), false);
        let rows = self.rows.bits.set_indices().zip(&self.times);
        rows.filter(|(_, time)| interval.contains(**time)).for_each(|(row, _)| bits.set_bit(row, true));
        Selection { first: self.rows.first, bits: bits.finish() }
    }

    /// Divides the rows into up to three intervals, newest first, to be decoded in turn. After the first interval, a
    /// sort for the newest `wanted` rows has usually tightened its filter enough to exclude the other intervals.
    pub(super) fn waves(&self, wanted: usize) -> Vec<Interval> {
        let mut times = self.times.clone();
        let mut waves = Vec::new();
        let mut last = Some(i64::MAX);
        let first_rows = wanted.max(NEWEST_ROWS);
        for rows in [first_rows, 16 * first_rows] {
            let Some(at) = times.len().checked_sub(rows) else { break };
            let first = *times.select_nth_unstable(at).1;
            waves.extend(last.map(|last| Interval { first, last, is_exact: true }));
            last = first.checked_sub(1);
        }
        waves.extend(last.map(|last| Interval { last, ..Interval::ALL }));
        waves
    }
}

/// Returns true for a large, unsorted row group, for which decoding the times first pays off. Other groups are left to
/// DataFusion: either the rows are few, or they are sorted and DataFusion can skip pages by their bounds.
fn is_out_of_order(group: &RowGroupMetaData) -> bool {
    group.sorting_columns().is_none() && group.num_rows() >= ROWS_MIN as i64
}

/// Returns true if the column `time` is stored as non-null µs. Another program may have rewritten the object with
/// another unit, and the footer's earliest and latest time are then in that unit too.
fn is_in_micros(footer: &ParquetMetaData, time: &str) -> bool {
    let mut leaves = footer.file_metadata().schema_descr().columns().iter();
    leaves.any(|leaf| {
        leaf.path().parts() == [time]
            && leaf.converted_type() == ConvertedType::TIMESTAMP_MICROS
            && leaf.max_def_level() == 0
    })
}

impl Reader {
    /// Returns the interval that all conditions together currently allow.
    pub(super) fn interval(&self) -> Interval {
        let Some(time) = self.search.time else { return Interval::ALL };
        let of_time = self.search.conditions.iter().filter(|condition| condition.uses_time);
        of_time.map(|condition| Interval::from_condition(&condition.expr, time)).fold(Interval::ALL, Interval::and)
    }

    /// Compares `interval` with the footer's earliest and latest time for the row groups of a range.
    pub(super) async fn overlap(&self, row_range: &RowRange, interval: Interval) -> Result<Overlap> {
        let Some(time) = self.search.time.filter(|_| !interval.is_unbounded()) else { return Ok(Overlap::Whole) };
        let footer = self.footer(None).await?;
        let is_in_micros = is_in_micros(&footer, time);
        let own =
            groups(&footer).filter(|(_, rows)| rows.start < row_range.rows.end && row_range.rows.start < rows.end);
        let overlaps = own.map(|(group, _)| match footers::bounds(group, time).filter(|_| is_in_micros) {
            Some((first, last)) if last < interval.first || interval.last < first => Overlap::None,
            Some((first, last)) if interval.contains(first) && interval.contains(last) => Overlap::Whole,
            _ => Overlap::Part,
        });
        Ok(overlaps.reduce(|a, b| if a == b { a } else { Overlap::Part }).unwrap_or(Overlap::Part))
    }

    /// Returns the selected rows with their times, or `None` if choosing by time is left to DataFusion.
    pub(super) async fn timed(&self, row_range: &RowRange, selection: &Selection) -> Result<Option<Timed>> {
        let Some(time) = self.search.time else { return Ok(None) };
        let footer = self.footer(Some((row_range, selection))).await?;
        if !groups(&footer).filter(|(_, rows)| selection.has_any(rows)).all(|(group, _)| is_out_of_order(group)) {
            return Ok(None);
        }
        let times = self.times(row_range, selection, time).await?;
        Ok(times.map(|times| Timed { rows: selection.clone(), times }))
    }

    /// Decodes the column `time` for the selected rows. Returns `None` if the column is stored with another type.
    pub(super) async fn times(
        &self,
        row_range: &RowRange,
        selection: &Selection,
        time: &str,
    ) -> Result<Option<Vec<i64>>> {
        let footer = self.footer(Some((row_range, selection))).await?;
        let column = &self.search.table.fields()[self.search.table.index_of(time)?];
        let count = selection.count();
        let Some(mut batches) = decode::rows(self.file(), footer, &[column], selection, count) else { return Ok(None) };
        let mut times = Vec::with_capacity(count);
        while let Some(batch) = batches.try_next().await? {
            times.extend_from_slice(batch.column(0).as_primitive::<TimestampMicrosecondType>().values());
        }
        Ok(Some(times))
    }

    /// Like [`Reader::timed`], but only if a sort wants the newest rows and many rows are selected.
    pub(super) async fn timed_for_sort(&self, row_range: &RowRange, selection: &Selection) -> Result<Option<Timed>> {
        let is_sort_filter = |it: &super::Condition| it.is_settled_by_time && !super::depends_only_on_row(&it.expr);
        let is_sorted = self.search.conditions.iter().any(is_sort_filter);
        if is_sorted && selection.count() > 4 * NEWEST_ROWS { self.timed(row_range, selection).await } else { Ok(None) }
    }
}
