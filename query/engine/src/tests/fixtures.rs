//! Rows, stored objects and a fake listener, for the tests of the engine and of its APIs.
//!
//! The fake listener's hot rows are in memory, or only in a cold segment.
use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use arrow::error::ArrowError;
use futures::FutureExt;
use futures::future::BoxFuture;
use metlog_model::hot::{ColdSegment, Decoder, HotRows};
use metlog_model::object_path::ObjectPath;
use metlog_model::rows::MessageRows;
use metlog_model::table::{Table, TableMap};
use metlog_model::time::Hour;
use metlog_model::wire::message::Message;
use metlog_read::Hot;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use parquet::arrow::ArrowWriter;
use parquet::file::properties::WriterProperties;
use std::sync::Arc;
use std::time::Duration;

/// 2026-03-04T05:00:00Z.
pub(super) const HOUR: Hour = Hour(492_389);

/// Returns messages with these payloads, one second apart from the start of `hour`, in the layout of hot and stored
/// rows.
pub(super) fn messages(hour: Hour, payloads: &[&str]) -> RecordBatch {
    let mut rows = MessageRows::default();
    for (at, payload) in payloads.iter().enumerate() {
        let message = Message {
            timestamp: hour.start() + at as i64 * 1_000_000,
            r#type: "wsgi".into(),
            logger: "sync".into(),
            hostname: "h1".into(),
            pid: 7,
            payload: (*payload).into(),
            tokens: vec!["login".into(), (*payload).into()],
            fields: vec![("headers.path".into(), format!("/{payload}"))],
            ..Message::default()
        };
        rows.push_message(&message, hour.start() + 1);
    }
    rows.finish().unwrap()
}

pub(super) fn no_rows(table: Table) -> RecordBatch {
    RecordBatch::new_empty(table.schema())
}

pub(super) fn key(table: Table, hour: Hour, listener: &str, segment: u64) -> String {
    ObjectPath { table, partition: hour.into(), listener: listener.into(), segment }.key()
}

pub(super) async fn put(store: &dyn ObjectStore, key: &str, batch: &RecordBatch) {
    put_as(store, key, batch, WriterProperties::default()).await;
}

pub(super) async fn put_as(store: &dyn ObjectStore, key: &str, batch: &RecordBatch, layout: WriterProperties) {
    let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), Some(layout)).unwrap();
    writer.write(batch).unwrap();
    let bytes = writer.into_inner().unwrap();
    store.put(&Path::from(key), bytes.into()).await.unwrap();
}

/// A fake journal segment: table rows as Arrow streams in JSON, or undecodable content.
#[derive(Clone)]
pub(super) struct FakeCold {
    pub(super) bytes: Vec<u8>,
    pub(super) reads: Arc<Mutex<usize>>,
}

impl FakeCold {
    pub(super) fn from_tables(tables: &[(Table, RecordBatch)]) -> FakeCold {
        let streams = tables.iter().map(|(table, batch)| {
            let mut writer = arrow::ipc::writer::StreamWriter::try_new(Vec::new(), &batch.schema()).unwrap();
            writer.write(batch).unwrap();
            (table.name(), writer.into_inner().unwrap())
        });
        let bytes = serde_json::to_vec(&streams.collect::<Vec<_>>()).unwrap();
        FakeCold { bytes, reads: Arc::default() }
    }
}

impl ColdSegment for FakeCold {
    fn description(&self) -> String {
        "described".into()
    }

    fn bytes(&self) -> std::io::Result<u64> {
        Ok(self.bytes.len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> std::io::Result<usize> {
        if offset == 0 {
            *self.reads.lock() += 1;
        }
        let rest = &self.bytes[offset as usize..];
        let read = rest.len().min(buffer.len());
        buffer[..read].copy_from_slice(&rest[..read]);
        Ok(read)
    }
}

/// Returns the decoder for [`FakeCold`] segments.
pub(super) fn decoder() -> Decoder {
    Arc::new(|description, bytes| {
        assert_eq!(description, "described");
        let streams: Vec<(String, Vec<u8>)> =
            serde_json::from_slice(bytes).map_err(|error| ArrowError::ComputeError(format!("torn: {error}")))?;
        let rows = |bytes: Vec<u8>| {
            arrow::ipc::reader::StreamReader::try_new(bytes.as_slice(), None).unwrap().map(Result::unwrap).collect()
        };
        let mut tables = TableMap::default();
        streams.into_iter().for_each(|(name, bytes)| tables[Table::from_name(&name).unwrap()] = rows(bytes));
        Ok(tables)
    })
}

/// A listener whose rows the test controls.
pub(super) struct FakeHot {
    pub(super) first_segment: Mutex<u64>,
    pub(super) messages: Mutex<Vec<RecordBatch>>,
    pub(super) metrics: Mutex<Vec<RecordBatch>>,
    pub(super) cold: Mutex<Vec<FakeCold>>,
    /// Runs after the rows are taken and before the query continues.
    pub(super) after: Mutex<Option<BoxFuture<'static, ()>>>,
    pub(super) calls: Mutex<usize>,
}

impl FakeHot {
    pub(super) fn new(first_segment: u64, messages: Vec<RecordBatch>) -> Arc<FakeHot> {
        Arc::new(FakeHot {
            first_segment: first_segment.into(),
            messages: messages.into(),
            metrics: Mutex::default(),
            cold: Mutex::default(),
            after: Mutex::default(),
            calls: Mutex::default(),
        })
    }
}

impl Hot for FakeHot {
    fn rows(&self) -> BoxFuture<'_, Result<HotRows, ArrowError>> {
        async move {
            *self.calls.lock() += 1;
            let mut batches = TableMap::default();
            batches[Table::Messages] = self.messages.lock().clone();
            batches[Table::Metrics] = self.metrics.lock().clone();
            let cold = self.cold.lock().iter().map(|cold| Arc::new(cold.clone()) as _).collect();
            let first_segment = *self.first_segment.lock();
            let rows = HotRows { listener: "a".into(), first_segment, batches, cold };
            let after = self.after.lock().take();
            if let Some(after) = after {
                after.await;
            }
            Ok(rows)
        }
        .boxed()
    }

    fn senders(&self) -> Result<RecordBatch, ArrowError> {
        let hostname: ArrayRef = Arc::new(StringArray::from(vec!["h1"]));
        let logger: ArrayRef = Arc::new(StringArray::from(vec!["sync"]));
        let lost: ArrayRef = Arc::new(Int64Array::from(vec![3]));
        RecordBatch::try_from_iter([("hostname", hostname), ("logger", logger), ("lost", lost)])
    }
}

/// A time limit that only a hanging query reaches, even on a busy machine.
pub(super) const HANG_TIMEOUT: Duration = Duration::from_secs(300);
