//! A table as it is at one moment, and the reading of its rows.
use crate::bundle::Bundle;
use crate::column::{DAY, PERIOD};
use crate::error::{Error, Result};
use crate::record::{Entry, Readers, Record, Records};
use crate::{Period, SCHEMA, object, table_name, until_unopposed};
use arrow::array::{ArrayRef, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use metlog_catalog::storage::{CONCURRENT_REQUESTS, Storage};
use object_store::ObjectMeta;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Fewer objects are fetched at once if they would take more memory than this.
const FETCHED_BYTES_MAX: u64 = 32 << 20;

/// A kept table at one moment.
#[derive(Debug)]
pub struct View {
    pub(crate) storage: Storage,
    pub(crate) name: String,
    pub(crate) records: Records,
    pub(crate) record: Record,
    /// The record's periods, by their start. After a listing, also the new ones, and a changed one has no version.
    pub(crate) periods: BTreeMap<i64, Entry>,
    /// The periods' objects, if the table was listed.
    pub(crate) listed: BTreeMap<i64, ObjectMeta>,
}

impl View {
    /// Reads the record, and lists the periods only if a marker says that the record lacks some.
    pub(crate) async fn from_record(storage: &Storage, name: &str) -> Result<View> {
        let view = until_unopposed!(View::read_record(storage, name).await)?;
        if view.records.markers.is_empty() { Ok(view) } else { view.with_listing().await }
    }

    pub(crate) async fn from_listing(storage: &Storage, name: &str) -> Result<View> {
        until_unopposed!(View::read_record(storage, name).await)?.with_listing().await
    }

    async fn read_record(storage: &Storage, name: &str) -> Result<View> {
        let name = table_name(name);
        let records = Records::list(storage, &name).await?;
        let record = records.read(records.newest()).await?;
        Ok(View::new(storage, name, records, record))
    }

    pub(crate) fn new(storage: &Storage, name: String, records: Records, record: Record) -> View {
        let periods = record.periods.clone();
        View { storage: storage.clone(), name, records, record, periods, listed: BTreeMap::new() }
    }

    /// The listing comes after that of the records, so it has the object of each entry and each marker.
    pub(crate) async fn with_listing(mut self) -> Result<View> {
        let directory = format!("{SCHEMA}/{}/", self.name);
        for meta in self.storage.list(&directory).await? {
            let key = self.storage.key(&meta.location).strip_prefix(&directory);
            let Some((period, day)) = key.and_then(Period::from_key) else { continue };
            let unsettled = Entry { end: period.end, day: day.to_owned(), version: None, bytes: meta.size };
            match self.periods.get(&period.start) {
                Some(entry) if entry.version == Some(object::version(&meta)) => (),
                _ => drop(self.periods.insert(period.start, unsettled)),
            }
            self.listed.insert(period.start, meta);
        }
        Ok(self)
    }

    pub(crate) fn exists(&self) -> bool {
        self.records.newest() > 0 || !self.periods.is_empty()
    }

    /// The table's name, without its schema.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Who may read the table.
    pub fn readers(&self) -> &Readers {
        &self.record.definition.terms.readers
    }

    /// The columns of the objects: `period`, and those of the results.
    pub fn stored_schema(&self) -> SchemaRef {
        self.record.definition.schema()
    }

    /// The columns that queries see: those of the objects, and `dt`.
    pub fn schema(&self) -> SchemaRef {
        let day = Arc::new(Field::new(DAY, DataType::Utf8, true));
        Arc::new(Schema::new([&self.stored_schema().fields()[..], &[day]].concat()))
    }

    /// The periods in order, each with its `dt`.
    pub fn periods(&self) -> impl Iterator<Item = (Period, &str)> {
        self.periods.iter().map(|(start, entry)| (Period { start: *start, end: entry.end }, entry.day.as_str()))
    }

    /// About how much memory the rows of the periods with these starts take.
    pub fn bytes(&self, starts: &BTreeSet<i64>) -> u64 {
        starts.iter().filter_map(|start| self.periods.get(start)).map(|entry| entry.bytes).sum()
    }

    /// The key of the object of one of the periods.
    pub(crate) fn key(&self, start: i64) -> String {
        let entry = &self.periods[&start];
        format!("{SCHEMA}/{}/{}", self.name, Period { start, end: entry.end }.key(&entry.day))
    }

    pub(crate) async fn bundle(&self) -> Result<Option<Bundle>> {
        let key = self.records.bundle_key();
        let bytes = if self.records.has_bundle { self.storage.get(&self.storage.path(&key)).await? } else { None };
        bytes.map(|bytes| Bundle::decode(key, bytes)).transpose()
    }

    /// Returns `None` for a damaged bundle too, since the periods' objects have the same rows.
    pub(crate) async fn sound_bundle(&self) -> Result<Option<Bundle>> {
        self.bundle().await.or_else(|error| if error.is_loss() { Ok(None) } else { Err(error) })
    }

    /// Fetches the objects of some of the periods, in order.
    pub(crate) fn fetch(&self, starts: Vec<i64>) -> BoxStream<'static, (i64, Result<Bytes>)> {
        let largest = starts.iter().map(|start| self.periods[start].bytes).max().unwrap_or(0);
        let concurrency = (FETCHED_BYTES_MAX / largest.max(1)).clamp(1, CONCURRENT_REQUESTS as u64);
        let keys = Vec::from_iter(starts.into_iter().map(|start| (start, self.key(start))));
        let storage = self.storage.clone();
        let get = move |(start, key): (i64, String)| {
            let storage = storage.clone();
            async move {
                let bytes = storage.get(&storage.path(&key)).await.map_err(Error::from);
                (start, bytes.and_then(|bytes| bytes.ok_or(Error::Missing(key))))
            }
        };
        stream::iter(keys).map(get).buffered(concurrency as usize).boxed()
    }

    /// Decodes a period's object into the columns of `schema`, without the erased rows.
    pub(crate) fn decode(&self, start: i64, bytes: Bytes, schema: &SchemaRef) -> Result<Vec<RecordBatch>> {
        let is_of_erasure = |name: &str| self.record.erased.iter().flat_map(|it| &it.columns).any(|it| it == name);
        let is_wanted = |name: &str| name == PERIOD || schema.index_of(name).is_ok() || is_of_erasure(name);
        let (_, batches) = object::decode(&self.key(start), bytes, &is_wanted)?;
        batches.into_iter().map(|rows| object::conform(&self.record.without_erased(rows)?, schema)).collect()
    }

    /// Gives rows that have `period` the columns of `schema`, which may include `dt`.
    pub(crate) fn present(&self, rows: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch> {
        let mut columns = object::conform(rows, schema)?.columns().to_vec();
        if let Ok(at) = schema.index_of(DAY) {
            let days = object::starts(rows)?.iter().map(|start| self.periods.get(start).map(|it| it.day.as_str()));
            columns[at] = Arc::new(StringArray::from_iter(days)) as ArrayRef;
        }
        object::batch(schema, columns, rows.num_rows())
    }

    /// Reads the periods with these starts, in no order. `schema` has some columns of [`View::schema`]. The stream goes
    /// on after the error for an object that cannot be read.
    pub fn rows(self: Arc<View>, starts: BTreeSet<i64>, schema: SchemaRef) -> BoxStream<'static, Result<RecordBatch>> {
        let is_read = |field: &&Arc<Field>| field.name() == PERIOD || schema.index_of(field.name()).is_ok();
        let read = Vec::from_iter(self.stored_schema().fields().iter().filter(is_read).cloned());
        let read = Arc::new(Schema::new(read));
        let view = Arc::clone(&self);
        let parts = stream::once(self.parts(starts, read)).try_flatten();
        let batches = parts.map_ok(|batches| stream::iter(batches).map(Ok::<_, Error>)).try_flatten();
        batches.map(move |rows| view.present(&rows?, &schema)).boxed()
    }

    /// Returns what the bundle has of some periods, and then each of the other periods.
    async fn parts(
        self: Arc<View>,
        mut starts: BTreeSet<i64>,
        schema: SchemaRef,
    ) -> Result<BoxStream<'static, Result<Vec<RecordBatch>>>> {
        starts.retain(|start| self.periods.contains_key(start));
        let mut bundled = Vec::new();
        if starts.len() > 1
            && let Some(bundle) = self.sound_bundle().await?
        {
            let (inside, outside) =
                starts.into_iter().partition(|it| bundle.has(*it, self.periods[it].version.as_ref()));
            bundled = bundle.rows(&inside, &schema)?;
            starts = outside;
        }

        let others = self.fetch(Vec::from_iter(starts));
        let others = others.map(move |(start, bytes)| self.decode(start, bytes?, &schema));
        Ok(stream::iter([Ok(bundled)]).chain(others).boxed())
    }
}
