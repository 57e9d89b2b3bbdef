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
}

impl fmt::Debug for ReceiverConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReceiverConfig").field("name", &self.name).field("kind", &self.kind).finish_non_exhaustive()
    }
}
