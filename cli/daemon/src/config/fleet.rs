//! The `[fleet]` section: how the listeners and servers of one warehouse reach each other.
use super::access::{networks, tls};
use super::document::{Section, ValueError};
use super::values;
use metlog_fleet::{Config, TlsConfig, Token};
use metlog_http::access::TlsFiles;
use std::time::Duration;
use toml::de::DeValue;

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(86_400);

/// The settings with which this host takes part in the fleet.
#[derive(Debug, Clone, PartialEq)]
pub struct FleetConfig {
    /// The addresses, credentials and timeouts for talking to peers.
    pub peers: Config,
    /// The certificate that a listener shows its peers.
    pub certificate: Option<TlsFiles>,
}

/// Reads the section; `None` if the fleet is turned off.
pub(super) fn read(root: &mut Section<'_>) -> Option<FleetConfig> {
    let mut section = root.section("fleet");
    let default = Config::default();
    let is_enabled = section.read("enabled", values::boolean).unwrap_or(true);
    let (certificate, verification) = tls(&mut section, |tls| {
        let ca = tls.read("ca", values::path);
        let name = tls.read("name", values::text);
        if let Some(key) = ["certificate", "name"].into_iter().find(|key| tls.has(key) && !tls.has("ca")) {
            tls.problem(key, "needs a `ca` as well, to verify the certificates of peers");
        }
        ca.map(|ca| TlsConfig { ca, name })
    });
    let peers = Config {
        listen: section.read("listen", values::address).unwrap_or(default.listen),
        advertise: section.read("advertise", values::address),
        token: section.read("token", token),
        networks: section.read("networks", networks).unwrap_or_default(),
        tls: verification,
        timeout: section.read("timeout", values::duration(SECOND / 10..=60 * SECOND)).unwrap_or(default.timeout),
        announce_interval: section.read("announce_interval", values::duration(SECOND / 10..=DAY)),
        gone_after: section.read("gone_after", values::duration(3 * SECOND..=7 * DAY)).unwrap_or(default.gone_after),
    };
    if !section.has("token") {
        let addresses = [("listen", Some(peers.listen)), ("advertise", peers.advertise)].into_iter();
        let open = addresses.filter(|(_, address)| address.is_some_and(|it| !it.ip().to_canonical().is_loopback()));
        for key in open.map(|(key, _)| key).chain((!peers.networks.is_empty()).then_some("networks")) {
            section.problem(key, "needs a `token` as well: peers beyond loopback must authenticate");
        }
    } else if peers.networks.is_empty() {
        section.problem("token", "needs `networks` as well, such as [\"10.0.0.0/8\"]: it is used nowhere else");
    }
    section.finish();
    is_enabled.then_some(FleetConfig { peers, certificate })
}

pub(super) fn token(value: &DeValue<'_>) -> Result<Token, ValueError> {
    let token = value.as_str().and_then(Token::new);
    token.ok_or(ValueError::Malformed { expected: "at least 16 letters, digits or punctuation marks of ASCII" })
}
