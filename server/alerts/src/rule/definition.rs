//! Makes an alert rule from a report, which is a TOML file with a query or chart, and from the file's `[alert]` table.
use crate::rule::details::{DESCRIPTION, Details, PREFIXED, RUNBOOK};
use crate::rule::instances::{Labels, label_name};
use crate::rule::template::Template;
use crate::rule::units::Units;
use crate::rule::{BUCKET, Comparison, DEFAULT_SEVERITY, Rule, RuleError};
use metlog_document::value::{ValueError, any_text, boolean, list, scalar};
use metlog_document::{Document, Section};
use metlog_model::duration::millis;
use metlog_model::time::{DAY, HOUR, MINUTE, SECOND};
use metlog_reports::chart::{InvalidChart, TABLE};
use metlog_reports::parameter::{INTERVAL, RATE_INTERVAL, Value as Literal, bucket_seconds};
use metlog_reports::range::{Micros, Range, default_length};
use metlog_reports::report::{Problem, Report};
use metlog_reports::statement::{Language, Statement};
use toml::de::DeValue;

/// The default evaluation interval.
const EVERY: Micros = MINUTE;
/// The longest duration that a rule may specify.
const TIME_MAX: Micros = 366 * DAY;
/// The default length of the time from `:from` to `:to`.
const WINDOW: Micros = HOUR;

impl Rule {
    /// Parses the rule in a report's text. Returns `None` if the report has no `[alert]`.
    ///
    /// # Errors
    /// If a problem in the text keeps the rule from being evaluated.
    pub fn read(name: &str, text: &str) -> Result<Option<Rule>, RuleError> {
        Rule::parse(name, text).map_err(|problems| RuleError::from_problems(name, &problems))
    }

    /// Like [`Rule::read`], but keeps the problems apart, for a form to show them.
    ///
    /// # Errors
    /// The problems that keep the rule from being evaluated.
    pub fn parse(name: &str, text: &str) -> Result<Option<Rule>, Vec<Problem>> {
        let document = Document::parse(text).map_err(|problem| vec![problem])?;
        if !document.root().has("alert") {
            return Ok(None);
        }

        let report = Report::from_document(name, text, &document);
        let problems = document.take_problems();
        // If a report could be built, its problems only spoil its page, as a missing title does. They are dropped,
        // since such a mistake must not silence the alert.
        let Some(report) = report else { return Err(problems) };

        let rule = Rule::from_report(&report, &mut document.root());
        let problems = document.take_problems();
        if problems.is_empty() { Ok(Some(rule)) } else { Err(problems) }
    }

    /// Parses a report that was translated from a rule of Prometheus.
    ///
    /// # Errors
    /// Why the rule is rejected. The message has no line numbers, since the user never sees the translated text.
    pub fn from_translated(name: &str, text: &str) -> Result<Rule, RuleError> {
        Rule::parse(name, text).and_then(|found| found.ok_or_else(Vec::new)).map_err(|problems| RuleError {
            name: name.to_owned(),
            message: Vec::from_iter(problems.iter().map(Problem::without_line)).join("; "),
        })
    }

