//! The receivers of notifications: webhooks, Alertmanagers, Slack, Teams, PagerDuty and mail. A receiver's address is a
//! secret, and is kept out of errors and status pages.
//!
//! PagerDuty is a service that *pages*, that is, calls whoever is on duty. An alert pages if it is newly firing with
//! the severity `page` or `critical`.
mod mail;
pub(crate) mod result;
mod smtp;

use crate::payload::{for_alertmanager, for_pagerduty, for_slack, for_teams, for_teams_together, for_webhook};
use crate::state::Group;
use chrono::{DateTime, Utc};
use mail::{MailError, Mailer};
use metlog_model::time::{HOUR, SECOND};
pub use metlog_read::receiver::{DEFAULT_RECEIVER, ReceiverConfig, ReceiverKind};
use metlog_reports::range::Micros;
use metlog_runtime::error::with_causes;
use metlog_store::secret::{redact, register_header, register_url};
use parking_lot::Mutex;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::{RequestBuilder, Response, StatusCode, Url};
use serde::Serialize;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);
/// The longest wait that a receiver can ask for.
const WAIT_MAX: Duration = Duration::from_secs(3_600);
/// The wait that PagerDuty advises after status 429.
const PAGERDUTY_WAIT: Duration = Duration::from_secs(30);
/// PagerDuty accepts 120 events in any minute, and answers 429 to the rest.
const PAGERDUTY_QUOTA: Quota = Quota { period: Duration::from_mins(1), shared: 80, all: None };
/// A workflow in Teams posts at most 25 cards in five minutes, but answers 202 to any number. Two are left for tests.
const TEAMS_QUOTA: Quota = Quota { period: Duration::from_mins(5), shared: 18, all: Some(23) };
/// While more rules than this wait, a receiver that can take several in one message gets them so.
const SINGLE_RULES_MAX: usize = 3;
/// The most rules in one message. Their lines then always fit a card of Teams.
const RULES_TOGETHER_MAX: usize = 10;
/// The pause between chat messages. Slack accepts one message a second, and Teams only a few more.
const CHAT_PAUSE: Duration = Duration::from_secs(1);
/// The wait after a mail server has permanently rejected a login. Many attempts in a row can lock the account.
const REJECTED_LOGIN_WAIT: Duration = Duration::from_mins(5);
/// The most characters of PagerDuty's explanation that an error repeats.
const REASON_CHARACTERS_MAX: usize = 200;
/// How often alerts that are still firing are resent.
const REPEAT: Micros = 4 * HOUR;
/// How often firing alerts are resent to an Alertmanager, which would otherwise let them expire.
const REPEAT_ALERTMANAGER: Micros = 60 * SECOND;
/// How long Alertmanager keeps an alert firing if the alert is not sent again.
const LIFETIME_ALERTMANAGER: Micros = 4 * REPEAT_ALERTMANAGER;
/// The path of Alertmanager's own alert API.
const ALERTMANAGER_PATH: &str = "/api/v2/alerts";

fn kind_of(url: &Url) -> ReceiverKind {
    match url.path().trim_end_matches('/') {
        path if path.ends_with(ALERTMANAGER_PATH) => ReceiverKind::Alertmanager,
        path if url.host_str() == Some("hooks.slack.com") && path.starts_with("/services/") => ReceiverKind::Slack,
        _ => ReceiverKind::Webhook,
    }
}

/// A receiver's limits on the size and frequency of requests. The default has no limits.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Rate {
    /// True if each alert needs a request of its own.
    pub(crate) takes_single_alerts: bool,
    /// True if one request can have the notifications of several rules.
    pub(crate) takes_several_rules: bool,
    pub(crate) quota: Option<Quota>,
    /// The wait between two notifications.
    pub(crate) pause: Option<Duration>,
}

