//! Tests of the syslog parser, on messages as real senders write them and with random damage, and of the *framer*,
//! which splits a connection's bytes into messages. A message ends with a newline or NUL, or begins with its length.
use super::*;
use metlog_model::time::rfc3339;
use proptest::prelude::*;

/// 2026-01-01T00:00:30Z.
const NOW: i64 = 1_767_225_630_000_000;
/// [`NOW`] as text: the timestamp of a message that has no usable time of its own.
const RECEIPT: &str = "2026-01-01T00:00:30.000000Z";

/// A message as it is journaled: after its time of arrival, the listener's time zone, and the sender's address `peer`.
fn datagram(time: i64, zone: &str, message: &[u8]) -> Vec<u8> {
    let mut datagram = Vec::new();
    Arrival { time, zone, host: "peer" }.write(message, &mut datagram);
    datagram
}

/// Parses a message that arrives at [`NOW`], in the zone +01:00.
fn parsed(text: &str) -> Message {
    message(&datagram(NOW, "+01:00", text.as_bytes())).unwrap()
}

/// Each example is a message, its expected `severity|hostname|logger|pid|payload`, and its expected time in UTC.
const EXAMPLES: &[(&str, &str, &str)] = &[
    ("<34>Dec 31 22:14:15 web su: 'su root' failed", "2|web|su|0|'su root' failed", "2025-12-31T21:14:15.000000Z"),
    ("<30>Jan  1 01:00:29 cron[12]: started\n", "6|peer|cron|12|started", "2026-01-01T00:00:29.000000Z"),
    ("<30>Jan 1 01:00:29 cron: a: b", "6|peer|cron|0|a: b", "2026-01-01T00:00:29.000000Z"),
    ("<22>Jan 01 01:00:29 ::1 postfix/smtpd[7]:  x", "6|::1|postfix/smtpd|7| x", "2026-01-01T00:00:29.000000Z"),
    ("<19>Jan  1 01:00:29 web postfix/smtpd[9] x", "3|web|postfix/smtpd|9|x", "2026-01-01T00:00:29.000000Z"),
    ("<11>items[0] is empty", "3|peer||0|items[0] is empty", RECEIPT),
    ("<13>Jan  1 01:00:29 web -- MARK --", "5|web||0|-- MARK --", "2026-01-01T00:00:29.000000Z"),
    ("<166>Mar 04 2025 05:06:07: %ASA-6-1: built", "6|peer|%ASA-6-1|0|built", "2025-03-04T04:06:07.000000Z"),
    ("<13>Mar  4 05:06:07.25 2025 sw a: b", "5|sw|a|0|b", "2025-03-04T04:06:07.250000Z"),
    ("<13>2025-03-04T05:06:07.5-05:00 web a[1]: b", "5|web|a|1|b", "2025-03-04T10:06:07.500000Z"),
    ("<13>2025-03-04T05:06:07 INFO b", "5|peer||0|INFO b", "2025-03-04T04:06:07.000000Z"),
    ("Dec 10 06:55:46 lab sshd[24200]: closed", "6|lab|sshd|24200|closed", "2025-12-10T05:55:46.000000Z"),
    ("<165>1 2003-10-11T22:14:15.003Z web app 9 - - \u{feff}é", "5|web|app|9|é", "2003-10-11T22:14:15.003000Z"),
    ("<0>1 - - - - - -", "0|peer||0|", RECEIPT),
    ("<40>1 - host app web.3 - State changed", "0|host|app|0|State changed", RECEIPT),
    ("<14>1 - h a - - [id a=\"unclosed] b", "6|h|a|0|[id a=\"unclosed] b", RECEIPT),
    ("<11>disk full\nsecond line\0", "3|peer||0|disk full\nsecond line", RECEIPT),
    ("<11>shop: disk full\0", "3|peer|shop|0|disk full", RECEIPT),
    ("<11>Error: disk full", "3|peer||0|Error: disk full", RECEIPT),
    ("<14>{\"a\": 1}", "6|peer||0|{\"a\": 1}", RECEIPT),
    ("<14>http://a/b c", "6|peer||0|http://a/b c", RECEIPT),
    ("<14>1 item was put in the cart", "6|peer||0|1 item was put in the cart", RECEIPT),
    ("<189>12: *Mar  1 18:46:11: %SYS-5: x", "5|peer||0|12: *Mar  1 18:46:11: %SYS-5: x", RECEIPT),
    ("<13>Feb 30 01:00:00 web a: b", "5|peer||0|Feb 30 01:00:00 web a: b", RECEIPT),
    ("<192>note: text", "6|peer||0|<192>note: text", RECEIPT),
    ("note: text", "6|peer||0|note: text", RECEIPT),
    ("<189>Mar  4 05:06:07 UTC sw2 link: down", "5|sw2|link|0|down", "2025-03-04T05:06:07.000000Z"),
    ("<189>Mar  4 05:06:07.5 EET: %LINK-3: up", "5|peer|%LINK-3|0|up", "2025-03-04T03:06:07.500000Z"),
    ("<189>Mar  4 05:06:07 PST 2024 sw a: b", "5|sw|a|0|b", "2024-03-04T13:06:07.000000Z"),
    ("<189>Mar  4 05:06:07 2024 JST sw a: b", "5|sw|a|0|b", "2024-03-03T20:06:07.000000Z"),
    ("<189>Mar  4 05:06:07 CST sw a: b", "5|sw|a|0|b", "2025-03-04T04:06:07.000000Z"),
    ("<30>Mar  4 05:06:07 WEST sshd[7]: b", "6|WEST|sshd|7|b", "2025-03-04T04:06:07.000000Z"),
    ("<11>1 1970-01-01T00:00:12+01:00 router pppd 7 - - down", "3|router|pppd|7|down", RECEIPT),
    ("<11>0001-01-01T00:00:00Z router pppd[7]: down", "3|router|pppd|7|down", RECEIPT),
    ("<30>Mar  4 05:06:07 node nginx:1.25[812]: up", "6|node|nginx:1.25|812|up", "2025-03-04T04:06:07.000000Z"),
    ("<30>Mar  4 05:06:07 gdm-password][12]: up", "6|peer|gdm-password]|12|up", "2025-03-04T04:06:07.000000Z"),
    (r"<30>Mar  4 05:06:07 h a\x2db[1]: up", r"6|h|a\x2db|1|up", "2025-03-04T04:06:07.000000Z"),
    ("<30>a:b[1]: up", "6|peer||0|a:b[1]: up", RECEIPT),
    ("26 <13>Mar  4 05:06:07 h a: b", "5|h|a|0|b", "2025-03-04T04:06:07.000000Z"),
    ("3 <13>is no length", "6|peer||0|3 <13>is no length", RECEIPT),
];

