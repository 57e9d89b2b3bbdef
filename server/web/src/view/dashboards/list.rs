//! The list of dashboards. With a panel in the URL, the page asks which dashboard to add it to.
use super::NEW;
use crate::part::block;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use crate::view::reports::dashboard::{added, menu};
use crate::view::reports::draft::{edit_link, path, refusal, saved_by};
use maud::{Html, html};
use metlog_reports::dashboard::Dashboard;
use metlog_reports::number::counted;
use metlog_reports::saved::{Item, Kind, Library};

pub(super) async fn show(library: Library, request: RequestContext) -> Page {
    if added(&request, &[]).is_some() && request.rights.can_edit() {
        let form = request.moved_to(NEW, &[]);
        return menu(&request, &library, &form, html! {}, html! { a href=(form) { "New dashboard" } }).await;
    }
    let items = match library.list(Kind::Dashboard).await {
        Ok(items) => items,
        Err(error) => return refusal(&request, &error),
    };
    let mut valid = Vec::new();
    let mut faults = Vec::new();
    for item in &items {
        match Dashboard::from_item(item) {
            Ok(dashboard) => valid.push((item, dashboard)),
            Err(problems) => faults.push(broken(&request, item, &problems)),
        }
    }
    valid.sort_by_cached_key(|(_, dashboard)| dashboard.title.to_lowercase());
    let advice = "A dashboard shows several charts with one time range. Editors can create them.";
    let mut page = request.page("Dashboards");
    page.now(html! {
        @if request.rights.can_edit() {
            p.actions.top { a.button href=(request.link(NEW, &[])) { "New dashboard" } }
        }
        @for fault in faults { (fault) }
        @if items.is_empty() { (block::empty("No dashboards yet.", advice)) }
        @else { ul.reports { @for (item, dashboard) in &valid { (entry(&request, item, dashboard)) } } }
    });
    page
}

fn entry(request: &RequestContext, item: &Item, dashboard: &Dashboard) -> Html {
    html! { li.card {
        h2 { a href=(request.link(&path(Kind::Dashboard, &item.name), &[])) { (visible(&dashboard.title)) } }
        p { (visible(&dashboard.answers)) }
        p.note { (counted(dashboard.panels.len() as u64, "panel")) " · " (saved_by(item)) }
    } }
}

/// Renders the problems of an invalid saved dashboard.
pub(super) fn broken(request: &RequestContext, item: &Item, problems: &[String]) -> Html {
    html! { div.fault role="alert" {
        p { strong { "Invalid dashboard: " code { (visible(&item.name)) } } }
        ul { @for problem in problems { li { (visible(problem)) } } }
        p { (edit_link(request, Kind::Dashboard, item, "Replace or delete")) }
    } }
}
