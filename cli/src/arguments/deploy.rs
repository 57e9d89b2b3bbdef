//! The options with which `metlog mesh` takes its zone and rack from the labels of a Kubernetes node.
use clap::Args;

/// The labels from which `metlog mesh` takes its location.
#[derive(Debug, Args)]
pub(crate) struct NodeLabelOptions {
    /// In a Kubernetes pod: take the zone from this label of the node that has the prober's name.
    #[arg(long, value_name = "LABEL")]
    pub zone_label: Option<String>,
    /// Like --zone-label, for the rack.
    #[arg(long, value_name = "LABEL")]
    pub rack_label: Option<String>,
}
