//! Tests Elasticsearch's `_bulk` request, the loggers that are derived from index names, and unsupported calls.
//!
//! An item of a request is an action line, such as `{"create":{}}`, and the document on the next line. The response has
//! a result for each item: the status 201 if the document became a message, or 400 if the item was rejected.
use super::*;
use crate::Error;
use crate::testing::{DecodedRequest, NOW, damaged, decode};
use proptest::prelude::*;

/// Decodes a `_bulk` request whose default index is `shop`. The response lists every item.
fn bulk(body: impl AsRef<[u8]>) -> Result<DecodedRequest<Value>, Error> {
    bulk_with_listing(body.as_ref(), Listing::Whole)
}

fn bulk_with_listing(body: &[u8], listing: Listing) -> Result<DecodedRequest<Value>, Error> {
    decode(|batch| read_bulk(body, "shop", listing, batch).map(|response| serde_json::from_str(&response).unwrap()))
}

/// The action and status of each item.
fn results(response: &Value) -> Vec<(&str, u64)> {
    let items = response["items"].as_array().unwrap().iter().flat_map(|item| item.as_object().unwrap());
    items.map(|(action, result)| (action.as_str(), result["status"].as_u64().unwrap())).collect()
}

/// Six items: a valid `create`, two unsupported actions, a valid `index`, a document that is not an object, and an
/// action without a document.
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
    let with_byte_order_mark_and_crlf = format!("\u{feff}{}\r\n", SAMPLE.replace('\n', "\r\n"));
    for body in [SAMPLE.to_owned(), with_byte_order_mark_and_crlf] {
        let DecodedRequest { messages, rejected, response } = bulk(body).unwrap();
        let rows = Vec::from_iter(
            messages
                .iter()
                .map(|message| (message.timestamp, &*message.logger, message.severity.number(), &*message.payload)),
        );
        // Severity 4 is a warning, and 6 is info. A document without a time gets `NOW`, plus 1 µs per earlier item.
        assert_eq!(rows, [(NOW - 1_000_000, "shop", 4, "one"), (NOW + 3, "a\"é", 6, "two")]);
        assert_eq!(rejected, [("bulk_unsupported_action", 2), ("not_json", 2)]);
        let expected =
            [("create", 201), ("delete", 400), ("update", 400), ("index", 201), ("index", 400), ("index", 400)];
        assert_eq!(results(&response), expected);
        let created = json!({"_index": "a\"é-2025.03.04", "_id": "8", "status": 201, "result": "created"});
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
fn keys_after_an_action_are_ignored() {
    let outcome = bulk("{\"index\":{\"pipeline\":null},\"more\":{\"_index\":\"other\"},\"n\":[1]}\n{}\n").unwrap();
    assert_eq!((results(&outcome.response), &*outcome.messages[0].logger), (vec![("index", 201)], "shop"));
}

/// The sender winston-elasticsearch, which is recognised by the key `attempts`, resends the whole request if `errors`
/// is true. That would store the accepted documents twice. The document `7` is invalid, because it is not an object.
#[test]
fn winston_is_told_of_errors_only_if_no_document_was_accepted() {
    let item = |document: &str| format!("{{\"index\":{{}},\"attempts\":0}}\n{document}\n");
    let DecodedRequest { response, rejected, .. } = bulk(item("{}") + &item("7")).unwrap();
    assert_eq!((&response["errors"], results(&response)), (&json!(false), vec![("index", 201), ("index", 400)]));
    assert_eq!(rejected, [("not_json", 1)]);
    assert_eq!(bulk(item("7")).unwrap().response["errors"], true);
}

#[test]
fn brief_response_is_short_and_lists_a_success_if_any_item_was_accepted() {
    let good = "{\"create\":{}}\n{}\n";
    let bad = "{\"create\":{}}\n7\n";
    let long_id = format!("{}\n{{}}\n", json!({"create": {"_id": "7".repeat(600_000)}}));
    for (body, accepted, has_errors) in [
        (good.repeat(20_000), 20_000, false),
        (good.repeat(20_000) + bad, 20_000, true),
        (bad.repeat(20_000) + good, 1, true),
        (bad.repeat(20_000), 0, true),
        (long_id, 1, false),
    ] {
        let DecodedRequest { messages, response, .. } = bulk_with_listing(body.as_bytes(), Listing::Brief).unwrap();
        assert_eq!((messages.len(), &response["errors"]), (accepted, &json!(has_errors)));
        assert_eq!(results(&response).contains(&("create", 201)), accepted > 0);
        assert!(response.to_string().len() < 100_000);
    }
    let whole_response = bulk(good.repeat(20_000)).unwrap().response;
    assert_eq!(results(&whole_response).len(), 20_000);
}

#[test]
fn time_of_a_document_may_be_in_any_unit() {
    // Each is one second before `NOW`.
    for time in ["1741064766", "1741064766.0", "\"1741064766000\"", "1741064766000000", "1.741064766e18"] {
        let outcome = bulk(format!("{{\"create\":{{}}}}\n{{\"@timestamp\":{time}}}\n")).unwrap();
        assert_eq!(outcome.messages[0].timestamp, NOW - 1_000_000, "{time}");
    }
}

#[test]
fn items_past_a_limit_are_rejected() {
    // The limits are 255 bytes for an index name, and 6 MiB for a whole document.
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
        ("filebeat-9.1.0", "filebeat"),
        ("shop-7-202503", "shop-7"),
        ("shop-2025.03.04-eu", "shop-eu"),
        ("web-01-02-2025-03-04", "web-01-02"),
        ("shop-201234-2025.03.04", "shop-201234"),
    ] {
        assert_eq!(index::logger_of(index), logger);
    }
    let dated = "shop.2025.03.04 shop_2025_03_04 shop.20250304 shop2025.03.04 shop-2025.03.04.23 shop-2025030423 \
        shop-2024-02-29-1 shop-04.03.2025 shop-03-31-2025 shop.2025.03 shop-2025-03-000002 shop-2025.53 \
        2025.03.04-shop shop-2025.3.4 shop-2025.10.4 shop-2025-3-14 shop-2025.3";
    for index in dated.split(' ') {
        assert_eq!(index::logger_of(index), "shop", "{index}");
    }
    // The leading space adds the empty name to the list.
    let kept_whole = " shop web-1 port-2049 2025.03.04 logs-generic-default é- 2é25-03-04 shop-201234 shop-209876 \
        shop-301212 shop-20251304 shop-20250229 shop-2025.04.31 shop-2025.13.45 shop-2025-34 shop-120250304 \
        shop-000001 api-1.2 host-10.0.0.1 shop-202503-eu shop-2025.2.30 shop-2025.0.4";
    for index in kept_whole.split(' ') {
        assert_eq!(index::logger_of(index), index);
    }
}

#[test]
fn calls_that_read_update_or_delete_are_unsupported() {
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
        if let Ok(DecodedRequest { messages, rejected, response }) = bulk(&body) {
            let count = |wanted| results(&response).iter().filter(|(_, status)| *status == wanted).count();
            prop_assert_eq!(count(201), messages.len());
            prop_assert_eq!(count(400) as u64, rejected.iter().map(|(_, count)| count).sum::<u64>());
            prop_assert_eq!(response["errors"].as_bool(), Some(!rejected.is_empty()));
        }
    }
}