    fn from_report(report: &Report, root: &mut Section<'_>) -> Rule {
        let mut alert = root.section("alert");
        // A PromQL expression needs no threshold. As in Prometheus, every series in the result is then an alert.
        if report.query.language == Language::Sql || report.description.is_some() {
            alert.require("threshold");
        }
        let (comparison, threshold) = alert.read("threshold", threshold).unwrap_or((Comparison::Any, 0.0));
        let is_zero_a_breach = comparison != Comparison::Any && comparison.holds(0.0, threshold);

        let (parameters, lists) = default_values(report, root);
        let statement = statement(report, &parameters, &lists, is_zero_a_breach).unwrap_or_else(|error| {
            if root.has(&error.key) {
                root.problem(&error.key, error.message);
            } else {
                root.problem(TABLE, error.to_string());
            }
            report.query.clone()
        });

        let shown = report.from.as_deref().and_then(default_length).unwrap_or(WINDOW);
        let mut rule = Rule {
            name: report.name.clone(),
            title: report.title.clone(),
            statement,
            parameters,
            comparison,
            threshold,
            column: alert.read("column", any_text),
            hold: alert.read("for", duration).unwrap_or(0),
            every: alert.read("every", duration).unwrap_or(EVERY),
            window: alert.read("window", duration).unwrap_or(shown),
            severity: alert.read("severity", any_text).unwrap_or_else(|| DEFAULT_SEVERITY.to_owned()),
            details: Details::default(),
            receivers: Vec::new(),
        };
        if rule.every < SECOND {
            alert.problem("every", "must be at least 1s");
        }

        // A value such as a count depends on the length of a chart's time buckets. Users choose the threshold while
        // looking at the report's default time range, so the rule uses the bucket length of that range.
        let names = rule.statement.language.names(&rule.statement.text);
        if names.iter().any(|name| [BUCKET, INTERVAL, RATE_INTERVAL].contains(name)) {
            let seconds = bucket_seconds(&Range::from_instants(0, shown));
            rule.parameters.push((BUCKET.to_owned(), Literal::Seconds(seconds)));
        }

        rule.receivers = alert.read("receiver", |value| list(value, any_text)).unwrap_or_default();
        let chart = report.description.as_ref().and_then(|template| template.fill(&rule.parameters, &lists).ok());
        rule.details = details(report, Units::new(report, chart), &mut alert);
        if rule.details.paging == Some(true) && !metlog_reports::incidents::is_read_by(&rule.statement.text) {
            alert.problem("paging", "needs a query that reads `:incidents`");
        }

        alert.finish();
        rule
    }
}

fn details(report: &Report, units: Units, alert: &mut Section<'_>) -> Details {
    let runbook = alert.read("runbook", any_text).unwrap_or_default();
    let mut annotations =
        Labels::from([(DESCRIPTION.to_owned(), report.answers.clone()), (RUNBOOK.to_owned(), runbook)]);
    annotations.extend(alert.texts("annotations", |name, text| Ok((name.to_owned(), text.to_owned()))));

    let mut labels = Labels::from_iter(alert.texts("labels", label));
    let is_from_prometheus = alert.read("prometheus", boolean).unwrap_or_default();
    // In Prometheus, a rule's severity is a label, and so overrides the label `severity` of a series.
    if is_from_prometheus && let Some(severity) = alert.read("severity", any_text) {
        labels.entry("severity".to_owned()).or_insert(severity);
    }
    // A label decides where an alert is routed. An annotation only adorns it, so an invalid one just costs a note.
    for (name, text) in labels.iter().filter(|(_, text)| is_from_prometheus && text.contains("{{")) {
        if let Err(why) = Template::check(text) {
            alert.problem_in("labels", name, why.to_string());
        }
    }

    let words = || report.text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let has_prefix = |name: &&str| words().any(|word| word.strip_prefix("exported_") == Some(name));
    Details {
        labels,
        annotations,
        keep_firing_for: alert.read("keep_firing_for", duration).unwrap_or(0),
        query_offset: alert.read("query_offset", duration).unwrap_or(0),
        limit: alert.read("limit", limit).unwrap_or(0),
        paging: alert.read("paging", boolean),
        is_from_prometheus,
        written_with_prefix: PREFIXED.into_iter().filter(has_prefix).collect(),
        is_chart: report.description.as_ref().is_some_and(|chart| chart.keys.kind() != "incidents"),
        units,
        ..Details::default()
    }
}

type Named<T> = Vec<(String, T)>;

