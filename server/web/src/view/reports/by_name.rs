//! Serves reports to scripts: the list of reports, and the rows of one. A chart has the numbers of its download.
use super::{alert, choices};
use crate::part::chart_kinds::{self, Numbers};
use crate::query::{ResultSet, ViewError};
use crate::request::{RequestContext, address, segment};
use crate::site::Site;
use crate::view::explore::export;
use axum::Json;
use axum::extract::{Path, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use metlog_api::sql::{ApiError, Call};
use metlog_engine::output::Format;
use metlog_engine::{Error, ErrorKind, Permissions};
use metlog_reports::arguments::{Arguments, has_range};
use metlog_reports::catalog::{Broken, ReportCatalog};
use metlog_reports::chart::Kind;
use metlog_reports::range::Zone;
use metlog_reports::report::{Input, Parameter, Report, ReportQuery, chosen};
use metlog_reports::saved::Library;
use metlog_reports::statement::{Language, Prepared};
use metlog_reports::{exceptions, incidents, spreadsheet};
use serde_json::{Value, json};

/// The names in a URL that choose the form of the response. A parameter with such a name needs a POST.
const OF_RESPONSE: [&str; 3] = ["format", "partial", "strict"];

/// Serves `GET /api/reports`.
///
/// # Errors
/// If the saved reports cannot be listed.
pub async fn list_reports(
    State(site): State<Site>,
    library: Library,
    rights: Permissions,
) -> Result<Json<Value>, ApiError> {
    let catalog = ReportCatalog::all(site.reports.as_deref(), &library).await;
    if let Some(error) = &catalog.error {
        return Err(Error::new(ErrorKind::Storage, error.to_string()).into());
    }
    // A restricted reader learns of an alert only from the list of alerts, which knows whose it is.
    let listed = catalog.reports.iter().filter(|report| !(rights.is_restricted() && alert::is_rule(report)));
    let invalid = catalog.broken.iter().map(|broken| json!({"name": broken.name(), "error": problems(broken)}));
    Ok(Json(json!({"reports": Value::from_iter(listed.map(described)), "invalid": Value::from_iter(invalid)})))
}

fn described(report: &Report) -> Value {
    let parameter = |it: &Parameter| {
        let default = if it.is_multiple { Value::from_iter(chosen(&it.default)) } else { json!(it.default) };
        json!({
            "name": it.name, "title": it.title, "type": it.kind.name(), "default": default, "choices": it.choices,
            "multiple": it.is_multiple,
        })
    };
    json!({
        "name": report.name, "title": report.title, "answers": report.answers, "from": report.from, "to": report.to,
        "parameters": Value::from_iter(report.parameters.iter().map(parameter)),
    })
}

fn problems(broken: &Broken) -> String {
    Vec::from_iter(broken.problems.iter().map(ToString::to_string)).join("; ")
}

/// Serves `GET` and `POST /api/reports/NAME`.
///
/// # Errors
/// If the report is unknown or invalid, an argument is invalid, or the query fails.
pub async fn run_report(
    Path(name): Path<String>,
    State(site): State<Site>,
    library: Library,
    rights: Permissions,
    call: Call,
) -> Result<Response, ApiError> {
    let catalog = ReportCatalog::with(site.reports.as_deref(), &library, &[&name]).await;
    let report = catalog.find(&name).ok_or_else(|| not_found(&catalog, &name))?;
    let arguments = Arguments::from_pairs(&call.arguments)?;
    let mut request = RequestContext::new(site, rights, "", "", chrono::Utc::now().timestamp_micros());
    let is_bounded = set_range(&mut request, report, &arguments)?;

    let query = query_of(&request, report, &arguments.values).await?;
    let numbers = numbers(&request, &query, is_bounded).await?;
    let mut response = respond(&request, &call, numbers).await.map_err(|mut error| {
        // The position is in the filled-in SQL, which the caller has not seen.
        error.position = None;
        error
    })?;

    let file = format!("inline; filename*=UTF-8''{}.{}", segment(&name), call.format().map_or("ndjson", extension));
    if let Ok(file) = HeaderValue::try_from(file) {
        response.headers_mut().insert(header::CONTENT_DISPOSITION, file);
    }
    Ok(response)
}

fn extension(format: Format) -> &'static str {
    match format {
        Format::Spreadsheet => "csv",
        Format::Table => "txt",
        other => other.name(),
    }
}

