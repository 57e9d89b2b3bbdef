//! The `[alert]` section: where notifications go. The alert rules themselves are defined elsewhere, as saved queries
//! with a threshold.
use super::document::{Section, ValueError};
use super::values;
use metlog_read::receiver::{DEFAULT_RECEIVER, MailConfig, MailTls, ReceiverConfig, ReceiverKind, default_names};
use metlog_runtime::exposition::underscored;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use toml::de::DeValue;

const PAGERDUTY_URL: &str = "https://events.pagerduty.com/v2/enqueue";
/// The port on which mail servers expect TLS from the first byte.
const IMPLICIT_TLS_PORT: u16 = 465;

/// Where alert notifications go.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AlertConfig {
    /// The receivers that rules can name, beginning with those of `alert.webhook`.
    pub receivers: Vec<ReceiverConfig>,
    /// The labels that every alert is sent with, unless it has its own of the same name.
    pub labels: BTreeMap<String, String>,
    /// This server's URL, for links; no trailing slash.
    pub url: String,
    /// Whether the default receiver is also notified of *incidents*: faults that metlog detects without a rule.
    pub incidents: bool,
}

/// Returns the URL of the web UI at the first address in `listen`. `hostname` replaces a wildcard such as `0.0.0.0`.
pub(crate) fn own_url(listen: &[SocketAddr], hostname: &str, is_tls: bool) -> String {
    let scheme = if is_tls { "https" } else { "http" };
    match listen.first() {
        Some(address) if address.ip().is_unspecified() => format!("{scheme}://{hostname}:{}", address.port()),
        Some(address) => format!("{scheme}://{address}"),
        None => String::new(),
    }
}

/// Reads `[alert]`. Links in notifications lead to `own_url`, unless the section sets `url`.
pub(super) fn read(root: &mut Section<'_>, own_url: String) -> AlertConfig {
    let mut section = root.section("alert");
    let urls = section.read("webhook", |value| one_or_more(value, http_url)).unwrap_or_default();
    let webhook =
        ReceiverConfig { name: DEFAULT_RECEIVER.to_owned(), headers: headers(&mut section), ..Default::default() };
    let mut receivers = Vec::from_iter(urls.into_iter().map(|url| ReceiverConfig { url, ..webhook.clone() }));
    for mut entry in section.sections("receivers") {
        if let Some(receiver) = receiver(&mut entry) {
            if receiver.name != DEFAULT_RECEIVER && receivers.iter().any(|other| other.name == receiver.name) {
                entry.problem("name", "is already in use: names other than \"default\" must be unique");
            }
            receivers.push(receiver);
        }
        entry.finish();
    }
    for (receiver, name) in receivers.iter_mut().filter(|it| it.name == DEFAULT_RECEIVER).zip(default_names()) {
        receiver.name = name;
    }
    let labels = BTreeMap::from_iter(section.texts("labels", label));
    let url = section.read("url", http_url).unwrap_or(own_url);
    let incidents = section.read("incidents", values::boolean).unwrap_or(false);
    section.finish();
    AlertConfig { incidents, receivers, labels, url: url.trim_end_matches('/').to_owned() }
}

/// Parses a label for all alerts. An Alertmanager would refuse every alert if the name were invalid.
fn label(name: &str, value: &str) -> Result<(String, String), ValueError> {
    let rule = match name {
        "alertname" | "rule" | "severity" => "would have no effect, since every alert has this label",
        _ if underscored(name) != name || !name.starts_with(|c: char| !c.is_ascii_digit()) => {
            "must be named with letters, digits and `_`, and not begin with a digit"
        }
        _ if value.is_empty() => return Err(ValueError::Empty),
        _ => return Ok((name.to_owned(), value.to_owned())),
    };
    Err(ValueError::Constraint { rule })
}

fn receiver(section: &mut Section<'_>) -> Option<ReceiverConfig> {
    use ReceiverKind::{Alertmanager, Email, PagerDuty, Slack, Teams, Webhook};
    let kinds = [
        ("webhook", Webhook),
        ("alertmanager", Alertmanager),
        ("slack", Slack),
        ("pagerduty", PagerDuty),
        ("teams", Teams),
        ("email", Email),
    ];
    let name = section.read("name", receiver_name);
    let kind = section.read("type", values::choice(&kinds));
    // Without `type`, a receiver with `to` gets mail. The kind of any other follows from its URL.
    let (required_key, usual_url) = match kind.unwrap_or(if section.has("to") { Email } else { Webhook }) {
        Email => {
            require(section, &["name", "server", "from", "to"]);
            let mail = Some(mail(section)?);
            return Some(ReceiverConfig { name: name?, kind: Some(Email), mail, ..ReceiverConfig::default() });
        }
        PagerDuty => ("routing_key", Some(PAGERDUTY_URL.to_owned())),
        Webhook | Alertmanager | Slack | Teams => ("url", None),
    };
    let url = section.read("url", http_url).or(usual_url);
    let headers = headers(section);
    let routing_key = section.read("routing_key", values::text).unwrap_or_default();
    if section.has("routing_key") && required_key != "routing_key" {
        section.problem("routing_key", "needs `type = \"pagerduty\"`");
    }
    require(section, &["name", required_key]);
    Some(ReceiverConfig { name: name?, kind, url: url?, headers, routing_key, mail: None })
}

