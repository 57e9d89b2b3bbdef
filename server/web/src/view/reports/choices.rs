//! Finds the choices for each report parameter that takes its choices from a query. The query is either SQL, whose
//! first column has the choices, or `label_values(selector, label)` as in Grafana.
use crate::query::ViewError;
use crate::request::RequestContext;
use futures::future::join_all;
use metlog_reports::report::Parameter;
use metlog_reports::statement::{Language, Statement};
use std::collections::HashSet;

/// The most choices that a parameter offers.
const CHOICES_MAX: usize = 1_000;

/// Runs each parameter's query over the time range, with the user's permissions, and stores the results as choices. A
/// single-valued parameter without a default takes the first choice as its default.
pub(in crate::view) async fn fill(request: &RequestContext, parameters: &mut [Parameter]) {
    let each = parameters.iter_mut().map(|parameter| async move {
        let Some(query) = &parameter.query else { return };
        match find(request, query).await {
            Ok(choices) => parameter.choices = choices,
            Err(error) => parameter.unlisted = Some(error.message),
        }
        if parameter.choices.len() > CHOICES_MAX {
            parameter.choices.truncate(CHOICES_MAX);
            parameter.unlisted = Some(format!("there are more than {CHOICES_MAX}"));
        }
        if parameter.default.is_empty() && !parameter.is_multiple {
            parameter.default = parameter.choices.first().cloned().unwrap_or_default();
        }
    });
    join_all(each.collect::<Vec<_>>()).await;
}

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

async fn find(request: &RequestContext, query: &str) -> Result<Vec<String>, ViewError> {
    let statement = statement(query);
    let rows = request.run(&statement.at_end_of(&request.range)).await?;
    // If no series has the label, the result has only the column of values.
    if statement.language == Language::Promql && rows.schema.fields().len() < 2 {
        return Ok(Vec::new());
    }
    let mut seen = HashSet::new();
    let values =
        rows.iter().filter_map(|row| row.first().filter(|cell| **cell != crate::cell::Cell::Null).map(|it| it.text()));
    let mut choices: Vec<String> = values.filter(|value| seen.insert(value.clone())).take(CHOICES_MAX + 1).collect();
    if !query.to_lowercase().contains("order by") {
        choices.sort_unstable();
    }
    Ok(choices)
}
