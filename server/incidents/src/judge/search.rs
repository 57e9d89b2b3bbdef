//! Runs the rules over all services and collects the [`Finding`]s. Also continues the findings of earlier runs, which
//! are called judgements.
use super::baseline;
use super::figures::{Figures, Micros, Minutes, during, merged};
use super::findings::{Extent, Finding, Measure, Usually};
use super::harm::{CLEAR_OUTAGE, Harm, LASTING, Severity};
use super::rules::{self, CALM, EarlierFinding, Episode, NOTABLE, Past, Shares, Symptom};
use super::series::{Series, counted_time};
use super::silence::{Silence, Traffic};
use super::system::{Operations, Sent, System};
use super::tally::Bad;
use crate::requests::is_probe;
use metlog_model::time::MINUTE;
use std::collections::BTreeSet;

/// A finding younger than this is not continued but judged anew each time, since late rows may still change the result.
pub(super) const SETTLED: Micros = 15 * MINUTE;
/// A silence is a time in which requests have stopped. The silence of a single operation counts only if the operation
/// had this share of the service's requests. Smaller operations come and go.
const MISSED_SHARE: f64 = 0.25;

/// Returns all findings, ordered by [rank](Finding::rank). `recalled` has the findings of earlier judgements, with the
/// oldest first.
pub(crate) fn find(system: &System, recalled: &[Finding]) -> Vec<Finding> {
    let end = system.observed.end;
    let judge = |service: &str, measure| -> Vec<Finding> {
        Series::all(system, service, measure).iter().flat_map(Series::findings).collect()
    };
    let mut findings = Vec::new();
    for (service, sent) in &system.services {
        findings.extend(judge(service, Measure::Requests));
        findings.extend(judge(service, Measure::Waits));
        if !system.is_partial {
            // Scrapes may be a minute apart, and one may fail, so a brief silence of a scraped service proves nothing.
            let is_long = |it: &Finding| it.episode.until.unwrap_or(end) - it.episode.since > CALM;
            let is_certain = |it: &Finding| sent.charts.is_none() || is_long(it) || is_clear_outage(system, it);
            findings.extend(silences(system, service, sent).into_iter().filter(is_certain));
        }
        findings.extend(more_errors(system, service, sent, None));
    }
    for (at, peer) in system.peers.iter().enumerate() {
        for caller in peer.calls.keys() {
            findings.extend(judge(caller, Measure::Calls(at)));
        }
    }
    for finding in &mut findings {
        finding.read_from = system.read_from;
    }
    for earlier in recalled {
        continue_finding(system, earlier, &mut findings);
    }
    for silence in findings.iter_mut().filter(|it| it.episode.symptom == Symptom::Silent) {
        silence.harm = silence.episode.until.is_none().then(|| harm_of_silence(system, silence));
    }
    // Extra errors in the log are dropped as a finding if the service's requests or jobs have a finding at the same
    // time.
    let mut logging = Vec::from_iter(findings.extract_if(.., |it| it.episode.symptom == Symptom::MoreErrors));
    logging.retain(|logged| {
        let mut own = findings.iter().filter(|it| it.service == logged.service);
        !own.any(|it| !matches!(it.measure, Measure::Calls(_)) && it.episode.overlaps(&logged.episode))
    });
    findings.extend(logging);
    findings.sort_by_key(Finding::rank);
    findings
}

/// Continues an earlier finding with the current rows. If the rows still support the finding, the result replaces the
/// new findings of the same series.
fn continue_finding(system: &System, earlier: &Finding, findings: &mut Vec<Finding>) {
    let Some(sent) = system.services.get(&earlier.service) else { return };
    if earlier.episode.symptom == Symptom::Silent {
        let Some(mut silence) = resume_silence(sent, earlier) else { return };
        let time = silence.episode.time();
        let is_same = |it: &mut Finding| {
            it.is_of_same_series(earlier) && it.episode.since < time.end && it.episode.time().end > time.start
        };
        for same in findings.extract_if(.., is_same) {
            silence.may_be_daily &= same.may_be_daily;
        }
        findings.push(silence);
        return;
    }
    let resumed = match earlier.measure {
        Measure::Messages => Some(more_errors(system, &earlier.service, sent, Some(earlier))),
        measure => Series::all(system, &earlier.service, measure).iter().find_map(|series| series.resume(earlier)),
    };
    let Some(resumed) = resumed else { return };
    findings.retain(|it| !it.is_of_same_series(earlier) || it.episode.time().end <= earlier.episode.time().start);
    findings.extend(resumed.into_iter().map(|it| match it.episode.since {
        since if since != earlier.episode.since => Finding { read_from: system.read_from, ..it },
        since if since < system.read_from => {
            Finding { episode: it.episode, extent: it.extent, harm: it.harm, ..earlier.clone() }
        }
        _ => Finding { read_from: earlier.read_from, deploy: earlier.deploy.clone(), ..it },
    }));
}

