//! Keeps [`Finding`]s from one judgement to the next, so that an incident can last longer than the hours that are read.
//!
//! Say a service has been slow for ten hours, and a judgement reads the last three. All these rows are slow, so the
//! slowness would look usual. The remembered finding still has the limits from before the slowdown, and keeps the
//! incident open.
//!
//! A finding and its limits come from the rows of one service, so any user who may read that service may use the
//! finding. Causes involve other services, and are worked out anew for each user.
use super::figures::Micros;
use super::findings::{Extent, Finding, Measure};
use super::harm::LASTING;
use super::releases;
use super::rules::{Episode, Symptom};
use super::search::SETTLED;
use super::system::{Source, System, Target};
use metlog_model::time::HOUR;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How long a finding is kept. A change that outlasts a weekend is assumed to be intended, like a retired service.
const KEPT: Micros = 72 * HOUR;
/// Limits the size of the stored file, which is rewritten whenever a finding changes.
const FINDINGS_MAX: usize = 500;

/// The open findings, and the long findings that have ended. Servers store this value, so later releases must be able
/// to read the format.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Memory {
    findings: Vec<Kept>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Kept {
    finding: Finding,
    /// Where the requests of the finding's service came from.
    source: Source,
    /// For a finding about calls, the targets that identify the peer. The peer's index differs between judgements.
    targets: BTreeSet<Target>,
    /// The services that used to answer the calls.
    callees: BTreeSet<String>,
}

impl Memory {
    /// Returns the service and the name of each operation for which an open finding holds a baseline.
    pub(crate) fn operations(&self) -> BTreeSet<(&String, &String)> {
        let mut operations = BTreeSet::new();
        for Kept { finding, .. } in self.findings.iter().filter(|kept| kept.finding.episode.until.is_none()) {
            operations.extend(finding.outcomes.keys().chain(&finding.operation).map(|name| (&finding.service, name)));
        }
        operations
    }

    /// Adds the findings of `other`. Where two are about the same series and time, a judgement keeps one.
    pub(crate) fn with(mut self, other: &Memory) -> Memory {
        self.findings.extend_from_slice(&other.findings);
        self
    }

    /// Returns true if an open finding comes from a timer or a histogram.
    pub(crate) fn relies_on_metrics(&self) -> bool {
        self.findings.iter().any(|kept| matches!(kept.source, Source::Timer(_)) && kept.finding.episode.until.is_none())
    }

    /// Returns the remembered findings that are relevant to the time of `system`, with the oldest first.
    ///
    /// A service that has been silent for hours has no rows in `system`, so it is added there for its finding's sake.
    /// `may_see` says which services the user may read.
    pub(crate) fn recall(&self, system: &mut System, may_see: &dyn Fn(&str) -> bool) -> Vec<Finding> {
        let visible = self.findings.iter().filter(|kept| may_see(&kept.finding.service));
        let mut recalled = Vec::from_iter(visible.filter_map(|kept| kept.recall(system, may_see)));
        recalled.sort_by_key(|finding| finding.episode.since);
        recalled
    }

    /// Returns the memory for the next judgement, after a judgement of the present. `findings` must have the worst
    /// first.
    pub(crate) fn after(&self, system: &System, findings: &[Finding]) -> Memory {
        let is_long =
            |finding: &&Finding| finding.episode.until.is_none_or(|it| it - finding.episode.time().start >= SETTLED);
        // This judgement's baseline fits only the time of day that was asked for. A finding that ended before that time
        // may therefore be false, and is kept only if it was remembered already.
        let is_sound = |finding: &&Finding| {
            let is_same = |kept: &Kept| {
                kept.finding.service == finding.service && kept.finding.episode.overlaps(&finding.episode)
            };
            finding.episode.time().end >= system.judged_from || self.findings.iter().any(is_same)
        };
        let current = findings.iter().filter(is_long).filter(is_sound).map(|finding| Kept::new(system, finding));
        // Findings that ended before the rows that were read stay too, because links in old notifications lead to them.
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
        let is_known_death = self.finding.has_paged && episode.symptom == Symptom::Silent;
        // A young finding is judged anew instead of being recalled, since late rows may still change the result. A
        // silence that has already paged somebody is trusted sooner.
        if end - time.start < if is_known_death { LASTING } else { SETTLED } {
            return None;
        }
        if end - episode.since > KEPT || time.end < system.read_from {
            return None;
        }
        let mut finding = Finding { episode, harm: None, extent: Extent::default(), ..self.finding.clone() };
        if let Measure::Calls(at) = &mut finding.measure {
            *at = system.peers.iter().position(|peer| !peer.targets.is_disjoint(&self.targets))?;
            system.peers[*at].services.extend(self.callees.iter().filter(|callee| may_see(callee)).cloned());
        }
        let sent = system.services.entry(finding.service.clone()).or_default();
        // A finding's limits hold only for the source that they came from, such as spans or a timer. A service without
        // recent requests gets that source back. If the service now has another source, its findings about requests are
        // not recalled.
        if sent.requests.is_empty() && sent.source != self.source {
            sent.source = self.source.clone();
            sent.earlier.requests.clear();
        }
        // The rows named no environment when the finding was made, or an earlier release did not read it. No row could
        // end such a finding now, so it moves to the only environment, or is found anew in each of several.
        let named =
            BTreeSet::from_iter(sent.requests.keys().chain(sent.earlier.requests.keys()).map(|it| &it.environment));
        let is_unnamed = finding.environment.as_ref().is_some_and(String::is_empty) && self.source != Source::Spans;
        if is_unnamed && finding.measure == Measure::Requests && named.first().is_some_and(|name| !name.is_empty()) {
            finding.environment = Some((*named.first().filter(|_| named.len() == 1)?).clone());
        }
        (finding.measure != Measure::Requests || sent.source == self.source).then_some(finding)
    }
}

/// Returns an episode as it looked at the time `end`, without any later worsening or recovery.
fn as_of(episode: Episode, end: Micros) -> Episode {
    if episode.since >= end {
        return Episode { since: episode.time().start, until: None, milder_since: None, ..episode };
    }
    Episode { until: episode.until.filter(|until| *until < end), ..episode }
}
