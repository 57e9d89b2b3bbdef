//! The card that an empty installation shows: examples that send data to this server, and a notice once data arrives.
use crate::live::Snapshot;
use crate::request::RequestContext;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, header};
use maud::{Html, html};

/// An example of sending data with one client or protocol.
struct Example {
    /// The heading. In lower case, the title also forms the element's ID.
    title: &'static str,
    /// A command that installs the client.
    install: Option<&'static str>,
    code: String,
    note: &'static str,
}

/// Returns true until some input is accepted. After a rejected first attempt, the examples are still needed.
pub(super) fn is_needed(status: &Snapshot) -> bool {
    status.ledger.received == status.ledger.rejected
}

/// Renders the card with the examples and three notices: that nothing has arrived, that input was rejected, and that
/// data has arrived. `first.js` shows whichever notice applies.
pub(super) fn card(request: &RequestContext, headers: &HeaderMap, status: &Snapshot) -> Html {
    let is_rejected = status.ledger.rejected > 0;
    let link = |path: &str, title: &str| html! { a href=(request.link(path, &[])) { (title) } };
    html! {
        section.card.first #first {
            div.card-head { h2 { "Send your first message" } }
            div role="status" {
                p.banner data-state="waiting" hidden[is_rejected] { "Nothing has arrived yet. This page notices when it does." }
                p.banner.warn data-state="rejected" hidden[!is_rejected] { "Something arrived, but was rejected. " (link(super::REJECTED, "See why")) "." }
                p.banner.arrived data-state="arrived" hidden {
                    strong { "Your first data has arrived. " } "See it in " (link("/messages", "Logs")) ", or reload the "
                    (link("/", "overview")) ". A counter appears in " (link("/series", "Metrics")) " when its window closes."
                }
            }
            @if status.requires_signature {
                p.note { "This server accepts only signed messages. Set " code { "METLOG_KEY_ID" } " and " code { "METLOG_KEY" } " to one of " code { "[listener.keys]" } " first." }
            }
            div.examples { @for Example { title, install, code, note } in examples(status, &host(headers)) {
                section id=(format!("first-{}", title.to_lowercase())) {
                    div.card-head { h3 { (title) } button type="button" data-copy hidden { "Copy" span.sr { " the example for " (title) } } }
                    @if let Some(install) = install { pre.install tabindex="0" { (install) } }
                    pre.code tabindex="0" { (code) }
                    @if !note.is_empty() { p.note { (note) } }
                }
            } }
            p.note {
                "The clients are installed from a clone of metlog's repository, here in " code { "../metlog" } ". To ship a log file, run "
                code { "metlog replay --follow --state app.state /var/log/app.log" } ". For sample data, start "
                code { "metlog up --demo" } " with another data directory."
            }
        }
    }
}

/// Returns the name by which the browser reached this host. The name becomes part of shell commands, so only a plain
/// name or address is accepted.
fn host(headers: &HeaderMap) -> String {
    let authority = headers.get(header::HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let is_plain = |host: &&str| host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:[]".contains(c));
    // Use `127.0.0.1` in place of `localhost`, which can resolve to an IPv6 address that nothing is bound to.
    let host = authority.as_ref().map(Authority::host).filter(is_plain).filter(|host| *host != "localhost");
    host.unwrap_or("127.0.0.1").to_owned()
}

fn examples(status: &Snapshot, host: &str) -> Vec<Example> {
    let joined = |key: &str| status.address(key, host).map(|(host, port)| format!("{host}:{port}"));
    let mut examples = joined("metlog").map(|to| of_clients(&to, joined("statsd").as_deref())).unwrap_or_default();
    if let Some(code) = status.statsd_command("hello.hits:1|c", host) {
        let note = "In bash. Any statsd client can use the same host and port.";
        examples.push(Example { title: "statsd", install: None, code, note });
    }
    if let Some(to) = joined("otlp_http") {
        let scheme = if status.tls_keys.iter().any(|key| key == "otlp_http") { "https" } else { "http" };
        let code = format!(
            r#"export OTEL_EXPORTER_OTLP_ENDPOINT={scheme}://{to}
export OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf
curl "$OTEL_EXPORTER_OTLP_ENDPOINT/v1/logs" \
  -H 'content-type: application/json' -d '{{"resourceLogs": [{{
  "resource": {{"attributes": [
    {{"key": "service.name", "value": {{"stringValue": "hello"}}}}]}},
  "scopeLogs": [{{"logRecords": [
    {{"body": {{"stringValue": "first message"}}}}]}}]}}]}}'"#
        );
        let note = "OpenTelemetry's SDKs need only the two variables, for traces, logs and metrics.";
        examples.push(Example { title: "OpenTelemetry", install: None, code, note });
    }
    examples
}

/// Returns the examples for metlog's own clients.
fn of_clients(to: &str, statsd: Option<&str>) -> Vec<Example> {
    let [rust, python, javascript] = match statsd {
        Some(to) => [
            format!(".statsd_destination(\"{to}\")"),
            format!("statsd_destination=\"{to}\""),
            format!("statsdDestination: '{to}'"),
        ],
        None => [".statsd(false)", "statsd=False", "statsd: false"].map(str::to_owned),
    };
    let rust = format!(
        r#"fn main() -> Result<(), metlog::ConfigError> {{
    let config = metlog::Config::default()
        .with_env()?
        .logger("hello")
        .destination("{to}")
        {rust};
    let _guard = metlog::init(config)?;
    metlog::send(["hello"], "first message");
    Ok(())
}}"#
    );
    let python = format!(
        r#"import metlog

metlog.init(
    logger="hello",
    destinations=["{to}"],
    {python},
)
metlog.send(["hello"], "first message")
metlog.flush()"#
    );
    let javascript = format!(
        r"import metlog from 'metlog'

metlog.init({{
  logger: 'hello',
  destinations: ['{to}'],
  {javascript},
}})
metlog.send(['hello'], 'first message')
await metlog.flush()"
    );
    let shell = format!("metlog send --to {to} \\\n  --type hello --logger hello \"first message\"");
    vec![
        Example { title: "Rust", install: Some("cargo add --path ../metlog/metlog"), code: rust, note: "" },
        Example { title: "Python", install: Some("pip install ../metlog/clients/python"), code: python, note: "" },
        Example { title: "JavaScript", install: Some("npm install ../metlog/clients/js"), code: javascript, note: "" },
        Example { title: "Shell", install: None, code: shell, note: "" },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn examples_use_reachable_addresses() {
        let addresses =
            [("metlog", "/run/m.sock"), ("metlog", "0.0.0.0:1"), ("statsd", "[::1]:2"), ("otlp_http", "[::]:3")];
        let addresses = addresses.map(|(name, address)| (name.to_owned(), address.to_owned())).into();
        let status = Snapshot { addresses, tls_keys: vec!["otlp_http".to_owned()], ..Snapshot::default() };
        for (header, expected) in
            [("logs.example:5580", "logs.example"), ("localhost:1", "127.0.0.1"), ("a;reboot", "127.0.0.1")]
        {
            let host = host(&HeaderMap::from_iter([(header::HOST, header.parse().unwrap())]));
            let code: String = examples(&status, &host).into_iter().map(|example| example.code).collect();
            for text in
                [&format!("--to {expected}:1 "), "/dev/udp/::1/2", "'[::1]:2'", &format!("=https://{expected}:3\n")]
            {
                assert!(code.contains(text), "{text}: {code}");
            }
        }
        assert!(examples(&Snapshot::default(), "h").is_empty());
    }
}
