//! The Mesh page's timeline of network faults.
//!
//! The built-in report `mesh-verdicts` divides time into windows. For each window it gives *verdicts*, each of which
//! blames a *subject* for a kind of fault, such as "uplink packet loss at rack `r1`". The subject's *level* says
//! whether it is a node, a pair of nodes, a rack and so on. The timeline has one row for all windows with the same
//! verdict and subject.
use crate::cell::time;
use crate::part::block;
use crate::part::scroll::ScrollTable;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_alerts::Rule;
use metlog_reports::number::rounded;
use metlog_reports::parameter::{Value, fill, of_range};
use std::collections::BTreeMap;

/// The file of the report. The alert on verdicts runs the same query, so the page and the alert cannot disagree.
const REPORT: &str = include_str!("../../../../reports/built_in/mesh-verdicts.toml");

/// The window length for each length of time range. A pair `(range, window)`, in seconds, applies to ranges up to
/// `range`.
const WINDOWS: [(i64, i64); 3] = [(2 * 3_600, 60), (24 * 3_600, 600), (i64::MAX, 3_600)];

/// The shorter range that is tried if the query for the whole time range fails.
const RECENT_MINUTES: i64 = 5;

/// The report's evidence for the verdict `host` if the node is running. A dead node has the same verdict.
const BUSY: &str = "the host is busy";
const OVERLOADED: &str = "host overloaded";

/// A subject at fault, with totals over all windows that blame the subject.
#[derive(Debug, Default)]
struct Blamed {
    first: i64,
    last: i64,
    /// The start of each window, in µs since 1970 UTC.
    windows: Vec<i64>,
    confidence: f64,
    lost: f64,
    sent: f64,
    evidence: String,
}

/// Renders all verdicts in the time range. If a pair is given, verdicts on pairs and nodes are limited to these two
/// nodes.
pub(super) async fn part(request: RequestContext, pair: Option<(String, String)>) -> Result<Html, ViewError> {
    let pair = pair.as_ref().map(|(source, target)| (source.as_str(), target.as_str()));
    let seconds = (request.range.end - request.range.start) / 1_000_000;
    let window = WINDOWS.into_iter().find(|(most, _)| seconds <= *most).map_or(60, |(_, window)| window);
    let whole = timeline(&request, pair, request.range.start, window).await;
    let start = request.range.end - RECENT_MINUTES * 60_000_000;
    match whole {
        // During a long fault between all nodes, the query can exceed its limits, just when the verdict is needed most.
        // So fall back to the last few minutes.
        Err(error) if start > request.range.start => {
            let recent = timeline(&request, pair, start, 60).await?;
            Ok(html! {
                p.banner.warn { "Showing only the last " (RECENT_MINUTES) " minutes. The whole time range failed: " (visible(&error.message)) }
                (recent)
            })
        }
        whole => whole,
    }
}

/// Renders the verdicts from `start` (µs since 1970 UTC) to the end of the time range. `window` is in seconds.
async fn timeline(
    request: &RequestContext,
    pair: Option<(&str, &str)>,
    start: i64,
    window: i64,
) -> Result<Html, ViewError> {
    let rows = request.query(&sql(request, start, window)?).await?;
    let mut blamed: BTreeMap<(String, String, String), Blamed> = BTreeMap::new();
    for row in rows.rows() {
        let subject = row["subject"].text();
        let level = row["level"].text();
        if pair.is_some_and(|(source, target)| !concerns(&level, &subject, source, target)) {
            continue;
        }
        let at = row["time"].time().unwrap_or_default();
        let evidence = row["evidence"].text().trim_matches(['[', ']']).to_owned();
        let known = blamed.entry((describe(&row["verdict"].text(), &evidence), level, subject)).or_default();
        known.first = if known.windows.is_empty() { at } else { known.first.min(at) };
        if known.windows.is_empty() || at >= known.last {
            known.last = at;
            known.evidence = evidence;
        }
        known.windows.push(at);
        known.confidence = known.confidence.max(row["confidence"].number().unwrap_or_default());
        known.lost += row["lost"].number().unwrap_or_default();
        known.sent += row["sent"].number().unwrap_or_default();
    }
    let report = request.link_with_range("/reports/mesh-verdicts", &[]);
    if blamed.is_empty() {
        return Ok(html! {
            (block::empty("No faults found in this time range.", "Faults show only in the results of running probers, 30 seconds after their window ends."))
            p.note { "Computed by the report " a href=(report) { "Verdicts of the mesh" } "." }
        });
    }
    let mut blamed: Vec<_> = blamed.into_iter().collect();
    blamed.sort_by(|(_, a), (_, b)| b.last.cmp(&a.last).then(b.confidence.total_cmp(&a.confidence)));
    Ok(html! {
        (block::partial(rows.partial.as_deref()))
        @let table = ScrollTable::new("Verdicts", "data verdicts").caption("Faults, from their first window to their last")
            .texts(["verdict", "subject", "from", "to"]).numbers(["confidence", "affected (%)"]).texts(["evidence"]);
        (table.show(html! { @for ((verdict, level, subject), found) in &blamed { tr {
            td.t { span.badge.bad[verdict != OVERLOADED].warn[verdict == OVERLOADED] { (visible(verdict)) } }
            td { @if level != "spine" { (visible(level)) " " } strong { (visible(subject)) } }
            td.t data-label="from" { (time(found.first)) (course(request, found, window)) }
            td.t data-label="to" { (time(found.last + window * 1_000_000)) }
            td.n data-label="confidence" { (rounded(found.confidence)) }
            td.n data-label="affected (%)" { (rounded(100.0 * found.lost / found.sent.max(1.0))) }
            td { (visible(&found.evidence)) }
        } } }))
        p.note { "Computed by the report " a href=(report) { "Verdicts of the mesh" } ", in windows of " (window) " seconds." }
    })
}

