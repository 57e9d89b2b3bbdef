//! Property tests of the statsd and Metlog JSON parsers: a statsd line gives back the sample that it was written from,
//! a message's `fields` may have any shape, and no input causes a panic.
use metlog_formats::metlog_json::{Decoder, objects, statistic};
use metlog_formats::statsd::{self, Annotation, Lines, MetricKind, Reason, Sample, Value};
use metlog_model::rows::MessageRows;
use proptest::prelude::*;
use serde_json::Value as Json;

/// A sample that owns its parts.
#[derive(Debug, Clone, PartialEq)]
struct OwnedSample {
    name: String,
    tags: String,
    kind: MetricKind,
    value: OwnedValue,
    rate: f64,
}

#[derive(Debug, Clone, PartialEq)]
enum OwnedValue {
    Number(f64),
    Delta(f64),
    Member(Vec<u8>),
}

/// Collects the output of the statsd parser, and checks what must hold for any input.
#[derive(Default)]
struct Parsed {
    samples: Vec<OwnedSample>,
    /// The number of events, service checks and refused lines.
    others: usize,
}

impl Lines for Parsed {
    fn sample(&mut self, sample: Sample<'_>) {
        assert!(!sample.name.is_empty() && sample.rate.is_finite() && sample.rate > 0.0);
        // The result may be an error; the call must only not panic.
        let _ = statsd::canonical(sample.name, sample.tags);
        let value = match sample.value {
            Value::Number(number) => OwnedValue::Number(number),
            Value::Delta(number) | Value::Negative(number) => OwnedValue::Delta(number),
            Value::Member(member) => OwnedValue::Member(member.to_vec()),
        };
        if let OwnedValue::Number(number) | OwnedValue::Delta(number) = value {
            assert!(number.is_finite());
        }
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let name = text(sample.name);
        let tags = text(sample.tags);
        self.samples.push(OwnedSample { name, tags, kind: sample.kind, value, rate: sample.rate });
    }
    fn message(&mut self, annotation: &Annotation<'_>) {
        annotation.write(&mut MessageRows::default().begin());
        self.others += 1;
    }
    fn bad(&mut self, line: &[u8], _: Reason) {
        assert!(!line.is_empty());
        self.others += 1;
    }
}

fn parse(datagram: &[u8]) -> Parsed {
    let mut parsed = Parsed::default();
    statsd::parse(datagram, &mut parsed);
    parsed
}

/// Finite numbers: integers, short decimals, and floats of any size.
fn finite() -> impl Strategy<Value = f64> {
    prop_oneof![
        any::<i32>().prop_map(f64::from),
        (any::<i32>(), 0..7).prop_map(|(number, digits)| f64::from(number) / 10f64.powi(digits)),
        prop::num::f64::NORMAL | prop::num::f64::ZERO | prop::num::f64::SUBNORMAL,
    ]
}

/// A sample, and the type that its line has after the `|`, such as `ms`.
fn sample() -> impl Strategy<Value = (OwnedSample, &'static str)> {
    let name = "[a-zA-Z][a-zA-Z0-9_. /;=,#-]{0,20}";
    let tags = "([a-z]{1,5}(:[a-z0-9:./]{0,8})?(,[a-z]{1,3}){0,2})?";
    // A set's member has no colon if it starts with a digit. The parser refuses `a,to=db:80:1|s`, in which 80 may be a
    // port at the end of the name's tags.
    let member = "([a-z@#.][a-z0-9:@#.]{0,11})|[0-9]{1,12}";
    let value = (0..6usize, finite(), member);
    let rate = prop_oneof![Just(1.0), 1e-9..1.0f64];
    (name, tags, value, rate).prop_map(|(name, tags, (variant, number, member), rate)| {
        let (kind, line_type, value) = match variant {
            0 => (MetricKind::Counter, "c", OwnedValue::Number(number)),
            1 => (MetricKind::Gauge, "g", OwnedValue::Number(number.abs())),
            2 => (MetricKind::Gauge, "g", OwnedValue::Delta(number)),
            3 => (MetricKind::Timer, "ms", OwnedValue::Number(number.abs())),
            4 => (MetricKind::Timer, if rate < 1.0 { "h" } else { "d" }, OwnedValue::Number(number)),
            _ => (MetricKind::Set, "s", OwnedValue::Member(member.into_bytes())),
        };
        (OwnedSample { name, tags, kind, value, rate }, line_type)
    })
}

