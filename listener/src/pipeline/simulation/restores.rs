//! Simulates backups, restores and clones of a listener's data directory, with the real store and a simple compactor.
//! In the end, the warehouse must have each row once, if the row was ever stored or is in a journal that still exists.
//!
//! - A pass of the compactor merges originals into new objects.
//! - A directory that finds a twin takes a new name. Its segments from before the rename are inherited: the twin may
//!   store the same rows.
//! - A query that reads hot rows skips the objects that have the listener's name, from the number of the first hot
//!   segment on.
//!
//! Each machine is a `World`, the simulated listener of the parent module, and `at` is a machine's index.
use super::{Delivery, Fault, SECOND, World, contents, seeds};
use crate::clock::Clock;
use crate::delivery::store::{attempt, look_for_twin, origin};
use crate::pipeline::tests::{ANY_ORDER, finish_background_work, record_stored};
use crate::recovery::last_segment;
use arrow::array::RecordBatch;
use metlog_model::object_path::ObjectPath;
use metlog_model::table::{Table, TableMap};
use metlog_sink::parquet::{Config, History, Owner, Parquet};
use metlog_sink::{Batch, Sink};
use metlog_store::{Store, open_store};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

const STEPS: usize = 60;
const MACHINES_MAX: usize = 3;
/// The listener name in the keys of merged objects.
const MERGED: &str = "metlog.merged";

/// A deliberate mistake, which the audit must find. Each is simulated without changing the code under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// Objects are written without asking the register.
    NoRegister,
    /// A directory that takes a new name forgets that its twin may have its segments.
    ForgetsFormerName,
    /// A renamed directory assumes that its twin has stored the segments from before the rename.
    DropsInherited,
    /// A renamed directory does not tell its twin that it stores the segments from before the rename.
    DoesNotTellTwin,
    /// A renamed directory looks for the rows that its twin has stored only in originals, and not in merged objects.
    IgnoresMerged,
    /// An idle listener never looks for a twin.
    NeverLooks,
}

/// One simulated listener, and the sink through which it writes to the shared warehouse.
struct Machine {
    world: World,
    store: Parquet,
}

/// A copy of a running data directory, and the payloads that had been acknowledged when the copy was made.
struct Backup {
    data: PathBuf,
    acknowledged: Vec<String>,
}

/// The simulated installation: one warehouse, the running machines, and the backups of their data directories.
struct Site {
    random: StdRng,
    runtime: Runtime,
    bug: Option<Bug>,
    warehouse: Store,
    machines: Vec<Machine>,
    backups: Vec<Backup>,
    /// The originals that merged objects have replaced. Readers skip these originals, and passes delete them.
    replaced: BTreeSet<ObjectPath>,
    /// The payloads that the warehouse must have in the end: so far, those whose segment has had a receipt.
    stored: BTreeSet<String>,
    /// The last number that was given to a directory or a merged object.
    serial: u64,
    /// The steps so far, for the message of a failure.
    log: Vec<String>,
    folder: TempDir,
}

/// The files in a directory and below it.
fn files(directory: &Path) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { [path].into() }).collect()
}

/// Copies a data directory, except for the file `reserve`, which only holds disk space.
fn copy(from: &Path, to: &Path) {
    for file in files(from).into_iter().filter(|file| !file.ends_with("reserve")) {
        let target = to.join(file.strip_prefix(from).unwrap());
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::copy(file, target).unwrap();
    }
}

