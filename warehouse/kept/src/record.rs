//! A table's record, and the directory in which its versions lie beside the bundle and the markers.
use crate::column::{Column, PERIOD};
use crate::error::{Error, Result};
use crate::{SCHEMA, object};
use arrow::array::{BooleanArray, RecordBatch, new_null_array};
use arrow::compute::{cast, filter_record_batch};
use arrow::datatypes::{DataType, Schema, SchemaRef};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use metlog_catalog::storage::Storage;
use metlog_store::checksum::{decode_json, encode_json};
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use twox_hash::XxHash64;

const FORMAT: u32 = 1;
/// Other engines skip a directory whose name begins with an underscore.
const DIRECTORY: &str = "_records";
const BUNDLE: &str = "bundle";
const MARKER: &str = "new";
/// Earlier versions stay, for a reader that has just listed them, and to repair the newest.
const VERSIONS_KEPT: u64 = 4;

/// What a schedule says about its table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// How long a period is kept after its end, in µs.
    pub keep: i64,
    /// The time zone of the columns `period` and `dt`.
    pub zone: String,
    /// Who may read the table.
    pub readers: Readers,
}

/// Who may read a table, besides the users who may read all loggers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Readers {
    /// The readers of any of these loggers, as an operator has decided.
    Granted(BTreeSet<String>),
    /// Those who may read all the loggers that the results were computed from. `None` stands for all that there are.
    OfLoggers(Option<BTreeSet<String>>),
}

/// The part of a record that writers must agree with.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Definition {
    /// `None` before the first result, and in a record that was rebuilt.
    report: Option<String>,
    pub(crate) terms: Terms,
    /// The columns after `period`, in the order in which they first appeared.
    columns: Vec<Column>,
}

impl Default for Definition {
    /// Shows the table to the fewest users, and expires nothing.
    fn default() -> Definition {
        let terms = Terms { keep: i64::MAX, zone: "UTC".to_owned(), readers: Readers::Granted(BTreeSet::new()) };
        Definition { report: None, terms, columns: Vec::new() }
    }
}

impl Definition {
    /// Takes over a report's terms. `has_results` is false for a new table.
    pub(crate) fn adopt(&mut self, report: &str, terms: &Terms, has_results: bool) -> Result<()> {
        if let Some(other) = self.report.as_ref().filter(|other| *other != report) {
            return Err(Error::Taken { table: crate::table_name(report), report: other.clone() });
        }

        // Old results keep what they had of a logger that the report has lost since.
        let readers = match (&terms.readers, &self.terms.readers) {
            (Readers::OfLoggers(Some(now)), Readers::OfLoggers(Some(before))) => Readers::OfLoggers(Some(now | before)),
            (Readers::OfLoggers(_), _) if has_results => Readers::OfLoggers(None),
            (readers, _) => readers.clone(),
        };
        self.report = Some(report.to_owned());
        self.terms = Terms { readers, ..terms.clone() };
        Ok(())
    }

    /// Appends the new ones of `columns`, and refuses a changed type.
    pub(crate) fn add_columns(&mut self, columns: &[Column]) -> Result<()> {
        for column in columns.iter().filter(|column| column.name != PERIOD) {
            match self.columns.iter().find(|kept| kept.name == column.name) {
                None => self.columns.push(column.clone()),
                Some(kept) if kept.kind == column.kind => (),
                Some(kept) => {
                    let now = column.kind.to_string();
                    return Err(Error::ChangedType { column: kept.name.clone(), kept: kept.kind.to_string(), now });
                }
            }
        }
        Ok(())
    }

    /// The columns of the table's objects.
    pub(crate) fn schema(&self) -> SchemaRef {
        let period = Column::period(&self.terms.zone);
        Arc::new(Schema::new(Vec::from_iter([&period].into_iter().chain(&self.columns).map(Column::field))))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    format: u32,
    pub(crate) definition: Definition,
    /// The number of erasures so far, by which a writer notices that its result is older than one of them.
    pub(crate) erasures: u64,
    pub(crate) erased: Vec<Erased>,
    /// By the period's start.
    pub(crate) periods: BTreeMap<i64, Entry>,
}

/// What the record has of one period.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) end: i64,
    pub(crate) day: String,
    /// The [version](object::version) of the object that is known to have no erased rows, if any.
    pub(crate) version: Option<String>,
    /// About the memory that the rows take.
    pub(crate) bytes: u64,
}

/// Recognises erased rows without holding their values.
///
/// `columns` are those that made the rows match. So any row with the same values in them would have been erased too,
/// whatever its totals are when the period is computed again.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Erased {
    /// Periods that start at this time or later are about what happened after the erasure, and keep such rows.
    pub(crate) at: i64,
    pub(crate) columns: Vec<String>,
    pub(crate) hashes: BTreeSet<u64>,
}

