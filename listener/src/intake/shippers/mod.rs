//! The routes for log shippers on `listener.http`, and the way of their requests into the journal.
//!
//! Success means what it does at `/api/messages`: the accepted messages are journaled and synced.
mod elasticsearch;
mod loki;

use super::bagheera::now_seconds;
use super::http::{BODY_BYTES_MAX, Body, Failed, peer_of};
use super::openapi::SHIPPERS_OPENAPI;
use super::submit::{BUSY_WAIT, Room, Submit, Unavailable};
use crate::config::submit::{Denied, SubmitConfig};
use crate::pipeline::Trust;
use crate::undated::Protocol;
use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::routing::{any, get, post};
use metlog_shippers::{Batch, Decoded, Error, Rejection};
use std::cell::Cell;
use std::sync::Arc;

/// Copies of a message in memory: its datagram, its journal record and its row.
const COPIES: usize = 3;
/// The reason in the ledger for a request that is past a limit.
const TOO_LONG: &str = "request_too_long";
const UNSIGNED: &str = "`listener.keys` admits only signed messages: use a token of [listener.submit]";

#[derive(Debug, Clone)]
struct Intake {
    submit: Submit,
    config: Arc<SubmitConfig>,
}

/// This intake's routes.
pub fn router(submit: Submit, config: Arc<SubmitConfig>) -> Router {
    let routes = [
        ("/loki/api/v1/push", post(loki::push)),
        // Vector asks before it sends to Loki.
        ("/ready", get(|| async { "ready\n" })),
        ("/elasticsearch", any(elasticsearch::respond)),
        ("/elasticsearch/", any(elasticsearch::respond)),
        ("/elasticsearch/{*rest}", any(elasticsearch::respond)),
    ];
    SHIPPERS_OPENAPI.register(Router::new(), Router::route, routes).with_state(Intake { submit, config })
}

impl From<Error> for Failed {
    fn from(error: Error) -> Failed {
        match error {
            Error::Unreadable(_) => Failed::Permanent(StatusCode::BAD_REQUEST, error.to_string()),
            Error::TooLarge => Failed::Permanent(StatusCode::PAYLOAD_TOO_LARGE, error.to_string()),
            Error::Busy => Unavailable::Busy(BUSY_WAIT).into(),
        }
    }
}

impl Intake {
    fn allow(&self, request: &Request) -> Result<(), Denied> {
        self.config.allow_any(request.headers(), now_seconds())
    }

    /// Journals an allowed request, and returns once it is on disk. `unpack` decompresses its body, and `decode` reads
    /// that. If either fails, the ledger counts one message as `unreadable`.
    async fn take<T: Send + 'static>(
        &self,
        request: Request,
        unreadable: &'static str,
        unpack: impl FnOnce(Body, &mut Room) -> Result<Vec<u8>, Failed> + Send + 'static,
        decode: impl FnOnce(&[u8], &mut Batch<'_>) -> Result<T, Error> + Send + 'static,
    ) -> Result<(T, Vec<Rejection>), Failed> {
        let source = peer_of(&request);
        // No shipper can sign, so a token stands in for a key, as it does at `/submit`.
        let trust = if self.config.tokens.is_empty() { Trust::Signature } else { Trust::Authorised };
        let submitted = async {
            let (body, room) = Body::read(&self.submit, request, BODY_BYTES_MAX).await?;
            let journal = move |submit: &Submit, room: &mut Room| {
                let body = unpack(body, room)?;
                let refusal = Cell::new(None);
                let mut reserve = |bytes: usize| {
                    room.reach(body.len() + COPIES * bytes).map_err(|why| refusal.set(Some(why))).is_ok()
                };
                let mut batch = Batch::new(crate::clock::wall(), &mut reserve);
                let response = decode(&body, &mut batch)
                    .map_err(|error| refusal.get().map_or_else(|| error.into(), Failed::from))?;
                let Decoded { datagrams, rejected, undated, truncated } = batch.finish();
                drop(body);
                Ok::<_, Failed>(submit.journal_logs(&datagrams, source, trust, |counts| {
                    // Only now, since a request that the journal refuses comes again.
                    for Rejection { reason, count, sample } in &rejected {
                        submit.ingest.reject(reason, *count, source, sample.as_bytes());
                    }
                    submit.ingest.undated.add(Protocol::Shipper, source, undated);
                    if truncated > 0 {
                        tracing::warn!("{truncated} lines of a log shipper were cut to the longest that a row holds");
                    }
                    (!counts.rejected.contains_key("unsigned")).then_some((response, rejected))
                })?)
            };
            self.submit.submit_with(room, journal).await
        };
        let outcome = submitted.await;
        if let Err(Failed::Permanent(status, message)) = &outcome {
            let reason = if *status == StatusCode::PAYLOAD_TOO_LARGE { TOO_LONG } else { unreadable };
            self.submit.refuse(reason, source, message.as_bytes());
        }
        outcome?.ok_or_else(|| Failed::Permanent(StatusCode::FORBIDDEN, UNSIGNED.to_owned()))
    }
}
