//! Starts, runs and stops the listener of `metlog up`, `metlog listen` and `metlog-agent`.
//!
//! At the first signal, the listener delivers what it has received so far, and running queries finish. A second signal,
//! or the end of `listener.stop_timeout`, leaves the remaining messages in the journal for the next start.
use super::print;
use crate::client::reachable;
use crate::config::{self, Config};
use crate::failure::Failure;
use crate::output::logs;
use crate::output::plural::{counted, grouped, verb};
use crate::startup::mesh::Mesh;
use crate::startup::port_owner::{Protocol, not_bound};
use crate::startup::reload::{self, Reloader};
use crate::startup::signals::Signals;
use crate::startup::{allocator, carbon, fleet, path_tags, private, ready, sinks};
use metlog_fleet::Fleet;
use metlog_formats::Transport;
use metlog_http::Gate;
use metlog_listener::config::scale::is_small;
use metlog_listener::config::{At, Listen};
use metlog_listener::ledger::Ledger;
use metlog_listener::{Listener, StartError, Stopped};
use metlog_runtime::boxed;
use metlog_runtime::budget::Budget;
use metlog_runtime::error::with_causes;
use metlog_sink::AnySink;
use metlog_store::Store;
use std::any::Any;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

/// The number of the runtime's worker threads when the memory budget is small.
const SMALL_WORKER_THREADS: usize = 2;
/// The most threads for blocking tasks when the memory budget is small.
const SMALL_BLOCKING_THREADS: usize = 5;
/// How long a thread for blocking tasks may be idle before it ends.
const IDLE_THREAD_LIFE: Duration = Duration::from_millis(250);

/// What [`run`] passes to a program's `serve` function.
///
/// By then the listener accepts messages. It has also announced itself to the fleet.
pub struct Started<'s> {
    /// The configuration. Its `listener.name` has been replaced by the name under which the warehouse knows this
    /// listener.
    pub config: &'s Config,
    /// The running listener.
    pub listener: &'s Listener,
    /// The store that the listener writes to.
    pub warehouse: Store,
    /// Access to all listeners of the warehouse, or `None` if the fleet is turned off.
    pub fleet: Option<Fleet>,
    /// Applies changes of the configuration.
    pub reloader: &'s Arc<Reloader>,
}

/// The servers and tasks that a program runs beside the listener, and the facts about them for the start-up text.
#[derive(Default)]
pub struct Serving {
    /// The server tasks, which are dropped after the last batch is delivered.
    pub servers: JoinSet<()>,
    /// Whatever sends to the listener from within this process; dropped at the first signal.
    pub senders: Option<Box<dyn Any>>,
    /// Tracks the running query requests. It is closed at the first signal, so that these can finish and no new ones
    /// begin.
    pub gate: Gate,
    /// The HTTP addresses.
    pub http: Vec<SocketAddr>,
    /// The addresses for Flight SQL, Apache Arrow's query protocol.
    pub flight: Vec<SocketAddr>,
    /// True if the web UI is served.
    pub has_ui: bool,
    /// True if SQL is served.
    pub has_sql: bool,
    /// The last lines of the start-up text.
    pub hints: String,
}

