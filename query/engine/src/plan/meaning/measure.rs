//! Describes whether a result's column is a count or a sum, which alerts and charts need to know.
use arrow::datatypes::Field;

/// The keys in a column's metadata. Each key is present only if its property is true.
const GROWS: &str = "metlog.grows";
const ADDS_UP: &str = "metlog.adds_up";
const IS_TOTAL: &str = "metlog.is_total";
const ZERO_IF_ABSENT: &str = "metlog.zero_if_absent";

/// True for a count, sum or rate in a result that has every group with rows. A group that the result lacks then has the
/// value 0. That does not hold after `having count(*) > 5` or a `limit`, which leave out other groups too.
pub fn is_zero_if_absent(column: &Field) -> bool {
    column.metadata().contains_key(ZERO_IF_ABSENT)
}

/// Records in a column's metadata that it [is zero if absent](is_zero_if_absent).
pub fn mark_zero_if_absent(mut column: Field) -> Field {
    column.metadata_mut().insert(ZERO_IF_ABSENT.to_owned(), "true".to_owned());
    column
}

/// What a query's plan says about one of its columns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Measure {
    /// True if the column is computed from a count or a sum, and so is not final while its time bucket is still open.
    pub grows: bool,
    /// True if the column is itself a count or a sum, so that several series can be added and a missing row means 0.
    pub adds_up: bool,
    /// True if the value covers the query's whole time range rather than one bucket, as `sum(n) over ()` does.
    pub is_total: bool,
}

impl Measure {
    /// Reads the measure from the metadata of a result's column. PromQL results have no marks, so every property is
    /// false.
    pub fn from_column(column: &Field) -> Measure {
        let has = |key: &str| column.metadata().contains_key(key);
        Measure { grows: has(GROWS), adds_up: has(ADDS_UP), is_total: has(IS_TOTAL) }
    }

    /// Records this measure in a column's metadata.
    pub fn mark(self, mut column: Field) -> Field {
        let keys = [(GROWS, self.grows), (ADDS_UP, self.adds_up), (IS_TOTAL, self.is_total)];
        let entries = keys.into_iter().filter(|(_, is_true)| *is_true).map(|(key, _)| (key.into(), "true".into()));
        column.metadata_mut().extend(entries);
        column
    }
}
