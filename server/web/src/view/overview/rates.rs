//! The Pipeline page's cards that count incoming data by table, type and logger.
mod read;

use crate::cell::to_the_second;
use crate::part::bars::track;
use crate::part::block;
use crate::part::chart::Series;
use crate::part::pivot::{Missing, Pivot};
use crate::part::scroll::ScrollTable;
use crate::part::spark;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_read::filter::{Operator, term};
use metlog_reports::number::{grouped, rate};

/// The number of buckets that a sparkline aims for.
const SPARK_BUCKETS: i64 = 30;

/// The most types or loggers that a card lists.
const LISTED_MAX: usize = 12;

/// Renders the number of messages for each value of a column, with a trend.
pub(super) async fn by(request: RequestContext, column: &'static str) -> Result<Html, ViewError> {
    let bucket = request.range.bucket_seconds(SPARK_BUCKETS);
    let rows = read::by_column(&request, column, bucket).await?;
    let pivot =
        Pivot { time: "at", name: Some("what"), values: vec!["n"], bucket_seconds: bucket, missing: Missing::Zero };
    let chart = pivot.chart_for(&rows, &request)?;
    let found = chart.series;
    let total = found.len();
    let most: f64 = found.first().map_or(1.0, |largest| largest.values.iter().flatten().sum());
    let seconds = ((request.range.end - request.range.start) as f64 / 1e6).max(1.0);
    if found.is_empty() {
        return Ok(block::empty("No messages in this time range.", ""));
    }
    Ok(html! {
        @let table = ScrollTable::new(format!("Messages by {column}"), "bars").texts([column])
            .numbers(["messages", "avg/s"]).cells(html! { th.course scope="col" { "trend" } });
        (table.show(html! { @for Series { name, values } in found.into_iter().take(LISTED_MAX) { tr {
            @let counts = Vec::from_iter(values.into_iter().flatten());
            @let sum: f64 = counts.iter().sum();
            th scope="row" { a href=(request.link("/messages", &[("filter", &term(column, Operator::Equal, &name))])) { (visible(if name.is_empty() { "(empty)" } else { &name })) } (track(sum / most)) }
            td.n { (grouped(sum as u64)) }
            td.n { (rate(sum / seconds)) }
            td.course { (spark::until_now(&chart.times, &counts, &format!("{name} over time"))) }
        } } }))
        @if total > LISTED_MAX { p.note { (total - LISTED_MAX) " more" } }
    })
}

pub(super) async fn by_table(request: RequestContext) -> Result<Html, ViewError> {
    let rows = read::by_table(&request).await?;
    let seconds = ((request.range.end - request.range.start) as f64 / 1e6).max(1.0);
    let table = ScrollTable::new("Rows by table", "bars").texts(["table"]).numbers(["rows", "avg/s"]).texts(["newest"]);
    Ok(table.show(html! { @for row in &rows { tr {
        th scope="row" { a href=(request.link("/explore", &[("sql", &row.newest_sql())])) { (row.what) } }
        td.n { (grouped(row.n)) }
        td.n { (rate(row.n as f64 / seconds)) }
        // Whole seconds suffice to show whether anything is arriving.
        td.t { @match row.newest { Some(at) => { (to_the_second(at)) } None => { span.null { "none" } } } }
    } } }))
}
