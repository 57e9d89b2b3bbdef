//! The card that lists the servers taking part in distributed queries, with each server's share of the work.
use crate::part::block;
use crate::part::scroll::ScrollTable;
use crate::text::visible;
use maud::{Html, html};
use metlog_model::fleet::{ServerRow, ServersStatus};
use metlog_reports::number::{bytes, grouped};

/// The most warnings above the table.
const WARNINGS_MAX: usize = 10;

/// Renders the card, or nothing if queries are not distributed.
pub(super) fn card(status: &ServersStatus) -> Html {
    if status.servers.is_empty() {
        return html! {};
    }
    let body = html! {
        @for warning in status.warnings().iter().take(WARNINGS_MAX) {
            p { span.badge.warn { "attention" } " " (visible(warning)) }
        }
        @let table = ScrollTable::new("Servers and their work", "data")
            .texts(["server", "address", "state", "version"])
            .numbers(["coordinated", "assisted", "objects", "read", "share"]);
        (table.show(html! { @for server in &status.servers { (row(server, status.share(server))) } }))
    };
    block::card("servers", "Servers", "Distributed queries since each server started", body)
}

fn row(server: &ServerRow, share: f64) -> Html {
    let work = &server.work;
    html! {
        tr {
            td { (visible(&server.name)) }
            td { (visible(&server.address)) }
            td { span class=(if server.problem.is_none() { "badge good" } else { "badge bad" }) { (server.state()) } }
            td { (visible(&server.version)) }
            @for count in [work.coordinated, work.assisted, work.objects] { td.n { (grouped(count)) } }
            td.n { (bytes(work.bytes)) }
            td.n { (format!("{share:.0}%")) }
        }
    }
}
