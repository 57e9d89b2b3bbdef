//! Builds links to the web UI, with the filters and the time range that show the rows behind a claim in an incident's
//! description. Most links are about one [`Finding`].
use crate::judge::figures::Micros;
use crate::judge::findings::{Finding, Measure};
use crate::judge::rules::Symptom;
use crate::judge::system::{Source, System};
use crate::judge::tally::Bad;
use crate::read::traces::is_bad;
use crate::read::warehouse::iso;
use crate::requests::{ACCESSES, ERRORS, FAILED_ACCESSES, REQUESTS};
use metlog_filter::{Operator, term};
use metlog_model::time::{MINUTE, SECOND, minute_of};

/// If a service's traffic has stopped or dropped, the link's time range starts this long before, so that the page also
/// shows the earlier traffic.
const BEFORE_SILENCE: Micros = 10 * MINUTE;
/// A link that compares bad spans with good ones starts this long before the incident, since there may be hardly any
/// good spans during it.
const BEFORE_COMPARISON: Micros = 15 * MINUTE;

/// A link to a page of the web UI.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    /// The path of the page, such as `/traces`.
    pub path: &'static str,
    /// The query parameters, such as `filter`, `from` and `to`.
    pub parameters: Vec<(&'static str, String)>,
    /// A section of the page, such as `#versions`, or the empty string.
    pub fragment: &'static str,
}

pub(super) fn service(name: &str) -> Link {
    Link { path: "/services", parameters: vec![("service", name.to_owned())], fragment: "" }
}

/// Returns a link to a page, with the time range of a [`Finding`]. The range starts at least a minute early, because
/// the first bad requests may have been too few to be noticed.
pub(super) fn during(
    system: &System,
    finding: &Finding,
    path: &'static str,
    mut parameters: Vec<(&'static str, String)>,
) -> Link {
    let lead = if finding.episode.symptom.lacks_rows() { BEFORE_SILENCE } else { MINUTE };
    parameters.extend(time_range(system, finding, lead));
    Link { path, parameters, fragment: "" }
}

/// Returns `from` and `to`, in whole seconds, for the time of a finding and a `lead` before that time.
fn time_range(system: &System, finding: &Finding, lead: Micros) -> [(&'static str, String); 2] {
    let start = minute_of(finding.episode.since) - lead;
    let end = finding.episode.until.unwrap_or(system.observed.end);
    [("from", iso(start)), ("to", iso((end + SECOND - 1).div_euclid(SECOND) * SECOND))]
}

/// Returns a link to the calls to a peer. `peer` is an index into `system.peers`. `more` is empty, or an SQL condition
/// that begins with `and`.
pub(super) fn calls(system: &System, finding: &Finding, peer: usize, more: &str) -> Link {
    during(system, finding, "/explore", vec![("sql", system.peers[peer].listing(more))])
}

fn criterion(finding: &Finding) -> Option<Bad> {
    finding.worst_operations().first().map(|(_, outcome)| outcome.criterion)
}

/// Returns the filter for the rows of a finding's service that match all `terms`.
fn filter(finding: &Finding, terms: &[&str]) -> String {
    let terms = terms.iter().filter(|more| !more.is_empty());
    terms.fold(term("service", Operator::Equal, &finding.service), |filter, more| format!("{filter} {more}"))
}

/// Returns a link to the rows behind a finding. The filter `more` further restricts requests and jobs.
pub(super) fn rows(system: &System, finding: &Finding, more: &str) -> Link {
    let only = |symptom: Symptom, text: &'static str| if finding.episode.symptom == symptom { text } else { "" };
    let messages = |terms: &[&str]| during(system, finding, "/messages", vec![("filter", filter(finding, terms))]);
    let spans = |terms: &[&str]| {
        let sort = only(Symptom::Slow, "longest").to_owned();
        during(
            system,
            finding,
            "/traces",
            vec![("filter", filter(finding, terms)), ("results", "spans".to_owned()), ("sort", sort)],
        )
    };
    match (finding.measure, system.services.get(&finding.service).map(|sent| &sent.source)) {
        (Measure::Calls(peer), _) => calls(
            system,
            finding,
            peer,
            &criterion(finding).map(|it| format!("and {}", is_bad(it))).unwrap_or_default(),
        ),
        (Measure::Messages, _) => messages(&[only(Symptom::MoreErrors, ERRORS)]),
        (Measure::Waits, _) => spans(&["kind=consumer", more]),
        (_, Some(Source::AccessLog)) => messages(&[ACCESSES, more, only(Symptom::Failing, FAILED_ACCESSES)]),
        (_, Some(Source::Timer(name))) => match &system.services[&finding.service].charts {
            Some(charts) => {
                let chart = if finding.episode.symptom == Symptom::Slow { &charts.p95 } else { &charts.rates };
                during(system, finding, "/explore", vec![("promql", chart.clone())])
            }
            None => during(system, finding, "/series", vec![("find", filter(finding, &[])), ("name", name.clone())]),
        },
        _ => spans(&[REQUESTS, more, only(Symptom::Failing, "status=error")]),
    }
}

/// Returns a link that compares a finding's bad spans with the service's other spans of the same kind.
pub(super) fn comparison(system: &System, finding: &Finding) -> Option<Link> {
    let kind = match finding.measure {
        Measure::Requests if system.services.get(&finding.service)?.is_traced => REQUESTS,
        Measure::Calls(_) => "(kind=client or kind=producer)",
        _ => return None,
    };
    let bad = match criterion(finding)? {
        Bad::Failed => "status=error".to_owned(),
        Bad::SlowerThan(ms) => format!("duration_nanos>{:.0}", ms * 1e6),
    };
    let mut parameters = vec![("base", filter(finding, &[kind])), ("filter", bad)];
    parameters.extend(time_range(system, finding, BEFORE_COMPARISON));
    Some(Link { path: "/traces/compare", parameters, fragment: "" })
}
