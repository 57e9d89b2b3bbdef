//! Tests the cache of series that the decoder of remote write keeps from one batch of rows to the next. Samples must
//! become the same rows whatever the cache holds, and also when the journal is replayed.
use super::*;
use arrow::datatypes::TimestampMicrosecondType;
use metlog_formats::prometheus::CODE;
use metlog_formats::{Decoded, Entry, Scratch};
use metlog_model::streams::expand;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

type Labels = BTreeMap<String, String>;

/// A row of the table `samples`.
#[derive(PartialEq)]
struct Row {
    time_ms: u64,
    name: String,
    job: String,
    instance: String,
    /// All labels except the name, as JSON.
    labels: String,
    value: f64,
}

/// A sample as it is sent.
struct SentSample {
    labels: Labels,
    time_ms: u64,
    value: f64,
}

/// A request of remote write 1.0, and the samples in it.
struct Request {
    bytes: Vec<u8>,
    samples: Vec<SentSample>,
}

/// The labels of a series. `names` is the number of different metric names to choose from.
fn random_labels(random: &mut StdRng, names: usize) -> Labels {
    let mut labels = Labels::from([("__name__".to_owned(), format!("m{}", random.random_range(0..names)))]);
    for name in ["instance", "job", "zone"] {
        if let Some(value) = [None, Some("a"), Some("a \"é\"\n")].choose(random).unwrap() {
            labels.insert(name.to_owned(), (*value).to_owned());
        }
    }
    labels
}

/// Requests that mostly repeat their series. The second half also brings new series. The samples' values count up, so
/// sorting rows by value restores the order in which they were sent.
fn random_requests(random: &mut StdRng) -> Vec<Request> {
    let mut requests = Vec::new();
    let mut value = 0.0;
    for nth in 0..120 {
        let mut request = Request { bytes: Vec::new(), samples: Vec::new() };
        for _ in 0..random.random_range(1..40) {
            let labels = random_labels(random, if nth < 60 { 1 } else { 3 });
            // In protobuf, a series is field 1 of the request, and a label is field 1 of the series.
            let label = |(name, text): (&String, &String)| {
                field(1, &[field(1, name.as_bytes()), field(2, text.as_bytes())].concat())
            };
            let mut fields = Vec::from_iter(labels.iter().map(label));
            // Protobuf allows the samples between the labels.
            let first = if random.random_bool(0.01) { random.random_range(0..fields.len()) } else { fields.len() };
            for place in first..first + random.random_range(1..4) {
                let time = random.random_range(1..1_000);
                value += 1.0;
                fields.insert(place, sample(&(time, value)));
                request.samples.push(SentSample { labels: labels.clone(), time_ms: time, value });
            }
            request.bytes.extend(field(1, &fields.concat()));
        }
        requests.push(request);
    }
    requests
}

/// The rows that a request must become. `constants` are configured labels, which a series' own labels override.
fn expected_rows(request: &Request, constants: &[(String, String)]) -> Vec<Row> {
    let mut rows = Vec::new();
    for sent in &request.samples {
        let mut labels: Labels = constants.iter().cloned().chain(sent.labels.clone()).collect();
        let name = labels.remove("__name__").unwrap();
        let [job, instance] = ["job", "instance"].map(|name| labels.get(name).cloned().unwrap_or_default());
        let labels = serde_json::to_string(&labels).unwrap();
        rows.push(Row { time_ms: sent.time_ms, name, job, instance, labels, value: sent.value });
    }
    rows
}

fn found_rows(batches: &[RecordBatch]) -> Vec<Row> {
    let mut rows = Vec::new();
    for batch in batches {
        let batch = expand(batch).unwrap();
        assert_eq!(batch.schema(), Table::Samples.schema());
        for row in 0..batch.num_rows() {
            let time_ms = batch["timestamp"].as_primitive::<TimestampMicrosecondType>().value(row) as u64 / 1_000;
            let text = |name: &str| batch[name].as_string::<i32>().value(row).to_owned();
            let value = batch["value"].as_primitive::<Float64Type>().value(row);
            let [name, job, instance, labels] = ["name", "job", "instance", "labels"].map(text);
            rows.push(Row { time_ms, name, job, instance, labels, value });
        }
    }
    rows
}

