//! Runs one judgement of all services. It reads their figures, finds what is wrong, and looks for each fault's cause in
//! traces.
//!
//! A page of the web UI runs a judgement when it is viewed, and an alert rule runs one periodically. A [`Memory`]
//! carries long incidents from one judgement to the next.
use crate::describe::incident::Incident;
use crate::judge::blame::{Comparison, Verdict};
use crate::judge::deploys::Deploy;
use crate::judge::figures::Micros;
use crate::judge::findings::{Finding, Measure};
use crate::judge::incidents::{self, Diagnosis, Explained};
use crate::judge::memory::Memory;
use crate::judge::onsets::{self, Onset};
use crate::judge::rules::Episode;
use crate::judge::sample::{Sample, Span};
use crate::judge::search;
use crate::judge::system::{Node, System};
use crate::read::evidence::{self, Evidence};
use crate::read::peers::Answers;
use crate::read::system::Observed;
use crate::read::warehouse::{Error, Warehouse};
use crate::read::{self, traces};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::ops::Range;

/// The most incidents that get details, such as the affected host or a new exception. The details take extra queries.
const DETAILED_MAX: usize = 8;

/// The incidents that are open at the end of a time range, or that ended during the range.
#[derive(Debug, Default)]
pub struct Report {
    /// The figures that were judged. Of a long range, these and the `episodes` cover only the last hours.
    pub system: System,
    /// The periods in which each service and dependency had a symptom. These episodes may overlap.
    pub episodes: BTreeMap<Node, Vec<Episode>>,
    /// The open incidents, with the most harmful first. The incidents that ended in the range follow, with the latest
    /// first.
    pub incidents: Vec<Incident>,
    /// The error from reading traces, if any. Incidents may then lack their causes.
    pub trace_error: Option<Error>,
    /// The error from reading Prometheus histograms, if any. Services may then be missing.
    pub histogram_error: Option<Error>,
    /// True if `histogram_error` may hide an open incident, which would then seem to have ended.
    pub may_lack_known_incident: bool,
    /// The memory to pass to the next judgement. `None` unless this judgement is complete and about the present.
    pub memory: Option<Memory>,
    /// The memory for the next piece of a long range.
    pub(crate) learnt: Memory,
    /// The deploys in the requested range. They are found by comparing versions with those of the equally long period
    /// before that range, so this is `None` if that period was not read in full.
    pub deploys: Option<Vec<Deploy>>,
}

impl Report {
    /// Judges a range of a few hours. `asked_until` is the end of the whole range, of which this may be a piece.
    pub(crate) async fn read_piece(
        warehouse: &dyn Warehouse,
        range: Range<Micros>,
        asked_until: Micros,
        now: Micros,
        memory: &Memory,
        answers: &mut Answers,
    ) -> Result<Report, Error> {
        let Observed { mut system, traced, is_routine, histogram_error, deploys } =
            read::system::read(warehouse, &range, now, memory, answers).await?;
        system.asked_until = asked_until;
        let mut search = Search::new(&mut system, memory, &|service| warehouse.may_see(service));
        let may_lack_known_incident = histogram_error.is_some() && memory.relies_on_metrics();
        let is_complete = !system.is_partial && !may_lack_known_incident;
        let mut trace_error = None;
        for onset in onsets::choose(&system, &search.findings) {
            match traces::samples(&traced, &system, &search.findings, &onset).await {
                Ok(samples) => search.explain(&onset, &samples),
                // An incident is worth reporting even if its traces cannot be read.
                Err(error) => {
                    trace_error = Some(error);
                    break;
                }
            }
        }
        let diagnoses = search.diagnoses(&system);
        let mut described = Vec::new();
        for (at, diagnosis) in diagnoses.iter().enumerate() {
            described.push(describe(warehouse, &system, diagnosis, now, at < DETAILED_MAX));
        }
        let incidents = join_all(described).await;
        Ok(Report {
            system,
            episodes: search.episodes,
            incidents,
            trace_error,
            histogram_error,
            may_lack_known_incident,
            memory: (is_routine && is_complete).then(|| search.memory.clone()),
            learnt: search.memory,
            deploys,
        })
    }

    /// Judges figures that are already in memory, as in a simulation. `traces` returns the spans of some traces in a
    /// time range. The descriptions lack the details that take extra queries.
    pub fn from_figures(mut system: System, traces: &dyn Fn(&Range<Micros>) -> Vec<Span>, memory: &Memory) -> Report {
        let mut search = Search::new(&mut system, memory, &|_| true);
        for onset in onsets::choose(&system, &search.findings) {
            let before = Sample::new(&system, traces(&onset.before), &Sample::default());
            let during = Sample::new(&system, traces(&onset.during), &before);
            search.explain(&onset, &[before, during]);
        }
        let diagnoses = search.diagnoses(&system);
        let incidents = diagnoses.iter().map(|it| Incident::new(&system, it, &Ok(Evidence::default()))).collect();
        Report { system, episodes: search.episodes, incidents, memory: Some(search.memory), ..Report::default() }
    }
}

/// A judgement in progress. Traces give each [`Finding`] a [`Verdict`] about its cause.
struct Search {
    /// The findings in the requested range. `verdicts` has the verdict for each finding at the same index.
    findings: Vec<Finding>,
    verdicts: Vec<Verdict>,
    episodes: BTreeMap<Node, Vec<Episode>>,
    /// The memory to pass to the next judgement.
    memory: Memory,
}

impl Search {
    fn new(system: &mut System, memory: &Memory, may_see: &dyn Fn(&str) -> bool) -> Search {
        let recalled = memory.recall(system, may_see);
        let mut findings = search::find(system, &recalled);
        system.services.retain(|name, sent| !sent.is_absent() || findings.iter().any(|it| it.service == *name));
        let memory = memory.after(system, &findings);
        let episodes = episodes(system, &findings);
        findings.retain(|finding| finding.episode.time().end >= system.judged_from);
        Search { verdicts: vec![Verdict::default(); findings.len()], findings, episodes, memory }
    }

    fn explain(&mut self, onset: &Onset, [before, during]: &[Sample; 2]) {
        let comparison = Comparison::new(before, during);
        for &at in &onset.findings {
            self.verdicts[at] = comparison.verdict(&self.findings[at]);
        }
    }

    fn diagnoses(&mut self, system: &System) -> Vec<Diagnosis> {
        let pairs = self.findings.drain(..).zip(self.verdicts.drain(..));
        let explained = Vec::from_iter(pairs.map(|(finding, verdict)| Explained { finding, verdict }));
        let diagnoses = incidents::join(system, &explained);
        for origin in diagnoses.iter().map(|diagnosis| &diagnosis.origins[0]) {
            // The cause must show as affected even if its own figures look healthy.
            self.episodes.entry(origin.node.clone()).and_modify(|own| own.push(origin.worst().finding.episode));
        }
        diagnoses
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

async fn describe(
    warehouse: &dyn Warehouse,
    system: &System,
    diagnosis: &Diagnosis,
    now: Micros,
    is_detailed: bool,
) -> Incident {
    let evidence = match diagnosis.origins.as_slice() {
        [origin] if is_detailed && origin.has_own_rows() => {
            evidence::read(warehouse, system, &origin.worst().finding, now).await
        }
        _ => Ok(Evidence::default()),
    };
    Incident::new(system, diagnosis, &evidence)
}