#[test]
fn reads_the_header_and_keeps_the_rest_as_text() {
    for (text, columns, time) in EXAMPLES {
        let Message { severity, hostname, logger, pid, payload, timestamp, .. } = parsed(text);
        let found = format!("{}|{hostname}|{logger}|{pid}|{payload}", severity.number());
        assert_eq!((found.as_str(), rfc3339(timestamp).as_str()), (*columns, *time), "{text}");
        assert_eq!(has_time(text.as_bytes()), *time != RECEIPT, "{text}");
    }
    assert_eq!(message(&datagram(NOW, "UTC", b"<13>a\xFFb")).unwrap().payload, "a\u{fffd}b");
    assert_eq!(message(&datagram(NOW, "UTC", b"\r\n")), Err("empty"));
}

/// An RFC 5424 message whose structured data has escapes, a repeated name, and an element without parameters.
const STRUCTURED: &str = r#"<165>1 - h a web.1 ID47 [x@1 a="\"q\" \] \\ \n" ip="1" ip="é]"][bare] [text]"#;

#[test]
fn structured_data_becomes_fields() {
    let Message { fields, payload, .. } = parsed(STRUCTURED);
    let fields: Vec<String> = fields.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let expected =
        ["facility=local4", "procid=web.1", "msgid=ID47", r#"x@1.a="q" ] \ \n"#, "x@1.ip=1", "x@1.ip#2=é]", "bare="];
    assert_eq!(fields, expected);
    assert_eq!(payload, "[text]");
}

#[test]
fn year_and_zone_come_from_the_arrival() {
    for (received, zone, written, expected) in [
        ("2025-12-31T23:30:00Z", "Asia/Tokyo", "Jan  1 08:30:00", "2025-12-31T23:30:00"),
        ("2026-01-01T00:30:00Z", "-05:00", "Dec 31 19:30:00", "2026-01-01T00:30:00"),
        ("2026-01-01T00:30:00Z", "Europe/Berlin", "Jul  1 12:00:00", "2025-07-01T10:00:00"),
        ("2026-03-01T00:00:00Z", "UTC", "Feb 29 12:00:00", "2024-02-29T12:00:00"),
        // The hour that occurs twice, and the one that is skipped.
        ("2025-10-26T01:00:01Z", "Europe/Berlin", "Oct 26 02:59:59", "2025-10-26T00:59:59"),
        ("2025-10-26T01:00:01Z", "Europe/Berlin", "Oct 26 02:00:00", "2025-10-26T01:00:00"),
        ("2025-03-30T01:30:00Z", "Europe/Berlin", "Mar 30 02:30:00", "2025-03-30T01:30:00"),
    ] {
        let received = time::rfc3339(received).and_then(Time::utc).unwrap();
        let found = message(&datagram(received, zone, format!("<13>{written} h a: b").as_bytes())).unwrap();
        assert_eq!(rfc3339(found.timestamp), format!("{expected}.000000Z"), "{written} in {zone}");
    }
}

/// The outcome of framing a whole connection.
#[derive(Debug, PartialEq)]
struct Framed {
    /// Each message, or `too long` in place of one that exceeds the limit.
    messages: Vec<String>,
    /// The bytes that were still no complete message when the connection closed.
    leftover_bytes: usize,
}

/// Frames a stream that arrives in pieces of `piece_bytes` bytes.
fn frames(stream: &[u8], piece_bytes: usize) -> Framed {
    frame_pieces(stream.chunks(piece_bytes))
}

/// Frames a stream that arrives in these pieces, after which the connection closes.
fn frame_pieces<'p>(pieces: impl Iterator<Item = &'p [u8]>) -> Framed {
    let mut framer = Framer::default();
    let mut held = Vec::new();
    let mut found = Vec::new();
    // As with a socket, an empty read means that the connection has closed.
    for piece in pieces.chain([&[][..]]) {
        held.extend_from_slice(piece);
        let mut rest = &held[..];
        while let Some(frame) = framer.take(&mut rest, if piece.is_empty() { Flow::Closed } else { Flow::Running }) {
            match frame {
                Frame::Message(message) => found.push(String::from_utf8_lossy(message).into_owned()),
                Frame::TooLong(_) => found.push("too long".to_owned()),
                Frame::Skipped => (),
            }
        }
        held = rest.to_vec();
    }
    Framed { messages: found, leftover_bytes: held.len() }
}

