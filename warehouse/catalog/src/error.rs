//! The errors of reading and of compacting a warehouse.
use crate::loss::Loss;
use metlog_model::table::Table;

/// Why an operation on the warehouse failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request to the store failed.
    #[error(transparent)]
    Store(#[from] object_store::Error),
    /// The store works, but does not deliver this object, for example because it is archived.
    #[error("the store refuses {key}: {cause}")]
    Refused {
        /// The object's key in the warehouse.
        key: String,
        /// The store's response.
        cause: object_store::Error,
    },
    /// A manifest was written by a newer release, or could not be encoded.
    #[error("cannot read {key}: {reason}")]
    Manifest {
        /// The manifest's key in the warehouse.
        key: String,
        /// Why the manifest cannot be read.
        reason: String,
    },
    /// A manifest is cut short, or does not match its checksum. The compactor's next run rebuilds the manifest.
    #[error("{0} is damaged; `metlog compact` rebuilds it")]
    DamagedManifest(String),
    /// An object is missing or damaged, and the operator has not accepted the loss.
    #[error("{0}; run `metlog verify`")]
    Lost(Loss),
    /// Rows could not be decoded, filtered or encoded.
    #[error(transparent)]
    Parquet(#[from] parquet::errors::ParquetError),
    /// A merged object differs from what was just written.
    #[error("{0} was damaged as it was written, so its inputs are kept; check the disk or the store")]
    BadWrite(String),
    /// A merged object is damaged while it is replacing its inputs, and one of its inputs is damaged or gone too.
    #[error(
        "{0} is damaged, and cannot be merged again because not all its inputs are readable; restore it from a \
         backup, or delete it and its copy in `merged`"
    )]
    BadReplacement(String),
    /// Rows cannot be removed from an hour. That would drop a merged object whose input is unreadable, and so lose the
    /// input's rows.
    #[error("{0} cannot be read, so its copy stays and no row of its hour is removed; run `metlog verify --repair`")]
    OnlyInCopy(String),
    /// Rows have expired only because a retention rule seems to have a misspelt name, and are kept.
    #[error(
        "expired rows are kept, because a retention rule has `{term}`, which no stored row has, while they have \
         {similar:?}: correct the rule, or write {quoted} in quotes if that is meant"
    )]
    MisspeltRule {
        /// The term with the name.
        term: String,
        /// The name in quotes.
        quoted: String,
        /// The name that the rows have.
        similar: String,
    },
    /// The system refused to start a thread.
    #[error("cannot start a thread for merging; raise `warehouse.memory`, or lower `warehouse.workers`")]
    Thread(#[source] std::io::Error),
    /// A thread ended before it had finished its merge.
    #[error("a thread for merging ended without a result")]
    ThreadEnded,
    /// The condition that selects the rows to erase could not be evaluated.
    #[error("the condition cannot be evaluated: {0}")]
    Predicate(arrow::error::ArrowError),
    /// A table's Iceberg export, the list of files that other query engines read, could not be updated.
    #[error("cannot update the Iceberg export: {0}")]
    Export(Box<Error>),
    /// Another process changed the same day.
    #[error("another process keeps changing the same day of the warehouse; try again")]
    Conflict,
    /// The store has no conditional writes, so two compactors could commit the same version of a manifest.
    #[error(
        "the store does not support conditional writes (If-None-Match), so nothing is merged, expired or deleted; \
         upgrade it, or set `warehouse.compactor = \"none\"`"
    )]
    NoConditionalWrites,
    /// A listener is storing old segments a second time. These rows are already in the table under other names, because
    /// they were merged or moved. A query would count the rows twice.
    #[error("the listener is storing old segments of {} again; repeat the query when it has caught up", .0.name())]
    Redelivery(Table),
    /// The compactor has begun or finished a move since the reader first looked at the table.
    #[error("rows of {} have just been moved to their hours; repeat the query", .0.name())]
    Moved(Table),
    /// The table has a guard that the catalog does not know. The table may therefore hold rows twice.
    #[error("{0} marks an interrupted replacement that the catalog does not record; run `metlog verify --repair`")]
    UnknownGuard(String),
}

impl Error {
    /// True if the error concerns only one object, which is undecodable or refused, so that work on other objects can
    /// go on.
    pub fn is_unreadable(&self) -> bool {
        matches!(self, Error::Parquet(_) | Error::Refused { .. })
    }
}

impl From<metlog_store::checksum::Damage> for Error {
    fn from(damage: metlog_store::checksum::Damage) -> Error {
        Error::Parquet(damage.into())
    }
}

impl From<arrow::error::ArrowError> for Error {
    fn from(error: arrow::error::ArrowError) -> Error {
        Error::Parquet(error.into())
    }
}

/// The result of an operation on the warehouse.
pub type Result<T> = std::result::Result<T, Error>;
