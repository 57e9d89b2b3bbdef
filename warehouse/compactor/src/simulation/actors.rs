//! The simulated processes (listeners, compactors, readers and an eraser), and the model that says which rows each
//! reader must and must not see.
//!
//! A listener stores each segment of its journal as originals. A row goes to its hour's directory, or sometimes to the
//! unknown partition, from which a compactor later moves it. The eraser removes the secret rows, those of the logger
//! `secret`.
use super::Bug;
use super::rows::{self, DEBUG, FIRST_HOUR, Row, SECRET, Secrets, Tiny};
use super::store::{Client, pause};
use super::{finish, watch};
use crate::error::{Error, Result};
use crate::{Compactor, Mode, Role, Settings, layout};
use bytes::Bytes;
use metlog_catalog::{Catalog, Day, FoundObjects, Hot, Object, TableView, substitute_daily};
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_model::time::{HOUR, Hour};
use metlog_store::Store;
use metlog_store::{late, stored};
use object_store::ObjectStoreExt;
use object_store::path::Path;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub(super) const LISTENERS: usize = 2;
const ROWS_MAX: u8 = 60;

/// The state that a listener keeps when it is killed.
#[derive(Default)]
struct Journal {
    segments: Vec<Vec<Row>>,
    /// The number of segments that the listener knows to be stored.
    stored: usize,
}

/// What the listeners have stored and the eraser has erased, and the rules that the run has broken so far.
#[derive(Default)]
pub(super) struct Model {
    journals: [Journal; LISTENERS],
    /// The number of rows that the listeners have received, which is also the ID of the newest row.
    rows: u8,
    /// Rows that were stored under the name of a segment that had been replaced already.
    returned: Vec<Row>,
    /// Rows that were sent to the unknown partition at least once.
    strays: BTreeSet<Row>,
    /// Rows that were sent to the unknown partition again, perhaps after being moved. Other engines may count these
    /// rows twice until the next pass.
    pub(super) repeated_strays: BTreeSet<Row>,
    /// Rows that were sent at least once in the same object as a secret row.
    beside_secrets: BTreeSet<Row>,
    /// Rows that were sent again in an object with a secret row. An erasure replaces an object even if its listener may
    /// still store it again. The returning object then lies beside its replacement, so other engines may count these
    /// rows twice until the next pass.
    pub(super) repeated_secret: BTreeSet<Row>,
    has_started_erasing: bool,
    /// True once faults have stopped.
    pub(super) is_settling: bool,
    /// The rows that a completed erasure promised to remove.
    pub(super) erased: BTreeSet<Row>,
    pub(super) violations: Vec<String>,
    /// How often each kind of event happened, to show that runs do not pass by doing nothing.
    pub(super) events: BTreeMap<&'static str, u64>,
}

impl Model {
    pub(super) fn stored(&self) -> BTreeSet<Row> {
        let stored = self.journals.iter().flat_map(|journal| journal.segments[..journal.stored].concat());
        stored.chain(self.returned.iter().copied()).collect()
    }
}

/// One run of the simulation: the store, the model, and the features that the seed has turned on.
pub(super) struct Run {
    pub(super) client: Client,
    pub(super) catalog: Arc<Catalog>,
    pub(super) settings: Settings,
    pub(super) codec: Tiny,
    /// True if single originals get a merged object of their own: an hour's only original, however few rows it has, and
    /// any original with two or more rows.
    pub(super) copies_alone: bool,
    /// True if originals with three rows are never merged, and smaller originals are not merged alone.
    pub(super) leaves_originals: bool,
    /// True if compactors build daily objects from as few as two objects.
    pub(super) builds_daily: bool,
    /// True if the warehouse was created to keep each row once, so that merged objects replace originals by default.
    pub(super) is_new: bool,
    /// True if some compactors' clocks are fast or slow.
    pub(super) has_wrong_clocks: bool,
    /// True if a compactor without retention works beside the others.
    pub(super) mixes_retentions: bool,
    /// True if, at the end, a listener is restored from a backup without noticing, and stores other rows under an old
    /// name.
    pub(super) reuses_segment: bool,
    /// True if most compactors also store every manifest as a split, from which readers can fetch single hours.
    pub(super) splits: bool,
    /// True if most compactors store a tally for every hour, and most queries use these.
    pub(super) tallies: bool,
    /// True if compactors export the table as Iceberg metadata.
    pub(super) exports: bool,
    pub(super) model: RefCell<Model>,
}

