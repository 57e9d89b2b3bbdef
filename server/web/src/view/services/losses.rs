//! The card that counts a service's data that was lost before reaching the listener.
mod read;

use super::one::Data;
use super::service::Service;
use crate::part::measure::{Measure, Unit};
use crate::query::ViewError;
use futures::try_join;
use maud::{Markup, html};
use metlog_model::window::LOSS_COUNTERS;
use metlog_reports::number::{grouped, rounded};

/// The title and the note of each of [`LOSS_COUNTERS`].
const TILES: [(&str, &str); 2] =
    [("lost datagrams", "sent, but never received"), ("dropped by the client", "messages and values")];

pub(super) async fn card(data: Data) -> Result<Markup, ViewError> {
    let service = &data.service;
    let (totals, senders) = try_join!(data.metrics("counter"), known_senders(service))?;
    if !LOSS_COUNTERS.iter().any(|name| totals.contains_key(*name)) && senders.is_none() {
        return Ok(html! {});
    }
    let measures = LOSS_COUNTERS.map(|name| {
        // A datagram that arrives after it was counted as lost is subtracted again, possibly in the next period. That
        // period's count can then be negative, so show at least 0.
        let values = totals.get(name).copied().unwrap_or_default().map(|period| Some(period.count.max(0.0)));
        Measure { unit: Unit::Count, values, links: service.metric_links("counter", name) }
    });
    Ok(html! {
        div.tiles { @for (measure, (title, note)) in measures.iter().zip(TILES) { (measure.tile(title, html! { (note) })) } }
        (senders.unwrap_or_default())
    })
}

/// Renders the share of datagrams that the service's senders have lost, if a running listener knows any such senders.
async fn known_senders(service: &Service) -> Result<Option<Markup>, ViewError> {
    let request = &service.request;
    let read::Datagrams { senders, received, lost } = read::datagrams(service).await?;
    let sent = received + lost;
    let report = request.link("/reports/loss-by-sender", &[("service", &service.name)]);
    let share = format!("{} % of {}", rounded(100.0 * lost as f64 / sent.max(1) as f64), grouped(sent));
    let note = html! { p.note { "Datagrams lost since each sender started: " a href=(report) { (share) } "." } };
    Ok((senders > 0).then_some(note))
}
