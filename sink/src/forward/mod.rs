//! The forward sink, which stores the data of a host that has no credentials for the warehouse.
//!
//! The sink sends sealed journal segments to gateways. A gateway writes a segment's objects under the host's name and
//! the segment's number before it responds, so a retry through any gateway overwrites what an earlier attempt left.
//!
//! Gateways refuse a segment number that is already used for other rows. That happens if the host's data directory has
//! a twin. The host then takes a new name.
//!
//! A data directory's name is settled at start-up: the directory claims the configured name, or else appends its random
//! ID to that name. `Owner` holds the name and the ID. The sink also sends reports on the host's status, which a
//! gateway writes to the warehouse as the host's announcement to other listeners.
mod gateways;
pub mod protocol;

pub use gateways::{Checked, Refused, Token};

use crate::SinkError;
use crate::parquet::owner::{REMOTE_TIMEOUT, Registry};
use crate::parquet::{Owner, Presence, checkpoint};
use bytes::Bytes;
use futures::future::BoxFuture;
use gateways::Gateways;
use metlog_model::fleet::Report;
use metlog_runtime::boxed;
use metlog_store::flush::{FlushRequest, FlushStatus};
use protocol::{Checkpoint, Kind};
use serde_json::Value;
use std::path::Path;
use std::time::Duration;
use std::{fmt, io};
use tokio::sync::watch;

/// The sink's name.
pub const NAME: &str = "forward";
/// How long one gateway may take to write a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// A host counts as down once it has missed this many reports, and a further [`LISTING_SECONDS`] have passed.
const REPORTS_MISSED_MAX: u32 = 3;
/// Extra time that a host may be silent. Servers learn of a host's reports by listing the announcements that gateways
/// write to the warehouse, and do not repeat that listing for every query.
const LISTING_SECONDS: u32 = 15;
const NOT_SETTLED: &str = "the listener's name is not settled";

/// The gateways to which segments are sent, and how.
#[derive(Clone)]
pub struct Config {
    /// The URLs of the gateways' `listener.http`. All must have the same warehouse.
    pub gateways: Vec<String>,
    /// The bearer token, which must be valid for this host's name at every gateway.
    pub token: String,
    /// How long a gateway may go without accepting more of a segment or responding. The sink raises this limit for a
    /// slow link.
    pub timeout: Duration,
    /// How often this host reports its ledger (its counts of messages) to the other listeners; `None` for never.
    pub report_interval: Option<Duration>,
}

impl Config {
    /// Creates a configuration with the default timeout and report interval.
    pub fn new(gateways: Vec<String>, token: String) -> Config {
        Config { gateways, token, timeout: Duration::from_secs(120), report_interval: Some(Duration::from_secs(60)) }
    }
}

/// Omits the token.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config").field("gateways", &self.gateways).finish_non_exhaustive()
    }
}

/// Why the sink cannot be created.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SetupError(gateways::SetupCause);

/// The sink that sends a host's sealed segments to gateways, which store them.
#[derive(Debug)]
pub struct Forward {
    gateways: Gateways,
    /// The configured name. The name in the warehouse is the owner's, and may differ.
    name: String,
    report_interval: Option<Duration>,
    /// See [`Forward::with_profile`].
    profile: Option<watch::Receiver<Value>>,
    /// `None` until the name is settled.
    owner: Option<Owner>,
    /// A copy of the owner for the [`Reporter`], updated whenever the name changes.
    reported: watch::Sender<Option<Owner>>,
    /// False once every gateway has turned out to run a release without checkpoints.
    saves_checkpoints: bool,
}

impl Forward {
    /// Creates a sink for the listener that is configured as `name`. Until [`Forward::settle`] is called, the sink can
    /// only be probed.
    ///
    /// # Errors
    /// If there is no gateway, the token cannot be sent, or TLS setup fails.
    pub fn new(config: &Config, name: &str) -> Result<Forward, SetupError> {
        let gateways = Gateways::new(config, name)?;
        Ok(Forward {
            gateways,
            name: name.to_owned(),
            report_interval: config.report_interval,
            profile: None,
            owner: None,
            reported: watch::Sender::new(None),
            saves_checkpoints: true,
        })
    }

    /// Sets the profile that is sent with each report, and tells other listeners where this host's metrics end up.
    #[must_use]
    pub fn with_profile(self, profile: watch::Receiver<Value>) -> Forward {
        Forward { profile: Some(profile), ..self }
    }

