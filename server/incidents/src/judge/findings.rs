//! Judges each operation, call and queue of each service against its own past, in each environment.
use super::deploys::Deploy;
use super::figures::{Figures, Micros, Minutes, during, merged};
use super::rules::{self, Bad, CALM, Episode, Judged, Known, Symptom};
use super::silence::{self, Slump};
use super::system::{Operations, Sent, System};
use metlog_model::time::{MINUTE, minute_of};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// An incident is explained by this much of its beginning, so its sentence stays the same afterwards.
pub(crate) const FIRST: Micros = 5 * MINUTE;
/// A younger episode is judged anew each time, since late rows may still change it.
pub(super) const SETTLED: Micros = 15 * MINUTE;
/// The limit of an operation with too short a past, in ms. It is stored, and JSON has no infinity.
const NO_LIMIT: f64 = 1e15;
/// An episode is forgotten if no request has come for this long, since nothing says whether it lasts.
const FORGOTTEN: Micros = 30 * MINUTE;
/// Queues exist to absorb bursts, so a shorter wait is never a symptom. In ms.
const WAIT_MIN: f64 = 10_000.0;
/// A single operation is missed only if it had this share of its service's requests.
const MISSED_SHARE: f64 = 0.25;
const NEARLY_ALL: f64 = 0.8;
/// The words by which health checks and scrapes are known.
pub(crate) const PROBES: [&str; 11] = [
    "health",
    "healthz",
    "healthcheck",
    "livez",
    "liveness",
    "ready",
    "readyz",
    "readiness",
    "ping",
    "metrics",
    "prometheus",
];

/// Which figures of a service are meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Measure {
    Requests,
    /// Its calls to the peer at this place.
    Calls(usize),
    Waits,
    Messages,
}

/// What one operation did in the first minutes of an episode.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) criterion: Bad,
    pub(crate) all: f64,
    pub(crate) bad: f64,
    /// The rows that these were estimated from.
    pub(crate) stored: f64,
}

/// An episode of one operation of a service, or of all together.
#[derive(Debug, Clone, Serialize, Deserialize)]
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
    /// The share of bad requests before it. With the criteria in `outcomes`, this is its baseline.
    pub(crate) usual: f64,
    /// For a silence with a trickle of requests, the number in a minute above which it ends.
    pub(crate) trickle_max: Option<f64>,
    /// From when rows had been read when it was found.
    pub(crate) read_from: Micros,
    /// The deploy that an earlier judgement blamed.
    pub(crate) deploy: Option<Deploy>,
}

impl Finding {
    fn new(service: &str, measure: Measure, episode: Episode) -> Finding {
        let service = service.to_owned();
        Finding {
            service,
            measure,
            environment: None,
            operation: None,
            episode,
            outcomes: BTreeMap::new(),
            harm: 0.0,
            usual: 0.0,
            trickle_max: None,
            read_from: 0,
            deploy: None,
        }
    }

