//! Compares the time range that a query asks for, its *range*, with the time range of a stored object's rows.
//!
//! A range such as the last 24 hours differs in every run, so a cache key with its exact bounds would never match
//! again. But most objects lie wholly inside or outside the range. Only the objects at its two ends need the exact
//! bounds in their keys.
use crate::scan::footers;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{BinaryExpr, Column, Literal};
use parquet::basic::ConvertedType;
use parquet::file::metadata::ParquetMetaData;
use std::ops::Range;
use std::sync::Arc;

/// An inclusive time range, in µs since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TimeRange {
    first: i64,
    last: i64,
}

/// Which rows of an object are within a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Overlap {
    All,
    /// The range cuts through the object's range, so each row must be tested.
    Unknown,
    Nothing,
}

impl TimeRange {
    pub(super) const ALWAYS: TimeRange = TimeRange { first: i64::MIN, last: i64::MAX };
    const NEVER: TimeRange = TimeRange { first: i64::MAX, last: i64::MIN };
    pub(super) const BYTES: usize = 16;

    pub(super) fn to_bytes(self) -> [u8; TimeRange::BYTES] {
        ((i128::from(self.first) << 64) | i128::from(self.last.cast_unsigned())).to_le_bytes()
    }

    pub(super) fn from_bytes(bytes: &[u8; TimeRange::BYTES]) -> TimeRange {
        let both = i128::from_le_bytes(*bytes);
        TimeRange { first: (both >> 64) as i64, last: both as i64 }
    }

    /// Returns the range that a predicate keeps, if the predicate only compares the time column with a constant.
    pub(super) fn of_predicate(
        predicate: &Arc<dyn PhysicalExpr>,
        is_time: impl Fn(&Column) -> bool,
    ) -> Option<TimeRange> {
        let comparison = predicate.downcast_ref::<BinaryExpr>()?;
        comparison.left().downcast_ref::<Column>().filter(|column| is_time(column))?;
        let ScalarValue::TimestampMicrosecond(Some(at), _) = comparison.right().downcast_ref::<Literal>()?.value()
        else {
            return None;
        };
        match comparison.op() {
            Operator::GtEq => Some(TimeRange { first: *at, ..TimeRange::ALWAYS }),
            Operator::Gt => Some(TimeRange { first: at.checked_add(1)?, ..TimeRange::ALWAYS }),
            Operator::LtEq => Some(TimeRange { last: *at, ..TimeRange::ALWAYS }),
            Operator::Lt => Some(TimeRange { last: at.checked_sub(1)?, ..TimeRange::ALWAYS }),
            _ => None,
        }
    }

    /// Returns the time range of the row groups that start within `bytes`. Returns `None` if the footer has no usable
    /// statistics for the column `time`. For example, another program may have written that column as nullable, or in a
    /// unit other than µs.
    pub(super) fn of_footer(footer: &ParquetMetaData, bytes: &Range<u64>, time: &str) -> Option<TimeRange> {
        let leaves = footer.file_metadata().schema_descr().columns();
        let leaf = leaves.iter().find(|leaf| leaf.path().parts() == [time])?;
        if leaf.converted_type() != ConvertedType::TIMESTAMP_MICROS || leaf.max_def_level() != 0 {
            return None;
        }
        // Without any row group, the range stays empty, and so lies within every range.
        let mut all = TimeRange::NEVER;
        for group in footer.row_groups() {
            if bytes.contains(&group.columns().first()?.byte_range().0) {
                let (first, last) = footers::bounds(group, time)?;
                all = TimeRange { first: all.first.min(first), last: all.last.max(last) };
            }
        }
        Some(all)
    }

    /// Returns the intersection of two ranges.
    pub(super) fn and(self, other: TimeRange) -> TimeRange {
        TimeRange { first: self.first.max(other.first), last: self.last.min(other.last) }
    }

    /// Returns this range with only the bounds that exclude rows of an object with the range `object`. For example, a
    /// range from 09:00 to 10:30 keeps only its end for an object from 10:00 to 11:00.
    pub(super) fn cuts(self, object: TimeRange) -> TimeRange {
        let first = if self.first <= object.first { i64::MIN } else { self.first };
        let last = if object.last <= self.last { i64::MAX } else { self.last };
        TimeRange { first, last }
    }

    /// Returns `ALWAYS` if the range keeps all rows of all `objects`, `NEVER` if it keeps no row of any, and otherwise
    /// the range itself.
    pub(super) fn simplified_for(self, objects: &[TimeRange]) -> TimeRange {
        let is_always = |overlap| objects.iter().all(|object| self.overlap(*object) == overlap);
        if is_always(Overlap::All) {
            TimeRange::ALWAYS
        } else if is_always(Overlap::Nothing) {
            TimeRange::NEVER
        } else {
            self
        }
    }

    /// Returns which rows the range keeps of an object with the range `object`.
    pub(super) fn overlap(self, object: TimeRange) -> Overlap {
        if self.first <= object.first && object.last <= self.last {
            Overlap::All
        } else if object.last < self.first || self.last < object.first {
            Overlap::Nothing
        } else {
            Overlap::Unknown
        }
    }
}
