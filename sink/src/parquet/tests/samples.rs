//! Tests that the table `samples` is stored alike from compact and from plain record batches.
//!
//! A series is described by four texts: `name`, `job`, `instance` and `labels`. A compact batch holds those texts once
//! for each series, in dictionaries. A plain batch repeats the texts in every row.
use super::*;
use arrow::array::{BooleanArray, UInt32Array};
use arrow::compute::{filter_record_batch, take_record_batch};
use metlog_model::streams::expand;
use metlog_model::table::{RowBuilder, samples};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Forty batches that come from two builders in turn, and are compact where the builder chooses so. The samples have
/// 100 distinct times within two hours. Each metric name is padded to `name_bytes`.
fn random_batches(random: &mut StdRng, name_bytes: usize) -> Vec<RecordBatch> {
    let mut builders = [samples::Rows::default(), samples::Rows::default()];
    let mut batches = Vec::new();
    for nth in 0..40 {
        let rows = &mut builders[nth % 2];
        for _ in 0..random.random_range(1..200) {
            // There are 30 series at first, and 15 more after every ten batches.
            let number: usize = random.random_range(0..30 + nth / 10 * 15);
            let key = number.to_le_bytes();
            let [name, job, instance, labels] = [3, 2, 5, 40].map(|distinct: usize| (number % distinct).to_string());
            let name = format!("{name:>name_bytes$}");
            let found = rows.find_series(&key);
            let series = found.unwrap_or_else(|| rows.add_series(&key, [&name, &job, &instance, &labels]));
            let value: Option<f64> = if random.random_bool(0.9) { Some(random.random()) } else { None };
            rows.push_sample(series, random.random_range(0..100) * HOUR / 50, value);
        }
        let batch = rows.finish_compact().unwrap();
        // Every seventh batch loses about half of its rows, which can leave unused entries in its dictionaries.
        let is_kept: BooleanArray = (0..batch.num_rows()).map(|_| Some(nth % 7 > 0 || random.random())).collect();
        batches.push(filter_record_batch(&batch, &is_kept).unwrap());
    }
    batches
}

/// The Parquet files that the sink makes of these samples, one for each hour.
fn encode_samples(batches: &[RecordBatch]) -> Vec<Bytes> {
    let config = Config { row_group_rows: 700, ..Config::default() };
    let ordered = OrderedRows::new(Table::Samples, batches.to_vec()).unwrap();
    let mut files = Vec::new();
    for index in 0..ordered.len() {
        let (_, bytes) = encode_object(&ordered, index, &batch_of(Vec::new()), &config);
        files.push(bytes);
    }
    files
}

/// Guarantees: the stored rows are stably sorted by hour, series and time, and the files are the same, byte for byte,
/// as those from plain batches.
#[test]
fn compact_batches_are_sorted_and_encoded_like_plain_ones() {
    // Names of 70 bytes have their minimum and maximum truncated in the statistics, and so take a different encoder.
    for (seed, name_bytes) in [(1, 4), (2, 4), (3, 70)] {
        let compact = random_batches(&mut StdRng::seed_from_u64(seed), name_bytes);
        let schema = Table::Samples.schema();
        // The input must mix both layouts: some batch is plain, and the first batch is compact.
        assert!(compact.iter().any(|rows| rows.schema() == schema) && compact[0].schema() != schema);
        let plain = Vec::from_iter(compact.iter().map(|rows| expand(rows).unwrap()));
        let all = concat_batches(&schema, &plain).unwrap();
        let times = times(&all);
        let sort_key = |row: usize| {
            let texts = ["name", "instance", "labels"].map(|name| all[name].as_string::<i32>().value(row));
            (Hour::of(times[row]), texts, times[row])
        };
        let mut order = Vec::from_iter(0..all.num_rows() as u32);
        order.sort_by_key(|row| sort_key(*row as usize));
        let expected = take_record_batch(&all, &UInt32Array::from(order)).unwrap();
        let written = encode_samples(&compact);
        let found = concat_batches(&schema, &Vec::from_iter(written.iter().cloned().map(read))).unwrap();
        assert!(found.columns() == expected.columns(), "seed {seed}");
        assert!(written == encode_samples(&plain), "seed {seed}: compact and plain batches give different files");
    }
}
