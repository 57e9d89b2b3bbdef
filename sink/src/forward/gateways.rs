//! A host's HTTP connections to its gateways. Each request is tried on one gateway after another, until one succeeds.
//!
//! A request goes to `<gateway><PATH>/<name>/<id>/<action>`. `name` is the host's configured name, and `id` is the
//! random ID of its data directory. A gateway responds with a `Done`, or with an error that has a `Kind`. The requests
//! are:
//!
//! - a *check*, which has no ID or action. The response lists the warehouse's IDs, and two gateways have the same
//!   warehouse if they share an ID.
//! - `segment`, which stores one file of the host's journal.
//! - `claim`, which asks for the sole use of the name in the warehouse's keys.
//! - `withdraw`, which deletes the status that the host has announced under a former name.
//! - the other actions, which callers pass to `post`.
use super::Config;
use super::protocol::{self, Done, Kind, PATH};
use crate::http::{HeaderError, secret_header};
use crate::parquet::owner::{REMOTE_TIMEOUT, Registry};
use crate::parquet::{ClaimError, Stored, checkpoint};
use bytes::Bytes;
use futures::future::join_all;
use metlog_runtime::error::with_causes;
use metlog_store::CONNECT_TIMEOUT;
use metlog_store::patience::Patience;
use metlog_store::secret::{redact, register};
use reqwest::header::{AUTHORIZATION, HeaderValue};
use reqwest::{Client, Method, RequestBuilder, StatusCode, redirect};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// The most bytes of a response that are read.
const RESPONSE_BYTES_MAX: usize = checkpoint::DIRECTORIES_MAX * protocol::Checkpoint::BYTES_MAX;
/// The explanation of a 404 from a gateway's address.
const NO_GATEWAY: &str = "it is not a gateway: upgrade it, give it [[listener.gateway.tokens]], and use the address of \
                          its `listener.http`";
/// The text by which `rustls` reports a server certificate that is marked as a certificate authority's.
const AUTHORITY_ERROR: &str = "CaUsedAsEndEntity";
/// The explanation that replaces [`AUTHORITY_ERROR`].
const AUTHORITY: &str = "its certificate is marked as an authority's, as `openssl req -x509` does by default, and cannot \
                         identify a server: make it with `-addext basicConstraints=CA:FALSE`";

/// The result of checking one gateway.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Checked {
    /// The gateway accepts the token, and has the same warehouse as the others.
    #[error("reachable and usable")]
    Usable,
    /// The gateway accepts the token, but did not identify its warehouse.
    #[error("reachable, but its warehouse is unknown: it is of an earlier release, or its store is unavailable")]
    UnknownWarehouse,
    /// The gateway's warehouse differs from that of the gateway with this URL.
    #[error("it has another warehouse than {0}")]
    OtherWarehouse(String),
    /// The gateway does not respond, or refuses the request.
    #[error("{0}")]
    Unusable(String),
}

impl Checked {
    /// True if the gateway must not be relied on.
    pub fn is_fault(&self) -> bool {
        matches!(self, Checked::OtherWarehouse(_) | Checked::Unusable(_))
    }
}

/// The error for a request that failed at every gateway that was tried.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct Refused {
    /// The kind of each gateway's refusal.
    pub kinds: Vec<Kind>,
    /// The gateways' error messages, without credentials.
    pub message: String,
}

/// The token that a host sends to its gateways. Clones share one value, so a replacement affects them all.
#[derive(Debug, Clone)]
pub struct Token(watch::Sender<HeaderValue>);

impl Token {
    /// Creates a token that no sink uses yet.
    ///
    /// # Errors
    /// If the token cannot be sent in a header.
    pub fn new(token: &str) -> Result<Token, super::SetupError> {
        // Registering a secret masks it in all output.
        register(token);
        let (_, value) = secret_header("authorization", &format!("Bearer {token}")).map_err(SetupCause::Token)?;
        Ok(Token(watch::Sender::new(value)))
    }

