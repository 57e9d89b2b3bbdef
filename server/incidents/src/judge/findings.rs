//! Judges each operation, call and queue of each service against its own past, in each environment.
use super::figures::{Figures, Micros, Minutes, during, merged};
use super::rules::{self, Bad, CALM, Episode, Symptom};
use super::silence;
use super::system::{Operations, Sent, System};
use metlog_model::time::{MINUTE, minute_of};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// An incident is explained by this much of its beginning, so its sentence stays the same afterwards.
pub(crate) const FIRST: Micros = 5 * MINUTE;
/// An episode is forgotten if no request has come for this long, since nothing says whether it lasts.
const FORGOTTEN: Micros = 30 * MINUTE;
/// Queues exist to absorb bursts, so a shorter wait is never a symptom. In ms.
const WAIT_MIN: f64 = 10_000.0;
/// A single operation is missed only if it had this share of its service's requests.
const MISSED_SHARE: f64 = 0.25;
const NEARLY_ALL: f64 = 0.8;
/// The words by which health checks and scrapes are known.
const PROBES: [&str; 10] =
    ["health", "healthz", "healthcheck", "livez", "liveness", "ready", "readyz", "readiness", "ping", "metrics"];

/// Which figures of a service are meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Measure {
    Requests,
    /// Its calls to the peer at this place.
    Calls(usize),
    Waits,
    Messages,
}

/// What one operation did in the first minutes of an episode.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Outcome {
    pub(crate) criterion: Bad,
    pub(crate) all: f64,
    pub(crate) bad: f64,
    /// The rows that these were estimated from.
    pub(crate) stored: f64,
}

/// An episode of one operation of a service, or of all together.
#[derive(Debug, Clone)]
pub(crate) struct Finding {
    pub(crate) service: String,
    pub(crate) measure: Measure,
    /// `None` for all.
    pub(crate) environment: Option<String>,
    /// `None` for all.
    pub(crate) operation: Option<String>,
    pub(crate) episode: Episode,
    /// By name, for every operation of this measure and environment. Silences and messages have none.
    pub(crate) outcomes: BTreeMap<String, Outcome>,
    /// The number of failures in its first minutes, or the ms by which the slow requests exceeded their limit.
    pub(crate) harm: f64,
}

impl Finding {
    fn new(service: &str, measure: Measure, episode: Episode) -> Finding {
        let service = service.to_owned();
        Finding { service, measure, environment: None, operation: None, episode, outcomes: BTreeMap::new(), harm: 0.0 }
    }

    pub(crate) fn first_minutes(&self) -> Range<Micros> {
        let start = minute_of(self.episode.since);
        start..self.episode.time().end.min(start + FIRST)
    }

    pub(crate) fn is_about(&self, operation: &str) -> bool {
        self.operation.as_ref().is_none_or(|own| own == operation)
    }

    /// What makes a span of this name bad; `None` if the finding is about another operation.
    pub(crate) fn criterion(&self, name: &str) -> Option<Bad> {
        let (operation, outcome) = self.outcomes.get_key_value(name).or_else(|| self.outcomes.get_key_value(""))?;
        self.is_about(operation).then_some(outcome.criterion)
    }

    /// Its operations that had bad requests, those with the most first.
    pub(crate) fn worst_operations(&self) -> Vec<(&String, &Outcome)> {
        let mut own = Vec::from_iter(self.outcomes.iter().filter(|(name, it)| self.is_about(name) && it.bad > 0.0));
        own.sort_by(|(_, one), (_, two)| two.bad.total_cmp(&one.bad));
        own
    }

    /// The operation that has nearly all bad requests, although it does not have nearly all requests.
    pub(crate) fn main_operation(&self) -> Option<&String> {
        if self.outcomes.is_empty() {
            return self.operation.as_ref();
        }
        let (name, worst) = *self.worst_operations().first()?;
        let has_nearly_all =
            |part: fn(&Outcome) -> f64| part(worst) >= NEARLY_ALL * self.outcomes.values().map(part).sum::<f64>();
        (!name.is_empty() && has_nearly_all(|it| it.bad) && !has_nearly_all(|it| it.all)).then_some(name)
    }

