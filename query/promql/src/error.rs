//! The error of an expression that parses, but cannot be evaluated.
use metlog_engine::{Error, ErrorKind};

pub(crate) fn unevaluable(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Sql, message.into())
}
