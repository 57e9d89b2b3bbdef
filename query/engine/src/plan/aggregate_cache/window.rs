//! The times that a query asks for, and those that an object holds.
//!
//! A range that ends now differs in every query. But it keeps all rows of most objects, and none of some others, so
//! only the objects at its ends depend on where exactly it lies.
use crate::scan::footers;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{BinaryExpr, Column, Literal};
use parquet::basic::ConvertedType;
use parquet::file::metadata::ParquetMetaData;
use std::ops::Range;
use std::sync::Arc;

/// The first and the last µs since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Window {
    first: i64,
    last: i64,
}

/// Which rows of an object are within a window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Overlap {
    All,
    /// Only the rows can tell.
    Unknown,
    Nothing,
}

impl Window {
    pub(super) const ALWAYS: Window = Window { first: i64::MIN, last: i64::MAX };
    const NEVER: Window = Window { first: i64::MAX, last: i64::MIN };

    /// The times that a predicate keeps, if it only compares the time column with a constant.
    pub(super) fn of_predicate(predicate: &Arc<dyn PhysicalExpr>, is_time: impl Fn(&Column) -> bool) -> Option<Window> {
        let comparison = predicate.downcast_ref::<BinaryExpr>()?;
        comparison.left().downcast_ref::<Column>().filter(|column| is_time(column))?;
        let ScalarValue::TimestampMicrosecond(Some(at), _) = comparison.right().downcast_ref::<Literal>()?.value()
        else {
            return None;
        };
        match comparison.op() {
            Operator::GtEq => Some(Window { first: *at, ..Window::ALWAYS }),
            Operator::Gt => Some(Window { first: at.checked_add(1)?, ..Window::ALWAYS }),
            Operator::LtEq => Some(Window { last: *at, ..Window::ALWAYS }),
            Operator::Lt => Some(Window { last: at.checked_sub(1)?, ..Window::ALWAYS }),
            _ => None,
        }
    }

    /// The times of the row groups that start in some bytes of an object, if its footer has them. Another program may
    /// have stored nulls, or another unit.
    pub(super) fn of_footer(footer: &ParquetMetaData, bytes: &Range<u64>, time: &str) -> Option<Window> {
        let leaves = footer.file_metadata().schema_descr().columns();
        let leaf = leaves.iter().find(|leaf| leaf.path().parts() == [time])?;
        if leaf.converted_type() != ConvertedType::TIMESTAMP_MICROS || leaf.max_def_level() != 0 {
            return None;
        }
        // Without any row group, this stays empty, and so is within every window.
        let mut all = Window::NEVER;
        for group in footer.row_groups() {
            if bytes.contains(&group.columns().first()?.byte_range().0) {
                let (first, last) = footers::bounds(group, time)?;
                all = Window { first: all.first.min(first), last: all.last.max(last) };
            }
        }
        Some(all)
    }

    /// The times that are in both.
    pub(super) fn and(self, other: Window) -> Window {
        Window { first: self.first.max(other.first), last: self.last.min(other.last) }
    }

    /// This window, opened at each end that excludes no row of an object with these times.
    pub(super) fn cuts(self, object: Window) -> Window {
        let first = if self.first <= object.first { i64::MIN } else { self.first };
        let last = if object.last <= self.last { i64::MAX } else { self.last };
        Window { first, last }
    }

    /// This window, or one without ends if it keeps all rows or none of the objects with these times.
    pub(super) fn simplified_for(self, objects: &[Window]) -> Window {
        let is_always = |overlap| objects.iter().all(|object| self.overlap(*object) == overlap);
        if is_always(Overlap::All) {
            Window::ALWAYS
        } else if is_always(Overlap::Nothing) {
            Window::NEVER
        } else {
            self
        }
    }

    /// What it keeps of an object with these times.
    pub(super) fn overlap(self, object: Window) -> Overlap {
        if self.first <= object.first && object.last <= self.last {
            Overlap::All
        } else if object.last < self.first || self.last < object.first {
            Overlap::Nothing
        } else {
            Overlap::Unknown
        }
    }
}