/// Runs a listener until a signal stops it.
///
/// `bind` opens the program's own ports, such as the one for HTTP. It is called before the listener starts, so that no
/// message is accepted if one of those ports is in use. Once the listener runs, `serve` gets the result of `bind` and
/// starts the servers.
///
/// # Errors
/// Exit code 2 if the configuration is invalid, and 1 if the listener cannot start or messages remain in the journal.
pub fn run<Bound>(
    mut config: Config,
    bind: impl AsyncFnOnce(&Config, &Store) -> Result<Bound, Failure>,
    serve: impl AsyncFnOnce(Bound, Started<'_>) -> Result<Serving, Failure>,
) -> Result<(), Failure> {
    config.warn_of_unused();
    let budget = &config.listener.budget;
    let runtime = allocator::start(budget).and_then(|()| runtime(budget));
    let runtime = runtime.map_err(|error| Failure::failed(format!("cannot start a thread: {error}")))?;
    let reloader = &runtime.block_on(async { Reloader::new(&config) })?;
    private::keep_sockets_reachable(&mut config);
    let warehouse = reload::store::open_warehouse_if_any(&config, reloader)?;
    private::close_directories(&config);
    let bound = runtime.block_on(bind(&config, &warehouse))?;
    let configured_name = config.listener.name.clone();
    let sinks = runtime.block_on(sinks::open_for_writing(&mut config, warehouse.clone()))?;
    let _claim = runtime.block_on(carbon::claim_paths(&config, &configured_name, &warehouse))?;
    path_tags::follow(&config, reloader, path_tags::Role::Listener);
    // A host may forward its journal to gateways. This is the host's token for them, which a reload can replace.
    let token = match sinks.first() {
        Some(AnySink::Gateways(gateways)) => Some(gateways.token()),
        _ => None,
    };
    let peer_port = runtime.block_on(fleet::bind(&config))?;
    let listener = Listener::start(config.listener.clone(), config.intake.clone(), sinks, runtime.handle())
        .map_err(|error| not_started(&config, &error))?;
    reload::follow_listener(reloader, &listener, token);
    reload::follow_targets(reloader, listener.clone(), config.scrape.clone())
        .map_err(|error| Failure::failed(format!("cannot start a thread: {error}")))?;
    let is_delivered = runtime.block_on(async {
        let signals = Signals::new().map_err(Failure::failed)?;
        let (member, announcer) = fleet::join(peer_port, &config, &listener, &warehouse, reloader).await.unzip();
        let announcer = announcer.or(fleet::announce_unlisted(&config, &listener).await);
        // A `?` leaves only this inner block. So `announcer.stop()` below runs after a failed start too, and withdraws
        // the listener's announcement.
        let serving = async {
            let fleet = fleet::open(&config, &warehouse, member.clone())?;
            let started = Started { config: &config, listener: &listener, warehouse, fleet, reloader };
            let mut serving = serve(bound, started).await?;
            reloader.start();
            let mesh = if config.mesh.is_there { Some(start_mesh(&config, &listener).await?) } else { None };
            ready::notify();
            // Stdout may be closed; that is no reason to exit.
            let _ = print(&start_text(&config, &listener.addresses(), &serving));
            Ok::<_, Failure>(stop_when_told(&listener, signals, &mut serving, mesh, &config).await)
        };
        let stopped = serving.await;
        if let Some(announcer) = announcer {
            announcer.stop().await;
        }
        if let Some(member) = member {
            member.finish_reads().await;
        }
        stopped
    })?;
    // Dropping the runtime waits for blocking tasks, which can take a while. Do that before `close` shuts the datagram
    // sockets, so that datagrams that arrive during the wait are not lost.
    drop(runtime);
    close(&listener, is_delivered)
}

/// Builds the runtime, with few threads if the memory budget is small.
///
/// Each thread for blocking tasks keeps its own memory pages for as long as it lives. Tokio hands tasks to these
/// threads in turn, so even a light load keeps them all from ending. Only a limit on their number bounds that memory.
fn runtime(budget: &Budget) -> std::io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    if is_small(budget) {
        builder.worker_threads(SMALL_WORKER_THREADS).max_blocking_threads(SMALL_BLOCKING_THREADS);
    }
    builder.thread_keep_alive(IDLE_THREAD_LIFE).enable_all().build()
}

#[boxed(?Send)]
async fn start_mesh(config: &Config, listener: &Listener) -> Result<Mesh, Failure> {
    let mut mesh = config.mesh.clone();
    config::with_environment(&mut mesh, |name| std::env::var(name).ok()).map_err(Failure::failed)?;
    let own = listener.addresses().iter().find(|(bound, _)| bound == "metlog").map(|(_, address)| reachable(address));
    let to = mesh.to.clone().or(own);
    let to = to.ok_or_else(|| Failure::failed("mesh.to: is required when listener.metlog is disabled"))?;
    Mesh::start(&mesh, &to, config.listener.keys.first(), &config.sinks.kafka).await
}

/// Explains why the listener did not start. An address that could not be bound is named by its configuration key.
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
    let http = config.listener.http.iter().find(|address| text.starts_with(&format!("HTTP {address}: ")));
    http.map_or_else(in_full, |address| not_bound("listener.http", "", Protocol::Tcp, *address, bind))
}

