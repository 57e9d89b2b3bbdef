//! The HTTP client beneath a remote store, which retries transient failures and masks credentials in error responses.
//!
//! The masking happens here because no other layer sees short-lived credentials, such as those that AWS issues for a
//! role.
use super::deletes::{Deletes, S3Signer};
use super::listings::paging_fault;
use super::retry::{REWRITE_PAUSE, Retries, note_doubt};
use super::uploads::{UNHURRIED_BYTES_MIN, Uploads};
use crate::secret::Secrets;
use async_trait::async_trait;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use reqwest::header::{CONTENT_TYPE, HeaderMap, RETRY_AFTER};
use reqwest::{Method, StatusCode};
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The statuses after which Amazon, Google and Microsoft all advise waiting and trying again.
const TRANSIENT_STATUSES: [u16; 6] = [408, 429, 500, 502, 503, 504];
/// S3's codes for transient failures that come with other statuses: a conditional write has raced with another, or KMS,
/// the service that holds the encryption keys, throttles.
const TRANSIENT_CODES: [&str; 3] = ["ConditionalRequestConflict", "OperationAborted", "KMS.ThrottlingException"];

/// Makes the clients for a store and for its source of credentials.
#[derive(Debug, Clone, Default)]
pub(crate) struct Connector {
    /// The source of credentials for signing the single deletes that replace an unsupported bulk delete (see
    /// `deletes`). Set once an S3 store is built.
    pub signer: Arc<OnceLock<S3Signer>>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        let deletes = Deletes::new(Arc::clone(&self.signer));
        Ok(HttpClient::new(Transport { client, deletes, uploads: Uploads::new(options) }))
    }
}

#[derive(Debug)]
struct Transport {
    client: HttpClient,
    deletes: Deletes,
    uploads: Uploads,
}

impl Transport {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.method() == Method::PUT && request.body().content_length() >= UNHURRIED_BYTES_MIN {
            self.uploads.execute(request).await
        } else {
            self.deletes.execute(&self.client, request).await
        }
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut retries = Retries::new();
        loop {
            // The clone shares the request's body.
            let response = self.send(request.clone()).await.inspect_err(|_| note_doubt())?;
            if response.status().is_success() {
                return check_paging(&request, response).await;
            }
            if response.status().is_server_error() {
                note_doubt();
            }
            let (head, body) = response.into_parts();
            // If the body cannot be read, the status is still more useful than the read error.
            let body = body.bytes().await.unwrap_or_default();
            let body = String::from_utf8_lossy(&body);
            let is_transient = TRANSIENT_STATUSES.contains(&head.status.as_u16())
                || TRANSIENT_CODES.iter().any(|code| body.contains(code));
            if !is_transient || !retries.wait(requested_wait(&request, head.status, &head.headers)).await {
                return Ok(HttpResponse::from_parts(head, credentials_of(&request).mask(&body).into()));
            }
        }
    }
}

/// Returns how long the store wants the client to wait. Without `Retry-After`, a 429 for a write is taken to be
/// Google's limit of one change to an object per second.
fn requested_wait(request: &HttpRequest, status: StatusCode, headers: &HeaderMap) -> Duration {
    let seconds = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
    let is_rewrite = status == StatusCode::TOO_MANY_REQUESTS && !request.method().is_safe();
    seconds.map_or(if is_rewrite { REWRITE_PAUSE } else { Duration::ZERO }, Duration::from_secs)
}

/// Checks a response that is a page of an S3 listing. Fails if `object_store` would wrongly take the page for the last
/// one, or would request the same page for ever.
async fn check_paging(request: &HttpRequest, response: HttpResponse) -> Result<HttpResponse, HttpError> {
    let Some(query) = request.uri().query().filter(|query| query.contains("list-type=2")) else { return Ok(response) };
    let (head, body) = response.into_parts();
    let page = body.bytes().await?;
    match paging_fault(query, &String::from_utf8_lossy(&page)) {
        Some(fault) => Err(HttpError::new(HttpErrorKind::Decode, io::Error::other(fault))),
        None => Ok(HttpResponse::from_parts(head, page.into())),
    }
}

fn credentials_of(request: &HttpRequest) -> Secrets {
    let mut secrets = Secrets::new();
    for (name, value) in request.headers() {
        secrets.add_option(name.as_str(), value.to_str().unwrap_or_default());
    }
    secrets.add_named_parameters(request.uri().query().unwrap_or_default());
    let is_form = request.headers().get(CONTENT_TYPE).is_some_and(|kind| kind == "application/x-www-form-urlencoded");
    if let Some(form) = request.body().as_bytes().filter(|_| is_form) {
        secrets.add_named_parameters(&String::from_utf8_lossy(form));
    }
    secrets
}
