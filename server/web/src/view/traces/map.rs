//! The service map, which draws services and their dependencies as boxes, and calls as arrows. Callers are to the left
//! of callees:
//!
//! ```text
//! [front] --> [shop] --> [bank]
//!    \____________________^         a call that skips a column runs below the boxes
//! ```
use super::peers::{self, Calls};
use super::waterfall::number;
use super::{colour, edges, format, tabs_and_search};
use crate::part::block;
use crate::part::scroll::ScrollTable;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::{visible, visible_plain};
use crate::view::page::Page;
use futures::join;
use maud::{Html, html};
use metlog_engine::trace::Dependency;
use metlog_incidents::figures::Figures;
use metlog_model::table::Table;
use metlog_reports::number::{counted, grouped};
use std::collections::{BTreeMap, HashMap};

/// The most services in the drawing. The table lists all calls.
const DRAWN_MAX: usize = 80;

/// The width and height of a box.
const BOX: (f64, f64) = (170.0, 34.0);
/// The horizontal and the vertical distance between boxes.
const GAP: (f64, f64) = (90.0, 26.0);
/// The room on both sides of the drawing for edges that lead back to the left.
const MARGIN: f64 = 40.0;
/// An edge is highlighted if at least one call in this many is an error.
const FAULTY: u64 = 20;
/// How many characters of a name fit in a box.
const LETTERS: usize = 22;

pub(super) async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Service map").in_section("Traces");
    page.now(tabs_and_search(&request));
    page.later("Calls between services", of_range(request));
    page
}

async fn of_range(request: RequestContext) -> Result<Html, ViewError> {
    let [service, environment] = [&request.scope.service, &request.scope.environment].map(Option::as_deref);
    let between = edges::counts(&request, &request.range);
    // Finding outside dependencies (databases, queues and hosts) reads every span, which can fail for a long range. The
    // calls between services come from precomputed summaries of traces, so draw them even after such a failure.
    let (between, dependencies) = join!(between, peers::dependencies(&request, &request.range, service));
    let (mut edges, partial) = between?;
    edges.retain(|edge| edge.parent != edge.child);
    edges.retain(|edge| service.is_none_or(|name| edge.parent == name || edge.child == name));
    let mut outside = BTreeMap::new();
    for peer in dependencies.iter().flatten() {
        // Adding the kind to the name also keeps the dependency apart from a service of the same name.
        let name = format!("{} ({})", peer.name, peer.kind);
        for caller in peer.callers() {
            let Some(Figures { stored, stored_errors, .. }) = peer.calls_in(caller, environment) else { continue };
            let [calls, errors] = [stored, stored_errors].map(|count| count as u64);
            edges.push(Dependency { parent: caller.clone(), child: name.clone(), calls, errors });
        }
        outside.insert(name, Calls { peer, caller: service, environment }.link(&request, &request.range, "", ""));
    }
    let shows_shares = edges.iter().all(|edge| edge.errors == 0) || has_every_span(&request).await;
    Ok(html! {
        (block::partial(partial.as_deref()))
        @if !request.scope.rest(Table::Spans).is_empty() {
            p.banner { "Only a service and an environment narrow the map. The other terms apply where its links lead." }
        }
        @if let Err(error) = &dependencies {
            p.banner.warn { "Databases, queues and hosts are missing: " (visible(&error.message)) }
        }
        (draw(&request, &edges, &outside, shows_shares))
    })
}

/// Returns true if no span of the range is known to be sampled. The summaries of traces have no probabilities to weight
/// calls by, and errors are often kept when other spans are not, so only then is their share right.
async fn has_every_span(request: &RequestContext) -> bool {
    let time = request.range.condition("timestamp");
    let sampled =
        request.query(&format!("select 1 from spans where {time} and sampling_probability < 1 limit 1")).await;
    sampled.is_ok_and(|rows| rows.is_empty())
}

