//! Tests `POST /submit/{logger}/{id}`: how the path is parsed, and how its logger and id are added to each message.
//!
//! The *ending* is the text that replaces an item's closing brace, such as `"logger":"shop","submit_id":"7"}`.
use super::*;
use metlog_model::rows::MessageRows;
use proptest::prelude::*;

#[test]
fn addresses_are_validated() {
    let valid = |logger: &str, id: Option<&str>| Ok((logger.to_owned(), id.map(str::to_owned)));
    assert_eq!(address("/submit/sync"), valid("sync", None));
    assert_eq!(address("/submit/sync/"), valid("sync", None));
    assert_eq!(address("/submit/a%20b%2Fc/1-2_3.x"), valid("a b/c", Some("1-2_3.x")));
    // A logger may have 255 bytes, and an id 64.
    let long_logger = "x".repeat(256);
    let long_id = format!("/submit/a/{}", "1".repeat(65));
    for wrong in ["/submit/", "/submit/%ff", "/submit/%0a", "/submit/a/b/c", "/submit/a/b%20", &long_id] {
        assert!(address(wrong).is_err(), "{wrong}");
    }
    assert!(address(&format!("/submit/{long_logger}")).is_err());
}

#[test]
fn ids_are_uuids() {
    let id = new_id();
    // The form is `xxxxxxxx-xxxx-4xxx-Nxxx-xxxxxxxxxxxx`, where 4 is the version and N has the variant.
    assert_eq!(id.len(), 36);
    assert_eq!((&id[14..15], id.matches('-').count()), ("4", 4));
    assert!(matches!(id.as_bytes()[19], b'8' | b'9' | b'a' | b'b'), "{id}");
    assert_ne!(id, new_id());
}

/// The logger and the field `submit_id` of an item's message, or `None` if the item is rejected.
fn decoded(item: &[u8]) -> Option<(String, Option<String>)> {
    let mut rows = MessageRows::default();
    let row = metlog_json::Decoder::default().decode(item, &mut rows).ok()?;
    Some((row.to_message(0).logger, row.field_value("submit_id").map(str::to_owned)))
}

#[test]
fn the_logger_in_the_path_overrides_the_logger_in_the_message() {
    let ending = ending("a\"b", Some("7"));
    for item in [
        r#"{"type":"t"}"#,
        r#"{"type":"t","logger":"other"} "#,
        "{\"type\":\"t\",\n \"logger\":null\n}\n",
        r#"{"logger":"x","type":"t","fields":{"logger":"y","n":{}}}"#,
        r#"{"type":"t","submit_id":"0","fields":{"a":1}}"#,
    ] {
        let (logger, id) = decoded(&with_ending(item.as_bytes().to_vec(), &ending)).unwrap();
        assert_eq!(logger, "a\"b", "{item}");
        assert!(id.is_some(), "{item}");
    }
    assert_eq!(with_ending(b" { } ".to_vec(), &ending), b" {\"logger\":\"a\\\"b\",\"submit_id\":\"7\"}");
}

proptest! {
    /// The ending neither breaks a valid item nor repairs an invalid one, and a valid item gets the ending's logger.
    #[test]
    fn every_accepted_item_has_the_logger_in_the_path(item in r#"\{("type":"t")?[{}\[\],:"\\a1 \n]{0,24}\}?"#) {
        let before = decoded(item.as_bytes());
        let after = decoded(&with_ending(item.clone().into_bytes(), &ending("wanted", None)));
        prop_assert_eq!(before.is_some(), after.is_some(), "{}", item);
        prop_assert!(after.is_none_or(|(logger, _)| logger == "wanted"));
    }
}