/// Continues an earlier silence. Returns `None` if late rows have shown that the silence was brief or never happened.
fn resume_silence(sent: &Sent, earlier: &Finding) -> Option<Finding> {
    let missed = match &earlier.environment {
        _ if earlier.measure == Measure::Messages => vec![&sent.messages],
        Some(environment) => of_users(&sent.requests, environment, earlier.operation.as_ref()),
        None => sent.requests.values().collect(),
    };
    let is_back = |figures: &Figures| {
        figures.last > earlier.episode.since && earlier.trickle_max.is_none_or(|most| figures.count > most)
    };
    let found = merged(missed).into_values().find(is_back).map(|figures| figures.first);
    let until = found.into_iter().chain(earlier.episode.until).min();
    let was_brief = until.is_some_and(|until| until - earlier.episode.since < SETTLED);
    (!was_brief).then(|| Finding { episode: Episode { until, ..earlier.episode }, ..earlier.clone() })
}

/// Returns true if a service has had no requests for a [`CLEAR_OUTAGE`], and the rows cannot merely be late. Lateness
/// is ruled out if the source has reported on that time, or if health checks have arrived, since their rows take the
/// same path.
fn is_clear_outage(system: &System, silence: &Finding) -> bool {
    let Some(sent) = system.services.get(&silence.service) else { return false };
    let mut reported_until = sent.reported_until;
    // The latest row counts only if the requests have stopped entirely. A remaining trickle of requests may come from
    // the one instance whose rows are on time.
    if silence.trickle_max.is_none() {
        let own = sent.requests.iter().filter(|(it, _)| silence.environment.as_ref() == Some(&it.environment));
        let latest = own.filter_map(|(_, minutes)| minutes.values().next_back());
        reported_until = latest.map(|figures| figures.last).fold(reported_until, Micros::max);
    }
    let is_whole = silence.operation.is_none() && silence.episode.until.is_none();
    is_whole && reported_until.min(system.observed.end) - silence.episode.since >= CLEAR_OUTAGE
}

fn harm_of_silence(system: &System, silence: &Finding) -> Harm {
    let has_lasted = system.observed.end - silence.episode.since >= LASTING;
    let pages = !silence.may_be_daily && (has_lasted || is_clear_outage(system, silence));
    match silence.operation {
        // The operation may have been retired, so its alert must not hide failures of the others.
        Some(_) => Harm { severity: Severity::Error, size: NOTABLE, pages },
        None => Harm { severity: Severity::Critical, size: 1.0, pages },
    }
}

fn more_errors(system: &System, service: &str, sent: &Sent, earlier: Option<&Finding>) -> Vec<Finding> {
    let shares = Shares::for_service(Symptom::MoreErrors);
    if earlier.is_none() && !rules::may_have_episodes(&[(&sent.messages, Bad::Failed)], shares) {
        return Vec::new();
    }
    let days = baseline::on_earlier_days(&system.judged()).map(|time| {
        let has_rows = sent.earlier.messages.range(time.clone()).next().is_some();
        has_rows.then(|| rules::message_tally(&sent.earlier.messages, time))
    });
    let known = earlier.map(|finding| EarlierFinding { episode: finding.episode, usual: finding.usual });
    let judged = rules::more_errors(&sent.messages, &system.observed, Past { known, earlier: baseline::of_days(days) });
    let finding = |episode: &Episode| {
        let messages = during(&sent.messages, &counted_time(episode, &judged.minutes));
        // Logged errors count as harm only in a service without known requests. Otherwise the requests show the harm.
        let may_harm = episode.until.is_none() && sent.requests.is_empty();
        Finding {
            usual: judged.usual,
            extent: Extent { all: messages.count, bad: messages.errors, slow_ms: None },
            harm: may_harm.then(|| Harm::new(episode, &judged, shares, 1.0)).flatten(),
            ..Finding::new(service, Measure::Messages, *episode)
        }
    };
    judged.episodes.iter().map(finding).collect()
}

