//! Object layout: translates a table's column definitions into Parquet settings.
use super::config::Config;
use arrow::compute::SortOptions;
use metlog_model::object_path::Partition;
use metlog_model::table::{ColumnEncoding, Definition};
use parquet::arrow::ArrowSchemaConverter;
use parquet::basic::Encoding;
use parquet::errors::ParquetError;
use parquet::file::metadata::SortingColumn;
use parquet::file::properties::{EnabledStatistics, WriterProperties, WriterPropertiesBuilder};
use parquet::schema::types::{ColumnPath, SchemaDescriptor};

/// The options for every sort column. Files declare them, and readers rely on them.
pub const ORDER: SortOptions = SortOptions { descending: false, nulls_first: false };
/// Maximum length in bytes of a string column's minimum or maximum; longer ones are truncated but remain valid bounds.
const BOUND_BYTES_MAX: usize = 64;
/// A column stops using a dictionary once its distinct values take this many bytes.
const DICTIONARY_BYTES_MAX: usize = 256 * 1024;
/// The Bloom filter false positive rate.
const BLOOM_FALSE_SHARE: f64 = 0.01;
/// The initial capacity, in distinct values, of the Bloom filter of a label. The filter is later shrunk to the size
/// needed.
const LABEL_VALUES_MAX: u64 = 16 * 1024;
/// Rows per page in the unknown partition. An object there spans many hours, and small pages let readers skip most of
/// it by time.
const STRAY_PAGE_ROWS: usize = 1_024;
/// Rows per page in a table with a *key column*, by which a few rows are looked up at a time, such as a trace ID. Pages
/// are small because the rows of one key are scattered, and a lookup decodes a page of every column for each row.
const KEYED_PAGE_ROWS: usize = 4 * 1_024;
/// The size limit of a key column's dictionary. It has room for all keys of an object that is not merged yet, so that a
/// lookup decompresses each key once, not once per row.
const KEY_DICTIONARY_BYTES_MAX: usize = 1_280 * 1024;

