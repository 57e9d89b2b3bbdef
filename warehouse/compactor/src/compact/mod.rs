//! The compactor: passes over the warehouse that merge small objects, and remove rows that have expired or are being
//! erased. A pass merges originals into copies, which may later replace their originals. The crate's documentation has
//! an example, and the terms.
//!
//! Any number of compactors may run, and each may be killed or stalled at any step. A pass keeps no log of its
//! progress. Instead, the pass compares each hour's listing with the day's manifest. The pass commits its decisions to
//! the manifest, and only then changes the table. The next pass finds any unfinished work by the same comparison.
//!
//! [`Compactor`] owns the state that outlives a pass, and has the entry points. The module `pass` orders the work on
//! the tables, and `day` orders the work on one day. The work itself is done by short-lived *components*, each of which
//! borrows only the state that it needs for one step:
//!
//! | module | component | job |
//! |---|---|---|
//! | `plan` | `Planner` | decides what an hour needs; `plan::rules` says which objects survive |
//! | `merge` | `HourMerger` | merges originals into copies, as `policy` chooses; `work` runs the jobs |
//! | `replace` | `Replacer` | puts a copy in the place of its inputs; also joins and filters objects |
//! | `expire` | `Expirer`, `CapPlanner` | finds the rows that expire, or that are being erased |
//! | `moves` | `Mover` | moves rows from the unknown partition to their hours, or removes rows there |
//! | `shards` | `ShardMerger` | merges the trace index across listeners |
//! | `garbage` | `GarbageCollector` | deletes the copies and manifests that no query needs |
//! | `daily` | `DailyBuilder`, `TallyBuilder` | builds daily objects and tallies |
//! | `export` | `Exporter` | writes the Iceberg metadata |
//! | `refusals` | `Refusals` | remembers the objects that the store does not deliver |
//! | `verify` | `Inspector` | reads whole objects and names their problems, without changing anything |
//! | `integrity` | several | notices losses, restores and damage |
//!
//! `erase`, `verify` and `room` run passes themselves, so these modules direct the components just as `pass` does.
mod action;
mod backlog;
mod clock;
mod components;
mod context;
mod covered_since;
mod crashes;
mod daily;
mod day;
mod erase;
mod expire;
mod export;
mod garbage;
mod integrity;
mod lease;
mod merge;
mod moves;
mod one_copy;
mod outlines;
mod pass;
mod plan;
mod policy;
mod refusals;
mod replace;
mod report;
mod retention;
mod room;
mod settings;
mod shards;
mod soundness;
mod spelling;
mod traces;
mod verify;
mod work;

pub use backlog::merge_status;
pub use crashes::Step;
pub use expire::cap::{CapObstacle, CapOutcome};
pub use expire::counts::RuleCount;
pub use lease::Role;
pub use refusals::refusal_warning;
pub use report::{Progress, Report, status};
pub use retention::{Retention, RetentionRule, Selection};
pub use settings::{Mode, Settings};
pub use verify::{Event, Finding, FindingOutcome, Scope, Totals};
pub use work::default_workers;

use crate::catalog::Loss;
use crate::error::Result;
use crate::layout::MergedId;
use backlog::Pace;
use context::{Context, SkippedObjects};
use crashes::Crashes;
use integrity::indexed::IndexHealth;
use lease::Lease;
use metlog_model::table::Table;
use metlog_runtime::boxed;
use metlog_store::Store;
use object_store::path::Path;
use one_copy::Replacement;
use outlines::Outlines;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use work::{PATIENCE, Patience};

/// Maintains one warehouse.
///
/// Without workers, the futures of a compactor decode and encode rows on the thread that polls them. So run a compactor
/// on a thread of its own.
pub struct Compactor {
    // The state that all components share.
    pub(crate) context: Context,

    // The configuration.
    replacement: Replacement,
    /// How many merge jobs may run at once.
    workers: usize,
    /// How long to wait for the merge jobs that other servers have taken.
    pub(crate) patience: Patience,
    /// False if this compactor begins no move of rows to their hours' directories (see `moves`), and only finishes the
    /// moves that other compactors have begun.
    pub(crate) begins_moves: bool,
    /// The least number of a day's merged objects that are worth combining into one daily object (see `daily`).
    pub(crate) daily_parts_min: usize,
    on_progress: Box<dyn FnMut(Progress)>,

    // What the compactor remembers between passes. Each component borrows only the fields that it uses.
    /// True once the store has passed the check for conditional writes.
    has_checked_store: bool,
    /// A summary of each day's newest manifest.
    outlines: Outlines,
    /// Decides whether this compactor or another one works in the current interval.
    lease: Lease,
    crashes: Crashes,
    /// How much work the pass has done on the current table.
    pace: Pace,
    index_health: IndexHealth,
    cap_outcome: CapOutcome,
    skipped: SkippedObjects,
    /// The progress in counting an hour's messages, if the last pass ran out of time. The next pass goes on from there.
    unfinished_tally: Option<daily::tallies::UnfinishedTally>,
    /// The keys and versions of damaged objects that could not be healed.
    incurable: BTreeSet<(String, u32)>,
    /// The merged objects that failed their check after being copied into the table. These objects are merged again
    /// when their hour is next planned.
    unsound: BTreeSet<MergedId>,
    /// The objects that were deleted to make room on a full volume, before a commit could record that. These objects
    /// must not be reported as lost.
    pub(crate) freed: BTreeSet<Path>,
    /// Reduced job sizes, for the tables whose copies turned out much larger than their originals.
    table_job_bytes: BTreeMap<Table, u64>,
}