#[test]
fn frames_do_not_depend_on_how_the_stream_is_cut() {
    let stream = b"404 not found\n<1>a\r\n\n6 <2>b\nc\n2 no<3>d\0<4>last";
    let expected = ["404 not found", "<1>a\r", "<2>b\nc", "no", "<3>d", "<4>last"].map(String::from).to_vec();
    for piece in 1..=stream.len() {
        assert_eq!(frames(stream, piece), Framed { messages: expected.clone(), leftover_bytes: 0 }, "{piece}");
    }
    assert_eq!(frames(b"9 <1>cut", 3), Framed { messages: vec![], leftover_bytes: 8 });
}

#[test]
fn a_message_that_ends_with_nul_keeps_its_lines() {
    assert_eq!(frames(b"<1>a\n  b\n<c>\0<2>d\ne\n<3>f\0", 100).messages, ["<1>a\n  b\n<c>", "<2>d", "e", "<3>f"]);
}

#[test]
fn text_that_starts_with_a_number_has_no_length() {
    assert_eq!(frames(b"54 <1 minute\n<2>a\n", 100).messages, ["54 <1 minute", "<2>a"]);
}

/// `Framer::pause` is how long a sender must be silent before a newline counts as the end of a message.
#[test]
fn a_pause_ends_the_last_line_and_is_longest_for_senders_that_end_messages_with_nul() {
    let mut framer = Framer::default();
    let mut rest = &b"<1>a\n"[..];
    let initial_pause = framer.pause();
    assert_eq!(framer.take(&mut rest, Flow::Running), None);
    assert_eq!(framer.take(&mut rest, Flow::Paused), Some(Frame::Message(b"<1>a")));
    assert!(framer.pause() < initial_pause);
    rest = b"<1>b\0<1>c\nd\n";
    let is_closed = false;
    assert_eq!(framer.next(&mut rest, is_closed), Some(Frame::Message(b"<1>b")));
    assert!(framer.next(&mut rest, is_closed).is_none() && framer.pause() > initial_pause);
    assert_eq!(framer.take(&mut rest, Flow::Paused), Some(Frame::Message(b"<1>c\nd")));
}

