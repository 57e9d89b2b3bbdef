//! Tests valid and invalid configurations, from TOML and from environment variables. The vectors in `schemas/examples`
//! are shared by the clients in all languages.
use super::*;

impl Config {
    /// The defaults, with timeouts that outlast the stalls of a busy machine. Used by tests throughout the crate.
    pub(crate) fn for_tests() -> Config {
        Config::default().flush_timeout(Duration::from_secs(60)).exit_timeout(Duration::from_secs(60))
    }
}

/// Reads and validates a configuration.
fn settings(toml: &str) -> Settings {
    Config::from_toml(toml).unwrap().settings().unwrap()
}

/// The message of the error that reading or validating a configuration gives.
fn error(toml: &str) -> String {
    Config::from_toml(toml).and_then(|config| config.validate()).unwrap_err().to_string()
}

/// Checks that a configuration is refused, with an error that contains each of `parts`.
fn check_refused(toml: &str, parts: &[&str]) {
    let error = error(toml);
    for part in parts {
        assert!(error.contains(part), "{part:?} is not in {error:?}");
    }
}

/// Applies these environment variables to a configuration whose logger is `default`.
fn from_variables(variables: &[(&str, &str)]) -> Result<Config, ConfigError> {
    let get = |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| value.to_string());
    Config::default().logger("default").with_variables(get)
}

