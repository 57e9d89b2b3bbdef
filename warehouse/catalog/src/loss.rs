//! Describes an object that is missing, damaged or unreadable, or that repeats rows, for readers and compactors alike.
use metlog_model::object_path::ObjectPath;
use std::fmt;

/// What is wrong with an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Defect {
    /// The object is gone, although metlog did not delete it.
    Missing,
    /// The object is empty, cut short, or does not match its checksums.
    Damaged,
    /// Some of the object's rows are, or may be, also in another object.
    Doubled,
    /// The store does not deliver the object, for example because it is archived. The rows are not lost.
    Refused,
}

/// An object whose defect may make a query miss or repeat rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    /// The object's path in the table.
    pub path: ObjectPath,
    /// What is wrong with the object.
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
