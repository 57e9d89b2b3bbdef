//! Keeps servers with the same rule and receiver from repeating each other's notifications, through a record in the
//! warehouse.
//!
//! Every server evaluates every rule. A server with something to send reads the rule's record, and skips the alerts
//! that the receiver has already accepted. To send the rest, the server must create the record's next version, which
//! only one server can do:
//!
//! ```text
//! server A                      server B
//! reads version 4               reads version 4
//! creates version 5             fails to create version 5, and skips
//! posts the notification
//! records the accepted alerts   later reads version 5, and marks these alerts as sent
//! ```
//!
//! The new version gives A a *lease*: the sole right to notify. The lease lasts until the other servers have had time
//! to evaluate the rule again. Without that wait, B could resolve an alert that A has just fired, only because B's last
//! evaluation is older.
//!
//! **Invariant.** If the store fails or is read-only, the server notifies anyway, since twice is better than never. The
//! server checks the store at start-up, and reports such a problem.
mod handover;

use crate::state::{Audience, Group, Phase, State, digest};
use futures::TryStreamExt;
use metlog_model::time::{HOUR, SECOND};
use metlog_reports::range::Micros;
use metlog_runtime::outage::Outage;
use metlog_store::checksum::{decode_json, encode_json};
use metlog_store::{Quirk, REWRITE_PAUSE};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Duration;

const DIRECTORY: &str = "alerts";
/// A lease lasts for the rule's interval plus this margin, which allows for a slow receiver and for clock skew.
const LEASE_MARGIN: Micros = 15 * SECOND;
/// How long a record remembers an accepted alert. An alert that keeps firing is resent sooner, which renews its entry.
const MEMORY: Micros = 24 * HOUR;
/// The number of versions that are kept. A few must stay. If version 5 were deleted as soon as 6 exists, a stalled
/// server that had read version 4 could create 5 again, and would believe that it holds the lease.
const VERSIONS_KEPT: u64 = 8;
const STORE_TIMEOUT: Duration = Duration::from_secs(3);
/// After a timeout, notifications are sent without consulting the store for this long.
const PAUSE: Micros = 10 * SECOND;
/// The name of a record that only serves to test whether the server can write records.
const CHECK: &str = "check";
/// How often the test is repeated while it fails.
const CHECK_INTERVAL: Micros = 60 * SECOND;

/// One server's access to the notification records in a warehouse.
#[derive(Debug)]
pub struct NotificationLog {
    store: Arc<dyn ObjectStore>,
    prefix: Path,
    server: String,
    local: Mutex<Local>,
    handover: tokio::sync::Mutex<handover::Progress>,
}

/// What this server knows about its own use of the records.
#[derive(Debug, Default)]
struct Local {
    /// For each rule, when this server last sent a notification without recording it. Older entries in the rule's
    /// record may be out of date.
    unrecorded: HashMap<String, Micros>,
    /// After a timeout of the store, notifications are sent without a record until this time.
    paused_until: Micros,
    next_check: Micros,
    /// Why this server cannot keep records.
    error: Option<String>,
    outage: Outage,
}

/// One version of the shared record for one rule and one receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// The only server that may notify, and the time at which that lease ends.
    lease: (String, Micros),
    /// The phase that the receiver last accepted for each alert, and when. The keys are digests of the alerts' identities.
    told: BTreeMap<String, (Phase, Micros)>,
}

/// A notification that is due.
pub(crate) struct Notification<'n> {
    /// The receiver's addresses and key, by which servers recognise the same receiver.
    pub(crate) webhook: &'n str,
    pub(crate) to: Audience<'n>,
    pub(crate) rule: &'n str,
    /// The time between the rule's evaluations.
    pub(crate) every: Micros,
    pub(crate) now: Micros,
}

/// Whether this server sends a notification.
pub(crate) enum Turn {
    /// Another server has sent the notification, or may be about to.
    Skip,
    /// This server sends the notification. With a [`Claim`], it also records the outcome. There is no claim if the
    /// store could not be used.
    Notify(Option<Claim>),
}

/// A version of a record that this server has created.
pub(crate) struct Claim {
    directory: Path,
    version: u64,
    record: Record,
    /// The lease that this claim replaced, which is restored if the receiver accepts nothing.
    previous_lease: (String, Micros),
}

fn path(directory: &Path, version: u64) -> Path {
    directory.clone().join(format!("{version:010}.json"))
}

async fn bounded<T>(requests: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    metlog_store::timeout(STORE_TIMEOUT, requests).await?
}

impl NotificationLog {
    /// Creates the log for the warehouse at `prefix` in `store`. `server` must be unique to this server, and stay the
    /// same after a restart.
    pub fn new(store: Arc<dyn ObjectStore>, prefix: Path, server: String) -> NotificationLog {
        NotificationLog { store, prefix, server, local: Mutex::default(), handover: tokio::sync::Mutex::default() }
    }

    /// Returns the reason why records cannot be kept. This server may then repeat other servers' notifications.
    pub(crate) fn error(&self) -> Option<String> {
        self.local.lock().error.clone()
    }

