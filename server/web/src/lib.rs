//! The web UI: reports, charts, SQL and live views for people, served by the binary itself.
//!
//! A **view** is one directory in `view` and one line in its registry. It builds a [`Page`] from parts; the parts run
//! their queries concurrently and are streamed in order, and a failing part affects no other. All views share the frame
//! (navigation, time range, zone) and the components (`part`).
//!
//! **Invariants.** Nothing is loaded from elsewhere. Scripts and styles are never inline and never come from data:
//! received content is always rendered as text. Every view has a URL.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod assets;
pub mod cell;
mod compat;
mod live;
pub mod part;
mod partial;
mod query;
pub mod request;
mod site;
#[cfg(test)]
mod tests;
pub mod text;
#[cfg(test)]
mod vendored;
mod view;
mod watch;

pub use compat::*;
pub use live::compat::{Journal, Ledger, Sender, Sink, Status};
pub use live::{Live, LiveRows, Rejected, Snapshot};
pub use query::{ResultSet, ViewError};
pub use request::{RequestContext, Session};
pub use site::Site;
pub use view::login::{LOGIN_POLICY, Notice, login_page};
pub use view::page::Page;
pub use watch::{Sample, Watch};

/// The version in this crate's signatures. It follows DataFusion's, so programs should use this path.
pub use arrow;

use axum::Router;

/// All of the web UI's routes, to merge into the server's router.
pub fn router(site: Site) -> Router {
    let views = view::routes().into_iter().fold(Router::new(), |router, route| route.add_to(router));
    let views = views.route_layer(axum::middleware::from_fn_with_state(site.clone(), part::search::typed::write_out));
    views.merge(assets::router()).layer(axum::middleware::map_response(headers::of_page)).with_state(site)
}

/// The method and path of every view's route in [`router`].
pub fn view_routes() -> Vec<(&'static str, &'static str)> {
    view::routes().iter().map(|route| (route.method, route.path)).collect()
}
