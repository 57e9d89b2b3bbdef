//! The compactor: passes over the warehouse that merge, replace, expire and erase.
//!
//! Any number of compactors may run, and each may be killed or stalled at any step. A pass keeps no record of its own:
//! it compares each hour's listing with its manifest, commits what it has decided, and only then changes the table. The
//! next pass finds any unfinished work in the same way.
//!
//! [`Compactor`] owns the state that outlives a pass, and has the entry points. `pass` puts the work on the tables in
//! order, and `day` that on one day. The work itself is done by parts, each of which borrows only the state that it
//! needs, and only for one step:
//!
//! | module | part | job |
//! |---|---|---|
//! | `plan` | `Planner` | decides what an hour needs; its `rules` say which objects survive |
//! | `merge` | `HourMerger` | merges originals into copies, as `policy` chooses; `work` runs the jobs |
//! | `replace` | `Replacer` | puts a copy in the place of its inputs, also one that joins others or leaves out rows |
//! | `expire` | `Expirer`, `CapPlanner`, `Sweeper` | finds the rows that expire, or that are being erased |
//! | `moves` | `Mover` | moves rows from the unknown partition to their hours, or removes them from it |
//! | `shards` | `ShardMerger` | merges the trace index across listeners |
//! | `garbage` | `GarbageCollector` | deletes the copies and manifests that no query needs |
//! | `daily` | `DailyBuilder`, `TallyBuilder` | builds daily objects and tallies |
//! | `export` | `Exporter` | writes the Iceberg metadata |
//! | `refusals` | `Refusals` | remembers the objects that the store does not deliver |
//! | `verify` | `Inspector` | reads objects whole and names their problems, without changing anything |
//! | `integrity` | several | notices losses, restores and damage |
//!
//! `erase`, `verify` and `room` run passes themselves, so they also direct the parts as `pass` does.
mod action;
mod backlog;
mod clock;
mod context;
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
mod parts;
mod pass;
mod plan;
mod policy;
mod refusals;
mod replace;
mod report;
mod room;
mod settings;
mod shards;
mod soundness;
mod traces;
mod verify;
mod work;

pub use backlog::merge_status;
pub use crashes::Step;
pub use expire::cap::{CapObstacle, CapOutcome};
pub use lease::Role;
pub use refusals::refusal_warning;
pub use report::{Progress, Report, status};
pub use settings::{Mode, Retention, Settings};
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

/// Maintains one warehouse. Unless it has workers, its futures do the work on rows themselves, so run them on a thread
/// of their own.
pub struct Compactor {
    // What all parts share.
    pub(crate) context: Context,

    // How it was set up.
    replacement: Replacement,
    workers: usize,
    pub(crate) patience: Patience,
    /// False if it only finishes the moves that others have begun.
    pub(crate) begins_moves: bool,
    /// A daily object has at least this many parts.
    pub(crate) daily_parts_min: usize,
    on_progress: Box<dyn FnMut(Progress)>,

    // What it has learnt. Each part borrows only the fields that it uses.
    /// True once the store has shown that it has conditional writes.
    has_checked_store: bool,
    outlines: Outlines,
    lease: Lease,
    crashes: Crashes,
    pace: Pace,
    index_health: IndexHealth,
    cap_outcome: CapOutcome,
    skipped: SkippedObjects,
    unfinished_tally: Option<daily::tallies::UnfinishedTally>,
    /// The keys and versions of damaged objects that could not be healed.
    incurable: BTreeSet<(String, u32)>,
    /// The merged objects that were bad in the table, until the next round sees to them.
    unsound: BTreeSet<MergedId>,
    /// The objects that were deleted from a full volume ahead of the commit. They are not lost.
    pub(crate) freed: BTreeSet<Path>,
    /// The smaller job sizes of tables whose copies were much larger than their originals.
    table_job_bytes: BTreeMap<Table, u64>,
}

impl Compactor {
    /// A compactor for the warehouse in `store`.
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

    /// Takes the time, in µs, from `clock`, even if that is ahead of the store's.
    #[must_use]
    pub fn with_clock(mut self, clock: impl Fn() -> i64 + 'static) -> Compactor {
        self.context.clock.is_skipped = true;
        self.context.clock.read = Box::new(clock);
        self
    }

    /// Skips the originals whose copies cannot be built in this many bytes of memory. By default, none is too large.
    #[must_use]
    pub fn with_memory(mut self, memory_bytes: u64) -> Compactor {
        self.context.limits.memory_bytes = memory_bytes;
        self
    }

    /// Decides how it takes turns with other compactors.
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

    /// Takes the clock of a directory's machine to be right, however far it has leapt.
    #[must_use]
    pub fn trusting_clock(mut self) -> Compactor {
        self.context.clock.is_trusted = true;
        self
    }

    /// Merges on this many threads. By default, there are none besides the caller's.
    #[must_use]
    pub fn with_workers(self, workers: usize) -> Compactor {
        Compactor { workers: workers.max(1), ..self }
    }

    /// Also exports each table as Iceberg metadata. `url` is the warehouse's, under which other engines will read it.
    #[must_use]
    pub fn with_export(mut self, url: &str) -> Compactor {
        self.context.export_url = Some(url.to_owned());
        self
    }

    /// Unless `replace_after` is set, replaces originals after half an hour in a warehouse that was created to keep
    /// each row once.
    #[must_use]
    pub fn with_default_replacement(self) -> Compactor {
        let is_set = self.context.settings.replace_after.is_some();
        Compactor { replacement: if is_set { Replacement::AsSet } else { Replacement::ByDefault(None) }, ..self }
    }

    /// Keeps originals, and makes that the warehouse's default, so that a compactor without this setting keeps them
    /// too.
    #[must_use]
    pub fn without_replacement(mut self) -> Compactor {
        self.replacement = Replacement::Never;
        self.context.settings.replace_after = None;
        self
    }

    /// Takes the steps at which earlier processes died, and calls `on_step` before each of its own; with `None` after
    /// the last of a round.
    #[must_use]
    pub fn supervised(mut self, crashes: &[Step], on_step: impl FnMut(Option<Step>) + 'static) -> Compactor {
        self.crashes.learn(crashes, Box::new(on_step), &mut self.skipped);
        self.lease.is_failing = !crashes.is_empty();
        self
    }

    /// Runs a background pass, unless another compactor has claimed the current `interval`. A [`Role::Server`] then still
    /// works on the tables that the other has not reached, and gives a report without a status.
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

    /// Merges what the planner of another server offers. Returns the number of jobs that it took.
    ///
    /// # Errors
    /// If the store fails.
    #[boxed(?Send)]
    pub async fn help(&mut self) -> Result<usize> {
        self.job_runner().help().await
    }

    /// What the size cap did in the last pass.
    pub fn cap_outcome(&self) -> &CapOutcome {
        &self.cap_outcome
    }

    /// The objects that the last pass found missing or damaged, and whose loss has not been accepted.
    pub fn losses(&self) -> impl Iterator<Item = Loss> {
        self.outlines.losses()
    }
}