/// Hashes each row's values in some columns. A column that the rows lack counts as null.
pub(crate) fn hashes(rows: &RecordBatch, columns: &[String]) -> Result<Vec<u64>> {
    let options = FormatOptions::default().with_null("\0");
    let mut hashes = vec![0; rows.num_rows()];
    for name in columns {
        let values = match rows.column_by_name(name) {
            // The text of a time would depend on the table's zone.
            Some(times) if matches!(times.data_type(), DataType::Timestamp(..)) => cast(times, &DataType::Int64)?,
            Some(values) => Arc::clone(values),
            None => new_null_array(&DataType::Utf8, rows.num_rows()),
        };
        let formatter = ArrayFormatter::try_new(&values, &options)?;
        for (row, hash) in hashes.iter_mut().enumerate() {
            *hash = XxHash64::oneshot(*hash, formatter.value(row).try_to_string()?.as_bytes());
        }
    }
    Ok(hashes)
}

impl Record {
    /// Leaves out the erased rows. `rows` must have `period`, and all that they have of the erasures' columns.
    pub(crate) fn without_erased(&self, mut rows: RecordBatch) -> Result<RecordBatch> {
        for erased in &self.erased {
            let is_left = |(hash, start): (u64, &i64)| Some(*start >= erased.at || !erased.hashes.contains(&hash));
            let hashes = hashes(&rows, &erased.columns)?;
            let left: BooleanArray = hashes.into_iter().zip(object::starts(&rows)?).map(is_left).collect();
            rows = filter_record_batch(&rows, &left)?;
        }
        Ok(rows)
    }
}

/// A listing of a table's directory of records.
#[derive(Debug, Clone)]
pub(crate) struct Records {
    storage: Storage,
    directory: String,
    pub(crate) versions: BTreeSet<u64>,
    pub(crate) markers: Vec<Path>,
    pub(crate) has_bundle: bool,
}

impl Records {
    pub(crate) async fn list(storage: &Storage, table: &str) -> Result<Records> {
        Records::list_directory(storage, format!("{SCHEMA}/{table}/{DIRECTORY}")).await
    }

    async fn list_directory(storage: &Storage, directory: String) -> Result<Records> {
        let paths = Vec::from_iter(storage.list(&directory).await?.into_iter().map(|meta| meta.location));
        let version = |path: &Path| path.filename()?.strip_suffix(".json")?.parse::<u64>().ok();
        Ok(Records {
            storage: storage.clone(),
            directory,
            versions: paths.iter().filter_map(version).collect(),
            has_bundle: paths.iter().any(|path| path.filename() == Some(BUNDLE)),
            markers: paths.into_iter().filter(|path| path.extension() == Some(MARKER)).collect(),
        })
    }

    /// The current version, or 0 if there is none.
    pub(crate) fn newest(&self) -> u64 {
        self.versions.last().copied().unwrap_or(0)
    }

    pub(crate) fn key(&self, version: u64) -> String {
        format!("{}/{version:010}.json", self.directory)
    }

    pub(crate) fn bundle_key(&self) -> String {
        format!("{}/{BUNDLE}", self.directory)
    }

    pub(crate) fn new_marker_key(&self) -> String {
        format!("{}/{:016x}.{MARKER}", self.directory, rand::random::<u64>())
    }

    /// Reads one version. Version 0 is the record of a table without results.
    pub(crate) async fn read(&self, version: u64) -> Result<Record> {
        #[derive(Deserialize)]
        struct Format {
            format: u32,
        }

        if version == 0 {
            return Ok(Record::default());
        }
        let key = self.key(version);
        let stored = self.storage.get(&self.storage.path(&key)).await?.ok_or(Error::Conflict)?;
        match decode_json::<Record>(&stored) {
            Ok(record) if record.format <= FORMAT => Ok(record),
            Err(error) if !decode_json::<Format>(&stored).is_ok_and(|it| it.format > FORMAT) => {
                Err(Error::damaged(&key, &error))
            }
            _ => Err(Error::Newer(key)),
        }
    }

    /// Stores the version after the newest that was listed. Fails with [`Error::Conflict`] if another process has.
    pub(crate) async fn commit(&self, record: &Record) -> Result<()> {
        let version = self.newest() + 1;
        if !self.storage.create(&self.key(version), encode_json(&Record { format: FORMAT, ..record.clone() })).await? {
            return Err(Error::Conflict);
        }

        // After a long stall, the key may have been free only because that version had been deleted again.
        let now = Records::list_directory(&self.storage, self.directory.clone()).await?;
        let old = now.versions.iter().filter(|old| **old + VERSIONS_KEPT <= now.newest());
        self.discard(old.map(|old| self.storage.path(&self.key(*old))).collect()).await;
        if version + VERSIONS_KEPT <= now.newest() { Err(Error::Conflict) } else { Ok(()) }
    }

    /// Deletes objects without rows, which do no harm if they stay. A server may lack the permission to delete.
    pub(crate) async fn discard(&self, paths: Vec<Path>) {
        if let Err(error) = self.storage.delete(paths).await {
            tracing::debug!(%error, "old files stay in {}", self.directory);
        }
    }
}

/// Commits a change of a table's record.
pub(crate) async fn change(storage: &Storage, table: &str, change: &(dyn Fn(&mut Record) + Sync)) -> Result<()> {
    crate::until_unopposed!(try_change(storage, table, change).await)
}

async fn try_change(storage: &Storage, table: &str, change: &(dyn Fn(&mut Record) + Sync)) -> Result<()> {
    let records = Records::list(storage, table).await?;
    let mut record = records.read(records.newest()).await?;
    change(&mut record);
    records.commit(&record).await
}
