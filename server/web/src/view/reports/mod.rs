//! Reports: saved queries, with form fields for their parameters.
//!
//! `file` parses a report file, `catalog` finds all reports (built in, in the owner's folder and saved), `fields` turns
//! parameters into a form and input into values, and `draw` charts the result. `edit` saves reports, with the fields of
//! `form` and what `draft` shares with dashboards.
pub(super) mod catalog;
pub(super) mod draft;
mod draw;
pub(super) mod edit;
pub(super) mod fields;
pub(super) mod file;
mod form;

use crate::part::source::Origin;
use crate::part::table::Table;
use crate::part::{block, save};
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::{visible, visible_lines};
use crate::view::page::Page;
use crate::view::route::Route;
use axum::extract::Path;
use catalog::{Broken, ReportCatalog};
use file::{ChartKind, Report};
use maud::{Markup, html};
use metlog_reports::alert::Rule;
use metlog_reports::number::span;
use metlog_reports::saved::{Kind, Library};
use metlog_reports::statement::{Language, Statement};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/reports", list),
        Route::get("/reports/{name}", show),
        Route::get("/reports/-/new", edit::new),
        Route::post("/reports/-/new", edit::submit),
        Route::get("/reports/{name}/copy", edit::copy),
        Route::post("/reports/{name}/copy", edit::submit),
        Route::get("/reports/{name}/edit", edit::edit),
        Route::post("/reports/{name}/edit", edit::submit),
    ]
}

async fn list(library: Library, request: RequestContext) -> Page {
    let mut page = request.page("Reports");
    let catalog = ReportCatalog::all(&request, &library).await;
    let service = request.get("service").unwrap_or_default();
    page.now(html! {
        p.actions.top {
            (save::link(&request, "New report", &[]))
            span.note {
                @if request.rights.can_edit() { "Or choose “Save as report” in Explore, Metrics or Messages." }
                @else { "Editors can save a query, a chart or a filter as a report." }
            }
        }
        @if !service.is_empty() { p.lead { "Reports with a service parameter are narrowed to " code { (visible(service)) } "." } }
        @if let Some(error) = &catalog.error { p.banner.bad role="alert" { "Saved reports are missing. " (visible(&error.to_string())) } }
        (broken(&request, &catalog.broken))
        ul.reports { @for report in &catalog.reports {
            li.card {
                h2 { a href=(request.link(&draft::path(Kind::Report, &report.name), &[("service", service)])) { (visible(&report.title)) } }
                p { (visible(&report.answers)) }
                @if let Some(item) = &report.saved { p.note { (draft::saved_by(item)) } }
                @else if report.is_own { p.note { "Custom: " code { (visible(&report.file)) } } }
            }
        } }
        p.note {
            "A report can also be a file with a title, SQL and its parameters. "
            @match &request.site.reports {
                Some(folder) => { "Yours are read from " code { (visible(&folder.display().to_string())) } " whenever this page is loaded." }
                None => { "To add files, set a directory in the configuration: " code { "[web] reports = \"reports\"" } }
            }
        }
    });
    page
}

fn broken<'b>(request: &RequestContext, all: impl IntoIterator<Item = &'b Broken>) -> Markup {
    html! { @for Broken { file, problems, saved } in all {
        div.fault role="alert" {
            p { strong { "Invalid report: " code { (visible(file)) } } }
            ul { @for problem in problems { li { (visible(&problem.to_string())) } } }
            @if let Some(item) = saved { p { (draft::edit_link(request, Kind::Report, item, "Replace or delete")) } }
        }
    } }
}

