//! What a value of a partial result says about the complete one. Alerts fire on partial results only as far as it does.
use arrow::datatypes::Field;

/// The key in a column's metadata. An exact column has none.
const KEY: &str = "metlog.bound";

/// What becomes of a value when the missing rows arrive. For a condition, true counts as higher than false.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// It stays the same.
    Exact,
    /// It can only rise, like a count.
    Lower,
    /// It can only fall, like a minimum.
    Upper,
    /// It can go either way, like an average.
    Unknown,
    /// Its row may vanish, like that of a search for what is absent.
    Doubtful,
}

impl Bound {
    const NAMES: [(Bound, &str); 4] =
        [(Bound::Lower, "lower"), (Bound::Upper, "upper"), (Bound::Unknown, "unknown"), (Bound::Doubtful, "doubtful")];

    /// That of a column of a result.
    pub fn from_column(column: &Field) -> Bound {
        let Some(mark) = column.metadata().get(KEY) else { return Bound::Exact };
        Bound::NAMES.iter().find(|(_, name)| name == mark).map_or(Bound::Doubtful, |(bound, _)| *bound)
    }

    /// The column with this bound.
    pub fn mark(self, mut column: Field) -> Field {
        if let Some((_, name)) = Bound::NAMES.iter().find(|(bound, _)| *bound == self) {
            column.metadata_mut().insert(KEY.to_owned(), (*name).to_owned());
        }
        column
    }

    /// That of a value which rises with both, such as their sum.
    pub fn and(self, other: Bound) -> Bound {
        match (self, other) {
            (Bound::Doubtful, _) | (_, Bound::Doubtful) => Bound::Doubtful,
            (Bound::Exact, only) | (only, Bound::Exact) => only,
            _ if self == other => self,
            _ => Bound::Unknown,
        }
    }

    /// That of a value which falls as this one rises.
    pub fn reversed(self) -> Bound {
        match self {
            Bound::Lower => Bound::Upper,
            Bound::Upper => Bound::Lower,
            other => other,
        }
    }

    /// That of any other function of this value.
    pub fn either_way(self) -> Bound {
        self.and(self.reversed())
    }

    /// True if it cannot fall, so that a condition that holds will still hold.
    pub fn cannot_fall(self) -> bool {
        matches!(self, Bound::Exact | Bound::Lower)
    }
}
