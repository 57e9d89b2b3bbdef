//! Tests that a scan, which rewrites only some messages, returns the same parts as if it rewrote them all.
use super::*;
use metlog_logs::files::{Redaction, WantedParts};
use metlog_logs::record::Record;
use rand::prelude::*;

const KEYS: [&str; 8] = ["client", "status", "user", "user.id", "note", "page", "log.line", "log.list"];
/// The parts that texts are made of.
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
        return "[".repeat(200);
    }
    let words = &WORDS[..*[4, 13, 13, WORDS.len()].choose(random).unwrap()];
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
    let keys = if random.random_ratio(1, 10) { &KEYS[..] } else { &KEYS[..6] };
    for _ in 0..random.random_range(0..5) {
        record.fields.push(keys.choose(random).unwrap(), &random_text(random));
    }
    if random.random_ratio(1, 10) {
        record.tokens.push(random_text(random));
    }
    record
}

/// What a query sees of a message.
fn seen(mut message: Message, wanted: &WantedParts) -> Message {
    message.fields.retain(|(key, _)| wanted.keys.as_ref().is_none_or(|keys| keys.contains(key)));
    if !wanted.payload {
        message.payload.clear();
    }
    message
}

#[test]
fn random_records_give_the_wanted_parts_of_their_rewritten_messages() {
    let mut saved_rewrites = 0;
    for seed in 0..metlog_test_libraries::random_cases(150_u64, 1_000) {
        let random = &mut StdRng::seed_from_u64(seed);
        let rules = Rules::new(Vec::from_iter((0..random.random_range(1..4)).map(|_| random_rule(random))));
        let count = random.random_range(0..3);
        let keys = Vec::from_iter(KEYS[..6].sample(random, count).map(|key| (*key).to_owned()));
        let wanted =
            WantedParts { payload: random.random_ratio(1, 4), keys: random.random_ratio(4, 5).then_some(keys) };
        let mut redact = rules.start(&wanted);
        for _ in 0..200 {
            let record = random_record(random);
            let mut rewritten = record.to_message();
            let outcome = rules.message(&mut rewritten);
            let found = redact(&record);
            saved_rewrites += usize::from(found == Ok(None) && rewritten != record.to_message());
            let found = found.map(|message| seen(message.unwrap_or_else(|| record.to_message()), &wanted));
            assert_eq!(found, outcome.map(|()| seen(rewritten, &wanted)), "seed {seed}: {:?}", record.to_message());
        }
    }
    assert!(saved_rewrites > 500, "{saved_rewrites}");
}

#[test]
fn a_field_that_was_parsed_from_the_payload_changes_with_it() {
    let mut record = Record { payload: "05:06:07 user=ann status=200\nmore".into(), ..Record::default() };
    record.fields.push("user", "ann");
    let wanted = WantedParts { payload: false, keys: Some(vec!["user".into()]) };
    let rules = Rules::new(vec![rule(Target::Payload(pattern("user=ann")), Action::Mask("user=***".into()))]);
    let message = rules.start(&wanted)(&record).unwrap().unwrap();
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
        assert_eq!(rules.start(&wanted)(&record), Ok(None));
    }
}
