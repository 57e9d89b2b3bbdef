//! Reads everything that a warehouse holds, names what is damaged, missing or doubled, and on request mends it.
//!
//! It takes one hour and a few objects at a time, beside any number of listeners and compactors. It only puts objects
//! back and takes damaged ones away; an ordinary pass over the day, without retention, then rebuilds what is derived.
mod content;
mod counts;
mod hour;
mod records;
mod remedy;
mod trace_index;

use super::Compactor;
use super::context::Context;
use super::day::DayJob;
use super::integrity::losses::Surveyor;
use super::integrity::notes::read_notes;
use super::report::{Report, read_status};
use super::settings::{Cutoffs, Mode, Task};
use crate::catalog::{self, Cover, DailyKind, Defect, ManifestCache, Versions};
use crate::error::{Error, Result};
use crate::iceberg::{DamagedFile, Transaction};
use crate::layout::{self, COPIES, Day};
use content::{Content, Format};
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_model::time::{Hour, TIMESTAMP_END};
use metlog_runtime::boxed;
use records::verify_records;
use remedy::Fix;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use trace_index::TraceIndex;

/// How often something is looked at again because it was changing.
const ATTEMPTS_MAX: usize = 16;

/// What to verify, and what to do about it.
#[derive(Debug, Clone)]
pub struct Scope {
    /// The tables, each with what is derived from it.
    pub tables: Vec<Table>,
    /// Objects that belong to no hour are always read.
    pub hours: Range<Hour>,
    /// Rebuild what can be derived, and put back what has a copy.
    pub repairs: bool,
    /// Give up the rows of what is still missing or damaged after that.
    pub accepts_losses: bool,
    /// Says what is wrong with a file in `saved/`. That directory and `_owners/` are checked unless the scope has only
    /// some tables.
    pub damage_of_saved: fn(&[u8]) -> Option<String>,
}

/// What became of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FindingOutcome {
    /// A repair would mend it.
    Repairable,
    /// Only a backup has its rows.
    Lost,
    /// It is mended.
    Repaired,
    /// Its rows are given up.
    Accepted,
    /// It could not be checked, and is left as it is.
    Skipped,
}

/// An object that is not as it should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// Relative to the warehouse.
    pub key: String,
    /// What is wrong with it.
    pub defect: Defect,
    /// How that shows.
    pub reason: String,
    /// The hours that it belongs to, if any.
    pub hours: Option<Range<Hour>>,
    /// The number of its rows, if that is known.
    pub rows: Option<u64>,
    /// What became of it.
    pub outcome: FindingOutcome,
}

/// What a verification tells as it goes.
#[derive(Debug)]
pub enum Event {
    /// It has come this far in a table.
    Progress {
        /// The table.
        table: Table,
        /// Its hours that are finished.
        hours_done: usize,
        /// Its hours in all.
        hours: usize,
    },
    /// Each comes once, with its final outcome.
    Finding(Finding),
}

/// What was read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// Objects with rows, and those that are derived from them.
    pub objects: u64,
    /// Their size.
    pub bytes: u64,
    /// The objects of an earlier release, which could only be decoded.
    pub without_checksums: u64,
}

/// A finding, and how a repair would go about it.
struct Problem {
    finding: Finding,
    fix: Fix,
}

impl Problem {
    fn new(key: &str, defect: Defect, reason: &str, hours: Option<Range<Hour>>, fix: Fix) -> Problem {
        let outcome = if matches!(fix, Fix::None) { FindingOutcome::Lost } else { FindingOutcome::Repairable };
        let finding = Finding { key: key.to_owned(), defect, reason: reason.to_owned(), hours, rows: None, outcome };
        Problem { finding, fix }
    }

    fn with_rows(mut self, rows: Option<u64>) -> Problem {
        self.finding.rows = rows;
        self
    }
}

/// Directs the verification of one table, as `DayJob` directs the work on a day: it has an [`Inspector`] look, applies
/// the remedies, and runs a pass. That pass may need any part of the compactor.
struct Verifier<'v> {
    compactor: &'v mut Compactor,
    scope: &'v Scope,
    table: Table,
    on_event: &'v mut dyn FnMut(Event),
    totals: &'v mut Totals,
    state: InspectorState,
    /// The entries for the trace index that are not stored yet, each a trace and an hour.
    new_entries: Vec<(String, i64)>,
    /// The keys of what has been given up.
    accepted: BTreeSet<String>,
}

/// Reads a table's objects and names their problems. It changes neither the warehouse nor the compactor.
struct Inspector<'i> {
    context: &'i Context,
    surveyor: Surveyor<'i>,
    table: Table,
    totals: &'i mut Totals,
    state: &'i mut InspectorState,
}

