//! Tests of the statsd line parser, on the lines of etsy's original statsd and of DogStatsD, valid and invalid.
//!
//! The expected results are strings, one for each callback of the parser:
//!
//! ```text
//! name c 1@0.5#tags   a value: name, kind (counter, gauge, timer or set), value, and any rate and tags
//! name g by +4        a gauge's delta
//! name s 'x'          a set's member
//! name c 1 at 5       a value with its own time, in µs
//! event title         an event
//! check name 2        a service check, with its status
//! bad_value           the reason for refusing a line
//! ```
use super::*;
use proptest::prelude::*;

/// Records the parser's callbacks, in the notation above.
#[derive(Default)]
struct Recorder {
    results: Vec<String>,
}

impl Lines for Recorder {
    fn sample(&mut self, sample: Sample<'_>) {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let kind = match sample.kind {
            MetricKind::Counter => "c",
            MetricKind::Gauge => "g",
            MetricKind::Timer => "t",
            MetricKind::Set => "s",
        };
        let value = match sample.value {
            Value::Number(number) => format!("{number}"),
            Value::Delta(number) | Value::Negative(number) => format!("by {number:+}"),
            Value::Member(member) => format!("'{}'", text(member)),
        };
        let rate = if sample.rate == 1.0 { String::new() } else { format!("@{}", sample.rate) };
        let tags = if sample.tags.is_empty() { String::new() } else { format!("#{}", text(sample.tags)) };
        self.results.push(format!("{} {kind} {value}{rate}{tags}", text(sample.name)));
    }
    fn sample_at(&mut self, sample: Sample<'_>, timestamp: i64) {
        self.sample(sample);
        self.results.last_mut().unwrap().push_str(&format!(" at {timestamp}"));
    }
    fn message(&mut self, message: &Annotation<'_>) {
        self.results.push(match message {
            Annotation::Event(event) => format!("event {}", event.title),
            Annotation::Check(check) => format!("check {} {}", check.name, check.status),
        });
    }
    fn bad(&mut self, line: &[u8], reason: Reason) {
        assert!(!line.is_empty() && !line.contains(&b'\n'));
        self.results.push(reason.reason().to_owned());
    }
}

/// Checks that parsing the datagram gives the `expected` results.
fn check(datagram: &str, expected: &[&str]) {
    let mut recorder = Recorder::default();
    parse(datagram.as_bytes(), &mut recorder);
    assert_eq!(recorder.results, expected, "{datagram:?}");
    // Parse a single line again, twice in one datagram. The `\r` forces the first copy off the parser's fast path.
    if !datagram.contains('\n') && !datagram.is_empty() {
        let mut recorder = Recorder::default();
        parse(format!("{datagram}\r\n\n{datagram}").as_bytes(), &mut recorder);
        assert_eq!(recorder.results, [expected, expected].concat(), "{datagram:?} twice");
    }
}

/// Lines that etsy's server accepts, including those from its tests and manual.
#[test]
fn accepts_the_lines_that_etsy_accepts() {
    check("gorets:1|c", &["gorets c 1"]);
    check("gorets:1|c|@0.1", &["gorets c 1@0.1"]);
    check("glork:320|ms|@0.1", &["glork t 320@0.1"]);
    check("gaugor:333|g", &["gaugor g 333"]);
    check("gaugor:-10|g", &["gaugor g by -10"]);
    check("gaugor:+4|g", &["gaugor g by +4"]);
    check("gaugor:-0|g", &["gaugor g by -0"]);
    check("gaugor: -4|g", &["gaugor g -4"]);
    check("uniques:765|s", &["uniques s '765'"]);
    check("uniques:|s", &["uniques s '0'"]);
    check(
        "gorets:1|c\nglork:320|ms\n\ngaugor:333|g\nuniques:765|s\n",
        &["gorets c 1", "glork t 320", "gaugor g 333", "uniques s '765'"],
    );
    check("key:1|c:2|c", &["key c 1", "key c 2"]);
    check(
        "key:1|c|@0.5:2|ms:+3|g:x|s|#t:1,u",
        &["key c 1@0.5#t:1,u", "key t 2#t:1,u", "key g by +3#t:1,u", "key s 'x'#t:1,u"],
    );
    check("a b/c:+10e1|c", &["a b/c c 100"]);
    check("a|b:1|c", &["a|b c 1"]);
    check("a:1| ms ", &["a t 1"]);
    check("a:-0.0|ms", &["a t -0"]);
    check("a:345345|ms|@2", &["a t 345345@2"]);
    check("a:345345|ms|@.2", &["a t 345345@0.2"]);
    check("a:345345|ms|@2e-1", &["a t 345345@0.2"]);
    check("a:1.0|c|@0.1", &["a c 1@0.1"]);
    check("_a:1|c", &["_a c 1"]);
}

