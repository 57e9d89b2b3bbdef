//! What is kept from one judgement to the next, so that an incident can outlast the past that is read.
//!
//! Each finding is kept with its baseline. It comes from the rows of one service, so whoever may read that service may
//! use it. Causes involve other services, and are worked out anew for each reader.
use super::figures::Micros;
use super::findings::{Finding, Measure};
use super::releases;
use super::rules::Episode;
use super::search::SETTLED;
use super::system::{Source, System, Target};
use metlog_model::time::HOUR;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What has lasted for longer than a weekend is taken to be meant, like a service that was retired.
const KEPT: Micros = 72 * HOUR;
/// This bounds the file, which is rewritten whenever a finding changes.
const FINDINGS_MAX: usize = 500;

/// The findings that last, and the long ones that have ended. Servers store this, so later releases must read it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Memory {
    findings: Vec<Kept>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Kept {
    finding: Finding,
    /// That of its service's requests.
    source: Source,
    /// For calls, how they name their peer, whose place differs between judgements.
    targets: BTreeSet<Target>,
    /// The services that used to answer them.
    callees: BTreeSet<String>,
}

impl Memory {
    /// The services and names of the operations that have a baseline.
    pub(crate) fn operations(&self) -> BTreeSet<(&String, &String)> {
        let mut operations = BTreeSet::new();
        for Kept { finding, .. } in self.findings.iter().filter(|kept| kept.finding.episode.until.is_none()) {
            operations.extend(finding.outcomes.keys().chain(&finding.operation).map(|name| (&finding.service, name)));
        }
        operations
    }

    /// True if a finding that lasts comes from a timer or a histogram.
    pub(crate) fn relies_on_metrics(&self) -> bool {
        self.findings.iter().any(|kept| matches!(kept.source, Source::Timer(_)) && kept.finding.episode.until.is_none())
    }

    /// The findings that bear on a system's time, the oldest first. It gains the services that have long been silent.
    pub(crate) fn recall(&self, system: &mut System, may_see: &dyn Fn(&str) -> bool) -> Vec<Finding> {
        let visible = self.findings.iter().filter(|kept| may_see(&kept.finding.service));
        let mut recalled = Vec::from_iter(visible.filter_map(|kept| kept.recall(system, may_see)));
        recalled.sort_by_key(|finding| finding.episode.since);
        recalled
    }

    /// The memory after a judgement of the present. `findings` have the worst first.
    pub(crate) fn after(&self, system: &System, findings: &[Finding]) -> Memory {
        let is_long =
            |finding: &&Finding| finding.episode.until.is_none_or(|it| it - finding.episode.time().start >= SETTLED);
        // The baseline is that of the judged time, so it says nothing about what ended before.
        let is_sound = |finding: &&Finding| {
            let is_same = |kept: &Kept| {
                kept.finding.service == finding.service && kept.finding.episode.overlaps(&finding.episode)
            };
            finding.episode.time().end >= system.judged_from || self.findings.iter().any(is_same)
        };
        let current = findings.iter().filter(is_long).filter(is_sound).map(|finding| Kept::new(system, finding));
        // Links in old notifications lead to these.
        let earlier = system.observed.end - KEPT..system.read_from;
        let past = self.findings.iter().filter(|kept| earlier.contains(&kept.finding.episode.time().end));
        Memory { findings: current.chain(past.cloned()).take(FINDINGS_MAX).collect() }
    }
}

impl Kept {
    fn new(system: &System, finding: &Finding) -> Kept {
        let peer = if let Measure::Calls(at) = finding.measure { system.peers.get(at) } else { None };
        Kept {
            finding: Finding { deploy: releases::deploy(system, finding).cloned(), ..finding.clone() },
            source: system.services.get(&finding.service).map(|sent| sent.source.clone()).unwrap_or_default(),
            targets: peer.map(|peer| peer.targets.clone()).unwrap_or_default(),
            callees: peer.map(|peer| peer.services.clone()).unwrap_or_default(),
        }
    }

    fn recall(&self, system: &mut System, may_see: &dyn Fn(&str) -> bool) -> Option<Finding> {
        let end = system.observed.end;
        let episode = as_of(self.finding.episode, end);
        let time = episode.time();
        if end - time.start < SETTLED || end - episode.since > KEPT || time.end < system.read_from {
            return None;
        }
        let mut finding = Finding { episode, ..self.finding.clone() };
        if let Measure::Calls(at) = &mut finding.measure {
            *at = system.peers.iter().position(|peer| !peer.targets.is_disjoint(&self.targets))?;
            system.peers[*at].services.extend(self.callees.iter().filter(|callee| may_see(callee)).cloned());
        }
        let sent = system.services.entry(finding.service.clone()).or_default();
        if sent.requests.is_empty() && sent.source != self.source {
            sent.source = self.source.clone();
            sent.earlier.requests.clear();
        }
        (finding.measure != Measure::Requests || sent.source == self.source).then_some(finding)
    }
}

/// An episode without what happened after a time.
fn as_of(episode: Episode, end: Micros) -> Episode {
    if episode.since >= end {
        return Episode { since: episode.time().start, until: None, milder_since: None, ..episode };
    }
    Episode { until: episode.until.filter(|until| *until < end), ..episode }
}
