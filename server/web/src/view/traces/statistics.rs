//! The Statistics view of a trace, which groups spans by any attribute and shows the count and the total, self, mean,
//! minimum and maximum time. A span's self time is the time not spent in its children.
use super::format;
use super::source::Source;
use crate::part::scroll::ScrollTable;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_engine::trace::tree;
use metlog_reports::number::grouped;
use metlog_traces::find::Outline;
use std::collections::HashMap;

/// The most groups that are listed. The groups with the most self time come first.
const GROUPS_MAX: usize = 500;

/// The totals of the spans that share a value. Times are in nanoseconds.
#[derive(Default)]
struct Group {
    count: u64,
    errors: u64,
    sum: u64,
    /// The sum of the self times.
    own: u64,
    least: Option<u64>,
    most: u64,
}

pub(super) async fn show(request: &RequestContext, source: &Source, outline: &Outline) -> Result<Html, ViewError> {
    let by = request.get("by").unwrap_or("service");
    let values = match by {
        "service" | "name" | "kind" | "status" => HashMap::new(),
        key => source.attribute(request, outline.trace.id, key).await?,
    };
    let mut groups: HashMap<String, Group> = HashMap::new();
    for node in tree::of(&outline.trace) {
        let span = &outline.trace.spans[node.span];
        let key = match by {
            "service" => span.service.clone(),
            "name" => format!("{}: {}", span.service, span.name),
            "kind" => span.kind.word().to_owned(),
            "status" => span.status.word().to_owned(),
            _ => values.get(&outline.ids[node.span]).cloned().unwrap_or_default(),
        };
        let group = groups.entry(key).or_default();
        let took = span.duration();
        group.count += 1;
        group.errors += u64::from(span.status.word() == "error");
        group.sum = group.sum.saturating_add(took);
        group.own = group.own.saturating_add(node.self_nanos);
        group.least = Some(group.least.map_or(took, |least| least.min(took)));
        group.most = group.most.max(took);
    }
    let mut groups: Vec<(String, Group)> = groups.into_iter().collect();
    groups.sort_by(|(a, x), (b, y)| y.own.cmp(&x.own).then_with(|| a.cmp(b)));
    let total: u64 = groups.iter().map(|(_, group)| group.own).fold(0, u64::saturating_add);
    Ok(html! {
        form.inline method="get" action=(request.path) {
            (request.hidden(|key| key != "by"))
            label { "Group by" input name="by" value=(by) list="groups" spellcheck="false"; }
            datalist #groups { @for name in ["service", "name", "kind", "status", "http.route", "http.method", "db.system", "host.name"] { option value=(name) {} } }
            button type="submit" { "Show" }
        }
        @let table = ScrollTable::new("Statistics", "data spans").texts([visible(by)])
            .numbers(["spans", "errors", "total", "self", "self, share", "average", "min", "max"]);
        (table.show(html! { @for (name, group) in groups.iter().take(GROUPS_MAX) { tr {
            th scope="row" { @if name.is_empty() { span.null { "not given" } } @else { (visible(name)) } }
            td.n data-label="spans" { (grouped(group.count)) }
            td.n data-label="errors" { (grouped(group.errors)) }
            td.n data-label="total" { (format::nanos(group.sum)) }
            td.n data-label="self" { (format::nanos(group.own)) }
            td class={ "n h" (heat(group.own, total)) } data-label="share" { (format::percent(group.own, total)) }
            td.n data-label="average" { (format::nanos(group.sum / group.count.max(1))) }
            td.n data-label="min" { (format::nanos(group.least.unwrap_or_default())) }
            td.n data-label="max" { (format::nanos(group.most)) }
        } } }))
    })
}

/// Returns the shade of a cell, from 0 to 9, for the fraction `part / of`.
fn heat(part: u64, of: u64) -> u64 {
    (u128::from(part) * 9 / u128::from(of.max(1))) as u64
}
