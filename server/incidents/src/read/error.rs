//! The error of a query, or of reading its result.

/// Why the services cannot be judged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// A description of the failure that can be shown to the user.
    pub message: String,
    /// True if trying again may help.
    pub is_temporary: bool,
}

impl Error {
    /// Returns an error that trying again does not help with.
    pub fn new(cause: impl std::fmt::Display) -> Error {
        Error { message: cause.to_string(), is_temporary: false }
    }

    pub(super) fn from_column(name: &str) -> Error {
        Error::new(format!("the result has no column `{name}` of the expected type"))
    }
}
