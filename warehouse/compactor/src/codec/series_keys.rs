//! Sorts metrics by series. While the rows are sorted, one column of [keys](metlog_catalog::series) stands in for the
//! kind, the tags and the host name, since a key is quicker to compare and to move than a map.
use super::sort::{Run, Sorter};
use crate::error::Result;
use crate::rollup::KEYS;
use arrow::array::{
    Array, ArrayRef, AsArray, BinaryBuilder, MapBuilder, MapFieldNames, RecordBatch, StringBuilder, UInt32Array,
};
use arrow::compute::take;
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use arrow::error::ArrowError;
use bytes::Bytes;
use metlog_catalog::series::directory::DirectoryWriter;
use metlog_catalog::series::{COLUMN, SeriesColumns, SeriesKey};
use metlog_model::table::Table;
use parquet::arrow::ArrowWriter;
use std::sync::{Arc, LazyLock};

/// The name has a column of its own, because keys do not sort in the order of their names, which readers rely on.
const ORDER: [&str; 3] = ["name", COLUMN, "timestamp"];

/// The columns of the rows that are sorted.
static PACKED: LazyLock<SchemaRef> = LazyLock::new(|| {
    let schema = Table::Metrics.schema();
    let stays = |field: &&FieldRef| field.name() == "name" || !KEYS.contains(&field.name().as_str());
    let key = Arc::new(Field::new(COLUMN, DataType::Binary, false));
    Arc::new(Schema::new(Vec::from_iter(schema.fields().iter().filter(stays).cloned().chain([key]))))
});

/// Creates a sorter for packed rows.
pub(super) fn sorter(chunk_bytes: usize) -> Result<Sorter> {
    Sorter::new(&PACKED, &ORDER, chunk_bytes)
}

/// Replaces the columns of the series by their key.
pub(super) fn pack(rows: &RecordBatch) -> Result<RecordBatch> {
    let series = SeriesColumns::new(rows)?;
    let mut keys = BinaryBuilder::new();
    let mut key = Vec::new();
    for row in 0..rows.num_rows() {
        key.clear();
        series.write_key(row, &mut key);
        keys.append_value(&key);
    }

    let mut keys = keys.finish();
    keys.shrink_to_fit();
    let keys: ArrayRef = Arc::new(keys);
    let columns = PACKED.fields().iter().map(|field| rows.column_by_name(field.name()).unwrap_or(&keys).clone());
    Ok(RecordBatch::try_new(PACKED.clone(), columns.collect())?)
}

/// Turns the output of [`sorter`] into rows of the table.
pub(super) fn unpack(sorted: Run) -> Run {
    Box::new(sorted.map(|rows| unpack_block(&rows?)))
}

fn unpack_block(rows: &RecordBatch) -> Result<RecordBatch> {
    let mut series = SeriesBuilder::new();
    let mut last = None;
    let mut count = 0;
    let mut indexes = Vec::with_capacity(rows.num_rows());
    for key in rows[COLUMN].as_binary::<i32>().iter().flatten() {
        if last.replace(key) != Some(key) {
            series.push(SeriesKey::new(key))?;
            count += 1;
        }
        indexes.push(count - 1);
    }

    let series = series.finish();
    let indexes = UInt32Array::from(indexes);
    let column = |field: &FieldRef| match KEYS.iter().position(|name| name == field.name()) {
        Some(at) => take(&series[at], &indexes, None),
        None => Ok(rows[field.name().as_str()].clone()),
    };
    let schema = Table::Metrics.schema();
    let columns = schema.fields().iter().map(column).collect::<std::result::Result<_, _>>()?;
    Ok(RecordBatch::try_new(schema, columns)?)
}

/// The names that the table's maps give their parts.
pub(super) fn map_parts() -> Option<MapFieldNames> {
    Some(MapFieldNames { entry: "key_value".into(), key: "key".into(), value: "value".into() })
}

/// Builds the columns [`KEYS`] from keys.
pub(super) struct SeriesBuilder {
    /// The name, the kind and the host name.
    labels: [StringBuilder; 3],
    tags: MapBuilder<StringBuilder, StringBuilder>,
}

impl SeriesBuilder {
    pub(super) fn new() -> SeriesBuilder {
        let tags = MapBuilder::new(map_parts(), StringBuilder::new(), StringBuilder::new());
        SeriesBuilder { labels: Default::default(), tags }
    }

    pub(super) fn push(&mut self, key: SeriesKey<'_>) -> std::result::Result<(), ArrowError> {
        for (labels, text) in self.labels.iter_mut().zip([key.name(), key.kind(), key.hostname()]) {
            labels.append_value(text);
        }
        for (key, value) in key.entries() {
            self.tags.keys().append_value(key);
            self.tags.values().append_option(value);
        }
        self.tags.append(true)
    }

    /// Takes the columns, and leaves the builder empty.
    pub(super) fn finish(&mut self) -> Vec<ArrayRef> {
        let labels = self.labels.iter_mut().map(|labels| Arc::new(labels.finish()) as ArrayRef);
        labels.chain([Arc::new(self.tags.finish()) as ArrayRef]).collect()
    }
}

/// Finishes an object without checksums, and stores the directory of its series in it.
pub(super) fn finish_with_directory(mut writer: ArrowWriter<Vec<u8>>, directory: DirectoryWriter) -> Result<Bytes> {
    writer.flush()?;
    if let Some((bytes, entry)) = directory.finish(writer.bytes_written())? {
        writer.write_all(&bytes).map_err(ArrowError::from)?;
        writer.append_key_value_metadata(entry);
    }
    Ok(writer.into_inner()?.into())
}
