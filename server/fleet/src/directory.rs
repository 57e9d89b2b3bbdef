//! Finds this process's peers.
//!
//! Their announcements are listed on demand and cached. An announcement is read again only if the listing shows that it
//! has changed.
//!
//! How long a listing is reused depends on what a new one costs. The first matching row applies:
//!
//! | situation | a listing is reused for |
//! |---|---|
//! | local directory with up to 100 peers | no time at all |
//! | this process is a listener, and has no peers | 5 s |
//! | the last listing failed | no time at all |
//! | more than 100 peers | 10 s, with a background refresh after 5 s |
//! | otherwise | 1 s |
use crate::announcement::{self, Announcement, ReadError};
use crate::client::Dialer;
use crate::member::Member;
use crate::peer::{Peer, no_response};
use futures::future::ready;
use futures::{StreamExt, TryStreamExt, stream};
use metlog_model::fleet::ANNOUNCEMENTS;
use metlog_runtime::outage::Outage;
use metlog_store::Store;
use object_store::ObjectMeta;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a listing of a remote store is reused, unless one of the special cases in the module's table applies.
pub(crate) const USABLE_TIME: Duration = Duration::from_secs(1);
/// How long a listener without peers reuses a listing. Queries reuse their listings of data files for the same time.
pub(crate) const USABLE_TIME_ALONE: Duration = Duration::from_secs(5);
/// How long a large fleet, which is slow to list, reuses a listing. At half this age, a background refresh starts.
const USABLE_TIME_LARGE: Duration = Duration::from_secs(10);
/// A fleet with more peers than this is large. A local directory with up to this many is listed for every request.
const CHEAP_LISTING_MAX: usize = 100;
/// The most listeners that a fleet can have, not counting listeners that have stopped or are gone.
pub(crate) const LISTENERS_MAX: usize = 10_000;
/// `LISTENERS_MAX` is checked after each group of this many announcements has been read.
const READS_BETWEEN_CHECKS: usize = 1_024;
const READS_AT_ONCE: usize = 64;

/// Tells from the time of an announcement whether it is left out.
type IsIgnored = fn(i64) -> bool;

pub(crate) struct Directory {
    pub(crate) store: Store,
    /// The listener of this process, which is not a peer.
    own: Option<Arc<Member>>,
    pub(crate) dialer: Dialer,
    known: Mutex<ListedPeers>,
    refreshing: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct ListedPeers {
    peers: BTreeMap<String, Arc<Peer>>,
    /// When the last listing began.
    listed: Option<Instant>,
    /// The error of the last listing, if it failed.
    error: Option<String>,
    outage: Outage,
    /// When the listing that is still running began.
    running: Option<Instant>,
}

/// The ages at which a request stops relying on the last listing.
struct AgeLimits {
    /// From this age on, a request starts a new listing.
    refresh_after: Duration,
    /// From this age on, a request also waits for the new listing. `None` means that it never waits.
    wait_after: Option<Duration>,
}

impl Directory {
    pub(crate) fn new(store: Store, own: Option<Arc<Member>>, dialer: Dialer) -> Arc<Directory> {
        Arc::new(Directory { store, own, dialer, known: Mutex::default(), refreshing: tokio::sync::Mutex::default() })
    }

    /// True for a listener without peers.
    fn is_alone(&self, known: &ListedPeers) -> bool {
        self.own.is_some() && known.peers.is_empty()
    }

    fn age_limits(&self, known: &ListedPeers) -> AgeLimits {
        let usable_for = |time: Duration| AgeLimits { refresh_after: time, wait_after: Some(time) };
        let is_large = known.peers.len() > CHEAP_LISTING_MAX;
        if self.store.folder.is_some() && !is_large {
            usable_for(Duration::ZERO)
        } else if self.is_alone(known) {
            let is_stuck = known.running.is_some_and(|started| started.elapsed() > self.dialer.config.timeout);
            // A listener without peers does not make queries wait for a store that has just failed or is hanging.
            let has_failed = is_stuck || known.error.is_some();
            AgeLimits { refresh_after: USABLE_TIME_ALONE, wait_after: (!has_failed).then_some(USABLE_TIME_ALONE) }
        } else if known.error.is_some() {
            usable_for(Duration::ZERO)
        } else if is_large {
            AgeLimits { refresh_after: USABLE_TIME_LARGE / 2, wait_after: Some(USABLE_TIME_LARGE) }
        } else {
            usable_for(USABLE_TIME)
        }
    }

    /// Returns the peers, refreshing the listing if necessary. The message is set if the list may be incomplete.
    pub(crate) async fn peers(self: &Arc<Self>) -> (Vec<Arc<Peer>>, Option<String>) {
        let mut late = None;
        let limit = self.dialer.config.timeout;
        let (age, AgeLimits { refresh_after, wait_after }) = {
            let known = self.known.lock();
            (known.listed.map(|listed| listed.elapsed()), self.age_limits(&known))
        };
        let has_reached = |threshold: Duration| age.is_none_or(|age| age >= threshold);
        if has_reached(refresh_after) {
            // A listing that is already running will do if it began recently enough.
            let refresh = tokio::spawn(Arc::clone(self).refresh(Instant::now().checked_sub(refresh_after)));
            if wait_after.is_some_and(has_reached) && timeout(limit, refresh).await.is_err() {
                late = Some(no_response(limit));
            }
        }
        let known = self.known.lock();
        // A listener without peers ignores errors, because it might only lack the permission to list announcements. If
        // the store itself is down, the query fails anyway when it reads the stored rows.
        let error = late.or_else(|| known.error.clone()).filter(|_| !self.is_alone(&known));
        let error = error.map(|why| format!("the listeners of the warehouse cannot be listed: {why}"));
        (known.peers.values().cloned().collect(), error)
    }

