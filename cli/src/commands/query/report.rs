//! `metlog query --report`: runs a report of the server by its name.
use super::{Place, Source, Take, body_of, received};
use crate::client::TextOffset;
use crate::failure::Failure;
use metlog_engine::output::Format;
use metlog_web::request::segment;

/// Runs the report, and passes its rows to `take`.
///
/// # Errors
/// If the report is unknown, an argument is invalid, or the query fails.
pub(super) async fn run(source: &Source, name: &str, take: &mut impl Take) -> Result<(), Failure> {
    let Place::Server(server) = &source.place else { return Err(Failure::usage("--report needs a server")) };
    if name.is_empty() {
        return Err(Failure::usage("--report needs the name of a report"));
    }

    let body = body_of(&source.arguments, source.is_strict);
    let response = server.post(&format!("/api/reports/{}", segment(name)), &body, Format::Arrow.media_type()).await?;
    if !matches!(response.status().as_u16(), 400 | 404) {
        return received(server, source.is_strict, response, TextOffset::default(), take).await;
    }

    let status = response.status();
    let error = response.json::<serde_json::Value>().await.unwrap_or_default()["error"].take();
    Err(match error["message"].as_str() {
        Some(message) if error["kind"] == "request" => Failure::usage(message),
        Some(message) => Failure::failed(message),
        None => Failure::failed(format!("{}: {status}", server.address())),
    })
}
