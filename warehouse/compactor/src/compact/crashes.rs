//! Keeps an hour that crashes the compactor, usually for lack of memory, from stopping all compaction.
//!
//! The compactor runs in a child process, and reports each step to a *supervisor*, which restarts the process. When the
//! process dies, the supervisor hands the last step to the next process. That process takes these precautions in each
//! pass:
//!
//! | earlier crashes | precaution |
//! |---|---|
//! | any | use only one worker |
//! | while working on an hour | in periodic (*background*) passes, leave that hour until the end of each pass |
//! | in a merge of, say, 20 MiB | merge that hour in pieces of half that size, 10 MiB |
//! | twice on the same object | skip that object |
use super::context::SkippedObjects;
use super::settings::Mode;
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;

/// After crashes, merges are cut into pieces of at least this size. Smaller merged objects would be no faster to read
/// than their inputs.
const PIECE_BYTES_MIN: u64 = 1 << 20;

/// A *complete* pass, which a command such as `metlog compact` runs, skips an hour that has caused this many crashes.
const CRASHES_MAX: usize = 8;

/// The work that a compactor is about to do. A supervisor keeps the last step, to tell the next process where a crash
/// happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    table: String,
    hour: i64,
    /// The key and size of the input that is being decoded, or of the merge's only input.
    input: Option<(String, u64)>,
    /// The total size of the inputs that the current merge has taken so far.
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

/// The hours in which earlier processes crashed, and the callback that reports this process's steps.
pub(super) struct Crashes {
    hours: BTreeMap<(Table, Hour), CrashedHour>,
    /// The crashed hour that is being retried at the end of a pass.
    pub(super) retried: Option<Hour>,
    /// True if an object is skipped because it has caused two crashes.
    has_skipped: bool,
    on_step: RefCell<OnStep>,
}

#[derive(Default)]
struct CrashedHour {
    crashes: usize,
    /// The limit on the input bytes of one merge: half the size of the smallest merge that has crashed, but at least
    /// `PIECE_BYTES_MIN`.
    piece_bytes: Option<u64>,
}

impl Crashes {
    pub(super) fn none() -> Crashes {
        Crashes { hours: BTreeMap::new(), retried: None, has_skipped: false, on_step: RefCell::new(Box::new(drop)) }
    }

    /// Records the steps at which earlier processes died. An object that caused two crashes is added to `skipped`.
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

    /// Returns the hours that have crashed a process. The hour with the most crashes comes last, so that it cannot
    /// block the others.
    pub(super) fn hours_to_retry(&self) -> Vec<(Table, Hour)> {
        let mut hours: Vec<_> = self.hours.iter().map(|(key, hour)| (hour.crashes, *key)).collect();
        hours.sort_unstable();
        hours.into_iter().map(|(_, key)| key).collect()
    }

    /// Tells the supervisor what the compactor is about to do. `None` means that the last step has ended, so that a
    /// crash from now on is not blamed on that step.
    pub(super) fn step(&self, step: Option<Step>) {
        (self.on_step.borrow_mut())(step);
    }

    pub(super) fn has_any(&self) -> bool {
        !self.hours.is_empty()
    }

    pub(super) fn is_retrying(&self) -> bool {
        self.retried.is_some()
    }

    /// True if the pass may work on an hour now. During a retry, only the retried hour is allowed. Otherwise an expired
    /// hour is always allowed, because deleting a whole hour needs little memory.
    pub(super) fn allows(&self, table: Table, hour: Hour, mode: Mode, has_expired: bool) -> bool {
        let crashes = self.hours.get(&(table, hour)).map_or(0, |hour| hour.crashes);
        match self.retried {
            Some(retried) => retried == hour,
            // A background pass skips an hour after one crash, and retries the hour at its end. A pass that a command
            // runs has no such retry, so it keeps trying the hour until `CRASHES_MAX` crashes.
            None => has_expired || crashes < if mode == Mode::Background { 1 } else { CRASHES_MAX },
        }
    }

    /// True if even a complete pass skips an object or an hour because of crashes.
    pub(super) fn has_given_up(&self) -> bool {
        self.has_skipped || self.hours.values().any(|hour| hour.crashes >= CRASHES_MAX)
    }

    /// Returns the limit on the input bytes of one merge, if larger merges of this hour have crashed.
    pub(super) fn piece_bytes(&self, table: Table, hour: Hour) -> Option<u64> {
        self.hours.get(&(table, hour))?.piece_bytes
    }
}
