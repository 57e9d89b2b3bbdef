//! `metlog health`: the health check for containers, which have no curl.
use super::print;
use super::status::json;
use crate::arguments::HealthOptions;
use crate::client::{ApiClient, runtime};
use crate::failure::Failure;

/// Prints the server's health response. Unlike `metlog status`, this check needs no token and ignores earlier losses.
///
/// # Errors
/// If no server responds, or, without `--live`, if the server is dropping messages or is not ready.
pub fn run(options: &HealthOptions) -> Result<(), Failure> {
    let (path, failure) = if options.ready { ("/health/ready", "not ready") } else { ("/health", "not healthy") };
    let health = runtime()?.block_on(async { json(&ApiClient::new(&options.server)?, path, true).await })?;
    print(&format!("{health}\n"))?;
    match health["ok"].as_bool() {
        Some(is_ok) if is_ok || options.live => Ok(()),
        _ => Err(Failure::failed(failure)),
    }
}
