//! The list of dashboards. With `add` in the URL, the page asks which dashboard the named report should be added to.
use super::NEW;
use crate::part::block;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use crate::view::reports::dashboard::{ADD_WITH, Dashboard};
use crate::view::reports::draft::{edit_link, path, refusal, saved_by};
use maud::{Markup, html};
use metlog_reports::number::counted;
use metlog_reports::saved::{Item, Kind, Library};

pub(super) async fn show(library: Library, request: RequestContext) -> Page {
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
    let advice =
        "A dashboard shows several reports with one time range and shared parameters. Editors can create them.";
    let mut page = request.page(if is_adding(&request) { "Add to a dashboard" } else { "Dashboards" });
    page.now(html! {
        @if request.rights.can_edit() {
            p.actions.top { a.button href=(request.link(NEW, &addition(&request))) { "New dashboard" } }
        }
        @for fault in faults { (fault) }
        @if items.is_empty() { (block::empty("No dashboards yet.", advice)) }
        @else { ul.reports { @for (item, dashboard) in &valid { (entry(&request, item, dashboard)) } } }
    });
    page
}

fn is_adding(request: &RequestContext) -> bool {
    request.get("add").is_some() && request.rights.can_edit()
}

/// Returns the URL parameters for the report that is being added.
fn addition(request: &RequestContext) -> [(&str, &str); 2] {
    ["add", ADD_WITH].map(|key| (key, request.get(key).unwrap_or_default()))
}

fn entry(request: &RequestContext, item: &Item, dashboard: &Dashboard) -> Markup {
    let own_path = path(Kind::Dashboard, &item.name);
    let [report, parameters] = addition(request);
    let adds_to_copy = is_adding(request) && !item.can_be_changed_by(&request.rights);
    let link = if adds_to_copy {
        request.link(NEW, &[("copy", &item.name), report, parameters])
    } else if is_adding(request) {
        request.link(&format!("{own_path}/edit"), &[report, parameters])
    } else {
        request.link(&own_path, &[])
    };
    html! { li.card {
        h2 { a href=(link) { (visible(&dashboard.title)) } }
        p { (visible(&dashboard.answers)) }
        p.note { (counted(dashboard.panels.len() as u64, "report")) " · " (saved_by(item)) }
        @if adds_to_copy { p.note { "You may not change it, so this adds to a copy." } }
    } }
}

/// Renders the problems of an invalid saved dashboard.
pub(super) fn broken(request: &RequestContext, item: &Item, problems: &[String]) -> Markup {
    html! { div.fault role="alert" {
        p { strong { "Invalid dashboard: " code { (visible(&item.name)) } } }
        ul { @for problem in problems { li { (visible(problem)) } } }
        p { (edit_link(request, Kind::Dashboard, item, "Replace or delete")) }
    } }
}
