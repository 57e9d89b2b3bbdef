//! Renders the mesh's heat map, whose rows and columns are *groups* of nodes: zones, racks or single nodes. Each cell
//! shows a number, or the reason for having none.
use super::matrix::{Cell, Grade, Matrix, Measure, Measured};
use super::pattern::patterns;
use super::probers::{self, Probers};
use super::queries::{self, LEVELS, level, selection};
use super::{PAIR, PATH, silence};
use crate::part::block;
use crate::part::scroll::ScrollTable;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_reports::number::{rate, span, with_unit};
use metlog_reports::range::Range;

/// The most groups in a map, so that adjacent cells stay readable.
const GROUPS_MAX: usize = 64;

/// Renders the form for choosing the measure and grouping.
pub(super) fn form(request: &RequestContext) -> Html {
    let (by, ..) = level(request);
    let (shown, ..) = Measure::from_name(request.get("show").unwrap_or_default()).named();
    let kind = request.get("kind").unwrap_or_default();
    html! {
        form.inline method="get" action=(PATH) {
            @for name in ["from", "to", "zone", "within", "source", "target"] { @if let Some(value) = request.get(name) { input type="hidden" name=(name) value=(value); } }
            label { "By " select name="by" { @for (name, ..) in LEVELS { option value=(name) selected[name == by] { (name) } } } }
            label { "Show " select name="show" { @for (_, key, title, _) in Measure::ALL { option value=(key) selected[key == shown] { (title) } } } }
            label { "Probes " select name="kind" {
                @for (key, title) in [("", "all"), ("udp", "UDP"), ("tcp", "TCP"), ("http", "HTTP"), ("grpc", "gRPC"), ("icmp", "ICMP")] {
                    option value=(key) selected[key == kind] { (title) }
                }
            } }
            button { "Draw" }
        }
        @if let Some((_, source, target)) = selection(request) {
            p.note {
                "Only " (visible(source)) @if source != target { " and " (visible(target)) } ". "
                a href=(request.link(PATH, &[("by", by), ("show", shown), ("kind", kind)])) { "Show the whole mesh" }
            }
        }
    }
}

/// Renders the heat map, with the silent probers and a headline above, and a legend below.
pub(super) async fn part(request: RequestContext) -> Result<Html, ViewError> {
    let measure = Measure::from_name(request.get("show").unwrap_or_default());
    let (measured, probers) = tokio::try_join!(read(&request, &request.range, measure), Probers::read(&request))?;
    let silent = silence::notice(&probers.silent, silence::NAMED_MAX, &html! {});
    let Some(patience) = measured.iter().map(Measured::patience).max() else {
        let advice = "Start `metlog mesh` on each node, or `metlog up` with a [mesh] section.";
        return Ok(html! { (silent) (block::empty("No node has measured anything in this time range.", advice)) });
    };

    // The map averages the whole range, in which a fault stays red long after its end. The headline must not.
    let end = probers::end(&request);
    let start = request.range.start.max(end - patience);
    let matrix = Matrix::new(&measured, end);
    let latest = Matrix::new(&read(&request, &Range::from_instants(start, end), measure).await?, end);

    let (by, plural, _) = level(&request);
    let is_node = |name: &str| by != "zone" && probers.nodes.contains(name);
    let mut headline = patterns(&latest, measure, by, |name| by == "node" || is_node(name));
    if probers.silent.is_empty() && latest.is_green(measure) {
        let sentence = if matrix.is_green(measure) { "All green." } else { "Green at the end, but not throughout." };
        headline.push(sentence.to_owned());
    }

    let plural = if matrix.names.iter().all(|name| is_node(name)) { "nodes" } else { plural };
    let (_, title, unit) = measure.named();
    let caption = format!("{title} between {plural} ({unit})");
    Ok(html! {
        (silent)
        @for sentence in &headline { p.banner { (visible(sentence)) } }
        @if !headline.is_empty() {
            p.note { "As of the time range's last " (span((end - start) as f64 / 1e6)) ". The map covers the whole range." }
        }
        @if matrix.names.len() > GROUPS_MAX { p.banner.warn { "Showing " (GROUPS_MAX) " of " (matrix.names.len()) " " (plural) ". Group by a coarser level, then select a cell." } }
        (table(&request, &matrix, measure, &caption))
        (legend(measure))
    })
}

async fn read(request: &RequestContext, range: &Range, measure: Measure) -> Result<Vec<Measured>, ViewError> {
    let (.., group) = level(request);
    request.query(&queries::heat_map(request, range, group, measure)).await?.parse()
}

fn table(request: &RequestContext, matrix: &Matrix, measure: Measure, caption: &str) -> Html {
    let names = &matrix.names[..matrix.names.len().min(GROUPS_MAX)];
    let table = ScrollTable::new(caption, "heat mesh").caption(caption).texts(["source \\ destination"]);
    table.texts(names.iter().map(|name| visible(name))).show(
        html! { @for (source, row) in names.iter().zip(&matrix.cells) { tr {
            th scope="row" { (visible(source)) }
            @for (target, cell) in names.iter().zip(row) { (drawn(request, (source, target), *cell, measure)) }
        } } },
    )
}

fn drawn(request: &RequestContext, (source, target): (&String, &String), cell: Cell, measure: Measure) -> Html {
    let (by, ..) = level(request);
    let (_, title, unit) = measure.named();
    let link = match by {
        "node" => request.link(PAIR, &[("source", source), ("target", target)]),
        _ => {
            let finer = if by == "zone" { "rack" } else { "node" };
            let kind = request.get("kind").unwrap_or_default();
            let drawing = [("by", finer), ("show", measure.named().0), ("kind", kind)];
            request.link(PATH, &[drawing, [("within", by), ("source", source), ("target", target)]].concat())
        }
    };
    let (class, words) = match cell {
        Cell::Value(value) => {
            let class = match measure.grade(value) {
                Grade::Good => "n good",
                Grade::Warn => "n warn",
                Grade::Bad => "n bad",
            };
            let tip = format!("{title} from {source} to {target}: {}", with_unit(value, unit));
            return html! { td class=(class) title=(tip) { a href=(link) { (rate(value)) } } };
        }
        Cell::NoData => ("nodata", "no data"),
        Cell::NotProbed => ("unprobed", "not probed"),
        Cell::NoLongerProbed => ("leaving", "no longer probed"),
    };
    let tip = format!("from {source} to {target}: {words}");
    html! { td class=(class) title=(tip) { span.sr { (words) } } }
}

fn legend(measure: Measure) -> Html {
    let (_, _, unit) = measure.named();
    let (warn, bad) = measure.thresholds();
    html! {
        ul.legend.mesh {
            li { span.key.good {} "below " (warn) " " (unit) }
            li { span.key.warn {} "at least " (warn) " " (unit) }
            li { span.key.bad {} "at least " (bad) " " (unit) }
            li { span.key.nodata {} "no data: the source has no recent results" }
            li { span.key.unprobed {} "not in the probe plan" }
            li { span.key.leaving {} "no longer probed" }
        }
    }
}
