//! Dashboards: reports side by side, which share a time range and all parameters of the same name.
//!
//! `reports::dashboard` is a dashboard's TOML, `edit` the form of its settings, and `arrange` edits it in place.
mod arrange;
mod edit;

use super::reports::catalog::ReportCatalog;
use super::reports::dashboard::{ADD_WITH, Dashboard, Panel, refresh_seconds};
use super::reports::draft::{copy_link, deleted, edit_link, not_found, path, refusal, saved_by};
use super::reports::file::{Parameter, Report};
use super::reports::{self, choices, fields};
use crate::part::block;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::{visible, visible_plain};
use crate::view::page::Page;
use crate::view::route::Route;
use axum::extract::Path;
use maud::{Markup, PreEscaped, html};
use metlog_reports::lists;
use metlog_reports::number::counted;
use metlog_reports::saved::{Item, Kind, Library};

const NEW: &str = "/dashboards/-/new";
/// The URL parameter for the refresh interval, and those that are offered.
const REFRESH: &str = "auto-refresh";
const INTERVALS: [&str; 6] = ["off", "5s", "30s", "1m", "5m", "15m"];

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
    let own = (ADD_WITH, request.get(ADD_WITH).unwrap_or_default());
    let items = match library.list(Kind::Dashboard).await {
        Ok(items) => items,
        Err(error) => return refusal(&request, &error),
    };
    let mut all: Vec<_> = items.iter().map(|item| (item, Dashboard::of(item))).collect();
    all.sort_by_cached_key(|(_, read)| read.as_ref().ok().map(|dashboard| dashboard.title.to_lowercase()));
    let link = |item: &Item| match add {
        Some(report) if !item.can_be_changed_by(&request.rights) => {
            request.link(NEW, &[("copy", &item.name), ("add", report), own])
        }
        Some(report) => request.link(&format!("{}/edit", path(Kind::Dashboard, &item.name)), &[("add", report), own]),
        None => request.link(&path(Kind::Dashboard, &item.name), &[]),
    };
    let mut page = request.page(if add.is_some() { "Add to a dashboard" } else { "Dashboards" });
    page.now(html! {
        @if request.rights.can_edit() {
            p.actions.top { a.button href=(request.link(NEW, &[("add", add.unwrap_or_default()), own])) { "New dashboard" } }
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
    let mut dashboard = match Dashboard::of(&item) {
        Ok(dashboard) => dashboard,
        Err(problems) => return not_found(&request, Kind::Dashboard, broken(&request, &item, &problems)),
    };
    if let Some(from) = &dashboard.from {
        request.begin_at(from);
    }
    let may_change = item.can_be_changed_by(&request.rights);
    let is_editing = may_change && request.get(arrange::VERSION).is_some();
    let catalog = if is_editing {
        arrange::apply(&request, &mut dashboard);
        ReportCatalog::all(&request, &library).await
    } else {
        let names: Vec<&str> = dashboard.panels.iter().map(|panel| panel.report.as_str()).collect();
        ReportCatalog::with(&request, &library, &names).await
    };
    let mut parameters = dashboard.parameters(&catalog);
    choices::fill(&request, &mut parameters).await;
    let typed = fields::read(&parameters, &request.parameters);
    let mut page = request.page(dashboard.title.clone());
    let interval = request.get(REFRESH).or(dashboard.refresh.as_deref()).filter(|it| refresh_seconds(it).is_some());
    if is_editing {
        page.script("dashboard.js");
    } else if let Some(seconds) = interval.and_then(refresh_seconds) {
        page.refresh(seconds);
    }
    page.now(html! {
        p.lead { (visible(&dashboard.answers)) }
        @if is_editing { (arrange::bar(&request, &dashboard, &catalog)) } @else { div.actions.top {
            @if may_change {
                a.button href=(request.here_with(&[(arrange::VERSION, &item.version.to_string())])) { "Edit" }
            }
            (edit_link(&request, Kind::Dashboard, &item, "Settings"))
            (copy_link(&request, Kind::Dashboard, &name))
            span.note { (saved_by(&item)) }
            (refresh_switch(&request, interval.unwrap_or(INTERVALS[0])))
        } }
        (block::restricted(&request))
        (fields::form(&parameters, &request, &typed))
        @if dashboard.panels.is_empty() { (block::empty("This dashboard has no reports yet.", "")) }
    });
    let shared: Vec<(Parameter, String)> = parameters.into_iter().zip(typed.texts).collect();
    // Only numbers are written into these tags.
    page.now(PreEscaped(format!("<div class=\"panels\" data-version=\"{}\">", item.version)));
    for panel in &dashboard.panels {
        let class = if panel.wide { "panel wide" } else { "panel" };
        let (width, height) = panel.size();
        page.now(PreEscaped(format!("<div class=\"{class}\" data-width=\"{width}\" data-height=\"{height}\">")));
        let report = catalog.find(&panel.report);
        let tools = is_editing.then(|| arrange::tools(&request, panel, report));
        match report {
            Some(report) => add_panel(&mut page, &request, panel, report.clone(), &shared, tools).await,
            None => add_missing(&mut page, &request, &library, &catalog, panel, tools).await,
        }
        page.end();
    }
    page.end();
    page
}

fn refresh_switch(request: &RequestContext, chosen: &str) -> Markup {
    let other = Some(chosen).filter(|chosen| !INTERVALS.contains(chosen));
    html! { nav.switch.refresh aria-label="Refresh every" {
        span.note { "Refresh" }
        @for interval in INTERVALS.into_iter().chain(other) {
            a href=(request.here_with(&[(REFRESH, interval)])) aria-current=[(interval == chosen).then_some("true")] { (interval) }
        }
    } }
}

/// Adds the panel of a report that is not in the catalog.
async fn add_missing(
    page: &mut Page,
    request: &RequestContext,
    library: &Library,
    catalog: &ReportCatalog,
    panel: &Panel,
    tools: Option<Markup>,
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
    page.card(
        &visible_plain(title.as_ref().unwrap_or(&panel.report)),
        tools.unwrap_or_default(),
        std::future::ready(shown),
    );
}

/// The text for each parameter, by name.
type Input = Vec<(String, String)>;

/// A report's parameters and their input, given those of the dashboard.
///
/// # Errors
/// If several values or all are chosen for a parameter that takes one, or "all" would be another report's choices.
fn share(parameters: &[Parameter], shared: &[(Parameter, String)]) -> Result<(Vec<Parameter>, Input), ViewError> {
    let mut parameters = parameters.to_vec();
    let mut input = Vec::new();
    for own in &mut parameters {
        let Some((common, text)) = shared.iter().find(|(common, _)| common.name == own.name) else { continue };
        if own.query.is_some() {
            own.choices.clone_from(&common.choices);
            own.unlisted.clone_from(&common.unlisted);
        }
        match fields::chosen(text).count() {
            0 if own.is_multiple && own.query.is_some() && own.query != common.query => {
                return Err(ViewError::new(format!("Choose values of {}: another report lists them.", own.title)));
            }
            0 if common.is_multiple && !own.is_multiple && own.query.is_some() && own.default.is_empty() => {
                return Err(ViewError::new(format!("Choose one value of {}.", own.title)));
            }
            // Its own default is the nearest that it has to all.
            0 if common.is_multiple && !own.is_multiple => {}
            2.. if common.is_multiple && !own.is_multiple => {
                return Err(ViewError::new(format!("This report takes only one value of {}.", own.title)));
            }
            _ => input.push((own.name.clone(), text.clone())),
        }
    }
    Ok((parameters, input))
}

/// A report's parameters. One that the report only names becomes the dashboard's variable with several values, if the
/// query can take those.
fn inherited(report: &Report, shared: &[(Parameter, String)]) -> Vec<Parameter> {
    let inherit = |own: &Parameter| {
        let (common, text) = shared.iter().find(|(common, _)| common.name == own.name && common.is_multiple)?;
        let is_declared = own.is_multiple || own.query.is_some() || !own.choices.is_empty();
        // A default of its own stands for all.
        let needs_list = own.default.is_empty() || fields::chosen(text).count() > 1;
        let takes_list = !is_declared && needs_list && lists::accepting(&report.query, &own.name).is_some();
        takes_list.then(|| common.clone())
    };
    report.parameters.iter().map(|own| inherit(own).unwrap_or_else(|| own.clone())).collect()
}

async fn add_panel(
    page: &mut Page,
    request: &RequestContext,
    panel: &Panel,
    report: Report,
    shared: &[(Parameter, String)],
    tools: Option<Markup>,
) {
    let title = panel.title(Some(&report));
    let mut own = report.parameters.clone();
    own.retain(|parameter| panel.parameters.contains_key(&parameter.name));
    choices::fill(request, &mut own).await;
    let own = own.iter().map(|parameter| (parameter.clone(), panel.parameters[&parameter.name].clone()));
    let others = shared.iter().filter(|(common, _)| !panel.parameters.contains_key(&common.name)).cloned();
    let shared = &Vec::from_iter(own.chain(others));
    let parameters = inherited(&report, shared);
    let given = share(&parameters, shared);
    let input: Vec<(&str, &str)> =
        given.iter().flat_map(|(_, input)| input).map(|(name, text)| (&**name, &**text)).collect();
    let own_page = request.link_with_range(&path(Kind::Report, &report.name), &input);
    let query = given.and_then(|(parameters, input)| fields::read(&parameters, &input).fill(&report.query));
    let link = match &query {
        // The report's own page would take only one value.
        Ok(query) if parameters != report.parameters => request.link_with_range("/explore", &[query.pair()]),
        _ => own_page,
    };
    let open = html! { a.note.open href=(link) { "Open" span.sr { " " (title) } } };
    let request = request.clone();
    page.card(&title, tools.unwrap_or(open), async move { reports::panel(&report, &request, &query?).await });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(query: &str, is_multiple: bool) -> Parameter {
        let query = Some(query.to_owned());
        Parameter { name: "host".to_owned(), title: "Host".to_owned(), query, is_multiple, ..Parameter::default() }
    }

    /// The input for a report's parameter, if the dashboard's takes several of what the query `a` lists.
    fn given(own: Parameter, text: &str) -> Result<Vec<String>, String> {
        let (_, input) = share(&[own], &[(listed("a", true), text.to_owned())]).map_err(|error| error.message)?;
        Ok(input.into_iter().map(|(_, text)| text).collect())
    }

    #[test]
    fn all_is_not_the_choices_of_another_report() {
        assert_eq!(given(listed("b", true), "\n").unwrap_err(), "Choose values of Host: another report lists them.");
        assert_eq!(given(listed("b", true), "x\ny").unwrap(), ["x\ny"]);
        assert_eq!(given(listed("a", true), "\n").unwrap(), ["\n"]);
    }

    #[test]
    fn all_is_no_value_for_a_report_that_takes_one_and_has_no_default() {
        assert_eq!(given(listed("a", false), "\n").unwrap_err(), "Choose one value of Host.");
        assert_eq!(given(listed("a", false), "x").unwrap(), ["x"]);
        assert!(given(Parameter { default: "x".to_owned(), ..listed("a", false) }, "\n").unwrap().is_empty());
    }
}
