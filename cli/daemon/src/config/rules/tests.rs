//! Tests the reading of rules and constant fields, and the errors about invalid ones.
use crate::config::tests::{config, problems};

#[test]
fn rule_without_a_name_is_counted_by_its_filter() {
    let rules = config("[[rules]]\nwhere = 'logger=a  pid>1'\ndrop = true\n").intake.rules.rules;
    assert_eq!(rules[0].name, "logger=a and pid>1");
}

#[test]
fn invalid_rules_are_rejected_with_their_cause() {
    for (keys, expected) in [
        ("where = 'a'", "rules[0].drop: a rule needs `drop = true`, or some of: extract"),
        ("drop = true", "rules[0].where: is required with `drop`"),
        ("where = ' '\ndrop = true", "must not be empty"),
        ("where = 'loger=a'\ndrop = true", "did you mean `logger`?"),
        ("table = 'spans'\nwhere = 'pid=1'\ndrop = true", "`pid` is not a column of spans"),
        ("table = 'pings'\nset.a = 'b'", "rules[0].table"),
        ("table = 'metrics'\nset.a = 'b'", "rules[0].set: is not for metrics"),
        ("table = 'metrics'\ndrop = true", "rules[0].where: is required with `drop`"),
        ("table = 'metrics'\nwhere = 'count>1'\ndrop = true", "only for name, kind, service and tags"),
        ("table = 'samples'\nwhere = 'labels~a'\ndrop = true", "only for name, job and instance"),
        ("table = 'samples'\nremove = ['a']", "totals cannot be merged"),
        ("table = 'spans'\ntype = 'a'", "only for messages"),
        ("type = ''", "must not be empty"),
        ("where = 'a'\ndrop = true\nservice = 'b'", "rules[0].service: has no effect"),
        ("extract = 'job (\\d+)'", "needs a named group"),
        ("set.a = 'b'\nextract_from = 'c'", "needs `extract`"),
        ("rename.a = ''", "a key must not be empty"),
        ("set.a = 'b'\ntime_zone = 'UTC'", "needs `time_from`"),
        ("time_from = 'a'\ntime_format = '%Q'", "strftime"),
        ("table = 'spans'\nlogger = 'a'", "only for messages"),
        ("severity = 'loud'", "from 0 to 7"),
        ("table = 'spans'\nseverity = 'error'", "spans have no severity"),
    ] {
        let problems = problems(&format!("[[rules]]\n{keys}\n"));
        assert!(problems.contains(expected), "{keys}: {problems}");
    }
}

#[test]
fn invalid_constant_fields_are_rejected_with_their_cause() {
    let of_inputs = |inputs: &str| format!("[[listener.input_fields]]\ninputs = [{inputs}]\nfields.a = 'b'\n");
    for (text, expected) in [
        ("[listener.fields]\nenv = ''".to_owned(), "not empty"),
        ("[listener.fields]\n__name__ = 'a'".to_owned(), "Prometheus reserves"),
        (format!("[listener.fields]\nenv = '{}'", "x".repeat(256)), "longer than 255"),
        (of_inputs("'syslg'"), "did you mean `syslog`?"),
        (of_inputs("'files'"), "has `fields` of its own"),
        (of_inputs("'http'").repeat(2), "`http` has fields already"),
        ("[[listener.input_fields]]\nfields.a = 'b'".to_owned(), "inputs: is required"),
    ] {
        assert!(problems(&text).contains(expected), "{text}: {}", problems(&text));
    }
}

#[test]
fn likely_mistakes_get_a_warning() {
    let warnings = |keys: &str| config(&format!("[[rules]]\n{keys}\n")).warnings().join("\n");
    assert!(warnings("where = 'logger=a severity<info'\ndrop = true").contains("it drops errors"));
    assert!(warnings("extract = '(?<time>.+)'").contains("add `time_from = \"time\"`"));
    for keys in [
        "where = 'severity>info'\ndrop = true",
        "where = 'not severity<=info'\ndrop = true",
        "where = 'severity<info'\nset.a = 'b'",
        "extract = '(?<time>.+)'\ntime_from = 'time'",
    ] {
        assert_eq!(warnings(keys), "", "{keys}");
    }
}
