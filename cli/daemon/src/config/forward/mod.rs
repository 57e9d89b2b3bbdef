//! Reads `[listener.gateway]`, and adjusts the other sections for a gateway or a forwarding host.
//!
//! The module `sinks` reads the forwarding host's `[sink.forward]`.
use super::document::{Document, Section, ValueError};
use super::{CompactorHost, Config, program, submit, values};
use metlog_listener::{LoggerPattern, SubmitToken};
use metlog_model::object_path::is_listener_name;
use toml::de::DeValue;

/// Reads `[listener.gateway]`, and returns the tokens that forwarding hosts authenticate with.
pub(crate) fn gateway_tokens(listener: &mut Section<'_>) -> Vec<SubmitToken> {
    let mut section = listener.section("gateway");
    let tokens = submit::tokens(&mut section, "hosts", "the `listener.name` of the host that has the token", hosts);
    section.finish();
    tokens
}

fn hosts(value: &DeValue<'_>) -> Result<Vec<LoggerPattern>, ValueError> {
    let pattern = |text: &String| match text.strip_suffix('*').unwrap_or(text) {
        name if is_listener_name(name) || text == "*" => LoggerPattern::parse(text).map_err(ValueError::refused),
        _ => Err(ValueError::item(
            text,
            "must be a listener's name, of a-z A-Z 0-9 _ and ., or a prefix followed by `*`",
        )),
    };
    values::texts(value)?.iter().map(pattern).collect()
}

/// Returns a warning if a gateway's HTTP address accepts messages from anyone. The gateway's tokens protect only
/// forwarding, but an operator may assume that they protect every input.
pub(crate) fn open_inputs(config: &Config) -> Option<String> {
    let addresses: Vec<_> = config.listener.http.iter().map(ToString::to_string).collect();
    (!config.intake.gateway_tokens.is_empty() && config.listener.submit.is_open_to_all()).then(|| {
        format!(
            "the gateway's tokens protect only forwarding: /api/messages, Loki, Elasticsearch and remote write at {} accept \
             anyone's messages. To close them, add a token in [[listener.submit.tokens]], and list no `*` in \
             listener.submit.loggers",
            addresses.join(", ")
        )
    })
}

/// Checks the constraints between sections. On a forwarding host, also turns off all that needs the warehouse, such as
/// the compactor, which merges stored files.
pub(super) fn apply(document: &Document<'_>, config: &mut Config) {
    let is_gateway = !config.intake.gateway_tokens.is_empty();
    if is_gateway && config.listener.http.is_empty() {
        document.conflict(&["listener.gateway.tokens"], "a gateway needs an address in listener.http");
    }
    let Some(forward) = &mut config.sinks.forward else { return };
    if is_gateway {
        document.conflict(&["listener.gateway.tokens"], "a gateway needs the store itself, not [sink.forward]");
    }
    for (keys, why) in [
        (["sink.parquet.url", "sink.parquet.options"], "the gateways have the store"),
        (["sink.parquet.roll_after", "sink.parquet.roll_bytes"], "move it there"),
        (["fleet.listen", "fleet.advertise"], "nobody connects to this host"),
    ] {
        // The documented example file sets `fleet.listen` to the default, so a loopback address is no conflict.
        let is_default =
            |key| key == "fleet.listen" && config.fleet.as_ref().is_none_or(|it| it.peers.listen.ip().is_loopback());
        for key in keys.into_iter().filter(|key| document.sets(key) && !is_default(*key)) {
            document.conflict(&[key], format!("cannot be used with [sink.forward]: {why}"));
        }
    }
    if config.warehouse.compactor.take_if(|host| *host == CompactorHost::Listener).is_some() {
        program::refuse_compacting(document, "a host with [sink.forward] has none: move this to a gateway");
    }
    // With `[fleet]` on, a listener regularly writes its announcement into the warehouse, so that servers can connect
    // to it. A forwarding host cannot write there. It sends status reports to its gateways instead, and these announce
    // it. So turn `[fleet]` off, but keep its `announce_interval` as the interval of the reports. If the file itself
    // has turned `[fleet]` off, no reports are sent.
    match config.fleet.take() {
        Some(fleet) => forward.report_interval = fleet.peers.announce_interval.or(forward.report_interval),
        None => forward.report_interval = None,
    }
    config.sinks.parquet.url = None;
    // Gateways get the journal's raw bytes, so decoded rows are kept only if there is another sink.
    config.intake.drops_rows = config.sinks.optional().next().is_none();
}

#[cfg(test)]
mod tests {
    use crate::config::tests::{config, problems};

    const HOST: &str = "[sink.forward]\ngateways = ['https://a:1/metlog']\ntoken = 'MARKER-token'\n";
    const GATEWAY: &str = "[[listener.gateway.tokens]]\nname = 'a'\n\
                           sha256 = 'ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad'\n";

    #[test]
    fn a_forwarding_host_has_small_segments_and_no_peers() {
        let config = config(HOST);
        assert_eq!((config.listener.journal.roll_bytes, &config.fleet), (16 << 20, &None));
        assert!(!format!("{config:?}").contains("MARKER"));
    }

    #[test]
    fn a_host_drops_its_rows_only_if_it_forwards_and_has_no_other_sink() {
        let with_graphite = format!("{HOST}[sink.graphite]\naddress = 'localhost:2003'\n");
        let texts = [HOST, &with_graphite, ""];
        assert_eq!(texts.map(|text| config(text).intake.drops_rows), [true, false, false]);
    }

    #[test]
    fn a_gateway_with_open_inputs_gets_a_warning() {
        let gateway = format!("listener.http = '127.0.0.1:1'\n{GATEWAY}hosts = ['a']\n");
        let token = GATEWAY.replace("gateway", "submit") + "loggers = ['a']\n";
        for (text, is_open) in [
            (gateway.clone(), true),
            (format!("{gateway}[listener.submit]\nloggers = ['a']"), true),
            (format!("{gateway}[listener.submit]\nloggers = ['*']\n{token}"), true),
            (format!("{gateway}{token}"), false),
            ("listener.http = '127.0.0.1:1'".to_owned(), false),
        ] {
            assert_eq!(super::open_inputs(&config(&text)).is_some(), is_open, "{text}");
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (text, expected) in [
            ("sink.forward.token = 'x'".to_owned(), "sink.forward.gateways: is required"),
            ("sink.forward.gateways = ['http://a']".to_owned(), "sink.forward.token: is required"),
            ("sink.forward = { gateways = ['a:1'], token = 'x' }".to_owned(), "must list URLs"),
            ("sink.forward = { gateways = [], token = 'x' }".to_owned(), "must list URLs"),
            (format!("{HOST}[sink.parquet]\nurl = 'file:///a'"), "the gateways have the store"),
            (format!("{HOST}[sink.parquet]\nroll_after = '5s'"), "move it there"),
            (format!("{HOST}[warehouse.retention]\nmessages = '2d'"), "move this to a gateway"),
            (format!("{HOST}[fleet]\nadvertise = '127.0.0.1:1'"), "nobody connects to this host"),
            (format!("{HOST}[journal]\nbudget = '20MiB'"), "times sink.forward.roll_bytes (16MiB)"),
            (GATEWAY.to_owned(), "hosts: is required"),
            (format!("{GATEWAY}hosts = ['web-1']"), "must be a listener's name"),
            (format!("{GATEWAY}hosts = ['web_*']"), "needs an address in listener.http"),
            (format!("{GATEWAY}hosts = ['a']\n{HOST}"), "needs the store itself"),
        ] {
            let found = problems(&text);
            assert!(found.contains(expected), "{text}: {found}");
        }
    }
}
