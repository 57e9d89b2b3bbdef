//! The simulation with gateways as the store: real envelopes, gateways with different settings, and one real warehouse.
//!
//! Requests are lost, damaged or delayed until after their retry, responses are lost, and gateways die with part of a
//! segment stored. In the end, each segment's objects must hold exactly the rows that a gateway acknowledged.
//!
//! The host is the simulated listener (`World`). The host sends each sealed segment's files in an envelope to any
//! gateway, which decodes the files and writes their rows to the warehouse. `Stored` holds each segment's payloads and
//! its sum of the counter `hits`. A `Fault` is a deliberate mistake, which the audit must find.
use super::{Delivery, Fault, Stored, World, contents, run_with, seeds};
use crate::delivery::pack;
use crate::gateway::Gateway;
use crate::journal::envelope;
use crate::pipeline::tests::{ANY_ORDER, record_stored};
use arrow::array::RecordBatch;
use metlog_model::object_path::ObjectPath;
use metlog_model::table::TableMap;
use metlog_runtime::budget::Budget;
use metlog_sink::parquet::{self as sink, Config, History, Host, Parquet};
use metlog_store::open_store;
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::runtime::{Builder, Runtime};

/// The compression level and the rows per row group of each gateway.
const SETTINGS: [(i32, usize); 3] = [(1, 128 << 10), (Config::SNAPPY, 3), (Config::LZ4, 7)];

/// The gateways of one simulated host, and the warehouse that they share.
pub(super) struct Gateways {
    runtime: Runtime,
    warehouse: PathBuf,
    host: Host,
    /// One gateway for each entry of [`SETTINGS`].
    all: Vec<Arc<Gateway>>,
    /// Requests that the host has given up on, and that will still arrive.
    delayed: Vec<Vec<u8>>,
}

impl Gateways {
    fn new(data: &Path) -> Gateways {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let warehouse = data.join("gateways");
        let host = Host::new("test", "0123456789ab").unwrap();
        let store = open_store(&format!("file://{}", warehouse.display()), &[], []).unwrap();
        let relay = |(compression_level, row_group_rows)| {
            let config = Config { compression_level, row_group_rows, ..Config::default() };
            Parquet::new(config, store.clone()).relay()
        };
        // The host claims its name in the warehouse before it sends any segment.
        runtime.block_on(relay(SETTINGS[0]).claim(&host, sink::Stored::Nothing)).unwrap();
        let all = SETTINGS.map(|settings| Gateway::new(relay(settings), Vec::new(), &Budget::default())).into();
        Gateways { runtime, warehouse, host, all, delayed: Vec::new() }
    }

    /// Sends an envelope to the gateway with the index `at`. True if the gateway acknowledges the envelope.
    fn post(&self, at: usize, envelope: Vec<u8>) -> bool {
        let gateway = self.all[at].clone();
        let room = gateway.room();
        self.runtime.block_on(gateway.store(self.host.clone(), [0; 32], envelope, room)).is_ok()
    }

    /// The keys of all objects in the warehouse.
    fn keys(&self) -> BTreeSet<String> {
        let mut keys = BTreeSet::new();
        let mut folders = vec![self.warehouse.clone()];
        while let Some(folder) = folders.pop() {
            for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
                if path.is_dir() {
                    folders.push(path);
                } else {
                    keys.insert(path.strip_prefix(&self.warehouse).unwrap().to_str().unwrap().to_owned());
                }
            }
        }
        keys
    }

    /// Lets the delayed requests arrive, and compares the warehouse with what was acknowledged.
    pub(super) fn audit(mut self, acknowledged: &Stored) -> Result<(), String> {
        for (nth, envelope) in std::mem::take(&mut self.delayed).into_iter().enumerate() {
            if !self.post(nth % SETTINGS.len(), envelope) {
                return Err("a delayed request is refused".to_owned());
            }
        }
        let mut segments = BTreeMap::<u64, TableMap<Vec<RecordBatch>>>::new();
        for path in self.keys().iter().filter_map(|key| ObjectPath::parse(key)) {
            let file = std::fs::File::open(self.warehouse.join(path.key())).unwrap();
            let rows = ParquetRecordBatchReader::try_new(file, 1024).unwrap().map(Result::unwrap);
            segments.entry(path.segment).or_default()[path.table].extend(rows);
        }
        let found = comparable(segments.iter().map(|(number, rows)| (*number, contents(rows))).collect());
        let expected = comparable(acknowledged.clone());
        if found != expected {
            return Err(format!("the warehouse has {found:?} instead of {expected:?}"));
        }
        Ok(())
    }
}

/// Leaves out empty segments, and sorts each segment's payloads.
fn comparable(mut stored: Stored) -> Stored {
    stored.retain(|_, (payloads, hits)| !payloads.is_empty() || *hits > 0.0);
    for (payloads, _) in stored.values_mut() {
        payloads.sort();
    }
    stored
}

