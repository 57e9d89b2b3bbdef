//! Parses and checks a report's TOML. The web UI shows the report, and `alert` makes a rule from the same text.
mod chart;
mod csv_file;
mod folder;
mod input;
mod parameter;
mod prometheus;
pub mod schedule;

pub use chart::{CHART_KINDS, Chart, ChartKind, SUMMARIES, Summary};
pub use csv_file::CsvFile;
pub use folder::RULE_FILE_BYTES_MAX;
pub use folder::{FILE_BYTES_MAX, ReportFile, files_in, is_from_rule_file, is_other_yaml, is_rule_file, name_of};
pub use input::{Input, InvalidValues, NONE_CHOSEN, ReportQuery};
pub use metlog_document::Problem;
pub use parameter::{InvalidInput, Parameter, ParameterType, chosen};
pub use prometheus::promql_words;
pub use prometheus::{Recording, RecordingRule, RuleFile, RuleGroup, TranslatedRule};

use crate::chart::{Keys, TABLE, Template};
use crate::parameter::{OF_GRAFANA, TIME_ZONE, may_be_text};
use crate::range::moment;
use crate::saved::Item;
use crate::statement::{Language, Statement};
use metlog_document::value::{any_text, boolean, list, scalar};
use metlog_document::{Document, Section};
use schedule::Schedule;

/// A query with a title, parameters, a default time range and a chart.
#[derive(Debug, Clone, PartialEq)]
pub struct Report {
    /// The report's name in URLs: the file name without `.toml`.
    pub name: String,
    /// The path of the file, if the report is in the reports folder.
    pub file: Option<String>,
    /// True if the report comes with metlog.
    pub is_built_in: bool,
    /// The stored item, if the report was saved in the web UI.
    pub saved: Option<Item>,
    /// The TOML from which the report was parsed.
    pub text: String,
    /// The heading of the report's page.
    pub title: String,
    /// The question that the report answers, which also serves as an alert's description.
    pub answers: String,
    /// The default start of the time range, which the URL can override.
    pub from: Option<String>,
    /// The default end of the time range. `None` means the present.
    pub to: Option<String>,
    /// True if the report keeps its own time range on a dashboard, instead of following the dashboard's range.
    pub keeps_range: bool,
    /// The SQL or PromQL. If the report has a `description`, the query is generated for each time range, and this field
    /// is only a sample from which to learn the language and the parameters.
    pub query: Statement,
    /// The chart's settings from the table `[query]`, from which metlog generates the query. `None` if the file has the
    /// query's text instead.
    pub description: Option<Template>,
    /// The declared parameters, in the order of the file.
    pub parameters: Vec<Parameter>,
    /// How the result is drawn, or `None` if the chart should be inferred.
    pub chart: Option<Chart>,
    /// When the report runs by itself, if it does.
    pub schedule: Option<Schedule>,
}

/// Returns true for a parameter that metlog fills in itself, and that a report therefore need not declare.
pub fn is_built_in(name: &str) -> bool {
    ["from", "to", "bucket", TIME_ZONE, crate::exceptions::PARAMETER, crate::incidents::PARAMETER].contains(&name)
        || OF_GRAFANA.contains(&name)
}

/// Checks the ends of a saved time range. Returns the key and the reason if an end is not a valid time.
pub(crate) fn range_problem(from: Option<&str>, to: Option<&str>) -> Option<(&'static str, String)> {
    [("from", from), ("to", to)].into_iter().find_map(|(key, typed)| Some((key, moment(typed?, 0).err()?)))
}

impl Report {
    /// Parses the text of a report, and ignores the `[alert]` table.
    ///
    /// # Errors
    /// All problems found.
    pub fn read(name: &str, text: &str) -> Result<Report, Vec<Problem>> {
        let document = Document::parse(text).map_err(|problem| vec![problem])?;
        let report = Report::from_document(name, text, &document);
        let problems = document.take_problems();
        report.filter(|_| problems.is_empty()).ok_or(problems)
    }