/// An object's sort columns, as named in the table.
pub fn order(definition: &'static Definition, partition: Partition) -> &'static [&'static str] {
    match partition {
        Partition::Hour(_) => definition.order,
        Partition::Unknown => std::slice::from_ref(&definition.time),
    }
}

/// The writer properties for a table's object.
///
/// # Errors
/// If zstd does not support the compression level, or Parquet does not support a column.
pub fn object_properties(
    definition: &'static Definition,
    partition: Partition,
    config: &Config,
) -> Result<WriterProperties, ParquetError> {
    let leaves = ArrowSchemaConverter::new().convert(definition.schema())?;
    let sorted_by = order(definition, partition).iter().map(|name| sorting_column(&leaves, name));
    let mut builder = WriterProperties::builder()
        .set_compression(config.compression()?)
        .set_max_row_group_row_count(Some(config.row_group_rows))
        .set_sorting_columns(Some(sorted_by.collect::<Result<_, _>>()?))
        .set_statistics_truncate_length(Some(BOUND_BYTES_MAX))
        .set_column_index_truncate_length(Some(BOUND_BYTES_MAX))
        .set_statistics_enabled(EnabledStatistics::Page)
        .set_dictionary_page_size_limit(DICTIONARY_BYTES_MAX)
        .set_created_by(concat!("metlog ", env!("CARGO_PKG_VERSION")).to_owned());
    if partition == Partition::Unknown {
        builder = builder.set_data_page_row_count_limit(STRAY_PAGE_ROWS).set_write_batch_size(STRAY_PAGE_ROWS);
    } else if definition.encodings().any(|encoding| encoding == ColumnEncoding::Key) {
        builder = builder.set_data_page_row_count_limit(KEYED_PAGE_ROWS);
    }
    let encodings = leaves.columns().iter().zip(definition.encodings());
    Ok(encodings
        .fold(builder, |builder, (leaf, encoding)| column(builder, leaf.path().clone(), encoding, config))
        .build())
}

/// The writer properties for an object of trace summaries.
///
/// # Errors
/// If zstd does not support the compression level.
pub fn summary_properties(config: &Config) -> Result<WriterProperties, ParquetError> {
    let mut builder = WriterProperties::builder()
        .set_compression(config.compression()?)
        .set_max_row_group_row_count(Some(config.row_group_rows))
        .set_statistics_enabled(EnabledStatistics::None)
        .set_column_dictionary_enabled("trace_id".into(), false)
        .set_column_encoding("trace_id".into(), Encoding::DELTA_LENGTH_BYTE_ARRAY)
        .set_column_dictionary_enabled("span_ids".into(), false)
        .set_column_encoding("span_ids".into(), Encoding::DELTA_LENGTH_BYTE_ARRAY);
    for time in ["timestamp", "start_unix_nanos", "end_unix_nanos"] {
        builder = builder
            .set_column_dictionary_enabled(time.into(), false)
            .set_column_encoding(time.into(), Encoding::DELTA_BINARY_PACKED);
    }
    Ok(builder.build())
}

fn sorting_column(leaves: &SchemaDescriptor, name: &str) -> Result<SortingColumn, ParquetError> {
    let at = leaves.columns().iter().position(|leaf| leaf.path().string() == name);
    let at = at.ok_or_else(|| ParquetError::General(format!("no column {name} to sort by")))?;
    Ok(SortingColumn { column_idx: at as i32, descending: ORDER.descending, nulls_first: ORDER.nulls_first })
}

fn column(
    builder: WriterPropertiesBuilder,
    path: ColumnPath,
    encoding: ColumnEncoding,
    config: &Config,
) -> WriterPropertiesBuilder {
    let bloom = |builder: WriterPropertiesBuilder, values| {
        builder
            .set_column_bloom_filter_enabled(path.clone(), true)
            .set_column_bloom_filter_fpp(path.clone(), BLOOM_FALSE_SHARE)
            .set_column_bloom_filter_max_ndv(path.clone(), values)
    };
    match encoding {
        // Snappy is for old engines, and Hive 2 reads deltas only in columns of 32 bits.
        ColumnEncoding::Time if config.compression_level == Config::SNAPPY => {
            builder.set_column_dictionary_enabled(path, false)
        }
        ColumnEncoding::Time => builder
            .set_column_dictionary_enabled(path.clone(), false)
            .set_column_encoding(path, Encoding::DELTA_BINARY_PACKED),
        ColumnEncoding::Label => bloom(builder, LABEL_VALUES_MAX),
        ColumnEncoding::Id => bloom(builder, config.row_group_rows as u64).set_column_dictionary_enabled(path, false),
        ColumnEncoding::Key => bloom(builder, config.row_group_rows as u64)
            .set_column_dictionary_page_size_limit(path, KEY_DICTIONARY_BYTES_MAX),
        ColumnEncoding::Word => builder.set_column_statistics_enabled(path, EnabledStatistics::None),
        ColumnEncoding::Text => builder
            .set_column_dictionary_enabled(path.clone(), false)
            .set_column_statistics_enabled(path, EnabledStatistics::None),
        ColumnEncoding::Number => builder,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::table::Table;

    /// Each Parquet leaf of a table's columns must get its own encoding, never another leaf's.
    #[test]
    fn every_leaf_has_its_encoding() {
        for table in Table::ALL {
            let leaves = ArrowSchemaConverter::new().convert(&table.schema()).unwrap();
            assert_eq!(leaves.num_columns(), table.definition().encodings().count(), "{}", table.name());
            let properties = object_properties(table.definition(), Partition::Unknown, &Config::default()).unwrap();
            for (leaf, encoding) in leaves.columns().iter().zip(table.definition().encodings()) {
                let bloom = properties.bloom_filter_properties(leaf.path()).map(|bloom| bloom.ndv());
                let expected = match encoding {
                    ColumnEncoding::Label => Some(LABEL_VALUES_MAX),
                    ColumnEncoding::Id | ColumnEncoding::Key => Some(Config::default().row_group_rows as u64),
                    _ => None,
                };
                assert_eq!(bloom, expected, "{}.{}", table.name(), leaf.path());
            }
        }
    }
}
