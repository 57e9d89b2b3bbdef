//! Turns spans into figures and samples as the queries do, so that the rules can be tested without an engine.
use crate::judge::blame::{Comparison, Verdict};
use crate::judge::figures::{Bin, Figures, Micros, Minutes};
use crate::judge::incidents::{self, Diagnosis, Explained};
use crate::judge::onsets::{self, Suspect};
use crate::judge::sample::{Role, Sample, Span};
use crate::judge::search;
use crate::judge::system::{Operation, Peer, System};
use metlog_model::time::minute_of;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

/// Adds a request to a bin that is about as wide as the bins of the real query.
pub(super) fn record(minutes: &mut Minutes, at: Micros, ms: f64, has_failed: bool) {
    let ms = ((10.0 * ms.ln()).round() / 10.0).exp();
    let errors = f64::from(u8::from(has_failed));
    let minute = minutes.entry(minute_of(at)).or_default();
    match minute.bins.binary_search_by(|bin| bin.ms.total_cmp(&ms)) {
        Ok(place) => {
            minute.bins[place].count += 1.0;
            minute.bins[place].failed += errors;
        }
        Err(place) => minute.bins.insert(place, Bin { ms, count: 1.0, failed: errors }),
    }
    minute.add(&Figures {
        count: 1.0,
        errors,
        stored: 1.0,
        stored_errors: errors,
        first: at,
        last: at,
        bins: Vec::new(),
    });
}

#[derive(Clone, Default)]
pub(super) struct Recording {
    pub(super) system: System,
    pub(super) traces: Vec<Rc<[Span]>>,
}

impl Recording {
    /// The role of a call to the peer with this name.
    pub(super) fn call(&mut self, name: &str) -> Role {
        let peers = &mut self.system.peers;
        Role::Call(peers.iter().position(|peer| peer.name == name).unwrap_or_else(|| {
            peers.push(Peer { name: name.to_owned(), ..Peer::default() });
            peers.len() - 1
        }))
    }

    pub(super) fn add(&mut self, trace: Vec<Span>) {
        for span in &trace {
            let operations = match span.role {
                Role::Request | Role::Job => {
                    let sent = self.system.services.entry(span.service.clone()).or_default();
                    sent.is_traced = true;
                    &mut sent.requests
                }
                Role::Call(peer) => self.system.peers[peer].calls.entry(span.service.clone()).or_default(),
                Role::Step => continue,
            };
            let operation = Operation { environment: span.environment.clone(), name: span.name.clone() };
            record(operations.entry(operation).or_default(), span.start, span.ms, span.has_failed);
        }
        self.traces.push(trace.into());
    }

    fn spans(&self, suspects: &[Suspect<'_>], time: &Range<Micros>, are_bad: bool, most: usize) -> Vec<Span> {
        let mut candidates = Vec::from_iter(
            (0..self.traces.len()).filter(|at| self.traces[*at].first().is_some_and(|span| time.contains(&span.start))),
        );
        // Shuffle the traces, since the real query picks traces by ID and IDs are unrelated to time.
        candidates.sort_by_key(|at| (*at as u32).wrapping_mul(0x9e37_79b9));
        let mut chosen: BTreeSet<usize> = BTreeSet::new();
        for Suspect { finding, operation } in suspects {
            let is_wanted = |span: &Span| {
                let is_named =
                    operation.is_none_or(|name| *name == span.name || !finding.outcomes.contains_key(&span.name));
                span.belongs_to(finding) && is_named && (!are_bad || span.shows(finding))
            };
            chosen.extend(candidates.iter().filter(|at| self.traces[**at].iter().any(is_wanted)).take(most));
        }
        chosen.into_iter().flat_map(|at| self.traces[at].to_vec()).collect()
    }

    pub(super) fn incidents(&self) -> Vec<Diagnosis> {
        let system = &self.system;
        let findings = search::find(system, &[]);
        let unexplained = findings.iter().cloned().map(|finding| Explained { finding, verdict: Verdict::default() });
        let mut explained = Vec::from_iter(unexplained);
        for onset in onsets::choose(system, &findings) {
            let suspects = onset.suspects(&findings);
            let most = if onset.is_silence { 4 } else { 16 };
            let before = Sample::new(system, self.spans(&suspects, &onset.before, false, most), &Sample::default());
            let during = Sample::new(system, self.spans(&suspects, &onset.during, true, most), &before);
            let comparison = Comparison::new(&before, &during);
            onset.findings.iter().for_each(|at| explained[*at].verdict = comparison.verdict(&findings[*at]));
        }
        incidents::join(system, &explained)
    }
}
