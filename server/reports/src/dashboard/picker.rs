//! Lists the values of a dashboard's picker, and says which panels a chosen value filters.
use super::Dashboard;
use crate::chart::{Field, rows_of_report};
use crate::report::{Parameter, Report, chosen, is_built_in};
use crate::statement::Language;
use metlog_engine::SERIES;
use metlog_model::sql::{identifier, string};
use metlog_model::table::Table;
use metlog_read::filter::quoted;
use metlog_read::labels;
use metlog_read::places::STANDARD;
use std::collections::BTreeSet;

/// The first line of a picker's query. A panel that names the picker gets a copy of the query, which other panels then
/// outdate.
const MARK: &str = "-- The picker keeps this query up to date.";

impl Parameter {
    /// Returns true if the choices are those of a dashboard's picker.
    pub fn is_from_picker(&self) -> bool {
        self.query.as_ref().is_some_and(|query| query.starts_with(MARK))
    }
}

/// Returns the name of a picker's parameter: `http_route` for the field `http.route`.
fn name_of(field: &str) -> String {
    field.replace(['.', '-'], "_")
}

/// Returns the reason why a field cannot have a picker, if there is one.
pub(super) fn problem(field: &str) -> Option<String> {
    let name = name_of(field);
    let is_name = name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if !is_name {
        return Some(format!("pickers: `{field}` is not the name of a field, such as service or http.route"));
    }
    let is_taken = is_built_in(&name) || ["zone", "sql"].contains(&name.as_str());
    is_taken.then(|| format!("pickers: `{field}` is a built-in parameter; write fields.{field}"))
}

/// Returns the parameter of a field's picker.
pub(super) fn parameter(field: &str, reports: &[Report]) -> Parameter {
    let query = Some(choices_query(field, reports));
    Parameter { name: name_of(field), title: field.to_owned(), query, is_multiple: true, ..Parameter::default() }
}

/// Returns the query that lists a field's values in what the panels read, or else in the logs.
fn choices_query(field: &str, reports: &[Report]) -> String {
    let select = |value: &str, table: &str, time: &str| {
        format!("select {value} as v from {table} where {time} >= :from and {time} < :to")
    };
    let of_table = |table: Table, name: &str| {
        let rows = if table == Table::Metrics { SERIES } else { table.name() };
        select(&Field::new(table, name).or_longer_keys().text(), rows, table.definition().time)
    };
    // The union adds the column to a report that lacks it.
    let of_report = |name: &str| {
        let rows = rows_of_report(name);
        let column = identifier(field);
        format!(
            "select cast({column} as varchar) as v from (select * from {rows} union all by name select null as {column})"
        )
    };
    let of_series = |value: &str| select(value, "sample_series", "timestamp");
    let label = |name: &str| format!("json_get_str(labels, {})", string(name));
    let mut selects = BTreeSet::new();
    for report in reports {
        match report.description.as_ref().map(|chart| &chart.keys) {
            Some(keys) if keys.kind() == "scraped" => {
                let names = labels::named(field).into_iter().chain([name_of(field)]);
                let value = format!("coalesce({})", Vec::from_iter(names.map(|name| label(&name))).join(", "));
                // Without its port, a host has the same name as in logs.
                let value = if field == "host" { format!("regexp_replace({value}, ':[0-9]+$', '')") } else { value };
                let metric = string(keys.get("name").unwrap_or_default());
                selects.insert(format!("{} and name = {metric}", of_series(&value)));
            }
            Some(keys) => selects.extend([keys.report().map_or_else(|| of_table(keys.table(), field), of_report)]),
            None if report.query.language == Language::Promql => {
                let (name, tag) = match field {
                    "service" => ("job", "tags.service.name"),
                    "host" => ("instance", "tags.service.instance.id"),
                    other => (other, other),
                };
                selects.extend([of_series(&label(&name_of(name))), of_table(Table::Metrics, tag)]);
            }
            None if report.parameters.iter().any(|it| it.name == name_of(field)) => {
                selects.insert(of_table(Table::Messages, field));
            }
            None => {}
        }
    }
    if selects.is_empty() {
        selects.insert(of_table(Table::Messages, field));
    }
    format!("{MARK}\nselect distinct v from ({}) where v != ''", Vec::from_iter(selects).join(" union all "))
}

/// A variable in which the reader has chosen values.
#[derive(Debug)]
pub struct Picked {
    /// The variable's declaration.
    pub parameter: Parameter,
    /// The search for those values, unless the variable applies only to the panels that name it.
    pub search: Option<String>,
}

impl Dashboard {
    /// Returns the variables that a reader may expect to filter all panels. `texts` has the input for each parameter.
    pub fn picked(&self, reports: &[Report], parameters: &[Parameter], texts: &[String]) -> Vec<Picked> {
        let mut picked = Vec::new();
        for (parameter, text) in parameters.iter().zip(texts).filter(|(_, text)| !text.trim().is_empty()) {
            let field = self.field_of(&parameter.name, reports);
            if field.is_none() && parameter.query.is_none() {
                continue;
            }
            let field = field.filter(|field| self.variables_filter_all || self.pickers.contains(field));
            let terms = |field: String| {
                // With a colon, a field such as `host_name` is not taken for a misspelt column.
                let sign = if Field::new(Table::Messages, &field).entries().is_empty() { "=" } else { ":=" };
                Vec::from_iter(chosen(text).map(|value| format!("{field}{sign}{}", quoted(value))))
            };
            picked.push(Picked { parameter: parameter.clone(), search: field.map(|field| terms(field).join(" or ")) });
        }
        picked
    }

    /// Returns the field that a parameter stands for: that of its picker, the one that a chart's search compares with
    /// it, or a standard field of its name. Returns `None` for a parameter such as a limit.
    fn field_of(&self, name: &str, reports: &[Report]) -> Option<String> {
        let of_picker = self.pickers.iter().find(|field| name_of(field) == name).cloned();
        let compared = || reports.iter().find_map(|report| report.description.as_ref()?.field_equal_to(name));
        let standard = || (name == "service" || STANDARD.contains(&name)).then(|| name.to_owned());
        of_picker.or_else(compared).or_else(standard)
    }
}
