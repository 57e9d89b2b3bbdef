//! Tests that merged objects hold exactly the rows of their inputs, in the promised order and layout.
use super::*;
use crate::tests::{Logger, messages, read, spans, strings};
use arrow::array::{ArrayRef, AsArray, Float64Array, Int64Array, StringArray, TimestampMicrosecondArray};
use arrow::compute::{concat_batches, take_record_batch};
use arrow::datatypes::Int64Type;
use metlog_model::table::RowBuilder;
use metlog_model::time::Hour;
use metlog_sink::conformance::sample_rows;
use metlog_store::size::batch_bytes;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;

fn object(rows: &RecordBatch) -> Bytes {
    let mut writer = ArrowWriter::try_new(Vec::new(), rows.schema(), None).unwrap();
    writer.write(rows).unwrap();
    writer.into_inner().unwrap().into()
}

fn merge(table: Table, chunk_bytes: usize, inputs: &[RecordBatch]) -> Output {
    let mut merger = Parquet { chunk_bytes, ..Parquet::new(1) }.merger(table, Reading::Eager).unwrap();
    inputs.iter().for_each(|rows| merger.add(object(rows)).unwrap());
    merger.finish().unwrap()
}

#[test]
fn merging_keeps_every_column_of_every_table() {
    for table in Table::ALL {
        let row = sample_rows(table).unwrap().slice(0, 1);
        let inputs = [row.clone(), row.slice(0, 0), row];
        for chunk_bytes in [1, 1 << 20] {
            let merged = read(merge(table, chunk_bytes, &inputs).object);
            assert_eq!(merged.columns(), concat_batches(&table.schema(), &inputs).unwrap().columns(), "{table:?}");
        }
    }
}

/// Builds samples of one series with long labels, from pairs of a time and a value.
fn samples(rows: &[(i64, usize)]) -> RecordBatch {
    let sample = sample_rows(Table::Samples).unwrap();
    let (schema, mut columns, _) =
        take_record_batch(&sample, &Int64Array::from(vec![0; rows.len()])).unwrap().into_parts();
    let times = TimestampMicrosecondArray::from_iter_values(rows.iter().map(|row| row.0)).with_timezone("UTC");
    let mut set = |name, column: ArrayRef| columns[schema.index_of(name).unwrap()] = column;
    set("timestamp", Arc::new(times));
    set("value", Arc::new(Float64Array::from_iter_values(rows.iter().map(|row| row.1 as f64))));
    set("labels", Arc::new(StringArray::from_iter_values(rows.iter().map(|_| "l".repeat(400)))));
    RecordBatch::try_new(schema, columns).unwrap()
}

#[test]
fn merging_is_a_stable_sort_for_any_chunk_size() {
    let mut random = SmallRng::seed_from_u64(1);
    // There are enough rows for the sorter's runs to have several blocks.
    let row = |nth| (random.random_range(0..50), nth);
    let mut rows: Vec<(i64, usize)> = (0..10_000).map(row).collect();
    let inputs: Vec<_> = rows.chunks(850).map(samples).collect();
    rows.sort_by_key(|(time, ..)| *time);
    for chunk_bytes in [1, 3 << 19, 1 << 30] {
        let merged = read(merge(Table::Samples, chunk_bytes, &inputs).object);
        assert!(merged.columns() == samples(&rows).columns(), "{chunk_bytes}");
    }
}

/// Builds short rows, with a burst of long rows that a dictionary or zstd compresses to almost nothing.
fn with_burst(first_time: i64) -> RecordBatch {
    let row =
        |nth: i64| (first_time + nth, "app", "x".repeat(if (9_000..9_200).contains(&nth) { 64 << 10 } else { 9 }));
    messages(&(0..20_000).map(row).collect::<Vec<_>>())
}

#[test]
fn batches_are_small_however_far_and_wherever_rows_unpack() {
    let mut encoder = Encoder::original(Table::Messages, Hour(0).into(), 1).unwrap();
    encoder.write(with_burst(0)).unwrap();
    let burst = encoder.finish(20_000).unwrap().object;
    let repeated = object(&messages(&vec![(0, "app", "x".repeat(16 << 10)); 1_000]));
    for (object, rows) in [(burst, 20_000), (repeated, 1_000)] {
        assert!(object.len() < 64 << 10 && Parquet::new(1).unpacked_bytes(&object) > 12 << 20);
        let batches: Vec<_> = decode(Table::Messages, object).unwrap().1.map(Result::unwrap).collect();
        assert_eq!(batches.iter().map(RecordBatch::num_rows).sum::<usize>(), rows);
        assert!(batches.iter().all(|batch| batch_bytes(batch) <= 5 << 20));
    }
}

