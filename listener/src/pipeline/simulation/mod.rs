//! Simulates the whole system on the real pipeline and real files, in a seeded order: workers, clock, windows, seals,
//! syncs, background work, a failing store, kills and power cuts. Every run ends with an audit: each value and message
//! appears once, including everything that was acknowledged.
//!
//! Two faults can be injected to check that they are detected: an acknowledgement before the sync, and a receipt before
//! the store has the rows. `gateways` runs the simulation with forwarding, and has two more faults. `restores` adds
//! backups and clones.
//!
//! A *kill* loses the process's memory, and a *power cut* also loses the journal's unsynced bytes. A sender is
//! acknowledged once its messages are synced. Each message has a unique payload, and statsd values add to the counter
//! `hits`, so the audit can find any loss or repetition.
mod gateways;
mod losses;
mod restores;

use super::tests::{ANY_ORDER, METLOG_JSON, finish_background_work, record_stored};
use super::*;
use crate::clock::Now;
use crate::config::{JournalConfig, WindowConfig};
use arrow::array::{Array, AsArray};
use arrow::datatypes::Float64Type;
use metlog_model::table::{Table, TableMap};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

const WORKERS: usize = 3;
const STEPS: usize = 120;
const SECOND: i64 = 1_000_000;
/// The record code of statsd lines.
const STATSD: u8 = 3;
/// The size of a segment file's header, which is synced when the file is created.
const FILE_HEAD_BYTES: u64 = 16;

/// A wall clock and a monotonic clock, in µs, that only the simulation moves.
#[derive(Debug, Default)]
struct SimulatedClock {
    wall: AtomicI64,
    steady: AtomicI64,
}

impl SimulatedClock {
    /// A clock whose wall time is 1,000 seconds after 1970.
    fn start() -> Arc<SimulatedClock> {
        let clock = Arc::new(SimulatedClock::default());
        clock.set_wall(1_000 * SECOND);
        clock
    }

    fn set_wall(&self, micros: i64) {
        self.wall.store(micros, Ordering::Relaxed);
    }

    /// Lets time pass on both clocks.
    fn advance(&self, micros: i64) {
        self.steady.fetch_add(micros, Ordering::Relaxed);
        self.wall.fetch_add(micros, Ordering::Relaxed);
    }
}

impl Clock for SimulatedClock {
    fn now(&self) -> Now {
        Now { wall: self.wall.load(Ordering::Relaxed), steady: self.steady.load(Ordering::Relaxed) }
    }
}

/// A deliberate mistake, which the audit must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    /// Senders are acknowledged before the sync.
    EarlyAcknowledgement,
    /// A receipt is written before the store has the rows.
    EarlyReceipt,
    /// Segments are sometimes stored under another name than the host's.
    GatewaysName,
    /// A segment is sent to a gateway before it is synced.
    UnsyncedEnvelope,
}

/// Whether the simulation may let the delivery of a segment fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Delivery {
    MayFail,
    Reliable,
}

/// Small limits and short intervals, so that a short run seals many segments and evicts their rows.
fn config(data: &Path) -> Config {
    let usual = super::tests::config(data);
    Config {
        workers: WORKERS,
        journal: JournalConfig {
            budget_bytes: 1 << 20,
            roll_after: Duration::from_secs(3),
            roll_bytes: 4_000,
            ..usual.journal
        },
        statsd_windows: WindowConfig {
            flush_interval: Duration::from_secs(1),
            idle_after: Duration::from_secs(3),
            series_max: 20,
            tags_max: 8,
            memory_bytes: Some(1 << 30),
            ..usual.statsd_windows
        },
        memory_bytes: 4_000,
        ..usual
    }
}

/// The store's content by segment number: the segment's payloads, and its sum of the counter `hits`.
type Stored = BTreeMap<u64, (Vec<String>, f64)>;

