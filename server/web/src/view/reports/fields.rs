//! Renders a report's parameters as form fields.
use crate::part::colour::severity_label;
use crate::request::RequestContext;
use crate::text::{visible, visible_plain};
use maud::{Html, html};
pub(in crate::view) use metlog_reports::report::chosen;
use metlog_reports::report::{Input, NONE_CHOSEN, Parameter, ParameterType};

/// A menu with more choices than this gets a box for finding them.
const FEW_CHOICES: usize = 10;

/// Renders the form with a control for each parameter.
pub(in crate::view) fn form(parameters: &[Parameter], request: &RequestContext, typed: &Input<'_>) -> Html {
    html! {
        @if !parameters.is_empty() {
            form.fields method="get" action=(request.path) {
                // Keep the page's own settings, such as `auto-refresh`. Their names have a hyphen, unlike those of
                // parameters.
                (request.hidden(|key| matches!(key, "from" | "to" | "zone") || key.contains('-')))
                @for (parameter, text) in parameters.iter().zip(&typed.texts) {
                    (field(parameter, &parameter.name, text))
                }
                button.primary type="submit" { "Show" }
            }
            // If there are only too many choices, the control finds the others.
            @for parameter in parameters.iter().filter(|it| it.choices.is_empty()) { @if let Some(why) = &parameter.unlisted {
                p.banner.warn { "Not all choices of " (visible(&parameter.title)) " are listed: " (visible(why)) }
            } }
        }
    }
}