/// What an [`Inspector`] remembers from one look to the next.
#[derive(Default)]
struct InspectorState {
    manifests: ManifestCache,
    /// What has been read for the current hour, by key and version.
    contents: HashMap<(String, u32), Content>,
    /// True while objects are read for the second time.
    is_rereading: bool,
    index: TraceIndex,
    /// What listeners have stored, as far as the catalog may not know yet.
    noted: BTreeMap<Partition, Cover>,
}

impl Compactor {
    /// Checks the objects in `scope`. Unless that says to mend them, it writes nothing.
    ///
    /// # Errors
    /// If the store fails, a newer release has written a manifest, or an hour keeps changing.
    #[boxed(?Send)]
    pub async fn verify(&mut self, scope: &Scope, on_event: &mut dyn FnMut(Event)) -> Result<Totals> {
        let writes = scope.repairs || scope.accepts_losses;
        self.forget_refusals(Mode::Complete).await?;
        if writes {
            self.context.check_conditional_writes().await?;
            self.context.check_clock(Mode::Complete).await?;
            let mut report = Report::default();
            let notes = read_notes(&self.context.storage).await?;
            Box::pin(self.note_checker().enter_notes(notes, true, &mut report)).await;
            warn_of(&report);
        }
        if scope.tables == Table::ALL {
            Box::pin(verify_records(&self.context, scope, on_event)).await?;
        }
        // Those that a repair cannot delete would tell of an accepted loss again.
        let notes = if scope.accepts_losses { Default::default() } else { read_notes(&self.context.storage).await? };
        let mut totals = Totals::default();
        for table in scope.tables.iter().copied() {
            let verifier = Verifier {
                compactor: self,
                scope,
                table,
                on_event,
                totals: &mut totals,
                state: InspectorState { noted: notes.of_table(table), ..InspectorState::default() },
                new_entries: Vec::new(),
                accepted: BTreeSet::new(),
            };
            let outcome = Box::pin(verifier.run()).await;
            self.context.skip_refused(outcome)?;
        }
        if writes {
            for table in Table::ALL {
                self.outlines.observe(&self.context.storage, table).await?;
            }
            let mut status = read_status(&self.context.storage).await?.unwrap_or_default();
            Box::pin(self.tally_builder().update(Mode::Complete, &mut status, &mut Report::default())).await;
            Box::pin(self.daily_builder().update(Mode::Complete, &scope.tables, &mut status, &mut Report::default()))
                .await;
            self.backlog().publish_losses().await;
        }
        for (key, reason) in self.context.refusals.all() {
            let hours = ObjectPath::parse(&key).and_then(|path| path.partition.hour()).map(hour::only);
            let outcome = FindingOutcome::Skipped;
            on_event(Event::Finding(Finding { key, defect: Defect::Refused, reason, hours, rows: None, outcome }));
        }
        Ok(totals)
    }
}

