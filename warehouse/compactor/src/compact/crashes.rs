//! Keeps an hour that crashes the compactor, usually for lack of memory, from stopping it for good.
//!
//! The compactor reports each step to its supervisor, which hands the last one to its successor. That one uses one
//! worker, leaves the hour until the end of each pass, merges it in smaller pieces, and skips an object that has crashed it twice.
use super::backlog::Pace;
use super::day::{DayJob, Task};
use super::{Compactor, Mode, Report};
use crate::catalog::{self, Versions};
use crate::error::Result;
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;

/// Smaller pieces would be no better than the originals.
const PIECE_BYTES_MIN: u64 = 1 << 20;

/// A complete pass leaves out an hour that has crashed it this often.
const CRASHES_MAX: usize = 8;

/// What a compactor is working on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    table: String,
    hour: i64,
    /// The key and size of the input that it is decoding, or of the only input of its merge.
    input: Option<(String, u64)>,
    /// The size of the inputs of its merge so far.
    input_bytes: u64,
}

impl Step {
    pub(super) fn new(table: Table, hour: Hour) -> Step {
        Step { table: table.name().to_owned(), hour: hour.0, input: None, input_bytes: 0 }
    }

    pub(super) fn merging(self, input: Option<&(String, u64)>, input_bytes: u64) -> Step {
        Step { input: input.cloned(), input_bytes, ..self }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.input {
            Some((key, _)) => f.write_str(key),
            None => write!(f, "{}/{}", self.table, Partition::Hour(Hour(self.hour)).folder()),
        }
    }
}

type OnStep = Box<dyn FnMut(Option<Step>)>;

/// What earlier processes died of.
pub(super) struct Crashes {
    hours: BTreeMap<(Table, Hour), CrashedHour>,
    /// The hour that is being worked on at the end of a pass.
    retried: Option<Hour>,
    has_skipped: bool,
    on_step: RefCell<OnStep>,
}

#[derive(Default)]
struct CrashedHour {
    crashes: usize,
    piece_bytes: Option<u64>,
}

impl Crashes {
    pub(super) fn none() -> Crashes {
        Crashes { hours: BTreeMap::new(), retried: None, has_skipped: false, on_step: RefCell::new(Box::new(drop)) }
    }

    /// Tells the supervisor.
    pub(super) fn step(&self, step: Option<Step>) {
        (self.on_step.borrow_mut())(step);
    }

    pub(super) fn has_any(&self) -> bool {
        !self.hours.is_empty()
    }

    pub(super) fn is_retrying(&self) -> bool {
        self.retried.is_some()
    }

    /// True if an hour belongs to the current part of the pass. Deleting a whole hour needs little memory.
    pub(super) fn allows(&self, table: Table, hour: Hour, mode: Mode, has_expired: bool) -> bool {
        let crashes = self.hours.get(&(table, hour)).map_or(0, |hour| hour.crashes);
        match self.retried {
            Some(retried) => retried == hour,
            // No later pass would make up for what a complete one puts off.
            None => has_expired || crashes < if mode == Mode::Background { 1 } else { CRASHES_MAX },
        }
    }

    /// True if a complete pass leaves something out.
    pub(super) fn has_given_up(&self) -> bool {
        self.has_skipped || self.hours.values().any(|hour| hour.crashes >= CRASHES_MAX)
    }

    /// The size of the inputs at which a merge must stop, if larger ones have crashed.
    pub(super) fn piece_bytes(&self, table: Table, hour: Hour) -> Option<u64> {
        self.hours.get(&(table, hour))?.piece_bytes
    }
}

impl Compactor {
    /// Takes the steps at which earlier processes died, and calls `on_step` before each of its own; with `None` after
    /// the last of a round.
    #[must_use]
    pub fn supervised(mut self, crashes: &[Step], on_step: impl FnMut(Option<Step>) + 'static) -> Compactor {
        self.crashes.on_step = RefCell::new(Box::new(on_step));
        self.lease.is_failing = !crashes.is_empty();
        for step in crashes {
            let Some(table) = Table::from_name(&step.table) else { continue };
            let hour = self.crashes.hours.entry((table, Hour(step.hour))).or_default();
            hour.crashes += 1;
            match &step.input {
                Some(input) if crashes.iter().filter(|other| other.input == step.input).count() > 1 => {
                    self.skipped.insert(input.clone());
                    self.crashes.has_skipped = true;
                }
                _ if step.input_bytes > 0 => {
                    let half = (step.input_bytes / 2).max(PIECE_BYTES_MIN);
                    hour.piece_bytes = Some(hour.piece_bytes.map_or(half, |bytes| bytes.min(half)));
                }
                _ => (),
            }
        }
        for (key, _) in &self.skipped {
            tracing::warn!("warehouse: skipping {key}: merging it needs more than `warehouse.memory`");
        }
        self
    }

    /// Works on the hours that the pass has left out. The one that has crashed most often comes last.
    pub(super) async fn retry_crashed_hours(&mut self, report: &mut Report) {
        let mut hours: Vec<_> = self.crashes.hours.iter().map(|(key, hour)| (hour.crashes, *key)).collect();
        hours.sort_unstable();
        for (_, (table, hour)) in hours {
            self.crashes.retried = Some(hour);
            if let Err(error) = self.retry(table, hour, report).await {
                tracing::warn!("warehouse: cannot finish {}: {error}", Step::new(table, hour));
                report.errors.push((table, hour.into(), error));
            }
            self.crashes.retried = None;
        }
    }

    async fn retry(&mut self, table: Table, hour: Hour, report: &mut Report) -> Result<()> {
        let markers = catalog::late_markers(&self.storage, table).await?;
        let versions = Versions::list(&self.storage, table).await?;
        let task = Task { mode: Mode::Background, cutoffs: self.cutoffs(table, 0), erase: None };
        self.pace = Pace::starting_at(self.now());
        DayJob::new(self, &task, table, hour.into(), markers, report).run(&versions, true).await?;
        self.withdraw_backlog(table).await;
        Ok(())
    }
}
