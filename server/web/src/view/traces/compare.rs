//! What sets a selection apart: each attribute and its value, ranked by how much more often the selected spans have it than
//! the rest.
use super::{format, search, tabs};
use crate::part::bars::track;
use crate::part::block;
use crate::part::search::typed;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use maud::{Markup, html};
use metlog_model::table::Table;
use metlog_reports::number::{counted, grouped};

/// Spans of each side that are looked at, about: of more, a random sample.
const SPANS_MAX: usize = 20_000;

/// Maximum values listed.
const LISTED_MAX: usize = 60;

pub(super) async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Compare");
    page.now(tabs(&request));
    page.now(form(&request));
    let asking = request.clone();
    page.later("What stands out", async move { differences(&asking).await });
    page
}

fn form(request: &RequestContext) -> Markup {
    let value = |name: &str| request.get(name).unwrap_or_default().to_owned();
    html! {
        section.card { form.find-traces method="get" action="/traces/compare" {
            @for (key, value) in &request.parameters {
                @if matches!(key.as_str(), "from" | "to" | "zone") { input type="hidden" name=(key) value=(value); }
            }
            label.wide { "Among these spans (empty for all)" input name="base" value=(value("base")) spellcheck="false" placeholder="service=shop"; }
            label.wide { "compare these with the rest" input name="filter" value=(value("filter")) spellcheck="false" placeholder="status=error or duration>1s"; }
            (typed::marker(Table::Spans))
            div.actions { button.primary type="submit" { "Compare" } }
        } (typed::hint(request, Table::Spans, "filter")) }
    }
}

async fn differences(request: &RequestContext) -> Result<Markup, ViewError> {
    let base = request.get("base").map(|text| search::filter(text, "among")).transpose()?;
    let Some(selected) = request.get("filter") else {
        return Ok(block::empty("Choose spans to compare with the rest.", "For example: status=error"));
    };
    let selected = search::filter(selected, "filter")?.to_sql();
    let base = base.map_or_else(|| "true".to_owned(), |base| format!("({})", base.to_sql()));
    let within = request.range.condition("timestamp");
    let count =
        format!("select count(*) filter (where {selected}) as a, count(*) as b from spans where {within} and {base}");
    let totals = request.query(&count).await?;
    let (chosen, all) = totals.rows().next().map(|row| (row["a"].count(), row["b"].count())).unwrap_or_default();
    // Not the first rows: objects are sorted by service and operation, so those would all be alike.
    let share = |spans: u64| SPANS_MAX as f64 / spans.max(1) as f64;
    let shares = (share(chosen), share(all.saturating_sub(chosen)));
    let rows = request.query(&ranking(&format!("{within} and {base}"), &selected, shares)).await?;
    if rows.is_empty() {
        return Ok(block::empty("No spans in this time range.", ""));
    }
    let sizes = rows.rows().next().map(|row| (row["all_a"].count(), row["all_b"].count())).unwrap_or_default();
    let share = |part: u64, of: u64| if of == 0 { 0.0 } else { part as f64 / of as f64 };
    Ok(html! {
        (block::partial(rows.partial.as_deref()))
        p.note {
            (counted(chosen, "selected span")) ", " (counted(all.saturating_sub(chosen), "other")) "."
            @if shares.0.min(shares.1) < 1.0 { " Shares come from random samples of " (grouped(sizes.0)) " and " (grouped(sizes.1)) "." }
        }
        div.scroll tabindex="0" role="region" aria-label="Differences" { table.data.compare {
            thead { tr { th scope="col" { "attribute" } th scope="col" { "value" } th.n scope="col" { "selected" } th.n scope="col" { "the rest" } th scope="col" {} } }
            tbody { @for row in rows.rows() {
                @let a = row["a"].count();
                @let b = row["b"].count();
                @let key = row["key"].text();
                @let value = row["value"].text();
                tr {
                    th scope="row" { (visible(&key)) }
                    td { (crate::text::cell(&value)) }
                    td.n { (format::percent(a, sizes.0)) (track(share(a, sizes.0))) }
                    td.n { (format::percent(b, sizes.1)) (track(share(b, sizes.1))) }
                    td { a href=(request.link("/traces", &[("results", "spans"), ("filter", &term(&key, &value))])) { "spans" } }
                }
            } }
        } }
    })
}

/// Key, value, its counts among the selected spans and the rest, and the sizes of both samples. `shares` are the
/// probabilities with which a span of each is sampled. Spans are read once; a null key counts the samples.
fn ranking(among: &str, selected: &str, shares: (f64, f64)) -> String {
    let (of_selected, of_rest) = shares;
    format!(
        "with pairs as (select case when {selected} then 1 else 0 end as is_selected, \
           unnest(array_concat([null, 'service', 'name'], map_keys(attributes), map_keys(resource_attributes))) as key, \
           unnest(array_concat(['', service, name], map_values(attributes), map_values(resource_attributes))) as value \
           from spans where {among} and random() < case when {selected} then {of_selected:?} else {of_rest:?} end), \
         counts as (select key, value, sum(is_selected) as a, sum(1 - is_selected) as b from pairs group by key, value), \
         sized as (select *, max(case when key is null then a end) over () as all_a, \
           max(case when key is null then b end) over () as all_b from counts) \
         select * from sized where key is not null \
         order by abs(a / greatest(cast(all_a as double), 1.0) - b / greatest(cast(all_b as double), 1.0)) desc, key, value \
         limit {LISTED_MAX}"
    )
}

fn term(key: &str, value: &str) -> String {
    match key {
        "service" | "name" => metlog_read::filter::term(key, "=", value),
        key => {
            let own = metlog_read::filter::term(&format!("attributes.{key}"), "=", value);
            let resource = metlog_read::filter::term(&format!("resource_attributes.{key}"), "=", value);
            format!("{own} or {resource}")
        }
    }
}
