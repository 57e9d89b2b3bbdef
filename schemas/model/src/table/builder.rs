//! Row builders that produce batches, one per table.
//!
//! A [compact](crate::streams) batch holds the values that many rows share only once, so some of its columns have other
//! types than in the table's schema.
use super::{Table, TableMap};
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use std::any::Any;
use std::fmt::Debug;

/// A type-erased row builder for one table.
pub trait RowBuilder: Any + Send + Debug {
    /// The number of finished rows.
    fn len(&self) -> usize;

    /// True if there are no finished rows.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes of text in the rows, as a measure of the batch's size.
    fn text_bytes(&self) -> usize;

    /// Starts a journal record, and resets the limits that apply per record. No limit may apply per batch, because a
    /// replay of the journal ends batches at different rows.
    fn begin_record(&mut self) {}

    /// Drains the rows into one batch with the table's schema.
    ///
    /// # Errors
    /// Only if Arrow refuses the columns, which would be a bug.
    fn finish(&mut self) -> Result<RecordBatch, ArrowError>;

    /// Drains the rows into one batch, which may be compact.
    fn finish_compact(&mut self) -> Result<RecordBatch, ArrowError> {
        self.finish()
    }

    /// The memory of what the builder remembers from one batch to the next.
    fn cache_bytes(&self) -> usize {
        0
    }

    /// Lowers the limit of [`RowBuilder::cache_bytes`], from the end of the batch on. The limit affects no row.
    fn limit_cache(&mut self, _bytes_max: usize) {}
}

/// A row builder for a statically known table.
pub trait TableRows: RowBuilder + Default {
    /// The table whose rows this type builds.
    const TABLE: Table;
}

/// One row builder for each table.
#[derive(Debug)]
pub struct Builders(TableMap<Box<dyn RowBuilder>>);

impl Default for Builders {
    fn default() -> Self {
        Builders(TableMap::of(Table::builder))
    }
}

impl Builders {
    /// The builder of type `B`. The lookup is cheap, but is better done once per datagram than once per row.
    #[inline]
    pub fn of<B: TableRows>(&mut self) -> &mut B {
        let builder: &mut dyn Any = &mut **self.0.get_mut(B::TABLE);
        match builder.downcast_mut() {
            Some(builder) => builder,
            None => unreachable!("a test sees to it that each table is built by its own rows"),
        }
    }

    /// Starts a journal record in every builder, which resets the limits that apply per record.
    pub fn begin_record(&mut self) {
        for (_, builder) in self.0.iter_mut() {
            builder.begin_record();
        }
    }

    /// The number of rows across all tables.
    pub fn len(&self) -> usize {
        self.0.iter().map(|(_, builder)| builder.len()).sum()
    }

    /// True if no table has any rows.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|(_, builder)| builder.is_empty())
    }

    /// The bytes of text in all builders, as a measure of their size.
    pub fn text_bytes(&self) -> usize {
        self.0.iter().map(|(_, builder)| builder.text_bytes()).sum()
    }

    /// The sum of [`RowBuilder::cache_bytes`].
    pub fn cache_bytes(&self) -> usize {
        self.0.iter().map(|(_, builder)| builder.cache_bytes()).sum()
    }

    /// Limits the memory that each builder keeps from one batch to the next.
    pub fn limit_caches(&mut self, bytes_max: usize) {
        for (_, builder) in self.0.iter_mut() {
            builder.limit_cache(bytes_max);
        }
    }

    /// Drains the rows into batches; `None` for a table without rows.
    ///
    /// # Errors
    /// Only if Arrow refuses the columns, which would be a bug.
    pub fn batches(&mut self) -> Result<TableMap<Option<RecordBatch>>, ArrowError> {
        self.drain(|builder| builder.finish())
    }

    /// Drains the rows into batches, which may be compact; `None` for a table without rows.
    pub fn compact_batches(&mut self) -> Result<TableMap<Option<RecordBatch>>, ArrowError> {
        self.drain(|builder| builder.finish_compact())
    }

    fn drain(
        &mut self,
        finish: fn(&mut dyn RowBuilder) -> Result<RecordBatch, ArrowError>,
    ) -> Result<TableMap<Option<RecordBatch>>, ArrowError> {
        let mut batches = TableMap::default();
        for (table, builder) in self.0.iter_mut().filter(|(_, builder)| !builder.is_empty()) {
            batches[table] = Some(finish(&mut **builder)?);
        }
        Ok(batches)
    }
}
