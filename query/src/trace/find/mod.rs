//! Traces from the `spans` table: lookup by id, search, and aggregates.
//!
//! Everything runs as SQL in the pool's processes, with the caller's permissions. Results are bounded: spans are read in
//! pages of [`SPANS_A_PAGE`], up to [`SPANS_MAX`] spans in total.
mod load;
mod outline;
mod passes;
mod red;
mod search;
mod services;
mod sql;
mod summary;

pub use load::Found;
pub use outline::{OUTLINE_MAX, Outline};
pub use red::{Point, Red, RedQuery, Series, span_weight};
pub use search::{Order, Search};
pub use services::{Dependency, Operation};
pub(crate) use sql::{literal, within};
pub use summary::{ServiceCount, Summary};

use crate::error::{Error, ErrorKind};
use crate::output::Batches;
use crate::permissions::Permissions;
use arrow::array::{Array, AsArray, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Float64Type, Int64Type};
use futures::future::BoxFuture;
use std::sync::Arc;

/// Spans per read.
pub const SPANS_A_PAGE: usize = 20_000;

/// Maximum number of spans in a result, across all its traces.
pub const SPANS_MAX: usize = 200_000;

/// Where rows come from: a [`crate::Pool`], or in tests an [`crate::Engine`].
pub trait SpanSource: Send + Sync {
    /// Runs a query with these permissions.
    fn rows(&self, sql: String, permissions: Permissions) -> BoxFuture<'_, Result<Batches, Error>>;
}

/// The traces that one user sees.
#[derive(Clone)]
pub struct Traces {
    rows: Arc<dyn SpanSource>,
    permissions: Permissions,
}

impl Traces {
    /// The traces visible with these permissions.
    pub fn new(rows: Arc<dyn SpanSource>, permissions: Permissions) -> Traces {
        Traces { rows, permissions }
    }

    /// Runs SQL over them.
    ///
    /// # Errors
    /// If the query fails.
    pub async fn sql(&self, sql: String) -> Result<Batches, Error> {
        self.rows.rows(sql, self.permissions.clone()).await
    }
}

/// Access by name to the result columns that this module selects.
pub(crate) struct Columns<'b>(pub(crate) &'b RecordBatch);

impl Columns<'_> {
    fn column(&self, name: &str, as_type: &DataType) -> Result<Arc<dyn Array>, Error> {
        let missing = || Error::new(ErrorKind::Internal, format!("a result without `{name}`"));
        let column = self.0.column_by_name(name).ok_or_else(missing)?;
        arrow::compute::cast(column, as_type)
            .map_err(|error| Error::new(ErrorKind::Internal, format!("`{name}`: {error}")))
    }

    pub(crate) fn texts(&self, name: &str) -> Result<StringArray, Error> {
        Ok(self.column(name, &DataType::Utf8)?.as_string::<i32>().clone())
    }

    /// Nulls become zero.
    pub(crate) fn numbers(&self, name: &str) -> Result<Vec<i64>, Error> {
        let column = self.column(name, &DataType::Int64)?;
        Ok(column.as_primitive::<Int64Type>().iter().map(Option::unwrap_or_default).collect())
    }

    /// Nulls become `None`.
    pub(crate) fn doubles(&self, name: &str) -> Result<Vec<Option<f64>>, Error> {
        let column = self.column(name, &DataType::Float64)?;
        Ok(column.as_primitive::<Float64Type>().iter().collect())
    }
}

/// A row's string; empty for null.
pub(crate) fn text(column: &StringArray, row: usize) -> &str {
    if column.is_valid(row) { column.value(row) } else { "" }
}
