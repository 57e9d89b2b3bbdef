//! The `[warehouse]` section: the settings of the compactor.
pub(crate) mod retention;

use super::document::{Section, ValueError};
use super::values;
use metlog_compactor::{Compactor, Settings, default_workers};
use metlog_read::service;
use metlog_store::Store;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const MIB: u64 = 1 << 20;
const HOUR: Duration = Duration::from_secs(3_600);
const CENTURY: Duration = Duration::from_secs(36_500 * 86_400);

/// The commands that can merge in the background.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompactorHost {
    /// `metlog up` and `metlog listen`.
    Listener,
    /// `metlog serve`.
    Serve,
}

/// The settings for merging and expiring the warehouse's objects.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WarehouseConfig {
    /// Which command merges in the background, if any.
    pub compactor: Option<CompactorHost>,
    /// The time between passes.
    pub interval: Duration,
    /// The memory limit of the compactor process. The limit also decides which originals are too large to be merged.
    pub memory_bytes: u64,
    /// The memory limit of a compactor process that shares its cgroup with a server.
    pub shared_memory_bytes: u64,
    /// The number of threads that merge.
    pub workers: usize,
    /// Whether `replace_after` is unset. Originals are then replaced only if the warehouse has a mark that allows it. A
    /// listener without `replace_after` writes that mark when it creates a new warehouse.
    pub follows_default: bool,
    /// The rules for merging, replacing and retention that each pass applies.
    pub settings: Settings,
    /// The rules that say which service's retention a message has.
    pub services: service::Rules,
}

impl WarehouseConfig {
    /// Returns a copy for a compactor that runs beside a server. The copy has `shared_memory_bytes` as its limit, and
    /// fewer workers if that lower limit has no room for all.
    #[must_use]
    pub fn beside_server(&self) -> WarehouseConfig {
        let memory_bytes = self.shared_memory_bytes;
        let workers_max = if memory_bytes < self.memory_bytes { default_workers(memory_bytes) } else { usize::MAX };
        WarehouseConfig { memory_bytes, workers: self.workers.min(workers_max), ..self.clone() }
    }

    /// Builds a compactor with these settings for `store`, whose URL is `url`.
    pub fn compactor_for(&self, store: Store, url: &str) -> Compactor {
        // A compactor's own process has read no configuration file.
        self.services.clone().install();
        let url = store.address.as_ref().map_or_else(|| url.to_owned(), |address| address.url_for_engines(url));
        let compactor = Compactor::new(store, self.settings.clone()).with_export(&url);
        let compactor = compactor.with_memory(self.memory_bytes).with_workers(self.workers);
        match self.settings.replace_after {
            Some(_) => compactor,
            None if self.follows_default => compactor.with_default_replacement(),
            None => compactor.without_replacement(),
        }
    }
}

/// Reads `[warehouse]`. `compression_level` applies to merged objects.
pub(super) fn read(root: &mut Section<'_>, compression_level: i32, services: &service::Rules) -> WarehouseConfig {
    const HOSTS: &[(&str, Option<CompactorHost>)] =
        &[("listener", Some(CompactorHost::Listener)), ("serve", Some(CompactorHost::Serve)), ("none", None)];
    let mut section = root.section("warehouse");
    let replace_after = section.read("replace_after", |value| match value.as_str() {
        Some("never") => Ok(None),
        _ => values::duration(Duration::ZERO..=CENTURY)(value)
            .map(Some)
            .map_err(|cause| ValueError::NorNever(Box::new(cause))),
    });
    let max_bytes = section.read("max_bytes", values::size(1 << 10..=1 << 60));
    let settings = Settings {
        compression_level,
        replace_after: replace_after.flatten(),
        max_bytes,
        retention: retention::read(&mut section),
    };
    let memory_bytes = section.read("memory", values::size(512 * MIB..=1 << 40)).unwrap_or(512 * MIB);
    let workers = section.read("workers", values::integer(1..=256));
    let config = WarehouseConfig {
        compactor: section.read("compactor", values::choice(HOSTS)).unwrap_or(Some(CompactorHost::Listener)),
        interval: section.read("interval", values::duration(Duration::from_millis(100)..=HOUR)).unwrap_or(HOUR / 12),
        memory_bytes,
        shared_memory_bytes: memory_bytes,
        workers: workers.map_or_else(|| default_workers(memory_bytes), |workers| workers as usize),
        follows_default: replace_after.is_none(),
        settings,
        services: services.clone(),
    };
    section.finish();
    config
}

#[cfg(test)]
mod tests {
    use super::super::tests::{config, problems};
    use super::*;

    #[test]
    fn replacing_is_set_refused_or_left_to_the_warehouse() {
        let cases = [
            ("", None, true),
            ("replace_after = \"never\"", None, false),
            ("replace_after = \"1h\"", Some(HOUR), false),
        ];
        for (line, replace_after, follows_default) in cases {
            let warehouse = config(&format!("[warehouse]\n{line}")).warehouse;
            assert_eq!((warehouse.settings.replace_after, warehouse.follows_default), (replace_after, follows_default));
        }
        assert!(problems("[warehouse]\nreplace_after = \"no\"").contains("or \"never\""));
    }
}