/// Translates a verdict's code into network engineers' terms. The codes themselves cannot change, because they are
/// alert labels.
fn describe(verdict: &str, evidence: &str) -> String {
    match verdict {
        "up_side" => "uplink packet loss".to_owned(),
        "down_side" => "downlink packet loss".to_owned(),
        "cut_off" => "unreachable".to_owned(),
        "host" if evidence.contains(BUSY) => OVERLOADED.to_owned(),
        "host" => "host down".to_owned(),
        "spine" => "spine packet loss".to_owned(),
        "black_hole_tuple" => "5-tuple black hole".to_owned(),
        other => other.replace('_', " "),
    }
}

/// Draws the time range as a bar, and shades the windows that gave the verdict.
fn course(request: &RequestContext, found: &Blamed, window: i64) -> Html {
    let percent =
        |micros: i64| format!("{:.2}", 100.0 * micros as f64 / (request.range.end - request.range.start).max(1) as f64);
    html! {
        svg.track viewBox="0 0 100 8" preserveAspectRatio="none" shape-rendering="crispEdges" aria-hidden="true" {
            @for at in &found.windows { rect.fill x=(percent(at - request.range.start)) y="0" width=(percent(window * 1_000_000)) height="8" {} }
        }
    }
}

/// Returns true if a verdict belongs on the page of the nodes `source` and `target`. Verdicts on anything larger than a
/// node or a pair, such as a rack, always do.
fn concerns(level: &str, subject: &str, source: &str, target: &str) -> bool {
    match level {
        "node" => subject == source || subject == target,
        "pair" => {
            let ends: Vec<&str> = subject.split(" -> ").flat_map(|part| part.split(" - ")).collect();
            ends.contains(&source) && ends.contains(&target)
        }
        _ => true,
    }
}

/// Returns the report's SQL for the time from `start`, in windows of `window` seconds.
fn sql(request: &RequestContext, start: i64, window: i64) -> Result<String, ViewError> {
    let broken = || ViewError::new("the built-in verdicts report has no [alert] table");
    let rule =
        Rule::read("mesh-verdicts", REPORT).map_err(|error| ViewError::new(error.message))?.ok_or_else(broken)?;
    let mut range = request.range.clone();
    range.start = start;
    let mut values = of_range(&range);
    values.push(("window".to_owned(), Value::Seconds(window)));
    values.extend(rule.parameters.into_iter().filter(|(name, _)| name != "window"));
    Ok(fill(&rule.statement.text, &values).sql)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_tells_a_busy_host_from_a_dead_one() {
        assert!(REPORT.contains(&format!("'{BUSY}'")));
    }

    #[test]
    fn a_pair_has_the_verdicts_about_it_and_about_what_it_is_part_of() {
        assert!(
            concerns("pair", "b -> a", "a", "b")
                && concerns("pair", "a - b", "a", "b")
                && concerns("rack", "x", "a", "b")
        );
        assert!(
            !concerns("pair", "a - c", "a", "b") && !concerns("node", "c", "a", "b") && concerns("node", "b", "a", "b")
        );
    }
}