/// One simulated listener with its store, and the facts against which the audit checks the store.
struct World {
    random: StdRng,
    clock: Arc<SimulatedClock>,
    data: std::path::PathBuf,
    pipeline: Pipeline,
    store: Stored,
    /// With gateways, `store` holds only what the gateways have acknowledged.
    gateways: Option<gateways::Gateways>,
    fault: Fault,
    /// The number of messages so far, which makes each payload unique.
    sent: u64,
    /// The sum of the accepted values of the counter `hits`; NaN if a power cut has made the sum unknown.
    accepted_hits: f64,
    /// The payloads that wait for a sync, each after the journal position at which its batch ends.
    waiting: Vec<(u64, String)>,
    /// The payloads whose senders have been acknowledged.
    acknowledged: Vec<String>,
    /// The durable length of each journal file.
    durable: BTreeMap<std::path::PathBuf, u64>,
    /// The names of the steps so far, for the message of a failure.
    log: Vec<String>,
}

/// Starts a pipeline from the data directory, as a listener does after a restart.
fn open(data: &Path, clock: &Arc<SimulatedClock>) -> Pipeline {
    drop(crate::recovery::lock(data).unwrap());
    let (found, _) =
        crate::recovery::open(&config(data), &Default::default(), &["store"], "store", clock.now().wall).unwrap();
    Pipeline::new(config(data), WORKERS, found, clock.clone())
}

impl World {
    fn new(seed: u64, data: &Path, fault: Fault) -> World {
        let clock = SimulatedClock::start();
        let pipeline = open(data, &clock);
        let random = StdRng::seed_from_u64(seed);
        World {
            random,
            clock,
            data: data.to_owned(),
            pipeline,
            store: Stored::default(),
            gateways: None,
            fault,
            sent: 0,
            accepted_hits: 0.0,
            waiting: Vec::new(),
            acknowledged: Vec::new(),
            durable: BTreeMap::new(),
            log: Vec::new(),
        }
    }

    /// Takes one random step, and checks that the ledger balances. Each kind of step returns its name for the log.
    fn step(&mut self) {
        let step = self.random.random_range(0..100);
        let name = match step {
            0..35 => self.accept_messages(),
            35..50 => self.accept_statsd(),
            50..65 => self.pass_time(),
            65..75 => self.tick(),
            75..83 => self.work(),
            83..90 => self.sync(),
            90..95 => self.deliver(),
            95..98 => self.kill(),
            _ => self.cut_power(),
        };
        self.log.push(name.to_owned());
        let ledger = self.pipeline.ledger();
        assert!(ledger.is_balanced(), "{ledger:?} after {:?}", self.log);
    }

    /// One worker accepts some messages; their sender waits until they are durable.
    fn accept_messages(&mut self) -> &'static str {
        let worker = self.random.random_range(0..WORKERS);
        let payloads: Vec<String> =
            (0..self.random.random_range(1..4)).map(|n| format!("p{}", self.sent + n)).collect();
        self.sent += payloads.len() as u64;
        let lines: Vec<String> = payloads.iter().map(|p| format!(r#"{{"type":"t","payload":"{p}"}}"#)).collect();
        let taken = self.pipeline.ingest.take(worker, METLOG_JSON, lines.iter().map(|line| (line.as_bytes(), None)));
        if let IngestOutcome::Journaled { position, .. } = taken {
            match self.fault {
                Fault::EarlyAcknowledgement => self.acknowledged.extend(payloads),
                _ => self.waiting.extend(payloads.into_iter().map(|payload| (position, payload))),
            }
        }
        "messages"
    }

    /// One worker accepts statsd lines: a counter, a timer and a gauge.
    fn accept_statsd(&mut self) -> &'static str {
        let worker = self.random.random_range(0..WORKERS);
        let n = self.random.random_range(1..5);
        let line = format!("hits:{n}|c\nt:{n}|ms\ndepth:+1|g");
        let outcome = self.pipeline.ingest.take(worker, STATSD, std::iter::once((line.as_bytes(), None)));
        if outcome != IngestOutcome::Dropped {
            self.accepted_hits += f64::from(n);
        }
        "lines"
    }

