//! Looks for failures and slowness in a series: the operations that share a service, an environment and a [`Measure`],
//! such as the requests to `api` in production. The operations are judged together, and one by one.
//!
//! Each operation has a [`Baseline`]. `rules` finds the [`Episode`]s, and this module turns each into a [`Finding`] by
//! adding what it affects.
use super::baseline::{self, Baseline};
use super::figures::{Figures, Micros, Minutes, during, last_row, merged, quantiles};
use super::findings::{Extent, Finding, Measure, Outcome, Usually};
use super::harm::Harm;
use super::rules::{self, EarlierFinding, Episode, Judged, MINUTES_MAX, Past, Shares, Symptom};
use super::search::SETTLED;
use super::silence;
use super::system::{Operation, Operations, System};
use super::tally::{Bad, Tally};
use crate::requests::is_probe;
use metlog_model::time::minute_of;
use std::collections::BTreeMap;
use std::ops::Range;

/// The duration in ms above which a request is slow, for an operation that has no [`Baseline`] yet. The value is finite
/// because limits are stored as JSON, which has no infinity.
const NO_LIMIT: f64 = 1e15;
/// The shortest wait in a queue, in ms, that can be a symptom. Queues exist to absorb bursts.
pub(crate) const WAIT_MIN: f64 = 10_000.0;

/// One operation of a series, with its baseline.
struct Member<'s> {
    name: &'s String,
    minutes: &'s Minutes,
    /// True if the operation is a health check.
    is_probe: bool,
    baseline: Baseline,
}

pub(super) struct Series<'s> {
    system: &'s System,
    service: &'s str,
    measure: Measure,
    environment: &'s String,
    members: Vec<Member<'s>>,
}

/// The symptom to look for, and the operations of a series in which to look.
struct Question<'q> {
    symptom: Symptom,
    /// The operation to judge. `None` selects all operations, without the health checks unless there is nothing else.
    operation: Option<&'q String>,
    /// The finding whose episode and baseline are continued.
    earlier: Option<&'q Finding>,
}

impl Question<'_> {
    /// Returns what makes one of the operation's requests bad. A continued finding keeps its original limit for slow
    /// requests, since the baseline may by now include the slowdown.
    fn criterion(&self, member: &Member<'_>) -> Bad {
        let kept = self.earlier.and_then(|finding| finding.outcomes.get(member.name)).map(|it| it.criterion);
        let limit = member.baseline.durations.map_or(NO_LIMIT, baseline::Durations::limit);
        kept.filter(|criterion| *criterion != Bad::SlowerThan(NO_LIMIT)).unwrap_or(match self.symptom {
            Symptom::Slow => Bad::SlowerThan(limit),
            Symptom::Behind => Bad::SlowerThan(limit.max(WAIT_MIN)),
            _ => Bad::Failed,
        })
    }
}

