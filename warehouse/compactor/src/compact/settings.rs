//! What a compactor may do, what one pass is asked to do, and the cutoffs that retention implies.
use crate::codec::RowFilter;
use crate::layout;
use arrow::array::{AsArray, BooleanArray, RecordBatch};
use arrow::datatypes::TimestampMicrosecondType;
use arrow::error::ArrowError;
use metlog_model::table::{Owner, Table};
use metlog_model::time::Hour;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A compactor's configuration. By default it only adds copies.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// For the objects that it writes, as in the Parquet sink's configuration.
    pub compression_level: i32,
    /// How long after the end of an hour merged objects replace its originals.
    pub replace_after: Option<Duration>,
    /// How long rows are kept, by table name.
    pub retention: BTreeMap<String, Retention>,
    /// Above this total size, the oldest hours are deleted.
    pub max_bytes: Option<u64>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { compression_level: 1, replace_after: None, retention: BTreeMap::new(), max_bytes: None }
    }
}

/// How long a table's rows are kept, by their event time.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Retention {
    /// For rows without a rule of their own; `None` is for ever.
    pub default: Option<Duration>,
    /// By logger or service, for tables that have such a column.
    pub owners: BTreeMap<String, Duration>,
}

/// How thorough a pass is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Lists the hours that need it, and merges when enough has gathered.
    Background,
    /// Lists every hour, and merges whatever it can.
    Complete,
    /// Reports what `Complete` would do, and writes nothing.
    DryRun,
}

/// What a pass is to do with a table.
pub(super) struct Task<'t> {
    pub(super) mode: Mode,
    pub(super) cutoffs: Cutoffs,
    /// Rows to erase. Such a pass starts no other work.
    pub(super) erase: Option<&'t dyn RowFilter>,
    /// True if objects stay for running queries before they are deleted. Only a command may skip that.
    pub(super) waits: bool,
    /// True if `cutoffs` lack the hours that the size cap takes, which the pass finds out later.
    pub(super) awaits_cap: bool,
}

impl Task<'_> {
    /// A task that erases nothing.
    pub(super) fn new(mode: Mode, cutoffs: Cutoffs) -> Self {
        Task { mode, cutoffs, erase: None, waits: mode == Mode::Background, awaits_cap: false }
    }

    /// False in a dry run that needs no sizes. What the size cap deletes depends on objects that do not exist yet, so
    /// a dry run with a cap builds them in memory.
    pub(super) fn builds_objects(&self, settings: &Settings) -> bool {
        self.mode != Mode::DryRun || settings.max_bytes.is_some()
    }
}

pub(super) fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}

/// The times before which a table's rows have expired. Each is the start of an hour, or 0.
#[derive(Debug, Clone)]
pub(crate) struct Cutoffs {
    table: Table,
    default: i64,
    owners: BTreeMap<String, i64>,
    /// Rows from this time on match too.
    ceiling: i64,
}

impl Cutoffs {
    /// The cutoffs at the time `now`. All rows before `floor` expire too, which is how the size cap deletes.
    pub(super) fn new(table: Table, retention: Option<&Retention>, now: i64, floor: i64) -> Cutoffs {
        let cutoff = |keep: &Duration| Hour::of(now.saturating_sub(micros(*keep)).max(floor)).start();
        let owners = retention.into_iter().flat_map(|retention| &retention.owners);
        Cutoffs {
            table,
            default: retention.and_then(|retention| retention.default.as_ref()).map_or(floor, cutoff),
            owners: owners.map(|(owner, keep)| (owner.clone(), cutoff(keep))).collect(),
            ceiling: i64::MAX,
        }
    }

    /// Cutoffs under which no row expires.
    pub(super) fn none(table: Table) -> Cutoffs {
        Cutoffs::new(table, None, 0, 0)
    }

    /// A filter that also matches the rows from `ceiling` on. It is for measuring: such rows never expire.
    pub(super) fn until(self, ceiling: i64) -> Cutoffs {
        Cutoffs { ceiling, ..self }
    }

    fn all(&self) -> impl Iterator<Item = i64> {
        self.owners.values().copied().chain([self.default])
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all().all(|cutoff| cutoff == 0)
    }

    /// True if every row of an hour has expired.
    pub(super) fn expires_all(&self, hour: Hour) -> bool {
        self.all().all(|cutoff| layout::end(hour) <= cutoff)
    }

    /// Identifies which rules apply to an hour; `None` if none does.
    pub(super) fn rules(&self, hour: Hour) -> Option<u32> {
        let due: Vec<bool> = self.all().map(|cutoff| layout::end(hour) <= cutoff).collect();
        due.contains(&true).then(|| crc32c::crc32c(format!("{:?}{due:?}", self.owners.keys()).as_bytes()))
    }
}

impl RowFilter for Cutoffs {
    fn matches(&self, rows: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        let definition = self.table.definition();
        let times =
            rows.column_by_name(definition.time).and_then(|it| it.as_primitive_opt::<TimestampMicrosecondType>());
        let times = times.ok_or_else(|| ArrowError::SchemaError(format!("no column {}", definition.time)))?;
        let owners = match definition.owner {
            Some(Owner::Column(name)) => rows.column_by_name(name).and_then(|column| column.as_string_opt::<i32>()),
            _ => None,
        };
        let cutoff = |row| *owners.and_then(|owners| self.owners.get(owners.value(row))).unwrap_or(&self.default);
        Ok((0..rows.num_rows()).map(|row| Some(!(cutoff(row)..self.ceiling).contains(&times.value(row)))).collect())
    }
}