#[test]
fn sorter_holds_and_gives_few_unpacked_rows_however_many_it_takes() {
    let mut sorter = Sorter::new(&Table::Messages.schema(), &["timestamp"], 1).unwrap();
    sorter.open_bytes_max = 2 << 20;
    let mut rows = Vec::new();
    for input in 0..40 {
        let own: Vec<_> = (0..100).map(|time| (time / 2, "app", format!("{input:2000} {time}"))).collect();
        sorter.push(messages(&own)).unwrap();
        rows.extend(own);
    }
    sorter.push(with_burst(100)).unwrap();
    assert!(sorter.open_bytes() < 6 << 20, "{}", sorter.open_bytes());
    let blocks: Vec<RecordBatch> = sorter.finish().unwrap().map(Result::unwrap).collect();
    let payload_bytes = |block: &RecordBatch| strings(block, "payload").concat().len();
    assert!(blocks.iter().all(|block| payload_bytes(block) < 3 << 20));
    rows.sort_by_key(|(time, ..)| *time);
    let schema = Table::Messages.schema();
    let expected = concat_batches(&schema, &[messages(&rows), with_burst(100)]).unwrap();
    assert!(concat_batches(&schema, &blocks).unwrap().columns() == expected.columns());
}

/// Encodes an object whose footer declares the sort order of originals, whether or not the rows are sorted.
fn original_of(rows: RecordBatch) -> Bytes {
    let count = rows.num_rows() as u64;
    let mut encoder = Encoder::original(Table::Samples, Hour(0).into(), 1).unwrap();
    encoder.write(rows).unwrap();
    encoder.finish(count).unwrap().object
}

fn original(rows: &[(i64, usize)]) -> Bytes {
    original_of(samples(rows))
}

fn merge_lazily(inputs: impl IntoIterator<Item = Bytes>) -> Result<Output> {
    let mut merger = Parquet { lazy_bytes_min: 0, ..Parquet::new(1) }.merger(Table::Samples, Reading::Lazy).unwrap();
    inputs.into_iter().for_each(|input| merger.add(input).unwrap());
    merger.finish()
}

#[test]
fn sorted_and_unsorted_inputs_merge_into_one_stable_order() {
    let mut random = SmallRng::seed_from_u64(1);
    let mut rows = Vec::new();
    let mut inputs = Vec::new();
    // There are more inputs than can be read lazily. Some inputs overlap in time, and some follow each other.
    for input in 0..20 {
        let times = if input < 6 { input * 50..input * 50 + 50 } else { 150..400 };
        let row = |nth| (random.random_range(times.clone()), rows.len() + nth);
        let mut own: Vec<_> = (0..[5_000, 0, 700][input as usize % 3]).map(row).collect();
        if input % 5 == 4 {
            inputs.push(object(&samples(&own)));
        } else {
            own.sort_by_key(|(time, ..)| *time);
            inputs.push(original(&own));
        }
        rows.extend(own);
    }
    rows.sort_by_key(|(time, ..)| *time);
    assert!(read(merge_lazily(inputs).unwrap().object).columns() == samples(&rows).columns());
}

#[test]
fn input_that_only_claims_to_be_sorted_fails_a_lazy_merge() {
    // The order is broken first within a block, and then between two blocks.
    for fall in [1, 2_048] {
        let (schema, mut columns, _) = samples(&[(0, 0); 3_000]).into_parts();
        columns[1] = Arc::new(StringArray::from_iter_values((0..3_000).map(|nth| if nth < fall { "b" } else { "a" })));
        let error = merge_lazily([original_of(RecordBatch::try_new(schema, columns).unwrap())]).unwrap_err();
        assert!(matches!(error, Error::Parquet(_)) && error.to_string().contains("declared order"), "{error}");
    }
}

#[test]
fn lazy_merge_sorts_the_times_of_a_series_whatever_its_input_claims() {
    let mut rows: Vec<_> = (0..3_000).map(|nth| (if nth < 2_048 { 9 } else { 8 }, nth)).collect();
    let merged = merge_lazily([original(&rows)]).unwrap();
    rows.sort_by_key(|(time, ..)| *time);
    assert!(read(merged.object).columns() == samples(&rows).columns());
}

