//! `metlog up` and `metlog listen`: the whole program in one process, from the first socket to the last batch.
mod demo;

use super::{print, query_worker};
use crate::arguments::{AddressOptions, ConfigOptions, ListenOptions, UpOptions};
use crate::config::{self, Config};
use crate::failure::Failure;
use crate::output::logs;
use crate::output::plural::{counted, grouped, verb};
use crate::startup::mesh::Mesh;
use crate::startup::port_owner::{Protocol, not_bound};
use crate::startup::signals::Signals;
use crate::startup::{fleet, server, sinks};
use demo::{Demo, reachable};
use metlog_listener::config::{At, Listen};
use metlog_listener::ledger::Ledger;
use metlog_listener::{Listener, StartError};
use metlog_reports::alert::DEFAULT_RECEIVER;
use metlog_reports::saved::Library;
use metlog_schemas::error::with_causes;
use metlog_schemas::format::Transport;
use metlog_schemas::wire::limits::PORT_METLOG;
use std::net::SocketAddr;
use tokio::runtime::Runtime;

/// Runs everything in one process.
///
/// # Errors
/// Exit code 2 if the configuration is invalid, 1 if it cannot start or messages remain in the journal.
pub fn run(options: &UpOptions) -> Result<(), Failure> {
    serve_until_stopped(&options.config, &options.addresses, true, options.demo)
}

/// Runs without SQL.
///
/// # Errors
/// Same as [`run`].
pub fn listen(options: &ListenOptions) -> Result<(), Failure> {
    serve_until_stopped(&options.config, &options.addresses, false, false)
}

fn serve_until_stopped(
    options: &ConfigOptions,
    addresses: &AddressOptions,
    has_sql: bool,
    is_demo: bool,
) -> Result<(), Failure> {
    let mut config = config::load(options.config.as_deref(), options.data.as_deref(), addresses)?;
    let runtime = Runtime::new().map_err(Failure::failed)?;
    let warehouse =
        if has_sql { sinks::open_warehouse(&config.sinks.parquet) } else { sinks::open_warehouse_if_any(&config) }?;
    let directory = warehouse.folder.clone();
    let needs_history = is_demo && demo::history::is_wanted(&config, directory.as_deref());
    let server = runtime.block_on(server::bind(&config))?;
    let sinks = runtime.block_on(sinks::open_for_writing(&mut config, warehouse.clone()))?;
    let peer_port = runtime.block_on(fleet::bind(&config))?;
    let listener = Listener::start_with(config.listener.clone(), config.intake.clone(), sinks, runtime.handle())
        .map_err(|error| not_started(&config, &error))?;
    runtime.block_on(async {
        let hot = metlog_server::hot_rows(&listener);
        let signals = Signals::new().map_err(Failure::failed)?;
        let (member, announcer) = fleet::join(peer_port, &config, &listener, &warehouse).await.unzip();
        // A start that fails must withdraw the announcement too.
        let serving = async {
            let fleet = fleet::open(&config, &warehouse, member)?;
            let server = server.with_fleet(fleet.clone());
            let pool = has_sql.then(|| query_worker::pool(&config, directory, Some(hot), fleet)).transpose()?;
            let (addresses, flight) = (server.addresses(), server.flight_addresses());
            let library = Library::new(warehouse.objects.clone(), warehouse.prefix.clone(), warehouse.folder.clone());
            let _servers = server::serve(server, &config, Some(&listener), pool, warehouse)?;
            if needs_history && let Err(error) = add_history(&config, &listener, &library).await {
                tracing::warn!("the demo starts without all of its history: {error}");
            }
            let demo = if is_demo { Some(start_demo(&config, &listener)?) } else { None };
            let mesh = if config.mesh.is_there { Some(start_mesh(&config, &listener).await?) } else { None };
            // Stdout may be closed; that is no reason to exit.
            let _ = print(&start_text(&config, &listener.addresses(), &addresses, &flight, has_sql, is_demo));
            stop_when_told(listener, signals, demo, mesh).await
        };
        let stopped = serving.await;
        if let Some(announcer) = announcer {
            announcer.stop().await;
        }
        stopped
    })
}