    /// Replaces this token's value with that of `other`, starting with the next request.
    pub fn replace(&self, other: &Token) {
        self.0.send_replace(other.value());
    }

    fn value(&self) -> HeaderValue {
        self.0.borrow().clone()
    }
}

/// A host's gateways. Clones share their connections, and agree on which gateway to try first.
#[derive(Debug, Clone)]
pub(super) struct Gateways {
    client: Client,
    pub(super) token: Token,
    urls: Arc<[String]>,
    /// The host's configured name.
    name: String,
    /// The time limit for a patient claim (see `acquire`).
    timeout: Duration,
    /// The index in `urls`, modulo their number, of the gateway to try first.
    first: Arc<AtomicUsize>,
    /// The time limit for a stalled upload, which grows on a slow link.
    patience: Arc<Patience>,
}

/// Why a request failed at one gateway.
struct Failure {
    kind: Kind,
    message: String,
}

impl From<reqwest::Error> for Failure {
    fn from(error: reqwest::Error) -> Failure {
        let message = with_causes(&error.without_url());
        let message = if message.contains(AUTHORITY_ERROR) { AUTHORITY.to_owned() } else { message };
        Failure { kind: Kind::Other, message }
    }
}

/// The cause of a [`super::SetupError`].
#[derive(Debug, thiserror::Error)]
pub(super) enum SetupCause {
    #[error("there is no gateway")]
    NoGateway,
    #[error(transparent)]
    Token(HeaderError),
    #[error("{}", with_causes(.0))]
    Client(reqwest::Error),
}

impl From<SetupCause> for super::SetupError {
    fn from(cause: SetupCause) -> super::SetupError {
        super::SetupError(cause)
    }
}