#[test]
fn refuses_malformed_lines_with_a_reason() {
    check("nonsense", &["no_value"]);
    check("a|#b:1|c", &["no_value"]);
    check("a:", &["no_type"]);
    check("a:1", &["no_type"]);
    check("a:1|", &["no_type"]);
    check("a:1|#t", &["no_type"]);
    check("a:|c", &["no_value"]);
    check("a: |c", &["bad_value"]);
    check("a:b|c", &["bad_value"]);
    check("a:0,345345|ms", &["bad_value"]);
    check("a:-1|ms", &["bad_value"]);
    check("a:-1.0|ms|@0.5", &["bad_value"]);
    check("a:1|q|", &["bad_rate"]);
    check("a:x|q", &["bad_value"]);
    check("a:nan|g\na:inf|g\na:1e999|c", &["bad_value"; 3]);
    for rate in ["", "@", "@blah", "@.", "@.1.", "@.1.2.3", "@-1.0", "@0", "@x"] {
        check(&format!("a:345345|ms|{rate}"), &["bad_rate"]);
    }
    check(":1|c", &["no_name"]);
    check("ok:1|c\nbad\nok:2|c", &["ok c 1", "no_value", "ok c 2"]);
    check("ok:1|c:x|c:3|c:", &["bad_value"]);
}

#[test]
fn reads_dogstatsds_packed_values_sections_events_and_service_checks() {
    check("page.views:1:2:32|d", &["page.views t 1", "page.views t 2", "page.views t 32"]);
    check("a:1:2:3|ms|@0.5|#t", &["a t 1@0.5#t", "a t 2@0.5#t", "a t 3@0.5#t"]);
    check("a:1:2:-3|ms", &["bad_value"]);
    check("a:1:3:|g|#t", &["no_value"]);
    check("a:1:2|q|#t", &["a c 1#t", "a c 2#t"]);
    check("a:1:2|c|@x", &["bad_rate"]);
    check("a:-1|h\na:-1.5|d", &["a t -1", "a t -1.5"]);
    check("ip:fe80::1|s|#x:y", &["ip s 'fe80::1'#x:y"]);
    check("a:1|c|#t:1|@0.5", &["a c 1@0.5#t:1"]);
    check("a:1|g|T1656581400|#t:1|c:ci-2f4a|e:it-false,cn-nginx|card:low|future", &["a g 1#t:1 at 1656581400000000"]);
    check("a:1|c|#", &["a c 1"]);
    check("a:1|c|#t:1|", &["bad_rate"]);
    check("_e{5,4}:title|text|#t:1", &["event title"]);
    check("_e{1,1}:1|c", &["event 1"]);
    check("_sc|redis|2|m:x", &["check redis 2"]);
    check("_e{9,4}:title|text", &["bad_event"]);
    check("_sc|redis|7", &["bad_service_check"]);
}

/// DogStatsD's section `|c:ID` names a container, and resembles the end of etsy's `key:1|c:2|c`.
#[test]
fn a_container_id_is_not_a_second_value() {
    check("key:1|c|c:2f4a", &["key c 1"]);
    check("key:1|c|c:2", &["key c 1"]);
    check("key:1|c|@0.5|c:2", &["key c 1@0.5"]);
    check("key:1|c:2|c|c:2f4a", &["key c 1", "key c 2"]);
    check("key:1|c|@0.5:2|c|c:2f4a", &["key c 1@0.5", "key c 2"]);
}

#[test]
fn lines_end_with_lf_or_crlf() {
    check("a:1|c\r\nb:2|c|#t\r\n\r\n_sc|n|0\r\nc:3|ms\r", &["a c 1", "b c 2#t", "check n 0", "c t 3"]);
    check("b:1|c\r\na:1|c|#t\r", &["b c 1", "a c 1#t"]);
    check("", &[]);
    check("\n\n", &[]);
}

#[test]
fn invalid_utf8_and_stray_punctuation_cause_no_panic() {
    let mut recorder = Recorder::default();
    parse(b"\xff\xfe:1|c\n\x00\xff\n:\n|\n||\n::\n_e{\n_sc|\xff|0\n@:|#:|@:", &mut recorder);
    assert_eq!(recorder.results[0], "\u{fffd}\u{fffd} c 1");
    assert_eq!(canonical(b"\xff\xfe", b""), Err(Reason::NotUtf8));
    // All other lines are refused. Only a refusal's result has no space.
    assert!(recorder.results[1..].iter().all(|result| !result.contains(' ')), "{:?}", recorder.results);
}

