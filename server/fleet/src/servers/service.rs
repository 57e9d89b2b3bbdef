//! The receiving side of the calls between servers: verifies each signature, and passes the call to the [`Lender`].
//!
//! The borrower of a worker chooses the loan's ID, and sends its *terms*, which only the `Lender` interprets.
//!
//! | `POST` to | the body is | the response has |
//! |---|---|---|
//! | `/servers/status` | empty | a [`Status`] |
//! | `/servers/borrow/<loan>` | the terms | no bytes, and stays open until either side ends the loan |
//! | `/servers/call/<loan>` | a request for the loan's worker | the worker's reply |
use super::{MESSAGE_BYTES_MAX, Servers};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, stream};
use metlog_model::fleet::ServerWork;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::io;
use std::sync::Arc;

pub(super) const STATUS: &str = "/servers/status";
pub(super) const BORROW: &str = "/servers/borrow/";
pub(super) const CALL: &str = "/servers/call/";

/// The header with the body's SHA-256. The signature covers this header, so it can be verified before the body is read.
pub(super) const DIGEST: &str = "metlog-digest";

/// The part of a server that lends its workers to the queries of other servers.
pub trait Lender: Send + Sync {
    /// Reserves a worker at once, or refuses. The loan lasts until the returned future ends or is dropped.
    ///
    /// # Errors
    /// [`io::ErrorKind::ResourceBusy`] if the server has no worker or no memory to spare.
    fn lend(&self, loan: &str, terms: &[u8]) -> io::Result<BoxFuture<'static, ()>>;
    /// Passes a request to the worker that this server has lent under `loan`, and returns the worker's reply.
    fn call(&self, loan: &str, request: Bytes) -> BoxFuture<'static, io::Result<Bytes>>;
    /// The counts of distributed work since the server started.
    fn work(&self) -> ServerWork;
}

/// A server's reply when another server checks whether it can take work. Later releases may add fields, which readers
/// must ignore.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Status {
    pub(super) work: ServerWork,
    pub(super) problem: Option<String>,
}

pub(super) fn digest(body: &[u8]) -> String {
    hex::encode(Sha256::digest(body))
}

/// The text that a call's signature is made from.
pub(super) fn signed_text(server: &str, path: &str, digest: &str) -> String {
    format!("server {server}\n{path}\n{digest}")
}

pub(super) fn router(servers: Arc<Servers>) -> Router {
    Router::new().fallback(respond).with_state(servers)
}

async fn respond(State(servers): State<Arc<Servers>>, request: Request) -> Response {
    let path = request.uri().path().to_owned();
    let Some(body) = verified_body(&servers, request).await else {
        let why = "the call is not signed with this server's query.token (by default, fleet.token), \
                   or is meant for another process";
        return (StatusCode::UNAUTHORIZED, why).into_response();
    };
    match answer(&servers, &path, body).await {
        Ok(body) => body.into_response(),
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => StatusCode::TOO_MANY_REQUESTS.into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

async fn verified_body(servers: &Servers, request: Request) -> Option<Bytes> {
    let own = &servers.own.get()?.announcement;
    let (head, body) = request.into_parts();
    let expected = head.headers.get(DIGEST)?.to_str().ok()?;
    let signature = head.headers.get(header::AUTHORIZATION)?.as_bytes();
    let text = signed_text(&own.id, head.uri.path(), expected);
    if !servers.dialer.config.token.as_ref()?.is_signature(signature, own.address, text.as_bytes()) {
        return None;
    }
    to_bytes(body, MESSAGE_BYTES_MAX).await.ok().filter(|body| digest(body) == expected)
}

async fn answer(servers: &Servers, path: &str, body: Bytes) -> io::Result<Body> {
    let lender = &servers.own.get().ok_or(io::ErrorKind::NotFound)?.lender;
    if let Some(loan) = path.strip_prefix(CALL) {
        return Ok(lender.call(loan, body).await?.into());
    }
    if let Some(loan) = path.strip_prefix(BORROW) {
        // Hold this receiver until the loan ends: a stopping server waits until all receivers are dropped.
        let is_stopping = servers.is_stopping.subscribe();
        if *is_stopping.borrow() {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        let ended = lender.lend(loan, &body)?.map(|()| {
            drop(is_stopping);
            Ok::<_, io::Error>(Bytes::new())
        });
        return Ok(Body::from_stream(stream::once(ended)));
    }
    if path != STATUS {
        return Err(io::Error::other("it does not understand the request"));
    }
    Ok(serde_json::to_vec(&Status { work: lender.work(), problem: servers.own_problem() })?.into())
}