#[test]
fn skips_all_lines_of_a_traceback_that_is_too_long() {
    let stream = format!("<1>a\0<1>b{}\0<1>c\0", "\n  frame".repeat(MESSAGE_BYTES_MAX / 4));
    for piece in [1_000, 1_400, 1 << 20] {
        assert_eq!(frames(stream.as_bytes(), piece).messages, ["<1>a", "too long", "<1>c"]);
    }
}

#[test]
fn skips_only_the_message_that_is_too_long() {
    let with_size = |bytes: usize| format!("<1>{}", "x".repeat(bytes - "<1>".len()));
    let longest = with_size(MESSAGE_BYTES_MAX);
    let just_over = with_size(MESSAGE_BYTES_MAX + 1);
    let far_over = with_size(3 * MESSAGE_BYTES_MAX);
    let texts = [&just_over, &longest, &far_over, "<2>a"];
    let lines = texts.join("\n");
    let with_lengths = texts.map(|text| format!("{} {text}", text.len())).concat();
    for (stream, piece) in [(&lines, 5_000), (&lines, 1 << 20), (&with_lengths, 5_000), (&with_lengths, 1 << 20)] {
        // `assert_eq!` would print 64 KiB on failure.
        assert!(frames(stream.as_bytes(), piece).messages == ["too long", &longest, "too long", "<2>a"], "{piece}");
    }
}

/// A redactor that changes nothing.
struct NoRules;

impl Redactor for NoRules {
    fn message(&self, _: &mut Message) -> Result<(), &'static str> {
        Ok(())
    }
    fn tags(&self, _: crate::SeriesInfo<'_>, _: &mut Vec<(String, String)>) {}
}

/// Two of the three framings that the next test draws. The third is a length before the message.
const ENDS_WITH_NEWLINE: usize = 0;
const ENDS_WITH_NUL: usize = 1;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn messages_in_any_framing_stay_whole_in_any_split(
        messages in prop::collection::vec((0..3usize, prop::collection::vec("[a <1]{0,4}", 1..4)), 1..6),
        piece in 1..40usize,
    ) {
        let mut stream = String::new();
        let mut expected = Vec::new();
        for (framing, lines) in messages {
            let message = format!("<13>{}", lines.join(if framing == ENDS_WITH_NEWLINE { " " } else { "\n" }));
            stream += &match framing {
                ENDS_WITH_NEWLINE => format!("{message}\n"),
                ENDS_WITH_NUL => format!("{message}\0"),
                _ => format!("{} {message}", message.len()),
            };
            expected.push(message);
        }
        prop_assert_eq!(frames(stream.as_bytes(), piece), Framed { messages: expected, leftover_bytes: 0 });
    }

    #[test]
    fn any_split_of_any_stream_gives_the_same_frames(
        pieces in prop::collection::vec("(<1>|<|>|1|4 | |a|\n|\x00){1,4}", 1..12),
    ) {
        prop_assert_eq!(frame_pieces(pieces.iter().map(String::as_bytes)), frames(pieces.concat().as_bytes(), 1_000));
    }

    #[test]
    fn any_damaged_message_is_one_row_with_and_without_privacy_rules(
        example in 0..=EXAMPLES.len(),
        edits in prop::collection::vec((0..100usize, 0..3usize, "[<>\\[\\]\\\\\" :=.09é\n\\-]{0,2}"), 1..4),
    ) {
        // The index after the last example selects `STRUCTURED`.
        let mut bytes = EXAMPLES.get(example).map_or(STRUCTURED, |&(text, _, _)| text).as_bytes().to_vec();
        for (at, removed, inserted) in edits {
            let at = at % bytes.len().max(1);
            bytes.splice(at..bytes.len().min(at + removed), inserted.bytes());
        }
        // The framer must not panic.
        frames(&bytes, 7);
        let datagram = datagram(NOW, "Europe/Berlin", &bytes);
        // Redaction converts the message to Metlog JSON, which must describe the same row.
        let (code, json) = &crate::redact(CODE, &datagram, &NoRules).moved[0];
        prop_assert_eq!(crate::describe(*code, json).unwrap(), crate::describe(CODE, &datagram).unwrap());
    }
}

