//! Verification: reads everything that a warehouse holds, and reports the objects that are damaged, are missing, or
//! repeat rows. On request, a verification also repairs these objects.
//!
//! A verification handles one hour and a few objects at a time, and may run beside any number of compactors and
//! listeners. A repair of one day has these steps:
//!
//! 1. An `Inspector` reads the day's objects, and lists the problems.
//! 2. The *remedies* (see `remedy`) put lost objects back, and remove damaged ones.
//! 3. A pass rebuilds the day's *derived* objects: merged copies, summaries, rollups and the like. This pass ignores
//!    the retention settings.
//! 4. A second inspection shows which problems are left.
mod content;
mod counts;
mod doubles;
mod hour;
mod losses;
mod partition;
mod records;
mod remedy;
mod trace_index;
mod unpartitioned;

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

/// The most attempts at an inspection while the warehouse keeps changing.
const ATTEMPTS_MAX: usize = 16;

/// What to verify, and what to do about the findings.
#[derive(Debug, Clone)]
pub struct Scope {
    /// The tables to check, each together with its derived objects.
    pub tables: Vec<Table>,
    /// The hours to check. Objects that belong to no hour are always checked.
    pub hours: Range<Hour>,
    /// True to rebuild derived objects, and to put back the lost objects that have a copy.
    pub repairs: bool,
    /// True to give up the rows of the objects that are still missing or damaged after any repair.
    pub accepts_losses: bool,
    /// Describes the damage in a file of `saved/`, where users' saved items are kept, or returns `None` for a sound
    /// file. `saved/` and `_owners/`, where each listener reserves its name, are checked only if the scope has all
    /// tables.
    pub damage_of_saved: fn(&[u8]) -> Option<String>,
}

/// What became of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FindingOutcome {
    /// A repair would mend the object, but none has done so yet.
    Repairable,
    /// No repair can mend the object. Only a backup has its rows.
    Lost,
    /// This verification has mended the object.
    Repaired,
    /// The loss is accepted, and the object's rows are given up.
    Accepted,
    /// The store refused to deliver the object, for example because it is archived. So it was not checked or changed.
    Skipped,
}

/// A problem that a verification has found with one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The object's key, relative to the warehouse. If the problem is with an entry of the catalog or the trace index,
    /// the text describes the entry.
    pub key: String,
    /// The kind of problem.
    pub defect: Defect,
    /// The evidence for the problem, in words for the user.
    pub reason: String,
    /// The hours that the object belongs to, if any.
    pub hours: Option<Range<Hour>>,
    /// The number of the object's rows, if known.
    pub rows: Option<u64>,
    /// Whether the problem was repaired, can be repaired, or means a loss.
    pub outcome: FindingOutcome,
}

/// What a verification reports while it runs.
#[derive(Debug)]
pub enum Event {
    /// The verification is about to check another hour.
    Progress {
        /// The table that is being checked.
        table: Table,
        /// The number of the table's hours that are finished.
        hours_done: usize,
        /// The number of hours in all of the table's days that are checked.
        hours: usize,
    },
    /// A problem. Each finding is reported once, with its final outcome.
    Finding(Finding),
}

/// How much a verification has read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// The number of objects, both with rows and derived from rows.
    pub objects: u64,
    /// The total size of these objects.
    pub bytes: u64,
    /// The number of objects from an earlier release that have no checksums, and so could only be checked by decoding.
    pub without_checksums: u64,
}

/// A finding, together with the fix that a repair would apply.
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

/// Directs the verification of one table. The verifier lets an [`Inspector`] find the problems, applies the remedies,
/// and runs a pass. The whole compactor is borrowed, because the pass may need any of its state.
struct Verifier<'v> {
    compactor: &'v mut Compactor,
    scope: &'v Scope,
    table: Table,
    on_event: &'v mut dyn FnMut(Event),
    totals: &'v mut Totals,
    state: InspectorState,
    /// The entries for the trace index that are not stored yet, each a trace ID and an hour.
    new_entries: Vec<(String, i64)>,
    /// The keys of the objects whose loss has been accepted.
    accepted: BTreeSet<String>,
}

/// Reads a table's objects and finds their problems. An inspector changes neither the warehouse nor the compactor.
struct Inspector<'i> {
    context: &'i Context,
    surveyor: Surveyor<'i>,
    table: Table,
    totals: &'i mut Totals,
    state: &'i mut InspectorState,
}