/// Returns the figures of an environment's operations, or of the one called `name`. Health checks are left out.
fn of_users<'o>(operations: &'o Operations, environment: &str, name: Option<&String>) -> Vec<&'o Minutes> {
    let own =
        operations.iter().filter(|(it, _)| it.environment == environment && name.is_none_or(|own| *own == it.name));
    own.filter(|(it, _)| !is_probe(&it.name)).map(|(_, minutes)| minutes).collect()
}

fn from_silence(service: &str, measure: Measure, silence: Silence) -> Finding {
    Finding {
        trickle_max: silence.trickle_max,
        usually: Usually { per_minute: Some(silence.usual_rate), ..Usually::default() },
        may_be_daily: !silence.is_unusual,
        ..Finding::new(service, measure, silence.episode)
    }
}

/// Finds a service's silences at three levels: all requests, the user requests in one environment, and one busy
/// operation. A narrower silence is reported only if no wider one covers it.
fn silences(system: &System, service: &str, sent: &Sent) -> Vec<Finding> {
    let find = |measure: Measure, recent: &[&Minutes], earlier: &[&Minutes], may_be_absent: bool| {
        let traffic = Traffic::new(system, recent, earlier);
        let absence = may_be_absent.then(|| traffic.absence()).flatten();
        Vec::from_iter(absence.into_iter().chain(traffic.silences()).map(|it| from_silence(service, measure, it)))
    };
    let Sent { requests, earlier, .. } = sent;
    if requests.is_empty() && earlier.requests.is_empty() {
        // The service has only a log. A silence does not count if the log is mostly errors, if the log merely slows
        // down, or if the log has no recent rows at all, since some logs are written only now and then.
        let logged = Figures::sum(sent.messages.values());
        let mut findings = find(Measure::Messages, &[&sent.messages], &[&earlier.messages], false);
        findings.retain(|it| 2.0 * logged.errors < logged.count && it.trickle_max.is_none());
        return findings;
    }
    let whole = Vec::from_iter(requests.values());
    let mut findings = find(Measure::Requests, &whole, &Vec::from_iter(earlier.requests.values()), true);
    let operations = BTreeSet::from_iter(requests.keys().chain(earlier.requests.keys()));
    if operations.len() == 1 {
        return findings;
    }
    // The trickle may consist of health checks. The search below leaves these out, and gives a clearer finding.
    findings.retain(|it| it.trickle_max.is_none());
    let beginnings = BTreeSet::from_iter(requests.values().filter_map(|minutes| minutes.keys().next().copied()));
    let count = |all: &[&Minutes]| all.iter().flat_map(|minutes| minutes.values()).map(|it| it.count).sum::<f64>();
    for environment in BTreeSet::from_iter(operations.iter().map(|it| &it.environment)) {
        let busy_min = MISSED_SHARE * count(&of_users(requests, environment, None));
        let is_busy =
            |name: &&String| !name.is_empty() && count(&of_users(requests, environment, Some(name))) >= busy_min;
        let names = requests.keys().filter(|it| it.environment == *environment).map(|it| &it.name).filter(is_busy);
        for name in std::iter::once(None).chain(names.map(Some)) {
            let [recent, before] = [requests, &earlier.requests].map(|all| of_users(all, environment, name));
            for finding in find(Measure::Requests, &recent, &before, name.is_none()) {
                let since = finding.episode.since;
                let is_renamed =
                    beginnings.range(since - LASTING..since + CALM).any(|at| *at >= system.read_from + LASTING);
                // A trickle has pauses. Such a pause is a silence that has ended, and must not hide the open one.
                let is_trickling = finding.trickle_max.is_some() && finding.episode.until.is_none();
                let covers = |wider: &Finding| {
                    wider.episode.overlaps(&finding.episode) && (wider.episode.until.is_none() || !is_trickling)
                };
                if !is_renamed && !findings.iter().any(covers) {
                    findings.push(Finding {
                        environment: Some(environment.clone()),
                        operation: name.cloned(),
                        ..finding
                    });
                }
            }
        }
    }
    findings
}
