//! Converts a Prometheus alerting rule, pasted as YAML in place of a query, into the fields of the report form.
use super::draft::Fields;
use super::form;
use metlog_reports::parameter::may_be_text;
use metlog_reports::report::{Problem, RuleFile};
use metlog_reports::statement::Language;

/// Why a pasted rule cannot be converted.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum Error {
    #[error("The pasted rule is refused: {0}.")]
    Refused(String),
    #[error("Paste one rule at a time, or choose “Import rules” on the Alerts page.")]
    Several,
    #[error("`{0}` is a recording rule, which metlog runs only from a file in its directory of reports.")]
    Recording(String),
}

/// Returns the fields updated from a rule that was pasted into the query's field, or `None` if that field holds no
/// rule.
pub(super) fn adopt(fields: &Fields) -> Result<Option<Fields>, Error> {
    let text = fields.get("sql").trim_start_matches('\u{feff}');
    let has_key = |key: &str| text.lines().any(|line| line.trim_start_matches([' ', '-']).starts_with(key));
    if !has_key("expr:") || !(has_key("alert:") || has_key("record:")) {
        return Ok(None);
    }
    let refused = |problem: &Problem| Error::Refused(problem.to_string());
    let file = RuleFile::read(&with_first_line_indented(text)).map_err(|problem| refused(&problem))?;
    let report = match (&file.alerts[..], &file.recordings[..]) {
        ([rule], []) => rule.text.as_ref().map_err(refused)?,
        ([], [rule]) => return Err(Error::Recording(rule.metric.clone())),
        _ => return Err(Error::Several),
    };
    let of_rule = form::fields_of(report).map_err(|problems| Error::Refused(problems.join("; ")))?;
    let mut adopted = fields.clone();
    let replaced = ["parameters.", "alert.labels.", "alert.annotations."];
    adopted.0.retain(|(name, _)| !replaced.iter().any(|prefix| name.starts_with(prefix)));
    adopted.set("alert.threshold", "");
    adopted.set("alert.labels", "");
    for (name, value) in of_rule.0.into_iter().filter(|(_, value)| !value.is_empty()) {
        adopted.set(&name, value);
    }
    if let Some(title) = fields.text("title") {
        adopted.set("title", title);
    }
    Ok(Some(adopted))
}

/// Returns true if `$name` is only text in the PromQL of an alert, as in `{db="mssql$sales"}`, and so must not become a
/// new parameter.
pub(super) fn is_plain_text(fields: &Fields, name: &str) -> bool {
    let is_alert = form::has_alert(fields);
    let is_declared = fields.0.iter().any(|(field, _)| field.starts_with(&format!("parameters.{name}.")));
    is_alert && !is_declared && form::language(fields) == Language::Promql && may_be_text(fields.get("sql"), name)
}

