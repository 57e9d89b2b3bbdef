//! Converts between a report's TOML and the fields of the report form, and renders the form. Fields are named after the
//! keys in the file: `chart.type`, `alert.for`, `parameters.NAME.default`.
//!
//! A report has either the text of a query, or a *described chart*, which is defined by keys such as `kind` and `by`.
use super::compared::Values;
use super::dashboard::CHOSEN;
use super::draft::{Fields, KEEP_RANGE};
use super::schedule;
use crate::part::chart_kinds::controls::{self, Place};
use crate::part::save::described::PREFIX;
use maud::{Html, html};
use metlog_alerts::{DEFAULT_RECEIVER, Rule};
use metlog_reports::chart::{Keys, Template};
use metlog_reports::report::{CHART_KINDS, Parameter, ParameterType, Problem, Report, SUMMARIES, is_built_in};
use metlog_reports::statement::Language;
use serde::Serialize;
use std::collections::BTreeSet;
use toml::{Table, Value};

/// The default window of a new alert. This is shorter than most reports' ranges, so that an alert resolves soon after
/// the cause has gone.
pub(super) const WINDOW: &str = "5m";
/// The keys of `[chart]` whose fields hold plain text. [`fields_of`] lists their values in the same order.
const CHART_KEYS: [&str; 9] = ["time", "name", "rows", "columns", "unit", "legend", "warning", "critical", "summary"];
/// The keys of `[alert]` whose fields hold plain text.
const ALERT_KEYS: [&str; 6] = ["column", "window", "for", "every", "severity", "runbook"];
/// The field for a rule's first *receiver*, a configured destination of notifications.
const RECEIVER: &str = "alert.receiver";
/// The field that is repeated for each further receiver.
const ALSO: &str = "alert.also";
const PARAMETER_TYPES: [(&str, &str); 4] =
    [("text", "text"), ("number", "number"), ("boolean", "true or false"), ("interval", "duration")];
/// The comparison that needs no threshold.
pub(super) const ANY: &str = "any";
/// The field that says that a new alert's threshold is still the prefilled example, and not the user's choice.
pub(super) const IS_EXAMPLE: &str = "example";
const COMPARISONS: [(&str, &str); 7] = [
    (">", "above"),
    (">=", "at least"),
    ("<", "below"),
    ("<=", "at most"),
    ("==", "equal to"),
    ("!=", "not equal to"),
    (ANY, "returned at all"),
];

/// A report's TOML, as the form writes it.
#[derive(Serialize)]
struct File<'f> {
    title: &'f str,
    /// The description: the question that the report answers.
    answers: Option<String>,
    from: Option<String>,
    to: Option<String>,
    keep_range: Option<bool>,
    sql: Option<&'f str>,
    promql: Option<&'f str>,
    /// The keys of a described chart, in place of `sql` and `promql`.
    query: Option<Table>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    parameters: Vec<Table>,
    chart: Option<Table>,
    alert: Option<Table>,
    schedule: Option<Table>,
}

/// Returns the language of the field `sql`, which holds either SQL or PromQL.
pub(super) fn language(fields: &Fields) -> Language {
    if fields.get("language") == Language::Promql.key() { Language::Promql } else { Language::Sql }
}

/// Returns the keys of the form's described chart, or `None` if the form has a query instead.
pub(super) fn keys(fields: &Fields) -> Option<Keys> {
    Some(Keys::from_fields(&fields.0, PREFIX)).filter(|keys| keys.get("kind").is_some())
}

pub(in crate::view) fn is_declared(fields: &Fields, parameter: &str) -> bool {
    fields.find(&format!("parameters.{parameter}.type")).is_some()
}

/// Returns the parameters that the report must declare because its query uses them. They are in the order of the form's
/// fields, with new ones last.
fn parameter_names(fields: &Fields) -> Vec<String> {
    let mut names = match keys(fields) {
        Some(keys) => keys.variables(|name| is_declared(fields, name)),
        None => language(fields).names(fields.get("sql")).into_iter().map(str::to_owned).collect(),
    };
    names.sort_by_cached_key(|name| {
        let field = format!("parameters.{name}.type");
        fields.0.iter().position(|(key, _)| *key == field).unwrap_or(usize::MAX)
    });
    names.retain(|name| !is_built_in(name) || is_declared(fields, name));
    names.retain(|name| !super::pasted::is_plain_text(fields, name));
    names
}

