//! Turns a reader's input for a report's parameters into the report's query.
use super::{ChartKind, InvalidInput, Parameter, Report, Summary, chosen};
use crate::calendar::Calendar;
use crate::chart::{Description, InvalidChart, Kind, Show, Statistic};
use crate::parameter::Value;
use crate::range::{Micros, Range};
use crate::statement::{Language, Prepared, Statement};

/// The text that stands for a multi-valued parameter when nothing is chosen. An empty string would be dropped from
/// links, and the parameter would then revert to its default.
pub const NONE_CHOSEN: &str = "\n";

/// Why a report cannot run with some values.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum InvalidValues {
    #[error("the report has no parameter `{name}`; it has {known}")]
    Unknown { name: String, known: String },
    #[error("{name}: takes one value, but has several")]
    Repeated { name: String },
    #[error("{name}: {why}")]
    Value { name: String, title: String, why: InvalidInput },
    #[error(transparent)]
    Chart(#[from] InvalidChart),
}

/// A reader's input for a report's parameters.
#[derive(Debug)]
pub struct Input<'p> {
    parameters: &'p [Parameter],
    /// The text entered for each parameter, or the parameter's default.
    pub texts: Vec<String>,
}

impl<'p> Input<'p> {
    /// Picks the input for `parameters` from names and values, such as a URL's. Other names are ignored.
    pub fn new(parameters: &'p [Parameter], input: &[(String, String)]) -> Input<'p> {
        let text = |parameter: &Parameter| {
            let mut given =
                input.iter().filter(|(key, _)| *key == parameter.name).map(|(_, value)| value.as_str()).peekable();
            // A cleared field stays empty rather than reverting to its default.
            let Some(first) = given.peek().copied() else { return parameter.default.clone() };
            if !parameter.is_multiple {
                return first.to_owned();
            }
            let all = given.flat_map(chosen).collect::<Vec<_>>().join("\n");
            if all.is_empty() { NONE_CHOSEN.to_owned() } else { all }
        };
        Input { parameters, texts: parameters.iter().map(text).collect() }
    }

    /// Like [`Input::new`], for a caller who sees no form, and so would not notice a value that was ignored.
    ///
    /// # Errors
    /// If a name is not that of a parameter, or a single-valued parameter has several values.
    pub fn from_values(parameters: &'p [Parameter], values: &[(String, String)]) -> Result<Input<'p>, InvalidValues> {
        if let Some((name, _)) = values.iter().find(|(name, _)| parameters.iter().all(|it| it.name != *name)) {
            let known = Vec::from_iter(parameters.iter().map(|it| it.name.as_str())).join(", ");
            let known = if known.is_empty() { "none".to_owned() } else { known };
            return Err(InvalidValues::Unknown { name: name.clone(), known });
        }
        let count = |parameter: &Parameter| values.iter().filter(|(name, _)| *name == parameter.name).count();
        match parameters.iter().find(|it| !it.is_multiple && count(it) > 1) {
            Some(parameter) => Err(InvalidValues::Repeated { name: parameter.name.clone() }),
            None => Ok(Input::new(parameters, values)),
        }
    }

    /// Returns a report's query with these values filled in.
    ///
    /// # Errors
    /// The first input that is invalid.
    pub fn fill(&self, report: &Report) -> Result<ReportQuery, InvalidValues> {
        let mut single: Vec<(String, Value)> = Vec::new();
        let mut lists = Vec::new();
        for (parameter, text) in self.parameters.iter().zip(&self.texts) {
            let Parameter { name, title, .. } = parameter;
            let invalid = |why| InvalidValues::Value { name: name.clone(), title: title.clone(), why };
            let found = parameter.values(text).map_err(invalid)?;
            match parameter.is_multiple {
                true => lists.push((name.clone(), found)),
                false => single.extend(found.into_iter().map(|value| (name.clone(), value))),
            }
        }

        let chart = report.description.as_ref().map(|template| template.fill(&single, &lists)).transpose()?;
        let chart = chart.map(|chart| as_chart_type(chart, report)).transpose()?;
        let statement = match &chart {
            Some(chart) => chart.outline(),
            None => crate::lists::fill(&report.query.with(&single), &lists),
        };
        let kind = report.chart.as_ref().map(|chart| chart.kind);
        let is_over_time = !matches!(kind, Some(ChartKind::None | ChartKind::Bars | ChartKind::Heat));
        Ok(ReportQuery { statement, chart, is_over_time })
    }
}

impl Report {
    /// Returns the report's query for `values`, which are as a reader types them. A multi-valued parameter repeats its
    /// name, and a parameter without a value has its default.
    ///
    /// # Errors
    /// If a name is unknown, a value is invalid, or a default would have to come from a parameter's `query`.
    pub fn with_values(&self, values: &[(String, String)]) -> Result<ReportQuery, InvalidValues> {
        let unlisted = |parameter: &Parameter| Parameter {
            unlisted: parameter.query.as_ref().map(|_| "they come from a query".to_owned()),
            ..parameter.clone()
        };
        let parameters = Vec::from_iter(self.parameters.iter().map(unlisted));
        Input::from_values(&parameters, values)?.fill(self)
    }
}

/// A report's query for some values of its parameters.
#[derive(Debug, Clone)]
pub struct ReportQuery {
    /// The query, which still has the parameters of the time range and the zone.
    pub statement: Statement,
    /// The settings of a chart that is defined without SQL, from which `statement` is generated. `None` if the report
    /// has the text of a query.
    pub chart: Option<Description>,
    /// False if the report is drawn without a time axis, so that PromQL is evaluated only at the end of the range.
    pub is_over_time: bool,
}

impl ReportQuery {
    /// Returns the query that gives all of the report's rows in `range`. It takes the range as parameters.
    pub fn statement_for(&self, range: &Range, now: Micros) -> Statement {
        match &self.chart {
            // The chart's own query has only the rows that a page shows.
            Some(Description { kind: Kind::List(list), .. }) => {
                Statement { language: Language::Sql, text: list.sql("") }
            }
            Some(chart) => chart.statement(range, now),
            None => self.statement.clone(),
        }
    }

    /// Returns the query for all of the report's rows, with the time range and the zone filled in.
    pub fn prepare(&self, range: &Range, calendar: Calendar, now: Micros) -> Prepared {
        let statement = self.statement_for(range, now);
        let is_over_time = self.chart.as_ref().map_or(self.is_over_time, |chart| chart.buckets(range).is_some());
        let prepared = if is_over_time { statement.over(range) } else { statement.at_end_of(range) };
        prepared.in_zone(calendar)
    }
}

/// Adjusts a chart's description to produce the shape of data that the report's chart type needs. For example, lines
/// need a value for each point in time, and bars need one value for each group.
fn as_chart_type(chart: Description, report: &Report) -> Result<Description, InvalidChart> {
    let Some(settings) = &report.chart else { return Ok(chart) };
    match (&chart.kind, settings.kind) {
        _ if chart.is_heat_map() => Ok(chart),
        (Kind::Histogram(_), ChartKind::Heat) => chart.with("show", "heat"),
        (Kind::Scraped(it), ChartKind::Heat) if it.metric.kind == "histogram" => chart.with("show", "heat"),
        (Kind::Scraped(_), ChartKind::Heat | ChartKind::None) => chart.with("show", "number"),
        (Kind::Grouped(_) | Kind::Metric(_) | Kind::Scraped(_), ChartKind::Line | ChartKind::Columns) => {
            chart.with("show", "time")
        }
        (Kind::Grouped(_), ChartKind::Bars) => chart.with("show", "top"),
        (Kind::Metric(_) | Kind::Scraped(_), ChartKind::Bars) => chart.with("show", "number"),
        (Kind::Grouped(grouped), ChartKind::Number) if grouped.show != Show::Time => {
            chart.with("show", "number")?.with("previous", "true")
        }
        // Query the total directly instead of adding up the chart's points. That way a user who is active on several
        // days counts once, and the total of a rate becomes a count.
        (kind, ChartKind::Number) if settings.summary == Summary::Sum => {
            let is_rate = match kind {
                Kind::Metric(metric) => metric.statistics == [Statistic::Rate],
                Kind::Scraped(metric) => metric.is_rate(),
                _ => false,
            };
            let keeps_rate = !settings.values.is_empty() || !settings.unit.is_empty();
            let whole = chart.with("show", "number")?;
            if is_rate && !keeps_rate { whole.with("stat", "count") } else { Ok(whole) }
        }
        _ => Ok(chart),
    }
}
