//! The Compare tab, which shows the values that set some messages or spans apart from the rest.
use super::differences::{self, Difference, Differences};
use super::{section, tabs};
use crate::part::bars::track;
use crate::part::block;
use crate::part::measure::percent;
use crate::part::save::described;
use crate::part::scroll::ScrollTable;
use crate::part::search::typed;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::{cell, visible};
use crate::view::page::Page;
use maud::{Html, html};
use metlog_read::filter::{Filter, Operator, term};
use metlog_reports::chart::{Source, all_of};
use metlog_reports::number::{counted, grouped};

pub(super) async fn show(request: RequestContext, source: Source) -> Page {
    let mut page = request.page("Compare").in_section(section(source));
    page.now(html! { (tabs(&request, source)) (block::restricted(&request)) (form(&request, source)) });
    page.later("What stands out", async move { table(&request, source).await });
    page
}

fn example(source: Source) -> &'static str {
    if source == Source::Spans { "status=error or duration>1s" } else { "severity<=error" }
}

fn form(request: &RequestContext, source: Source) -> Html {
    let input = |name: &str, example: &str| {
        let value = typed::shown(request, source.table(), request.get(name).unwrap_or_default());
        html! { input name=(name) value=(value) spellcheck="false" autocomplete="off" placeholder=(example); }
    };
    html! { section.card {
        form.find-traces method="get" action=(request.path) {
            (request.frame(&[]))
            label.wide { "Among these " (source.table().name()) " (empty for all)" (input("base", "service=shop")) }
            label.wide { "Compare these with the rest" (input("filter", example(source))) }
            (typed::marker(source.table()))
            div.actions { button.primary type="submit" { "Compare" } }
        }
        (typed::hint(request, source.table(), "filter"))
    } }
}

async fn table(request: &RequestContext, source: Source) -> Result<Html, ViewError> {
    let filter = |key: &str, name: &str| {
        let parsed = Filter::parse(source.table(), request.get(key).unwrap_or_default());
        parsed.map_err(|error| ViewError::new(format!("{name}: {error}")))
    };
    let among = filter("base", "among")?;
    let selected = filter("filter", "filter")?;
    let plural = source.table().name();
    if selected.is_all() {
        let advice = format!("For example: {}", example(source));
        return Ok(block::empty(&format!("Choose {plural} to compare with the rest."), &advice));
    }
    let Differences { all, seen, weight, is_sample, listed } =
        differences::read(request, source, &among, &selected).await?;
    if all.selected == 0 {
        return Ok(block::empty(&format!("No such {plural} in this time range."), ""));
    }
    let key = if source == Source::Spans { "attribute" } else { "field" };
    let share = |part: u64, of: u64| html! { td.n { (percent(part, of)) (track(part as f64 / of.max(1) as f64)) } };
    Ok(html! {
        p.note {
            (counted(all.selected, &format!("selected {}", plural.trim_end_matches('s')))) ", "
            (counted(all.rest, "other")) "."
            @if listed.is_empty() { " No value sets them apart." }
            @if is_sample {
                " Shares come from random samples of " (grouped(seen.selected)) " and " (grouped(seen.rest)) "."
            }
        }
        @let table = ScrollTable::new("Differences", "data compare").texts([key, "value"]);
        (table.numbers(["selected", "the rest"]).actions(true).show(html! { @for it in &listed { tr {
            th scope="row" { (visible(&it.key)) }
            td { (cell(&it.value)) }
            (share(it.weight.selected, weight.selected))
            (share(it.weight.rest, weight.rest))
            @let link = described::stored_rows(request, source, &all_of([among.to_string(), search(source, it)]));
            td { @if let Some(link) = link { a href=(link) { (plural) } } }
        } } }))
    })
}

/// Returns the search for the rows that have one listed value.
fn search(source: Source, Difference { key, value, is_column, .. }: &Difference) -> String {
    let prefixes: &[&str] = match source {
        _ if *is_column => &[""],
        Source::Spans => &["attributes.", "resource_attributes."],
        _ => &["fields."],
    };
    Vec::from_iter(prefixes.iter().map(|prefix| term(&format!("{prefix}{key}"), Operator::Equal, value))).join(" or ")
}