async fn show(Path(name): Path<String>, library: Library, mut request: RequestContext) -> Page {
    let catalog = ReportCatalog::with(&request, &library, &[&name]).await;
    let Some(report) = catalog.find(&name) else {
        return match &catalog.error {
            Some(error) => draft::refusal(&request, error),
            None => {
                let reasons = broken(&request, catalog.broken.iter().filter(|broken| broken.name() == name));
                draft::not_found(&request, Kind::Report, reasons)
            }
        };
    };
    if let Some(from) = &report.from {
        request.begin_at(from);
    }
    let mut page = request.page(report.title.clone());
    let typed = fields::read(&report.parameters, &request.parameters);
    page.now(html! {
        p.lead { (visible(&report.answers)) }
        (origin(&request, report))
        (fields::form(&report.parameters, &request, &typed))
    });
    match typed.fill(&report.query) {
        Ok(query) => {
            page.now(actions(&request, report, &query));
            let shown = html! { section.card { details.sql { summary { (query.language.title()) } pre { (visible_lines(&query.text)) } } } };
            let report = report.clone();
            page.later("Result", async move { result(&report, &request, &query, Detail::ChartAndTable).await });
            page.now(shown);
        }
        Err(error) => page.now(block::error(&error)),
    }
    page
}

/// Who saved the report, and its threshold.
fn origin(request: &RequestContext, report: &Report) -> Markup {
    let Some(item) = &report.saved else { return html! {} };
    html! { p.note.origin {
        (draft::saved_by(item))
        @if let Ok(Some(rule)) = Rule::read(&report.name, &report.text) {
            " · " a href=(request.link("/alerts", &[])) { "Alert" } " when " (visible(rule.column.as_deref().unwrap_or("the value"))) " is "
            code { (rule.condition()) }
            @if report.query.language == Language::Sql { " over the last " (span(rule.window as f64 / 1e6)) }
        }
    } }
}

/// Actions on the report and its result. The time range carries over to Explore as a range.
fn actions(request: &RequestContext, report: &Report, query: &Statement) -> Markup {
    let file = |format: &str| request.link_with_range("/explore/export", &[("format", format), query.pair()]);
    let copy = RequestContext { path: format!("{}/copy", request.path), ..request.clone() }.here_with(&[]);
    html! {
        p.actions {
            @if let Some(item) = &report.saved { (draft::edit_link(request, Kind::Report, item, "Edit")) }
            @if request.rights.can_edit() {
                a.button href=(copy) { "Save a copy" }
                a.button href=(request.link("/dashboards", &[("add", &report.name)])) { "Add to dashboard" }
            }
            a.button href=(request.link_with_range("/explore", &[query.pair()])) { "Open in Explore" }
            a.button href=(file("csv")) download { "CSV" }
            a.button href=(file("json")) download { "JSON" }
            a.button href=(file("parquet")) download { "Parquet" }
        }
    }
}

/// How much of a result is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    ChartAndTable,
    /// The table only if there is no chart.
    ChartOrTable,
}

/// Runs a report's query, whose own parameters are filled in, with the reader's permissions.
pub(super) async fn result(
    report: &Report,
    request: &RequestContext,
    query: &Statement,
    detail: Detail,
) -> Result<Markup, ViewError> {
    let is_over_time =
        report.chart.as_ref().is_none_or(|chart| matches!(chart.kind, ChartKind::Line | ChartKind::Columns));
    let rows =
        request.run(&if is_over_time { query.over(&request.range) } else { query.at_end_of(&request.range) }).await?;
    if rows.is_empty() {
        return Ok(
            html! { (block::partial(rows.partial.as_deref())) (block::notes(&rows)) (block::empty("No data in this time range.", "Choose a longer time range, or change the parameters.")) },
        );
    }
    let chart = draw::chart(report, &rows, &Origin::new(request, query))?;
    let has_table = chart.is_none() || detail == Detail::ChartAndTable;
    let (unit, values) =
        report.chart.as_ref().map(|chart| (chart.unit.as_str(), &chart.values[..])).unwrap_or_default();
    Ok(html! {
        (block::notes(&rows))
        @if let Some(chart) = chart { (chart) }
        @if has_table { (Table::new(&rows, report.title.clone()).unit(unit, values).show()) }
    })
}
