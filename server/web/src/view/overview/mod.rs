//! The overview: overall health, incoming data, and where every message is.
//!
//! `state` is the one-word status and its reasons, `ledger` the flow, `fleet` all listeners,
//! `rates` the incoming data, `places` the sinks,
//! journal and senders, and `first` what an empty installation shows.
mod first;
mod fleet;
mod ledger;
mod logs;
mod places;
mod rates;
mod state;
mod warehouse;

use crate::cell::time;
use crate::part::block;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use crate::view::route::Route;
use axum::http::HeaderMap;
use maud::html;

/// Its path for users who land on their service instead.
pub(super) const PATH: &str = "/overview";

/// The path of the rejected input sample.
const REJECTED: &str = "/overview/rejected";

/// The view's refresh interval.
const REFRESH_SECONDS: u32 = 5;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/", home), Route::get(PATH, show), Route::get(REJECTED, rejected)]
}

async fn home(request: RequestContext, headers: HeaderMap) -> Page {
    match super::services::home_page(&request) {
        Some(page) => page,
        None => show(request, headers).await,
    }
}

async fn show(request: RequestContext, headers: HeaderMap) -> Page {
    let mut page = request.page("Overview");
    // Counts across all loggers are shown only to users who may see all loggers.
    let live = request.site.live.clone().filter(|_| !request.rights.is_restricted());
    let status = live.as_ref().map(|live| live.snapshot());
    let is_empty = status.as_ref().is_some_and(first::is_needed);
    if is_empty {
        page.script("first.js")
    } else {
        page.refresh(REFRESH_SECONDS)
    }
    let listeners = fleet::status(&request);
    if let Some(status) = status {
        page.when_ready(state::banner(request.clone(), status.clone(), listeners.clone()));
        if let Some(alerts) = &request.site.alerts {
            page.now(super::alerts::active::card(&request, alerts));
        }
        if is_empty {
            page.now(first::card(&request, &headers, &status));
        }
        page.now(ledger::card(&request, &status));
        page.now(logs::card(&live.as_ref().map(|live| live.log_problems()).unwrap_or_default()));
    } else if request.site.live.is_none() {
        page.now(html! { p.note { "This server reads " code { (request.site.warehouse) } " and does not receive messages." } });
        if let Some(alerts) = request.site.alerts.as_ref().filter(|_| !request.rights.is_restricted()) {
            page.now(super::alerts::active::card(&request, alerts));
        }
    }
    if !request.rights.is_restricted() {
        page.when_ready(fleet::card(request.clone(), listeners));
    }
    if request.site.pool.is_some() {
        rates::cards(&mut page, &request);
    }
    page.begin("grid three");
    if request.site.pool.is_some() {
        rates::tables(&mut page, &request);
    }
    if let Some(live) = &live {
        let status = live.snapshot();
        page.now(places::sinks(&status));
        page.now(places::journal(&request, &status));
    }
    page.end();
    if !request.rights.is_restricted() {
        let watch = &request.site.watch;
        let now = chrono::Utc::now().timestamp_micros();
        page.now(warehouse::card(&watch.warehouse().borrow(), &watch.merging(), now));
    }
    if let Some(live) = &request.site.live {
        page.now(places::senders(&request, live.sender_rows()));
    }
    page
}

/// A sample of refused input, for tracking down a sender's mistake.
async fn rejected(request: RequestContext) -> Page {
    let mut page = request.page("Rejected input");
    let Some(live) = request.site.live.as_ref().filter(|_| !request.rights.is_restricted()) else {
        page.now(block::empty(
            "Nothing to show here.",
            "Rejected input is only available on a server that receives messages, and requires access to all loggers.",
        ));
        return page;
    };
    let reasons = live.snapshot().ledger.rejected_by_reason;
    let sample = live.rejected();
    page.now(html! {
        p.note { "Invalid input is rejected and counted by reason. The most recent inputs are sampled here, up to 256 bytes each." }
        section.card {
            div.card-head { h2 { "By reason, all time" } }
            @if reasons.is_empty() { (block::empty("Nothing was rejected.", "")) } @else {
                table.data { thead { tr { th scope="col" { "reason" } th.n scope="col" { "messages" } } }
                    tbody { @for (reason, count) in &reasons { tr { td { code { (visible(reason)) } } td.n { (metlog_reports::number::grouped(*count)) } } } } }
            }
        }
        section.card {
            div.card-head { h2 { "Sample, newest first" } }
            // As at /api/rejected: raw input may hold anything.
            @if !request.rights.is_admin() { (block::empty("Only admins can see the sample.", "")) }
            @else if sample.is_empty() { (block::empty("No samples yet.", "The sample is cleared when the server restarts.")) } @else {
                div.scroll tabindex="0" role="region" aria-label="Sample of rejected input" { table.data {
                    thead { tr { th scope="col" { "received" } th scope="col" { "reason" } th scope="col" { "from" } th scope="col" { "first bytes" } } }
                    tbody { @for row in &sample { tr {
                        td.t { (time(row.received_at)) }
                        td { code { (visible(&row.reason)) } }
                        td { (visible(&row.source)) }
                        td.mono { (visible(&row.text)) }
                    } } }
                } }
            }
        }
    });
    page
}
