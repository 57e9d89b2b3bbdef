//! Report files. Every error names the line and key.
pub(super) use super::reader::Problem;
use super::reader::{Reader, line_of};
use crate::part::style::{Style, Summary};
use metlog_reports::chart::{self, Template};
use metlog_reports::parameter::{OF_GRAFANA, TIME_ZONE};
use metlog_reports::range::moment;
use metlog_reports::saved::Item;
use metlog_reports::statement::{Language, Statement};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// A report.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::view) struct Report {
    /// Its name in URLs: the file name without `.toml`.
    pub(in crate::view) name: String,
    /// Its file, as named in messages.
    pub(super) file: String,
    /// True if it comes from the owner's folder.
    pub(super) is_own: bool,
    /// Set if it was saved in the web UI.
    pub(in crate::view) saved: Option<Item>,
    /// Its TOML.
    pub(super) text: String,
    pub(in crate::view) title: String,
    /// The question that it answers.
    pub(super) answers: String,
    /// The start of its time range, unless the URL gives one.
    pub(in crate::view) from: Option<String>,
    /// Its end; otherwise the present.
    pub(in crate::view) to: Option<String>,
    /// True if its panels show that range, whatever their dashboard's is.
    pub(in crate::view) keeps_range: bool,
    pub(in crate::view) query: Statement,
    /// What the query is made from, unless the file has its text.
    pub(in crate::view) description: Option<Template>,
    pub(in crate::view) parameters: Vec<Parameter>,
    /// `None` if the chart should be inferred.
    pub(super) chart: Option<Chart>,
}

/// A report parameter.
#[derive(Debug, Clone, Default, PartialEq)]
pub(in crate::view) struct Parameter {
    pub(in crate::view) name: String,
    pub(in crate::view) title: String,
    pub(in crate::view) kind: ParameterType,
    /// As it would be typed; several values are lines.
    pub(in crate::view) default: String,
    /// The available choices, as they would be typed; empty allows any value.
    pub(in crate::view) choices: Vec<String>,
    /// What lists its choices. It then allows other values too, since those depend on the time range.
    pub(in crate::view) query: Option<String>,
    /// Why that did not list them all.
    pub(in crate::view) unlisted: Option<String>,
    /// It takes several values; none means all of its choices.
    pub(in crate::view) is_multiple: bool,
}

/// The type of a parameter's values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(in crate::view) enum ParameterType {
    #[default]
    Text,
    Number,
    Boolean,
    /// A duration: `90s`, `1h`.
    Interval,
}