/// Returns the path of the original that holds a row. Every 19th row goes to the unknown partition.
fn path(listener: usize, segment: usize, row: &Row) -> ObjectPath {
    let partition = if row.id.is_multiple_of(19) { Partition::Unknown } else { row.hour().into() };
    ObjectPath { table: Table::Messages, partition, listener: format!("web{listener}"), segment: segment as u64 }
}

impl Run {
    fn now(&self) -> i64 {
        self.client.world().now
    }

    /// Returns a random number below `bound`.
    pub(super) fn below(&self, bound: usize) -> usize {
        self.client.world().random.random_range(0..bound)
    }

    fn has(&self, bug: Bug) -> bool {
        self.codec.bug == Some(bug)
    }

    pub(super) fn count(&self, event: &'static str, times: u64) {
        *self.model.borrow_mut().events.entry(event).or_default() += times;
    }

    pub(super) fn is_expired(&self, row: Row, now: i64) -> bool {
        let retention = self.settings.retention.get("messages");
        // The only rule is that for `DEBUG`.
        let rule = retention.and_then(|it| it.rules.first()).filter(|_| row.logger() == DEBUG);
        let keep = rule.map_or(retention.and_then(|it| it.default), |rule| rule.keep);
        keep.is_some_and(|keep| layout::end(row.hour()) + keep.as_micros() as i64 <= now)
    }

    /// True if objects may have been replaced in order to remove rows, by an erasure or by a logger's retention.
    pub(super) fn removes_rows(&self, model: &Model) -> bool {
        model.has_started_erasing || self.settings.retention_rules().next().is_some()
    }

    /// Commits the first Iceberg snapshot, so that every pass has a snapshot to keep readable.
    pub(super) fn export_empty_table(&self) {
        let failure_rate = std::mem::take(&mut self.client.world().failure_rate);
        let client = self.client.clone();
        let compactor = Compactor::new(self.store(), Settings::default()).with_clock(move || client.world().now);
        finish(compactor.with_export(watch::URL).run_tables(Mode::Complete, &[Table::Messages])).unwrap();
        self.client.world().failure_rate = failure_rate;
    }

    /// Checks the rows that a reader has seen. No row may occur twice, and no `forbidden` row at all. Every `required`
    /// row must occur, unless it may have expired or been erased.
    pub(super) fn check(&self, reader: &str, seen: Vec<Row>, required: &BTreeSet<Row>, forbidden: &BTreeSet<Row>) {
        let now = self.now();
        let mut model = self.model.borrow_mut();
        let mut distinct = BTreeSet::new();
        let twice = seen.into_iter().filter(|row| !distinct.insert(*row)).last();
        let may_be_gone =
            |row: &Row| self.is_expired(*row, now) || (model.has_started_erasing && row.logger() == SECRET);
        let missing = required.difference(&distinct).find(|row| !may_be_gone(row)).copied();
        let erased = forbidden.intersection(&distinct).next().copied();
        for (row, problem) in [(twice, "twice"), (missing, "not at all"), (erased, "after its erasure")] {
            model.violations.extend(row.map(|row| format!("{reader} saw {row:?} {problem}")));
        }
    }

