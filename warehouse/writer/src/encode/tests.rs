//! Tests that the columns of this encoder read back like the `parquet` crate's, and have the same statistics.
use crate::Writer;
use crate::order::Run;
use arrow::array::{
    ArrayRef, Int32Array, Int64Array, ListBuilder, MapBuilder, RecordBatch, StringArray, StringBuilder,
};
use arrow::compute::{concat_batches, interleave_record_batch};
use bytes::Bytes;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder, RowSelector};
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::metadata::PageIndexPolicy;
use parquet::file::properties::{EnabledStatistics, WriterProperties, WriterPropertiesBuilder};
use proptest::collection::vec;
use proptest::prelude::*;
use std::sync::Arc;

/// Builds a batch that holds each row's strings in five columns: joined, as a list, as a map, and their count in each
/// of two integer types.
fn batch(rows: &[Vec<String>], is_nullable: bool) -> RecordBatch {
    let mut lists = ListBuilder::new(StringBuilder::new());
    let mut maps = MapBuilder::new(None, StringBuilder::new(), StringBuilder::new());
    for row in rows {
        lists.append_value(row.iter().map(Some));
        maps.keys().extend(row.iter().map(Some));
        maps.values().extend(row.iter().rev().map(Some));
        maps.append(true).unwrap();
    }
    let joined: ArrayRef = Arc::new(StringArray::from_iter_values(rows.iter().map(|row| row.concat())));
    let lists = Arc::new(lists.finish());
    let maps = Arc::new(maps.finish());
    let short = Arc::new(Int32Array::from_iter_values(rows.iter().map(|row| 1 - row.len() as i32)));
    let long = Arc::new(Int64Array::from_iter_values(rows.iter().map(|row| (row.len() as i64) << 40)));
    let columns = [
        ("joined", joined, false),
        ("list", lists, is_nullable),
        ("map", maps, is_nullable),
        ("short", short, false),
        ("long", long, is_nullable),
    ];
    RecordBatch::try_from_iter_with_nullable(columns).unwrap()
}

fn layout() -> WriterPropertiesBuilder {
    WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::default()))
        .set_statistics_enabled(EnabledStatistics::None)
        .set_column_statistics_enabled("joined".into(), EnabledStatistics::Page)
        .set_column_statistics_enabled("short".into(), EnabledStatistics::Page)
        .set_column_statistics_enabled("long".into(), EnabledStatistics::Page)
}

fn reader(bytes: Bytes) -> ParquetRecordBatchReaderBuilder<Bytes> {
    let options = ArrowReaderOptions::new().with_page_index_policy(PageIndexPolicy::Required);
    ParquetRecordBatchReaderBuilder::try_new_with_options(bytes, options).unwrap()
}

fn check(batches: &[RecordBatch], runs: &[Run], layout: WriterProperties) {
    let schema = batches[0].schema();
    let places: Vec<_> = runs.iter().flat_map(|run| run.rows.clone().map(|row| (run.batch, row))).collect();
    let expected = interleave_record_batch(&batches.iter().collect::<Vec<_>>(), &places).unwrap();
    let mut theirs = ArrowWriter::try_new(Vec::new(), schema.clone(), Some(layout.clone())).unwrap();
    theirs.write(&expected).unwrap();
    let mut writer = Writer::new(&schema, layout, false).unwrap();
    writer.write_runs(batches, runs).unwrap();
    let ours = writer.finish(&[]).unwrap();
    // Skipping rows tests the offset index.
    for skipped in [0, places.len() / 2] {
        let selection = vec![RowSelector::skip(skipped), RowSelector::select(places.len() - skipped)];
        let found = reader(ours.clone()).with_row_selection(selection.into()).build().unwrap();
        let found = concat_batches(&schema, &found.map(Result::unwrap).collect::<Vec<_>>()).unwrap();
        assert_eq!(found, expected.slice(skipped, places.len() - skipped));
    }
    let described = |bytes| -> Vec<_> {
        let metadata = reader(bytes).metadata().clone();
        let chunks = metadata.row_groups().iter().flat_map(|group| group.columns());
        chunks.map(|chunk| (chunk.num_values(), chunk.statistics().cloned())).collect()
    };
    assert_eq!(described(ours), described(theirs.into_inner().unwrap().into()));
}

/// Rows that are often equal, or differ only in where their strings end.
fn rows() -> impl Strategy<Value = Vec<Vec<String>>> {
    let kinds = vec(vec("a{0,2}|[bä]{0,3}", 0..4), 1..5);
    (kinds, vec(0_usize..4, 21))
        .prop_map(|(kinds, picks)| picks.iter().map(|at| kinds[at % kinds.len()].clone()).collect())
}

proptest! {
    #[test]
    fn any_rows_with_any_limits(
        batches in vec(rows(), 1..3),
        runs in vec((0_usize..2, 0_usize..10, 1_usize..=10), 1..30),
        (has_dictionary, is_nullable) in any::<(bool, bool)>(),
        (group_rows, page_rows, page_bytes, dictionary_bytes) in (20_usize..200, 1_usize..40, 1_usize..400, 1_usize..80),
    ) {
        let batches: Vec<_> = batches.iter().map(|rows| batch(rows, is_nullable).slice(1, 19)).collect();
        let runs: Vec<_> = runs.iter().map(|&(batch, at, rows)| Run { batch: batch % batches.len(), rows: at..at + rows }).collect();
        let layout = layout()
            .set_dictionary_enabled(has_dictionary)
            .set_max_row_group_row_count(Some(group_rows))
            .set_data_page_row_count_limit(page_rows)
            .set_data_page_size_limit(page_bytes)
            .set_dictionary_page_size_limit(dictionary_bytes);
        check(&batches, &runs, layout.build());
    }
}

#[test]
fn every_width_of_index() {
    for distinct in [1, 2, 3, 5, 16, 17, 256, 257, 65_537] {
        let rows: Vec<_> = (0..distinct).map(|n| vec![n.to_string()]).collect();
        let runs = [Run { batch: 0, rows: 0..distinct }, Run { batch: 0, rows: distinct - 1..distinct }];
        // The second page is a run of the last index.
        check(&[batch(&rows, false)], &runs, layout().set_data_page_row_count_limit(distinct).build());
    }
}