/// Renders the map and a table of the calls. `outside` has the URL for each box that is not a service. Errors are
/// counted, unless it `shows_shares`.
pub(super) fn draw(
    request: &RequestContext,
    edges: &[Dependency],
    outside: &BTreeMap<String, String>,
    shows_shares: bool,
) -> Html {
    if edges.is_empty() {
        return block::empty("No calls between services.", "Choose a longer time range.");
    }
    let placed = place(edges);
    let most = edges.iter().map(|edge| edge.calls).max().unwrap_or(1) as f64;
    let columns = placed.values().map(|(column, _)| column + 1).max().unwrap_or(1) as f64;
    let rows = placed.values().map(|(_, row)| row + 1).max().unwrap_or(1) as f64;
    let width = columns * (BOX.0 + GAP.0) - GAP.0 + 2.0 * MARGIN;
    let height = rows * (BOX.1 + GAP.1) + 20.0;
    let corner = |name: &str| {
        let &(column, row) = placed.get(name)?;
        Some((MARGIN + column as f64 * (BOX.0 + GAP.0), 10.0 + row as f64 * (BOX.1 + GAP.1)))
    };
    let routed = |edge: &Dependency| Some(route(corner(&edge.parent)?, corner(&edge.child)?));
    let routes = Vec::from_iter(edges.iter().filter_map(|edge| Some((edge, routed(edge)?))));
    let errors =
        |edge: &Dependency| if shows_shares { format::percent(edge.errors, edge.calls) } else { grouped(edge.errors) };
    let search =
        |name: &str| outside.get(name).cloned().unwrap_or_else(|| request.link("/traces", &[("service", name)]));
    html! {
        div.scroll { svg.map width=(number(width)) height=(number(height)) viewBox=(format!("0 0 {width} {height}")) role="group" aria-label="Services and their calls; the table below has the same" {
            defs { marker #arrow viewBox="0 0 10 10" refX="10" refY="5" markerUnits="userSpaceOnUse" markerWidth="11" markerHeight="11" orient="auto" { path.arrow d="M0 0 L10 5 L0 10 z" {} } }
            @for (edge, route) in &routes {
                path class=(if edge.errors * FAULTY >= edge.calls.max(1) && edge.errors > 0 { "edge error" } else { "edge" }) d=(path(route)) marker-end="url(#arrow)" stroke-width=(number(1.0 + 4.0 * edge.calls as f64 / most)) {
                    title { (visible_plain(&edge.parent)) " → " (visible_plain(&edge.child)) ": " (counted(edge.calls, "call")) ", " (errors(edge)) " errors" }
                }
            }
            @for (edge, route) in &routes {
                @let (x, y) = middle(route[route.len() - 1]);
                text.count x=(number(x)) y=(number(y - 5.0)) text-anchor="middle" { (grouped(edge.calls)) }
            }
            @for name in placed.keys() {
                @if let Some((x, y)) = corner(name) {
                    a href=(search(name)) {
                        rect class={ "node " (if outside.contains_key(name) { "outside" } else { colour(name) }) } x=(number(x)) y=(number(y)) width=(BOX.0) height=(BOX.1) rx="6" { title { (visible_plain(name)) } }
                        text x=(number(x + BOX.0 / 2.0)) y=(number(y + 21.0)) text-anchor="middle" { (format::cut(name, LETTERS)) }
                    }
                }
            }
        } }
        @let table = ScrollTable::new("Calls", "data").texts(["from", "to"]).numbers(["calls", "errors"]);
        (table.show(html! { @for edge in edges { tr {
            td { a href=(search(&edge.parent)) { (visible(&edge.parent)) } }
            td { a href=(search(&edge.child)) { (visible(&edge.child)) } }
            td.n { (grouped(edge.calls)) }
            td.n { @if edge.errors > 0 { span.badge.bad { (errors(edge)) } } @else { "0" } }
        } } }))
    }
}

type Point = (f64, f64);

/// Routes an edge between two boxes, which are given by their top left corners.
///
/// Returns cubic Bézier curves, to be joined by straight lines. Unless the callee is in the next column, the edge runs
/// in the gap below the caller's row (`lane`), so that no box hides the edge.
fn route(from: Point, to: Point) -> Vec<[Point; 4]> {
    let start = (from.0 + BOX.0, from.1 + BOX.1 / 2.0);
    let end = (to.0, to.1 + BOX.1 / 2.0);
    let lane = from.1 + BOX.1 + GAP.1 / 2.0;
    let bend = |a: Point, x: f64, b: Point| [a, (x, a.1), (x, b.1), b];
    let across = |a: Point, b: Point| bend(a, a.0.midpoint(b.0), b);
    if end.0 < start.0 {
        vec![bend(start, start.0 + MARGIN, (start.0, lane)), bend((end.0, lane), end.0 - MARGIN, end)]
    } else if end.0 - start.0 < BOX.0 {
        vec![across(start, end)]
    } else {
        vec![across(start, (start.0 + GAP.0, lane)), across((end.0 - GAP.0, lane), end)]
    }
}

/// Formats a route as SVG path data.
fn path(route: &[[Point; 4]]) -> String {
    let curve = |points: &[Point; 4]| {
        let [a, b, c, d] = points.map(|(x, y)| format!("{x:.1} {y:.1}"));
        format!("{a} C{b} {c} {d}")
    };
    format!("M{}", route.iter().map(curve).collect::<Vec<_>>().join(" L"))
}

/// Returns the point halfway along a curve.
fn middle([a, b, c, d]: [Point; 4]) -> Point {
    ((a.0 + 3.0 * (b.0 + c.0) + d.0) / 8.0, (a.1 + 3.0 * (b.1 + c.1) + d.1) / 8.0)
}

/// Assigns each of the [`DRAWN_MAX`] busiest services a column and a row, with callees to the right of their callers,
/// except in cycles.
fn place(edges: &[Dependency]) -> BTreeMap<String, (usize, usize)> {
    let mut sums: HashMap<&str, u64> = HashMap::new();
    for edge in edges {
        *sums.entry(&edge.parent).or_default() += edge.calls;
        *sums.entry(&edge.child).or_default() += edge.calls;
    }
    let mut names: Vec<&str> = sums.keys().copied().collect();
    names.sort_by_key(|name| (std::cmp::Reverse(sums[name]), *name));
    names.truncate(DRAWN_MAX);
    let columns = columns(&names, edges);
    let row = |at: usize| names[..at].iter().filter(|earlier| columns[*earlier] == columns[names[at]]).count();
    names.iter().enumerate().map(|(at, &name)| (name.to_owned(), (columns[name], row(at)))).collect()
}

/// Assigns columns in topological order, placing each service one column to the right of its rightmost caller. A cycle
/// is broken at the service that gets the fewest calls from the services not yet placed.
fn columns<'a>(names: &[&'a str], edges: &[Dependency]) -> HashMap<&'a str, usize> {
    let mut incoming: HashMap<&str, Vec<&Dependency>> = HashMap::new();
    for edge in edges.iter().filter(|edge| names.contains(&edge.parent.as_str())) {
        incoming.entry(&edge.child).or_default().push(edge);
    }
    let calls_to = |name: &str| incoming.get(name).into_iter().flatten();
    let mut columns: HashMap<&str, usize> = HashMap::new();
    loop {
        let waiting = |name: &str| -> u64 {
            calls_to(name).filter(|edge| !columns.contains_key(edge.parent.as_str())).map(|edge| edge.calls).sum()
        };
        let left = names.iter().copied().filter(|name| !columns.contains_key(name));
        let Some(next) = left.min_by_key(|name| waiting(name)) else { return columns };
        let column = calls_to(next).filter_map(|edge| Some(columns.get(edge.parent.as_str())? + 1)).max();
        columns.insert(next, column.unwrap_or(0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edge(from: &str, to: &str, calls: u64) -> Dependency {
        Dependency { parent: from.into(), child: to.into(), calls, errors: 0 }
    }

    #[test]
    fn no_edge_passes_behind_a_box() {
        let corner = |at: u8| (f64::from(at % 3) * (BOX.0 + GAP.0), f64::from(at / 3) * (BOX.1 + GAP.1));
        let is_hidden =
            |(x, y): Point| (0..9).map(corner).any(|at| at.0 < x && x < at.0 + BOX.0 && at.1 < y && y < at.1 + BOX.1);
        for (from, to) in (0..81).map(|pair| (pair / 9, pair % 9)) {
            let curves = route(corner(from), corner(to));
            let lines = curves.windows(2).map(|two| [two[0][3], two[0][3], two[1][0], two[1][0]]);
            assert!(!lines.chain(curves.clone()).map(middle).any(is_hidden), "{from} to {to}");
        }
    }

    #[test]
    fn who_is_called_stands_to_the_right() {
        let edges =
            [edge("front", "shop", 9), edge("shop", "bank", 5), edge("front", "bank", 1), edge("bank", "front", 1)];
        let placed = place(&edges);
        let columns: Vec<usize> = ["front", "shop", "bank"].iter().map(|name| placed[*name].0).collect();
        assert!(columns[0] < columns[1] && columns[1] < columns[2], "{placed:?}");
        let circle = [edge("a", "b", 1), edge("b", "c", 1), edge("c", "a", 1)];
        let placed = place(&circle);
        assert_eq!(placed.into_values().collect::<Vec<_>>(), [(0, 0), (1, 0), (2, 0)]);
    }
}
