//! Posts one document and returns the outcome.
//!
//! A response that is about the document itself gives a `PostOutcome`. Any other failure is an error, and the caller
//! retries. A secret that is *registered* is masked by `redact`, which `SinkError::retry` applies to its message.
use super::config::Config;
use super::documents::Document;
use crate::{Next, SinkError};
use bytes::Bytes;
use chrono::DateTime;
use flate2::Compression;
use flate2::write::GzEncoder;
use metlog_runtime::error::with_causes;
use metlog_store::secret::{redact, register, register_header};
use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::{Client, Method, Response, StatusCode, redirect};
use std::io::Write;
use std::time::{Duration, SystemTime};
use uuid::Uuid;

/// The longest delay that a server may request; after that we retry anyway.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);
/// Maximum characters of a refusal that are shown to an operator.
const REFUSAL_CHARS_MAX: usize = 200;

/// The server's response to a document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PostOutcome {
    /// The document was accepted.
    Taken,
    /// The document exceeds the server's size limit.
    TooLarge,
    /// The document was permanently refused, for this reason.
    Refused(String),
}

/// Builds a header whose value is never printed.
///
/// # Errors
/// A message for the operator, if the name or the value is not valid in a header.
pub fn header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), String> {
    secret_header(name, value).map_err(|error| error.to_string())
}

/// Why a header cannot be sent. The error holds the header's name, and never its value.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HeaderError {
    #[error("header `{}`: the name cannot be sent", .0.escape_debug())]
    Name(String),
    #[error("header `{}`: the value cannot be sent", .0.escape_debug())]
    Value(String),
}

/// Builds a header, and registers its value as a secret that is masked in all output.
pub(crate) fn secret_header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), HeaderError> {
    register_header(name, value);
    let header = HeaderName::try_from(name).map_err(|_| HeaderError::Name(name.to_owned()))?;
    let mut value = HeaderValue::try_from(value).map_err(|_| HeaderError::Value(name.to_owned()))?;
    value.set_sensitive(true);
    Ok((header, value))
}

/// Sends documents.
#[derive(Debug, Clone)]
pub(super) struct Poster {
    client: Client,
    gzip: bool,
}

/// Why a [`Poster`] cannot be created.
#[derive(Debug, thiserror::Error)]
pub(super) enum PosterError {
    #[error(transparent)]
    Header(#[from] HeaderError),
    #[error("{}", with_causes(.0))]
    Client(reqwest::Error),
}

impl Poster {
    /// Creates a client that sends the configured headers and token with every request.
    ///
    /// # Errors
    /// If a header or the token cannot be sent or TLS setup fails.
    pub(super) fn new(config: &Config) -> Result<Poster, PosterError> {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if let Some(token) = &config.bearer_token {
            register(token);
        }
        let token = config.bearer_token.iter().map(|token| ("authorization".to_owned(), format!("Bearer {token}")));
        for (name, value) in config.headers.iter().cloned().chain(token) {
            let (name, value) = secret_header(&name, &value)?;
            headers.insert(name, value);
        }
        let client = Client::builder()
            .user_agent(concat!("metlog/", env!("CARGO_PKG_VERSION")))
            .default_headers(headers)
            .timeout(config.timeout)
            // Following a redirect would turn the POST into a GET.
            .redirect(redirect::Policy::none())
            .build()
            .map_err(PosterError::Client)?;
        Ok(Poster { client, gzip: config.gzip })
    }

    /// Posts a body that [`Poster::pack`] has prepared.
    pub(super) async fn post(&self, url: &str, body: Bytes) -> Result<PostOutcome, SinkError> {
        let mut request = self.client.post(url).body(body);
        if self.gzip {
            request = request.header(CONTENT_ENCODING, "gzip");
        }
        let failed = |error: reqwest::Error| SinkError::retry(format!("{url}: {}", with_causes(&error.without_url())));
        let response = request.send().await.map_err(failed)?;
        classify_response(url, response).await
    }

    /// Checks the server with an OPTIONS request, which has no side effects. Most servers do not support OPTIONS, but
    /// any response shows that the server is reachable. The only statuses that fail are a proxy's report that the
    /// server is down, and a refusal of the token.
    pub(super) async fn probe(&self, url: &str) -> Result<(), SinkError> {
        let request = self.client.request(Method::OPTIONS, url);
        let failed = |error: reqwest::Error| SinkError::retry(format!("{url}: {}", with_causes(&error.without_url())));
        let response = request.send().await.map_err(failed)?;
        match response.status() {
            StatusCode::UNAUTHORIZED
            | StatusCode::PROXY_AUTHENTICATION_REQUIRED
            | StatusCode::BAD_GATEWAY
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::GATEWAY_TIMEOUT => Err(retry_error(url, &response)),
            _ => Ok(()),
        }
    }

    /// The bytes sent for a document: compressed if configured.
    pub(super) fn pack(&self, body: Vec<u8>) -> std::io::Result<Vec<u8>> {
        if !self.gzip {
            return Ok(body);
        }
        let mut packed = GzEncoder::new(Vec::with_capacity(body.len() / 4), Compression::fast());
        packed.write_all(&body)?;
        packed.finish()
    }
}

/// Classifies a response. Only statuses that blame the document are permanent. API gateways also send 403, 404, 405 and
/// others for an expired token or during a deployment, so those statuses are retried.
async fn classify_response(url: &str, response: Response) -> Result<PostOutcome, SinkError> {
    let status = response.status();
    match status {
        _ if status.is_success() => Ok(PostOutcome::Taken),
        StatusCode::PAYLOAD_TOO_LARGE => Ok(PostOutcome::TooLarge),
        StatusCode::BAD_REQUEST
        | StatusCode::CONFLICT
        | StatusCode::GONE
        | StatusCode::URI_TOO_LONG
        | StatusCode::UNPROCESSABLE_ENTITY
        | StatusCode::UNAVAILABLE_FOR_LEGAL_REASONS => {
            // Redact before truncating, because truncating first could leave part of a credential.
            let response_text = redact(&response.text().await.unwrap_or_default());
            let response_text: String = response_text.chars().take(REFUSAL_CHARS_MAX).collect();
            Ok(PostOutcome::Refused(format!("{}: {status}: {response_text}", redact(url))))
        }
        _ => Err(retry_error(url, &response)),
    }
}

/// The error for a response that calls for a retry, with the delay that its `Retry-After` header asks for.
fn retry_error(url: &str, response: &Response) -> SinkError {
    let after = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
    let after = after.and_then(|text| retry_after(text, SystemTime::now()));
    SinkError { next: Next::Retry(after), ..SinkError::retry(format!("{url}: {}", response.status())) }
}

/// Reads `Retry-After`: seconds, or a date as in `Wed, 21 Oct 2015 07:28:00 GMT`.
pub(super) fn retry_after(text: &str, now: SystemTime) -> Option<Duration> {
    let wait = match text.trim().parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let date = SystemTime::from(DateTime::parse_from_rfc2822(text.trim()).ok()?);
            date.duration_since(now).unwrap_or_default()
        }
    };
    Some(wait.min(RETRY_AFTER_MAX))
}

/// A document that is encoded and ready to send.
#[derive(Debug, Clone)]
pub(crate) struct EncodedDocument {
    /// The document's UUID.
    pub uuid: Uuid,
    /// The URL to post the document to.
    pub url: String,
    /// The document itself.
    pub document: Document,
    /// The document as uncompressed JSON.
    pub body: Bytes,
    /// The bytes to send: `body`, compressed if so configured.
    pub packed: Bytes,
}