/// Restores the indentation of the first line, so that its key lines up with the second line's as YAML requires. Text
/// selected in an editor often begins at the name of a rule or group, without the spaces before.
fn with_first_line_indented(text: &str) -> String {
    let column_of_key = |line: &str| line.len() - line.trim_start_matches([' ', '-']).len();
    let mut lines = text.lines().filter(|line| !line.trim().is_empty() && !line.trim().starts_with('#'));
    let first = lines.next().unwrap_or_default();
    let is_name = ["alert:", "record:", "name:"].iter().any(|key| first[column_of_key(first)..].starts_with(key));
    let second = lines.next().filter(|line| is_name && line.contains(':')).unwrap_or_default();
    " ".repeat(column_of_key(second).saturating_sub(column_of_key(first))) + text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn adopted(text: &str) -> Result<Option<Fields>, Error> {
        adopt(&Fields(vec![("sql".to_owned(), text.to_owned()), ("alert.threshold".to_owned(), "10".to_owned())]))
    }

    #[test]
    fn every_part_of_a_rule_gets_its_field() {
        let text = "groups:\n- name: web\n  interval: 30s\n  rules:\n  # Why.\n  - alert: Slow\n    expr: |\n      a{b=\"c: d\"}\n        > 0.5\n    \
                    for: 1w # long\n    labels:\n      severity: page\n      team: 'it''s'\n    annotations:\n      \
                    summary: \"{{ $labels.job }} is \\\"slow\\\"\"\n      runbook_url:\n        https://x.org/a#b\n";
        let fields = adopted(text).unwrap().unwrap();
        for (name, value) in [
            ("title", "Slow"),
            ("sql", "a{b=\"c: d\"}\n  > 0.5"),
            ("language", "promql"),
            ("alert.comparison", "any"),
            ("alert.threshold", ""),
            ("alert.for", "1w"),
            ("alert.every", "30s"),
            ("alert.severity", "page"),
            ("alert.labels", "team=it's"),
            ("alert.annotations.summary", "{{ $labels.job }} is \"slow\""),
            ("alert.runbook", "https://x.org/a#b"),
        ] {
            assert_eq!(fields.get(name), value);
        }
        assert_eq!(adopted("- alert: A\n      expr: up\n        == 0").unwrap().unwrap().get("sql"), "up == 0");
    }

    #[test]
    fn what_cannot_be_kept_is_refused() {
        assert_eq!(adopted("select 1"), Ok(None));
        let rule = "- alert: A\n  expr: up == 0\n";
        assert_eq!(adopted(&rule.repeat(2)), Err(Error::Several));
        assert_eq!(adopted("record: a:b\nexpr: up"), Err(Error::Recording("a:b".to_owned())));
        for third in ["for: [1m]", "labels: [a]", "labels: {a: {b: c}}", "fro: 1m", "for: a: b"] {
            let result = adopted(&format!("{rule}  {third}"));
            assert!(matches!(&result, Err(Error::Refused(why)) if why.starts_with("line 3: ")), "{third}: {result:?}");
        }
    }

    #[test]
    fn a_rule_passes_through_the_form_unchanged() {
        let text = r#"
alert: A
expr: up{a="mssql$sales", b="x$to", c="${y}"} == 0
keep_firing_for: 2m
labels: {empty: "", tier: "{{ if $labels.a }}\na=b{{ end }}"}
annotations: {summary: S, description: "one\ntwo", dashboard: "three\nfour\n"}
"#;
        let translated = RuleFile::read(text).unwrap().alerts.remove(0).text.unwrap();
        let expected = metlog_alerts::Rule::read("", &translated).unwrap();
        let (report, pasted) = form::read(&adopted(text).unwrap().unwrap()).unwrap();
        let (_, edited) = form::read(&form::fields_of(&report.text).unwrap()).unwrap();
        assert_eq!([&pasted, &edited], [&expected; 2]);
        assert_eq!(pasted.unwrap().sql_at(0), r#"up{a="mssql$sales", b="x\x24to", c="\x24{y}"} == 0"#);
    }

    #[test]
    fn a_dollar_sign_in_the_string_of_an_alert_is_text_unless_it_is_declared() {
        let query = |more: &str| {
            let fields =
                Fields::posted(&format!("title=T&language=promql&sql=up{{a%3D'x$y'}}&alert.threshold=1{more}"));
            form::read(&fields).unwrap().1.unwrap().sql_at(0)
        };
        assert_eq!([query(""), query("&parameters.y.default=z")], ["up{a='x$y'}", "up{a='xz'}"]);
    }

    #[test]
    fn values_mean_what_they_do_in_yaml() {
        let text = "alert: \"caf\\xe9\"\nexpr: >-\n  up\n  == 0\nlabels: {version: 1.10, expr: no}\nannotations:\n";
        let fields = adopted(text).unwrap().unwrap();
        assert_eq!(fields.get("title"), "café");
        assert_eq!(fields.get("sql"), "up == 0");
        assert_eq!(fields.get("alert.labels"), "expr=no\nversion=1.10");
    }
}
