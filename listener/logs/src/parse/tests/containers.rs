//! Tests the logs of containers, from Kubernetes, Docker and `docker compose logs`: which logger and host a message
//! gets, and which partial lines are joined. A run is a container's life from one start to its exit.
use super::*;
use serde_json::json;

/// The kubelet's log of the container `app`.
const POD_LOG: &str = "/var/log/pods/shop_web-1_0a-1b/app/0.log";

#[test]
fn no_line_replaces_the_logger_and_host_of_its_container() {
    // A line, and the logger and host that it names, which must become fields.
    for (line, own) in [
        (r#"{"type":"user.created","payload":{"email":"a"}}"#, [None, None]),
        (r#"{"type":"a","logger":"db","hostname":"4f2a","env_version":"0.8"}"#, [Some("db"), Some("4f2a")]),
        (r#"{"level":30,"pid":1,"hostname":"4f2a","msg":"up"}"#, [None, Some("4f2a")]),
        ("<14>1 2025-03-04T05:06:07Z 4f2a db 1 - - up", [Some("db"), Some("4f2a")]),
    ] {
        let record = read_auto(POD_LOG, format!("2025-03-04T05:06:07Z stdout F {line}")).remove(0);
        assert_eq!((record.logger.as_str(), record.hostname.as_deref()), ("app", None), "{line}");
        assert_eq!(["logger", "hostname"].map(|key| record.fields.get(key)), own, "{line}");
    }
}

#[test]
fn metlog_json_without_a_logger_gets_that_of_its_file() {
    let text = "{\"type\":\"a\",\"payload\":1}\n{\"type\":\"a\",\"payload\":2,\"logger\":\"db\",\"hostname\":\"h\"}";
    let records = read_auto("app.log", text);
    let origins = Vec::from_iter(records.iter().map(|record| (record.logger.as_str(), record.hostname.as_deref())));
    assert_eq!(origins, [("app.log", None), ("db", Some("h"))]);
}

/// Docker splits a long line into parts of 16 KiB, of which only the last has a newline. A run that dies within a line
/// leaves such a part too, so only the delay until the next entry tells the two apart.
#[test]
fn a_run_that_ends_within_a_line_is_not_continued_by_the_next() {
    // An entry of Docker's log. `time` is the minutes and seconds.
    let entry = |log: &str, time: &str| {
        format!("{{\"log\":{},\"stream\":\"stdout\",\"time\":\"2025-03-04T05:{time}Z\"}}\n", json!(log))
    };
    let part = "x".repeat(16 << 10);
    // The length of each resulting message.
    let lengths = |entries: &[String]| {
        Vec::from_iter(read_auto("app.log", entries.concat()).iter().map(|record| record.payload.len()))
    };
    assert_eq!(lengths(&[entry("done", "06:07"), entry("starting\n", "06:07.2")]), ["done".len(), "starting".len()]);
    assert_eq!(lengths(&[entry(&part, "06:07"), entry("a", "06:07"), entry("up\n", "06:07.2")]), [part.len() + 1, 2]);
    assert_eq!(lengths(&[entry(&part, "06:07"), entry("up\n", "07:07")]), [part.len(), 2]);
    // Only a part that follows at once continues the line.
    assert_eq!(lengths(&[entry(&part, "06:07"), entry("up\n", "06:07.001")]), [part.len() + 2]);
}

#[test]
fn lines_of_docker_compose_are_read_like_those_of_their_containers() {
    let text = "shop-web-1  | {\"time\":1741064767,\"level\":\"warn\",\"msg\":\"slow\"}\n\
                \x1b[36mdb_1        |\x1b[0m 2025-03-04 05:06:07 ERROR failed\n\
                db_1        | \tat a.B.c\n\
                cache       | 2025-03-04T05:06:07.000000000Z   indented";
    let records = read_auto("all.log", text);
    let found = records.iter().map(|record| {
        (record.timestamp, record.severity, &*record.logger, record.fields.get("service.name"), &*record.payload)
    });
    let expected = [
        (TIME, WARNING, "shop-web-1", Some("shop-web"), "slow"),
        (TIME, ERROR, "db_1", Some("db"), "2025-03-04 05:06:07 ERROR failed\n\tat a.B.c"),
        (TIME, INFO, "cache", Some("cache"), "  indented"),
    ];
    assert_eq!(Vec::from_iter(found), expected);
    // A `|` in an ordinary log does not end a container's name.
    for text in ["info  | up", "root  | INFO | up", "2025-03-04 05:06:07 INFO rows\nweb-1  | 7"] {
        let payloads = Vec::from_iter(read_auto("app.log", text).into_iter().map(|record| record.payload));
        assert_eq!(payloads.join("\n"), text);
    }
}

#[test]
fn containers_of_docker_compose_may_have_names_of_their_own() {
    let json = r#"{"level":"error","msg":"no"}"#;
    // A log that ends with an error, and each message's logger: `all.log` if the prefix is not recognised.
    for (text, loggers) in [
        (format!("postgres | 2025-03-04 05:06:07 ERROR a\nredis    | {json}"), &["postgres", "redis"][..]),
        (format!("postgres | starting\nredis    | {json}"), &["all.log", "redis"]),
        ("postgres | starting\nredis    | ERROR no".to_owned(), &["all.log", "redis"]),
        (format!("Attaching to app, db\ndb  | up\napp | {json}"), &["all.log", "db", "app"]),
        (format!("MyApp-1  | up\nDb       | {json}"), &["MyApp-1", "Db"]),
    ] {
        let records = read_auto("all.log", text.as_str());
        assert_eq!(Vec::from_iter(records.iter().map(|record| record.logger.as_str())), loggers, "{text}");
        assert_eq!(records.last().unwrap().severity, ERROR, "{text}");
    }
    // These first columns are not names of containers.
    for text in ["Thread-1 | INFO | up", "ERROR | 2025-03-04 05:06:07 no", "Time  | Message\n2025-03-04 05:06:07 | up"]
    {
        assert_eq!(read_auto("app.log", text)[0].logger, "app.log", "{text}");
    }
}
