//! Sorts rows without moving them. An order is a list of *runs*, ranges of rows that already lie together in a batch.
//!
//! For example, if batch 0 has the times 1, 2 and 5, and batch 1 has 3 and 4, the order by time is three runs: rows 0
//! and 1 of batch 0, both rows of batch 1, and row 2 of batch 0.
use crate::keys::Keys;
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::TimestampMicrosecondType;
use arrow::error::ArrowError;
use metlog_model::time::Hour;
use std::ops::Range;

/// Rows that are consecutive both in their batch and in sort order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    /// The index of the batch.
    pub batch: usize,
    /// The indexes of the rows in that batch.
    pub rows: Range<usize>,
}

/// Stably sorts rows by a timestamp column; each run falls within one hour.
///
/// # Errors
/// If there is no such column.
pub fn by_time(batches: &[RecordBatch], column: &str) -> Result<Vec<(Hour, Run)>, ArrowError> {
    let times: Vec<&[i64]> = batches.iter().map(|rows| times(rows, column)).collect::<Result<_, _>>()?;
    Ok(if is_sorted(&times) { as_they_came(&times) } else { sorted(&times) })
}

/// The values of a timestamp column, in µs.
///
/// # Errors
/// If there is no such column.
pub fn times<'r>(rows: &'r RecordBatch, column: &str) -> Result<&'r [i64], ArrowError> {
    let times = rows.column_by_name(column).and_then(|column| column.as_primitive_opt::<TimestampMicrosecondType>());
    Ok(times.ok_or_else(|| ArrowError::SchemaError(format!("{column} is not a timestamp column")))?.values())
}

fn is_sorted(batches: &[&[i64]]) -> bool {
    let mut last = i64::MIN;
    batches.iter().filter(|times| !times.is_empty()).all(|times| {
        let follows = last <= times[0] && times.is_sorted();
        last = times[times.len() - 1];
        follows
    })
}

/// Returns one run per batch and hour, for rows that are sorted already.
fn as_they_came(batches: &[&[i64]]) -> Vec<(Hour, Run)> {
    let mut runs = Vec::new();
    for (batch, times) in batches.iter().enumerate() {
        let mut start = 0;
        while let Some(first) = times.get(start) {
            let hour = Hour::of(*first);
            let end = start + times[start..].partition_point(|time| Hour::of(*time) == hour);
            runs.push((hour, Run { batch, rows: start..end }));
            start = end;
        }
    }
    runs
}

fn sorted(batches: &[&[i64]]) -> Vec<(Hour, Run)> {
    let rows = batches.iter().map(|times| times.len()).sum();
    let mut order: Vec<(i64, u32, u32)> = Vec::with_capacity(rows);
    for (batch, times) in batches.iter().enumerate() {
        order.extend(times.iter().enumerate().map(|(row, time)| (*time, batch as u32, row as u32)));
    }
    // Stable, and fast on long presorted runs, such as those from a single sender.
    order.sort_by_key(|(time, ..)| *time);
    let mut runs: Vec<(Hour, Run)> = Vec::new();
    for (time, batch, row) in order {
        let hour = Hour::of(time);
        let batch = batch as usize;
        let row = row as usize;
        match runs.last_mut() {
            Some((last, run)) if *last == hour && run.batch == batch && run.rows.end == row => run.rows.end += 1,
            _ => runs.push((hour, Run { batch, rows: row..row + 1 })),
        }
    }
    runs
}

/// Splits runs into parts of `rows_max` rows each, except for the last part.
pub(crate) fn split(runs: &[Run], rows_max: usize) -> Vec<Vec<Run>> {
    let mut parts = Vec::new();
    let mut part = Vec::new();
    let mut room = rows_max;
    for Run { batch, mut rows } in runs.iter().cloned() {
        while !rows.is_empty() {
            let taken = rows.len().min(room);
            part.push(Run { batch, rows: rows.start..rows.start + taken });
            rows.start += taken;
            room -= taken;
            if room == 0 {
                parts.push(std::mem::take(&mut part));
                room = rows_max;
            }
        }
    }
    parts.extend((!part.is_empty()).then_some(part));
    parts
}

/// A row's rank (see [`Ranks`]), the index of its batch, and its index in that batch.
type RankedRow = (u32, u32, u32);

/// For every row of some batches, the *rank* of its sort key: the key's position in the sorted list of distinct keys.
///
/// Keys repeat, for example a span's service and name. So only the few distinct keys are compared, and the rows are
/// then sorted by their ranks.
pub struct Ranks {
    /// The ranks, by batch and row.
    ranks: Vec<Vec<u32>>,
    /// The number of distinct keys.
    distinct: usize,
    /// True if the order ends with the time column. That column is left out of the key, since [`by_time`] has already
    /// sorted by time.
    ends_with_time: bool,
}

impl Ranks {
    /// Ranks rows by `columns`, first to last, ascending, nulls last. There must be a column other than `time`.
    ///
    /// # Errors
    /// If a column is missing, or its type has no order.
    pub fn new(batches: &[RecordBatch], columns: &[&str], time: &str) -> Result<Ranks, ArrowError> {
        let ends_with_time = columns.last() == Some(&time);
        let Some(first) = batches.first() else {
            return Ok(Ranks { ranks: Vec::new(), distinct: 0, ends_with_time });
        };
        let columns = &columns[..columns.len() - usize::from(ends_with_time)];
        let columns = columns.iter().map(|name| first.schema_ref().index_of(name)).collect::<Result<Vec<_>, _>>()?;
        let mut keys = Keys::new(&first.project(&columns)?)?;
        let mut ranks: Vec<Vec<u32>> = Vec::with_capacity(batches.len());
        for batch in batches {
            ranks.push(keys.number_rows(&batch.project(&columns)?)?);
        }
        let rank_of_number = keys.into_ranks();
        for number in ranks.iter_mut().flatten() {
            *number = rank_of_number[*number as usize];
        }
        Ok(Ranks { ranks, distinct: rank_of_number.len(), ends_with_time })
    }

    /// Stably sorts rows by their ranks, with a counting sort.
    fn by_counting(&self, rows: impl Iterator<Item = RankedRow> + Clone) -> Vec<RankedRow> {
        let mut places = vec![0_u32; self.distinct];
        for (rank, ..) in rows.clone() {
            places[rank as usize] += 1;
        }
        let count = places.iter_mut().fold(0, |start, place| start + std::mem::replace(place, start));
        let mut sorted = vec![(0, 0, 0); count as usize];
        for row in rows {
            let place = &mut places[row.0 as usize];
            sorted[*place as usize] = row;
            *place += 1;
        }
        sorted
    }

    /// Sorts rows that [`by_time`] has ordered. Rows with equal keys stay in the order of their times if the table's
    /// order ends with the time column, and are otherwise put in the order of the batches.
    pub fn sort(&self, runs: &[Run]) -> Vec<Run> {
        let places = runs.iter().flat_map(|run| run.rows.clone().map(|row| (run.batch, row)));
        let ranked = places.map(|(batch, row)| (self.ranks[batch][row], batch as u32, row as u32));
        let rows = if self.ends_with_time {
            self.by_counting(ranked)
        } else {
            let mut rows = Vec::from_iter(ranked);
            rows.sort_unstable();
            rows
        };
        let mut sorted: Vec<Run> = Vec::new();
        for (_, batch, row) in rows {
            let batch = batch as usize;
            let row = row as usize;
            match sorted.last_mut() {
                Some(run) if run.batch == batch && run.rows.end == row => run.rows.end += 1,
                _ => sorted.push(Run { batch, rows: row..row + 1 }),
            }
        }
        sorted
    }
}