    /// Lists the announcements, unless a listing has begun since the given time.
    pub(crate) async fn refresh(self: Arc<Self>, since: Option<Instant>) {
        let _turn = self.refreshing.lock().await;
        if since.is_some_and(|since| self.known.lock().listed >= Some(since)) {
            return;
        }
        let started = Instant::now();
        self.known.lock().running = Some(started);
        let error = self.update(announcement::is_expired).await.err().map(|error| error.to_string());
        let mut known = self.known.lock();
        match &error {
            Some(error) => known.outage.fail(format_args!("cannot list `{ANNOUNCEMENTS}` of the warehouse: {error}")),
            None => known.outage.end(format_args!("`{ANNOUNCEMENTS}` of the warehouse can be listed again")),
        }
        known.listed = Some(started);
        known.error = error;
        known.running = None;
    }

    /// Lists the announcements, however long that takes and however old they are.
    pub(crate) async fn list_all(&self) -> std::io::Result<()> {
        self.update(|_| false).await
    }

    /// The peers as of the last listing.
    pub(crate) fn listed(&self) -> Vec<Arc<Peer>> {
        self.known.lock().peers.values().cloned().collect()
    }

    async fn update(&self, is_ignored: IsIgnored) -> std::io::Result<()> {
        let listed = self.store.objects.list(Some(&self.store.path(ANNOUNCEMENTS))).try_filter_map(|object| {
            let name = announcement::name_of(&self.store, &object).map(str::to_owned);
            let is_current = !is_ignored(announcement::written_at(&object));
            ready(Ok(name
                .filter(|name| is_current && self.own.as_ref().is_none_or(|own| own.name() != *name))
                .map(|name| (name, Some(object)))))
        });
        let mut listed: BTreeMap<String, Option<ObjectMeta>> = listed.try_collect().await?;
        for (name, peer) in &self.known.lock().peers {
            // Some file systems omit a file that is replaced during the listing, so if a known peer is missing from the
            // listing, try to read its announcement anyway.
            let object = listed.entry(name.clone()).or_default();
            if object.is_some() && *object == peer.object {
                listed.remove(name);
            }
        }
        // A query may be unable to wait for all reads. Read the newest announcements first, because they are the most
        // likely to belong to running listeners.
        let mut changed = Vec::from_iter(listed);
        changed.sort_by_key(|(_, object)| Reverse(object.as_ref().map_or(i64::MAX, announcement::written_at)));
        for some in changed.chunks(READS_BETWEEN_CHECKS) {
            let reads = stream::iter(some.to_vec());
            reads.for_each_concurrent(READS_AT_ONCE, |(name, object)| self.read(name, object, is_ignored)).await;
            let active = self.known.lock().peers.values().filter(|peer| peer.is_active(&self.dialer.config)).count();
            if active > LISTENERS_MAX {
                return Err(std::io::Error::other(format!("more than {LISTENERS_MAX} are running")));
            }
        }
        Ok(())
    }

    /// Reads one announcement again, without waiting for a listing. Returns `None` if the announcement is gone.
    pub(crate) async fn reread(&self, name: &str) -> Option<Arc<Peer>> {
        let _ = timeout(self.dialer.config.timeout, self.read(name.to_owned(), None, announcement::is_expired)).await;
        self.known.lock().peers.get(name).cloned()
    }

    /// Reads one announcement, and updates or removes the peer.
    ///
    /// `listed` is the object's metadata from the listing. Later listings are compared with it to detect a change. The
    /// metadata that comes with the object itself is less suitable, because it may differ from a listing's even if the
    /// object is unchanged.
    async fn read(&self, name: String, listed: Option<ObjectMeta>, is_ignored: IsIgnored) {
        let found = Announcement::read(&self.store, &name).await;
        let peers = &mut self.known.lock().peers;
        let previous = peers.get(&name).map(Arc::as_ref);
        let peer = match (found, listed) {
            (Ok((announcement, object)), listed) => {
                let mut peer = Peer::new(announcement, object, previous, &self.dialer);
                peer.object = listed.or(peer.object);
                Some(peer)
            }
            (Err(ReadError::Store(object_store::Error::NotFound { .. })), _) => None,
            // The store failed. Keep the known peer in two cases: no listing has shown a change (`listed` is `None`),
            // or the last call to the peer did not fail (`is_expected`), so its address is still right. Otherwise the
            // peer may have restarted at another address, so the next arm marks it as unreadable.
            (Err(ReadError::Store(_)), listed) if previous.is_some_and(|it| listed.is_none() || it.is_expected()) => {
                return;
            }
            (Err(error), listed) => {
                let object = listed.or_else(|| previous?.object.clone());
                object.map(|object| Peer::unreadable(name.clone(), object, &error))
            }
        };
        match peer.filter(|peer| !is_ignored(peer.announced_at)) {
            Some(peer) => peers.insert(name, Arc::new(peer)),
            None => peers.remove(&name),
        };
    }
}