fn require(section: &Section<'_>, keys: &[&str]) {
    keys.iter().for_each(|key| section.require(key));
}

fn mail(section: &mut Section<'_>) -> Option<MailConfig> {
    let modes = [("starttls", MailTls::StartTls), ("implicit", MailTls::Implicit), ("none", MailTls::None)];
    let server = section.read("server", mail_server);
    let tls = section.read("tls", values::choice(&modes));
    let username = section.read("username", values::text);
    let password = section.read("password", password);
    let from = section.read("from", mailbox);
    let to = section.read("to", |value| one_or_more(value, mailbox));
    if section.has("username") || section.has("password") {
        require(section, &["username", "password"]);
        if tls == Some(MailTls::None) {
            section.problem("tls", "must not be \"none\" with a login, since the password would be sent unencrypted");
        }
    }
    let (host, port) = server?;
    let tls = tls.unwrap_or(if port == IMPLICIT_TLS_PORT { MailTls::Implicit } else { MailTls::StartTls });
    Some(MailConfig { host, port, tls, login: username.zip(password), from: from?, to: to? })
}

/// Parses `host:port`. The error does not quote the value, which may be a URL with a password.
fn mail_server(value: &DeValue<'_>) -> Result<(String, u16), ValueError> {
    let split = |text: String| {
        let (host, port) = text.rsplit_once(':').filter(|_| !text.contains(['/', '@']))?;
        Some((host.trim_matches(['[', ']']).to_owned(), port.parse().ok()?))
    };
    let server = values::destination(value).ok().and_then(split);
    server.ok_or(ValueError::Malformed { expected: "a host and a port such as \"smtp.example.org:587\"" })
}

fn password(value: &DeValue<'_>) -> Result<String, ValueError> {
    values::text(value).map_err(|_| ValueError::Malformed { expected: "a string that is not empty" })
}

/// Catches common mistakes in a mail address. The full check needs the mail library, which only the server is linked
/// with. The server does that check when it starts or reloads.
fn mailbox(value: &DeValue<'_>) -> Result<String, ValueError> {
    let text = values::text(value)?;
    if text.trim_matches('@').matches('@').count() != 1 || text.contains(char::is_control) {
        return Err(ValueError::unexpected("one mail address such as \"ann@example.org\"", value));
    }
    Ok(text)
}

fn one_or_more<T>(value: &DeValue<'_>, read: fn(&DeValue<'_>) -> Result<T, ValueError>) -> Result<Vec<T>, ValueError> {
    match value {
        DeValue::Array(items) if items.is_empty() => Err(ValueError::Empty),
        _ => values::list(value, read),
    }
}

/// Parses a receiver's name. Users with the reader role see the name, so a secret URL pasted here must be refused.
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
    // The error does not quote the URL, because any part of the URL may be secret.
    Err(ValueError::Malformed { expected: "http://host/path or https://host/path" })
}

#[cfg(test)]
mod tests {
    use crate::config::tests::{config, problems};

    #[test]
    fn default_receivers_are_numbered() {
        let text = "[alert]\nwebhook = ['http://a', 'http://b']\nheaders.x-key = 'k'\n\
            receivers = [{ name = 'team', url = 'http://c' }, { name = 'default', url = 'http://d' }]";
        let receivers = config(text).alert.receivers;
        let found = Vec::from_iter(receivers.iter().map(|it| format!("{} {} {}", it.name, it.url, it.headers.len())));
        assert_eq!(
            found,
            ["default http://a 1", "default (2) http://b 1", "team http://c 0", "default (3) http://d 0"]
        );
    }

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
            ("receivers = [{ name = 'a', type = 'email' }]", "server: is required"),
            ("receivers = [{ to = 'a@b', server = 'smtp://ann:hunter2@h:25' }]", "server: must be a host and a port"),
            ("receivers = [{ to = 'a@b, c@d' }]", "to: must be one mail address"),
            ("receivers = [{ to = [] }]", "to: must not be empty"),
            ("receivers = [{ to = 'a@b', password = 'hunter2' }]", "username: is required"),
            ("receivers = [{ to = 'a@b', password = 'hunter2', tls = 'none' }]", "would be sent unencrypted"),
            ("receivers = [{ name = 'a' }]", "receivers[0].url: is required"),
            ("receivers = [{ name = 'http://h/hunter2', url = 'http://h' }]", "name: must be letters"),
            ("receivers = [{ name = 'a', url = 'h/hunter2' }]", "url: must be http://"),
            ("receivers = [{ name = 'a', url = 'http://h', type = 'slak' }]", "did you mean `slack`"),
            ("receivers = [{ name = 'a', url = 'http://h' }, { name = 'a', url = 'http://i' }]", "must be unique"),
            ("receivers = [{ name = 'default (2)', url = 'http://i' }]", "name: must be letters"),
            ("webhook = ['http://h', 'i/hunter2']", "webhook: must be http://"),
            ("webhook = []", "webhook: must not be empty"),
            ("labels.severity = 'page'", "labels.severity: would have no effect"),
            ("labels.'k8s.cluster' = 'a'", "must be named with letters"),
            ("labels.1st = 'a'", "must be named with letters"),
            ("labels.env = ''", "labels.env: must not be empty"),
        ] {
            let found = problems(&format!("[alert]\n{text}"));
            assert!(found.contains(expected) && !found.contains("hunter2"), "{found}");
        }
    }
}