/// Builds samples with repeated times, in series of widely different lengths. A few rows differ from the rest of their
/// series in `job`.
fn random_samples(random: &mut SmallRng, rows: usize, name_bytes: usize) -> RecordBatch {
    let mut builder = metlog_model::table::samples::Rows::default();
    for _ in 0..rows {
        let series = random.random_range(0..1_u32 << 10) >> random.random_range(0..12);
        let job = if random.random_bool(0.01) { "other" } else { "job" };
        let texts = [format!("{:>name_bytes$}", series % 3), job.into(), (series % 5).to_string(), series.to_string()];
        let value = random.random_bool(0.9).then(|| random.random());
        builder.push(random.random_range(0..500), texts.each_ref().map(String::as_bytes), value);
    }
    builder.finish().unwrap()
}

fn sorted_samples(rows: &RecordBatch) -> RecordBatch {
    let texts = ["name", "instance", "labels"].map(|name| rows[name].as_string::<i32>());
    let times = times(Table::Samples, rows).unwrap();
    let mut order = Vec::from_iter(0..rows.num_rows());
    order.sort_by_key(|row| (texts.map(|column| column.value(*row)), times[*row]));
    take_record_batch(rows, &Int64Array::from_iter_values(order.into_iter().map(|row| row as i64))).unwrap()
}

/// Returns, for each column chunk, the statistics by which readers prune and choose their batch sizes.
fn statistics(object: &Bytes) -> Vec<impl PartialEq + std::fmt::Debug + use<>> {
    let footer = metlog_writer::footer(object).unwrap();
    let mut chunks = Vec::new();
    for (group, indexes) in footer.row_groups().iter().zip(footer.column_index().unwrap()) {
        for (chunk, index) in group.columns().iter().zip(indexes) {
            let sizes = (chunk.num_values(), chunk.unencoded_byte_array_data_bytes());
            let filters = (chunk.bloom_filter_offset().is_some(), chunk.dictionary_page_offset().is_some());
            let order = (group.sorting_columns().cloned(), index.get_boundary_order());
            chunks.push((sizes, filters, order, chunk.statistics().cloned()));
        }
    }
    chunks
}

#[test]
fn merging_by_runs_equals_a_plain_sort() {
    // With the small chunks, some series are too long to hold in memory. With the long names, the bounds in the
    // statistics are truncated.
    for (seed, chunk_bytes, name_bytes) in [(1, 16 << 20, 4), (2, 64 << 10, 4), (3, 16 << 20, 70), (4, 64 << 10, 70)] {
        let mut random = SmallRng::seed_from_u64(seed);
        let codec = Parquet { chunk_bytes, lazy_bytes_min: 0, ..Parquet::new(1) };
        let mut merger = codec.merger(Table::Samples, Reading::Lazy).unwrap();
        let mut inputs = Vec::new();
        for input in 0..16 {
            let rows = random_samples(&mut random, [2_500, 0, 300][input % 3], name_bytes);
            let rows = if input % 5 == 4 { rows } else { sorted_samples(&rows) };
            merger.add(if input % 5 == 4 { object(&rows) } else { original_of(rows.clone()) }).unwrap();
            inputs.push(rows);
        }
        let merged = merger.finish().unwrap();
        let expected = sorted_samples(&concat_batches(&Table::Samples.schema(), &inputs).unwrap());
        assert!(read(merged.object.clone()).columns() == expected.columns(), "seed {seed}");
        let count = expected.num_rows() as u64;
        let mut by_rows = Encoder::merged(Table::Samples, count, &[Side::Summary], 1).unwrap();
        by_rows.write(expected).unwrap();
        let by_rows = by_rows.finish(count).unwrap();
        assert_eq!(statistics(&merged.object), statistics(&by_rows.object), "seed {seed}");
        assert!(read(merged.sides[0].1.clone()) == read(by_rows.sides[0].1.clone()), "seed {seed}");
    }
}

