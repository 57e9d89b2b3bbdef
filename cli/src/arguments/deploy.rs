//! Options that packages, containers and Kubernetes need.
use super::ServerOptions;
use clap::Args;
use std::path::PathBuf;

/// `metlog health`.
#[derive(Debug, Args)]
pub struct HealthOptions {
    #[command(flatten)]
    pub server: ServerOptions,
    /// Succeed whenever the server responds, even while it drops messages. Use this for liveness probes.
    #[arg(long)]
    pub live: bool,
}

/// `metlog man`.
#[derive(Debug, Args)]
pub struct ManOptions {
    /// Directory for the pages; it is created if necessary.
    #[arg(value_name = "DIR")]
    pub folder: PathBuf,
}

/// The labels from which `metlog mesh` takes its location.
#[derive(Debug, Args)]
pub struct NodeLabelOptions {
    /// In a Kubernetes pod: take the zone from this label of the node that has the agent's name.
    #[arg(long, value_name = "LABEL")]
    pub zone_label: Option<String>,
    /// Like --zone-label, for the rack.
    #[arg(long, value_name = "LABEL")]
    pub rack_label: Option<String>,
}