/// Renders the label and control for a parameter. `name` is the name of the form field.
pub(in crate::view) fn field(parameter: &Parameter, name: &str, text: &str) -> Html {
    let mut choices: Vec<&str> = match parameter.kind {
        ParameterType::Boolean => vec!["true", "false"],
        _ => parameter.choices.iter().map(String::as_str).collect(),
    };
    let title = visible(&parameter.title);
    // The query, if it has more choices than are listed. Scripts ask for those that contain what is typed.
    let more = parameter.query.as_ref().filter(|_| parameter.unlisted.is_some() && !choices.is_empty());
    let is_free = choices.is_empty() || (more.is_some() && !parameter.is_multiple);
    // The values of a severity stay numbers, which a panel's SQL compares.
    let is_severity = parameter.is_from_picker() && parameter.name == "severity";
    let label = |value: &str| if is_severity { severity_label(value) } else { value.to_owned() };
    let given: Vec<&str> = if parameter.is_multiple { chosen(text).collect() } else { vec![text] };
    if parameter.query.is_some() {
        // Keep offering the chosen values, even if the query no longer returns them.
        let others: Vec<&str> = given.iter().copied().filter(|value| !choices.contains(value)).collect();
        choices.extend(others);
    }
    html! { @match (parameter.is_multiple, is_free) {
        (false, true) => label {
            (title)
            input name=(name) value=(text) inputmode=[(parameter.kind == ParameterType::Number).then_some("decimal")] data-choices=[more] autocomplete="off" spellcheck="false";
        }
        (false, false) => label { (title) select name=(name) { @for choice in choices {
            option value=(choice) selected[choice == text] { @match choice { "true" => "yes", "false" => "no", other => (visible_plain(other)) } }
        } } }
        (true, true) => label { (title) textarea name=(name) rows="1" placeholder="all, or one per line" spellcheck="false" { (given.join("\n")) } }
        (true, false) => div.several role="group" aria-label=(parameter.title) {
            span.note { (title) }
            input type="hidden" name=(name) value=(NONE_CHOSEN);
            details {
                summary.button {
                    @if given.is_empty() { "all" } @else { (visible(&Vec::from_iter(given.iter().copied().map(label)).join(", "))) }
                }
                div.choices {
                    @if parameter.query.is_some() && choices.len() > FEW_CHOICES {
                        input.find type="search" name=(name) data-name=(name) data-more=[more] aria-label={ "Find a value of " (parameter.title) }
                            placeholder=(if more.is_some() { "type to find more" } else { "type to find" }) autocomplete="off" spellcheck="false";
                    }
                    @for choice in choices.iter().filter(|choice| !choice.is_empty()) {
                        label.check { input type="checkbox" name=(name) value=(choice) checked[given.contains(choice)]; (visible(&label(choice))) }
                    }
                }
            }
        }
    } }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_alerts::Rule;
    use metlog_reports::report::Report;
    use metlog_reports::statement::Language;

    /// A parameter's `type` line, and three values as written in a file, each with the expected SQL literal.
    const TYPES: [(&str, [(&str, &str); 3]); 8] = [
        ("", [("'a'", "'a'"), ("\"o'x\"", "'o''x'"), ("'7'", "'7'")]),
        ("type = 'text'", [("' b '", "' b '"), ("'true'", "'true'"), ("'1h'", "'1h'")]),
        ("type = 'choice'", [("'a'", "'a'"), ("'b'", "'b'"), ("'7'", "'7'")]),
        ("type = 'choice'", [("1", "1"), ("2.5", "2.5"), ("-3", "(-3)")]),
        ("type = 'number'", [("1_000", "1000"), ("0x10", "16"), ("1e3", "1000")]),
        ("type = 'number'", [("' 2.5'", "2.5"), ("'-1'", "(-1)"), ("+4", "4")]),
        ("type = 'boolean'", [("true", "true"), ("'false'", "false"), ("'true'", "true")]),
        (
            "type = 'interval'",
            [
                ("'1h30m'", "interval '5400 seconds'"),
                ("'2 min'", "interval '120 seconds'"),
                ("'1H'", "interval '3600 seconds'"),
            ],
        ),
    ];

    /// Returns the ways to declare a parameter's default, each with the SQL literals that the default should give.
    fn declarations(values: [(&str, &str); 3]) -> Vec<(String, String)> {
        let [(a, a_sql), (b, b_sql), (c, c_sql)] = values;
        let choices = format!("choices = [{a}, {b}, {c}]");
        let query = "query = 'select 1'";
        vec![
            (format!("default = {a}"), a_sql.to_owned()),
            (choices.clone(), a_sql.to_owned()),
            (format!("{choices}\ndefault = {b}"), b_sql.to_owned()),
            (format!("{choices}\n{query}\ndefault = {c}"), c_sql.to_owned()),
            (format!("{choices}\nmultiple = true"), format!("{a_sql}, {b_sql}, {c_sql}")),
            (format!("{choices}\nmultiple = true\ndefault = ''"), format!("{a_sql}, {b_sql}, {c_sql}")),
            (format!("{choices}\nmultiple = true\ndefault = []"), format!("{a_sql}, {b_sql}, {c_sql}")),
            (format!("{choices}\nmultiple = true\ndefault = {b}"), b_sql.to_owned()),
            (format!("{choices}\n{query}\nmultiple = true\ndefault = [{c}, {a}]"), format!("{c_sql}, {a_sql}")),
        ]
    }

    /// Returns the query that a report's page opens with, and the query that the report's alert runs.
    fn queries(text: &str) -> [String; 2] {
        let report = Report::read("r", text).unwrap_or_else(|problems| panic!("{text}: {problems:?}"));
        let rule = Rule::read("r", text).unwrap().unwrap();
        [
            Input::new(&report.parameters, &[]).fill(&report).unwrap().statement.text,
            rule.statement.with(&rule.parameters).text,
        ]
    }

    #[test]
    fn page_and_alert_have_the_same_parameters_and_defaults() {
        let mut all = vec![(String::new(), "''".to_owned())];
        for (kind, values) in TYPES {
            for first in 0..values.len() {
                let rotated = [0, 1, 2].map(|at| values[(first + at) % values.len()]);
                let each = declarations(rotated).into_iter();
                // The type `choice` needs a list of choices, to tell numbers from text.
                let each = each.filter(|(keys, _)| !kind.contains("choice") || keys.contains("choices"));
                all.extend(each.map(|(keys, literals)| (format!("{kind}\n{keys}"), literals)));
            }
        }
        for ((p, p_sql), (q, q_sql)) in all.iter().zip(all.iter().rev()) {
            let file = |language: Language, query: &str| {
                let parameters = format!("[[parameters]]\nname = 'p'\n{p}\n[[parameters]]\nname = 'q'\n{q}");
                format!("title = 'T'\n{} = '{query}'\n{parameters}\n[alert]\nthreshold = 1", language.key())
            };
            let sql = file(Language::Sql, "select 1 where a in (:p) and b in (:q)");
            let expected = format!("select 1 where a in ({p_sql}) and b in ({q_sql})");
            assert_eq!(queries(&sql), [expected.as_str(); 2], "{sql}");
            let promql = file(Language::Promql, r#"up{a="$p", b="${q}"}"#);
            let [page, alert] = queries(&promql);
            assert!(page == alert && !page.contains('$'), "{promql}: {page}, {alert}");
        }
    }

    #[test]
    fn an_alert_keeps_the_type_that_a_default_is_written_with() {
        for (keys, expected) in [
            ("default = 5", ["select '5'", "select 5"]),
            ("type = 'choice'\nchoices = ['1', '2']", ["select 1", "select '1'"]),
        ] {
            let text =
                format!("title = 'T'\nsql = 'select :p'\n[[parameters]]\nname = 'p'\n{keys}\n[alert]\nthreshold = 1");
            assert_eq!(queries(&text), expected, "{keys}");
        }
    }
}
