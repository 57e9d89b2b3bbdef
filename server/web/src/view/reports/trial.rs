//! Tries a report's query before it is saved, and keeps a parameter from being text where SQL needs a number.
use super::choices;
use super::draft::Fields;
use crate::query::ViewError;
use crate::request::RequestContext;
use metlog_reports::range::Range;
use metlog_reports::report::{Input, ParameterType, Report};
use metlog_reports::statement::Language;
use std::time::Duration;

/// How long saving waits for a query to fail. A mistake in its text shows before any row is read.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The keywords that a number must follow, each with the default of a new parameter in that place.
const BEFORE_NUMBERS: [(&str, &str); 2] = [("limit", "100"), ("offset", "0")];
/// Words of the errors that a text in the wrong place causes.
const ABOUT_TYPES: [&str; 6] = ["text", "utf8", "string", "integer", "number", "type"];

/// Makes a number of each new parameter that stands where only a number can, as in `limit :n`.
pub(super) fn declare_numbers(fields: &mut Fields) {
    let sql = fields.get("sql").to_owned();
    let names = Language::Sql.names(&sql);
    let words = Vec::from_iter(sql.split_whitespace());
    for pair in words.windows(2) {
        let keyword = BEFORE_NUMBERS.iter().find(|(keyword, _)| pair[0].eq_ignore_ascii_case(keyword));
        let name = Language::Sql.names(pair[1]).into_iter().next().filter(|name| names.contains(name));
        let Some(((_, default), name)) = keyword.zip(name) else { continue };

        let [kind_field, default_field] = ["type", "default"].map(|key| format!("parameters.{name}.{key}"));
        if fields.find(&kind_field).is_none() {
            fields.set(&kind_field, "number");
            fields.set(&default_field, fields.text(&default_field).unwrap_or_else(|| (*default).to_owned()));
        }
    }
}

/// If a query's error is about a type, points to the parameters of text, which SQL gets in quotes.
pub(super) fn with_advice(mut error: ViewError, report: &Report) -> ViewError {
    let texts = report.parameters.iter().filter(|it| it.kind == ParameterType::Text);
    let names = Vec::from_iter(texts.map(|it| format!(":{}", it.name))).join(", ");
    let is_sql = report.description.is_none() && report.query.language == Language::Sql;
    let message = error.message.to_lowercase();
    if is_sql && !names.is_empty() && !error.is_temporary && ABOUT_TYPES.iter().any(|word| message.contains(word)) {
        let advice = "For a number or a duration, change the parameter's Type in the report's form.";
        error.message = format!("{}. The query gets {names} as text. {advice}", error.message.trim_end_matches('.'));
    }
    error
}

/// Runs the text of a report's query as its preview does.
///
/// # Errors
/// If the query cannot run. A slow query passes, and so does one whose failure is temporary.
pub(super) async fn check(request: &RequestContext, report: &Report, range: Range) -> Result<(), Vec<String>> {
    if report.description.is_some() || request.site.pool.is_none() {
        return Ok(());
    }

    let request = RequestContext { range, range_error: None, ..request.clone() };
    let failure = async {
        let mut report = report.clone();
        choices::fill(&request, &mut report.parameters).await;
        // A parameter may lack a value until a reader gives one.
        let query = Input::new(&report.parameters, &[]).fill(&report).ok()?;
        let prepared = query.prepare(&request.range, request.calendar(), request.now);
        request.run(&prepared).await.err()
    };
    match tokio::time::timeout(WAIT_MAX, failure).await {
        Ok(Some(error)) if !error.is_temporary => {
            Err(vec![format!("The query cannot run: {}", with_advice(error, report).message)])
        }
        _ => Ok(()),
    }
}
