//! A gateway's access to its warehouse. The gateway claims a host's name, stores the host's batches, and announces the
//! host's status to the fleet.
//!
//! The gateway keeps no state about a host, because the host's next request may go to another gateway. An attempt that
//! the host has abandoned may also still be running on another gateway.
//!
//! A host stores under its configured name if it holds the claim to that name, which only one data directory can.
//! Otherwise the host appends its data directory's random ID, as in `web.3f9a0c51b7e2`. Either name may have a suffix
//! for segments that were recovered after damage.
use super::marker::NewWarehouse;
use super::owner::{Claim, ClaimError, Stored, is_id, unique_name, visible_to_hive};
use super::put::ObjectWriter;
use super::{Origin, Parquet, Unstored, checkpoint};
use crate::{Batch, SinkError};
use bytes::Bytes;
use futures::TryStreamExt;
use metlog_model::fleet::{LATENESS_MICROS, Report, announcement_key};
use metlog_model::object_path::{is_listener_name, recovered_name};
use metlog_model::time::TIMESTAMP_MIN;
use metlog_runtime::boxed;
use metlog_store::Store;
use metlog_store::checksum::encode_json;
use metlog_store::flush::{FlushRequest, FlushStatus};
use metlog_store::parquet::Config;
use object_store::{ObjectStore, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};

/// The directory of the warehouse's ID: an empty object with a random name. Gateways compare this ID to show that they
/// have the same warehouse.
const WAREHOUSE_IDS: &str = "_owners/.warehouse";

/// The data directory of a forwarding host.
#[derive(Debug, Clone)]
pub struct Host {
    /// The name that the host gets if its claim succeeds.
    wanted: String,
    /// The data directory's random ID.
    id: String,
}

impl Host {
    /// Identifies a host by its configured `name` and its `id`. Returns `None` unless both are well formed, and so safe
    /// in a key.
    pub fn new(name: &str, id: &str) -> Option<Host> {
        (is_listener_name(name) && is_id(id)).then(|| Host { wanted: visible_to_hive(name), id: id.to_owned() })
    }

    /// Whether the host needs a claim in order to store as `listener`. The configured name needs one, and a name that
    /// ends in the host's ID does not. Returns `None` if the host may never store under that name.
    pub fn needs_claim(&self, listener: &str) -> Option<bool> {
        let is_stored_as = |name: &str| listener == name || listener == recovered_name(name);
        if is_stored_as(&unique_name(&self.wanted, &self.id)) {
            Some(false)
        } else if is_stored_as(&self.wanted) {
            Some(true)
        } else {
            None
        }
    }

    /// Whether `listener` is a name that some data directory with this host's configured name can have.
    pub fn may_have_had(&self, listener: &str) -> bool {
        let is_unique = |(_, id): (&str, &str)| is_id(id) && listener == unique_name(&self.wanted, id);
        listener == self.wanted || listener.rsplit_once('.').is_some_and(is_unique)
    }
}

/// The status that a forwarding host reports to the fleet. Fields may be added.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Presence {
    /// The host's name in the warehouse.
    pub listener: String,
    /// The host counts as down if it is silent, or behind, for longer than this.
    pub overdue_seconds: u32,
    /// Whether the host has shut down, and will send nothing more.
    pub stopped: bool,
    /// The host's counts of messages, and how far its delivery is behind.
    pub report: Report,
    /// Where the host's metrics end up, in the format of the `fleet` crate. A gateway only passes it on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub profile: Option<Value>,
    /// `None` if the host cannot flush.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flush: Option<FlushStatus>,
}

/// The announcement of a forwarding host, in the format that the `fleet` crate reads for listeners.
#[derive(Serialize)]
struct Announcement<'a> {
    name: &'a str,
    /// The ID of the host's data directory.
    instance: &'a str,
    /// A placeholder. Servers of every release require an address, but never call a loopback address on another host.
    address: SocketAddr,
    host: &'static str,
    /// The earliest event time, in µs since 1970, of the rows that the host may not have stored yet.
    oldest: i64,
    stopped: bool,
    overdue_seconds: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    profile: &'a Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    flush: &'a Option<FlushStatus>,
    #[serde(flatten)]
    report: &'a Report,
}

/// A gateway's access to its warehouse.
#[derive(Debug)]
pub struct Relay {
    config: Config,
    store: Store,
    /// Whether to mark a warehouse that has no table yet as new, for its compactors.
    marks_new_warehouse: Option<NewWarehouse>,
    /// Whether a batch has caused the empty objects that show each table's columns to be written, which is tried once.
    has_written_schemas: AtomicBool,
}

impl Relay {
    pub(super) fn new(config: Config, store: Store, marks_new_warehouse: Option<NewWarehouse>) -> Relay {
        Relay { config, store, marks_new_warehouse, has_written_schemas: AtomicBool::new(false) }
    }

    /// A writer with temporary files of its own, because another attempt may be writing the same keys.
    fn writer(&self) -> ObjectWriter {
        ObjectWriter::among_others(self.store.clone(), self.config.put_timeout)
    }

