//! The identity of a series of `metrics` as one value, by which the compactor sorts and queries look up.
//!
//! A series' *key* is its name, its kind, the key and value of each tag, and its host name, divided by a byte that UTF-8
//! never contains. The host name comes last, so that sorted keys keep the hosts of one route together.
pub mod directory;

use arrow::array::{Array, AsArray, RecordBatch, StringArray};
use arrow::buffer::NullBuffer;
use arrow::datatypes::Int32Type;
use arrow::error::ArrowError;
use std::ops::Range;

/// The name of a column of keys. No stored object has this column.
pub const COLUMN: &str = "series";

const SEPARATOR: u8 = 0xff;
/// Stands for a null text. UTF-8 never contains this byte either.
const NULL: &[u8] = &[0xfe];

/// The key of a series.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SeriesKey<'k>(&'k [u8]);

impl<'k> SeriesKey<'k> {
    /// Views bytes that [`SeriesKey::bytes`] has given.
    pub fn new(bytes: &'k [u8]) -> SeriesKey<'k> {
        SeriesKey(bytes)
    }

    /// Returns bytes that are equal exactly for equal series.
    pub fn bytes(self) -> &'k [u8] {
        self.0
    }

    fn parts(self) -> impl DoubleEndedIterator<Item = &'k [u8]> {
        self.0.split(|byte| *byte == SEPARATOR)
    }

    /// Returns the metric's name.
    pub fn name(self) -> &'k str {
        self.parts().next().and_then(text).unwrap_or_default()
    }

    /// Returns the metric's kind, such as `counter`.
    pub fn kind(self) -> &'k str {
        self.parts().nth(1).and_then(text).unwrap_or_default()
    }

    /// Returns the host name.
    pub fn hostname(self) -> &'k str {
        self.parts().next_back().and_then(text).unwrap_or_default()
    }

    /// Returns the tags in their stored order. A null value, which only other programs write, is empty.
    pub fn tags(self) -> impl Iterator<Item = (&'k str, &'k str)> {
        self.entries().map(|(key, value)| (key, value.unwrap_or_default()))
    }

    /// Like [`SeriesKey::tags`], with null values as they are stored.
    pub fn entries(self) -> impl Iterator<Item = (&'k str, Option<&'k str>)> {
        // The host name is left over, since no value follows it.
        let mut parts = self.parts().skip(2);
        std::iter::from_fn(move || Some((text(parts.next()?).unwrap_or_default(), text(parts.next()?))))
    }
}

fn text(part: &[u8]) -> Option<&str> {
    std::str::from_utf8(part).ok()
}

/// Appends the key that consists of these texts.
fn write_key<'t>(texts: impl Iterator<Item = Option<&'t str>>, key: &mut Vec<u8>) {
    texts.for_each(|text| {
        key.extend_from_slice(text.map_or(NULL, str::as_bytes));
        key.push(SEPARATOR);
    });
    key.pop();
}

fn not_metrics() -> ArrowError {
    ArrowError::SchemaError("these rows are not metrics".to_owned())
}

/// A column of texts, which may be a dictionary array.
#[derive(Clone, Copy)]
pub struct Texts<'b> {
    values: &'b StringArray,
    indexes: Option<&'b [i32]>,
    nulls: Option<&'b NullBuffer>,
}

impl<'b> Texts<'b> {
    /// Views the column `name`.
    ///
    /// # Errors
    /// If the rows have no such column of texts.
    pub fn from_column(rows: &'b RecordBatch, name: &str) -> Result<Texts<'b>, ArrowError> {
        rows.column_by_name(name).and_then(|column| Texts::new(column)).ok_or_else(not_metrics)
    }

    fn new(column: &'b dyn Array) -> Option<Texts<'b>> {
        let (values, indexes) = match column.as_dictionary_opt::<Int32Type>() {
            Some(shared) => (shared.values().as_string_opt()?, Some(&shared.keys().values()[..])),
            None => (column.as_string_opt()?, None),
        };
        Some(Texts { values, indexes, nulls: column.nulls() })
    }

    /// Returns a number that only rows with the same text share; `None` for a null.
    #[inline]
    pub fn number(&self, row: usize) -> Option<usize> {
        let number = self.indexes.map_or(row, |indexes| indexes[row] as usize);
        // The Parquet decoder does not check the indexes into an empty dictionary, which a damaged object may have.
        (number < self.values.len() && self.nulls.is_none_or(|nulls| nulls.is_valid(row))).then_some(number)
    }

    /// Returns a row's text.
    #[inline]
    pub fn get(&self, row: usize) -> Option<&'b str> {
        self.number(row).map(|number| self.values.value(number))
    }
}

/// The column `tags` of a batch.
#[derive(Clone, Copy)]
pub struct Tags<'b> {
    offsets: &'b [i32],
    /// The keys of all rows.
    pub keys: Texts<'b>,
    /// The values of all rows.
    pub values: Texts<'b>,
}

impl<'b> Tags<'b> {
    /// Views the column.
    ///
    /// # Errors
    /// If the rows have no such map of texts.
    pub fn new(rows: &'b RecordBatch) -> Result<Tags<'b>, ArrowError> {
        let maps = rows.column_by_name("tags").and_then(|column| column.as_map_opt()).ok_or_else(not_metrics)?;
        let (keys, values) = Texts::new(maps.keys()).zip(Texts::new(maps.values())).ok_or_else(not_metrics)?;
        Ok(Tags { offsets: maps.value_offsets(), keys, values })
    }

    /// Returns the places of a row's tags in `keys` and `values`.
    #[inline]
    pub fn entries(&self, row: usize) -> Range<usize> {
        self.offsets[row] as usize..self.offsets[row + 1] as usize
    }
}

/// The columns of a batch that identify its series.
pub struct SeriesColumns<'b> {
    names: Texts<'b>,
    kinds: Texts<'b>,
    tags: Tags<'b>,
    hostnames: Texts<'b>,
}

impl<'b> SeriesColumns<'b> {
    /// Views the columns.
    ///
    /// # Errors
    /// If the rows are neither metrics nor their rollups.
    pub fn new(rows: &'b RecordBatch) -> Result<SeriesColumns<'b>, ArrowError> {
        Ok(SeriesColumns {
            names: Texts::from_column(rows, "name")?,
            kinds: Texts::from_column(rows, "kind")?,
            tags: Tags::new(rows)?,
            hostnames: Texts::from_column(rows, "hostname")?,
        })
    }

    /// Appends the key of a row's series.
    pub fn write_key(&self, row: usize, key: &mut Vec<u8>) {
        let tags = self.tags.entries(row).flat_map(|at| [self.tags.keys.get(at), self.tags.values.get(at)]);
        write_key(
            [self.names.get(row), self.kinds.get(row)].into_iter().chain(tags).chain([self.hostnames.get(row)]),
            key,
        );
    }
}