/// How a result is drawn. Columns that it leaves empty are found in the result.
#[derive(Debug, Clone, PartialEq, Default)]
pub(in crate::view) struct Chart {
    pub(super) kind: ChartKind,
    pub(super) time: String,
    pub(super) name: Option<String>,
    pub(super) values: Vec<String>,
    pub(super) rows: String,
    pub(super) columns: String,
    pub(super) style: Style,
    pub(super) summary: Summary,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(in crate::view) enum ChartKind {
    #[default]
    Auto,
    None,
    Number,
    Line,
    Columns,
    Bars,
    Heat,
}

/// Each kind's name in a file, and in the form.
pub(super) const CHART_KINDS: [(&str, ChartKind, &str); 7] = [
    ("auto", ChartKind::Auto, "automatic"),
    ("line", ChartKind::Line, "lines"),
    ("columns", ChartKind::Columns, "columns"),
    ("bars", ChartKind::Bars, "bars"),
    ("heat", ChartKind::Heat, "heat map"),
    ("number", ChartKind::Number, "big number"),
    ("none", ChartKind::None, "table only"),
];

pub(super) const SUMMARIES: [(&str, Summary, &str); 5] = [
    ("last", Summary::Last, "the latest value"),
    ("sum", Summary::Sum, "the total"),
    ("mean", Summary::Mean, "the mean"),
    ("min", Summary::Min, "the lowest"),
    ("max", Summary::Max, "the highest"),
];

/// True for a parameter that the time range fills in.
pub(super) fn is_built_in(name: &str) -> bool {
    ["from", "to", "bucket", TIME_ZONE, metlog_reports::exceptions::PARAMETER, metlog_reports::incidents::PARAMETER]
        .contains(&name)
        || OF_GRAFANA.contains(&name)
}

/// The key and the reason, if an end of a saved time range is no time.
pub(super) fn range_problem(from: Option<&str>, to: Option<&str>) -> Option<(&'static str, String)> {
    for (key, typed) in [("from", from), ("to", to)] {
        if let Some(Err(why)) = typed.map(|typed| moment(typed, 0)) {
            return Some((key, why));
        }
    }
    None
}

/// Names reserved by the time range.
const TAKEN: [&str; 5] = ["from", "to", "bucket", "zone", "sql"];

/// Reads the text of a file.
///
/// # Errors
/// All problems found.
pub(super) fn read(name: &str, file: &str, is_own: bool, text: &str) -> Result<Report, Vec<Problem>> {
    let root = DeTable::parse(text).map_err(|error| {
        let line = line_of(text, error.span().map_or(0, |span| span.start));
        vec![Problem::in_line(line, error.message().trim().replace('\n', ", "))]
    })?;
    let mut reader = Reader::new(text);
    let mut table = reader.table("", root.get_ref(), 0);
    let title = table.text("title", true);
    let language = if table.take("promql").is_some() { Language::Promql } else { Language::Sql };
    if language == Language::Promql && table.take("sql").is_some() {
        table.problem("promql", "a report has either `sql` or `promql`".to_owned());
    }
    let is_described = table.take(chart::TABLE).is_some();
    let described = is_described.then(|| Template::from_report(&text.parse().unwrap_or_default()));
    let description = described.unwrap_or(Ok(None)).map_err(|error| {
        let at = table.take(chart::TABLE).map_or(0, |value| value.span().start);
        vec![Problem::in_line(line_of(text, at), error.to_string())]
    })?;
    let query = match &description {
        Some(description) => description.outline.clone(),
        None => Statement { language, text: table.text(language.key(), true).unwrap_or_default().trim().to_owned() },
    };
    let report = Report {
        name: name.to_owned(),
        file: file.to_owned(),
        is_own,
        saved: None,
        text: text.to_owned(),
        answers: table.text("answers", false).unwrap_or_default(),
        from: table.text("from", false),
        to: table.text("to", false),
        keeps_range: table.truth("keep_range"),
        query,
        description,
        title: title.unwrap_or_default(),
        parameters: Vec::new(),
        chart: None,
    };
    if let Some((key, why)) = range_problem(report.from.as_deref(), report.to.as_deref()) {
        table.problem(key, why);
    }
    let parameters = table.tables("parameters").into_iter().enumerate();
    let parameters: Vec<_> = parameters.collect();
    let chart = table.take("chart");
    // The alert evaluator parses this.
    table.take("alert");
    table.finish(&[
        "title",
        "answers",
        "from",
        "to",
        "keep_range",
        "sql",
        "promql",
        chart::TABLE,
        "parameters",
        "chart",
        "alert",
    ]);
    let parameters = parameters.into_iter().map(|(at, value)| reader.parameter(at, value)).collect::<Vec<_>>();
    let parameters: Vec<Parameter> = parameters.into_iter().flatten().collect();
    let chart = chart.and_then(|value| reader.chart(value));
    reader.unused(&report, &parameters, root.get_ref());
    if reader.problems.is_empty() { Ok(Report { parameters, chart, ..report }) } else { Err(reader.problems) }
}

impl Reader<'_> {
    fn parameter(&mut self, at: usize, value: &Spanned<DeValue<'_>>) -> Option<Parameter> {
        let path = format!("parameters[{at}]");
        let Some(table) = value.get_ref().as_table() else {
            self.problem(value.span().start, path, "must be a table: `[[parameters]]`".to_owned());
            return None;
        };
        let mut table = self.table(&path, table, value.span().start);
        let name = table.text("name", true)?;
        if !name.starts_with(|c: char| c.is_ascii_alphabetic())
            || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        {
            table.problem("name", "must be letters, digits and `_`".to_owned());
        }
        if TAKEN.contains(&name.as_str()) {
            table.problem("name", format!("`{name}` is a built-in parameter"));
        }
        let title = table.text("title", false).unwrap_or_else(|| name.clone());
        let typed = table.text("type", false);
        let choices = table.list("choices");
        let query = table.text("query", false);
        let is_multiple = table.truth("multiple");
        if is_multiple && choices.is_empty() && query.is_none() {
            table.problem("multiple", "needs `choices` or a `query`".to_owned());
        }
        let is_list = is_multiple && table.take("default").is_some_and(|it| it.get_ref().as_array().is_some());
        let default = if is_list { Some(table.list("default").join("\n")) } else { table.plain("default") };
        let kind = match typed.as_deref() {
            None | Some("text") => ParameterType::Text,
            Some("number") => ParameterType::Number,
            Some("boolean") => ParameterType::Boolean,
            Some("interval") => ParameterType::Interval,
            // Its type is inferred from its choices.
            Some("choice") if !choices.is_empty() && choices.iter().all(|choice| choice.parse::<f64>().is_ok()) => {
                ParameterType::Number
            }
            Some("choice") => ParameterType::Text,
            Some(_) => {
                table.problem("type", "must be text, number, boolean, interval or choice".to_owned());
                ParameterType::Text
            }
        };
        let default = default.or_else(|| choices.first().filter(|_| !is_multiple).cloned()).unwrap_or_default();
        let is_left_to_query = default.is_empty() && query.is_some();
        let parameter = Parameter { name, title, kind, default, choices, query, unlisted: None, is_multiple };
        if !is_left_to_query && let Err(why) = parameter.values(&parameter.default) {
            table.problem("default", why.to_string());
        }
        table.finish(&["name", "title", "type", "default", "choices", "query", "multiple"]);
        Some(parameter)
    }

