//! The error of an expression that parses, but cannot be evaluated.
use metlog_engine::{Error, ErrorKind};

/// The kind of such an error. Programs match [`ErrorKind`] exhaustively, so a new variant would break them. PromQL
/// therefore reuses the kind that means "correct the query".
pub(crate) const UNEVALUABLE: ErrorKind = ErrorKind::Sql;

pub(crate) fn unevaluable(message: impl Into<String>) -> Error {
    Error::new(UNEVALUABLE, message.into())
}