impl Gateways {
    pub(super) fn new(config: &Config, name: &str) -> Result<Gateways, super::SetupError> {
        if config.gateways.is_empty() {
            return Err(SetupCause::NoGateway.into());
        }
        let token = Token::new(&config.token)?;
        let client = Client::builder()
            .user_agent(concat!("metlog/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            // Keep no idle connections: a gateway serves a limited number, and most hosts send only once a minute.
            .pool_max_idle_per_host(0)
            .redirect(redirect::Policy::none());
        // Turn off TCP_USER_TIMEOUT. A proxy that buffers for a slow link accepts no data for a long time, and the
        // kernel would then end the connection.
        #[cfg(target_os = "linux")]
        let client = client.tcp_user_timeout(None);
        let client = client.build().map_err(SetupCause::Client)?;
        let urls: Arc<[String]> = config.gateways.iter().map(|url| url.trim_end_matches('/').to_owned()).collect();
        // Start at a random gateway, so that hosts with the same list spread their load.
        let first = Arc::new(rand::random_range(0..urls.len()).into());
        let patience = Arc::new(Patience::new(config.timeout));
        Ok(Gateways { client, token, urls, name: name.to_owned(), timeout: config.timeout, first, patience })
    }

    /// Starts a request, with the token, to the gateway with this index in `urls`. `path` follows the host's name.
    fn request(&self, method: Method, gateway: usize, path: &str) -> RequestBuilder {
        let url = format!("{}{PATH}/{}{path}", self.urls[gateway], self.name);
        self.client.request(method, url).header(AUTHORIZATION, self.token.value())
    }

    /// Fails if no gateway accepts the token, or if the gateways do not all have the same warehouse.
    pub(super) async fn check(&self) -> Result<(), Refused> {
        let checked = self.check_each().await;
        let has_several_warehouses = checked.iter().any(|(_, checked)| matches!(checked, Checked::OtherWarehouse(_)));
        let faults = checked.iter().filter(|(_, checked)| checked.is_fault());
        let faults: Vec<_> = faults.map(|(url, checked)| format!("{url}: {checked}")).collect();
        // One working gateway is enough, so the faults of the others are only logged.
        if !has_several_warehouses && faults.len() < checked.len() {
            for fault in &faults {
                tracing::warn!("{}: {fault}", super::NAME);
            }
            return Ok(());
        }
        Err(Refused { kinds: vec![Kind::Other], message: faults.join("; ") })
    }

    /// Asks each gateway whether it accepts the token, and which warehouse it has.
    pub(super) async fn check_each(&self) -> Vec<(String, Checked)> {
        let mut checked = self.compare(self.ask_all().await);
        // Ask again after a mismatch. If the warehouse had no ID, each gateway has just created one, and only now sees
        // the IDs of the others.
        if checked.iter().any(|(_, checked)| matches!(checked, Checked::OtherWarehouse(_))) {
            checked = self.compare(self.ask_all().await);
        }
        checked
    }

    /// Sends a check to all gateways at once, and returns their responses in the order of `urls`.
    async fn ask_all(&self) -> Vec<Result<Done, Failure>> {
        // A check stores nothing, so the response must confirm 0 messages.
        let ask = |gateway| exchange(self.request(Method::GET, gateway, "").timeout(REMOTE_TIMEOUT), 0);
        join_all((0..self.urls.len()).map(ask)).await
    }

    /// Judges each gateway's response to a check. The first gateway that names its warehouse is the reference for the
    /// others.
    fn compare(&self, responses: Vec<Result<Done, Failure>>) -> Vec<(String, Checked)> {
        // The reference gateway's URL, and its warehouse's IDs.
        let mut reference: Option<(&String, Vec<String>)> = None;
        let mut results = Vec::new();
        for (url, response) in self.urls.iter().zip(responses) {
            let checked = match response {
                Err(failure) => Checked::Unusable(printable(&failure.message)),
                Ok(done) if done.warehouse.is_empty() => Checked::UnknownWarehouse,
                Ok(done) => {
                    let (reference_url, ids) = reference.get_or_insert_with(|| (url, done.warehouse.clone()));
                    if done.warehouse.iter().any(|id| ids.contains(id)) {
                        Checked::Usable
                    } else {
                        Checked::OtherWarehouse((*reference_url).clone())
                    }
                }
            };
            results.push((url.clone(), checked));
        }
        results
    }

    /// Posts a segment to one gateway after another, until one confirms that it has stored `messages` messages.
    pub(super) async fn store(&self, id: &str, body: Bytes, messages: u64) -> Result<(), Refused> {
        let path = format!("/{id}/segment");
        let has_stalled = &AtomicBool::new(false);
        let attempt = |gateway| {
            let request = self.request(Method::POST, gateway, &path);
            // `patience` ends an upload that makes no progress, which gives the outer error. `response` is the result
            // of `exchange`.
            let sent = self.patience.send(request, body.clone(), move |request| exchange(request, messages));
            async move {
                match sent.await {
                    Ok(response) => response,
                    Err(stalled) => {
                        has_stalled.store(true, Ordering::Relaxed);
                        Err(Failure { kind: Kind::Other, message: stalled.to_string() })
                    }
                }
            }
        };
        let stored = self.try_each_gateway(attempt).await;
        // Raise the time limit only if all gateways have failed. If another gateway succeeded, the link is not slow.
        if stored.is_err() && has_stalled.load(Ordering::Relaxed) {
            self.patience.grow(body.len());
        }
        stored.map(drop)
    }

    /// Posts a JSON body for an `action` that stores no messages, to one gateway after another until one succeeds. The
    /// time `limit` applies to each gateway separately.
    pub(super) async fn post(
        &self,
        id: &str,
        action: &str,
        body: impl Serialize,
        limit: Duration,
    ) -> Result<Done, Refused> {
        let path = format!("/{id}/{action}");
        let body = json!(body).to_string();
        self.try_each_gateway(|gateway| {
            exchange(self.request(Method::POST, gateway, &path).body(body.clone()).timeout(limit), 0)
        })
        .await
    }

    /// Calls `attempt` with the index of one gateway after another, until an attempt succeeds.
    async fn try_each_gateway<F>(&self, attempt: impl Fn(usize) -> F) -> Result<Done, Refused>
    where
        F: Future<Output = Result<Done, Failure>>,
    {
        let first = self.first.load(Ordering::Relaxed);
        let mut kinds = Vec::new();
        let mut messages = Vec::new();
        for offset in 0..self.urls.len() {
            let gateway = (first + offset) % self.urls.len();
            // If the caller cancels this attempt, its next request starts at the next gateway.
            self.first.store(gateway + 1, Ordering::Relaxed);
            let Failure { kind, message } = match attempt(gateway).await {
                Ok(done) => {
                    self.first.store(gateway, Ordering::Relaxed);
                    return Ok(done);
                }
                Err(failure) => failure,
            };
            kinds.push(kind);
            messages.push(format!("{}: {message}", self.urls[gateway]));
            // The segment's number is already used for other rows. Do not try the next gateway, which may run an older
            // release that would overwrite those rows.
            if kind == Kind::Reused {
                self.first.store(gateway, Ordering::Relaxed);
                break;
            }
        }
        messages.sort();
        Err(Refused { kinds, message: printable(&messages.join("; ")) })
    }
}

/// Makes a gateway's message safe to log, by blanking control characters and masking secrets.
fn printable(message: &str) -> String {
    redact(&message.replace(char::is_control, " "))
}

/// Sends a request to one gateway. Succeeds only if the response confirms that `stored` messages were stored.
async fn exchange(request: RequestBuilder, stored: u64) -> Result<Done, Failure> {
    let mut response = request.send().await?;
    let mut body = Vec::new();
    while body.len() <= RESPONSE_BYTES_MAX
        && let Some(chunk) = response.chunk().await?
    {
        body.extend_from_slice(&chunk);
    }
    let status = response.status();
    let response: Value = serde_json::from_slice(&body).unwrap_or_default();
    let error = &response["error"];
    let (kind, reason) = match Done::deserialize(&response) {
        Ok(done) if status == StatusCode::OK && done.stored == stored => return Ok(done),
        _ if status == StatusCode::NOT_FOUND => (Kind::Other, NO_GATEWAY),
        _ => (
            Kind::deserialize(&error["kind"]).unwrap_or(Kind::Other),
            error["message"].as_str().unwrap_or("this is not a gateway's response"),
        ),
    };
    Err(Failure { kind, message: format!("{status}: {reason}") })
}

/// Lets a host claim its name through its gateways, as a listener with credentials does directly in the store.
impl Registry for Gateways {
    /// Returns a constant, so that the host need not claim its name again when the list of gateways changes. Gateways
    /// check the claim with every segment anyway.
    fn warehouse(&self) -> String {
        "gateways".to_owned()
    }

    /// Returns `None`, because the warehouse is not a directory on this host.
    fn folder(&self) -> Option<&Path> {
        None
    }

    /// Claims the configured name for the data directory `id`. `stored` says what the directory has stored under that
    /// name so far. `is_patient` selects the configured time limit instead of the short one.
    async fn acquire(&self, _: &str, id: &str, stored: Stored, is_patient: bool) -> Result<(), ClaimError> {
        let limit = if is_patient { self.timeout } else { REMOTE_TIMEOUT };
        self.post(id, "claim", protocol::Claim { stored }, limit).await.map(drop).map_err(|refused| {
            // After a failure that concerns neither the name nor the store's permissions, such as a bad token, the host
            // keeps its name, because a segment may be partly stored under that name.
            if refused.kinds.contains(&Kind::Name) {
                ClaimError::Taken
            } else if refused.kinds.contains(&Kind::Denied) {
                ClaimError::Denied(refused.message)
            } else {
                ClaimError::Unavailable(refused.message)
            }
        })
    }

    async fn withdraw(&self, name: &str, id: &str) {
        let _ = self.post(id, "withdraw", protocol::Withdraw { listener: name.to_owned() }, REMOTE_TIMEOUT).await;
    }
}
