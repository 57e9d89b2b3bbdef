//! A program that uses every public item of the client's first release, and so stops compiling if a change breaks that
//! API. Add to the program, but never adapt it to a change of the client. `main.rs` builds and runs it.
//!
//! Structs are built and matched exhaustively, since applications may do the same. Type annotations and `let _: T = …`
//! pin the released types.
use metlog::cadence::ext::MetricValue;
use metlog::cadence::{Counted, StatsdClient};
use metlog::{
    CLOSE_WAIT, Captured, Client, Config, ConfigError, Destination, Filters, Guard, MalformedDestination, Message,
    MessageBuilder, Number, Outcome, QUEUE_BYTES_DEFAULT, QUEUE_DATAGRAMS_MIN, Severity, Stats, TYPE_DEFAULT, Timer,
    Value,
};
use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

/// Makes every call that exists both as a function and as a method. Sends 2 messages and 15 statsd values, and returns
/// the client's `Stats`.
///
/// `$($on)+` is the prefix of each call: `calls!(metlog::)` calls `metlog::incr("n")`, and `calls!(client.)` calls
/// `client.incr("n")`.
macro_rules! calls {
    ($($on:tt)+) => {{
        let elapsed = Duration::from_millis(4);
        let message: MessageBuilder<'_> = $($on)+ message("built");
        let message = message.of_type("login").logger("auth").severity(Severity::ERROR).timestamp(SystemTime::now());
        let timer: Timer<'_> = $($on)+ timer("timer");
        assert!(timer.elapsed().is_some());
        let outcomes: [Outcome; 14] = [
            $($on)+ send(["a", "b"], "plain"),
            message.tokens(&["a"]).field("user", 25).send(),
            $($on)+ incr("n"),
            $($on)+ incr_with_rate("n", 1.0),
            $($on)+ count("n", -2),
            $($on)+ count_with_rate("n", 2_u64, 1.0),
            $($on)+ gauge("g", 2.5),
            $($on)+ gauge_with_rate("g", 2_usize, 1.0),
            $($on)+ gauge_delta("g", 1.5_f32),
            $($on)+ timing("t", elapsed),
            $($on)+ timing_with_rate("t", elapsed, 1.0),
            $($on)+ set("s", "ann"),
            $($on)+ set_with_rate("s", 25, 1.0),
            timer.stop(),
        ];
        assert_eq!(outcomes, [Outcome::Queued; 14]);
        $($on)+ timer_with_rate("timer", 1.0).cancel();
        assert_eq!($($on)+ time("t", || 7), 7);
        let cadence: Option<&StatsdClient> = $($on)+ statsd();
        cadence.expect("statsd is on").count_with_tags("tagged", 1).with_tag("zone", "a").send();
        $($on)+ incr("n");
        while !$($on)+ flush() {}
        let stats: Stats = $($on)+ stats();
        stats
    }};
}

pub(crate) fn main() {
    // The free functions, which use the global client.
    let (destination, captured): (Destination, Captured) = Destination::capture();
    let guard: Guard = metlog::init(config(destination.clone())).expect("a valid configuration");
    let Stats { queued, statsd_queued, filtered, dropped, oversize, datagrams, statsd_datagrams, send_errors } =
        calls!(metlog::);
    assert_eq!([queued, statsd_queued, filtered, dropped, oversize, send_errors], [2, 15, 0, 0, 0, 0]);
    assert!(datagrams > 0 && statsd_datagrams > 0 && !captured.datagrams().is_empty());
    assert!(captured.statsd_lines().contains(&"shop.tagged:1|c|#zone:a".to_owned()));
    let _: Client = guard.client().clone();
    let _: Option<&'static StatsdClient> = metlog::statsd();

    // The same calls as methods of a `Client`.
    captured.clear();
    let client = Client::new(config(destination)).expect("a valid configuration");
    assert_eq!(calls!(client.).statsd_queued, 15);
    let Message { timestamp: _, r#type, logger, severity, hostname, pid: _, tokens, payload, fields, env_version } =
        captured.messages().remove(1);
    assert_eq!([r#type, logger, hostname, payload, env_version], ["login", "auth", "web1", "built", "1"]);
    assert_eq!((severity.number(), tokens, fields), (3, vec!["a".into()], vec![("user".into(), "25".into())]));

    values();
    errors();
}

/// Calls every setter of `Config`.
fn config(destination: Destination) -> Config {
    let filters = Filters {
        severity_max: Severity::new(7),
        type_blacklist: HashSet::new(),
        type_whitelist: HashSet::new(),
        type_severity_max: HashMap::new(),
    };
    assert!(!filters.is_empty() && filters.passes(TYPE_DEFAULT, Severity::default()));
    Config::default()
        .destinations([Destination::noop()])
        .destination(destination.clone())
        .statsd(true)
        .statsd_destination(destination)
        .statsd_prefix("shop")
        .statsd_datagram_bytes(512)
        .logger("shop")
        .hostname("web1")
        .severity(Severity::NOTICE)
        .default_type(TYPE_DEFAULT)
        .datagram_bytes(512)
        .queue_bytes(QUEUE_BYTES_DEFAULT)
        .key("web", "secret")
        .disabled_timers(["slow"])
        .filters(filters)
}

/// Uses the value types, their conversions, and the constants.
fn values() {
    fn cadence_value(number: impl Number) -> MetricValue {
        number.value()
    }
    assert!(matches!(cadence_value(-7), MetricValue::Signed(-7)));
    let text = String::from("a");
    let values: [Value<'_>; 7] =
        ["a".into(), (&text).into(), text.clone().into(), Cow::from("a").into(), 'a'.into(), true.into(), 2.5.into()];
    assert_eq!(values.each_ref().map(Value::as_str), ["a", "a", "a", "a", "a", "true", "2.5"]);
    assert_eq!(Value::default().as_str(), "");
    let urgent = [Severity::EMERGENCY, Severity::ALERT, Severity::CRITICAL, Severity::ERROR];
    let others = [Severity::WARNING, Severity::NOTICE, Severity::INFORMATIONAL, Severity::DEBUG];
    assert!(urgent.into_iter().chain(others).map(Severity::number).eq(0..8));
    // This pattern compiles only while `Outcome` has exactly these variants.
    let (Outcome::Queued
    | Outcome::Filtered
    | Outcome::SampledOut
    | Outcome::Dropped
    | Outcome::Oversize
    | Outcome::Off) = Outcome::Off;
    assert_eq!((CLOSE_WAIT, QUEUE_DATAGRAMS_MIN), (Duration::from_secs(2), 4));
}

/// Uses each way to make a destination or load a configuration, and each error that can result.
fn errors() {
    let address = std::net::SocketAddr::from(([127, 0, 0, 1], 5565));
    let _: [Destination; 4] = [Destination::unix("/a"), "a:1".into(), String::from("a:1").into(), address.into()];
    assert_eq!("nowhere".parse::<Destination>().err(), Some(MalformedDestination("nowhere".into())));
    let _: [Result<Config, ConfigError>; 2] = [Config::from_env(), Config::default().with_env()];
    assert!(matches!(Config::from_file(PathBuf::new()), Err(ConfigError::Read { path: _, error: _ })));
    assert!(matches!(Config::from_toml("="), Err(ConfigError::Toml { path: None, message: _ })));
    assert!(matches!(Config::from_toml(""), Err(ConfigError::NoSection { path: None })));
    assert!(matches!(Config::default().datagram_bytes(1).validate(), Err(ConfigError::Invalid { key: _, reason: _ })));
    let _: Box<dyn std::error::Error> = ConfigError::Environment { variable: "A", reason: String::new() }.into();
}
