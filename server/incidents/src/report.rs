//! The judgement of all services at one time: reads their figures, and follows what is wrong to its cause.
use crate::describe::incident::Incident;
use crate::describe::sentence;
use crate::judge::blame::{Comparison, Verdict};
use crate::judge::deploys::Deploy;
use crate::judge::figures::Micros;
use crate::judge::findings::{self, Finding, Measure};
use crate::judge::incidents::{self, Diagnosis, Explained};
use crate::judge::onsets;
use crate::judge::rules::Episode;
use crate::judge::system::{Node, System};
use crate::read::evidence::{self, Evidence};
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
    /// From when rows were read.
    pub start: Micros,
    /// Those of the time range; `None` if it reaches back further than what was read.
    pub deploys: Option<Vec<Deploy>>,
}

impl Report {
    /// Judges a time range. The future is boxed so that it is compiled once, in this crate.
    ///
    /// # Errors
    /// If the figures cannot be read.
    pub fn read(warehouse: &dyn Warehouse, range: Range<Micros>, now: Micros) -> BoxFuture<'_, Result<Report, Error>> {
        Box::pin(async move {
            let Observed { system, start, deploys } = read::system::read(warehouse, &range, now).await?;
            let mut findings = findings::find(&system);
            let mut episodes = episodes(&system, &findings);
            findings.retain(|finding| finding.episode.time().end >= range.start);
            let (explained, trace_error) = explain(warehouse, &system, &findings).await;
            let diagnoses = incidents::join(&system, &explained);
            let mut described = Vec::new();
            for (at, diagnosis) in diagnoses.iter().enumerate() {
                // A cause whose own figures look well must still show its state.
                let origin = &diagnosis.origins[0];
                episodes.entry(origin.node.clone()).and_modify(|own| own.push(origin.worst().finding.episode));
                described.push(describe(warehouse, &system, diagnosis, start, at < DETAILED_MAX));
            }
            let incidents = join_all(described).await;
            Ok(Report { system, episodes, incidents, trace_error, start, deploys })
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
async fn explain(warehouse: &dyn Warehouse, system: &System, findings: &[Finding]) -> (Vec<Explained>, Option<Error>) {
    let mut explained =
        Vec::from_iter(findings.iter().cloned().map(|finding| Explained { finding, verdict: Verdict::default() }));
    for onset in onsets::choose(system, findings) {
        let [before, during] = match traces::samples(warehouse, system, findings, &onset).await {
            Ok(samples) => samples,
            Err(error) => return (explained, Some(error)),
        };
        let comparison = Comparison::new(&before, &during);
        onset.findings.iter().for_each(|at| explained[*at].verdict = comparison.verdict(&findings[*at]));
    }
    (explained, None)
}

async fn describe(
    warehouse: &dyn Warehouse,
    system: &System,
    diagnosis: &Diagnosis,
    start: Micros,
    is_detailed: bool,
) -> Incident {
    let evidence = match diagnosis.origins.as_slice() {
        [origin] if is_detailed && origin.has_own_rows() => {
            evidence::read(warehouse, system, &origin.worst().finding, start).await
        }
        _ => Ok(Evidence::default()),
    };
    Incident::new(system, diagnosis, sentence::write(system, diagnosis, evidence, start))
}
