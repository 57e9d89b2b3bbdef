//! The configuration of alert *receivers*, the services to which alerts are sent.
//!
//! The types are in this crate, and not with the alerting code, because programs without that code must still parse the
//! same configuration file.
use serde::Serialize;
use std::fmt;

/// The name of the receiver for rules that name none. `alert.webhook` also configures this receiver.
pub const DEFAULT_RECEIVER: &str = "default";

/// Returns the names that the default receivers get, in the order of the configuration: `default`, `default (2)` and
/// so on. There are several for a cluster of Alertmanagers. No other receiver's name can have brackets.
pub fn default_names() -> impl Iterator<Item = String> {
    let further = (2..usize::MAX).map(|number| format!("{DEFAULT_RECEIVER} ({number})"));
    std::iter::once(DEFAULT_RECEIVER.to_owned()).chain(further)
}

/// Returns true for any of the [`default_names`].
pub fn is_default(name: &str) -> bool {
    name.split(" (").next() == Some(DEFAULT_RECEIVER)
}

/// The format in which a receiver expects alerts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ReceiverKind {
    /// The JSON that Alertmanager, Prometheus's service for routing alerts, sends to its own receivers.
    Webhook,
    /// Alertmanager's API.
    Alertmanager,
    /// A message for an incoming webhook of Slack.
    Slack,
    /// An event for the Events API v2 of PagerDuty, a service that pages the people on call.
    PagerDuty,
    /// An adaptive card for the webhook of a workflow in Microsoft Teams.
    Teams,
    /// A mail, by SMTP.
    Email,
}

/// How the connection to a mail server is encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MailTls {
    /// STARTTLS after the greeting. Nothing is sent to a server that does not offer STARTTLS.
    StartTls,
    /// TLS from the first byte.
    Implicit,
    /// No encryption.
    None,
}

/// How mail is sent, and to whom.
#[derive(Clone, PartialEq, Eq)]
pub struct MailConfig {
    /// The mail server's name or IP address.
    pub host: String,
    /// The mail server's port.
    pub port: u16,
    /// How the connection is encrypted.
    pub tls: MailTls,
    /// The user name and the password.
    pub login: Option<(String, String)>,
    /// The sender: `a@example.org` or `Name <a@example.org>`.
    pub from: String,
    /// The recipients, in the same form.
    pub to: Vec<String>,
}

/// Omits the password.
impl fmt::Debug for MailConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MailConfig").field("host", &self.host).field("port", &self.port).finish_non_exhaustive()
    }
}

/// A receiver as it is configured.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ReceiverConfig {
    /// The name by which rules refer to the receiver.
    pub name: String,
    /// The format of the requests, or `None` to infer it from the URL.
    pub kind: Option<ReceiverKind>,
    /// The receiver's URL. For an Alertmanager, the API's path may be left out.
    pub url: String,
    /// The headers that are sent with each request.
    pub headers: Vec<(String, String)>,
    /// PagerDuty's integration key; empty for other kinds.
    pub routing_key: String,
    /// The settings of a mail receiver, which ignores `url`, `headers` and `routing_key`.
    pub mail: Option<MailConfig>,
}

impl fmt::Debug for ReceiverConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReceiverConfig").field("name", &self.name).field("kind", &self.kind).finish_non_exhaustive()
    }
}