    /// Checks what another engine would read from the table's directory right now. A guard makes such an engine fail,
    /// which is allowed.
    pub(super) fn check_directory(&self) {
        let objects: Vec<_> = self.client.world().below("messages/").map(|(_, bytes)| bytes.clone()).collect();
        if objects.iter().all(|bytes| bytes[0] == 0) {
            let stored = self.model.borrow().stored();
            let erased = self.model.borrow().erased.clone();
            let mut seen: Vec<Row> = objects.iter().flat_map(|bytes| rows::decode(bytes)).collect();
            seen.sort_unstable();
            let may_repeat = |row: &Row| {
                let model = self.model.borrow();
                model.repeated_strays.contains(row)
                    || (model.has_started_erasing && model.repeated_secret.contains(row))
            };
            seen.dedup_by(|row, earlier| row == earlier && may_repeat(row));
            self.check("another engine", seen, &stored, &erased);
        }
    }

    /// Stores the listener's next segment, as the sink does.
    pub(super) async fn store_segment(&self, listener: usize, may_receive: bool) -> Result<()> {
        let age = (Hour::of(self.now()).0 - FIRST_HOUR.0) as usize;
        let (segment, rows) = {
            let model = &mut *self.model.borrow_mut();
            let journal = &mut model.journals[listener];
            if may_receive && model.rows < ROWS_MAX && journal.segments.len() == journal.stored {
                let row = |_| {
                    model.rows += 1;
                    let age = [age, age, self.below(age + 1), self.below(2)][self.below(4)];
                    Row { id: model.rows, age: age as u8 }
                };
                journal.segments.push((0..1 + self.below(3)).map(row).collect());
            }
            let Some(rows) = journal.segments.get(journal.stored) else { return Ok(()) };
            (journal.stored, rows.clone())
        };
        let mut objects: BTreeMap<ObjectPath, Vec<Row>> = BTreeMap::new();
        rows.iter().for_each(|row| objects.entry(path(listener, segment, row)).or_default().push(*row));
        let places: Vec<_> = objects.keys().map(|path| (path.table, path.partition)).collect();
        for (path, mut rows) in objects {
            if rows.iter().any(|row| row.logger() == SECRET) {
                let model = &mut *self.model.borrow_mut();
                model.repeated_secret.extend(rows.iter().filter(|row| !model.beside_secrets.insert(**row)));
            }
            if self.has(Bug::ChangesBytes) && self.below(2) == 0 {
                rows.reverse();
            }
            for row in rows.iter().filter(|_| path.partition == Partition::Unknown) {
                let model = &mut *self.model.borrow_mut();
                model.repeated_strays.extend((!model.strays.insert(*row)).then_some(*row));
            }
            self.client.put(&path.key().into(), rows::encode(&rows).into()).await?;
            let Some(marker) = late::key(&path, self.now()).filter(|_| !self.has(Bug::NoMarkers)) else { continue };
            if !matches!(self.client.head(&late::COMPACTOR_KEY.into()).await, Err(object_store::Error::NotFound { .. }))
            {
                self.client.put(&marker.into(), Bytes::new().into()).await?;
            }
        }
        for note in stored::keys(&format!("web{listener}"), segment as u64, &places) {
            self.client.put(&note.into(), Bytes::new().into()).await?;
        }
        pause().await;
        self.model.borrow_mut().journals[listener].stored += 1;
        Ok(())
    }

    /// Stores one more segment, which proves that the listener will not store its earlier segments again. The new row
    /// is neither secret nor sent to the unknown partition.
    pub(super) async fn store_last_segment(&self, listener: usize) -> Result<()> {
        let row = Row { id: 250 + 4 * listener as u8, age: (Hour::of(self.now()).0 - FIRST_HOUR.0) as u8 };
        self.model.borrow_mut().journals[listener].segments.push(vec![row]);
        self.store_segment(listener, false).await
    }

