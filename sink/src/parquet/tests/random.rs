//! Property tests with random table definitions and rows. The rows must read back unchanged, sorted, and from the right
//! folder, and no metadata in a file may make a reader skip a value that the file has.
//!
//! A *chunk* is one leaf in one row group. Bounds are the minimum and the maximum that a file records for a chunk or a
//! page.
use super::*;
use ::parquet::file::metadata::RowGroupMetaData;
use ::parquet::file::page_index::column_index::ColumnIndexMetaData;
use ::parquet::file::statistics::Statistics;
use arrow::array::{Array, ArrayRef};
use arrow::compute::{SortColumn, filter, is_not_null, lexsort_to_indices, take_record_batch};
use arrow::datatypes::{DataType, Date32Type, Float64Type, Int32Type, Int64Type};
use metlog_model::table::{ColumnEncoding, Definition};
use metlog_store::parquet::ORDER;
use random_table::{Cell, Random, cell, definition, rows};
use std::collections::BTreeMap;

#[path = "../../../../schemas/formats/tests/contract/random_table/mod.rs"]
#[allow(dead_code)]
mod random_table;

type Row = Vec<Cell>;

fn cells(rows: &RecordBatch) -> Vec<Row> {
    (0..rows.num_rows()).map(|row| rows.columns().iter().map(|column| cell(column, row)).collect()).collect()
}

/// The folder for a timestamp, computed with an independent calendar implementation.
fn folder(time: &Cell) -> String {
    let Cell::Number(time) = time else { panic!("no time: {time:?}") };
    chrono::DateTime::from_timestamp_micros(*time).unwrap().format("dt=%Y-%m-%d/hour=%H").to_string()
}

/// The folder of the strays.
const UNKNOWN: &str = "dt=__HIVE_DEFAULT_PARTITION__/hour=__HIVE_DEFAULT_PARTITION__";

/// Encodes the rows as the sink does, and returns the files by folder.
fn encode_files(definition: &'static Definition, batches: &[RecordBatch], config: &Config) -> BTreeMap<String, Bytes> {
    let ordered = OrderedRows::defined(Table::Messages, definition, batches.to_vec()).unwrap();
    let batch = batch_of(Vec::new());
    let mut files = BTreeMap::new();
    for index in 0..ordered.len() {
        let (path, bytes) = encode_object(&ordered, index, &batch, config);
        let key = path.key();
        let (folder, _file_name) = key.strip_prefix("messages/").unwrap().rsplit_once('/').unwrap();
        files.insert(folder.to_owned(), bytes);
    }
    assert_eq!(files.len(), ordered.len(), "each folder has one file");
    files
}

/// The rows that each folder should have, in order. `files` only tells which hours got a file of their own.
fn expected_rows(
    definition: &Definition,
    batches: &[RecordBatch],
    files: &BTreeMap<String, Bytes>,
) -> BTreeMap<String, Vec<Row>> {
    let column = |name: &str| definition.schema().index_of(name).unwrap();
    let time = column(definition.time);
    let order = definition.order.iter().map(|name| column(name)).collect::<Vec<_>>();
    let mut expected: BTreeMap<String, Vec<Row>> = BTreeMap::new();
    for row in batches.iter().flat_map(cells) {
        let own = folder(&row[time]);
        expected.entry(if files.contains_key(&own) { own } else { UNKNOWN.to_owned() }).or_default().push(row);
    }
    for (folder, rows) in &mut expected {
        if folder == UNKNOWN {
            rows.sort_by_key(|row| row[time].clone());
        } else {
            rows.sort_by_key(|row| order.iter().map(|key| row[*key].clone()).collect::<Vec<_>>());
        }
    }
    expected
}

/// Appends the non-null values of each of the column's leaves to `found`, depth first.
fn collect_leaves(column: &ArrayRef, found: &mut Vec<ArrayRef>) {
    let column = filter(column, &is_not_null(column).unwrap()).unwrap();
    match column.data_type() {
        DataType::List(_) => collect_leaves(column.as_list::<i32>().values(), found),
        DataType::Map(..) => {
            for part in column.as_map().entries().columns() {
                collect_leaves(part, found);
            }
        }
        DataType::Struct(_) => {
            for part in column.as_struct().columns() {
                collect_leaves(part, found);
            }
        }
        _ => found.push(column),
    }
}