fn value_text(value: &OwnedValue) -> String {
    match value {
        OwnedValue::Number(number) => format!("{number}"),
        OwnedValue::Delta(number) => format!("{number:+}"),
        OwnedValue::Member(member) => String::from_utf8(member.clone()).unwrap(),
    }
}

/// Writes a sample as a statsd line.
fn line(sample: &OwnedSample, line_type: &str) -> String {
    let rate = if sample.rate == 1.0 { String::new() } else { format!("|@{}", sample.rate) };
    let tags = if sample.tags.is_empty() { String::new() } else { format!("|#{}", sample.tags) };
    format!("{}:{}|{line_type}{rate}{tags}", sample.name, value_text(&sample.value))
}

/// Appends the fields that a value at `path` is expected to become, such as `a.b` and `a.list[0]`.
fn flatten(value: &Json, path: String, fields: &mut Vec<(String, String)>) {
    match value {
        Json::Object(members) if !members.is_empty() => {
            for (key, value) in members {
                flatten(value, format!("{path}.{key}"), fields);
            }
        }
        Json::Array(items) if !items.is_empty() => {
            for (index, item) in items.iter().enumerate() {
                flatten(item, format!("{path}[{index}]"), fields);
            }
        }
        Json::Null => (),
        Json::String(text) => push_field(path, text.clone(), fields),
        other => push_field(path, other.to_string(), fields),
    }
}

/// Appends a field. If `path` is already a key, the new key is the first free one of `path#2`, `path#3` and so on.
fn push_field(path: String, text: String, fields: &mut Vec<(String, String)>) {
    let is_taken = |key: &str| fields.iter().any(|(taken, _)| taken == key);
    let key =
        if is_taken(&path) { (2..).map(|n| format!("{path}#{n}")).find(|key| !is_taken(key)).unwrap() } else { path };
    fields.push((key, text));
}

fn any_json() -> impl Strategy<Value = Json> {
    let leaf = prop_oneof![
        Just(Json::Null),
        any::<bool>().prop_map(Json::from),
        any::<i64>().prop_map(Json::from),
        any::<f64>().prop_map(Json::from),
        any::<String>().prop_map(Json::from),
        "[ -~]{0,12}".prop_map(Json::from),
    ];
    leaf.prop_recursive(6, 48, 6, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..6).prop_map(Json::from),
            prop::collection::vec(("[a-c.#]{0,2}|\\PC{0,4}", inner), 0..6)
                .prop_map(|members| members.into_iter().collect()),
        ]
    })
}

/// Fragments of statsd's syntax.
const STATSD_PIECES: &[&str] = &[
    "a", ":", "|", "\n", "\r", "c", "ms", "_e{", "1,1", "}:", "_sc|", "@", "#", "d:", "m:", "1", ".5", "-", ",", ";",
    "=",
];

/// Fragments of Metlog JSON.
const JSON_PIECES: &[&str] = &[
    "{",
    "}",
    "[",
    "]",
    ",",
    ":",
    "\"",
    "\\ud83d",
    "\\",
    "\"type\":\"t\"",
    "\"fields\":",
    "\"timestamp\":\"2012-07-18T21:13:25\"",
    "null",
    "1.5",
    "-",
    "\n",
    "\"a\"",
    "\"payload\":",
    "\"type\":\"counter\"",
];

/// Nearly valid input: a sequence of the given fragments, with a few arbitrary bytes among them.
fn pieces(pieces: &'static [&'static str]) -> impl Strategy<Value = Vec<u8>> {
    let piece = prop_oneof![
        8 => prop::sample::select(pieces).prop_map(|piece| piece.as_bytes().to_vec()),
        1 => prop::collection::vec(any::<u8>(), 0..4),
    ];
    prop::collection::vec(piece, 0..24).prop_map(|pieces| pieces.concat())
}

