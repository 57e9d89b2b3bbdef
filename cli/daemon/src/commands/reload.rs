//! `metlog reload`: makes a running server read its configuration file again, and reports which changes took effect.
use super::print;
use crate::arguments::ServerOptions;
use crate::client::{ApiClient, runtime};
use crate::failure::Failure;
use crate::output::terminal::escape_lines;
use crate::startup::reload::{applied_text, local, restart_text};
use metlog_http::reload::{NotReloaded, PATH, Reloaded};
use reqwest::StatusCode;
use serde_json::json;

/// Reloads the processes on this host that run with the file given as `--config`. Without that option, or if the
/// process does not accept requests from this user, the request goes to the server's HTTP address.
///
/// # Errors
/// Exit code 2 if the file was refused, and 1 if no server could be asked.
pub fn run(options: &ServerOptions) -> Result<(), Failure> {
    let silent = |error| Failure::failed(format!("the server did not respond: {error}"));
    let responses = options.config.as_deref().map(local::reload_all).transpose().map_err(silent)?;
    let local::Responses { mut outcomes, mut refusals } = responses.unwrap_or_default();
    if outcomes.is_empty() {
        // Do not fall back to HTTP if no process runs with this file. The server would reload a different file, and the
        // user would believe that this one is in force.
        if let Some(file) = options.config.as_deref().filter(|_| refusals == 0) {
            let advice = "give the path that the server was started with, or its address as --server";
            return Err(Failure::failed(format!("no process on this host runs with {}: {advice}", file.display())));
        }
        outcomes.push(runtime()?.block_on(over_http(options))?);
        // `refusals` counts the processes that refused this user's request. Assume that HTTP has reached one of them.
        refusals = refusals.saturating_sub(1);
    }
    for reloaded in outcomes.iter().flatten() {
        let warnings = restart_text(reloaded).into_iter().chain(reloaded.warnings.clone());
        let warnings: String = warnings.map(|warning| format!("warning: {warning}\n")).collect();
        print(&escape_lines(&format!("{}\n{warnings}", applied_text(reloaded))))?;
    }
    match outcomes.into_iter().find_map(Result::err) {
        Some(why) => {
            Err(Failure::usage(format!("the configuration was not reloaded, and nothing has changed:\n{why}")))
        }
        None if refusals > 0 => Err(Failure::failed(
            "another user's process runs with this file too, and was not reloaded: run this as root",
        )),
        None => Ok(()),
    }
}

async fn over_http(options: &ServerOptions) -> Result<Result<Reloaded, NotReloaded>, Failure> {
    let server = ApiClient::new(options)?;
    let response = server.post(PATH, &json!({}), "application/json").await?;
    match response.status() {
        StatusCode::OK => response.json().await.map(Ok).map_err(Failure::failed),
        StatusCode::UNPROCESSABLE_ENTITY => Ok(Err(NotReloaded(server.error(response).await.to_string()))),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            let advice = "on the server's host, root and its own user need no token with --config FILE";
            Err(Failure::failed(format!("{}; {advice}", server.error(response).await)))
        }
        StatusCode::NOT_FOUND => Err(Failure::failed(format!("{} is too old to reload: restart it", server.address()))),
        _ => Err(server.error(response).await),
    }
}
