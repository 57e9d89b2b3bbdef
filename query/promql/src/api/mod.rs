//! Prometheus's HTTP API, below `/prometheus`: queries, labels, metadata, and what Grafana's data source probes.
//!
//! For queries and lookups, the server only reads the parameters and forwards the result of a query worker, the
//! separate process that evaluates the request. The routes for status and exemplars give fixed answers.
mod parameters;

use crate::request::{Evaluation, Request};
use arrow::array::AsArray;
use axum::Router;
use axum::body::Bytes;
use axum::extract::rejection::PathRejection;
use axum::extract::{DefaultBodyLimit, FromRequest, FromRequestParts, Path};
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use metlog_engine::output::{Format, MaybePartial, Writer};
use metlog_engine::{Batches, Error, ErrorKind, Permissions, Pool, Query, SQL_BYTES_MAX};
use metlog_runtime::openapi::Description;
use parameters::Parameters;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// The Prometheus release whose language and API are implemented. Clients enable features based on this version.
const PROMETHEUS_VERSION: &str = "3.14.0";

/// Maximum size of a form: the longest expression with every byte escaped, and the other parameters.
const BODY_BYTES_MAX: usize = 4 * SQL_BYTES_MAX;

/// The OpenAPI description of the routes.
pub const OPENAPI: Description = Description::new(include_str!("openapi.json"));

/// Returns the routes of Prometheus's API. The pool's workers must run [`crate::evaluate`].
pub fn router(pool: Arc<Pool>) -> Router {
    let routes = [
        ("/prometheus/", get(build_info)),
        ("/prometheus/-/healthy", get(ready)),
        ("/prometheus/-/ready", get(ready)),
        ("/prometheus/api/v1/query", get(instant).post(instant)),
        ("/prometheus/api/v1/query_range", get(range).post(range)),
        ("/prometheus/api/v1/series", get(series).post(series)),
        ("/prometheus/api/v1/labels", get(label_names).post(label_names)),
        ("/prometheus/api/v1/label/{name}/values", get(label_values)),
        ("/prometheus/api/v1/metadata", get(metadata)),
        ("/prometheus/api/v1/status/buildinfo", get(build_info)),
        ("/prometheus/api/v1/status/config", get(configuration)),
        ("/prometheus/api/v1/query_exemplars", get(exemplars).post(exemplars)),
    ];
    let routes = OPENAPI.register(Router::new(), Router::route, routes).layer(DefaultBodyLimit::max(BODY_BYTES_MAX));
    routes.with_state(pool)
}

/// An HTTP request that a query worker will answer.
struct Call {
    pool: Arc<Pool>,
    permissions: Permissions,
    parameters: Parameters,
    /// True if the client accepts the result as an Arrow table, as `metlog query` does.
    wants_rows: bool,
}

impl FromRequest<Arc<Pool>> for Call {
    type Rejection = Response;

    async fn from_request(request: axum::extract::Request, pool: &Arc<Pool>) -> Result<Call, Response> {
        let (mut parts, body) = request.into_parts();
        let permissions = Permissions::from_request_parts(&mut parts, pool).await?;
        let wants_rows = parts.headers.get(header::ACCEPT).is_some_and(|accept| accept == Format::Arrow.media_type());
        let query = parts.uri.query().unwrap_or_default().to_owned();
        let has_form = parts.method == Method::POST;
        let form =
            Bytes::from_request(axum::extract::Request::from_parts(parts, body), pool).await.map_err(|rejection| {
                ApiError(Error::new(ErrorKind::Request, format!("invalid form: {}", rejection.body_text())))
                    .into_response()
            })?;
        let parameters = Parameters::new(if has_form { &form } else { &[] }, &query);
        Ok(Call { pool: Arc::clone(pool), permissions, parameters, wants_rows })
    }
}

impl Call {
    /// Runs the request in a worker. If some of the data could not be read, the result is *partial*, which is an error
    /// if the request has `strict=true`.
    async fn run(&self, request: Request) -> Result<Batches, Error> {
        let running = self.pool.query(Query::batches(request.encode(), &self.permissions).for_evaluator());
        let result = match self.parameters.duration("timeout")?.filter(|timeout| *timeout > 0) {
            Some(timeout) => {
                let timeout = Duration::from_millis(timeout.unsigned_abs());
                let late = |_| Error::new(ErrorKind::Timeout, format!("the query timed out after {timeout:?}"));
                tokio::time::timeout(timeout, running).await.map_err(late)??
            }
            None => running.await?,
        };
        match self.parameters.get("strict") {
            Some("true") => result.complete(),
            // The callback can ignore the reason for a partial result: callers read it from `Batches::partial`.
            None | Some("false") => Ok(result.report(|_| ())),
            Some(_) => Err(Error::new(ErrorKind::Request, "invalid parameter \"strict\": must be true or false")),
        }
    }

