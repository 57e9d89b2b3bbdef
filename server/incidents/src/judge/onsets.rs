//! Chooses the traces that can explain the findings: from which minutes, and with which spans.
use super::figures::Micros;
use super::findings::{Finding, Measure};
use super::harm::LASTING;
use super::rules::{CALM, MINUTES_MAX, Symptom};
use super::system::System;
use metlog_model::time::{MINUTE, minute_of};
use std::ops::Range;

/// Each onset takes four queries, so only those of the worst findings are examined.
const ONSETS_MAX: usize = 6;
/// Traces are looked for with so many operations of each finding, so that other findings get their turn.
const OPERATIONS_MAX: usize = 3;
/// The same for each onset. Each operation adds a column to a query.
const SUSPECTS_MAX: usize = 24;

/// Findings that began together, and so can share a sample of traces.
#[derive(Debug)]
pub(crate) struct Onset {
    /// Their places among all findings.
    pub(crate) findings: Vec<usize>,
    pub(crate) before: Range<Micros>,
    pub(crate) during: Range<Micros>,
    /// True if all its findings are silences, so that traces need only tell who sent their last requests.
    pub(crate) is_silence: bool,
}

/// The spans of one operation of a finding, or of all its operations.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Suspect<'f> {
    pub(crate) finding: &'f Finding,
    pub(crate) operation: Option<&'f String>,
}

/// `findings` have the worst first.
pub(crate) fn choose(system: &System, findings: &[Finding]) -> Vec<Onset> {
    let has_traces = |finding: &Finding| match finding.measure {
        _ if is_lone_silence(finding, findings) => false,
        Measure::Requests => system.services.get(&finding.service).is_some_and(|sent| sent.is_traced),
        Measure::Calls(_) => true,
        Measure::Waits | Measure::Messages => false,
    };
    let start = |at: usize| minute_of(findings[at].episode.since);
    let mut left = Vec::from_iter((0..findings.len()).filter(|at| has_traces(&findings[*at])));
    let mut onsets = Vec::new();
    while let Some(worst) = left.first().copied().filter(|_| onsets.len() < ONSETS_MAX) {
        let together = Vec::from_iter(left.extract_if(.., |at| (start(*at) - start(worst)).abs() <= CALM));
        let first = together.iter().map(|at| start(*at)).fold(start(worst), Micros::min);
        let last = together.iter().map(|at| start(*at)).fold(first, Micros::max);
        let is_silence = together.iter().all(|at| findings[*at].episode.symptom == Symptom::Silent);
        // The first bad requests may be too few to begin an episode, and lie in the minute before.
        let usual = first - MINUTE - MINUTES_MAX as Micros * MINUTE..first - MINUTE;
        let before = if is_silence { first - MINUTE..last + MINUTE } else { usual };
        // Traces from after a brief incident may show the next one.
        let ends = together.iter().map(|at| findings[*at].first_minutes().end);
        let end = ends.fold(first, Micros::max).min(start(worst) + LASTING).min(system.observed.end);
        let during = first..end;
        onsets.push(Onset { findings: together, before, during, is_silence });
    }
    onsets
}

/// Only an outage of another service at the same time could explain a silence.
fn is_lone_silence(finding: &Finding, all: &[Finding]) -> bool {
    let mut outages = all.iter().filter(|other| other.service != finding.service && other.episode.symptom.is_outage());
    finding.episode.symptom == Symptom::Silent
        && outages.all(|other| (other.episode.since - finding.episode.since).abs() > CALM)
}

impl Onset {
    /// The spans whose traces are wanted. Every service gets its turn before any has a second.
    pub(crate) fn suspects<'f>(&self, findings: &'f [Finding]) -> Vec<Suspect<'f>> {
        let key = |Suspect { finding, operation }: Suspect<'f>| {
            (&finding.service, finding.measure, &finding.environment, finding.episode.symptom, operation)
        };
        let mut turns: Vec<(usize, Suspect<'f>)> = Vec::new();
        for finding in self.findings.iter().map(|at| &findings[*at]) {
            let operations = match finding.episode.symptom {
                Symptom::Silent => vec![finding.operation.as_ref()],
                _ => finding.worst_operations().into_iter().take(OPERATIONS_MAX).map(|(name, _)| Some(name)).collect(),
            };
            for suspect in operations.into_iter().map(|operation| Suspect { finding, operation }) {
                if turns.iter().all(|(_, known)| key(*known) != key(suspect)) {
                    let turn = turns.iter().filter(|(_, known)| known.finding.service == finding.service).count();
                    turns.push((turn, suspect));
                }
            }
        }
        turns.sort_by_key(|(turn, _)| *turn);
        turns.into_iter().map(|(_, suspect)| suspect).take(SUSPECTS_MAX).collect()
    }
}
