//! Tests of which parts of a message are masked, which are kept, and how long a pattern can be.
use super::*;
use proptest::prelude::*;

fn pattern(text: &str) -> String {
    patterns(&StringArray::from(vec![text])).value(0).to_owned()
}

#[test]
fn masks_numbers_ids_and_addresses() {
    for (text, expected) in [
        ("took 12.5 ms, 3 retries", "took <*> retries"),
        ("balance is -1,200.50.", "balance is <*>."),
        ("read 2048 bytes (2.0 KB) of 1 GiB", "read <*> of <*>"),
        ("order 550e8400-e29b-41d4-a716-446655440000 failed", "order <*> failed"),
        ("commit deadbeef at 0x7f3a", "commit <*> at <*>"),
        ("dial tcp 10.0.0.7:5432: refused", "dial tcp <*>: refused"),
        ("peer [fe80::abcd:1] is aa:bb:cc:dd:ee:ff, not ::1", "peer [<*>] is <*>, not <*>"),
        ("mail to ann.lee@example.org bounced", "mail to <*> bounced"),
        ("lookup api.example.com and cache.prod:6379", "lookup <*> and <*>"),
        ("GET https://example.com/a?b=c&d=e failed.", "GET <*> failed."),
        ("cannot open /var/lib/äpp/data: denied", "cannot open <*>: denied"),
        ("cannot open C:\\Users\\ann", "cannot open <*>"),
        ("expired on Fri, 17 Jun 2005 07:07:00", "expired on <*>"),
        ("at 2026-01-02T03:04:05+01:00 done", "at <*> done"),
        ("user=ann request_id=xyz level=error", "user=<*> request_id=<*> level=error"),
        (r#"{"userId":"ann","msg":"no stock"}"#, r#"{"userId":"<*>","msg":"no stock"}"#),
        ("wrong password for root from 10.0.0.1", "wrong password for <*> from <*>"),
        ("session closed for user ann", "session closed for user <*>"),
        ("用户123登录失败", "用户<*>登录失败"),
        ("  padded \t\n  text\n", "padded text"),
    ] {
        assert_eq!(pattern(text), expected);
    }
}

#[test]
fn keeps_words_that_tell_errors_apart() {
    for text in [
        "",
        "user not found",
        "<h>Bad Gateway</h>",
        "May be a read/write conflict",
        "java.io.IOException: Broken pipe",
        "com.amazonaws.services.s3.AmazonS3Exception",
        "std::bad_alloc (out of memory)",
        "error=\"connection refused\"",
    ] {
        assert_eq!(pattern(text), text);
    }
}

#[test]
fn long_stack_traces_keep_their_last_line() {
    let trace =
        |error| pattern(&format!("Traceback:\n{}{error}", "  File \"/app/ä.py\", line 7, in é\n".repeat(2_000)));
    let key = trace("KeyError: 17");
    let value = trace("ValueError");
    assert!(key.starts_with("Traceback: File \"<*>\", line <*>, in é") && key.ends_with("KeyError: <*>"), "{key}");
    assert!(value.ends_with("ValueError") && value.len() <= 503, "{value}");
}

#[test]
fn repeated_and_null_rows_get_their_own_pattern() {
    let texts = StringArray::from(vec![None, Some("a 1"), Some("a 1"), None, Some("a 1"), Some("")]);
    let expected = StringArray::from(vec![None, Some("a <*>"), Some("a <*>"), None, Some("a <*>"), Some("")]);
    assert_eq!(patterns(&texts), expected);
}

proptest! {
    #[test]
    fn any_text_gives_one_line_without_digits(text in "([ \n:/.()=\"a1-]|ä|://|user|Jun|KB){0,60}") {
        let pattern = pattern(&text);
        prop_assert!(!pattern.contains(['\n', '1']) && !pattern.contains("  "), "{pattern:?}");
    }
}
