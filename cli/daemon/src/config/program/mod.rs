//! What each program makes of a configuration file.
//!
//! A file that `metlog listen` accepts is meant to work for `metlog-agent`, so the settings of queries and alerts,
//! which neither acts on, are no error. What `metlog listen` would do and the agent cannot is one.
use super::document::Document;
use super::sinks::kafka;
use super::{CompactorHost, Context, MeshConfig, SinksConfig, WarehouseConfig};

/// Settings that promise something which only a program with SQL does.
const OF_SERVERS: [&str; 4] = ["alert.webhook", "alert.receivers", "web.reports", "query.flight"];
/// Settings that promise the deletion of data, which is the compactor's job.
const OF_DELETION: [&str; 4] =
    ["warehouse.retention", "warehouse.logger_retention", "warehouse.service_retention", "warehouse.max_bytes"];

/// A binary that runs a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    /// `metlog`.
    Metlog,
    /// `metlog-agent`, which has no SQL, compactor or Kafka client.
    Agent,
}

/// Reports the settings that the program cannot honour, and returns those that it leaves to a server.
pub fn check(
    document: &Document<'_>,
    context: &Context,
    sinks: &SinksConfig,
    warehouse: &WarehouseConfig,
    mesh: &MeshConfig,
) -> Vec<&'static str> {
    if context.program == Program::Metlog {
        return Vec::new();
    }
    if !sinks.kafka.brokers.is_empty() {
        document.conflict(&["sink.kafka.brokers"], "metlog-agent has no Kafka client: run `metlog listen` instead");
    }
    let variable =
        |wanted: &str| Some(context.environment.iter().flatten().find(|(name, _)| name == wanted)?.1.clone());
    if mesh.is_there && !matches!(kafka::of_agent(&sinks.kafka, variable), Ok(None)) {
        let message = "a KAFKA_… variable is set, and metlog-agent has no Kafka client: run `metlog listen` instead";
        document.conflict(&["mesh"], message);
    }
    if warehouse.compactor == Some(CompactorHost::Listener) && sinks.forward.is_none() {
        refuse_compacting(document, "metlog-agent has none: run `metlog listen` instead");
    }
    OF_SERVERS.into_iter().filter(|key| document.sets(key)).collect()
}

/// Reports the settings that rely on this listener's compactor; `advice` says why it has none. That it runs one is also
/// the default, which alone promises too little to refuse the file.
pub fn refuse_compacting(document: &Document<'_>, advice: &str) {
    let message = format!(
        "needs a compactor, and {advice}, or set `warehouse.compactor = \"serve\"` and run `metlog serve` on some host"
    );
    for key in OF_DELETION.into_iter().chain(["warehouse.compactor"]).filter(|key| document.sets(key)) {
        document.conflict(&[key], &message);
    }
}

#[cfg(test)]
mod tests;
