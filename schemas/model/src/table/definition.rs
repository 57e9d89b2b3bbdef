//! The definition of a table: columns with their descriptions and encodings, and the order of rows.
//!
//! A definition also says how the table's rows enter the ledger. A Parquet *leaf* is a column of primitive values: a
//! map of strings, for example, has one leaf for its keys and one for its values.
use arrow::datatypes::{DataType, Field, Fields, Schema, SchemaRef};
use std::sync::Arc;

/// The partition columns that every table has besides its own. Their values come from Hive paths and are not stored in
/// files.
pub const PARTITION_COLUMNS: [(&str, DataType); 2] = [("dt", DataType::Utf8), ("hour", DataType::Int32)];

/// How a Parquet leaf column is encoded, which determines how readers can skip data. *Bounds* are the minimum and
/// maximum that Parquet stores for each page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColumnEncoding {
    /// A timestamp or a duration: delta encoding, which is small in sorted rows, and per-page bounds.
    Time,
    /// Few distinct values, queried by equality: a dictionary, per-page bounds, and a small Bloom filter.
    Label,
    /// Mostly unique values, queried by equality: no dictionary, and a Bloom filter sized for one value per row in the
    /// row group.
    Id,
    /// Values that repeat a few times, such as trace ids, queried by equality: a dictionary while it pays off, and a
    /// Bloom filter sized for one value per row in the row group.
    Key,
    /// Few distinct values, or many repeated ones: a dictionary, and no bounds.
    Word,
    /// Text or bytes that rarely repeat: no dictionary and no bounds.
    Text,
    /// A number: a dictionary while it pays off, and per-page bounds.
    Number,
}

/// A column: its type, encoding and description.
#[derive(Debug, Clone)]
pub struct Column {
    /// Name, type, and whether it may be null.
    pub field: Field,
    /// The encoding of each Parquet leaf, depth first: one for a primitive type, more for nested types.
    pub lays: &'static [ColumnEncoding],
    /// The column's description, as a line of Markdown.
    pub meaning: &'static str,
}

impl Column {
    /// A non-nullable column.
    pub fn new(name: &str, r#type: DataType, lays: &'static [ColumnEncoding], meaning: &'static str) -> Column {
        Column { field: Field::new(name, r#type, false), lays, meaning }
    }

    /// The same column, nullable.
    #[must_use]
    pub fn or_null(mut self) -> Column {
        self.field = self.field.with_nullable(true);
        self
    }
}

/// Who owns a row, so that users restricted to some loggers see only their own rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// The logger or service named in this string column.
    Column(&'static str),
    /// The series in the `name` and `tags` columns; see `docs/reference/security.md`.
    Series,
}

/// The definition of a table.
#[derive(Debug)]
pub struct Definition {
    /// What one row is, in a sentence.
    pub row: &'static str,
    /// The table's columns, in order.
    pub columns: Vec<Column>,
    /// A file's sort columns, most significant first: ascending, nulls last. Each has a primitive type.
    pub order: &'static [&'static str],
    /// The columns that identify a row in an error message; by default those of `order`. Not enforced to be unique.
    pub key: &'static [&'static str],
    /// The timestamp column whose hour determines a row's partition.
    pub time: &'static str,
    /// True if the ledger counts each row as one accepted message; false if some rows aggregate values that are counted
    /// elsewhere.
    pub rows_are_facts: bool,
    /// Who owns each row. If unknown, the table is visible only to unrestricted users.
    pub owner: Option<Owner>,
    /// The columns that identify a series, if the sort order keeps each series' rows together.
    series: Option<&'static [&'static str]>,
    /// False for a table of metadata, whose rows the ledger does not count.
    is_counted: bool,
    schema: SchemaRef,
}

impl Definition {
    /// A table sorted by `order`, whose first column is the partition time unless [`Definition::with_time`] names
    /// another. Each row is a fact.
    pub fn new(row: &'static str, order: &'static [&'static str], columns: Vec<Column>) -> Definition {
        let schema = Schema::new(columns.iter().map(|column| column.field.clone()).collect::<Fields>());
        let time = order.first().copied().unwrap_or_default();
        Definition {
            row,
            columns,
            order,
            key: order,
            time,
            rows_are_facts: true,
            owner: None,
            series: None,
            is_counted: true,
            schema: Arc::new(schema),
        }
    }

    /// Partitions by a column other than the first sort column.
    #[must_use]
    pub fn with_time(mut self, time: &'static str) -> Definition {
        self.time = time;
        self
    }

    /// Sets [`Definition::key`].
    #[must_use]
    pub fn with_key(mut self, key: &'static [&'static str]) -> Definition {
        self.key = key;
        self
    }

    /// Marks the table's rows as aggregates of values that the ledger counts elsewhere.
    #[must_use]
    pub fn of_sums(mut self) -> Definition {
        self.rows_are_facts = false;
        self
    }

    /// Sets [`Definition::owner`].
    #[must_use]
    pub fn owned_by(mut self, owner: Owner) -> Definition {
        self.owner = Some(owner);
        self
    }

    /// Sets [`Definition::series`].
    #[must_use]
    pub(crate) fn with_series(mut self, columns: &'static [&'static str]) -> Definition {
        self.series = Some(columns);
        self
    }

    /// Marks the table's rows as metadata about other rows. The ledger does not count metadata.
    #[must_use]
    pub fn uncounted(mut self) -> Definition {
        self.is_counted = false;
        self.rows_are_facts = false;
        self
    }

    /// The columns that identify a series, if the table's sort order keeps each series' rows together. A merged object
    /// of such a table has a summary with one row per series.
    pub fn series(&self) -> Option<&'static [&'static str]> {
        self.series
    }

    /// The number that the ledger counts for `rows` decoded rows: all of them, or 0 for a table of metadata.
    pub fn counted(&self, rows: u64) -> u64 {
        if self.is_counted { rows } else { 0 }
    }

    /// The table's Arrow schema.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// The encoding of each Parquet leaf, in schema order.
    pub fn encodings(&self) -> impl Iterator<Item = ColumnEncoding> {
        self.columns.iter().flat_map(|column| column.lays.iter().copied())
    }

    /// Another name for [`Definition::encodings`].
    pub fn lays(&self) -> impl Iterator<Item = ColumnEncoding> {
        self.encodings()
    }
}