    fn chart(&mut self, value: &Spanned<DeValue<'_>>) -> Option<Chart> {
        let Some(table) = value.get_ref().as_table() else {
            self.problem(value.span().start, "chart".to_owned(), "must be a table: `[chart]`".to_owned());
            return None;
        };
        let mut table = self.table("chart", table, value.span().start);
        let kind = table.one_of("type", &CHART_KINDS, true)?;
        let chart = Chart {
            kind,
            time: table.text("time", false).unwrap_or_default(),
            name: table.text("name", false),
            values: table.list("values"),
            rows: table.text("rows", false).unwrap_or_default(),
            columns: table.text("columns", false).unwrap_or_default(),
            style: Style {
                unit: table.text("unit", false).unwrap_or_default(),
                legend: table.text("legend", false).unwrap_or_default(),
                warning: table.number("warning"),
                critical: table.number("critical"),
            },
            summary: table.one_of("summary", &SUMMARIES, false).unwrap_or_default(),
        };
        table.finish(&[
            "type", "time", "name", "values", "rows", "columns", "unit", "legend", "warning", "critical", "summary",
        ]);
        Some(chart)
    }

    /// Reports parameters that the query uses without declaring, or that are declared but unused.
    fn unused(&mut self, report: &Report, parameters: &[Parameter], root: &DeTable<'_>) {
        let at =
            |key: &str| root.iter().find(|(name, _)| name.get_ref() == key).map_or(0, |(name, _)| name.span().start);
        let language = report.query.language;
        let of_query = at(language.key());
        let of_parameters = at("parameters");
        let (used, place): (Vec<&str>, &str) = match &report.description {
            Some(template) => (template.variables.iter().map(String::as_str).collect(), "chart"),
            None => (language.names(&report.query.text), language.title()),
        };
        for name in &used {
            if !is_built_in(name) && parameters.iter().all(|parameter| parameter.name != *name) {
                let message = format!("`{}{name}` is not declared in [[parameters]]", language.sigil());
                self.problem(of_query, language.key().to_owned(), message);
            }
        }
        for parameter in parameters {
            if !used.contains(&parameter.name.as_str()) {
                self.problem(
                    of_parameters,
                    "parameters".to_owned(),
                    format!("`{}` is not used in the {place}", parameter.name),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(text: &str) -> Vec<String> {
        read("x", "x.toml", true, text).err().into_iter().flatten().map(|problem| problem.to_string()).collect()
    }

    #[test]
    fn a_report_is_read() {
        let text = "title = 'T'\nsql = 'select :n, :each'\n[[parameters]]\nname = 'n'\ntype = 'number'\ndefault = 5\n[[parameters]]\nname = 'each'\ntype = 'interval'\ndefault = '1h'\n[chart]\ntype = 'line'\ntime = 't'\nvalues = ['v']\n[alert]\nthreshold = 1\n";
        let report = read("x", "x.toml", true, text).unwrap();
        assert_eq!((report.parameters.len(), report.parameters[0].default.as_str()), (2, "5"));
        assert_eq!(report.chart.unwrap().values, ["v"]);
    }

    #[test]
    fn mistakes_name_line_and_key() {
        assert_eq!(problems("title = 'T'\nsql = "), ["line 2: string values must be quoted, expected literal string"]);
        assert_eq!(problems("sql = 'select 1'"), ["line 1, title: is required"]);
        assert_eq!(problems("title = 'T'\nsql = 5"), ["line 2, sql: must be a string"]);
        assert_eq!(problems("title = 'T'\nsql = 'select :n'"), ["line 2, sql: `:n` is not declared in [[parameters]]"]);
        assert_eq!(
            problems("title = 'T'\nsql = 'select 1'\n\ntitel = 'x'"),
            ["line 4, titel: unknown key, expected one of: title, answers, from, to, keep_range, sql, \
                 promql, query, parameters, chart, alert"]
        );
        assert_eq!(
            problems("title = 'T'\npromql = ':a:b > $n'"),
            ["line 2, promql: `$n` is not declared in [[parameters]]"]
        );
        assert_eq!(problems("title = 'T'\nfrom = 'soon'\nsql = 'select 1'").len(), 1);
        let parameter =
            |lines: &str| problems(&format!("title = 'T'\nsql = 'select :n'\n[[parameters]]\nname = 'n'\n{lines}"));
        assert_eq!(
            parameter("type = 'numbr'"),
            ["line 5, parameters[0].type: must be text, number, boolean, interval or choice"]
        );
        assert_eq!(parameter("type = 'number'\ndefault = 'x'"), ["line 6, parameters[0].default: `x` is not a number"]);
        assert_eq!(
            parameter("[chart]\ntype = 'pie'"),
            ["line 6, chart.type: must be one of auto, line, columns, bars, heat, number, none"]
        );
        assert_eq!(parameter("[chart]\nvalues = ['v']"), ["line 5, chart.type: is required"]);
        let taken = problems("title = 'T'\nsql = 'select :from'\n[[parameters]]\nname = 'from'");
        assert_eq!(taken, ["line 4, parameters[0].name: `from` is a built-in parameter"]);
    }
}
