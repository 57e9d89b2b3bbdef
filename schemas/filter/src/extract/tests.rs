//! Tests the templates that selections give, and what filters find with them.
use super::*;
use crate::Operator;
use crate::row::{Row, RowFilter};
use metlog_model::rows::MessageRows;
use metlog_model::table::Table;
use metlog_model::wire::Message;
use proptest::prelude::*;

/// Makes the field `x` of the part between « and ».
fn selected(marked: &str) -> Result<Extraction, String> {
    let start = marked.find('«').unwrap();
    let end = marked.find('»').unwrap() - '«'.len_utf8();
    Extraction::from_example("x", &marked.replace(['«', '»'], ""), start..end)
}

#[test]
fn a_selection_gives_a_template_that_fits_similar_lines() {
    for (marked, template, other, expected) in [
        ("job 7 took «123» ms", "took <x:duration>", "the export took  0.5 ms, ok", Some("0.5")),
        ("job 7 took «123» ms", "took <x:duration>", "job 8 took 2 s", Some("2000")),
        ("took 1m«30»s", "took <x:duration>", "took 5 messages", None),
        ("sent «1.5 MiB» to a", "sent <x:size>", "sent 2kB", Some("2000")),
        ("exported «1,234» rows", "exported <x:number>", "exported 12,345,678.5 rows", Some("12345678.5")),
        ("about «5»M rows", "about <x:number>M", "about 7M rows", Some("7")),
        ("sizes «7»,ok", "sizes <x:number>,ok", "sizes 200,512,ok", None),
        ("GET /items 200 «12»ms", "<*> <x:duration>", "PUT /forms/7 500 340ms", Some("340")),
        ("paid id=7,cents=«-250»,ok", "id=<*>,cents=<x:number>,ok", "id=a,cents=3,ok", Some("3")),
        ("user «ann» logged in", "user <x>", "user bo@x.org left", Some("bo@x.org")),
        ("user «ann» logged in", "user <x>", "superuser bo left", None),
        ("«ann» logged in", "<x> logged", "then bo logged out", Some("bo")),
        ("from [«10.0.0.7»]: refused", "from [<x>]:", "from [::1]: fine", Some("::1")),
        ("failed: «no space left»", "failed: <x:text>", "failed: gone\n  at f", Some("gone")),
        ("size 1 then size «2»", "then size <x:number>", "size 5 then size 6.", Some("6")),
        ("sent «12»", "sent <x:number>", "sent 1,23", None),
        ("«12» items", "<x:number> items", "1,234 items", Some("1234")),
        ("«12» items", "<x:number> items", "0,234 items", None),
        ("took «55» sec", "took <x:duration>", "\x1b[32mtook\x1b[0m \x1b[1m7\x1b[0m sec", Some("7000")),
        ("user=«ann»", "user=<x>", "\x1b[3muser\x1b[0m\x1b[2m=\x1b[0mbo\x1b[0m left", Some("bo")),
        ("failed: «no space»", "failed: <x:text>", "failed: \x1b[31mit is gone\x1b[0m\r\n", Some("it is gone")),
        ("<b> says «hi»", "says <x>", "it says é", Some("é")),
        ("耗时«12»毫秒", "耗时<x:number>毫秒", "查询耗时7毫秒", Some("7")),
    ] {
        let extraction = selected(marked).unwrap();
        assert_eq!(extraction.template, template, "{marked}");
        assert_eq!(value(&[extraction], other).as_deref(), expected, "{marked} in {other}");
    }
}

