//! Tests the names and groups of exceptions, using stack traces from real programs and the formats of common loggers.
use super::*;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

const FIXTURES: [&str; 10] = [
    include_str!("fixtures/dotnet.txt"),
    include_str!("fixtures/go.txt"),
    include_str!("fixtures/java.txt"),
    include_str!("fixtures/node.txt"),
    include_str!("fixtures/python.txt"),
    include_str!("fixtures/rust.txt"),
    include_str!("fixtures/ruby.txt"),
    include_str!("fixtures/php.txt"),
    include_str!("fixtures/minified.txt"),
    include_str!("fixtures/kotlin.txt"),
];
const JAVA: &str = "java.lang.IllegalStateException: boom\n\tat shop.Cart.pay(Cart.java:17)";

fn group(stack: &str) -> Group {
    Group::from_message(stack, &[]).unwrap_or_else(|| panic!("no exception in {stack}"))
}

#[test]
fn each_real_bug_is_one_group_in_both_releases() {
    for fixture in FIXTURES {
        let mut ids: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for section in fixture.split("\n=== ").skip(1) {
            let (title, stack) = section.split_once('\n').unwrap();
            let (bug, name) = title.split_once(": ").unwrap_or((title, ""));
            let found = group(stack);
            assert!(name.is_empty() || found.name == name, "{title} is called {}", found.name);
            assert_eq!(group(&stack.replace('\n', "\r\n")).id, found.id, "{title} with CRLF");
            ids.entry(bug).or_default().push(found.id);
        }
        for (bug, ids) in &ids {
            assert!(ids.len() == 2 && ids[0] == ids[1], "{bug}: {ids:?}");
        }
        assert_eq!(BTreeSet::from_iter(ids.values()).len(), ids.len(), "bugs were merged: {ids:?}");
    }
}

#[test]
fn causes_follow_the_exception_with_their_own_frames() {
    for (fixture, cause, function) in [
        (FIXTURES[0], "System.NullReferenceException", "Acme.Shop.Tax"),
        (FIXTURES[2], "java.lang.NullPointerException", "com.acme.Shop.tax"),
        (FIXTURES[3], "TypeError", "tax"),
        (FIXTURES[6], "KeyError", "fetch"),
        (FIXTURES[7], "DivisionByZeroError", "App\\Cart->tax"),
        (FIXTURES[4], "KeyError", "tax"),
    ] {
        let stack = fixture.split("\n=== ").find(|section| section.contains("billing failed")).unwrap();
        let (_, printed) = stack.split_once('\n').unwrap();
        let chain = stack::parse(printed).or_else(|| scripts::parse(printed)).unwrap();
        assert_eq!((chain.len(), chain[0].message), (2, "billing failed"), "{stack}");
        assert!(chain[0].frames[0].function.to_lowercase().ends_with("guard"), "{stack}");
        assert_eq!((chain[1].kind, chain[1].frames[0].function), (cause, function));
    }
}

#[test]
fn words_around_the_exception_are_not_its_type() {
    for text in [
        format!("2025-03-04 05:06:07,123 ERROR Error while paying\n{JAVA}"),
        format!("Error: could not pay\n{JAVA}"),
        format!("shop.Cart: failed with an IOException\n\n{JAVA} ~[classes/:na]"),
        format!("Exception in thread \"main\" {JAVA} [app.jar!/:1.0]"),
        JAVA.replace("\tat ", "\tat java.base/java.io.File.a(File.java:9) ~[na:na]\n\tat app//"),
    ] {
        assert_eq!(
            (group(&text).name.as_str(), group(&text).id),
            ("IllegalStateException at Cart.java:17", group(JAVA).id)
        );
    }
    assert_eq!(group("TypeError [ERR_X]: no\n    at file:///srv/app.mjs:12:9").name, "TypeError at app.mjs:12");
    assert_eq!(group("System.Exception: no\n   at Acme.Shop.Pay(Int32 n)").name, "Exception at Shop.Pay");
    for text in ["a TypeError came\n  at noon", "see main.go:12\nfor more", "Caused by: Error: x\nnothing"] {
        assert_eq!(Group::from_message(text, &[]), None);
    }
}

#[test]
fn the_fields_of_loggers_give_the_same_group() {
    let object = serde_json::json!({"type": "IllegalStateException", "stack": JAVA}).to_string();
    let fields = STACK_FIELDS.map(|key| (key, JAVA));
    for field in fields.into_iter().chain([("err", object.as_str())]) {
        let found = read("failed", [("error", "no trace"), field].into_iter().rev(), |it| it.message.to_owned());
        assert_eq!(found.as_deref(), Some("boom"), "{field:?}");
        assert_eq!(Group::from_message("failed", &[field]).unwrap().id, group(JAVA).id, "{field:?}");
    }
    assert_eq!(Group::from_message("failed", &[("stack", "blue"), ("error", "timeout")]), None);
    assert_eq!(of_message("no frames", [("exception.type", "builtins.KeyError")].into_iter()), "KeyError");
}

