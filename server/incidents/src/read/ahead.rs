//! Runs each query of a long time range once, instead of once for each of the range's pieces.
//!
//! All pieces ask the same queries, each about times that are four hours later than those of the piece before. So the
//! first piece's query reads on to the times of the last. Its result is a *window*, from which each piece takes the
//! buckets that it asks for.
//!
//! ```text
//! piece   asks for the hours   reads the hours
//! first   0 to 6               0 to 14
//! second  4 to 10              none
//! third   8 to 14              none
//! ```
//!
//! **Invariant.** Reading ahead never changes what a piece gets, and is never needed. A window ends where memory does,
//! so the number of queries follows the size of the results, not the length of the range. If a window cannot be read,
//! the piece's own query runs.
use super::cache::{Cache, copy, times_in};
use super::operations::COUNTED_MAX;
use super::survey::{Survey, covers, hour_of, merged};
use super::warehouse::{Error, NewException, Reply, Rows, SqlForTime, Trouble, Warehouse, normalised, union};
use crate::judge::figures::Micros;
use arrow::array::RecordBatch;
use futures::lock::Mutex;
use metlog_model::table::Table;
use metlog_model::time::HOUR;
use std::collections::HashMap;
use std::ops::Range;

/// The length of a piece, which leaves two of the hours that a judgement reads for comparison.
pub(crate) const PIECE: Micros = 4 * HOUR;
/// The memory for all windows. A new one may take half of what is free.
const BYTES_MAX: usize = 48 << 20;
/// The most rows that the query for a window reads, so that it ends well within a query's time limit.
const ROWS_MAX: u64 = 20_000_000;
/// The assumed size of a result for each row that is read, until the query has run once. No two rows share a bucket.
const BYTES_PER_ROW: f64 = 200.0;
/// The most steps of a query in PromQL.
const STEPS_MAX: Micros = 11_000;
/// No piece asks for a longer time.
const ASKED_MAX: Micros = 12 * HOUR;

/// A wrapper around a warehouse that reads ahead, and that knows which times have no rows.
pub(crate) struct ReadAhead<'w> {
    warehouse: &'w dyn Warehouse,
    survey: &'w Survey,
    /// Held while a window is read, so that the next query knows of it, and of the memory that it leaves.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// How much later than the current piece the last one is.
    left: Micros,
    windows: Vec<Window>,
    /// What is known of each query's results.
    sizes: HashMap<String, Size>,
}

struct Window {
    query: String,
    times: Vec<Range<Micros>>,
    batches: Vec<RecordBatch>,
    bytes: usize,
    /// The [`State::left`] of the last piece for which the window was read.
    left: Micros,
    /// True if the current piece has taken rows from the window.
    is_used: bool,
}

#[derive(Clone, Copy)]
struct Size {
    /// The size of the last result, for each row that was read.
    bytes_per_row: f64,
    /// Lowered whenever a window cannot be read.
    ahead_max: Micros,
}

impl Default for Size {
    fn default() -> Size {
        Size { bytes_per_row: BYTES_PER_ROW, ahead_max: Micros::MAX }
    }
}

/// What a piece asks for.
struct Wanted<'t> {
    /// Identifies the query, apart from its times.
    query: String,
    table: Table,
    times: &'t [Range<Micros>],
    /// The column of the result that says to which time a row belongs.
    column: &'static str,
    /// The most that a window may read beyond `times`.
    ahead_max: Micros,
}

impl Wanted<'_> {
    fn extended(&self, ahead: Micros) -> Vec<Range<Micros>> {
        merged(self.times.iter().map(|time| time.start..time.end + ahead))
    }

    /// Returns the wanted rows of a window.
    fn of(&self, window: &Window) -> Result<Vec<RecordBatch>, Error> {
        let mut batches = Vec::new();
        for batch in &window.batches {
            let at = times_in(batch, self.column)?;
            let is_wanted = |row: usize| self.times.iter().any(|time| time.contains(&at[row]));
            batches.push(copy(batch, is_wanted).map_err(Error::new)?);
        }
        Ok(batches)
    }
}

fn bytes_of(batches: &[RecordBatch]) -> usize {
    let columns = batches.iter().flat_map(RecordBatch::columns);
    columns.map(|column| column.to_data().get_slice_memory_size().unwrap_or_default()).sum()
}

impl State {
    /// Returns by how many whole hours a new window can exceed the wanted times, unless that would serve no piece.
    fn ahead(&self, survey: &Survey, wanted: &Wanted<'_>) -> Option<Micros> {
        let size = self.sizes.get(&wanted.query).copied().unwrap_or_default();
        let bytes_max = BYTES_MAX.saturating_sub(self.windows.iter().map(|window| window.bytes).sum()) / 2;
        let fits = |ahead: &Micros| {
            let rows = survey.count(wanted.table, &wanted.extended(*ahead));
            rows <= ROWS_MAX && rows as f64 * size.bytes_per_row <= bytes_max as f64
        };

        let most = hour_of(self.left.min(size.ahead_max).min(wanted.ahead_max));
        let shorter = std::iter::successors(Some(most), |ahead| Some(hour_of(ahead / 4 * 3)));
        shorter.take_while(|ahead| *ahead >= PIECE).find(fits)
    }

    fn size(&mut self, wanted: &Wanted<'_>) -> &mut Size {
        self.sizes.entry(wanted.query.clone()).or_default()
    }
}

