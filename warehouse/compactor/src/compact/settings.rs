//! A compactor's [`Settings`], the [`Task`] of one pass, and the [`Cutoffs`] that follow from retention.
use super::retention::{Retention, RetentionRule, Selection};
use crate::codec::{RowFilter, times};
use crate::layout;
use arrow::array::{BooleanArray, RecordBatch};
use arrow::error::ArrowError;
use metlog_filter::service;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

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
    /// Above this total size, the oldest hours are deleted.
    pub max_bytes: Option<u64>,
}

impl Settings {
    /// True if any rows expire by their age.
    pub(super) fn has_retention(&self) -> bool {
        !self.retention.is_empty()
    }

    /// The shortest time for which any row of the table is kept. `None` if no row expires by its age.
    pub fn shortest_retention(&self, table: Table) -> Option<Duration> {
        let retention = self.retention.get(table.name())?;
        retention.rules.iter().filter_map(|rule| rule.keep).chain(retention.default).min()
    }

    /// Returns the rules of all tables.
    pub fn retention_rules(&self) -> impl Iterator<Item = &RetentionRule> {
        self.retention.values().flat_map(|retention| &retention.rules)
    }
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { compression_level: 1, replace_after: None, retention: BTreeMap::new(), max_bytes: None }
    }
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
    /// The cutoff for the rows that no rule selects.
    default: i64,
    /// The rules in their order, each with its cutoff.
    rules: Vec<(RetentionRule, i64)>,
    /// The rules that spare older rows hold only for the rows from this time on.
    covered_since: i64,
    /// As a filter, the cutoffs also match the rows from this time on. See [`Cutoffs::until`].
    ceiling: i64,
}

impl Cutoffs {
    /// Computes the cutoffs at the time `now`. All rows before `floor` expire too, which is how the size cap deletes.
    pub(super) fn new(table: Table, retention: Option<&Retention>, now: i64, floor: i64) -> Cutoffs {
        let of_time = |keep: Duration| Hour::of(now.saturating_sub(micros(keep)).max(floor)).start();
        let cutoff = |keep: Option<Duration>| keep.map_or(floor, of_time);
        let rules = retention.into_iter().flat_map(|retention| &retention.rules);
        Cutoffs {
            table,
            default: cutoff(retention.and_then(|retention| retention.default)),
            rules: rules.map(|rule| (rule.clone(), cutoff(rule.keep))).collect(),
            covered_since: i64::MAX,
            ceiling: i64::MAX,
        }
    }

    /// Lets the rules that spare older rows hold for the rows from this time on.
    pub(super) fn covering_since(self, covered_since: i64) -> Cutoffs {
        Cutoffs { covered_since, ..self }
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

    /// The cutoffs that hold for rows of any age.
    fn all(&self) -> impl Iterator<Item = i64> {
        let rules = self.rules.iter().filter(|(rule, _)| !rule.spares_older_rows());
        rules.map(|(_, cutoff)| *cutoff).chain([self.default])
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all().all(|cutoff| cutoff == 0) && self.rules.iter().all(|(_, cutoff)| *cutoff <= self.covered_since)
    }

    /// True if every row of an hour has expired.
    pub(super) fn expires_all(&self, hour: Hour) -> bool {
        self.all().all(|cutoff| layout::end(hour) <= cutoff)
    }

    /// Returns a checksum that identifies the retention rules under which an hour has expired, or `None` if there are
    /// none.
    ///
    /// The manifest keeps the checksum once the hour has been searched for expired rows, so that the hour is read again
    /// only when these rules change. Compactors of different releases share the manifests, so without filters, the text
    /// keeps its form.
    pub(super) fn rules(&self, hour: Hour) -> Option<u32> {
        let end = layout::end(hour);
        let due: Vec<bool> = self.all().map(|cutoff| end <= cutoff).collect();

        let mut owners = Vec::new();
        let mut services = String::new();
        let mut shorter = String::new();
        let mut filters = String::new();
        for (rule, cutoff) in &self.rules {
            match rule.selection() {
                Selection::Service(name) if self.table == Table::Messages => services += &format!("{name:?}"),
                Selection::Logger(name) | Selection::Service(name) => owners.push(name),
                Selection::ServiceSinceUpgrade(name) if self.covered_since < end && end <= *cutoff => {
                    shorter += &format!("<{name:?}");
                }
                Selection::ServiceSinceUpgrade(_) => (),
                Selection::Filter(text) => filters += &format!("?{text:?}"),
            }
        }
        if filters.contains("service") {
            filters += &serde_json::to_string(service::rules()).unwrap_or_default();
        }

        let rules = format!("{owners:?}{due:?}{services}{shorter}{filters}");
        (due.contains(&true) || !shorter.is_empty()).then(|| crc32c::crc32c(rules.as_bytes()))
    }

    /// Returns the table's rules in their order, each with its cutoff.
    pub(super) fn of_rules(&self) -> &[(RetentionRule, i64)] {
        &self.rules
    }

    /// Returns each rule's filter with its cutoff, and then the empty filter with the cutoff of all other rows.
    pub(super) fn in_order(&self) -> impl Iterator<Item = (String, i64)> {
        let rules = self.rules.iter().map(|(rule, cutoff)| (rule.filter().to_string(), *cutoff));
        rules.chain([(String::new(), self.default)])
    }

    /// Returns what decides about each row.
    pub(super) fn decide(&self, rows: &RecordBatch) -> Result<Vec<Decision>, ArrowError> {
        let times = times(self.table, rows)?;
        let decision = |rule, cutoff: i64, time| Decision { rule, is_expired: !(cutoff..self.ceiling).contains(&time) };
        let mut decisions = Vec::from_iter(times.iter().map(|time| decision(None, self.default, *time)));

        // An earlier rule overwrites the later ones.
        for (index, (rule, cutoff)) in self.rules.iter().enumerate().rev() {
            let since = if rule.spares_older_rows() { self.covered_since } else { i64::MIN };
            let selected = rule.filter().select(rows, service::rules())?;
            for row in selected.values().set_indices().filter(|row| times[*row] >= since) {
                decisions[row] = decision(Some(index), *cutoff, times[row]);
            }
        }
        Ok(decisions)
    }
}

/// What the [`Cutoffs`] say about one row.
#[derive(Clone, Copy)]
pub(super) struct Decision {
    /// The index of the first rule that selects the row, if any does.
    pub(super) rule: Option<usize>,
    pub(super) is_expired: bool,
}

impl RowFilter for Cutoffs {
    fn matches(&self, rows: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        // Recent objects are read with this filter only to see that they can be decoded, so spare them the rules.
        let latest = self.rules.iter().map(|(_, cutoff)| *cutoff).fold(self.default, i64::max);
        if times(self.table, rows)?.iter().all(|time| (latest..self.ceiling).contains(time)) {
            return Ok(vec![false; rows.num_rows()].into());
        }
        Ok(self.decide(rows)?.iter().map(|decision| Some(decision.is_expired)).collect())
    }
}