/// Returns the default values of the single-valued parameters, and of the multi-valued parameters.
fn default_values(report: &Report, root: &Section<'_>) -> (Named<Literal>, Named<Vec<Literal>>) {
    let mut single = Vec::new();
    let mut lists = Vec::new();
    for parameter in &report.parameters {
        let name = parameter.name.clone();
        // A page can default to a choice that a query has returned. But such choices differ by reader and time range,
        // so a rule needs a default that is written in the report.
        if parameter.query.is_some() && parameter.alert_values.is_empty() {
            root.problem(
                "parameters",
                format!("an alert needs a default for `{name}`, whose choices come from a query"),
            );
        } else if parameter.is_multiple {
            lists.push((name, parameter.alert_values.clone()));
        } else if let Some(value) = parameter.alert_values.first() {
            single.push((name, value.clone()));
        }
    }
    (single, lists)
}

/// Returns the query that the rule runs, with the parameters' default values filled in where the text needs them.
/// `is_zero_a_breach` is true if the value 0 crosses the threshold, as with `< 1`.
fn statement(
    report: &Report,
    single: &[(String, Literal)],
    lists: &[(String, Vec<Literal>)],
    is_zero_a_breach: bool,
) -> Result<Statement, InvalidChart> {
    match &report.description {
        Some(template) => template.fill(single, lists)?.alert_statement(is_zero_a_breach),
        None => Ok(metlog_reports::lists::fill(&report.query, lists)),
    }
}

fn label(name: &str, text: &str) -> Result<(String, String), ValueError> {
    if label_name(name, false) != name {
        return Err(ValueError::Constraint { rule: "must be letters, digits and `_`, and not `alertname` or `rule`" });
    }
    Ok((name.to_owned(), text.to_owned()))
}

fn limit(value: &DeValue<'_>) -> Result<usize, ValueError> {
    scalar(value)?.parse().map_err(|_| ValueError::unexpected("a whole number", value))
}

/// Parses a threshold: a comparison such as `"> 5"`, `"any"`, or a plain number that must not be exceeded.
fn threshold(value: &DeValue<'_>) -> Result<(Comparison, f64), ValueError> {
    let text = scalar(value).unwrap_or_default();
    let text = text.trim();
    if text == Comparison::Any.symbol() {
        return Ok((Comparison::Any, 0.0));
    }
    let found = Comparison::SYMBOLS.iter().find_map(|(symbol, it)| Some((*it, text.strip_prefix(symbol)?)));
    let (comparison, rest) = found.unwrap_or((Comparison::Above, text));
    match rest.trim().parse::<f64>() {
        Ok(number) if number.is_finite() => Ok((comparison, number)),
        _ => Err(ValueError::unexpected("a number, or a comparison such as \"> 5\" or \"<= 0.1\"", value)),
    }
}

