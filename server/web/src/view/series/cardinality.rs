//! The Cardinality page, which lists the names and tags with many or growing series, to spot what is filling a metrics
//! store before the store is full.
mod read;

use super::PATH;
use crate::part::bars::track;
use crate::part::block;
use crate::part::scroll::ScrollTable;
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_read::filter::{Operator, term};
use metlog_reports::number::{counted, grouped, span};
use read::{Counted, ROWS_MAX};

pub(super) async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Cardinality").in_section("Metrics");
    let length = span((request.range.end - request.range.start) as f64 / 1e6);
    page.now(html! {
        (super::tabs(&request))
        p.note { "A series is a name with its kind and tags. Each costs memory in the listener and rows in the store. Compared with the previous " (length) "." }
    });
    page.begin("grid pairs");
    page.later("Names with the most series", names(request.clone()));
    page.later("Tags with the most values", tags(request.clone()));
    if Table::from_name("samples").is_some() {
        page.later("Remote write: names with the most series", sample_names(request.clone()));
        page.later("Remote write: labels with the most values", sample_labels(request));
    }
    page.end();
    page
}

async fn names(request: RequestContext) -> Result<Html, ViewError> {
    table("name", "series", &read::names(&request).await?, |row| {
        let Counted { name, kind, .. } = row;
        let pattern = format!("^{}$", regex::escape(name).replace(r"\*", "[^.]*"));
        let link = match name.contains('*') {
            true => request.link(PATH, &[("find", &term("name", Operator::Matches, &pattern))]),
            false => request.link(PATH, &[("name", name)]),
        };
        html! { a href=(link) { (visible(name)) } " " span.note { (visible(kind)) } (family_size(row)) }
    })
}

fn family_size(row: &Counted) -> Html {
    html! { @if row.used_in > 1 { " " span.note { "in " (counted(row.used_in, "name")) } } }
}

async fn tags(request: RequestContext) -> Result<Html, ViewError> {
    table("tag", "values", &read::tags(&request).await?, |Counted { name, used_in, .. }| {
        let link = request.link(PATH, &[("find", &term(&format!("tags.{name}"), Operator::Matches, ""))]);
        html! { a href=(link) { (visible(name)) } " " span.note { "in " (counted(*used_in, "name")) } }
    })
}

async fn sample_names(request: RequestContext) -> Result<Html, ViewError> {
    table(
        "name",
        "series",
        &read::sample_names(&request).await?,
        |row| html! { (visible(&row.name)) (family_size(row)) },
    )
}

async fn sample_labels(request: RequestContext) -> Result<Html, ViewError> {
    table("label", "values", &read::sample_labels(&request).await?, |row| {
        html! { (visible(&row.name)) " " span.note { "in " (grouped(row.used_in)) " series" } }
    })
}

/// Describes the growth since the previous period. Also returns whether the count has at least doubled.
fn growth(now: u64, before: u64) -> (String, bool) {
    match (now, before) {
        (now, before) if now == before => ("same".to_owned(), false),
        (_, 0) => ("new".to_owned(), false),
        (now, before) if now > before => (format!("+{}", grouped(now - before)), now >= before.saturating_mul(2)),
        (now, before) => (format!("−{}", grouped(before - now)), false),
    }
}

fn table(head: &str, unit: &str, rows: &ResultSet, label: impl Fn(&Counted) -> Html) -> Result<Html, ViewError> {
    let found: Vec<Counted> = rows.parse()?;
    let most = found.iter().map(|row| row.now).max().unwrap_or(1).max(1) as f64;
    if found.is_empty() {
        return Ok(block::empty("No data in this time range.", ""));
    }
    Ok(html! {
        @let table = ScrollTable::new(format!("{unit} by {head}"), "bars").texts([head]);
        (table.numbers([unit, "before", "change"]).show(html! { @for row in &found { tr {
            @let (words, is_much) = growth(row.now, row.before);
            th scope="row" { (label(row)) (track(row.now as f64 / most)) }
            td.n { (grouped(row.now)) }
            td.n { (grouped(row.before)) }
            td.n { @if is_much { strong { "! " (words) } } @else { (words) } }
        } } }))
        @if found.len() == ROWS_MAX { p.note { "The first " (ROWS_MAX) "." } }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_is_said_in_words() {
        assert_eq!(growth(5, 5), ("same".to_owned(), false));
        assert_eq!(growth(5, 0), ("new".to_owned(), false));
        assert_eq!(growth(2_000, 900), ("+1,100".to_owned(), true));
        assert_eq!(growth(6, 5), ("+1".to_owned(), false));
        assert_eq!(growth(1, 5), ("−4".to_owned(), false));
    }
}