impl World {
    /// Packs a sealed segment for a gateway, and makes the deliberate mistake, if any.
    fn envelope(&mut self, number: u64) -> Vec<u8> {
        let outbox = &self.pipeline.outbox;
        let messages = self.pipeline.outbox.expected(number);
        match self.fault {
            Fault::UnsyncedEnvelope => {
                envelope::pack(&outbox.cold(number).unwrap(), "test", messages, History::Own).unwrap()
            }
            // As if a gateway stored under a name of its own.
            Fault::GatewaysName if self.random.random_range(0..2) == 0 => {
                envelope::pack(&outbox.cold(number).unwrap(), "test.0123456789ab", messages, History::Own).unwrap()
            }
            _ => {
                let envelope = pack(outbox, &self.pipeline.syncer, number, messages, History::Own).unwrap();
                self.note_durable();
                envelope
            }
        }
    }

    /// Sends a segment through a random gateway, and returns the name of the outcome.
    pub(super) fn forward(&mut self, number: u64, delivery: Delivery) -> &'static str {
        let mut envelope = self.envelope(number);
        let random = &mut self.random;
        let gateways = self.gateways.as_mut().unwrap();
        let at = random.random_range(0..SETTINGS.len());
        // The outcomes 0 to 4 are failures, and 5 to 7 are plain successes.
        let outcome = if delivery == Delivery::MayFail { random.random_range(0..8) } else { 7 };
        match outcome {
            0 => {
                gateways.delayed.push(envelope);
                return "request delayed";
            }
            1 => {
                envelope.truncate(random.random_range(0..envelope.len()));
                assert!(!gateways.post(at, envelope));
                return "request cut off";
            }
            2 => {
                let byte = random.random_range(0..envelope.len());
                envelope[byte] ^= 1 << random.random_range(0..8);
                // A few bits of the envelope do not affect its content, so the gateway may still accept the envelope.
                if !gateways.post(at, envelope) {
                    return "request damaged";
                }
            }
            3 => {
                assert!(gateways.post(at, envelope));
                return "response lost";
            }
            4 => {
                let before = gateways.keys();
                assert!(gateways.post(at, envelope));
                // Delete some of the new objects, as if the gateway had died before it wrote them.
                for key in gateways.keys().difference(&before) {
                    if random.random() {
                        std::fs::remove_file(gateways.warehouse.join(key)).unwrap();
                    }
                }
                if self.fault != Fault::EarlyReceipt {
                    return "gateway killed";
                }
            }
            _ => assert!(gateways.post(at, envelope)),
        }
        // The host has got an acknowledgement. Record what the warehouse must now hold, and write the host's receipt.
        self.store.insert(number, self.rows(number, ANY_ORDER));
        record_stored(&self.pipeline, number);
        "forwarded"
    }
}

/// Takes random steps in a new world with gateways, and then audits the world.
fn run(seed: u64, fault: Fault) -> Result<(), String> {
    run_with(seed, fault, |world| {
        world.gateways = Some(Gateways::new(&world.data));
        for _ in 0..super::STEPS {
            world.step();
            // Deliver more often than `step` does, so that most segments are sent while deliveries can still fail.
            if world.random.random_range(0..4) == 0 {
                let name = world.deliver();
                world.log.push(name.to_owned());
            }
        }
    })
}

#[test]
fn each_row_is_stored_once_through_any_gateway() {
    // Each run writes and reads dozens of objects.
    for seed in 0..seeds().div_ceil(20) {
        run(seed, Fault::None).unwrap();
    }
}

#[test]
fn the_audit_finds_a_gateway_that_responds_before_it_has_stored_every_object() {
    assert!((0..100).any(|seed| run(seed, Fault::EarlyReceipt).is_err()));
}

#[test]
fn the_audit_finds_object_keys_that_depend_on_the_gateway() {
    assert!((0..100).any(|seed| run(seed, Fault::GatewaysName).is_err()));
}

/// The host seals a segment and sends its envelope, and then loses power while the request is still on its way.
fn cut_power_during_a_request(world: &mut World) {
    while world.pipeline.background.write_once().unwrap() {}
    world.sync();
    world.accept_messages();
    world.pipeline.sealer.seal().unwrap();
    let envelope = world.envelope(world.pipeline.outbox.next_segment("store").unwrap());
    world.gateways = Some(Gateways { delayed: vec![envelope], ..Gateways::new(&world.data) });
    world.cut_power();
}

/// The delayed request and the host's retry have the same rows only if the segment was synced before it was packed.
#[test]
fn a_request_that_outlives_a_power_cut_has_the_same_rows() {
    let seed = 0;
    run_with(seed, Fault::None, cut_power_during_a_request).unwrap();
    assert!(run_with(seed, Fault::UnsyncedEnvelope, cut_power_during_a_request).is_err());
}
