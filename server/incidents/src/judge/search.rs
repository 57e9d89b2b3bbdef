//! Runs the rules over all services and collects the [`Finding`]s.
//!
//! A judgement reads only the last few hours. A fault can last longer, so a judgement also continues the findings of
//! earlier ones, which remember what was usual before the fault.
//!
//! Missing requests come in three forms. In a *silence* they have stopped, or only a trickle is left. In a *drop*, at
//! most a third is left.
use super::figures::{Figures, Micros, Minutes, during, last_row, merged};
use super::findings::{Extent, Finding, Measure, Usually};
use super::harm::{CLEAR_OUTAGE, Harm, LASTING, Severity};
use super::rules::{self, CALM, EarlierFinding, Episode, NOTABLE, Past, Shares, Symptom};
use super::series::{Series, counted_time};
use super::silence::{Silence, Traffic};
use super::system::{Operations, Sent, Source, System};
use super::tally::{Bad, FACTOR};
use super::traffic::SILENCE_MIN;
use super::{baseline, days};
use crate::requests::is_probe;
use metlog_model::time::MINUTE;
use std::collections::BTreeSet;

/// A finding younger than this is not continued but judged anew each time, since late rows may still change the result.
/// A drop in traffic pages only at this age.
pub(super) const SETTLED: Micros = 15 * MINUTE;
/// The silence of a single operation counts only if the operation had this share of the service's requests. Smaller
/// operations come and go.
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
            // A service with `charts` is known from scraped Prometheus histograms. Scrapes may be a minute apart, and
            // one may fail, so a brief silence of such a service proves nothing.
            let is_long = |it: &Finding| it.episode.until.unwrap_or(end) - it.episode.since > CALM;
            let is_certain = |it: &Finding| sent.charts.is_none() || is_long(it) || is_clear_outage(system, it);
            findings.extend(silences(system, service, sent).into_iter().filter(is_certain));
            findings.extend(drops(system, service, sent));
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
    remove_overlaps(&mut findings, end);
    // A silence that may be the end of the day does not page. That excuse is withdrawn if something else is wrong too.
    for at in 0..findings.len() {
        let is_suspect = findings[at].may_be_daily && is_more_wrong(system, &findings[at], &findings);
        let finding = &mut findings[at];
        finding.may_be_daily &= !is_suspect;
        finding.harm = finding.harm.or_else(|| harm_without_rows(system, finding));
        finding.has_paged |= finding.harm.is_some_and(|harm| harm.pages);
        if finding.environments.is_empty() {
            finding.environments = environments(system, finding);
        }
        let sent = system.services.get(&finding.service).zip(finding.environment.as_ref());
        finding.has_own_environment =
            sent.is_some_and(|(sent, own)| sent.source != Source::Spans && !sent.environments.contains(own));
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

/// Returns the environments that a finding covers. Rows that name none count for each environment that only the
/// service's other rows name, since a timer or a log often lacks what the spans have.
fn environments(system: &System, finding: &Finding) -> BTreeSet<String> {
    let Some(sent) = system.services.get(&finding.service) else { return BTreeSet::new() };
    let operations = match finding.measure {
        Measure::Messages => &sent.messages_by_environment,
        _ if sent.requests.is_empty() => &sent.earlier.requests,
        _ => &sent.requests,
    };
    let all = BTreeSet::from_iter(operations.keys().map(|it| it.environment.clone()));
    let mut covered = finding.environment.clone().map_or_else(|| all.clone(), |own| [own].into());
    if finding.episode.symptom == Symptom::MoreErrors {
        // Messages are judged together. An environment is affected if it has its share of the errors.
        let share = |minutes: &Minutes| during(minutes, &finding.first_minutes()).error_percent().unwrap_or_default();
        for (operation, _) in operations.iter().filter(|(_, own)| FACTOR * share(own) < share(&sent.messages)) {
            covered.remove(&operation.environment);
        }
    }
    let is_of_spans =
        finding.measure != Measure::Messages && (finding.measure != Measure::Requests || sent.source == Source::Spans);
    if !is_of_spans && covered.remove("") {
        covered.extend(sent.environments.difference(&all).cloned());
    }
    covered
}

/// Keeps one finding where a silence and a drop describe the same missing requests. The silence wins if it spans the
/// drop. Otherwise, a silence that has ended was only a pause in the thin traffic.
fn remove_overlaps(findings: &mut Vec<Finding>, end: Micros) {
    let spans = |outer: &Finding, inner: &Finding| {
        let is_there = outer.environment.as_ref().zip(inner.environment.as_ref()).is_none_or(|(one, two)| one == two);
        let lasts = inner.episode.until.unwrap_or(end) - LASTING <= outer.episode.time().end;
        outer.service == inner.service && is_there && outer.episode.since <= inner.episode.since + CALM && lasts
    };
    let is_silence = |it: &Finding| it.episode.symptom == Symptom::Silent;
    for drop in Vec::from_iter(findings.extract_if(.., |it| it.episode.symptom == Symptom::LessTraffic)) {
        if !findings.iter().any(|it| is_silence(it) && spans(it, &drop)) {
            findings.retain(|it| !(is_silence(it) && it.episode.until.is_some() && spans(&drop, it)));
            findings.push(drop);
        }
    }
}

/// Returns true if a service's silence cannot be its ordinary nightly pause, because something else is wrong too: its
/// scrapes fail, its health checks have stopped as well, or its requests were failing or slow just before.
fn is_more_wrong(system: &System, silence: &Finding, all: &[Finding]) -> bool {
    let Some(sent) = system.services.get(&silence.service) else { return false };
    let since = silence.episode.since;
    let is_there = |environment: &String| silence.environment.as_ref().is_none_or(|own| own == environment);
    let probes = sent.requests.iter().filter(|(it, _)| is_probe(&it.name) && is_there(&it.environment));
    let last_probe = last_row(probes.map(|(_, minutes)| minutes));
    let is_unchecked = last_probe.is_some_and(|at| (since - LASTING..since + SILENCE_MIN).contains(&at));
    let was_trouble = |other: &Finding| {
        let time = other.episode.time();
        // `has_paged` alone would miss some trouble: a brief finding is not remembered after its end, although its
        // alert may still be open. So an ended finding also counts if it lasted long enough to page.
        let had_lasted = other.episode.until.is_some_and(|until| until - time.start > LASTING) && other.weight > 0.0;
        let is_own = other.service == silence.service && !matches!(other.measure, Measure::Calls(_));
        let is_near = time.start < since && time.end > since - SETTLED;
        is_own && other.environment.as_ref().is_none_or(is_there) && is_near && (other.has_paged || had_lasted)
    };
    let is_whole = silence.episode.symptom == Symptom::Silent && silence.operation.is_none();
    is_whole && (sent.is_down || is_unchecked || all.iter().any(was_trouble))
}

/// Continues an earlier finding with the current rows. If the rows still support the finding, the result replaces the
/// new findings of the same series.
fn continue_finding(system: &System, earlier: &Finding, findings: &mut Vec<Finding>) {
    let Some(sent) = system.services.get(&earlier.service) else { return };
    if earlier.episode.symptom.lacks_rows() {
        let Some(mut silence) = resume_silence(system, sent, earlier) else { return };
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
    let Some(resumed) = resumed else {
        // The series has no rows any more. A finding that has paged stays open, since only served requests can show
        // that the service has recovered.
        let awaits_users = earlier.has_paged && earlier.measure == Measure::Requests && earlier.episode.until.is_none();
        findings.extend(awaits_users.then(|| earlier.clone()));
        return;
    };
    findings.retain(|it| !it.is_of_same_series(earlier) || it.episode.time().end <= earlier.episode.time().start);
    // There are three cases. A finding that begins at another time than `earlier` is new. If `earlier` began before the
    // rows that were read, the details of its first minutes cannot be computed again, so the remembered ones are kept.
    // Otherwise the finding is computed afresh, apart from `read_from` and the blamed deploy.
    findings.extend(resumed.into_iter().map(|it| match it.episode.since {
        since if since != earlier.episode.since => Finding { read_from: system.read_from, ..it },
        since if since < system.read_from => Finding {
            episode: it.episode,
            extent: it.extent,
            harm: it.harm,
            has_paged: it.has_paged,
            ..earlier.clone()
        },
        _ => Finding { read_from: earlier.read_from, deploy: earlier.deploy.clone(), ..it },
    }));
}

/// Continues an earlier silence or drop. Returns `None` if late rows have shown that it was brief or never happened.
fn resume_silence(system: &System, sent: &Sent, earlier: &Finding) -> Option<Finding> {
    let missed = match &earlier.environment {
        _ if earlier.measure == Measure::Messages => vec![&sent.messages],
        Some(environment) => of_users(&sent.requests, environment, earlier.operation.as_ref()),
        None => sent.requests.values().collect(),
    };
    let is_back = |figures: &Figures| {
        figures.last > earlier.episode.since && earlier.trickle_max.is_none_or(|most| figures.count > most)
    };
    let found = match (earlier.episode.symptom, &earlier.environment) {
        (Symptom::LessTraffic, Some(environment)) => {
            let before = of_users(&sent.earlier.requests, environment, None);
            Traffic::new(system, &missed, &before).recovery(earlier.episode.since, earlier.usually.per_minute?)
        }
        _ => merged(missed).into_values().find(is_back).map(|figures| figures.first),
    };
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
        reported_until = reported_until.max(last_row(own.map(|(_, minutes)| minutes)).unwrap_or_default());
    }
    let is_whole = silence.operation.is_none() && silence.episode.until.is_none();
    is_whole && reported_until.min(system.observed.end) - silence.episode.since >= CLEAR_OUTAGE
}

/// Rates the harm of an open finding that has no bad requests to count, such as a silence.
///
/// The harm's `size` is the share of requests that suffer. It is 1 only if the whole service is silent. The other
/// findings get a small size, so that a further fault still counts as worse and is not hidden by the open alert.
fn harm_without_rows(system: &System, finding: &Finding) -> Option<Harm> {
    let age = system.observed.end - finding.episode.since;
    let is_dead = || !finding.may_be_daily && (age >= LASTING || is_clear_outage(system, finding));
    let (severity, size, pages) = match finding.episode.symptom {
        _ if finding.episode.until.is_some() => return None,
        Symptom::Silent if finding.operation.is_none() => (Severity::Critical, 1.0, is_dead()),
        Symptom::Silent => (Severity::Error, NOTABLE, is_dead()),
        Symptom::LessTraffic if !finding.may_be_daily => (Severity::Warning, NOTABLE, age >= SETTLED),
        // The last requests were bad, and came before the time that was read.
        Symptom::Failing | Symptom::Slow if finding.has_paged && finding.extent.all == 0.0 => {
            (Severity::Warning, NOTABLE, false)
        }
        _ => return None,
    };
    Some(Harm { severity, size, pages })
}

/// Finds the periods in which a service logged unusually many errors. `earlier` is a finding to continue.
fn more_errors(system: &System, service: &str, sent: &Sent, earlier: Option<&Finding>) -> Vec<Finding> {
    let shares = Shares::for_service(Symptom::MoreErrors);
    if earlier.is_none() && !rules::may_have_episodes(&[(&sent.messages, Bad::Failed)], shares) {
        return Vec::new();
    }
    let mut buckets = days::buckets(system, &sent.earlier.messages);
    days::remove_faults(&mut buckets, |day| day.iter().map(|it| rules::message_tally(it, it.first..it.last)).collect());
    let sums = days::sums(system, &buckets);
    let times = days::on_earlier_days(&system.judged());
    let days = std::array::from_fn(|day| Some(rules::message_tally(sums[day].as_ref()?, times[day].clone())));
    let known = earlier.map(|finding| EarlierFinding { episode: finding.episode, usual: finding.usual });
    let past = Past { known, earlier: baseline::of_days(days, system.observed.end) };
    let judged = rules::more_errors(&sent.messages, &system.observed, past);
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

/// Finds the drops in the user requests of each of a service's environments.
fn drops(system: &System, service: &str, sent: &Sent) -> Vec<Finding> {
    let mut findings = Vec::new();
    for environment in BTreeSet::from_iter(sent.requests.keys().map(|it| &it.environment)) {
        let [recent, before] = [&sent.requests, &sent.earlier.requests].map(|all| of_users(all, environment, None));
        for drop in Traffic::new(system, &recent, &before).drops() {
            findings.push(Finding {
                environment: Some(environment.clone()),
                ..from_silence(service, Measure::Requests, drop)
            });
        }
    }
    findings
}

/// Returns true if one of the service's present environments began only when the earlier requests in `ended` had
/// stopped. That is how a rename before the recent minutes shows.
fn was_succeeded_earlier(sent: &Sent, ended: &[&Minutes]) -> bool {
    let Some(last) = last_row(ended.iter().copied()) else { return false };
    sent.requests.keys().filter(|it| !is_probe(&it.name)).any(|present| {
        let earlier = of_users(&sent.earlier.requests, &present.environment, None);
        earlier.iter().filter_map(|minutes| minutes.values().next()).all(|figures| figures.first > last - LASTING)
    })
}

/// Finds a service's silences at three levels: all requests, the user requests in one environment, and one busy
/// operation. A narrower silence is reported only if no wider one covers it.
fn silences(system: &System, service: &str, sent: &Sent) -> Vec<Finding> {
    let probes = sent.requests.iter().filter(|(it, _)| is_probe(&it.name));
    let last_probe = last_row(probes.map(|(_, minutes)| minutes));
    let find = |measure: Measure, recent: &[&Minutes], earlier: &[&Minutes], may_be_absent: bool| {
        let mut traffic = Traffic::new(system, recent, earlier);
        // Stopped health checks and failing scrapes are signs about the whole service, not about some operations.
        let is_whole = recent.len() == sent.requests.len();
        traffic.is_unchecked = is_whole && last_probe > last_row(recent.iter().copied()).map(|last| last - LASTING);
        traffic.is_down = is_whole && sent.is_down;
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
                // A rename is no silence. So look for a successor whose first row came at about the time of the
                // silence. For one operation, any other operation can be the successor. For a whole environment, the
                // successor must be in another environment.
                let heirs = requests.iter().filter(|(it, _)| name.is_some() || it.environment != *environment);
                let near = since.max(system.read_from + 2 * LASTING) - LASTING..since + CALM;
                let has_heir = heirs.filter_map(|(_, minutes)| minutes.keys().next()).any(|at| near.contains(at));
                let is_renamed = has_heir || (recent.is_empty() && was_succeeded_earlier(sent, &before));
                // A wider silence that has ended does not cover a narrower one that is still open. The wider one may
                // have ended only because health checks or a trickle came back.
                let is_open = finding.episode.until.is_none();
                let covers = |wider: &Finding| {
                    wider.episode.overlaps(&finding.episode) && (wider.episode.until.is_none() || !is_open)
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