    /// Parses as much as is valid, and records the problems in `document`. Returns `None` if the report has no usable
    /// query.
    pub fn from_document(name: &str, text: &str, document: &Document<'_>) -> Option<Report> {
        let mut root = document.root();
        root.require("title");
        let title = root.read("title", metlog_document::value::text).unwrap_or_else(|| name.to_owned());
        let answers = root.read("answers", any_text).unwrap_or_default();
        let from = root.read("from", any_text);
        let to = root.read("to", any_text);
        if let Some((key, why)) = range_problem(from.as_deref(), to.as_deref()) {
            root.problem(key, why);
        }
        let keeps_range = root.read("keep_range", boolean).unwrap_or_default();
        let parameters = Vec::from_iter(root.sections("parameters").into_iter().filter_map(Parameter::from_section));
        let query = read_query(&mut root, &parameters);
        let chart = root.section("chart");
        let chart = root.has("chart").then(|| Chart::from_section(chart));
        let section = root.section(schedule::KEY);
        let schedule = root.has(schedule::KEY).then(|| Schedule::from_section(section)).flatten();
        root.take("alert");
        root.finish();
        let (query, description) = query?;
        let report = Report {
            name: name.to_owned(),
            file: None,
            is_built_in: false,
            saved: None,
            text: text.to_owned(),
            title,
            answers,
            from,
            to,
            keeps_range,
            query,
            description,
            parameters,
            chart,
            schedule,
        };
        report.check_parameter_names(&document.root());
        if report.schedule.is_some() {
            Schedule::check_query(&report, &document.root());
        }
        Some(report)
    }

    /// Records the parameters that the query uses without declaring, or that are declared but unused.
    fn check_parameter_names(&self, root: &Section<'_>) {
        let language = self.query.language;
        let (used, place): (Vec<&str>, &str) = match &self.description {
            Some(template) => (template.variables.iter().map(String::as_str).collect(), "chart"),
            None => (language.names(&self.query.text), language.title()),
        };
        for name in used.iter().filter(|name| !is_built_in(name) && !is_declared(&self.parameters, name)) {
            if language == Language::Promql && root.has("alert") && may_be_text(&self.query.text, name) {
                continue;
            }
            root.problem(language.key(), format!("`{}{name}` is not declared in [[parameters]]", language.sigil()));
        }
        for Parameter { name, .. } in self.parameters.iter().filter(|it| !used.contains(&it.name.as_str())) {
            root.problem("parameters", format!("`{name}` is not used in the {place}"));
        }
    }
}

fn is_declared(parameters: &[Parameter], name: &str) -> bool {
    parameters.iter().any(|parameter| parameter.name == name)
}

/// Reads the query from `sql`, `promql` or `[query]`. A blank text is ignored if one of the others is present.
fn read_query(root: &mut Section<'_>, parameters: &[Parameter]) -> Option<(Statement, Option<Template>)> {
    let mut given = Vec::new();
    for language in [Language::Sql, Language::Promql] {
        let text = root.read(language.key(), any_text);
        given.extend(text.map(|text| Statement { language, text: text.trim().to_owned() }));
    }
    let is_table = root.take(TABLE).map(|value| value.get_ref().is_table());
    let table = root.section(TABLE);
    // `query` is not a table. Stop here, since it would be read as an empty table, which is valid and describes the
    // default chart.
    if is_table == Some(false) {
        return None;
    }
    let first = given.first().map(|statement| statement.language.key());
    given.retain(|statement| !statement.text.is_empty());
    match (given.as_slice(), root.has(TABLE), first) {
        ([], true, _) => return read_description(root, &table, parameters).map(|it| (it.outline.clone(), Some(it))),
        ([statement], false, _) => return Some((statement.clone(), None)),
        ([statement, ..], true, _) => root.problem(statement.language.key(), "a report has either this or `[query]`"),
        ([], false, Some(key)) => root.problem(key, "must not be empty"),
        ([], false, None) if root.has("promql") => (),
        ([], false, None) => root.require("sql"),
        _ => root.problem("promql", "a report has either `sql` or `promql`"),
    }
    None
}