impl<'s> Series<'s> {
    /// Returns one series for each environment in which the service has this measure. `measure` must not be `Messages`.
    pub(super) fn all(system: &'s System, service: &'s str, measure: Measure) -> Vec<Series<'s>> {
        let sent = system.services.get(service);
        let (recent, earlier): (Option<&Operations>, _) = match measure {
            Measure::Calls(peer) => (system.peers[peer].calls.get(service), None),
            Measure::Waits => sent.map(|sent| (&sent.waits, &sent.earlier.waits)).unzip(),
            _ => sent.map(|sent| (&sent.requests, &sent.earlier.requests)).unzip(),
        };
        let mut environments: BTreeMap<&String, Vec<Member<'s>>> = BTreeMap::new();
        for (operation @ Operation { environment, name }, minutes) in recent.into_iter().flatten() {
            let baseline =
                Baseline::new(system, minutes, earlier.and_then(|it| it.get(operation)).unwrap_or(&Minutes::new()));
            let member = Member { name, minutes, is_probe: is_probe(name), baseline };
            environments.entry(environment).or_default().push(member);
        }
        let series = |(environment, members)| Series { system, service, measure, environment, members };
        environments.into_iter().map(series).collect()
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let symptoms: &[Symptom] =
            if self.measure == Measure::Waits { &[Symptom::Behind] } else { &[Symptom::Failing, Symptom::Slow] };
        let mut findings = Vec::new();
        for &symptom in symptoms {
            // Judging all operations together reveals a fault that is spread too thinly to show in any single one.
            findings.extend(self.judge(&Question { symptom, operation: None, earlier: None }));
            for member in self.members.iter().filter(|_| self.members.len() > 1) {
                findings.extend(self.judge(&Question { symptom, operation: Some(member.name), earlier: None }));
            }
        }
        findings
    }

    /// Continues an earlier finding, and uses that finding's baseline to look for later ones. Returns `None` if the
    /// finding belongs to another environment.
    pub(super) fn resume(&self, earlier: &Finding) -> Option<Vec<Finding>> {
        let operation = earlier.operation.as_ref();
        let question = Question { symptom: earlier.episode.symptom, operation, earlier: Some(earlier) };
        (earlier.environment.as_ref() == Some(self.environment)).then(|| self.judge(&question))
    }

    fn shares(&self, question: &Question<'_>) -> Shares {
        match (question.symptom, self.measure) {
            (Symptom::Slow, Measure::Calls(peer)) if self.system.peers[peer].is_dependency() => {
                Shares::FOR_SLOW_DEPENDENCY
            }
            _ if question.operation.is_some() => Shares::FOR_OPERATION,
            (Symptom::Failing, Measure::Calls(_)) => Shares::FOR_FAILING_CALLS,
            (symptom, _) => Shares::for_service(symptom),
        }
    }

    /// Returns the findings that answer `question`, with the oldest first.
    fn judge(&self, question: &Question<'_>) -> Vec<Finding> {
        // If a continued finding had requests of users and only health checks are left, the checks are not judged in
        // their place. Good health checks would otherwise end the finding.
        let had_users = question.earlier.is_some_and(|it| it.outcomes.keys().any(|name| !is_probe(name)));
        let has_only_probes = !had_users && self.members.iter().all(|member| member.is_probe);
        let members = Vec::from_iter(self.members.iter().filter(|member| match question.operation {
            Some(name) => name == member.name,
            None => has_only_probes || !member.is_probe,
        }));
        let operations = Vec::from_iter(members.iter().map(|member| (member.minutes, question.criterion(member))));
        let shares = self.shares(question);
        let known = question.earlier.map(|finding| EarlierFinding { episode: finding.episode, usual: finding.usual });
        if known.is_none() && !rules::may_have_episodes(&operations, shares) {
            return Vec::new();
        }
        let end = self.system.observed.end;
        let past = Past { known, earlier: earlier_samples(&members, question, end) };
        let judged = rules::judge(question.symptom, &operations, shares, end, past);
        let finding = |episode: Episode| self.finding(question, &members, &judged, episode);
        let mut findings = Vec::from_iter(judged.episodes.iter().copied().map(finding));
        let Some(open) = findings.pop_if(|it| it.episode.until.is_none()) else { return findings };
        let minutes = merged(members.iter().map(|member| member.minutes));
        // Below, an open finding ends or is dropped once its rows have been missing for long enough before `now`. But
        // rows are also missing if the service has died, which is no recovery. So for a finding that has paged, `now`
        // is the time of the service's last user request, and stands still while the service is dead.
        let users = self.members.iter().filter(|member| !member.is_probe).map(|member| member.minutes);
        let awaits_users = open.has_paged && self.measure == Measure::Requests;
        let now = if awaits_users { last_row(users).unwrap_or(open.episode.since) } else { end };
        // The episode of a call or an operation also ends when its traffic stops, as after a rollback.
        let is_subset = question.operation.is_some() || self.measure != Measure::Requests;
        match silence::given_up(&minutes, open.episode.since, now).filter(|_| is_subset) {
            Some(until) => findings.push(finding(Episode { until: Some(until), ..open.episode })),
            // Drop the finding, since no rows have shown for a long time whether the fault persists.
            None if now - last_row([&minutes]).unwrap_or(open.episode.since) > 2 * SETTLED => (),
            None => findings.push(open),
        }
        findings
    }

    /// Builds the finding for an episode. `members` are the operations that were judged.
    fn finding(&self, question: &Question<'_>, members: &[&Member<'_>], judged: &Judged, episode: Episode) -> Finding {
        let mut finding = Finding::new(self.service, self.measure, episode);
        finding.environment = Some(self.environment.clone());
        finding.operation = question.operation.cloned();
        finding.usual = judged.usual;
        for member in &self.members {
            let figures = during(member.minutes, &finding.first_minutes());
            let criterion = question.criterion(member);
            let outcome =
                Outcome { criterion, all: figures.count, bad: criterion.count(&figures), stored: figures.stored };
            finding.outcomes.insert(member.name.clone(), outcome);
            finding.weight += match criterion {
                _ if !finding.is_about(member.name) => 0.0,
                Bad::Failed => figures.errors,
                Bad::SlowerThan(limit) => figures.bins.iter().map(|bin| bin.count * (bin.ms - limit).max(0.0)).sum(),
            };
        }
        let time = counted_time(&episode, &judged.minutes);
        let (extent, usual_ms) = extent(members, question, &time);
        finding.extent = extent;
        finding.usually = match question.earlier {
            Some(earlier) => earlier.usually,
            None => Usually { share: judged.measured, ms: usual_ms, per_minute: None },
        };
        // Only user requests and jobs can be harmed. Calls are merely evidence, and no user waits for a health check.
        let is_of_users =
            !matches!(self.measure, Measure::Calls(_)) && question.operation.is_none_or(|it| !is_probe(it));
        if episode.until.is_none() && is_of_users && extent.all > 0.0 {
            let users = self.members.iter().filter(|member| !member.is_probe);
            let all: f64 = users.map(|member| during(member.minutes, &time).count).sum();
            finding.harm = Harm::new(&episode, judged, self.shares(question), extent.all / all.max(extent.all));
        }
        finding.has_paged = finding.harm.is_some_and(|harm| harm.pages)
            || question.earlier.is_some_and(|it| it.has_paged && it.episode.overlaps(&episode));
        finding
    }
}

