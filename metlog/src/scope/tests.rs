//! Tests which fields a message gets, and that none reaches another thread or task.
use super::*;
use crate::{Captured, Client, Config, Destination, Outcome};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::Barrier;
use std::task::Waker;

fn capturing(config: Config) -> (Client, Captured) {
    let (destination, captured) = Destination::capture();
    (Client::new(config.destination(destination)).unwrap(), captured)
}

/// The fields of each message, by its payload.
fn sent(client: &Client, captured: &Captured) -> Json {
    assert!(client.flush());
    let messages = captured.messages().into_iter().map(|message| {
        let fields = BTreeMap::from_iter(message.fields.iter().cloned());
        assert_eq!(fields.len(), message.fields.len(), "a key is there twice: {message:?}");
        (message.payload, json!(fields))
    });
    Json::Object(messages.collect())
}

fn pairs(object: &Json) -> impl Iterator<Item = (&str, Option<String>)> {
    object.as_object().unwrap().iter().map(|(key, value)| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        (key.as_str(), (!value.is_null()).then_some(text))
    })
}

#[test]
fn fields_are_merged_as_in_the_shared_vectors() {
    let vectors = std::fs::read("../schemas/examples/client.fields.json").unwrap();
    for case in serde_json::from_slice::<Vec<Json>>(&vectors).unwrap() {
        let config = pairs(&case["process"]).fold(Config::for_tests(), |config, (key, value)| config.field(key, value));
        let (client, captured) = capturing(config);
        let _scopes = Vec::from_iter(case["scopes"].as_array().unwrap().iter().map(|fields| scope(pairs(fields))));
        pairs(&case["bound"]).for_each(|(key, value)| bind(key, value));
        pairs(&case["own"]).fold(client.message("m"), |message, (key, value)| message.field(key, value)).send();
        assert_eq!(sent(&client, &captured)["m"], case["fields"], "{}", case["name"]);
    }
}

#[test]
fn a_bound_field_ends_with_its_scope() {
    let (client, captured) = capturing(Config::for_tests().service_version("1.5"));
    bind("user", 1);
    let outer = scope([("job", 7)]);
    let inner = scope([("service.version", "2")]);
    bind("user", 25);
    client.send(["a"], "inner");
    drop(inner);
    client.send(["a"], "outer");
    drop(outer);
    client.send(["a"], "after");
    let expected = json!({
        "inner": {"job": "7", "service.version": "2", "user": "25"},
        "outer": {"job": "7", "service.version": "1.5"},
        "after": {"service.version": "1.5"},
    });
    assert_eq!(sent(&client, &captured), expected);
}

#[test]
fn fields_count_towards_the_size_and_become_no_tags() {
    let (client, captured) = capturing(Config::for_tests().datagram_bytes(512).field("env", "e".repeat(200)));
    assert_eq!(client.send(["a"], "fits"), Outcome::Queued);
    let _scope = scope([("job", "j".repeat(300))]);
    assert_eq!(client.send(["a"], "too long"), Outcome::Oversize);
    client.incr("logins");
    assert!(client.flush());
    assert_eq!(captured.statsd_lines(), ["logins:1|c"]);
}

#[test]
fn threads_keep_their_fields_apart() {
    let (client, captured) = capturing(Config::for_tests());
    let _main = scope([("main", true)]);
    let all_bound = Barrier::new(8);
    std::thread::scope(|threads| {
        for number in 0..8 {
            let (client, all_bound) = (&client, &all_bound);
            threads.spawn(move || {
                let _scope = scope([("job", number)]);
                bind("user", number);
                all_bound.wait();
                client.send(["a"], number.to_string());
            });
        }
    });
    let expected = (0..8).map(|n: i32| (n.to_string(), json!({"job": n.to_string(), "user": n.to_string()})));
    assert_eq!(sent(&client, &captured), Json::Object(expected.collect()));
}

#[tokio::test]
async fn tasks_on_one_thread_keep_their_fields_apart() {
    let (client, captured) = capturing(Config::for_tests());
    let parent = async {
        let tasks = [1, 2].map(|number| {
            let client = client.clone();
            tokio::spawn(scoped([("job", number)], async move {
                bind("user", number);
                tokio::task::yield_now().await;
                client.send(["a"], format!("job {number}"));
            }))
        });
        let plain = client.clone();
        let plain = tokio::spawn(async move { plain.send(["a"], "plain") });
        bind("late", true);
        for task in tasks {
            task.await.unwrap();
        }
        plain.await.unwrap();
        client.send(["a"], "parent");
    };
    scoped([("batch", 7)], parent).await;
    let expected = json!({
        "job 1": {"batch": "7", "job": "1", "user": "1"},
        "job 2": {"batch": "7", "job": "2", "user": "2"},
        "plain": {},
        "parent": {"batch": "7", "late": "true"},
    });
    assert_eq!(sent(&client, &captured), expected);
}

#[test]
fn a_cancelled_or_panicking_future_leaves_the_threads_scope_alone() {
    let (client, captured) = capturing(Config::for_tests());
    let _scope = scope([("thread", true)]);
    let mut waiting = scoped([("job", 1)], async {
        let _held = scope([("step", 1)]);
        std::future::pending::<()>().await;
    });
    assert!(Pin::new(&mut waiting).poll(&mut Context::from_waker(Waker::noop())).is_pending());
    client.send(["a"], "meanwhile");
    drop(waiting);
    let failing = || futures::FutureExt::now_or_never(scoped([("job", 2)], async { "x".parse::<u8>().unwrap() }));
    assert!(std::panic::catch_unwind(failing).is_err());
    client.send(["a"], "after");
    assert_eq!(sent(&client, &captured), json!({"meanwhile": {"thread": "true"}, "after": {"thread": "true"}}));
}

#[test]
fn fields_come_from_a_file_and_from_code() {
    let file = "[metlog.fields]\nenv = 'test'\nshard = 7\nshare = 0.5\nnew = true\ncloud.zone = 'a'\n";
    let config = Config::from_toml(file).unwrap().field("env", "prod");
    let (client, captured) = capturing(config.flush_timeout(std::time::Duration::from_secs(60)));
    client.send(["a"], "m");
    let expected = json!({"env": "prod", "shard": "7", "share": "0.5", "new": "true", "cloud.zone": "a"});
    assert_eq!(sent(&client, &captured)["m"], expected);
    let error = Config::from_toml("[metlog.fields]\nenv = []").unwrap_err().to_string();
    assert!(error.contains("line 2") && error.contains("a string, number or boolean"), "{error}");
}
