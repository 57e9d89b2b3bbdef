//! Conversions between our errors and DataFusion's. Only the crate that defines [`Error`] may implement them.
use super::message::{self, root_of};
use super::{Error, ErrorKind};
use datafusion_common::DataFusionError;
use sqlparser::parser::ParserError;
use std::error::Error as StdError;

const REMOVED_OBJECT: &str = "an object was removed while it was being read: run the query again";

/// A failure to read hot rows. The error passes through DataFusion, and is reported as [`ErrorKind::Storage`].
#[derive(Debug, thiserror::Error)]
#[error("hot rows: {0}")]
pub struct HotError(#[from] pub arrow::error::ArrowError);

impl From<HotError> for DataFusionError {
    fn from(error: HotError) -> DataFusionError {
        DataFusionError::External(Box::new(error))
    }
}

impl From<Error> for DataFusionError {
    fn from(error: Error) -> DataFusionError {
        DataFusionError::External(Box::new(error))
    }
}

impl From<DataFusionError> for Error {
    fn from(error: DataFusionError) -> Error {
        let error = crate::error::predicate::recover(root_of(&error)).unwrap_or(error);
        if let DataFusionError::External(inner) = root_of(&error)
            && let Some(error) = inner.downcast_ref::<Error>()
        {
            return error.clone();
        }
        let span = error.diagnostic().and_then(|diagnostic| diagnostic.span);
        let position = span.map(|span| (span.start.line, span.start.column));
        if is_missing_object(&error) {
            return Error::new(ErrorKind::Storage, REMOVED_OBJECT);
        }
        let root = root_of(&error);
        let position = position.or_else(|| match root {
            DataFusionError::SQL(parser, _) => match parser.as_ref() {
                ParserError::TokenizerError(text) | ParserError::ParserError(text) => {
                    message::place(text).map(|(_, place)| place)
                }
                ParserError::RecursionLimitExceeded => None,
            },
            _ => None,
        });
        if let DataFusionError::External(inner) = root
            && let Some(error) = inner.downcast_ref::<HotError>()
        {
            return Error::new(ErrorKind::Storage, error.to_string());
        }
        let (kind, message) = message::message(root);
        Error { kind, message, position }
    }
}

impl Error {
    /// True if this was an error for which [`is_missing_object`] holds.
    pub fn is_of_removed_object(&self) -> bool {
        self.kind == ErrorKind::Storage && self.message == REMOVED_OBJECT
    }
}

/// True if the query failed by exceeding a limit, rather than because of a value in its rows.
pub fn is_limit(error: &DataFusionError) -> bool {
    match root_of(error) {
        DataFusionError::External(inner) => inner.downcast_ref().is_some_and(|it: &Error| it.kind == ErrorKind::Limit),
        root => matches!(root, DataFusionError::ResourcesExhausted(_)),
    }
}

/// True if a listed object no longer exists. The Parquet reader keeps only the text of some errors, so the object
/// store's message is checked as well.
pub fn is_missing_object(error: &DataFusionError) -> bool {
    let is_storage = matches!(root_of(error), DataFusionError::ParquetError(_) | DataFusionError::ObjectStore(_));
    let mut source: Option<&(dyn StdError + 'static)> = Some(error);
    while let Some(current) = source {
        if let Some(object_store::Error::NotFound { .. }) = current.downcast_ref() {
            return true;
        }
        source = current.source();
    }
    let text = error.to_string();
    is_storage && text.contains("Object at location") && text.contains("not found")
}
