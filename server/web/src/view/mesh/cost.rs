//! The card of what the mesh's probers (the processes that send probes) cost: each prober's CPU, memory, packets, bytes
//! and rows, and how often the host was too busy to measure.
use super::queries::{self, PROBERS_MAX};
use crate::part::block;
use crate::part::table::Table;
use crate::query::ViewError;
use crate::request::RequestContext;
use maud::{Html, html};

pub(super) async fn part(request: RequestContext) -> Result<Html, ViewError> {
    let rows = request.query(&queries::traffic(&request)).await?;
    if rows.is_empty() {
        return Ok(block::empty("No prober has reported in this time range.", ""));
    }
    let usage = request.query(&queries::usage(&request)).await?;
    Ok(html! {
        @if !usage.is_empty() {
            p.note { "CPU and memory of the whole process, which under " code { "metlog up" } " includes the listener." }
            (Table::new(&usage, "CPU and memory of each prober").show())
        }
        p.note { "Probe traffic includes packet headers. At most the " (PROBERS_MAX) " busiest probers are listed." }
        (Table::new(&rows, "Traffic of each prober").show())
    })
}