/// Returns the non-blank lines of a field as a TOML array.
fn lines(fields: &Fields, name: &str) -> Option<Value> {
    let lines: Vec<&str> = fields.get(name).lines().filter(|line| !line.trim().is_empty()).collect();
    (!lines.is_empty()).then(|| lines.into())
}

fn table<'k>(entries: impl IntoIterator<Item = (&'k str, Option<Value>)>) -> Table {
    entries.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
}

/// Builds the report and the alert rule that the fields describe.
///
/// # Errors
/// A message for each problem found.
pub(super) fn read(fields: &Fields) -> Result<(Report, Option<Rule>), Vec<String>> {
    // Only report the errors of a pasted Prometheus rule. The caller has already expanded a valid one into fields.
    super::pasted::adopt(fields).map_err(|error| vec![error.to_string()])?;
    let labels = labels(fields)?;
    let description = keys(fields).map(|keys| Template::from_keys(&keys, |name| is_declared(fields, name))).transpose();
    let description = description.map_err(|error| vec![error.to_string()])?;
    let text = |name: &str| fields.text(name).map(Value::from);
    let parameter = |name: &str| {
        let field = |key: &str| format!("parameters.{name}.{key}");
        let choices = lines(fields, &field("choices"));
        let default = Some(Value::from(fields.get(&field("default"))));
        // Without a default, the first choice is used.
        let default = default.filter(|default| choices.is_none() || default.as_str() != Some(""));
        let multiple = (fields.get(&field("multiple")) == "true").then_some(Value::Boolean(true));
        let default = if multiple.is_some() { lines(fields, &field("default")) } else { default };
        let keys = ["title", "type", "query"].map(|key| (key, text(&field(key))));
        let given = [("name", Some(name.into())), ("default", default), ("choices", choices), ("multiple", multiple)];
        table(given.into_iter().chain(keys))
    };
    let keys = CHART_KEYS.map(|key| (key, text(&format!("chart.{key}"))));
    let mut chart =
        table([("type", text("chart.type")), ("values", lines(fields, "chart.values"))].into_iter().chain(keys));
    if !chart.is_empty() {
        chart.entry("type").or_insert_with(|| "auto".into());
    }
    let alert = |threshold: String| {
        let keys = ALERT_KEYS.map(|key| (key, text(&format!("alert.{key}"))));
        table(keys.into_iter().chain([
            ("threshold", Some(threshold.into())),
            ("labels", labels),
            ("receiver", chosen_receivers(fields)),
        ]))
    };
    let threshold = match fields.get("alert.comparison") {
        ANY => Some(ANY.to_owned()),
        comparison => fields.text("alert.threshold").map(|threshold| format!("{comparison} {threshold}")),
    };
    let query = |wanted| (description.is_none() && language(fields) == wanted).then(|| fields.get("sql").trim());
    let file = File {
        title: fields.get("title").trim(),
        answers: fields.text("answers"),
        from: fields.text("from"),
        to: fields.text("to"),
        keep_range: (fields.get(KEEP_RANGE) == "true").then_some(true),
        sql: query(Language::Sql),
        promql: query(Language::Promql),
        query: description.as_ref().map(|description| description.keys.to_table()),
        parameters: parameter_names(fields).iter().map(String::as_str).map(parameter).collect(),
        chart: Some(chart).filter(|chart| !chart.is_empty()),
        alert: threshold.map(alert).map(|alert| super::annotations::add_to_table(fields, alert)),
        schedule: schedule::table(fields),
    };
    parse(&toml::to_string(&file).map_err(|error| vec![error.to_string()])?)
}

fn further_receivers(fields: &Fields) -> impl Iterator<Item = &str> {
    fields.0.iter().filter(|(key, _)| key == ALSO).map(|(_, name)| name.as_str())
}

/// Returns the name of the alert's receiver, or an array if there are several.
fn chosen_receivers(fields: &Fields) -> Option<Value> {
    let chosen = fields.text(RECEIVER);
    let first = chosen.as_deref().unwrap_or(DEFAULT_RECEIVER);
    let all = Vec::from_iter([first].into_iter().chain(further_receivers(fields).filter(|name| *name != first)));
    if all.len() > 1 { Some(all.into()) } else { chosen.as_deref().map(Value::from) }
}

