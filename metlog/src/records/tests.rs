//! Tests `Log`, which sends the records of the `log` crate as messages, and can forward them to another logger.
use super::*;
use crate::{Captured, Config, Destination, Filters};
use log::Log as _;
use std::sync::{Arc, Mutex};

fn capturing_client(config: Config) -> (Client, Captured) {
    let (destination, captured) = Destination::capture();
    (Client::new(config.destination(destination).statsd(false)).unwrap(), captured)
}

/// Logs a record that has only a level, a target and a text.
fn log_text(logger: &dyn log::Log, level: Level, target: &str, text: &str) {
    logger.log(&Record::builder().level(level).target(target).args(format_args!("{text}")).build());
}

/// A logger for `Log::also`, which wants every target but `secret`.
#[derive(Clone, Default)]
struct OtherLogger {
    /// The text of each record, and `flushed` for each flush.
    received: Arc<Mutex<Vec<String>>>,
    /// If set, handling a record logs a nested record to this logger.
    logs_to: Option<&'static Log>,
}

impl log::Log for OtherLogger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() != "secret"
    }

    fn log(&self, record: &Record<'_>) {
        self.received.lock().unwrap().push(record.args().to_string());
        if let Some(logger) = self.logs_to {
            log_text(logger, Level::Error, "a", "from within");
        }
    }

    fn flush(&self) {
        self.received.lock().unwrap().push("flushed".into());
    }
}

#[test]
fn every_part_of_a_record_reaches_the_message() {
    let (client, captured) = capturing_client(Config::for_tests().logger("shop"));
    let log = Log::with_client(client.clone()).level(LevelFilter::Trace).of_type("app");
    let pairs: &[(&str, kv::Value<'_>)] = &[
        ("user", 25.into()),
        ("name", "ann".into()),
        ("ok", true.into()),
        ("took", 0.5.into()),
        ("none", kv::Value::null()),
    ];
    for level in Level::iter() {
        log.log(
            &Record::builder()
                .level(level)
                .target("auth::login")
                .module_path(Some("shop::auth"))
                .file(Some("src/auth.rs"))
                .line(Some(7))
                .key_values(&pairs)
                .args(format_args!("bad {}", "password"))
                .build(),
        );
    }
    // This text is too long to be formatted on the stack.
    log_text(&log, Level::Info, "plain", &"x".repeat(700));
    log.flush();
    let messages = captured.messages();
    let severities: Vec<u8> = messages[..5].iter().map(|message| message.severity.number()).collect();
    assert_eq!(severities, [3, 4, 6, 7, 7], "error, warn, info, debug and trace");
    let first = &messages[0];
    assert_eq!(
        (first.r#type.as_str(), first.logger.as_str(), first.payload.as_str()),
        ("app", "auth::login", "bad password")
    );
    let fields: Vec<String> = first.fields.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let expected = ["user=25", "name=ann", "ok=true", "took=0.5", "source=src/auth.rs:7", "module=shop::auth"];
    assert_eq!(fields, [&expected[..], &["service.name=shop"]].concat());
    assert_eq!(messages.len(), 6);
    assert_eq!(messages[5].payload.len(), 700);
    assert_eq!(messages[5].fields.len(), 1, "the plain record has only the field `service.name`");
}

#[test]
fn records_are_filtered_by_target_level_and_the_clients_filters() {
    let filters = Filters { type_blacklist: ["noise".to_owned()].into(), ..Filters::default() };
    let (client, captured) = capturing_client(Config::for_tests().filters(filters));
    let log = Log::with_client(client.clone()).level_of("hyper", LevelFilter::Warn);
    let log = log.level_of("hyper::proto", LevelFilter::Trace).level_of("off", LevelFilter::Off);
    assert_eq!(log.max_level(), LevelFilter::Trace);
    // Each case is a record's target and level, and whether the record is sent. The default level is `Info`.
    let cases = [
        ("app", Level::Info, true),
        ("app", Level::Debug, false),
        ("hyper", Level::Info, false),
        ("hyper::client", Level::Warn, true),
        ("hyperion", Level::Info, true),
        ("hyper::proto::h1", Level::Trace, true),
        ("off", Level::Error, false),
    ];
    for (target, level, sent) in cases {
        assert_eq!(log.enabled(&Metadata::builder().target(target).level(level).build()), sent, "{target} {level}");
        log_text(&log, level, target, target);
    }
    log_text(&Log::with_client(client.clone()).of_type("noise"), Level::Error, "app", "filtered");
    log.flush();
    let sent: Vec<String> = captured.messages().into_iter().map(|message| message.payload).collect();
    assert!(sent.iter().eq(cases.iter().filter(|(_, _, sent)| *sent).map(|(target, _, _)| target)), "{sent:?}");
    assert_eq!(client.stats().filtered, 1);
}

#[test]
fn another_logger_gets_the_records_that_it_wants() {
    let (client, captured) = capturing_client(Config::for_tests());
    let other = OtherLogger::default();
    let log = Log::with_client(client).level(LevelFilter::Error).also(other.clone(), LevelFilter::Info);
    assert_eq!(log.max_level(), LevelFilter::Info);
    assert!(log.enabled(&Metadata::builder().target("a").level(Level::Info).build()));
    log_text(&log, Level::Error, "a", "both");
    log_text(&log, Level::Info, "a", "the other one");
    log_text(&log, Level::Error, "secret", "this one");
    log.flush();
    assert_eq!(*other.received.lock().unwrap(), ["both", "the other one", "flushed"]);
    assert!(captured.messages().iter().map(|message| message.payload.as_str()).eq(["both", "this one"]));
}

/// Scenario: a value logs while it is formatted, and the other logger logs while it handles a record.
/// Guarantees: the nested records are dropped and counted. Logging still works after a value's formatter has panicked.
#[test]
fn nested_records_are_dropped_and_counted() {
    struct LogsWhenFormatted(&'static Log);

    impl fmt::Display for LogsWhenFormatted {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            log_text(self.0, Level::Error, "a", "from a value");
            f.write_str("chatty")
        }
    }

    let (client, captured) = capturing_client(Config::for_tests());
    let inner: &'static Log = Box::leak(Box::new(Log::with_client(client.clone())));
    let other = OtherLogger { logs_to: Some(inner), ..OtherLogger::default() };
    let log: &'static Log = Box::leak(Box::new(Log::with_client(client.clone()).also(other, LevelFilter::Error)));
    log.log(
        &Record::builder().level(Level::Error).target("a").args(format_args!("{}", LogsWhenFormatted(log))).build(),
    );
    let panics =
        || log.log(&Record::builder().level(Level::Error).args(format_args!("{}", PanicsWhenFormatted)).build());
    assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(panics)).is_err());
    log_text(log, Level::Error, "a", "afterwards");
    assert!(client.flush());
    assert!(captured.messages().iter().map(|message| message.payload.as_str()).eq(["chatty", "afterwards"]));
    // Both loggers format the value, which logs each time. The other logger logs for each of its two records.
    assert_eq!(client.stats().dropped, 4);
}

struct PanicsWhenFormatted;

impl fmt::Display for PanicsWhenFormatted {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        panic!("a value that cannot be written")
    }
}
