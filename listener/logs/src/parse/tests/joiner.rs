//! Tests that the joiner's shortcut for JSON and access logs gives the same messages as its general way.
use super::*;
use crate::lines::Line;
use rand::prelude::*;

/// The lines that take the shortcut.
const LONE: [&str; 3] = [
    r#"{"time":"2025-03-04T05:06:07Z","level":"warn","msg":"slow"}"#,
    r#"{"msg":"undated"}"#,
    r#"10.0.0.1 - - [04/Mar/2025:05:06:07 +0000] "GET / HTTP/1.1" 200 7 "-" "curl""#,
];

/// Lines after which the joiner holds something, or reads the file in another way.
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

fn joined(lines: &[&str], format: Format, takes_shortcut: bool) -> Vec<Record> {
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
    for (line, end) in lines.iter().zip(1..) {
        if takes_shortcut {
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
        assert_eq!(joined(&lines, format, true), joined(&lines, format, false), "{format:?}: {lines:#?}");
    }
}
