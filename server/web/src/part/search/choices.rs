//! Runs the query that lists a parameter's choices. It is either SQL, whose first column has the choices, or
//! `label_values(selector, label)` as in Grafana.
use crate::cell::Cell;
use crate::query::ViewError;
use crate::request::RequestContext;
use metlog_reports::statement::{Language, Statement};
use std::collections::HashSet;

/// Translates `label_values(selector, label)` into PromQL. Any other query is SQL.
fn statement(query: &str) -> Statement {
    let call = query.trim().strip_prefix("label_values(").and_then(|rest| rest.strip_suffix(')')?.rsplit_once(','));
    match call {
        Some((selector, label)) => {
            let text = format!("group by ({label}) (last_over_time({selector}[$__range]))");
            Statement { language: Language::Promql, text }
        }
        None => Statement { language: Language::Sql, text: query.to_owned() },
    }
}

/// Returns the distinct choices in the time range, sorted unless the query orders them.
pub(crate) async fn all(request: &RequestContext, query: &str) -> Result<Vec<String>, ViewError> {
    let statement = statement(query);
    let rows = request.run(&statement.at_end_of(&request.range)).await?;
    // If no series has the label, the result has only the column of values.
    if statement.language == Language::Promql && rows.schema.fields().len() < 2 {
        return Ok(Vec::new());
    }

    let mut seen = HashSet::new();
    let values = rows.iter().filter_map(|row| row.first().filter(|cell| **cell != Cell::Null).map(Cell::text));
    let mut choices: Vec<String> = values.filter(|value| seen.insert(value.clone())).collect();
    if !query.to_lowercase().contains("order by") {
        choices.sort_unstable();
    }
    Ok(choices)
}

/// Returns the choices that contain a `part` in lower case. The shortest come first, so that any choice is among the
/// first once it is typed in full.
pub(super) async fn containing(request: &RequestContext, query: &str, part: &str) -> Result<Vec<String>, ViewError> {
    let mut choices = all(request, query).await?;
    choices.retain(|choice| choice.to_lowercase().contains(part));
    choices.sort_by_key(String::len);
    Ok(choices)
}
