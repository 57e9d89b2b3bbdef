//! An incident as pages, alerts and the API get it.
use super::links::{self, Link};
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

/// The path of the incidents' page. With the parameter `cause`, it shows only those of that cause.
pub const PAGE: &str = "/incidents";
/// Parts that lost less than this share of the largest are not listed, nor more than so many.
const LOSS_SHARE_MIN: f64 = 0.01;
const LOSSES_MAX: usize = 8;

/// One fault, and all that it affects.
#[derive(Debug, Clone)]
pub struct Incident {
    /// The service or dependency where it begins, as far as that is known.
    pub cause: String,
    /// Where it happens, if the cause also runs in other environments; otherwise empty.
    pub environment: String,
    /// Its worst symptom.
    pub symptom: Symptom,
    /// When it began, or became clearly worse.
    pub since: Micros,
    /// When it began, even if it has become worse since.
    pub began: Micros,
    /// `None` while it lasts.
    pub until: Option<Micros>,
    /// `None` unless requests or jobs suffer now.
    pub harm: Option<Harm>,
    /// Its cause, and then the services that it affects.
    pub members: Vec<Member>,
    /// The deploy that brought it.
    pub deploy: Option<Deploy>,
    /// The rollback with which it ended.
    pub rollback: Option<Deploy>,
    /// What it is, in words.
    pub sentence: Vec<Phrase>,
    /// The same in the past tense, and without its time: `web failed. 25 % of 600 requests failed.`
    pub in_past_tense: String,
    /// Where an average slow request lost its time, the most first.
    pub losses: Vec<Loss>,
    /// Leads to the comparison of its bad spans with the others.
    pub comparison: Option<Link>,
}

/// A service's or a dependency's part in an incident.
#[derive(Debug, Clone)]
pub struct Member {
    /// Its name.
    pub name: String,
    /// Its worst symptom.
    pub symptom: Symptom,
    /// When that began.
    pub since: Micros,
    /// `None` while it lasts.
    pub until: Option<Micros>,
}

/// Time that a request lost in one place.
#[derive(Debug, Clone)]
pub struct Loss {
    /// Such as `in web` or `between web and cart`.
    pub place: String,
    /// The name of the spans, or their statement.
    pub operation: String,
    /// How much longer it took than usual.
    pub ms: f64,
}

impl Incident {
    pub(crate) fn new(system: &System, diagnosis: &Diagnosis, evidence: &Result<Evidence, Error>) -> Incident {
        let origin = &diagnosis.origins[0];
        let member = |trouble: &Trouble| Member {
            name: system.name(&trouble.node).to_owned(),
            symptom: trouble.worst().finding.episode.symptom,
            since: trouble.since(),
            until: trouble.until(),
        };
        let all = diagnosis.troubles().flat_map(|trouble| &trouble.findings);
        let slow = all.filter(|it| it.finding.episode.symptom == Symptom::Slow && !it.verdict.contributions.is_empty());
        let lost = slow.min_by_key(|it| it.finding.rank()).map_or(&[][..], |it| &it.verdict.contributions);
        let listed = lost.iter().filter(|it| it.amount >= LOSS_SHARE_MIN * lost[0].amount).take(LOSSES_MAX);
        Incident {
            cause: system.name(&origin.node).to_owned(),
            environment: origin.environments(system).join(" and "),
            symptom: diagnosis.worst.finding.episode.symptom,
            since: diagnosis.since(),
            began: origin.worst().finding.episode.time().start.min(diagnosis.since()),
            until: diagnosis.until(),
            harm: diagnosis.harm(system),
            members: diagnosis.troubles().map(member).collect(),
            deploy: diagnosis.deploy(system).cloned(),
            rollback: diagnosis.rollback(system).cloned(),
            sentence: sentence::write(system, diagnosis, evidence),
            in_past_tense: sentence::write_past(system, diagnosis, evidence.as_ref().ok()),
            losses: listed.map(|contribution| Loss::new(system, contribution)).collect(),
            comparison: links::comparison(system, &origin.worst().finding),
        }
    }

    /// The name of its symptom, or `recovered`.
    pub fn state(&self) -> &'static str {
        if self.until.is_some() { "recovered" } else { self.symptom.name() }
    }

    /// The severity with which it pages; `None` while it wakes nobody.
    pub fn severity(&self) -> Option<Severity> {
        self.harm.filter(|harm| harm.pages).map(|harm| harm.severity)
    }

    /// Its sentence as plain text.
    pub fn text(&self) -> String {
        self.sentence.iter().map(|phrase| phrase.text.as_str()).collect()
    }
}

impl Loss {
    fn new(system: &System, Contribution { part, amount, repeats, .. }: &Contribution) -> Loss {
        let service = &part.service;
        let place = match &part.callee {
            None => format!("in {service}"),
            Some(callee) if repeats.is_some() => format!("in more calls from {service} to {}", system.name(callee)),
            Some(Node::Service(callee)) => format!("between {service} and {callee}"),
            Some(peer) => format!("in calls from {service} to {}", system.name(peer)),
        };
        Loss { place, operation: part.name.clone(), ms: *amount }
    }
}
