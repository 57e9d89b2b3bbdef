//! The calling side of the [protocol](super::service) between servers. Also tracks whether a server can be given work.
//!
//! Later calls reach a borrowed worker by the loan's ID. A *probe* is a periodic request for the server's status, and
//! only a server that has answered the last probe is given work.
use super::MESSAGE_BYTES_MAX;
use super::announcement::Announcement;
use super::service::{BORROW, CALL, DIGEST, STATUS, Status, digest, signed_text};
use crate::client::{Dialer, describe};
use crate::peer::no_response;
use crate::token::Token;
use crate::trust::{self, Trust};
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode, header};
use bytes::Bytes;
use metlog_model::fleet::ServerRow;
use metlog_runtime::boxed;
use parking_lot::Mutex;
use std::io;
use std::time::Duration;
use tokio::time::timeout;
use tonic::transport::Channel;
use tower::ServiceExt;

/// A call to a worker times out after this many times `fleet.timeout`, plus `CALL_MARGIN`.
const CALL_TIMEOUTS: u32 = 2;
/// The extra time for a call. A worker is meant to reply within half a second, but might have to be started first.
const CALL_MARGIN: Duration = Duration::from_secs(1);

/// The largest body that is read from a status reply or a refusal.
const TEXT_BYTES_MAX: usize = 16 << 10;

/// A client for one other server, with the result of the last probe.
pub struct Server {
    pub(super) announcement: Announcement,
    /// The channels to the server, or the reason why the server cannot be called.
    route: io::Result<Route>,
    has_other_build: bool,
    timeout: Duration,
    history: Mutex<History>,
}

struct Route {
    /// A separate channel for calls to workers. Those calls wait for rows, and would use up the requests that one
    /// connection allows.
    calls: Channel,
    others: Channel,
    token: Token,
}

#[derive(Default)]
struct History {
    /// The reply to the last successful probe.
    status: Option<Status>,
    /// Why the last probe failed.
    silence: Option<String>,
}

/// A worker that is borrowed from another server. Dropping this value ends the loan, and cancels the worker's remaining
/// work for the loan.
pub struct Borrowed {
    _open_response: Body,
}

impl Server {
    /// Creates a client from a server's announcement. `own` is this process's announcement, if this process is a server
    /// too.
    pub(super) fn new(announcement: Announcement, dialer: &Dialer, own: Option<&Announcement>) -> Server {
        let address = announcement.address;
        let trust = trust::judge(&dialer.config, address, announcement.host == *trust::HOST);
        let route = match (trust, dialer.config.token.clone()) {
            (Trust::Elsewhere, _) => Err(io::Error::other("its fleet.listen is the loopback address of another host")),
            (Trust::WithToken, Some(token)) => {
                Ok(Route { calls: dialer.channel(address), others: dialer.channel(address), token })
            }
            (_, None) => Err(io::Error::other("it cannot be called without fleet.token")),
            _ => Err(io::Error::other(format!("{} is not in fleet.networks", address.ip()))),
        };
        let has_other_build = own.is_some_and(|own| own.build != announcement.build);
        Server { announcement, route, has_other_build, timeout: dialer.config.timeout, history: Mutex::default() }
    }

    /// The ID of the server's process.
    pub fn id(&self) -> &str {
        &self.announcement.id
    }

    /// The server's configured name.
    pub fn name(&self) -> &str {
        &self.announcement.name
    }

    /// Borrows a worker under the ID `loan`. `terms` are opaque here: only the other server's [`Lender`](super::Lender)
    /// interprets them. Returns `None` if the server has no worker to spare, fails, or takes longer than `wait` or
    /// `fleet.timeout`.
    #[boxed]
    pub async fn borrow(&self, loan: &str, terms: Bytes, wait: Duration) -> Option<Borrowed> {
        let response = within(wait.min(self.timeout), self.post(&format!("{BORROW}{loan}"), terms)).await;
        Some(Borrowed { _open_response: response.ok()? })
    }

    /// Sends a request to the server's worker in a loan, and returns the reply.
    ///
    /// # Errors
    /// If the server or that worker does not reply in time.
    #[boxed]
    pub async fn call(&self, loan: &str, request: Bytes) -> io::Result<Bytes> {
        let limit = self.timeout * CALL_TIMEOUTS + CALL_MARGIN;
        within(limit, self.exchange(&format!("{CALL}{loan}"), request, MESSAGE_BYTES_MAX)).await
    }

    pub(super) async fn probe(&self) {
        let reply = within(self.timeout, self.exchange(STATUS, Bytes::new(), TEXT_BYTES_MAX)).await;
        let status = reply.and_then(|reply| Ok(serde_json::from_slice(&reply)?));
        let mut history = self.history.lock();
        history.silence = status.as_ref().err().map(io::Error::to_string);
        history.status = status.ok().or(history.status.take());
    }

    /// True if the server has replied to the last probe.
    pub(super) fn responds(&self) -> bool {
        let history = self.history.lock();
        history.status.is_some() && history.silence.is_none()
    }

    /// Returns the reason why the server gets no work now, if any.
    pub(super) fn problem(&self) -> Option<String> {
        let history = self.history.lock();
        if history.silence.is_some() {
            return history.silence.clone();
        }
        if self.has_other_build {
            return Some("it runs another build of metlog, or has other rules for services".to_owned());
        }
        match &history.status {
            Some(status) => status.problem.clone(),
            None => Some("it has not responded yet".to_owned()),
        }
    }

    pub(super) fn row(&self) -> ServerRow {
        let mut row = self.announcement.row();
        row.problem = self.problem();
        row.work = self.history.lock().status.as_ref().map(|status| status.work).unwrap_or_default();
        row
    }

    async fn exchange(&self, path: &str, body: Bytes, bytes_max: usize) -> io::Result<Bytes> {
        to_bytes(self.post(path, body).await?, bytes_max).await.map_err(one_line)
    }

    async fn post(&self, path: &str, body: Bytes) -> io::Result<Body> {
        let Route { calls, others, token } = self.route.as_ref().map_err(|why| io::Error::other(why.to_string()))?;
        let digest = digest(&body);
        let signature = token.sign(self.announcement.address, signed_text(self.id(), path, &digest).as_bytes());
        let signature = signature.ok_or_else(|| io::Error::other("the call cannot be signed"))?;
        let request =
            Request::post(path).header(DIGEST, digest).header(header::AUTHORIZATION, signature.as_encoded_bytes());
        let request = request.body(tonic::body::Body::new(Body::from(body))).map_err(one_line)?;
        let channel = if path.starts_with(CALL) { calls } else { others };
        let response = channel.clone().oneshot(request).await.map_err(one_line)?.map(Body::new);
        match response.status() {
            StatusCode::OK => Ok(response.into_body()),
            _ => {
                let why = to_bytes(response.into_body(), TEXT_BYTES_MAX).await.map_err(one_line)?;
                Err(one_line(io::Error::other(String::from_utf8_lossy(&why))))
            }
        }
    }
}

fn one_line(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::other(describe(&tonic::Status::from_error(Box::new(error))))
}

pub(super) async fn within<T>(limit: Duration, request: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(limit, request).await.map_err(|_| io::Error::other(no_response(limit)))?
}
