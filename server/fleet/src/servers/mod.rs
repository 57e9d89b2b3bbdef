//! Lets the servers of one warehouse share queries: how the servers find each other, and their signed calls.
//!
//! A server announces itself in `servers/<id>.json`. It lists and probes the other servers in the background, so that
//! no query waits for discovery. A query borrows workers from the usable servers, one from each, and the query's
//! workers then call each other under the ID of that loan. The content of the calls is up to the [`Lender`].
//!
//! **Invariants.** Every call's signature covers the body and the ID of the receiving process. Every wait is bounded.
//! Only servers of the same build work together. Only the probe of a server decides whether that server gets work; a
//! failed query never does.
mod announcement;
mod remote;
mod service;
#[cfg(test)]
mod tests;

pub use remote::{Borrowed, Server};
pub use service::Lender;

use crate::announcement::{now, written_at};
use crate::client::Dialer;
use crate::config::{Config, Error};
use crate::trust::HOST;
use announcement::{Announcement, DIRECTORY};
use axum::Router;
use futures::TryStreamExt;
use futures::future::join_all;
use metlog_model::fleet::ServersStatus;
use metlog_runtime::boxed;
use metlog_runtime::outage::Outage;
use metlog_store::Store;
use object_store::ObjectStoreExt;
use parking_lot::Mutex;
use remote::within;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// The largest request or reply between servers. A request lists a server's objects, at about 250 bytes each.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// How often the other servers are listed and probed. A new or recovered server gets work only after the next such
/// refresh.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The longest wait for the store.
const STORE_WAIT: Duration = Duration::from_secs(5);
/// The most other servers that are tracked. Further announcements are ignored.
const SERVERS_MAX: usize = 256;

/// The servers that take part in distributed queries, as one process knows them.
pub struct Servers {
    store: Store,
    dialer: Dialer,
    own: OnceLock<Own>,
    others: Mutex<BTreeMap<String, Arc<Server>>>,
    /// Why the last announcement or listing failed.
    store_error: Mutex<Option<String>>,
    /// True once this server lends no more workers. Each open loan holds a receiver.
    is_stopping: watch::Sender<bool>,
}

/// The server of this process.
struct Own {
    announcement: Announcement,
    lender: Arc<dyn Lender>,
}

/// The background task that keeps this server announced, and keeps the list of other servers up to date.
pub struct Membership {
    servers: Arc<Servers>,
    task: JoinHandle<()>,
}

impl Servers {
    /// Creates an empty list of servers, without contacting anyone.
    ///
    /// # Errors
    /// If TLS cannot be set up.
    pub fn new(config: Config, store: Store) -> Result<Arc<Servers>, Error> {
        let dialer = Dialer::new(config)?;
        let own = OnceLock::new();
        Ok(Arc::new(Servers {
            store,
            dialer,
            own,
            others: Mutex::default(),
            store_error: Mutex::default(),
            is_stopping: watch::Sender::new(false),
        }))
    }

    /// Makes this process one of the servers for the rest of its life. The caller must serve the returned routes at
    /// `address`, over HTTP/2. Servers work together only if they have the same `build`.
    pub fn join(
        self: &Arc<Self>,
        name: String,
        address: SocketAddr,
        build: String,
        lender: Arc<dyn Lender>,
    ) -> (Router, Membership) {
        let id = format!("{:032x}", rand::random::<u128>());
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let announcement = Announcement { id, name, address, host: HOST.clone(), version, build };
        self.own.get_or_init(|| Own { announcement, lender });
        let task = tokio::spawn(Arc::clone(self).keep_fresh());
        (service::router(Arc::clone(self)), Membership { servers: Arc::clone(self), task })
    }

    /// The ID and the name of this process's server, if it has joined.
    pub fn own(&self) -> Option<(&str, &str)> {
        self.own.get().map(|own| (own.announcement.id.as_str(), own.announcement.name.as_str()))
    }

    /// The other servers that can be given work now, in the order of their IDs.
    pub fn usable(&self) -> Vec<Arc<Server>> {
        self.others.lock().values().filter(|server| server.problem().is_none()).cloned().collect()
    }

    /// Finds another server by its ID, whether or not it is usable.
    pub fn find(&self, id: &str) -> Option<Arc<Server>> {
        self.others.lock().get(id).cloned()
    }

