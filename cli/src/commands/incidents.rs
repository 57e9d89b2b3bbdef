//! `metlog incidents`: lists the incidents that a running server has detected in the services.
use super::print;
use crate::arguments::IncidentsOptions;
use crate::failure::Failure;
use metlog_daemon::client::{ApiClient, runtime};
use metlog_read::escape;
use serde_json::Value;

/// Prints a line for each incident, or the server's whole response with `--json`.
///
/// # Errors
/// If the server cannot be reached, or responds with an error.
pub(crate) fn run(options: &IncidentsOptions) -> Result<(), Failure> {
    let answer: Value = runtime()?.block_on(async {
        let server = ApiClient::new(&options.server)?;
        let response = server.get("/api/incidents", &[("from", &options.from), ("to", &options.to)]).await?;
        server.successful(response).await?.json().await.map_err(Failure::failed)
    })?;
    if let Some(reason) = answer["partial"].as_str() {
        eprintln!("warning: the result is partial: {}", escape(reason));
    }
    if options.json {
        return print(&format!("{answer}\n"));
    }
    let incidents = answer["incidents"].as_array().ok_or_else(|| Failure::failed("the response lists no incidents"))?;
    if incidents.is_empty() {
        return print("No incidents in this time range.\n");
    }
    incidents.iter().try_for_each(|incident| {
        let [state, sentence] = ["state", "sentence"].map(|key| escape(incident[key].as_str().unwrap_or_default()));
        print(&format!("{state}: {sentence}\n"))
    })
}
