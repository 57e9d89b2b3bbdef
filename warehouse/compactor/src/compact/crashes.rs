//! Keeps an hour that crashes the compactor, usually for lack of memory, from stopping it for good.
//!
//! The compactor reports each step to its supervisor, which hands the last one to its successor. That one uses one
//! worker, leaves the hour until the end of each pass, merges it in smaller pieces, and skips an object that has
//! crashed it twice.
use super::context::SkippedObjects;
use super::settings::Mode;
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;

/// After crashes, merges are cut into pieces of at least this size. Smaller ones would be no better than the originals.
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

pub(super) type OnStep = Box<dyn FnMut(Option<Step>)>;

/// What earlier processes died of.
pub(super) struct Crashes {
    hours: BTreeMap<(Table, Hour), CrashedHour>,
    /// The hour that is being worked on at the end of a pass.
    pub(super) retried: Option<Hour>,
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

    /// Takes the steps at which earlier processes died. An object that two of them died of goes into `skipped`.
    pub(super) fn learn(&mut self, crashes: &[Step], on_step: OnStep, skipped: &mut SkippedObjects) {
        self.on_step = RefCell::new(on_step);
        for step in crashes {
            let Some(table) = Table::from_name(&step.table) else { continue };
            let hour = self.hours.entry((table, Hour(step.hour))).or_default();
            hour.crashes += 1;
            match &step.input {
                Some(input) if crashes.iter().filter(|other| other.input == step.input).count() > 1 => {
                    skipped.insert(input.clone());
                    self.has_skipped = true;
                }
                _ if step.input_bytes > 0 => {
                    let half = (step.input_bytes / 2).max(PIECE_BYTES_MIN);
                    hour.piece_bytes = Some(hour.piece_bytes.map_or(half, |bytes| bytes.min(half)));
                }
                _ => (),
            }
        }
        for (key, _) in skipped.iter() {
            tracing::warn!("warehouse: skipping {key}: merging it needs more than `warehouse.memory`");
        }
    }

    /// The hours that have crashed a process. The one that has done so most often comes last.
    pub(super) fn hours_to_retry(&self) -> Vec<(Table, Hour)> {
        let mut hours: Vec<_> = self.hours.iter().map(|(key, hour)| (hour.crashes, *key)).collect();
        hours.sort_unstable();
        hours.into_iter().map(|(_, key)| key).collect()
    }

    /// Tells the supervisor what the compactor is about to do; `None` after the last step of a round.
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
