//! Checks a configuration against the abilities of the program that reads it.
//!
//! `metlog-agent` is a smaller build of `metlog listen`, and one file should work for both. The agent therefore accepts
//! settings for queries and alerts, which `metlog listen` ignores too. It refuses a setting only if `metlog listen`
//! would act on it and the agent cannot, such as a Kafka sink.
use super::document::Document;
use super::keys::{OF_SERVERS, RETENTION};
use super::sinks::kafka;
use super::{CompactorHost, Context, MeshConfig, SinksConfig, WarehouseConfig};

/// A binary that runs a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    /// `metlog`, which has every feature.
    Metlog,
    /// `metlog-agent`, which has no SQL, compactor or Kafka client.
    Agent,
}

/// Reports the settings that the program cannot honour as errors. Returns the keys of `OF_SERVERS` that the file sets
/// and `metlog-agent` ignores.
pub(super) fn check(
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

/// Reports each setting that relies on a compactor in this listener. `advice` says why the listener has none.
///
/// Only keys that the file sets are reported. `warehouse.compactor` asks for a compactor by default too, but that is no
/// error.
pub(crate) fn refuse_compacting(document: &Document<'_>, advice: &str) {
    let message = format!(
        "needs a compactor, and {advice}, or set `warehouse.compactor = \"serve\"` and run `metlog serve` on some host"
    );
    for key in RETENTION.into_iter().chain(["warehouse.compactor"]).filter(|key| document.sets(key)) {
        document.conflict(&[key], &message);
    }
}

#[cfg(test)]
mod tests;
