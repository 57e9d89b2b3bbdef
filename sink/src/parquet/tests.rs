//! Tests the objects that the Parquet sink writes, by reading them back with the `parquet` crate. Also has the helpers
//! that the submodules share.
//!
//! The probe is the sink's start-up check, which writes, lists, reads and deletes a small object.
pub(super) mod faulty;
mod permissions;
mod random;
mod samples;
mod strays;
mod summaries;
mod traces;
mod twins;

use super::objects::OrderedRows;
use super::*;
use crate::conformance::{self, Place, sample_batch};
use crate::{Next, conformance::BlackHole};
use ::parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use ::parquet::basic::{Compression, Encoding};
use ::parquet::file::metadata::{PageIndexPolicy, ParquetMetaData};
use arrow::array::{AsArray, RecordBatch, RecordBatchReader};
use arrow::compute::concat_batches;
use arrow::datatypes::TimestampMicrosecondType;
use futures::TryStreamExt;
use metlog_model::object_path::ObjectPath;
use metlog_model::rows::MessageRows;
use metlog_model::table::TableMap;
use metlog_model::time::{HOUR, Hour};
use metlog_model::wire::message::Message;
use metlog_store::open_store;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use proptest::prelude::*;
use std::net::SocketAddr;
use std::time::Duration;
use tempfile::TempDir;
use url::Url;

/// The number of tables besides `messages` and `metrics`. Each has two rows in [`sample_batch`], an hour apart.
const OTHER_TABLES: usize = Table::COUNT - 2;
/// The number of objects that [`sample_batch`] becomes: two of `messages`, one of `metrics`, two of each other table,
/// and one of the trace index.
const SAMPLE_OBJECTS: usize = 2 + 1 + 2 * OTHER_TABLES + 1;

/// All rows of a Parquet file.
fn read(bytes: Bytes) -> RecordBatch {
    let reader = ParquetRecordBatchReaderBuilder::try_new(bytes).unwrap().build().unwrap();
    let schema = reader.schema();
    let batches: Vec<_> = reader.map(Result::unwrap).collect();
    concat_batches(&schema, &batches).unwrap()
}

/// The key and the content of every object in a store, sorted by key.
async fn objects_in(store: &dyn ObjectStore) -> Vec<(String, Bytes)> {
    let mut listed: Vec<_> = store.list(None).try_collect().await.unwrap();
    listed.sort_by(|a, b| a.location.cmp(&b.location));
    let mut objects = Vec::new();
    for object in listed {
        let bytes = store.get(&object.location).await.unwrap().bytes().await.unwrap();
        objects.push((object.location.to_string(), bytes));
    }
    objects
}

/// An empty in-memory store, and a warehouse under `prefix` in that store.
fn in_memory(prefix: &str) -> (Arc<InMemory>, Store) {
    let objects = Arc::new(InMemory::new());
    (objects.clone(), Store { objects, prefix: Path::from(prefix), folder: None, address: None })
}

/// Rows of `messages` with these times, in µs since 1970. Each row's payload is its index.
fn messages(timestamps: &[i64]) -> RecordBatch {
    let mut rows = MessageRows::default();
    for (nth, timestamp) in timestamps.iter().enumerate() {
        rows.push_message(&Message { timestamp: *timestamp, payload: nth.to_string(), ..Message::default() }, 0);
    }
    rows.finish().unwrap()
}

/// Segment 3 of the listener `l`, with only these messages.
fn batch_of(messages: Vec<RecordBatch>) -> Batch {
    let mut rows = TableMap::default();
    rows[Table::Messages] = messages;
    Batch { listener: "l".into(), segment: 3, rows, windows: Vec::new() }
}

/// Encodes object number `index` of `rows`. `batch` only supplies the listener and the segment for the object's path.
fn encode_object(rows: &OrderedRows, index: usize, batch: &Batch, config: &Config) -> (ObjectPath, Bytes) {
    rows.encode(index, batch, config, &[]).unwrap()
}

