//! Sends the `tracing` crate's events as messages.
//!
//! `cargo run -p metlog --features tracing --example tracing_layer`, with `metlog up` running beside it.
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::prelude::*;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let guard = metlog::init(metlog::Config::from_env()?)?;
    let layer = metlog::Layer::new().with_filter(LevelFilter::INFO);
    tracing::subscriber::set_global_default(tracing_subscriber::registry().with(layer))?;

    tracing::info!(port = 8080, "started");
    tracing::warn!(target: "sync::login", user = "eve", "bad password");
    tracing::trace!(target: "h2", "not sent");
    tracing::error!(error = %std::io::Error::other("disk full"), "could not store");

    drop(guard); // sends everything that is still queued
    Ok(())
}
