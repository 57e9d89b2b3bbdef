//! A gateway's routes on `listener.http`. The token is checked before any of the body is read.
//!
//! In a path, `name` is the host's configured name, and `id` identifies its data directory. The actions are:
//!
//! ```text
//! segment      store a segment of the host's journal
//! checkpoint   save how far the host has read its log files
//! checkpoints  return the latest checkpoints of the hosts with this name
//! claim        reserve the name for this data directory
//! report       store the host's status as its announcement, which servers read, and return any request for a flush
//! withdraw     delete the announcement of a name that the host no longer has
//! ```
use super::Gateway;
use super::memory::Room;
use super::refusal::Refusal;
use crate::config::submit::Denied;
use crate::intake::body::collect;
use axum::body::{Body, HttpBody};
use axum::extract::{Path, Request, State};
use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, HeaderValue};
use axum::routing::{get, post};
use axum::{Json, Router};
use metlog_model::object_path::is_listener_name;
use metlog_model::time::SECOND;
use metlog_net::BodyLimit;
use metlog_runtime::openapi::Description;
use metlog_sink::forward::protocol::{Checkpoint, Claim, Done, Withdraw};
use metlog_sink::parquet::{Host, Presence};
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::time::Duration;

/// The description of a gateway's routes.
pub const OPENAPI: Description = Description::new(include_str!("openapi.json"));

/// The maximum size of a JSON body. A host's report is stored as its announcement, and servers would not read a much
/// larger announcement.
const JSON_BYTES_MAX: usize = 8 << 10;
/// How long a check waits for the store. Hosts wait three seconds for the response.
const STORE_WAIT: Duration = Duration::from_secs(2);

pub(crate) fn router(gateway: Arc<Gateway>) -> Router {
    let routes =
        [("/api/forward/v1/{name}", get(check)), ("/api/forward/v1/{name}/{id}/{action}", post(handle_action))];
    OPENAPI.register(Router::new(), Router::route, routes).with_state(gateway)
}

/// Answers a host's start-up check: verifies the token, and returns the warehouse's IDs if they are known in time.
async fn check(
    State(gateway): State<Arc<Gateway>>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Json<Done>, Refusal> {
    if let Err(refusal) = authorize(&gateway, &name, &headers) {
        gateway.record_refusal(&name, &refusal);
        return Err(refusal);
    }
    let warehouse = match tokio::time::timeout(STORE_WAIT, gateway.relay.warehouse_ids()).await {
        Ok(Ok(ids)) => ids,
        Ok(Err(_)) | Err(_) => Default::default(),
    };
    Ok(Json(Done { warehouse, ..Done::default() }))
}

async fn handle_action(
    State(gateway): State<Arc<Gateway>>,
    Path((name, id, action)): Path<(String, String, String)>,
    request: Request,
) -> Result<Json<Done>, Refusal> {
    let done = perform(&gateway, &name, &id, &action, request).await;
    if let Err(refusal) = &done {
        gateway.record_refusal(&name, refusal);
    }
    done.map(Json)
}

/// Checks the token, and performs one action for the host with this name and ID.
async fn perform(
    gateway: &Arc<Gateway>,
    name: &str,
    id: &str,
    action: &str,
    request: Request,
) -> Result<Done, Refusal> {
    authorize(gateway, name, request.headers())?;
    let host = Host::new(name, id).ok_or_else(|| Refusal::damaged("the name or the ID is invalid"))?;
    // Do not time out a slow upload: the host would resend the same segment for ever, and no faster.
    if let Some(limit) = request.extensions().get::<BodyLimit>() {
        limit.only_stalling();
    }
    let (head, body) = request.into_parts();
    match action {
        "segment" => {
            let mut room = gateway.room();
            let envelope = read_envelope(body, &mut room).await?;
            // An upload may take any time, and the token may have been removed meanwhile.
            authorize(gateway, name, &head.headers)?;
            let key = Sha256::digest(head.headers.get(AUTHORIZATION).map_or(&[][..], HeaderValue::as_bytes)).into();
            let stored = Arc::clone(gateway).store(host, key, envelope, room).await?;
            return Ok(Done { stored, ..Done::default() });
        }
        "checkpoint" => {
            let Checkpoint { checkpoint } = read_json_up_to(body, Checkpoint::BYTES_MAX).await?;
            gateway.relay.save_checkpoint(&host, &checkpoint).await?;
        }
        "checkpoints" => {
            return Ok(Done { checkpoints: gateway.relay.checkpoints(&host).await?, ..Done::default() });
        }
        "claim" => gateway.relay.claim(&host, read_json::<Claim>(body).await?.stored).await?,
        "report" => {
            let presence: Presence = read_json(body).await?;
            gateway.admit(&host, &presence.listener).await?;
            gateway.relay.announce(&host, &presence).await?;
            return Ok(Done { flush: gateway.relay.flush_request().await, ..Done::default() });
        }
        "withdraw" => match read_json(body).await? {
            Withdraw { listener } if is_listener_name(&listener) => gateway.relay.withdraw(&host, &listener).await?,
            Withdraw { .. } => return Err(Refusal::damaged("the name is invalid")),
        },
        _ => return Err(Refusal::damaged("this gateway does not know the action")),
    }
    Ok(Done::default())
}

/// Checks that the request's token is valid for the host `name`. A gateway's tokens list the names of hosts where other
/// tokens list loggers, so `UnknownLogger` means that no token is for this name.
fn authorize(gateway: &Gateway, name: &str, headers: &HeaderMap) -> Result<(), Refusal> {
    gateway.tokens.lock().allow(name, headers, crate::clock::wall() / SECOND).map_err(|denied| match denied {
        Denied::WrongToken | Denied::WrongLogger => Refusal::OtherName(name.to_owned()),
        // Do not reveal to a client without a token which names have one.
        Denied::UnknownLogger => Refusal::Token(Denied::NoToken),
        denied => Refusal::Token(denied),
    })
}

async fn read_json<T: DeserializeOwned>(body: Body) -> Result<T, Refusal> {
    read_json_up_to(body, JSON_BYTES_MAX).await
}

async fn read_json_up_to<T: DeserializeOwned>(body: Body, bytes_max: usize) -> Result<T, Refusal> {
    let bytes = axum::body::to_bytes(body, bytes_max).await.map_err(Refusal::damaged)?;
    serde_json::from_slice(&bytes).map_err(Refusal::damaged)
}

/// Reads a body that holds a segment. Memory is reserved as the body arrives, and not by its announced length, so that
/// a host that stalls cannot lock out the others.
async fn read_envelope(body: Body, room: &mut Room) -> Result<Vec<u8>, Refusal> {
    let announced = body.size_hint().exact();
    room.check(announced.unwrap_or_default())?;
    let expected = announced.map_or(usize::MAX, |bytes| bytes as usize);
    collect(body, expected, |capacity| room.grow_to(capacity as u64), Refusal::damaged).await
}
