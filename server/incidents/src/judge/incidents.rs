//! Joins the [`Finding`]s that have the same cause at the same time, so that one fault is one incident. A finding's
//! *weight* is the number of failures, or the time lost.
//!
//! For example, when Redis goes down:
//!
//! | finding | cause in the traces | role in the incident |
//! |---|---|---|
//! | the calls from `stock` to Redis fail | Redis | origin |
//! | the requests to `stock` fail | Redis | effect |
//! | the requests to `api` fail | Redis | effect |
//! | the access log of `nginx` shows failures | no traces | companion, since the failures began at the same time |
use super::blame::Verdict;
use super::deploys::Deploy;
use super::figures::{Micros, last_row};
use super::findings::{Finding, Measure};
use super::harm::{CLEAR_OUTAGE, Harm, LASTING};
use super::releases;
use super::rules::{CALM, Episode, OUTAGE, Symptom};
use super::system::{Node, Sent, Source, System};
use super::traffic::SILENCE_MIN;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A slowdown is only a side effect if it lost less than this share of the time that another slowdown lost in the same
/// services. For example, a service that lacks CPU makes its neighbours a little slower too.
const SIDE_EFFECT: f64 = 0.25;

/// A finding, together with what the traces say about its cause.
#[derive(Debug, Clone)]
pub(crate) struct Explained {
    pub(crate) finding: Finding,
    pub(crate) verdict: Verdict,
}

impl Explained {
    fn symptom(&self) -> Symptom {
        self.finding.episode.symptom
    }

    fn is_of_calls(&self) -> bool {
        matches!(self.finding.measure, Measure::Calls(_))
    }

    fn service(&self) -> Node {
        Node::Service(self.finding.service.clone())
    }

    fn overlaps(&self, other: &Explained) -> bool {
        self.finding.episode.overlaps(&other.finding.episode)
    }

    fn began_within(&self, time: Micros, other: &Explained) -> bool {
        self.overlaps(other) && (self.finding.episode.since - other.finding.episode.since).abs() <= time
    }

    /// Returns true if this slowdown or failure explains a `loss` of traffic: both are among the same services, the
    /// loss began with it, and the loss has not clearly outlasted it. `end` is the moment that is judged.
    fn thins(&self, loss: &Explained, end: Micros) -> bool {
        let Finding { service, episode, environments, .. } = &self.finding;
        let lost = &loss.finding;
        let is_related = *service == lost.service
            || loss.verdict.caller.as_ref() == Some(service)
            || self.verdict.cause == Some(loss.service());
        let is_named = |names: &BTreeSet<String>| names.iter().any(|name| !name.is_empty());
        let is_elsewhere =
            is_named(environments) && is_named(&lost.environments) && environments.is_disjoint(&lost.environments);
        matches!(episode.symptom, Symptom::Slow | Symptom::Failing)
            && is_related
            && !is_elsewhere
            && lost.may_begin_with(episode)
            && episode.until.is_none_or(|until| lost.episode.until.unwrap_or(end) <= until + LASTING + CALM)
    }

    /// Returns the finding's cause. Without a known cause, returns the callee or service that the finding is about.
    fn node(&self, system: &System) -> Node {
        let callee = if let Measure::Calls(peer) = self.finding.measure { system.callee(peer) } else { None };
        self.verdict.cause.clone().or(callee).unwrap_or_else(|| self.service())
    }
}

/// What is wrong with one [`Node`].
#[derive(Debug, Clone)]
pub(crate) struct Trouble {
    pub(crate) node: Node,
    /// True if the trouble shows only in the rows of the node's callers.
    pub(crate) is_seen_by_callers: bool,
    /// Never empty. The worst finding comes first.
    pub(crate) findings: Vec<Explained>,
}

impl Trouble {
    pub(crate) fn worst(&self) -> &Explained {
        &self.findings[0]
    }