    /// Tests whether this server can write records. Does nothing after a success, or until the next test is due.
    pub(crate) async fn check(&self, now: Micros) {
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

    /// Creates the same object up to twice. A store with working conditional writes must reject one of the attempts.
    async fn try_record(&self, directory: &Path) -> io::Result<()> {
        self.newest(directory).await?;
        for attempt in 0..2 {
            // The two attempts need different content. When `create` has to repeat a request and finds an object with
            // its own content, it assumes that it wrote that object, and reports success.
            let record = Record { lease: (self.server.clone(), attempt), ..Record::default() };
            // A store checks the permission before the condition, so "already exists" proves both that this server may
            // write and that conditional writes work.
            if !metlog_store::create(&*self.store, &path(directory, 0), encode_json(&record)).await? {
                return Ok(());
            }
        }
        Err(io::Error::other(Quirk::IgnoresCondition("If-None-Match")))
    }

    /// Updates `state` with what other servers have sent, and decides whether this server sends the rest.
    pub(crate) async fn begin(&self, due: &Notification<'_>, state: &Mutex<State>) -> Turn {
        if due.now >= self.local.lock().paused_until {
            let error = match bounded(self.claim(due, state)).await {
                Ok(claim) => {
                    self.local.lock().outage.end("servers agree again on which of them notifies");
                    return claim.map_or(Turn::Skip, |claim| Turn::Notify(Some(claim)));
                }
                Err(error) => error,
            };
            let mut local = self.local.lock();
            local.outage.fail(format_args!("other servers may send this server's notifications too: {error}"));
            local.next_check = due.now;
            if error.kind() == io::ErrorKind::TimedOut {
                local.paused_until = due.now + PAUSE;
            }
        }
        self.local.lock().unrecorded.insert(due.rule.to_owned(), due.now);
        Turn::Notify(None)
    }

    /// Takes the lease by creating the record's next version. Returns `None` if nothing is left to send, another server
    /// holds the lease, or another server created that version first.
    async fn claim(&self, due: &Notification<'_>, state: &Mutex<State>) -> io::Result<Option<Claim>> {
        let directory = self.prefix.clone().join(DIRECTORY).join(digest(&format!("{} {}", due.webhook, due.rule)));
        let (version, mut record) = self.newest(&directory).await?;
        let outdated = self.local.lock().unrecorded.get(due.rule).copied().unwrap_or(Micros::MIN);
        record.told.retain(|_, (_, at)| *at > outdated.max(due.now - MEMORY));
        let Some(group) = adopt(&mut state.lock(), &record, due) else { return Ok(None) };
        let (holder, until) = &record.lease;
        // Respect another server's lease only if it ends within twice the usual length. A later end comes from a clock
        // that is far ahead, and would silence the rule until then.
        let is_another = !holder.is_empty() && *holder != self.server;
        if is_another && (due.now..=due.now + 2 * (due.every + LEASE_MARGIN)).contains(until) {
            return Ok(None);
        }
        // These alerts have changed their phase, for example from firing to resolved. Until the receiver's response
        // arrives, it may know either phase, so the record must claim neither.
        for (key, tracked) in group.alerts.iter().filter(|(_, tracked)| tracked.alert.told.is_none()) {
            record.told.remove(&digest(&tracked.identity(key)));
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

    /// Records the alerts that the receiver accepted. If none were accepted, gives up the lease so that another server
    /// may try.
    pub(crate) async fn end(&self, claim: Claim, accepted: Option<&Group>, now: Micros) {
        let Claim { directory, version, mut record, previous_lease } = claim;
        match accepted {
            Some(group) => record
                .told
                .extend(group.alerts.iter().map(|(key, it)| (digest(&it.identity(key)), (it.alert.phase, now)))),
            None => record.lease = previous_lease,
        }

        let write = async {
            let own = path(&directory, version);
            let bytes = encode_json(&record);
            if self.store.put(&own, bytes.clone().into()).await.is_err() {
                // The claim was just written to the same object, and Google Cloud Storage allows only one write a
                // second to an object.
                tokio::time::sleep(REWRITE_PAUSE).await;
                self.store.put(&own, bytes.into()).await?;
            }
            if version > VERSIONS_KEPT {
                // A failure is ignored, since a server that only receives and writes data need not have permission to
                // delete.
                let _ = self.store.delete(&path(&directory, version - VERSIONS_KEPT)).await;
            }
            Ok(())
        };

        if let Err(error) = bounded(write).await {
            tracing::warn!(%error, "other servers may repeat a notification");
        }
    }
}

/// Copies into `state` which alerts the receiver has already accepted, according to `record`. Returns the notification
/// if one is still due.
fn adopt(state: &mut State, record: &Record, due: &Notification<'_>) -> Option<Group> {
    // `prepare` marks the alerts as posted, meaning that the receiver may know of them. That is wanted even if another
    // server ends up sending them: a resolution is sent only for an alert with this mark, and this server may be the
    // one that has to send the resolution.
    let group = state.prepare(due.rule, due.to.receiver)?;
    for (key, tracked) in group.alerts {
        let alert = &tracked.alert;
        let Some((phase, at)) = record.told.get(&digest(&tracked.identity(&key))).copied() else { continue };
        // This server has found only now that the threshold was crossed in the past, but another server has already
        // reported and resolved that alert. Do not fire it again.
        if phase == Phase::Resolved && tracked.is_old_news(at) {
            state.rules.get_mut(due.rule)?.alerts.remove(&key);
            continue;
        }

        // Ignore an entry that is out of date. An entry "firing" is out of date if the alert has got worse since. An
        // entry "resolved" is out of date if the threshold has been crossed again since.
        let is_of_this_breach = if phase == Phase::Firing { tracked.outdated() < Some(at) } else { at >= alert.since };
        if phase == alert.phase && is_of_this_breach && alert.told.is_none_or(|(_, own)| own < at) {
            let one = Group { rule: group.rule.clone(), alerts: [(key, tracked)].into(), ..Group::default() };
            state.accepted(&one, at.min(due.now));
        }
    }

    let is_due = state.due(due.to, due.now).contains_key(due.rule);
    is_due.then(|| state.prepare(due.rule, due.to.receiver))?
}
