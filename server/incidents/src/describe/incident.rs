//! The public form of an incident, which the web UI, alerts and the API share.
use super::links::{Link, Links, environment_of};
use super::sentence::{self, Phrase};
use crate::judge::blame::Contribution;
use crate::judge::deploys::Deploy;
use crate::judge::figures::Micros;
use crate::judge::harm::{Harm, Severity};
use crate::judge::incidents::{Diagnosis, Trouble};
use crate::judge::rules::Symptom;
use crate::judge::system::{Node, System};
use crate::read::evidence::Evidence;
use crate::read::warehouse::Error;
use std::collections::BTreeMap;

/// The path of the incidents page. The parameter `cause` limits the page to the incidents with that cause.
pub const PAGE: &str = "/incidents";
/// A [`Loss`] is listed only if it is at least this share of the largest loss.
const LOSS_SHARE_MIN: f64 = 0.01;
/// The most losses that are listed.
const LOSSES_MAX: usize = 8;

/// One fault, together with all the services that the fault affects.
#[derive(Debug, Clone)]
pub struct Incident {
    /// The service or dependency in which the fault begins, as far as the data shows.
    pub cause: String,
    /// The affected environments, joined by `and`. Empty if the rows name none.
    pub environment: String,
    /// The current [`Harm`] in each affected environment.
    pub environments: BTreeMap<String, Option<Harm>>,
    /// The worst symptom of the cause or of the affected services.
    pub symptom: Symptom,
    /// When the incident began, or when it last became clearly worse.
    pub since: Micros,
    /// When the incident first began. Unlike `since`, this stays the same when the incident becomes worse.
    pub began: Micros,
    /// When the incident ended, or `None` while it is open.
    pub until: Option<Micros>,
    /// The current harm to requests or jobs, or `None` if there is no such harm.
    pub harm: Option<Harm>,
    /// The cause, followed by the affected services.
    pub members: Vec<Member>,
    /// The deploy that is blamed for the incident.
    pub deploy: Option<Deploy>,
    /// The rollback with which the incident ended.
    pub rollback: Option<Deploy>,
    /// The description of the incident, split into phrases that can carry links.
    pub sentence: Vec<Phrase>,
    /// The description in the past tense and without the time: `web failed. 25 % of 600 requests failed.`
    pub in_past_tense: String,
    /// Where an average slow request lost time, with the largest loss first.
    pub losses: Vec<Loss>,
    /// A link to the page that compares the incident's bad spans with the other spans.
    pub comparison: Option<Link>,
}

/// A service's or a dependency's part in an incident.
#[derive(Debug, Clone)]
pub struct Member {
    /// The name of the service or dependency.
    pub name: String,
    /// The only affected environment, if the member has others too.
    pub environment: Option<String>,
    /// The member's worst symptom.
    pub symptom: Symptom,
    /// When the member's symptoms began.
    pub since: Micros,
    /// When the member recovered, or `None` if it is still affected.
    pub until: Option<Micros>,
}

/// Time that a request lost in one place.
#[derive(Debug, Clone)]
pub struct Loss {
    /// Where the time was lost, such as `in web` or `between web and cart`.
    pub place: String,
    /// The name of the spans that lost the time, or their database statement.
    pub operation: String,
    /// The extra time compared with a usual request, in milliseconds.
    pub ms: f64,
}

impl Incident {
    pub(crate) fn new(system: &System, diagnosis: &Diagnosis, evidence: &Result<Evidence, Error>) -> Incident {
        let origin = &diagnosis.origins[0];
        let member = |trouble: &Trouble| Member {
            name: system.name(&trouble.node).to_owned(),
            environment: environment_of(system, trouble).map(str::to_owned),
            symptom: trouble.worst().finding.episode.symptom,
            since: trouble.since(),
            until: trouble.until(),
        };
        let all = diagnosis.troubles().flat_map(|trouble| &trouble.findings);
        let slow = all.filter(|it| it.finding.episode.symptom == Symptom::Slow && !it.verdict.contributions.is_empty());
        let lost = slow.min_by_key(|it| it.finding.rank()).map_or(&[][..], |it| &it.verdict.contributions);
        let listed = lost.iter().filter(|it| it.amount >= LOSS_SHARE_MIN * lost[0].amount).take(LOSSES_MAX);
        let environments = diagnosis.environments();
        let named = Vec::from_iter(environments.iter().map(|name| name.as_str()).filter(|name| !name.is_empty()));
        Incident {
            cause: system.name(&origin.node).to_owned(),
            environment: named.join(" and "),
            environments: environments.iter().map(|&name| (name.clone(), diagnosis.harm(system, Some(name)))).collect(),
            symptom: diagnosis.worst.finding.episode.symptom,
            since: diagnosis.since(),
            began: origin.worst().finding.episode.time().start.min(diagnosis.since()),
            until: diagnosis.until(),
            harm: diagnosis.harm(system, None),
            members: diagnosis.troubles().map(member).collect(),
            deploy: diagnosis.deploy(system).cloned(),
            rollback: diagnosis.rollback(system).cloned(),
            sentence: sentence::write(system, diagnosis, evidence),
            in_past_tense: sentence::write_past(system, diagnosis, evidence.as_ref().ok()),
            losses: listed.map(|contribution| Loss::new(system, contribution)).collect(),
            comparison: Links::new(system, origin).comparison(),
        }
    }

    /// Returns a copy for each affected environment, with the harm there, so that an alert rule can be limited to some
    /// environments.
    pub fn by_environment(self) -> Vec<Incident> {
        let copies =
            self.environments.iter().map(|(name, &harm)| Incident { environment: name.clone(), harm, ..self.clone() });
        if self.environments.is_empty() { vec![self] } else { copies.collect() }
    }

    /// Returns the name of the symptom while the incident is open, and `recovered` afterwards.
    pub fn state(&self) -> &'static str {
        if self.until.is_some() { "recovered" } else { self.symptom.name() }
    }

    /// Returns the severity with which to page somebody, or `None` while the harm does not justify waking anybody.
    pub fn severity(&self) -> Option<Severity> {
        self.harm.filter(|harm| harm.pages).map(|harm| harm.severity)
    }

    /// Returns the description as plain text, without links.
    pub fn text(&self) -> String {
        self.sentence.iter().map(|phrase| phrase.text.as_str()).collect()
    }
}

impl Loss {
    fn new(system: &System, Contribution { site, amount, repeats, .. }: &Contribution) -> Loss {
        let service = &site.service;
        let place = match &site.callee {
            None => format!("in {service}"),
            Some(callee) if repeats.is_some() => format!("in more calls from {service} to {}", system.name(callee)),
            Some(Node::Service(callee)) => format!("between {service} and {callee}"),
            Some(peer) => format!("in calls from {service} to {}", system.name(peer)),
        };
        Loss { place, operation: site.name.clone(), ms: *amount }
    }
}
