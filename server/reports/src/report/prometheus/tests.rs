//! Tests of the forms that rule files take, and of the reasons for refusing a file or a rule.
use super::*;

const FILE: &str = "\
groups:
- name: hosts
  rules:
  - alert: Down
    expr: |
      up
      == 0
    labels: {team: ops, version: 1.10}
  - record: job:up
    expr: sum(up)
";

fn reports(text: &str) -> Result<Vec<Table>, String> {
    let file = RuleFile::read(text).map_err(|problem| format!("file: {problem}"))?;
    let report = |rule: TranslatedRule| Ok(rule.text.map_err(|problem| format!("rule: {problem}"))?.parse().unwrap());
    file.alerts.into_iter().map(report).collect()
}

#[test]
fn every_form_of_a_file_gives_the_same_report() {
    let expected = toml::toml! {
        title = "Down"
        promql = "up\n== 0"
        [alert]
        prometheus = true
        annotations = {}
        labels = { team = "ops", version = "1.10" }
    };
    let indented = FILE.replace('\n', "\n    ");
    for text in [
        FILE.to_owned(),
        format!("\u{feff}{}", FILE.replace('\n', "\r\n")),
        format!("---\n# Nothing.\n---\n{FILE}---\ngroups:\n"),
        format!("kind: PrometheusRule\nmetadata: {{name: a}}\nspec:\n    {indented}"),
        format!("kind: List\nitems:\n- spec:\n    {indented}"),
        FILE.replace("groups:\n", ""),
        FILE.replace("  rules:", "  limit: 0\n  interval: 0s\n  query_offset: 0m\n  rules:"),
        FILE.replace("team: ops, ", "").replace("  rules:", "  labels: {team: ops, version: 2}\n  rules:"),
        format!("common: &common {{team: ops, version: 2}}\n{}", FILE.replace("team: ops", "<<: *common")),
    ] {
        assert_eq!(reports(&text), Ok(vec![expected.clone()]), "{text}");
        let recording = RuleFile::read(&text).unwrap().recordings.remove(0).rule.unwrap();
        assert_eq!((&*recording.metric, &*recording.expression), ("job:up", "sum(up)"));
    }
}

#[test]
fn a_refusal_names_the_line_and_the_cause() {
    for (from, to, expected) in [
        ("  rules:", "  query_offset: soon\n  rules:", "rule: line 3: `soon` is not a duration"),
        ("  rules:", "  limit: few\n  rules:", "rule: line 3: `limit` must be a whole number"),
        ("  rules:", "  interval: 1500ms\n  rules:", "rule: line 3: `1500ms` is not a duration of whole seconds"),
        ("  rules:", "  rule:", "file: line 4: metlog's groups have no `rule`"),
        ("  rules:", "rules:", "file: line 4: `rules` must be inside a group"),
        ("labels:", "lables:", "rule: line 8: a rule has no key `lables`"),
        ("    labels:", "    for: 5\n    labels:", "rule: line 8: `5` is not a duration"),
        ("== 0", "== $limit", "`$limit` is not PromQL"),
        ("== 0", "unless on() ALERTS_FOR_STATE{a='b'}", "the metric `ALERTS_FOR_STATE`"),
        ("== 0", "[5m]", "not a range vector"),
        ("Down", "", "rule: line 4: `alert` is missing or empty"),
        ("version", "team", "file: line 8: `team` is given twice"),
        ("ops", "{{ $value }}", "file: line 8: expected text; put it in quotes"),
        ("record:", "recording:", "file: line 9: expected `groups` at the top level"),
    ] {
        let why = reports(&FILE.replace(from, to)).unwrap_err();
        assert!(why.contains(expected), "{to}: {why}");
    }
}

#[test]
fn only_a_range_outside_all_functions_is_refused() {
    let refusal = |expression: &str| reports(&serde_json::json!({"alert": "A", "expr": expression}).to_string()).err();
    for range in ["up[5m] offset 1m", "((up[5m]))", "up[5m] @ end() # why", "(rate(up[1m]))[5m:]", "up{a='f('}[5m]"] {
        assert!(refusal(range).is_some_and(|why| why.contains("not a range vector")), "{range}");
    }
    for instant in [
        "(up) + rate ((up[5m] offset 1m))",
        "sum by (a) (rate # per second\n(up[5m]))",
        r#"up{a=~"\"[a]", b=~'[b]', c=~`[c]`} # [d]"#,
        "rate(up{a=')', b='#'}[5m])",
    ] {
        assert_eq!(refusal(instant), None, "{instant}");
    }
}

#[test]
fn a_small_file_cannot_fill_the_memory_or_the_stack() {
    let doubling: String = (1..60).map(|n| format!("a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1)).collect();
    let labels = format!("labels: {{a: {}}}\nrules:\n{}", "x".repeat(100_000), "- {alert: A, expr: up}\n".repeat(99));
    for (text, expected) in [
        (format!("a0: &a0 x\n{doubling}"), "repeat too much"),
        ("- ".repeat(100_000), "nested too deeply"),
        ("a: &a [*a]".to_owned(), "contains itself"),
        (labels, "bytes together"),
    ] {
        let why = reports(&text).unwrap_err();
        assert!(why.contains(expected), "{why}");
    }
}
