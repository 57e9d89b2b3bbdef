//! Erases rows from a table, so that they stay out when a period is computed again or restored.
use crate::column::{DAY, PERIOD};
use crate::error::{Error, Result};
use crate::record::{self, Erased, Record};
use crate::view::View;
use crate::{ATTEMPTS_MAX, Kept, object, table_name};
use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::{filter_record_batch, not};
use arrow::error::ArrowError;
use futures::StreamExt;
use metlog_runtime::boxed;
use std::collections::{BTreeMap, BTreeSet};

/// Selects the rows to erase. It is given rows with the columns of [`View::schema`].
pub trait Selector {
    /// Returns true or false for each row.
    ///
    /// # Errors
    /// If a row cannot be tested.
    fn matches(&self, rows: &RecordBatch) -> std::result::Result<BooleanArray, ArrowError>;

    /// Returns the columns whose values make this one row match.
    fn deciding_columns(&self, row: &RecordBatch) -> BTreeSet<String>;
}

/// What a search of a table has found.
#[derive(Default)]
struct Found {
    rows: u64,
    /// The starts of the periods that have such rows.
    starts: BTreeSet<i64>,
    /// The rows' hashes, by the columns that were hashed.
    hashes: BTreeMap<Vec<String>, BTreeSet<u64>>,
}

impl Kept {
    /// Erases the rows that `selector` matches, and returns their number. `now` is the time of the erasure.
    ///
    /// # Errors
    /// If the store or the selector fails, or a period is missing or damaged.
    #[boxed(?Send)]
    pub async fn erase(&self, name: &str, selector: &dyn Selector, now: i64) -> Result<u64> {
        self.interrupt_writers(name).await?;
        let mut erased_rows = 0;
        for _ in 0..ATTEMPTS_MAX {
            let view = View::from_listing(&self.storage, name).await?;
            let found = find(&view, selector).await?;
            if found.rows == 0 {
                self.settle(name).await?;
                return Ok(erased_rows);
            }

            let at = view.periods().map(|(period, _)| period.end).fold(now, i64::max);
            let remember = |record: &mut Record| {
                record.erasures += 1;
                record.periods.values_mut().for_each(|entry| entry.version = None);
                let hashes = found.hashes.clone().into_iter();
                record.erased.extend(hashes.map(|(columns, hashes)| Erased { at, columns, hashes }));
            };
            record::change(&self.storage, &view.name, &remember).await?;
            erased_rows += found.rows;
            match self.rewrite(&view, found.starts, selector).await {
                Ok(()) | Err(Error::Conflict) => (),
                Err(error) => return Err(error),
            }
        }
        Err(Error::Conflict)
    }

    /// Makes the writers that are open refuse their results, which may be of rows that have been erased since.
    ///
    /// # Errors
    /// If the store fails, or the table's record is damaged.
    #[boxed]
    pub async fn interrupt_writers(&self, name: &str) -> Result<()> {
        if !View::from_record(&self.storage, name).await?.exists() {
            return Ok(());
        }
        record::change(&self.storage, &table_name(name), &|record| record.erasures += 1).await
    }

    /// Replaces the objects of some periods by ones without the matching rows.
    async fn rewrite(&self, view: &View, starts: BTreeSet<i64>, selector: &dyn Selector) -> Result<()> {
        let stored = view.stored_schema();
        let shown = view.schema();
        let mut objects = view.fetch(Vec::from_iter(starts));
        while let Some((start, bytes)) = objects.next().await {
            let mut left = Vec::new();
            for rows in view.decode(start, bytes?, &stored)? {
                left.push(filter_record_batch(&rows, &not(&selector.matches(&view.present(&rows, &shown)?)?)?)?);
            }
            let listed = view.listed.get(&start).ok_or(Error::Conflict)?;
            self.storage.update(listed, object::encode(&stored, &left, &[])?).await?;
        }
        Ok(())
    }
}

async fn find(view: &View, selector: &dyn Selector) -> Result<Found> {
    let stored = view.stored_schema();
    let shown = view.schema();
    let mut found = Found::default();
    let mut objects = view.fetch(view.periods.keys().copied().collect());
    while let Some((start, bytes)) = objects.next().await {
        for rows in view.decode(start, bytes?, &stored)? {
            let rows = view.present(&rows, &shown)?;
            for at in selector.matches(&rows)?.values().set_indices() {
                found.add(start, &rows.slice(at, 1), selector)?;
            }
        }
    }
    Ok(found)
}

impl Found {
    fn add(&mut self, start: i64, row: &RecordBatch, selector: &dyn Selector) -> Result<()> {
        self.rows += 1;
        self.starts.insert(start);

        // Objects have no `dt`, but their period decides it.
        let mut columns = selector.deciding_columns(row);
        if columns.remove(DAY) {
            columns.insert(PERIOD.to_owned());
        }
        // Whoever empties whole periods erases no person, and may want to fill them again.
        if columns.iter().any(|column| column != PERIOD) {
            let columns = Vec::from_iter(columns);
            let hashes = record::hashes(row, &columns)?;
            self.hashes.entry(columns).or_default().extend(hashes);
        }
        Ok(())
    }
}