/// What an [`Inspector`] remembers from one inspection to the next.
#[derive(Default)]
struct InspectorState {
    manifests: ManifestCache,
    /// The results of reading the current hour's objects, by key and version.
    contents: HashMap<(String, u32), Content>,
    /// True while objects are read for the second time, which does not count towards the totals.
    is_rereading: bool,
    index: TraceIndex,
    /// The objects that listeners have reported as stored, and that the catalog may not know yet.
    noted: BTreeMap<Partition, Cover>,
}

impl Compactor {
    /// Checks the objects in `scope`, and passes each finding to `on_event`. Nothing is written unless the scope asks
    /// to repair or to accept losses.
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
            Box::pin(self.index_keeper().enter_notes(notes, true, &mut report)).await;
            warn_of(&report);
        }
        if scope.tables == Table::ALL {
            Box::pin(verify_records(&self.context, scope, on_event)).await?;
        }
        // An object that a listener has noted, but that does not exist, is a loss. If losses are to be accepted,
        // `enter_notes` above has already copied the notes into the manifests, and tried to delete them. Ignore the
        // notes that remain, because they would report an accepted loss again.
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
            let hours = ObjectPath::parse(&key).and_then(|path| path.partition.hour()).map(partition::only);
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

    /// Verifies the table's trace index, then each day, then the rows without an hour's directory, and finally the
    /// Iceberg export.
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
        // Only a repair of all hours adds every lost trace again, so only such a repair may declare the trace index's
        // gaps closed, with `retire` below.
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

    /// Verifies the hours of a day. `progress.start` is the number of the table's finished hours, and `progress.end` is
    /// the number of all its hours.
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
        // The hours with problems, which are inspected again after the pass.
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

    /// Inspects a partition, and applies the remedies that the scope allows. Returns the problems from before any
    /// remedy.
    async fn verify_partition(&mut self, partition: Partition) -> Result<Vec<Problem>> {
        self.state.contents.clear();
        let problems = self.inspector().look(partition).await?.problems;
        if self.scope.repairs && !problems.is_empty() {
            // Putting an object back changes what the remaining problems need, so repair a second time.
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
            // Other errors are only logged, because the second inspection shows what the pass has left undone.
            outcome => report.errors.extend(outcome.err().map(|error| (self.table, day, error))),
        }
        warn_of(&report);
        Ok(())
    }

    fn tell_as_found(&mut self, found: Vec<Problem>) {
        found.into_iter().for_each(|problem| (self.on_event)(Event::Finding(problem.finding)));
    }

    /// Reports each problem with its outcome. A problem that was `found` but is not `left` after the remedies counts as
    /// repaired or accepted. The problems in `left` are reported unchanged.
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
    /// Finds the damaged versions of a day's manifest. Also finds the manifest's damaged splits.
    async fn look_at_manifests(&self, day: Day) -> Result<Vec<Problem>> {
        let storage = &self.context.storage;
        let versions = Versions::list(storage, self.table).await?;
        let (_, damaged) = catalog::salvage(storage, &versions, day).await?;
        let reason = "it is cut short, or does not match its checksum";
        let hours = (day != Day::UNPARTITIONED).then(|| hours_of(day));
        let problem = |key: &str, fix| Problem::new(key, Defect::Damaged, reason, hours.clone(), fix);
        let mut problems: Vec<Problem> = damaged.iter().map(|path| problem(storage.key(path), Fix::Pass)).collect();
        for (name, meta) in versions.splits(day) {
            let content = self.context.get_unless_refused(&meta.location).await?;
            if content.is_some_and(|content| !catalog::is_split_whole(name, &content)) {
                problems.push(problem(storage.key(&meta.location), Fix::Delete));
            }
        }
        Ok(problems)
    }

    /// Checks a day's files of message counts, and the daily objects.
    async fn look_at_daily(&mut self, day: Day) -> Result<Vec<Problem>> {
        self.state.contents.clear();
        for _ in 0..ATTEMPTS_MAX {
            let manifest = self.manifest(day).await?;
            let mut files = Vec::from_iter(manifest.tallies.iter().map(|tally| (tally.key(day), Format::Parquet)));
            for kind in DailyKind::for_table(self.table) {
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
