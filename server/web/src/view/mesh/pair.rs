//! The page for a pair of nodes: probes over time in both directions, individual probes, and both hosts' messages and
//! spans.
mod read;

use super::{PATH, verdicts};
use crate::part::block;
use crate::part::chart::Links;
use crate::part::pivot::{Missing, Pivot};
use crate::part::source::in_explore;
use crate::part::table::Table;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use axum::http::StatusCode;
use maud::{Html, html};
use metlog_model::table::Table::Pings;
use metlog_read::filter::{Operator, term};
use read::{ROWS_MAX, Trend, both};

pub(super) async fn show(request: RequestContext) -> Page {
    let named = |name: &str| request.get(name).map(str::to_owned);
    let (Some(source), Some(target)) = (named("source"), named("target")) else {
        let mut page = request.page("Pair of nodes");
        page.status(StatusCode::BAD_REQUEST);
        page.now(block::empty("Which pair?", "Group the heat map by node, then select a cell."));
        return page;
    };
    let mut page = request.page(format!("{source} and {target}"));
    page.now(links(&request, &source, &target));
    let pair = both(&source, &target);
    page.begin("grid");
    for trend @ (title, ..) in read::TRENDS {
        page.later(title, course(request.clone(), pair.clone(), trend));
    }
    page.end();
    page.later("Verdicts", verdicts::part(request.clone(), Some((source.clone(), target.clone()))));
    page.later("In each direction", directions(request.clone(), pair.clone()));
    page.later("Probes", probes(request.clone(), pair));
    page.begin("grid");
    for (title, sql) in read::host_lists(&request, &source, &target) {
        let asking = request.clone();
        page.later(title, async move { Ok(Table::new(&asking.query(&sql).await?, title).show()) });
    }
    page.end();
    page
}

fn links(request: &RequestContext, source: &str, target: &str) -> Html {
    let messages = |host: &str| request.link("/messages", &[("filter", &term("hostname", Operator::Equal, host))]);
    html! {
        p { a href=(request.link(PATH, &[("by", "node")])) { "← Mesh" } }
        p.actions {
            a.button href=(request.here_with(&[("source", target), ("target", source)])) { "Swap nodes" }
            a.button href=(messages(source)) { "Messages of " (visible(source)) }
            a.button href=(messages(target)) { "Messages of " (visible(target)) }
        }
    }
}

async fn course(request: RequestContext, pair: String, (title, value, unit): Trend) -> Result<Html, ViewError> {
    let (rows, bucket) = read::trend(&request, &pair, value).await?;
    // Leave gaps where nothing was measured: an outage must not look like a straight line.
    let pivot =
        Pivot { time: "at", name: Some("what"), values: vec!["value"], bucket_seconds: bucket, missing: Missing::Gap };
    let mut chart = pivot.chart_for(&rows, &request)?;
    chart.caption = title.to_owned();
    chart.unit = unit.to_owned();
    let links = Links::by_name(&chart, bucket, |name| in_explore(&request, Pings, &read::line_condition(&pair, name)));
    Ok(chart.show_linked(&links))
}

async fn directions(request: RequestContext, pair: String) -> Result<Html, ViewError> {
    Ok(Table::new(&read::directions(&request, &pair).await?, "Totals in each direction").show())
}

async fn probes(request: RequestContext, pair: String) -> Result<Html, ViewError> {
    let rows = read::probes(&request, &pair).await?;
    Ok(html! {
        p.note { "Every lost, refused or late probe, and a sample of the others; the newest " (ROWS_MAX) "." }
        (Table::new(&rows, "Single probes").show())
    })
}
