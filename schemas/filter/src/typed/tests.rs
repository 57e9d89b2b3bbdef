//! Tests how the text typed into a search box becomes a filter, and which hints and alternatives are suggested.
use super::*;
use crate::Filter;
use crate::{Operator, places};
use proptest::prelude::*;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

#[track_caller]
fn check(table: Table, cases: &[(&str, &str)]) {
    for (typed, expected) in cases {
        let typed = typed.replace('#', TRACE);
        let expected = expected.replace('#', TRACE);
        assert_eq!(write_out(table, &typed), expected, "{typed}");
        assert_eq!(write_out(table, &expected), expected, "{typed}, written out twice");
        Filter::parse(table, &expected).unwrap_or_else(|error| panic!("{expected}: {error}"));
    }
}

#[test]
fn words_phrases_and_negations() {
    check(
        Table::Messages,
        &[
            ("  timeout ", "anywhere=timeout"),
            ("RuntimeError logger=app", "anywhere=RuntimeError logger=app"),
            ("\"database timeout\"", "anywhere=\"database timeout\""),
            ("logger=__main__ -pool", "logger=__main__ not anywhere=pool"),
            ("!pool -\"a b\" -type=x -user:u3", "not anywhere=pool not anywhere=\"a b\" not type=x not field.user=u3"),
            ("-(a OR b) && !(c) || d", "not (anywhere=a OR anywhere=b) and not (anywhere=c) or anywhere=d"),
            ("\"-pool\" --force -> \"and\"", "anywhere=-pool anywhere=--force anywhere=\"->\" anywhere=\"and\""),
            (
                "pool* *pool* \"pool*\" a.b* 连接*",
                r#"anywhere~"\bpool" anywhere=pool anywhere="pool*" anywhere~"\ba\.b" anywhere=连接"#,
            ),
            ("count(*) *", "anywhere=\"count(*)\" anywhere=\"\""),
            (
                "std::vector 12:30 https://x.org/?a=b Error:",
                "anywhere=std::vector anywhere=12:30 anywhere=\"https://x.org/?a=b\" anywhere=Error:",
            ),
            ("\"user=u3\"", "anywhere=\"user=u3\""),
        ],
    );
}

#[test]
fn a_file_has_the_words_of_the_box_and_keeps_its_comparisons() {
    for (saved, expected) in [
        ("Googlebot -health user:u3", "anywhere=Googlebot not anywhere=health field.user=u3"),
        ("text=a fields.route=/api/* severity <= 3", "text=a fields.route=/api/* severity <= 3"),
        ("fields.took_ms>1s", "fields.took_ms>1000"),
    ] {
        assert_eq!(write_out_saved(Table::Messages, saved), expected);
    }
}

#[test]
fn a_box_shows_what_was_typed_as_far_as_the_filter_means_it() {
    use crate::as_typed::shown;
    for typed in ["duration>1s", "route:/checkout -health", "error:true or a*", "service:(a OR b) version:2 route:/"] {
        let written = write_out(Table::Spans, typed);
        assert_eq!(shown(Table::Spans, &written, ["other", typed]), typed);
    }
    for (written, expected) in [
        ("anywhere=bot and fields.user=u3 and severity=3", "bot user:u3 severity=3"),
        ("fields.user=u3 and (pid=1 or pid=2)", "user:u3 (pid=1 or pid=2)"),
        ("anywhere=bot (fields.user=u3 or fields.db.user=u3)", "bot user:u3"),
        ("anywhere=bot field.user=u3", "bot user:u3"),
        ("fields.superuser=u3", "fields.superuser=u3"),
        ("anywhere=robot", "anywhere=robot"),
        ("not anywhere=bot", "not anywhere=bot"),
        ("anywhere=bot service=${name}", "anywhere=bot service=${name}"),
    ] {
        assert_eq!(shown(Table::Messages, written, ["bot user:u3"]), expected);
    }
}

