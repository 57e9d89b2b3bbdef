//! The `[listener]`, `[journal]` and `[statsd]` sections: their keys, defaults, bounds and constraints.
use super::defaults::Defaults;
use super::document::{Document, InvalidSetting, Section, ValueError};
use super::sinks::ParquetConfig;
use super::{Context, values};
use crate::arguments::AddressOptions;
use metlog_formats::Transport;
use metlog_formats::statsd::GaugeDeltas;
use metlog_http::access::TlsFiles;
use metlog_listener::SERVERS;
use metlog_listener::config::scale::scaled;
use metlog_listener::config::{At, Config, JournalConfig, Listen, Options, Serve, WindowConfig};
use metlog_model::object_path::{LISTENER_BYTES_MAX, is_listener_name};
use metlog_model::wire::limits::NAME_BYTES_MAX;
use metlog_model::wire::v1::{SigningKey, secret};
use metlog_net::TlsConfig;
use metlog_runtime::budget::{Budget, Use};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const DAY: Duration = Duration::from_secs(86_400);
/// The fewest segments that must fit into the journal's disk budget: one can wait to be stored while the next is
/// written.
const SEGMENTS_IN_BUDGET_MIN: u64 = 2;

/// Reads this file's four sections, as well as `[limits]` and `[sampling]`, into the listener's configuration.
pub(super) fn read(
    document: &Document<'_>,
    root: &mut Section<'_>,
    data: PathBuf,
    parquet: &ParquetConfig,
    context: &Context,
    defaults: &Defaults,
) -> (Config, Options, Vec<super::scrape::Job>) {
    let mut section = root.section("listener");
    let hostname = section.read("hostname", values::text).unwrap_or_else(|| context.hostname.clone());
    let name = section.read("name", listener_name).or_else(|| defaults.listener_name(&hostname, &data));
    let name = name.unwrap_or_else(|| fit(&hostname));
    let budget = super::limits::read(root, context.program);
    let Statsd { windows: statsd_windows, gauge_deltas, repeats_gauges } = statsd(document, root, &budget);
    let receive_buffer = scaled(&budget, 8 * MIB as usize);
    let config = Config {
        name,
        hostname,
        data,
        sockets: sockets(&mut section, &context.addresses, defaults.bind),
        http: section.read("http", values::addresses).unwrap_or_default(),
        tls: tls(&mut section),
        submit: super::submit::read(&mut section),
        servers: servers(&mut section, &context.addresses, defaults.bind),
        sampling: super::sampling::read(root, &context.folder),
        workers: section.read("workers", values::integer(1..=64)).unwrap_or(1) as usize,
        receive_buffer: section
            .read("receive_buffer", values::size(4096..=GIB))
            .map_or(receive_buffer, |it| it as usize),
        replay_window: section
            .read("replay_window", values::duration(Duration::from_secs(1)..=DAY))
            .unwrap_or(Duration::from_secs(15 * 60)),
        memory_bytes: section.read("memory", values::size(MIB..=64 * GIB)).unwrap_or(256 * MIB) as usize,
        budget,
        keys: keys(&mut section),
        journal: journal(document, root, parquet),
        json_tags: section.read("json_tags", values::texts).unwrap_or_default(),
        gauge_deltas,
        statsd_windows,
        privacy: Vec::new(),
    };
    let reads_itself = ["files", "journald", "scrape"].into_iter().any(|key| section.has(key));
    if config.sockets.is_empty() && config.http.is_empty() && config.servers.is_empty() && !reads_itself {
        section.problem("metlog", "nothing to listen on: give metlog, statsd or statsd_tcp an address");
    }
    let mut options = super::intake::read(&mut section);
    let scrape = super::scrape::read(&mut section, &config);
    options.stop_timeout =
        section.read("stop_timeout", values::duration(Duration::ZERO..=DAY)).or(defaults.stop_timeout);
    // `METLOG_UNIX_MODE` gives the default permissions of the Unix sockets, and may open them to all users. Ignore it
    // if the file names a group for the sockets, since the file then means to admit only that group.
    if options.unix.group.is_none() {
        options.unix.mode = options.unix.mode.or(defaults.unix_mode);
    }
    options.repeats_gauges = repeats_gauges;
    section.finish();
    (config, options, scrape)
}

