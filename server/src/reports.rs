//! `/api/reports`, which lists reports and runs them by name, and the arguments of `/api/sql`.
use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::routing::get;
use metlog_api::sql::{BODY_BYTES_MAX, Bound};
use metlog_engine::Error;
use metlog_reports::arguments::Arguments;
use metlog_runtime::openapi::Description;
use metlog_web::{Site, list_reports, run_report};

/// The OpenAPI description of `/api/reports`.
pub(crate) const OPENAPI: Description = Description::new(include_str!("reports.json"));

/// Returns the routes. Their handlers are the web UI's, so that a chart has the same numbers as on its page.
pub(crate) fn routes(site: Site) -> Router {
    let routes = [("/api/reports", get(list_reports)), ("/api/reports/{name}", get(run_report).post(run_report))];
    OPENAPI.register(Router::new(), Router::route, routes).layer(DefaultBodyLimit::max(BODY_BYTES_MAX)).with_state(site)
}

/// Fills a request's time range, zone and values into its SQL.
pub(crate) fn bind(sql: &str, pairs: &[(String, String)]) -> Result<Bound, Error> {
    let now = chrono::Utc::now().timestamp_micros();
    let arguments = Arguments::from_pairs(pairs)?;
    arguments.check(sql, now)?;
    let (filled, frame) = arguments.fill(sql, now)?;
    Ok(Bound { sql: filled.sql.clone(), frame, place: Box::new(move |line, column| filled.place(line, column)) })
}