#[test]
fn merged_metrics_have_each_name_in_few_row_groups() {
    let sample = sample_rows(Table::Metrics).unwrap();
    let mut columns = take_record_batch(&sample, &Int64Array::from(vec![0; 20_000])).unwrap().columns().to_vec();
    let times = TimestampMicrosecondArray::from_iter_values(0..20_000).with_timezone("UTC");
    columns[0] = Arc::new(times);
    columns[2] = Arc::new(StringArray::from_iter_values((0..20_000).map(|nth| format!("m{}", nth % 10))));
    let merged = merge(Table::Metrics, 1 << 20, &[RecordBatch::try_new(sample.schema(), columns).unwrap()]).object;
    let builder = ParquetRecordBatchReaderBuilder::try_new(merged).unwrap();
    let bounds = builder.metadata().row_groups().iter().map(|group| {
        let names = group.column(2).statistics().unwrap();
        (names.min_bytes_opt().unwrap(), names.max_bytes_opt().unwrap())
    });
    assert_eq!(bounds.collect::<Vec<_>>(), [(&b"m0"[..], &b"m4"[..]), (b"m4", b"m8"), (b"m8", b"m9")]);
}

#[test]
fn merged_metrics_are_sorted_by_series_and_their_directory_lists_each_run() {
    use metlog_catalog::series::SeriesColumns;
    use metlog_catalog::series::directory::{Part, places};

    let sample = sample_rows(Table::Metrics).unwrap();
    let mut columns = take_record_batch(&sample, &Int64Array::from(vec![0; 25_000])).unwrap().columns().to_vec();
    columns[0] = Arc::new(TimestampMicrosecondArray::from_iter_values(0..25_000).with_timezone("UTC"));
    columns[5] = Arc::new(StringArray::from_iter_values((0..25_000).map(|nth| format!("h{}", nth % 5_000))));
    let merged = merge(Table::Metrics, 1 << 20, &[RecordBatch::try_new(sample.schema(), columns).unwrap()]).object;
    let rows = read(merged.clone());
    let series = SeriesColumns::new(&rows).unwrap();

    let places = places(&metlog_writer::footer(&merged).unwrap());
    let mut lengths = Vec::new();
    for place in &places {
        let part = Part::from_bytes(&merged[place.bytes.start as usize..place.bytes.end as usize], place).unwrap();
        let listed = part.each_run(|run, texts| {
            let [mut listed, mut stored] = [Vec::new(), Vec::new()];
            run.clone().for_each(|_| part.write_key(texts.all, &mut listed));
            run.clone().for_each(|row| series.write_key(row, &mut stored));
            assert_eq!(listed, stored);
            lengths.push(run.len());
        });
        assert!(listed.is_some());
    }
    assert_eq!((places.len(), lengths), (2, vec![5; 5_000]));
}

#[test]
fn merged_samples_have_small_pages_and_a_summary_with_each_series_once() {
    let sample = sample_rows(Table::Samples).unwrap();
    let mut columns = take_record_batch(&sample, &Int64Array::from(vec![0; 40_000])).unwrap().columns().to_vec();
    columns[0] = Arc::new(TimestampMicrosecondArray::from_iter_values(0..40_000).with_timezone("UTC"));
    columns[1] = Arc::new(StringArray::from_iter_values((0..40_000).map(|nth| format!("m{}", nth % 2))));
    columns[4] = Arc::new(StringArray::from_iter_values((0..40_000).map(|nth| format!("l{}", nth % 3))));
    let output = merge(Table::Samples, 1 << 20, &[RecordBatch::try_new(sample.schema(), columns).unwrap()]);
    // The labels must be run-length encoded, because a query finds the series from the runs. With one bit for each row,
    // a chunk of two series would take 1 KiB.
    for group in metlog_writer::footer(&output.object).unwrap().row_groups() {
        assert!(group.column(4).uncompressed_size() < 200, "{}", group.column(4).uncompressed_size());
    }
    let summary = read(output.sides[0].1.clone());
    assert_eq!(strings(&summary, "name"), ["m0", "m0", "m0", "m1", "m1", "m1"]);
    assert_eq!(strings(&summary, "labels"), ["l0", "l1", "l2", "l0", "l1", "l2"]);
    let properties = encode::merged_properties(Table::Samples, 10_000_000, 1).unwrap().build();
    assert_eq!(properties.data_page_row_count_limit(), 8_192);
    assert!(properties.bloom_filter_properties(&"instance".into()).is_none());
}

