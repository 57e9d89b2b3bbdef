//! Tests privacy rules in a scan of log files.
//!
//! A scan returns only the *wanted parts* of each record: some fields, and perhaps the payload. To save time, the scan
//! does not rewrite a record whose wanted parts the rules cannot change, and the function that `Rules::start` returns
//! then gives `Ok(None)`. The wanted parts must be the same as if every record were rewritten.
use super::*;
use metlog_logs::files::{Redaction, WantedParts};
use metlog_logs::record::Record;
use rand::prelude::*;

const KEYS: [&str; 8] = ["client", "status", "user", "user.id", "note", "page", "log.line", "log.list"];
/// How many of the first `KEYS` are ordinary. The parser uses the others to mark a message that it has unpacked.
const ORDINARY_KEYS: usize = 6;
/// How many of the first `WORDS` are typical values of a field.
const VALUE_WORDS: usize = 4;
/// How many of the first `WORDS` have no quote or bracket, and so cannot look like JSON.
const PLAIN_WORDS: usize = 13;
/// The parts that random texts are made of.
const WORDS: [&str; 22] = [
    "10.0.0.7",
    "200",
    "ann",
    "ann@example.org",
    "a\\\\b",
    "a\\b",
    " ",
    " ",
    "GET /cart",
    "user=ann",
    "status=200",
    "note=ann@example.org",
    "page=3",
    "[main]",
    "it's",
    "\"user\"",
    ":",
    "7",
    "{",
    r#"{"user":"ann"}"#,
    "{'client': '10.0.0.7'}",
    "app.log#events[].msg",
];

fn random_text(random: &mut StdRng) -> String {
    if random.random_ratio(1, 200) {
        // Very deeply nested, broken JSON.
        return "[".repeat(200);
    }
    let words = &WORDS[..*[VALUE_WORDS, PLAIN_WORDS, PLAIN_WORDS, WORDS.len()].choose(random).unwrap()];
    let count = *[1, 1, 2, 4].choose(random).unwrap();
    (0..count).map(|_| *words.choose(random).unwrap()).collect()
}

fn random_rule(random: &mut StdRng) -> Rule {
    let target = match random.random_range(0..10) {
        0 => Target::Message,
        1 => Target::Tokens(pattern("ann.*")),
        2..6 => Target::Payload(pattern([r"\w+@\S+", r"\d+", "ann", r"\*", "GET "].choose(random).unwrap())),
        _ => Target::Fields(pattern(["client", "user", "note|page"].choose(random).unwrap())),
    };
    let masks = ["***", "[hidden]", "200", "\"user\":"].map(|mask| Action::Mask(mask.into()));
    let actions = [&masks[..], &[Action::Drop, Action::Hash(b"k".to_vec())]].concat();
    let logger = [None, None, Some("app.log"), Some("db.log")].choose(random).unwrap().map(str::to_owned);
    Rule { logger, ..rule(target, actions.choose(random).unwrap().clone()) }
}

fn random_record(random: &mut StdRng) -> Record {
    let mut record = Record { r#type: "line".into(), logger: "app.log".into(), ..Record::default() };
    record.payload = random_text(random);
    let keys = if random.random_ratio(1, 10) { &KEYS[..] } else { &KEYS[..ORDINARY_KEYS] };
    for _ in 0..random.random_range(0..5) {
        record.fields.push(keys.choose(random).unwrap(), &random_text(random));
    }
    if random.random_ratio(1, 10) {
        record.tokens.push(random_text(random));
    }
    record
}

/// Removes the fields and the payload from a message, unless they are wanted.
fn wanted_parts(mut message: Message, wanted: &WantedParts) -> Message {
    message.fields.retain(|(key, _)| wanted.keys.as_ref().is_none_or(|keys| keys.contains(key)));
    if !wanted.payload {
        message.payload.clear();
    }
    message
}

#[test]
fn random_records_give_the_wanted_parts_of_their_rewritten_messages() {
    let mut skipped_rewrites = 0;
    for seed in 0..metlog_test_libraries::random_cases(150_u64, 1_000) {
        let random = &mut StdRng::seed_from_u64(seed);
        let rules = Rules::new(Vec::from_iter((0..random.random_range(1..4)).map(|_| random_rule(random))));
        let count = random.random_range(0..3);
        let keys = Vec::from_iter(KEYS[..ORDINARY_KEYS].sample(random, count).map(|key| (*key).to_owned()));
        let wanted =
            WantedParts { payload: random.random_ratio(1, 4), keys: random.random_ratio(4, 5).then_some(keys) };
        let mut redact = rules.start(&wanted);
        for _ in 0..200 {
            let record = random_record(random);
            let mut rewritten = record.to_message();
            // The reference runs neither the screen nor the precheck.
            let outcome = rules.apply_to_unpacked(&mut rewritten, None, None);
            let found = redact(&record);
            if found == Ok(None) && rewritten != record.to_message() {
                skipped_rewrites += 1;
            }
            let found = found.map(|message| wanted_parts(message.unwrap_or_else(|| record.to_message()), &wanted));
            let expected = outcome.map(|_| wanted_parts(rewritten, &wanted));
            assert_eq!(found, expected, "seed {seed}: {:?}", record.to_message());
        }
    }
    assert!(skipped_rewrites > 500, "the scan skipped only {skipped_rewrites} records that the rules would change");
}

#[test]
fn a_field_that_was_parsed_from_the_payload_changes_with_it() {
    let mut record = Record { payload: "05:06:07 user=ann status=200\nmore".into(), ..Record::default() };
    record.fields.push("user", "ann");
    let wanted = WantedParts { payload: false, keys: Some(vec!["user".into()]) };
    let rules = Rules::new(vec![rule(Target::Payload(pattern("user=ann")), Action::Mask("user=***".into()))]);
    let mut redact = rules.start(&wanted);
    let message = redact(&record).unwrap().expect("the record is rewritten");
    assert_eq!(message.fields, [("user".to_owned(), "***".to_owned())]);
}

#[test]
fn a_count_by_status_needs_no_rewriting_of_requests() {
    let mut record = Record { payload: "GET /cart?page=3 HTTP/1.1".into(), ..Record::default() };
    for (key, value) in [("client", "10.0.0.7"), ("status", "200"), ("user_agent", "Mozilla/5.0 [FBAN/7; rv:1]")] {
        record.fields.push(key, value);
    }
    let wanted = WantedParts { payload: false, keys: Some(vec!["status".into()]) };
    for target in [Target::Fields(pattern("client")), Target::Payload(pattern(r"page=\d+"))] {
        let rules = Rules::new(vec![rule(target, Action::Mask("***".into()))]);
        let mut redact = rules.start(&wanted);
        assert_eq!(redact(&record), Ok(None));
    }
}
