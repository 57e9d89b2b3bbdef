//! Asks all listeners for a [flush](metlog_store::flush), and waits until each has completed it or cannot.
//!
//! A listener that can be called is also *woken*, so that it looks for the request at once. The others find it at their
//! next poll.
//!
//! A request with series stays in the warehouse while a listener may still track one of them, and each later request
//! includes them. Once their rows are erased, a repeated erasure could not find these series again.
use crate::fleet::Fleet;
use crate::peer::Peer;
use crate::protocol::Call;
use futures::future::{BoxFuture, join_all};
use metlog_read::Permissions;
use metlog_store::Store;
use metlog_store::flush::{ErasedSeries, FlushRequest};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a listener may take to empty its journal and announce that, once it has found the request.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);
/// The wait for a listener that appears to be down. It may be restarting.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between listings of the announcements in a directory.
const LOCAL_PAUSE: Duration = Duration::from_millis(100);
/// The same for a remote store.
const REMOTE_PAUSE: Duration = Duration::from_secs(1);
const CANNOT_FLUSH: &str = "it or its gateway is of a release that cannot be asked to store its rows: upgrade it, or \
                            stop it meanwhile";

const HAS_SET_ASIDE: &str = "`set_aside` in its data directory may have such rows: stop it, run `metlog recover`, delete \
                             what that leaves, and start it";
const HAS_UNDELIVERED: &str = "it stopped before all its sinks had its journal: start it";
const HAS_SERIES: &str = "it is stopped, and its journal may have the names and tags of erased series: start it";

/// The result of a flush.
#[derive(Debug, Default)]
pub struct Flushed {
    /// For each listener that may still have rows in its data directory, the reason. The texts come from the warehouse.
    pub unreached: BTreeMap<String, String>,
    /// Every series that a listener tracks has a row of this time or later, in µs. `None` if there is no such series.
    pub series_since: Option<i64>,
}

/// What is known of one listener's flush.
enum Outcome {
    Complete,
    Pending,
    Failed(String),
}

/// One wait for all listeners.
struct Flush<'f> {
    fleet: &'f Fleet,
    store: &'f Store,
    includes_window: bool,
    series: ErasedSeries,
    started: Instant,
    /// The request that this process wrote last.
    own: Option<FlushRequest>,
    /// The IDs of the requests that were written since the start. Another erasure's request is as good as the own one.
    accepted: BTreeSet<String>,
    /// When each listener was woken, if that was after the request last changed.
    woken: Mutex<BTreeMap<String, Instant>>,
}

impl Fleet {
    /// Has every listener flush what it has received so far, and forget `series`. `on_wait` gets the names of the
    /// listeners that are still awaited. Nothing is written if all listeners have stopped, and track none of the series.
    ///
    /// # Errors
    /// If the store fails.
    pub fn flush<'f>(
        &'f self,
        includes_window: bool,
        series: ErasedSeries,
        on_wait: &'f (dyn Fn(&[&str]) + Sync),
    ) -> BoxFuture<'f, io::Result<Flushed>> {
        Box::pin(async move {
            let mut flush = Flush {
                fleet: self,
                store: &self.directory.store,
                includes_window,
                series,
                started: Instant::now(),
                own: None,
                accepted: BTreeSet::new(),
                woken: Mutex::default(),
            };
            flush.run(on_wait).await
        })
    }
}

