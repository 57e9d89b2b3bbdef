//! What a service's clients lost before the listener received it.
use super::service::Service;
use crate::number::{grouped, rounded};
use crate::part::block;
use crate::query::ViewError;
use maud::{Markup, html};
use metlog_schemas::sql::string;

pub(super) async fn card(service: Service) -> Result<Markup, ViewError> {
    let request = &service.request;
    let sql = format!("select count(*), sum(datagrams), sum(lost), sum(dropped) from senders where logger = {}", string(&service.name));
    let rows = match request.query(&sql).await {
        Err(error) if request.site.live.is_none() && !error.is_temporary => {
            return Ok(block::empty("Losses are not known here.", "They are counted by the servers that receive messages."));
        }
        rows => rows?,
    };
    let row = rows.iter().next().unwrap_or_default();
    let [senders, received, lost, dropped] = [0, 1, 2, 3].map(|at| row.get(at).and_then(|cell| cell.number()).unwrap_or_default());
    if senders == 0.0 {
        return Ok(block::empty("No senders with sequence numbers.", "Losses are counted for metlog's client libraries, but not for plain statsd or JSON."));
    }
    let report = request.link("/reports/loss-by-sender", &[("service", &service.name)]);
    let tiles = [
        ("lost datagrams", lost, format!("{} % of those sent", rounded(100.0 * lost / (lost + received).max(1.0)))),
        ("dropped by the client", dropped, "messages and values".to_owned()),
        ("senders", senders, format!("{} datagrams received", grouped(received as u64))),
    ];
    Ok(html! {
        div.tiles { @for (title, count, note) in tiles {
            div.measure { span.note { (title) } strong { a href=(report) { (grouped(count as u64)) } } span.note { (note) } }
        } }
        p.note { "Counted since each sender started, whatever the time range." }
    })
}
