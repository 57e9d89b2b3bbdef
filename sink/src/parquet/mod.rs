//! The Parquet sink: writes the tables as warehouse objects that any engine can read.
//!
//! A batch becomes one object per table and hour. Objects are named after the batch's listener and segment
//! (`metlog_model::object_path`), so a retried batch overwrites its own objects. `metlog_writer` sorts, encodes and
//! indexes each object. A late event goes into an object for its own hour; if many hours have few rows, those hours
//! share one object. With the first batch, each table without stored objects gets an empty object, so that engines can
//! infer the table's columns from the files.
//!
//! A listener calls [`Parquet::store`] instead of `write`. That method first checks that the segment would not
//! overwrite the rows of a twin (see `admit`).
//!
//! `Ok` means that every object is complete and, in a local folder, synced to the disk.
//!
//! Besides the objects with a segment's rows, the sink writes:
//!
//! - for spans, the trace index, and summaries of the traces, which save queries from computing them;
//! - markers, for compactors;
//! - the checkpoint, so that a restored data directory can resume reading its logs.
mod admit;
pub(crate) mod checkpoint;
mod marker;
mod objects;
pub(crate) mod owner;
mod probe;
mod put;
mod register;
mod relay;
mod stored_rows;
mod summaries;
#[cfg(test)]
mod tests;
mod traces;

pub use admit::{History, Origin, Unstored};
pub use metlog_store::parquet::Config;
pub use owner::Owner;
pub use owner::{ClaimError, Stored};
pub use register::Fingerprint;
pub use relay::{Host, Presence, Relay};

use crate::{Batch, Receipt, Role, Sink, SinkError, in_background};
use admit::Admitted;
use bytes::Bytes;
use futures::future::BoxFuture;
use marker::NewWarehouse;
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_runtime::boxed;
use metlog_store::Store;
use objects::OrderedRows;
use probe::Probe;
use put::ObjectWriter;
use register::Register;
use std::sync::Arc;

/// The sink that writes batches into the warehouse.
#[derive(Debug)]
pub struct Parquet {
    config: Config,
    writer: ObjectWriter,
    /// The data directory's right to the listener's name in keys; `None` if the sink checks no such right.
    owner: Option<Owner>,
    /// The start-up check of the store's permissions.
    probe: Probe,
    /// Merges the small objects of the trace index into larger ones.
    index: traces::Merger,
    /// Whether this process has tried to write the empty objects that show each table's columns.
    has_written_schemas: bool,
    /// See [`Parquet::marking_new_warehouse`].
    marks_new_warehouse: Option<NewWarehouse>,
    /// Whether [`Parquet::report_missing`] has succeeded in this process.
    has_reported_missing: bool,
}

impl Parquet {
    /// Lets a gateway store the batches of other hosts in this sink's warehouse.
    pub fn relay(&self) -> Relay {
        Relay::new(self.config.clone(), self.writer.store().clone(), self.marks_new_warehouse)
    }

    /// Creates a sink that writes into `store`.
    pub fn new(config: Config, store: Store) -> Parquet {
        Parquet {
            writer: ObjectWriter::new(store, config.put_timeout),
            config,
            owner: None,
            probe: Probe::new(&format!("{:016x}", rand::random::<u64>())),
            index: traces::Merger::default(),
            has_written_schemas: false,
            marks_new_warehouse: None,
            has_reported_missing: false,
        }
    }

    /// Makes the sink store nothing until the warehouse has confirmed that `owner` may use its name. Batches must carry
    /// that name.
    #[must_use]
    pub fn owned_by(self, owner: Owner) -> Parquet {
        Parquet { probe: Probe::new(owner.name()), owner: Some(owner), ..self }
    }

    /// Makes the sink mark a warehouse that has no table yet, so that its compactors know that no earlier release has
    /// stored rows there. With `keeps_one_copy`, they keep one copy of each row by default.
    #[must_use]
    pub fn marking_new_warehouse(self, keeps_one_copy: bool) -> Parquet {
        Parquet { marks_new_warehouse: Some(NewWarehouse { keeps_one_copy }), ..self }
    }

