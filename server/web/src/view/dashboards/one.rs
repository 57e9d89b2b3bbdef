//! The page of one dashboard, with the buttons, the form of variables, and the panels.
use super::panels::Panels;
use super::variables::Variables;
use super::{arrange, filter, list};
use crate::part::block;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::reports::dashboard::new_chart;
use crate::view::reports::draft::{Fields, copy_link, deleted, edit_link, not_found, refusal};
use crate::view::reports::{choices, fields};
use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use maud::{Html, html};
use metlog_reports::catalog::ReportCatalog;
use metlog_reports::dashboard::{Dashboard, PANELS_MAX, refresh_seconds};
use metlog_reports::report::Input;
use metlog_reports::saved::{Item, Kind, Library};

/// The URL parameter for the refresh interval.
const REFRESH: &str = "auto-refresh";
/// The refresh intervals that the page offers.
const INTERVALS: [&str; 6] = ["off", "5s", "30s", "1m", "5m", "15m"];

/// Shows a dashboard. While it is edited, `body` has the unsaved panels.
pub(super) async fn show(
    Path(name): Path<String>,
    library: Library,
    request: RequestContext,
    body: String,
) -> Response {
    let instead = match library.get(Kind::Dashboard, &name).await {
        Ok(Some(item)) => match Dashboard::from_item(&item) {
            Ok(dashboard) => return page(request, &library, &item, dashboard, Fields::posted(&body)).await,
            Err(problems) => not_found(&request, Kind::Dashboard, list::broken(&request, &item, &problems)),
        },
        Ok(None) => {
            let last = library.deleted(Kind::Dashboard, &name).await.ok().flatten();
            // An editor that is open goes on, so that its panels can be saved as a new dashboard.
            if let Some(last) = last.as_ref().filter(|last| is_being_edited(&request, last))
                && let Ok(dashboard) = Dashboard::from_item(last)
            {
                return page(request, &library, last, dashboard, Fields::posted(&body)).await;
            }
            let reason = last.map(|last| deleted(&request, Kind::Dashboard, &last));
            not_found(&request, Kind::Dashboard, reason.unwrap_or_default())
        }
        Err(error) => refusal(&request, &error),
    };
    instead.into_response()
}

fn is_being_edited(request: &RequestContext, item: &Item) -> bool {
    item.can_be_changed_by(&request.rights) && request.get(arrange::VERSION).is_some()
}

async fn page(
    mut request: RequestContext,
    library: &Library,
    item: &Item,
    saved: Dashboard,
    posted: Fields,
) -> Response {
    let mut dashboard = saved.clone();
    request.open_saved(dashboard.from.as_deref(), dashboard.to.as_deref());
    let is_editing = is_being_edited(&request, item);
    let is_carried = posted.find("layout").is_some();
    let catalog = if is_editing {
        ReportCatalog::all(request.site.reports.as_deref(), library).await
    } else {
        let shared = dashboard.panels.iter().filter(|panel| panel.text.is_none());
        ReportCatalog::with(
            request.site.reports.as_deref(),
            library,
            &Vec::from_iter(shared.map(|panel| panel.report.as_str())),
        )
        .await
    };
    if is_editing
        && let Some(form) = arrange::apply(&mut request, library, &catalog.reports, &mut dashboard, posted).await
    {
        return form;
    }
    let mut parameters = dashboard.parameters(&catalog.reports);
    choices::fill(&request, &mut parameters).await;
    let typed = Input::new(&parameters, &request.parameters);
    let interval = request.get(REFRESH).or(dashboard.refresh.as_deref()).filter(|it| refresh_seconds(it).is_some());
    let reports = dashboard.reports(&catalog.reports);
    let has_charts = reports.iter().any(|report| report.description.is_some());

    let mut page = request.page(dashboard.title.clone());
    if is_editing {
        page.script("dashboard.js");
    } else {
        page.refresh_menu = Some(refresh_menu(&request, interval));
        if let Some(seconds) = interval.and_then(refresh_seconds) {
            page.refresh(seconds);
        }
    }
    page.now(html! {
        @if is_editing { (arrange::bar(&request, &dashboard, &catalog.reports, dashboard != saved, is_carried)) }
        @else { div.dashboard-bar {
            p.lead { (visible(&dashboard.answers)) }
            @if has_charts { (filter::form(&request)) }
            (buttons(&request, item, &dashboard))
        } }
        (block::restricted(&request))
        (fields::form(&parameters, &request, &typed))
        @if dashboard.panels.is_empty() { (block::empty("This dashboard has no panels yet.", "")) }
    });
    let texts = typed.texts;
    let picked = dashboard.picked(&reports, &parameters, &texts);
    let variables = Variables::new(parameters, texts);
    let panels = Panels { request: &request, library, catalog: &catalog, variables, picked, is_editing };
    panels.add_all(&mut page, &dashboard.panels, item.version).await;
    page.into_response()
}

/// Renders Edit, and a menu of the other actions. An empty dashboard has the menu open, to show how to begin.
fn buttons(request: &RequestContext, item: &Item, dashboard: &Dashboard) -> Html {
    let can_change = item.can_be_changed_by(&request.rights);
    html! {
        @if can_change { a.button href=(request.here_with(&[(arrange::VERSION, &item.version.to_string())])) { "Edit" } }
        @if request.rights.can_edit() { details open[dashboard.panels.is_empty()] {
            summary.button title="More actions" { "⋯" span.sr { " More actions" } }
            div.menu {
                @if can_change && dashboard.panels.len() < PANELS_MAX {
                    a href=(new_chart(request, dashboard, &item.name)) { "Add a chart" }
                }
                (edit_link(request, Kind::Dashboard, item, "Settings"))
                (copy_link(request, Kind::Dashboard, &item.name))
            }
        } }
    }
}

fn refresh_menu(request: &RequestContext, chosen: Option<&str>) -> Html {
    html! { details.refresh {
        summary title="Refresh" { "↻" span.sr { " Refresh" } @if let Some(chosen) = chosen { " " (chosen) } }
        div.menu {
            a href=(request.here_with(&[])) { "Refresh now" }
            @for interval in INTERVALS {
                @let is_chosen = interval == chosen.unwrap_or(INTERVALS[0]);
                a href=(request.here_with(&[(REFRESH, interval)])) aria-current=[is_chosen.then_some("true")] { (interval) }
            }
        }
    } }
}
