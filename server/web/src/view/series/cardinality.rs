//! Which names and tags have high or growing cardinality, to spot what is filling a metrics store before it is full.
use super::PATH;
use crate::part::bars::track;
use crate::part::block;
use crate::part::measure::pinned;
use crate::part::window::overlapping;
use crate::query::{Row, ViewError};
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use maud::{Markup, html};
use metlog_model::table::Table;
use metlog_read::filter::term;
use metlog_reports::number::{counted, grouped, span};
use metlog_reports::range::timestamp;

/// Maximum rows per table.
const ROWS_MAX: usize = 50;
/// Distinguishes series with the same name.
const TAGS: &str = "concat(array_to_string(map_keys(tags), ','), '=', array_to_string(map_values(tags), ','))";

pub(super) async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Cardinality");
    let length = span((request.range.end - request.range.start) as f64 / 1e6);
    page.now(html! {
        p { a href=(request.link(PATH, &[])) { "← Metrics" } }
        p.note { "A series is a name with its kind and tags. Each costs memory in the listener and rows in the store. Compared with the previous " (length) "." }
    });
    page.begin("grid");
    let asking = request.clone();
    page.later("Names with the most series", async move { names(&asking).await });
    let asking = request.clone();
    page.later("Tags with the most values", async move { tags(&asking).await });
    if Table::from_name("samples").is_some() {
        let asking = request.clone();
        page.later("Remote write: names with the most series", async move { sample_names(&asking).await });
        page.later("Remote write: labels with the most values", async move { sample_labels(&request).await });
    }
    page.end();
    page
}

/// The range, and the equally long period before it.
fn both(request: &RequestContext) -> (String, String) {
    let start = request.range.start;
    let end = request.range.end;
    (overlapping(&pinned(start - (end - start), end), request.now), timestamp(start))
}

async fn names(request: &RequestContext) -> Result<Markup, ViewError> {
    let (all, start) = both(request);
    let sql = format!(
        "select name, kind, count(distinct id) filter (where timestamp > {start}) as now, \
         count(distinct id) filter (where timestamp <= {start}) as before \
         from (select name, kind, timestamp, {TAGS} as id from metrics where {all}) group by name, kind order by now desc, name limit {ROWS_MAX}"
    );
    let rows = request.query(&sql).await?;
    let found = rows.rows().map(|row| {
        let name = row["name"].text();
        let link = request.link(PATH, &[("name", &name)]);
        (html! { a href=(link) { (visible(&name)) } " " span.note { (visible(&row["kind"].text())) } }, numbers(&row))
    });
    Ok(html! { (block::partial(rows.partial.as_deref())) (table("name", "series", found.collect())) })
}

async fn tags(request: &RequestContext) -> Result<Markup, ViewError> {
    let (all, start) = both(request);
    let sql = format!(
        "select entry['key'] as tag, count(distinct entry['value']) filter (where timestamp > {start}) as now, \
         count(distinct entry['value']) filter (where timestamp <= {start}) as before, \
         count(distinct name) filter (where timestamp > {start}) as names \
         from (select name, timestamp, unnest(map_entries(tags)) as entry from metrics where {all}) group by 1 order by now desc, tag limit {ROWS_MAX}"
    );
    let rows = request.query(&sql).await?;
    let found = rows.rows().map(|row| {
        let tag = row["tag"].text();
        let link = request.link(PATH, &[("find", &term(&format!("tags.{tag}"), "~", ""))]);
        let names = row["names"].count();
        (html! { a href=(link) { (visible(&tag)) } " " span.note { "in " (counted(names, "name")) } }, numbers(&row))
    });
    Ok(html! { (block::partial(rows.partial.as_deref())) (table("tag", "values", found.collect())) })
}

/// Each series of `samples` once for the range and once for the period before it, as far as it occurs there.
fn sample_series(request: &RequestContext) -> String {
    let start = request.range.start;
    let end = request.range.end;
    let of = |is_now: bool, start, end| {
        let times = pinned(start, end).condition("timestamp");
        format!("select name, labels, {is_now} as is_now from sample_series where {times} group by name, labels")
    };
    format!("({} union all {})", of(true, start, end), of(false, start - (end - start), start))
}

async fn sample_names(request: &RequestContext) -> Result<Markup, ViewError> {
    let sql = format!(
        "select name, count(*) filter (where is_now) as now, count(*) filter (where not is_now) as before \
         from {} group by name order by now desc, name limit {ROWS_MAX}",
        sample_series(request)
    );
    let rows = request.query(&sql).await?;
    let found = rows.rows().map(|row| (html! { (visible(&row["name"].text())) }, numbers(&row)));
    Ok(html! { (block::partial(rows.partial.as_deref())) (table("name", "series", found.collect())) })
}

async fn sample_labels(request: &RequestContext) -> Result<Markup, ViewError> {
    let sql = format!(
        "select label, count(distinct value) filter (where is_now) as now, \
         count(distinct value) filter (where not is_now) as before, count(*) filter (where is_now) as series \
         from (select is_now, label, json_get_str(labels, label) as value \
         from (select is_now, labels, unnest(json_object_keys(labels)) as label from {})) \
         group by label order by now desc, label limit {ROWS_MAX}",
        sample_series(request)
    );
    let rows = request.query(&sql).await?;
    let found = rows.rows().map(|row| {
        let series = grouped(row["series"].count());
        (html! { (visible(&row["label"].text())) " " span.note { "in " (series) " series" } }, numbers(&row))
    });
    Ok(html! { (block::partial(rows.partial.as_deref())) (table("label", "values", found.collect())) })
}

fn numbers(row: &Row) -> [u64; 2] {
    [row["now"].count(), row["before"].count()]
}

/// Describes the growth since the previous period.
fn growth(now: u64, before: u64) -> (String, bool) {
    match (now, before) {
        (now, before) if now == before => ("same".to_owned(), false),
        (_, 0) => ("new".to_owned(), false),
        (now, before) if now > before => (format!("+{}", grouped(now - before)), now >= before.saturating_mul(2)),
        (now, before) => (format!("−{}", grouped(before - now)), false),
    }
}

fn table(head: &str, unit: &str, found: Vec<(Markup, [u64; 2])>) -> Markup {
    let most = found.iter().map(|(_, [now, _])| *now).max().unwrap_or(1).max(1) as f64;
    if found.is_empty() {
        return block::empty("No data in this time range.", "");
    }
    html! {
        div.scroll tabindex="0" role="region" aria-label={ (unit) " by " (head) } { table.bars {
            thead { tr { th scope="col" { (head) } th.n scope="col" { (unit) } th.n scope="col" { "before" } th.n scope="col" { "change" } } }
            tbody { @for (what, [now, before]) in &found { tr {
                @let (words, is_much) = growth(*now, *before);
                th scope="row" { (what) (track(*now as f64 / most)) }
                td.n { (grouped(*now)) }
                td.n { (grouped(*before)) }
                td.n { @if is_much { strong { "! " (words) } } @else { (words) } }
            } } }
        } }
        @if found.len() == ROWS_MAX { p.note { "The first " (ROWS_MAX) "." } }
    }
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