proptest! {
    #[test]
    fn a_line_gives_back_its_sample(
        samples in prop::collection::vec(sample(), 1..6),
        separator in prop::sample::select(&["\n", "\r\n", "\n\n"][..]),
    ) {
        let lines: Vec<_> = samples.iter().map(|(sample, line_type)| line(sample, line_type)).collect();
        let found = parse(lines.join(separator).as_bytes());
        let expected: Vec<_> = samples.into_iter().map(|(sample, _)| sample).collect();
        prop_assert_eq!(&found.samples, &expected, "{:?}", lines);
        prop_assert_eq!(found.others, 0);
    }

    /// Guarantees: the parser's fast path agrees with its slow path. Appending the unknown section `|x`, which the
    /// parser ignores, forces the slow path.
    #[test]
    fn an_unknown_section_changes_nothing(
        name in "[a-z.!$]{1,4}",
        value in prop::sample::select(&["1", "-2.5", "+3", "1e5", "x", "", "1:2", "nan"][..]),
        kind in prop::sample::select(&["c", "ms", "g", "s", "h", "d", "m", "q", ""][..]),
        more in pieces(&["|@0.5", "|@2", "|#t:1", "|#t", "|@0.1|#a:b"]),
    ) {
        let line = [format!("{name}:{value}|{kind}").as_bytes(), &more].concat();
        // A final `\r` or NUL ends the line, so the section goes before it.
        let (text, end) = line.split_at(line.iter().rposition(|byte| !b"\r\0".contains(byte)).unwrap() + 1);
        prop_assume!(!line.contains(&b'\n') && !text.ends_with(b"|"));
        // A colon after the last section would start another value for the same name.
        prop_assume!(line.iter().rposition(|byte| *byte == b':').is_some_and(|colon| line[colon..].contains(&b'|')));
        prop_assert_eq!(parse(&line).samples, parse(&[text, b"|x", end].concat()).samples);
    }

    #[test]
    fn canonical_names_and_tags_are_fit_for_graphite_and_stable(name in "\\PC{1,30}", tags in "\\PC{0,30}") {
        let Ok((name, tags)) = statsd::canonical(name.as_bytes(), tags.as_bytes()) else { return Ok(()) };
        prop_assert_eq!(statsd::canonical(name.as_bytes(), b"").map(|(name, _)| name), Ok(name.clone()));
        prop_assert!(tags.is_sorted_by(|a, b| a.0 < b.0), "{:?}", tags);
        for (key, value) in &tags {
            prop_assert!(!key.is_empty() && !key.contains([';', '!', '^', '=']), "{:?}", tags);
            prop_assert!(!value.is_empty() && !value.contains(';') && !value.starts_with('~'), "{:?}", tags);
            prop_assert!(!key.contains(char::is_whitespace) && !value.contains(char::is_whitespace), "{:?}", tags);
        }
        // The same series, written in Graphite's `name;key=value` form, has the same canonical name and tags.
        let again: Vec<_> = tags.iter().map(|(key, value)| format!(";{key}={value}")).collect();
        prop_assert_eq!(statsd::canonical(format!("{name}{}", again.concat()).as_bytes(), b""), Ok((name, tags)));
    }

    #[test]
    fn fields_of_any_shape_are_kept(fields in any_json(), pretty in any::<bool>()) {
        let text = if pretty { serde_json::to_string_pretty(&fields) } else { serde_json::to_string(&fields) }.unwrap();
        let text = format!("{{\"type\":\"t\",\"fields\":{text}\n}}");
        let whole: Vec<&[u8]> = objects(text.as_bytes()).collect();
        prop_assert_eq!(&whole, &[text.as_bytes()]);
        let mut rows = MessageRows::default();
        let row = Decoder::default().decode(text.as_bytes(), &mut rows);
        let found = row.map(|row| row.to_message(0).fields);
        let mut expected = Vec::new();
        match &fields {
            Json::Null => (),
            Json::Object(members) => {
                for (key, value) in members {
                    flatten(value, key.clone(), &mut expected);
                }
            }
            Json::Array(items) if items.is_empty() => (),
            other => flatten(other, "fields".to_owned(), &mut expected),
        }
        prop_assert_eq!(found, Ok(expected));
    }

    #[test]
    fn arbitrary_bytes_cause_no_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        parse(&bytes);
        let mut rows = MessageRows::default();
        for object in objects(&bytes) {
            let _ = Decoder::default().decode(object, &mut rows);
        }
    }

    #[test]
    fn nearly_valid_statsd_causes_no_panic(bytes in pieces(STATSD_PIECES)) {
        parse(&bytes);
    }

    #[test]
    fn nearly_valid_json_causes_no_panic(bytes in pieces(JSON_PIECES)) {
        let mut decoder = Decoder::default();
        let mut rows = MessageRows::default();
        for object in objects(&bytes) {
            if let Ok(row) = decoder.decode(object, &mut rows) {
                let _ = statistic(&row);
                row.commit(1);
            }
        }
        prop_assert!(rows.finish().is_ok());
    }
}
