//! Joins the episodes of services and dependencies into incidents, by following failing and slow calls to the deepest
//! one. `docs/services.md` states these rules.
use super::super::deploys::Deploy;
use super::super::service::Source;
use super::rules::{self, Episode, Symptom};
use super::system::{Episodes, Node, System};
use crate::view::traces::figures::{MINUTE, minute_of};
use metlog_reports::range::Micros;
use std::collections::BTreeSet;

/// What begins within this time begins together.
const TOGETHER: Micros = 3 * MINUTE;
/// An effect may outlast its cause by this long.
const LAG: Micros = 5 * MINUTE;
/// What ends within this time of a rollback ends with it.
const NEAR_ROLLBACK: Micros = 2 * MINUTE;

/// The episodes of one node that began together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Trouble {
    pub(super) node: Node,
    /// While it lasts, only those that last.
    pub(super) symptoms: BTreeSet<Symptom>,
    pub(super) since: Micros,
    pub(super) until: Option<Micros>,
}

impl Trouble {
    fn all_of(node: &Node, episodes: &[Episode]) -> Vec<Trouble> {
        let mut episodes = episodes.to_vec();
        episodes.sort_by_key(|episode| episode.since);
        let trouble = |episodes: &[Episode]| {
            let until = latest(episodes.iter().map(|episode| episode.until));
            let shown = episodes.iter().filter(|episode| episode.until.is_some() == until.is_some());
            let symptoms = shown.map(|episode| episode.symptom).collect();
            Trouble { node: node.clone(), symptoms, since: episodes[0].since, until }
        };
        episodes.chunk_by(|one, next| next.since - one.since <= TOGETHER).map(trouble).collect()
    }

    pub(super) fn has(&self, symptom: Symptom) -> bool {
        self.symptoms.contains(&symptom)
    }

    fn is_only(&self, symptom: Symptom) -> bool {
        self.has(symptom) && self.symptoms.len() == 1
    }

    fn answers_badly(&self) -> bool {
        self.has(Symptom::Failing) || self.has(Symptom::Slow)
    }

    /// True if it began early enough, and lasted long enough, to cause the other.
    fn covers(&self, effect: &Trouble, now: Micros) -> bool {
        let lasted = |until: Micros| effect.since <= until && effect.until.unwrap_or(now) <= until + LAG;
        self.since <= effect.since + TOGETHER && self.until.is_none_or(lasted)
    }

    fn began_with(&self, other: &Trouble) -> bool {
        (self.since - other.since).abs() <= TOGETHER
    }

    /// Its service's rollback, if it ended with one.
    fn rollback<'s>(&self, system: &'s System) -> Option<&'s Deploy> {
        let Node::Service(name) = &self.node else { return None };
        let until = self.until?;
        let requests = &system.services.get(name)?.requests;
        // An episode ends with a minute of good requests. In a quiet service, a minute without requests or with a
        // stray error puts that off, so an earlier rollback counts too, unless the requests after it stayed bad.
        let has_helped = |at: Micros| {
            let is_in_time = (self.since.max(until - LAG)..until - NEAR_ROLLBACK).contains(&at);
            is_in_time && self.answers_badly() && rules::is_calm(requests, minute_of(at) + MINUTE..minute_of(until))
        };
        let mut own = system.deploys.iter().filter(|deploy| deploy.service == *name && deploy.is_rollback);
        own.find(|deploy| (deploy.at - until).abs() <= NEAR_ROLLBACK || has_helped(deploy.at))
    }
}

/// The last of some ends; `None` if any of them has not come.
fn latest(ends: impl Iterator<Item = Option<Micros>>) -> Option<Micros> {
    ends.collect::<Option<Vec<_>>>()?.into_iter().max()
}

#[derive(Debug, Clone, Default)]
pub(super) struct Incident {
    /// The deepest trouble, or several if the data does not single one out.
    pub(super) origins: Vec<Trouble>,
    /// What calls lead from them to.
    pub(super) effects: Vec<Trouble>,
    /// What only began at the same time, and has no spans that could say more.
    pub(super) companions: Vec<Trouble>,
}

impl Incident {
    pub(super) fn troubles(&self) -> impl Iterator<Item = &Trouble> {
        self.origins.iter().chain(&self.effects).chain(&self.companions)
    }

    pub(super) fn since(&self) -> Micros {
        self.origins.iter().map(|origin| origin.since).min().unwrap_or_default()
    }

    /// `None` while any part of it lasts.
    pub(super) fn until(&self) -> Option<Micros> {
        latest(self.troubles().map(|trouble| trouble.until))
    }

