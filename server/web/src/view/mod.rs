//! The registry of views. Each view is a module with an entry in [`routes`]. The other modules here hold what views
//! share, such as the page's frame and the navigation.
mod alerts;
mod charts;
mod dashboards;
mod exceptions;
mod explore;
mod layout;
pub(crate) mod login;
mod mesh;
mod mesh_presence;
mod messages;
mod navigation;
mod overview;
pub(crate) mod page;
pub(crate) mod reports;
pub(crate) mod route;
mod series;
mod services;
mod traces;

use route::Route;

/// Returns the routes of all views.
pub(crate) fn routes() -> Vec<Route> {
    let views = [
        overview::routes,
        services::routes,
        exceptions::routes,
        reports::routes,
        dashboards::routes,
        alerts::routes,
        messages::routes,
        charts::routes,
        series::routes,
        traces::routes,
        mesh::routes,
        explore::routes,
    ];
    views.into_iter().flat_map(|routes| routes()).collect()
}
