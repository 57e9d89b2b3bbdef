//! Lets servers with the same rule and webhook notify once, through a record in the warehouse.
//!
//! Every server evaluates every rule. One that has something to tell reads the rule's record, and skips what the webhook
//! has already accepted. For the rest it must create the record's next version, which only one server can. That makes it
//! the only one to notify until the others have evaluated the rule again, so they cannot contradict it with older results.
//!
//! **Invariant.** If the store fails or is read-only, the server notifies anyway: twice is better than never. It
//! finds that out when it starts, and says so.
mod handover;

use super::state::{Audience, Group, Phase, State};
use crate::range::Micros;
use futures::TryStreamExt;
use metlog_model::time::{HOUR, SECOND};
use metlog_store::checksum::{decode_json, encode_json};
use metlog_store::{Quirk, REWRITE_PAUSE};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Duration;

const DIRECTORY: &str = "alerts";
/// Added to a rule's interval, for a slow webhook and for clocks that differ.
const LEASE_MARGIN: Micros = 15 * SECOND;
/// How long a notification is remembered. Firing alerts are repeated sooner.
const MEMORY: Micros = 24 * HOUR;
/// Older versions are deleted. A stalled server could create a deleted one again.
const VERSIONS_KEPT: u64 = 8;
const STORE_TIMEOUT: Duration = Duration::from_secs(3);
/// After a timeout, notifications do not wait for the store for this long.
const PAUSE: Micros = 10 * SECOND;
/// A record that only shows whether a server can keep records.
const CHECK: &str = "check";
/// How often that is tried while it fails.
const CHECK_INTERVAL: Micros = 60 * SECOND;

/// The records of a warehouse, as one server uses them.
#[derive(Debug)]
pub struct NotificationLog {
    store: Arc<dyn ObjectStore>,
    prefix: Path,
    server: String,
    local: Mutex<Local>,
    handover: tokio::sync::Mutex<handover::Progress>,
}

#[derive(Debug, Default)]
struct Local {
    /// When this server last notified of a rule without recording it. Earlier entries may be out of date.
    unrecorded: HashMap<String, Micros>,
    paused_until: Micros,
    next_check: Micros,
    /// Why this server cannot keep records.
    error: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// The server that alone may notify, and until when.
    lease: (String, Micros),
    /// What the webhook last accepted of each alert, and when, by a digest of its key.
    told: BTreeMap<String, (Phase, Micros)>,
}

/// A notification that is due.
pub(super) struct Notification<'n> {
    /// The receiver's URL.
    pub(super) webhook: &'n str,
    pub(super) to: Audience<'n>,
    pub(super) rule: &'n str,
    /// The time between the rule's evaluations.
    pub(super) every: Micros,
    pub(super) now: Micros,
}

/// Whether this server sends a notification.
pub(super) enum Turn {
    /// Another server has sent it, or may be about to.
    Skip,
    /// It sends it, and records the outcome if there is a claim.
    Notify(Option<Claim>),
}

/// A version of a record that this server has created.
pub(super) struct Claim {
    directory: Path,
    version: u64,
    record: Record,
    previous_lease: (String, Micros),
}

/// Labels may be confidential, and so may a webhook's URL.
fn digest(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..12])
}

fn path(directory: &Path, version: u64) -> Path {
    directory.clone().join(format!("{version:010}.json"))
}

async fn bounded<T>(requests: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    metlog_store::timeout(STORE_TIMEOUT, requests).await?
}

impl NotificationLog {
    /// `prefix` is the warehouse's location in `store`. `server` tells this server from others, also after a restart.
    pub fn new(store: Arc<dyn ObjectStore>, prefix: Path, server: String) -> NotificationLog {
        NotificationLog { store, prefix, server, local: Mutex::default(), handover: tokio::sync::Mutex::default() }
    }

    /// Why this server may repeat the notifications of others.
    pub(super) fn error(&self) -> Option<String> {
        self.local.lock().error.clone()
    }

    /// Tries to keep a record, unless that is known to work.
    pub(super) async fn check(&self, now: Micros) {
        if now < self.local.lock().next_check {
            return;
        }
        let directory = self.prefix.clone().join(DIRECTORY).join(CHECK);
        let outcome = bounded(self.try_record(&directory)).await;
        let mut local = self.local.lock();
        if let (Err(error), None) = (&outcome, &local.error) {
            tracing::warn!(
                "cannot record notifications in `{DIRECTORY}` of the warehouse, so receivers may be notified twice if \
                 another server has the same rules; let this server list, read and write there, with conditional \
                 writes, or configure receivers on one server only: {error}"
            );
        }
        local.next_check = if outcome.is_ok() { Micros::MAX } else { now + CHECK_INTERVAL };
        local.error = outcome.err().map(|error| error.to_string());
    }

    async fn try_record(&self, directory: &Path) -> io::Result<()> {
        self.newest(directory).await?;
        for attempt in 0..2 {
            // With the same content, a retry of the second create could take the first one's object for its own.
            let record = Record { lease: (self.server.clone(), attempt), ..Record::default() };
            // A store checks the permission before the condition.
            if !metlog_store::create(&*self.store, &path(directory, 0), encode_json(&record)).await? {
                return Ok(());
            }
        }
        Err(io::Error::other(Quirk::IgnoresCondition("If-None-Match")))
    }

