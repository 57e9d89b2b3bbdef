//! Tracks one peer.
//!
//! Queries call a peer for its unstored rows, and mark their result as partial if those may be missing. The peer's
//! state follows from the outcome of the last call, and from its last announcement.
//!
//! | state | meaning | makes results partial |
//! |---|---|---|
//! | `Up` | responded to the call | no |
//! | `Stopped` | stopped after storing everything | no |
//! | `Isolated` | runs, but cannot be called from here, so only its stored rows are visible | no |
//! | `Down` | may hold rows, but does not respond or has an unusable announcement | yes |
//! | `Gone` | is *silent*: has not been heard from for longer than the setting `gone_after` | no |
use crate::announcement::{Announcement, ReadError, now};
use crate::client::{Client, Dialer, describe};
use crate::config::Config;
use crate::gone_hosts::RESTART_MICROS;
use crate::profile::Profile;
use crate::progress::{self, Progress};
use crate::protocol::{Call, Summary};
use crate::trust::{HOST, Trust};
use arrow_flight::FlightData;
use metlog_model::fleet::{ListenerRow, Report, State};
use metlog_read::Permissions;
use metlog_store::flush::{FlushStatus, Remains};
use object_store::ObjectMeta;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tonic::{Code, Status, Streaming};

/// If a peer is silent, or its last call timed out, it is unlikely to respond. The wait for it is then the timeout
/// divided by this number. After the shorter wait, the call continues in the background.
const SHORT_WAIT_DIVISOR: u32 = 8;
/// How often a peer that is gone is called again.
const PROBE_INTERVAL: Duration = Duration::from_secs(60);

/// A listener as of one announcement.
pub(crate) struct Peer {
    pub(crate) name: String,
    /// The metadata that identifies this version of the announcement; `None` if the announcement must be read again.
    pub(crate) object: Option<ObjectMeta>,
    /// When the announcement was written, in µs.
    pub(crate) announced_at: i64,
    announcement: Option<Announcement>,
    route: Route,
    /// Up to what time the peer's rows are stored. Kept only for a forwarding host, which cannot be called.
    progress: Progress,
}

/// Whether and how the peer can be called.
#[derive(Clone)]
enum Route {
    Call(Arc<Link>),
    /// The peer has no port, or its address is the loopback address of another host.
    Isolated,
    /// The peer stopped after storing everything.
    Stopped,
    /// The peer may hold rows, but cannot be called, for this reason.
    Blocked(String),
}

/// The client and the call history of one peer process, which outlive the process's individual announcements.
struct Link {
    client: Client,
    history: Mutex<History>,
}

#[derive(Default)]
struct History {
    /// The time of the peer's last response in µs, and the report in that response.
    response: Option<(i64, Report)>,
    /// Set if the last call failed.
    failure: Option<Failure>,
}

struct Failure {
    at: Instant,
    why: String,
    is_timeout: bool,
    /// Whether the listener refuses all peers, because it lacks `fleet.token`, the secret that authenticates calls.
    is_closed: bool,
    /// Whether the listener has responded, but does not accept this caller's credentials.
    is_unauthenticated: bool,
}

/// A response: the summary from the first message, and the stream of the remaining messages.
pub(crate) struct Reply {
    pub(crate) summary: Summary,
    pub(crate) rest: Streaming<FlightData>,
}

impl Peer {
    /// Creates a peer from an announcement. If `previous` is the same process, its connections and history are kept.
    pub(crate) fn new(
        announcement: Announcement,
        object: ObjectMeta,
        previous: Option<&Peer>,
        dialer: &Dialer,
    ) -> Peer {
        let is_same = |old: &Announcement| {
            (&old.instance, old.address, &old.host)
                == (&announcement.instance, announcement.address, &announcement.host)
        };
        let route = match previous.filter(|previous| previous.announcement.as_ref().is_some_and(is_same)) {
            _ if announcement.stopped && announcement.report.ledger.held == 0 => Route::Stopped,
            _ if announcement.stopped => Route::Blocked("it stopped before it had stored everything".to_owned()),
            _ if announcement.address.port() == 0 => Route::Isolated,
            Some(Peer { route: route @ Route::Call(_), .. }) => route.clone(),
            _ => match dialer.client(&announcement) {
                Ok(client) => Route::Call(Arc::new(Link { client, history: Mutex::default() })),
                Err(Trust::Elsewhere) => Route::Isolated,
                Err(_) => Route::Blocked(format!("{} is not in fleet.networks", announcement.address.ip())),
            },
        };
        let name = announcement.name.clone();
        let announced_at = crate::announcement::written_at(&object);
        let mut progress = previous.map(|previous| previous.progress.clone()).unwrap_or_default();
        if announcement.overdue_seconds.is_some() {
            progress.advance(announced_at, &announcement.report);
        }
        Peer { name, object: Some(object), announced_at, announcement: Some(announcement), route, progress }
    }

