//! The configuration settings that affect how series are read.
use serde::{Deserialize, Serialize};
use std::sync::OnceLock;
use std::time::Duration;

/// The settings of this process. They are global, because [`crate::evaluate`] is a plain function without state.
static INSTALLED: OnceLock<Settings> = OnceLock::new();

/// The external labels with which the Prometheus Operator, and the setups for Cortex and Mimir, tell replicas apart.
const USUAL_REPLICA_LABELS: [&str; 2] = ["prometheus_replica", "__replica__"];

/// The settings of all queries in a process.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Settings {
    /// One of the [replica labels](Settings::replica_labels), besides the usual ones. If it is empty, there are none.
    pub replica_label: Option<String>,
    /// How long a statsd series continues after its last value.
    pub idle_after: Duration,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { replica_label: None, idle_after: Duration::from_secs(300) }
    }
}

impl Settings {
    /// Installs the settings for all queries in this process. Only the first call has any effect.
    pub fn install(self) {
        let _ = INSTALLED.set(self);
    }

    /// Remote-write series that differ only in these labels come from replicas, and are read as one series.
    pub fn replica_labels(&self) -> Vec<&str> {
        match self.replica_label.as_deref() {
            Some("") => Vec::new(),
            own => USUAL_REPLICA_LABELS.into_iter().filter(|usual| Some(*usual) != own).chain(own).collect(),
        }
    }

    /// Returns the settings of this process.
    pub fn installed() -> Settings {
        INSTALLED.get().cloned().unwrap_or_default()
    }
}