    /// Updates the state with what other servers have told the webhook, and decides who tells it the rest.
    pub(super) async fn begin(&self, due: &Notification<'_>, state: &Mutex<State>) -> Turn {
        if due.now >= self.local.lock().paused_until {
            let error = match bounded(self.claim(due, state)).await {
                Ok(claim) => return claim.map_or(Turn::Skip, |claim| Turn::Notify(Some(claim))),
                Err(error) => error,
            };
            tracing::warn!(%error, rule = due.rule, "other servers may send this notification too");
            let mut local = self.local.lock();
            local.next_check = due.now;
            if error.kind() == io::ErrorKind::TimedOut {
                local.paused_until = due.now + PAUSE;
            }
        }
        self.local.lock().unrecorded.insert(due.rule.to_owned(), due.now);
        Turn::Notify(None)
    }

    async fn claim(&self, due: &Notification<'_>, state: &Mutex<State>) -> io::Result<Option<Claim>> {
        let directory = self.prefix.clone().join(DIRECTORY).join(digest(&format!("{} {}", due.webhook, due.rule)));
        let (version, mut record) = self.newest(&directory).await?;
        let outdated = self.local.lock().unrecorded.get(due.rule).copied().unwrap_or(Micros::MIN);
        record.told.retain(|_, (_, at)| *at > outdated.max(due.now - MEMORY));
        let Some(group) = adopt(&mut state.lock(), &record, due) else { return Ok(None) };
        let (holder, until) = &record.lease;
        // A lease from a clock that is far ahead must not silence the rule.
        let is_another = !holder.is_empty() && *holder != self.server;
        if is_another && (due.now..=due.now + 2 * (due.every + LEASE_MARGIN)).contains(until) {
            return Ok(None);
        }
        // Until a response arrives, the webhook may believe either phase.
        for (key, _) in group.alerts.iter().filter(|(_, tracked)| tracked.alert.told.is_none()) {
            record.told.remove(&digest(key));
        }
        let lease = (self.server.clone(), due.now + due.every + LEASE_MARGIN);
        let previous_lease = std::mem::replace(&mut record.lease, lease);
        let version = version.saturating_add(1);
        let is_claimed = metlog_store::create(&*self.store, &path(&directory, version), encode_json(&record)).await?;
        Ok(is_claimed.then_some(Claim { directory, version, record, previous_lease }))
    }

    async fn newest(&self, directory: &Path) -> io::Result<(u64, Record)> {
        let objects: Vec<_> = self.store.list(Some(directory)).try_collect().await?;
        let names = objects.iter().filter_map(|object| object.location.filename()?.strip_suffix(".json"));
        let Some(version) = names.filter_map(|name| name.parse().ok()).max() else { return Ok(Default::default()) };
        let bytes = self.store.get(&path(directory, version)).await?.bytes().await?;
        Ok((version, decode_json(&bytes).unwrap_or_default()))
    }

    /// Records what the webhook accepted. If it accepted nothing, another server may try.
    pub(super) async fn end(&self, claim: Claim, accepted: Option<&Group>, now: Micros) {
        let Claim { directory, version, mut record, previous_lease } = claim;
        match accepted {
            Some(group) => {
                record.told.extend(group.alerts.iter().map(|(key, it)| (digest(key), (it.alert.phase, now))))
            }
            None => record.lease = previous_lease,
        }
        let write = async {
            let own = path(&directory, version);
            let bytes = encode_json(&record);
            if self.store.put(&own, bytes.clone().into()).await.is_err() {
                // The claim was written to the same object a moment ago.
                tokio::time::sleep(REWRITE_PAUSE).await;
                self.store.put(&own, bytes.into()).await?;
            }
            if version > VERSIONS_KEPT {
                // Listeners need not have permission to delete.
                let _ = self.store.delete(&path(&directory, version - VERSIONS_KEPT)).await;
            }
            Ok(())
        };
        if let Err(error) = bounded(write).await {
            tracing::warn!(%error, "other servers may repeat a notification");
        }
    }
}

/// Marks as told what the record says is; returns the notification if one is still due.
fn adopt(state: &mut State, record: &Record, due: &Notification<'_>) -> Option<Group> {
    // Another server may post these alerts, so this one has to resolve them too if need be.
    let group = state.prepare(due.rule, due.to.receiver)?;
    for (key, tracked) in group.alerts {
        let alert = &tracked.alert;
        let Some((phase, at)) = record.told.get(&digest(&key)).copied() else { continue };
        if phase == Phase::Resolved && tracked.is_old_news(at) {
            state.rules.get_mut(due.rule)?.alerts.remove(&key);
            continue;
        }
        let is_of_this_breach = if phase == Phase::Firing { tracked.outdated() < Some(at) } else { at >= alert.since };
        if phase == alert.phase && is_of_this_breach && alert.told.is_none_or(|(_, own)| own < at) {
            let one = Group { rule: group.rule.clone(), alerts: [(key, tracked)].into(), ..Group::default() };
            state.accepted(&one, at.min(due.now));
        }
    }
    let is_due = state.due(due.to, due.now).contains_key(due.rule);
    is_due.then(|| state.prepare(due.rule, due.to.receiver))?
}