impl Flush<'_> {
    async fn run(&mut self, on_wait: &(dyn Fn(&[&str]) + Sync)) -> io::Result<Flushed> {
        let earlier = FlushRequest::read(self.store).await?;
        earlier.iter().for_each(|request| self.series.extend(&request.series));
        let mut unreached = self.wait(on_wait).await?;

        let mut is_series_left = !unreached.is_empty() && !self.series.is_empty();
        let mut times = Vec::new();
        for peer in self.fleet.directory.listed() {
            let remains = peer.remains();
            let has_series = peer.has_stopped() && self.series.may_be_in(&remains);
            is_series_left |= has_series;
            times.extend(remains.series_since);

            let reasons = [
                (remains.has_set_aside, HAS_SET_ASIDE),
                (remains.has_undelivered, HAS_UNDELIVERED),
                (has_series && self.includes_window, HAS_SERIES),
            ];
            if let Some((_, reason)) = reasons.into_iter().find(|(applies, _)| *applies) {
                unreached.entry(peer.name.clone()).or_insert_with(|| reason.to_owned());
            }
        }

        if is_series_left {
            self.keep_requesting().await?;
        } else if let Some(request) = self.own.as_ref().or(earlier.as_ref()) {
            // A request that stays only makes each listener flush once more when it starts.
            let _ = request.withdraw(self.store).await;
        }
        Ok(Flushed { unreached, series_since: times.into_iter().min() })
    }

    /// Returns the running listeners that did not complete the flush, each with the reason.
    async fn wait(&mut self, on_wait: &(dyn Fn(&[&str]) + Sync)) -> io::Result<BTreeMap<String, String>> {
        let mut complete = BTreeSet::new();
        let mut unflushed = BTreeMap::new();
        loop {
            // Each round takes all listeners, since one may have taken a new name.
            self.fleet.directory.list_all().await?;
            let mut peers = self.fleet.directory.listed();
            peers.retain(|it| !it.has_stopped() && !complete.contains(&it.name) && !unflushed.contains_key(&it.name));
            if peers.is_empty() {
                return Ok(unflushed);
            }
            self.keep_requesting().await?;

            let checks = Vec::from_iter(peers.iter().map(|peer| self.check(peer)));
            let mut pending = Vec::new();
            for (peer, outcome) in peers.iter().zip(join_all(checks).await) {
                match outcome {
                    Outcome::Complete => drop(complete.insert(peer.name.clone())),
                    Outcome::Failed(reason) => drop(unflushed.insert(peer.name.clone(), reason)),
                    Outcome::Pending => pending.push(peer.name.as_str()),
                }
            }
            if pending.is_empty() {
                return Ok(unflushed);
            }

            on_wait(&pending);
            sleep(if self.store.folder.is_some() { LOCAL_PAUSE } else { REMOTE_PAUSE }).await;
        }
    }

    /// Makes sure that the warehouse has a request that is recent enough and asks for enough. Another erasure may have
    /// replaced or withdrawn the own one.
    async fn keep_requesting(&mut self) -> io::Result<()> {
        let id = match FlushRequest::read(self.store).await? {
            Some(found) if self.own.is_some() && self.is_covered_by(&found) => found.id,
            found => {
                found.iter().for_each(|request| self.series.extend(&request.series));
                let request = FlushRequest::write(self.store, self.includes_window, self.series.clone()).await?;
                self.own.insert(request).id.clone()
            }
        };
        if self.accepted.insert(id) {
            self.woken.lock().clear();
        }
        Ok(())
    }

    fn is_covered_by(&self, request: &FlushRequest) -> bool {
        (request.includes_window || !self.includes_window) && request.series.covers(&self.series)
    }

    async fn check(&self, peer: &Peer) -> Outcome {
        let Some(status) = peer.flush_status() else { return self.check_without_flush(peer).await };
        if status.completed.as_ref().is_some_and(|id| self.accepted.contains(id)) {
            return Outcome::Complete;
        }

        let config = self.fleet.config();
        let was_woken = self.woken.lock().contains_key(&peer.name);
        if !was_woken && peer.call(&Call::Wake, &Permissions::everything(), config).await.is_some() {
            self.woken.lock().insert(peer.name.clone(), Instant::now());
        }

        let woken_after = self.woken.lock().get(&peer.name).map(|at| *at - self.started);
        let found_after = woken_after.unwrap_or(Duration::from_secs(status.poll_seconds));
        let windows = u64::from(self.includes_window) + u64::from(!self.series.is_empty());
        let window = Duration::from_secs(status.window_seconds.saturating_mul(windows));
        let limit = found_after.saturating_add(window).saturating_add(FLUSH_TIMEOUT);
        match peer.outage(config) {
            Some(reason) if self.started.elapsed() > UNREACHABLE_TIMEOUT => Outcome::Failed(reason),
            _ if self.started.elapsed() > limit => Outcome::Failed(format!(
                "it has not emptied its journal within {} s; `metlog status` there shows whether a sink is behind",
                limit.as_secs()
            )),
            _ => Outcome::Pending,
        }
    }

    /// Checks a listener that does not announce flushes. It needs none if it says that it has no unstored rows.
    async fn check_without_flush(&self, peer: &Peer) -> Outcome {
        let config = self.fleet.config();
        match peer.call(&Call::Status, &Permissions::everything(), config).await {
            Some(reply) if reply.summary.report.ledger.held == 0 => Outcome::Complete,
            _ => Outcome::Failed(peer.outage(config).unwrap_or_else(|| CANNOT_FLUSH.to_owned())),
        }
    }
}
