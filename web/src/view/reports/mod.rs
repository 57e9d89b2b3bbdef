//! Reports: saved queries, with form fields for their parameters.
//!
//! `file` parses a report file, `catalog` finds all reports (built in and in the owner's folder), `fields` turns
//! parameters into a form and input into values, and `draw` charts the result.
mod draw;
mod fields;
mod file;
mod catalog;

use crate::query::ViewError;
use crate::view::page::Page;
use crate::parameter::{fill, of_range};
use crate::part::block;
use crate::part::table::Table;
use crate::site::Site;
use crate::text::visible;
use crate::request::{RequestContext, segment};
use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::get;
use file::Report;
use maud::{Markup, html};
use catalog::ReportCatalog;

pub(crate) fn routes() -> Router<Site> {
    Router::new().route("/reports", get(list)).route("/reports/{name}", get(show))
}

async fn list(request: RequestContext) -> Page {
    let mut page = request.page("Reports");
    let catalog = ReportCatalog::read(request.site.reports.as_deref()).await;
    page.now(html! {
        (broken(&catalog))
        ul.reports { @for report in &catalog.reports {
            li.card {
                h2 { a href=(request.link(&format!("/reports/{}", segment(&report.name)), &[])) { (visible(&report.title)) } }
                p { (visible(&report.answers)) }
                @if report.is_own { p.note { "Custom: " code { (visible(&report.file)) } } }
            }
        } }
        p.note {
            "A report is a file: a title, SQL and its parameters. "
            @match &request.site.reports {
                Some(folder) => { "Yours are read from " code { (visible(&folder.display().to_string())) } " whenever this page is loaded." }
                None => { "To add your own, set a folder in the configuration: " code { "[web] reports = \"reports\"" } }
            }
        }
    });
    page
}

fn broken(catalog: &ReportCatalog) -> Markup {
    html! { @for (file, problems) in &catalog.broken {
        div.fault role="alert" {
            p { strong { "Invalid report: " code { (visible(file)) } } }
            ul { @for problem in problems { li { (visible(&problem.to_string())) } } }
        }
    } }
}

async fn show(Path(name): Path<String>, mut request: RequestContext) -> Page {
    let catalog = ReportCatalog::read(request.site.reports.as_deref()).await;
    let Some(report) = catalog.reports.iter().find(|report| report.name == name) else {
        let mut page = request.page("No such report");
        page.status(StatusCode::NOT_FOUND);
        let (file, problems): (Vec<_>, Vec<_>) = catalog.broken.iter().filter(|(file, _)| catalog::name_of(file) == name).cloned().unzip();
        let broken_one = ReportCatalog { reports: Vec::new(), broken: file.into_iter().zip(problems).collect() };
        page.now(html! { (broken(&broken_one)) (block::empty("There is no such report.", "")) p { a href=(request.link("/reports", &[])) { "All reports" } } });
        return page;
    };
    if let Some(from) = &report.from {
        request.begin_at(from);
    }
    let mut page = request.page(report.title.clone());
    let typed = fields::read(report, &request);
    page.now(html! {
        p.lead { (visible(&report.answers)) }
        (fields::form(report, &request, &typed))
    });
    match typed.values {
        Ok(values) => {
            let own = fill(&report.sql, &values);
            page.now(actions(&request, &own.sql));
            let (report, asking, sql) = (report.clone(), request.clone(), own.sql.clone());
            page.later("Result", async move { result(&report, &asking, &sql).await });
            page.now(html! { section.card { details.sql { summary { "SQL" } pre { (own.sql) } } } });
        }
        Err(why) => page.now(block::error(&ViewError::new(why))),
    }
    page
}

/// Actions on the result. The time range carries over to Explore as a range.
fn actions(request: &RequestContext, sql: &str) -> Markup {
    let file = |format: &str| request.link_with_range("/explore/export", &[("format", format), ("sql", sql)]);
    html! {
        p.actions {
            a.button href=(request.link_with_range("/explore", &[("sql", sql)])) { "Open in Explore" }
            a.button href=(file("csv")) download { "CSV" }
            a.button href=(file("json")) download { "JSON" }
            a.button href=(file("parquet")) download { "Parquet" }
        }
    }
}

async fn result(report: &Report, request: &RequestContext, sql: &str) -> Result<Markup, ViewError> {
    let rows = request.query(&fill(sql, &of_range(&request.range)).sql).await?;
    if rows.is_empty() {
        return Ok(html! { (block::partial(rows.partial.as_deref())) (block::empty("No data in this time range.", "Choose a longer time range, or change the parameters.")) });
    }
    let chart = draw::chart(report, &rows, request)?;
    Ok(html! {
        @if let Some(chart) = chart { (chart) }
        (Table::new(&rows, report.title.clone()).show())
    })
}