    /// The deploy just before it, of a service where it began. If it began in calls that only one service makes, a
    /// deploy of that one counts too, but only at the same time: a new version may have a wrong address or password.
    pub(super) fn deploy<'s>(&self, system: &'s System) -> Option<&'s Deploy> {
        self.origins.iter().find_map(|origin| {
            let Node::Peer(at) = origin.node else { return system.deploy_before(&origin.node, origin.since) };
            let callers = &system.peers[at].callers;
            let caller = Node::Service(callers.keys().next().filter(|_| callers.len() == 1)?.clone());
            system.deploy_before(&caller, origin.since).filter(|deploy| origin.since - deploy.at <= TOGETHER)
        })
    }

    /// The rollback with which any part of it ended.
    pub(super) fn rollback<'s>(&self, system: &'s System) -> Option<&'s Deploy> {
        self.troubles().find_map(|trouble| trouble.rollback(system))
    }

    pub(super) fn worst(&self) -> Option<Symptom> {
        self.troubles().filter_map(|trouble| trouble.symptoms.first().copied()).min()
    }
}

/// That a service calls a node.
struct Link {
    caller: Node,
    callee: Node,
    /// The troubles of its client spans, as those of their peer; `None` if there are no such spans.
    calls: Option<Vec<Trouble>>,
}

/// Those with client spans come first.
fn links(system: &System) -> Vec<Link> {
    let mut links = Vec::new();
    for (at, peer) in system.peers.iter().enumerate() {
        let services = peer.services.iter().cloned().map(Node::Service);
        let callees = Vec::from_iter(services.chain(peer.is_dependency().then_some(Node::Peer(at))));
        for (caller, minutes) in &peer.callers {
            let mut calls = Trouble::all_of(&Node::Peer(at), &system.of_calls(minutes));
            calls.extend(Trouble::all_of(&Node::Peer(at), &system.silences(minutes)));
            let caller = Node::Service(caller.clone());
            let link =
                |callee: &Node| Link { caller: caller.clone(), callee: callee.clone(), calls: Some(calls.clone()) };
            links.extend(callees.iter().map(link));
        }
    }
    for edge in &system.edges {
        let caller = Node::Service(edge.caller.clone());
        let callee = Node::Service(edge.callee.clone());
        if !links.iter().any(|link| link.caller == caller && link.callee == callee) {
            links.push(Link { caller, callee, calls: None });
        }
    }
    links.retain(|link| link.caller != link.callee);
    links
}

impl Link {
    /// The failing or slow calls that can explain a trouble of the caller.
    fn bad_calls(&self, of_caller: &Trouble, now: Micros) -> Option<&Trouble> {
        // Calls that have long been slow do not explain why their caller now fails without being slow.
        let is_held_up = of_caller.has(Symptom::Slow) || of_caller.has(Symptom::Silent);
        let fits = |calls: &Trouble| {
            calls.has(Symptom::Failing) || (calls.has(Symptom::Slow) && (is_held_up || calls.began_with(of_caller)))
        };
        self.calls.iter().flatten().find(|calls| fits(calls) && calls.covers(of_caller, now))
    }

    /// True if a trouble at one end of the link causes one at the other.
    fn explains(&self, cause: &Trouble, effect: &Trouble, system: &System) -> bool {
        let now = system.observed.end;
        let is_of_callee = cause.node == self.callee && effect.node == self.caller;
        let is_of_caller = cause.node == self.caller && effect.node == self.callee;
        if !(is_of_callee || is_of_caller) || !cause.covers(effect, now) {
            return false;
        }
        if is_of_caller {
            // A service falls silent when nobody calls it any more, but not if calls to it fail.
            let have_stopped = self.calls.iter().flatten().any(|it| it.has(Symptom::Silent) && it.began_with(effect));
            let is_starved = effect.is_only(Symptom::Silent) && self.bad_calls(effect, now).is_none();
            return is_starved && cause.began_with(effect) && (cause.has(Symptom::Silent) || have_stopped);
        }
        if self.calls.is_none() {
            return cause.began_with(effect) && cause.answers_badly() && !effect.is_only(Symptom::Silent);
        }
        let has_own_reason = !cause.began_with(effect) && system.deploy_before(&effect.node, effect.since).is_some();
        self.bad_calls(effect, now).is_some() && !cause.is_only(Symptom::MoreErrors) && !has_own_reason
    }
}

