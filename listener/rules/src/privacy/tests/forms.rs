//! Tests privacy rules against every known *form* of a field, token or payload: nested, repeated, escaped, or in
//! another dialect of statsd.
//!
//! Most inputs have the secret `hunter2` in a place that the rule covers, and the word `bystander` in another place.
//! The journaled bytes must never have the secret. They must have the bystander, unless the input is refused.
use super::*;
use metlog_formats::{Entry, Redacted, metlog_json, statsd};
use metlog_model::wire::v1::{Header, Heartbeat};
use serde_json::json;

const SECRET: &str = "hunter2";
/// A neighbouring value that must be preserved.
const KEPT: &str = "bystander";

/// The expected outcome for a form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// The input is journaled without the secret.
    Clean,
    /// The input cannot be searched, and is counted as unreadable.
    Refused,
}
use Outcome::{Clean, Refused};

/// Checks the result of a redaction. `case` describes the input in the message of a failure.
fn check_redacted(case: &str, redacted: &Redacted, expected: Outcome) {
    let moved = redacted.moved.iter().map(|(_, bytes)| bytes.as_slice());
    let journaled: Vec<&[u8]> = redacted.datagram.iter().map(Vec::as_slice).chain(moved).collect();
    let holds = |bytes: &[u8], text: &str| bytes.windows(text.len()).any(|window| window == text.as_bytes());
    let shown =
        journaled.iter().map(|bytes| String::from_utf8_lossy(&bytes[..bytes.len().min(300)])).collect::<Vec<_>>();
    assert!(!journaled.iter().any(|bytes| holds(bytes, SECRET)), "{case}: {shown:?}");
    match expected {
        Clean => {
            assert_eq!(redacted.rejected, [], "{case}");
            assert!(journaled.iter().any(|bytes| holds(bytes, KEPT)), "{case}: {shown:?}");
        }
        Refused => assert_eq!(redacted.rejected, [(UNREADABLE, 1)], "{case}"),
    }
}

/// Checks a rule for `target` with each of the three actions. The mask has statsd's separators, and the output must
/// still be accepted when it is read back.
fn check(target: &Target, code: u8, datagram: &str, expected: Outcome) {
    for action in [Action::Drop, Action::Hash(b"k".to_vec()), Action::Mask("*,|:;\n*".into())] {
        let rules = Rules::new(vec![rule(target.clone(), action.clone())]);
        let shown: String = datagram.chars().take(300).collect();
        let case = format!("{target:?} {action:?} {shown}");
        let redacted = metlog_formats::redact(code, datagram.as_bytes(), &rules);
        check_redacted(&case, &redacted, expected);
        let journaled = redacted.datagram.map(|kept| (code, kept)).into_iter().chain(redacted.moved);
        for (code, kept) in journaled {
            assert_eq!(metlog_formats::dry_run::rejections(code, &kept), None, "{case}");
        }
    }
}

/// Checks that a rule for the keys that match `key_pattern` removes the secret from a message with these members.
fn check_field_rule(key_pattern: &str, members: &str) {
    check(&Target::Fields(pattern(key_pattern)), METLOG, &message_with(members), Clean);
}