    /// Lists and probes all servers now, and returns each one's state and counts.
    #[boxed]
    pub async fn status(&self) -> ServersStatus {
        let error = within(STORE_WAIT, self.list()).await.err();
        self.probe().await;
        let others: Vec<Arc<Server>> = self.others.lock().values().cloned().collect();
        let mut rows = Vec::new();
        let mut running = Vec::new();
        if let Some(own) = self.own.get() {
            let mut row = own.announcement.row();
            row.work = own.lender.work();
            row.problem = self.own_problem();
            rows.push(row);
            running.push(&own.announcement);
        }
        running.extend(others.iter().filter(|server| server.responds()).map(|server| &server.announcement));
        for server in &others {
            // A killed server leaves its announcement behind. Hide that row if the server has been started again.
            if server.responds() || !running.iter().any(|other| other.replaces(&server.announcement)) {
                rows.push(server.row());
            }
        }
        ServersStatus::new(rows, error.map(|error| format!("the servers of the warehouse cannot be listed: {error}")))
    }

    /// Returns the reason why this server should be given no work, if any.
    fn own_problem(&self) -> Option<String> {
        if *self.is_stopping.borrow() {
            return Some("it is stopping".to_owned());
        }
        self.store_error.lock().as_ref().map(|error| format!("it cannot use the warehouse: {error}"))
    }

    async fn keep_fresh(self: Arc<Self>) {
        // With three heartbeats per `gone_after`, two can fail before the server counts as gone.
        let heartbeat = self.dialer.config.gone_after / 3;
        let mut announced_at: Option<Instant> = None;
        let mut outage = Outage::default();
        loop {
            let mut outcome = Ok(());
            if let Some(own) = self.own.get()
                && announced_at.is_none_or(|at| at.elapsed() >= heartbeat)
            {
                outcome = within(STORE_WAIT, own.announcement.write(&self.store)).await;
                announced_at = outcome.is_ok().then(Instant::now);
            }
            let error = outcome.and(within(STORE_WAIT, self.list()).await).err().map(|error| error.to_string());
            match &error {
                Some(error) => outage.fail(format_args!(
                    "cannot use `{DIRECTORY}` of the warehouse, so queries may not be distributed: {error}"
                )),
                None => outage.end(format_args!("`{DIRECTORY}` of the warehouse can be used again")),
            }
            *self.store_error.lock() = error;
            self.probe().await;
            sleep(REFRESH_INTERVAL.min(heartbeat)).await;
        }
    }

    /// Reads the new announcements, and forgets the servers that have stopped or are gone. If this process is a server,
    /// it also deletes the announcements of those that are gone.
    async fn list(&self) -> io::Result<()> {
        let objects: Vec<_> = self.store.objects.list(Some(&self.store.path(DIRECTORY))).try_collect().await?;
        let own = self.own.get().map(|own| &own.announcement);
        let mut ids = Vec::new();
        for object in &objects {
            let Some(id) = announcement::id_of(&self.store, object) else { continue };
            let age = Duration::from_micros(u64::try_from(now() - written_at(object)).unwrap_or(0));
            if age <= self.dialer.config.gone_after {
                ids.extend(own.is_none_or(|own| own.id != id).then_some(id));
            } else if own.is_some() {
                // Ignore errors, since another server may have deleted the announcement already.
                let _ = self.store.objects.delete(&object.location).await;
            }
        }
        ids.truncate(SERVERS_MAX);
        self.others.lock().retain(|id, _| ids.contains(&id.as_str()));
        ids.retain(|id| self.find(id).is_none());
        // An announcement that cannot be read now is tried again after the next listing.
        for announcement in join_all(ids.iter().map(|id| Announcement::read(&self.store, id))).await {
            let Ok(announcement) = announcement else { continue };
            let id = announcement.id.clone();
            let server = Server::new(announcement, &self.dialer, own);
            self.others.lock().entry(id).or_insert_with(|| Arc::new(server));
        }
        Ok(())
    }

    async fn probe(&self) {
        let others: Vec<Arc<Server>> = self.others.lock().values().cloned().collect();
        join_all(others.iter().map(|server| server.probe())).await;
    }
}

impl Membership {
    /// Refuses further loans, and waits until the open loans have ended. The server must stay announced meanwhile,
    /// because the other servers call only those that are listed.
    pub async fn finish_loans(&self) {
        self.servers.is_stopping.send_replace(true);
        self.servers.is_stopping.closed().await;
    }

    /// Withdraws the announcement, so that the other servers do not report this one as down.
    #[boxed]
    pub async fn leave(self) {
        self.task.abort();
        let Some(own) = self.servers.own.get() else { return };
        if let Err(error) = within(STORE_WAIT, own.announcement.withdraw(&self.servers.store)).await {
            tracing::warn!("cannot withdraw this server's announcement, so others will report it as down: {error}");
        }
    }
}