/// Waits for a signal, and then delivers the messages received before the signal. Returns true if all were delivered,
/// and false if a second signal or the stop timeout came first.
#[boxed(?Send)]
async fn stop_when_told(
    listener: &Listener,
    mut signals: Signals,
    serving: &mut Serving,
    mesh: Option<Mesh>,
    config: &Config,
) -> bool {
    signals.next().await;
    drop(serving.senders.take());
    // The mesh agent, which probes the network between hosts, sends its results to this listener. Stop the agent first,
    // so that its last results are still accepted.
    if let Some(mesh) = mesh {
        mesh.stop().await;
    }
    let held = listener.ledger().held;
    let waiting = match listener.waiting() {
        none if none.is_empty() => String::new(),
        sinks => format!(", waiting for {}", sinks.join(" and ")),
    };
    let messages = counted(held, "message");
    let are = verb(held, "is", "are");
    logs::say(&format!(
        "stopping: {messages} {are} yet to be stored{waiting}; interrupt again to leave them in the journal"
    ));
    let mut is_delivered = false;
    let deliver = async {
        let received = async { is_delivered = listener.deliver_received().await };
        let requests = tokio::time::timeout(config.stop_timeout_for_queries(), serving.gate.finish_requests());
        let finish = async { tokio::join!(requests, received) };
        if tokio::time::timeout(config.intake.stop_timeout.unwrap_or(Duration::MAX), finish).await.is_err() {
            logs::say("listener.stop_timeout has passed");
        }
        listener.deliver_rest().await;
    };
    tokio::select! {
        () = deliver => (),
        () = signals.next() => (),
    }
    serving.gate.abandon_requests().await;
    listener.end_deliveries().await;
    is_delivered
}

/// Closes the datagram sockets, which stay open longest, and reports the final counts and any undelivered messages.
/// Fails if messages from before the signal are undelivered, or if the journal has vanished with messages in it.
fn close(listener: &Listener, is_delivered: bool) -> Result<(), Failure> {
    let stopped = listener.close();
    logs::say(&stopped_text(&listener.ledger()));
    if listener.has_lost_its_directory() && stopped.held > 0 {
        let messages = counted(stopped.held, "message");
        return Err(Failure::failed(format!("the journal was deleted or moved, so up to {messages} may be lost")));
    }
    match remainder(&stopped) {
        Some(rest) if !is_delivered => return Err(Failure::failed(rest)),
        Some(rest) => logs::say(&format!("all that came before the signal is delivered. Of what came later, {rest}")),
        None => (),
    }
    Ok(())
}

/// Describes what remains to be delivered after the next start, if anything.
fn remainder(stopped: &Stopped) -> Option<String> {
    let sinks = stopped.waiting.join(" and ");
    match stopped.held {
        0 if sinks.is_empty() => None,
        0 => Some(format!(
            "all messages are stored, but delivery to {sinks} is incomplete; the rest is kept in the data \
             directory, and will be delivered after the next start"
        )),
        held => {
            let messages = counted(held, "message");
            let are = verb(held, "is", "are");
            let them = verb(held, "it", "them");
            let also = if sinks.is_empty() { sinks } else { format!(", and complete the delivery to {sinks}") };
            Some(format!("{messages} {are} left in the journal; the next start will store {them}{also}"))
        }
    }
}

/// Formats the final ledger, which counts what became of the received messages, as one line.
fn stopped_text(ledger: &Ledger) -> String {
    let columns = [
        ("stored", ledger.stored),
        ("filtered", ledger.filtered),
        ("held", ledger.held),
        ("set aside", ledger.set_aside),
        ("rejected", ledger.rejected),
        ("dropped", ledger.dropped),
    ];
    let columns = columns.into_iter().filter(|column| *column != ("filtered", 0));
    let sum: Vec<String> = columns.map(|(name, count)| format!("{} {name}", grouped(count))).collect();
    let losses = [
        ("datagram", "lost", ledger.lost),
        ("message", "dropped by clients", ledger.dropped_by_clients),
        ("datagram", "dropped by the kernel", ledger.dropped_by_kernel),
    ];
    let losses = losses.iter().filter(|(.., count)| *count > 0);
    let losses: String = losses.map(|(noun, what, count)| format!("; {} {what}", counted(*count, noun))).collect();
    format!("stopped: {} received = {}{losses}", counted(ledger.received, "message"), sum.join(" + "))
}

fn start_text(config: &Config, addresses: &[(String, String)], serving: &Serving) -> String {
    let Serving { http, flight, has_ui, has_sql, hints, .. } = serving;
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
    for address in http.iter().filter(|_| *has_ui) {
        line("web UI", &format!("{scheme}://{address}/"));
    }
    line(
        "http",
        &format!(
            "{scheme}://{first}  /health /metrics /api/ledger /api/senders /api/tail{}",
            if *has_sql { " /api/sql" } else { "" }
        ),
    );
    for address in flight {
        line("flight", &address.to_string());
    }
    line("data", &config.listener.data.display().to_string());
    line("warehouse", config.sinks.parquet.place());
    let carbon = &config.sinks.graphite.config.address;
    if !carbon.is_empty() {
        let prefix = config.sinks.naming.prefix_of(&config.listener.hostname);
        line("graphite", &format!("{carbon}  paths begin with {prefix}stats"));
    }
    text + hints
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
