//! Everything below `/elasticsearch`, with responses and errors in the form that its clients expect.
use super::Intake;
use crate::intake::http::{BODY_BYTES_MAX, Body, Failed, retry_later};
use axum::Json;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use metlog_shippers::Batch;
use metlog_shippers::elasticsearch::{Call, call, error, read_bulk, read_document};
use percent_encoding::percent_decode_str;

const UNREADABLE: &str = "bulk_unreadable";
const UNSUPPORTED: &str = "this is metlog, which only takes documents here, at _bulk or INDEX/_doc; query it with SQL";

pub(super) async fn respond(State(intake): State<Intake>, request: Request) -> Response {
    let mut response = serve(&intake, request).await.unwrap_or_else(|failed| match failed {
        Failed::Unavailable(unavailable) => retry_later(unavailable),
        Failed::Permanent(status, message) => {
            let kind =
                if status == StatusCode::FORBIDDEN { "security_exception" } else { "illegal_argument_exception" };
            (status, Json(error(status.as_u16(), kind, &message))).into_response()
        }
    });
    // The official clients and Logstash refuse a response without it.
    response.headers_mut().insert("x-elastic-product", HeaderValue::from_static("Elasticsearch"));
    response
}

async fn serve(intake: &Intake, request: Request) -> Result<Response, Failed> {
    intake.allow(&request).map_err(|denied| Failed::Permanent(StatusCode::FORBIDDEN, denied.message().to_owned()))?;
    let parts = request.uri().path().split('/').filter(|part| !part.is_empty()).skip(1);
    let parts: Vec<String> = parts.map(|part| percent_decode_str(part).decode_utf8_lossy().into_owned()).collect();
    let path: Vec<&str> = parts.iter().map(String::as_str).collect();
    let call = call(request.method().as_str(), &path);
    match call {
        Call::Bulk { index } => {
            let index = index.to_owned();
            let decode = move |body: &[u8], batch: &mut Batch<'_>| read_bulk(body, &index, batch);
            let (body, _) = intake.take(request, UNREADABLE, Body::into_text, decode).await?;
            Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
        }
        Call::Document { index, id } => {
            let index = index.to_owned();
            let id = id.unwrap_or_default().to_owned();
            let decode = move |body: &[u8], batch: &mut Batch<'_>| read_document(body, &index, &id, batch);
            let ((status, body), _) = intake.take(request, UNREADABLE, Body::into_text, decode).await?;
            Ok((StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST), Json(body)).into_response())
        }
        Call::Fixed(body) => {
            // A sender that is still writing its template would not see the response.
            Body::read(&intake.submit, request, BODY_BYTES_MAX).await?;
            Ok(Json(body).into_response())
        }
        Call::Unsupported => Err(Failed::Permanent(StatusCode::BAD_REQUEST, UNSUPPORTED.to_owned())),
    }
}
