//! The card that lists every listener of the warehouse with its ledger, and the sum of the ledgers. A ledger is a
//! listener's count of the messages that it has received, stored and lost.
use crate::cell::time;
use crate::part::scroll::ScrollTable;
use crate::request::RequestContext;
use crate::text::visible;
use futures::future::{BoxFuture, FutureExt, Shared};
use maud::{Html, html};
use metlog_model::fleet::{self, FleetStatus, ListenerRow, State};
use metlog_model::status::Ledger;
use metlog_reports::number::{counted, grouped, span};
use std::cmp::Reverse;

/// The most listeners in the table. Listeners that need attention come first.
const LISTENERS_MAX: usize = 100;
/// The most warnings above the table.
const WARNINGS_MAX: usize = 10;

/// A shared future for the state of all listeners. The listeners are asked only once, when a part of the page first
/// awaits the future.
pub(super) type PendingStatus = Shared<BoxFuture<'static, FleetStatus>>;

/// Returns the future for the listeners' state, which lists no listeners if this server is not set up to ask other
/// listeners.
pub(super) fn status(request: &RequestContext) -> PendingStatus {
    let pool = request.site.pool.clone();
    let status = async move {
        let Some(peers) = pool.as_ref().and_then(|pool| pool.peers()) else { return FleetStatus::default() };
        peers.status().await.unwrap_or_else(|error| FleetStatus::new(Vec::new(), Some(error.to_string())))
    };
    status.boxed().shared()
}

/// Renders the card, or nothing if this server's own listener is the only one.
pub(super) async fn card(request: RequestContext, status: PendingStatus) -> Html {
    let status = status.await;
    let has_peers = status.listeners.len() > usize::from(request.site.live.is_some());
    html! { @if has_peers || status.error.is_some() { (table(&request, status)) } }
}

fn table(request: &RequestContext, mut status: FleetStatus) -> Html {
    let warnings = status.warnings();
    status.listeners.sort_by_cached_key(|row| (Reverse(row.warning().is_some()), row.state != State::Up));
    let all = request.link("/explore", &[("sql", super::links::LISTENERS)]);
    html! {
        section.card #listeners {
            div.card-head { h2 { "Listeners" } a.note href=(all) { (counted(status.listeners.len() as u64, "listener")) " in SQL" } }
            @for warning in warnings.iter().take(WARNINGS_MAX) { p { span.badge.warn { "attention" } " " (visible(warning)) } }
            @let table = ScrollTable::new("Listeners and their ledgers", "data")
                .texts(["listener", "state", "version", "last contact"]).numbers(["lag"]);
            (table.numbers(fleet::COUNTS.map(|(name, _)| name.replace('_', " "))).show(html! {
                @for row in status.listeners.iter().take(LISTENERS_MAX) { tr {
                    td { (visible(&row.name)) }
                    td { span class=(badge(row)) { (row.state.name()) } }
                    td { (visible(&row.report.version)) }
                    td.t { (time(row.last_contact)) }
                    td.n { (if row.report.lag_seconds > 0.0 { span(row.report.lag_seconds) } else { "none".to_owned() }) }
                    (counts(&row.report.ledger))
                } }
                tr { td colspan="5" { strong { "total" } } (counts(&status.total)) }
            }))
        }
    }
}

fn badge(row: &ListenerRow) -> &'static str {
    match row.state {
        State::Up => "badge good",
        _ if row.warning().is_some() => "badge bad",
        _ => "badge",
    }
}

fn counts(ledger: &Ledger) -> Html {
    html! { @for (_, count) in fleet::COUNTS { td.n { (grouped(count(ledger))) } } }
}
