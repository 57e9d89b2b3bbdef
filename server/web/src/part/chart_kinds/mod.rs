//! The controls of a described chart, and a file that draws each kind, wherever it is shown.
//!
//! [`metlog_reports::chart`] has the description and its queries. Measures and metrics are read into a `table`, from
//! which `drawing` and their files are made. The table of any other kind is the result of its one query.
pub(crate) mod controls;
mod drawing;
mod funnel;
mod grouped;
mod groups;
mod histogram;
mod metric;
mod retention;
mod scraped;
mod table;

pub(crate) use drawing::{Form, Look};

use crate::part::save::described::{prepared, with_its_range};
use crate::part::table::Table;
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use maud::Markup;
use metlog_reports::chart::{Description, Grouped, Kind};
use metlog_reports::statement::Prepared;

const ONLY_STORED: &str = "Only stored spans count, not those that sampling dropped.";

/// Draws a chart for the time range, with the reader's permissions.
pub(crate) async fn draw(request: &RequestContext, chart: &Description, look: &Look) -> Result<Markup, ViewError> {
    let shift = request.shift();
    let request = &with_its_range(request, chart);
    match &chart.kind {
        Kind::Grouped(grouped) => grouped::draw(request, grouped, &chart.keys, look, shift).await,
        Kind::Histogram(it) => histogram::draw(request, chart, it, &look.style.or_unit(&it.unit).unit).await,
        Kind::Funnel(funnel) => funnel::draw(request, chart, funnel, shift).await,
        Kind::Retention(retention) => retention::draw(request, retention).await,
        Kind::Metric(metric) => metric::draw(request, metric, look, shift).await,
        Kind::Scraped(metric) => scraped::draw(request, chart, metric, look, shift).await,
        Kind::List(_) | Kind::Exceptions(_) | Kind::Incidents(_) => {
            let rows = request.run(&prepared(request, chart)).await?;
            Ok(Table::new(&rows, chart.title()).show())
        }
    }
}

/// The numbers that [`draw`] shows, with every group.
pub(crate) enum Numbers {
    /// They are the result of one query, which a file can stream.
    Query(Box<Prepared>),
    Read(ResultSet),
}

pub(crate) async fn numbers(request: &RequestContext, chart: &Description) -> Result<Numbers, ViewError> {
    let shift = request.shift();
    let request = &with_its_range(request, chart);
    let table = match &chart.kind {
        Kind::Grouped(chart) if chart.by.is_empty() || chart.has_previous || has_times(chart) => {
            groups::Reader { request, chart, shift }.all().await?
        }
        Kind::Metric(metric) => metric::all(request, metric, shift).await?,
        Kind::Scraped(metric) if metric.has_previous || metric.is_of_range() => {
            scraped::read(request, chart, metric, shift).await?.0
        }
        Kind::Funnel(it) if it.has_previous && it.left.is_none() => {
            return funnel::compared(request, chart, it, shift).await.map(Numbers::Read);
        }
        // Without empty buckets to fill or periods to join, a table would only hold the rows in memory.
        _ => return Ok(Numbers::Query(prepared(request, chart).into())),
    };
    table.to_rows().map(Numbers::Read)
}

/// True if a measure is a time. The chart's query gives its microseconds, and only the table makes a time of them.
fn has_times(chart: &Grouped) -> bool {
    chart.columns().iter().any(|column| column.is_time)
}

/// The [`numbers`] of a chart, in memory.
pub(crate) async fn rows(request: &RequestContext, chart: &Description) -> Result<ResultSet, ViewError> {
    match numbers(request, chart).await? {
        Numbers::Query(prepared) => request.run(&prepared).await,
        Numbers::Read(rows) => Ok(rows),
    }
}