impl Rate {
    /// Returns how many of the `waiting` rules share a request.
    pub(crate) fn rules_per_request(self, waiting: usize) -> usize {
        if self.takes_several_rules && waiting > SINGLE_RULES_MAX { RULES_TOGETHER_MAX } else { 1 }
    }
}

/// How many requests a receiver may get in any `period`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Quota {
    pub(crate) period: Duration,
    /// After this many, only alerts that page are sent.
    pub(crate) shared: usize,
    /// After this many, nothing is sent. `None` if the receiver says itself when it has had enough.
    pub(crate) all: Option<usize>,
}

/// What sending must know about a kind of receiver, besides the format of its notifications.
#[derive(Debug, Clone, Copy, Default)]
struct Habits {
    rate: Rate,
    /// The statuses that reject a notification for good, by the service's documentation.
    final_statuses: &'static [u16],
    /// The wait after status 429, unless the response names one.
    wait_when_throttled: Option<Duration>,
    /// True if the body of status 400 says what is wrong with an event, and may be shown.
    explains_rejections: bool,
    /// True if the receiver has Alertmanager's API. See [`Receiver::is_alertmanager`].
    is_alertmanager: bool,
}

impl Habits {
    fn from_kind(kind: ReceiverKind) -> Habits {
        let plain = Habits::default();
        let chat = Habits {
            rate: Rate { pause: Some(CHAT_PAUSE), ..Rate::default() },
            final_statuses: &[400, 401, 402, 403, 404, 410, 413],
            ..plain
        };
        match kind {
            // A webhook has no documented statuses, and may answer anything while it is being deployed.
            ReceiverKind::Webhook => Habits { final_statuses: &[410], ..plain },
            ReceiverKind::Alertmanager => Habits { final_statuses: &[400], is_alertmanager: true, ..plain },
            ReceiverKind::Slack => chat,
            ReceiverKind::Teams => {
                Habits { rate: Rate { takes_several_rules: true, quota: Some(TEAMS_QUOTA), ..chat.rate }, ..chat }
            }
            ReceiverKind::PagerDuty => Habits {
                rate: Rate { takes_single_alerts: true, quota: Some(PAGERDUTY_QUOTA), ..Rate::default() },
                final_statuses: &[400],
                wait_when_throttled: Some(PAGERDUTY_WAIT),
                explains_rejections: true,
                ..plain
            },
            ReceiverKind::Email => plain,
        }
    }
}

/// What users may see of a receiver, which excludes its address.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ReceiverStatus {
    /// The name by which rules refer to the receiver.
    pub name: String,
    /// The kind of service, which decides the format of notifications.
    #[serde(rename = "type")]
    pub kind: ReceiverKind,
    /// The reason why the last notification was not accepted, if it was not.
    pub error: Option<String>,
    /// The time of this server's last test notification, and the error if that test failed.
    #[serde(skip)]
    pub test: Option<(Micros, Option<String>)>,
}

/// Why a request was not accepted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReceiverError {
    /// The receiver's configuration is invalid.
    #[error("its URL or one of its headers is invalid")]
    Config,
    /// There was no response, for this reason.
    #[error("{0}")]
    Transport(String),
    /// A mail did not reach all of its recipients.
    #[error(transparent)]
    Mail(#[from] MailError),
    /// The response was not a success.
    #[error("it returned {status}{reason}")]
    Status {
        status: StatusCode,
        /// A suffix for the message, such as `: channel_is_archived`. See [`Endpoint::reason`].
        reason: String,
        retry_after: Option<Duration>,
    },
}

impl ReceiverError {
    /// Returns the minimum wait before the next attempt, if the error implies one.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            ReceiverError::Status { retry_after, .. } => *retry_after,
            ReceiverError::Mail(MailError::Session(rejection)) => rejection.is_permanent.then_some(REJECTED_LOGIN_WAIT),
            _ => None,
        }
    }

    /// Returns true if the error would affect any notification to this receiver, and not only the one that was sent.
    pub(crate) fn concerns_all(&self) -> bool {
        match self {
            ReceiverError::Status { status, retry_after: None, .. } => *status == StatusCode::TOO_MANY_REQUESTS,
            ReceiverError::Mail(error) => matches!(error, MailError::Session(_)),
            _ => true,
        }
    }
}

