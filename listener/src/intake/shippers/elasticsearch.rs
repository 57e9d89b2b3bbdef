//! The Elasticsearch-compatible routes below `/elasticsearch`, with responses and errors in the form that Elasticsearch
//! clients expect.
use super::Intake;
use crate::clock::wall_seconds;
use crate::intake::body::{BODY_BYTES_MAX, Body};
use crate::intake::failure::{Failure, Reasons};
use crate::intake::submit::turns::is_fluent_bit;
use axum::Json;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use metlog_shippers::Batch;
use metlog_shippers::elasticsearch::{Call, Listing, call, error, read_bulk, read_document};
use percent_encoding::percent_decode_str;

const REASONS: Reasons = Reasons { unreadable: "bulk_unreadable", ..Reasons::GENERAL };
const UNSUPPORTED: &str = "this is metlog, which only takes documents here, at _bulk or INDEX/_doc; query it with SQL";

pub(super) async fn respond(State(intake): State<Intake>, request: Request) -> Response {
    let mut response = match intake.submit.attempt(REASONS, request, |request| serve(&intake, request)).await {
        Ok(response) => response,
        Err(failure) => error_response(&failure),
    };
    // The official clients and Logstash refuse a response without this header.
    response.headers_mut().insert("x-elastic-product", HeaderValue::from_static("Elasticsearch"));
    response
}

/// Words a failure as Elasticsearch would.
fn error_response(failure: &Failure) -> Response {
    let kind = match failure {
        Failure::Forbidden { .. } | Failure::Unsigned => "security_exception",
        Failure::Unavailable(_) | Failure::NotStoring | Failure::NotSynced => "es_rejected_execution_exception",
        _ => "illegal_argument_exception",
    };
    failure.respond_with(Json(error(failure.status().as_u16(), kind, &failure.to_string())).into_response())
}

async fn serve(intake: &Intake, request: Request) -> Result<Response, Failure> {
    intake.config.allow_any(request.headers(), wall_seconds())?;
    // The decoded parts of the path, after the leading `elasticsearch`.
    let parts = request.uri().path().split('/').filter(|part| !part.is_empty()).skip(1);
    let parts: Vec<String> = parts.map(|part| percent_decode_str(part).decode_utf8_lossy().into_owned()).collect();
    let path: Vec<&str> = parts.iter().map(String::as_str).collect();
    let call = call(request.method().as_str(), &path);
    match call {
        Call::Bulk { index } => {
            let index = index.to_owned();
            let listing = if is_fluent_bit(request.headers()) { Listing::Brief } else { Listing::Whole };
            let decode = move |body: &[u8], batch: &mut Batch<'_>| read_bulk(body, &index, listing, batch);
            let body = intake.take(request, Body::into_text, decode).await?.response;
            Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
        }
        Call::Document { index, id } => {
            let index = index.to_owned();
            let id = id.unwrap_or_default().to_owned();
            let decode = move |body: &[u8], batch: &mut Batch<'_>| read_document(body, &index, &id, batch);
            let (status, body) = intake.take(request, Body::into_text, decode).await?.response;
            Ok((StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST), Json(body)).into_response())
        }
        Call::Fixed(body) => {
            // Read the body first: a client that is still sending its template would not see the response.
            Body::read(&intake.submit, request, BODY_BYTES_MAX).await?;
            Ok(Json(body).into_response())
        }
        // A search, or a question about the cluster, has no data to lose, so it does not count as a refusal.
        Call::Unsupported => Ok(error_response(&Failure::Invalid(UNSUPPORTED.to_owned()))),
    }
}
