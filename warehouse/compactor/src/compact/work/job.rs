//! One merge, as data that any thread or machine can carry out: it reads the inputs and uploads a copy.
//!
//! A job decides and commits nothing. Each attempt names its copy anew, so none can overwrite a committed one.
use crate::catalog::StoredSide;
use crate::codec::{Codec, Output, Reading};
use crate::compact::crashes::Step;
use crate::compact::download;
use crate::compact::settings::Cutoffs;
use crate::error::{Error, Result};
use crate::layout::{EMPTY, MergedId, Side};
use crate::storage::Storage;
use bytes::Bytes;
use futures::StreamExt;
use metlog_model::object_path::ObjectPath;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use object_store::ObjectMeta;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) hour: i64,
    /// The only manifest version that may introduce its copy.
    pub(crate) version: u64,
    /// Their keys and sizes.
    pub(crate) inputs: Vec<(String, u64)>,
    /// The size of the inputs at which it must stop, if larger merges have crashed.
    pub(crate) piece_bytes: Option<u64>,
}

impl Job {
    pub(crate) fn bytes(&self) -> u64 {
        self.inputs.iter().map(|(_, size)| size).sum()
    }
}

/// What came of a job. The default is that of one that was not carried out.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Done {
    /// It holds all inputs but those below.
    pub(crate) copy: Option<Uploaded>,
    /// The inputs that cannot be decoded, by position, with the reason.
    pub(crate) unreadable: BTreeMap<usize, String>,
    /// How many inputs at the end did not fit.
    pub(crate) left: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Uploaded {
    pub(crate) id: MergedId,
    pub(crate) size: u64,
    pub(crate) sides: BTreeMap<String, StoredSide>,
}

/// Carries out the jobs of one table.
#[derive(Clone)]
pub(crate) struct Worker {
    pub(crate) storage: Storage,
    pub(crate) codec: Arc<dyn Codec>,
    pub(crate) table: Table,
    /// In a dry run, which stores nothing: the rows that a real pass would have removed before it merged.
    pub(crate) preview: Option<Cutoffs>,
}

impl Worker {
    /// `random` names the copy. `on_step` hears of each step that may run out of memory.
    pub(crate) async fn run(&self, job: &Job, random: u32, on_step: &dyn Fn(Step)) -> Result<Done> {
        // Only an eager merger can tell which input is at fault, for an error or for a crash.
        let reading = if job.piece_bytes.is_some() { Reading::Eager } else { Reading::Lazy };
        let (mut done, output) = match self.build(job, reading, on_step).await {
            Err(Error::Parquet(_)) => self.build(job, Reading::Eager, on_step).await?,
            built => built?,
        };
        if let Some(Output { object, sides }) = output {
            let hour = Hour(job.hour);
            let id = MergedId::new(job.version, random);
            let size = object.len() as u64;
            self.store(&id.copy_key(self.table, hour), object).await?;
            done.copy = Some(Uploaded { id, size, sides: self.store_sides(hour, id, sides, None).await? });
        }
        Ok(done)
    }

    /// Gives no output if the job has to be planned again without an input that cannot be decoded.
    async fn build(&self, job: &Job, reading: Reading, on_step: &dyn Fn(Step)) -> Result<(Done, Option<Output>)> {
        let hour = Hour(job.hour);
        let mut merger = self.codec.merger(self.table, reading)?;
        let meta = |(key, size): &(String, u64)| ObjectMeta {
            location: self.storage.path(key),
            size: *size,
            last_modified: Default::default(),
            e_tag: None,
            version: None,
        };
        let mut downloads = std::pin::pin!(download(&self.storage, job.inputs.iter().map(meta).collect()));
        // One input cannot be merged in smaller pieces, so it is to blame for a crash until its copy is stored.
        let blamed = job.inputs.first().filter(|_| job.inputs.len() == 1);
        let step = |input: Option<&(String, u64)>, bytes| on_step(Step::new(self.table, hour).merging(input, bytes));
        step(blamed, 0);
        let mut done = Done::default();
        let mut added = 0;
        let mut input_bytes = 0;
        for (at, input) in job.inputs.iter().enumerate() {
            let is_full = merger.is_full() || job.piece_bytes.is_some_and(|bytes| input_bytes >= bytes);
            // At least two, so that every merge reduces the number of objects.
            if merger.is_spoiled() || (added >= 2 && is_full) {
                done.left = job.inputs.len() - at;
                break;
            }
            let (meta, bytes) = downloads.next().await.unwrap_or(Err(Error::Conflict))?;
            input_bytes += meta.size;
            step(Some(input), input_bytes);
            match self.as_merged(hour, bytes).and_then(|bytes| merger.add(bytes)) {
                Ok(()) => added += 1,
                Err(Error::Parquet(error)) => drop(done.unreadable.insert(at, error.to_string())),
                Err(error) => return Err(error),
            }
            step(blamed, input_bytes);
        }
        let output = (added > 0 && !merger.is_spoiled()).then(|| merger.finish()).transpose()?;
        Ok((done, output))
    }

    /// An object as a real pass finds it when it merges.
    pub(crate) fn as_merged(&self, hour: Hour, object: Bytes) -> Result<Bytes> {
        let Some(cutoffs) = self.preview.as_ref().filter(|it| it.rules(hour).is_some()) else { return Ok(object) };
        let path = ObjectPath { table: self.table, partition: hour.into(), listener: EMPTY.into(), segment: 0 };
        Ok(self.codec.erase(&path, object, cutoffs)?.0)
    }

    /// Returns their entries for the manifest.
    pub(crate) async fn store_sides(
        &self,
        hour: Hour,
        id: MergedId,
        sides: Vec<(Side, Bytes)>,
        source: Option<u32>,
    ) -> Result<BTreeMap<String, StoredSide>> {
        let mut stored = BTreeMap::new();
        for (side, bytes) in sides {
            stored.insert(side.name().to_owned(), StoredSide { id, size: bytes.len() as u64, source });
            if !bytes.is_empty() {
                self.store(&side.key(self.table, hour, id), bytes).await?;
            }
        }
        Ok(stored)
    }

    async fn store(&self, key: &str, bytes: Bytes) -> Result<()> {
        if self.preview.is_some() { Ok(()) } else { self.storage.put(key, bytes).await }
    }
}
