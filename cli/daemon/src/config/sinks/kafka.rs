//! The section `[sink.kafka]`, and the `KAFKA_…` variables of a mesh agent, which probes the network between hosts.
use super::optional::{Opened, OptionalSink};
use crate::config::document::{Section, ValueError, VariableError};
use crate::config::values;
use metlog_model::table::Table;
use metlog_sink::AnySink;
use metlog_sink::kafka::{Config, Format, Topic, check_name, check_property};
use metlog_store::secret::register_option;
use std::path::Path;
use std::time::Duration;
use toml::de::DeValue;

const FORMATS: &[(&str, Format)] =
    &[("json", Format::Json), ("arrow", Format::Arrow), ("trace_report", Format::TraceReport)];

impl OptionalSink for Config {
    fn register_secret(path: &[&str], text: &str) {
        if let ["properties", .., name] = path {
            register_option(name, text);
        }
    }

    fn read(mut section: Section<'_>, data: &Path) -> Config {
        let mut config = Config::new(data.join("set_aside/kafka"));
        config.brokers = section.read("brokers", brokers).unwrap_or_default();
        config.group = section.read("group", name).unwrap_or(config.group);
        config.transactions = section.read("transactions", values::boolean).unwrap_or(config.transactions);
        // Allow at most 5 minutes. A transaction may last twice this timeout, and must stay within the 15 minutes that
        // brokers allow by default.
        let timeout = values::duration(Duration::from_secs(1)..=Duration::from_secs(300));
        config.timeout = section.read("timeout", timeout).unwrap_or(config.timeout);
        let record_bytes = section.read("record_bytes", values::size(32 << 10..=64 << 20));
        config.record_bytes = record_bytes.map_or(config.record_bytes, |bytes| bytes as usize);
        config.properties = section.texts("properties", |key, value| {
            check_property(key, value).map_err(ValueError::refused)?;
            Ok((key.into(), value.into()))
        });
        let topics = section.sections("topics");
        if topics.is_empty() && section.has("brokers") {
            section.problem("topics", "is required: add [[sink.kafka.topics]] with a `table`");
        } else if !topics.is_empty() && !section.has("brokers") {
            section.problem("brokers", "is required if there are topics");
        }
        for mut section in topics {
            config.topics.extend(topic(&mut section, &config.topics));
            section.finish();
        }
        section.finish();
        config
    }

    fn is_enabled(&self) -> bool {
        !self.brokers.is_empty()
    }

    fn copies_rows(&self) -> bool {
        true
    }

    fn summary(&self) -> Vec<String> {
        let brokers = self.brokers.join(",");
        self.topics.iter().map(|topic| format!("{} to {} at {brokers}", topic.table.name(), topic.name)).collect()
    }

    fn open(&self, _listener: &metlog_listener::config::Config) -> Opened {
        Ok(AnySink::Other(metlog_sink::kafka::open(self.clone())?))
    }
}

fn topic(section: &mut Section<'_>, earlier: &[Topic]) -> Option<Topic> {
    let format = section.read("format", values::choice(FORMATS)).unwrap_or(Format::Json);
    let name = section.read("name", name);
    let key = section.read("key", values::texts);
    section.require("table");
    let mut topic = Topic::new(section.read("table", table)?, format);
    topic.name = name.unwrap_or(topic.name);
    if earlier.iter().any(|other| other.name == topic.name) {
        section.problem("name", format!("`{}` is used twice: each entry needs its own topic", topic.name));
    }
    if format == Format::TraceReport && topic.table != Table::Pings {
        section.problem("format", "\"trace_report\" is only for the table `pings`");
    }
    if format == Format::Arrow && key.is_some() {
        section
            .problem("key", "cannot be set for \"arrow\": a record has many rows, and its key is the listener's name");
    }
    topic.key = key.unwrap_or(topic.key);
    for column in topic.key.iter().filter(|column| topic.table.schema().index_of(column).is_err()) {
        section.problem("key", format!("`{}` has no column `{column}`", topic.table.name()));
    }
    Some(topic)
}

fn table(value: &DeValue<'_>) -> Result<Table, ValueError> {
    let name = values::text(value)?;
    let known = Table::ALL.map(Table::name).join(", ");
    Table::from_name(&name).ok_or_else(|| ValueError::unexpected_text(format!("one of {known}"), &name))
}

fn name(value: &DeValue<'_>) -> Result<String, ValueError> {
    check_name(values::text(value)?).map_err(ValueError::refused)
}

/// Parses a list of brokers, or one comma-separated string as used by Kafka's own tools.
fn brokers(value: &DeValue<'_>) -> Result<Vec<String>, ValueError> {
    let list = if value.as_array().is_some() { values::texts(value)?.join(",") } else { values::text(value)? };
    broker_list(&list)
}

