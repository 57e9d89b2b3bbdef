//! The Parquet sink: writes the tables as warehouse objects that any engine can read.
//!
//! One object per table and hour in a batch, named after the batch's id (`metlog_model::object_path`), so a retried
//! batch overwrites itself. Rows are in the table's sort order. A late event goes into an object for its own hour; if
//! many hours have few rows, they share one object. With the first batch, each table without stored objects gets an
//! empty one, so that engines can infer its columns from the files.
//!
//! `Ok` means that every object is complete, and for a folder that it is synced to the disk.
mod encode;
mod marker;
mod objects;
mod order;
pub(crate) mod owner;
mod probe;
mod put;
mod relay;
mod summaries;
#[cfg(test)]
mod tests;
mod traces;
mod write;

pub use crate::compat::parquet::*;
pub use metlog_store::parquet::Config;
pub use owner::Owner;
#[doc(hidden)]
pub use owner::{ClaimError, Stored};
#[doc(hidden)]
pub use relay::{Host, Presence, Relay};

use crate::{Batch, Receipt, Role, Sink, SinkError, in_background};
use bytes::Bytes;
use futures::future::BoxFuture;
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_store::Store;
use objects::OrderedRows;
use probe::Probe;
use put::ObjectWriter;
use std::sync::Arc;

/// See the module.
#[derive(Debug)]
pub struct Parquet {
    config: Config,
    writer: ObjectWriter,
    owner: Option<Owner>,
    probe: Probe,
    index: traces::Merger,
    has_introduced: bool,
    marks_new: bool,
}

impl Parquet {
    /// Writes under `store`.
    pub fn new(config: Config, store: Store) -> Parquet {
        Parquet {
            writer: ObjectWriter::new(store, config.put_timeout),
            config,
            owner: None,
            probe: Probe::new(&format!("{:016x}", rand::random::<u64>())),
            index: traces::Merger::default(),
            has_introduced: false,
            marks_new: false,
        }
    }

    /// Stores nothing while the name of `owner` may be another listener's. Batches must carry that name.
    #[must_use]
    pub fn owned_by(self, owner: Owner) -> Parquet {
        Parquet { probe: Probe::new(owner.name()), owner: Some(owner), ..self }
    }

    /// If the warehouse has no table yet, tells its compactors to keep each row once by default.
    #[must_use]
    pub fn marking_new_warehouse(self) -> Parquet {
        Parquet { marks_new: true, ..self }
    }

    /// Merges objects of the trace index only up to this size, which takes twice as much memory.
    #[must_use]
    pub fn merging_index_up_to(mut self, bytes: u64) -> Parquet {
        self.index.bytes_max = Some(bytes);
        self
    }

    async fn confirm_owner(&mut self) -> Result<(), SinkError> {
        match &mut self.owner {
            Some(owner) => owner.confirm(&self.writer).await,
            None => Ok(()),
        }
    }

    async fn write_all(&mut self, batch: &Batch) -> Result<Receipt, SinkError> {
        let receipt = Receipt { written: batch.fact_rows() + batch.value_count(), set_aside: 0 };
        if Table::ALL.into_iter().any(|table| batch.row_count(table) > 0) {
            self.confirm_owner().await?;
            if self.marks_new
                && !self.has_introduced
                && let Err(error) = marker::mark_if_new(&self.writer).await
            {
                tracing::warn!("parquet: if the warehouse is new, it keeps its originals all the same: {error}");
            }
        }
        let shared = Arc::new(batch.clone());
        let ordered = in_background({
            let batch = shared.clone();
            move || objects::rows_of(&batch).map_err(SinkError::set_aside)
        });
        let mut first = None;
        for rows in ordered.await?.into_iter().map(Arc::new) {
            first = first.or(rows.first_partition());
            // Sequentially, so that only one encoded object is in memory at a time.
            for at in 0..rows.len() {
                let rows = rows.clone();
                let batch = shared.clone();
                let config = self.config.clone();
                let encoded = in_background(move || encode(&rows, at, &batch, &config));
                if let Some((key, bytes)) = encoded.await? {
                    self.writer.put(&key, bytes).await?;
                    marker::announce(&self.writer, &key).await?;
                }
            }
            // The index is written after the objects, so everything it refers to exists.
            let batch = shared.clone();
            let config = self.config.clone();
            if let Some((path, bytes)) = in_background(move || traces::of_batch(&rows, &batch, &config)).await? {
                let size = bytes.len() as u64;
                self.writer.put(&path.key(), bytes).await?;
                self.index.merge_after(path, size, &self.writer, &self.config).await;
            }
        }
        self.put_summaries(shared).await?;
        if let Some(partition) = first {
            self.introduce(partition, batch).await;
        }
        Ok(receipt)
    }

    async fn put_summaries(&mut self, batch: Arc<Batch>) -> Result<(), SinkError> {
        if batch.row_count(Table::Spans) == 0 {
            return Ok(());
        }
        let config = self.config.clone();
        let objects = in_background(move || summaries::of_batch(&batch, &config).map_err(SinkError::set_aside));
        for (key, bytes) in objects.await? {
            self.writer.put(&key, bytes).await?;
        }
        Ok(())
    }

    /// Once per process: tables without stored objects get an object without rows. Nothing is lost if that fails, so it
    /// is not an error.
    async fn introduce(&mut self, partition: Partition, batch: &Batch) {
        if std::mem::replace(&mut self.has_introduced, true) {
            return;
        }
        for table in Table::ALL.into_iter().filter(|table| batch.row_count(*table) == 0) {
            let none = || encode(&OrderedRows::none(table, partition), 0, batch, &self.config);
            let introduced = match self.writer.has_any(table.name()).await {
                Ok(true) => Ok(()),
                Ok(false) => match none() {
                    Ok(Some((key, bytes))) => self.writer.put(&key, bytes).await,
                    other => other.map(drop),
                },
                Err(error) => Err(error),
            };
            if let Err(error) = introduced {
                tracing::warn!(
                    "parquet: cannot write an empty object with the columns of {} yet: {error}",
                    table.name()
                );
            }
        }
    }
}

fn encode(rows: &OrderedRows, at: usize, batch: &Batch, config: &Config) -> Result<Option<(String, Bytes)>, SinkError> {
    let encoded = rows.encode(at, batch, config).transpose().map_err(SinkError::set_aside)?;
    Ok(encoded.map(|(path, bytes)| (path.key(), bytes)))
}

/// Encodes a batch, discards the bytes and returns their count, for the benchmark.
///
/// # Errors
/// If the rows cannot be encoded.
#[doc(hidden)]
pub fn encode_only(batch: &Batch, config: &Config) -> Result<usize, SinkError> {
    let mut bytes = 0;
    for rows in objects::rows_of(batch).map_err(SinkError::set_aside)? {
        for at in 0..rows.len() {
            bytes += encode(&rows, at, batch, config)?.map_or(0, |(_, bytes)| bytes.len());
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
        Box::pin(self.write_all(batch))
    }

    fn probe(&mut self) -> BoxFuture<'_, Result<(), SinkError>> {
        Box::pin(async {
            self.probe.run(&self.writer).await?;
            self.confirm_owner().await
        })
    }

    fn relay(&self) -> Option<Relay> {
        Some(Relay::new(self.config.clone(), self.writer.store().clone(), self.marks_new))
    }
}