    /// Time passes; occasionally the wall clock jumps forwards or backwards.
    fn pass_time(&mut self) -> &'static str {
        let passed = self.random.random_range(0..SECOND * 3 / 2);
        let jump = match self.random.random_range(0..20) {
            0 => 3_600 * SECOND,
            1 => -1_800 * SECOND,
            _ => 0,
        };
        self.clock.advance(passed);
        self.clock.wall.fetch_add(jump, Ordering::Relaxed);
        "time"
    }

    fn tick(&mut self) -> &'static str {
        self.pipeline.tick();
        "tick"
    }

    /// One of the two background threads does its next job.
    fn work(&mut self) -> &'static str {
        if self.random.random_range(0..2) == 0 {
            self.pipeline.background.make_once();
            return "make";
        }
        self.pipeline.background.write_once().unwrap();
        // The background thread syncs the journal before it releases an older segment.
        self.note_durable();
        "write"
    }

    /// The journal is synced, and the senders whose messages are now durable are acknowledged.
    fn sync(&mut self) -> &'static str {
        self.pipeline.syncer.sync();
        self.note_durable();
        let pipeline = &self.pipeline;
        let done = self.waiting.extract_if(.., |(position, _)| pipeline.syncer.synced(*position).is_done());
        self.acknowledged.extend(done.map(|(_, payload)| payload));
        "sync"
    }

    /// Marks the journal files' current contents as durable: the pipeline has synced every file it wrote to.
    fn note_durable(&mut self) {
        for entry in std::fs::read_dir(self.data.join("journal")).unwrap().flatten() {
            self.durable.insert(entry.path(), entry.metadata().map_or(0, |file| file.len()));
        }
    }

    /// The store takes the next segment, or fails, before or after it has the rows.
    fn deliver(&mut self) -> &'static str {
        let Some(number) = self.pipeline.outbox.next_segment("store") else { return "nothing to deliver" };
        if self.gateways.is_some() {
            return self.forward(number, Delivery::MayFail);
        }
        if self.fault == Fault::EarlyReceipt && self.random.random_range(0..4) == 0 {
            record_stored(&self.pipeline, number);
            return "early receipt";
        }
        let in_order = self.random.random_range(0..2) == 0;
        if self.random.random_range(0..4) == 0 {
            return "store is down";
        }
        let rows = self.rows(number, in_order);
        self.store.insert(number, rows);
        // One receipt in four is lost, so that the segment is delivered again.
        if self.random.random_range(0..4) > 0 {
            record_stored(&self.pipeline, number);
        }
        "deliver"
    }

    /// A sealed segment's payloads and its sum of `hits`. With `in_order`, the segment is read back from the journal.
    fn rows(&self, number: u64, in_order: bool) -> (Vec<String>, f64) {
        contents(&self.pipeline.outbox.content_of(number, in_order).unwrap().rows)
    }

    /// Discards the unsynced bytes of the segment files, and restarts the process.
    fn cut_power(&mut self) -> &'static str {
        for entry in std::fs::read_dir(self.data.join("journal")).unwrap().flatten() {
            let is_segment = entry.path().extension().is_some_and(|extension| extension == "mlj");
            let durable = self.durable.get(&entry.path()).copied().unwrap_or(FILE_HEAD_BYTES);
            if is_segment && entry.metadata().is_ok_and(|file| file.len() > durable) {
                let file = std::fs::File::options().write(true).open(entry.path()).unwrap();
                file.set_len(durable).unwrap();
                // The discarded bytes may have held statsd values, which may be lost: they are never acknowledged.
                self.accepted_hits = f64::NAN;
            }
        }
        self.kill();
        "power cut"
    }

    /// Kills and restarts the process. The files keep everything that was written.
    fn kill(&mut self) -> &'static str {
        self.waiting.clear();
        self.pipeline = open(&self.data, &self.clock);
        self.durable.clear();
        self.note_durable();
        "kill"
    }

    /// Lets the open window close, seals the active segment, and stores every sealed segment.
    fn drain(&mut self) {
        for _ in 0..3 {
            self.clock.advance(3 * SECOND);
            self.pipeline.tick();
            finish_background_work(&self.pipeline);
            let _ = self.pipeline.sealer.seal();
            finish_background_work(&self.pipeline);
            while let Some(number) = self.pipeline.outbox.next_segment("store") {
                if self.gateways.is_some() {
                    self.forward(number, Delivery::Reliable);
                    continue;
                }
                let rows = self.rows(number, ANY_ORDER);
                self.store.insert(number, rows);
                record_stored(&self.pipeline, number);
            }
        }
    }

    /// Checks that no message is stored twice, that no acknowledged message is lost, and that the counter and the
    /// ledger add up.
    fn audit(mut self) -> Result<(), String> {
        if let Some(gateways) = self.gateways.take() {
            gateways.audit(&self.store).map_err(|what| format!("{what}: {:?}", self.log))?;
        }
        let mut payloads: Vec<&String> = self.store.values().flat_map(|(payloads, _)| payloads).collect();
        payloads.sort();
        let all = payloads.len();
        payloads.dedup();
        if payloads.len() != all {
            return Err(format!("{} messages are stored twice: {:?}", all - payloads.len(), self.log));
        }
        if let Some(lost) = self.acknowledged.iter().find(|payload| payloads.binary_search(payload).is_err()) {
            return Err(format!("{lost} was acknowledged and is not stored: {:?}", self.log));
        }
        let hits: f64 = self.store.values().map(|(_, hits)| hits).sum();
        if !self.accepted_hits.is_nan() && (hits - self.accepted_hits).abs() > 1e-9 {
            return Err(format!("{hits} of {} hits are stored: {:?}", self.accepted_hits, self.log));
        }
        let ledger = self.pipeline.ledger();
        if !ledger.is_balanced() || ledger.held > 0 || ledger.missing > 0 {
            return Err(format!("{ledger:?}: {:?}", self.log));
        }
        Ok(())
    }
}