    /// Returns the open findings, or all findings once the trouble is over.
    pub(crate) fn current(&self) -> impl Iterator<Item = &Finding> {
        let is_over = self.until().is_some();
        self.findings.iter().map(|it| &it.finding).filter(move |finding| finding.episode.until.is_some() == is_over)
    }

    pub(crate) fn symptoms(&self) -> BTreeSet<Symptom> {
        self.current().map(|finding| finding.episode.symptom).collect()
    }

    /// Returns false if the trouble shows only in the callers' requests. The hosts and exceptions in these rows say
    /// nothing about the node itself.
    pub(crate) fn has_own_rows(&self) -> bool {
        !self.is_seen_by_callers || self.worst().is_of_calls()
    }

    /// Returns the affected environments, if they are worth naming: the list is empty unless the services also run in
    /// environments that are not affected.
    pub(crate) fn environments(&self, system: &System) -> Vec<&str> {
        let own: Option<BTreeSet<&str>> = self.current().map(|finding| finding.environment.as_deref()).collect();
        let services = self.current().filter_map(|finding| system.services.get(&finding.service));
        let mut all = services.flat_map(|sent| sent.requests.keys());
        let own = own.filter(|own| !own.contains("") && all.any(|it| !own.contains(it.environment.as_str())));
        own.into_iter().flatten().collect()
    }

    /// Returns the findings that have at least [`SIDE_EFFECT`] of the weight of the heaviest finding with the same
    /// symptom. The other findings have few requests, so their times are less exact.
    fn major(&self) -> impl Iterator<Item = &Finding> {
        let all = self.findings.iter().map(|it| &it.finding);
        all.clone().filter(move |finding| {
            let mut alike = all.clone().filter(|other| other.episode.symptom == finding.episode.symptom);
            alike.all(|other| finding.weight >= SIDE_EFFECT * other.weight)
        })
    }

    pub(crate) fn since(&self) -> Micros {
        self.major().map(|finding| finding.episode.since).min().unwrap_or_default()
    }

    pub(crate) fn until(&self) -> Option<Micros> {
        latest(self.findings.iter().map(|it| it.finding.episode.until))
    }
}

/// Returns the latest of several end times, or `None` if any end is still open.
pub(crate) fn latest(ends: impl Iterator<Item = Option<Micros>>) -> Option<Micros> {
    ends.collect::<Option<Vec<_>>>()?.into_iter().max()
}

/// An incident before it is put into words.
#[derive(Debug, Clone)]
pub(crate) struct Diagnosis {
    /// The cause, or several services that fell silent together.
    pub(crate) origins: Vec<Trouble>,
    /// The services that suffer because of the origins.
    pub(crate) effects: Vec<Trouble>,
    /// Troubles that began at the same time as the origins, but have no spans that could prove a connection.
    pub(crate) companions: Vec<Trouble>,
    /// The worst finding with this cause.
    pub(crate) worst: Explained,
    /// True if at least half of one service's calls to the cause are failing, and began to fail with the incident.
    has_failing_calls: bool,
}

