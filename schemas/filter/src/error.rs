//! The error for a filter that cannot be parsed, with the position of the mistake and a suggestion.
use serde::Serialize;
use std::fmt;

/// Why a filter cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FilterError {
    /// Number of characters before the offending word.
    pub position: usize,
    /// What is wrong, and what to write instead.
    pub message: String,
    /// The name that was probably meant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nearest: Option<String>,
}

impl FilterError {
    pub(super) fn new(position: usize, message: impl Into<String>) -> FilterError {
        FilterError { position, message: message.into(), nearest: None }
    }
}

impl fmt::Display for FilterError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "filter, character {}: {}", self.position + 1, self.message)?;
        match &self.nearest {
            Some(nearest) => write!(f, "; did you mean `{nearest}`?"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for FilterError {}
