//! Reads traces from the `spans` table: lookup by id, search, and aggregates.
//!
//! All queries run in the server's pool of worker processes, with the caller's permissions. Spans are read in pages of
//! [`SPANS_A_PAGE`], up to [`SPANS_MAX`] spans in total. The loaded spans are returned in a [`Found`]. Until the caller
//! drops that value, it keeps enough of the server's memory reserved to build a response from the spans.
mod file;
mod load;
mod outline;
mod over_time;
mod passes;
mod red;
mod search;
mod services;
mod sql;
mod summary;
mod tag_condition;
mod tags;
mod undated;

pub use file::TraceFile;
pub use load::Found;
pub use outline::Outline;
pub use over_time::{Bucket, OverTime};
pub use red::{Point, Red, RedQuery, Series};
pub use search::{Order, Search};
pub use services::Operation;
pub use services::shown_service;
pub use sql::{literal, within};
pub use summary::{ServiceCount, Summary};

use crate::error::Error;
use crate::output::{Batches, MaybePartial};
use crate::permissions::Permissions;
use crate::trace::{SpanScan, SpanSource};
use metlog_read::columns::{Columns, text};
use std::sync::{Arc, OnceLock};

/// The approximate number of spans that one query reads while loading large traces.
pub(crate) const SPANS_A_PAGE: usize = 20_000;

/// Maximum number of spans in a result, across all its traces.
pub(crate) const SPANS_MAX: usize = 200_000;

/// Receives the reason why a read is partial.
type Reporter = Arc<dyn Fn(&str) + Send + Sync>;

/// Reads the traces that one user may see.
///
/// A partial read is an error, unless the caller has chosen to accept such reads, for example with
/// [`Traces::reporting`]. Every read passes through `Traces::accept`, which enforces that.
#[derive(Clone)]
pub struct Traces {
    rows: Arc<dyn SpanSource>,
    permissions: Permissions,
    reporter: Option<Reporter>,
}

impl Traces {
    /// Reads the traces that `permissions` allow. A partial read fails with [`metlog_read::ErrorKind::Storage`].
    pub fn complete(rows: Arc<dyn SpanSource>, permissions: Permissions) -> Traces {
        Traces { rows, permissions, reporter: None }
    }

    /// Accepts partial reads, and passes the reason for each to `tell_reader`.
    #[must_use]
    pub fn reporting(self, tell_reader: impl Fn(&str) + Send + Sync + 'static) -> Traces {
        Traces { reporter: Some(Arc::new(tell_reader)), ..self }
    }

    /// Runs `read` with partial reads allowed. The result is marked as partial if any read was partial.
    pub(crate) async fn allow_partial<T, F: Future<Output = Result<T, Error>>>(
        self,
        read: impl FnOnce(Traces) -> F,
    ) -> Result<MaybePartial<T>, Error> {
        let first = Arc::new(OnceLock::new());
        let shared = Arc::clone(&first);
        let traces = self.reporting(move |reason| {
            shared.get_or_init(|| reason.to_owned());
        });
        let value = read(traces).await?;
        Ok(MaybePartial::new(value, first.get().cloned()))
    }

    /// Runs a SQL query with the user's permissions.
    ///
    /// # Errors
    /// If the query fails.
    pub async fn sql(&self, sql: String) -> Result<Batches, Error> {
        self.accept(self.rows.rows(sql, self.permissions.clone()).await?)
    }

    async fn scan(&self, scan: SpanScan) -> Result<Batches, Error> {
        self.accept(self.rows.scan(scan, self.permissions.clone()).await?)
    }

    fn accept(&self, rows: Batches) -> Result<Batches, Error> {
        let reason = rows.partial.clone();
        let rows = MaybePartial::new(rows, reason);
        match &self.reporter {
            Some(reporter) => Ok(rows.report(|reason| reporter(reason))),
            None => rows.complete_unless_allowed(),
        }
    }
}
