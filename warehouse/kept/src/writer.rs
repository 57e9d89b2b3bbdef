//! Stores the results of a report.
use crate::column::Column;
use crate::error::{Error, Result};
use crate::record::{Record, Records, Terms};
use crate::view::View;
use crate::{Kept, Period, SCHEMA, object, table_name, until_unopposed};
use arrow::array::{ArrayRef, RecordBatch, TimestampMicrosecondArray};
use arrow::datatypes::{Schema, SchemaRef};
use bytes::Bytes;
use metlog_runtime::boxed;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The largest object of a period.
const OBJECT_BYTES_MAX: usize = 64 << 20;

/// Writes results of one report. Any number of writers may work on a table.
#[derive(Debug)]
pub struct Writer {
    kept: Kept,
    report: String,
    terms: Terms,
    /// The newest record that has been read, and its version.
    record: Record,
    version: u64,
    /// The record's number of erasures when the writer was opened.
    erasures: u64,
    /// Each stored period with its `dt`, by its start.
    periods: BTreeMap<i64, (Period, String)>,
}

impl Kept {
    /// Opens a writer for a report's table. Open it before the report runs, so that it notices any erasure meanwhile.
    ///
    /// # Errors
    /// If the store fails, or the table's record is damaged.
    #[boxed]
    pub async fn writer(&self, report: &str, terms: Terms) -> Result<Writer> {
        let view = View::from_record(&self.storage, report).await?;
        Ok(Writer {
            kept: self.clone(),
            report: report.to_owned(),
            terms,
            periods: view.periods().map(|(period, day)| (period.start, (period, day.to_owned()))).collect(),
            version: view.records.newest(),
            erasures: view.record.erasures,
            record: view.record,
        })
    }

    /// Gives a report's table new terms without waiting for the next result. Does nothing if there is no table.
    ///
    /// # Errors
    /// If the store fails, or the table is another report's.
    #[boxed]
    pub async fn declare(&self, report: &str, terms: &Terms) -> Result<()> {
        let mut writer = self.writer(report, terms.clone()).await?;
        if writer.version > 0 {
            until_unopposed!(writer.declare(&[]).await)?;
        }
        Ok(())
    }
}

impl Writer {
    /// True if the table had this period when the writer was opened, or has got it from this writer.
    pub fn has(&self, period: Period) -> bool {
        self.periods.get(&period.start).is_some_and(|(stored, _)| *stored == period)
    }

    /// Stores the result of a period in place of any earlier one, without the rows that were erased from the table.
    /// Returns the number of rows stored.
    ///
    /// # Errors
    /// If the store fails, or the result does not fit the table. After [`Error::Erased`], compute it again for a new
    /// writer.
    #[boxed]
    pub async fn put(&mut self, period: Period, schema: &Schema, batches: &[RecordBatch]) -> Result<u64> {
        let table = table_name(&self.report);
        let day = match self.periods.range(..period.end).next_back() {
            Some((_, (stored, day))) if *stored == period => day.clone(),
            Some((_, (stored, _))) if stored.end > period.start => {
                return Err(Error::Overlap { table, stored: *stored });
            }
            _ => period.day_in(&self.terms.zone)?,
        };

        let columns = [vec![Column::period(&self.terms.zone)], Column::from_result(schema)?].concat();
        let schema = Arc::new(Schema::new(Vec::from_iter(columns.iter().map(Column::field))));
        let convert = |rows: &RecordBatch| self.record.without_erased(with_period(rows, period, &schema)?);
        let batches = batches.iter().map(convert).collect::<Result<Vec<_>>>()?;
        let bytes = object::encode(&schema, &batches, &[])?;
        if bytes.len() > OBJECT_BYTES_MAX {
            return Err(Error::TooLarge);
        }

        let records = until_unopposed!(self.declare(&columns).await)?;
        self.check_erasures()?;
        self.kept.storage.put(&format!("{SCHEMA}/{table}/{}", period.key(&day)), bytes).await?;
        self.kept.storage.put(&records.new_marker_key(), Bytes::new()).await?;
        self.periods.insert(period.start, (period, day));

        // An erasure that began during the upload has not seen this object.
        until_unopposed!(self.refresh().await)?;
        self.check_erasures()?;
        Ok(object::row_count(&batches))
    }

    /// Settles the table after a series of results, which makes its queries fast.
    ///
    /// # Errors
    /// If the store fails. The results are kept all the same.
    #[boxed]
    pub async fn finish(&self) -> Result<()> {
        self.kept.settle(&self.report).await
    }

    fn check_erasures(&self) -> Result<()> {
        if self.record.erasures == self.erasures { Ok(()) } else { Err(Error::Erased) }
    }

    /// Reads the record again if it has changed.
    async fn refresh(&mut self) -> Result<Records> {
        let records = Records::list(&self.kept.storage, &table_name(&self.report)).await?;
        if records.newest() != self.version {
            self.record = records.read(records.newest()).await?;
            self.version = records.newest();
        }
        Ok(records)
    }

    /// Makes the record have the writer's terms and these columns.
    async fn declare(&mut self, columns: &[Column]) -> Result<Records> {
        let records = self.refresh().await?;
        let mut definition = self.record.definition.clone();
        definition.adopt(&self.report, &self.terms, self.version > 0 || !self.periods.is_empty())?;
        definition.add_columns(columns)?;
        if definition != self.record.definition {
            let mut record = self.record.clone();
            record.definition = definition;
            records.commit(&record).await?;
        }
        Ok(records)
    }
}

/// Converts rows of a result to `schema`, which has `period` and then a column for each of theirs.
fn with_period(rows: &RecordBatch, period: Period, schema: &SchemaRef) -> Result<RecordBatch> {
    let starts: ArrayRef =
        Arc::new(TimestampMicrosecondArray::from_value(period.start, rows.num_rows()).with_timezone("UTC"));
    let columns = [&starts].into_iter().chain(rows.columns()).zip(schema.fields());
    let columns = columns.map(|(values, field)| object::cast(values, field)).collect::<Result<_>>()?;
    object::batch(schema, columns, rows.num_rows())
}
