//! The *gateway*: a listener that stores data for *forwarding hosts*, listeners that have no credentials for the
//! warehouse. The gateway stores each journal segment under its host's name, and responds only afterwards.
//!
//! Forwarded messages pass through neither the gateway's journal nor its ledger. They stay in the host's journal until
//! the gateway responds, so a gateway has nothing to lose, and any other gateway can take over.
//!
//! Names: a host has a configured name, and its data directory has an ID. `Host` holds both. `listener` is the name
//! that a segment is stored under. That is either the configured name, which one data directory must first claim in the
//! warehouse, or a name that ends in the host's ID, which needs no claim.
mod decode;
mod memory;
mod privacy;
mod refusal;
mod routes;

pub use routes::OPENAPI;
pub(crate) use routes::router;

use crate::config::submit::{SubmitConfig, SubmitToken};
use crate::journal::envelope::Label;
use decode::Decoded;
use memory::{Memory, Room};
use metlog_rules::privacy::Rule;
use metlog_runtime::budget::Budget;
use metlog_runtime::exposition::Exposition;
use metlog_sink::forward::protocol::Kind;
use metlog_sink::parquet::{History, Host, Relay};
use parking_lot::Mutex;
use privacy::{SeriesKey, Variants};
use refusal::{KINDS, Refusal};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// The maximum number of segments that are decoded or stored at a time. Most of them are waiting for the store.
const SEGMENTS_MAX: usize = 16;
/// Each kind of refusal is logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Stores the segments that forwarding hosts send, under those hosts' names.
#[derive(Debug)]
pub(crate) struct Gateway {
    /// Writes to the warehouse on behalf of hosts.
    relay: Relay,
    /// The hosts' tokens. Their `loggers` patterns match the names of hosts.
    tokens: Mutex<SubmitConfig>,
    /// `None` if no privacy rule applies to the hosts' rows.
    privacy: Mutex<Option<Arc<Variants>>>,
    /// The memory for requests, of which each request reserves a `Room`.
    memory: Memory,
    /// One permit for each segment that may be in progress.
    segment_permits: Arc<Semaphore>,
    counts: Mutex<Counts>,
}

/// The gateway's counts since the process started. A retried segment counts again.
#[derive(Debug, Default)]
struct Counts {
    segments: u64,
    messages: u64,
    /// The messages among these that privacy rules have dropped, or could not inspect.
    filtered: u64,
    /// For each kind of refusal, the count and when one was last logged.
    refused: BTreeMap<Kind, (u64, Option<Instant>)>,
}

impl Gateway {
    pub(crate) fn new(relay: Relay, tokens: Vec<SubmitToken>, budget: &Budget) -> Arc<Gateway> {
        let tokens = Mutex::new(SubmitConfig { tokens, ..SubmitConfig::default() });
        let segment_permits = Semaphore::new(SEGMENTS_MAX);
        Arc::new(Gateway {
            relay,
            tokens,
            privacy: Mutex::default(),
            memory: Memory::new(budget),
            segment_permits: segment_permits.into(),
            counts: Mutex::default(),
        })
    }

    pub(crate) fn replace_tokens(&self, tokens: Vec<SubmitToken>) {
        self.tokens.lock().tokens = tokens;
    }

    /// Replaces the privacy rules for the segments that are decoded from now on.
    pub(crate) fn replace_rules(&self, rules: &[Rule]) {
        *self.privacy.lock() = Variants::new(rules).map(Arc::new);
    }

    /// True if any token is configured; otherwise the gateway is not served.
    pub(crate) fn is_on(&self) -> bool {
        self.tokens.lock().is_on()
    }

    /// An empty memory reservation for a request.
    pub(crate) fn room(&self) -> Room {
        self.memory.room()
    }

