//! The routes on `listener.http` for *log shippers*, such as Fluent Bit, Vector and Promtail, and the code that
//! journals their requests.
//!
//! As at `/api/messages`, a successful response means that the accepted messages are journaled and synced.
//!
//! Each protocol supplies two steps. `unpack` decompresses the body, and `decode` adds its messages to a `Batch`, which
//! packs them into datagrams for the journal. Both steps work within a `Room`, the memory that is reserved for the
//! request.
//!
//! A request that repeats a recent one of the same sender is a retry, if its times or IDs rule out a second event.
mod elasticsearch;
pub(super) mod lines;
mod loki;

use super::body::{BODY_BYTES_MAX, Body};
use super::failure::{Failure, Unavailable};
use super::openapi::SHIPPERS_OPENAPI;
use super::peer::peer_of;
use super::submit::{Appended, BUSY_WAIT, Room, Submit, turns};
use crate::config::submit::SubmitConfig;
use crate::journal::record::code;
use crate::ledger::Totals;
use crate::pipeline::{Source, Trust};
use crate::retries::{Digest, Shipment};
use crate::undated::Protocol;
use axum::Router;
use axum::extract::Request;
use axum::routing::{any, get, post};
use metlog_shippers::{Batch, Decoded, Error, Rejection};
use std::cell::Cell;
use std::sync::Arc;

/// Copies of a message in memory: its datagram, its journal record and its row.
const COPIES: usize = 3;
/// The headers that tell apart the senders behind one address: a proxy's client, and Loki's tenant.
const SENDER_HEADERS: [&str; 2] = ["x-forwarded-for", "x-scope-orgid"];

/// The state that the handlers share: the way into the journal, and who may post.
#[derive(Debug, Clone)]
struct Intake {
    submit: Submit,
    config: Arc<SubmitConfig>,
}

/// This intake's routes.
pub(super) fn router(submit: Submit, config: Arc<SubmitConfig>) -> Router {
    let routes = [
        ("/loki/api/v1/push", post(loki::push)),
        // Vector checks this path before it sends to Loki.
        ("/ready", get(|| async { "ready\n" })),
        ("/elasticsearch", any(elasticsearch::respond)),
        ("/elasticsearch/", any(elasticsearch::respond)),
        ("/elasticsearch/{*rest}", any(elasticsearch::respond)),
    ];
    SHIPPERS_OPENAPI.register(Router::new(), Router::route, routes).with_state(Intake { submit, config })
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match error {
            Error::Unreadable(_) => Failure::Invalid(error.to_string()),
            Error::TooLarge => Failure::TooMany(error.to_string()),
            Error::Busy => Unavailable::Busy(BUSY_WAIT).into(),
        }
    }
}

impl Intake {
    /// Journals a request of the Loki or Elasticsearch protocol, and returns once it is on disk.
    async fn take<T: Send + 'static>(
        &self,
        request: Request,
        unpack: impl FnOnce(Body, &mut Room) -> Result<Vec<u8>, Failure> + Send + 'static,
        decode: impl FnOnce(&[u8], &mut Batch<'_>) -> Result<T, Error> + Send + 'static,
    ) -> Result<Journaled<T>, Failure> {
        // No shipper can sign messages, so a token replaces the signature, as it does at `/submit`.
        let trust = if self.config.tokens.is_empty() { Trust::Signature } else { Trust::Authorised };
        let decode = |body: Vec<u8>, batch: &mut Batch<'_>| decode(&body, batch);
        let journaled = journal(&self.submit, request, trust, unpack, decode).await?;
        if journaled.counts.rejected.contains_key("unsigned") { Err(Failure::Unsigned) } else { Ok(journaled) }
    }
}

/// The outcome of a request that is on disk.
struct Journaled<T> {
    /// The value that the request's decoder returned.
    response: T,
    /// The messages that the decoder rejected.
    rejected: Vec<Rejection>,
    /// The pipeline's counts for the other messages.
    counts: Totals,
}