#[test]
fn durations_and_sizes_are_read_in_any_unit() {
    for (field, text, expected) in [
        ("t:duration", "850ms", "850"),
        ("t:duration", "1.2s", "1200"),
        ("t:duration", "730\u{b5}s", "0.73"),
        ("t:duration", "730 \u{3bc}s", "0.73"),
        ("t:duration", "1,500 Milliseconds.", "1500"),
        ("t:duration", "1h2m3.5s", "3723500"),
        ("t:duration", "1 min 30 sec", "90000"),
        ("t:duration", "-2ns", "-0.000002"),
        ("t_seconds:duration", "250ms", "0.25"),
        ("n:size", "1,024 bytes", "1024"),
        ("n:size", "1.1MB", "1100000"),
        ("n:size", "2 GiB", "2147483648"),
        ("n:size", "512K", "524288"),
        ("n_mb:size", "500 kB", "0.5"),
    ] {
        let extraction = Extraction::from_template(&format!("got <{field}>")).unwrap();
        assert_eq!(extraction.value(&format!("it got {text}")).as_deref(), Some(expected), "{text}");
    }
    let extraction = Extraction::from_template("<t:duration>").unwrap();
    for text in ["12", "1,5s", "3 MB", "4 msgs", "1m30"] {
        assert_eq!(extraction.value(text), None, "{text}");
    }
}

#[test]
fn what_cannot_be_a_field_is_refused_with_the_reason() {
    assert!(selected("12 «34»").unwrap_err().contains("no words around"));
    assert!(selected("a «b\nc» d").unwrap_err().contains("one line"));
    for (name, reason) in [("a b", "a name has"), ("a:text", "a name has"), ("", "a name has")] {
        assert!(Extraction::from_example(name, "took 1", 5..6).unwrap_err().contains(reason), "{name}");
    }
    for text in ["extract=took", "extract=\"a <type>\"", "extract=\"<a> <b>\"", "extract~\"a <b>\""] {
        assert!(Filter::parse(Table::Messages, text).is_err(), "{text}");
    }
    assert!(Filter::parse(Table::Spans, "extract=\"took <ms>\"").is_err());
}

#[test]
fn comparisons_see_the_extracted_value_or_else_the_stored_one() {
    let message = |payload: &str, stored: &[&str]| Message {
        payload: payload.to_owned(),
        fields: stored.iter().map(|ms| ("ms".to_owned(), (*ms).to_owned())).collect(),
        ..Message::default()
    };
    let sent = [message("took 9 ms", &["500"]), message("after 120", &[]), message("", &["500"]), message("", &[])];
    let mut rows = MessageRows::default();
    sent.iter().for_each(|message| rows.push_message(message, 0));
    let rows = rows.finish().unwrap();
    for (typed, expected) in [
        ("", [true; 4]),
        ("ms>100", [false, true, true, false]),
        ("-ms>100", [true, false, false, true]),
        ("ms>0.1s", [false, true, true, false]),
        ("ms:9", [true, false, false, false]),
    ] {
        let typed = format!("{typed} extract=\"took <ms:number> ms\" extract=\"after <ms>\"");
        let written = crate::typed::write_out(Table::Messages, &typed);
        let printed = Filter::parse(Table::Messages, &written).unwrap().to_string();
        let filter = Filter::parse(Table::Messages, &printed).unwrap();
        assert_eq!(filter.select(&rows, crate::service::rules()).unwrap(), expected.to_vec().into(), "{typed}");
        let single = RowFilter::new(&filter).unwrap();
        assert_eq!(sent.each_ref().map(|message| single.matches(&Row::from_message(message))), expected, "{typed}");
    }
}

proptest! {
    #[test]
    fn a_random_selection_is_found_again_or_refused(pieces in [r#"([ a1é."\\<>*=(\n]|<b>|ms ){0,6}"#; 3]) {
        let line = pieces.concat();
        let part = pieces[0].len()..pieces[0].len() + pieces[1].len();
        if let Ok(extraction) = Extraction::from_example("x", &line, part) {
            let filter = Filter::parse(Table::Messages, &crate::term(EXTRACT, Operator::Equal, &extraction.template)).unwrap();
            let found = value(&all(&filter), &line).unwrap();
            // A number is taken together with its unit.
            prop_assert!(found == pieces[1] || (extraction.unit().is_some() && pieces[1].contains('1')));
        }
    }
}