/// A value as Parquet stores it, which is what Bloom filters use.
fn stored_bytes(leaf: &ArrayRef, row: usize) -> Vec<u8> {
    match leaf.data_type() {
        DataType::Boolean => vec![leaf.as_boolean().value(row).into()],
        DataType::Int32 => leaf.as_primitive::<Int32Type>().value(row).to_le_bytes().to_vec(),
        DataType::Date32 => leaf.as_primitive::<Date32Type>().value(row).to_le_bytes().to_vec(),
        DataType::Int64 => leaf.as_primitive::<Int64Type>().value(row).to_le_bytes().to_vec(),
        DataType::Float64 => leaf.as_primitive::<Float64Type>().value(row).to_le_bytes().to_vec(),
        DataType::Timestamp(..) => leaf.as_primitive::<TimestampMicrosecondType>().value(row).to_le_bytes().to_vec(),
        DataType::Utf8 => leaf.as_string::<i32>().value(row).as_bytes().to_vec(),
        DataType::Binary => leaf.as_binary::<i32>().value(row).to_vec(),
        other => panic!("{other} is not a leaf"),
    }
}

/// True if a value lies between bounds, as any reader compares them.
fn is_within(leaf: &ArrayRef, row: usize, min: &[u8], max: &[u8]) -> bool {
    let value = stored_bytes(leaf, row);
    let int32 = |bytes: &[u8]| i32::from_le_bytes(bytes.try_into().unwrap());
    let int64 = |bytes: &[u8]| i64::from_le_bytes(bytes.try_into().unwrap());
    let float = |bytes: &[u8]| f64::from_le_bytes(bytes.try_into().unwrap());
    match leaf.data_type() {
        DataType::Int32 | DataType::Date32 => (int32(min)..=int32(max)).contains(&int32(&value)),
        DataType::Int64 | DataType::Timestamp(..) => (int64(min)..=int64(max)).contains(&int64(&value)),
        // Parquet excludes NaN from bounds, so readers looking for it cannot use them.
        DataType::Float64 => float(&value).is_nan() || (float(min)..=float(max)).contains(&float(&value)),
        _ => min <= value.as_slice() && value.as_slice() <= max,
    }
}

/// The bounds of each page that has any, as bytes.
fn page_bounds(index: &ColumnIndexMetaData) -> Vec<(Vec<u8>, Vec<u8>)> {
    macro_rules! numbers {
        ($index:expr) => {
            $index
                .min_values_iter()
                .zip($index.max_values_iter())
                .filter_map(|(min, max)| Some((min?.to_le_bytes().to_vec(), max?.to_le_bytes().to_vec())))
                .collect()
        };
    }
    match index {
        ColumnIndexMetaData::INT32(index) => numbers!(index),
        ColumnIndexMetaData::INT64(index) => numbers!(index),
        ColumnIndexMetaData::DOUBLE(index) => numbers!(index),
        ColumnIndexMetaData::BOOLEAN(index) => {
            let bounds = index.min_values_iter().zip(index.max_values_iter());
            bounds.filter_map(|(min, max)| Some((vec![(*min?).into()], vec![(*max?).into()]))).collect()
        }
        ColumnIndexMetaData::BYTE_ARRAY(index) => {
            let bounds = index.min_values_iter().zip(index.max_values_iter());
            bounds.filter_map(|(min, max)| Some((min?.to_vec(), max?.to_vec()))).collect()
        }
        _ => Vec::new(),
    }
}

/// Checks that each value of a non-nested column is within its page's bounds, and not in an all-null page.
fn check_pages(metadata: &ParquetMetaData, group: usize, leaf: usize, column: &ArrayRef) {
    let index = &metadata.column_index().unwrap()[group][leaf];
    let starts = metadata.offset_index().unwrap()[group][leaf].page_locations();
    let mut bounds = page_bounds(index).into_iter();
    // The bounds of each page; `None` for a page that has only nulls.
    let mut pages = Vec::new();
    for page in 0..starts.len() {
        pages.push(if index.is_null_page(page) { None } else { bounds.next() });
    }
    for row in (0..column.len()).filter(|row| column.is_valid(*row)) {
        let page = starts.partition_point(|start| start.first_row_index <= row as i64) - 1;
        let Some((min, max)) = &pages[page] else { panic!("page {page} has row {row}, but no bounds") };
        assert!(is_within(column, row, min, max), "row {row} of page {page}: not in {min:?} to {max:?}");
    }
}

