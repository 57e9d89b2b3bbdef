//! Tests what filters match in memory, how filters are printed, and the error messages. The comparison with SQL is in
//! `query/engine/src/tests/filters.rs`.
use super::*;
use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use metlog_model::rows::MessageRows;
use metlog_model::wire::{Message, Severity};

fn sent() -> Vec<Message> {
    let mut messages = Vec::new();
    for (pid, (r#type, payload)) in
        [("login", "signed in"), ("page", "not found"), ("page", "a=b")].into_iter().enumerate()
    {
        let message = Message {
            r#type: r#type.into(),
            logger: "web".into(),
            severity: Severity::new(4 + pid as u8).unwrap(),
            pid: pid as i64,
            tokens: vec!["one".into(), format!("token{pid}")],
            payload: payload.into(),
            fields: vec![
                ("user.id".into(), pid.to_string()),
                ("path".into(), "/".into()),
                (["exception.type", "err.stack", "note"][pid].into(), format!("ÉchecError{pid}")),
            ],
            timestamp: 1_772_600_400_000_000 + pid as i64 * 1_000_000,
            ..Message::default()
        };
        messages.push(message);
    }
    messages
}

fn messages() -> RecordBatch {
    let mut rows = MessageRows::default();
    sent().iter().for_each(|message| rows.push_message(message, 0));
    rows.finish().unwrap()
}

fn read(text: &str) -> Filter {
    Filter::parse(Table::Messages, text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn pids(filter: &Filter, rows: &RecordBatch) -> Vec<i64> {
    let found = filter.apply(rows).unwrap();
    found.column_by_name("pid").unwrap().as_primitive::<Int64Type>().values().to_vec()
}

#[track_caller]
fn finds(filter: &str, expected: &[i64]) {
    let read = read(filter);
    assert_eq!(pids(&read, &messages()), expected, "{filter}");
    let of_rows = row::RowFilter::new(&read).unwrap();
    let one_by_one = sent().into_iter().filter(|message| of_rows.matches(&row::Row::from_message(message)));
    assert_eq!(Vec::from_iter(one_by_one.map(|message| message.pid)), expected, "{filter}, one by one");
    let again = self::read(&read.to_string());
    assert_eq!(pids(&again, &messages()), expected, "{filter}, written as {read}");
}

#[test]
fn every_column_of_messages_can_be_tested_in_a_single_row() {
    for name in names(Table::Messages) {
        let value = if matches!(name.as_str(), "timestamp" | "received_at") { "2026-01-01" } else { "1" };
        assert!(row::RowFilter::new(&read(&term(&name, Operator::Equal, value))).is_some(), "{name}");
    }
}

#[test]
fn the_name_of_a_rotation_finds_its_rows_under_the_name_of_its_log() {
    let origins = [
        ("app.log.1", None),
        ("app.log", Some("/var/log/app.log.1")),
        ("app.log", Some("/var/log/app.log")),
        ("app.log", Some("/var/log/webapp.log.1")),
        ("app.log", None),
        ("shop", Some("/var/log/app.log.1")),
        ("app.log", Some("/var/log/app-2025-03-04.log.1.gz")),
        ("app.log", Some("/srv/own.log /var/log/app.log.1")),
    ];
    let mut sent = Vec::new();
    let mut rows = MessageRows::default();
    for (pid, (logger, path)) in (0..).zip(origins) {
        let paths = path.into_iter().flat_map(|paths| paths.split(' '));
        let fields = Vec::from_iter(paths.map(|path| ("log.file.path".to_owned(), path.to_owned())));
        let message = Message { pid, logger: logger.into(), fields, ..Message::default() };
        rows.push_message(&message, 0);
        sent.push(message);
    }
    let rows = rows.finish().unwrap();
    for (text, expected) in [
        ("logger=app.log.1", &[0, 1, 7][..]),
        ("logger!=app.log.1", &[2, 3, 4, 5, 6]),
        ("logger=app-2025-03-04.log.1.gz", &[6]),
        ("logger=app.log", &[1, 2, 3, 4, 6, 7]),
    ] {
        let filter = read(text);
        assert_eq!(filter.to_string(), text);
        assert_eq!(pids(&filter, &rows), expected, "{text}");
        let of_rows = row::RowFilter::new(&filter).unwrap();
        let one_by_one = sent.iter().filter(|message| of_rows.matches(&row::Row::from_message(message)));
        assert_eq!(Vec::from_iter(one_by_one.map(|message| message.pid)), expected, "{text}, one by one");
    }
    assert_eq!(read("logger=web-1").to_sql(), "logger = 'web-1'");
}

/// Covers the basic syntax: adjacent terms, quotes around whole terms, and text without a column.
#[test]
fn words_side_by_side_must_all_match() {
    finds("", &[0, 1, 2]);
    finds("type=login", &[0]);
    finds("type!=login", &[1, 2]);
    finds("logger=web type~^p", &[1, 2]);
    finds("severity<=4", &[0]);
    finds("severity<=warn", &[0]);
    finds("severity>WARNING severity<info", &[1]);
    finds("severity>4 pid<2", &[1]);
    finds("severity!=5", &[0, 2]);
    finds("token=token1", &[1]);
    finds("token!~oken[12]", &[0]);
    finds("fields.user.id=2", &[2]);
    finds("fields.none=2", &[]);
    finds("fields.path!~x", &[0, 1, 2]);
    finds("found", &[1]);
    finds("\"not found\"", &[1]);
    finds("\"payload=not found\"", &[1]);
    finds("payload~a=b", &[2]);
    finds("=b", &[2]);
    finds("type=page =b", &[2]);
    finds("payload~(in|found)", &[0, 1]);
    finds("type=\"login\"", &[0]);
}

#[test]
fn text_ignores_case_and_includes_exceptions() {
    finds("text=FOUND", &[1]);
    finds("text=échecerror", &[0, 1]);
    finds("text!=error0 not text=\"NOT f\"", &[2]);
    finds("text~\\bIN or text=\"A=B\"", &[0, 2]);
    finds("text~\\berror", &[]);
    finds("text=a.b", &[]);
    finds("any_field=ÉchecError2 or any_field=0", &[0, 2]);
    finds("any_field!=1 any_field!=Échec", &[0, 2]);
    assert_eq!(read("text=D").found_in("payload", "d D"), [0..1, 2..3]);
    assert_eq!(read("text=5%").to_sql(), r"payload ilike '%5\%%' or exception_text(fields) ilike '%5\%%'");
}

#[test]
fn a_phrase_with_colour_codes_inside_is_found_by_an_alternative() {
    let coloured = "\x1b[2mshop::cart\x1b[0m\x1b[2m:\x1b[0m Refused";
    let mut rows = MessageRows::default();
    for (pid, payload) in (0..).zip([coloured, "\x1b[2mcart\x1b[0m: not refused", "cart:\x1b[2J refused"]) {
        rows.push_message(&Message { pid, payload: payload.into(), ..Message::default() }, 0);
    }
    let rows = rows.finish().unwrap();
    let others = crate::typed::alternatives(Table::Messages, "text=\"cart: refused\"");
    let found = Vec::from_iter(others.iter().flat_map(|other| pids(&read(&other.filter), &rows)));
    assert_eq!(found, [0]);
}

/// A search box reads these texts differently, but saved filters and URLs rely on the parser's meaning.
#[test]
fn an_exception_is_found_by_the_id_of_its_group() {
    let trace = |function: &str, line: u8| {
        format!("Traceback (most recent call last):\n  File \"/app/cart.py\", line {line}, in {function}\nKeyError: 1")
    };
    let payloads = [trace("pay", 17), trace("pay", 21), trace("refund", 17), "fine".to_owned()];
    let sent = payloads.map(|payload| Message { payload, ..Message::default() });
    let mut rows = MessageRows::default();
    sent.iter().for_each(|message| rows.push_message(message, 0));
    let rows = rows.finish().unwrap();
    let id = exception::Group::from_message(&sent[0].payload, &[]).unwrap().id;
    for (operator, expected) in [("=", [true, true, false, false]), ("!=", [false, false, true, true])] {
        let text = format!("exception{operator}{id}");
        let filter = read(&text);
        assert_eq!(filter.to_string(), text);
        assert_eq!(filter.select(&rows, crate::service::rules()).unwrap(), expected.to_vec().into());
        let single = row::RowFilter::new(&filter).unwrap();
        assert_eq!(sent.each_ref().map(|message| single.matches(&row::Row::from_message(message))), expected);
    }
}

#[test]
fn released_filters_keep_their_meaning() {
    for text in ["Timeout", "-pool", "!pool", "user:u3", "pool*", "text:a", "4bf92f3577b34da6", "http.route=/"] {
        assert_eq!(read(text).to_sql(), format!("contains(payload, '{text}')"));
    }
    assert_eq!(read("logger=note* severity>=error").to_sql(), "logger = 'note*' and severity >= 3");
    assert_eq!(read("\"text=a\"").to_sql(), "contains(payload, 'text=a')");
    assert_eq!(read("text = a service = b").parts().len(), 6);
}

#[test]
fn terms_are_joined() {
    finds("type=login or pid=2", &[0, 2]);
    finds("type=page and not payload~\"found\"", &[2]);
    finds("not (type=page and pid=1)", &[0, 2]);
    finds("not(type=page)", &[0]);
    finds("NOT type=page OR pid=2", &[0, 2]);
    finds("type=page and (pid=1 or pid=2) and not \"not found\"", &[2]);
    finds("(type=page (pid=1 or pid=0))", &[1]);
    finds("not not type=login", &[0]);
    finds("payload~(in|found) and (type=page or (payload~(in)))", &[0, 1]);
    finds("severity <= 4 or severity >= info", &[0, 2]);
    finds("tokens=token0", &[0]);
    finds("fields.user.id>0.5", &[1, 2]);
    finds("not fields.user.id>0.5", &[0]);
    finds("fields.path<1", &[]);
    finds("fields.\"user.id\"=1", &[1]);
    finds("fields.path~\"\"", &[0, 1, 2]);
    finds("timestamp>=2026-03-04T05:00:01Z", &[1, 2]);
    finds("timestamp<2026-03-04T06:00:01+01:00", &[0]);
    finds("\"and\"", &[]);
    finds("\"a=b\" or \"x<y\"", &[2]);
    finds("payload=\"a\\\"b\"", &[]);
}

#[test]
fn what_is_made_of_values_means_the_value() {
    for value in ["25", "a b", "\"", "\\", "\\\"", "a\\", "and", "(", ")", "", "'", "=x", "é\u{202e}\n", "\"\\\"\"\\"]
    {
        let text = term("fields.a=b \"c\" \\", Operator::Equal, value);
        let filter = read(&format!("pid=1 {text} or (type!={})", quoted(value)));
        let sql = filter.to_sql();
        let literal = format!("'{}'", value.replace('\'', "''"));
        assert!(sql.contains(&format!("fields['a=b \"c\" \\'] = {literal}")), "{text}: {sql}");
        assert!(sql.contains(&format!("type != {literal}")), "{text}: {sql}");
    }
}

#[test]
fn filters_are_joined_and_shown_as_sql() {
    let filter = read("type=login and severity<=4 and fields.userid=25 and not payload~\"test\"");
    assert_eq!(filter.to_sql(), "type = 'login' and severity <= 4 and fields['userid'] = '25' and payload !~ 'test'");
    assert_eq!(filter.to_string(), "type=login and severity<=4 and fields.userid=25 and payload!~test");
    let sql = |text: &str| read(text).to_sql();
    assert_eq!(sql(""), "true");
    assert_eq!(sql("it's"), "contains(payload, 'it''s')");
    assert_eq!(
        sql("not (token=a or fields.ms>100)"),
        "not array_has(tokens, 'a') and (try_cast(fields['ms'] as double) is null or try_cast(fields['ms'] as double) <= 100.0)"
    );
    assert_eq!(sql("token~x"), "array_regexp_like(tokens, 'x')");
    assert_eq!(sql("fields.a!=b"), "(fields['a'] is null or fields['a'] != 'b')");
    let joined =
        Filter::all(Table::Messages).and(read("a or b")).and(Filter::equal(Table::Messages, "logger", "x y").unwrap());
    assert_eq!(joined.to_sql(), "(contains(payload, 'a') or contains(payload, 'b')) and logger = 'x y'");
    assert_eq!(Filter::containing(Table::Metrics, "type=x").unwrap().to_sql(), "contains(name, 'type=x')");
    let metrics = Filter::parse(Table::Metrics, "name~^api kind=timer tags.host=web count>=2.5 samples=3").unwrap();
    assert_eq!(
        metrics.to_sql(),
        "name ~ '^api' and kind = 'timer' and tags['host'] = 'web' and count >= 2.5 and samples = 3"
    );
}

#[test]
fn what_is_wrong_is_named_with_its_place() {
    for (filter, position, nearest, said) in [
        ("tipe=x", 0, Some("type"), "`tipe` is not a column of messages"),
        ("type=x and  loger=y", 12, Some("logger"), "`loger` is not a column"),
        ("host=x", 0, Some("hostname"), "`host` is not a column"),
        ("quux=x", 0, None, "available: timestamp, received_at, type"),
        ("user=u3", 0, None, "for a field, write fields.user=u3"),
        ("text>a", 0, None, "text needs =, !=, ~ or !~"),
        ("any_field>a", 0, None, "any_field needs =, !=, ~ or !~"),
        ("feilds.user=25", 0, Some("fields"), "`feilds` is not a column"),
        ("field.user#2=25", 0, None, "has no `#`"),
        ("field.ms>slow", 0, None, "`slow` is not a number"),
        ("severity=high", 0, None, "`high` is not a severity"),
        ("severity~1", 0, None, "has no text to search"),
        ("type<x", 0, None, "needs =, !=, ~ or !~"),
        ("fields.a", 0, None, "needs =, !=, ~ or !~"),
        ("fields=a", 0, None, "`fields` needs a key"),
        ("type.x=a", 0, None, "has no keys"),
        ("fields.a<x", 0, None, "`x` is not a number"),
        ("pid=1e3", 0, None, "`1e3` is not an integer"),
        ("timestamp>now", 0, None, "`now` is not a time"),
        ("a payload~(", 2, None, "`(` is not a regular expression"),
        ("payload~(a{500}){500}", 0, None, "it is too large"),
        ("a \"open", 2, None, "double quote is not closed"),
        ("a (b", 2, None, "parenthesis is not closed"),
        ("a and", 5, None, "a term is missing before the end"),
        ("or a", 0, None, "a term is missing before `or`"),
        ("a and or b", 6, None, "a term is missing before `or`"),
        ("not", 3, None, "a term is missing before the end"),
        ("()", 1, None, "a term is missing before `)`"),
    ] {
        let error = Filter::parse(Table::Messages, filter).unwrap_err();
        assert!(error.message.contains(said), "{filter}: {error}");
        assert_eq!((error.position, error.nearest.as_deref()), (position, nearest), "{filter}: {error}");
    }
    let error = Filter::parse(Table::Metrics, "nane=x").unwrap_err();
    assert_eq!(error.nearest.as_deref(), Some("name"));
}

#[test]
fn filters_are_bounded() {
    let refused = |text: String| Filter::parse(Table::Messages, &text).unwrap_err().message;
    assert!(refused("x".repeat(FILTER_BYTES_MAX + 1)).contains("bytes"));
    assert!(refused("x ".repeat(TERMS_MAX + 1)).contains("terms"));
    assert!(refused("not ".repeat(1_000) + "x").contains("deep"));
    assert!(refused("(".repeat(DEPTH_MAX + 1) + "x" + &")".repeat(DEPTH_MAX + 1)).contains("deep"));
    assert!(refused(format!("payload~{}", "x".repeat(PATTERN_BYTES_MAX + 1))).contains("bytes"));
}

#[test]
fn parts_are_taken_apart_and_searches_are_found_again() {
    let filter = read("type=login and (pid=1 or pid=2) needle payload~[ae]+x not payload~need");
    let parts: Vec<String> = filter.parts().iter().map(ToString::to_string).collect();
    assert_eq!(parts, ["type=login", "pid=1 or pid=2", "needle", "payload~\"[ae]+x\"", "payload!~need"]);
    assert_eq!(filter.found_in("payload", "a needle, aex and needles"), [2..8, 10..13, 18..24]);
    assert!(filter.found_in("type", "login").is_empty());
    assert!(read("").parts().is_empty());
    let more = filter.and(read("pid=1"));
    assert!(more.to_string().ends_with("and payload!~need and pid=1"));
}

#[test]
fn anywhere_finds_a_word_in_the_text_and_in_fields() {
    finds("anywhere=FOUND", &[1]);
    finds("anywhere=échecerror2", &[2]);
    finds("text=échecerror2", &[]);
    finds("anywhere!=ERROR2", &[0, 1]);
    finds("anywhere~^/$", &[0, 1, 2]);
    finds("anywhere=note or anywhere=web or anywhere=token1", &[]);
}

#[test]
fn anywhere_leaves_out_the_labels_of_a_sender() {
    let filter = read("anywhere=product");
    for (key, is_found) in [("resource.env", false), ("namespace", false), ("resource", true), ("pods", true)] {
        let message = Message { fields: vec![(key.into(), "Production".into())], ..Message::default() };
        let mut rows = MessageRows::default();
        rows.push_message(&message, 0);
        assert_eq!(
            filter.select(&rows.finish().unwrap(), crate::service::rules()).unwrap().value(0),
            is_found,
            "{key}"
        );
        assert_eq!(row::RowFilter::new(&filter).unwrap().matches(&row::Row::from_message(&message)), is_found);
        assert_eq!(fields::place(&filter, key, "Production"), is_found.then_some(0..7), "{key}");
    }
}

#[test]
fn a_search_of_fields_is_narrowed_and_widened() {
    let filter = read("anywhere=a not anywhere~b pid=1 any_field=c");
    assert_eq!(fields::in_text_only(&filter).unwrap().to_string(), "text=a and not text~b and pid=1 and any_field=c");
    assert_eq!(fields::without_words(&filter).to_string(), "pid=1 and any_field=c");
    assert!(fields::in_text_only(&read("anywhere=4bf92f3577b34da6 any_field~a")).is_none());
}

#[test]
fn a_single_comparison_has_its_parts() {
    let parts = |text| read(text).as_comparison().map(|it| (it.column, it.operator, it.value));
    assert_eq!(parts(r#"service="a \"b\" c""#), Some(("service".into(), Operator::Equal, r#"a "b" c"#.into())));
    assert_eq!(parts("not fields.a~x"), Some(("fields.a".into(), Operator::NotMatches, "x".into())));
    assert_eq!(parts("severity<=3"), Some(("severity".into(), Operator::AtMost, "3".into())));
    for other in ["", "word", "type=a type=b", "not severity<3"] {
        assert_eq!(parts(other), None, "{other}");
    }
}