impl Site {
    fn new(seed: u64, bug: Option<Bug>) -> Site {
        let memory = Path::new("/dev/shm");
        let folder = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() }.unwrap();
        let mut site = Site {
            random: StdRng::seed_from_u64(seed),
            runtime: Builder::new_current_thread().enable_all().build().unwrap(),
            bug,
            warehouse: open_store(&format!("file://{}/warehouse", folder.path().display()), &[], []).unwrap(),
            machines: Vec::new(),
            backups: Vec::new(),
            replaced: BTreeSet::new(),
            stored: BTreeSet::new(),
            serial: 0,
            log: Vec::new(),
            folder,
        };
        let data = site.new_directory();
        let first = site.boot(&data);
        site.machines.push(first);
        site
    }

    fn new_directory(&mut self) -> PathBuf {
        self.serial += 1;
        self.folder.path().join(self.serial.to_string())
    }

    /// The warehouse's directory.
    fn root(&self) -> PathBuf {
        self.warehouse.folder.clone().unwrap()
    }

    /// Decides under which name a data directory stores, as a listener does at start-up.
    fn settle(&self, data: &Path) -> Owner {
        drop(crate::recovery::lock(data).unwrap());
        self.runtime.block_on(Owner::settle("test", data, last_segment(data).unwrap(), &self.warehouse)).unwrap()
    }

    /// Starts a machine on a data directory.
    fn boot(&mut self, data: &Path) -> Machine {
        let owner = self.settle(data);
        // Each machine's clock starts at the same time, which is wrong for all but the first.
        let mut world = World::new(self.random.random(), data, Fault::None);
        // Give the machine a range of payload numbers of its own, so that payloads stay unique among twins.
        world.sent = 1_000 * self.serial;
        world.pipeline.outbox.rename(owner.name());
        Machine { world, store: Parquet::new(Config::default(), self.warehouse.clone()).owned_by(owner) }
    }

    /// Kills the machine's listener, and starts it again on the same data directory.
    fn restart(&mut self, at: usize) {
        let owner = self.settle(&self.machines[at].world.data);
        let machine = &mut self.machines[at];
        machine.world.kill();
        machine.world.pipeline.outbox.rename(owner.name());
        machine.store = Parquet::new(Config::default(), self.warehouse.clone()).owned_by(owner);
    }

    /// The machine accepts some messages, and acknowledges them.
    fn receive(&mut self, at: usize) {
        self.machines[at].world.accept_messages();
        self.machines[at].world.sync();
    }

    fn seal(&mut self, at: usize) {
        let pipeline = &self.machines[at].world.pipeline;
        finish_background_work(pipeline);
        pipeline.sealer.seal().unwrap();
        finish_background_work(pipeline);
    }

    fn back_up(&mut self, at: usize) {
        let data = self.new_directory();
        copy(&self.machines[at].world.data, &data);
        self.backups.push(Backup { data, acknowledged: self.machines[at].world.acknowledged.clone() });
    }

    /// Starts a machine from a backup. With `is_image`, the backup is a disk image, whose files do not reveal that they
    /// are copies.
    fn restore(&mut self, backup: usize, is_image: bool) -> Machine {
        let data = self.new_directory();
        copy(&self.backups[backup].data, &data);
        let mut record: Value = serde_json::from_slice(&fs::read(data.join("owner.json")).unwrap()).unwrap();
        // `owner.json` records the inode and creation time of a file, by which a listener recognises a copy.
        let created = if is_image { Value::Null } else { json!({"secs_since_epoch": 1, "nanos_since_epoch": 0}) };
        record["file"] = json!({"inode": 0, "created": created});
        fs::write(data.join("owner.json"), record.to_string()).unwrap();
        let mut machine = self.boot(&data);
        machine.world.acknowledged.clone_from(&self.backups[backup].acknowledged);
        machine
    }

    /// Stores the sealed segments. A delivery that fails loses the segment's receipt and some of its objects.
    fn deliver(&mut self, at: usize, delivery: Delivery) {
        while let Some(number) = self.machines[at].world.pipeline.outbox.next_segment("store") {
            let batch = self.machines[at].world.pipeline.outbox.batch(number, ANY_ORDER).unwrap();
            let before = files(&self.root().join("messages"));
            self.store(at, &batch);
            if delivery == Delivery::MayFail && self.random.random_range(0..4) == 0 {
                for file in files(&self.root().join("messages")).difference(&before) {
                    if self.random.random() {
                        fs::remove_file(file).unwrap();
                    }
                }
                return;
            }
            let (payloads, _) = contents(&batch.rows);
            self.stored.extend(payloads);
            record_stored(&self.machines[at].world.pipeline, number);
        }
    }

    /// Stores one segment of the machine with the index `at`, and makes the deliberate mistake, if any.
    fn store(&mut self, at: usize, batch: &Batch) {
        let root = self.root();
        let merged: Vec<_> = self.objects(Table::Messages).into_iter().filter(|path| path.listener == MERGED).collect();
        // To simulate `IgnoresMerged`, hide the merged objects while the segment is stored.
        let mut hidden: Vec<PathBuf> = Vec::new();
        if self.bug == Some(Bug::IgnoresMerged) {
            hidden.extend(merged.iter().map(|path| root.join(path.key())));
        }
        for file in &hidden {
            fs::rename(file, file.with_extension("hidden")).unwrap();
        }
        let Machine { world, store } = &mut self.machines[at];
        let outbox = &world.pipeline.outbox;
        let messages = batch.fact_rows() + batch.value_count();
        // The origin identifies the segment's content, so that the store can tell a retry from a twin's rows.
        let origin = origin(outbox, &world.pipeline.syncer, batch.segment, messages).unwrap();
        let named = Batch { listener: outbox.stored_name(), ..batch.clone() };
        let is_inherited = store.owner().unwrap().history(batch.segment) != History::Own;
        // `attempt` is the real delivery. The mistakes call the sink below that level, or skip the segment.
        match self.bug {
            Some(Bug::NoRegister) => drop(self.runtime.block_on(store.write(&named))),
            Some(Bug::ForgetsFormerName) if is_inherited => drop(self.runtime.block_on(store.store(&named, &origin))),
            Some(Bug::DropsInherited) if is_inherited => (),
            _ => drop(self.runtime.block_on(attempt(outbox, store, batch, &origin)).unwrap()),
        }
        for file in &hidden {
            fs::rename(file.with_extension("hidden"), file).unwrap();
        }
        if self.bug == Some(Bug::DoesNotTellTwin) {
            // The register's entries that end in `.elsewhere` are the notices for the twin.
            for file in files(&root.join("_owners")) {
                if file.extension().is_some_and(|extension| extension == "elsewhere") {
                    fs::remove_file(file).unwrap();
                }
            }
        }
    }

    /// The paths of a table's objects in the warehouse.
    fn objects(&self, table: Table) -> Vec<ObjectPath> {
        let root = self.root();
        let parse = |file: &PathBuf| ObjectPath::parse(file.strip_prefix(&root).ok()?.to_str()?);
        files(&root.join(table.name())).iter().filter_map(parse).collect()
    }

    fn read(&self, path: &ObjectPath) -> Vec<RecordBatch> {
        let file = File::open(self.root().join(path.key())).unwrap();
        ParquetRecordBatchReader::try_new(file, 1024).unwrap().map(Result::unwrap).collect()
    }

    /// Merges the originals whose listener has since stored a later segment, as the compactor does.
    fn pass(&mut self) {
        let mut originals = self.objects(Table::Messages);
        originals.retain(|path| path.listener != MERGED);
        let is_settled = |path: &&ObjectPath| {
            originals.iter().any(|later| later.listener == path.listener && later.segment > path.segment)
        };
        let mut hours = BTreeMap::<_, Vec<RecordBatch>>::new();
        for path in originals.iter().filter(is_settled) {
            if self.replaced.insert(path.clone()) {
                hours.entry(path.partition).or_default().extend(self.read(path));
            }
            fs::remove_file(self.root().join(path.key())).unwrap();
        }
        for (partition, batches) in hours {
            self.serial += 1;
            let path = ObjectPath { table: Table::Messages, partition, listener: MERGED.into(), segment: self.serial };
            let file = File::create(self.root().join(path.key())).unwrap();
            let mut writer = ArrowWriter::try_new(file, Table::Messages.schema().clone(), None).unwrap();
            for rows in &batches {
                writer.write(rows).unwrap();
            }
            writer.close().unwrap();
        }
    }

    /// Lets a listener catch up, and checks that its hot rows make queries skip no stored object.
    fn query(&mut self, at: usize) -> Result<(), String> {
        self.deliver(at, Delivery::Reliable);
        let Machine { world, store } = &mut self.machines[at];
        if self.bug != Some(Bug::NeverLooks) {
            self.runtime.block_on(look_for_twin(&world.pipeline.outbox, store));
        }
        let mut hot = world.pipeline.hot();
        hot.batches.expand().unwrap();
        let is_hidden = |path: &ObjectPath| path.listener == *hot.listener && path.segment >= hot.first_segment;
        let hidden = self.objects(Table::Messages).into_iter().chain(self.replaced.iter().cloned()).find(is_hidden);
        match hidden {
            Some(path) => Err(format!("hot rows hide {}", path.key())),
            None => Ok(()),
        }
    }

    /// Takes one random step on a random machine. A restored backup either replaces the machine or runs beside it.
    fn step(&mut self) -> Result<(), String> {
        let at = self.random.random_range(0..self.machines.len());
        let step = self.random.random_range(0..100);
        self.log.push(format!("{step} on {at}"));
        match step {
            0..30 => self.receive(at),
            30..45 => self.seal(at),
            45..65 => {
                self.seal(at);
                self.deliver(at, Delivery::MayFail);
            }
            65..70 => self.restart(at),
            70..75 => self.pass(),
            75..80 => self.query(at)?,
            80..83 => drop(self.machines[at].world.pass_time()),
            83..92 => self.back_up(at),
            _ if self.backups.is_empty() => (),
            _ => {
                let backup = self.random.random_range(0..self.backups.len());
                let is_image = self.random.random_bool(0.7);
                let machine = self.restore(backup, is_image);
                let is_clone = self.machines.len() < MACHINES_MAX && self.random.random();
                if is_clone {
                    self.machines.push(machine);
                } else {
                    self.machines[at] = machine;
                }
            }
        }
        Ok(())
    }

    /// The warehouse's payloads and its sum of the counter `hits`, as a query sees them.
    fn contents(&self) -> (Vec<String>, f64) {
        let mut rows = TableMap::<Vec<RecordBatch>>::default();
        for table in [Table::Messages, Table::Metrics] {
            for path in self.objects(table).iter().filter(|path| !self.replaced.contains(path)) {
                rows[table].extend(self.read(path));
            }
        }
        contents(&rows)
    }

    /// Stores everything, and checks that each payload is in the warehouse exactly once.
    fn end(&mut self) -> Result<(), String> {
        for at in 0..self.machines.len() {
            self.seal(at);
            self.deliver(at, Delivery::Reliable);
            self.stored.extend(self.machines[at].world.acknowledged.iter().cloned());
        }
        self.pass();
        let mut seen = BTreeSet::new();
        let (payloads, _) = self.contents();
        for payload in payloads {
            let is_new = seen.insert(payload.clone());
            if !is_new {
                return Err(format!("{payload} is stored twice"));
            }
        }
        match self.stored.difference(&seen).next() {
            Some(payload) => Err(format!("{payload} is lost")),
            None => Ok(()),
        }
    }
}

