//! How readers and compactors name an object that is not as it was stored.
use metlog_model::object_path::ObjectPath;
use std::fmt;

/// What is wrong with an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Defect {
    /// It was there, and metlog did not delete it.
    Missing,
    /// It is empty, cut short, or does not match its checksums.
    Damaged,
    /// Some of its rows are, or may be, also in another object.
    Doubled,
    /// The store does not deliver it, for example because it is archived. That is no loss.
    Refused,
}

/// An object that keeps a result from having each stored row once.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Loss {
    /// Its path in the table.
    pub path: ObjectPath,
    /// What is wrong with it.
    pub defect: Defect,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let defect = match self.defect {
            Defect::Missing => "is missing",
            Defect::Damaged => "is damaged",
            Defect::Doubled => "may repeat the rows of other objects",
            Defect::Refused => "is refused by the store",
        };
        write!(f, "{} {defect}", self.path.key())
    }
}
