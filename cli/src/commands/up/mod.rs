//! `metlog up` and `metlog listen`.
//!
//! Both run a listener. Both also run the web UI, and the compactor. Only `up` serves SQL.
mod demo;

use super::query_worker;
use crate::arguments::{AddressOptions, ConfigOptions, ListenOptions, UpOptions};
use crate::config::{self, Config};
use crate::failure::Failure;
use crate::startup::server::{self, Role};
use demo::Demo;
use metlog_daemon::commands::listen::{self, Serving, Started};
use metlog_listener::Listener;
use metlog_model::wire::limits::PORT_METLOG;
use metlog_reports::saved::Library;
use metlog_server::Server;
use metlog_store::Store;
use std::net::SocketAddr;
use std::path::Path;

/// Runs `metlog up`: the listener, the compactor, the web UI and SQL in one process.
///
/// # Errors
/// Exit code 2 if the configuration is invalid, and 1 if the listener cannot start or messages remain in the journal.
pub(crate) fn run(options: &UpOptions) -> Result<(), Failure> {
    serve_until_stopped(&options.config, &options.addresses, true, options.demo)
}

/// Runs `metlog listen`, which is `metlog up` without SQL.
///
/// # Errors
/// Same as [`run`].
pub(crate) fn listen(options: &ListenOptions) -> Result<(), Failure> {
    serve_until_stopped(&options.config, &options.addresses, false, false)
}

fn serve_until_stopped(
    options: &ConfigOptions,
    addresses: &AddressOptions,
    has_sql: bool,
    is_demo: bool,
) -> Result<(), Failure> {
    let mut config = config::load(options.config.as_deref(), options.data.as_deref(), addresses)?;
    if has_sql {
        config.sinks.parquet.require_url()?;
        server::require_memory_for_queries(&config)?;
        if config.query.is_distributed {
            tracing::warn!("query.distributed applies only to `metlog serve`, so this process runs its queries alone");
        }
        // A listener can save memory by storing its rows sooner, in more and smaller files. Turn that off, because the
        // saving is small next to what queries use.
        config.intake.saves_memory = false;
    }
    // The demo never writes into a folder of the user's.
    let demo_folder = (is_demo && config.web.reports.is_none()).then(|| config.listener.data.join(demo::folder::NAME));
    config.web.reports = config.web.reports.or(demo_folder.clone());
    let bind = async |config: &Config, warehouse: &Store| {
        let needs_history = is_demo && demo::history::is_wanted(config, warehouse.folder.as_deref());
        Ok((server::bind(config).await?, needs_history))
    };
    let serve = async |(server, needs_history): (Server, bool), started: Started<'_>| {
        let Started { config, listener, warehouse, fleet, reloader } = started;
        let server = server.with_fleet(fleet.clone());
        let directory = warehouse.folder.clone();
        let hot = metlog_http::hot_rows(listener);
        let pool = has_sql.then(|| query_worker::pool(config, directory, Some(hot), fleet, None)).transpose()?;
        if let Some(pool) = &pool {
            query_worker::follow_credentials(pool, config, reloader)?;
        }
        let http = server.addresses();
        let flight = server.flight_addresses();
        let gate = server.gate();
        let library = Library::new(warehouse.objects.clone(), warehouse.prefix.clone(), warehouse.folder.clone());
        if let Some(Err(error)) = demo_folder.as_deref().map(demo::folder::create) {
            tracing::warn!("the demo starts without all of its reports: {error}");
        }
        let servers = server::serve(server, config, Role::Listener(listener), pool, warehouse, reloader)?;
        if needs_history && let Err(error) = add_history(config, listener, &library, demo_folder.as_deref()).await {
            tracing::warn!("the demo starts without all of its history: {error}");
        }
        let senders = if is_demo { Some(Box::new(start_demo(config, listener)?) as _) } else { None };
        let hints = hints(&listener.addresses(), &http, has_sql, is_demo);
        Ok(Serving { servers, senders, gate, http, flight, has_ui: true, has_sql, hints })
    };
    listen::run(config, bind, serve)
}

async fn add_history(
    config: &Config,
    listener: &Listener,
    library: &Library,
    folder: Option<&Path>,
) -> Result<(), Failure> {
    demo::history::submit(listener).await?;
    folder.map_or(Ok(()), demo::folder::add_schedule).map_err(Failure::failed)?;

    // The demo also saves example reports, one of them an alert rule. Omit the alert if it would notify real people of
    // a made-up incident. Omit it too if users must log in, since an alert rule then needs a real user as its author.
    let has_alert = config.alert.receivers.is_empty() && !config.requires_authentication();
    demo::saved::create(library, has_alert).await.map_err(Failure::failed)
}

fn start_demo(config: &Config, listener: &Listener) -> Result<Demo, Failure> {
    let demo = Demo::start(&listener.addresses(), config.listener.keys.first()).map_err(Failure::failed)?;
    Ok(demo.scraping(listener.submit()))
}

/// Returns the `--to` option that `metlog send` needs to reach this listener, or nothing if the default works.
fn to(addresses: &[(String, String)]) -> String {
    let metlog = |(name, address): &(String, String)| (name == "metlog").then(|| address.clone());
    let default = SocketAddr::from(([127, 0, 0, 1], PORT_METLOG)).to_string();
    match addresses.iter().find_map(metlog) {
        Some(address) if address != default => format!("--to {address} "),
        _ => String::new(),
    }
}

/// Returns the example commands that end the start-up text.
fn hints(addresses: &[(String, String)], http: &[SocketAddr], has_sql: bool, is_demo: bool) -> String {
    let mut text = String::new();
    let unusual = http.first().filter(|first| first.port() != config::PORT_QUERY);
    let server = unusual.map(|first| format!("--server {first} ")).unwrap_or_default();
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