/// A message in Metlog JSON with a type, a payload, and these further members.
fn message_with(members: &str) -> String {
    format!(r#"{{"type":"t","payload":"bystander",{members}}}"#)
}

/// Wraps the JSON `inner` in `levels` objects: `{"a":{"a":…}}`.
fn nested_in_objects(levels: usize, inner: &str) -> String {
    format!("{}{inner}{}", r#"{"a":"#.repeat(levels), "}".repeat(levels))
}

#[test]
fn a_field_rule_covers_every_form_of_a_json_field() {
    for (rule, members) in [
        ("email", r#""fields":{"email":"hunter2"}"#),
        ("email", r#""fields":{"email":"hunter2","email":"hunter2"}"#),
        ("email", r#""email":"hunter2","fields":{"email":"hunter2"}"#),
        ("email", r#""fields":{"email":"hunter2"},"fields":{"email":"hunter2"}"#),
        ("email", r#""fields":{"email":["hunter2","hunter2"]}"#),
        ("email", r#""fields":{"email":[["hunter2"]]}"#),
        ("email", r#""fields":{"email":["a"],"email":["hunter2"]}"#),
        ("email", r#""fields":{"email":{"addr":"hunter2"}}"#),
        ("email", r#""fields":{"email":[{"x":"hunter2"}]}"#),
        ("email", r#""fields":{"email":{"a":{"b":{"c":"hunter2"}}}}"#),
        ("email", r#""fields":{"email":{"addr":1},"email":{"addr":"hunter2"}}"#),
        ("email", r#""fields":{"email.addr":"hunter2"}"#),
        ("email", r#""fields":{"email[0]":"hunter2"}"#),
        ("email", r#""email":"hunter2""#),
        ("email", r#""email":["hunter2"]"#),
        ("email", r#""email":{"x":"hunter2"}"#),
        ("email", r#""fields":{"em\u0061il":"hunter2"}"#),
        ("email", r#""fields":{"email":"\u0068unter2"}"#),
        ("email", r#""fields":{" email ":"hunter2"}"#),
        ("email", r#""fields":{"email\u0000":"hunter2"}"#),
        ("email", r#""fields":[{"email":"hunter2"}]"#),
        ("email", r#""fields":[[{"email":"hunter2"}]]"#),
        ("email", r#""fields":{"fields":{"email":"hunter2"}}"#),
        ("email", r#""fields":{"tag.email":"hunter2"}"#),
        ("email", r#""fields":{"email":{"":"hunter2"}}"#),
        ("email", r#""fields":{"email#2":"hunter2"}"#),
        ("email|user", r#""fields":{"user":"hunter2"}"#),
        ("e|email", r#""fields":{"email":"hunter2"}"#),
        ("^email$", r#""fields":{"email":["hunter2"]}"#),
        ("email", r#""fields":{"req":{"body":[{"EMail":"hunter2"}]}}"#),
        (r"headers\.cookie", r#""req":{"Headers":{"Cookie":"hunter2"}}"#),
        ("(?i)email", r#""fields":{"EMail":"hunter2"}"#),
        ("(?i)email", r#""fields":{"EMAIL":{"x":"hunter2"}}"#),
        (".*email", r#""fields":{"a":{"email":{"x":"hunter2"}}}"#),
        (".*email", r#""fields":{"a\nb":{"email":"hunter2"}}"#),
        ("fields", r#""fields":"hunter2""#),
        ("fields", r#""fields":["hunter2"]"#),
        (r"headers\.cookie", r#""fields":{"headers":{"cookie":"hunter2"}}"#),
        (r"headers\.cookie", r#""fields":{"headers":{"cookie":["hunter2"]}}"#),
        (r"headers\.cookie", r#""fields":{"headers":[{"cookie":"hunter2"}]}"#),
        (r"headers\.cookie", r#""fields":{"headers.cookie":"hunter2"}"#),
        (r"headers\.cookie", r#""fields":{"headers":"{\"cookie\":\"hunter2\"}"}"#),
        ("email", r#""fields":{"data":"{\"email\":\"hunter2\"}"}"#),
        ("email", r#""fields":{"data":" [{\"email\":[\"hunter2\"]}]"}"#),
        ("email", r#""fields":{"data":"{\"em\\u0061il\":\"hunter2\",\"n\":NaN}"}"#),
        ("email", r#""fields":{"email":12,"email":"hunter2"}"#),
    ] {
        check_field_rule(rule, members);
    }
}

/// The decoder flattens JSON into fields, up to a path of 128 bytes, a depth of 64, and `FIELDS_MAX` fields. Whatever
/// exceeds a limit remains JSON text.
#[test]
fn a_field_rule_covers_json_that_is_not_flattened() {
    let long = "k".repeat(129);
    for members in [
        format!(r#""fields":{{"{long}":{{"email":"hunter2"}}}}"#),
        format!(r#""fields":{{"{long}":[{{"a":{{"email":"hunter2"}}}}]}}"#),
        format!(r#""fields":{{"{long}":{{"em\u0061il":"\u0068unter2","email":"hunter2"}}}}"#),
        format!(r#""fields":{{"{long}":{{"email":{{"a":["hunter2"]}}}}}}"#),
        format!(r#""fields":{{"x":{}}}"#, nested_in_objects(63, r#"{"email":"hunter2"}"#)),
        format!(r#""fields":{{"x":{}}}"#, nested_in_objects(100, r#"{"email":["hunter2"]}"#)),
        format!(r#""{long}":{{"email":"hunter2"}}"#),
        format!(r#""fields":{{"list":[{}{{"email":"hunter2"}}]}}"#, "0,".repeat(12_000)),
        format!(r#""fields":{{{}"email":"hunter2"}}"#, r#""n":1,"#.repeat(metlog_json::FIELDS_MAX)),
        format!(r#""fields":{{{}"a":{{"email":"hunter2"}}}}"#, r#""n":1,"#.repeat(metlog_json::FIELDS_MAX)),
    ] {
        check_field_rule("email", &members);
        check_field_rule(r"(.*\.)?email", &members);
    }
    let cookie = r#"{"headers":{"cookie":"hunter2"}}"#;
    check_field_rule(
        r"headers\.cookie",
        &format!(r#""fields":{{{}{}"#, r#""n":1,"#.repeat(metlog_json::FIELDS_MAX), &cookie[1..]),
    );
    check_field_rule(&format!(r"{long}\.headers\.cookie"), &format!(r#""fields":{{"{long}":{cookie}}}"#));
    check_field_rule(r"headers\.cookie", &format!(r#""fields":{{"{long}":{cookie}}}"#));
}

#[test]
fn input_that_cannot_be_searched_is_refused() {
    let target = Target::Fields(pattern("email"));
    // JSON text is searched up to a depth of 128, and a path of 4,096 bytes.
    for members in [
        format!(r#""fields":{{"x":{}}}"#, nested_in_objects(300, r#"{"email":"hunter2"}"#)),
        format!(r#""fields":{{"x":{}"hunter2"{}}}"#, "[".repeat(10_000), "]".repeat(10_000)),
        format!(r#""fields":{{"{}":{{"a":{{"email":"hunter2"}}}}}}"#, "k".repeat(5_000)),
    ] {
        check(&target, METLOG, &message_with(&members), Refused);
    }
    let payload = format!(r#"{{"type":"t","payload":{}}}"#, nested_in_objects(300, r#""\u0068unter2""#));
    check(&Target::Payload(pattern("hunter2")), METLOG, &payload, Refused);
}

/// These lines have malformed tags, or mix notations, so the secret would end up in the name or in another tag.
#[test]
fn a_hidden_statsd_tag_becomes_a_tag_of_its_own_only_if_a_rule_covers_it() {
    let masking = rule(Target::Fields(pattern(r"tag\.email")), Action::Mask("*".into()));
    let for_another_service = Rules::new(vec![Rule { service: Some("blog".into()), ..masking.clone() }]);
    let rules = Rules::new(vec![masking]);
    for (sent, stored) in [
        ("hits,email=hunter2,flag:1|c", "hitsflag;email=*:1|c"),
        ("hits#email=hunter2,flag:1|c", "hitsflag;email=*:1|c"),
        ("hits;zone=b,email=hunter2:1|c", "hits;zone=b;email=*:1|c"),
        ("hits;zone=b#email=hunter2:1|c", "hits;zone=b;email=*:1|c"),
        ("hits;zone=b[email=hunter2]:1|c", "hits;zone=b;email=*:1|c"),
        ("hits;flag,email=hunter2:1|c", "hits;flag=true;email=*:1|c"),
        ("hits[email=hunter2:1|c", "hits;email=*:1|c"),
        ("email=hunter2:1|c", "email;email=*:1|c"),
        ("hits,zone=b;email=hunter2:1|c", "hits;zone=b;email=*:1|c"),
        ("hits:1|c|#zone:b;email=hunter2", "hits:1|c|#zone:b,email:*"),
        ("hits:1|c|#zone:b;email:hunter2", "hits:1|c|#zone:b,email:*"),
    ] {
        for (rules, expected) in [(&rules, stored), (&for_another_service, sent)] {
            let redacted = metlog_formats::redact(STATSD, sent.as_bytes(), rules);
            assert_eq!(redacted.rejected, [], "{sent}");
            let deltas = statsd::GaugeDeltas::Auto;
            assert_eq!(interpret(&redacted.datagram.unwrap(), deltas), interpret(expected.as_bytes(), deltas));
        }
    }
}

#[test]
fn a_field_rule_covers_every_form_of_a_statsd_tag() {
    for (rule, line) in [
        ("email", "bystander;email=hunter2:1|c"),
        ("email", "bystander,email=hunter2:1|c"),
        ("email", "bystander:1|c|#user.Email:hunter2"),
        ("email", "bystander#email=hunter2:1|c"),
        ("email", "bystander[a=b,email=hunter2]:1|c"),
        ("email", "[email=x:hunter2]bystander:1|c|T1656581400"),
        ("email", "bystander:1|c|#email:hunter2"),
        ("email", "bystander:1|c|#email=hunter2"),
        ("email", "bystander:1|c|#email:hunter2,email:hunter2b,email:a"),
        ("email", "bystander;email=hunter2;email=hunter2b:1|c|#email:hunter2c"),
        ("email", "bystander:1|c|#a:b, email : hunter2"),
        ("email", "bystander:1|c|#em\u{1}ail:hunter2"),
        ("email", "bystander:1|c|@0.5|#email:hunter2|c:hunter2|T1656581400"),
        ("email", "bystander:1|c|#a:b|#email:hunter2"),
        ("email", "bystander:1:2:3|ms|#email:hunter2"),
        ("email", "bystander:1|c:2|g|#email:hunter2"),
        ("email", "bystander:a|s|#email:hunter2"),
        ("email", "bystander:hunter2|s|#email:hunter2"),
        ("email", "bystander;zone=b,email=hunter2:1|g"),
        ("email", "bystander:-1|g|#email:hunter2"),
        ("email", "bystander:1|c|#email[0]:hunter2,email.addr:hunter2"),
        ("email", "bystander:1|c|#tag.email:hunter2"),
        (r"tag\.email", "bystander:1|c|#email:hunter2"),
        ("email", "_e{5,9}:title|bystander|#email:hunter2"),
        ("email", "_e{5,9}:title|bystander|#email=hunter2"),
        ("email", "_e{5,9}:title|bystander|#a:b, email:hunter2,email:hunter2b"),
        (r"tag\.email", "_e{5,9}:title|bystander|#email:hunter2"),
        ("email", "_e{5,9}:title|bystander|#email.addr:hunter2"),
        ("aggregation_key", "_e{5,9}:title|bystander|k:hunter2"),
        ("title", "_e{7,9}:hunter2|bystander"),
        ("email", "_sc|bystander|0|#email:hunter2|m:ok"),
        ("email", "_sc|bystander|0|#email=hunter2,email:hunter2b"),
        ("name", "_sc|hunter2|0|m:bystander"),
    ] {
        check(&Target::Fields(pattern(rule)), STATSD, line, Clean);
    }
}

#[test]
fn a_field_rule_covers_counters_and_timers_in_json() {
    for members in [
        r#""fields":{"name":"bystander","email":"hunter2"}"#,
        r#""fields":{"name":"bystander","email":"hunter2","email":"hunter2"}"#,
        r#""name":"other","email":"hunter2","fields":{"name":"bystander","rate":0.5,"email":["hunter2"]}"#,
    ] {
        for r#type in ["counter", "timer"] {
            let text = format!(r#"{{"type":"{type}","payload":"1",{members}}}"#);
            check(&Target::Fields(pattern("email")), METLOG, &text, Clean);
        }
    }
}

#[test]
fn token_and_payload_rules_cover_every_form() {
    for (rule, tokens) in [
        ("session-.*", r#"["session-hunter2"]"#),
        ("session-.*", r#"["session-\nhunter2"]"#),
        ("session-.*", r#"["session-\r\nhunter2","session-\u2028hunter2"]"#),
        ("^session-.*$", r#"["session-a\nhunter2\n"]"#),
        ("s|session-.*", r#"["session-hunter2"]"#),
        ("(?m)^session-.*$", r#"["session-a\nhunter2"]"#),
        ("session-.*", r#""session-hunter2""#),
        ("session-.*", r#"[{"id":"session-hunter2"}]"#),
        ("session-.*", r#"{"id":"session-hunter2"}"#),
        ("session-.*", r#"[{"session-hunter2":true}]"#),
        ("session-.*", r#"[[1,{"a":["\u0073ession-hunter2"]}]]"#),
        ("session-.*", r#"["{\"cut\":\"\\ud83d\",\"id\":\"session-hunter2\"}"]"#),
        ("session-.*", r#"[{"data":"{\"id\":\"session-hunter2\"}"}]"#),
        (r#".*hunter2.*"#, r#"[["\u0068unter2"]]"#),
        (r#".*hunter2.*"#, r#"[{"a":"\u0068unter2"}]"#),
    ] {
        check(&Target::Tokens(pattern(rule)), METLOG, &message_with(&format!(r#""tokens":{tokens}"#)), Clean);
    }
    for payload in [
        r#""a hunter2 b hunter2""#,
        r#""\u0068unter2""#,
        r#""a\nhunter2""#,
        r#"{"a":"hunter2"}"#,
        r#"{"a":"\u0068unter2"}"#,
        r#"["hunt\u0065r2"]"#,
    ] {
        let text = format!(r#"{{"type":"bystander","payload":{payload}}}"#);
        check(&Target::Payload(pattern("hunter2")), METLOG, &text, Clean);
    }
    check(&Target::Payload(pattern("hunter2")), STATSD, "_e{9,7}:bystander|hunter2", Clean);
    check(&Target::Payload(pattern("hunter2")), STATSD, "_e{10,9}:is hunter2|bystander", Clean);
    check(&Target::Tokens(pattern("hunter2")), METLOG, r#"{"type":"t","tokens":[["hunter2"],["bystander"]]}"#, Clean);
    check(&Target::Payload(pattern("hunter2")), STATSD, "bystander:1|c|#who:a-hunter2", Clean);
    for members in [r#""a":{"b":["is hunter2"]}"#, r#""tokens":["a hunter2"]"#, r#""a":"[\"\\u0068unter2\"]""#] {
        check(&Target::Payload(pattern("unter2")), METLOG, &message_with(members), Clean);
    }
    check(&Target::Payload(pattern("hunter2")), STATSD, "_sc|bystander|0|m:hunter2", Clean);
}

#[test]
fn a_field_rule_covers_every_form_of_a_wire_field() {
    let rules = Rules::new(vec![rule(Target::Fields(pattern("email")), Action::Drop)]);
    for sent in [
        &[("email", "hunter2")][..],
        &[("email", "hunter2"), ("email", "hunter2")],
        &[("email[0]", "hunter2"), ("email.addr", "hunter2"), ("tag.email", "hunter2")],
        &[("data", r#"{"email":"hunter2"}"#)],
    ] {
        let mut encoder = new_encoder("l");
        let draft = Draft { timestamp: 1, r#type: "t", payload: KEPT, ..Draft::default() };
        encoder.push(OPENED_AT, &draft, [].into_iter(), sent.iter().copied()).unwrap();
        check_redacted(&format!("{sent:?}"), &metlog_formats::redact(METLOG, encoder.finish(0, 0), &rules), Clean);
    }
}

/// Anything a rule does not target is unchanged.
#[test]
fn other_fields_stay() {
    let rules = Rules::new(vec![rule(Target::Fields(pattern("^email")), Action::Drop)]);
    let members = concat!(
        r#""metlog_hostname":"email","fields":{"emails":"a","my.email":"b","my_email":"c","#,
        r#""data":"{\"a\":\"email\", \"b\":1}","EMAIL":"d","deep":{"x":[1]},"email":"e"}"#,
    );
    let redacted = metlog_formats::redact(METLOG, message_with(members).as_bytes(), &rules);
    let kept: serde_json::Value = serde_json::from_slice(&redacted.datagram.unwrap()).unwrap();
    let expected = json!({
        "emails": "a", "my.email": "b", "my_email": "c", "data": r#"{"a":"email", "b":1}"#, "EMAIL": "d",
        "deep.x[0]": "1",
    });
    assert_eq!((&kept["fields"], &kept["metlog_hostname"]), (&expected, &json!("email")));
    let lines = "a;b=c,d:1|c\na:1|c|#url:http://x/?email=b\nnumber,of#email:1|c\na:x,email=b|s";
    let redacted = metlog_formats::redact(STATSD, lines.as_bytes(), &rules);
    assert_eq!(redacted.rejected, []);
}

/// Rewritten values keep their meaning: a gauge's sign, and tags in every syntax.
#[test]
fn rewritten_statsd_lines_mean_the_same() {
    let rules = Rules::new(vec![rule(Target::Fields(pattern("email")), Action::Drop)]);
    for lines in [
        "g:-5|g",
        "g:+5|g",
        "g:5|g",
        "g: -5|g",
        "g:-5|g|#a:b",
        "g:-5|g|#",
        "g;a=b:-5|g",
        "g;a=b:-5|g|T1",
        "g:-5|g|c:x",
        "c;a=b,d;e=f|g:1|c|#h:i:j,k",
        "c,a=b:1|c|@0.25",
        "c#a=b,c=d:1|h",
        "t:1.5:-2|d|#a:x,a:y",
        "s:fe80::1|s|#a",
        "s;a=#b:x,y|s",
        "a|b:1|c",
        "a[to=db:80,k=v].b:-1|g",
        "s[k=v]:80:jo|s",
        "заказы:1|c|@0.5|T1656581400.25|#a:b",
        "g:1|g|T0",
        "a b/c:1e3|c",
    ] {
        let redacted = metlog_formats::redact(STATSD, lines.as_bytes(), &rules);
        let rewritten = redacted.datagram.unwrap();
        let shown = String::from_utf8_lossy(&rewritten);
        for deltas in [statsd::GaugeDeltas::Etsy, statsd::GaugeDeltas::Auto] {
            assert_eq!(interpret(&rewritten, deltas), interpret(lines.as_bytes(), deltas), "{shown}");
        }
    }
}

/// Takes the place of a listener's aggregator, and describes each value and each bad line that it is given.
#[derive(Default)]
struct Recorder {
    descriptions: Vec<String>,
}

impl metlog_formats::InOrder for Recorder {
    fn sender(&mut self, _: &Header<'_>, _: i64) -> metlog_formats::Verdict {
        metlog_formats::Verdict::New
    }
    fn heartbeat(&mut self, _: &Header<'_>, _: &Heartbeat, _: i64) {}
    fn add(&mut self, sample: &statsd::Sample<'_>) -> Result<(), &'static str> {
        let identity = statsd::canonical(sample.name, sample.tags);
        self.descriptions.push(format!("{identity:?} {:?} {:?} {}", sample.kind, sample.value, sample.rate));
        Ok(())
    }
    fn packet(&mut self, _: u64) {}
    fn bad_line(&mut self) {
        self.descriptions.push("bad".into());
    }
}

/// Describes how a listener interprets statsd lines: the values that it aggregates, and then the rows that it builds.
fn interpret(lines: &[u8], deltas: statsd::GaugeDeltas) -> Vec<String> {
    let mut scratch = metlog_formats::Scratch::default();
    let mut recorder = Recorder::default();
    scratch.options.gauge_deltas = deltas;
    let entry = Entry { index: 0, received_at: 0 };
    let mut decoded = metlog_formats::Decoded::default();
    metlog_formats::enter(STATSD, lines, entry, &mut scratch, &mut recorder, &mut decoded);
    recorder.descriptions.push(format!("{:?}", decoded.rows.batches().unwrap()));
    recorder.descriptions
}