impl Verifier<'_> {
    fn inspector(&mut self) -> Inspector<'_> {
        Inspector {
            context: &self.compactor.context,
            surveyor: self.compactor.surveyor(),
            table: self.table,
            totals: self.totals,
            state: &mut self.state,
        }
    }

    fn writes(&self) -> bool {
        self.scope.repairs || self.scope.accepts_losses
    }

    async fn run(mut self) -> Result<()> {
        let storage = self.compactor.context.storage.clone();
        let table = self.table;
        let mut days: BTreeSet<Day> = Versions::list(&storage, table).await?.days().collect();
        days.extend(storage.days(table.name()).await?);
        days.extend(storage.days(&format!("{COPIES}/{}", table.name())).await?);
        days.extend(storage.days(&layout::history(table)).await?);
        days.extend(self.state.noted.keys().filter_map(|partition| partition.hour()).map(Day::from));
        days.retain(|day| day.hours().any(|hour| self.scope.hours.contains(&hour)));

        let index = self.inspector().look_at_index().await?;
        self.mend(&index).await?;
        let left = if self.scope.repairs { Vec::new() } else { self.inspector().look_at_index().await? };
        self.tell(index, left);
        // Only a repair of all hours adds every trace that the index has lost.
        let has_all_hours = self.scope.hours.start <= Hour(0) && self.scope.hours.end >= Hour::of(TIMESTAMP_END);
        let index_gaps = match layout::has_traces(table) && self.scope.repairs && has_all_hours {
            true => Box::pin(self.compactor.index_keeper().survey(&Cover::default(), true)).await?,
            false => Cover::default(),
        };
        for (days_done, day) in days.iter().enumerate() {
            let outcome = Box::pin(self.verify_day(*day, 24 * days_done..24 * days.len())).await;
            self.compactor.context.skip_refused(outcome)?;
        }
        let mut unpartitioned = self.inspector().look_at_manifests(Day::UNPARTITIONED).await?;
        if self.writes() && !unpartitioned.is_empty() {
            catalog::rebuild(&storage, table, Day::UNPARTITIONED).await?;
        }
        unpartitioned.extend(self.verify_partition(Partition::Unknown).await?);
        let export = self.inspector().look_at_export().await?;
        self.mend(&export).await?;
        let found: Vec<Problem> = unpartitioned.into_iter().chain(export).collect();
        if !self.writes() {
            self.tell_as_found(found);
            return Ok(());
        }
        if !index_gaps.is_empty() {
            Box::pin(self.add_split_traces(&index_gaps)).await?;
        }
        self.store_index().await?;
        if !index_gaps.is_empty() {
            Box::pin(self.compactor.index_keeper().retire(&index_gaps)).await?;
        }
        let mut report = Report::default();
        self.compactor.outlines.observe(&self.compactor.context.storage, table).await?;
        Box::pin(self.compactor.exporter().export(table, &Cutoffs::none(table), &mut report)).await;
        warn_of(&report);
        self.state.is_rereading = true;
        let mut left = self.inspector().look(Partition::Unknown).await?.problems;
        left.extend(self.inspector().look_at_export().await?);
        self.tell(found, left);
        Ok(())
    }

    /// Verifies the hours of a day. `progress` runs from the number of the table's finished hours to the number of all.
    async fn verify_day(&mut self, day: Day, progress: Range<usize>) -> Result<()> {
        let storage = self.compactor.context.storage.clone();
        let mut found = self.inspector().look_at_manifests(day).await?;
        self.mend(&found).await?;
        if self.writes() && !found.is_empty() {
            catalog::rebuild(&storage, self.table, day).await?;
        }
        let manifest = self.inspector().manifest(day).await?;
        let mut used: BTreeSet<Hour> = day.hours().filter(|hour| manifest.hour(*hour).expects_objects()).collect();
        used.extend(storage.hours(self.table.name(), day).await?);
        used.extend(storage.hours(&format!("{COPIES}/{}", self.table.name()), day).await?);
        used.extend(storage.hours(&layout::history(self.table), day).await?);
        used.extend(day.hours().filter(|hour| self.state.noted.contains_key(&Partition::Hour(*hour))));
        let mut troubled = Vec::new();
        for hour in used.into_iter().filter(|hour| self.scope.hours.contains(hour)) {
            let hours_done = progress.start + hour.of_day() as usize;
            (self.on_event)(Event::Progress { table: self.table, hours_done, hours: progress.end });
            let outcome = self.verify_partition(hour.into()).await;
            let problems = self.compactor.context.skip_refused(outcome)?.unwrap_or_default();
            troubled.extend((!problems.is_empty()).then_some(hour));
            found.extend(problems);
        }
        let daily = self.inspector().look_at_daily(day).await?;
        self.mend(&daily).await?;
        found.extend(daily);
        if !self.writes() {
            self.tell_as_found(found);
            return Ok(());
        }
        self.store_index().await?;
        self.run_pass(day).await?;
        if !found.is_empty() {
            self.state.is_rereading = true;
            let mut left = self.inspector().look_at_manifests(day).await?;
            for hour in troubled {
                self.state.contents.clear();
                left.extend(self.inspector().look(hour.into()).await?.problems);
            }
            left.extend(self.inspector().look_at_daily(day).await?);
            self.state.is_rereading = false;
            self.tell(found, left);
        }
        Ok(())
    }

    /// Returns what was wrong before any remedy.
    async fn verify_partition(&mut self, partition: Partition) -> Result<Vec<Problem>> {
        self.state.contents.clear();
        let problems = self.inspector().look(partition).await?.problems;
        if self.scope.repairs && !problems.is_empty() {
            // Putting an object back changes what the remaining problems need.
            if Box::pin(self.repair(partition)).await? {
                Box::pin(self.repair(partition)).await?;
            }
        }
        if self.scope.accepts_losses && !problems.is_empty() {
            Box::pin(self.accept(partition)).await?;
        }
        Ok(problems)
    }

    async fn run_pass(&mut self, day: Day) -> Result<()> {
        let task = Task::new(Mode::Complete, Cutoffs::none(self.table));
        let versions = Versions::list(&self.compactor.context.storage, self.table).await?;
        let exists = !self.compactor.context.storage.hours(self.table.name(), day).await?.is_empty();
        let mut report = Report::default();
        let job = DayJob::new(self.compactor, &task, self.table, day, BTreeMap::new(), &mut report);
        match Box::pin(job.run(&versions, exists)).await {
            Err(error @ Error::Store(_)) => return Err(error),
            // An error is only reported: the second look shows what the pass has left undone.
            outcome => report.errors.extend(outcome.err().map(|error| (self.table, day, error))),
        }
        warn_of(&report);
        Ok(())
    }

    fn tell_as_found(&mut self, found: Vec<Problem>) {
        found.into_iter().for_each(|problem| (self.on_event)(Event::Finding(problem.finding)));
    }

    /// Tells of the problems that are `left` after the remedies, and of those that were `found` and are gone.
    fn tell(&mut self, found: Vec<Problem>, left: Vec<Problem>) {
        let keys: BTreeSet<&str> = left.iter().map(|problem| problem.finding.key.as_str()).collect();
        for Problem { finding, .. } in found.into_iter().filter(|problem| !keys.contains(problem.finding.key.as_str()))
        {
            let outcome =
                if self.accepted.remove(&finding.key) { FindingOutcome::Accepted } else { FindingOutcome::Repaired };
            (self.on_event)(Event::Finding(Finding { outcome, ..finding }));
        }
        self.tell_as_found(left);
    }
}