#[test]
fn a_warm_a_cold_and_an_overflowing_cache_give_the_same_rows() {
    // A cache of this many bytes holds some series, but overflows.
    const SMALL: usize = 8 << 10;
    let constants = [vec![], vec![("job".to_owned(), "b".to_owned())], vec![("zone".to_owned(), "c".to_owned())]];
    for seed in 0..3 {
        for cache_bytes_max in [usize::MAX, 0, SMALL] {
            let mut random = StdRng::seed_from_u64(seed);
            let mut scratch = Scratch::default();
            let mut decoded = Decoded::default();
            decoded.rows.limit_caches(cache_bytes_max);
            let mut expected = Vec::new();
            let mut batches = Vec::new();
            let mut cache_sizes = Vec::new();
            for request in random_requests(&mut random) {
                scratch.constants.clone_from(constants.choose(&mut random).unwrap());
                expected.extend(expected_rows(&request, &scratch.constants));
                let at = Entry { index: 0, received_at: 7 };
                metlog_formats::decode(CODE, &request.bytes, at, &mut scratch, &mut decoded);
                // Usually end the batch after the request.
                if random.random_bool(0.7) {
                    batches.extend(decoded.rows.compact_batches().unwrap()[Table::Samples].take());
                    cache_sizes.push(decoded.rows.cache_bytes());
                }
            }
            batches.extend(decoded.rows.batches().unwrap()[Table::Samples].take());
            assert!(found_rows(&batches) == expected, "seed {seed}, a cache of {cache_bytes_max} bytes");
            assert_eq!(decoded.counts.facts, expected.len() as u64);
            assert!(cache_sizes.iter().all(|bytes| *bytes <= cache_bytes_max));
            assert_eq!(cache_sizes.contains(&0), cache_bytes_max <= SMALL, "only a limited cache is emptied");
            assert_eq!(cache_sizes.iter().any(|bytes| *bytes > 0), cache_bytes_max > 0);
            // With a warm cache, consecutive batches share one dictionary of labels. A small cache may or may not.
            let dictionaries = Vec::from_iter(batches.iter().filter_map(|rows| rows["labels"].as_any_dictionary_opt()));
            let is_shared = dictionaries.windows(2).any(|pair| Arc::ptr_eq(pair[0].values(), pair[1].values()));
            if cache_bytes_max != SMALL {
                assert_eq!(is_shared, cache_bytes_max > 0, "seed {seed}: batches share series only through the cache");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hot_stored_and_replayed_rows_are_those_that_were_sent() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let copy = folder.path().join("copy");
    let store = Store::default();
    store.down.store(true, Ordering::Relaxed);
    let listener = start(with_http(&data), &store);
    let by_value = |mut rows: Vec<Row>| {
        rows.sort_by(|a, b| a.value.total_cmp(&b.value));
        rows
    };
    let mut random = StdRng::seed_from_u64(1);
    let mut expected = Vec::new();
    for request in random_requests(&mut random) {
        let (status, written, body) = write(&listener, FIRST, &request.bytes);
        assert_eq!((status, written, body), (204, request.samples.len() as u64, String::new()));
        expected.extend(expected_rows(&request, &[]));
        // Sometimes query the rows that are not stored yet, which ends the workers' current batches.
        if random.random_bool(0.2) {
            assert!(by_value(found_rows(&listener.hot().batches[Table::Samples])) == expected);
        }
    }
    killed(&data, &copy);
    store.down.store(false, Ordering::Relaxed);
    let replayed = Store::default();
    for (listener, store) in [(listener, &store), (start(with_http(&copy), &replayed), &replayed)] {
        stop(&listener).await;
        let ledger = listener.ledger();
        assert_eq!((ledger.stored, ledger.is_balanced()), (expected.len() as u64, true));
        assert!(by_value(found_rows(&store.rows(Table::Samples))) == expected);
    }
}