    /// Creates a peer whose announcement could not be read, so that only the name is known.
    pub(crate) fn unreadable(name: String, object: ObjectMeta, error: &ReadError) -> Peer {
        let route = Route::Blocked(format!("its announcement cannot be read: {error}"));
        let announced_at = crate::announcement::written_at(&object);
        let object = (!matches!(error, ReadError::Store(_))).then_some(object);
        Peer { name, object, announced_at, announcement: None, route, progress: Progress::default() }
    }

    /// Whether the peer may hold unstored rows from the time `latest` or earlier.
    pub(crate) fn may_hold(&self, latest: i64) -> bool {
        self.announcement.as_ref().is_none_or(|announcement| announcement.oldest <= latest)
    }

    /// True if the peer stopped after storing everything.
    pub(crate) fn has_stopped(&self) -> bool {
        matches!(self.route, Route::Stopped)
    }

    /// True if the peer may be running although it has not responded: it has announced no stop, and it is on another
    /// host or has refused the call.
    pub(crate) fn may_run_unheard(&self) -> bool {
        let has_refused =
            |link: &Arc<Link>| link.history.lock().failure.as_ref().is_some_and(|it| it.is_unauthenticated);
        self.announcement
            .as_ref()
            .is_some_and(|it| !it.stopped && (it.host != *HOST || self.link().is_some_and(has_refused)))
    }

    /// True unless the peer has stopped or is gone.
    pub(crate) fn is_active(&self, config: &Config) -> bool {
        !self.has_stopped() && !self.is_silent(config)
    }

    /// Returns the time up to which an isolated peer has stored its rows. Queries see such a peer's rows only once they
    /// are stored, so results for later times may still change. A peer that is down has no such time, and makes results
    /// partial instead.
    pub(crate) fn stored_until(&self, config: &Config) -> Option<i64> {
        if !matches!(self.route, Route::Isolated) || self.is_silent(config) {
            return None;
        }
        let report = &self.announcement.as_ref()?.report;
        match self.behind() {
            Some((seconds, allowed)) => self.progress.stored_until.filter(|_| seconds <= allowed),
            // This peer is not a forwarding host. It rewrites its announcement soon after its report changes, so even
            // an old report is probably still true. Therefore estimate from the present time rather than from the
            // announcement's.
            None => (report.ledger.held > 0).then(|| progress::estimate(now(), report)),
        }
    }

    pub(crate) fn stored_segment(&self) -> Option<u64> {
        self.announcement.as_ref()?.report.stored_segment
    }

    pub(crate) fn profile(&self) -> Option<&Profile> {
        self.announcement.as_ref()?.profile.as_ref()
    }

    /// Returns when the peer gives up [its host name](crate::gone_hosts), in µs, or `None` if it appears to run.
    pub(crate) fn gone_at(&self, config: &Config) -> Option<i64> {
        let announcement = self.announcement.as_ref()?;
        let written_at = announcement.written_at.unwrap_or(self.announced_at);
        if announcement.stopped {
            return Some(written_at.saturating_add(RESTART_MICROS));
        }

        let has_failed = self.link().is_some() && self.outage(config).is_some();
        let responded = self.link().and_then(|link| Some(link.history.lock().response.as_ref()?.0));
        let last_heard = responded.map_or(written_at, |at| at.max(written_at));
        (has_failed || self.is_silent(config)).then(|| last_heard.saturating_add(config.gone_after.as_micros() as i64))
    }

    pub(crate) fn flush_status(&self) -> Option<&FlushStatus> {
        self.announcement.as_ref()?.flush.as_ref()
    }

    pub(crate) fn remains(&self) -> Remains {
        self.announcement.as_ref().map(Announcement::remains).unwrap_or_default()
    }

    /// Why the peer appears not to be working. That this caller may not call it is no such reason.
    pub(crate) fn outage(&self, config: &Config) -> Option<String> {
        let is_out = match &self.route {
            Route::Call(link) => link.history.lock().failure.as_ref().is_some_and(|it| !it.is_unauthenticated),
            Route::Blocked(_) => self.announcement.as_ref().is_none_or(|announcement| announcement.stopped),
            Route::Isolated | Route::Stopped => true,
        };
        match self.row(false, config) {
            ListenerRow { state: State::Gone, .. } => Some("it is gone".to_owned()),
            ListenerRow { problem, .. } => problem.filter(|_| is_out),
        }
    }

    pub(crate) fn client(&self) -> Option<&Client> {
        self.link().map(|link| &link.client)
    }

    fn link(&self) -> Option<&Arc<Link>> {
        if let Route::Call(link) = &self.route { Some(link) } else { None }
    }

    /// True if a response can be expected: the peer can be called, and the last call did not fail.
    pub(crate) fn is_expected(&self) -> bool {
        self.link().is_some_and(|link| link.history.lock().failure.is_none())
    }

    /// True if the last call timed out.
    pub(crate) fn is_slow(&self) -> bool {
        self.link().is_some_and(|link| link.history.lock().failure.as_ref().is_some_and(|failure| failure.is_timeout))
    }

