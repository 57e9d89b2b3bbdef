//! The Overview page, which says what is wrong with the services, and the Pipeline page, which says where every message
//! is.
//!
//! Both pages start with the one-word status from the module `state`. The overview adds cards from other pages. On an
//! empty installation, it also shows the examples in `first`.
//!
//! On the Pipeline page, `ledger` draws the counts of messages at each stage, and `rates` shows incoming data. `fleet`
//! lists the listeners, and `servers` lists the servers that share queries. `places` shows the senders, the sinks and
//! the journal, and `rejected` the input that was not accepted.
mod first;
mod fleet;
mod ledger;
mod links;
mod logs;
mod places;
mod rates;
mod rejected;
mod servers;
mod state;
mod volume;
mod warehouse;

use super::alerts::active;
use super::exceptions;
use super::mesh::silence::Silence;
use super::services::Health;
use crate::live::Snapshot;
use crate::request::RequestContext;
use crate::view::page::Page;
use crate::view::route::Route;
use axum::http::HeaderMap;
use futures::FutureExt;
use maud::html;
use metlog_model::time::{MINUTE, minute_of};
use metlog_reports::saved::Library;

/// The overview's second path, for users whose home page at `/` is a service.
pub(super) const PATH: &str = "/overview";

/// The path of the pipeline's page.
const PIPELINE: &str = "/overview/pipeline";

/// The path of the rejected input sample.
const REJECTED: &str = "/overview/rejected";

/// The refresh interval of the overview, which is longer than the Pipeline page's because the queries read more.
const REFRESH_SECONDS: u32 = 30;
/// The refresh interval of the Pipeline page.
const PIPELINE_REFRESH_SECONDS: u32 = 5;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/", home),
        Route::get(PATH, show),
        Route::get(PIPELINE, pipeline),
        Route::get(REJECTED, rejected::show),
        Route::get(volume::PATH, volume::show),
    ]
}

async fn home(library: Library, request: RequestContext, headers: HeaderMap) -> Page {
    match super::services::home_page(&request) {
        Some(page) => page,
        None => show(library, request, headers).await,
    }
}

async fn show(library: Library, request: RequestContext, headers: HeaderMap) -> Page {
    let mut page = request.page("Overview");
    // Counts across all loggers are shown only to users who may see all loggers.
    let live = request.site.live.clone().filter(|_| !request.rights.is_restricted());
    let status = live.as_ref().map(|live| live.snapshot());
    let listeners = fleet::status(&request);
    let health = request.site.pool.is_some().then(|| Health::new(&request));
    add_state(&mut page, &request, status.clone(), listeners.clone(), health.as_ref());
    match status.filter(first::is_needed) {
        Some(status) => {
            page.script("first.js");
            page.now(first::card(&request, &headers, &status));
        }
        None => page.refresh(REFRESH_SECONDS),
    }
    page.now(logs::card(&live.as_ref().map(|live| live.log_problems()).unwrap_or_default()));
    let Some(health) = health else {
        // Without SQL there are no services to show, so the pipeline is all there is.
        add_pipeline(&mut page, &request, listeners);
        return page;
    };
    let recent = html! { span.note { "Worst first. Numbers are of the last five minutes, or since a change." } };
    let alerts = request.site.alerts.as_ref();
    let mut alert_card = alerts.map(|alerts| active::card(&request, alerts)).unwrap_or_default();
    if alerts.is_some_and(|alerts| active::needs_attention(&request, alerts)) {
        page.now(std::mem::take(&mut alert_card));
    }
    page.card("Services", recent, health.clone().services());
    page.when_ready(health.clone().dependencies());
    page.now(alert_card);
    page.begin("grid pairs");
    let new = html! { span.note { "Never seen before, or regressed. " a href=(request.link(exceptions::PATH, &[])) { "All" } } };
    page.card("New exceptions", new, exceptions::news::card(by_whole_minutes(&request), library));
    page.later("Recent deploys", health.deploys());
    page.end();
    page.later("Messages over time", super::messages::by_severity(by_whole_minutes(&request)));
    page
}

/// Returns a copy of the request. If the time range ends now and is at least an hour long, widens it to whole minutes.
///
/// A query's result for each stored file is cached. For the file in which the range begins, that result depends on the
/// exact start, and "the last hour" has a new start at every refresh. After rounding, the start moves only once a
/// minute, so the cached result can be reused.
fn by_whole_minutes(request: &RequestContext) -> RequestContext {
    let mut request = request.clone();
    let range = &mut request.range;
    if range.end == request.now && range.end - range.start >= 60 * MINUTE {
        range.start = minute_of(range.start);
        range.end = minute_of(range.end) + MINUTE;
    }
    request
}