fn read_row_group(bytes: &Bytes, nth: usize) -> RecordBatch {
    let builder = ParquetRecordBatchReaderBuilder::try_new(bytes.clone()).unwrap().with_row_groups(vec![nth]);
    let reader = builder.build().unwrap();
    let schema = reader.schema();
    concat_batches(&schema, &reader.map(Result::unwrap).collect::<Vec<_>>()).unwrap()
}

/// Whether the leaf has a value that bounds can describe, which is any value but NaN.
fn has_comparable_value(leaf: &ArrayRef) -> bool {
    let floats = leaf.as_primitive_opt::<Float64Type>();
    (0..leaf.len()).any(|row| floats.is_none_or(|floats| !floats.value(row).is_nan()))
}

/// Checks that the metadata of row group `nth` is accurate and includes what the definition promises.
fn check_group(definition: &Definition, bytes: &Bytes, nth: usize) {
    let options = ArrowReaderOptions::new().with_page_index_policy(PageIndexPolicy::Required);
    let reader = ParquetRecordBatchReaderBuilder::try_new_with_options(bytes.clone(), options).unwrap();
    let metadata = reader.metadata().clone();
    let group: &RowGroupMetaData = metadata.row_group(nth);
    let rows = read_row_group(bytes, nth);
    let mut leaves = Vec::new();
    for column in rows.columns() {
        collect_leaves(column, &mut leaves);
    }
    assert_eq!(leaves.len(), group.num_columns());

    // In a column that is not nested, each value can be compared with the bounds of its own page.
    let mut first_leaf = 0;
    for (column, array) in definition.columns.iter().zip(rows.columns()) {
        // A chunk has no index if a page lacks bounds, such as an all-NaN page.
        let has_index = metadata.column_index().is_some_and(|index| !page_bounds(&index[nth][first_leaf]).is_empty());
        if !array.data_type().is_nested() && has_index {
            check_pages(&metadata, nth, first_leaf, array);
        }
        // `lays` has one encoding for each of the column's leaves.
        first_leaf += column.lays.len();
    }

    for (at, (leaf, encoding)) in leaves.iter().zip(definition.encodings()).enumerate() {
        let chunk = group.column(at);
        let name = chunk.column_path().string();
        // The leaf's encoding decides whether the chunk has a Bloom filter, and whether it has bounds.
        let filter = reader.get_row_group_column_bloom_filter(nth, at).unwrap();
        assert_eq!(
            filter.is_some(),
            matches!(encoding, ColumnEncoding::Label | ColumnEncoding::Id | ColumnEncoding::Key),
            "{name}: {encoding:?}"
        );
        let wants_bounds = !matches!(encoding, ColumnEncoding::Word | ColumnEncoding::Text);
        let statistics: Option<&Statistics> = chunk.statistics();
        let bounds = statistics.and_then(|stats| Some((stats.min_bytes_opt()?, stats.max_bytes_opt()?)));
        let pages = metadata.column_index().map(|index| page_bounds(&index[nth][at])).unwrap_or_default();
        if !wants_bounds {
            assert!(bounds.is_none() && pages.is_empty(), "{name} has bounds despite the encoding {encoding:?}");
        } else if has_comparable_value(leaf) {
            assert!(bounds.is_some(), "{name} has no bounds");
        }
        // Each value must pass the Bloom filter, and lie within the bounds of the chunk and of some page.
        for row in 0..leaf.len() {
            let value = stored_bytes(leaf, row);
            let passes_filter = filter.as_ref().is_none_or(|filter| filter.check(value.as_slice()));
            assert!(passes_filter, "{name}: the Bloom filter lacks {value:?}");
            let is_in_chunk = bounds.is_none_or(|(min, max)| is_within(leaf, row, min, max));
            assert!(is_in_chunk, "{name}: {value:?} is outside {bounds:?}");
            let is_in_a_page = pages.iter().any(|(min, max)| is_within(leaf, row, min, max));
            assert!(pages.is_empty() || is_in_a_page, "{name}: {value:?} in no page of {pages:?}");
        }
    }
}