/// What an error means for the notification that caused it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The notification has reached every recipient that can be reached.
    Delivered,
    /// The notification should be tried again.
    Later,
    /// The receiver has rejected the notification permanently.
    Never,
}

impl Outcome {
    /// Returns the words that complete the log message "a notification …".
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Outcome::Delivered => "missed a recipient",
            Outcome::Later => "was not delivered",
            Outcome::Never => "was rejected",
        }
    }
}

impl From<reqwest::Error> for ReceiverError {
    fn from(error: reqwest::Error) -> ReceiverError {
        ReceiverError::Transport(redact(&with_causes(&error.without_url())))
    }
}

/// The error for a receiver whose configuration cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("receiver {name}: {cause}")]
pub struct UnusableReceiver {
    name: String,
    cause: ReceiverError,
}

/// A server's receivers, ready for use.
#[derive(Clone)]
pub struct Receivers(pub(crate) Vec<Arc<Receiver>>);

impl Receivers {
    /// Sets up the receivers. `url` is this server's URL, for links.
    ///
    /// # Errors
    /// If a URL or a header is invalid, or TLS cannot be set up.
    pub fn new(url: &str, configs: &[ReceiverConfig]) -> Result<Receivers, UnusableReceiver> {
        let open = |it: &ReceiverConfig| {
            let unusable = |cause| UnusableReceiver { name: it.name.clone(), cause };
            Receiver::new(it, url).map(Arc::new).map_err(unusable)
        };
        configs.iter().map(open).collect::<Result<_, _>>().map(Receivers)
    }
}

impl std::fmt::Debug for Receivers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.iter().map(|receiver| &receiver.name)).finish()
    }
}

/// A configured receiver, with the client that sends to it and its current status.
pub(crate) struct Receiver {
    pub(crate) name: String,
    habits: Habits,
    /// The configured addresses and key. Servers compare this value to find out whether they notify the same receiver.
    pub(crate) identity: String,
    pub(crate) status: Mutex<ReceiverStatus>,
    /// This server's URL, for links.
    external_url: String,
    channel: Channel,
}

enum Channel {
    Http(Endpoint),
    Mail(Box<Mailer>),
}

/// Where a receiver takes HTTP requests.
struct Endpoint {
    kind: ReceiverKind,
    url: Url,
    routing_key: String,
    client: reqwest::Client,
}

