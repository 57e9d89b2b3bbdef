//! Reads the parameters of a request to the Graphite API from the URL and from a form in the body, and builds
//! responses. Errors are plain text, as in Graphite.
use super::attime;
use arrow::array::timezone::Tz;
use axum::extract::{FromRequest, Request};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use metlog_read::error::{Error, ErrorKind};
use serde::{Deserialize, Serialize};
use std::str::FromStr;
use url::form_urlencoded;

/// Maximum size of a form, in bytes.
pub(crate) const BODY_BYTES_MAX: usize = 1 << 20;
/// Maximum parameters per request.
const PARAMETERS_MAX: usize = 10_000;

/// A request's parameters as names and values. The URL's parameters come before the form's.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Parameters(Vec<(String, String)>);

impl<S: Send + Sync> FromRequest<S> for Parameters {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Parameters, ApiError> {
        let query = request.uri().query().unwrap_or_default().to_owned();
        let body = axum::body::Bytes::from_request(request, state).await.map_err(|rejection| {
            ApiError(rejection.status(), format!("invalid form data: {}", rejection.body_text()))
        })?;
        let both = form_urlencoded::parse(query.as_bytes()).chain(form_urlencoded::parse(&body));
        let parameters: Vec<_> =
            both.map(|(name, value)| (name.into_owned(), value.into_owned())).take(PARAMETERS_MAX + 1).collect();
        if parameters.len() > PARAMETERS_MAX {
            return Err(ApiError::request(format!("more than {PARAMETERS_MAX} parameters")));
        }
        Ok(Parameters(parameters))
    }
}

impl Parameters {
    /// Builds parameters from names and values.
    #[cfg(test)]
    pub(crate) fn from_pairs(pairs: &[(&str, &str)]) -> Parameters {
        Parameters(pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
    }

    /// The last value of a parameter.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().rfind(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// All values of a parameter: `target=a&target=b`, or else `target[]=a&target[]=b`.
    pub(crate) fn all(&self, name: &str) -> Vec<String> {
        let list = format!("{name}[]");
        let values = |name: &str| {
            self.0.iter().filter(|(key, _)| key == name).map(|(_, value)| value.clone()).collect::<Vec<_>>()
        };
        let plain = values(name);
        if plain.is_empty() { values(&list) } else { plain }
    }

    /// Returns the template variables, which are passed as `template[name]=value`.
    pub(crate) fn templates(&self) -> Vec<(String, String)> {
        let of = |(key, value): &(String, String)| {
            let name = key.strip_prefix("template[")?.strip_suffix(']')?;
            Some((name.to_owned(), value.clone()))
        };
        self.0.iter().filter_map(of).collect()
    }

    /// Parses an integer parameter, or returns the default if the parameter is absent.
    pub(crate) fn integer(&self, name: &str, default: i64) -> Result<i64, ApiError> {
        match self.get(name) {
            None => Ok(default),
            Some(text) => {
                text.trim().parse().map_err(|_| ApiError::request(format!("{name} must be an integer, not `{text}`")))
            }
        }
    }

    /// Returns the time zone in the `tz` parameter, or UTC if the parameter is absent or names an unknown zone.
    pub(crate) fn zone(&self) -> Tz {
        let named = self.get("tz").and_then(|name| Tz::from_str(name).ok());
        named.unwrap_or_else(|| Tz::from_str("UTC").expect("arrow is built with the names of time zones"))
    }

    /// Returns the time in the `now` parameter, or the server's time `now` if the parameter is absent.
    pub(crate) fn now(&self, now: i64) -> Result<i64, ApiError> {
        self.time("now", now).map(|found| found.unwrap_or(now))
    }

    /// Parses a time parameter into seconds since 1970 UTC. An empty value or `-1` counts as absent.
    pub(crate) fn time(&self, name: &str, now: i64) -> Result<Option<i64>, ApiError> {
        let text = self.get(name).filter(|text| !text.is_empty() && *text != "-1");
        let parsed = text.map(|text| attime::parse(text, self.zone(), now)).transpose();
        parsed.map_err(|why| ApiError::request(format!("{name}: {why}")))
    }
}

/// An error response: the HTTP status, and the message for the body.
#[derive(Debug)]
pub(crate) struct ApiError(pub StatusCode, pub String);

impl ApiError {
    /// Returns a 400 error for an invalid request.
    pub(crate) fn request(why: impl ToString) -> ApiError {
        ApiError(StatusCode::BAD_REQUEST, why.to_string())
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> ApiError {
        let status = match error.kind {
            ErrorKind::Sql | ErrorKind::Request | ErrorKind::Limit => StatusCode::BAD_REQUEST,
            ErrorKind::ReadOnly | ErrorKind::Forbidden => StatusCode::FORBIDDEN,
            ErrorKind::Timeout => StatusCode::GATEWAY_TIMEOUT,
            ErrorKind::Storage => StatusCode::SERVICE_UNAVAILABLE,
            ErrorKind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        };
        ApiError(status, error.message)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let text = metlog_engine::output::escape(&self.1);
        (self.0, with_type("text/plain; charset=utf-8", text)).into_response()
    }
}

/// Builds a response with headers that prevent content sniffing, scripts and the reuse of cached copies.
pub(crate) fn with_type(media_type: &'static str, body: impl IntoResponse) -> Response {
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static(media_type)),
        (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-cache")),
        (header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("default-src 'none'; sandbox")),
    ];
    (headers, body).into_response()
}

/// Builds a JSON response with the headers of [`with_type`].
pub(crate) fn json(value: &serde_json::Value) -> Response {
    with_type("application/json", value.to_string())
}
