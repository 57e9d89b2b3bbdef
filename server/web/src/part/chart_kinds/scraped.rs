//! Draws a scraped metric over time.
use crate::part::block;
use crate::part::chart::{Chart, Links};
use crate::part::pivot::{Missing, Pivot};
use crate::part::style::{Style, promql_label};
use crate::query::ViewError;
use crate::request::RequestContext;
use maud::{Markup, html};
use metlog_model::time::SECOND;
use metlog_reports::chart::Scraped;
use metlog_reports::parameter::bucket_seconds;
use metlog_reports::statement::Statement;

pub(super) async fn draw(
    request: &RequestContext,
    metric: &Scraped,
    statement: &Statement,
    style: &Style,
) -> Result<Markup, ViewError> {
    let rows = request.run(&statement.over(&request.range)).await?;
    let bucket_seconds = bucket_seconds(&request.range);
    let pivot =
        Pivot { time: "time", name: Some("series"), values: vec!["value"], bucket_seconds, missing: Missing::Gap };
    let unit = style.or_unit(metric.unit()).unit;
    let mut chart = Chart { caption: metric.title(), unit, ..pivot.chart(&rows, &request.range)? };
    let is_alone = chart.series.len() == 1;
    for series in &mut chart.series {
        let own = metric.by.as_ref().and_then(|by| promql_label(&series.name, by));
        let own = own.unwrap_or_else(|| if is_alone { metric.title() } else { "(none)".to_owned() });
        series.name = style.name(&own, |label| promql_label(&series.name, label));
    }
    let all = request.link_with_range("/explore", &[statement.pair()]);
    let links = Links { bucket: bucket_seconds * SECOND, all, series: Vec::new() };
    Ok(html! {
        (block::notes(&rows))
        (chart.show_marked(chart.series.len(), &links, None, &style.levels()))
        @if metric.is_estimate() { p.note { "These are estimates from the samples, as in Prometheus." } }
    })
}