#[test]
fn merged_spans_are_sorted_like_originals_and_summarised() {
    let inputs = [spans(0, &[(1, "b"), (2, "a")]), spans(0, &[(1, "a"), (1, "c")])];
    let output = merge(Table::Spans, 1 << 20, &inputs);
    assert_eq!(strings(&read(output.object), "name"), ["a", "a", "b", "c"]);
    assert_eq!(read(output.sides[0].1.clone())["spans"].as_primitive::<Int64Type>().values()[..], [3, 1]);
}

#[test]
fn spans_that_were_sorted_in_many_chunks_fill_their_row_group() {
    let name = "n".repeat(200);
    let rows: Vec<_> = (1..=1_000).map(|trace| (trace, name.as_str())).collect();
    let inputs: Vec<_> = (0..8).map(|second| spans(second * 1_000_000, &rows)).collect();
    let merged = merge(Table::Spans, 1, &inputs).object;
    assert_eq!(ParquetRecordBatchReaderBuilder::try_new(merged).unwrap().metadata().num_row_groups(), 1);
}

fn indexed(table: Table, rows: RecordBatch) -> Bytes {
    let mut writer = metlog_writer::Writer::indexing(table, &encode::config(1)).unwrap();
    writer.write(&[rows]).unwrap();
    writer.finish(&[("metlog.checkpoint", "of one listener")]).unwrap()
}

fn requests(times: std::ops::Range<i64>) -> RecordBatch {
    let row =
        |time: i64| (time, ["app", "db"][time as usize % 2], format!("request {:016x} done", time * 0x9e37_79b9_7f4a));
    messages(&times.map(row).collect::<Vec<_>>())
}

/// Joins `inputs` at another compression level than theirs, so that a row group keeps its bytes only if it was copied.
fn join(table: Table, inputs: &[Bytes]) -> Result<Output> {
    let mut merger = Parquet { copied_rows_min: 3_000, ..Parquet::new(9) }.merger(table, Reading::Lazy)?;
    inputs.iter().try_for_each(|input| merger.add(input.clone()))?;
    merger.finish()
}

/// Returns, for each row group, the bytes of its column chunks and of its section of the search index.
fn groups(object: &Bytes) -> Vec<Vec<Bytes>> {
    let footer = footer(object).unwrap();
    let of_group = |(group, place): (&parquet::file::metadata::RowGroupMetaData, Option<embedded::Place>)| {
        let columns = group.columns().iter().map(|column| column.byte_range()).map(|(start, size)| start..start + size);
        let ranges = columns.chain(place.map(|place| place.section));
        ranges.map(|range| object.slice(range.start as usize..range.end as usize)).collect()
    };
    footer.row_groups().iter().zip(embedded::places(&footer)).map(of_group).collect()
}

#[test]
fn large_row_groups_are_copied_with_their_index_and_the_others_are_indexed_together() {
    let large = [6_000..9_000, 0..3_000].map(|times| indexed(Table::Messages, requests(times)));
    let small = indexed(Table::Messages, requests(3_000..5_999));
    let of_earlier_release = object(&requests(9_000..13_000));
    let output = join(Table::Messages, &[large[0].clone(), small, of_earlier_release, large[1].clone()]).unwrap();
    let merged = groups(&output.object);
    assert!(merged.len() == 3 && merged[0] == groups(&large[1])[0] && merged[1] == groups(&large[0])[0]);
    assert!(embedded::is_intact(merged[2].last().unwrap(), 6_999));
    assert_eq!(checksum::check_parquet(&output.object), Ok(Integrity::Verified));
    assert!(checksum::key_values(&output.object).unwrap().iter().all(|(key, _)| key != "metlog.checkpoint"));
    assert_eq!(output.sides, [(Side::Search, Bytes::new())]);
    let sorted = |batches: &[RecordBatch]| -> std::collections::BTreeSet<String> {
        batches.iter().flat_map(|rows| strings(rows, "payload")).collect()
    };
    assert!(sorted(&[read(output.object.clone())]) == sorted(&[requests(0..5_999), requests(6_000..13_000)]));
    assert!(groups(&join(Table::Messages, &[output.object]).unwrap().object) == merged, "a second merge copies all");
}

#[test]
fn damage_is_never_copied() {
    let intact = indexed(Table::Messages, requests(0..3_000));
    for at in (0..intact.len()).step_by(intact.len() / 40) {
        let mut damaged = intact.to_vec();
        damaged[at] ^= 1;
        assert!(matches!(join(Table::Messages, &[damaged.into()]), Err(Error::Parquet(_))), "byte {at}");
    }
    let unchecked = Bytes::from(checksum::without_checksums(&intact).into_owned());
    assert!(groups(&join(Table::Messages, &[unchecked]).unwrap().object) != groups(&intact));
}

