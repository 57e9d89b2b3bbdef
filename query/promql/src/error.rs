//! The error of an expression that parses, but cannot be evaluated.
use metlog_engine::{Error, ErrorKind};

/// The kind of such an error. PromQL reuses SQL's kind, which means "correct the query". A new variant of [`ErrorKind`]
/// would break the programs that use metlog as a library and match on all variants.
pub(crate) const UNEVALUABLE: ErrorKind = ErrorKind::Sql;

pub(crate) fn unevaluable(message: impl Into<String>) -> Error {
    Error::new(UNEVALUABLE, message.into())
}