    /// Stores the segment in an envelope (a host's request body), and returns the segment's number of messages.
    pub(crate) async fn store(
        self: Arc<Self>,
        host: Host,
        key: SeriesKey,
        envelope: Vec<u8>,
        room: Room,
    ) -> Result<u64, Refusal> {
        let permit = self.segment_permits.clone().acquire_owned().await.map_err(|_| Refusal::Busy)?;
        let work = async move {
            let _permit = permit;
            self.decode_and_store(&host, key, envelope, room).await
        };
        // Use a separate task: the blocking threads keep running if the host disconnects, so their memory must stay
        // reserved.
        tokio::spawn(work).await.map_err(|error| Refusal::Store(metlog_sink::SinkError::retry(error)))?
    }

    /// The work of [`Gateway::store`], once the request has its turn.
    async fn decode_and_store(
        &self,
        host: &Host,
        key: SeriesKey,
        envelope: Vec<u8>,
        mut room: Room,
    ) -> Result<u64, Refusal> {
        let sender = host.clone();
        let privacy = self.privacy.lock().clone();
        let decoding = tokio::task::spawn_blocking(move || {
            // Refuse a name that the host may never use, before the work of decoding. `admit` checks the claim.
            let check_name = |label: &Label| needs_claim(&sender, &label.listener).map(drop);
            let privacy = privacy.as_deref().map(|privacy| (privacy, &key));
            let decoded = decode::decode(envelope, &mut room, privacy, check_name);
            (decoded, room)
        });
        // `_room` keeps the rows' memory reserved until they are stored.
        let (decoded, _room) = decoding.await.map_err(|error| Refusal::Unreadable(error.to_string()))?;
        // `batch` has the rows, and `origin` identifies the segment, so that the store can recognise a retry.
        let Decoded { batch, mut origin, messages, filtered } = decoded?;
        // An *inherited* segment began while the host had another name. Storing it adds an entry to that former
        // name's list of used segment numbers. A host must not be able to do that for another host's name.
        if let History::Inherited(former) = &mut origin.history
            && !host.may_have_had(former)
        {
            *former = batch.listener.to_string();
        }
        self.admit(host, &batch.listener).await?;
        self.relay.store(&batch, &origin).await?;
        let mut counts = self.counts.lock();
        counts.segments += 1;
        counts.messages += messages;
        counts.filtered += filtered;
        Ok(messages)
    }

    /// Checks that a host may write as `listener`, and that it holds the claim if that name needs one.
    async fn admit(&self, host: &Host, listener: &str) -> Result<(), Refusal> {
        if needs_claim(host, listener)? {
            self.relay.verify(host).await?;
        }
        Ok(())
    }

    /// Counts a refusal of a request from the host `name`, and logs it at a limited rate.
    fn record_refusal(&self, name: &str, refusal: &Refusal) {
        let mut counts = self.counts.lock();
        let (count, logged_at) = counts.refused.entry(refusal.kind()).or_default();
        *count += 1;
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            let name: String = name.chars().take(metlog_model::object_path::LISTENER_BYTES_MAX).collect();
            tracing::warn!("gateway: refused a request of {name:?}: {}", refusal.to_string().escape_debug());
        }
    }

    /// The gateway's metrics in Prometheus's text format; empty if the gateway is off.
    pub(crate) fn metrics_text(&self) -> String {
        if !self.is_on() {
            return String::new();
        }
        let counts = self.counts.lock();
        let mut page = Exposition::default();
        page.value("metlog_gateway_segments_total", counts.segments);
        page.value("metlog_gateway_messages_total", counts.messages);
        page.value("metlog_gateway_filtered_total", counts.filtered);
        let refused = |kind| counts.refused.get(&kind).map_or(0, |(count, _)| *count);
        page.metric(
            "metlog_gateway_refused_total",
            KINDS.map(|(kind, _, reason)| (Some(("reason", reason)), refused(kind))),
        );
        page.finish()
    }
}

/// True if the host may store as `listener` only after *claiming* that name, which reserves it in the warehouse for one
/// data directory. Fails if the host may never use the name.
fn needs_claim(host: &Host, listener: &str) -> Result<bool, Refusal> {
    host.needs_claim(listener).ok_or_else(|| Refusal::OtherName(listener.to_owned()))
}
