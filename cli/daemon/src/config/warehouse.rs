//! The `[warehouse]` section: the settings of the compactor.
//!
//! In each *pass* over the warehouse, the compactor merges the *originals*, which are the small objects that listeners
//! wrote, into large objects. It can then *replace* the originals, that is, delete them. It also deletes expired data.
use super::document::{InvalidSetting, Section, ValueError};
use super::values;
use metlog_compactor::{Compactor, Settings, default_workers};
use metlog_model::table::Table;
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
        let compactor = Compactor::new(store, self.settings.clone()).with_export(url);
        let compactor = compactor.with_memory(self.memory_bytes).with_workers(self.workers);
        match self.settings.replace_after {
            Some(_) => compactor,
            None if self.follows_default => compactor.with_default_replacement(),
            None => compactor.without_replacement(),
        }
    }
}

/// Reads `[warehouse]`. `compression_level` applies to merged objects.
pub fn read(root: &mut Section<'_>, compression_level: i32) -> WarehouseConfig {
    const HOSTS: &[(&str, Option<CompactorHost>)] =
        &[("listener", Some(CompactorHost::Listener)), ("serve", Some(CompactorHost::Serve)), ("none", None)];
    let mut section = root.section("warehouse");
    let replace_after = section.read("replace_after", |value| match value.as_str() {
        Some("never") => Ok(None),
        _ => values::duration(Duration::ZERO..=CENTURY)(value)
            .map(Some)
            .map_err(|cause| ValueError::NorNever(Box::new(cause))),
    });
    let mut settings = Settings {
        compression_level,
        replace_after: replace_after.flatten(),
        max_bytes: section.read("max_bytes", values::size(1 << 10..=1 << 60)),
        ..Settings::default()
    };
    let tables = section.texts("retention", |name, text| match Table::from_name(name) {
        Some(_) => retention(name, text),
        None => Err(ValueError::refused(InvalidSetting::UnknownTable)),
    });
    for (table, keep) in tables {
        settings.retention.entry(table).or_default().default = Some(keep);
    }
    for (key, table) in [("logger_retention", Table::Messages), ("service_retention", Table::Spans)] {
        for (owner, keep) in section.texts(key, retention) {
            settings.retention.entry(table.name().to_owned()).or_default().owners.insert(owner, keep);
        }
    }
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
    };
    section.finish();
    config
}

fn retention(name: &str, text: &str) -> Result<(String, Duration), ValueError> {
    // The lower bound also refuses "6m" written for six months, which would mean six minutes.
    let keep = values::parse_duration(text).filter(|keep| (HOUR..=CENTURY).contains(keep));
    let keep =
        keep.ok_or_else(|| ValueError::unexpected_text("a duration from 1h to 36500d, such as \"30d\"", text))?;
    Ok((name.to_owned(), keep))
}

#[cfg(test)]
mod tests {
    use super::super::tests::{config, problems};
    use super::*;

    #[test]
    fn reads_retention_by_table_logger_and_service() {
        let text = "[warehouse]\nretention = { messages = \"2d\" }\nlogger_retention = { \"a.b\" = \"1h\" }\n\
                    service_retention = { cart = \"3h\" }";
        let retention = config(text).warehouse.settings.retention;
        let messages = &retention["messages"];
        let spans = &retention["spans"];
        assert_eq!((messages.default, messages.owners["a.b"]), (Some(48 * HOUR), HOUR));
        assert_eq!((spans.default, spans.owners["cart"]), (None, 3 * HOUR));
    }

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

    #[test]
    fn rejects_unknown_tables_and_retention_in_minutes() {
        assert!(problems("[warehouse.retention]\nlogs = \"2d\"").contains("retention.logs: is not a table"));
        assert!(problems("[warehouse.retention]\nmessages = \"6m\"").contains("must be a duration from 1h"));
    }
}
