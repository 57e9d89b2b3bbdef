//! The HTTP API for SQL. `POST /api/sql` takes a query in JSON, and `GET /api/sql?query=…` does the same for links. The
//! result has the format that `Accept` or `?format=` asks for. Errors are always JSON.
//!
//! A short result is complete before the first byte is sent, so that an error gets a status code. A longer result is
//! streamed. If the query then fails, the error is the last line, and the transfer is aborted so that the client can
//! tell that rows are missing. A result that would be [partial](crate::partial) is an error too, unless the request asks
//! for the rows at hand. Status 200 with a complete body therefore means the whole result.
mod call;
mod frames;
mod negotiate;

pub use call::Call;

use axum::Router;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use metlog_engine::{Pool, TimeFrame};
use metlog_read::error::{Error, ErrorKind};
use metlog_read::permissions::Permissions;
use metlog_runtime::openapi::Description;
use std::sync::Arc;

/// Maximum body size: the longest query with every byte escaped.
pub const BODY_BYTES_MAX: usize = 8 * metlog_engine::SQL_BYTES_MAX;

/// SQL with a request's time range, zone and values filled in.
pub struct Bound {
    /// The SQL to run.
    pub sql: String,
    /// The range and zone for the reports that it reads.
    pub frame: TimeFrame,
    /// Maps a line and column in `sql` to those in the text that was sent.
    pub place: Box<dyn Fn(u64, u64) -> (u64, u64) + Send>,
}

/// Fills a request's [arguments](Call::arguments) into its SQL.
pub type Bind = fn(&str, &[(String, String)]) -> Result<Bound, Error>;

/// The `/api/sql` route. `bind` is given only the queries that come with arguments.
pub fn router(pool: Arc<Pool>, bind: Bind) -> Router {
    let methods = get(run).post(run).fallback(|| async {
        let error = Error::new(ErrorKind::Request, "POST a query: {\"query\": \"select 1\"}");
        (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "GET, HEAD, POST")], axum::Json(error.to_json()))
            .into_response()
    });
    let router = OPENAPI.register(Router::new(), Router::route, [("/api/sql", methods)]);
    router.layer(DefaultBodyLimit::max(BODY_BYTES_MAX)).with_state((pool, bind))
}

/// The OpenAPI description of `/api/sql`.
pub const OPENAPI: Description = Description::new(include_str!("openapi.json"));

async fn run(
    State((pool, bind)): State<(Arc<Pool>, Bind)>,
    permissions: Permissions,
    mut call: Call,
) -> Result<Response, ApiError> {
    let missing = "a query is required: /api/sql?query=select+1, or a POST of {\"query\": \"select 1\"}";
    let sql = call::take(&mut call.arguments, "query")?.ok_or_else(|| Error::new(ErrorKind::Request, missing))?;
    if call.arguments.is_empty() {
        return Ok(call.answer(&pool, sql, TimeFrame::default(), permissions).await?);
    }

    let Bound { sql, frame, place } = bind(&sql, &call.arguments)?;
    let answered = call.answer(&pool, sql, frame, permissions).await;
    answered.map_err(|mut error| {
        error.position = error.position.map(|(line, column)| place(line, column));
        error.into()
    })
}

/// An error and its HTTP status.
#[derive(Debug)]
pub struct ApiError(pub StatusCode, pub Error);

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