    /// Claims the host's name on its behalf. `stored` says what the host has stored under that name so far.
    ///
    /// # Errors
    /// [`ClaimError`].
    #[boxed]
    pub async fn claim(&self, host: &Host, stored: Stored) -> Result<(), ClaimError> {
        let claim = Claim { writer: &self.writer(), name: &host.wanted, id: &host.id };
        match claim.acquire(stored, self.config.put_timeout).await {
            // The claim may have lost against an earlier request of the same host.
            Err(ClaimError::Taken) => claim.verify().await,
            claimed => claimed,
        }
    }

    /// Checks that the host holds the claim to its name. A claim that this gateway may not read passes, as it does for
    /// a listener with credentials: a host uses its configured name only if that name was once granted.
    ///
    /// # Errors
    /// [`ClaimError`].
    #[boxed]
    pub async fn verify(&self, host: &Host) -> Result<(), ClaimError> {
        let claim = Claim { writer: &self.writer(), name: &host.wanted, id: &host.id };
        match claim.verify().await {
            Err(ClaimError::Denied(_)) => Ok(()),
            verified => verified,
        }
    }

    /// Stores a batch under the batch's own listener and segment. The keys depend only on those two and on the rows, so
    /// every gateway writes the same keys.
    ///
    /// # Errors
    /// [`Unstored`].
    #[boxed]
    pub async fn store(&self, batch: &Batch, origin: &Origin) -> Result<(), Unstored> {
        // Use a new sink each time: a sink that cached the host's trace index would miss what other gateways add.
        let mut sink = Parquet {
            writer: self.writer(),
            has_written_schemas: self.has_written_schemas.load(Ordering::Relaxed),
            marks_new_warehouse: self.marks_new_warehouse,
            ..Parquet::new(self.config.clone(), self.store.clone())
        };
        sink.store(batch, origin).await?;
        self.has_written_schemas.fetch_or(sink.has_written_schemas, Ordering::Relaxed);
        Ok(())
    }

    /// Replaces the host's checkpoint, which records how far the host has read its logs.
    ///
    /// # Errors
    /// If the store refuses.
    #[boxed]
    pub async fn save_checkpoint(&self, host: &Host, checkpoint: &str) -> Result<(), SinkError> {
        checkpoint::save(&self.writer(), &host.wanted, &host.id, checkpoint, None).await
    }

    /// The latest checkpoints of the host, and of any restored or cloned copies of its data directory.
    ///
    /// # Errors
    /// If the store refuses.
    #[boxed]
    pub async fn checkpoints(&self, host: &Host) -> Result<Vec<String>, SinkError> {
        checkpoint::newest(&self.writer(), &host.wanted).await
    }

    /// The warehouse's IDs. Creates an ID if there is none, so there are several if gateways did that at the same time.
    ///
    /// # Errors
    /// If the store refuses.
    #[boxed]
    pub async fn warehouse_ids(&self) -> Result<Vec<String>, SinkError> {
        let listing = self.store.objects.list(Some(&self.store.path(WAREHOUSE_IDS)));
        let objects: Vec<_> = listing.try_collect().await.map_err(SinkError::retry)?;
        let mut ids: Vec<_> =
            objects.iter().filter_map(|object| object.location.filename()).map(str::to_owned).collect();
        if ids.is_empty() {
            let id = format!("{:016x}", rand::random::<u64>());
            self.writer().put(&format!("{WAREHOUSE_IDS}/{id}"), Bytes::new()).await?;
            ids.push(id);
        }
        Ok(ids)
    }

    /// Writes the host's announcement, which the `fleet` crate reads.
    ///
    /// # Errors
    /// If the store refuses.
    #[boxed]
    pub async fn announce(&self, host: &Host, presence: &Presence) -> Result<(), SinkError> {
        let Presence { listener, overdue_seconds, stopped, report, profile, flush } = presence;
        // A row that reaches the host from now on is expected to be at most `LATENESS_MICROS` old.
        let recent = chrono::Utc::now().timestamp_micros() - LATENESS_MICROS;
        let announcement = encode_json(&Announcement {
            name: listener,
            instance: &host.id,
            address: (Ipv4Addr::LOCALHOST, 0).into(),
            host: "behind a gateway",
            // Messages that the host still holds may have any time.
            oldest: if report.ledger.held > 0 { TIMESTAMP_MIN } else { recent },
            stopped: *stopped,
            overdue_seconds: *overdue_seconds,
            profile,
            flush,
            report,
        });
        let path = self.store.path(&announcement_key(listener));
        self.store.objects.put(&path, announcement.into()).await.map(drop).map_err(SinkError::retry)
    }

    /// The warehouse's request for a flush. `None` also if the store fails, and the host's next report then tries again.
    #[boxed]
    pub async fn flush_request(&self) -> Option<FlushRequest> {
        FlushRequest::read(&self.store).await.ok().flatten()
    }

    /// Deletes the announcement under a former name, if this host wrote that announcement.
    ///
    /// # Errors
    /// If the store refuses.
    #[boxed]
    pub async fn withdraw(&self, host: &Host, former: &str) -> Result<(), SinkError> {
        let path = self.store.path(&announcement_key(former));
        let withdrawn = async {
            let found: Value =
                serde_json::from_slice(&self.store.objects.get(&path).await?.bytes().await?).unwrap_or_default();
            if found["instance"] == *host.id { self.store.objects.delete(&path).await } else { Ok(()) }
        };
        match withdrawn.await {
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            withdrawn => withdrawn.map_err(SinkError::retry),
        }
    }
}
