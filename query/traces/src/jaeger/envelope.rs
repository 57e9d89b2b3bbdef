//! Builds the responses for the v1 API of Jaeger. Most results, and all errors, are wrapped in an *envelope*: a JSON
//! object with the members `data`, `total`, `limit`, `offset` and `errors`.
use super::parameters::Parameters;
use crate::error::{Error, ErrorKind};
use crate::output::MaybePartial;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;

/// The JSON object that wraps a v1 result or error.
#[derive(Debug, Serialize)]
pub(super) struct Envelope<D: Serialize> {
    pub(super) data: D,
    pub(super) total: usize,
    pub(super) limit: usize,
    pub(super) offset: usize,
    pub(super) errors: Option<Vec<Problem>>,
}

/// Why a result is missing or incomplete.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct Problem {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) code: Option<u16>,
    pub(super) msg: String,
    #[serde(rename = "traceID", skip_serializing_if = "Option::is_none")]
    pub(super) trace_id: Option<String>,
}

impl<D: Serialize> Envelope<D> {
    /// Wraps a result that has no errors.
    pub(super) fn new(data: D, total: usize) -> Envelope<D> {
        Envelope { data, total, limit: 0, offset: 0, errors: None }
    }
}

/// Writes a response. If some of the data could not be read, the response says so twice: by the first entry in
/// `errors`, and by a header.
pub(super) fn marked<D: Serialize>(result: MaybePartial<Envelope<D>>, parameters: &Parameters) -> Response {
    let write = |mut envelope: Envelope<D>, reason: Option<&str>| {
        if let Some(reason) = reason {
            let problem = Problem { msg: format!("some spans are missing: {reason}"), ..Problem::default() };
            envelope.errors.get_or_insert_default().insert(0, problem);
        }
        written(&envelope, parameters)
    };
    result.map(write).into_response()
}

/// An error with its HTTP status.
#[derive(Debug)]
pub(super) struct ApiError {
    pub(super) status: StatusCode,
    pub(super) message: String,
}

impl ApiError {
    pub(super) fn bad(message: impl Into<String>) -> ApiError {
        ApiError { status: StatusCode::BAD_REQUEST, message: message.into() }
    }

    pub(super) fn not_found() -> ApiError {
        ApiError { status: StatusCode::NOT_FOUND, message: super::texts::TRACE_NOT_FOUND.to_owned() }
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> ApiError {
        ApiError { status: status_of(error.kind), message: error.to_string() }
    }
}

/// The HTTP status for a query error.
pub(crate) fn status_of(kind: ErrorKind) -> StatusCode {
    match kind {
        ErrorKind::Request | ErrorKind::Limit => StatusCode::BAD_REQUEST,
        ErrorKind::ReadOnly | ErrorKind::Forbidden => StatusCode::FORBIDDEN,
        ErrorKind::Timeout => StatusCode::GATEWAY_TIMEOUT,
        ErrorKind::Storage => StatusCode::SERVICE_UNAVAILABLE,
        // An SQL error is not the client's fault, because the server generated the SQL.
        ErrorKind::Sql | ErrorKind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Labels the body as plain text even though it is JSON, because Jaeger does so through Go's `http.Error`.
impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let problem = Problem { code: Some(self.status.as_u16()), msg: self.message, trace_id: None };
        let body = Envelope { data: (), total: 0, limit: 0, offset: 0, errors: Some(vec![problem]) };
        as_error(self.status, &body)
    }
}

/// A JSON error response, with the headers that Jaeger sets.
pub(super) fn as_error(status: StatusCode, body: &impl Serialize) -> Response {
    let text = serde_json::to_string(body).unwrap_or_default();
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8")),
        (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
    ];
    (status, headers, text).into_response()
}

/// Writes a JSON response, which is indented if the request has `prettyPrint`.
pub(super) fn written(body: &impl Serialize, parameters: &Parameters) -> Response {
    let pretty = parameters.get("prettyPrint").is_some_and(|value| !value.is_empty() && value != "false");
    let text = if pretty {
        let mut text = Vec::new();
        let indented = serde_json::ser::PrettyFormatter::with_indent(b"    ");
        let mut serializer = serde_json::Serializer::with_formatter(&mut text, indented);
        body.serialize(&mut serializer).map(|()| text)
    } else {
        serde_json::to_vec(body)
    };
    match text {
        Ok(text) => ([(header::CONTENT_TYPE, "application/json")], text).into_response(),
        Err(error) => {
            ApiError { status: StatusCode::INTERNAL_SERVER_ERROR, message: error.to_string() }.into_response()
        }
    }
}