    /// Sorts what lasts first, then by symptom, and then the most harmful first.
    pub(crate) fn rank(&self) -> impl Ord + use<> {
        (self.episode.until.is_some(), self.episode.symptom, std::cmp::Reverse(self.harm as u64))
    }
}

/// All findings, in the order of their [rank](Finding::rank).
pub(crate) fn find(system: &System) -> Vec<Finding> {
    let end = system.observed.end;
    let mut findings = Vec::new();
    for (service, sent) in &system.services {
        let mut own = bad_requests(service, Measure::Requests, &sent.requests, end);
        own.extend(bad_requests(service, Measure::Waits, &sent.waits, end));
        if !system.is_partial {
            own.extend(silences(service, sent, &system.observed));
        }
        // Errors in the log are no news while something else is wrong.
        let mut logging = rules::more_errors(&sent.messages, &system.observed);
        logging.retain(|episode| !own.iter().any(|other| other.episode.overlaps(episode)));
        findings.extend(own);
        findings.extend(logging.into_iter().map(|episode| Finding::new(service, Measure::Messages, episode)));
    }
    for (at, peer) in system.peers.iter().enumerate() {
        for (caller, calls) in &peer.calls {
            findings.extend(bad_requests(caller, Measure::Calls(at), calls, end));
        }
    }
    findings.sort_by_key(Finding::rank);
    findings
}

/// The operations of one environment, by name.
type Named<'s> = BTreeMap<&'s String, &'s Minutes>;

fn by_environment(operations: &Operations) -> BTreeMap<&String, Named<'_>> {
    let mut environments: BTreeMap<&String, Named<'_>> = BTreeMap::new();
    for (operation, minutes) in operations {
        environments.entry(&operation.environment).or_default().insert(&operation.name, minutes);
    }
    environments
}

fn is_probe(operation: &str) -> bool {
    let mut words = operation.split(|letter: char| !letter.is_ascii_alphanumeric());
    words.any(|word| PROBES.iter().any(|probe| probe.eq_ignore_ascii_case(word)))
}

fn bad_requests(service: &str, measure: Measure, operations: &Operations, end: Micros) -> Vec<Finding> {
    let symptoms: &[Symptom] =
        if measure == Measure::Waits { &[Symptom::Behind] } else { &[Symptom::Failing, Symptom::Slow] };
    let mut findings = Vec::new();
    for (environment, named) in by_environment(operations) {
        for &symptom in symptoms {
            let operations = named.iter().map(|(name, minutes)| (*name, (*minutes, criterion(symptom, minutes))));
            let series = Series { service, measure, environment, symptom, operations: operations.collect(), end };
            // Together they show a fault that is spread too thinly to show in any one.
            findings.extend(series.findings(None));
            if named.len() > 1 {
                findings.extend(named.keys().flat_map(|name| series.findings(Some(name))));
            }
        }
    }
    findings
}

fn criterion(symptom: Symptom, minutes: &Minutes) -> Bad {
    let limit = || rules::slow_ms(minutes).unwrap_or(f64::INFINITY);
    match symptom {
        Symptom::Slow => Bad::SlowerThan(limit()),
        Symptom::Behind => Bad::SlowerThan(limit().max(WAIT_MIN)),
        _ => Bad::Failed,
    }
}

/// The operations of one measure and environment, as they are judged for one symptom.
struct Series<'s> {
    service: &'s str,
    measure: Measure,
    environment: &'s String,
    symptom: Symptom,
    operations: BTreeMap<&'s String, (&'s Minutes, Bad)>,
    end: Micros,
}

