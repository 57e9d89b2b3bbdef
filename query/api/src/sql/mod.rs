//! The HTTP API for SQL. `POST /api/sql` takes a query in JSON, and `GET /api/sql?query=…` does the same for links. The
//! result has the format that `Accept` or `?format=` asks for. Errors are always JSON.
//!
//! A short result is complete before the first byte is sent, so that an error gets a status code. A longer result is
//! streamed. If the query then fails, the error is the last line, and the transfer is aborted so that the client can
//! tell that rows are missing. A result that would be [partial](crate::partial) is an error too, unless the request asks
//! for the rows at hand. Status 200 with a complete body therefore means the whole result.
mod frames;
mod negotiate;

use crate::partial::with_advice;
use axum::Router;
use axum::body::Bytes;
use axum::extract::rejection::{BytesRejection, QueryRejection};
use axum::extract::{DefaultBodyLimit, Query as Parsed, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Version, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::stream;
use metlog_engine::Pool;
use metlog_engine::output::{Format, is_partial_allowed, mark_partial};
use metlog_engine::{Query, Reply};
use metlog_read::error::{Error, ErrorKind};
use metlog_read::permissions::Permissions;
use metlog_runtime::openapi::Description;
use negotiate::{Form, negotiate};
use serde::Deserialize;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Maximum body size: the longest query with every byte escaped.
const BODY_BYTES_MAX: usize = 8 * metlog_engine::SQL_BYTES_MAX;

/// The `/api/sql` route.
pub fn router(pool: Arc<Pool>) -> Router {
    let methods = get(link).post(run).fallback(|| async {
        let error = Error::new(ErrorKind::Request, "POST a query: {\"query\": \"select 1\"}");
        (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "GET, HEAD, POST")], axum::Json(error.to_json()))
            .into_response()
    });
    let router = OPENAPI.register(Router::new(), Router::route, [("/api/sql", methods)]);
    router.layer(DefaultBodyLimit::max(BODY_BYTES_MAX)).with_state(pool)
}

/// The OpenAPI description of `/api/sql`.
pub const OPENAPI: Description = Description::new(include_str!("openapi.json"));

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    query: String,
    /// True if the caller takes the rows at hand when others cannot be read.
    partial: Option<bool>,
    /// The opposite of `partial`, over which it takes precedence.
    strict: Option<bool>,
}

/// The URL parameters.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Parameters {
    query: Option<String>,
    partial: Option<bool>,
    strict: Option<bool>,
    /// Takes precedence over `Accept`.
    format: Option<String>,
}

/// Handles a GET, which has the query in the URL. The response forbids caching, since the same link can give other rows
/// later.
async fn link(
    State(pool): State<Arc<Pool>>,
    permissions: Permissions,
    version: Version,
    headers: HeaderMap,
    parameters: Result<Parsed<Parameters>, QueryRejection>,
) -> Result<Response, ApiError> {
    let Parsed(parameters) = parameters.map_err(unreadable_address)?;
    let form = form(&parameters, &headers)?;
    let missing = || Error::new(ErrorKind::Request, "a query is required: /api/sql?query=select+1, or a POST");
    let Parameters { query, partial, strict, .. } = parameters;
    let request = Request { query: query.ok_or_else(missing)?, partial, strict };
    let mut response = answer(&pool, permissions, version, request, form).await?;
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

async fn run(
    State(pool): State<Arc<Pool>>,
    permissions: Permissions,
    version: Version,
    headers: HeaderMap,
    parameters: Result<Parsed<Parameters>, QueryRejection>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, ApiError> {
    let Parsed(parameters) = parameters.map_err(unreadable_address)?;
    let form = form(&parameters, &headers)?;
    if parameters.query.is_some() || parameters.strict.is_some() {
        return Err(Error::new(ErrorKind::Request, "a POST must have its query in the body, not in the URL").into());
    }
    let body = body.map_err(|rejection| {
        ApiError(rejection.status(), Error::new(ErrorKind::Request, format!("invalid body: {}", rejection.body_text())))
    })?;
    let request: Request = serde_json::from_slice(&body).map_err(|error| {
        Error::new(ErrorKind::Request, format!("the body is not {{\"query\": \"…\"}} in JSON: {error}"))
    })?;
    answer(&pool, permissions, version, request, form).await
}

fn form(parameters: &Parameters, headers: &HeaderMap) -> Result<Form, ApiError> {
    match &parameters.format {
        Some(name) => Ok(Form::of_name(name)?),
        None => negotiate(headers),
    }
}

fn unreadable_address(rejection: QueryRejection) -> ApiError {
    Error::new(ErrorKind::Request, format!("invalid URL: {}", rejection.body_text())).into()
}

async fn answer(
    pool: &Arc<Pool>,
    permissions: Permissions,
    version: Version,
    request: Request,
    form: Form,
) -> Result<Response, ApiError> {
    let wish = request.strict.or(request.partial.map(|is_allowed| !is_allowed));
    let is_strict = wish.unwrap_or(!is_partial_allowed());
    let advise = |error| if wish.is_none() && is_strict { with_advice(error, "add `partial=true`") } else { error };

    let Form::Plain(format) = form else {
        let mut query = Query::streamed(request.query, &permissions);
        query.is_strict = is_strict;
        return Ok(frames::respond(pool, query).await.map_err(advise)?);
    };
    // Before HTTP/1.1, a body of unknown length ends when the connection closes, so an aborted result would look
    // complete. Such a client therefore gets the result only once it is whole, and with its length.
    let is_whole = version < Version::HTTP_11;
    let reply = pool.submit(Query::new(request.query, permissions, format, is_strict, is_whole)).await;
    Ok(response(reply.map_err(advise)?, format))
}

fn response(reply: Reply, format: Format) -> Response {
    let length = reply.begin.length;
    let partial = reply.begin.partial.clone();
    let chunks = stream::unfold(Some(reply), |reply| async {
        let mut reply = reply?;
        match reply.chunks.recv().await {
            Some(chunk) => Some((Ok(Bytes::from(chunk)), Some(reply))),
            None if reply.is_complete.load(Ordering::Acquire) => None,
            None => Some((Err(reply.failure()), None)),
        }
    });
    let mut response =
        ([(header::CONTENT_TYPE, format.media_type())], super::responses::explained(chunks)).into_response();
    let headers = response.headers_mut();
    headers.extend(length.map(|length| (header::CONTENT_LENGTH, HeaderValue::from(length))));
    if let Some(reason) = partial {
        mark_partial(headers, &reason);
    }
    response
}

/// An error and its HTTP status.
struct ApiError(StatusCode, Error);

impl From<Error> for ApiError {
    fn from(error: Error) -> ApiError {
        let status = match error.kind {
            ErrorKind::Sql | ErrorKind::Request | ErrorKind::Limit => StatusCode::BAD_REQUEST,
            ErrorKind::ReadOnly | ErrorKind::Forbidden => StatusCode::FORBIDDEN,
            ErrorKind::Timeout => StatusCode::GATEWAY_TIMEOUT,
            ErrorKind::Storage => StatusCode::SERVICE_UNAVAILABLE,
            ErrorKind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        };
        ApiError(status, error)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.0, axum::Json(self.1.to_json())).into_response()
    }
}