    /// True if the peer has neither responded nor announced itself for `gone_after`, or is a forwarding host that is
    /// that far behind.
    fn is_silent(&self, config: &Config) -> bool {
        let responded = self.link().and_then(|link| Some(link.history.lock().response.as_ref()?.0));
        let last = responded.map_or(self.announced_at, |at| at.max(self.announced_at));
        u128::try_from(now().saturating_sub(last)).is_ok_and(|silence| silence > config.gone_after.as_micros())
            || self.behind().is_some_and(|(seconds, _)| seconds > config.gone_after.as_secs_f64())
    }

    /// For a forwarding host, returns how many seconds it is behind with storing its rows, and how many are allowed.
    /// The host is behind by the lag that it last reported, plus the age of that report. Returns `None` for any other
    /// peer.
    fn behind(&self) -> Option<(f64, f64)> {
        let announcement = self.announcement.as_ref()?;
        let silence = now().saturating_sub(self.announced_at) as f64 / 1e6;
        Some((silence + announcement.report.lag_seconds, announcement.overdue_seconds?.into()))
    }

    /// Calls the peer. Returns `None` if no response comes in time. A peer that is silent, or timed out last time, gets
    /// a shorter wait. A silent peer whose last call failed is called only once per `PROBE_INTERVAL`, and is not waited
    /// for.
    pub(crate) async fn call(&self, call: &Call, permissions: &Permissions, config: &Config) -> Option<Reply> {
        let link = self.link()?;
        let is_silent = self.is_silent(config);
        let wait_max = match &mut link.history.lock().failure {
            Some(failure) if is_silent && failure.at.elapsed() < PROBE_INTERVAL => return None,
            Some(failure) if is_silent => {
                failure.at = Instant::now();
                Duration::ZERO
            }
            Some(Failure { is_timeout: true, .. }) => config.timeout / SHORT_WAIT_DIVISOR,
            None if is_silent => config.timeout / SHORT_WAIT_DIVISOR,
            // No extra limit is needed, because `attempt` applies the timeout.
            _ => Duration::MAX,
        };
        let attempt = tokio::spawn(Arc::clone(link).attempt(call.clone(), permissions.clone(), config.timeout));
        timeout(wait_max, attempt).await.ok()?.ok()?
    }

    /// Returns the peer's row in the fleet's status. `has_responded` is the outcome of the call that was just made.
    pub(crate) fn row(&self, has_responded: bool, config: &Config) -> ListenerRow {
        let (state, problem) = match &self.route {
            _ if has_responded => (State::Up, None),
            Route::Stopped => (State::Stopped, None),
            _ if self.is_silent(config) => (State::Gone, None),
            Route::Isolated if self.behind().is_some_and(|(seconds, allowed)| seconds > allowed) => {
                (State::Down, Some("its segments or reports are not reaching the warehouse".to_owned()))
            }
            Route::Isolated => (State::Isolated, None),
            Route::Blocked(why) => (State::Down, Some(why.clone())),
            Route::Call(link) => match &link.history.lock().failure {
                // A listener without a fleet token has opted out, and must not make every result partial.
                Some(Failure { is_closed: true, .. }) => (State::Isolated, None),
                Some(Failure { why, .. }) => (State::Down, Some(why.clone())),
                None => (State::Down, Some("no response".to_owned())),
            },
        };
        let response = self.link().and_then(|link| link.history.lock().response.clone());
        let announced =
            || (self.announced_at, self.announcement.as_ref().map(|it| it.report.clone()).unwrap_or_default());
        let (last_contact, report) =
            response.filter(|(at, _)| has_responded || *at >= self.announced_at).unwrap_or_else(announced);
        let address =
            self.announcement.as_ref().filter(|it| it.overdue_seconds.is_none()).map(|it| it.address.to_string());
        ListenerRow { name: self.name.clone(), state, address, last_contact, problem, report }
    }
}

impl Link {
    async fn attempt(self: Arc<Self>, call: Call, permissions: Permissions, limit: Duration) -> Option<Reply> {
        let started = Instant::now();
        let (why, is_closed, is_unauthenticated) = match timeout(limit, self.start(call, &permissions)).await {
            Ok(Ok(reply)) => {
                *self.history.lock() = History { response: Some((now(), reply.summary.report.clone())), failure: None };
                return Some(reply);
            }
            // Every refusal has the same status code, so the message's text is part of the protocol.
            Ok(Err(status)) => {
                (describe(&status), status.message() == crate::service::CLOSED, status.code() == Code::Unauthenticated)
            }
            Err(_) => (no_response(limit), false, false),
        };
        // Judge by the elapsed time, because a timeout while connecting arrives as an ordinary error.
        let is_timeout = started.elapsed() > limit / 2;
        self.history.lock().failure =
            Some(Failure { at: Instant::now(), why, is_timeout, is_closed, is_unauthenticated });
        None
    }

    async fn start(&self, call: Call, permissions: &Permissions) -> Result<Reply, Status> {
        let mut rest = self.client.call(call, permissions).await?;
        let first = rest.message().await?.unwrap_or_default();
        let summary = serde_json::from_slice(&first.app_metadata);
        Ok(Reply { summary: summary.map_err(|error| Status::unknown(format!("invalid response: {error}")))?, rest })
    }
}

pub(crate) fn no_response(limit: Duration) -> String {
    format!("no response within {limit:?}")
}
