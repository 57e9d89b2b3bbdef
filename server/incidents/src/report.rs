//! The judgement of all services at one time: reads their figures, and follows what is wrong to its cause.
use crate::describe::incident::Incident;
use crate::describe::sentence;
use crate::judge::blame::{Comparison, Verdict};
use crate::judge::deploys::Deploy;
use crate::judge::figures::Micros;
use crate::judge::findings::{self, Finding, Measure};
use crate::judge::incidents::{self, Diagnosis, Explained};
use crate::judge::memory::Memory;
use crate::judge::onsets;
use crate::judge::rules::Episode;
use crate::judge::system::{Node, System};
use crate::read::evidence::{self, Evidence};
use crate::read::spans::Spans;
use crate::read::system::Observed;
use crate::read::warehouse::{Error, Warehouse};
use crate::read::{self, traces};
use futures::future::{BoxFuture, join_all};
use std::collections::BTreeMap;
use std::ops::Range;

/// Details take queries of their own, so only so many incidents get them.
const DETAILED_MAX: usize = 8;

/// What is wrong at the end of a time range, and what was during it.
#[derive(Debug)]
pub struct Report {
    /// The figures that were judged.
    pub system: System,
    /// Those of each service and dependency. Several may overlap.
    pub episodes: BTreeMap<Node, Vec<Episode>>,
    /// Those that last, the most harmful first, and then those that ended in the time range, the latest first.
    pub incidents: Vec<Incident>,
    /// Why traces could not be read, so that causes may be missing.
    pub trace_error: Option<Error>,
    /// Why Prometheus's histograms could not be read, so that services may be missing.
    pub histogram_error: Option<Error>,
    /// True if an incident that was open may be missing for that reason, and so would seem to have ended.
    pub may_lack_known_incident: bool,
    /// What the next judgement is to be given; `None` unless this one is complete, and about the present.
    pub memory: Option<Memory>,
    /// Those of the time range; `None` if it reaches back further than what was read.
    pub deploys: Option<Vec<Deploy>>,
}

impl Report {
    /// Judges a time range. The future is boxed so that it is compiled once, in this crate.
    ///
    /// # Errors
    /// If the figures cannot be read.
    pub fn read<'w>(
        warehouse: &'w dyn Warehouse,
        range: Range<Micros>,
        now: Micros,
        memory: &'w Memory,
    ) -> BoxFuture<'w, Result<Report, Error>> {
        Box::pin(async move {
            let Observed { mut system, traced, is_routine, has_searched, histogram_error, deploys } =
                read::system::read(warehouse, &range, now, memory).await?;
            let recalled = memory.recall(&mut system, &|service| warehouse.may_see(service));
            let mut findings = findings::find(&system, &recalled);
            let may_lack_known_incident = histogram_error.is_some() && memory.relies_on_metrics();
            let is_complete = !system.is_partial && !may_lack_known_incident;
            let memory = (is_routine && is_complete).then(|| {
                let mut next = memory.after(&system, &findings);
                next.searched_before = has_searched.then_some(system.read_from);
                next
            });
            let mut episodes = episodes(&system, &findings);
            findings.retain(|finding| finding.episode.time().end >= range.start);
            let (explained, trace_error) = explain(&traced, &system, &findings).await;
            let diagnoses = incidents::join(&system, &explained);
            let mut described = Vec::new();
            for (at, diagnosis) in diagnoses.iter().enumerate() {
                // A cause whose own figures look well must still show its state.
                let origin = &diagnosis.origins[0];
                episodes.entry(origin.node.clone()).and_modify(|own| own.push(origin.worst().finding.episode));
                described.push(describe(warehouse, &system, diagnosis, at < DETAILED_MAX));
            }
            let incidents = join_all(described).await;
            Ok(Report {
                system,
                episodes,
                incidents,
                trace_error,
                histogram_error,
                may_lack_known_incident,
                memory,
                deploys,
            })
        })
    }
}

fn episodes(system: &System, findings: &[Finding]) -> BTreeMap<Node, Vec<Episode>> {
    let dependencies = (0..system.peers.len()).filter(|at| system.peers[*at].is_dependency()).map(Node::Peer);
    let nodes = system.services.keys().cloned().map(Node::Service).chain(dependencies);
    let mut episodes = BTreeMap::from_iter(nodes.map(|node| (node, Vec::new())));
    for finding in findings {
        let node = match finding.measure {
            Measure::Calls(peer) => Node::Peer(peer),
            _ => Node::Service(finding.service.clone()),
        };
        episodes.entry(node).and_modify(|own| own.push(finding.episode));
    }
    episodes
}

/// What is wrong is worth telling even if its traces cannot be read.
async fn explain(spans: &Spans<'_>, system: &System, findings: &[Finding]) -> (Vec<Explained>, Option<Error>) {
    let mut explained =
        Vec::from_iter(findings.iter().cloned().map(|finding| Explained { finding, verdict: Verdict::default() }));
    for onset in onsets::choose(system, findings) {
        let [before, during] = match traces::samples(spans, system, findings, &onset).await {
            Ok(samples) => samples,
            Err(error) => return (explained, Some(error)),
        };
        let comparison = Comparison::new(&before, &during);
        onset.findings.iter().for_each(|at| explained[*at].verdict = comparison.verdict(&findings[*at]));
    }
    (explained, None)
}

async fn describe(warehouse: &dyn Warehouse, system: &System, diagnosis: &Diagnosis, is_detailed: bool) -> Incident {
    let evidence = match diagnosis.origins.as_slice() {
        [origin] if is_detailed && origin.has_own_rows() => {
            evidence::read(warehouse, system, &origin.worst().finding).await
        }
        _ => Ok(Evidence::default()),
    };
    Incident::new(system, diagnosis, sentence::write(system, diagnosis, evidence))
}