#[test]
fn copied_spans_are_summarised() {
    let large = indexed(Table::Spans, spans(0, &vec![(1, "a"); 3_000]));
    let output = join(Table::Spans, &[large.clone(), object(&spans(1, &[(1, "b"), (2, "a")]))]).unwrap();
    assert!(groups(&output.object)[0] == groups(&large)[0]);
    assert_eq!(
        read(output.sides[0].1.clone())["spans"].as_primitive::<Int64Type>().iter().flatten().sum::<i64>(),
        3_002
    );
}

#[test]
fn side_objects_unpack_only_the_columns_that_they_need() {
    // An object without checksums shows damage only in the columns that are decoded. So damaging the unneeded columns
    // reveals whether they are read.
    let intact = object(&spans(0, &[(1, "a"), (2, "b")]));
    let footer = footer(&intact).unwrap();
    let unneeded = |column: &&parquet::file::metadata::ColumnChunkMetaData| {
        !metlog_model::trace_summary::SPAN_COLUMNS.contains(&column.column_path().parts()[0].as_str())
    };
    let mut damaged = intact.to_vec();
    for (start, size) in footer.row_group(0).columns().iter().filter(unneeded).map(|column| column.byte_range()) {
        damaged[start as usize..(start + size) as usize].fill(0xff);
    }
    let summary = |object: Bytes| Parquet::new(1).sides(Table::Spans, object, &[Side::Summary]).unwrap();
    assert!(Parquet::new(1).count(Table::Spans, damaged.clone().into(), &Logger("a")).is_err());
    assert_eq!(summary(damaged.into()), summary(intact));
}

#[test]
fn columns_that_an_older_release_lacked_become_null() {
    let rows = sample_rows(Table::Metrics).unwrap().slice(0, 1);
    let samples = rows.schema().index_of("samples").unwrap();
    let old = rows.project(&(0..samples).collect::<Vec<_>>()).unwrap();
    let merged = read(merge(Table::Metrics, 1 << 20, std::slice::from_ref(&old)).object);
    assert_eq!(&merged.columns()[..samples], old.columns());
    assert!(merged.columns()[samples..].iter().all(|column| column.null_count() == rows.num_rows()));
}

#[test]
fn objects_of_a_newer_release_are_rejected_without_spoiling_the_merge() {
    let rows = messages(&[(1, "app", "x")]);
    let columns = rows.schema_ref().fields().iter().map(|field| field.name().as_str()).zip(rows.columns().to_vec());
    let newer =
        RecordBatch::try_from_iter(columns.chain([("colour", Arc::new(Int64Array::from(vec![1])) as ArrayRef)]));
    let mut merger = Parquet::new(1).merger(Table::Messages, Reading::Lazy).unwrap();
    let error = merger.add(object(&newer.unwrap())).unwrap_err().to_string();
    assert!(error.contains("unknown column colour"), "{error}");
    assert!(!merger.is_spoiled());
}

#[test]
fn erasing_keeps_the_other_rows_in_order() {
    let rows = [(1, "app", "a"), (2, "secret", "b"), (2, "app", "c")];
    let path = ObjectPath { table: Table::Messages, partition: Hour(0).into(), listener: "a".into(), segment: 1 };
    let rest = Parquet::new(1).erase(&path, object(&messages(&rows)), &Logger("secret")).unwrap();
    assert_eq!((read(rest.object).columns(), rest.rows), (messages(&[rows[0], rows[2]]).columns(), 2));
}

#[test]
fn corrupt_objects_give_errors_rather_than_panics() {
    let intact = object(&messages(&[(1, "app", "a"), (2, "app", "b")]));
    let corrupted = (0..intact.len().min(1_000)).map(|at| {
        let mut bytes = intact.to_vec();
        bytes[at] ^= 0x06;
        Parquet::new(1).count(Table::Messages, bytes.into(), &Logger("app"))
    });
    let errors: Vec<Error> = corrupted.filter_map(Result::err).collect();
    assert!(!errors.is_empty() && errors.iter().all(|error| matches!(error, Error::Parquet(_))), "{errors:?}");
}
