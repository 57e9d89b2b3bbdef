//! Chooses the traces that can explain the [`Finding`]s: the minutes to read, and the spans that the traces must
//! contain.
//!
//! Findings that began together form an [`Onset`]. For each onset, traces are sought for a few [`Suspect`]s, such as
//! the requests to one operation.
use super::figures::Micros;
use super::findings::{Finding, Measure};
use super::harm::LASTING;
use super::rules::{CALM, MINUTES_MAX, Symptom};
use super::system::System;
use metlog_model::time::{MINUTE, minute_of};
use std::ops::Range;

/// The most onsets that are examined, starting with the worst findings. Each onset takes up to four queries.
const ONSETS_MAX: usize = 6;
/// The most operations of one finding for which traces are sought, which leaves room for the other findings.
const OPERATIONS_MAX: usize = 3;
/// The most suspects of one onset. Each suspect adds a column to a query.
const SUSPECTS_MAX: usize = 24;

/// Findings that began together, and so can share a sample of traces.
#[derive(Debug)]
pub(crate) struct Onset {
    /// The indices of the findings in the list of all findings.
    pub(crate) findings: Vec<usize>,
    /// The time range of the ordinary traces that serve for comparison. For a silence, the range of the last traces
    /// before the requests stopped.
    pub(crate) before: Range<Micros>,
    /// The time range of the traces that show the fault.
    pub(crate) during: Range<Micros>,
    /// True if all the findings are silences. The traces then only have to show who sent the last requests.
    pub(crate) is_silence: bool,
}

/// Selects the spans of one operation of a finding, or of all the finding's operations.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Suspect<'f> {
    pub(crate) finding: &'f Finding,
    pub(crate) operation: Option<&'f String>,
}

/// Groups the findings that traces can explain into onsets. `findings` must have the worst first.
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
        let is_silence = together.iter().all(|at| findings[*at].episode.symptom.lacks_rows());
        // The ordinary traces end a minute before the onset, since that minute may already have a few bad requests.
        let usual = first - MINUTE - MINUTES_MAX as Micros * MINUTE..first - MINUTE;
        let before = if is_silence { first - MINUTE..last + MINUTE } else { usual };
        // Stop reading when the findings end, since traces from after a brief incident may show the next one.
        let ends = together.iter().map(|at| findings[*at].first_minutes().end);
        let end = ends.fold(first, Micros::max).min(start(worst) + LASTING).min(system.observed.end);
        let during = first..end;
        onsets.push(Onset { findings: together, before, during, is_silence });
    }
    onsets
}

/// Returns true for a silence that did not begin together with another service's outage, nor a loss of traffic with its
/// slowdown. Traces can explain these only by showing who called, so reading them would be of no use.
fn is_lone_silence(finding: &Finding, all: &[Finding]) -> bool {
    let may_explain = |other: &Finding| {
        let Finding { service, episode, .. } = other;
        let may_stop = episode.symptom.is_outage() && (episode.since - finding.episode.since).abs() <= CALM;
        let may_thin = episode.symptom == Symptom::Slow && finding.is_thinned() && finding.may_begin_with(episode);
        *service != finding.service && (may_stop || may_thin)
    };
    finding.episode.symptom.lacks_rows() && !all.iter().any(may_explain)
}

impl Onset {
    /// Returns the kinds of spans whose traces are wanted. Every service gets one suspect before any service gets a
    /// second.
    pub(crate) fn suspects<'f>(&self, findings: &'f [Finding]) -> Vec<Suspect<'f>> {
        let key = |Suspect { finding, operation }: Suspect<'f>| {
            (&finding.service, finding.measure, &finding.environment, finding.episode.symptom, operation)
        };
        let mut turns: Vec<(usize, Suspect<'f>)> = Vec::new();
        for finding in self.findings.iter().map(|at| &findings[*at]) {
            let operations = match finding.episode.symptom {
                Symptom::Silent | Symptom::LessTraffic => vec![finding.operation.as_ref()],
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