/// The incidents: first those that last, the worst first, and then the latest.
pub(super) fn find(system: &System, episodes: &Episodes) -> Vec<Incident> {
    let mut troubles = Vec::from_iter(episodes.iter().flat_map(|(node, episodes)| Trouble::all_of(node, episodes)));
    if troubles.is_empty() {
        return Vec::new();
    }
    let causes = causes(system, &mut troubles);
    let reached = Vec::from_iter((0..troubles.len()).map(|at| reachable(at, &causes)));
    // An origin leads only to troubles that lead back to it: to none, unless services call each other in a circle.
    let is_origin = |at: usize| reached[at].iter().all(|other| reached[*other].contains(&at));
    let mut incidents = Vec::new();
    for origin in (0..troubles.len()).filter(|at| is_origin(*at) && reached[*at].first() == Some(at)) {
        let effects = (0..troubles.len()).filter(|at| !is_origin(*at) && reached[*at].contains(&origin));
        incidents.push(Incident {
            origins: reached[origin].iter().map(|at| troubles[*at].clone()).collect(),
            effects: effects.map(|at| troubles[at].clone()).collect(),
            companions: Vec::new(),
        });
    }
    let mut incidents = with_silences_joined(incidents);
    let is_from_access_log = |trouble: &Trouble| match &trouble.node {
        Node::Service(name) => system.services.get(name).is_some_and(|sent| sent.source == Source::AccessLog),
        Node::Peer(_) => false,
    };
    attach(&mut incidents, system, |trouble| is_from_access_log(trouble) || trouble.is_only(Symptom::MoreErrors));
    attach(&mut incidents, system, |trouble| trouble.is_only(Symptom::MoreErrors));
    incidents.sort_by_key(|it| (it.until().map(std::cmp::Reverse), it.worst(), std::cmp::Reverse(it.since())));
    incidents
}

/// For each trouble, the places of those that cause it directly. Where calls fail although their callee looks well, the
/// calls are added as a trouble of their own.
fn causes(system: &System, troubles: &mut Vec<Trouble>) -> Vec<Vec<usize>> {
    let links = links(system);
    let known = troubles.len();
    let mut causes = vec![Vec::new(); known];
    for effect in 0..known {
        let own = troubles[effect].clone();
        for link in links.iter().filter(|link| link.caller == own.node || link.callee == own.node) {
            // Client spans that show a cause outweigh a call that is only known to exist.
            if link.calls.is_none() && link.caller == own.node && !causes[effect].is_empty() {
                continue;
            }
            let found = Vec::from_iter((0..known).filter(|cause| link.explains(&troubles[*cause], &own, system)));
            let is_open = found.is_empty() && system.deploy_before(&own.node, own.since).is_none();
            causes[effect].extend(found);
            let calls = link.bad_calls(&own, system.observed.end).filter(|calls| calls.began_with(&own));
            let Some(calls) = calls.filter(|_| is_open && link.caller == own.node) else { continue };
            let same = troubles.iter().position(|other| other.node == calls.node && other.began_with(calls));
            causes[effect].push(same.unwrap_or(troubles.len()));
            if same.is_none() {
                troubles.push(calls.clone());
                causes.push(Vec::new());
            }
        }
    }
    causes
}

/// A trouble, and all that cause it, however indirectly.
fn reachable(start: usize, causes: &[Vec<usize>]) -> BTreeSet<usize> {
    let mut reached = BTreeSet::new();
    let mut next = vec![start];
    while let Some(at) = next.pop() {
        if reached.insert(at) {
            next.extend(&causes[at]);
        }
    }
    reached
}

/// Services that fall silent together have one cause, such as their host or their collector, but no row names it.
fn with_silences_joined(incidents: Vec<Incident>) -> Vec<Incident> {
    let is_silence = |incident: &Incident| incident.origins.iter().all(|origin| origin.is_only(Symptom::Silent));
    let mut joined: Vec<Incident> = Vec::new();
    for incident in incidents {
        let origin = &incident.origins[0];
        let is_alike = |other: &Trouble| other.began_with(origin) && other.until.is_some() == origin.until.is_some();
        match joined.iter_mut().find(|it| is_silence(it) && is_silence(&incident) && is_alike(&it.origins[0])) {
            Some(other) => {
                other.origins.extend(incident.origins);
                other.effects.retain(|effect| !incident.effects.contains(effect));
                other.effects.extend(incident.effects);
            }
            None => joined.push(incident),
        }
    }
    joined
}

/// Makes each lone trouble that `follows` a companion of the incident that began with it, if there is exactly one,
/// or only one with its symptoms.
fn attach(incidents: &mut Vec<Incident>, system: &System, follows: impl Fn(&Trouble) -> bool) {
    let is_follower = |incident: &Incident| match incident.origins.as_slice() {
        [origin] => {
            let is_alone = incident.troubles().count() == 1;
            is_alone && follows(origin) && system.deploy_before(&origin.node, origin.since).is_none()
        }
        _ => false,
    };
    let followers = Vec::from_iter(incidents.extract_if(.., |incident| is_follower(incident)));
    let leaders = incidents.len();
    for follower in followers {
        let own = &follower.origins[0];
        let leads = |origin: &Trouble| origin.began_with(own) && origin.covers(own, system.observed.end);
        let mut candidates = Vec::from_iter((0..leaders).filter(|at| leads(&incidents[*at].origins[0])));
        if candidates.len() > 1 {
            candidates.retain(|at| incidents[*at].troubles().any(|other| other.symptoms == own.symptoms));
        }
        match candidates[..] {
            [only] => incidents[only].companions.extend(follower.origins),
            _ => incidents.push(follower),
        }
    }
}
