//! The result of the web UI's own queries, and the error that is shown in place of a result.
pub(crate) mod examples;
pub(crate) mod periods;
mod typed;

use crate::cell::Cell;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use metlog_engine::{Error, ErrorKind};
use metlog_reports::report::InvalidValues;
use std::ops::Index;

/// An error that is shown in place of a part of a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ViewError {
    /// What happened, for the reader.
    pub message: String,
    /// Line and column, if the error is in the user's SQL.
    pub position: Option<(u64, u64)>,
    /// True if retrying, or asking for less, might help.
    pub is_temporary: bool,
}

impl ViewError {
    /// Returns true if a query exceeded the memory limit.
    pub(crate) fn is_out_of_memory(&self) -> bool {
        self.is_temporary && self.message.contains("memory")
    }

    /// Returns true if a query or its result exceeded a limit on size, so that one for fewer rows may succeed.
    pub(crate) fn is_too_large(&self) -> bool {
        self.is_out_of_memory() || (self.is_temporary && self.message.contains("the result exceeds"))
    }

    /// Creates a permanent error, for which retrying will not help.
    pub fn new(message: impl Into<String>) -> ViewError {
        ViewError { message: message.into(), position: None, is_temporary: false }
    }
}

/// The response to a download, or to a script's request, that has failed.
impl IntoResponse for ViewError {
    fn into_response(self) -> Response {
        let status = if self.is_temporary { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::BAD_REQUEST };
        (status, self.message).into_response()
    }
}

impl From<metlog_alerts::EvaluationError> for ViewError {
    fn from(error: metlog_alerts::EvaluationError) -> ViewError {
        ViewError::new(error.to_string())
    }
}

impl From<metlog_reports::chart::InvalidChart> for ViewError {
    fn from(error: metlog_reports::chart::InvalidChart) -> ViewError {
        ViewError::new(error.to_string())
    }
}

impl From<InvalidValues> for ViewError {
    fn from(error: InvalidValues) -> ViewError {
        match error {
            // A form labels a parameter with its title.
            InvalidValues::Value { title, why, .. } => ViewError::new(format!("{title}: {why}")),
            other => ViewError::new(other.to_string()),
        }
    }
}

impl From<metlog_incidents::Error> for ViewError {
    fn from(error: metlog_incidents::Error) -> ViewError {
        ViewError { message: error.message, position: None, is_temporary: error.is_temporary }
    }
}

impl From<Error> for ViewError {
    fn from(error: Error) -> ViewError {
        let is_temporary = matches!(error.kind, ErrorKind::Timeout | ErrorKind::Storage | ErrorKind::Limit);
        ViewError { message: error.message, position: error.position, is_temporary }
    }
}

/// The result of a query, held in memory.
#[derive(Debug, Clone)]
pub struct ResultSet {
    /// The names and types of the columns.
    pub schema: SchemaRef,
    /// The rows, in the order of the result.
    pub batches: Vec<RecordBatch>,
    /// The reason why rows are missing, or `None` for a complete result.
    pub partial: Option<String>,
}

impl ResultSet {
    /// Returns the number of rows in all batches.
    pub fn len(&self) -> usize {
        self.batches.iter().map(RecordBatch::num_rows).sum()
    }

    /// Returns true if there are no rows.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the index of the column with this name.
    pub fn column(&self, name: &str) -> Option<usize> {
        self.schema.index_of(name).ok()
    }

    /// Iterates over the rows, with one cell for each column.
    pub fn iter(&self) -> impl Iterator<Item = Vec<Cell>> + '_ {
        self.batches.iter().flat_map(|batch| (0..batch.num_rows()).map(move |row| cells(batch, row)))
    }

    /// Iterates over rows whose cells can be indexed by column name.
    pub(crate) fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        self.iter().map(|cells| Row { result: self, cells })
    }
}

/// A row of a result whose columns are not known in advance. For known columns, use [`ResultSet::parse`].
#[derive(Debug, Clone)]
pub(crate) struct Row<'r> {
    result: &'r ResultSet,
    cells: Vec<Cell>,
}

impl Index<&str> for Row<'_> {
    type Output = Cell;

    /// Panics if the query has no such column. Check a name that a user gave with [`ResultSet::column`] first.
    fn index(&self, name: &str) -> &Cell {
        let at = self.result.column(name).unwrap_or_else(|| panic!("the query has no column `{name}`"));
        &self.cells[at]
    }
}

fn cells(batch: &RecordBatch, row: usize) -> Vec<Cell> {
    batch.columns().iter().map(|column| Cell::of(column, row)).collect()
}