/// Reads `[listener.tls]`: the certificate for the TCP addresses, and the addresses that stay unencrypted.
fn tls(section: &mut Section<'_>) -> Option<TlsConfig> {
    let (tls, plain) = super::access::tls(section, |tls| tls.read("plain", tcp_keys).unwrap_or_default());
    tls.map(|TlsFiles { certificate, key }| TlsConfig { certificate, key, plain })
}

/// Parses a list of keys of `[listener]`. Each key must be one that sets a TCP address.
fn tcp_keys(value: &toml::de::DeValue<'_>) -> Result<Vec<String>, ValueError> {
    let is_tcp = |socket: &metlog_formats::Socket| socket.transport == Transport::TcpLines;
    let lines = metlog_formats::sockets().into_iter().filter(is_tcp).map(|socket| socket.key);
    let known: Vec<&str> =
        std::iter::once("http").chain(lines).chain(SERVERS.iter().map(|server| server.key)).collect();
    let keys = values::texts(value)?;
    match keys.iter().find(|key| !known.contains(&key.as_str())) {
        Some(unknown) => Err(ValueError::item(
            unknown,
            format!("is not one of the TCP addresses in [listener]: {}", known.join(", ")),
        )),
        None => Ok(keys),
    }
}

/// Reads the addresses of the sockets that `metlog_formats` defines, such as `statsd`. Omits those that are off.
fn sockets(section: &mut Section<'_>, flags: &AddressOptions, default_ip: IpAddr) -> Vec<Listen> {
    let mut listens = Vec::new();
    for socket in metlog_formats::sockets() {
        let mut is_default = false;
        let at = match socket.transport {
            Transport::UnixDatagram | Transport::UnixLines => section.read(socket.key, values::path).map(At::Path),
            Transport::Udp | Transport::TcpLines => {
                let with_ip = |port| vec![SocketAddr::from((default_ip, port + flags.listen_offset))];
                let default = || socket.default_port.map(with_ip);
                // The value in the file is validated even if a flag overrides it.
                let typed = section.read(socket.key, values::addresses);
                let chosen = flags.of(socket.key).map(<[SocketAddr]>::to_vec).or(typed);
                // `is_default` lets start-up skip the socket if its port is taken. That is allowed only for the kinds
                // of socket that are marked `yields`, and never for an address that the user chose.
                is_default = chosen.is_none() && socket.yields;
                let addresses = chosen.or_else(default);
                addresses.filter(|list| !list.is_empty()).map(At::Addresses)
            }
        };
        listens.extend(at.map(|at| Listen { socket, at, is_default }));
    }
    listens
}

/// Reads the addresses of the input servers in `SERVERS`, such as `otlp_http`. Omits those that are off.
fn servers(section: &mut Section<'_>, flags: &AddressOptions, default_ip: IpAddr) -> Vec<Serve> {
    let mut serves = Vec::new();
    for server in SERVERS {
        let typed = section.read(server.key, values::addresses);
        let is_default = typed.is_none();
        let default = || vec![SocketAddr::from((default_ip, server.default_port + flags.listen_offset))];
        let addresses = typed.unwrap_or_else(default);
        serves.extend((!addresses.is_empty()).then_some(Serve { key: server.key, addresses, is_default }));
    }
    serves
}

fn listener_name(value: &toml::de::DeValue<'_>) -> Result<String, ValueError> {
    let name = values::text(value)?;
    if is_listener_name(&name) {
        return Ok(name);
    }
    Err(ValueError::refused(InvalidSetting::ListenerName { valid: fit(&name) }))
}

/// Turns any string into a name that is safe in a path: `web-1` becomes `web_1`.
fn fit(name: &str) -> String {
    let kept = |c: char| if c.is_ascii_alphanumeric() || c == '.' { c } else { '_' };
    let fit: String = name.trim_start_matches('.').chars().map(kept).take(LISTENER_BYTES_MAX).collect();
    if is_listener_name(&fit) { fit } else { "metlog".to_owned() }
}