impl Diagnosis {
    fn new(Group { node, members }: Group) -> Diagnosis {
        let worst = members[0].clone();
        let chosen =
            |is_wanted: &dyn Fn(&Explained) -> bool| Vec::from_iter(members.iter().filter(|it| is_wanted(it)).cloned());
        // Choose the findings that describe the cause. The three choices are: the cause's own findings except those
        // about its calls; all its own findings; and the calls of the service in which the fault first shows. Take the
        // first choice that has a current finding. Current means open, unless all findings have ended.
        let choices = [
            chosen(&|it| it.service() == node && !it.is_of_calls()),
            chosen(&|it| it.service() == node),
            chosen(&|it| {
                it.is_of_calls()
                    && it.verdict.contributions.first().is_none_or(|top| top.site.service == it.finding.service)
            }),
        ];
        // A loss of traffic that follows from a slowdown does not describe the cause by itself.
        let state = |it: &Explained| (it.finding.episode.until.is_some(), it.verdict.follows_slowdown);
        let is_current = |it: &Explained| state(it) == state(&worst);
        let findings =
            choices.into_iter().find(|choice| choice.iter().any(is_current)).unwrap_or_else(|| members.clone());
        let mut others: BTreeMap<Node, Vec<Explained>> = BTreeMap::new();
        for member in chosen(&|it| it.service() != node && !it.is_of_calls()) {
            others.entry(member.service()).or_default().push(member);
        }
        let effects = others.into_iter().map(|(node, findings)| Trouble { node, is_seen_by_callers: false, findings });
        let origin = Trouble { is_seen_by_callers: findings[0].service() != node, node, findings };
        let is_failing_call = |it: &&Explained| {
            let Finding { episode, extent, .. } = &it.finding;
            let fails = episode.symptom == Symptom::Failing && episode.until.is_none();
            it.is_of_calls() && fails && extent.bad >= OUTAGE * extent.all
        };
        let has_failing_calls = members.iter().filter(is_failing_call).any(|it| it.began_within(CALM, origin.worst()));
        Diagnosis {
            origins: vec![origin],
            effects: effects.collect(),
            companions: Vec::new(),
            worst,
            has_failing_calls,
        }
    }

    pub(crate) fn troubles(&self) -> impl Iterator<Item = &Trouble> {
        self.origins.iter().chain(&self.effects).chain(&self.companions)
    }

    pub(crate) fn since(&self) -> Micros {
        self.origins.iter().map(Trouble::since).min().unwrap_or_default()
    }

    /// Returns when the last trouble ended, or `None` while any trouble is open.
    pub(crate) fn until(&self) -> Option<Micros> {
        latest(self.troubles().map(Trouble::until))
    }

    /// Returns the deploy that is blamed for the incident. If only one service calls the cause, a deploy of that caller
    /// counts too, since its new version may have a wrong address or password for the cause. Such a deploy must have
    /// come right before the incident began.
    pub(crate) fn deploy<'s>(&'s self, system: &'s System) -> Option<&'s Deploy> {
        self.origins.iter().find_map(|origin| {
            let finding = &origin.worst().finding;
            let deploy = releases::deploy(system, finding)?;
            let is_only_caller = matches!(finding.measure, Measure::Calls(peer) if system.peers[peer].calls.len() == 1);
            (!origin.is_seen_by_callers || (is_only_caller && origin.since() - deploy.at <= CALM)).then_some(deploy)
        })
    }