/// The values of the first column, which must hold timestamps.
fn times(rows: &RecordBatch) -> Vec<i64> {
    rows.column(0).as_primitive::<TimestampMicrosecondType>().values().to_vec()
}

#[tokio::test]
async fn a_batch_becomes_one_object_for_each_table_and_hour() {
    let (objects, store) = in_memory("ware/house");
    let batch = sample_batch().unwrap();
    let receipt = Parquet::new(Config::default(), store).write(&batch).await.unwrap();
    // The receipt counts six messages, two statsd windows of 24 values each, and the rows of the other tables.
    let other_rows: u64 = Table::ALL[2..].iter().map(|table| table.definition().counted(2)).sum();
    assert_eq!(receipt, Receipt { written: 6 + 2 * 24 + other_rows, set_aside: 0 });
    let objects = objects_in(objects.as_ref()).await;
    let keys: Vec<&str> = objects.iter().map(|(key, _)| key.as_str()).collect();
    assert_eq!(keys.len(), SAMPLE_OBJECTS);
    assert_eq!(
        keys[..3],
        [
            "ware/house/messages/dt=2026-01-02/hour=03/listener_1-000000000007.parquet",
            "ware/house/messages/dt=2026-01-02/hour=04/listener_1-000000000007.parquet",
            "ware/house/metrics/dt=2026-01-02/hour=03/listener_1-000000000007.parquet",
        ]
    );
    let (_, first_hour_bytes) = &objects[0];
    let first = read(first_hour_bytes.clone());
    assert_eq!(first.schema().fields(), Table::Messages.schema().fields());
    assert!(times(&first).is_sorted());
    // Messages 1 and 3 have the same timestamp, and keep their order.
    let payloads: Vec<_> = first.column_by_name("payload").unwrap().as_string::<i32>().iter().flatten().collect();
    assert_eq!(payloads, ["payload \"1\"\n", "payload \"3\"\n", "payload \"0\"\n", "payload \"4\"\n"]);
    let (_, metrics_bytes) = &objects[2];
    let metrics = read(metrics_bytes.clone());
    // Each of the two windows has four series that are not idle.
    assert_eq!((metrics.num_rows(), metrics.schema().fields()), (8, Table::Metrics.schema().fields()));
}

#[tokio::test]
async fn a_batch_without_rows_writes_no_object() {
    let (objects, store) = in_memory("");
    let receipt = Parquet::new(Config::default(), store).write(&batch_of(vec![messages(&[])])).await.unwrap();
    assert_eq!(receipt, Receipt::default());
    assert!(objects_in(objects.as_ref()).await.is_empty());
}

/// The footer of a Parquet file, with its page index.
fn metadata(bytes: &Bytes) -> Arc<ParquetMetaData> {
    let options = ArrowReaderOptions::new().with_page_index_policy(PageIndexPolicy::Required);
    ArrowReaderMetadata::load(bytes, options).unwrap().metadata().clone()
}

/// Guarantees: objects have everything readers need to skip data: statistics, page index, Bloom filters, sort order,
/// row groups.
#[test]
fn an_object_has_the_metadata_that_lets_readers_skip_data() {
    let batch = batch_of(vec![messages(&(0..1_000).collect::<Vec<_>>())]);
    let config = Config { row_group_rows: 400, ..Config::default() };
    let ordered = OrderedRows::new(Table::Messages, batch.rows[Table::Messages].clone()).unwrap();
    let (_, bytes) = encode_object(&ordered, 0, &batch, &config);
    let metadata = metadata(&bytes);
    let groups: Vec<i64> = metadata.row_groups().iter().map(|group| group.num_rows()).collect();
    assert_eq!(groups, [400, 400, 200]);
    // The second row group has the times 400 to 799.
    let group = metadata.row_group(1);
    assert_eq!(group.sorting_columns().map(|columns| columns[0].column_idx), Some(0));
    let column = |name: &str| group.columns().iter().find(|column| column.column_path().string() == name).unwrap();
    let [time, kind, payload] = ["timestamp", "type", "payload"].map(column);
    assert!(time.statistics().is_some_and(|statistics| statistics.min_bytes_opt() == Some(&400_i64.to_le_bytes())));
    assert!(time.encodings().any(|encoding| encoding == Encoding::DELTA_BINARY_PACKED));
    assert!(kind.encodings().any(|encoding| encoding == Encoding::RLE_DICTIONARY));
    assert!(!payload.encodings().any(|encoding| encoding == Encoding::RLE_DICTIONARY));
    for (column, has_bloom_filter) in [(kind, true), (column("logger"), true), (payload, false)] {
        assert_eq!(column.bloom_filter_offset().is_some(), has_bloom_filter, "{}", column.column_path());
        assert!(matches!(column.compression(), Compression::ZSTD(_)));
    }
    assert!(metadata.column_index().is_some() && metadata.offset_index().is_some());
}

