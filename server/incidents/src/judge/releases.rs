//! Finds the deploy that caused a [`Finding`], and the rollback that ended it. Where possible, a deploy is judged by
//! comparing the old and the new version's shares of bad requests, or of error messages.
use super::deploys::Deploy;
use super::figures::{Micros, during};
use super::findings::{Finding, Measure};
use super::harm::LASTING;
use super::rules::Symptom;
use super::system::{Operations, Source, System};
use super::tally::{BAD_MIN, Bad, FACTOR};
use metlog_model::time::{MINUTE, minute_of};
use std::ops::Range;

/// A version that has run well for longer than this is not blamed: in a busy team, some deploy is always recent.
const DEPLOY_LEAD: Micros = 10 * MINUTE;
/// A finding that ends within this time of a rollback counts as ended by the rollback, since both times are known only
/// to about a minute.
const NEAR_ROLLBACK: Micros = 2 * MINUTE;

#[derive(Default)]
struct Counts {
    all: f64,
    bad: f64,
}

/// Counts the rows in `time` that a finding is about, and how many of these rows are bad.
fn count(finding: &Finding, operations: Option<&Operations>, time: &Range<Micros>) -> Counts {
    let mut counts = Counts::default();
    for (operation, minutes) in operations.into_iter().flatten() {
        let criterion =
            if finding.measure == Measure::Messages { Some(Bad::Failed) } else { finding.criterion(&operation.name) };
        if let Some(criterion) = criterion.filter(|_| is_in(finding, &operation.environment)) {
            let figures = during(minutes, time);
            counts.all += figures.count;
            counts.bad += criterion.count(&figures);
        }
    }
    counts
}

/// Returns true if `environment` fits the finding. An empty name fits any other, since messages often name no
/// environment.
fn is_in(finding: &Finding, environment: &str) -> bool {
    finding.named_environment().is_none_or(|own| own == environment || environment.is_empty())
}

fn changes<'s>(system: &'s System, finding: &Finding) -> impl Iterator<Item = &'s Deploy> {
    system.deploys.iter().filter(|deploy| deploy.service == finding.service && is_in(finding, &deploy.environment))
}

/// Returns the deploy that is blamed for a finding. The first case that applies decides:
///
/// 1. If an earlier search for incidents has blamed a deploy, that deploy stays blamed.
/// 2. If there are counts by version, a recent deploy is blamed only if its new version shows the symptom clearly more
///    than the old one does.
/// 3. Otherwise the latest recent deploy is blamed.
pub(crate) fn deploy<'s>(system: &'s System, finding: &'s Finding) -> Option<&'s Deploy> {
    if finding.deploy.is_some() {
        return finding.deploy.as_ref();
    }
    let sent = system.services.get(&finding.service)?;
    let time = finding.first_minutes();
    let recent =
        changes(system, finding).filter(|it| !it.is_rollback && (time.start - DEPLOY_LEAD..time.end).contains(&it.at));
    let versions = match (finding.measure, finding.episode.symptom) {
        (Measure::Requests, Symptom::Failing | Symptom::Slow) if sent.source == Source::Spans => {
            Some(&sent.requests_by_version)
        }
        (_, Symptom::MoreErrors) => Some(&sent.messages_by_version),
        _ => None,
    };
    let Some(versions) = versions.filter(|versions| !versions.is_empty()) else {
        // Without figures by version, only the version that ran in the first bad minute can be blamed.
        return recent.filter(|deploy| deploy.at < time.start + MINUTE).max_by_key(|deploy| deploy.at);
    };
    let is_worse = |deploy: &&Deploy| {
        let [old, new] = [&deploy.from, &deploy.to].map(|version| count(finding, versions.get(version), &time));
        new.bad >= BAD_MIN && (old.bad < BAD_MIN || new.bad / new.all >= FACTOR * old.bad / old.all)
    };
    recent.filter(is_worse).min_by_key(|deploy| deploy.at)
}

/// Returns the rollback with which a finding ended.
pub(crate) fn rollback<'s>(system: &'s System, finding: &Finding) -> Option<&'s Deploy> {
    let until = finding.episode.until?;
    let requests = &system.services.get(&finding.service)?.requests;
    // A finding ends only with a minute of good requests. In a quiet service, a minute without requests or with a stray
    // error delays that end. So a rollback up to `LASTING` before the end counts too, unless the requests stayed bad
    // after it.
    let has_helped = |at: Micros| {
        let is_in_time = (finding.episode.since.max(until - LASTING)..until).contains(&at);
        let has_figures = finding.measure == Measure::Requests && !finding.outcomes.is_empty();
        is_in_time && has_figures && count(finding, Some(requests), &(at + MINUTE..minute_of(until))).bad < BAD_MIN
    };
    changes(system, finding).find(|it| it.is_rollback && ((it.at - until).abs() <= NEAR_ROLLBACK || has_helped(it.at)))
}