    /// Stores other rows under the name of an original that is gone.
    pub(super) fn reuse_segment(&self) {
        let mut model = self.model.borrow_mut();
        let mut world = self.client.world();
        let segments = model.journals[1].segments.iter().enumerate().filter(|_| self.reuses_segment);
        let mut originals = segments.map(|(segment, rows)| (path(1, segment, &rows[0]), rows[0].age));
        let is_gone =
            |path: &ObjectPath| path.partition != Partition::Unknown && !world.objects.contains_key(&path.key());
        let Some((path, age)) = originals.find(|(path, _)| is_gone(path)) else { return };
        model.returned = [202, 203, 206, 207].map(|id| Row { id, age }).into();
        world.watch.first_bytes.remove(&path.key());
        world.write(&path.key().into(), Some(rows::encode(&model.returned)));
    }

    fn store(&self) -> Store {
        Store { objects: Arc::new(self.client.clone()), prefix: Path::default(), folder: None, address: None }
    }

    /// Creates a compactor with a random role and random limits, as far as the run's features allow.
    pub(super) fn compactor(&self) -> Compactor {
        let mut settings = self.settings.clone();
        for keep in settings.retention.values_mut().filter_map(|retention| retention.default.as_mut()) {
            *keep -= Duration::from_secs(if self.has(Bug::ExpiresEarly) { 3_600 } else { 0 });
        }
        let client = self.client.clone();
        let has_faults = !self.model.borrow().is_settling;
        let lead = if self.has_wrong_clocks && has_faults { [0, 2, 1_000, -3][self.below(4)] * HOUR } else { 0 };
        let mut compactor = Compactor::new(self.store(), settings).with_clock(move || client.world().now + lead);
        if self.exports && !(self.has(Bug::UnexportedDeletes) && self.below(2) == 0) {
            compactor = compactor.with_export(watch::URL);
        }
        compactor.context.clock.is_skipped = !self.has_wrong_clocks || self.has(Bug::TrustsClock);
        compactor.context.codec = Arc::new(self.codec.clone());
        compactor.context.reads_footers = false;
        // On a full volume, a compactor deletes objects before it commits. If it is killed in between, these objects
        // count as lost until the operator accepts the loss. Imitate the operator by marking all deleted objects as
        // freed on purpose.
        if !has_faults && self.client.world().runs_full {
            compactor.freed = self.client.world().deleted.clone();
        }
        // One compactor in three behaves like an earlier release: one worker, no shared jobs, and no replacing by
        // default.
        if self.is_new && !has_faults || self.below(3) > 0 {
            let role = if self.below(4) == 0 { Role::Host } else { Role::Server };
            compactor = compactor.with_default_replacement().with_role(role).with_workers(1 + self.below(2));
            compactor.context.limits.job_bytes = [1, 1 << 20][self.below(2)];
            compactor.patience.polls = 1 + self.below(40);
            compactor.patience.pause = Duration::ZERO;
        }
        if self.copies_alone {
            compactor.context.limits.indexed_rows_min = 0;
            compactor.context.limits.original_bytes_max = 5;
        }
        // Some compactors merge these originals anyway, as an earlier release does.
        if self.leaves_originals && self.below(6) > 0 {
            compactor.context.limits.staying_bytes_min = 7;
        }
        if self.splits && self.below(4) > 0 {
            compactor.context.limits.split_bytes_min = 0;
        }
        if self.tallies && self.below(6) > 0 {
            compactor.context.limits.tallied_objects_min = 1;
        }
        compactor.daily_parts_min = if self.builds_daily { 2 } else { usize::MAX };
        compactor.context.generator = StdRng::seed_from_u64(self.below(usize::MAX) as u64).into();
        compactor
    }

    /// Runs some passes in one process. Returns true if the last pass had no errors.
    pub(super) async fn compact(&self, mode: Mode, passes: usize) -> Result<bool> {
        let mut compactor = self.compactor();
        let mut is_complete = false;
        for _ in 0..passes {
            let takes_turns = mode == Mode::Background && (self.model.borrow().is_settling || self.below(3) == 0);
            let pass = async |compactor: &mut Compactor| match takes_turns {
                true => compactor.run_tables_in_turn(Duration::from_secs(300), &[Table::Messages]).await,
                false => compactor.run_tables(mode, &[Table::Messages]).await.map(Some),
            };
            let report = compactor.with_room(None, pass).await?;
            let Some(report) = report else { continue };
            self.count("merged", report.merged);
            self.count("replaced", report.replaced);
            self.count("expired", report.expired);
            is_complete = report.errors.is_empty();
        }
        Ok(is_complete)
    }