impl Series<'_> {
    /// Judges one operation, or all but the health checks.
    fn findings(&self, operation: Option<&String>) -> Vec<Finding> {
        let has_only_probes = operation.is_none() && self.operations.keys().all(|name| is_probe(name));
        let is_judged = |name: &String| operation.map_or_else(|| has_only_probes || !is_probe(name), |it| it == name);
        let judged = Vec::from_iter(self.operations.iter().filter(|(name, _)| is_judged(name)).map(|(_, it)| *it));
        let shares = match (self.symptom, self.measure) {
            (Symptom::Failing, _) if operation.is_some() => rules::OF_OPERATION,
            (Symptom::Failing, Measure::Requests) => rules::OF_REQUESTS,
            (Symptom::Failing, _) => rules::OF_CALLS,
            _ => rules::OF_SLOW,
        };
        let mut episodes = rules::judge(self.symptom, &judged, shares, self.end);
        if let Some(lasting) = episodes.last_mut().filter(|episode| episode.until.is_none()) {
            let minutes = merged(judged.iter().map(|(minutes, _)| *minutes));
            // A call or an operation may be given up, as by a rollback. A service without requests has not recovered.
            if operation.is_some() || self.measure != Measure::Requests {
                lasting.until = silence::given_up(&minutes, lasting.since, self.end);
            }
            if lasting.until.is_none() && minutes.values().all(|figures| self.end - figures.last > FORGOTTEN) {
                episodes.pop();
            }
        }
        episodes.into_iter().map(|episode| self.finding(operation, episode)).collect()
    }

    fn finding(&self, operation: Option<&String>, episode: Episode) -> Finding {
        let mut finding = Finding::new(self.service, self.measure, episode);
        finding.environment = Some(self.environment.clone());
        finding.operation = operation.cloned();
        for (&name, &(minutes, criterion)) in &self.operations {
            let figures = during(minutes, &finding.first_minutes());
            let outcome =
                Outcome { criterion, all: figures.count, bad: criterion.count(&figures), stored: figures.stored };
            finding.outcomes.insert(name.clone(), outcome);
            finding.harm += match criterion {
                _ if !finding.is_about(name) => 0.0,
                Bad::Failed => figures.errors,
                Bad::SlowerThan(limit) => figures.bins.iter().map(|bin| bin.count * (bin.ms - limit).max(0.0)).sum(),
            };
        }
        finding
    }
}

/// The silences of a whole service, or else of its users in one environment, or else of one busy operation.
fn silences(service: &str, sent: &Sent, observed: &Range<Micros>) -> Vec<Finding> {
    let find = |measure: Measure, minutes: &Minutes| {
        silence::silent(minutes, observed).into_iter().map(move |episode| Finding::new(service, measure, episode))
    };
    if sent.requests.is_empty() {
        // Nobody misses a log of errors.
        let logged = Figures::sum(sent.messages.values());
        return find(Measure::Messages, &sent.messages).filter(|_| 2.0 * logged.errors < logged.count).collect();
    }
    let mut findings = Vec::from_iter(find(Measure::Requests, &merged(sent.requests.values())));
    let beginnings = BTreeSet::from_iter(sent.requests.values().filter_map(|minutes| minutes.keys().next().copied()));
    let mut add = |environment: &String, operation: Option<&String>, minutes: &Minutes| {
        for finding in find(Measure::Requests, minutes) {
            let since = finding.episode.since;
            let is_renamed = beginnings.range(since - FIRST..since + CALM).next().is_some();
            if !is_renamed && !findings.iter().any(|wider| wider.episode.overlaps(&finding.episode)) {
                findings.push(Finding {
                    environment: Some(environment.clone()),
                    operation: operation.cloned(),
                    ..finding
                });
            }
        }
    };
    let count = |minutes: &Minutes| minutes.values().map(|figures| figures.count).sum::<f64>();
    for (environment, mut named) in by_environment(&sent.requests).into_iter().filter(|_| sent.requests.len() > 1) {
        named.retain(|name, _| !is_probe(name));
        let of_users = merged(named.values().copied());
        add(environment, None, &of_users);
        named.retain(|name, minutes| !name.is_empty() && count(minutes) >= MISSED_SHARE * count(&of_users));
        named.into_iter().for_each(|(name, minutes)| add(environment, Some(name), minutes));
    }
    findings
}
