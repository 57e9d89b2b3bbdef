//! Tests privacy rules on damaged JSON, which is cut off or otherwise invalid, and so is stored as a payload of text.
//!
//! A rule must still find each member that it would cover in the intact JSON.
use super::*;
use proptest::prelude::*;

const SECRET: &str = "hunter22";

/// The payload after the rule was applied.
fn masked(rule: Rule, payload: &str) -> String {
    let mut message = Message { r#type: "any".into(), payload: payload.into(), ..Message::default() };
    Rules::new(vec![rule]).message(&mut message).unwrap();
    message.payload
}

/// A rule that replaces the value of each field whose key matches with `*`.
fn masking(key: &str) -> Rule {
    rule(Target::Fields(pattern(key)), Action::Mask("*".into()))
}

#[test]
fn members_are_masked_and_the_rest_stays() {
    for (sent, expected) in [
        (r#"{"msg":"a","email":"x","agent":"Mozil"#, r#"{"msg":"a","email":"*","agent":"Mozil"#),
        (r#"{"email": "x", "n": 1,}"#, r#"{"email": "*", "n": 1,}"#),
        (r#"{"n":1,"email":"cut é"#, r#"{"n":1,"email":"*"#),
        (r#"sg":"a","email":"x"}"#, r#"sg":"a","email":"*"}"#),
        (r#"  "email": 12345,"#, r#"  "email": *,"#),
        (r#"{"msg":"a,"email":"x"}"#, r#"{"msg":"a,"email":"*"}"#),
        (r#"{"email":"a "b" c","n":1}"#, r#"{"email":"*","n":1}"#),
        (r#"{"email":"a\\","n":"b""#, r#"{"email":"*","n":"b""#),
        (r#"{"em\u0061il":["]",{"a":"x"}],"n":1"#, r#"{"em\u0061il":*,"n":1"#),
        (r#"{"email":"x"}{"email":"y"}"#, r#"{"email":"*"}{"email":"*"}"#),
        (r#"INFO can't save {"email":"x"} now"#, r#"INFO can't save {"email":"*"} now"#),
        (r#"{"log":"{\"email\":\"a\\\"b\",\"n\":1"#, r#"{"log":"{\"email\":\"*\",\"n\":1"#),
        (r#"{"log":"{\"email\":\"x\",\"n"}"#, r#"{"log":"{\"email\":\"*\",\"n"}"#),
        (r#"invalid "email": x, again"#, r#"invalid "email": *, again"#),
        ("{'email': 'x', 'n': 1}", "{'email': '*', 'n': 1}"),
        ("{ n: 1, email: 'x' }", "{ n: 1, email: '*' }"),
        (r#"{"msg":"hi ann@a.org","email":"ann@a.org","#, r#"{"msg":"hi *","email":"*","#),
        (
            r#"{"r":{"headers":{"a":"}","cookie":"x"},"cookie":"y""#,
            r#"{"r":{"headers":{"a":"}","cookie":"*"},"cookie":"y""#,
        ),
    ] {
        assert_eq!(masked(masking(r"email|headers\.cookie"), sent), expected);
    }
    // These texts mention the key, but have no member with that key.
    for text in [r#"invalid "email" is too long"#, r#"{"emails":"a","msg":"email","#] {
        assert_eq!(masked(masking("email"), text), text);
    }
}

#[test]
fn a_member_gets_the_same_hash_as_a_field_with_its_value() {
    let hashing = rule(Target::Fields(pattern("email")), Action::Hash(b"k".to_vec()));
    let hash = hashing.action.replacement("a\"b").unwrap();
    for sent in [r#"{"email":"a\"b","#, r#"{"email":"a\"b","n":NaN}"#, r#"{"log":"{\"email\":\"a\\\"b\","#] {
        assert!(masked(hashing.clone(), sent).contains(&hash), "{sent}");
    }
}

#[test]
fn rules_for_a_type_and_for_tokens_apply_to_a_damaged_message() {
    let login_rule = Rule { r#type: Some("login".into()), ..masking("email") };
    for (sent, is_masked) in [
        (r#"{"type":"login","fields":{"email":"x"},"pay"#, true),
        // The type is cut off, and may have been `login`.
        (r#"{"fields":{"email":"x"},"ty"#, true),
        (r#"{"type":"other","fields":{"email":"x"},"pay"#, false),
    ] {
        assert_eq!(masked(login_rule.clone(), sent) != sent, is_masked, "{sent}");
    }
    let sessions = rule(Target::Tokens(pattern("session-.*")), Action::Mask("*".into()));
    assert_eq!(masked(sessions, r#"{"tokens":["a","session-7"],"pay"#), r#"{"tokens":["a","*"],"pay"#);
}

#[test]
fn a_secret_is_masked_wherever_the_json_is_cut_off_or_loses_punctuation() {
    let line = serde_json::json!({"a": "{\"", "b": [{"email": SECRET}], "email": {"to": [SECRET]}, "z": 1}).to_string();
    let wrapped_in_a_string = serde_json::json!({"log": line}).to_string();
    for line in [wrapped_in_a_string, line] {
        let cut_off = (0..line.len()).map(|end| line[..end].to_owned());
        let marks = line.match_indices(['"', ',', '}', ']']);
        let without_one_mark = marks.map(|(at, _)| [&line[..at], &line[at + 1..]].concat());
        for sent in cut_off.chain(without_one_mark) {
            // Look for the start of the secret, because the rest may have been cut off.
            assert!(!masked(masking("email"), &sent).contains(&SECRET[..3]), "{sent}");
        }
    }
}

proptest! {
    #[test]
    fn a_member_is_masked_whatever_text_precedes_it(before in r#"[\\"'{}\[\]:, aé]{0,24}"#) {
        let sent = format!(r#"{before},"email":"{SECRET}""#);
        prop_assert!(!masked(masking("email"), &sent).contains(SECRET));
    }
}
