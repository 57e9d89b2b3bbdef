//! Tests that stored keys and rules never change, and that substrings keep their keys. Whole sections are tested in
//! `metlog-writer`.
use super::keys::Keys;
use super::*;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

fn id_keys(text: &str) -> Vec<u64> {
    let mut keys = Vec::new();
    Keys::of("payload").ids(text, &mut Vec::new(), |key| keys.push(key));
    keys
}

fn text_keys(text: &str) -> Vec<u64> {
    let mut keys = Vec::new();
    Keys::of("payload").minimizers(text.replace('\u{212a}', "k").as_bytes(), |key| keys.push(key));
    keys
}

#[test]
fn keys_never_change() {
    let fields = Keys::of("fields");
    assert_eq!((fields.item("a"), fields.entry("a#2", "b")), (10_854_948_042_546_246_109, 11_204_855_989_328_066_684));
    assert_eq!(text_keys("3B67191E8eac21e4"), [14_603_802_182_203_598_673]);
}

/// If this fails, the index needs a new `MAGIC`.
#[test]
fn rules_for_exceptions_and_ids_never_change() {
    for key in
        ["exception.type", "Exception", "exc_info", "err.stack", "error#2", "stack[0]", "stackTrace", "stack_trace"]
    {
        assert!(fields::is_exception_key(key.as_bytes()), "{key}");
    }
    assert!(
        !["", "errors", "error_count", "status", "my.error"].iter().any(|it| fields::is_exception_key(it.as_bytes()))
    );
    assert!(["12345678", "req-7f3a_B", &"1".repeat(128)].into_iter().all(fields::is_id));
    assert!(!["1234567", "timeouts", "/api/p12", "10.0.0.17", &"1".repeat(129)].into_iter().any(fields::is_id));
}

#[test]
fn only_ids_have_keys_in_an_embedded_index() {
    assert_eq!(id_keys("failed for request=3B67191E8eac21e4, twice"), text_keys("3b67191e8eac21e4"));
    assert_eq!(id_keys("a_long_name_without_digits 123456789012345 10.251.43.115:50010"), [0; 0]);
    let mut random = SmallRng::seed_from_u64(2);
    let letters: Vec<char> = "aaaaFFee001199--__gxks \u{212a}\u{17f}".chars().collect();
    let mut found = 0;
    for _ in 0..1_000 {
        let text: Vec<char> = (0..40).map(|_| letters[random.random_range(..letters.len())]).collect();
        let keys = id_keys(&String::from_iter(&text));
        let part = String::from_iter(&text[random.random_range(..20_usize)..][..20]);
        for part in [part.to_uppercase().replace('\u{212a}', "k"), part] {
            assert!(id_keys(&part).iter().inspect(|_| found += 1).all(|key| keys.contains(key)), "{part} in {text:?}");
        }
    }
    assert!(found > 1_000, "{found}");
}

#[test]
fn every_posting_is_found_again() {
    let mut random = SmallRng::seed_from_u64(3);
    let blocks = 70;
    let mut of_key = |blocks_max| {
        (random.random::<u64>(), BTreeSet::from_iter((0..blocks_max).map(|_| random.random_range(..blocks))))
    };
    let keys: Vec<_> = (0..5_000).map(|nth| of_key(if nth % 50 == 0 { 200 } else { 1 + nth % 2 })).collect();
    let mut postings = Postings::default();
    for block in (0..blocks).flat_map(|block| [block, block]) {
        keys.iter().filter(|(_, own)| own.contains(&block)).for_each(|(key, _)| postings.add(*key, block));
    }
    let mut buckets = Vec::new();
    let fingerprints = postings.encode(blocks, |bucket| buckets.push(bucket.to_vec()));
    let mut exact = 0;
    for (key, own) in keys.iter().step_by(7) {
        let fingerprint = postings::fingerprint(*key, fingerprints);
        let found =
            BTreeSet::from_iter(postings::find(&buckets[postings::bucket(fingerprint)], fingerprint, blocks).unwrap());
        assert!(found.is_superset(own));
        exact += usize::from(found == *own);
    }
    assert!(exact > 670, "{exact}");
}

#[test]
fn substrings_keep_their_keys_and_preserved_literals_their_matches() {
    let mut random = SmallRng::seed_from_u64(1);
    let letters: Vec<char> = "aaFe019 -gxk\u{212a}é".chars().collect();
    let mut shape = Vec::new();
    let mut preserved = 0;
    for _ in 0..1_000 {
        let text: Vec<char> = (0..30).map(|_| letters[random.random_range(..letters.len())]).collect();
        let whole = String::from_iter(&text);
        let start = random.random_range(..12_usize);
        let keys = text_keys(&whole);
        let long = String::from_iter(&text[start..start + 18]).to_ascii_uppercase().replace('\u{212a}', "k");
        assert!(text_keys(&long).iter().all(|key| keys.contains(key)), "{long} in {whole}");
        Keys::of(TEXT).ids(&whole, &mut shape, |_| ());
        let shape = std::str::from_utf8(&shape).unwrap();
        for literal in (1..4).flat_map(|length| text.windows(length)).map(|it| String::from_iter(it).to_lowercase()) {
            let count = |text: &str| text.to_lowercase().matches(&literal).count();
            if shape::preserves(&literal) {
                assert_eq!(count(shape), count(&whole), "{literal} in {whole}");
                preserved += 1;
            }
        }
    }
    assert!(preserved > 10_000, "{preserved}");
}

#[test]
fn a_section_without_keys_for_inner_ids_rules_out_no_block() {
    let stored = r#"{"name":"fields","has_exceptions":false,"id_keys":["id"]}"#;
    let summary: MapSummary = serde_json::from_str(stored).unwrap();
    assert!(summary.keys.is_none() && summary.in_plain_ids("3b67191e8eac21e4").is_none());
}

#[test]
fn a_value_has_the_keys_of_a_text_unless_it_is_a_plain_id() {
    let keys = |value: &str| {
        let mut keys = Vec::new();
        inner_ids::InnerIds::default().keys(value, |key| keys.push(key));
        keys
    };
    assert_eq!(keys("/orders/3b67191e8eac21e4/refund"), id_keys("3b67191e8eac21e4"));
    assert_eq!(
        keys("4bf92f3577b34da6a3ce929d0e0e4736"),
        ["77b34da6", "a3ce929d"].map(|it| Keys::of("payload").item(it))
    );
    for plain in ["3b67191e8eac21e4", "550e8400-e29b-41d4-a716-446655440000"] {
        assert_eq!(keys(plain), [0; 0]);
    }
}