    /// Returns the rollback with which the cause recovered.
    pub(crate) fn rollback<'s>(&self, system: &'s System) -> Option<&'s Deploy> {
        let ended = self.origins.iter().filter(|origin| origin.until().is_some());
        ended.flat_map(Trouble::current).find_map(|finding| releases::rollback(system, finding))
    }

    /// Returns the environments in which the origins are affected. The empty name stands for rows that name none.
    pub(crate) fn environments(&self) -> BTreeSet<&String> {
        self.origins.iter().flat_map(Trouble::current).flat_map(|finding| &finding.environments).collect()
    }

    /// Returns the worst harm among the findings that page. If none does, returns the worst harm of all. Returns `None`
    /// if no requests or jobs suffer.
    ///
    /// Findings that began together page together. Otherwise one fault would be notified again as each of its symptoms
    /// becomes certain.
    ///
    /// With an `environment`, the findings in the incident's other environments are left out.
    pub(crate) fn harm(&self, system: &System, environment: Option<&String>) -> Option<Harm> {
        let all = self.environments();
        let findings = self.troubles().flat_map(|trouble| &trouble.findings).map(|it| &it.finding).filter(|it| {
            let is_in = |name: &String| it.environments.contains(name);
            environment.is_none_or(is_in) || !all.iter().copied().any(is_in)
        });
        let mut harms = Vec::from_iter(findings.filter_map(|finding| Some((finding, finding.harm?))));
        let pages = |finding: &Finding, harm: Harm| harm.pages || self.is_clear_silence(system, finding);
        let onsets = Vec::from_iter(harms.iter().filter(|it| pages(it.0, it.1)).map(|it| it.0.episode.since));
        for (finding, harm) in &mut harms {
            harm.pages = onsets.iter().any(|onset| (finding.episode.since - onset).abs() <= CALM);
        }
        let rank = |harm: &Harm| (harm.pages, harm.severity);
        let harms = harms.into_iter().map(|(_, harm)| harm);
        harms.max_by(|one, two| rank(one).cmp(&rank(two)).then(one.size.total_cmp(&two.size)))
    }

    /// Returns true if a silence is certainly an outage. A brief silence may only mean that rows are late. The silence
    /// must therefore have lasted for [`CLEAR_OUTAGE`], and have one of two confirmations. Either calls to the service
    /// fail, or the services that it calls lack requests too (`effects`) while other services' spans still arrive.
    ///
    /// The other services' spans only have to show that not all rows stopped together. One span from more than
    /// [`SILENCE_MIN`] after the silence began is enough. If a later one were required, the alert would wait for the
    /// next request of a quiet service.
    fn is_clear_silence(&self, system: &System, finding: &Finding) -> bool {
        let since = finding.episode.since;
        let still_sends = |sent: &Sent| sent.is_traced && last_row(sent.requests.values()) > Some(since + SILENCE_MIN);
        let is_confirmed = || !self.effects.is_empty() && system.services.values().any(still_sends);
        finding.episode.symptom == Symptom::Silent
            && system.observed.end - since >= CLEAR_OUTAGE
            && (self.has_failing_calls || (!finding.may_be_daily && is_confirmed()))
    }

    fn began_with(&self, other: &Diagnosis) -> bool {
        self.origins[0].worst().began_within(CALM, other.origins[0].worst())
    }
}

/// Findings with one cause, the worst first.
struct Group {
    node: Node,
    members: Vec<Explained>,
}

impl Group {
    /// Returns true if a finding with the cause `node` belongs in this group. An outage of a node that has long been
    /// slow is a new incident, and does not join the slowdown's group.
    fn takes(&self, node: &Node, new: &Explained) -> bool {
        let is_alike =
            |known: &Explained| known.symptom().is_outage() == new.symptom().is_outage() && known.overlaps(new);
        self.node == *node && self.members.iter().any(|known| is_alike(known) || known.began_within(LASTING, new))
    }

    /// Returns true if `other` adds nothing to this group. That is the case if this group has the same symptoms in the
    /// same services, and `other` either has no cause or is a far smaller slowdown.
    fn outweighs(&self, other: &Group) -> bool {
        let is_covered = |minor: &Explained| {
            self.members.iter().any(|major| {
                let is_small =
                    minor.symptom() == Symptom::Slow && minor.finding.weight < SIDE_EFFECT * major.finding.weight;
                let mut sites = major.verdict.contributions.iter().map(|contribution| &contribution.site);
                let is_involved =
                    major.service() == minor.service() || sites.any(|it| it.service == minor.finding.service);
                let is_outlasted = minor.finding.episode.until.is_some() || major.finding.episode.until.is_none();
                let is_alike = major.symptom() == minor.symptom() && major.overlaps(minor) && is_outlasted;
                is_alike && is_involved && major.verdict.cause.is_some() && (is_small || minor.verdict.cause.is_none())
            })
        };
        other.members.iter().all(is_covered)
    }
}

