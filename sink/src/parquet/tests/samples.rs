//! Samples that share the texts of their series are stored like samples that each have their own.
use super::*;
use arrow::array::{BooleanArray, UInt32Array};
use arrow::compute::{filter_record_batch, take_record_batch};
use metlog_model::streams::expand;
use metlog_model::table::{RowBuilder, samples};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Batches of two builders over two hours, with repeated times, and with new series all along.
fn random_batches(random: &mut StdRng, name_bytes: usize) -> Vec<RecordBatch> {
    let mut builders = [samples::Rows::default(), samples::Rows::default()];
    let mut batches = Vec::new();
    for nth in 0..40 {
        let rows = &mut builders[nth % 2];
        for _ in 0..random.random_range(1..200) {
            let series: usize = random.random_range(0..30 + nth / 10 * 15);
            let key = series.to_le_bytes();
            let texts = [series % 3, series % 2, series % 5, series % 40].map(|number| number.to_string());
            let name = format!("{:>name_bytes$}", texts[0]);
            let found = rows.find_series(&key);
            let series = found.unwrap_or_else(|| rows.add_series(&key, [&name, &texts[1], &texts[2], &texts[3]]));
            let value = random.random_bool(0.9).then(|| random.random());
            rows.push_sample(series, random.random_range(0..100) * HOUR / 50, value);
        }
        let batch = rows.finish_compact().unwrap();
        let is_kept: BooleanArray = (0..batch.num_rows()).map(|_| Some(nth % 7 > 0 || random.random())).collect();
        batches.push(filter_record_batch(&batch, &is_kept).unwrap());
    }
    batches
}

fn objects(batches: &[RecordBatch]) -> Vec<Bytes> {
    let config = Config { row_group_rows: 700, ..Config::default() };
    let ordered = OrderedRows::new(Table::Samples, batches.to_vec()).unwrap();
    (0..ordered.len()).map(|at| ordered.encode(at, &batch_of(Vec::new()), &config, &[]).unwrap().unwrap().1).collect()
}

#[test]
fn writing_by_series_equals_a_plain_sort() {
    // The bounds of the longer names are truncated, which another encoder does.
    for (seed, name_bytes) in [(1, 4), (2, 4), (3, 70)] {
        let compact = random_batches(&mut StdRng::seed_from_u64(seed), name_bytes);
        let schema = Table::Samples.schema();
        assert!(compact.iter().any(|rows| rows.schema() == schema) && compact[0].schema() != schema);
        let plain = Vec::from_iter(compact.iter().map(|rows| expand(rows).unwrap()));
        let all = concat_batches(&schema, &plain).unwrap();
        let times = times(&all);
        let key = |row: usize| {
            let texts = ["name", "instance", "labels"].map(|name| all[name].as_string::<i32>().value(row));
            (Hour::of(times[row]), texts, times[row])
        };
        let mut order = Vec::from_iter(0..all.num_rows() as u32);
        order.sort_by_key(|row| key(*row as usize));
        let expected = take_record_batch(&all, &UInt32Array::from(order)).unwrap();
        let written = objects(&compact);
        let found = concat_batches(&schema, &Vec::from_iter(written.iter().cloned().map(read))).unwrap();
        assert!(found.columns() == expected.columns(), "seed {seed}");
        assert!(written == objects(&plain), "seed {seed}: the objects differ");
    }
}