/// Parses the alert's `name=value` lines into a TOML table.
fn labels(fields: &Fields) -> Result<Option<Value>, Vec<String>> {
    let label = |line: &str| {
        let wrong = || vec![format!("alert.labels: `{line}` is not name=value")];
        let (name, value) = line.split_once('=').ok_or_else(wrong)?;
        Ok((name.trim().to_owned(), Value::from(value.trim())))
    };
    let lines = fields.get("alert.labels").lines().filter(|line| !line.trim().is_empty());
    let labels = lines.map(label).collect::<Result<Table, Vec<String>>>()?;
    Ok((!labels.is_empty()).then_some(Value::Table(labels)))
}

/// Parses a report and its rule. The problems omit line numbers, since the form's user does not see the TOML.
fn parse(text: &str) -> Result<(Report, Option<Rule>), Vec<String>> {
    let without_lines = |problems: Vec<Problem>| Vec::from_iter(problems.iter().map(Problem::without_line));
    let report = Report::read("", text).map_err(without_lines)?;
    Ok((report, Rule::parse("", text).map_err(without_lines)?))
}

/// Converts a report's TOML into the fields of the form.
///
/// # Errors
/// A message for each problem found.
pub(in crate::view) fn fields_of(text: &str) -> Result<Fields, Vec<String>> {
    let (report, rule) = parse(text)?;
    let mut fields = Fields::default();
    fields.set("title", report.title);
    fields.set("answers", report.answers);
    fields.set("from", report.from.unwrap_or_default());
    fields.set("to", report.to.unwrap_or_default());
    fields.set(KEEP_RANGE, if report.keeps_range { "true" } else { "" });
    if let Some(description) = report.description {
        fields.0.extend(description.keys.to_fields(PREFIX));
    } else {
        fields.set("language", report.query.language.key());
        fields.set("sql", report.query.text);
    }
    fields.0.extend(report.parameters.iter().flat_map(fields_of_parameter));
    if let Some(chart) = report.chart {
        fields.set("chart.type", name_in(&CHART_KINDS, chart.kind));
        let number = |value: Option<f64>| value.map(|value| value.to_string()).unwrap_or_default();
        fields.set("chart.values", chart.values.join("\n"));
        for (key, value) in CHART_KEYS.into_iter().zip([
            chart.time,
            chart.name.unwrap_or_default(),
            chart.rows,
            chart.columns,
            chart.unit,
            chart.legend,
            number(chart.warning),
            number(chart.critical),
            name_in(&SUMMARIES, chart.summary).to_owned(),
        ]) {
            fields.set(&format!("chart.{key}"), value);
        }
    }
    if let Some(rule) = rule {
        fields.set("alert.comparison", rule.comparison.symbol());
        if rule.comparison.symbol() != ANY {
            fields.set("alert.threshold", rule.threshold.to_string());
        }
        let mut receivers = rule.receivers.into_iter();
        fields.set(RECEIVER, receivers.next().unwrap_or_default());
        fields.0.extend(receivers.map(|name| (ALSO.to_owned(), name)));
        // Take these keys from the raw TOML, so that durations keep the user's spelling.
        let file: Table = text.parse().unwrap_or_default();
        for key in ALERT_KEYS {
            let value = file.get("alert").and_then(|alert| alert.get(key)?.as_str());
            fields.set(&format!("alert.{key}"), value.unwrap_or_default());
        }
    }
    if let Some(schedule) = &report.schedule {
        schedule::add_fields(text, schedule, &mut fields);
    }
    super::annotations::add_fields(text, &mut fields);
    Ok(fields)
}

/// Returns the names and values of the fields that declare a parameter.
pub(in crate::view) fn fields_of_parameter(parameter: &Parameter) -> [(String, String); 6] {
    let kind = match parameter.kind {
        ParameterType::Text => "text",
        ParameterType::Number => "number",
        ParameterType::Boolean => "boolean",
        ParameterType::Interval => "interval",
    };
    let choices = parameter.choices.join("\n");
    let fields = [
        ("title", &*parameter.title),
        ("type", kind),
        ("default", &parameter.default),
        ("choices", &choices),
        ("query", parameter.query.as_deref().unwrap_or_default()),
        ("multiple", if parameter.is_multiple { "true" } else { "" }),
    ];
    fields.map(|(key, value)| (format!("parameters.{}.{key}", parameter.name), value.to_owned()))
}