/// Checks the sort order that each row group declares: by time for strays, and otherwise the table's order.
fn check_sorting_columns(definition: &Definition, folder: &str, bytes: &Bytes) {
    let order = if folder == UNKNOWN { vec![definition.time] } else { definition.order.to_vec() };
    for group in metadata(bytes).row_groups() {
        let declared = group.sorting_columns().unwrap();
        assert!(declared.iter().all(|column| !column.descending && !column.nulls_first));
        let names = declared.iter().map(|column| group.column(column.column_idx as usize).column_path().string());
        assert_eq!(names.collect::<Vec<_>>(), order);
    }
}

/// A batch's rows in the table's sort order, as a single sender's often are.
fn in_order(definition: &Definition, rows: &RecordBatch) -> RecordBatch {
    let key = |name: &&str| SortColumn { values: rows.column_by_name(name).unwrap().clone(), options: Some(ORDER) };
    let order = lexsort_to_indices(&definition.order.iter().map(key).collect::<Vec<_>>(), None).unwrap();
    take_record_batch(rows, &order).unwrap()
}

/// Encodes the batches, and checks the rows, the schema and the metadata of every file.
fn check(definition: &'static Definition, batches: &[RecordBatch], row_group_rows: usize) -> Result<(), TestCaseError> {
    let files = encode_files(definition, batches, &Config { row_group_rows, ..Config::default() });
    let found: BTreeMap<_, _> =
        files.iter().map(|(folder, bytes)| (folder.clone(), cells(&read(bytes.clone())))).collect();
    prop_assert_eq!(&found, &expected_rows(definition, batches, &files));
    for (folder, bytes) in &files {
        prop_assert_eq!(&read(bytes.clone()).schema().fields, &definition.schema().fields);
        check_sorting_columns(definition, folder, bytes);
        for group in 0..metadata(bytes).num_row_groups() {
            check_group(definition, bytes, group);
        }
    }
    // There are strays only if 64 hours already have files of their own.
    prop_assert!(files.len() > 64 || !files.contains_key(UNKNOWN));
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]
    /// Guarantees: for any table, each row appears once, unchanged, in its hour's file; rows are stably sorted in the
    /// order that the table and file declare; and no Bloom filter, row group bound or page bound excludes a value that
    /// is present.
    #[test]
    fn any_table_is_read_as_it_was_written(
        definition in definition(),
        counts in prop::collection::vec(0_usize..60, 1..4),
        hours in prop_oneof![3 => 1_u64..4, 1 => 60_u64..100],
        row_group_rows in 5_usize..80,
        seed in any::<u64>(),
    ) {
        let mut random = Random(seed);
        let batches: Vec<_> = counts.iter().map(|count| rows(definition, *count, hours, &mut random)).collect();
        check(definition, &batches, row_group_rows)?;
    }
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 64, ..ProptestConfig::with_cases(12) })]
    /// Guarantees: rows, order and metadata are also right when there are enough rows to be written in several pieces
    /// and pages, whether the rows arrive sorted or must be copied into order.
    #[test]
    fn any_table_is_read_as_it_was_written_in_pieces(
        definition in definition(),
        counts in prop::collection::vec(1_000_usize..3_000, 2..4),
        is_in_order in any::<bool>(),
        hours in prop_oneof![3 => 1_u64..3, 1 => 300_u64..500],
        row_group_rows in 1_000_usize..6_000,
        seed in any::<u64>(),
    ) {
        let all = rows(definition, counts.iter().sum(), hours, &mut Random(seed));
        let all = if is_in_order { in_order(definition, &all) } else { all };
        let mut batches = Vec::new();
        let mut start = 0;
        for count in &counts {
            batches.push(all.slice(start, *count));
            start += *count;
        }
        check(definition, &batches, row_group_rows)?;
    }
}