/// Reads the chart that `[query]` describes.
fn read_description(root: &Section<'_>, table: &Section<'_>, parameters: &[Parameter]) -> Option<Template> {
    let mut fields = Vec::new();
    for (key, value) in table.entries() {
        let texts = list(value, scalar).map_err(|error| table.problem(key, error.to_string())).ok()?;
        fields.extend(texts.into_iter().map(|text| (key.to_owned(), text)));
    }
    let keys = Keys::from_fields(&fields, "");
    let keys = keys.written_out(|search| crate::chart::write_out_saved(keys.table(), search));
    let template = Template::from_keys(&keys, |name| is_declared(parameters, name));
    let template = template.map_err(|error| table.problem(&error.key, error.message)).ok()?;
    if let Some(name) = template.variables.iter().find(|name| !is_declared(parameters, name)) {
        root.problem(TABLE, format!("`${{{name}}}` is not declared in [[parameters]]"));
        return None;
    }
    if let Some((key, _)) = table.entries().find(|(key, _)| keys.get(key).is_some() && template.keys.get(key).is_none())
    {
        table.problem(key, format!("is no key of the kind `{}`", keys.kind()));
        return None;
    }
    Some(template)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(text: &str) -> Vec<String> {
        Report::read("x", text).err().into_iter().flatten().map(|problem| problem.to_string()).collect()
    }

    #[test]
    fn a_report_is_read() {
        let text = "title = 'T'\nsql = 'select :n, :each'\n[[parameters]]\nname = 'n'\ntype = 'number'\ndefault = 5\n\
            [[parameters]]\nname = 'each'\ntype = 'interval'\ndefault = '1h'\n\
            [chart]\ntype = 'line'\ntime = 't'\nvalues = ['v']\n[alert]\nthreshold = 1\n";
        let report = Report::read("x", text).unwrap();
        assert_eq!((report.parameters.len(), report.parameters[0].default.as_str()), (2, "5"));
        assert_eq!(report.chart.unwrap().values, ["v"]);
    }

    #[test]
    fn mistakes_name_line_and_key() {
        assert_eq!(problems("title = 'T'\nsql = "), ["line 2: string values must be quoted, expected literal string"]);
        assert!(problems("title = 'T'\nsql\u{a0}= 'select 1'")[0].contains("no-break space"));
        assert_eq!(problems("sql = 'select 1'"), ["line 1, title: is required"]);
        assert_eq!(problems("title = 'T'\nsql = 5"), ["line 2, sql: must be a string, not the number 5"]);
        assert_eq!(problems("title = 'T'\nsql = 'select :n'"), ["line 2, sql: `:n` is not declared in [[parameters]]"]);
        assert_eq!(
            problems("title = 'T'\nsql = 'select 1'\n\ntitel = 'x'"),
            ["line 4, titel: unknown key, did you mean `title`?"]
        );
        assert_eq!(
            problems("title = 'T'\npromql = ':a:b > $n'"),
            ["line 2, promql: `$n` is not declared in [[parameters]]"]
        );
        assert_eq!(problems("title = 'T'\nfrom = 'soon'\nsql = 'select 1'").len(), 1);
        assert_eq!(problems("title = 'T'\nquery = 5"), ["line 2, query: must be a table: `[query]`"]);
        assert_eq!(
            problems("title = 'T'\n[query]\nby = 'type'\nstep = 'a'"),
            ["line 4, query.step: is no key of the kind `measure`"]
        );
        let parameter =
            |lines: &str| problems(&format!("title = 'T'\nsql = 'select :n'\n[[parameters]]\nname = 'n'\n{lines}"));
        assert_eq!(
            parameter("type = 'numbr'"),
            ["line 5, parameters[0].type: must be one of text, number, boolean, interval, choice, \
                 not the string `numbr`, did you mean `number`?"]
        );
        assert_eq!(parameter("type = 'number'\ndefault = 'x'"), ["line 6, parameters[0].default: `x` is not a number"]);
        assert_eq!(
            parameter("[chart]\ntype = 'pie'"),
            ["line 6, chart.type: must be one of auto, line, columns, bars, heat, number, none, not the string `pie`"]
        );
        assert_eq!(parameter("[chart]\nvalues = ['v']"), ["line 5, chart.type: is required"]);
        let taken = problems("title = 'T'\nsql = 'select :from'\n[[parameters]]\nname = 'from'");
        assert_eq!(taken, ["line 4, parameters[0].name: `from` is a built-in parameter"]);
    }
}
