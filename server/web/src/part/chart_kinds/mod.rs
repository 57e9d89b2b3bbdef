//! The controls of a described chart, and a file that draws each kind, wherever it is shown.
//!
//! [`metlog_reports::chart`] has the description and its queries.
pub(crate) mod controls;
mod funnel;
mod grouped;
mod groups;
pub(crate) mod metric;
mod retention;
mod scraped;

use crate::part::save::described::with_its_range;
use crate::part::style::Style;
use crate::part::table::Table;
use crate::query::ViewError;
use crate::request::RequestContext;
use maud::Markup;
use metlog_reports::chart::{Description, Kind};

const ONLY_STORED: &str = "Only stored spans count, not those that sampling dropped.";

/// Draws a chart for the time range, with the reader's permissions. `style` is that of its report.
pub(crate) async fn draw(request: &RequestContext, chart: &Description, style: &Style) -> Result<Markup, ViewError> {
    let period = request.range.end - request.range.start;
    let request = &with_its_range(request, chart);
    match &chart.kind {
        Kind::Grouped(chart) => grouped::draw(request, chart, style, period).await,
        Kind::Funnel(chart) => funnel::draw(request, chart).await,
        Kind::Retention(chart) => retention::draw(request, chart).await,
        Kind::Metric(chart) => metric::draw(request, chart, style).await,
        Kind::Scraped(metric) => scraped::draw(request, metric, &chart.statement(), style).await,
        Kind::List(_) | Kind::Exceptions(_) | Kind::Incidents(_) => {
            let rows = request.run(&chart.statement().over(&request.range)).await?;
            Ok(Table::new(&rows, chart.title()).show())
        }
    }
}
