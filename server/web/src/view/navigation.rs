//! The navigation bar, with an entry for each main view, and the tabs of views that share an entry.
use crate::request::RequestContext;
use maud::{Html, html};

struct Link {
    title: &'static str,
    path: &'static str,
}

const MESH: Link = Link { title: "Mesh", path: "/mesh" };
const EXCEPTIONS: Link = Link { title: "Exceptions", path: "/exceptions" };
const LOGS: Link = Link { title: "Logs", path: "/messages" };
const DASHBOARDS: Link = Link { title: "Dashboards", path: "/dashboards" };
// `/metrics` is reserved for Prometheus, so no view uses it.
const ENTRIES: [Link; 10] = [
    Link { title: "Overview", path: "/" },
    Link { title: "Incidents", path: metlog_incidents::PAGE },
    Link { title: "Services", path: "/services" },
    EXCEPTIONS,
    LOGS,
    Link { title: "Metrics", path: "/series" },
    Link { title: "Traces", path: "/traces" },
    DASHBOARDS,
    Link { title: "Alerts", path: "/alerts" },
    MESH,
];
/// The views that share the entry [`DASHBOARDS`], and appear as tabs below it.
const TABS: [Link; 3] =
    [DASHBOARDS, Link { title: "Reports", path: "/reports" }, Link { title: "Explore", path: "/explore" }];

fn is_under(path: &str, view: &str) -> bool {
    path == view || (view != "/" && path.strip_prefix(view).is_some_and(|rest| rest.starts_with('/')))
}

/// Maps the path of a page that has no entry of its own to the entry that should be highlighted.
fn entry_of(path: &str) -> &str {
    match path {
        "/live" => LOGS.path,
        _ if TABS.iter().any(|tab| is_under(path, tab.path)) => DASHBOARDS.path,
        _ => path,
    }
}

/// Renders the navigation bar's entries. `overview` is the overview's path, which is not `/` for a user whose home page
/// is a service.
pub(super) fn entries(request: &RequestContext, overview: &str) -> Html {
    let here = entry_of(&request.path);
    let has_mesh = is_under(here, MESH.path) || (request.site.watch.has_mesh() && !request.rights.is_restricted());
    let offered: &[Link] = if request.site.has_only_logs { &[LOGS, EXCEPTIONS] } else { &ENTRIES };
    html! { nav aria-label="Views" { @for &Link { title, path } in offered {
        @let path = if path == "/" { overview } else { path };
        @if has_mesh || path != MESH.path {
            // This entry is where another service is chosen.
            @let more: &[(&str, &str)] = if path == "/services" { &[("service", "")] } else { &[] };
            a href=(request.link(path, more)) aria-current=[is_under(here, path).then_some("page")] { (title) }
        }
    } } }
}

pub(super) fn tabs(request: &RequestContext) -> Html {
    html! { @if TABS.iter().any(|tab| tab.path == request.path) && !request.site.has_only_logs {
        nav.tabs aria-label="Saved and new queries" { @for Link { title, path } in TABS {
            a href=(request.link(path, &[])) aria-current=[(path == request.path).then_some("page")] { (title) }
        } }
    } }
}
