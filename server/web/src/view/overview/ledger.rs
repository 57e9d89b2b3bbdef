//! Draws the ledger (the listener's counts of what became of each message) as a flow from created to stored messages.
//! Each loss appears at the stage where it happens, with a link to details.
use super::REJECTED;
use super::links::SENDERS_WITH_LOSSES;
use crate::live::Snapshot;
use crate::part::block;
use crate::part::flow::{Loss, Stage, flow};
use crate::request::RequestContext;
use maud::{Html, html};
use metlog_model::losses::{Kind, causes_of_drops};
use metlog_reports::number::counted;

/// Renders the card "Where every message is".
pub(super) fn card(request: &RequestContext, status: &Snapshot) -> Html {
    let ledger = &status.ledger;
    let senders = || request.link("/explore", &[("sql", SENDERS_WITH_LOSSES)]);
    let loss = |name, count, unit, meaning, link: String| Loss { name, count, unit, meaning, link, is_wait: false };
    // Messages that leave the flow without being lost, because they are waiting or were filtered out on purpose.
    let wait = |name, count, meaning, link| Loss { is_wait: true, ..loss(name, count, "messages", meaning, link) };
    let accepted = ledger.received.saturating_sub(ledger.rejected + ledger.filtered + ledger.dropped);
    let uncounted = [Kind::Lost, Kind::DroppedByKernel, Kind::Unknown, Kind::Restarts];
    let has_all_arrived = !uncounted.iter().any(|kind| kind.has_happened(ledger));
    let stages = [
        Stage {
            name: "Created",
            // The number of messages in a datagram that never arrived is unknown, so show a total only if every
            // datagram arrived.
            count: has_all_arrived.then_some(ledger.received + ledger.dropped_by_clients),
            meaning: "as reported by clients",
            losses: vec![
                loss("dropped by clients", ledger.dropped_by_clients, "messages", "never sent", senders()),
                loss("lost in transit", ledger.lost, "datagrams", "never reached the socket", senders()),
                loss(
                    "dropped by the kernel",
                    ledger.dropped_by_kernel,
                    "datagrams",
                    "a receive buffer was full",
                    "#ledger".to_owned(),
                ),
                Loss {
                    unit: "datagrams",
                    ..wait("unknown", ledger.unknown, "lost, or received by another listener", senders())
                },
            ],
        },
        Stage {
            name: "Received",
            count: Some(ledger.received),
            meaning: "messages and statsd values",
            losses: vec![
                loss(
                    "rejected",
                    ledger.rejected,
                    "messages",
                    "invalid, not allowed, or beyond a limit",
                    request.link(REJECTED, &[]),
                ),
                wait(
                    "filtered",
                    ledger.filtered,
                    "left out by rules; not lost",
                    request.link(super::volume::PATH, &[]),
                ),
                loss("dropped", ledger.dropped, "messages", "no space in the journal", "#journal".to_owned()),
            ],
        },
        Stage {
            name: "Journaled",
            count: Some(accepted),
            meaning: "safe on disk, visible to SQL",
            losses: vec![
                wait("held", ledger.held, "waiting to be stored; not lost", "#sinks".to_owned()),
                loss(
                    "set aside",
                    ledger.set_aside,
                    "messages",
                    "corrupt, or refused by the store: see `set_aside` in the data directory",
                    "#sinks".to_owned(),
                ),
            ],
        },
        Stage {
            name: "Stored",
            count: Some(ledger.stored),
            meaning: "in the warehouse, acknowledged",
            losses: Vec::new(),
        },
    ];
    let body = html! {
        (flow(&stages))
        @if let Some(causes) = causes_of_drops(ledger) {
            p.note { "Dropped by clients: " (causes) }
        }
        @for (address, count) in &status.kernel_drops {
            p.note { "Dropped by the kernel at " code { (address) } " since the server started: " (counted(*count, "datagram")) }
        }
    };
    block::card("ledger", "Where every message is", "since the data directory was created", body)
}