/// Returns the baseline samples of `members` from before the recent minutes, if there are any.
fn earlier_samples(members: &[&Member<'_>], question: &Question<'_>, now: Micros) -> Option<Tally> {
    let tally = |pick: &dyn Fn(&Baseline) -> Option<&Figures>| {
        let own = members.iter().filter_map(|member| Some((pick(&member.baseline)?, question.criterion(member))));
        Some(Tally::new(&Vec::from_iter(own))).filter(|tally| tally.all > 0.0)
    };
    let of_days = baseline::of_days(std::array::from_fn(|day| tally(&|it| it.days[day].as_ref())), now);
    of_days.or_else(|| tally(&|it| it.earlier_hour.as_ref().filter(|_| question.symptom == Symptom::Slow)))
}

/// Returns the time over which an episode's [`Extent`] is counted. The first minute may be only partly bad, and is left
/// out if at least two more minutes follow.
pub(super) fn counted_time(episode: &Episode, minutes: &[Tally]) -> Range<Micros> {
    let time = minute_of(episode.since)..episode.until.map_or(Micros::MAX, minute_of);
    let own = Vec::from_iter(minutes.iter().map(|minute| minute_of(minute.first)).filter(|at| time.contains(at)));
    let skipped = if episode.until.is_none() { own.len().saturating_sub(MINUTES_MAX) } else { 0 };
    own.get(skipped.max(usize::from(own.len() > 2))).copied().unwrap_or(time.start)..time.end
}

/// Counts the requests in `time`. Also returns the usual duration of the operation that has the most slow requests.
fn extent(members: &[&Member<'_>], question: &Question<'_>, time: &Range<Micros>) -> (Extent, Option<f64>) {
    let mut extent = Extent::default();
    let mut usual_ms = None;
    let mut most = 0.0;
    for member in members {
        let mut figures = during(member.minutes, time);
        let criterion = question.criterion(member);
        let bad = criterion.count(&figures);
        extent.all += figures.count;
        extent.bad += bad;
        if let Bad::SlowerThan(limit) = criterion
            && bad > most
        {
            most = bad;
            figures.bins.retain(|bin| bin.ms > limit);
            extent.slow_ms = quantiles(figures.bins, [0.5]).map(|[ms]| ms);
            usual_ms = member.baseline.durations.map(|usual| usual.median);
        }
    }
    (extent, usual_ms)
}
