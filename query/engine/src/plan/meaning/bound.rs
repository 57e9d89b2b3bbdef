//! What a value in a partial result says about the complete result.
//!
//! For example, a count over some of the rows is a lower bound of the full count. The missing rows may therefore be the
//! very reason for `count < 100`, and an alert must not fire on that. They explain neither `count > 100` nor a high average.
use arrow::datatypes::Field;

/// The key of the bound in a column's metadata. An exact column has no entry.
const KEY: &str = "metlog.bound";

/// What becomes of a value when the missing rows arrive. For a condition, true counts as higher than false.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// The value stays the same.
    Exact,
    /// The value can only rise, like a count.
    Lower,
    /// The value can only fall, like a minimum.
    Upper,
    /// The value can go either way, like an average.
    Unknown,
    /// The value's row may be there only because others are missing. For example, a list of hosts without errors loses
    /// a host if a missing row holds an error of that host.
    Doubtful,
}

impl Bound {
    const NAMES: [(Bound, &str); 4] =
        [(Bound::Lower, "lower"), (Bound::Upper, "upper"), (Bound::Unknown, "unknown"), (Bound::Doubtful, "doubtful")];

    /// Reads the bound from the metadata of a result's column. An unrecognised mark counts as `Doubtful`.
    pub fn from_column(column: &Field) -> Bound {
        let Some(mark) = column.metadata().get(KEY) else { return Bound::Exact };
        Bound::NAMES.iter().find(|(_, name)| name == mark).map_or(Bound::Doubtful, |(bound, _)| *bound)
    }

    /// Records this bound in a column's metadata.
    pub fn mark(self, mut column: Field) -> Field {
        if let Some((_, name)) = Bound::NAMES.iter().find(|(bound, _)| *bound == self) {
            column.metadata_mut().insert(KEY.to_owned(), (*name).to_owned());
        }
        column
    }

    /// Returns the bound of a value that rises with both operands, such as their sum.
    pub fn and(self, other: Bound) -> Bound {
        match (self, other) {
            (Bound::Doubtful, _) | (_, Bound::Doubtful) => Bound::Doubtful,
            (Bound::Exact, only) | (only, Bound::Exact) => only,
            _ if self == other => self,
            _ => Bound::Unknown,
        }
    }

    /// Returns the bound of a value that falls as this one rises.
    pub fn reversed(self) -> Bound {
        match self {
            Bound::Lower => Bound::Upper,
            Bound::Upper => Bound::Lower,
            other => other,
        }
    }

    /// Returns the bound of an arbitrary function of this value.
    pub fn either_way(self) -> Bound {
        self.and(self.reversed())
    }

    /// True if missing rows push the value in one known direction.
    pub fn has_direction(self) -> bool {
        matches!(self, Bound::Lower | Bound::Upper)
    }

    /// Returns the bound of a test whether this value equals another. Missing rows may be the reason for either answer,
    /// as for `count = 0` and for `count != 3`.
    pub fn of_equality(self) -> Bound {
        if self.has_direction() { Bound::Upper } else { self }
    }

    /// True if a condition may hold, or a value be high, merely because rows are missing.
    pub fn rests_on_absence(self) -> bool {
        matches!(self, Bound::Upper | Bound::Doubtful)
    }

    /// True if the value cannot fall, so that a condition that holds now will still hold with all rows.
    pub fn cannot_fall(self) -> bool {
        matches!(self, Bound::Exact | Bound::Lower)
    }
}