    /// Decides the name under which the objects of the data directory `data` are stored, and returns the name. The
    /// configured name is claimed through the gateways. `last_segment` is the newest segment in the journal, if any.
    ///
    /// # Errors
    /// If the data directory cannot be read or written.
    #[boxed]
    pub async fn settle<'s>(&'s mut self, data: &Path, last_segment: Option<u64>) -> io::Result<&'s str> {
        let owner = Owner::settle_in(&self.name, data, last_segment, &self.gateways).await?;
        self.reported.send_replace(Some(owner.clone()));
        Ok(self.owner.insert(owner).name())
    }

    /// The sink's token, which can be replaced while the sink runs.
    pub fn token(&self) -> Token {
        self.gateways.token.clone()
    }

    /// The data directory whose segments this sink sends.
    pub fn owner(&self) -> Option<&Owner> {
        self.owner.as_ref()
    }

    /// Asks a gateway to keep a checkpoint: how far the host had read its logs at the end of a stored segment. Only a
    /// restore needs the checkpoint, so a failure is just logged.
    #[boxed]
    pub async fn save_checkpoint(&mut self, checkpoint: String) {
        if !self.saves_checkpoints || checkpoint.len() > checkpoint::BYTES_MAX {
            return;
        }
        let Some(owner) = &self.owner else { return };
        let saved = self.gateways.post(owner.id(), "checkpoint", Checkpoint { checkpoint }, REPORT_TIMEOUT).await;
        if let Err(refused) = saved {
            tracing::warn!("{NAME}: the positions in logs cannot be stored for a restore: {refused}");
            // A gateway that does not know checkpoints refuses the request as `Damaged`.
            self.saves_checkpoints = refused.kinds.iter().any(|kind| *kind != Kind::Damaged);
        }
    }

    /// The latest checkpoints of this data directory and its twins (restored or cloned copies).
    ///
    /// # Errors
    /// If no gateway sends them.
    #[boxed]
    pub async fn checkpoints(&self) -> Result<Vec<String>, SinkError> {
        let Some(owner) = &self.owner else { return Ok(Vec::new()) };
        let done = self.gateways.post(owner.id(), "checkpoints", (), REMOTE_TIMEOUT).await;
        done.map(|done| done.checkpoints).map_err(SinkError::retry)
    }

    /// Gives up the current name to a twin, and returns the new name. `last_segment` is the newest segment in the
    /// journal.
    ///
    /// # Errors
    /// If the name is not settled, or the data directory cannot be written.
    #[boxed]
    pub async fn rename<'s>(&'s mut self, last_segment: u64) -> Result<&'s str, SinkError> {
        let owner = self.owner.as_mut().ok_or_else(|| SinkError::retry(NOT_SETTLED))?;
        owner.rename(last_segment).await?;
        // Withdraw the former name's announcement, which would otherwise look like a host that is down. A twin that is
        // still running announces itself again.
        if let Some(former) = self.reported.send_replace(Some(owner.clone())) {
            self.gateways.withdraw(former.name(), former.id()).await;
        }
        Ok(owner.name())
    }

    /// Checks every gateway, and returns each URL with its result.
    #[boxed]
    pub async fn check_each(&self) -> Vec<(String, Checked)> {
        self.gateways.check_each().await
    }

    /// Sends a segment, in the journal's encoding, that holds `messages` messages. `Ok` means that the messages are in
    /// the store.
    ///
    /// # Errors
    /// If no gateway has confirmed the segment. Part of the segment may be stored, and sending it again is safe.
    #[boxed]
    pub async fn send(&mut self, segment: Bytes, messages: u64) -> Result<(), Refused> {
        let unsent = |message: String| Refused { kinds: vec![Kind::Other], message };
        let owner = self.owner.as_mut().ok_or_else(|| unsent(NOT_SETTLED.to_owned()))?;
        // Verify the claim to the name, unless this process already has.
        owner.confirm(&self.gateways).await.map_err(|error| unsent(error.message))?;
        let sent = self.gateways.store(owner.id(), segment, messages).await;
        if sent.as_ref().is_err_and(|refused| refused.kinds.contains(&Kind::Name)) {
            // A gateway denies that the name is this host's, so claim the name again before the next attempt.
            owner.doubt();
        }
        sent
    }

    /// The reporter that keeps the fleet informed about this host, or `None` if reports are turned off.
    pub fn reporter(&self) -> Option<Reporter> {
        let interval = self.report_interval?;
        Some(Reporter {
            gateways: self.gateways.clone(),
            owner: self.reported.subscribe(),
            profile: self.profile.clone(),
            interval,
        })
    }

    /// Checks that a gateway is reachable, and that this host may use its name.
    pub(crate) fn probe(&mut self) -> BoxFuture<'_, Result<(), SinkError>> {
        Box::pin(async {
            self.gateways.check().await.map_err(SinkError::retry)?;
            match &mut self.owner {
                Some(owner) => owner.confirm(&self.gateways).await,
                None => Ok(()),
            }
        })
    }
}

/// Sends a host's status reports to its gateways, which announce the host to the fleet.
#[derive(Debug)]
pub struct Reporter {
    gateways: Gateways,
    owner: watch::Receiver<Option<Owner>>,
    profile: Option<watch::Receiver<Value>>,
    /// How often a report is expected.
    pub interval: Duration,
}

impl Reporter {
    /// Sends one report, or nothing if the name is not settled yet. `stopped` says that the host has shut down.
    /// Returns the warehouse's request for a flush, if there is one.
    ///
    /// # Errors
    /// If no gateway has written it.
    #[boxed]
    pub async fn send(
        &self,
        report: Report,
        flush: FlushStatus,
        stopped: bool,
    ) -> Result<Option<FlushRequest>, Refused> {
        let Some(owner) = self.owner.borrow().clone() else { return Ok(None) };
        let overdue_seconds = (self.interval * REPORTS_MISSED_MAX).as_secs() as u32 + LISTING_SECONDS;
        let profile = self.profile.as_ref().map(|profile| profile.borrow().clone());
        let presence = Presence {
            listener: owner.name().to_owned(),
            overdue_seconds,
            stopped,
            report,
            profile,
            flush: Some(flush),
        };
        self.gateways.post(owner.id(), "report", presence, REPORT_TIMEOUT).await.map(|done| done.flush)
    }
}

/// An empty in-memory store, which stands in for the warehouse in a process that has none.
pub fn empty_store() -> metlog_store::Store {
    let objects = std::sync::Arc::new(object_store::memory::InMemory::new());
    metlog_store::Store { objects, prefix: object_store::path::Path::default(), folder: None, address: None }
}
