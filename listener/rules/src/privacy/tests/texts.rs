//! Tests where a key and its value begin and end in text, and which numbers and words are no copies.
use super::*;

fn message(payload: &str, fields: &[(&str, &str)]) -> Message {
    let fields = fields.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    Message { r#type: "log".into(), payload: payload.into(), fields, ..Message::default() }
}

/// The message after rules for two keys and for card numbers.
fn masked(mut message: Message) -> Message {
    let targets = [Target::Fields(pattern("password|user")), Target::Payload(pattern(r"(?-u)\b[2-6][0-9]{12,15}\b"))];
    Rules::new(targets.map(|target| rule(target, Action::Mask("*".into()))).into()).message(&mut message).unwrap();
    message
}

/// Checks that only the secret at each `§` is masked, and its copy in a field.
fn check(secret: &str, forms: &[&str]) {
    for form in forms {
        let with = |secret: &str| message(&form.replace('§', secret), &[("other", &format!("is {secret}"))]);
        assert_eq!(masked(with(secret)), with("*"), "{form}");
    }
}

fn check_texts(cases: &[(&str, &str)]) {
    for (sent, stored) in cases {
        assert_eq!(masked(message(sent, &[])).payload, *stored);
    }
}

#[test]
fn a_pattern_spares_the_number_of_a_statistic() {
    for (r#type, payload) in [("timer", "12.345678901234567"), ("counter", "3000000000000")] {
        let statistic = Message { r#type: r#type.into(), ..message(payload, &[("name", "a")]) };
        assert_eq!(masked(statistic.clone()), statistic);
    }
    assert_eq!(masked(Message { r#type: "timer".into(), ..message("is 3000000000000", &[]) }).payload, "is *");
}

#[test]
fn a_part_of_a_decimal_number_is_no_value() {
    check("123456", &["user=§ amount=123456.5 took=0.123456s float=§.0 file=a1.§ path=1.§.2 end=§."]);
    check("4111111111111111", &["ratio=0.3333333333333333 sum=3333333333333.25 card=§.0 §. 1.§.2"]);
    check("10.0.0.1", &["user=§ from §.5432"]);

    let mut all_digits = message("3.14", &[]);
    let rules = Rules::new(vec![rule(Target::Payload(pattern("[0-9]+")), Action::Mask("*".into()))]);
    rules.message(&mut all_digits).unwrap();
    assert_eq!(all_digits.payload, "*.*");
}

#[test]
fn a_key_is_found_in_escaped_text() {
    check(
        "hunter22",
        &[
            r"body é {\x22password\x22:\x22§\x22,\x22n\x22:\x22\xFF\x22}",
            "/a?q=%7B%22password%22%3A%22§%22%7D&b=1",
            "/a?q=%7B%22n%22%3A+1%2C+%22password%22%3A+%22§%22%7D",
            r#"url="/a?x=1\u0026password=§\u0026y=2""#,
            r"/a?password\u003d§",
            r#"7,"{""n"":"""",""password"":""§""}",8"#,
            "{&quot;password&quot;:&quot;§&quot;,&quot;n&quot;:1}",
        ],
    );
    check_texts(&[(r"{\x22user\x22:\x22Ren\xC3\xA9e\x22} is Renée", r"{\x22user\x22:\x22*\x22} is *")]);
}

#[test]
fn random_escapes_hide_no_later_key() {
    use rand::prelude::*;
    let parts = r#"\x22 %22 %C3 %A9 \u00e9 \ud83d \u \x % + &quot; " "": é { [ ] , : "value": "name": "user" 1"#;
    let parts = Vec::from_iter(parts.split(' '));
    let random = &mut StdRng::seed_from_u64(0);
    let rules = Rules::new(vec![rule(Target::Fields(pattern("password|user")), Action::Mask("*".into()))]);
    for _ in 0..metlog_test_libraries::random_cases(2_000, 200_000) {
        let before = String::from_iter((0..random.random_range(0..16)).map(|_| *parts.choose(random).unwrap()));
        let mut sent = message(&format!(r"{before} \u0026password=hunter22"), &[]);
        rules.message(&mut sent).unwrap();
        assert!(before.contains("user") || !sent.payload.contains("hunter22"), "{before}");
    }
}

#[test]
fn a_copy_is_found_without_the_punctuation_around_its_value() {
    check("a@b.org", &["(user=§). mail to §", r#"user: Some("§"), to §"#, "user=Some(§) to §"]);
    check_texts(&[
        ("user=<a@b.org> to a@b.org", "user=* to *"),
        ("/?user=Ann+Smith who Ann Smith", "/?user=* who *"),
        ("user='Ann Smith' /?q=Ann+Smith", "user='*' /?q=*"),
    ]);
}

#[test]
fn an_entry_of_json_is_covered_by_its_name() {
    check(
        "hunter22",
        &[
            r#"{"headers":[{"name":"password","value":"§"},{"name":"host","value":"shop"}]}"#,
            r#"{"Value": "§", "n": [1], "Key": "password"}"#,
            r#"[["host","shop"],["password","§"]]"#,
            r#"{"log":"[[\"password\",\"§\"]]"}"#,
            r#"[info] sent [{"name":"password","value":"§"#,
        ],
    );
    let names = r#"{"columns":["user","age"],"rows":[["user","age","city"]]}"#;
    check_texts(&[(r#"[["user",7]]"#, r#"[["user","*"]]"#), (names, names)]);

    for [name, value] in [["h[0].name", "h[0].value"], ["h[1][0]", "h[1][1]"]] {
        let with = |secret| message(secret, &[(name, "password"), (value, secret), ("h[2].value", "shop")]);
        assert_eq!(masked(with("hunter22")), with("*"));
    }
}

#[test]
fn a_value_ends_before_the_next_pair() {
    check("hunter22", &[r"a=1\npassword=§\nb=2", r"Password: §\r\nHost: shop", "User{user=§|id=5|x=7}"]);
    check(r"a|b\nc", &["password=§ b=2"]);
}

#[test]
fn a_value_is_found_after_other_signs() {
    check("a b c d", &[r#"password := "§""#, r#"password: Some("§")"#, r#"user=Some(Name("§")), n=1"#]);
    check("hunter22", &["java -Dpassword=§ -jar a", "Map(password -> §, n -> 1)", r#""password" -> "§""#]);
    check_texts(&[("GET /user -> 200", "GET /user -> 200"), ("at user->name", "at user->name")]);
}

#[test]
fn a_word_of_a_sentence_has_no_copies() {
    check_texts(&[(
        "invalid user: unexpected end of input, unexpected EOF",
        "invalid user: * end of input, unexpected EOF",
    )]);
    check("swordfish", &["Login(password: §)", "refused password: § for ann", "password=§ was sent"]);
}
