//! Serves the `metrics` table through the HTTP API of Graphite, so that dashboards built for Graphite keep working.
//!
//! The routes are `/render`, `/metrics/find`, `/tags`, `/functions` and the others that Grafana requests. Graphite
//! itself consists of *carbon*, which stores metrics, and *graphite-web*, which serves this API.
//!
//! Series have the same names as in metlog's *Graphite sink*, the output that forwards metrics to carbon
//! (`metlog_model::carbon`). A request for `/render` runs in a separate query process (`worker`), in four steps:
//!
//! 1. Parse the targets, which are expressions such as `sumSeries(a.*)` (`target`).
//! 2. Look up the paths in an index of names (`names`, `tree`, `tags`).
//! 3. Fetch the points (`fetch`).
//! 4. Apply the functions (`evaluate`, `functions`).
//!
//! `docs/reference/graphite.md` lists all known differences from carbon and graphite-web.
//!
//! # Invariants
//!
//! - Everything that a request can inflate is bounded: targets, depth, names, points, and the further ranges that
//!   functions fetch.
//! - An unsupported function or format is an explicit error, rather than an empty result.
//! - If some rows cannot be read, the request fails unless it allows a partial result, because Graphite's clients would
//!   draw and alert on partial data as if it were complete.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod aggregate;
mod attime;
mod budget;
mod evaluate;
mod events;
mod fetch;
mod find;
mod functions;
mod names;
mod number;
mod pattern;
mod render;
mod request;
mod rows;
mod series;
mod tag_views;
mod tags;
mod target;
#[cfg(test)]
mod tests;
mod tree;
mod worker;

pub use worker::{EVALUATOR, evaluate};

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::handler::Handler;
use axum::routing::{MethodRouter, get};
use futures::future::BoxFuture;
use metlog_engine::Pool;
use metlog_model::carbon::Naming;
use metlog_model::omitted_tags::OmittedTags;
use metlog_read::permissions::Permissions;
use metlog_runtime::openapi::Description;
use names::Names;
use parking_lot::Mutex;
use request::BODY_BYTES_MAX;
use rows::{MetricSource, OfPool};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;

/// The settings that make the API show the same series as carbon would, if the Graphite sink sent to it.
#[derive(Debug, Clone)]
pub struct Config {
    /// How a metric's Graphite paths are built. This should equal the Graphite sink's setting.
    pub naming: Naming,
    /// For how long after its last value a series is filled with zeros. A statsd gauge keeps its value for at least a
    /// week. This should equal the setting `statsd.idle_after`.
    pub idle_after: Duration,
}

/// Returns a number that changes with each erasure, after which the index of names must begin anew.
pub type ErasureEpoch = Arc<dyn Fn() -> BoxFuture<'static, i64> + Send + Sync>;

/// What all requests share.
#[derive(Clone)]
pub(crate) struct Graphite {
    pool: Arc<Pool>,
    naming: Naming,
    omitted_tags: watch::Receiver<OmittedTags>,
    erasure_epoch: ErasureEpoch,
    names: Arc<KeptNames>,
    idle_after_seconds: i64,
}

/// An index of names that is kept between requests, with its [`ErasureEpoch`].
#[derive(Default)]
struct KeptNames(Mutex<Option<(Arc<Names>, i64)>>);

impl KeptNames {
    /// Returns the index, which begins anew after an erasure, or if paths are named otherwise than before.
    fn get(&self, naming: Naming, omitted_tags: OmittedTags, erasure_epoch: i64) -> Arc<Names> {
        let mut kept = self.0.lock();
        kept.take_if(|(names, epoch)| {
            *epoch != erasure_epoch || *names.naming() != naming || *names.omitted_tags() != omitted_tags
        });
        let (names, _) = kept.get_or_insert_with(|| (Arc::new(Names::new(naming, omitted_tags)), erasure_epoch));
        Arc::clone(names)
    }
}

impl Graphite {
    async fn names(&self) -> Arc<Names> {
        let erasure_epoch = (self.erasure_epoch)().await;
        self.names.get(self.naming.clone(), self.omitted_tags.borrow().clone(), erasure_epoch)
    }

    /// Returns a source of the rows that a user with these permissions may see.
    fn rows(&self, permissions: Permissions) -> impl MetricSource + use<> {
        OfPool::new(Arc::clone(&self.pool), permissions)
    }
}

/// Returns the current time in seconds since 1970 UTC.
fn seconds_now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs() as i64)
}

/// Routes both GET and POST to a handler, since parameters may come in the URL or as a form.
fn asked<T: 'static>(answer: impl Handler<T, Graphite>) -> MethodRouter<Graphite> {
    get(answer.clone()).post(answer)
}

/// The OpenAPI description of the routes.
pub const OPENAPI: Description = Description::new(include_str!("openapi.json"));

/// Returns Graphite's API routes. A route also accepts a trailing slash, unless it ends in a parameter or a file name.
/// The pool's workers must run [`evaluate()`]. Paths leave out the `omitted_tags`, which should equal the Graphite
/// sink's.
pub fn router(
    pool: Arc<Pool>,
    config: Config,
    omitted_tags: watch::Receiver<OmittedTags>,
    erasure_epoch: ErasureEpoch,
) -> Router {
    let idle_after_seconds = config.idle_after.as_secs() as i64;
    let state = Graphite {
        pool,
        naming: config.naming,
        omitted_tags,
        erasure_epoch,
        names: Arc::default(),
        idle_after_seconds,
    };
    let routes = [
        ("/metrics/index.json", asked(find::index)),
        ("/functions/{name}", get(find::function)),
        ("/tags/{tag}", get(tag_views::tag)),
        ("/render", asked(worker::render)),
        ("/metrics/find", asked(find::find)),
        ("/metrics/expand", asked(find::expand)),
        ("/functions", get(find::functions)),
        ("/version", get(find::version)),
        ("/tags", get(tag_views::tags)),
        ("/tags/findSeries", asked(tag_views::find_series)),
        ("/tags/autoComplete/tags", asked(tag_views::complete_tags)),
        ("/tags/autoComplete/values", asked(tag_views::complete_values)),
        ("/events/get_data", asked(events::get_data)),
    ];
    let add = |router: Router<Graphite>, path: &str, methods: MethodRouter<Graphite>| match path.contains(['{', '.']) {
        true => router.route(path, methods),
        false => router.route(path, methods.clone()).route(&format!("{path}/"), methods),
    };
    OPENAPI.register(Router::new(), add, routes).layer(DefaultBodyLimit::max(BODY_BYTES_MAX)).with_state(state)
}