#[test]
fn rejects_a_line_whole_if_a_colon_may_belong_to_its_name() {
    for line in [
        "calls,remote=10.0.0.1:8080:1|c|#a:b",
        "took;remote=db:5432:12|ms",
        "took#remote=db:5432:12|ms|#a:b",
        "users,remote=db:80:jo|s",
        "app.Shop::Cart.pay:5|ms:6|ms:x|c",
        "a:1|c:x|c",
    ] {
        check(line, &["bad_value"]);
    }
    // Lines with several colons that are accepted.
    check("a,k=v:2001:db8::1|s\na,k=v:user:7|s", &["a,k=v s '2001:db8::1'", "a,k=v s 'user:7'"]);
    check("a:1:2|ms", &["a t 1", "a t 2"]);
    check("a,k=v:1|ms:2:3|ms", &["a,k=v t 1", "a,k=v t 2", "a,k=v t 3"]);
    check("a[to=db:80,k=v]:1:2|ms", &["a[to=db:80,k=v] t 1", "a[to=db:80,k=v] t 2"]);
    check("a[to=db:80]x[k=::1]:1|c", &["a[to=db:80]x[k=::1] c 1"]);
    check("a[k=v:1|c|#b]:2", &["a[k=v c 1#b]:2"]);
}

#[test]
fn a_counter_or_gauge_has_several_values_only_with_dogstatsds_sections() {
    check("http.status:404:1|c", &["http.status:404 c 1"]);
    check("http.status:404:1|c|@0.5|future", &["http.status:404 c 1@0.5"]);
    check("http.status:404:1|meter", &["http.status:404 c 1"]);
    check("Shop::Cart:8:1|c", &["Shop::Cart:8 c 1"]);
    check("a[k=v]:404:1|c", &["a[k=v]:404 c 1"]);
    check("a:7:1|c:8:2|g:3:4|ms", &["a:7 c 1", "a:7 g 2", "a:7 t 3", "a:7 t 4", "colon_in_name"]);
    check("a:404:x|c", &["bad_value"]);
    check("a:404:|c", &["no_value"]);
    check(":404:1|c", &["no_name"]);
    for section in ["#", "c:2f4a", "e:it-false", "card:low"] {
        check(&format!("a:404:1|c|{section}"), &["a c 404", "a c 1"]);
        check(&format!("a:404:1|g|@1|{section}"), &["a g 404", "a g 1"]);
    }
}

#[test]
fn text_between_colons_that_cannot_be_values_is_part_of_the_name() {
    check("pool.db:5432.idle:-4|g", &["pool.db:5432.idle g by -4"]);
    check("pool.db:5432.idle:4|g|#a:b", &["pool.db:5432.idle g 4#a:b"]);
    check("Shop::Cart.pay:5|ms|@0.5", &["Shop::Cart.pay t 5@0.5"]);
    check("calls,to=db:80,env=x:1|c", &["calls,to=db:80,env=x c 1"]);

    assert_eq!(canonical(b"pool.db:5432.idle", b""), Ok(("pool.db_5432.idle".to_owned(), Vec::new())));
    assert_eq!(
        canonical(b"calls,to=db:80", b""),
        Ok(("calls".to_owned(), vec![("to".to_owned(), "db:80".to_owned())]))
    );
}

#[test]
fn the_fifth_revision_ends_a_name_at_its_first_colon() {
    let mut recorder = Recorder::default();
    let lines = b"a:404:1|c\nb:5432.idle:4|g\nc::d:5|ms\ne,k=x:80:1|c\nf:0|ms|:1|ms\n_sc|n|0|d:abc";
    parse_in(Revision::Fifth, lines, &mut recorder);
    let expected =
        ["a c 1", "colon_in_name", "b g 4", "colon_in_name", "no_value", "bad_value", "f t 0", "f t 1", "check n 0"];
    assert_eq!(recorder.results, expected);
}

#[test]
fn a_bar_may_stand_between_groups() {
    check("a:0|ms|:1|ms", &["a t 0", "a t 1"]);
    check("a:1|c|@0.5|:2|c|:3|g|#t", &["a c 1@0.5#t", "a c 2#t", "a g 3#t"]);
    check("a:1|c|:future", &["a c 1"]);
}

#[test]
fn damaged_types_never_become_counters() {
    for r#type in
        ["g@0.5", "g#env:a", "g;", "g x", "gg", "G", "gauge", "ms\0x", "ms1", "msec", "MS", "us", "timer", "hist"]
    {
        check(&format!("a:1|{type}"), &["no_type"]);
    }
    for r#type in ["millis", "micros", "nanos", "kv"] {
        check(&format!("a:1|{type}"), &["no_type"]);
    }
    check("a:1|gb:2|c", &["no_type"]);
    check("a:1|cb:2|c", &["no_type"]);
    check("a:1|meter", &["a c 1"]);
}