fn keys(section: &mut Section<'_>) -> Vec<SigningKey> {
    section.texts("keys", |id, text| match secret(text).map_err(ValueError::refused)? {
        _ if !(1..=NAME_BYTES_MAX).contains(&id.len()) => {
            Err(ValueError::Constraint { rule: "the name must be 1 to 255 bytes long" })
        }
        secret => Ok(SigningKey { id: id.to_owned(), secret }),
    })
}

fn journal(document: &Document<'_>, root: &mut Section<'_>, parquet: &ParquetConfig) -> JournalConfig {
    let mut section = root.section("journal");
    let sync_bounds = Duration::from_millis(1)..=Duration::from_secs(60);
    let config = JournalConfig {
        sync_interval: section
            .read("sync_interval", values::duration(sync_bounds))
            .unwrap_or(Duration::from_millis(100)),
        budget_bytes: section.read("budget", values::size(MIB..=1024 * 1024 * GIB)).unwrap_or(8 * GIB),
        roll_after: parquet.roll_after,
        roll_bytes: parquet.roll_bytes,
    };
    section.finish();
    let least = config.roll_bytes.saturating_mul(SEGMENTS_IN_BUDGET_MIN);
    if config.budget_bytes < least {
        let [budget, roll] = [config.budget_bytes, config.roll_bytes].map(values::format_size);
        let key =
            if document.sets("sink.forward.gateways") { "sink.forward.roll_bytes" } else { "sink.parquet.roll_bytes" };
        let message = format!("the budget of {budget} must be at least {SEGMENTS_IN_BUDGET_MIN} times {key} ({roll})");
        document.conflict(&["journal.budget", key], message);
    }
    config
}

/// The settings of the `[statsd]` section.
struct Statsd {
    windows: WindowConfig,
    gauge_deltas: GaugeDeltas,
    repeats_gauges: bool,
}

fn statsd(document: &Document<'_>, root: &mut Section<'_>, budget: &Budget) -> Statsd {
    let mut section = root.section("statsd");
    let gauge_deltas = section.read("gauge_deltas", values::choice(&GaugeDeltas::ALL)).unwrap_or(GaugeDeltas::Auto);
    let repeats_gauges = section.read("repeat_gauges", values::boolean).unwrap_or(false);
    let flush_bounds = Duration::from_millis(100)..=Duration::from_secs(3600);
    let config = WindowConfig {
        flush_interval: section
            .read("flush_interval", values::duration(flush_bounds))
            .unwrap_or(Duration::from_secs(10)),
        percentiles: section.read("percentiles", values::percentiles).unwrap_or_else(|| vec![90.0]),
        idle_after: section
            .read("idle_after", values::duration(Duration::from_secs(1)..=365 * DAY))
            .unwrap_or(Duration::from_secs(300)),
        series_max: section.read("series_max", values::integer(1..=100_000_000)).unwrap_or(100_000) as usize,
        tags_max: section.read("tags_max", values::integer(0..=1_000)).unwrap_or(32) as usize,
        memory_bytes: Some(budget.share(Use::Series) as usize),
    };
    section.finish();
    if config.idle_after < config.flush_interval {
        let [idle, flush] = [config.idle_after, config.flush_interval].map(values::format_duration);
        let message = format!("idle_after ({idle}) must not be shorter than flush_interval ({flush})");
        document.conflict(&["statsd.idle_after", "statsd.flush_interval"], message);
    }
    Statsd { windows: config, gauge_deltas, repeats_gauges }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_hostname_becomes_a_listener_name() {
        for (hostname, name) in [
            ("web-1.example.org", "web_1.example.org"),
            ("..hidden", "hidden"),
            ("", "metlog"),
            ("é-è", "___"),
            (&"x".repeat(80), &"x".repeat(64)),
        ] {
            assert_eq!(fit(hostname), name);
            assert!(is_listener_name(&fit(hostname)));
        }
    }
}
