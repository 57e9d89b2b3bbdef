//! The `[alert]` section: where notifications go. The alerts themselves are defined in reports.
use super::document::{Section, ValueError};
use super::values;
use metlog_read::receiver::{DEFAULT_RECEIVER, ReceiverConfig, ReceiverKind};
use std::net::SocketAddr;
use toml::de::DeValue;

const PAGERDUTY_URL: &str = "https://events.pagerduty.com/v2/enqueue";

/// Where alert notifications go.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct AlertConfig {
    /// The webhook, or an Alertmanager's `/api/v2/alerts`.
    pub webhook: Option<String>,
    /// Sent with each request.
    pub headers: Vec<(String, String)>,
    /// The receivers that rules can name.
    pub receivers: Vec<ReceiverConfig>,
    /// This server's URL, for links; no trailing slash.
    pub url: String,
    /// True if the default receiver is told of incidents.
    pub incidents: bool,
}

/// Omits the webhook and its headers, which are secrets.
impl std::fmt::Debug for AlertConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut fields = f.debug_struct("AlertConfig");
        fields
            .field("has_webhook", &self.webhook.is_some())
            .field("receivers", &self.receivers)
            .field("url", &self.url)
            .finish_non_exhaustive()
    }
}

/// Where others find the web UI that is served at the first address in `listen`.
pub fn own_url(listen: &[SocketAddr], hostname: &str, is_tls: bool) -> String {
    let scheme = if is_tls { "https" } else { "http" };
    match listen.first() {
        Some(address) if address.ip().is_unspecified() => format!("{scheme}://{hostname}:{}", address.port()),
        Some(address) => format!("{scheme}://{address}"),
        None => String::new(),
    }
}

/// Reads the section. Links lead to `own_url`, unless it names another.
pub fn read(root: &mut Section<'_>, own_url: String) -> AlertConfig {
    let mut section = root.section("alert");
    let webhook = section.read("webhook", http_url);
    let headers = headers(&mut section);
    let mut receivers = Vec::new();
    for mut entry in section.sections("receivers") {
        if let Some(receiver) = receiver(&mut entry) {
            if receivers.iter().any(|other: &ReceiverConfig| other.name == receiver.name) {
                entry.problem("name", "is already in use: names must be unique");
            } else if receiver.name == DEFAULT_RECEIVER && webhook.is_some() {
                entry.problem("name", "is already in use: `alert.webhook` is the default receiver");
            }
            receivers.push(receiver);
        }
        entry.finish();
    }
    let url = section.read("url", http_url).unwrap_or(own_url);
    let incidents = section.read("incidents", values::boolean).unwrap_or(false);
    section.finish();
    AlertConfig { incidents, webhook, headers, receivers, url: url.trim_end_matches('/').to_owned() }
}

fn receiver(section: &mut Section<'_>) -> Option<ReceiverConfig> {
    use ReceiverKind::{Alertmanager, PagerDuty, Slack, Webhook};
    let kinds = [("webhook", Webhook), ("alertmanager", Alertmanager), ("slack", Slack), ("pagerduty", PagerDuty)];
    let name = section.read("name", receiver_name);
    let kind = section.read("type", values::choice(&kinds));
    let url = section.read("url", http_url);
    let headers = headers(section);
    let routing_key = section.read("routing_key", values::text).unwrap_or_default();
    let is_pagerduty = kind == Some(PagerDuty);
    if section.has("routing_key") && !is_pagerduty {
        section.problem("routing_key", "needs `type = \"pagerduty\"`");
    }
    let url = url.or_else(|| is_pagerduty.then(|| PAGERDUTY_URL.to_owned()));
    for key in ["name", if is_pagerduty { "routing_key" } else { "url" }].into_iter().filter(|key| !section.has(key)) {
        section.problem(key, "is required");
    }
    Some(ReceiverConfig { name: name?, kind, url: url?, headers, routing_key })
}

/// Readers see it, so it must not be a URL that was put in the wrong place.
fn receiver_name(value: &DeValue<'_>) -> Result<String, ValueError> {
    let name = values::text(value)?;
    let is_name = name.trim() == name && name.chars().all(|c| c.is_alphanumeric() || " ._-#".contains(c));
    if is_name {
        Ok(name)
    } else {
        Err(ValueError::Malformed { expected: "letters, digits, spaces and `._-#`, such as \"on-call\"" })
    }
}

fn headers(section: &mut Section<'_>) -> Vec<(String, String)> {
    section.texts("headers", values::header)
}

fn http_url(value: &DeValue<'_>) -> Result<String, ValueError> {
    let url = values::text(value)?;
    let host = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
    let is_url = host.is_some_and(|host| !host.is_empty() && !host.starts_with('/'));
    if is_url && !url.contains(char::is_whitespace) && reqwest::Url::parse(&url).is_ok() {
        return Ok(url);
    }
    // Any part of it may be the secret.
    Err(ValueError::Malformed { expected: "http://host/path or https://host/path" })
}

#[cfg(test)]
mod tests {
    use crate::config::tests::problems;

    #[test]
    fn links_name_the_host_in_place_of_all_addresses() {
        assert_eq!(super::own_url(&["0.0.0.0:5580".parse().unwrap()], "web-1", true), "https://web-1:5580");
    }

    #[test]
    fn mistakes_in_receivers_are_explained_without_their_addresses() {
        for (text, expected) in [
            ("receivers = [{ url = 'http://h/hunter2' }]", "receivers[0].name: is required"),
            ("receivers = [{ name = 'a', type = 'pagerduty' }]", "routing_key: is required"),
            ("receivers = [{ name = 'a', url = 'http://h', routing_key = 'hunter2' }]", "routing_key: needs `type"),
            ("receivers = [{ name = 'a' }]", "receivers[0].url: is required"),
            ("receivers = [{ name = 'http://h/hunter2', url = 'http://h' }]", "name: must be letters"),
            ("receivers = [{ name = 'a', url = 'h/hunter2' }]", "url: must be http://"),
            ("receivers = [{ name = 'a', url = 'http://h', type = 'slak' }]", "did you mean `slack`"),
            ("receivers = [{ name = 'a', url = 'http://h' }, { name = 'a', url = 'http://i' }]", "must be unique"),
            ("webhook = 'http://h'\nreceivers = [{ name = 'default', url = 'http://i' }]", "is the default receiver"),
        ] {
            let found = problems(&format!("[alert]\n{text}"));
            assert!(found.contains(expected) && !found.contains("hunter2"), "{found}");
        }
    }
}