    fn is_of_same_series(&self, other: &Finding) -> bool {
        self.service == other.service
            && self.measure == other.measure
            && self.environment == other.environment
            && self.operation == other.operation
            && self.episode.symptom == other.episode.symptom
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

/// All findings, in the order of their [rank](Finding::rank). `recalled` are those of earlier judgements, the
/// oldest first.
pub(crate) fn find(system: &System, recalled: &[Finding]) -> Vec<Finding> {
    let end = system.observed.end;
    let mut findings = Vec::new();
    for (service, sent) in &system.services {
        findings.extend(bad_requests(service, Measure::Requests, &sent.requests, end));
        findings.extend(bad_requests(service, Measure::Waits, &sent.waits, end));
        if !system.is_partial {
            // Scrapes may be a minute apart, and one may fail.
            let is_clear = |it: &Finding| it.episode.until.unwrap_or(end) - it.episode.since > CALM;
            let silences = silences(service, sent, &system.observed);
            findings.extend(silences.into_iter().filter(|it| sent.charts.is_none() || is_clear(it)));
        }
        findings.extend(more_errors(service, sent, &system.observed, None));
    }
    for (at, peer) in system.peers.iter().enumerate() {
        for (caller, calls) in &peer.calls {
            findings.extend(bad_requests(caller, Measure::Calls(at), calls, end));
        }
    }
    findings.iter_mut().for_each(|finding| finding.read_from = system.read_from);
    for earlier in recalled {
        let Some(resumed) = resume(system, earlier) else { continue };
        findings.retain(|it| !it.is_of_same_series(earlier) || it.episode.time().end <= earlier.episode.time().start);
        findings.extend(resumed.into_iter().map(|it| match it.episode.since {
            since if since != earlier.episode.since => Finding { read_from: system.read_from, ..it },
            since if since < system.read_from => Finding { episode: it.episode, ..earlier.clone() },
            _ => Finding { read_from: earlier.read_from, deploy: earlier.deploy.clone(), ..it },
        }));
    }
    // Errors in the log are no news while something else is wrong with the service.
    let mut logging = Vec::from_iter(findings.extract_if(.., |it| it.episode.symptom == Symptom::MoreErrors));
    logging.retain(|logged| {
        let mut own = findings.iter().filter(|it| it.service == logged.service);
        !own.any(|it| !matches!(it.measure, Measure::Calls(_)) && it.episode.overlaps(&logged.episode))
    });
    findings.extend(logging);
    findings.sort_by_key(Finding::rank);
    findings
}

/// An earlier finding as it is now, and those of its series after it, all by its baseline. `None` if the rows no longer
/// bear it out.
fn resume(system: &System, earlier: &Finding) -> Option<Vec<Finding>> {
    let Finding { ref service, measure, episode, usual, .. } = *earlier;
    let known = Some(Known { episode, usual });
    let sent = system.services.get(service)?;
    let operations = match (episode.symptom, measure) {
        (Symptom::Silent, _) => return resume_silence(system, sent, earlier),
        (_, Measure::Messages) => return Some(more_errors(service, sent, &system.observed, known)),
        (_, Measure::Requests) => &sent.requests,
        (_, Measure::Waits) => &sent.waits,
        (_, Measure::Calls(peer)) => system.peers[peer].calls.get(service)?,
    };
    let symptom = episode.symptom;
    let environment = earlier.environment.as_ref()?;
    let operations = by_environment(operations).remove(environment)?.into_iter().map(|(name, minutes)| {
        let kept = earlier.outcomes.get(name).map(|it| it.criterion).filter(|it| *it != Bad::SlowerThan(NO_LIMIT));
        (name, (minutes, kept.unwrap_or_else(|| criterion(symptom, minutes))))
    });
    let end = system.observed.end;
    let series = Series { service, measure, environment, symptom, operations: operations.collect(), end };
    Some(series.findings(earlier.operation.as_ref(), known))
}

fn resume_silence(system: &System, sent: &Sent, earlier: &Finding) -> Option<Vec<Finding>> {
    let missed = sent.requests.iter().filter(|(it, _)| {
        let is_meant = |own: &String| *own == it.environment && earlier.is_about(&it.name) && !is_probe(&it.name);
        earlier.environment.as_ref().is_none_or(is_meant)
    });
    let mut minutes =
        if earlier.measure == Measure::Messages { sent.messages.clone() } else { merged(missed.map(|(_, it)| it)) };
    minutes.retain(|_, figures| figures.last > earlier.episode.since);
    let is_back = |figures: &&Figures| earlier.trickle_max.is_none_or(|most| figures.count > most);
    let until = minutes.values().find(is_back).map(|figures| figures.first);
    if until.is_some_and(|until| until - earlier.episode.since < SETTLED) {
        return None;
    }
    let alike = |episode, trickle_max| Finding { episode, trickle_max, deploy: None, ..earlier.clone() };
    let mut findings = vec![alike(Episode { until, ..earlier.episode }, earlier.trickle_max)];
    if let Some(until) = until.filter(|_| !system.is_partial) {
        let later = until..system.observed.end;
        minutes.retain(|_, figures| figures.first >= until);
        findings.extend(silence::silent(&minutes, &later).into_iter().map(|episode| alike(episode, None)));
        if earlier.environment.is_some() {
            let slumps = silence::slumps(&minutes, &later);
            findings.extend(slumps.into_iter().map(|slump| alike(slump.episode, Some(slump.trickle_max))));
        }
    }
    Some(findings)
}

fn more_errors(service: &str, sent: &Sent, observed: &Range<Micros>, known: Option<Known>) -> Vec<Finding> {
    let Judged { episodes, usual } = rules::more_errors(&sent.messages, observed, known);
    episodes.into_iter().map(|episode| Finding { usual, ..Finding::new(service, Measure::Messages, episode) }).collect()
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
            findings.extend(series.findings(None, None));
            if named.len() > 1 {
                findings.extend(named.keys().flat_map(|name| series.findings(Some(name), None)));
            }
        }
    }
    findings
}