impl Endpoint {
    fn new(config: &ReceiverConfig) -> Result<Endpoint, ReceiverError> {
        register_url(&config.url);
        let mut url = Url::parse(&config.url).map_err(|_| ReceiverError::Config)?;
        let kind = config.kind.unwrap_or_else(|| kind_of(&url));
        if Habits::from_kind(kind).is_alertmanager && kind_of(&url) != kind {
            let path = format!("{}{ALERTMANAGER_PATH}", url.path().trim_end_matches('/'));
            url.set_path(&path);
        }
        let mut headers = HeaderMap::new();
        for (name, value) in &config.headers {
            register_header(name, value);
            let (Ok(name), Ok(mut value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) else {
                return Err(ReceiverError::Config);
            };
            value.set_sensitive(true);
            headers.insert(name, value);
        }
        let client = reqwest::Client::builder().default_headers(headers).timeout(TIMEOUT);
        let client = client.redirect(reqwest::redirect::Policy::none()).build()?;
        Ok(Endpoint { kind, url, routing_key: config.routing_key.clone(), client })
    }

    async fn post(&self, external_url: &str, group: &Group, now: Micros) -> Result<(), ReceiverError> {
        let body = match self.kind {
            ReceiverKind::Webhook => for_webhook(external_url, group),
            ReceiverKind::Alertmanager => for_alertmanager(external_url, group, now + LIFETIME_ALERTMANAGER),
            ReceiverKind::Slack => for_slack(external_url, group),
            ReceiverKind::Teams => for_teams(external_url, group),
            ReceiverKind::PagerDuty => for_pagerduty(external_url, group, &self.routing_key),
            ReceiverKind::Email => return Err(ReceiverError::Config),
        };
        self.send(self.client.post(self.url.clone()).json(&body)).await.map(drop)
    }

    async fn send(&self, request: RequestBuilder) -> Result<Response, ReceiverError> {
        let mut response = request.send().await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let header = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let default_wait = Habits::from_kind(self.kind).wait_when_throttled;
        let retry_after =
            header.and_then(requested_wait).or(default_wait.filter(|_| status == StatusCode::TOO_MANY_REQUESTS));
        let body = response.chunk().await.ok().flatten().unwrap_or_default();
        let reason = self.reason(status, &String::from_utf8_lossy(&body));
        let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
        Err(ReceiverError::Status { status, reason, retry_after })
    }

    /// Extracts an explanation from an error response: a code such as Slack's `channel_is_archived`, or PagerDuty's
    /// complaint about an invalid event. Any other body is left out, because it may repeat the request with its
    /// secrets.
    fn reason(&self, status: StatusCode, body: &str) -> Option<String> {
        if !Habits::from_kind(self.kind).explains_rejections || status != StatusCode::BAD_REQUEST {
            let is_code = body.contains('_') && body.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'_'));
            return (is_code && body.len() < 64).then(|| redact(body));
        }
        let json: Value = serde_json::from_str(body).unwrap_or_default();
        let text = json["errors"][0].as_str().or(json["message"].as_str()).unwrap_or(body.trim());
        let text = redact(&text.replace(&self.routing_key, "…")).replace(char::is_control, " ");
        (!text.is_empty()).then(|| text.chars().take(REASON_CHARACTERS_MAX).collect())
    }

    /// Returns the URL of another part of Alertmanager's API: `["silences"]` gives `/api/v2/silences`.
    fn beside_alerts(&self, segments: &[&str]) -> Url {
        let mut url = self.url.clone();
        if let Ok(mut path) = url.path_segments_mut() {
            path.pop_if_empty().pop().extend(segments);
        }
        url
    }
}

impl Receiver {
    pub(crate) fn new(config: &ReceiverConfig, external_url: &str) -> Result<Receiver, ReceiverError> {
        let (kind, identity, channel) = if let Some(mail) = &config.mail {
            let mailer = Box::new(Mailer::new(mail, external_url)?);
            (ReceiverKind::Email, format!("{}:{}/{}", mail.host, mail.port, mail.to.join(",")), Channel::Mail(mailer))
        } else {
            let endpoint = Endpoint::new(config)?;
            (endpoint.kind, format!("{}{}", config.url, config.routing_key), Channel::Http(endpoint))
        };
        Ok(Receiver {
            name: config.name.clone(),
            habits: Habits::from_kind(kind),
            identity,
            status: Mutex::new(ReceiverStatus { name: config.name.clone(), kind, error: None, test: None }),
            external_url: external_url.to_owned(),
            channel,
        })
    }

    fn endpoint(&self) -> Result<&Endpoint, ReceiverError> {
        match &self.channel {
            Channel::Http(endpoint) => Ok(endpoint),
            Channel::Mail(_) => Err(ReceiverError::Config),
        }
    }

    /// Decides whether an error is final. For mail, that follows RFC 5321.
    pub(crate) fn outcome(&self, error: &ReceiverError) -> Outcome {
        let is_final = match error {
            ReceiverError::Mail(MailError::Partly(_)) => return Outcome::Delivered,
            ReceiverError::Mail(MailError::Session(rejection) | MailError::Rejected { rejection, .. }) => {
                rejection.is_permanent
            }
            ReceiverError::Status { status, retry_after: None, .. } => {
                self.habits.final_statuses.contains(&status.as_u16())
            }
            _ => false,
        };
        if is_final { Outcome::Never } else { Outcome::Later }
    }

