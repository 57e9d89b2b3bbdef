//! Runs the listener, and serves the routes that need no SQL.
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use metlog_daemon::arguments::ListenOptions;
use metlog_daemon::commands::listen::{self, Serving, Started};
use metlog_daemon::config::{self, Config, Program};
use metlog_daemon::failure::Failure;
use metlog_daemon::startup::merging::Merging;
use metlog_daemon::startup::ports;
use metlog_http::access::LoginForm;
use metlog_http::{Ports, error, openapi};
use metlog_store::Store;
use std::sync::{Arc, LazyLock};
use tokio::sync::mpsc;

static OPENAPI: LazyLock<String> = LazyLock::new(|| openapi::document(&[]));

/// Runs the listener until a signal stops it.
///
/// # Errors
/// Exit code 2 if the configuration is invalid, and 1 if the listener cannot start or messages remain in the journal.
pub(crate) fn run(options: &ListenOptions) -> Result<(), Failure> {
    let file = options.config.config.as_deref();
    let data = options.config.data.as_deref();
    listen::run(config::load_for(Program::Agent, file, data, &options.addresses)?, bind, serve)
}

async fn bind(config: &Config, _: &Store) -> Result<Ports, Failure> {
    let config = metlog_http::Config { flight: Vec::new(), ..ports::config(config) };
    Ports::bind(config, login_page).await.map_err(ports::not_started)
}

async fn serve(mut ports: Ports, started: Started<'_>) -> Result<Serving, Failure> {
    let Started { config, listener, warehouse, fleet, reloader } = started;
    // This channel would announce the passes of a compactor in this process. There is none, so it is closed.
    let (_, no_passes) = mpsc::channel(1);
    // `Merging` warns if no compactor is merging the warehouse's files. A host with `[sink.forward]` sends its data to
    // gateways and cannot see the warehouse, so it leaves that warning to the gateways.
    let merging = match config.sinks.forward {
        Some(_) => Merging::unknown(),
        None => Merging::follow(warehouse, config.warehouse.interval, no_passes, true),
    };
    ports::follow(&mut ports, config, reloader, merging.clone());
    let routes = metlog_http::router(Some(listener), fleet, None, Arc::new(merging));
    let routes = routes.merge(openapi::routes(|| OPENAPI.as_str())).fallback(not_found);
    Ok(Serving { http: ports.addresses(), servers: ports.serve(&routes, None), ..Serving::default() })
}

/// Answers in plain text in place of a login form. Browsers are redirected here, and liveness probes rely on the status
/// being 200.
fn login_page(form: &LoginForm<'_>) -> Response {
    let advice = "metlog-agent has no web UI: send a token, or a username and password, with each request.";
    format!("{}\n", form.fault.unwrap_or(advice)).into_response()
}

async fn not_found() -> Response {
    let message =
        "no such path on metlog-agent: /api lists its paths; SQL and the web UI are on `metlog serve` or `metlog up`";
    error::response(StatusCode::NOT_FOUND, "request", message)
}