    /// Limits merges of the trace index to inputs of this total size. A merge takes twice that much memory.
    #[must_use]
    pub fn merging_index_up_to(mut self, bytes: u64) -> Parquet {
        self.index.bytes_max = Some(bytes);
        self
    }

    /// Stores the rows of a journal segment that the warehouse lacks. `origin` identifies the segment's file, and tells
    /// of earlier attempts to store it.
    ///
    /// # Errors
    /// [`Unstored`].
    #[boxed]
    pub async fn store(&mut self, batch: &Batch, origin: &Origin) -> Result<Receipt, Unstored> {
        if has_rows(batch) {
            self.confirm_owner().await?;
            // Look for missing objects first. The check compares them with the highest segment number that is
            // registered in the warehouse, which storing this segment raises.
            self.report_missing().await?;
            // A backup of a local warehouse may copy the checkpoint's own file at another moment than the objects, so
            // there the objects carry the checkpoint too.
            let in_footer = if self.is_local() { origin.checkpoint.as_deref() } else { None };
            // `Whole` admits every row. `Rest` and `Recovered` have only the rows that the warehouse lacks.
            let paths = match admit::admit(&self.writer, batch, origin).await? {
                Admitted::Whole => self.write_all(batch, Existing::Overwrite, in_footer).await?,
                Admitted::Rest(rest) => self.write_all(&rest, Existing::Keep, in_footer).await?,
                Admitted::Recovered(rest) => self.write_all(&rest, Existing::Overwrite, in_footer).await?,
            };
            marker::note_objects(&self.writer, &paths).await;
            if let Some(owner) = &self.owner {
                owner.note_stored(&self.writer, paths, origin.checkpoint.as_deref()).await;
            }
        }
        Ok(receipt(batch))
    }

    /// The data directory whose segments this sink stores.
    pub fn owner(&self) -> Option<&Owner> {
        self.owner.as_ref()
    }

    /// The latest checkpoints (read positions in logs) of this data directory and its twins.
    ///
    /// # Errors
    /// If the store fails.
    #[boxed]
    pub async fn checkpoints(&self) -> Result<Vec<String>, SinkError> {
        let Some(owner) = &self.owner else { return Ok(Vec::new()) };
        // Twins share the configured name, `wanted`. If this directory has just given up its name to a twin, a local
        // warehouse may also have a checkpoint in the footer of that name's last object.
        let mut checkpoints = checkpoint::newest(&self.writer, owner.wanted()).await?;
        if self.is_local()
            && let Some(former) = owner.abandoned_name()
        {
            checkpoints.extend(checkpoint::in_last_object(&self.writer, former).await?);
        }
        Ok(checkpoints)
    }

    /// Reports the objects that this data directory has stored but that a restored warehouse lacks. Does nothing after
    /// the first successful call.
    ///
    /// # Errors
    /// If the store fails.
    #[boxed]
    pub async fn report_missing(&mut self) -> Result<(), SinkError> {
        if !self.has_reported_missing
            && let Some(owner) = &self.owner
        {
            owner.report_missing(&self.writer).await?;
        }
        self.has_reported_missing = true;
        Ok(())
    }

    /// Whether a twin has used the number `segment` or a higher one. The owner must not have stored `segment` yet.
    ///
    /// # Errors
    /// If the store fails.
    #[boxed]
    pub async fn is_used(&self, segment: u64) -> Result<bool, SinkError> {
        let Some(owner) = &self.owner else { return Ok(false) };
        let entries = Register { writer: &self.writer, name: owner.name() }.around(segment).await?;
        Ok(register::highest(&entries.unwrap_or_default()).is_some_and(|highest| highest >= segment))
    }