#[test]
fn the_example_in_the_crate_documentation_is_read_correctly() {
    let docs = include_str!("../lib.rs");
    let from = docs.find("//! ```toml\n").unwrap() + "//! ```toml\n".len();
    let example = &docs[from..][..docs[from..].find("//! ```\n").unwrap()];
    let toml: String = example.lines().map(|line| format!("{}\n", line.trim_start_matches("//!"))).collect();
    let settings = settings(&toml);
    assert_eq!(settings.destinations.len(), 2);
    assert!(matches!(&settings.destinations[1].0, Target::Unix(path) if path.ends_with("metlog.sock")));
    assert_eq!(settings.statsd.as_ref().map(|statsd| statsd.prefix.as_str()), Some("sync."));
    assert_eq!((settings.logger.as_str(), settings.hostname.as_str()), ("sync", "web1"));
    assert_eq!((settings.severity.number(), settings.r#type.as_str()), (6, "metlog"));
    assert_eq!(settings.key.map(|key| (key.id, key.secret)), Some(("web".into(), b"a shared secret".to_vec())));
    assert!(settings.disabled_timers.contains("slow.one") && !settings.all_timers_disabled);
    assert!(!settings.filters.passes("debug", Severity::ERROR));
    assert!(!settings.filters.passes("wsgi", Severity::ERROR));
    assert!(!settings.filters.passes("login", Severity::NOTICE));
    assert!(settings.filters.passes("login", Severity::WARNING));
}

#[test]
fn timeouts_default_to_two_seconds_and_can_be_set() {
    let timeouts = |settings: Settings| [settings.flush_timeout, settings.exit_timeout].map(|limit| limit.as_millis());
    assert_eq!(timeouts(settings("[metlog]")), [2_000, 2_000]);
    assert_eq!(timeouts(settings("[metlog]\nflush_timeout_ms = 7\nexit_timeout_ms = 0")), [7, 0]);
    let config = from_variables(&[("METLOG_FLUSH_TIMEOUT_MS", "5"), ("METLOG_EXIT_TIMEOUT_MS", "9")]).unwrap();
    assert_eq!(timeouts(config.settings().unwrap()), [5, 9]);
    check_refused("[metlog]\nexit_timeout_ms = -1", &["exit_timeout_ms"]);
}

#[test]
fn an_empty_section_gives_the_defaults() {
    let settings = settings("[metlog]\n[other]\nunknown = 1\n");
    assert!(
        matches!(&settings.destinations[..], [Destination(Target::Udp { host, port: 5565 })] if host == "127.0.0.1")
    );
    let statsd = settings.statsd.unwrap();
    assert!(matches!(&statsd.destination.0, Target::Udp { host, port: 8125 } if host == "127.0.0.1"));
    assert_eq!((settings.datagram_bytes, statsd.datagram_bytes, statsd.prefix.as_str()), (1_432, 1_432, ""));
    assert_eq!(settings.hostname, origin::hostname());
    // Messages and statsd lines share the queue, and each share is rounded down to whole datagrams.
    let bytes = settings.message_datagrams * 1_432 + statsd.datagrams * 1_432;
    assert!((QUEUE_BYTES_DEFAULT - 2 * 1_432..=QUEUE_BYTES_DEFAULT).contains(&bytes), "{bytes}");
}

#[test]
fn a_single_string_may_stand_for_a_list() {
    let settings = settings("[metlog]\ndestinations = \"[::1]:1\"\ndisabled_timers = \"*\"\nstatsd = false");
    assert!(settings.all_timers_disabled && settings.statsd.is_none());
    assert!(matches!(&settings.destinations[..], [Destination(Target::Udp { host, port: 1 })] if host == "::1"));
    assert_eq!(settings.message_datagrams, QUEUE_BYTES_DEFAULT / 1_432, "all of the queue is for messages");
}

#[test]
fn errors_name_the_invalid_option_or_its_line() {
    check_refused("[metlog]\nloger = \"x\"", &["line 2", "loger", "`logger`"]);
    check_refused("[metlog.filters]\nseverity = 3", &["line 2", "severity", "severity_max"]);
    check_refused("[metlog]\nstatsd = \"no\"", &["line 2", "statsd", "boolean"]);
    check_refused("[metlog]\n\nseverity = 8", &["line 3", "severity 8 is not between 0 and 7"]);
    check_refused("[metlog.filters]\ntype_severity_max = { a = -1 }", &["severity -1"]);
    check_refused("[metlog", &["line 1"]);
    check_refused("[metlogs]", &["no [metlog] section"]);
    check_refused("[metlog]\ndestinations = [\"localhost\"]", &["metlog.destinations", "`localhost`"]);
    check_refused("[metlog]\nstatsd_destination = \"a:b\"", &["metlog.statsd_destination", "`a:b`"]);
    check_refused("[metlog]\ndatagram_bytes = 100", &["metlog.datagram_bytes", "256 to 65507"]);
    check_refused("[metlog]\nstatsd_datagram_bytes = 65508", &["metlog.statsd_datagram_bytes", "65507"]);
    check_refused("[metlog]\nqueue_bytes = 5000", &["metlog.queue_bytes", "4 datagrams"]);
    check_refused("[metlog]\nkey_id = \"web\"", &["metlog.key_id", "`key`"]);
    check_refused("[metlog]\nkey = \"secret\"", &["metlog.key", "`key_id`"]);
    check_refused("[metlog]\nkey = \"\"\nkey_id = \"web\"", &["metlog.key", "empty"]);
    check_refused(&format!("[metlog]\nlogger = \"{}\"", "x".repeat(256)), &["metlog.logger", "256 bytes"]);
    // The header takes 46 bytes besides the two names, and must leave 128 bytes for messages.
    let long = format!("[metlog]\nlogger = \"{0}\"\nhostname = \"{0}\"\ndatagram_bytes = 512", "x".repeat(255));
    check_refused(&long, &["metlog.datagram_bytes", "at least 684"]);
}

#[test]
fn an_error_underlines_the_invalid_value() {
    let text = format!("{}metlog = {{ logger = \"größe\", statsd = \"nö\" }}\r\n", "# comment\r\n".repeat(9));
    let expected = [
        "TOML parse error at line 10, column 39",
        "   |",
        "10 | metlog = { logger = \"größe\", statsd = \"nö\" }",
        "   |                                       ^^^^",
        "invalid type: string \"nö\", expected a boolean",
    ];
    assert_eq!(error(&text), expected.join("\n"));
}

#[test]
fn every_type_of_value_is_checked() {
    for (line, message) in [
        ("logger = 7", "invalid type: integer `7`, expected a string"),
        ("logger = 2011-01-01", "invalid type: datetime, expected a string"),
        ("queue_bytes = 1.5", "invalid type: floating point `1.5`, expected a whole number"),
        ("queue_bytes = -1", "invalid value: integer `-1`, expected a whole number that is not negative"),
        ("exit_timeout_ms = 99999999999999999999", "expected a smaller number"),
        ("sampling = true", "invalid type: boolean `true`, expected a number"),
        ("severity = 1.0", "expected a severity"),
        ("destinations = [\n'a:1', 2]", "expected a string or a list of strings"),
        ("filters = []", "invalid type: array, expected a table"),
        ("filters.type_blacklist = 'debug'", "expected a list of strings"),
        ("filters.type_whitelist = [1]", "invalid type: integer `1`, expected a string"),
        ("filters.type_severity_max = 4", "expected a table"),
    ] {
        check_refused(&format!("[metlog]\n{line}"), &["line 2", message]);
    }
    check_refused("metlog = 1", &["line 1", "expected a table"]);
}

#[test]
fn numbers_may_be_written_in_any_way_that_toml_allows() {
    let settings =
        settings("[metlog]\ndatagram_bytes = 0x2_00\nflush_timeout_ms = +1_000\nseverity = 0b11\nsampling = 0");
    assert_eq!((settings.datagram_bytes, settings.flush_timeout), (512, Duration::from_secs(1)));
    assert_eq!((settings.severity, settings.sampling), (Severity::ERROR, Sampling::None));
    assert_eq!(Config::from_toml("metlog.sampling = 2_5e-2").unwrap().sampling, Sampling::Share(0.25));
}

/// Guarantees: the header size that `check_sizes` assumes is the size that the encoder writes.
#[test]
fn the_calculated_header_size_matches_the_encoder() {
    let key = SigningKey { id: "key".into(), secret: b"secret".to_vec() };
    let sender = 1;
    let pid = 2;
    let mut encoder = metlog_wire::v1::Encoder::new(1_432, sender, pid, "host", "logger", Some(key));
    let calculated = HEADER_BYTES_FIXED + "host".len() + "logger".len() + "key".len() + MAC_BYTES;
    assert_eq!(encoder.finish(0, 0).len(), calculated, "a datagram without messages is only header and signature");
}

#[test]
fn a_file_is_read_and_errors_name_the_file() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("service.toml");
    let refused = Config::from_file(&path).unwrap_err();
    assert!(matches!(refused, ConfigError::Read { .. }) && refused.to_string().contains("service.toml"));
    std::fs::write(&path, "[metlog]\nloger = 1").unwrap();
    let refused = Config::from_file(&path).unwrap_err().to_string();
    assert!(refused.contains("service.toml") && refused.contains("loger"), "{refused}");
    std::fs::write(&path, "port = 80\n[metlog]\nlogger = \"sync\"").unwrap();
    assert_eq!(Config::from_file(&path).unwrap().settings().unwrap().logger, "sync");
}

#[test]
fn environment_variables_override_options() {
    let settings = from_variables(&[]).unwrap().settings().unwrap();
    assert_eq!(settings.logger, "default", "an option without a variable keeps its value");
    let variables = [
        ("METLOG_DESTINATION", "127.0.0.1:1, [::1]:2"),
        ("METLOG_STATSD", "Off"),
        ("METLOG_LOGGER", "sync"),
        ("METLOG_HOSTNAME", "web1"),
        ("METLOG_SEVERITY", "3"),
        ("METLOG_TYPE", "wsgi"),
        ("METLOG_DATAGRAM_BYTES", "512"),
        ("METLOG_QUEUE_BYTES", "51200"),
        ("METLOG_KEY_ID", "web"),
        ("METLOG_KEY", "secret"),
        ("METLOG_DISABLED_TIMERS", "a,b"),
        ("METLOG_SEVERITY_MAX", "5"),
        ("METLOG_TYPE_BLACKLIST", "debug"),
        ("METLOG_TYPE_WHITELIST", "login, sync"),
        ("METLOG_TYPE_SEVERITY_MAX", "login=4, sync=3"),
    ];
    let settings = from_variables(&variables).unwrap().settings().unwrap();
    assert_eq!(settings.destinations.len(), 2);
    assert!(settings.statsd.is_none());
    assert_eq!((settings.logger.as_str(), settings.hostname.as_str()), ("sync", "web1"));
    assert_eq!((settings.severity.number(), settings.r#type.as_str()), (3, "wsgi"));
    assert_eq!((settings.datagram_bytes, settings.message_datagrams), (512, 100));
    let filters = &settings.filters;
    assert_eq!(filters.severity_max.map(|severity| severity.number()), Some(5));
    assert_eq!((filters.type_blacklist.len(), filters.type_whitelist.len()), (1, 2));
    assert_eq!(filters.type_severity_max["sync"].number(), 3);
    assert_eq!((settings.key.map(|key| key.id), settings.disabled_timers.len()), (Some("web".into()), 2));
    let statsd = [("METLOG_STATSD_DESTINATION", "[::1]:9"), ("METLOG_STATSD_PREFIX", "a.b"), ("METLOG_STATSD", "1")];
    let statsd = from_variables(&statsd).unwrap().settings().unwrap().statsd.unwrap();
    assert_eq!(statsd.prefix, "a.b.");
}

#[test]
fn empty_variables_are_unset_as_in_the_shared_vectors() {
    let vectors = std::fs::read_to_string("../schemas/examples/client.variables.json").unwrap();
    let vectors: std::collections::BTreeMap<String, String> = serde_json::from_str(&vectors).unwrap();
    let described = |config: Result<Config, ConfigError>| format!("{:?}", config.unwrap());
    let unset = described(from_variables(&[]));
    for (name, value) in &vectors {
        let set = from_variables(&[(name, value)]).unwrap();
        let set_text = format!("{set:?}");
        assert_ne!(set_text, unset, "{name}");
        assert_eq!(described(from_variables(&[(name, "")])), unset, "{name}");
        assert_eq!(described(set.with_variables(|_| Some(String::new()))), set_text, "{name}");
    }
}

#[test]
fn stderr_alone_takes_statsd_off_the_network() {
    let statsd = |destinations| {
        let config = from_variables(&[("METLOG_DESTINATION", destinations), ("METLOG_HOST", "logs.example")]).unwrap();
        config.statsd_destination("logs.example:1").settings().unwrap().statsd.unwrap().destination.0
    };
    assert!(matches!(statsd("stderr"), Target::Stderr));
    assert!(matches!(statsd("stderr,logs.example:2"), Target::Udp { port: 1, .. }));
}

#[test]
fn the_variables_fields_are_added_to_the_others() {
    let with = |text: &str| {
        let config = Config::default().field("team", "pay").field("env", "test");
        config.with_variables(|name| (name == "METLOG_FIELDS").then(|| text.to_owned()))
    };
    let config = with("env=prod, query = a=b").unwrap();
    assert!(config.fields.iter().eq([("team", "pay"), ("env", "prod"), ("query", "a=b")]));
    assert_eq!(with("env").unwrap_err().to_string(), "METLOG_FIELDS is `env`; expected name=value");
}

#[test]
fn errors_name_the_invalid_variable_or_its_value() {
    for (variable, value) in
        [("METLOG_STATSD", "maybe"), ("METLOG_SEVERITY", "8"), ("METLOG_SEVERITY", "x"), ("METLOG_QUEUE_BYTES", "1M")]
    {
        let error = from_variables(&[(variable, value)]).unwrap_err().to_string();
        assert!(error.contains(variable) && error.contains(value), "{error}");
    }
    let config = from_variables(&[("METLOG_DESTINATION", "nowhere")]).unwrap();
    assert!(config.validate().unwrap_err().to_string().contains("`nowhere`"));
}

#[test]
fn the_first_destination_replaces_the_default() {
    let config = Config::default().destination("a:1").destination("b:2");
    assert_eq!(config.settings().unwrap().destinations.len(), 2);
    let none: [Destination; 0] = [];
    assert!(config.destinations(none).settings().unwrap().destinations.is_empty());
}

#[test]
fn severities_may_be_words() {
    let vectors = std::fs::read_to_string("../schemas/examples/client.records.json").unwrap();
    let vectors: serde_json::Value = serde_json::from_str(&vectors).unwrap();
    for (word, number) in vectors["severities"].as_object().unwrap() {
        let from_file = Config::from_toml(&format!("[metlog]\nseverity = '{word}'")).unwrap();
        let variable = |name: &str| (name == "METLOG_SEVERITY").then(|| word.clone());
        let from_variable = Config::default().with_variables(variable).unwrap();
        for config in [from_file, from_variable] {
            assert_eq!(Some(u64::from(config.severity.number())), number.as_u64(), "{word}");
        }
    }
}

#[test]
fn host_sets_both_destinations_as_in_the_shared_vectors() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../schemas/examples/client.hosts.json");
    let vectors: serde_json::Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let address = |destination: &Destination| match &destination.0 {
        Target::Udp { host, port } => format!("{host} {port}"),
        other => panic!("{other:?}"),
    };
    // Each case has the options, and the expected addresses for messages and statsd.
    for case in vectors["valid"].as_array().unwrap() {
        let options = case["options"].as_object().unwrap();
        let lines: Vec<String> = options.iter().map(|(key, value)| format!("{key} = {value}")).collect();
        let config = Config::from_toml(&format!("[metlog]\n{}", lines.join("\n"))).unwrap();
        let settings = config.settings().unwrap();
        let messages: serde_json::Value = settings.destinations.iter().map(address).collect();
        let statsd = settings.statsd.map(|statsd| address(&statsd.destination));
        assert_eq!(messages, case["messages"], "{case}");
        assert_eq!(statsd.as_deref(), case["statsd"].as_str(), "{case}");
    }
    for host in vectors["invalid"].as_array().unwrap() {
        check_refused(&format!("[metlog]\nhost = {host}"), &["metlog.host", "without a port"]);
    }
    let settings = from_variables(&[("METLOG_HOST", "a")]).unwrap().settings().unwrap();
    assert_eq!([&settings.destinations[0], &settings.statsd.unwrap().destination].map(address), ["a 5565", "a 8125"]);
}
