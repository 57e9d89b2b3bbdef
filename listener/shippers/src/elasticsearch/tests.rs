//! Tests that each item has its own result, also in invalid and damaged requests.
use super::*;
use crate::Error;
use crate::testing::{NOW, Outcome, damaged, decode};
use proptest::prelude::*;

fn bulk(body: impl AsRef<[u8]>) -> Result<Outcome<Value>, Error> {
    decode(|batch| read_bulk(body.as_ref(), "shop", batch).map(|response| serde_json::from_str(&response).unwrap()))
}

/// The action and status of each item.
fn results(response: &Value) -> Vec<(&str, u64)> {
    let items = response["items"].as_array().unwrap().iter().flat_map(|item| item.as_object().unwrap());
    items.map(|(action, result)| (action.as_str(), result["status"].as_u64().unwrap())).collect()
}

const SAMPLE: &str = r#"{"create":{}}
{"@timestamp":"2025-03-04T05:06:06Z","message":"one","log":{"level":"warn"}}
{"delete":{"_id":"7"}}
{"update":{"_id":"7"}}
{"doc":{"message":"changed"}}

{"index":{"_index":"a\"é-2025.03.04","_id":8,"_type":"_doc","pipeline":null}}
{"log":"two"}
{"index":{}}
["no object"]
{"index":{}}"#;

#[test]
fn each_item_has_its_result() {
    for body in [SAMPLE.to_owned(), format!("\u{feff}{}\r\n", SAMPLE.replace('\n', "\r\n"))] {
        let Outcome { messages, rejected, response } = bulk(body).unwrap();
        let rows =
            Vec::from_iter(messages.iter().map(|it| (it.timestamp, &*it.logger, it.severity.number(), &*it.payload)));
        assert_eq!(rows, [(NOW - 1_000_000, "shop", 4, "one"), (NOW + 3, "a\"é", 6, "two")]);
        assert_eq!(rejected, [("bulk_unsupported_action", 2), ("not_json", 2)]);
        let expected =
            [("create", 201), ("delete", 400), ("update", 400), ("index", 201), ("index", 400), ("index", 400)];
        assert_eq!(results(&response), expected);
        let created = json!({"_index": "a\"é-2025.03.04", "_id": 8, "status": 201, "result": "created"});
        assert_eq!((&response["errors"], &response["items"][3]["index"]), (&json!(true), &created));
    }
}

#[test]
fn invalid_action_refuses_the_request() {
    for line in
        [r#"{"message":"no action"}"#, r#"{"index":1}"#, r#"{"index":{},"create":{}}"#, r#"{"index":{}}{}"#, "{}"]
    {
        let error = bulk(format!("{{\"index\":{{}}}}\n{{}}\n{line}\n{{}}\n")).unwrap_err().to_string();
        assert!(error.contains("line 3 must be an action"), "{line}: {error}");
    }
    assert_eq!(bulk("\n").unwrap_err().to_string(), "the body cannot be read: it is empty");
}

#[test]
fn items_past_a_limit_are_rejected() {
    let index = json!({"index": {"_index": "x".repeat(256)}});
    let document = "x".repeat(6 << 20);
    let outcome = bulk(format!("{index}\n{{}}\n{{\"index\":{{}}}}\n{{\"message\":\"{document}\"}}\n")).unwrap();
    assert_eq!(outcome.rejected, [("bulk_bad_index", 1), ("message_too_long", 1)]);
}

#[test]
fn logger_is_the_index_without_its_date_or_version() {
    for (index, logger) in [
        ("logstash-2025.03.04", "logstash"),
        ("filebeat-9.1.0-2025.03.04-000001", "filebeat"),
        ("web-1-2025-03-04", "web-1"),
        ("k8s_20250304", "k8s"),
    ] {
        assert_eq!(bulk::without_date(index), logger);
    }
    for index in ["", "shop", "web-1", "port-2049", "2025.03.04", "logs-generic-default", "é-"] {
        assert_eq!(bulk::without_date(index), index);
    }
}

#[test]
fn nothing_that_reads_or_deletes_seems_to_succeed() {
    for (method, path) in [
        ("GET", "shop/_search"),
        ("POST", "_search"),
        ("GET", "shop/_doc/1"),
        ("POST", "shop/_update/1"),
        ("POST", "shop/_delete_by_query"),
        ("POST", "shop"),
        ("DELETE", "shop"),
        ("GET", "_bulk"),
    ] {
        assert_eq!(call(method, &Vec::from_iter(path.split('/'))), Call::Unsupported, "{method} {path}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn damaged_request_is_refused_or_its_results_match_its_messages(body in damaged(SAMPLE.into())) {
        if let Ok(Outcome { messages, rejected, response }) = bulk(&body) {
            let count = |wanted| results(&response).iter().filter(|(_, status)| *status == wanted).count();
            prop_assert_eq!(count(201), messages.len());
            prop_assert_eq!(count(400) as u64, rejected.iter().map(|(_, count)| count).sum::<u64>());
            prop_assert_eq!(response["errors"].as_bool(), Some(!rejected.is_empty()));
        }
    }
}