#[test]
fn other_codecs_apply_to_every_column_and_keep_the_rows() {
    let batch = batch_of(vec![messages(&(0..1_000).collect::<Vec<_>>())]);
    let ordered = OrderedRows::new(Table::Messages, batch.rows[Table::Messages].clone()).unwrap();
    for (compression_level, codec) in [(Config::SNAPPY, Compression::SNAPPY), (Config::LZ4, Compression::LZ4_RAW)] {
        let config = Config { compression_level, ..Config::default() };
        let (_, bytes) = encode_object(&ordered, 0, &batch, &config);
        assert!(metadata(&bytes).row_group(0).columns().iter().all(|column| column.compression() == codec));
        // Snappy is the way to Hive 2, which cannot read deltas of 64 bits.
        let metadata = metadata(&bytes);
        let mut encodings = metadata.row_group(0).columns().iter().flat_map(|column| column.encodings());
        assert_eq!(encodings.any(|it| it == Encoding::DELTA_BINARY_PACKED), codec != Compression::SNAPPY);
        let mut rows = ::parquet::arrow::arrow_reader::ParquetRecordBatchReader::try_new(bytes, 1_000).unwrap();
        assert_eq!(rows.next().unwrap().unwrap().columns(), batch.rows[Table::Messages][0].columns());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    /// Guarantees: each row appears once, in its hour's object, stably sorted by time, however the batch was split.
    #[test]
    fn rows_are_sorted_and_cut_into_hours(
        parts in prop::collection::vec(prop::collection::vec(0..3 * HOUR / 1_000_000, 0..40), 0..4),
        already_sorted in any::<bool>(),
    ) {
        // Each part has the times of one record batch. The times are generated in seconds, and converted to µs here.
        let mut parts: Vec<Vec<i64>> =
            parts.into_iter().map(|part| part.into_iter().map(|seconds| seconds * 1_000_000).collect()).collect();
        if already_sorted {
            // Sort the times across all parts, and keep each part's length.
            let mut all: Vec<i64> = parts.concat();
            all.sort();
            let mut rest = all.as_slice();
            for part in &mut parts {
                let (first, behind) = rest.split_at(part.len());
                *part = first.to_vec();
                rest = behind;
            }
        }
        // Each row's time, part, and index within the part. The index is also the row's payload.
        let mut expected: Vec<(i64, usize, usize)> = Vec::new();
        for (part, times) in parts.iter().enumerate() {
            expected.extend(times.iter().enumerate().map(|(row, time)| (*time, part, row)));
        }
        expected.sort_by_key(|(time, ..)| *time);
        let expected: Vec<(i64, String)> = expected.iter().map(|(time, _, row)| (*time, row.to_string())).collect();
        let batch = batch_of(parts.iter().map(|times| messages(times)).collect());
        let ordered = OrderedRows::new(Table::Messages, batch.rows[Table::Messages].clone()).unwrap();
        let mut found = Vec::new();
        for index in 0..ordered.len() {
            let (path, bytes) = encode_object(&ordered, index, &batch, &Config::default());
            let rows = read(bytes);
            prop_assert!(times(&rows).iter().all(|time| path.partition == Partition::Hour(Hour::of(*time))));
            let payloads = rows.column_by_name("payload").unwrap().as_string::<i32>().clone();
            found.extend(times(&rows).into_iter().zip(payloads.iter().flatten().map(str::to_owned)));
        }
        prop_assert_eq!(found, expected);
    }
}

/// A folder as a test destination.
struct Folder {
    root: TempDir,
}

impl Folder {
    fn new() -> Folder {
        Folder { root: tempfile::tempdir().unwrap() }
    }

    fn store(&self) -> Store {
        open_store(Url::from_directory_path(self.root.path()).unwrap().as_str(), &[], []).unwrap()
    }

    /// The file for the metrics of [`sample_batch`], which the sink writes after the messages.
    fn metrics_file(&self) -> std::path::PathBuf {
        let table = Table::Metrics;
        // 2026-01-02T03:00:00Z
        let hour = Hour(1_767_322_800 / 3_600);
        let path = ObjectPath { table, partition: hour.into(), listener: "listener_1".into(), segment: 7 };
        self.root.path().join(path.key())
    }
}

/// An S3 store at `address`, with a time limit for each request such as `10s`.
fn s3_at(address: SocketAddr, timeout: &str) -> Store {
    let options = [
        ("endpoint", format!("http://{address}")),
        ("access_key_id", "k".into()),
        ("secret_access_key", "s".into()),
        ("region", "r".into()),
        ("timeout", timeout.into()),
    ];
    open_store("s3://bucket/prefix", &options.map(|(key, value)| (key.to_owned(), value)), []).unwrap()
}

impl Place for Folder {
    type Sink = Parquet;

    fn sink(&self) -> Parquet {
        Parquet::new(Config::default(), self.store())
    }

    fn sink_to(&self, black_hole: SocketAddr) -> Parquet {
        let put_timeout = Duration::from_millis(300);
        Parquet::new(Config { put_timeout, ..Config::default() }, s3_at(black_hole, "10s"))
    }

    async fn contents(&self) -> Vec<String> {
        let mut rows = Vec::new();
        for (key, bytes) in objects_in(self.store().objects.as_ref()).await {
            let mut json = arrow::json::LineDelimitedWriter::new(Vec::new());
            json.write(&read(bytes)).unwrap();
            json.finish().unwrap();
            let text = String::from_utf8(json.into_inner()).unwrap();
            rows.extend(text.lines().map(|line| format!("{key} {line}")));
        }
        rows
    }

    /// Puts a folder in place of the metrics' file, so that a write fails after it has stored the messages.
    fn fail_part_way(&self, failing: bool) {
        if failing {
            std::fs::create_dir_all(self.metrics_file().join("in the way")).unwrap();
        } else {
            std::fs::remove_dir_all(self.metrics_file()).unwrap();
        }
    }
}

/// Guarantees: the Parquet sink passes the checks that every sink must pass.
#[tokio::test]
async fn it_keeps_the_contract() {
    assert_eq!(conformance::check(Folder::new).await, Ok(()));
}

/// Guarantees: a killed process's half-written file is not seen as an object, and the retry reuses it.
#[tokio::test]
async fn a_half_written_file_is_not_listed_as_an_object() {
    let folder = Folder::new();
    let file = folder.metrics_file();
    // The temporary name under which the sink writes the file.
    let torn = file.with_file_name(format!(".{}#1", file.file_name().unwrap().to_string_lossy()));
    std::fs::create_dir_all(torn.parent().unwrap()).unwrap();
    std::fs::write(&torn, b"PAR1 and no more").unwrap();
    assert!(objects_in(folder.store().objects.as_ref()).await.is_empty());
    folder.sink().write(&sample_batch().unwrap()).await.unwrap();
    assert!(!torn.exists() && file.exists());
    assert_eq!(objects_in(folder.store().objects.as_ref()).await.len(), SAMPLE_OBJECTS);
}

/// Guarantees: if the store's own timeout fires before the sink's `put_timeout`, the error asks for a retry.
#[tokio::test]
async fn a_request_that_times_out_in_the_store_is_retried() {
    let black_hole = BlackHole::new().unwrap();
    let mut sink = Parquet::new(Config::default(), s3_at(black_hole.address(), "100ms"));
    let error = sink.write(&sample_batch().unwrap()).await.unwrap_err();
    assert_eq!(error.next, Next::Retry(None), "{error}");
}

/// A write with an invalid zstd compression level can never succeed.
#[tokio::test]
async fn a_batch_that_can_never_be_encoded_is_set_aside() {
    let (_, store) = in_memory("");
    let config = Config { compression_level: 99, ..Config::default() };
    let error = Parquet::new(config, store).write(&sample_batch().unwrap()).await.unwrap_err();
    assert_eq!(error.next, Next::SetAside);
}

/// Objects larger than one part use multipart upload and read back intact.
#[tokio::test]
async fn a_large_object_is_uploaded_in_parts() {
    let (objects, store) = in_memory("p");
    // Three parts of up to 16 MiB. The pattern's length is a prime, so that the parts differ from each other.
    let bytes = Bytes::from((0..40_000_000_u32).map(|n| (n % 251) as u8).collect::<Vec<_>>());
    ObjectWriter::new(store, Duration::from_secs(60)).put("a/b.parquet", bytes.clone()).await.unwrap();
    let found = objects_in(objects.as_ref()).await;
    assert!(found == [("p/a/b.parquet".to_owned(), bytes)]);
}

/// Guarantees: while a write is running, even an abandoned one, no other write touches its file.
#[tokio::test]
async fn files_are_written_one_at_a_time() {
    let folder = Folder::new();
    let writer = ObjectWriter::new(folder.store(), Duration::from_secs(60));
    let puts = (0..8).map(|_| writer.put("x/y.parquet", Bytes::from(vec![7; 1_000_000])));
    let results = futures::future::join_all(puts).await;
    assert!(results.iter().any(Result::is_ok));
    assert!(results.iter().flat_map(|result| result.as_ref().err()).all(|error| error.next == Next::Retry(None)));
    assert_eq!(std::fs::read_dir(folder.root.path().join("x")).unwrap().count(), 1, "no temporary file is left");
}

/// Guarantees: probing a folder leaves nothing behind, and reports which operation fails.
#[tokio::test]
async fn the_probe_leaves_a_folder_unchanged() {
    let folder = Folder::new();
    folder.sink().probe().await.unwrap();
    assert_eq!(std::fs::read_dir(folder.root.path()).unwrap().count(), 0, "the probe leaves nothing behind");
    // A file in the way blocks even a user who may write everywhere.
    std::fs::write(folder.root.path().join("_probe"), "in the way").unwrap();
    let error = folder.sink().probe().await.unwrap_err();
    assert!(error.message.contains("cannot be written") && error.next == Next::Retry(None), "{error}");
}

/// Guarantees: another process's probe object is left alone.
#[tokio::test]
async fn concurrent_probes_do_not_disturb_each_other() {
    let folder = Folder::new();
    let mut sinks: Vec<_> = (0..8).map(|_| folder.sink()).collect();
    let results = futures::future::join_all(sinks.iter_mut().map(|sink| sink.probe())).await;
    assert!(results.iter().all(Result::is_ok), "{results:?}");
}

/// `/proc/self` stands in for a read-only medium, because not even root can create files there.
#[tokio::test]
async fn the_probe_reports_a_read_only_folder() {
    let objects = Arc::new(object_store::local::LocalFileSystem::new_with_prefix("/proc/self").unwrap());
    let store = Store {
        objects,
        prefix: object_store::path::Path::default(),
        folder: Some("/proc/self".into()),
        address: None,
    };
    let error = Parquet::new(Config::default(), store).probe().await.unwrap_err();
    assert!(error.message.contains("cannot be written"), "{error}");
}
