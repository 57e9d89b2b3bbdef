//! `POST /loki/api/v1/push`: 204 once the entries are on disk, or 400 if any is rejected, which senders do not retry.
use super::Intake;
use crate::clock::wall_seconds;
use crate::intake::body::{BODY_BYTES_MAX, Body};
use crate::intake::failure::{Failure, Reasons};
use crate::intake::inflate::Encoding;
use crate::intake::response::refusal;
use crate::intake::submit::Room;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use metlog_shippers::loki;

const REASONS: Reasons = Reasons { unreadable: "loki_unreadable", ..Reasons::GENERAL };

pub(super) async fn push(State(intake): State<Intake>, request: Request) -> Result<Response, Failure> {
    intake.submit.attempt(REASONS, request, |request| serve(&intake, request)).await
}

async fn serve(intake: &Intake, request: Request) -> Result<Response, Failure> {
    intake.config.allow_any(request.headers(), wall_seconds())?;
    let kind = request.headers().get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    // Without a content type, the body is protobuf. Any unrelated type counts as JSON: senders of protobuf never
    // declare such a type, but curl does when it sends JSON.
    let is_json = kind.is_some_and(|kind| !kind.contains("proto") && !kind.contains("octet-stream"));
    let unpack = move |body: Body, room: &mut Room| {
        if is_json {
            body.into_text(room)
        } else if body.is_snappy() {
            body.into_bytes(room)
        } else {
            // Loki's protobuf is always compressed with Snappy, inside any encoding that the header names.
            Body::new(body.into_bytes(room)?, Encoding::Snappy, BODY_BYTES_MAX).into_bytes(room)
        }
    };
    let decode = if is_json { loki::read_json } else { loki::read_protobuf };
    let journaled = intake.take(request, unpack, decode).await?;
    Ok(match loki::describe(&journaled.rejected) {
        None => StatusCode::NO_CONTENT.into_response(),
        Some(message) => refusal(StatusCode::BAD_REQUEST, &message),
    })
}
