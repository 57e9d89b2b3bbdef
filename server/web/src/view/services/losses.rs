//! The card that counts a service's data that was lost before reaching the listener.
use super::one::Data;
use crate::part::measure::{Measure, Unit};
use crate::query::ViewError;
use maud::{Html, html};
use metlog_model::window::LOSS_COUNTERS;

/// The title and the note of each of [`LOSS_COUNTERS`].
const TILES: [(&str, &str); 2] =
    [("lost datagrams", "sent, but never received"), ("dropped by the client", "messages and values")];

pub(super) async fn card(data: Data) -> Result<Html, ViewError> {
    let service = &data.service;
    let totals = data.metrics("counter").await?;
    if !LOSS_COUNTERS.iter().any(|name| totals.contains_key(*name)) {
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
        p.note { a href=(service.request.link("/reports/loss-by-sender", &[("service", &service.name)])) { "By sender" } }
    })
}
