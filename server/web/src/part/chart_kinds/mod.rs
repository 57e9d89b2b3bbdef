//! Draws *described charts*, which are defined by keys such as `kind=funnel` and `by=service` instead of by SQL.
//!
//! Each kind that is more than a plain table has a file here, and `controls` has the form for the keys.
//!
//! [`metlog_reports::chart`] parses the description and writes the queries. Charts of measures (such as a count of log
//! messages) and of metrics are read into a `ChartTable`, which `drawing` renders. Their downloads use that table too,
//! unless one query already gives the rows. The other kinds use their query results directly.
pub(crate) mod controls;
mod drawing;
mod funnel;
mod grouped;
mod groups;
mod heat_map;
mod histogram;
mod metric;
mod points;
mod retention;
mod table;

pub(crate) use drawing::{Form, Look};
pub(crate) use metric::columns;

use crate::part::save::described::{prepared, with_its_range};
use crate::part::table::Table;
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use maud::Html;
use metlog_reports::chart::{Description, Grouped, Kind};
use metlog_reports::statement::Prepared;

const ONLY_STORED: &str = "Only stored spans count, not those that sampling dropped.";

/// Draws a chart for the request's time range, with the user's permissions.
pub(crate) async fn draw(request: &RequestContext, chart: &Description, look: &Look) -> Result<Html, ViewError> {
    let shift = chart.shift(&request.range, request.calendar(), request.now)?;
    let request = &with_its_range(request, chart);
    match &chart.kind {
        _ if chart.is_heat_map() => heat_map::draw(request, chart, &look.style).await,
        Kind::Grouped(it) => grouped::draw(groups::Reader { request, chart: it, shift }, &chart.keys, look).await,
        Kind::Histogram(it) => histogram::draw(request, chart, it, &look.style.or_unit(&it.unit).unit).await,
        Kind::Funnel(funnel) => funnel::Drawing { request, chart, funnel, shift }.draw().await,
        Kind::Retention(retention) => retention::draw(request, retention).await,
        Kind::Metric(metric) => metric::draw(metric::Reader { request, chart, metric, shift }, look).await,
        Kind::Scraped(it) => metric::draw(metric::Reader { request, chart, metric: &it.metric, shift }, look).await,
        Kind::List(_) => crate::part::messages::saved(request, &chart.keys).await,
        Kind::Exceptions(_) | Kind::Incidents(_) => {
            let rows = request.run(&prepared(request, chart)).await?;
            Ok(Table::new(&rows, chart.title()).show())
        }
    }
}

/// The numbers of a chart, as for a download. Unlike [`draw`], this has every group, not only the top ones.
pub(crate) enum Numbers {
    /// The numbers are the result of this one query, so a download can stream them.
    Query(Box<Prepared>),
    /// The numbers had to be put together in memory.
    Read(ResultSet),
}

pub(crate) async fn numbers(request: &RequestContext, chart: &Description) -> Result<Numbers, ViewError> {
    let shift = chart.shift(&request.range, request.calendar(), request.now)?;
    let request = &with_its_range(request, chart);
    let table = match &chart.kind {
        Kind::Grouped(chart) if chart.by.is_empty() || chart.previous.is_some() || has_times(chart) => {
            groups::Reader { request, chart, shift }.all().await?
        }
        Kind::Metric(_) | Kind::Scraped(_) if chart.is_heat_map() => {
            return heat_map::rows(request, chart).await.map(Numbers::Read);
        }
        Kind::Metric(metric) => metric::all(metric::Reader { request, chart, metric, shift }).await?,
        Kind::Scraped(it) => metric::all(metric::Reader { request, chart, metric: &it.metric, shift }).await?,
        Kind::Funnel(it) if it.previous.is_some() && it.left.is_none() => {
            return funnel::Drawing { request, chart, funnel: it, shift }.compared().await.map(Numbers::Read);
        }
        // The other charts need no empty time buckets filled in and no previous period joined, so the query's rows can
        // be used as they are.
        _ => return Ok(Numbers::Query(prepared(request, chart).into())),
    };
    table.to_rows().map(Numbers::Read)
}

/// Returns true if a measure is a time. The query returns such a measure as microseconds, which only `ChartTable`
/// converts to a timestamp.
fn has_times(chart: &Grouped) -> bool {
    chart.columns().iter().any(|column| column.is_time)
}

/// Reads the [`numbers`] of a chart into memory.
pub(crate) async fn rows(request: &RequestContext, chart: &Description) -> Result<ResultSet, ViewError> {
    match numbers(request, chart).await? {
        Numbers::Query(prepared) => request.run(&prepared).await,
        Numbers::Read(rows) => Ok(rows),
    }
}
