//! The source of rows: SQL, run with the user's permissions.
use crate::error::Error;
use crate::output::MaybePartial;
use crate::permissions::Permissions;
use crate::worker::{Pool, Query};
use arrow::array::{Array, ArrayRef, AsArray, ListArray, RecordBatch, StringArray};
use futures::FutureExt;
use futures::future::BoxFuture;
pub use metlog_schemas::sql::string as quoted;
use std::sync::Arc;

/// Runs SQL for one reader.
pub trait MetricSource: Send + Sync {
    /// All rows of a result.
    fn rows(&self, sql: String) -> BoxFuture<'_, Result<MaybePartial<Vec<RecordBatch>>, Error>>;
    /// A key shared by readers who see the same rows.
    fn reader(&self) -> &str;
}

/// Rows from a pool.
pub struct OfPool {
    pool: Arc<Pool>,
    permissions: Permissions,
    reader: String,
}

impl OfPool {
    /// The rows that a user may see. Metric visibility depends only on the loggers.
    pub fn new(pool: Arc<Pool>, permissions: Permissions) -> OfPool {
        OfPool { pool, reader: format!("{:?}", permissions.loggers()), permissions }
    }
}

impl MetricSource for OfPool {
    fn rows(&self, sql: String) -> BoxFuture<'_, Result<MaybePartial<Vec<RecordBatch>>, Error>> {
        let query = Query::batches(sql, &self.permissions);
        async move { Ok(self.pool.query(query).await?.map(|rows, _| rows.batches)) }.boxed()
    }

    fn reader(&self) -> &str {
        &self.reader
    }
}

/// A string column.
pub fn text_of(column: &ArrayRef) -> Option<StringArray> {
    column.as_string_opt::<i32>().cloned()
}

/// Lists of strings.
pub struct Texts(ListArray);

/// A column of string lists.
pub fn list_of(column: &ArrayRef) -> Option<Texts> {
    let list = column.as_list_opt::<i32>()?;
    list.values().as_string_opt::<i32>()?;
    Some(Texts(list.clone()))
}

impl Texts {
    /// A row's strings; empty if it is null.
    pub fn texts(&self, row: usize) -> Vec<String> {
        if self.0.is_null(row) {
            return Vec::new();
        }
        let values = self.0.value(row);
        let texts = values.as_string_opt::<i32>().map(|texts| texts.iter().flatten().map(str::to_owned).collect());
        texts.unwrap_or_default()
    }
}