    async fn json(&self, request: Request) -> Result<Response, ApiError> {
        let result = self.run(request).await?;
        let body =
            result.batches.first().and_then(|batch| batch.columns().first()?.as_string_opt::<i32>()?.iter().next()?);
        let body = body.ok_or_else(|| Error::new(ErrorKind::Internal, "the worker sent no response"))?;
        let response = ([(header::CONTENT_TYPE, "application/json")], body.to_owned());
        Ok(MaybePartial::new(response, result.partial).into_response())
    }

    async fn evaluate(&self, evaluation: Evaluation) -> Result<Response, ApiError> {
        if !self.wants_rows {
            return self.json(Request::Query(evaluation)).await;
        }
        let Batches { schema, batches, partial } = self.run(Request::Rows(evaluation)).await?;
        let body = Writer::new(Format::Arrow, &schema, Vec::new()).and_then(|mut writer| {
            batches.iter().try_for_each(|batch| writer.write(batch))?;
            writer.finish()
        });
        let body = body.map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))?;
        Ok(MaybePartial::new(([(header::CONTENT_TYPE, Format::Arrow.media_type())], body), partial).into_response())
    }
}

async fn instant(call: Call) -> Result<Response, ApiError> {
    call.evaluate(call.parameters.instant()?).await
}

async fn range(call: Call) -> Result<Response, ApiError> {
    call.evaluate(call.parameters.range()?).await
}

async fn series(call: Call) -> Result<Response, ApiError> {
    call.json(Request::Series(call.parameters.lookup(true)?)).await
}

async fn label_names(call: Call) -> Result<Response, ApiError> {
    call.json(Request::LabelNames(call.parameters.lookup(false)?)).await
}

async fn label_values(name: Result<Path<String>, PathRejection>, call: Call) -> Result<Response, ApiError> {
    let Path(name) = name.map_err(|_| Error::new(ErrorKind::Request, "the label's name is not valid UTF-8"))?;
    call.json(Request::LabelValues(parameters::label_name(&name), call.parameters.lookup(false)?)).await
}

async fn metadata(call: Call) -> Result<Response, ApiError> {
    let limit = call.parameters.signed_limit("limit")?;
    let limit_per_metric = call.parameters.signed_limit("limit_per_metric")?.filter(|limit| *limit > 0);
    let metric = call.parameters.get("metric").map(str::to_owned);
    call.json(Request::Metadata { metric, limit, limit_per_metric }).await
}

fn success(data: Value) -> Response {
    axum::Json(json!({ "status": "success", "data": data })).into_response()
}

/// Reports the version. The response must not have a `features` key, or Grafana would take the server for Mimir,
/// Grafana's own Prometheus-compatible database.
async fn build_info(_: Permissions) -> Response {
    let revision = concat!("metlog ", env!("CARGO_PKG_VERSION"));
    success(json!({
        "version": PROMETHEUS_VERSION, "revision": revision, "branch": "", "buildUser": "", "buildDate": "", "goVersion": "",
    }))
}

/// Returns an empty configuration. Clients look here for the scrape interval, but each sender has its own, which this
/// server does not know. The clients then fall back to their own defaults.
async fn configuration(_: Permissions) -> Response {
    success(json!({ "yaml": "global: {}\n" }))
}

/// Always reports ready, because the routes are served only once queries can run.
async fn ready(_: Permissions) -> &'static str {
    "metlog is ready.\n"
}

/// Returns an empty list, because exemplars are not stored.
async fn exemplars(_: Permissions) -> Response {
    success(json!([]))
}

struct ApiError(Error);

impl From<Error> for ApiError {
    fn from(error: Error) -> ApiError {
        ApiError(error)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let Error { kind, message, position } = self.0;
        let (status, kind) = match kind {
            ErrorKind::Request => (StatusCode::BAD_REQUEST, "bad_data"),
            ErrorKind::Sql | ErrorKind::Limit => (StatusCode::UNPROCESSABLE_ENTITY, "execution"),
            ErrorKind::ReadOnly | ErrorKind::Forbidden => (StatusCode::FORBIDDEN, "forbidden"),
            ErrorKind::Timeout => (StatusCode::SERVICE_UNAVAILABLE, "timeout"),
            ErrorKind::Storage => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            ErrorKind::Internal => (StatusCode::INTERNAL_SERVER_ERROR, "internal"),
        };
        let message = match position {
            Some((line, column)) => format!("{line}:{column}: parse error: {message}"),
            None => message,
        };
        (status, axum::Json(json!({ "status": "error", "errorType": kind, "error": message }))).into_response()
    }
}
