//! Parses the configuration file as TOML, expands `${env:NAME}` and `${file:PATH}`, and removes secrets from errors.
mod error;
mod secrets;
mod settings;

pub(crate) use error::InvalidSetting;
pub use error::VariableError;
pub(super) use metlog_document::value::{ValueError, nearest};
pub(super) use metlog_document::{Document, Section};
pub(crate) use secrets::for_each_text;
pub use settings::Settings;

use super::{expand, removed};
use metlog_document::Problem;
use metlog_store::secret::redact;
use std::fmt;

/// Every problem in one file, in file order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigError {
    /// The file name as given.
    pub file: String,
    /// The problems; never empty.
    pub problems: Vec<Problem>,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, problem) in self.problems.iter().enumerate() {
            let end = if i == 0 { "" } else { "\n" };
            write!(f, "{end}{}:{}:{}: ", self.file, problem.line, problem.column)?;
            if !problem.key.is_empty() {
                write!(f, "{}: ", problem.key)?;
            }
            f.write_str(&problem.message)?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigError {}

/// Parses a file's contents, expands the `${…}` references, and registers the credentials for redaction. A reference
/// that cannot be expanded is recorded as a problem, which [`finish`] reports. `file` is only used in messages.
///
/// # Errors
/// If the text is not valid TOML.
pub(super) fn parse<'t>(file: &str, text: &'t str) -> Result<Document<'t>, ConfigError> {
    let mut document =
        Document::parse(text).map_err(|problem| ConfigError { file: file.to_owned(), problems: vec![problem] })?;
    let mut failures = Vec::new();
    for (_, value) in document.table_mut().iter_mut() {
        expand::all(value, &mut |at, cause| failures.push((at, cause)));
    }
    for (at, cause) in failures {
        document.problem(String::new(), at, cause.to_string());
    }
    for_each_text(&document.root(), secrets::register_one);
    Ok(document)
}

/// Ends the reading of a document, and turns the recorded problems into an error with secrets redacted.
///
/// # Errors
/// If any problem was recorded.
pub(super) fn finish(file: &str, document: &Document<'_>) -> Result<(), ConfigError> {
    let mut problems = document.take_problems();
    for problem in &mut problems {
        removed::explain(problem);
        problem.key = redact(&problem.key);
        problem.message = redact(&problem.message);
    }
    if problems.is_empty() { Ok(()) } else { Err(ConfigError { file: file.to_owned(), problems }) }
}