    /// Gives up the current name to a twin, and returns the new name. `last_segment` is the newest segment in the
    /// journal.
    ///
    /// # Errors
    /// If there is no owner, or its data directory cannot be written.
    #[boxed]
    pub async fn rename<'s>(&'s mut self, last_segment: u64) -> Result<&'s str, SinkError> {
        let owner = self.owner.as_mut().ok_or_else(|| SinkError::retry(Unstored::Reused))?;
        owner.rename(last_segment).await?;
        self.probe = Probe::new(owner.name());
        Ok(owner.name())
    }

    /// Whether the warehouse is a local directory, where requests cost nothing.
    pub fn is_local(&self) -> bool {
        self.writer.store().folder.is_some()
    }

    /// Fails unless the owner, if there is one, may store under its name.
    async fn confirm_owner(&mut self) -> Result<(), SinkError> {
        match &mut self.owner {
            Some(owner) => owner.confirm(&self.writer).await,
            None => Ok(()),
        }
    }

    /// Stores a batch, and returns the paths of the objects that hold its rows. The checkpoint goes into the footer of
    /// the `messages` object.
    async fn write_all(
        &mut self,
        batch: &Batch,
        existing: Existing,
        checkpoint: Option<&str>,
    ) -> Result<Vec<ObjectPath>, SinkError> {
        // Only until the first batch has been stored, which sets `has_written_schemas`.
        if has_rows(batch)
            && !self.has_written_schemas
            && let Some(new) = self.marks_new_warehouse
        {
            marker::try_to_mark_if_new(&self.writer, new).await;
        }
        let shared_batch = Arc::new(batch.clone());
        // Sort each table's rows, and split them into objects.
        let ordered = in_background({
            let batch = shared_batch.clone();
            move || objects::rows_of(&batch).map_err(SinkError::set_aside)
        });
        let ordered = ordered.await?;
        // Any empty objects go into a partition that the batch has rows in.
        let first_partition = ordered.iter().find_map(OrderedRows::first_partition);
        let mut paths = Vec::new();
        for rows in ordered.into_iter().map(Arc::new) {
            paths.extend(self.put_objects(&rows, &shared_batch, existing, checkpoint).await?);
            // Write the trace index after the objects, so that every object that the index refers to exists.
            self.put_trace_index(rows, shared_batch.clone()).await?;
        }
        self.put_summaries(shared_batch).await?;
        if let Some(partition) = first_partition {
            self.write_missing_schemas(partition, batch).await;
        }
        Ok(paths)
    }

    /// Encodes and stores the objects of one table, and returns their paths. `rows.len()` is the number of objects.
    async fn put_objects(
        &mut self,
        rows: &Arc<OrderedRows>,
        batch: &Arc<Batch>,
        existing: Existing,
        checkpoint: Option<&str>,
    ) -> Result<Vec<ObjectPath>, SinkError> {
        // Put the checkpoint into a footer only if one object has all the segment's messages. A backup might have
        // just one of several objects, and the checkpoint would then skip the lines of the others.
        let is_only_messages_object = rows.len() == 1 && rows.table() == Table::Messages;
        let checkpoint = if is_only_messages_object { checkpoint } else { None };
        let mut paths = Vec::new();
        // Sequentially, so that only one encoded object is in memory at a time.
        for index in 0..rows.len() {
            let rows = Arc::clone(rows);
            let batch = Arc::clone(batch);
            let config = self.config.clone();
            let checkpoint = checkpoint.map(str::to_owned);
            let encoded = in_background(move || encode(&rows, index, &batch, &config, checkpoint.as_deref()));
            let (path, bytes) = encoded.await?;
            let key = path.key();
            if existing == Existing::Overwrite || self.writer.head(&key).await?.is_none() {
                self.writer.put(&key, bytes).await?;
            }
            // Tell compactors about the object, if it is stored long after its hour.
            marker::announce(&self.writer, &path).await?;
            paths.push(path);
        }
        Ok(paths)
    }

    /// Writes the trace index of `rows`, if the rows are spans, and runs the merges that are then due.
    async fn put_trace_index(&mut self, rows: Arc<OrderedRows>, batch: Arc<Batch>) -> Result<(), SinkError> {
        let config = self.config.clone();
        if let Some((path, bytes)) = in_background(move || traces::encode_index(&rows, &batch, &config)).await? {
            let size = bytes.len() as u64;
            self.writer.put(&path.key(), bytes).await?;
            self.index.merge_after(path, size, &self.writer, &self.config).await;
        }
        Ok(())
    }

    /// Writes the trace summaries beside those objects of `spans` that are large enough to benefit.
    async fn put_summaries(&mut self, batch: Arc<Batch>) -> Result<(), SinkError> {
        if batch.row_count(Table::Spans) == 0 {
            return Ok(());
        }
        let config = self.config.clone();
        let objects = in_background(move || summaries::encode(&batch, &config).map_err(SinkError::set_aside));
        for (key, bytes) in objects.await? {
            self.writer.put(&key, bytes).await?;
        }
        Ok(())
    }

    /// Writes an empty object for each table that has no stored objects, once per process. A failure loses no rows, so
    /// it is only logged.
    async fn write_missing_schemas(&mut self, partition: Partition, batch: &Batch) {
        if self.has_written_schemas {
            return;
        }
        self.has_written_schemas = true;
        for table in Table::ALL.into_iter().filter(|table| batch.row_count(*table) == 0) {
            if let Err(error) = self.write_schema(table, partition, batch).await {
                tracing::warn!(
                    "parquet: cannot write an empty object with the columns of {} yet: {error}",
                    table.name()
                );
            }
        }
    }

    /// Writes an object without rows for `table`, unless the table already has an object.
    async fn write_schema(&mut self, table: Table, partition: Partition, batch: &Batch) -> Result<(), SinkError> {
        if self.writer.has_any(table.name()).await? {
            return Ok(());
        }
        let (path, bytes) = encode(&OrderedRows::empty(table, partition), 0, batch, &self.config, None)?;
        self.writer.put(&path.key(), bytes).await
    }
}