/// Journals an authorised request, and returns once the request is on disk. `unpack` decompresses the body, and
/// `decode` parses the result.
async fn journal<T: Send + 'static>(
    submit: &Submit,
    request: Request,
    trust: Trust,
    unpack: impl FnOnce(Body, &mut Room) -> Result<Vec<u8>, Failure> + Send + 'static,
    decode: impl FnOnce(Vec<u8>, &mut Batch<'_>) -> Result<T, Error> + Send + 'static,
) -> Result<Journaled<T>, Failure> {
    let source = peer_of(&request);
    let sender = sender_of(&request);
    let target = request.uri().path_and_query().map(ToString::to_string).unwrap_or_default();

    // Fluent Bit's requests queue for memory, since it drops a chunk that is refused twice. `turn` is the request's
    // permit from that queue. A request whose body is slow to arrive gives up its turn, so as not to hold up the
    // others, and goes on reading.
    let turn = submit.turns.wait(&request).await;
    let mut reading = std::pin::pin!(Body::read(submit, request, BODY_BYTES_MAX));
    let (body, room) = match tokio::time::timeout(turns::ARRIVAL_MAX, &mut reading).await {
        Ok(read) => read?,
        Err(_) => {
            drop(turn);
            reading.await?
        }
    };
    let append = move |submit: &Submit, room: &mut Room| {
        let body = unpack(body, room)?;
        let shipment = Shipment { sender, request: Digest::from_shipper(sender, &target, &body) };
        decode_and_append(submit, room, body, source, trust, shipment, decode)
    };
    submit.run_and_confirm(room, append).await
}

/// The digest of who has sent a request. It leaves out the port, since a retry usually has a new connection.
fn sender_of(request: &Request) -> Digest {
    let mut sender = peer_of(request).map(|peer| peer.ip().to_canonical().to_string()).unwrap_or_default().into_bytes();
    for name in SENDER_HEADERS {
        sender.push(b'\n');
        sender.extend(request.headers().get(name).map(|value| value.as_bytes()).unwrap_or_default());
    }
    Digest::new(code::LOGS, &sender)
}

/// Decodes an unpacked body within the memory reservation `room`, and appends its messages to the journal. Blocking.
fn decode_and_append<T>(
    submit: &Submit,
    room: &mut Room,
    body: Vec<u8>,
    source: Source,
    trust: Trust,
    shipment: Shipment,
    decode: impl FnOnce(Vec<u8>, &mut Batch<'_>) -> Result<T, Error>,
) -> Result<Appended<Journaled<T>>, Failure> {
    let body_bytes = body.len();
    // The batch calls `reserve` with the size of its messages as it grows. The decoder only learns that `reserve`
    // returned false, so the reason is kept here for the response.
    let refusal = Cell::new(None);
    let mut reserve = |bytes: usize| match room.grow(body_bytes + COPIES * bytes) {
        Ok(()) => true,
        Err(failure) => {
            refusal.set(Some(failure));
            false
        }
    };
    let mut batch = Batch::new(crate::clock::wall(), &mut reserve);
    let response = decode(body, &mut batch).map_err(|error| refusal.take().unwrap_or_else(|| error.into()))?;
    // `undated` counts the messages that had no readable time, and `truncated` counts those that were cut short.
    let Decoded { datagrams, rejected, undated, truncated, is_unique } = batch.finish();
    room.charge(metlog_formats::streams::CODE, datagrams.iter().map(Vec::as_slice))?;
    Ok(submit.append_logs(&datagrams, source, trust, is_unique.then_some(shipment), |counts| {
        // Count rejections only after journaling, since a request that the journal refuses will be sent again.
        for Rejection { reason, count, sample } in &rejected {
            submit.ingest.reject(reason, *count, source, sample.as_bytes());
        }
        submit.ingest.undated.add(Protocol::Shipper, source, undated);
        if truncated > 0 {
            tracing::warn!("{truncated} lines of a log shipper were cut to the longest that a row holds");
        }
        Journaled { response, rejected, counts }
    })?)
}
