//! The receivers of alerts as they are configured. Programs that evaluate no alerts read the same file.
use serde::Serialize;
use std::fmt;

/// The receiver of rules that name none. `alert.webhook` configures it too.
pub const DEFAULT_RECEIVER: &str = "default";

/// What a receiver expects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ReceiverKind {
    /// The JSON that Alertmanager sends to its own receivers.
    Webhook,
    /// Alertmanager's API.
    Alertmanager,
    /// A message for an incoming webhook.
    Slack,
    /// An event for the Events API v2.
    PagerDuty,
    /// An adaptive card for the webhook of a workflow in Microsoft Teams.
    Teams,
    /// A mail, by SMTP.
    Email,
}

/// How the connection to a mail server is encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MailTls {
    /// After the greeting. A server that does not offer it is sent nothing.
    StartTls,
    /// From the first byte.
    Implicit,
    /// Not at all.
    None,
}

/// How mail is sent, and to whom.
#[derive(Clone, PartialEq, Eq)]
pub struct MailConfig {
    /// The mail server's name or IP address.
    pub host: String,
    /// Its port.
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
    /// What rules call it.
    pub name: String,
    /// `None` to tell it from the URL.
    pub kind: Option<ReceiverKind>,
    /// Its address. That of an Alertmanager need not have the API's path.
    pub url: String,
    /// Sent with each request.
    pub headers: Vec<(String, String)>,
    /// PagerDuty's integration key; empty for other kinds.
    pub routing_key: String,
    /// For mail, which uses none of the three fields above.
    pub mail: Option<MailConfig>,
}

impl fmt::Debug for ReceiverConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReceiverConfig").field("name", &self.name).field("kind", &self.kind).finish_non_exhaustive()
    }
}