/// The parameters of an element of structured data, as names and unescaped values.
fn parameters() -> impl Strategy<Value = Vec<(String, String)>> {
    prop::collection::vec(("[a-z\\[\\\\]{1,4}", "[n \"\\\\\\]é]{0,12}"), 0..3)
}

proptest! {
    #[test]
    fn any_message_of_rfc_5424_is_read_back(
        priority in 0..192u8,
        time in 0..4 * NOW,
        parts in prop::array::uniform4("([a-z\\[é][!-~]{0,12})?"),
        elements in prop::collection::vec(("[a-z@1]{1,5}", parameters()), 0..3),
        text in "\\PC{0,20}",
    ) {
        let mut data = String::new();
        let mut expected = Vec::new();
        for (id, parameters) in elements {
            data += &format!("[{id}");
            if parameters.is_empty() {
                expected.push((id.clone(), String::new()));
            }
            for (name, value) in parameters {
                data += &format!(" {name}=\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\"").replace(']', "\\]"));
                expected.push((format!("{id}.{name}"), value));
            }
            data += "]";
        }
        let words = parts.iter().chain([&data]).map(|part| if part.is_empty() { "-" } else { part });
        let message = format!("<{priority}>1 {} {} {text}", rfc3339(time), words.collect::<Vec<_>>().join(" "));

        let line = parse(&message);
        prop_assert_eq!(line.priority, Some(priority));
        prop_assert_eq!(line.time.and_then(Time::utc), Some(time));
        prop_assert_eq!([line.hostname, line.application, line.process_id, line.message_id], parts);
        prop_assert_eq!(line.text, text);
        let mut fields = Vec::new();
        line.fields(|key, value| fields.push((key.to_owned(), value.to_owned())));
        fields.retain(|(key, _)| !["facility", "procid", "msgid"].contains(&key.as_str()));
        prop_assert_eq!(fields, expected);
    }

    #[test]
    fn any_message_of_rfc_3164_is_read_back(
        priority in prop::option::of(0..192u8),
        seconds_ago in 0..300 * 86_400i64,
        layout in prop::sample::select(&["%b %e %T", "%b %d %Y %T UTC", "%b %-d %T%.3f GMT %Y", "%FT%TZ"][..]),
        hostname in "(web[a-z0-9.-]{0,12})?",
        application in "app[a-z/()@.-]{0,12}",
        process_id in "[0-9]{0,5}",
        text in "\\PC{0,20}",
    ) {
        let time = chrono::DateTime::from_timestamp_micros(NOW - seconds_ago * 1_000_000).unwrap();
        let start = priority.map(|priority| format!("<{priority}>")).unwrap_or_default();
        let process = if process_id.is_empty() { String::new() } else { format!("[{process_id}]") };
        let message = format!("{start}{} {hostname} {application}{process}: {text}", time.format(layout));

        let line = parse(&message);
        prop_assert_eq!(line.priority, priority);
        prop_assert_eq!(line.time.and_then(|time| time.resolve(&chrono::Utc, NOW)), Some(time.timestamp_micros()));
        let found = [line.hostname, line.application, line.process_id, line.text];
        prop_assert_eq!(found, [hostname, application, process_id, text]);
        prop_assert!(has_time(message.as_bytes()));
    }
}