async fn start_mesh(config: &Config, listener: &Listener) -> Result<Mesh, Failure> {
    let mut mesh = config.mesh.clone();
    let environment: std::collections::HashMap<String, String> = config::variables().collect();
    config::with_environment(&mut mesh, |name| environment.get(name).cloned()).map_err(Failure::failed)?;
    let own = listener.addresses().iter().find(|(bound, _)| bound == "metlog").map(|(_, address)| reachable(address));
    let to = mesh.to.clone().or(own);
    let to = to.ok_or_else(|| Failure::failed("mesh.to: is required when listener.metlog is disabled"))?;
    Mesh::start(&mesh, &to, config.listener.keys.first(), &config.sinks.kafka).await
}

async fn add_history(config: &Config, listener: &Listener, library: &Library) -> Result<(), Failure> {
    demo::history::submit(listener).await?;
    // A made-up incident must notify nobody. And where users log in, a rule needs one of them as its author.
    let has_default = config.alert.receivers.iter().any(|receiver| receiver.name == DEFAULT_RECEIVER);
    let has_alert = config.alert.webhook.is_none() && !has_default && !config.access.is_required();
    demo::saved::create(library, has_alert).await.map_err(Failure::failed)
}

fn start_demo(config: &Config, listener: &Listener) -> Result<Demo, Failure> {
    let demo = Demo::start(&listener.addresses(), config.listener.keys.first()).map_err(Failure::failed)?;
    Ok(demo.scraping(listener.submit()))
}

/// Why the listener did not start; addresses are identified by their key.
fn not_started(config: &Config, error: &StartError) -> Failure {
    let in_full = || Failure::failed(with_causes(error));
    let StartError::Bind(bind) = error else { return in_full() };
    let text = bind.to_string();
    for Listen { socket, at, .. } in &config.listener.sockets {
        let At::Addresses(addresses) = at else { continue };
        let (name, protocol) = match socket.transport {
            Transport::Udp => ("UDP", Protocol::Udp),
            _ => ("TCP", Protocol::Tcp),
        };
        let flag = match socket.key {
            "metlog" => "--metlog",
            "statsd" => "--statsd",
            _ => "",
        };
        if let Some(address) = addresses.iter().find(|address| text.starts_with(&format!("{name} {address}: "))) {
            return not_bound(&format!("listener.{}", socket.key), flag, protocol, *address, bind);
        }
    }
    for serve in &config.listener.servers {
        if let Some(address) = serve.addresses.iter().find(|address| text.starts_with(&format!("TCP {address}: "))) {
            return not_bound(&format!("listener.{}", serve.key), "", Protocol::Tcp, *address, bind);
        }
    }
    let http = config.listener.http.iter().find(|address| text.starts_with(&format!("TCP {address}: ")));
    http.map_or_else(in_full, |address| not_bound("listener.http", "", Protocol::Tcp, *address, bind))
}

/// Waits for a signal, then for the last batch or a second signal. Requests are still served in the meantime.
async fn stop_when_told(
    listener: Listener,
    mut signals: Signals,
    demo: Option<Demo>,
    mesh: Option<Mesh>,
) -> Result<(), Failure> {
    signals.next().await;
    drop(demo);
    // The agent's last results are still accepted.
    if let Some(mesh) = mesh {
        mesh.stop().await;
    }
    let held = listener.ledger().held;
    let waiting = match listener.waiting() {
        none if none.is_empty() => String::new(),
        sinks => format!(", waiting for {}", sinks.join(" and ")),
    };
    let (messages, are) = (counted(held, "message"), verb(held, "is", "are"));
    logs::say(&format!(
        "stopping: {messages} {are} yet to be stored{waiting}; interrupt again to leave them in the journal"
    ));
    let stopped = listener.stop(signals.next()).await;
    logs::say(&stopped_text(&listener.ledger()));
    let sinks = stopped.waiting.join(" and ");
    match stopped.held {
        0 if sinks.is_empty() => Ok(()),
        0 => Err(Failure::failed(format!(
            "all messages are stored, but delivery to {sinks} is incomplete; the rest is in the journal and will be delivered after the next start"
        ))),
        held => {
            let (messages, are, them) = (counted(held, "message"), verb(held, "is", "are"), verb(held, "it", "them"));
            Err(Failure::failed(format!("{messages} {are} left in the journal; the next start will store {them}")))
        }
    }
}