/// Joins findings into incidents. `all` must have the worst finding first. The result has the open incidents first,
/// ordered by rank, and then the ended incidents, starting with the latest.
pub(crate) fn join(system: &System, all: &[Explained]) -> Vec<Diagnosis> {
    let mut groups: Vec<Group> = Vec::new();
    let mut losses = Vec::new();
    for explained in all {
        // Follow each finding to the one that explains it. The chain is bounded, since services may call each other in
        // a cycle.
        let chain = std::iter::successors(Some(explained), |effect| deeper(all, effect)).take(all.len());
        let root = chain.last().unwrap_or(explained);
        if root.finding.is_thinned() {
            losses.push((explained, root));
        } else {
            add(&mut groups, root.node(system), explained);
        }
    }
    for at in (0..groups.len()).rev() {
        if groups.iter().enumerate().any(|(other, group)| other != at && group.outweighs(&groups[at])) {
            groups.remove(at);
        }
    }
    // Callers that wait for a slow service send less, and so do those that give up on a failing one.
    for (loss, root) in losses {
        let thins = |it: &&Explained| it.thins(root, system.observed.end);
        // An older slowdown is the cause only if nothing began nearer to the loss. Onsets within `LASTING` are alike.
        let lead = |cause: &Episode| LASTING.max(root.finding.episode.since - cause.since);
        let nearest = |group: &Group| group.members.iter().filter(thins).map(|it| it.finding.episode).min_by_key(lead);
        let causes = groups.iter_mut().filter_map(|group| Some((nearest(group)?, group)));
        let Some((Episode { symptom, .. }, group)) = causes.min_by_key(|(cause, _)| lead(cause)) else {
            add(&mut groups, root.node(system), loss);
            continue;
        };
        let verdict = Verdict { follows_slowdown: symptom == Symptom::Slow, ..loss.verdict.clone() };
        group.members.push(Explained { verdict, finding: loss.finding.clone() });
    }
    for Group { members, .. } in &mut groups {
        members.sort_by_key(|it| (it.finding.episode.until.is_some(), it.verdict.follows_slowdown, it.finding.rank()));
    }
    groups.sort_by_key(|group| group.members[0].finding.rank());
    let mut incidents = with_silences_joined(groups.into_iter().map(Diagnosis::new));
    let is_untraced = |it: &Explained| system.services.get(&it.finding.service).is_some_and(|sent| !sent.is_traced);
    attach(&mut incidents, system, |it| {
        (is_untraced(it) && !it.symptom().lacks_rows()) || it.symptom() == Symptom::MoreErrors
    });
    attach(&mut incidents, system, |it| it.symptom() == Symptom::MoreErrors);
    incidents.sort_by_key(|incident| (incident.until().map(Reverse), incident.worst.finding.rank()));
    incidents
}

/// Adds a finding with the cause `node` to its group, or begins one.
fn add(groups: &mut Vec<Group>, node: Node, explained: &Explained) {
    match groups.iter_mut().find(|group| group.takes(&node, explained)) {
        Some(group) => group.members.push(explained.clone()),
        None => groups.push(Group { node, members: vec![explained.clone()] }),
    }
}

/// Returns the finding that explains `effect`, in the cases where no single trace can show the connection.
fn deeper<'a>(all: &'a [Explained], effect: &Explained) -> Option<&'a Explained> {
    let mut concurrent = all.iter().filter(|other| other.overlaps(effect));
    let service = effect.service();
    let is_blamed = |it: &Explained| it.symptom() == Symptom::Failing && it.verdict.cause.as_ref() == Some(&service);
    match effect.symptom() {
        // A service falls silent when its caller stops. If calls to the service fail, the service itself is the cause.
        Symptom::Silent | Symptom::LessTraffic if !concurrent.clone().any(is_blamed) => concurrent.find(|other| {
            // A failing caller may be the victim instead: it may fail because the silent service is gone, although the
            // traces blame the caller. So the caller explains the silence only if the traces blame some other node, or
            // if the caller records client spans, which would have shown any failed calls to the silent service.
            let is_elsewhere = |cause: &Node| *cause != other.service() || effect.verdict.has_client_spans;
            let is_stopped = other.symptom().lacks_rows() || other.verdict.cause.as_ref().is_some_and(is_elsewhere);
            let is_caller =
                effect.verdict.caller.as_ref() == Some(&other.finding.service) && other.service() != service;
            is_caller && is_stopped && other.symptom().is_outage() && other.began_within(CALM, effect)
        }),
        // Jobs pile up if each job takes longer.
        Symptom::Behind => {
            concurrent.find(|it| it.service() == service && it.symptom() == Symptom::Slow && !it.is_of_calls())
        }
        // Some clients connect in the background, so their failed calls are in no request's trace, and the traces blame
        // the service itself. Failing background calls that began at the same time are the better explanation.
        Symptom::Failing if is_blamed(effect) && !effect.is_of_calls() => concurrent.find(|other| {
            let is_failed_call = other.verdict.is_detached && other.symptom() == Symptom::Failing;
            is_failed_call && other.service() == service && other.began_within(CALM, effect)
        }),
        _ => None,
    }
}

