//! A compactor's [`Settings`], the [`Task`] of one pass, and the [`Cutoffs`] that follow from retention.
use crate::codec::{RowFilter, times};
use crate::layout;
use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch, StringArray};
use arrow::error::ArrowError;
use metlog_model::table::{Owner, Table};
use metlog_model::time::Hour;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Returns the service of each message, given the columns `logger` and `fields`.
pub(super) type ServicesOf = fn(&StringArray, &ArrayRef) -> Result<StringArray, ArrowError>;

/// A compactor's configuration. With the default settings, a compactor adds merged objects, and deletes none of the
/// originals.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// The compression level of the objects that the compactor writes, as in the Parquet sink's configuration.
    pub compression_level: i32,
    /// How long after the end of an hour its originals are replaced by merged objects. `None` keeps the originals.
    pub replace_after: Option<Duration>,
    /// How long rows are kept, by table name.
    pub retention: BTreeMap<String, Retention>,
    /// How long messages are kept, by their service. A time for a message's logger takes precedence.
    pub messages_by_service: BTreeMap<String, Duration>,
    /// By table name, the shorter times that services get from the loggers with their names. They come before all
    /// other times of a service or table, but spare the rows from before an upgrade (see `covered_since`).
    pub shorter_by_service: BTreeMap<String, BTreeMap<String, Duration>>,
    /// Above this total size, the oldest hours are deleted.
    pub max_bytes: Option<u64>,
}

impl Settings {
    /// True if any rows expire by their age.
    pub(super) fn has_retention(&self) -> bool {
        !self.retention.is_empty() || !self.messages_by_service.is_empty()
    }

    /// Returns [`Settings::messages_by_service`] as a retention whose owners are services, unless it is empty.
    pub(super) fn service_retention(&self) -> Option<Retention> {
        let owners = self.messages_by_service.clone();
        (!owners.is_empty()).then_some(Retention { default: None, owners })
    }
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            compression_level: 1,
            replace_after: None,
            retention: BTreeMap::new(),
            messages_by_service: BTreeMap::new(),
            shorter_by_service: BTreeMap::new(),
            max_bytes: None,
        }
    }
}

/// How long a table's rows are kept, by their event time.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Retention {
    /// The retention of the rows to which no rule in `owners` applies. `None` keeps these rows for ever.
    pub default: Option<Duration>,
    /// The retention by logger or service, for tables that have such a column.
    pub owners: BTreeMap<String, Duration>,
}

/// How thorough a pass is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Lists only the hours that may need work, and merges only once enough originals have gathered.
    Background,
    /// Lists every hour, and merges everything that can be merged.
    Complete,
    /// Reports what `Complete` would do, and writes nothing.
    DryRun,
}

/// What a pass is to do with a table.
pub(super) struct Task<'t> {
    pub(super) mode: Mode,
    pub(super) cutoffs: Cutoffs,
    /// Selects the rows to erase. A pass that erases starts no other work.
    pub(super) erase: Option<&'t dyn RowFilter>,
    /// True if objects that readers no longer use are kept a while for running queries before they are deleted.
    /// Background passes wait, but commands such as `metlog compact` do not.
    pub(super) waits: bool,
    /// True if `cutoffs` do not yet include the hours that are deleted to meet the size cap. The pass determines these
    /// hours later.
    pub(super) awaits_cap: bool,
}

impl Task<'_> {
    /// Creates a task that erases nothing.
    pub(super) fn new(mode: Mode, cutoffs: Cutoffs) -> Self {
        Task { mode, cutoffs, erase: None, waits: mode == Mode::Background, awaits_cap: false }
    }

    /// True if merged objects must really be built. A dry run normally skips that. But what the size cap deletes
    /// depends on the sizes of the merged objects, so a dry run with a cap builds them in memory.
    pub(super) fn builds_objects(&self, settings: &Settings) -> bool {
        self.mode != Mode::DryRun || settings.max_bytes.is_some()
    }
}

pub(super) fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}

/// The times, in µs, before which a table's rows have expired. Each cutoff is the start of an hour, or 0 if nothing
/// expires.
///
/// For example, at 12:40 on 10 January, a retention of seven days gives the cutoff 12:00 on 3 January.
#[derive(Debug, Clone)]
pub(crate) struct Cutoffs {
    table: Table,
    /// The cutoff for the rows whose logger or service has none in `owners`.
    default: i64,
    owners: BTreeMap<String, i64>,
    /// The cutoffs of the messages whose logger has none in `owners`, by their service.
    services: BTreeMap<String, i64>,
    /// The later cutoffs of some services, which hold only for the rows from `covered_since` on.
    shorter: BTreeMap<String, i64>,
    covered_since: i64,
    /// `None` if a row's service is not needed, or is its owner.
    services_of: Option<ServicesOf>,
    /// As a filter, the cutoffs also match the rows from this time on. See [`Cutoffs::until`].
    ceiling: i64,
}

