//! The request for hot rows, and the code that answers it.
//!
//! A query usually runs in a worker process, while the hot rows are in the memory of the server that started the
//! worker. The server copies only the wanted columns of the matching rows. A reply is limited in size and time, and
//! says where the next request continues.
use super::missing;
use crate::output::batch_bytes;
use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::{concat_batches, filter_record_batch};
use arrow::error::ArrowError;
use metlog_model::hot::HotRows;
use metlog_model::streams::shared_bytes;
use metlog_model::table::Table;
use metlog_read::hot::CompiledPushdown;
use metlog_read::hot::pushdown::Pushdown;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The approximate size limit for the rows in one reply.
const REPLY_BYTES: usize = 1 << 20;
/// The number of rows that are searched between checks of the reply's limits.
const SLICE_ROWS: usize = 8 * 1024;
/// After this time the server replies with the rows found so far, so that a query that has ended causes no more work.
const SEARCH_TIME_MAX: Duration = Duration::from_millis(50);

/// The position of a row among the batches of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Place {
    pub(crate) batch: usize,
    pub(crate) row: usize,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) table: String,
    /// Indices into the table's columns.
    pub(crate) columns: Vec<usize>,
    /// The conditions that the rows must meet, and the keys of `fields` that are wanted.
    #[serde(rename = "narrowing")]
    pub(crate) pushdown: Pushdown,
    pub(crate) from: Place,
    /// The search stops before the batch with this index.
    pub(crate) end: usize,
    pub(crate) rows_max: usize,
}

/// The next rows that match a request. `rows` may be empty even if more matches follow.
#[derive(Debug)]
pub(crate) struct HotReply {
    pub(crate) rows: RecordBatch,
    /// Where the next request continues, or `None` if the search is complete.
    pub(crate) next: Option<Place>,
}

impl Request {
    /// Searches the hot rows, starting at `self.from`, until the reply is full or has taken too long. This call blocks.
    pub(crate) fn answer(&self, hot: &HotRows) -> Result<HotReply, ArrowError> {
        let table = Table::from_name(&self.table).ok_or_else(|| missing("table"))?;
        let batches = hot.batches[table].get(..self.end).ok_or_else(|| missing("batch"))?;
        let compiled = CompiledPushdown::new(&self.pushdown);
        let began = Instant::now();
        let mut found = Vec::new();
        let mut rows_left = self.rows_max.max(1);
        let mut bytes_left = REPLY_BYTES;
        let mut place = self.from;
        while let Some(batch) = batches.get(place.batch) {
            let left = batch.num_rows().checked_sub(place.row).ok_or_else(|| missing("row"))?;
            // Avoid slicing a small batch: slicing all columns takes longer than searching one column.
            let slice = match place.row == 0 && left <= SLICE_ROWS {
                true => Cow::Borrowed(batch),
                false => Cow::Owned(batch.slice(place.row, left.min(SLICE_ROWS))),
            };
            let matches = compiled.select(&slice);
            let count = matches.count_set_bits();
            let mut searched = slice.num_rows();
            if count > 0 {
                let rows =
                    filter_record_batch(&slice.project(&self.columns)?, &BooleanArray::new(matches.clone(), None))?;
                let rows = Request::first_rows(&rows.slice(0, count.min(rows_left)), &compiled)?;
                // If not all matches fit in the reply, the next request continues at the first match that was left out.
                searched = matches.set_indices().nth(rows.num_rows()).unwrap_or(searched);
                rows_left -= rows.num_rows();
                bytes_left = bytes_left.saturating_sub(batch_bytes(&rows));
                found.push(rows);
            }
            place = match searched < left {
                true => Place { row: place.row + searched, ..place },
                false => Place { batch: place.batch + 1, row: 0 },
            };
            if searched < slice.num_rows() || rows_left == 0 || bytes_left == 0 || began.elapsed() > SEARCH_TIME_MAX {
                break;
            }
        }
        let rows = match found.as_slice() {
            [only] => only.clone(),
            _ => concat_batches(&Arc::new(table.schema().project(&self.columns)?), &found)?,
        };
        Ok(HotReply { rows, next: (place.batch < batches.len()).then_some(place) })
    }

    /// Returns as many leading rows as fit in a reply, but at least one.
    ///
    /// In memory, the fields that many rows have in common are stored once, as a stream. In a reply, each row has its
    /// own copy of these fields, so the rows grow.
    fn first_rows(rows: &RecordBatch, compiled: &CompiledPushdown) -> Result<RecordBatch, ArrowError> {
        let within_reply = |mut rows: RecordBatch| {
            // Even an empty slice holds all the streams of the batch, so allow for that overhead.
            let limit = REPLY_BYTES + batch_bytes(&rows.slice(0, 0));
            while rows.num_rows() > 1 && batch_bytes(&rows) + shared_bytes(&rows) > limit {
                rows = rows.slice(0, rows.num_rows().div_ceil(2));
            }
            rows
        };
        // Copying all shared fields into the rows is costly, so normally estimate the size, drop the rows that do not
        // fit, and then copy. But the estimate counts all shared fields, and is far too high if the query wants only
        // some keys of `fields`. In that case, copy first and measure afterwards.
        match compiled.trims_fields(rows) {
            true => compiled.finish(rows).map(within_reply),
            false => compiled.finish(&within_reply(rows.clone())),
        }
    }
}
