//! The web UI: reports, charts, SQL and live views, served by the binary itself.
//!
//! A **view** is one directory in `view` and one line in the registry there. A view builds a [`Page`] from *parts*. The
//! parts run queries concurrently and are streamed in order, and a failing part affects no other. All views share the
//! *frame* (navigation, time range and time zone) and the components in `part`.
//!
//! **Invariants.** Pages load nothing from other sites. Scripts and styles are never inline and never come from data,
//! so received content is always rendered as text. Every view has a URL.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod assets;
pub mod cell;
mod file_range;
mod live;
pub mod part;
mod partial;
mod query;
pub mod request;
mod round;
mod site;
#[cfg(test)]
mod tests;
pub mod text;
#[cfg(test)]
mod vendored;
mod view;
mod watch;

pub use live::{Live, LiveRows, Rejected, Rejection, Snapshot};
pub use query::{ResultSet, ViewError};
pub use request::{RequestContext, Session};
pub use site::Site;
pub use view::login::{LOGIN_POLICY, Notice, login_page};
pub use view::page::Page;
pub use view::reports::by_name::{list_reports, run_report};
pub use watch::{Sample, Watch};

use axum::Router;
use metlog_read::headers;

/// Returns all routes of the web UI, to merge into the server's router.
pub fn router(site: Site) -> Router {
    let views = view::routes().into_iter().fold(Router::new(), |router, route| route.add_to(router));
    let views = views.route_layer(axum::middleware::from_fn(part::search::typed::write_out));
    let views = match site.has_only_logs {
        true => views.route_layer(axum::middleware::from_fn_with_state(site.clone(), file_range::complete)),
        false => views,
    };
    views.merge(assets::router()).layer(axum::middleware::map_response(headers::of_page)).with_state(site)
}

/// Returns the method and path of every view's route in [`router`].
pub fn view_routes() -> Vec<(&'static str, &'static str)> {
    view::routes().iter().map(|route| (route.method, route.path)).collect()
}
