//! Describes routes as data. The router is built from a list of routes, and the tests of restricted users read the same
//! list, so that they cannot miss a route.
use crate::part::submission;
use crate::site::Site;
use axum::Router;
use axum::handler::Handler;
use axum::middleware::from_fn;
use axum::routing::{MethodRouter, get, post};

/// The handler of one method at one path.
pub(crate) struct Route {
    pub(crate) method: &'static str,
    pub(crate) path: &'static str,
    handler: MethodRouter<Site>,
}

impl Route {
    pub(crate) fn get<H: Handler<T, Site>, T: 'static>(path: &'static str, handler: H) -> Route {
        Route { method: "GET", path, handler: get(handler) }
    }

    pub(crate) fn post<H: Handler<T, Site>, T: 'static>(path: &'static str, handler: H) -> Route {
        Route { method: "POST", path, handler: post(handler).route_layer(from_fn(submission::once)) }
    }

    pub(crate) fn add_to(self, router: Router<Site>) -> Router<Site> {
        router.route(self.path, self.handler)
    }
}
