//! librdkafka's properties: our defaults, the user's own, and those that the delivery guarantee depends on.
use super::connection::Events;
use crate::kafka::Config;
use metlog_store::secret::{redact, register_option};
use rdkafka::ClientConfig;
use rdkafka::error::KafkaError;
use rdkafka::producer::BaseProducer;

/// Properties that users may not set, each with the key of `[sink.kafka]` that controls it.
const RESERVED: [(&str, &str); 13] = [
    ("bootstrap.servers", "brokers"),
    ("metadata.broker.list", "brokers"),
    ("group.id", "group"),
    ("transactional.id", "group"),
    ("acks", "transactions"),
    ("request.required.acks", "transactions"),
    ("enable.idempotence", "transactions"),
    ("enable.auto.commit", "transactions"),
    ("isolation.level", "transactions"),
    ("message.max.bytes", "record_bytes"),
    ("message.timeout.ms", "timeout"),
    ("delivery.timeout.ms", "timeout"),
    ("transaction.timeout.ms", "timeout"),
];

/// Checks a property that a user has set.
///
/// # Errors
/// If it is reserved or unknown, its value is invalid, or this build does not support it.
pub fn check_property(name: &str, value: &str) -> Result<(), String> {
    register_option(name, value);
    if let Some((_, key)) = RESERVED.iter().find(|(reserved, _)| *reserved == name.trim_start_matches("topic.")) {
        return Err(format!("is set by metlog: see `{key}` in [sink.kafka]"));
    }
    ClientConfig::new().set(name, value).create_native_config().map(drop).map_err(|error| describe(&error))
}

/// Checks the users' properties together with ours. librdkafka does that only when it creates a producer, so this creates
/// one that knows no broker.
///
/// # Errors
/// If no producer can have them, as with `retries = 0`, which rules out idempotence.
pub fn check_properties(config: &Config) -> Result<(), String> {
    if config.properties.is_empty() {
        return Ok(());
    }
    let mut client = producer(config, &config.group);
    client.remove("bootstrap.servers");
    let created = client.create_with_context::<_, BaseProducer<Events>>(Events::default());
    created.map(drop).map_err(|error| format!("no producer can have these `properties`: {}", describe(&error)))
}

/// Describes an error without the value of any property, which may be a password.
pub(super) fn describe(error: &KafkaError) -> String {
    let text = match error {
        KafkaError::ClientConfig(_, description, ..) => redact(description),
        other => redact(&other.to_string()),
    };
    if text.contains("OpenSSL not available") || text.contains("No provider for SASL mechanism SCRAM") {
        return format!("{text}; for TLS and SCRAM, build metlog with `--features kafka-tls`");
    }
    text
}

fn common_config(config: &Config) -> ClientConfig {
    for (name, value) in &config.properties {
        register_option(name, value);
    }
    let mut client = ClientConfig::new();
    client.set("client.id", &config.group).set("socket.keepalive.enable", "true");
    client.extend(config.properties.iter().cloned());
    client.set("bootstrap.servers", config.brokers.join(","));
    client
}

/// The producer's configuration, with `id` as its transactional ID.
pub(super) fn producer(config: &Config, id: &str) -> ClientConfig {
    let mut client = common_config(config);
    if client.get("compression.type").is_none() && client.get("compression.codec").is_none() {
        client.set("compression.type", "lz4");
    }
    // Use the Java client's partitioner, so that topics of other producers can be joined by key.
    // librdkafka takes both names for one property, and would get them in a random order.
    if client.get("partitioner").is_none() && client.get("topic.partitioner").is_none() {
        client.set("partitioner", "murmur2_random");
    }
    client.set("enable.idempotence", "true").set("message.max.bytes", config.record_bytes.to_string());
    client.set("message.timeout.ms", config.timeout.as_millis().to_string());
    if config.transactions {
        let timeout = config.timeout * 2;
        client.set("transactional.id", id).set("transaction.timeout.ms", timeout.as_millis().to_string());
    }
    client
}

/// The configuration of the consumer that reads the progress of the group `id`. The consumer never joins the group.
pub(super) fn consumer(config: &Config, id: &str) -> ClientConfig {
    let mut client = common_config(config);
    // With `read_committed`, the broker withholds offsets until a pending transaction is resolved.
    client.set("group.id", id).set("enable.auto.commit", "false").set("isolation.level", "read_committed");
    client
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_that_rule_out_our_own_are_refused() {
        let mut config = Config::new("unused".into());
        for (name, good, bad) in [("retries", "5", "0"), ("max.in.flight", "5", "6"), ("linger.ms", "5", "800000")] {
            config.properties = vec![(name.to_owned(), good.to_owned())];
            assert_eq!(check_properties(&config), Ok(()), "{name}");
            config.properties = vec![(name.to_owned(), bad.to_owned())];
            assert!(check_properties(&config).is_err_and(|why| why.contains(name)), "{name}");
        }
    }

    #[test]
    fn the_default_partitioner_yields_to_the_users_under_either_name() {
        let mut config = Config::new("unused".into());
        assert_eq!(producer(&config, "id").get("partitioner"), Some("murmur2_random"));
        for name in ["partitioner", "topic.partitioner"] {
            check_property(name, "consistent").unwrap();
            config.properties = vec![(name.to_owned(), "consistent".to_owned())];
            let client = producer(&config, "id");
            let partitioners = ["partitioner", "topic.partitioner"].map(|key| client.get(key));
            assert_eq!(Vec::from_iter(partitioners.into_iter().flatten()), ["consistent"], "{name}");
        }
    }
}