impl Inspector<'_> {
    async fn look_at_manifests(&self, day: Day) -> Result<Vec<Problem>> {
        let storage = &self.context.storage;
        let versions = Versions::list(storage, self.table).await?;
        let (_, damaged) = catalog::salvage(storage, &versions, day).await?;
        let reason = "it is cut short, or does not match its checksum";
        let hours = (day != Day::UNPARTITIONED).then(|| hours_of(day));
        let problem = |key: &str, fix| Problem::new(key, Defect::Damaged, reason, hours.clone(), fix);
        let mut problems: Vec<Problem> = damaged.iter().map(|path| problem(storage.key(path), Fix::Pass)).collect();
        for (name, meta) in versions.splits(day) {
            if self
                .context
                .get_unless_refused(&meta.location)
                .await?
                .is_some_and(|content| !catalog::is_split_whole(name, &content))
            {
                problems.push(problem(storage.key(&meta.location), Fix::Delete));
            }
        }
        Ok(problems)
    }

    async fn look_at_daily(&mut self, day: Day) -> Result<Vec<Problem>> {
        self.state.contents.clear();
        for _ in 0..ATTEMPTS_MAX {
            let manifest = self.manifest(day).await?;
            let mut files = Vec::from_iter(manifest.tallies.iter().map(|tally| (tally.key(day), Format::Parquet)));
            for kind in DailyKind::of(self.table) {
                let stored =
                    manifest.daily.get(&kind.name()).into_iter().flat_map(|it| it.files(self.table, day, kind));
                files
                    .extend(stored.zip([Format::Parquet, Format::SearchIndex]).map(|((key, _), format)| (key, format)));
            }
            let miscounted = Box::pin(self.look_at_tallies(&manifest, day)).await?;
            let unreadable = self.look_at_derived(files, hours_of(day)).await;
            match unreadable.map(|problems| Vec::from_iter(problems.into_iter().chain(miscounted))) {
                Ok(problems) if problems.is_empty() || self.manifest(day).await?.version == manifest.version => {
                    return Ok(problems);
                }
                Ok(_) | Err(Error::Conflict) => (),
                Err(error) => return Err(error),
            }
        }
        Err(Error::Conflict)
    }

    async fn look_at_export(&self) -> Result<Vec<Problem>> {
        let Some(url) = &self.context.export_url else { return Ok(Vec::new()) };
        let transaction = Transaction::begin(self.context.storage.clone(), url, self.table).await?;
        let problem = |DamagedFile { key, is_manifest }| {
            let fix = if is_manifest { Fix::Delete } else { Fix::Pass };
            Problem::new(&key, Defect::Damaged, "the Iceberg export cannot be read", None, fix)
        };
        Ok(transaction.damaged_files().await?.into_iter().map(problem).collect())
    }
}

fn hours_of(day: Day) -> Range<Hour> {
    Hour(day.0 * 24)..Hour(day.0 * 24 + 24)
}

fn directory(table: Table, partition: Partition) -> String {
    layout::directory(table.name(), partition)
}

fn warn_of(report: &Report) {
    for (table, day, error) in &report.errors {
        tracing::warn!("warehouse: {} on {}: {error}", table.name(), day.date());
    }
}
