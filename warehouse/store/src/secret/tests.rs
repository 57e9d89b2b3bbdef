//! Tests of which parts of a text are masked as credentials, and which parts stay.
use super::*;

fn masked(add: impl Fn(&mut Secrets), text: &str) -> String {
    let mut secrets = Secrets::new();
    add(&mut secrets);
    secrets.mask(text)
}

#[test]
fn credentials_are_recognised_without_being_registered() {
    for (text, expected) in [
        (
            "POST https://a.example/c?restype=container&comp=batch&sv=2022-11-02&sig=Ab%2B1 in 3ms",
            "POST https://a.example/c?restype=container&comp=batch&sv=***&sig=*** in 3ms",
        ),
        ("`http://ann:p@ss@proxy:3128/x`: refused", "`http://***@proxy:3128/x`: refused"),
        ("http://ann:pa/s?s@proxy/x: invalid port", "http://***@proxy/x: invalid port"),
        ("http://[::1]/a@b http://h:80/a@b?QWJj==", "http://[::1]/a@b http://h:80/a@b?***"),
        ("s3://key:12/Ab1@logs/a", "s3://***@logs/a"),
        ("GET /c/k?sp=r&sig=Ab1&x=1", "GET /c/k?sp=r&sig=***&x=1"),
        ("got Bearer eyJ0.eXA-i, not Basic authentication.", "got Bearer ***, not Basic authentication."),
        ("<Token-0>Fwo/GZ</Token-0><Code>ExpiredToken</Code>", "<Token-0>***</Token-0><Code>ExpiredToken</Code>"),
        (r#"{"m":"at \"http://h/?k=v\"\n","n":1}"#, r#"{"m":"at \"http://h/?k=***\"\n","n":1}"#),
        ("users[0].password: is required", "users[0].password: is required"),
    ] {
        assert_eq!(shapes::mask(text), expected);
        assert_eq!(shapes::mask(expected), expected);
    }
}

#[test]
fn value_is_found_however_it_is_escaped() {
    for echo in [
        "Ab+c/d&e f9",
        "Ab%2Bc%2fd%26e+f9",
        "Ab%252Bc%252Fd%2526e%2520f9",
        "Ab+c&#x2F;d&amp;e f9",
        r"Ab\u002bc\/d&e f9",
    ] {
        for given in ["Ab+c/d&e f9", "Ab%2Bc%2Fd%26e%20f9"] {
            assert_eq!(masked(|it| it.add(given), &format!("<a>{echo}</a>")), "<a>***</a>", "{given} as {echo}");
        }
    }
    assert_eq!(masked(|it| it.add("pass"), "pass passes, `pass`"), "*** passes, `***`");
}

#[test]
fn only_the_secret_parts_of_settings_are_hidden() {
    let account = r#"{"private_key": "-----BEGIN\nMIIEvQ\n-----END", "client_email": "robot@example.org"}"#;
    for (name, value, text, expected) in [
        ("sas_token", "sv=2022-11-02&sig=Ab%2B12345", "2022-11-02 Ab+12345", "2022-11-02 ***"),
        ("AWS_SECRET_ACCESS_KEY", "hunter2", "hunter2", "***"),
        ("sasl.password", "correcthorse", "correcthorse", "***"),
        ("service_account", account, r"robot@example.org BEGIN\nMIIEvQ\n-----END", "robot@example.org ***"),
        ("proxy_url", "ann:hunter2@proxy:3128", "ann hunter2 YW5uOmh1bnRlcjI= proxy", "ann *** *** proxy"),
        ("access_key_id", "metlog", "metlog", "metlog"),
        ("skip_signature", "true", "true", "true"),
        ("ssl.key.location", "/etc/kafka/key.pem", "/etc/kafka/key.pem", "/etc/kafka/key.pem"),
        ("endpoint", "http://store-1.example:9000/Tenant-01", "store-1.example Tenant-01", "store-1.example Tenant-01"),
    ] {
        assert_eq!(masked(|it| it.add_option(name, value), text), expected, "{name}");
    }
    let slack = "https://hooks.example/services/T00000001/B00000001/Xy12Xy12Xy12";
    assert_eq!(masked(|it| it.add_webhook(slack), slack), "https://hooks.example/services/***/***/***");
    assert_eq!(masked(|it| it.add_header("x-honeycomb-team", "Xy12Xy12"), "no team Xy12Xy12"), "no team ***");
    assert_eq!(masked(|it| it.add_header("Authorization", "Basic YW5uOmh1bnRlcjI="), "ann:hunter2"), "ann:***");
    assert_eq!(masked(|it| it.add_header("Content-Type", "application/json"), "application/json"), "application/json");
}

#[test]
fn warehouse_url_keeps_only_its_location() {
    for (url, expected) in [
        ("s3://key:se/cret@logs/a", "s3://logs/a"),
        ("az://logs/a?sv=1&sig=x", "az://logs/a"),
        ("az://logs@account.dfs.core.windows.net/a", "az://logs@account.dfs.core.windows.net/a"),
        ("gs://logs/team@2", "gs://logs/team@2"),
        ("file:///srv/a@b", "file:///srv/a@b"),
    ] {
        assert_eq!(without_credentials(url), expected);
    }
}