    /// Runs a pass as an earlier release would, with a clock that is two hours fast and is not checked.
    pub(super) async fn compact_ahead(&self) -> Result<()> {
        let lead = Duration::from_secs(2 * 3_600);
        let mut settings = Settings::default();
        // Unless the run mixes retentions, this compactor agrees with the others on what has expired.
        if !self.mixes_retentions {
            settings.retention = self.settings.retention.clone();
            for retention in settings.retention.values_mut() {
                for keep in retention.default.iter_mut().chain(retention.rules.iter_mut().flat_map(|it| &mut it.keep)) {
                    *keep += lead;
                }
            }
        }
        let client = self.client.clone();
        let mut compactor = Compactor::new(self.store(), settings);
        compactor = compactor.with_clock(move || client.world().now + lead.as_micros() as i64);
        if self.exports {
            compactor = compactor.with_export(watch::URL);
        }
        compactor.context.codec = Arc::new(self.codec.clone());
        compactor.context.reads_footers = false;
        compactor.context.generator = StdRng::seed_from_u64(self.below(usize::MAX) as u64).into();
        compactor.run_tables(Mode::Complete, &[Table::Messages]).await.map(drop)
    }

    /// Acts as a second server, which runs the merge jobs that another compactor has offered.
    pub(super) async fn help(&self) -> Result<()> {
        let taken = self.compactor().with_role(Role::Server).help().await?;
        self.count("jobs of other servers", taken as u64);
        Ok(())
    }

    pub(super) async fn erase(&self) -> Result<()> {
        self.model.borrow_mut().has_started_erasing = true;
        let stored = self.model.borrow().stored();
        let report = self.compactor().erase(Table::Messages, &Secrets).await?;
        if report.errors.is_empty() && report.unreadable.is_empty() {
            self.count("erased", report.erased_rows);
            self.model.borrow_mut().erased.extend(stored.into_iter().filter(|row| row.logger() == SECRET));
            self.check_directory();
        }
        Ok(())
    }

    /// Removes the hours that have a tally from `hours`, as a counting query does, and returns the tallies.
    async fn take_tallied(&self, view: &TableView, hours: &mut BTreeSet<Hour>) -> Result<Vec<Object>> {
        let days: BTreeSet<Day> = hours.iter().copied().map(Day::from).collect();
        let mut objects = Vec::new();
        for day in days {
            for tally in view.busy_hours(day).await?.tallies {
                if tally.hours.iter().all(|hour| hours.contains(hour)) || self.has(Bug::OverlappingTallies) {
                    hours.retain(|hour| !tally.hours.contains(hour));
                    objects.push(Arc::unwrap_or_clone(tally.object));
                }
            }
        }
        Ok(objects)
    }