    pub(crate) fn status(&self) -> ReceiverStatus {
        self.status.lock().clone()
    }

    /// True for an Alertmanager, which merges equal alerts from several servers, and resolves an alert that is no
    /// longer resent.
    pub(crate) fn is_alertmanager(&self) -> bool {
        self.habits.is_alertmanager
    }

    pub(crate) fn rate(&self) -> Rate {
        self.habits.rate
    }

    /// Returns how often alerts that are still firing must be resent.
    pub(crate) fn repeat_interval(&self) -> Micros {
        if self.is_alertmanager() { REPEAT_ALERTMANAGER } else { REPEAT }
    }

    /// Posts one notification. Even after an error, the notification may have arrived.
    pub(crate) async fn post(&self, group: &Group, now: Micros) -> Result<(), ReceiverError> {
        match &self.channel {
            Channel::Http(endpoint) => endpoint.post(&self.external_url, group, now).await,
            Channel::Mail(mailer) => Ok(mailer.send(&self.external_url, group).await?),
        }
    }

    /// Posts notifications in one request. There may be several only if the [`Rate`] says so, as it does for Teams.
    pub(crate) async fn post_together(&self, groups: &[Group], now: Micros) -> Result<(), ReceiverError> {
        if let [group] = groups {
            return self.post(group, now).await;
        }
        let api = self.endpoint()?;
        api.send(api.client.post(api.url.clone()).json(&for_teams_together(&self.external_url, groups))).await.map(drop)
    }

    /// Creates a silence in an Alertmanager, and returns the ID that the Alertmanager assigned.
    pub(crate) async fn create_silence(&self, silence: &Value) -> Result<String, ReceiverError> {
        let api = self.endpoint()?;
        let request = api.client.post(api.beside_alerts(&["silences"])).json(silence);
        let created: Value = api.send(request).await?.json().await?;
        Ok(created["silenceID"].as_str().unwrap_or_default().to_owned())
    }

    /// Ends a silence in an Alertmanager.
    pub(crate) async fn end_silence(&self, id: &str) -> Result<(), ReceiverError> {
        let api = self.endpoint()?;
        api.send(api.client.delete(api.beside_alerts(&["silence", id]))).await.map(drop)
    }
}

/// Parses a `Retry-After` header, which has either seconds or a date.
fn requested_wait(text: &str) -> Option<Duration> {
    let until_date = || (DateTime::parse_from_rfc2822(text).ok()?.to_utc() - Utc::now()).to_std().ok();
    text.parse().ok().map(Duration::from_secs).or_else(until_date).map(|wait| wait.min(WAIT_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ReceiverKind::{Alertmanager, Slack, Webhook};

    #[test]
    fn kind_follows_the_path_unless_it_is_configured() {
        for (url, configured, kind, posts_to) in [
            ("http://h/api/v2/alerts?tenant=a", None, Alertmanager, "/api/v2/alerts"),
            ("http://h/hook?next=/api/v2/alerts", None, Webhook, "/hook"),
            ("http://h/am/", Some(Alertmanager), Alertmanager, "/am/api/v2/alerts"),
            ("https://hooks.slack.com/services/T/B/X", None, Slack, "/services/T/B/X"),
            ("http://h/services/T/B/X", Some(Slack), Slack, "/services/T/B/X"),
        ] {
            let config =
                ReceiverConfig { name: "r".into(), kind: configured, url: url.into(), ..ReceiverConfig::default() };
            let receiver = Endpoint::new(&config).unwrap();
            assert_eq!((receiver.kind, receiver.url.path()), (kind, posts_to), "{url}");
        }
    }
}
