//! Rules cover JSON that no parser accepts as they cover the intact text.
use super::*;
use proptest::prelude::*;

const SECRET: &str = "hunter22";

fn masked(rule: Rule, payload: &str) -> String {
    let mut message = Message { r#type: "any".into(), payload: payload.into(), ..Message::default() };
    Rules::new(vec![rule]).message(&mut message).unwrap();
    message.payload
}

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
    for text in [r#"invalid "email": too long"#, "[a] email: sent", r#"{"emails":"a","msg":"email: sent","#] {
        assert_eq!(masked(masking("email"), text), text);
    }
}

#[test]
fn a_member_gets_the_hash_of_its_field() {
    let hashing = rule(Target::Fields(pattern("email")), Action::Hash(b"k".to_vec()));
    let hash = hashing.action.replacement("a\"b").unwrap();
    for sent in [r#"{"email":"a\"b","#, r#"{"email":"a\"b","n":NaN}"#, r#"{"log":"{\"email\":\"a\\\"b\","#] {
        assert!(masked(hashing.clone(), sent).contains(&hash), "{sent}");
    }
}

#[test]
fn a_damaged_message_keeps_the_rules_of_its_type_and_its_tokens() {
    let of_logins = Rule { r#type: Some("login".into()), ..masking("email") };
    for (sent, is_masked) in [
        (r#"{"type":"login","fields":{"email":"x"},"pay"#, true),
        (r#"{"fields":{"email":"x"},"ty"#, true),
        (r#"{"type":"other","fields":{"email":"x"},"pay"#, false),
    ] {
        assert_eq!(masked(of_logins.clone(), sent) != sent, is_masked, "{sent}");
    }
    let sessions = rule(Target::Tokens(pattern("session-.*")), Action::Mask("*".into()));
    assert_eq!(masked(sessions, r#"{"tokens":["a","session-7"],"pay"#), r#"{"tokens":["a","*"],"pay"#);
}

#[test]
fn no_cut_and_no_lost_character_lets_a_secret_through() {
    let line = serde_json::json!({"a": "{\"", "b": [{"email": SECRET}], "email": {"to": [SECRET]}, "z": 1}).to_string();
    for line in [serde_json::json!({"log": line}).to_string(), line] {
        let cuts = (0..line.len()).map(|end| line[..end].to_owned());
        let marks = line.match_indices(['"', ',', '}', ']']);
        for sent in cuts.chain(marks.map(|(at, _)| [&line[..at], &line[at + 1..]].concat())) {
            assert!(!masked(masking("email"), &sent).contains(&SECRET[..3]), "{sent}");
        }
    }
}

proptest! {
    #[test]
    fn any_text_before_a_member_leaves_it_covered(before in r#"[\\"'{}\[\]:, aé]{0,24}"#) {
        let sent = format!(r#"{before},"email":"{SECRET}""#);
        prop_assert!(!masked(masking("email"), &sent).contains(SECRET));
    }
}