/// Takes random steps at a new site, and then audits its warehouse. An error describes what was found.
fn run(seed: u64, bug: Option<Bug>) -> Result<(), String> {
    let mut site = Site::new(seed, bug);
    let outcome = (0..STEPS).try_for_each(|_| site.step()).and_then(|()| site.end());
    outcome.map_err(|what| format!("seed {seed}: {what} after {:?}", site.log))
}

#[test]
fn each_row_is_stored_once_through_restores_and_clones() {
    // Each run writes and reads dozens of objects.
    for seed in 0..seeds().div_ceil(10) {
        run(seed, None).unwrap();
    }
}

#[test]
fn each_planted_bug_is_found() {
    for (bug, symptom) in [
        (Bug::NoRegister, "is lost"),
        (Bug::ForgetsFormerName, "twice"),
        (Bug::DropsInherited, "is lost"),
        (Bug::DoesNotTellTwin, "twice"),
        (Bug::IgnoresMerged, "twice"),
        (Bug::NeverLooks, "hot rows hide"),
    ] {
        assert!((0..300).any(|seed| run(seed, Some(bug)).is_err_and(|what| what.contains(symptom))), "{bug:?}");
    }
}

/// Scenario: a backup is made while a statsd window is open. The listener goes on, closes the window and stores its
/// rows. Then the backup, which has the first half of the window, is restored.
/// Guarantees: the restored directory takes a new name, and adds nothing to the warehouse.
#[test]
fn a_window_that_is_open_during_a_backup_is_counted_once() {
    for is_sealed_in_window in [false, true] {
        let mut site = Site::new(0, None);
        site.machines[0].world.accept_statsd();
        site.receive(0);
        site.back_up(0);
        site.machines[0].world.accept_statsd();
        if is_sealed_in_window {
            site.seal(0);
        }
        site.machines[0].world.clock.advance(2 * SECOND);
        site.machines[0].world.pipeline.active.close_window_if_due();
        site.seal(0);
        site.deliver(0, Delivery::Reliable);
        let (payloads, hits) = site.contents();
        assert_eq!(hits, site.machines[0].world.accepted_hits);

        // Restore the backup after the end of its open window, which is at 1,001 seconds.
        let data = site.new_directory();
        copy(&site.backups[0].data, &data);
        let world = &mut site.machines[0].world;
        assert!(world.clock.now().wall > 1_001 * SECOND);
        world.data = data;
        site.restart(0);
        site.end().unwrap();
        assert_ne!(&*site.machines[0].world.pipeline.outbox.stored_name(), "test");
        assert_eq!(site.contents(), (payloads, hits));
    }
}
