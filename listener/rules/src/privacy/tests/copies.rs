//! Tests that a privacy rule also removes a value from the copies of a log line, and leaves other text alone.
//!
//! A rule that masks the field `password` must also mask the copy `login password=s3cret`.
use super::*;
use metlog_formats::otlp::json::to_protobuf;
use metlog_formats::otlp::messages::{LOGS_REQUEST, TRACES_REQUEST};
use metlog_formats::otlp::{self, Signal};
use serde_json::json;

/// A message that was parsed from a log line.
fn line(payload: &str, fields: &[(&str, &str)]) -> Message {
    let fields = fields.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    Message { r#type: "line".into(), payload: payload.into(), fields, ..Message::default() }
}

/// The message after a rule has replaced its target with `*`.
fn masked(target: Target, mut message: Message) -> Message {
    Rules::new(vec![rule(target, Action::Mask("*".into()))]).message(&mut message).unwrap();
    message
}

/// The target of a rule for the field `password`.
fn password() -> Target {
    Target::Fields(pattern("password"))
}

/// An attribute with a text value, in OTLP's JSON.
fn attribute(key: &str, text: &str) -> serde_json::Value {
    json!({"key": key, "value": {"stringValue": text}})
}

#[test]
fn field_rule_covers_the_copy() {
    // The value of the field `password`, the copy as sent, and the copy after the rule.
    for (value, copy, expected) in [
        ("s3cret", "level=info msg=login password=s3cret n=1", "level=info msg=login password=* n=1"),
        ("a \"b\"", r#"password="a \"b\"" n=1"#, r#"password="*" n=1"#),
        ("two words", "password=two words", "password=*"),
        // The shipper has changed or renamed the value.
        ("other", "password=x password='y z' password=\"cut é", "password=* password='*' password=\"*"),
        (
            "other",
            r#"log="a=1 password=x" raw="password=\"y\\\" z\" b=2""#,
            r#"log="a=1 password=*" raw="password=\"*\" b=2""#,
        ),
        ("s3cret", "pw=s3cret", "pw=*"),
        // The shipper has parsed the line by a pattern, so the copy has no keys.
        ("s3cret", "05:06:07,ann,s3cret,s3crets", "05:06:07,ann,*,s3crets"),
        ("4711", "login of 14711 with 4711", "login of 14711 with *"),
        // The copy is JSON, or is wrapped in the log format of a container runtime.
        (
            "a\"b",
            r#"05:06:07 stdout F {"msg":"login","password":"a\"b"}"#,
            r#"05:06:07 stdout F {"msg":"login","password":"*"}"#,
        ),
        ("7", r#"{"log":"password=7\n","n":7}"#, r#"{"log":"password=*\n","n":7}"#),
        ("7", r#"{"log":"{\"password\":7}\n"}"#, r#"{"log":"{\"password\":\"*\"}"}"#),
    ] {
        for key in ["log", "event.original", "message", "any"] {
            let found = masked(password(), line("login", &[("password", value), (key, copy)]));
            assert_eq!(found, line("login", &[("password", "*"), (key, expected)]));
        }
        let found = masked(password(), line(copy, &[("password", value), ("action", "login")]));
        assert_eq!(found.payload, expected);
    }
}

#[test]
fn a_covered_value_is_masked_in_every_other_part_of_its_message() {
    let sent = |secret: &str, encoded: &str, number: &str| {
        let url = format!("/of/{encoded}/x");
        let json = format!(r#"{{"a":"{secret}","n":{number}}}"#);
        let fields = [("password", secret), ("again", secret), ("url", &url), ("json", &json)];
        let mut message = line(&format!("tried {secret}"), &fields);
        message.fields.push(("password#2".into(), number.trim_matches('"').into()));
        Message { r#type: "auth".into(), tokens: vec![format!("as:{secret}")], ..message }
    };
    assert_eq!(masked(password(), sent("ann@home", "ann%40home", "471147")), sent("*", "*", "\"*\""));
}

#[test]
fn a_covered_key_is_found_in_any_text_and_its_value_in_the_others() {
    for form in [
        "Login(password='§', user='ann')",
        "Login(user=ann, password=§)",
        "{password=§,user=ann}",
        "[password=§] left",
        "a=1;password=§;b=2",
        "password=§&user=ann",
        "run --password=§ now",
        r#"{"password"=>"§", :a=>1}"#,
        "where password = '§' and email = ?",
        "Login(password: §)",
        "{User:ann Password:§}",
        r#"with password: "§""#,
        "password: §",
        "refused password: § for ann",
        "refused Password :\t§, twice",
        r#"said "password:§""#,
        r"first\npassword: §",
        "login --password § --user ann",
        "Login(password=b'§')",
        "('password', '§')",
        "[(b'user', b'ann'), (b'password', b'§')]",
        "sent [ 'password', § ] twice",
        r#"log="set(\"password\", \"§\")""#,
        "('password', '§",
        "<login><user>ann</user><password>§</password></login>",
        "<wsse:Password Type='a>b'>\n  <![CDATA[§]]>\n</wsse:Password>",
        "got <password>§",
        r#"<login user="ann" password="§"/>"#,
        r#"<add value="§" key="password"/><add key="user" value="ann"/>"#,
        r#"<Data Name="Password">§</Data>"#,
        "<input name=password value=§><input name=password><p>ann</p>",
        "<name>password</name> <value>§</value><name>user</name><value>ann</value>",
        "<note>password: §</note>",
        r#"{"body":"<password>§</password>"}"#,
        "\x1b[38:5:9m\x1b[Kpassword\x1b[m\x1b[K: §",
        "<a href=\"/x?user%5Bpassword%5D=§\">",
        "/go?to=%2Flogin%3Fpassword%3D§%26a%3D1",
        r"first\npassword=§",
        r#"{"note":"Login(password=§)"}"#,
        r#"{"password":"§"}"#,
        "in \x1b[36mpassword=\x1b[0m§ now",
        "\x1b[3mpassword\x1b[0m\x1b[2m=\x1b[0m§\x1b[0m",
        "\x1b[1;35mpassword\x1b[39m: \x1b[32m'§'\x1b[39m",
    ] {
        let message = |secret: &str| Message {
            r#type: "log".into(),
            ..line(&form.replace('§', secret), &[("other", &format!("is {secret}"))])
        };
        assert_eq!(masked(password(), message("hunter22")), message("*"), "{form}");
    }
    for text in [
        "password= user=ann",
        "at password.py:12",
        "set password = $1",
        "INFO shop::password: changed",
        "GET http://password:8080/reset",
        "usage: login <password> now",
        "login --password --user ann",
        "columns ('password', 'user', 'age') and (password, user)",
        "<password/><password></password><user>ann</user>",
    ] {
        assert_eq!(masked(password(), line(text, &[])).payload, text);
    }
}

#[test]
fn a_value_in_text_is_covered_whole_and_found_in_its_bare_form() {
    for (sent, stored, bare) in [
        ("Wrong password: hunter22. Try again", "Wrong password: * Try again", "hunter22"),
        ("Password: Bearer abc.def", "Password: *", "abc.def"),
        ("<password>a&amp;b two</password>", "<password>*</password>", "a&b two"),
        ("<password><old>a</old><new>b</new></password><n/>", "<password>*</password><n/>", "*"),
        ("Password: id=1; _token=2\nHost: shop", "Password: *\nHost: shop", "id=1; _token=2"),
    ] {
        assert_eq!(masked(password(), line(sent, &[("other", bare)])), line(stored, &[("other", "*")]));
    }
}

#[test]
fn a_pair_is_masked_after_random_text() {
    use rand::prelude::*;
    let parts = Vec::from_iter("password|name|value|\x1b[|-|<|>|/|=|:|%|,|;|(|)|[|]|'|\"|\\| |1|m|é".split('|'));
    let rules = Rules::new(vec![rule(password(), Action::Mask("*".into()))]);
    let random = &mut StdRng::seed_from_u64(0);
    for _ in 0..metlog_test_libraries::random_cases(2_000, 200_000) {
        let before = String::from_iter((0..random.random_range(0..16)).map(|_| *parts.choose(random).unwrap()));
        let pair = ["password: §", "<password>§</password>", "('password', '§')"].choose(random).unwrap();
        let mut message = line(&format!("{before}\n{}", pair.replace('§', "hunter22")), &[]);
        rules.message(&mut message).unwrap();
        // A covered key in the text before may take a part of the pair as its value.
        assert!(before.contains("password") || !message.payload.contains("hunter22"), "{before:?}");
    }
}

#[test]
fn credentials_are_covered_together_with_their_scheme() {
    for form in ["(Password: §)", "sent Password: § to db", "password=§ user=ann"] {
        for secret in ["Bearer abc.def", "basic YTpi"] {
            assert_eq!(masked(password(), line(&form.replace('§', secret), &[])).payload, form.replace('§', "*"));
        }
    }
}

/// An OTLP request with one log record, which has `line` as its body and in an attribute.
fn logs_request(line: &str, password: Option<&str>) -> Vec<u8> {
    let mut attributes = Vec::from_iter(password.map(|text| attribute("password", text)));
    attributes.extend([attribute("user", "bob"), attribute("log.record.original", line)]);
    let record = json!({"body": {"stringValue": line}, "attributes": attributes});
    let request = json!({"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]});
    to_protobuf(&LOGS_REQUEST, request.to_string().as_bytes()).unwrap()
}

#[test]
fn otlp_log_record_loses_the_value_in_its_body_and_its_copy() {
    let sent = logs_request("login bob hunter22 ok", Some("hunter22"));
    for (action, expected) in [
        (Action::Mask("*".into()), logs_request("login bob * ok", Some("*"))),
        (Action::Drop, logs_request("login bob  ok", None)),
    ] {
        let redacted = otlp::redact(Signal::Logs, &sent, &Rules::new(vec![rule(password(), action)]));
        assert_eq!(redacted.datagram, Some(expected));
    }
}

/// An OTLP request with one span, which has a copy among its own attributes and among those of an event.
fn span_with_copies(password: &str) -> Vec<u8> {
    let copy = attribute("log.original", &format!("login bob {password} ok"));
    let attributes = [attribute("password", password), attribute("user", "bob"), copy.clone()];
    let span = json!({"name": "login", "attributes": attributes, "events": [{"attributes": [copy]}]});
    let request = json!({"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]});
    to_protobuf(&TRACES_REQUEST, request.to_string().as_bytes()).unwrap()
}

#[test]
fn otlp_span_loses_the_value_in_a_copy_among_its_attributes_and_events() {
    let rules = Rules::new(vec![rule(password(), Action::Mask("*".into()))]);
    for secret in ["hunter22", "4711"] {
        let redacted = otlp::redact(Signal::Traces, &span_with_copies(secret), &rules);
        assert_eq!(redacted.datagram, Some(span_with_copies("*")));
    }
}

/// An OTLP request with a span that repeats its password in its name, its status and the name of an event. A second
/// span has no such attribute, so its name must stay.
fn spans_with_password_in_names(password: &str) -> Vec<u8> {
    let span = json!({
        "name": format!("GET /login/{password}"),
        "attributes": [{"key": "password", "value": {"stringValue": password}}],
        "events": [{"name": password}],
        "status": {"message": format!("{password} is wrong")},
    });
    let other = json!({"name": "hunter22"});
    let request = json!({"resourceSpans": [{"scopeSpans": [{"spans": [span, other]}]}]});
    to_protobuf(&TRACES_REQUEST, request.to_string().as_bytes()).unwrap()
}

#[test]
fn otlp_span_loses_the_value_in_its_name_status_and_event_names() {
    let rules = Rules::new(vec![rule(password(), Action::Mask("*".into()))]);
    let redacted = otlp::redact(Signal::Traces, &spans_with_password_in_names("hunter22"), &rules);
    assert_eq!(redacted.datagram, Some(spans_with_password_in_names("*")));
}

#[test]
fn a_resource_and_a_scope_lose_the_values_of_their_items_and_the_reverse() {
    let request = |signal: Signal, of_item: &str, of_resource: &str| {
        let command = attribute("command", &format!("run {of_item} --password={of_resource}"));
        let resource = json!({"attributes": [attribute("service.name", "shop"), command]});
        let scope = json!({"attributes": [attribute("last", of_item)]});
        let items = [attribute("note", &format!("as {of_resource}")), attribute("password", of_item)];
        let items = items.map(|attribute| json!({"attributes": [attribute]}));
        let [resources, scopes, list] = match signal {
            Signal::Traces => ["resourceSpans", "scopeSpans", "spans"],
            _ => ["resourceLogs", "scopeLogs", "logRecords"],
        };
        let request = json!({resources: [{"resource": resource, scopes: [{"scope": scope, list: items}]}]});
        to_protobuf(signal.request(), request.to_string().as_bytes()).unwrap()
    };
    let hash = Action::Hash(b"k".to_vec());
    let rules = Rules::new(vec![rule(password(), hash.clone())]);
    let [of_item, of_resource] = ["hunter22", "swordfish"].map(|secret| hash.replacement(secret).unwrap());
    for signal in [Signal::Traces, Signal::Logs] {
        let redacted = otlp::redact(signal, &request(signal, "hunter22", "swordfish"), &rules);
        assert_eq!(redacted.datagram, Some(request(signal, &of_item, &of_resource)));
    }
}

#[test]
fn spans_of_the_wire_format_and_zipkin_lose_the_value_in_a_copy() {
    use metlog_model::wire::span::Value;
    use metlog_model::wire::v1::{Encoded, Encoder, SpanDraft};
    let pairs = [("password", "hunter22"), ("line", "login bob hunter22 ok")];
    let mut attributes = Encoded::default();
    for (key, text) in pairs {
        attributes.attribute(key, Value::Str(text));
    }
    let mut encoder = Encoder::new(1_000, 1, 1, "host", "logger", None);
    let span = SpanDraft { trace_id: [1; 16], span_id: [1; 8], attributes: Some(&attributes), ..SpanDraft::default() };
    encoder.push_span(0, &span).unwrap();
    let tags = std::collections::BTreeMap::from(pairs);
    let zipkin = json!([{"traceId": "1".repeat(32), "id": "1".repeat(16), "timestamp": 1, "tags": tags}]);
    let rules = Rules::new(vec![rule(password(), Action::Mask("*".into()))]);
    for (code, sent) in
        [(METLOG, encoder.finish(0, 0).to_vec()), (metlog_formats::zipkin::CODE, zipkin.to_string().into_bytes())]
    {
        let redacted = metlog_formats::redact(code, &sent, &rules);
        let bytes = redacted.datagram.into_iter().chain(redacted.moved.into_iter().map(|(_, bytes)| bytes)).flatten();
        let text = String::from_utf8_lossy(&Vec::from_iter(bytes)).into_owned();
        assert!(text.contains("login bob * ok") && !text.contains("hunter22"), "{code}: {text}");
    }
}

#[test]
fn copy_gets_the_hash_of_the_field() {
    let mut message = line("login", &[("password", "a \"b\" c"), ("log", r#"password="a \"b\" c""#)]);
    Rules::new(vec![rule(password(), Action::Hash(b"k".to_vec()))]).message(&mut message).unwrap();
    let (_, hash) = &message.fields[0];
    let (_, copy) = &message.fields[1];
    assert_eq!(*copy, format!("password=\"{hash}\""));
}

#[test]
fn payload_and_token_rules_cover_the_copy() {
    let payload = "\"card\" 12345678";
    let sent = [
        ("log", r#"msg="\"card\" 12345678""#),
        ("message", payload),
        ("raw", r#"{"msg":"\"card\" 12345678"}"#),
        ("port", "1234"),
    ];
    let expected = [
        ("log", r#"msg="\"card\" **""#),
        ("message", "\"card\" **"),
        ("raw", r#"{"msg":"\"card\" **"}"#),
        ("port", "*"),
    ];
    let found = masked(Target::Payload(pattern("[0-9]{4}")), line(payload, &sent));
    assert_eq!(found, line("\"card\" **", &expected));

    let message = Message { tokens: vec!["session-7".into()], ..line("in", &[("log", r#"{"tokens":["session-7"]}"#)]) };
    let found = masked(Target::Tokens(pattern("session-.*")), message);
    let (_, copy) = &found.fields[0];
    assert_eq!(copy.as_str(), r#"{"tokens":["*"]}"#);
}

#[test]
fn text_that_is_not_a_copy_stays() {
    // A value as short as `25` can occur by chance.
    let others = [("n", "25"), ("note", "old_password=a password b"), ("json", r#"{"25": 25, "a": "=\u0041"}"#)];
    let message = line("took 25 ms", &[&[("password", "25")], &others[..]].concat());
    assert_eq!(masked(password(), message), line("took 25 ms", &[&[("password", "*")], &others[..]].concat()));
    // A shorter one is never searched for, even in a text that repeats another field.
    for short in ["1", "12", "200", "1.5", "ok"] {
        let payload = format!("ann took {short} ms");
        let sent = |password| line(&payload, &[("password", password), ("user", "ann"), ("n", short)]);
        assert_eq!(masked(password(), sent(short)), sent("*"));
    }
    // A counter's name stays.
    let counter = Message { r#type: "counter".into(), ..line("1", &[("name", "a.s3cret"), ("password", "s3cret")]) };
    let found = masked(password(), counter);
    let (_, name) = &found.fields[0];
    assert_eq!(name.as_str(), "a.s3cret");
}

#[test]
fn many_values_are_masked_in_a_long_text() {
    let values = Vec::from_iter((0..5_000).map(|n| format!("secret-{n}")));
    let mut message = line(&format!("{} {}", "x".repeat(1 << 18), values.join(" ")), &[]);
    message.fields.extend(values.iter().enumerate().map(|(n, value)| (format!("password[{n}]"), value.clone())));
    assert!(masked(password(), message).payload == format!("{}{}", "x".repeat(1 << 18), " *".repeat(5_000)));
}

#[test]
fn a_text_with_too_many_overlapping_values_is_masked_whole() {
    let mut message = line(&"a ".repeat(1_000), &[]);
    message.fields.extend((4..40).map(|n| (format!("password[{n}]"), "a ".repeat(n))));
    assert_eq!(masked(password(), message).payload, "*");
}
