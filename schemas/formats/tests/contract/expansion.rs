//! Tests the limits on flattening the `fields` of a Metlog JSON message: a row is never much larger than its message,
//! and no value is lost.
//!
//! A member that would grow too much is kept as one field of JSON text instead. Members beyond `FIELDS_MAX` are kept
//! together, as the JSON text of the field `REST`.
use metlog_formats::metlog_json::{Decoder, EXPANSION_BYTES, FIELDS_MAX, REST};
use metlog_model::rows::MessageRows;
use proptest::prelude::*;
use serde_json::{Value as Json, json};

type Fields = Vec<(String, String)>;

/// Decodes one message, and returns the fields of its row.
fn decode(text: &str) -> Fields {
    let mut rows = MessageRows::default();
    let row = Decoder::default().decode(text.as_bytes(), &mut rows).unwrap();
    let received_at = 0;
    let fields = row.to_message(received_at).fields;
    row.commit(received_at);
    assert_eq!(rows.finish().unwrap().num_rows(), 1);
    fields
}

/// Decodes a message with these members, and checks the bounds that the module `metlog_json` documents.
fn decode_bounded(members: &[(String, Json)]) -> Fields {
    let members: Vec<String> = members.iter().map(|(key, value)| format!("{}:{value}", json!(key))).collect();
    let text = format!(r#"{{"type":"t","fields":{{{}}}}}"#, members.join(","));
    let fields = decode(&text);
    let bytes: usize = fields.iter().map(|(key, value)| key.len() + value.len()).sum();
    assert!(bytes <= 4 * text.len() + EXPANSION_BYTES, "{bytes} bytes of fields from {} of JSON", text.len());
    // The one further field is `REST`.
    assert!(fields.len() <= FIELDS_MAX + 1, "{} fields", fields.len());
    fields
}

/// Flattens a value into fields, without any limit.
fn flatten(value: &Json, path: String, fields: &mut Fields) {
    match value {
        Json::Object(members) if !members.is_empty() => {
            for (key, value) in members {
                flatten(value, format!("{path}.{key}"), fields);
            }
        }
        Json::Array(items) if !items.is_empty() => {
            for (index, item) in items.iter().enumerate() {
                flatten(item, format!("{path}[{index}]"), fields);
            }
        }
        Json::String(text) => fields.push((path, text.clone())),
        other => fields.push((path, other.to_string())),
    }
}

/// Checks that each member is in `found`, in order: flattened, or as JSON text, or else inside the final field `REST`.
fn check_nothing_is_lost(members: &[(String, Json)], mut found: &[(String, String)]) {
    let mut rest = serde_json::Map::new();
    for (key, value) in members {
        let mut expected = Vec::new();
        flatten(value, key.clone(), &mut expected);
        if found.starts_with(&expected) {
            found = &found[expected.len()..];
        } else if found.first().is_some_and(|(found_key, text)| found_key == key && text == &value.to_string()) {
            found = &found[1..];
        } else {
            rest.insert(key.clone(), value.clone());
        }
    }
    if rest.is_empty() {
        assert_eq!(found, []);
    } else {
        assert_eq!(found, [(REST.to_owned(), Json::Object(rest).to_string())]);
    }
}

/// Decodes a message with these members, checks that the row is bounded and complete, and returns the row's fields.
fn check(members: &[(&str, Json)]) -> Fields {
    let members: Vec<_> = members.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
    let fields = decode_bounded(&members);
    check_nothing_is_lost(&members, &fields);
    fields
}

/// Scenario: a datagram of 64 KB that would expand to megabytes, because each item of a list would repeat a long key.
#[test]
fn a_long_key_over_many_items_stays_small() {
    let long_list = json!(vec![0; 32_000]);
    let key = "k".repeat(128);
    let fields = check(&[("before", json!(1)), (&key, long_list.clone()), ("after", json!({"a": [1, 2]}))]);
    let keys: Vec<&str> = fields.iter().map(|(key, _)| key.as_str()).collect();
    assert_eq!(keys, ["before", &key, "after.a[0]", "after.a[1]"], "only the large member is kept as text");
    check(&[(&key[..100], json!({"a": {"b": long_list}}))]);
    check(&[(&key[..100], json!(vec![json!({"a": 1}); 5_000]))]);
    assert_eq!(check(&[("list", json!(vec![7; 500]))]).len(), 500, "a short list is flattened");
}

/// Scenario: 100 members with keys of 100 digits. Any one member could be flattened within the limit, but not all.
#[test]
fn all_members_share_one_expansion_budget() {
    let members: Vec<_> = (0..100).map(|n| (format!("{n:0100}"), json!(vec![0; 300]))).collect();
    let fields = decode_bounded(&members);
    check_nothing_is_lost(&members, &fields);
    assert!(fields.len() > 600, "at least two members are flattened");
}

#[test]
fn members_beyond_the_field_limit_are_kept_in_one_field() {
    let members: Vec<_> = (0..FIELDS_MAX + 2_000).map(|n| (format!("k\"{n}"), json!(n))).collect();
    let fields = decode_bounded(&members);
    check_nothing_is_lost(&members, &fields);
    assert_eq!(fields.len(), FIELDS_MAX + 1);
    // Unknown keys at the top level of a message count as members too.
    let text = format!(r#"{{"type":"t",{}"x":1}}"#, r#""a": [1] ,"#.repeat(FIELDS_MAX + 1));
    let fields = decode(&text);
    assert_eq!(fields.len(), FIELDS_MAX + 1);
    assert_eq!(fields[FIELDS_MAX], (REST.to_owned(), r#"{"a":[1],"x":1}"#.to_owned()));
}

#[test]
fn a_list_in_place_of_fields_is_flattened_unless_it_is_long() {
    let list = json!(vec![0; 20_000]);
    assert_eq!(decode(&format!(r#"{{"type":"t","fields":{list}}}"#)), [("fields".to_owned(), list.to_string())]);
    assert_eq!(decode(r#"{"type":"t","fields":[1,{"a":2}]}"#).len(), 2);
    assert_eq!(decode(r#"{"type":"t","fields":[]}"#), []);
}

/// Nested JSON values, some of which have lists that are too long to flatten.
fn value() -> impl Strategy<Value = Json> {
    let leaf = prop_oneof![
        any::<i16>().prop_map(Json::from),
        "[a-z\"\\\\]{0,9}".prop_map(Json::from),
        (0..3_000usize).prop_map(|items| json!(vec![1; items])),
    ];
    leaf.prop_recursive(4, 24, 6, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..6).prop_map(Json::from),
            prop::collection::vec(("[a-z\"]{1,4}", inner), 0..6).prop_map(|members| members.into_iter().collect()),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_nested_members_are_bounded_and_kept(
        key_lengths_and_values in prop::collection::vec((1..90usize, value()), 0..8),
    ) {
        let mut members = Vec::new();
        for (index, (key_length, value)) in key_lengths_and_values.into_iter().enumerate() {
            // The index makes each key unique.
            members.push((format!("{index}{}", "k".repeat(key_length)), value));
        }
        check_nothing_is_lost(&members, &decode_bounded(&members));
    }
}
