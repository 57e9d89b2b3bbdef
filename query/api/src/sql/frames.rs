//! The framed result format, for clients that show rows as they arrive: JSON lines, each with one key.
//!
//! - `{"schema": [{"name", "type", "nullable"}, …]}`, first;
//! - `{"rows": [[…], …]}`, as soon as there are rows;
//! - `{"progress": {…}}`, while the query runs: `seconds`, `rows`, and `read`, the amounts of stored data that were
//!   scanned and skipped. `read` is null for a user who may see only some of the rows;
//! - `{"done": {…, "partial"}}` or `{"error": {"kind", "message", "line", "column"}}`, last. A result that ends with
//!   neither was cut off. `done` has the same counts as `progress`. Its `partial` is null, or the reason why rows may
//!   be missing.
use super::negotiate::FRAMES_TYPE;
use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use arrow::error::ArrowError;
use axum::body::{Body, Bytes};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::stream;
use metlog_engine::Pool;
use metlog_engine::Scanned;
use metlog_engine::output::frames::{rows_line, schema_line};
use metlog_engine::{Query, Streamed};
use metlog_read::error::{Error, ErrorKind};
use metlog_read::permissions::Permissions;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

/// How often progress is reported.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum rows per line.
const ROWS_AT_ONCE: usize = 1_024;

/// Starts a query and streams its lines. Dropping the response cancels the query.
///
/// # Errors
/// If the query fails before its first rows. A later failure becomes an `error` line.
pub(super) async fn respond(pool: &Arc<Pool>, query: Query) -> Result<Response, Error> {
    let began = Instant::now();
    let permissions = query.permissions.clone();
    let (sender, progress) = watch::channel(Scanned::default());
    let mut partial = None;
    let streamed = pool.query_stream(query, sender).await?.report(|reason| partial = Some(reason.to_owned()));
    let mut ticks = interval(PROGRESS_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks.reset();
    let schema = line(&schema_line(&streamed.schema));
    let frames = Frames { streamed, partial, permissions, progress, ticks, began, rows: 0 };
    let rest = stream::unfold(Some(frames), |frames| async {
        let (text, rest) = frames?.next().await;
        Some((Ok::<Bytes, Infallible>(Bytes::from(text)), rest))
    });
    let lines = futures::StreamExt::chain(stream::iter([Ok(Bytes::from(schema))]), rest);
    Ok(([(header::CONTENT_TYPE, FRAMES_TYPE)], Body::from_stream(lines)).into_response())
}

/// Responds with all lines of a complete result that is in memory.
pub(super) fn whole(schema: &Schema, batches: &[RecordBatch]) -> Result<Response, ArrowError> {
    let mut text = line(&schema_line(schema));
    for batch in batches {
        text.extend(rows_lines(batch)?);
    }
    let rows: usize = batches.iter().map(RecordBatch::num_rows).sum();
    text.extend(line(&json!({"done": {"rows": rows, "read": null, "partial": null}})));
    Ok(([(header::CONTENT_TYPE, FRAMES_TYPE)], text).into_response())
}

fn rows_lines(batch: &RecordBatch) -> Result<Vec<u8>, ArrowError> {
    let mut text = Vec::new();
    for start in (0..batch.num_rows()).step_by(ROWS_AT_ONCE) {
        text.extend(rows_line(&batch.slice(start, ROWS_AT_ONCE.min(batch.num_rows() - start)))?);
    }
    Ok(text)
}

struct Frames {
    streamed: Streamed,
    partial: Option<String>,
    permissions: Permissions,
    progress: watch::Receiver<Scanned>,
    ticks: Interval,
    began: Instant,
    rows: usize,
}

impl Frames {
    /// Waits for rows or the next progress tick, and returns the lines to send. Also returns `self` for the next call,
    /// or `None` after the last line.
    async fn next(mut self) -> (Vec<u8>, Option<Frames>) {
        let next = tokio::select! {
            next = self.streamed.next() => next,
            _ = self.ticks.tick() => {
                let text = line(&json!({"progress": self.counts()}));
                return (text, Some(self));
            }
        };
        match next.and_then(|batch| batch.map(|batch| self.lines(&batch)).transpose()) {
            Ok(Some(text)) => (text, Some(self)),
            Ok(None) => {
                let mut done = self.counts();
                done["partial"] = json!(self.partial);
                (line(&json!({ "done": done })), None)
            }
            Err(error) => (line(&error.to_json()), None),
        }
    }

    fn lines(&mut self, batch: &RecordBatch) -> Result<Vec<u8>, Error> {
        let unwritable = |error| Error::new(ErrorKind::Sql, format!("the result cannot be written as JSON: {error}"));
        let text = rows_lines(batch).map_err(unwritable)?;
        self.rows += batch.num_rows();
        Ok(text)
    }

    fn counts(&self) -> Value {
        let seconds = (self.began.elapsed().as_secs_f64() * 1e3).round() / 1e3;
        // Scan statistics would leak information about rows that a restricted user may not see.
        let read = (!self.permissions.is_restricted()).then(|| *self.progress.borrow());
        json!({"seconds": seconds, "rows": self.rows, "read": read})
    }
}

fn line(value: &Value) -> Vec<u8> {
    format!("{value}\n").into_bytes()
}
