//! The card with charts of well-known metrics of a service's runtime and hosts, such as CPU, memory and garbage
//! collection. `standards` lists these metrics, and `read` finds those that the service has sent.
mod read;
mod standards;

use super::offer;
use super::service::Service;
use crate::part::chart_kinds::{self, Look};
use crate::part::save::described;
use crate::part::style::Style;
use crate::query::ViewError;
use crate::view::reports::threshold::{SUGGEST, Suggestion};
use futures::future::try_join_all;
use maud::{Html, html};
use metlog_reports::chart::Description;
use read::Found;

/// Renders a chart for each standard metric that the service has.
pub(super) async fn charts(service: Service) -> Result<Html, ViewError> {
    let each = Vec::from_iter(read::all(&service).await?.into_iter().map(|found| chart(&service, found)));
    let drawn = try_join_all(each).await?;
    Ok(html! { @if !drawn.is_empty() { div.grid.three { @for one in drawn { (one) } } } })
}

async fn chart(service: &Service, Found { standard, keys }: Found) -> Result<Html, ViewError> {
    let request = &service.request;
    let look = Look { style: Style::default().or_unit(standard.unit), ..Look::default() };
    let drawn = chart_kinds::draw(request, &Description::from_keys(&keys)?, &look).await?;
    // Prepare the link "Alert on this". `trouble` is the multiple of the usual value at which the alert should fire,
    // and is below 1 if low values are bad.
    let comparison = if standard.trouble < 1.0 { "<" } else { ">" };
    // A ratio never exceeds 1, so cap the suggested threshold below that.
    let suggestion = Suggestion { factor: standard.trouble, min: None, max: (standard.unit == "ratio").then_some(0.9) };
    let suggestion = suggestion.to_json();
    let fields = described::fields(&keys, &format!("{}: {}", service.name, standard.title));
    let mut panel = described::borrowed(&fields);
    panel.push(("chart.unit", standard.unit));
    let mut alert = panel.clone();
    alert.extend([("alert.comparison", comparison), (SUGGEST, suggestion.as_str())]);
    let links = offer::links(request, &panel, &alert);
    Ok(html! { div { h3 { (standard.title) } (drawn) (links) } })
}