/// Adds the status banner, and the services' incidents and the silent probers if `health` is given. `status` is the state of this server's
/// listener, if the user may see that state.
fn add_state(
    page: &mut Page,
    request: &RequestContext,
    status: Option<Snapshot>,
    listeners: fleet::PendingStatus,
    health: Option<&Health>,
) {
    // A server without a listener receives no messages and so cannot lose any. Give it a healthy status, so that the
    // banner depends only on the other listeners.
    let status = status.unwrap_or_else(|| Snapshot { ok: true, ..Snapshot::default() });
    let is_allowed = !request.rights.is_restricted();
    let banner = is_allowed.then(|| state::Banner::read(request.clone(), status, listeners).boxed().shared());
    // The banner appears at one of two places. If the pipeline itself has a problem, the banner comes first and waits
    // for no query, because that problem may be why services look silent. Otherwise it follows the incidents.
    if let Some(banner) = banner.clone() {
        page.when_ready(banner.map(|banner| html! { @if banner.is_urgent() { (banner.show(true)) } }));
    }
    if let Some(health) = health {
        page.when_ready(health.clone().incidents(None));
    }
    if let Some(banner) = banner {
        let others = health.map(|health| (health.clone(), Silence::new(request)));
        if let Some((_, silence)) = &others {
            page.when_ready(silence.clone().notice());
        }
        page.when_ready(async move {
            let banner = banner.await;
            match others {
                _ if banner.is_urgent() => html! {},
                Some((health, silence)) => banner.show(health.is_well().await && silence.is_none().await),
                None => banner.show(true),
            }
        });
    }
    if request.site.live.is_none() || request.rights.is_restricted() {
        page.now(html! { p.note {
            @if request.site.live.is_none() { "This server reads " code { (request.site.warehouse) } " and does not receive messages. " }
            @if request.path != PIPELINE { a href=(request.link(PIPELINE, &[])) { "Pipeline" } }
        } });
    }
}

async fn pipeline(request: RequestContext) -> Page {
    let mut page = request.page("Pipeline");
    page.refresh(PIPELINE_REFRESH_SECONDS);
    let live = request.site.live.clone().filter(|_| !request.rights.is_restricted());
    let listeners = fleet::status(&request);
    add_state(&mut page, &request, live.as_ref().map(|live| live.snapshot()), listeners.clone(), None);
    page.now(logs::card(&live.as_ref().map(|live| live.log_problems()).unwrap_or_default()));
    add_pipeline(&mut page, &request, listeners);
    page
}

/// Adds the Pipeline page's cards, as far as this server has the data and the user may see it.
fn add_pipeline(page: &mut Page, request: &RequestContext, listeners: fleet::PendingStatus) {
    let live = request.site.live.clone().filter(|_| !request.rights.is_restricted());
    if let Some(live) = &live {
        page.now(ledger::card(request, &live.snapshot()));
    }
    if !request.rights.is_restricted() {
        page.when_ready(fleet::card(request.clone(), listeners));
        if let Some(pool) = request.site.pool.clone() {
            page.when_ready(async move { servers::card(&pool.servers().await) });
        }
    }
    if request.site.pool.is_some() {
        page.begin("grid");
        page.later("By type", rates::by(request.clone(), "type"));
        page.later("By logger", rates::by(request.clone(), "logger"));
        page.end();
        page.now(html! { p.note { a href=(request.link(volume::PATH, &[])) { "Which loggers and patterns take the most bytes" } } });
    }
    page.begin("grid three");
    if request.site.pool.is_some() {
        page.later("By table", rates::by_table(request.clone()));
    }
    if let Some(live) = &live {
        let status = live.snapshot();
        page.now(places::sinks(&status));
        page.now(places::journal(request, &status));
    }
    page.end();
    if !request.rights.is_restricted() {
        let site = &request.site;
        let now = chrono::Utc::now().timestamp_micros();
        page.now(warehouse::card(&site.warehouse_status.borrow(), &site.merge_status.borrow(), now));
    }
    if let Some(live) = &request.site.live {
        page.now(places::senders(request, live.sender_rows()));
    }
    if let Some(live) = &live {
        page.now(rejected::card(&live.snapshot().rejections));
        page.now(logs::plans(&live.log_plans()));
    }
}
