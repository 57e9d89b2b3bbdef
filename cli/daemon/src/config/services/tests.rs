//! Tests the errors about invalid `[[services]]` tables.
use crate::config::{Context, from_text};

#[test]
fn rules_that_cannot_apply_are_reported() {
    let context = Context::of_this_process(None).unwrap();
    for (keys, expected) in [
        ("loggers = [\"app\"]", "services[0].name: is required"),
        ("name = \"a\"\nloggers = [\"*.log\"]", "a prefix followed by a single `*`"),
        ("name = \"a\"\nmetrics = [\"http.*\"]", "without `*`"),
        (
            "name = \"a\"\nmetrics = [\"db\"]\n[[services]]\nname = \"b\"\nmetrics = [\"db.\"]",
            "services[1].metrics: `db` already belongs to the service `a`",
        ),
    ] {
        let found = from_text("metlog.toml", &format!("[[services]]\n{keys}"), &context).unwrap_err().to_string();
        assert!(found.contains(expected), "{found}");
    }
}