fn criterion(symptom: Symptom, minutes: &Minutes) -> Bad {
    let limit = || rules::slow_ms(minutes, Micros::MIN).unwrap_or(NO_LIMIT);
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
    fn findings(&self, operation: Option<&String>, known: Option<Known>) -> Vec<Finding> {
        let has_only_probes = operation.is_none() && self.operations.keys().all(|name| is_probe(name));
        let is_judged = |name: &String| operation.map_or_else(|| has_only_probes || !is_probe(name), |it| it == name);
        let judged = Vec::from_iter(self.operations.iter().filter(|(name, _)| is_judged(name)).map(|(_, it)| *it));
        let shares = match (self.symptom, self.measure) {
            (Symptom::Failing, _) if operation.is_some() => rules::OF_OPERATION,
            (Symptom::Failing, Measure::Requests) => rules::OF_REQUESTS,
            (Symptom::Failing, _) => rules::OF_CALLS,
            _ => rules::OF_SLOW,
        };
        let Judged { mut episodes, usual } = rules::judge(self.symptom, &judged, shares, self.end, known);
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
        episodes.into_iter().map(|episode| Finding { usual, ..self.finding(operation, episode) }).collect()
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
        let slumps = silence::slumps(minutes, observed).into_iter().map(|Slump { episode, trickle_max }| Finding {
            trickle_max: Some(trickle_max),
            ..Finding::new(service, Measure::Requests, episode)
        });
        for finding in find(Measure::Requests, minutes).chain(slumps) {
            let since = finding.episode.since;
            let is_renamed = beginnings.range(since - FIRST..since + CALM).next().is_some();
            // A trickle has pauses, whose ends are no recovery.
            let is_trickling = finding.trickle_max.is_some() && finding.episode.until.is_none();
            let covers = |wider: &Finding| {
                wider.episode.overlaps(&finding.episode) && (wider.episode.until.is_none() || !is_trickling)
            };
            if !is_renamed && !findings.iter().any(covers) {
                findings.push(Finding {
                    environment: Some(environment.clone()),
                    operation: operation.cloned(),
                    ..finding
                });
            }
        }
    };
    let count = |minutes: &Minutes| minutes.values().map(|figures| figures.count).sum::<f64>();
    for (environment, mut named) in by_environment(&sent.requests) {
        named.retain(|name, _| !is_probe(name));
        let of_users = merged(named.values().copied());
        add(environment, None, &of_users);
        let busy_min = MISSED_SHARE * count(&of_users);
        named.retain(|name, minutes| !name.is_empty() && count(minutes) >= busy_min);
        named.into_iter().for_each(|(name, minutes)| add(environment, Some(name), minutes));
    }
    findings
}
