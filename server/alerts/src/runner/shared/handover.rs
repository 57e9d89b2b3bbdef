//! Keeps a list of each server's unresolved alerts in the shared object store, so that a successor can resolve the
//! alerts without the old server's disk.
//!
//! A receiver such as PagerDuty keeps an alert open until it is told that the alert has resolved. If a server is
//! replaced while an alert fires, as when a container restarts with an empty disk, nobody would tell the receiver.
//!
//! So a starting server reads all lists, and *takes over* each alert whose rule it has too: it adds the alert to its
//! own state, and resolves the alert when the rule no longer fires.
//!
//! An alert whose rule this server lacks would resolve at once if it were taken over. But it may belong to a server
//! that is still running. Each running server therefore rewrites its list every minute, and such an alert is taken over
//! only from a list that is no longer rewritten.
use super::{DIRECTORY, MEMORY, NotificationLog, PAUSE, bounded, digest};
use crate::runner::Alerts;
use crate::state::{Inherited, OUTAGE};
use futures::TryStreamExt;
use metlog_model::time::MINUTE;
use metlog_reports::range::Micros;
use metlog_store::checksum::{decode_json, encode_json};
use object_store::ObjectStoreExt;
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;

const LISTS: &str = "unresolved";
const RENEWAL_INTERVAL: Micros = MINUTE;
/// A list that has not been renewed for this long is abandoned. Servers look for such lists at the same interval.
const ABANDONED_AFTER: Micros = 5 * MINUTE;

/// One server's unresolved alerts, and when the server last wrote them.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct List {
    written: Micros,
    alerts: Vec<Inherited>,
}

/// This server's progress in reading the lists and writing its own.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// True once the lists have been read. Writing earlier could overwrite the list of a predecessor with the same
    /// name.
    has_read: bool,
    next_read: Micros,
    /// The IDs of the alerts in this server's own list.
    listed: Vec<[String; 3]>,
    next_renewal: Micros,
    paused_until: Micros,
}

impl NotificationLog {
    fn lists_directory(&self) -> Path {
        self.prefix.clone().join(DIRECTORY).join(LISTS)
    }

    fn own_list(&self) -> Path {
        self.lists_directory().join(format!("{}.json", digest(&self.server)))
    }

    async fn read_lists(&self) -> io::Result<Vec<(Path, List)>> {
        let directory = self.lists_directory();
        let objects: Vec<_> = bounded(async { Ok(self.store.list(Some(&directory)).try_collect().await?) }).await?;
        let mut lists = Vec::new();
        for object in objects {
            let bytes = bounded(async { Ok(self.store.get(&object.location).await?.bytes().await?) }).await?;
            lists.push((object.location, decode_json(&bytes).unwrap_or_default()));
        }
        Ok(lists)
    }

    /// Writes a list. An empty list is deleted instead, if this server has permission to delete.
    async fn write_list(&self, path: &Path, list: &List) -> io::Result<()> {
        if !list.alerts.is_empty() || self.store.delete(path).await.is_err() {
            self.store.put(path, encode_json(list).into()).await?;
        }
        Ok(())
    }
}

impl Alerts {
    /// Returns a digest of a receiver's address. Returns `None` for Alertmanager, which needs no handover, since it
    /// resolves the alerts that nobody resends.
    fn destination(&self, receiver: &str) -> Option<String> {
        self.receiver(receiver).filter(|it| !it.is_alertmanager()).map(|it| digest(&it.identity))
    }

    /// Takes over the alerts of predecessors. Does nothing until the next reading of the lists is due.
    pub(crate) async fn take_over(&self, now: Micros) {
        let Some(log) = self.shared_log().filter(|_| self.schedule.started.get().is_some()) else { return };
        if now < log.handover.lock().await.next_read {
            return;
        }

        let lists = log.read_lists().await;
        let mut progress = log.handover.lock().await;
        progress.next_read = now + if lists.is_ok() { ABANDONED_AFTER } else { PAUSE };
        // A store that cannot be used is reported by `NotificationLog::check`.
        let Ok(lists) = lists else { return };

        let is_start = !std::mem::replace(&mut progress.has_read, true);
        let own_list = log.own_list();
        let is_abandoned = |path: &Path, list: &List| match *path == own_list {
            true => is_start,
            false => now.saturating_sub(list.written) > ABANDONED_AFTER,
        };
        // An alert that is in a list which is still renewed has a running server to resolve it.
        let renewed = lists.iter().filter(|(path, list)| !is_abandoned(path, list));
        let looked_after: BTreeSet<_> = renewed.flat_map(|(_, list)| list.alerts.iter().map(Inherited::id)).collect();
        let has_rule = |name: &str| self.rules.lock().iter().any(|rule| rule.name == name || name == OUTAGE);
        let is_for_us = |alert: &&Inherited| self.destination(alert.receiver()).as_ref() == Some(&alert.destination);

        let mut emptied = Vec::new();
        for (path, list) in &lists {
            for alert in list.alerts.iter().filter(is_for_us) {
                if (is_start && has_rule(&alert.rule)) || !looked_after.contains(&alert.id()) {
                    self.state.lock().inherit(alert.clone());
                    self.schedule.request(&alert.rule);
                }
            }

            // An alert for a receiver that this server lacks must stay listed for another server. So an abandoned list
            // is emptied only if it has no such alert, or is very old.
            let is_done = list.alerts.iter().all(|it| is_for_us(&it)) || now.saturating_sub(list.written) > MEMORY;
            if *path == own_list && is_start {
                progress.listed = list.alerts.iter().map(Inherited::id).collect();
            } else if is_abandoned(path, list) && is_done && !list.alerts.is_empty() {
                emptied.push(path);
            }
        }
        drop(progress);

        self.hand_over(now).await;
        for path in emptied {
            // A failure is harmless: if the list stays, another server may take the alerts over too, but the shared
            // record of sent notifications keeps it from resolving them a second time.
            let _ = bounded(log.write_list(path, &List::default())).await;
        }
    }

    /// Writes this server's list if it has changed, or must be renewed.
    pub(crate) async fn hand_over(&self, now: Micros) {
        let Some(log) = self.shared_log().filter(|log| log.error().is_none()) else { return };
        let mut progress = log.handover.lock().await;
        let alerts = self.state.lock().unresolved(|receiver| self.destination(receiver));
        let listed: Vec<_> = alerts.iter().map(Inherited::id).collect();
        let is_due = listed != progress.listed || (!listed.is_empty() && now >= progress.next_renewal);
        if !is_due || !progress.has_read || now < progress.paused_until {
            return;
        }
        match bounded(log.write_list(&log.own_list(), &List { written: now, alerts })).await {
            Ok(()) => {
                progress.listed = listed;
                progress.next_renewal = now + RENEWAL_INTERVAL;
            }
            Err(error) => {
                tracing::warn!(%error, "for now, a server that replaces this one could not resolve its alerts");
                progress.paused_until = now + PAUSE;
            }
        }
    }
}