/// What to do with the objects that an earlier attempt has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Existing {
    Overwrite,
    Keep,
}

fn has_rows(batch: &Batch) -> bool {
    Table::ALL.into_iter().any(|table| batch.row_count(table) > 0)
}

/// Counts the batch's messages: each statsd value, and each row that is not an aggregate of such values.
fn receipt(batch: &Batch) -> Receipt {
    Receipt { written: batch.fact_rows() + batch.value_count(), set_aside: 0 }
}

/// Encodes object number `index` of `rows`, with the checkpoint in its footer.
fn encode(
    rows: &OrderedRows,
    index: usize,
    batch: &Batch,
    config: &Config,
    checkpoint: Option<&str>,
) -> Result<(ObjectPath, Bytes), SinkError> {
    let key_value = checkpoint.and_then(checkpoint::key_value);
    rows.encode(index, batch, config, key_value.as_slice()).map_err(SinkError::set_aside)
}

/// Encodes a batch, discards the bytes and returns their count, for the benchmark.
///
/// # Errors
/// If the rows cannot be encoded.
pub fn encode_only(batch: &Batch, config: &Config) -> Result<usize, SinkError> {
    let mut bytes = 0;
    for rows in objects::rows_of(batch).map_err(SinkError::set_aside)? {
        for index in 0..rows.len() {
            let (_, object) = encode(&rows, index, batch, config, None)?;
            bytes += object.len();
        }
    }
    Ok(bytes)
}

impl Sink for Parquet {
    fn name(&self) -> &'static str {
        "parquet"
    }

    fn role(&self) -> Role {
        Role::Store
    }

    fn write<'a>(&'a mut self, batch: &'a Batch) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async move {
            if has_rows(batch) {
                self.confirm_owner().await?;
                self.write_all(batch, Existing::Overwrite, None).await?;
            }
            Ok(receipt(batch))
        })
    }

    fn probe(&mut self) -> BoxFuture<'_, Result<(), SinkError>> {
        Box::pin(async {
            self.probe.run(&self.writer).await?;
            self.confirm_owner().await
        })
    }
}