fn broker_list(list: &str) -> Result<Vec<String>, ValueError> {
    let broker = |text: &str| {
        if text.contains('@') {
            return Err(ValueError::Contains { what: "credentials: set them in [sink.kafka.properties]" });
        }
        let address = if text.contains(':') { text.to_owned() } else { format!("{text}:9092") };
        values::destination(&DeValue::String(address.into()))
            .map_err(|_| ValueError::unexpected_text("brokers such as \"kafka-1:9092\"", text))
    };
    list.split(',').map(str::trim).map(broker).collect()
}

/// Returns the producer settings of a mesh agent, or `None` if none of the three `KAFKA_…` variables is set. The
/// variables and their defaults are those of Distributed-trace, a network prober that the agent can replace. The
/// properties and the timeout come from `sink`.
///
/// # Errors
/// The variable that is invalid, and why.
pub(crate) fn of_agent(
    sink: &Config,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<Config>, VariableError> {
    let names = ["KAFKA_BOOTSTRAP_SERVERS", "KAFKA_TOPIC", "KAFKA_PRODUCER_GROUP"];
    let [servers, name, group] = names.map(|name| variable(name).filter(|value| !value.is_empty()));
    if servers.is_none() && name.is_none() && group.is_none() {
        return Ok(None);
    }
    let brokers = broker_list(servers.as_deref().unwrap_or("localhost:9092"));
    let mut topic = Topic::new(Table::Pings, Format::TraceReport);
    topic.name = check_name(name.unwrap_or(topic.name))
        .map_err(|why| VariableError { name: "KAFKA_TOPIC", cause: ValueError::refused(why) })?;
    Ok(Some(Config {
        brokers: brokers.map_err(|cause| VariableError { name: "KAFKA_BOOTSTRAP_SERVERS", cause })?,
        topics: vec![topic],
        group: group.unwrap_or_else(|| "distributed_trace_grp".to_owned()),
        // Transactions let the sink resume after a restart without duplicates. An agent keeps no results on disk, so it
        // has nothing to resume. Also, clusters set up for Distributed-trace might not allow transactions.
        transactions: false,
        ..sink.clone()
    }))
}

#[cfg(all(test, feature = "kafka"))]
mod tests {
    use super::*;
    use crate::config::tests::{config, problems};

    const START: &str = "[sink.kafka]\nbrokers = 'a, b:1'\n";

    #[test]
    fn topics_have_default_names_and_keys() {
        let topics = "topics = [{table = 'spans'}, {table = 'messages'}, {table = 'metrics'}]";
        let kafka = config(&format!("{START}{topics}")).sinks.kafka;
        assert_eq!(kafka.brokers, ["a:9092", "b:1"]);
        let found: Vec<_> =
            kafka.topics.iter().map(|topic| format!("{} {}", topic.name, topic.key.join("/"))).collect();
        assert_eq!(found, ["metlog.spans trace_id", "metlog.messages logger/hostname", "metlog.metrics name"]);
    }

    #[test]
    fn mistakes_are_explained() {
        for (text, expected) in [
            ("", "topics: is required"),
            ("topics = [{}]", "table: is required"),
            ("topics = [{table = 'span'}]", "must be one of messages"),
            ("topics = [{table = 'spans', name = '../x'}]", "letters, digits"),
            ("topics = [{table = 'spans'}, {table = 'spans'}]", "used twice"),
            ("topics = [{table = 'spans', format = 'trace_report'}]", "only for the table `pings`"),
            ("topics = [{table = 'spans', format = 'arrow', key = []}]", "cannot be set"),
            ("topics = [{table = 'spans', key = ['x']}]", "has no column `x`"),
            ("properties = {acks = '0'}", "is set by metlog"),
            ("properties = {'sasl.pasword' = 'hunter2'}", "No such configuration property"),
            ("properties = {sasl.password = 'hunter2'}", "put a key with dots in quotes"),
        ] {
            let found = problems(&format!("{START}{text}"));
            assert!(found.contains(expected) && !found.contains("hunter2"), "{text}: {found}");
        }
    }

    #[test]
    fn an_agent_publishes_only_if_a_variable_is_set() {
        let sink = config("").sinks.kafka;
        let with = |set: &str, value: &str| of_agent(&sink, |name| (name == set).then(|| value.to_owned()));
        assert!(with("KAFKA_BOOTSTRAP_SERVERS", "").unwrap().is_none());
        let agent = with("KAFKA_TOPIC", "t").unwrap().unwrap();
        let found = [&agent.brokers[0], &agent.topics[0].name, &agent.group];
        assert_eq!(found, ["localhost:9092", "t", "distributed_trace_grp"]);
        assert!(
            with("KAFKA_BOOTSTRAP_SERVERS", "a:b")
                .unwrap_err()
                .to_string()
                .starts_with("KAFKA_BOOTSTRAP_SERVERS: must")
        );
    }
}