fn not_found(catalog: &ReportCatalog, name: &str) -> ApiError {
    if let Some(broken) = catalog.broken.iter().find(|broken| broken.name() == name) {
        return Error::new(ErrorKind::Sql, format!("the report `{name}` is invalid: {}", problems(broken))).into();
    }
    if let Some(error) = &catalog.error {
        return Error::new(ErrorKind::Storage, error.to_string()).into();
    }
    let message = format!("there is no report `{name}`: /api/reports and the page Reports list them");
    ApiError(StatusCode::NOT_FOUND, Error::new(ErrorKind::Request, message))
}

/// Gives the request the caller's range and zone, or else the report's own. Returns false if neither has a range.
fn set_range(request: &mut RequestContext, report: &Report, given: &Arguments) -> Result<bool, Error> {
    let own = report.schedule.as_ref().map(|schedule| schedule.calendar);
    let calendar = given.calendar()?.or(own).unwrap_or_default();
    request.parameters = vec![("zone".to_owned(), calendar.name())];
    request.zone = Zone::Local;

    let mut arguments = given.clone();
    if given.from.is_none() {
        arguments.from.clone_from(&report.from);
        arguments.to = given.to.clone().or_else(|| report.to.clone());
    }
    let Some(range) = arguments.range(calendar, request.now)? else { return Ok(false) };
    request.range = range;
    Ok(true)
}

async fn query_of(
    request: &RequestContext,
    report: &Report,
    values: &[(String, String)],
) -> Result<ReportQuery, Error> {
    let mut parameters = report.parameters.clone();
    choices::fill(request, &mut parameters).await;
    let query = Input::from_values(&parameters, values).and_then(|input| input.fill(report));
    query.map_err(|error| Error::new(ErrorKind::Request, error.to_string()))
}

/// `is_bounded` is false if neither the caller nor the report has a time range.
async fn numbers(request: &RequestContext, query: &ReportQuery, is_bounded: bool) -> Result<Numbers, Error> {
    let text = &query.statement.text;
    let names = query.statement.language.names(text);
    let is_overview = names.contains(&exceptions::PARAMETER) || names.contains(&incidents::PARAMETER);
    // The rows of PromQL and of the current exceptions and incidents have their times, so they can use the last hour.
    if !is_bounded && query.statement.language == Language::Sql && !is_overview {
        if has_range(text) {
            return Err(Error::new(ErrorKind::Request, "the report has no time range of its own: give `from`"));
        }
        return Ok(Numbers::Query(Prepared::from_text(text, None).into()));
    }
    match query.chart.as_ref().filter(|chart| !matches!(chart.kind, Kind::List(_))) {
        Some(chart) => chart_kinds::numbers(request, chart).await.map_err(from_view),
        None => Ok(Numbers::Query(query.prepare(&request.range, request.calendar(), request.now).into())),
    }
}

async fn respond(request: &RequestContext, call: &Call, numbers: Numbers) -> Result<Response, Error> {
    if call.format() == Some(Format::Spreadsheet) {
        return export::file(request, numbers, Format::Spreadsheet.name()).await.map_err(from_view);
    }
    let ResultSet { schema, batches, .. } = match numbers {
        Numbers::Query(prepared) if prepared.timing.is_none() => {
            let prepared = request.completed(&prepared).await?;
            let frame = prepared.frame();
            return call.answer(request.pool()?, prepared.filled.sql, frame, request.rights.clone()).await;
        }
        Numbers::Query(prepared) => request.run(&prepared).await.map_err(from_view)?,
        Numbers::Read(rows) => rows,
    };
    let schema = spreadsheet::in_zone(&schema, request.calendar());
    let batches: Result<Vec<_>, _> = batches.iter().map(|batch| spreadsheet::cast(batch, &schema)).collect();
    call.answer_with(&schema, &batches.map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))?)
}

fn from_view(error: ViewError) -> Error {
    Error::new(if error.is_temporary { ErrorKind::Storage } else { ErrorKind::Sql }, error.message)
}

/// Returns the URL of a report's rows, for the page's range and zone. `texts` has the input for each parameter. Returns
/// `None` if a URL cannot hold these.
pub(super) fn link(request: &RequestContext, report: &Report, texts: &[String], format: &str) -> Option<String> {
    if report.parameters.iter().any(|parameter| OF_RESPONSE.contains(&parameter.name.as_str())) {
        return None;
    }
    let zone = request.calendar().name();
    let frame = [("format", format), ("from", &request.range.from), ("to", &request.range.to), ("zone", &zone)];
    let mut url = address(&format!("/api/reports/{}", segment(&report.name)), frame.into_iter());
    // `address` would drop a cleared value, which would then revert to its default.
    for (parameter, text) in report.parameters.iter().zip(texts).filter(|(it, text)| it.default != **text) {
        url.push_str(&format!("&{}={}", parameter.name, segment(text)));
    }
    Some(url)
}