impl Cutoffs {
    /// Computes the cutoffs at the time `now`. All rows before `floor` expire too, which is how the size cap deletes.
    pub(super) fn new(table: Table, retention: Option<&Retention>, now: i64, floor: i64) -> Cutoffs {
        let cutoff = |keep: &Duration| Hour::of(now.saturating_sub(micros(*keep)).max(floor)).start();
        let owners = retention.into_iter().flat_map(|retention| &retention.owners);
        Cutoffs {
            table,
            default: retention.and_then(|retention| retention.default.as_ref()).map_or(floor, cutoff),
            owners: owners.map(|(owner, keep)| (owner.clone(), cutoff(keep))).collect(),
            services: BTreeMap::new(),
            shorter: BTreeMap::new(),
            covered_since: i64::MAX,
            services_of: None,
            ceiling: i64::MAX,
        }
    }

    /// Adds the cutoffs of services, which are the `owners` in `by_service`.
    pub(super) fn with_services(self, by_service: Cutoffs, services_of: ServicesOf) -> Cutoffs {
        Cutoffs { services: by_service.owners, services_of: Some(services_of), ..self }
    }

    /// Adds the cutoffs of [`Settings::shorter_by_service`], which are the `owners` in `by_service`.
    pub(super) fn with_shorter(self, by_service: Cutoffs, covered_since: i64, services_of: ServicesOf) -> Cutoffs {
        let services_of = (self.table == Table::Messages).then_some(services_of);
        Cutoffs { shorter: by_service.owners, covered_since, services_of, ..self }
    }

    /// Returns cutoffs under which no row expires.
    pub(super) fn none(table: Table) -> Cutoffs {
        Cutoffs::new(table, None, 0, 0)
    }

    /// Returns a filter that also matches the rows from `ceiling` on. The size cap uses this filter to leave future
    /// rows out of a measurement. Such rows never really expire.
    pub(super) fn until(self, ceiling: i64) -> Cutoffs {
        Cutoffs { ceiling, ..self }
    }

    fn all(&self) -> impl Iterator<Item = i64> {
        self.owners.values().chain(self.services.values()).copied().chain([self.default])
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all().all(|cutoff| cutoff == 0) && self.shorter.values().all(|cutoff| *cutoff <= self.covered_since)
    }

    /// True if every row of an hour has expired.
    pub(super) fn expires_all(&self, hour: Hour) -> bool {
        self.all().all(|cutoff| layout::end(hour) <= cutoff)
    }

    /// Returns a checksum that identifies the retention rules under which an hour has expired, or `None` if there are
    /// none.
    ///
    /// The rules are the default, and one for each entry in `owners`, `services` and `shorter`. The manifest keeps the
    /// checksum once the hour has been searched for expired rows, so that the hour is read again only when these rules
    /// change.
    pub(super) fn rules(&self, hour: Hour) -> Option<u32> {
        let due: Vec<bool> = self.all().map(|cutoff| layout::end(hour) <= cutoff).collect();
        let services: String = self.services.keys().map(|service| format!("{service:?}")).collect();
        let is_due = |cutoff: i64| self.covered_since < layout::end(hour) && layout::end(hour) <= cutoff;
        let shorter = self.shorter.iter().filter(|(_, cutoff)| is_due(**cutoff));
        let shorter: String = shorter.map(|(service, _)| format!("<{service:?}")).collect();

        let rules = format!("{:?}{due:?}{services}{shorter}", self.owners.keys());
        (due.contains(&true) || !shorter.is_empty()).then(|| crc32c::crc32c(rules.as_bytes()))
    }
}

impl RowFilter for Cutoffs {
    fn matches(&self, rows: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        let definition = self.table.definition();
        let times = times(self.table, rows)?;
        let owners = match definition.owner {
            Some(Owner::Column(name)) => rows.column_by_name(name).and_then(|column| column.as_string_opt::<i32>()),
            _ => None,
        };
        let services = match (self.services_of, owners, rows.column_by_name("fields")) {
            (Some(services_of), Some(loggers), Some(fields)) => Some(services_of(loggers, fields)?),
            (Some(_), ..) => return Err(ArrowError::SchemaError("no column logger or fields".to_owned())),
            (None, ..) => None,
        };
        let of_owner = |row| self.owners.get(owners?.value(row));
        let service = |row: usize| Some(services.as_ref().or(owners)?.value(row));
        let shorter = |row: usize| self.shorter.get(service(row)?).filter(|_| times[row] >= self.covered_since);
        let of_service = |row: usize| shorter(row).or_else(|| self.services.get(service(row)?));
        let cutoff = |row| *of_owner(row).or_else(|| of_service(row)).unwrap_or(&self.default);
        Ok((0..rows.num_rows()).map(|row| Some(!(cutoff(row)..self.ceiling).contains(&times[row]))).collect())
    }
}
