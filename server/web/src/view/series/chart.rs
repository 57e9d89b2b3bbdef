//! Draws the selected metrics, with one chart for each type, since milliseconds and counts cannot share an axis. A
//! scraped metric gets a chart of its own for each statistic.
use super::choice::Choice;
use super::names::{self, Found, Name};
use crate::part::block;
use crate::part::chart_kinds::{self, Look};
use crate::part::save::described;
use crate::part::search::names::resolve_address;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_read::filter::{Operator, term};
use metlog_reports::chart::{Description, Keys};
use metlog_reports::number::length;
use std::collections::BTreeSet;

pub(super) async fn all(request: RequestContext, choice: Choice, found: Found) -> Result<Html, ViewError> {
    let names = names::drawn(&request, &choice, &found).await?;
    let tags = names::tags(&request, &names).await.unwrap_or_default();
    let mut shown = Vec::new();
    for keys in describe(&choice.keys, &names) {
        // A chart that fails must not hide the others.
        shown.push(one(&request, &keys).await.unwrap_or_else(|error| block::error(&error)));
    }
    Ok(html! {
        (choice.form(&request, &names, &tags))
        div.redrawn {
            @if names.is_empty() { (block::empty("Nothing to plot.", "Choose names from the list.")) }
            @else if choice.names.is_empty() {
                p.note { "Showing the most active metrics. Choose others from the list." }
            }
            @else { (ratios(&request, &choice, &names)) }
            @for chart in shown { (chart) }
        }
    })
}

/// Returns the keys of each chart to draw for these metrics, including the `shared` keys from the page's form.
fn describe(shared: &Keys, names: &[Name]) -> Vec<Keys> {
    let statistics = Vec::from_iter(shared.all("stat").iter().flat_map(|names| names.split(',')));
    let (scraped, sent): (Vec<&Name>, Vec<&Name>) = names.iter().partition(|it| it.is_scraped);
    let mut all = Vec::new();
    for kind in BTreeSet::from_iter(sent.iter().map(|it| it.kind.as_str())) {
        let names = sent.iter().filter(|it| it.kind == kind).map(|it| ("name", it.name.as_str()));
        all.push(Keys::new(shared.pairs().chain(names)).with("kind", "metric").with("type", kind));
    }
    for Name { name, kind, .. } in scraped {
        let keys = shared.clone().with("kind", "scraped").with("type", kind).with("name", name);
        all.extend(statistics.iter().map(|statistic| keys.clone().with("stat", statistic)));
        all.extend(statistics.is_empty().then_some(keys));
    }
    all
}

async fn one(request: &RequestContext, keys: &Keys) -> Result<Html, ViewError> {
    // Only a scraped metric's labels have to be read to know what a name under "By" means.
    let chart = match keys.kind() {
        "scraped" => Description::from_keys(&resolve_address(request, keys).await.keys)?,
        _ => Description::from_keys(keys)?,
    };
    // A count or a sum per bucket depends on the bucket length, which normally follows the time range. Put the length
    // that is on screen into the keys, so that a report saved from this chart shows numbers of the same size.
    let shown = match chart.buckets(&request.range).filter(|_| chart.is_per_interval()) {
        Some(seconds) => chart.with("every", &length(seconds))?,
        None => chart.clone(),
    };
    let drawn = chart_kinds::draw(request, &shown, &Look::default()).await?;
    Ok(html! { section.drawn-series {
        div.card-head {
            h3 { (visible(&chart.title())) }
            span.files {
                (described::save_links(request, &chart, &shown.keys))
                (described::query_links(request, &shown))
            }
        }
        (drawn)
    } })
}

/// If two counters, or two scraped metrics of one type, are selected, renders links that chart each as a percentage of
/// the other.
fn ratios(request: &RequestContext, choice: &Choice, names: &[Name]) -> Html {
    let [one, two] = names else { return html! {} };
    if one.kind != two.kind || one.is_scraped != two.is_scraped || !(one.is_scraped || one.kind == "counter") {
        return html! {};
    }
    let by = request.get("by").unwrap_or_default();
    let address = |part: &Name, whole: &Name| {
        if part.is_scraped {
            return request.here_with(&[("name", &part.name), ("per", &whole.name)]);
        }
        let by = by.replacen("tag:", "tags.", 1);
        let keys = Keys::new([("kind", "ratio"), ("of", "counters"), ("filter", &choice.text), ("by", &by)]);
        let keys = keys.with("every", request.get("every").unwrap_or_default());
        let [part, whole] = [part, whole].map(|it| term("name", Operator::Equal, &it.name));
        described::address(request, &keys.with("part", &part).with("whole", &whole))
    };
    html! { p.offers.ratios { @for [part, whole] in [[one, two], [two, one]] {
        a.button.save href=(address(part, whole)) { (visible(&part.name)) " in % of " (visible(&whole.name)) }
    } } }
}