impl<'w> ReadAhead<'w> {
    /// Creates a wrapper that does not read ahead until it is told of a [next piece](Self::next_piece).
    pub(crate) fn new(warehouse: &'w dyn Warehouse, survey: &'w Survey) -> ReadAhead<'w> {
        ReadAhead { warehouse, survey, state: Mutex::default() }
    }

    /// Begins a piece that is `left` earlier than the last, and frees the windows that the pieces have passed.
    pub(crate) fn next_piece(&mut self, left: Micros) {
        let state = self.state.get_mut();
        state.left = left;
        state.windows.retain_mut(|window| std::mem::take(&mut window.is_used) || window.left <= left);
    }

    /// Returns the wanted rows from a window, which `wide` reads if necessary, or else what `exact` reads.
    async fn rows(
        &self,
        wanted: Wanted<'_>,
        wide: impl FnOnce(&[Range<Micros>]) -> Rows<'w>,
        exact: impl FnOnce() -> Rows<'w>,
    ) -> Result<Vec<RecordBatch>, Error> {
        let per_row =
            |bytes: usize, times: &[Range<Micros>]| bytes as f64 / self.survey.count(wanted.table, times).max(1) as f64;

        let mut state = self.state.lock().await;
        let has_all = |window: &&mut Window| window.query == wanted.query && covers(&window.times, wanted.times);
        if let Some(window) = state.windows.iter_mut().find(has_all) {
            window.is_used = true;
            return wanted.of(window);
        }

        let has_start = |held: &Range<Micros>| wanted.times.iter().any(|time| held.contains(&time.start));
        state.windows.retain(|window| window.query != wanted.query || !window.times.iter().any(has_start));
        if let Some(ahead) = state.ahead(self.survey, &wanted) {
            let times = wanted.extended(ahead);
            if let Ok(read) = wide(&times).await {
                let own = |batch: &RecordBatch| copy(&normalised(batch)?, |_| true).map_err(Error::new);
                let batches: Vec<RecordBatch> = read.iter().map(own).collect::<Result<_, _>>()?;
                let bytes = bytes_of(&batches);
                state.size(&wanted).bytes_per_row = per_row(bytes, &times);
                let left = state.left - ahead;
                let window = Window { query: wanted.query.clone(), times, batches, bytes, left, is_used: true };
                let rows = wanted.of(&window);
                state.windows.push(window);
                return rows;
            }
            state.size(&wanted).ahead_max = ahead / 4;
        }
        drop(state);

        let batches = exact().await?;
        // A result that was cut off does not say how large the whole one is.
        if batches.iter().map(RecordBatch::num_rows).sum::<usize>() != COUNTED_MAX {
            self.state.lock().await.size(&wanted).bytes_per_row = per_row(bytes_of(&batches), wanted.times);
        }
        Ok(batches)
    }
}

impl Warehouse for ReadAhead<'_> {
    fn query(&self, sql: String) -> Rows<'_> {
        self.warehouse.query(sql)
    }

    fn may_have_rows(&self, table: Table, times: &[Range<Micros>]) -> bool {
        self.survey.may_have_rows(table, times)
    }

    fn query_or_buckets<'q>(
        &'q self,
        exact: String,
        table: Table,
        times: &'q [Range<Micros>],
        sql: SqlForTime<'q>,
    ) -> Rows<'q> {
        let wanted = Wanted { query: sql(&(0..HOUR)), table, times, column: "at", ahead_max: Micros::MAX };
        let wide = move |times: &[Range<Micros>]| self.warehouse.query(union(times, sql));
        Box::pin(self.rows(wanted, wide, move || self.warehouse.query(exact)))
    }

    fn promql(&self, expression: String, first: Micros, last: Micros, step: Micros) -> Rows<'_> {
        Box::pin(async move {
            let looked_at = first - HOUR..last + 1;
            if !self.may_have_rows(Table::Samples, std::slice::from_ref(&looked_at)) {
                return Ok(Vec::new());
            }

            // Each earlier day has a query of its own. Its window ends where that of a later day can take over.
            let query = format!("{step}\n{expression}");
            let state = self.state.lock().await;
            let held = state.windows.iter().filter(|window| window.query == query).flat_map(|window| &window.times);
            let gaps = held.filter(|time| time.start > first).map(|time| time.start + ASKED_MAX - last);
            let ahead_max = gaps.fold(first + STEPS_MAX * step - last, Micros::min);
            drop(state);

            let time = first..last + 1;
            let times = std::slice::from_ref(&time);
            let wanted = Wanted { query, table: Table::Samples, times, column: "time", ahead_max };
            let until = |last: Micros| self.warehouse.promql(expression.clone(), first, last, step);
            self.rows(wanted, |times| until(times[0].end - 1), || until(last)).await
        })
    }

    fn cache(&self) -> Option<&Cache> {
        self.warehouse.cache()
    }

    fn cache_of_past(&self) -> Option<(&Cache, String)> {
        self.warehouse.cache_of_past()
    }

    fn is_partial(&self) -> bool {
        self.warehouse.is_partial()
    }

    fn may_see(&self, service: &str) -> bool {
        self.warehouse.may_see(service)
    }

    fn new_exception(&self, trouble: Trouble, time: Range<Micros>, start: Micros) -> Reply<'_, Option<NewException>> {
        self.warehouse.new_exception(trouble, time, start)
    }
}
