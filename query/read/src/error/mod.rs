//! Query errors: a machine-readable kind, a human-readable message (see `message.rs`), and the position in the SQL, if
//! any.
pub mod advice;
#[cfg(feature = "datafusion")]
mod engine;
#[cfg(feature = "datafusion")]
pub mod message;
#[cfg(feature = "datafusion")]
pub mod predicate;

#[cfg(feature = "datafusion")]
pub use engine::{HotError, is_limit, is_missing_object};
pub use metlog_filter::nearest;

use serde_json::{Value, json};
use std::error::Error as StdError;
use std::fmt;
use std::time::Duration;

/// The class of a query's error, which tells the caller what to do about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// The query, in SQL or PromQL, is wrong, or fails on the values that it computes with.
    Sql,
    /// The statement would change or open something, and queries are read-only.
    ReadOnly,
    /// The user is not allowed to see what was asked for.
    Forbidden,
    /// Something other than the SQL is wrong in the request, such as a parameter.
    Request,
    /// The query must ask for less: it has too many rows, needs too much memory, or is too long.
    Limit,
    /// The query took too long. Ask for less, or retry later.
    Timeout,
    /// A file of rows could not be read, either from the object store or from a server's local disk; retry.
    Storage,
    /// A bug on our side.
    Internal,
}

impl ErrorKind {
    /// All kinds.
    pub const ALL: [ErrorKind; 8] = [
        ErrorKind::Sql,
        ErrorKind::ReadOnly,
        ErrorKind::Forbidden,
        ErrorKind::Request,
        ErrorKind::Limit,
        ErrorKind::Timeout,
        ErrorKind::Storage,
        ErrorKind::Internal,
    ];

    /// The kind with this [name](ErrorKind::name). An unknown name is a defect, and so gives [`ErrorKind::Internal`].
    pub fn from_name(name: &str) -> ErrorKind {
        ErrorKind::ALL.into_iter().find(|kind| kind.name() == name).unwrap_or(ErrorKind::Internal)
    }

    /// The kind's name in an error's JSON.
    pub const fn name(self) -> &'static str {
        match self {
            ErrorKind::Sql => "sql",
            ErrorKind::ReadOnly => "read_only",
            ErrorKind::Forbidden => "forbidden",
            ErrorKind::Request => "request",
            ErrorKind::Limit => "limit",
            ErrorKind::Timeout => "timeout",
            ErrorKind::Storage => "storage",
            ErrorKind::Internal => "internal",
        }
    }
}

/// A query failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// The class of the error, which tells the caller what to do.
    pub kind: ErrorKind,
    /// A human-readable description.
    pub message: String,
    /// The 1-based line and column in the SQL, if known.
    pub position: Option<(u64, u64)>,
}

impl Error {
    /// An error without a position.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Error {
        Error { kind, message: message.into(), position: None }
    }

    /// `{"error": {"kind", "message", "line", "column"}}`; the last two are null if the position is unknown.
    pub fn to_json(&self) -> Value {
        let (line, column) = self.position.unzip();
        json!({"error": {"kind": self.kind.name(), "message": self.message, "line": line, "column": column}})
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.position {
            Some((line, column)) => write!(f, "{} (line {line}, column {column})", self.message),
            None => f.write_str(&self.message),
        }
    }
}

impl StdError for Error {}

/// The error of a query that ran out of time.
pub fn too_late(time_max: Duration) -> Error {
    let message = format!("the query timed out after {time_max:?} (`query.time_max`): raise that, narrow it, or retry");
    Error::new(ErrorKind::Timeout, message)
}
