//! A host's connections to its gateways: a request goes to one after the other, until one has done it.
use super::Config;
use super::protocol::{self, Done, Kind, PATH};
use crate::http::header;
use crate::parquet::owner::{REMOTE_TIMEOUT, Registry};
use crate::parquet::{ClaimError, Stored};
use bytes::Bytes;
use metlog_model::error::with_causes;
use metlog_store::CONNECT_TIMEOUT;
use metlog_store::secret::{redact, register};
use reqwest::header::HeaderMap;
use reqwest::{Client, Method, StatusCode, redirect};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// How much of a response is read.
const RESPONSE_BYTES_MAX: usize = 8 << 10;
const NO_GATEWAY: &str = "it is not a gateway: upgrade it, give it [[listener.gateway.tokens]], and use the address of \
                          its `listener.http`";

/// Why no gateway did what was asked.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct Refused {
    /// The reason of each.
    pub kinds: Vec<Kind>,
    /// What each said, without credentials.
    pub message: String,
}

/// See the module. Clones share their connections, and agree on which gateway to try first.
#[derive(Debug, Clone)]
pub(super) struct Gateways {
    client: Client,
    urls: Arc<[String]>,
    name: String,
    timeout: Duration,
    first: Arc<AtomicUsize>,
}

impl Gateways {
    pub(super) fn new(config: &Config, name: &str) -> Result<Gateways, String> {
        if config.gateways.is_empty() {
            return Err("there is no gateway".to_owned());
        }
        register(&config.token);
        let client = Client::builder()
            .user_agent(concat!("metlog/", env!("CARGO_PKG_VERSION")))
            .default_headers(HeaderMap::from_iter([header("authorization", &format!("Bearer {}", config.token))?]))
            .connect_timeout(CONNECT_TIMEOUT)
            // A gateway serves only so many connections, and most hosts send once a minute.
            .pool_max_idle_per_host(0)
            .redirect(redirect::Policy::none())
            .build()
            .map_err(|error| with_causes(&error))?;
        let urls: Arc<[String]> = config.gateways.iter().map(|url| url.trim_end_matches('/').to_owned()).collect();
        // Hosts with the same list spread over it.
        let first = Arc::new(rand::random_range(0..urls.len()).into());
        Ok(Gateways { client, urls, name: name.to_owned(), timeout: config.timeout, first })
    }

    /// Asks whether a gateway accepts the token.
    pub(super) async fn check(&self) -> Result<(), Refused> {
        self.request(Method::GET, "", Bytes::new(), 0, REMOTE_TIMEOUT).await
    }

    /// Posts a segment, until a gateway says that it has stored this many messages.
    pub(super) async fn store(&self, id: &str, body: Bytes, messages: u64) -> Result<(), Refused> {
        self.request(Method::POST, &format!("/{id}/segment"), body, messages, self.timeout).await
    }

    /// Posts JSON. `limit` is for each gateway.
    pub(super) async fn post(
        &self,
        id: &str,
        action: &str,
        body: impl Serialize,
        limit: Duration,
    ) -> Result<(), Refused> {
        self.request(Method::POST, &format!("/{id}/{action}"), json!(body).to_string().into(), 0, limit).await
    }

    async fn request(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        stored: u64,
        limit: Duration,
    ) -> Result<(), Refused> {
        let first = self.first.load(Ordering::Relaxed);
        let mut kinds = Vec::new();
        let mut messages = Vec::new();
        for at in (0..self.urls.len()).map(|nth| (first + nth) % self.urls.len()) {
            // If the caller gives up on this one, its next request does not begin here again.
            self.first.store(at + 1, Ordering::Relaxed);
            let url = format!("{}{PATH}/{}{path}", self.urls[at], self.name);
            let request = self.client.request(method.clone(), url).body(body.clone()).timeout(limit);
            let (kind, message) = match exchange(request).await {
                Ok((status, response)) => match judge(status, &response, stored) {
                    Ok(()) => {
                        self.first.store(at, Ordering::Relaxed);
                        return Ok(());
                    }
                    Err((kind, why)) => (kind, format!("{status}: {why}")),
                },
                Err(error) => (Kind::Other, with_causes(&error.without_url())),
            };
            kinds.push(kind);
            messages.push(format!("{}: {}", self.urls[at], message.replace(char::is_control, " ")));
        }
        messages.sort();
        Err(Refused { kinds, message: redact(&messages.join("; ")) })
    }
}

/// The status, and the body if it is JSON of a plausible size.
async fn exchange(request: reqwest::RequestBuilder) -> reqwest::Result<(StatusCode, Value)> {
    let mut response = request.send().await?;
    let mut body = Vec::new();
    while body.len() <= RESPONSE_BYTES_MAX
        && let Some(chunk) = response.chunk().await?
    {
        body.extend_from_slice(&chunk);
    }
    Ok((response.status(), serde_json::from_slice(&body).unwrap_or_default()))
}

fn judge(status: StatusCode, response: &Value, stored: u64) -> Result<(), (Kind, &str)> {
    let error = &response["error"];
    match status {
        StatusCode::OK if Done::deserialize(response).is_ok_and(|done| done.stored == stored) => Ok(()),
        StatusCode::NOT_FOUND => Err((Kind::Other, NO_GATEWAY)),
        _ => Err((
            Kind::deserialize(&error["kind"]).unwrap_or(Kind::Other),
            error["message"].as_str().unwrap_or("this is not a gateway's response"),
        )),
    }
}

impl Registry for Gateways {
    /// The same for any list: gateways check the claim with every segment anyway.
    fn warehouse(&self) -> String {
        "gateways".to_owned()
    }

    fn folder(&self) -> Option<&Path> {
        None
    }

    async fn acquire(&self, _: &str, id: &str, stored: Stored, is_patient: bool) -> Result<(), ClaimError> {
        let limit = if is_patient { self.timeout } else { REMOTE_TIMEOUT };
        self.post(id, "claim", protocol::Claim { stored }, limit).await.map_err(|refused| {
            // A refused token is no reason to give up a name under which a segment may be partly stored.
            if refused.kinds.contains(&Kind::Name) {
                ClaimError::Taken
            } else {
                ClaimError::Unavailable(refused.message)
            }
        })
    }

    async fn withdraw(&self, name: &str, id: &str) {
        let _ = self.post(id, "withdraw", protocol::Withdraw { listener: name.to_owned() }, REMOTE_TIMEOUT).await;
    }
}
