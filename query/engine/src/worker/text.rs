//! Serialises a query's result in the worker process, and sends it to the server in frames.
//!
//! Short output is held back until it is complete, unless the query asks for its first rows immediately. While nothing
//! has been sent, an error can still replace the output, and a query that has failed can start over.
use super::frame::{Frame, FrameKind};
use super::messages::{Begin, Query};
use super::remote::Channel;
use crate::engine::result::{ResultRows, Step};
use crate::error::{Error, ErrorKind};
use crate::memory::size_text;
use crate::output::buffer::OutputBuffer;
use crate::output::{Format, Writer, batch_bytes};
use crate::scan::store::Gaps;
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use std::io;

/// A result up to this size is complete before its first byte is sent, unless the query asks for its first rows
/// immediately.
pub(crate) const HEAD_BYTES_MAX: usize = 4 << 20;

/// Result bytes per frame.
const CHUNK_BYTES: usize = 128 << 10;

/// The most rows that are serialised at a time.
const ROWS_AT_ONCE: usize = 1_024;
/// The approximate limit on the size of the rows that are serialised at a time.
const BYTES_AT_ONCE: usize = 1 << 20;

/// Serialises the rows of a query, and sends the output to the server.
///
/// # Errors
/// If the query fails, or if a result that must be complete before sending exceeds `bytes_max`.
pub(crate) async fn write(
    mut result: ResultRows,
    query: &Query,
    bytes_max: usize,
    line: &Channel,
) -> Result<(), Error> {
    if !query.is_whole {
        result = result.into_export();
    }
    let format = query.format();
    let held_max = match (query.is_whole, query.is_live) {
        (true, _) => bytes_max,
        (false, true) => 0,
        (false, false) => HEAD_BYTES_MAX,
    };
    let mut response = ResponseWriter {
        line,
        gaps: result.gaps().clone(),
        held_max,
        is_whole: query.is_whole,
        is_live: query.is_live,
        has_begun: false,
        partial: None,
        text: Vec::new(),
    };
    let mut buffer = OutputBuffer::default();
    let unwritable = |error| unwritable(&error, format);
    let mut writer = Writer::new(format, &result.schema(), buffer.clone()).map_err(unwritable)?;
    if query.is_live {
        // Send the columns before there are any rows.
        response.push(buffer.take()).await?;
    }
    while let Some(step) = result.step().await {
        // A step without rows (`Step::StartedOver`) means that the query has failed, and has started over. The output
        // so far must then be discarded.
        let Step::Rows(batch) = step? else {
            response.gaps = result.gaps().clone();
            // A query starts over only before a row is sent. So a response that has begun has sent only the column
            // names and types, which stay valid.
            if !response.has_begun {
                response.text.clear();
                buffer = OutputBuffer::default();
                writer = Writer::new(format, &result.schema(), buffer.clone()).map_err(unwritable)?;
            }
            continue;
        };
        for slice in slices(&batch) {
            writer.write(&slice).map_err(unwritable)?;
            response.push(buffer.take()).await?;
        }
        if response.has_begun {
            result.note_rows_sent();
        }
    }
    writer.finish().map_err(unwritable)?;
    response.push(buffer.take()).await?;
    response.finish().await
}

fn slices(batch: &RecordBatch) -> impl Iterator<Item = RecordBatch> + use<> {
    let batch = batch.clone();
    let rows = (batch.num_rows() * BYTES_AT_ONCE / batch_bytes(&batch).max(1)).clamp(1, ROWS_AT_ONCE);
    let starts = (0..batch.num_rows()).step_by(rows);
    starts.map(move |start| batch.slice(start, rows.min(batch.num_rows() - start)))
}

fn unwritable(error: &ArrowError, format: Format) -> Error {
    Error::new(ErrorKind::Sql, format!("the result cannot be written as {}: {error}", format.name()))
}

/// Buffers serialised output, and sends the output to the server in frames.
struct ResponseWriter<'a> {
    line: &'a Channel,
    /// The record of what the query could not read.
    gaps: Gaps,
    /// The most bytes that are held back before the result begins.
    held_max: usize,
    /// True if the result must be complete before it is sent. Exceeding `held_max` is then an error.
    is_whole: bool,
    /// True if text is sent without waiting for more.
    is_live: bool,
    has_begun: bool,
    /// Why the result was partial when it began, if it was. The client is told this only at the beginning, so the query
    /// fails if other rows turn out to be unreadable later.
    partial: Option<String>,
    text: Vec<u8>,
}

impl ResponseWriter<'_> {
    async fn push(&mut self, more: Vec<u8>) -> Result<(), Error> {
        if self.text.is_empty() {
            self.text = more;
        } else {
            self.text.extend_from_slice(&more);
        }
        if !self.has_begun && self.text.len() <= self.held_max {
            return Ok(());
        }
        if self.is_whole {
            let message = format!(
                "the result cannot be streamed here, and is larger than `query.memory` ({}): raise that, or add LIMIT",
                size_text(self.held_max as u64)
            );
            return Err(Error::new(ErrorKind::Limit, message));
        }
        if !self.has_begun {
            self.begin(None).await?;
        }
        if self.is_live || self.text.len() >= CHUNK_BYTES { self.flush().await } else { Ok(()) }
    }

    async fn finish(mut self) -> Result<(), Error> {
        if !self.has_begun {
            self.begin(Some(self.text.len() as u64)).await?;
        }
        // Fail if rows are missing for a reason that the client was not told at the beginning. The opposite is fine: a
        // result may begin as partial and end complete, if the query started over and read everything the second time.
        if let Some(reason) = self.gaps.reason().filter(|reason| Some(reason) != self.partial.as_ref()) {
            let message = "the store or a listener failed while the result was being sent: run the query again";
            return Err(Error::new(ErrorKind::Storage, format!("{message} ({reason})")));
        }
        self.flush().await
    }

    async fn begin(&mut self, length: Option<u64>) -> Result<(), Error> {
        self.has_begun = true;
        self.partial = self.gaps.reason();
        let begin = Begin { length, partial: self.partial.clone() };
        let begin = Frame::json(FrameKind::Begin, 0, &begin).map_err(gone)?;
        self.line.send(begin).await.map_err(gone)
    }

    async fn flush(&mut self) -> Result<(), Error> {
        for chunk in std::mem::take(&mut self.text).chunks(CHUNK_BYTES) {
            self.line.send(Frame::new(FrameKind::Body, 0, chunk.to_vec())).await.map_err(gone)?;
        }
        Ok(())
    }
}

/// Converts a failure of the channel. Nobody will see this error, since the server is gone.
pub(super) fn gone(error: io::Error) -> Error {
    Error::new(ErrorKind::Internal, format!("the server is gone: {error}"))
}