/// Returns the field value for one choice of a setting. The default gives an empty value, so that the file omits the
/// key.
fn name_in<T: PartialEq + Default>(known: &[(&'static str, T, &str)], value: T) -> &'static str {
    known.iter().find(|(_, it, _)| *it == value && value != T::default()).map_or("", |(name, ..)| name)
}

fn options<T: PartialEq + Default + Copy>(
    known: &[(&'static str, T, &'static str)],
) -> Vec<(&'static str, &'static str)> {
    known.iter().map(|(_, value, words)| (name_in(known, *value), *words)).collect()
}

/// Renders the menu of the alert's first receiver.
fn notify(fields: &Fields, receivers: &[String]) -> Html {
    let mut choices = match receivers {
        [] => vec![("", "nobody")],
        _ if receivers.iter().any(|name| name == DEFAULT_RECEIVER) => vec![("", DEFAULT_RECEIVER)],
        // The only receiver is saved by its name, so that the rule keeps it when another is added.
        [_] => Vec::new(),
        _ => vec![("", "choose a receiver")],
    };
    let chosen = fields.get(RECEIVER);
    // Keep offering a chosen receiver that this server lacks. Another server might have the receiver, and saving must
    // not drop it silently.
    let unknown = Some(chosen).filter(|chosen| !chosen.is_empty() && receivers.iter().all(|name| name != chosen));
    let names = receivers.iter().map(String::as_str).chain(unknown).filter(|name| *name != DEFAULT_RECEIVER);
    choices.extend(names.map(|name| (name, name)));
    fields.select("Notify", RECEIVER, &choices)
}

fn also_notify(fields: &Fields, receivers: &[String]) -> Html {
    let further = Vec::from_iter(further_receivers(fields));
    let offered = BTreeSet::from_iter(receivers.iter().map(String::as_str).chain(further.iter().copied()));
    html! {
        @if offered.len() > 1 || !further.is_empty() { @for name in offered {
            label.check { input type="checkbox" name=(ALSO) value=(name) checked[further.contains(&name)]; "Also notify " (name) }
        } }
    }
}

/// Renders the fields for a query's text and parameters.
fn query(fields: &Fields) -> Html {
    let language = language(fields);
    let sigil = language.sigil();
    html! {
        div.code {
            (fields.area(language.title(), "sql", fields.get("sql").lines().count().clamp(6, 16) + 1))
            button.button.save.complete type="button" title="Ctrl+Space" { "Turn on completion" }
        }
        label.check { input type="checkbox" name="language" value=(Language::Promql.key()) checked[language == Language::Promql]; "The query is PromQL" }
        p.note {
            code { (sigil) "from" } ", " code { (sigil) "to" } " and " code { (sigil) "bucket" } " come from the time range. Any other "
            code { (sigil) "name" } " is a parameter that readers fill in; Preview shows its settings. "
            "In PromQL, " code { "$__rate_interval" } " is a window that fits the step. You can also paste a Prometheus rule in YAML."
        }
        (parameters(fields, Some(language)))
    }
}

/// Renders the fields that declare each parameter. `language` is `None` for a described chart.
fn parameters(fields: &Fields, language: Option<Language>) -> Html {
    let sigil = language.map_or('$', Language::sigil);
    html! {
        @for name in &parameter_names(fields) {
            @let field = |key: &str| format!("parameters.{name}.{key}");
            fieldset { legend { "Parameter " code { (sigil) (name) } } div.row {
                (fields.input("Label", &field("title"), name))
                (fields.select("Type", &field("type"), &PARAMETER_TYPES))
                @if fields.get(&field("multiple")) == "true" { (fields.area("Defaults, one per line", &field("default"), 1)) }
                @else { (fields.input("Default", &field("default"), "")) }
                (fields.area("Choices, one per line", &field("choices"), fields.get(&field("choices")).lines().count().clamp(1, 5)))
            } div.row {
                div.grow { (fields.area("Or choices from SQL, or label_values(metric, label)", &field("query"), 2)) }
                label.check {
                    input type="checkbox" name=(field("multiple")) value="true" checked[fields.get(&field("multiple")) == "true"];
                    "Several values"
                    @if language == Some(Language::Sql) { ", for " code { "in (:" (name) ")" } }
                    @if language == Some(Language::Promql) { ", for " code { "=~\"$" (name) "\"" } }
                }
            } }
        }
    }
}

/// Renders the alert's condition and receiver.
///
/// `values` are the chart's results that the alert can compare. Their menu and the threshold's unit are marked
/// `data-follows`, so that `redraw.js` replaces them when the chart changes.
fn condition(fields: &Fields, values: &Values, receivers: &[String]) -> Html {
    let column = fields.text("alert.column");
    let mut names = Vec::from_iter(values.names().map(|name| (name, name)));
    // A rule without a column compares the last value. Give that option an empty value, so that the rule stays valid
    // when the measures change. A chosen column that the chart no longer has stays in the menu.
    match &column {
        None => {
            let last = names.pop();
            names.extend(last.map(|(_, words)| ("", words)));
        }
        Some(column) if values.names().all(|name| name != column) => names.push((column, column)),
        Some(_) => {}
    }
    let has_choice = keys(fields).is_some() && (names.len() > 1 || column.is_some());
    let unit = values.compared(column.as_deref()).unit;
    html! { div.row {
        div data-follows="values" { @if has_choice { (fields.select("Value", "alert.column", &names)) } }
        (fields.select("When it is", "alert.comparison", &COMPARISONS))
        label {
            span { "Threshold" span data-follows="unit" { @if !unit.is_empty() { " (" (unit) ")" } } }
            input name="alert.threshold" value=(fields.get("alert.threshold")) placeholder="no alert" autocomplete="off";
        }
        (fields.input("Over the last", "alert.window", "time range"))
        (notify(fields, receivers))
    } }
}

/// Renders the fields that few alerts need.
fn alert_settings(fields: &Fields, receivers: &[String]) -> Html {
    html! { div.row {
        @if keys(fields).is_none() { (fields.input("Column", "alert.column", "last numeric")) }
        (fields.input("Wait before firing", "alert.for", "0s"))
        (fields.input("Check every", "alert.every", "60s"))
        (fields.input("Severity", "alert.severity", "warning"))
        (fields.input("Runbook", "alert.runbook", "https://…"))
        (fields.area("Labels, a name=value per line", "alert.labels", fields.get("alert.labels").lines().count().clamp(1, 5)))
        (super::annotations::show(fields))
        (also_notify(fields, receivers))
    } }
}

pub(super) fn thresholds(fields: &Fields) -> Html {
    html! { div.row { (fields.input("Warning at", "chart.warning", "none")) (fields.input("Critical at", "chart.critical", "none")) } }
}

pub(super) fn keep_range(fields: &Fields) -> Html {
    html! { label.check {
        input type="checkbox" name=(KEEP_RANGE) value="true" checked[fields.get(KEEP_RANGE) == "true"];
        "Keep this time range on dashboards"
    } }
}

/// Renders the other fields of `[chart]`. A described chart gets only the legend, since its own controls
/// cover the rest. Another field appears there only if it is already set, so that the user can clear it.
fn chart_settings(fields: &Fields) -> Html {
    let is_offered = |name: &str| keys(fields).is_none() || fields.text(name).is_some();
    let inputs = [
        ("Unit", "chart.unit"),
        ("Time column", "chart.time"),
        ("Series name column", "chart.name"),
        ("Heat map rows", "chart.rows"),
        ("Heat map columns", "chart.columns"),
    ];
    html! { div.row {
        @if is_offered("chart.type") { (fields.select("Chart type", "chart.type", &options(&CHART_KINDS))) }
        (fields.input("Legend", "chart.legend", "{{label}}"))
        @for (label, name) in inputs { @if is_offered(name) { (fields.input(label, name, "automatic")) } }
        @if is_offered("chart.summary") { (fields.select("A big number is", "chart.summary", &options(&SUMMARIES))) }
        @if is_offered("chart.values") { (fields.area("Value columns, one per line", "chart.values", 2)) }
    } }
}

/// Appends a hidden input for each setting that has no control in `shown`, so that saving a form loses nothing.
pub(super) fn with_the_rest(fields: &Fields, shown: &Html) -> Html {
    let is_setting = |name: &str| {
        ["alert.", "chart.", schedule::PREFIX].iter().any(|table| name.starts_with(table))
            || ["from", "to", KEEP_RANGE, "sql", "language", IS_EXAMPLE, CHOSEN].contains(&name)
    };
    let mut rest = keys(fields).unwrap_or_default().to_fields(PREFIX);
    rest.extend(fields.0.iter().filter(|(name, value)| is_setting(name) && !value.is_empty()).cloned());
    // Search the HTML for each field's `name` attribute. A user's text cannot match, because its quotes are escaped.
    let source = shown.clone().into_string();
    rest.retain(|(name, _)| !source.contains(&format!(" name=\"{name}\"")));
    html! { (shown) @for (name, value) in rest { input type="hidden" name=(name) value=(value); } }
}

/// What a report is edited as, which decides the fields of its form.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Purpose {
    Report,
    Panel,
    Alert,
}

pub(in crate::view) fn has_alert(fields: &Fields) -> bool {
    fields.text("alert.threshold").is_some() || fields.get("alert.comparison") == ANY
}

/// Renders the fields that follow the title. `receivers` names the configured receivers.
pub(super) fn show(given: &Fields, values: &Values, receivers: &[String], purpose: Purpose) -> Html {
    let mut fields = given.clone();
    if fields.find("alert.window").is_none() {
        fields.set("alert.window", WINDOW);
    }
    let keys = keys(&fields);
    // Only a new alert's form leaves out the display settings. A saved alert may be on dashboards too, so its form has
    // them under "More settings".
    let is_new_alert = purpose == Purpose::Alert && keys.is_some() && fields.text("version").is_none();
    let place = if is_new_alert { Place::Alert } else { Place::Report };
    let range = html! { (thresholds(&fields)) (fields.description(true)) (keep_range(&fields)) };
    let shown = html! {
        @match &keys {
            Some(keys) => { (controls::show(keys, place)) (parameters(&fields, None)) }
            None => (query(&fields)),
        }
        @if purpose == Purpose::Alert {
            (condition(&fields, values, receivers))
            details.folded.alert-settings open[fields.get("action") == "save"] {
                summary { "More settings" }
                (alert_settings(&fields, receivers))
                @if is_new_alert { (fields.description(false)) } @else { (range) (chart_settings(&fields)) }
            }
            @if schedule::table(&fields).is_some() { (schedule::form(&fields, receivers)) }
        } @else {
            (range)
            details.folded.chart-settings { summary { "Chart settings" } (chart_settings(&fields)) }
            @if purpose == Purpose::Report { details.folded {
                summary { "Alert" }
                (condition(&fields, values, receivers))
                (alert_settings(&fields, receivers))
            } }
            @if purpose == Purpose::Report { (schedule::form(&fields, receivers)) }
        }
    };
    with_the_rest(given, &shown)
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_reports::catalog::SHIPPED;
    use metlog_reports::parameter;

    #[test]
    fn built_in_reports_pass_through_the_form_unchanged() {
        for (name, text) in SHIPPED {
            let alert =
                if text.contains("\n[alert]") { "" } else { "[alert]\nthreshold = \"<= 0.5\"\nfor = \"1h30m\"\n" };
            let text = format!("{text}\n{alert}");
            let (before, rule_before) = parse(&text).unwrap();
            let (after, rule_after) = read(&fields_of(&text).unwrap()).unwrap();
            assert_eq!(Report { text: String::new(), ..after }, Report { text: String::new(), ..before }, "{name}");
            assert_eq!(rule_after, rule_before, "{name}");
        }
    }

    #[test]
    fn typed_text_cannot_add_keys() {
        let hostile = "x\"\"\"'''\n[alert]\nthreshold = 1\n\\ \u{0}\u{7f}\u{202e}y";
        let fields = Fields(["title", "answers", "sql"].map(|name| (name.to_owned(), hostile.to_owned())).into());
        let (report, rule) = read(&fields).unwrap();
        assert_eq!(
            (report.title.as_str(), report.answers.as_str(), report.query.text.as_str()),
            (hostile, hostile, hostile)
        );
        assert_eq!(rule, None);
    }

    #[test]
    fn alerts_use_the_defaults_of_new_parameters() {
        let body =
            "title=T&sql=select+:a,+:b,+:from&parameters.b.type=boolean&parameters.b.default=true&alert.threshold=1";
        let expected = [("b", parameter::Value::Boolean(true)), ("a", parameter::Value::Text(String::new()))];
        let rule = read(&Fields::posted(body)).unwrap().1.unwrap();
        assert_eq!(rule.parameters, expected.map(|(name, value)| (name.to_owned(), value)));
    }

    #[test]
    fn promql_rule_without_threshold_passes_through_the_form() {
        let (before, rule_before) = parse("title = 'T'\npromql = 'up == 0'\n[alert]\n").unwrap();
        let (after, rule_after) = read(&fields_of(&before.text).unwrap()).unwrap();
        assert_eq!((after.query, rule_after), (before.query, rule_before));
    }

    #[test]
    fn errors_name_the_field() {
        let problems = |body: &str| read(&Fields::posted(body)).unwrap_err();
        assert_eq!(problems("title=+&sql="), ["title: must not be empty", "sql: must not be empty"]);
        assert!(
            problems("title=T&sql=select+1&alert.threshold=many")[0].starts_with("alert.threshold: must be a number")
        );
    }
}
