//! `POST /api/messages`: Metlog JSON over HTTP, for clients that want a response: one message, an array, or lines.
//! With the parameter `format`, the body is any other kind of log.
//!
//! 200 means that the accepted messages are journaled and synced: they survive a kill and a power cut, and are stored
//! once. The response says how many messages were accepted, and lists the rejected ones with their reasons.
use super::bagheera::{self, Repeats};
use super::body::{BODY_BYTES_MAX, Body, ITEMS_MAX, split_within};
use super::failure::{Failure, Reasons};
use super::peer::peer_of;
use super::remote_write::{self, ActiveSeries};
use super::response::{answer, own_refusal, refusal};
use super::shippers;
use super::submit::{Room, Submit};
use crate::clock::wall_seconds;
use crate::config::submit::SubmitConfig;
use crate::pipeline::Trust;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use metlog_formats::metlog_json;
use std::sync::Arc;

/// The error for MessagePack, which Fluent Bit sends by default.
const NO_MESSAGEPACK: &str = "MessagePack is not supported: send JSON or lines of text";
/// The error for an unknown path.
const NOT_FOUND: &str = "not found: send messages to /api/messages; /api at the web UI's address lists all paths";

/// This intake's routes.
pub(crate) fn router(submit: Submit, config: Arc<SubmitConfig>, series: Arc<ActiveSeries>, repeats: Repeats) -> Router {
    let methods = post(messages).fallback(|| async {
        let answer = refusal(StatusCode::METHOD_NOT_ALLOWED, "POST Metlog JSON: one message, an array, or lines");
        ([(header::ALLOW, "POST")], answer).into_response()
    });
    let samples = remote_write::methods(submit.clone(), Arc::clone(&config), series);
    super::openapi::MESSAGES
        .register(Router::new(), Router::route, [("/api/messages", methods), ("/api/v1/write", samples)])
        .with_state((submit.clone(), Arc::clone(&config)))
        .merge(shippers::router(submit.clone(), Arc::clone(&config)))
        .merge(bagheera::router(submit.clone(), config, repeats))
        .fallback(|request: Request| async move {
            submit.note_wrong_path(&request, NOT_FOUND);
            refusal(StatusCode::NOT_FOUND, NOT_FOUND)
        })
}

async fn messages(State((submit, config)): State<(Submit, Arc<SubmitConfig>)>, request: Request) -> Response {
    let taken = submit.attempt(Reasons::GENERAL, request, |request| take(&submit, &config, request)).await;
    taken.unwrap_or_else(own_refusal)
}

/// Journals a request's messages, and responds once they are on disk.
async fn take(submit: &Submit, config: &SubmitConfig, request: Request) -> Result<Response, Failure> {
    config.allow_any(request.headers(), wall_seconds())?;
    let options = shippers::lines::options(request.uri().query().unwrap_or_default())?;
    if request.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "application/msgpack") {
        return Err(Failure::Unsupported(NO_MESSAGEPACK));
    }
    if let Some(options) = options {
        return shippers::lines::respond(submit, request, options).await;
    }
    let source = peer_of(&request);
    let (body, room) = Body::read(submit, request, BODY_BYTES_MAX).await?;
    let append = move |submit: &Submit, room: &mut Room| {
        let text = body.into_text(room)?;
        let items = split_within(&text, ITEMS_MAX, room)?;
        room.charge(metlog_json::RECORD_CODE, items.iter().copied())?;
        Ok::<_, Failure>(submit.append_items(metlog_json::RECORD_CODE, items.into_iter(), source, Trust::Signature)?)
    };
    Ok(answer(&submit.run_and_confirm(room, append).await?))
}