    /// Runs a query and checks its rows. The query reads the whole table, or with `is_lookup` finds single objects as a
    /// trace lookup does. With `has_hot_rows`, the query also gets hot rows: those that the first listener does not
    /// know to be stored, straight from its journal.
    pub(super) async fn query(&self, is_lookup: bool, has_hot_rows: bool) -> Result<()> {
        let mut required = self.model.borrow().stored();
        let forbidden = self.model.borrow().erased.clone();
        let mut seen = Vec::new();
        let mut hot = None;
        let mut wanted = BTreeMap::new();
        for (listener, journal) in self.model.borrow().journals.iter().enumerate() {
            if listener == 0 && has_hot_rows {
                seen = journal.segments[journal.stored..].concat();
                hot = Some(Hot::from_iter([("web0".to_owned(), journal.stored as u64)]));
            }
            for (segment, rows) in journal.segments.iter().enumerate().filter(|_| is_lookup && self.below(2) == 0) {
                wanted.extend(rows.iter().map(|row| (*row, path(listener, segment, row))));
            }
        }
        let store = Arc::new(if self.has(Bug::NoSecondLook) { self.client.caching() } else { self.client.clone() });
        let is_hot = |path: &ObjectPath| hot.as_ref().is_some_and(|hot| hot.contains(&path.listener, path.segment));
        let told = hot.clone().filter(|_| !self.has(Bug::HotRowsInCopies));
        let mut parts = Vec::new();
        let mut tallies = Vec::new();
        let mut objects: Vec<Object> = if is_lookup {
            required.retain(|row| wanted.contains_key(row));
            // A compactor that moves rows out of the unknown partition adds their new hours to the trace index, under
            // the name `metlog.rebuilt`. So the lookup asks for these hours too.
            let strays = wanted.iter().filter(|(_, path)| path.partition == Partition::Unknown);
            let moved = strays.map(|(row, path)| ObjectPath {
                partition: row.hour().into(),
                listener: "metlog.rebuilt".to_owned(),
                ..path.clone()
            });
            self.catalog.locate(store, wanted.values().cloned().chain(moved).collect(), told.as_ref()).await?
        } else {
            let view = self.catalog.table(store, Table::Messages, told, self.now()).await?;
            let mut hours: BTreeSet<Hour> = match self.below(4) {
                0 => view.days().await?.into_iter().flat_map(|day| day.hours()).collect(),
                _ => required.iter().map(|row| row.hour()).collect(),
            };
            if self.tallies && self.below(4) > 0 {
                tallies = self.take_tallied(&view, &mut hours).await?;
            }
            let partitions: Vec<_> = hours.into_iter().map(Partition::Hour).chain([Partition::Unknown]).collect();
            let FoundObjects { objects, losses, .. } = view.find(&partitions).await?;
            // No loss may be reported, with two exceptions. On a full volume, objects are deleted before the commit.
            // And a compactor with a slow clock can cancel the expiry of an hour that another has begun to delete.
            let false_loss = losses.first().filter(|_| !self.client.world().runs_full && !self.has_wrong_clocks);
            self.model.borrow_mut().violations.extend(false_loss.map(|loss| format!("a query took it that {loss}")));
            if self.builds_daily {
                parts = view.daily_parts(&objects).await;
                // Read some of the combined objects directly instead of from their daily object, as a scan does with
                // the hours at the ends of its time range.
                parts.retain(|_| self.below(6) > 0);
            }
            objects
        };
        let has_merged = objects.iter().any(Object::is_merged);
        let has_piece = objects.iter().any(|object| object.path.listener == metlog_store::MOVED);
        objects.retain(|object| !(self.has(Bug::HotRowsInCopies) && is_hot(&object.path)));
        let daily = substitute_daily(&mut objects, |object| parts.iter().find(|it| it.daily_for(object).is_some()));
        let of_daily =
            daily.iter().map(|it| (&it.object, it.hours.as_ref().filter(|_| !self.has(Bug::WholeDailyObjects))));
        for (object, hours) in objects.iter().chain(&tallies).map(|object| (object, None)).chain(of_daily) {
            let bytes = self.client.get(&object.meta.location).await?.bytes().await?;
            if bytes.len() as u64 != object.meta.size || bytes[0] != 0 {
                return Err(Error::Conflict);
            }
            seen.extend(rows::decode(&bytes).filter(|row| hours.is_none_or(|hours| hours.contains(&row.hour()))));
        }
        self.count("queries of merged objects", u64::from(has_merged));
        self.count("queries of moved rows", u64::from(has_piece));
        self.count("tallies read", tallies.len() as u64);
        self.count("daily objects read", daily.len() as u64);
        self.check(if is_lookup { "a lookup" } else { "a query" }, seen, &required, &forbidden);
        Ok(())
    }
}
