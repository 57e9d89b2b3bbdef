//! Row ordering, expressed as runs of rows that are already contiguous.
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::TimestampMicrosecondType;
use arrow::error::ArrowError;
use arrow::row::{Row, RowConverter, SortField};
use hashbrown::HashMap;
use metlog_model::time::Hour;
use metlog_store::parquet::ORDER;
use std::ops::Range;

/// Rows that are consecutive both in their batch and in sort order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    /// A place among the batches.
    pub batch: usize,
    /// Places in that batch.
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

/// One run per batch and hour.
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

/// Splits runs into parts of `rows_max` rows, and a rest.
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

/// The rank of every row's sort key among the distinct keys of a table's batches.
///
/// Keys such as service and operation repeat, so only the few distinct ones are compared; rows are sorted as numbers.
pub struct Ranks {
    /// The ranks, by batch and row.
    ranks: Vec<Vec<u32>>,
    /// The order ends with the time column. It is left out of the key, since [`by_time`] has sorted by it already.
    ends_with_time: bool,
}

impl Ranks {
    /// Ranks rows by `columns`, first to last, ascending, nulls last. There must be a column other than `time`.
    ///
    /// # Errors
    /// If a column is missing, or its type has no order.
    pub fn new(batches: &[RecordBatch], columns: &[&str], time: &str) -> Result<Ranks, ArrowError> {
        let ends_with_time = columns.last() == Some(&time);
        let Some(schema) = batches.first().map(RecordBatch::schema) else {
            return Ok(Ranks { ranks: Vec::new(), ends_with_time });
        };
        let columns = &columns[..columns.len() - usize::from(ends_with_time)];
        let columns = columns.iter().map(|name| schema.index_of(name)).collect::<Result<Vec<_>, _>>()?;
        let field = |at: &usize| SortField::new_with_options(schema.field(*at).data_type().clone(), ORDER);
        let converter = RowConverter::new(columns.iter().map(field).collect())?;
        let mut ids: HashMap<Vec<u8>, u32> = HashMap::new();
        let mut ranks: Vec<Vec<u32>> = Vec::with_capacity(batches.len());
        for batch in batches {
            let keys = converter.convert_columns(batch.project(&columns)?.columns())?;
            let id = |key: Row<'_>| {
                let next = ids.len() as u32;
                *ids.entry_ref(key.data()).or_insert(next)
            };
            ranks.push(keys.iter().map(id).collect());
        }
        let mut distinct: Vec<_> = ids.into_iter().collect();
        distinct.sort_unstable();
        let mut rank_of_id = vec![0; distinct.len()];
        distinct.iter().enumerate().for_each(|(rank, (_, id))| rank_of_id[*id as usize] = rank as u32);
        ranks.iter_mut().flatten().for_each(|id| *id = rank_of_id[*id as usize]);
        Ok(Ranks { ranks, ends_with_time })
    }

    /// Sorts rows that [`by_time`] has ordered. Rows with equal keys stay in the order of the batches.
    pub fn sort(&self, runs: &[Run]) -> Vec<Run> {
        let places = runs.iter().flat_map(|run| run.rows.clone().map(|row| (run.batch, row)));
        let mut rows: Vec<_> = places.map(|(batch, row)| (self.ranks[batch][row], batch as u32, row as u32)).collect();
        match self.ends_with_time {
            true => rows.sort_by_key(|(rank, ..)| *rank),
            false => rows.sort_unstable(),
        }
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