impl Compactor {
    /// Creates a compactor for the warehouse in `store`. No request is made until a pass runs.
    pub fn new(store: Store, settings: Settings) -> Compactor {
        Compactor {
            context: Context::new(store, settings),
            replacement: Replacement::AsSet,
            workers: 1,
            patience: PATIENCE,
            begins_moves: true,
            daily_parts_min: daily::PARTS_MIN,
            on_progress: Box::new(drop),
            has_checked_store: false,
            outlines: Outlines::default(),
            lease: Lease::default(),
            crashes: Crashes::none(),
            pace: Pace::default(),
            index_health: IndexHealth::default(),
            cap_outcome: CapOutcome::default(),
            skipped: SkippedObjects::new(),
            unfinished_tally: None,
            incurable: BTreeSet::new(),
            unsound: BTreeSet::new(),
            freed: BTreeSet::new(),
            table_job_bytes: BTreeMap::new(),
        }
    }

    /// Takes the time, in µs, from `clock`. That time is used unchecked, even if it is ahead of the store's.
    #[must_use]
    pub fn with_clock(mut self, clock: impl Fn() -> i64 + 'static) -> Compactor {
        self.context.clock.is_skipped = true;
        self.context.clock.read = Box::new(clock);
        self
    }

    /// Sets the memory budget. An original whose copy cannot be built within the budget is skipped. By default, there
    /// is no limit.
    #[must_use]
    pub fn with_memory(mut self, memory_bytes: u64) -> Compactor {
        self.context.limits.memory_bytes = memory_bytes;
        self
    }

    /// Sets how this compactor takes turns with other compactors.
    #[must_use]
    pub fn with_role(mut self, role: Role) -> Compactor {
        self.lease.role = role;
        self
    }

    /// Calls `on_progress` before each day.
    #[must_use]
    pub fn with_progress(self, on_progress: impl FnMut(Progress) + 'static) -> Compactor {
        Compactor { on_progress: Box::new(on_progress), ..self }
    }

    /// For a warehouse in a directory, accepts the machine's clock as right, however far the clock has leapt.
    #[must_use]
    pub fn trusting_clock(mut self) -> Compactor {
        self.context.clock.is_trusted = true;
        self
    }

    /// Merges on this many threads. By default, merging runs on the caller's thread.
    #[must_use]
    pub fn with_workers(self, workers: usize) -> Compactor {
        Compactor { workers: workers.max(1), ..self }
    }

    /// Also exports each table as Iceberg metadata. `url` is the URL under which other engines will read the warehouse.
    #[must_use]
    pub fn with_export(mut self, url: &str) -> Compactor {
        self.context.export_url = Some(url.to_owned());
        self
    }

    /// Lets the warehouse decide about replacing, unless `replace_after` is set. If the warehouse was created to keep
    /// each row once, originals are replaced half an hour after the end of their hour.
    #[must_use]
    pub fn with_default_replacement(self) -> Compactor {
        let is_set = self.context.settings.replace_after.is_some();
        Compactor { replacement: if is_set { Replacement::AsSet } else { Replacement::ByDefault(None) }, ..self }
    }

    /// Keeps the originals beside their copies. That choice also becomes the warehouse's default, so that compactors
    /// without this setting keep the originals too.
    #[must_use]
    pub fn without_replacement(mut self) -> Compactor {
        self.replacement = Replacement::Never;
        self.context.settings.replace_after = None;
        self
    }

    /// Runs under a supervisor that restarts the process after a crash.
    ///
    /// `crashes` are the steps at which earlier processes died, and which this compactor approaches with more care.
    /// `on_step` is called before each step, and with `None` when a series of steps has ended.
    #[must_use]
    pub fn supervised(mut self, crashes: &[Step], on_step: impl FnMut(Option<Step>) + 'static) -> Compactor {
        self.crashes.learn(crashes, Box::new(on_step), &mut self.skipped);
        self.lease.is_failing = !crashes.is_empty();
        self
    }

    /// Runs a background pass, unless another compactor has claimed the current `interval`, in which case the result is
    /// `None`.
    ///
    /// If another server has claimed the interval, a [`Role::Server`] still works on the tables that the other has not
    /// reached, and returns a report without a status.
    ///
    /// # Errors
    /// If the store fails or lacks conditional writes. Failures of single tables and days are in [`Report::errors`].
    #[boxed(?Send)]
    pub async fn run_in_turn(&mut self, interval: Duration) -> Result<Option<Report>> {
        let pass = async |this: &mut Compactor| this.run_tables_in_turn(interval, &Table::ALL).await;
        let outcome = self.with_room(None, pass).await;
        self.lease.end_turn(outcome.is_ok());
        outcome
    }

    /// Runs one pass over all tables.
    ///
    /// # Errors
    /// If the store fails or lacks conditional writes. Failures of single tables and days are in [`Report::errors`].
    #[boxed(?Send)]
    pub async fn run(&mut self, mode: Mode) -> Result<Report> {
        let pass = async |this: &mut Compactor| this.run_tables(mode, &Table::ALL).await.map(Some);
        self.with_room(None, pass).await.map(Option::unwrap_or_default)
    }

    /// Runs merge jobs that another server has offered, and returns the number of jobs taken.
    ///
    /// # Errors
    /// If the store fails.
    #[boxed(?Send)]
    pub async fn help(&mut self) -> Result<usize> {
        self.job_runner().help().await
    }

    /// Returns what the last pass did to keep the warehouse below its size cap, `max_bytes`.
    pub fn cap_outcome(&self) -> &CapOutcome {
        &self.cap_outcome
    }

    /// Returns the objects that the last pass found missing or damaged, except for losses that an operator has
    /// accepted.
    pub fn losses(&self) -> impl Iterator<Item = Loss> {
        self.outlines.losses()
    }
}