#[test]
fn ignores_nul_bytes_at_the_end_of_a_line() {
    check("a:12|g\0", &["a g 12"]);
    check("a:12|ms|@0.5\0\0", &["a t 12@0.5"]);
    check("a:12|g|#t\0", &["a g 12#t"]);
    check("a:12|g\r\n\0", &["a g 12"]);
}

#[test]
fn only_counters_and_gauges_have_their_own_time() {
    check("a:1|c|@0.5|T1700000000", &["a c 1@0.5 at 1700000000000000"]);
    check("a:1|g|T1700000000.25|#t", &["a g 1#t at 1700000000250000"]);
    check("a:1:2|ms|T1700000000", &["a t 1", "a t 2"]);
    check("a:1:2|c|T1700000000", &["bad_value"]);
    // An invalid time is passed on as `i64::MIN`, which is out of range and so is refused later.
    for invalid in ["0", "-5", "12x"] {
        check(&format!("a:1|c|T{invalid}"), &[&format!("a c 1 at {}", i64::MIN)]);
    }
}

/// Old journals are replayed under `Revision::First`, which accepts or refuses each value of a line separately.
#[test]
fn first_revision_reads_each_value_alone() {
    let mut recorder = Recorder::default();
    parse_in(Revision::First, b"a,r=x:80:1|c\nb:x:4|g\nc:1|g\0\nd:1|c|T5\ne:1:2|c|@x", &mut recorder);
    let expected = ["a,r=x c 80", "a,r=x c 1", "bad_value", "b g 4", "c c 1", "d c 1", "bad_rate", "bad_rate"];
    assert_eq!(recorder.results, expected);
}

#[test]
fn revisions_before_the_fifth_keep_their_meaning() {
    for revision in [Revision::First, Revision::Second, Revision::Third, Revision::Fourth] {
        let mut recorder = Recorder::default();
        let lines = b"a:404:1|c\nb:5:-6|g\nc:0|ms|:1|ms\n_e{1,1}:t|x|d:abc\n_sc|n|0|d:abc|m:x\n_sc|n|0|d:7\n\r";
        assert_eq!(parse_in(revision, lines, &mut recorder), 6);
        let expected =
            ["a c 404", "a c 1", "b g 5", "b g by -6", "c t 0", "bad_event", "bad_service_check", "check n 0"];
        assert_eq!(recorder.results, expected, "{revision:?}");
    }
    let mut recorder = Recorder::default();
    parse_in(Revision::Fourth, b"a:x:4|g\nb[k=:1]:2|c|T5\0\nc:1|gauge", &mut recorder);
    assert_eq!(recorder.results, ["bad_value", "b[k=:1] c 2 at 5000000", "no_type"]);
}

proptest! {
    #[test]
    fn any_groups_of_packed_values_are_read_back(
        name in "[a-z.|]{1,6}(\\[k=[a-z:]{0,4}\\])?",
        groups in prop::collection::vec((prop::collection::vec(0..1_000u32, 1..4), "c|g|ms|h|d", "(@0\\.5)?"), 1..4),
        tags in "(#[a-z:,@]{1,8})?",
        ignored in "(\\|(c:2|e:x|card:low|future)){0,2}",
    ) {
        let section = |text: &str| if text.is_empty() { String::new() } else { format!("|{text}") };
        let mut line = name.clone();
        let mut expected = Vec::new();
        let mut has_colon_in_name = false;
        let mut name = name;
        for (index, (values, r#type, rate)) in groups.iter().enumerate() {
            let kind = if r#type == "c" || r#type == "g" { r#type } else { "t" };
            // The ignored sections follow the last group, and those with a colon are DogStatsD's.
            let is_dogstatsd = !tags.is_empty() || (index + 1 == groups.len() && ignored.contains(':'));
            let skipped = if kind == "t" || is_dogstatsd { 0 } else { values.len() - 1 };
            if index == 0 {
                name.extend(values[..skipped].iter().map(|value| format!(":{value}")));
            }
            has_colon_in_name |= index > 0 && skipped > 0;
            line.extend(values.iter().map(|value| format!(":{value}")));
            expected.extend(values[skipped..].iter().map(|value| format!("{name} {kind} {value}{rate}{tags}")));
            line += &format!("|{type}{}", section(rate));
        }
        if has_colon_in_name {
            expected.push("colon_in_name".to_owned());
        }
        line += &format!("{ignored}{}", section(&tags));
        check(&line, &expected.iter().map(String::as_str).collect::<Vec<_>>());
    }
}
