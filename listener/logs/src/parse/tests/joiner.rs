//! Tests that the two ways to feed a [`Joiner`], which groups lines into messages, give the same messages.
//! [`Joiner::push_str`] has a *shortcut* for JSON objects and access logs, and [`Joiner::push`] has none.
use super::*;
use crate::lines::Line;
use rand::prelude::*;

/// The lines that take the shortcut.
const LONE: [&str; 3] = [
    r#"{"time":"2025-03-04T05:06:07Z","level":"warn","msg":"slow"}"#,
    r#"{"msg":"undated"}"#,
    r#"10.0.0.1 - - [04/Mar/2025:05:06:07 +0000] "GET / HTTP/1.1" 200 7 "-" "curl""#,
];

/// Lines that may rule out the shortcut for the next line, because they begin or continue a stack trace, an object, a
/// table or a container's log.
const OTHERS: [&str; 14] = [
    "2025-03-04 05:06:07 ERROR failed",
    "    indented",
    "",
    "Traceback (most recent call last):",
    "\tat shop.Cart.pay(Cart.java:17)",
    "{",
    "}",
    "time,level,message",
    "2025-03-04T05:06:07Z,info,up",
    "web-1  | 2025-03-04 05:06:07 INFO up",
    "2025-03-04T05:06:07.000000000Z stdout P half",
    "2025-03-04T05:06:07.000000000Z stderr F whole",
    r#"{"log":"half","stream":"stdout","time":"2025-03-04T05:06:07Z"}"#,
    r#"{"log":"whole\n","stream":"stderr","time":"2025-03-04T05:06:07Z"}"#,
];

/// Whether the joiner may take its shortcut.
#[derive(Clone, Copy, PartialEq)]
enum Shortcut {
    Allowed,
    Avoided,
}

fn join(lines: &[&str], format: Format, shortcut: Shortcut) -> Vec<Record> {
    let mut parser = Parser::new(Options { format, ..Options::default() });
    let mut joiner = Joiner::new(Path::new("app.log"));
    let mut records = Vec::new();
    let mut each = |parsed: Parsed<'_>| {
        if let Parsed::Text(record) | Parsed::Json(record, _) = parsed {
            records.push(record.clone());
        }
    };
    let mut previous = Previous::default();
    let mut output = parser.output(&mut previous, NOW, &mut each);
    // Each line's number serves as its end offset, which only has to increase.
    for (line, end) in lines.iter().zip(1..) {
        if shortcut == Shortcut::Allowed {
            joiner.push_str(line, (), end, &mut output);
        } else {
            joiner.push(Line { text: (*line).to_owned(), ..Line::default() }, (), end, &mut output);
        }
    }
    joiner.flush(Settled::ALL, &mut output);
    records
}

#[test]
fn random_lines_give_the_same_messages_with_and_without_the_shortcut() {
    for seed in 0..metlog_test_libraries::random_cases(500_u64, 20_000) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut lines = Vec::new();
        for _ in 0..random.random_range(2..12) {
            let pool: &[&str] = if random.random_ratio(2, 3) { &LONE } else { &OTHERS };
            lines.push(*pool.choose(&mut random).unwrap());
        }
        let format = *[Format::Auto, Format::Auto, Format::Json, Format::Combined].choose(&mut random).unwrap();
        let expected = join(&lines, format, Shortcut::Avoided);
        assert_eq!(join(&lines, format, Shortcut::Allowed), expected, "{format:?}: {lines:#?}");
    }
}
