//! Why a result cannot be kept, or a kept table cannot be read.
use crate::Period;
use arrow::error::ArrowError;

/// Why an operation on a kept table failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request to the store failed.
    #[error(transparent)]
    Store(metlog_catalog::Error),
    /// Other processes keep changing the table.
    #[error("another process keeps changing the kept table; try again")]
    Conflict,
    /// An erasure has run since the writer was opened, so the result may have what was erased.
    #[error("rows were erased while the report ran; run it again")]
    Erased,
    /// The table has a different period with some of the same time.
    #[error(
        "kept.{table} already has the period {stored}, which overlaps this one, as after a change of `every` or `zone`"
    )]
    Overlap {
        /// The table's name.
        table: String,
        /// The period that the table has.
        stored: Period,
    },
    /// A column of the result has another type than in the table.
    #[error("the column `{column}` is {now}, but was kept as {kept}; cast it to that, or give it a new name")]
    ChangedType {
        /// The column's name.
        column: String,
        /// The type in the table.
        kept: String,
        /// The type in the result.
        now: String,
    },
    /// A column of the result cannot be kept.
    #[error("the column `{column}` cannot be kept: {reason}")]
    Column {
        /// The column's name.
        column: String,
        /// Why not, and what to do.
        reason: String,
    },
    /// The result is larger than a period's object may be.
    #[error("the result is larger than 64 MiB; keep fewer rows, or shorter periods")]
    TooLarge,
    /// Two reports have names that give the same name of a table.
    #[error("kept.{table} holds the results of the report `{report}`; give this report another name")]
    Taken {
        /// The table's name.
        table: String,
        /// The report that it belongs to.
        report: String,
    },
    /// The object with this key is gone, although it has not expired.
    #[error("{0} is missing; run `metlog verify`")]
    Missing(String),
    /// An object cannot be decoded.
    #[error("{key} is damaged: {reason}; run `metlog verify`")]
    Damaged {
        /// The object's key in the warehouse.
        key: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The note with this key, of what has expired, cannot be decoded.
    #[error("{0} is damaged, so it is unknown which rows have expired; restore it from a backup, or delete it")]
    DamagedNote(String),
    /// The record with this key has a format that this release does not know.
    #[error("{0} was written by a newer release; upgrade metlog")]
    Newer(String),
    /// Rows could not be converted, selected or encoded.
    #[error(transparent)]
    Rows(#[from] ArrowError),
}

impl Error {
    pub(crate) fn damaged(key: &str, reason: &dyn std::fmt::Display) -> Error {
        Error::Damaged { key: key.to_owned(), reason: reason.to_string() }
    }

    /// True if one object is missing or damaged, so that work on the others can go on.
    pub fn is_loss(&self) -> bool {
        matches!(self, Error::Missing(_) | Error::Damaged { .. })
    }
}

impl From<metlog_catalog::Error> for Error {
    fn from(error: metlog_catalog::Error) -> Error {
        match error {
            metlog_catalog::Error::Conflict => Error::Conflict,
            other => Error::Store(other),
        }
    }
}

pub(crate) type Result<T> = std::result::Result<T, Error>;