/// The final ledger, on one line.
fn stopped_text(ledger: &Ledger) -> String {
    let columns = [
        ("stored", ledger.stored),
        ("held", ledger.held),
        ("set aside", ledger.set_aside),
        ("rejected", ledger.rejected),
        ("dropped", ledger.dropped),
    ];
    let sum: Vec<String> = columns.iter().map(|(name, count)| format!("{} {name}", grouped(*count))).collect();
    let losses = [
        ("datagram", "lost", ledger.lost),
        ("message", "dropped by clients", ledger.dropped_by_clients),
        ("datagram", "dropped by the kernel", ledger.dropped_by_kernel),
    ];
    let losses = losses.iter().filter(|(.., count)| *count > 0);
    let losses: String = losses.map(|(noun, what, count)| format!("; {} {what}", counted(*count, noun))).collect();
    format!("stopped: {} received = {}{losses}", counted(ledger.received, "message"), sum.join(" + "))
}

/// The `--to` that `send` needs, unless the default will do.
fn to(addresses: &[(String, String)]) -> String {
    let metlog = |(name, address): &(String, String)| (name == "metlog").then(|| address.clone());
    let default = SocketAddr::from(([127, 0, 0, 1], PORT_METLOG)).to_string();
    match addresses.iter().find_map(metlog) {
        Some(address) if address != default => format!("--to {address} "),
        _ => String::new(),
    }
}

fn start_text(
    config: &Config,
    addresses: &[(String, String)],
    http: &[SocketAddr],
    flight: &[SocketAddr],
    has_sql: bool,
    is_demo: bool,
) -> String {
    let mut text = String::from("metlog is up.\n");
    let mut line = |name: &str, value: &str| text.push_str(&format!("  {name:<14} {value}\n"));
    for (at, (name, address)) in addresses.iter().enumerate() {
        // One line per address, not per worker.
        if !addresses[..at].contains(&(name.clone(), address.clone())) {
            line(name, address);
        }
    }
    let scheme = if config.access.tls.is_some() { "https" } else { "http" };
    let first = http.first().copied().unwrap_or(SocketAddr::from(([127, 0, 0, 1], config::PORT_QUERY)));
    for address in http {
        line("web UI", &format!("{scheme}://{address}/"));
    }
    line(
        "http",
        &format!(
            "{scheme}://{first}  /health /metrics /api/ledger /api/senders /api/tail{}",
            if has_sql { " /api/sql" } else { "" }
        ),
    );
    for address in flight {
        line("flight", &address.to_string());
    }
    line("data", &config.listener.data.display().to_string());
    line("warehouse", &config.sinks.parquet.url);
    let server = if first.port() == config::PORT_QUERY { String::new() } else { format!("--server {first} ") };
    if is_demo {
        text.push_str("A demo shop is sending logins, page views and checkouts. Open the web UI in a browser, or query from another terminal:\n");
        for query in demo::QUERIES {
            text.push_str(&format!("  metlog query {server}\"{query}\"\n"));
        }
        text.push_str(&format!("  metlog tail {server}--filter type=page\n"));
    } else if has_sql {
        text.push_str(&format!(
            "Send something, and query it:\n  metlog send {}--type hello \"first message\"\n",
            to(addresses)
        ));
        text.push_str(&format!("  metlog query {server}\"select type, logger, payload from messages limit 10\"\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ledger_at_the_end_is_one_line() {
        let ledger = Ledger { received: 1, stored: 1, ..Ledger::default() };
        let text = "stopped: 1 message received = 1 stored + 0 held + 0 set aside + 0 rejected + 0 dropped";
        assert_eq!(stopped_text(&ledger), text);
        let ledger = Ledger { received: 1_002, stored: 1_000, rejected: 2, lost: 1, dropped_by_kernel: 3, ..ledger };
        let text = stopped_text(&ledger);
        assert!(text.ends_with("+ 0 dropped; 1 datagram lost; 3 datagrams dropped by the kernel"), "{text}");
    }
}