/// Merges the incidents of services that fell silent together. Such services have a common cause, such as a host or a
/// telemetry collector, although no row names that cause.
fn with_silences_joined(incidents: impl Iterator<Item = Diagnosis>) -> Vec<Diagnosis> {
    let is_silence = |incident: &Diagnosis| incident.worst.symptom().lacks_rows();
    let mut joined: Vec<Diagnosis> = Vec::new();
    for incident in incidents {
        let is_alike =
            |other: &Diagnosis| other.began_with(&incident) && other.until().is_some() == incident.until().is_some();
        match joined.iter_mut().find(|other| is_silence(other) && is_silence(&incident) && is_alike(other)) {
            Some(other) => {
                other.origins.extend(incident.origins);
                other.effects.extend(incident.effects);
            }
            None => joined.push(incident),
        }
    }
    joined
}

/// Merges each *follower* into a *leader*, as one of the leader's companions.
///
/// A follower is an incident with a single trouble, whose worst finding `follows` accepts. A leader is another incident
/// that began at the same time. If several leaders fit, only those with the follower's symptoms count. The follower is
/// merged only if exactly one leader remains.
fn attach(incidents: &mut Vec<Diagnosis>, system: &System, follows: impl Fn(&Explained) -> bool) {
    let is_follower = |incident: &Diagnosis| {
        let is_deployed = releases::deploy(system, &incident.worst.finding).is_some();
        incident.troubles().count() == 1 && follows(&incident.worst) && !incident.worst.is_of_calls() && !is_deployed
    };
    let followers = Vec::from_iter(incidents.extract_if(.., |incident| is_follower(incident)));
    let leaders = incidents.len();
    for follower in followers {
        let end = follower.until().unwrap_or(system.observed.end);
        let sent = |incident: &Diagnosis| system.services.get(&incident.worst.finding.service);
        // Among services that send only metrics, nothing shows which one is the cause. Such a service is therefore
        // attached only to an incident whose worst finding is in a service with traces.
        let is_timed = sent(&follower).is_some_and(|sent| matches!(sent.source, Source::Timer(_)));
        let needs_traces = is_timed && follower.worst.symptom() != Symptom::MoreErrors;
        let leads = |leader: &Diagnosis| {
            let may_lead = !needs_traces || sent(leader).is_some_and(|sent| sent.is_traced);
            may_lead && leader.began_with(&follower) && leader.until().is_none_or(|it| end <= it + LASTING)
        };
        let mut candidates = Vec::from_iter((0..leaders).filter(|at| leads(&incidents[*at])));
        if candidates.len() > 1 {
            let symptoms = follower.origins[0].symptoms();
            candidates.retain(|at| incidents[*at].troubles().any(|other| other.symptoms() == symptoms));
        }
        match candidates[..] {
            [only] => incidents[only].companions.extend(follower.origins),
            _ => incidents.push(follower),
        }
    }
}
