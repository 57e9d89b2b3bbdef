//! The bundle: one Parquet object with the rows of a table's small periods. Its footer names the version of each period's
//! object that the rows were taken from.
use crate::error::{Error, Result};
use crate::object;
use crate::record::Record;
use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use metlog_store::checksum::{check_parquet, key_values};
use std::collections::{BTreeMap, BTreeSet};

const VERSIONS_KEY: &str = "metlog.periods";
/// Decoding a larger result takes longer than the request for it.
const PERIOD_BYTES_MAX: u64 = 256 << 10;
/// The bundle is rebuilt in a server's memory, after each run.
const BYTES_MAX: u64 = 32 << 20;

/// The version of each period's object, by the period's start.
pub(crate) type Versions = BTreeMap<i64, String>;

#[derive(Debug)]
pub(crate) struct Bundle {
    key: String,
    bytes: Bytes,
    pub(crate) versions: Versions,
}

/// Chooses the periods for the bundle: the newest of the small ones.
pub(crate) fn choose(record: &Record) -> Versions {
    let mut total = 0;
    let small = record.periods.iter().rev().filter(|(_, entry)| entry.bytes <= PERIOD_BYTES_MAX);
    let fitting = small.take_while(|(_, entry)| {
        total += entry.bytes;
        total <= BYTES_MAX
    });
    fitting.filter_map(|(start, entry)| Some((*start, entry.version.clone()?))).collect()
}

impl Bundle {
    pub(crate) fn encode(schema: &SchemaRef, batches: &[RecordBatch], versions: &Versions) -> Result<Bytes> {
        object::encode(schema, batches, &[(VERSIONS_KEY, &serde_json::to_string(versions).unwrap_or_default())])
    }

    pub(crate) fn decode(key: String, bytes: Bytes) -> Result<Bundle> {
        let footer = check_parquet(&bytes).and_then(|_| key_values(&bytes));
        let footer = footer.map_err(|damage| Error::damaged(&key, &damage))?;
        let versions = footer.iter().find(|(name, _)| name == VERSIONS_KEY).map_or("", |(_, value)| value);
        let versions = serde_json::from_str(versions).map_err(|error| Error::damaged(&key, &error))?;
        Ok(Bundle { key, bytes, versions })
    }

    pub(crate) fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// True if the bundle has the rows of this version of a period's object.
    pub(crate) fn has(&self, start: i64, version: Option<&String>) -> bool {
        version.is_some() && self.versions.get(&start) == version
    }

    /// Returns the rows of some periods, with the columns of `schema`, which must include `period`.
    pub(crate) fn rows(&self, starts: &BTreeSet<i64>, schema: &SchemaRef) -> Result<Vec<RecordBatch>> {
        let (_, batches) = object::decode(&self.key, self.bytes.clone(), &|name| schema.index_of(name).is_ok())?;
        let select = |rows: &RecordBatch| {
            let wanted: BooleanArray = object::starts(rows)?.iter().map(|it| Some(starts.contains(it))).collect();
            object::conform(&filter_record_batch(rows, &wanted)?, schema)
        };
        batches.iter().map(select).collect()
    }
}