#[test]
fn only_anonymous_functions_are_told_apart_by_their_text() {
    let id = |head: &str, function: &str| group(&format!("{head}\n    at {function} (/app/server.js:4:9)")).id;
    let anonymous = "Object.<anonymous>";
    assert_ne!(id("TypeError: no (reading 'a')", anonymous), id("TypeError: no (reading 'b')", anonymous));
    assert_eq!(id("Error: order 12 of 'ann'", anonymous), id("Error: order 345 of 'bob'", anonymous));
    assert_eq!(id("Error: Can't reserve 'apple'", anonymous), id("Error: Can't reserve 'O'Hara'", anonymous));
    assert_ne!(id("Error: Can't connect", anonymous), id("Error: Can't parse", anonymous));
    assert_eq!(id("Error: unknown product: apple", anonymous), id("Error: unknown product: pear", anonymous));
    for named in ["find", "shop.functions.find"] {
        assert_eq!(id("Error: no ann", named), id("Error: no bob", named));
    }
}

#[test]
fn the_keys_of_stored_decisions_do_not_change() {
    let found = group("x.Oops: Error here\n\tat org.json.A.b(A.java:3)\n\tat shop.Cart.pay(Cart.java:17)");
    assert_eq!((found.name.as_str(), found.former_name.as_str()), ("Oops at Cart.java:17", "Error at A.java:3"));
    assert_eq!(found.id, "642390c9b6279d63");
}

#[test]
fn the_loggers_of_ruby_and_php_are_understood() {
    let rack = "rack (3.0.8) lib/rack/head.rb:15:in `call'\napp/cart.rb:3:in 'Cart#pay'";
    let calls = "#0 /app/Cart.php(12): Db->run('a')\n#1 {main}";
    for (text, name) in [
        (format!("E, [2025-03-04T05:06:07 #12] ERROR -- shop: boom (IOError)\n{rack}"), "IOError at cart.rb:3"),
        (format!("[ab-12] Db::NotFound (boom):\n[ab-12]\n[ab-12] {rack}"), "Db::NotFound at cart.rb:3"),
        (format!("pid=1 WARN: KeyError: boom\n{rack}"), "KeyError at cart.rb:3"),
        (
            format!("[object] (PDOException(code: 0): boom at /app/vendor/db.php:3)\n[stacktrace]\n{calls}"),
            "PDOException at Cart.php:12",
        ),
        (format!("App\\Gone: boom\nand more in /app/Db.php:3\nStack trace:\n{calls}"), "App\\Gone at Db.php:3"),
    ] {
        let found = read(&text, [].into_iter(), |thrown| format!("{}: {}", thrown.name(), thrown.message));
        assert_eq!(found, Some(format!("{name}: boom")));
    }
}

#[test]
fn without_telling_frames_the_text_decides() {
    for stack in ["e@https://shop.test/a.js:1:900\n@https://shop.test/a.js:1:950", "lib/cart.ex:7: Cart.pay/1"] {
        let of = |message| {
            let fields = [("exception.type", "Oops"), ("exception.message", message), ("exception.stacktrace", stack)];
            assert_eq!(read("", fields.into_iter(), |thrown| thrown.stack.to_owned()).unwrap(), stack);
            Group::from_message("", &fields).unwrap()
        };
        assert_eq!(of("order 12 failed").id, of("order 345 failed").id);
        assert_ne!(of("order 12 failed").id, of("nothing in stock").id);
        assert_eq!(
            of("nothing in stock").former_id,
            Group::from_message("", &[("exception.type", "Oops")]).map(|it| it.id)
        );
    }
}

#[test]
fn without_a_stack_trace_the_pattern_of_the_message_decides() {
    let of = |message| Group::from_message("", &[("error.type", "errorString"), ("error.message", message)]).unwrap();
    assert_eq!(of("order 12 of 'ann' failed").id, of("order 345 of 'bob' failed").id);
    assert_ne!(of("context canceled").id, of("ledger is out of balance").id);
    assert_eq!([of("context canceled").former_id, of("").former_id], [Some(of("").id), None]);
}

#[test]
fn the_order_in_which_tasks_fail_does_not_count() {
    let id = |kinds: [&str; 2]| {
        let members =
            kinds.map(|kind| format!("    |   File \"/app/a.py\", line 2, in f\n    | {kind}: no\n")).concat();
        group(&format!("  |   File \"/app/a.py\", line 7, in g\n  | ExceptionGroup: two\n  +-+--\n{members}")).id
    };
    assert_eq!(id(["KeyError", "OSError"]), id(["OSError", "KeyError"]));
    assert_ne!(id(["KeyError", "OSError"]), id(["KeyError", "TypeError"]));
}

#[test]
fn a_computed_timeout_is_one_bug_and_keeps_its_former_id() {
    let timeout = |ms: u32| {
        let frame = "\tat kotlinx.coroutines.TimeoutCoroutine.run(Timeout.kt:156)";
        group(&format!("kotlinx.coroutines.TimeoutCancellationException: Timed out waiting for {ms} ms\n{frame}"))
    };
    assert_eq!(timeout(2_871).id, timeout(1_344).id);
    assert_ne!(timeout(2_500).id, timeout(3_000).id);
    assert_eq!(timeout(2_500).former_id.unwrap(), timeout(3_000).former_id.unwrap());
}

proptest! {
    #[test]
    fn a_trace_may_be_cut_anywhere(fixture in 0..FIXTURES.len(), start in 0..3_000_usize, length in 0..900_usize) {
        let text = FIXTURES[fixture].chars().skip(start).take(length).collect::<String>().replace('e', "é");
        prop_assert_eq!(Group::from_message(&text, &[]).map(|it| it.name).unwrap_or_default(), of_message(&text, [].into_iter()));
    }
}
