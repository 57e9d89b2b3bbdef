//! Dashboards: reports side by side, which share a time range and all parameters of the same name.
//!
//! `reports::dashboard` is a dashboard's TOML, and `edit` the form that arranges it.
mod edit;

use super::reports::catalog::ReportCatalog;
use super::reports::dashboard::{Dashboard, Panel};
use super::reports::draft::{copy_link, deleted, edit_link, not_found, path, refusal, saved_by};
use super::reports::file::Report;
use super::reports::{self, fields};
use crate::part::block;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::{visible, visible_plain};
use crate::view::page::Page;
use crate::view::route::Route;
use axum::extract::Path;
use maud::{Markup, html};
use metlog_reports::number::counted;
use metlog_reports::saved::{Item, Kind, Library};

const NEW: &str = "/dashboards/-/new";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/dashboards", list),
        Route::get("/dashboards/{name}", show),
        Route::get(NEW, edit::open),
        Route::post(NEW, edit::submit),
        Route::get("/dashboards/{name}/edit", edit::open),
        Route::post("/dashboards/{name}/edit", edit::submit),
    ]
}

/// All dashboards; with `add`, they lead to the form that adds that report, to a copy if the user may not change them.
async fn list(library: Library, request: RequestContext) -> Page {
    let add = request.get("add").filter(|_| request.rights.can_edit());
    let items = match library.list(Kind::Dashboard).await {
        Ok(items) => items,
        Err(error) => return refusal(&request, &error),
    };
    let mut all: Vec<_> = items.iter().map(|item| (item, Dashboard::of(item))).collect();
    all.sort_by_cached_key(|(_, read)| read.as_ref().ok().map(|dashboard| dashboard.title.to_lowercase()));
    let link = |item: &Item| match add {
        Some(report) if !item.can_be_changed_by(&request.rights) => {
            request.link(NEW, &[("copy", &item.name), ("add", report)])
        }
        Some(report) => request.link(&format!("{}/edit", path(Kind::Dashboard, &item.name)), &[("add", report)]),
        None => request.link(&path(Kind::Dashboard, &item.name), &[]),
    };
    let mut page = request.page(if add.is_some() { "Add to a dashboard" } else { "Dashboards" });
    page.now(html! {
        @if request.rights.can_edit() {
            p.actions.top { a.button href=(request.link(NEW, &[("add", add.unwrap_or_default())])) { "New dashboard" } }
        }
        @for (item, read) in &all { @if let Err(problems) = read { (broken(&request, item, problems)) } }
        @if all.is_empty() {
            (block::empty("No dashboards yet.", "A dashboard shows several reports with one time range and shared parameters. Editors can create them."))
        } @else {
            ul.reports { @for (item, read) in &all { @if let Ok(dashboard) = read {
                li.card {
                    h2 { a href=(link(item)) { (visible(&dashboard.title)) } }
                    p { (visible(&dashboard.answers)) }
                    p.note { (counted(dashboard.panels.len() as u64, "report")) " · " (saved_by(item)) }
                    @if add.is_some() && !item.can_be_changed_by(&request.rights) { p.note { "You may not change it, so this adds to a copy." } }
                }
            } } }
        }
    });
    page
}

fn broken(request: &RequestContext, item: &Item, problems: &[String]) -> Markup {
    html! { div.fault role="alert" {
        p { strong { "Invalid dashboard: " code { (visible(&item.name)) } } }
        ul { @for problem in problems { li { (visible(problem)) } } }
        p { (edit_link(request, Kind::Dashboard, item, "Replace or delete")) }
    } }
}

async fn show(Path(name): Path<String>, library: Library, mut request: RequestContext) -> Page {
    let item = match library.get(Kind::Dashboard, &name).await {
        Ok(Some(item)) => item,
        Ok(None) => {
            let last = library.deleted(Kind::Dashboard, &name).await.ok().flatten();
            let reasons = last.map(|last| deleted(&request, Kind::Dashboard, &last));
            return not_found(&request, Kind::Dashboard, reasons.unwrap_or_default());
        }
        Err(error) => return refusal(&request, &error),
    };
    let dashboard = match Dashboard::of(&item) {
        Ok(dashboard) => dashboard,
        Err(problems) => return not_found(&request, Kind::Dashboard, broken(&request, &item, &problems)),
    };
    if let Some(from) = &dashboard.from {
        request.begin_at(from);
    }
    let names: Vec<&str> = dashboard.panels.iter().map(|panel| panel.report.as_str()).collect();
    let catalog = ReportCatalog::with(&request, &library, &names).await;
    let parameters = dashboard.parameters(&catalog);
    let typed = fields::read(&parameters, &request.parameters);
    let mut page = request.page(dashboard.title.clone());
    page.now(html! {
        p.lead { (visible(&dashboard.answers)) }
        p.actions.top { (edit_link(&request, Kind::Dashboard, &item, "Edit")) (copy_link(&request, Kind::Dashboard, &name)) span.note { (saved_by(&item)) } }
        (block::restricted(&request))
        (fields::form(&parameters, &request, &typed))
        @if dashboard.panels.is_empty() { (block::empty("This dashboard has no reports yet.", "")) }
    });
    let values: Vec<(String, String)> =
        parameters.into_iter().map(|parameter| parameter.name).zip(typed.texts).collect();
    page.begin("panels");
    for panel in &dashboard.panels {
        page.begin(if panel.wide { "panel wide" } else { "panel" });
        match catalog.find(&panel.report) {
            Some(report) => add_panel(&mut page, &request, report.clone(), &values),
            None => add_missing(&mut page, &request, &library, &catalog, panel).await,
        }
        page.end();
    }
    page.end();
    page
}

/// Adds the panel of a report that is not in the catalog.
async fn add_missing(
    page: &mut Page,
    request: &RequestContext,
    library: &Library,
    catalog: &ReportCatalog,
    panel: &Panel,
) {
    let last = match &catalog.error {
        Some(error) => Err(error.clone()),
        None => library.deleted(Kind::Report, &panel.report).await,
    };
    let text = last.as_ref().ok().and_then(|last| last.as_ref()?.text.as_ref().ok());
    let title = text.and_then(|text| Some(text.parse::<toml::Table>().ok()?.get("title")?.as_str()?.to_owned()));
    let shown = match last {
        Ok(Some(last)) => Ok(deleted(request, Kind::Report, &last)),
        Ok(None) => Err(ViewError::new("The report was deleted, or is invalid.")),
        Err(error) => Err(ViewError::new(error.to_string())),
    };
    page.later(&visible_plain(title.as_ref().unwrap_or(&panel.report)), std::future::ready(shown));
}

fn add_panel(page: &mut Page, request: &RequestContext, report: Report, values: &[(String, String)]) {
    let typed = fields::read(&report.parameters, values);
    let own: Vec<(&str, &str)> = report
        .parameters
        .iter()
        .map(|parameter| &*parameter.name)
        .zip(typed.texts.iter().map(String::as_str))
        .collect();
    let title = visible_plain(&report.title);
    let open = html! { a.note.open href=(request.link_with_range(&path(Kind::Report, &report.name), &own)) { "Open" span.sr { " " (title) } } };
    let query = typed.fill(&report.query);
    let request = request.clone();
    page.card(&title, open, async move { reports::panel(&report, &request, &query?).await });
}