#[test]
fn fields_and_wildcards() {
    check(
        Table::Messages,
        &[
            ("user:u3 user=u3 user!=u3 user = u3", "field.user=u3 field.user=u3 field.user!=u3 field.user=u3"),
            ("logger:app fields.a:\"b c\" url:/a?b=c", "logger=app fields.a=\"b c\" field.url=\"/a?b=c\""),
            ("ms:>500 ms<=9 http.status_code:500", "field.ms>500 field.ms<=9 field.http.status_code=500"),
            (
                "logger=note* type!=*.v1 user:a*b user:*",
                r#"logger~"^note" type!~"\.v1$" field.user~"^a.*b$" field.user~"""#,
            ),
            ("logger==app logger=~a.c", "logger=app logger~a.c"),
            ("service:a service = b \"service=c\"", "service=a service=b anywhere=\"service=c\""),
            ("exception:KeyError exception.type:E", "exception~\"(?i)KeyError\" field.exception.type=E"),
            ("level:error level>=warn", "severity=error severity<=warn"),
            ("host:a host!=b", "field.host=a field.host!=b"),
            ("app!=a host_name:b", "not (logger=a or field.app=a) field.host_name=b"),
            ("message:Timeout msg=pool*", r#"text=Timeout text~"\bpool""#),
        ],
    );
    check(Table::Spans, &[("user:u3", "attribute.user=u3")]);
    check(Table::Metrics, &[("API pod:p1 kind=timer", "text=API tag.pod=p1 kind=timer")]);
}

#[test]
fn groups_and_ranges_become_a_term_for_each_value() {
    check(
        Table::Messages,
        &[
            ("service:(pricing OR mailer)", "(service=pricing or service=mailer)"),
            ("a -user:(u1 \"u 2\") b", "anywhere=a not (field.user=u1 or field.user=\"u 2\") anywhere=b"),
            ("(logger:(a* AND NOT (ab || ac)))", "((logger~\"^a\" and not (logger=ab or logger=ac)))"),
            ("logger:(a* -ab)", "(logger~\"^a\" and not logger=ab)"),
            ("type!=(a or b) type in ('a', b)", "not (type=a or type=b) (type=a or type=b)"),
            ("user NOT IN (1,2)", "not (field.user=1 or field.user=2)"),
            ("amount:[50 TO 100]", "(field.amount>=50 and field.amount<=100)"),
            ("n:{-1 to 2.5} n:[3 TO *] n:*..4", "(field.n>-1 and field.n<2.5) field.n>=3 field.n<=4"),
            ("level:[warning TO error]", "(severity<=warning and severity>=error)"),
            ("timestamp:[2026-01-01 TO 2026-01-02}", "(timestamp>=2026-01-01 and timestamp<2026-01-02)"),
            ("failed in (main) path:a..b", "anywhere=failed anywhere=in (anywhere=main) field.path=a..b"),
            ("\"service:(a OR b)\" logger=(x) or pid=1", "anywhere=\"service:(a OR b)\" logger=(x) or pid=1"),
        ],
    );
}

#[test]
fn what_is_not_understood_stays_and_is_named() {
    for (table, text, expected) in [
        (Table::Messages, "a service:(a OR b", "A list of values"),
        (Table::Messages, "service:(a OR)", "A list of values"),
        (Table::Messages, "amount:[50 TO", "A range"),
        (Table::Messages, "fields.took>5s", "in which unit"),
        (Table::Spans, "duration>500", "needs a unit"),
    ] {
        assert_eq!(write_out(table, text), text);
        assert!(hint(table, text).unwrap().message.contains(expected), "{text}");
    }
    assert_eq!(hint(Table::Messages, "pid:[1 TO *]").unwrap().filter.as_deref(), Some("pid>=1"));
}

#[test]
fn names_and_durations_are_those_of_other_tools() {
    check(
        Table::Messages,
        &[
            ("service.name:pricing", "service=pricing"),
            ("service.version:1.5.0", "field.service.version=1.5.0"),
            ("took_ms>1.5s fields.wait.seconds<=250ms", "field.took_ms>1500 fields.wait.seconds<=0.25"),
            ("took>2s sent_bytes>=1.5KiB", "field.took>2s field.sent_bytes>=1536"),
        ],
    );
    check(
        Table::Spans,
        &[
            ("error:true", "status=error or attributes.error=true"),
            ("error=false", "not (status=error or attributes.error=true)"),
            ("duration>500ms duration <= 1m30s", "duration_nanos>500000000 duration_nanos<=90000000000"),
            ("duration:[1.5us TO 2s]", "(duration_nanos>=1500 and duration_nanos<=2000000000)"),
        ],
    );
}

#[test]
fn a_full_name_that_the_rows_lack_is_offered_the_longer_ones() {
    let known = ["fields.resource.service.version", "fields.resource.env", "fields.env"].map(String::from);
    let longer = with_longer_names(Table::Messages, "fields.version=2 fields.x=1 fields.env=a", &known);
    assert_eq!(longer.as_deref(), Some("(fields.resource.service.version=2) fields.x=1 fields.env=a"));
}

#[test]
fn status_codes_and_their_classes_are_searched_in_fields() {
    check(
        Table::Messages,
        &[
            ("status:503 status>=500 -status:200", "field.status=503 field.status>=500 not field.status=200"),
            ("status=4XX status!=2xx", r#"field.status~"^4[0-9x][0-9x]$" field.status!~"^2[0-9x][0-9x]$""#),
            ("upstream_status:5xx", r#"field.upstream_status~"^5[0-9x][0-9x]$""#),
            ("fields.status:5xx", r#"fields.status~"^5[0-9x][0-9x]$""#),
            ("fields.status=5xx size:2xx", "fields.status=5xx field.size=2xx"),
            ("exception:0123456789abcdef", "exception=0123456789abcdef"),
        ],
    );
    check(Table::Spans, &[("status:500 status:error", "attribute.status=500 status=error")]);
    assert_eq!(write_out_saved(Table::Spans, "status!=500"), "status!=500");
}

#[test]
fn a_space_after_a_colon_finds_the_field_or_the_words() {
    check(
        Table::Messages,
        &[
            ("user: ann", "field.user=ann or (anywhere=user: anywhere=ann)"),
            ("-user: \"a b\" x", "not (field.user=\"a b\" or (anywhere=user: anywhere=\"a b\")) anywhere=x"),
            ("user : ann", "field.user=ann or (anywhere=user anywhere=: anywhere=ann)"),
            ("level: error", "severity=error or (anywhere=level: anywhere=error)"),
            ("ms: >500", "field.ms>500 or (anywhere=ms: anywhere=\">500\")"),
            ("user: (a OR b) n: [1 TO 2]", "(field.user=a or field.user=b) (field.n>=1 and field.n<=2)"),
            ("pid: unknown", "anywhere=pid: anywhere=unknown"),
            ("Error: user:u3 Error: -pool", "anywhere=Error: field.user=u3 anywhere=Error: not anywhere=pool"),
            ("Error: or args: (a or b)", "anywhere=Error: or anywhere=args: (anywhere=a or anywhere=b)"),
        ],
    );
    check(Table::Metrics, &[("pod: p1", "tag.pod=p1")]);
}

#[test]
fn a_colon_means_the_same_after_the_full_name_of_a_field() {
    for rest in [":[7 TO 107]", ":7..107", ":>=500", ":<5", ":=50", ":50", ":(1 OR 2)", ":/cart?id=7", ":http://a/?b=c"]
    {
        for sign in ["", "-"] {
            let short = write_out(Table::Messages, &format!("{sign}ms{rest}"));
            assert!(short.contains("field.ms") && !short.contains("ms:"), "{short}");
            assert_eq!(write_out(Table::Messages, &format!("{sign}field.ms{rest}")), short);
            assert_eq!(
                write_out(Table::Messages, &format!("{sign}fields.ms{rest}")),
                short.replace("field.", "fields.")
            );
        }
    }
    assert_eq!(write_out(Table::Spans, "attributes.http.status:>=500"), "attributes.http.status>=500");
    for key in ["ms:", "a:b", "a:/b"] {
        let clicked = crate::term(&format!("fields.{key}"), Operator::Equal, "5");
        assert_eq!(write_out(Table::Messages, &clicked), clicked);
    }
}

#[test]
fn ids_are_searched_in_fields_too() {
    let upper = TRACE.to_uppercase();
    check(
        Table::Messages,
        &[
            ("#", "anywhere=# or any_field=#"),
            ("00-#-00f067aa0ba902b7-01 type=x", "(anywhere=# or any_field=#) type=x"),
            (&upper, &format!("anywhere={upper} or any_field={upper} or any_field=#")),
            ("iPhone15 customer42 python3-requests", "anywhere=iPhone15 anywhere=customer42 anywhere=python3-requests"),
            (
                "ch_3NkQzWLx9vTqYpRm2sHu",
                "anywhere=ch_3NkQzWLx9vTqYpRm2sHu or any_field=ch_3NkQzWLx9vTqYpRm2sHu \
                 or any_field=ch_3nkqzwlx9vtqyprm2shu or any_field=CH_3NKQZWLX9VTQYPRM2SHU",
            ),
            ("20100101 -123456789012345", "anywhere=20100101 not anywhere=123456789012345"),
            ("1234567890123456", "anywhere=1234567890123456 or any_field=1234567890123456"),
            (
                "-req-7F3a9c",
                "not (anywhere=req-7F3a9c or any_field=req-7F3a9c or any_field=req-7f3a9c or any_field=REQ-7F3A9C)",
            ),
        ],
    );
    let span = "00f067aa0ba902b7";
    let uuid = "550e8400-e29b-41d4-a716-446655440000";
    check(
        Table::Spans,
        &[
            (&upper, "trace_id=#"),
            (
                span,
                &format!("anywhere={span} or any_field={span} or span_id={span} or trace_id=0000000000000000{span}"),
            ),
            (uuid, &format!("any_field~{uuid} or any_field={uuid}")),
            ("4bf92f35", "anywhere=4bf92f35 or any_field=4bf92f35 or trace_id~\"^(0{16})?4bf92f35\""),
            ("12345678", "anywhere=12345678 or trace_id~\"^(0{16})?12345678\""),
        ],
    );
    assert_eq!(pasted_id(Table::Spans, &format!("status=error trace_id={TRACE}")).as_deref(), Some(TRACE));
    assert_eq!(pasted_id(Table::Messages, "text=timeout fields.order=12345678"), None);
}

#[test]
fn filters_and_mistakes_stay_as_they_are() {
    for text in [
        "type=login and (severity <= 4 or not fields.ms>100)",
        "payload~(a|b)* logger=\"note*\" fields.a:b=c fields.\"a b\"=\"\" payload=x",
        "\"payload=not found\"",
        "severity>=error",
        "tipe=login field.user=25 fields=a pid=1*2 \"open",
        "tipe=login field.user=25 fields=a",
        "{logger=\"app\"} |= \"x\"",
    ] {
        assert_eq!(write_out(Table::Messages, text), text);
    }
}

#[test]
fn hints_name_the_filter_that_was_meant() {
    let meant = |text: &str| hint(Table::Messages, text).map(|hint| hint.filter);
    for (text, expected) in [
        ("{logger=\"app\"} |= \"x\"", "logger=app anywhere=x"),
        (
            r#"{logger=~"a|b", env!="dev"} != `a b` |~ "\\d+" | json | status >= 500"#,
            r#"logger~"^(a|b)$" field.env!=dev anywhere!="a b" anywhere~"\d+" field.status>=500"#,
        ),
        ("|= \"x\"", "anywhere=x"),
        ("logger=app severity>=error", "logger=app severity<=error"),
        ("severity > WARN", "severity<WARN"),
        ("logger=app user=u3", "logger=app field.user=u3"),
        ("id=5", "field.id=5"),
    ] {
        assert_eq!(meant(text), Some(Some(expected.to_owned())), "{text}");
    }
    assert_eq!(meant("rate({logger=\"app\"}[5m])"), Some(None));
    for text in ["severity<=error", "severity>=3", "timeout", "User{name=\"a\"}", "text=\"a |= `b`\"", "a and"] {
        assert_eq!(meant(text), None, "{text}");
    }
}

#[test]
fn text_that_is_copied_from_the_screen_is_searched_as_it_stands() {
    for (table, typed, expected) in [
        (Table::Messages, "KeyError at cart.py:17", r#"exception~"KeyError at cart\.py:17""#),
        (Table::Messages, "cart.py:17", r#"anywhere="cart.py:17" or exception~"cart\.py:17$""#),
        (Table::Messages, r#"raise Error("it is gone")"#, r#"anywhere=raise anywhere="Error(\"it is gone\")""#),
        (
            Table::Messages,
            r#"File "/app/cart.py", line"#,
            r#"anywhere=File anywhere="\"/app/cart.py\"," anywhere=line"#,
        ),
        (Table::Spans, "exception:KeyError", "text=KeyError"),
    ] {
        let sql = |filter: &str| Filter::parse(table, filter).unwrap().to_sql();
        assert_eq!(sql(&write_out(table, typed)), sql(expected), "{typed}");
    }
    let others = alternatives(Table::Messages, "fields.traceId=4bf92f3577b34da6");
    assert_eq!(others.last().unwrap().filter, "any_field=4bf92f3577b34da6");
}

#[test]
fn alternatives_loosen_one_thing_each() {
    let of = |text: &str| {
        Vec::from_iter(alternatives(Table::Messages, text).into_iter().map(|it| (it.difference, it.filter)))
    };
    assert_eq!(
        of("timeout logger=APP pid=1"),
        [
            (Difference::Case, r#"payload~"(?i)timeout" and logger~"(?i)^APP$" and pid=1"#.to_owned()),
            (Difference::Typed, "anywhere=timeout logger=APP pid=1".to_owned()),
            (Difference::InField, "any_field=timeout and logger=APP and pid=1".to_owned()),
        ]
    );
    assert_eq!(of("text=u3"), [(Difference::InField, "any_field=u3".to_owned())]);
    assert_eq!(of("fields.n=3"), [(Difference::InText, r#"text~"n\W?[=:]\W{0,2}3""#.to_owned())]);
    assert_eq!(of("severity<=error not text=a fields.n!=3"), []);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(metlog_test_libraries::random_cases(32, 256)))]

    #[test]
    fn random_text_is_written_once(text in r#"([ ()"\\*:=~!<.{|é-]| or |not |user|user: |field\.|type|text|anywhere|fields\.|level|error|12345678){0,10}"#) {
        for table in [Table::Messages, Table::Spans, Table::Metrics] {
            let written = write_out(table, &text);
            if let Ok(filter) = Filter::parse(table, &written) {
                let again = Filter::parse(table, &write_out(table, &written));
                prop_assert_eq!(again.map(|it| it.to_sql()), Ok(filter.to_sql()), "{} as {}", text, written);
            }
            hint(table, &text);
            alternatives(table, &text);
        }
    }
}

#[test]
fn standard_names_find_what_each_sender_calls_them() {
    for (table, name, field) in [
        (Table::Spans, "host", "resource_attributes.host.name"),
        (Table::Spans, "hostname", "resource_attributes.host.name"),
        (Table::Spans, "env", "resource_attributes.deployment.environment.name"),
        (Table::Messages, "environment", "fields.env"),
        (Table::Messages, "version", "fields.service_version"),
        (Table::Metrics, "version", "tags.service_version"),
    ] {
        let (map, key) = field.split_once('.').unwrap();
        let sql = Filter::parse(table, &write_out(table, &format!("{name}:a"))).unwrap().to_sql();
        let is_by_name = sql.contains(&format!("({map}, '{name}', ")) && short_name::is_named(name, key);
        assert!(is_by_name || sql.contains(&format!("{map}['{key}'] = 'a'")), "{sql}");
    }
}

#[test]
fn names_that_the_rows_lack_are_found_and_get_a_suggestion() {
    let known =
        ["attributes.http.route", "attributes.user", "attributes.took_us", "resource_attributes.telemetry.sdk.version"]
            .map(String::from);
    for (typed, expected) in [
        ("timeout route:/ -user:(a OR b) service:shop duration>1s error:true", &[][..]),
        ("attributes.user=a or resource_attributes.user=a", &[]),
        ("severity<=error country:(DE OR FR) version:1", &["severity", "country", "version"]),
        ("user:a attributes.plan=pro", &["attributes.plan"]),
        ("attribute.route=/ attribute.plan=pro Error: gone", &["attribute.plan"]),
        ("took>1s user>1s", &["user_ms"]),
        ("took>1", &["took"]),
    ] {
        assert_eq!(missing_names(Table::Spans, typed, &known), expected, "{typed}");
    }
    let meant =
        ["rout", "attributes.usr", "srvice", "colour"].map(|name| places::suggestion(Table::Spans, name, &known));
    assert_eq!(meant.map(Option::unwrap_or_default), ["route", "user", "service", ""]);
    assert_eq!(places::full_name(Table::Spans, "route", &known).unwrap(), "http.route");
}