/// The payloads of the messages among the rows, and the sum of the counter `hits`.
fn contents(rows: &TableMap<Vec<arrow::array::RecordBatch>>) -> (Vec<String>, f64) {
    let mut payloads = Vec::new();
    for messages in &rows[Table::Messages] {
        let column = messages.column_by_name("payload").unwrap().as_string::<i32>();
        payloads.extend(column.iter().flatten().map(str::to_owned));
    }
    let mut hits = 0.0;
    for metrics in &rows[Table::Metrics] {
        let names = metrics.column_by_name("name").unwrap().as_string::<i32>().clone();
        let counts = metrics.column_by_name("count").unwrap().as_primitive::<Float64Type>().clone();
        hits += (0..names.len()).filter(|at| names.value(*at) == "hits").map(|at| counts.value(at)).sum::<f64>();
    }
    (payloads, hits)
}

/// Takes random steps in a new world, and then audits the world.
fn run(seed: u64, fault: Fault) -> Result<(), String> {
    run_with(seed, fault, |world| {
        for _ in 0..STEPS {
            world.step();
        }
    })
}

/// Runs `steps` in a new world, and then audits the world. An error describes what the audit has found.
fn run_with(seed: u64, fault: Fault, steps: impl FnOnce(&mut World)) -> Result<(), String> {
    // Use memory if available, so that thousands of runs do not wait for a disk.
    let memory = Path::new("/dev/shm");
    let folder = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() }.unwrap();
    let mut world = World::new(seed, folder.path(), fault);
    steps(&mut world);
    world.drain();
    world.audit().map_err(|what| format!("seed {seed}: {what}"))
}

/// How many seeds a test runs.
fn seeds() -> u64 {
    metlog_test_libraries::simulation_seeds(100, 1_000)
}

#[test]
fn each_row_is_stored_once_through_kills_and_power_cuts() {
    for seed in 0..seeds() {
        run(seed, Fault::None).unwrap();
    }
}

#[test]
fn the_audit_finds_an_early_acknowledgement() {
    assert!((0..100).any(|seed| run(seed, Fault::EarlyAcknowledgement).is_err()));
}

#[test]
fn the_audit_finds_an_early_receipt() {
    assert!((0..100).any(|seed| run(seed, Fault::EarlyReceipt).is_err()));
}
