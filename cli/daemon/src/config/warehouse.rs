//! The `[warehouse]` section: the settings of the compactor.
use super::document::{InvalidSetting, Section, ValueError};
use super::values;
use metlog_compactor::{Compactor, Retention, Settings, default_workers};
use metlog_model::table::Table;
use metlog_read::service;
use metlog_store::Store;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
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
        let compactor = compactor
            .with_services(|loggers, fields| Ok(service::of_messages(loggers, service::field_values(fields)?)));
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
        ..read_retention(&mut section)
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

/// Reads the tables of retention times. A name in `logger_retention` also holds for the messages and spans of the
/// service with that name, unless the service has its own time for them. A name in `service_retention` also holds for
/// the service's messages, but only where it keeps them longer than their table would.
fn read_retention(section: &mut Section<'_>) -> Settings {
    let tables = section.texts("retention", |name, text| match Table::from_name(name) {
        Some(_) => retention(name, text),
        None => Err(ValueError::refused(InvalidSetting::UnknownTable)),
    });
    let tables = BTreeMap::from_iter(tables);
    let [loggers, span_services, message_services] =
        ["logger_retention", "service_retention", "service_message_retention"]
            .map(|key| BTreeMap::from_iter(section.texts(key, retention)));
    let longer = |owners: &BTreeMap<String, Duration>, table: Table| {
        let usual = tables.get(table.name());
        let longer = owners.iter().filter(|(_, keep)| usual.is_some_and(|usual| *keep > usual));
        Vec::from_iter(longer.map(|(name, keep)| (name.clone(), *keep)))
    };
    // Of several times for one name, the last holds.
    let of_messages = [longer(&span_services, Table::Messages), longer(&loggers, Table::Messages)].concat();
    let of_messages = BTreeMap::from_iter(of_messages.into_iter().chain(message_services.clone()));
    let of_spans = BTreeMap::from_iter(longer(&loggers, Table::Spans).into_iter().chain(span_services.clone()));

    let mut shorter_by_service = BTreeMap::<String, BTreeMap<String, Duration>>::new();
    for (table, own, times) in
        [(Table::Messages, &message_services, &of_messages), (Table::Spans, &span_services, &of_spans)]
    {
        for (name, keep) in loggers.iter().filter(|(name, _)| !own.contains_key(*name)) {
            if times.get(name).or(tables.get(table.name())).is_none_or(|otherwise| keep < otherwise) {
                shorter_by_service.entry(table.name().to_owned()).or_default().insert(name.clone(), *keep);
            }
        }
    }

    let mut all = BTreeMap::<String, Retention>::new();
    for (table, keep) in tables {
        all.entry(table).or_default().default = Some(keep);
    }
    for (key, owners) in [(Table::Messages.name(), loggers), (Table::Spans.name(), of_spans)] {
        if !owners.is_empty() {
            all.entry(key.to_owned()).or_default().owners = owners;
        }
    }
    Settings { retention: all, messages_by_service: of_messages, shorter_by_service, ..Settings::default() }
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
    fn a_logger_s_time_holds_for_its_service_unless_that_has_its_own() {
        let text = "[warehouse]\nretention = { messages = '9h', spans = '5h' }\n\
                    logger_retention = { shop = '20h', debug = '7h', cart = '1h' }\n\
                    service_retention = { pay = '30h', probe = '1h' }\nservice_message_retention = { cart = '2h' }";
        let config = config(text);
        let hours = |times: &BTreeMap<String, Duration>| {
            Vec::from_iter(times.iter().map(|(name, keep)| format!("{name} {}", keep.as_secs() / 3_600)))
        };
        let settings = &config.warehouse.settings;
        assert_eq!(hours(&settings.messages_by_service), ["cart 2", "pay 30", "shop 20"]);
        assert_eq!(hours(&settings.retention["spans"].owners), ["debug 7", "pay 30", "probe 1", "shop 20"]);
        assert_eq!(hours(&settings.shorter_by_service["messages"]), ["debug 7"]);
        assert_eq!(hours(&settings.shorter_by_service["spans"]), ["cart 1"]);
        assert_eq!(config.warnings(), [""; 0]);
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