/// Parses a duration of whole seconds, such as `"90s"`, `"1h30m"` or `"2d"`.
fn duration(value: &DeValue<'_>) -> Result<Micros, ValueError> {
    let micros = value.as_str().and_then(|text| millis(text.trim())?.checked_mul(1_000));
    let micros = micros.filter(|micros| micros % SECOND == 0 && *micros <= TIME_MAX);
    micros.ok_or_else(|| ValueError::unexpected("a duration such as \"5m\"", value))
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPORT: &str = "title = \"Errors\"\nsql = \"select 1\"\n";

    fn read(alert: &str) -> Result<Rule, String> {
        let parameters = "[[parameters]]\nname = \"logger\"\ndefault = \"sync\"\n\
            [[parameters]]\nname = \"step\"\ntype = \"interval\"\ndefault = \"1m\"\n";
        let text = format!("{REPORT}from = \"-24h\"\n{parameters}[alert]\n{alert}");
        Rule::read("errors", &text).map(Option::unwrap).map_err(|error| error.message)
    }

    #[test]
    fn a_rule_is_a_report_with_a_threshold() {
        assert_eq!(Rule::read("errors", REPORT), Ok(None));
        let rule = read("threshold = \"<= 0.5\"\nfor = \"1h30m\"\nevery = \"10s\"\ncolumn = \"n\"").unwrap();
        assert_eq!((rule.comparison, rule.threshold, rule.column.as_deref()), (Comparison::AtMost, 0.5, Some("n")));
        assert_eq!((rule.hold, rule.every, rule.severity.as_str()), (5_400_000_000, 10_000_000, "warning"));
        let expected = [("logger", Literal::Text("sync".to_owned())), ("step", Literal::Seconds(60))];
        assert_eq!(rule.parameters, expected.map(|(name, value)| (name.to_owned(), value)));
        assert_eq!(rule.window, 86_400_000_000, "what the report shows");
        assert_eq!(read("threshold = 5").unwrap().comparison, Comparison::Above);
    }

    #[test]
    fn a_value_is_not_rounded_past_its_threshold() {
        let rule = read("threshold = \"< 99.99\"").unwrap();
        assert_eq!([99.96, 99.98951, 12.345].map(|value| rule.format_value(value)), ["99.96", "99.9895", "12.3"]);
    }

    #[test]
    fn promql_needs_no_threshold() {
        let text = "promql = 'up{job=$job} == 0'\n[[parameters]]\nname = 'job'\ndefault = 'node'\n[alert]\n";
        let rule = Rule::read("down", text).unwrap().unwrap();
        assert_eq!((rule.statement.language, rule.condition().as_str()), (Language::Promql, "any"));
        assert_eq!(rule.prepare(0).filled.sql, "up{job=\"node\"} == 0");
        assert_eq!(Rule::read("down", &format!("{text}threshold = 1")).unwrap().unwrap().condition(), "> 1");
        assert!(Rule::read("down", &format!("sql = 'select 1'\n{text}")).unwrap_err().message.contains("either"));
    }

    #[test]
    fn mistakes_that_only_spoil_the_page_leave_the_rule_as_it_is() {
        let file = |top: &str, parameter: &str| {
            format!(
                "sql = 'select :n'\n{top}\n[[parameters]]\nname = 'n'\ndefault = 'a'\n\
                 {parameter}\n[alert]\nthreshold = 1"
            )
        };
        let expected = Rule::read("r", &file("title = 'r'", "")).unwrap();
        for (top, parameter) in [
            ("", ""),
            ("title = 'r'\nowner = 'ann'\nfrom = 'soon'\nchart = 5", ""),
            ("title = 'r'", "type = 'string'\nchoices = ['b']\nhelp = 'x'"),
            ("title = 'r'", "[[parameters]]\n[chart]\ntype = 'pie'"),
        ] {
            let text = file(top, parameter);
            assert!(Report::read("r", &text).is_err(), "{text}");
            assert_eq!(Rule::read("r", &text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn mistakes_name_the_key() {
        for (alert, why) in [
            ("", "alert.threshold: is required"),
            ("threshold = \"> many\"", "alert.threshold: must be a number"),
            ("threshold = nan", "alert.threshold: must be a number"),
            ("threshold = 1\nfor = 5", "alert.for: must be a duration such as \"5m\", not the number 5"),
            ("threshold = 1\nfor = \"5\"", "alert.for: must be a duration"),
            ("threshold = 1\nevery = \"0s\"", "alert.every: must be at least 1s"),
            ("threshold = 1\nevry = \"1s\"", "line 13, alert.evry: unknown key, did you mean `every`?"),
            ("threshold = 1\nlabels = { a = 1 }", "alert.labels.a: must be a string"),
            ("threshold = 1\nlabels = { rule = \"a\" }", "alert.labels.rule: must be letters"),
            ("threshold = ", "line 12: string values must be quoted"),
        ] {
            let found = read(alert).unwrap_err();
            assert!(found.contains(why), "{found}");
        }
        let none = Rule::read("x", "title = \"t\"\n[alert]\nthreshold = 1").unwrap_err();
        assert_eq!(none.message, "line 1, sql: is required");
    }
}
