//! Writes the description of an incident, in which each claim links to the supporting rows.
//!
//! ```text
//! Since 11:40 UTC, api is slow. 100 % of 180 requests take about 400 ms, usually 30 ms.
//! ```
use super::extent;
use super::links::{Link, Links};
use crate::judge::blame::Repeats;
use crate::judge::deploys::Deploy;
use crate::judge::figures::Micros;
use crate::judge::findings::{Finding, Measure};
use crate::judge::incidents::{Diagnosis, Explained, Trouble, latest};
use crate::judge::rules::Symptom;
use crate::judge::system::{Node, System};
use crate::read::evidence::{Attribute, Evidence, HOST_KEYS};
use crate::read::warehouse::Error;
use metlog_filter::{Operator, term};
use metlog_model::time::{HOUR, MINUTE, minute_of};
use std::collections::BTreeMap;

/// The most services that a clause names. A longer list ends with "and N others".
const NAMES_MAX: usize = 6;
/// The text of a link is cut to this many characters.
const CHARS_MAX: usize = 200;
/// A database statement is named only if it accounts for at least this share of the lost time or of the failures.
const STATEMENT_SHARE_MIN: f64 = 0.3;
/// A span name that has only these words does not say what the span calls.
const HTTP_WORDS: [&str; 9] = ["", "HTTP", "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];

/// A run of words in an incident's description, with an optional link or time.
#[derive(Debug, Clone, Default)]
pub struct Phrase {
    /// The words, as plain text. It includes names and errors from the services' own data, so pages must escape it.
    pub text: String,
    /// True in the words that name the cause and its symptoms.
    pub is_headline: bool,
    /// The time that the phrase states, so that a page can show the time in another zone than UTC.
    pub time: Option<Micros>,
    /// A link to the rows that support the phrase.
    pub link: Option<Link>,
}

struct Writer<'w> {
    system: &'w System,
    /// True if the past tense is used even for an open incident.
    is_past: bool,
    phrases: Vec<Phrase>,
}

pub(crate) fn write(system: &System, diagnosis: &Diagnosis, evidence: &Result<Evidence, Error>) -> Vec<Phrase> {
    let mut writer = Writer { system, is_past: false, phrases: Vec::new() };
    writer.time(diagnosis);
    writer.account(diagnosis, evidence.as_ref().ok());
    if let Err(error) = evidence {
        writer.say(&format!(" Its details could not be read: {error}"));
    }
    writer.phrases
}

/// Writes the description in the past tense, as plain text and without the time.
pub(crate) fn write_past(system: &System, diagnosis: &Diagnosis, evidence: Option<&Evidence>) -> String {
    let mut writer = Writer { system, is_past: true, phrases: Vec::new() };
    writer.account(diagnosis, evidence);
    writer.phrases.into_iter().map(|phrase| phrase.text).collect()
}

/// Formats a time of day, such as `05:21 UTC`.
pub fn time_of_day(at: Micros) -> String {
    format!("{:02}:{:02} UTC", at.div_euclid(HOUR).rem_euclid(24), at.rem_euclid(HOUR) / MINUTE)
}

fn verb(finding: &Finding, is_plural: bool, is_over: bool) -> &'static str {
    let [one, several, one_was, several_were] = match finding.episode.symptom {
        Symptom::Failing => ["fails", "fail", "failed", "failed"],
        Symptom::Silent if finding.trickle_max.is_some() => {
            ["is nearly silent", "are nearly silent", "was nearly silent", "were nearly silent"]
        }
        Symptom::Silent => ["is silent", "are silent", "was silent", "were silent"],
        Symptom::LessTraffic => ["has less traffic", "have less traffic", "had less traffic", "had less traffic"],
        Symptom::Slow => ["is slow", "are slow", "was slow", "were slow"],
        Symptom::Behind => ["is behind", "are behind", "was behind", "were behind"],
        Symptom::MoreErrors => ["logs more errors", "log more errors", "logged more errors", "logged more errors"],
    };
    match (is_plural, is_over) {
        (false, false) => one,
        (true, false) => several,
        (false, true) => one_was,
        (true, true) => several_were,
    }
}

/// Returns the text before item `at` in a list of `count` items, as in `a, b and c`.
fn separator(at: usize, count: usize) -> &'static str {
    match at {
        0 => "",
        _ if at + 1 == count => " and ",
        _ => ", ",
    }
}

impl Writer<'_> {
    /// Writes everything after the opening time: what is wrong with the cause, the details, how many requests are
    /// affected, what the traces show, and the consequences.
    fn account(&mut self, diagnosis: &Diagnosis, evidence: Option<&Evidence>) {
        let headline = self.phrases.len();
        self.clauses(&diagnosis.origins);
        for phrase in &mut self.phrases[headline..] {
            phrase.is_headline = true;
        }
        self.details(diagnosis, evidence.unwrap_or(&Evidence::default()));
        let origin = &diagnosis.origins[0];
        let is_over = self.is_past || origin.until().is_some();
        let is_own = !origin.is_seen_by_callers && diagnosis.origins.len() == 1;
        if let Some(extent) = extent::write(&origin.worst().finding, is_own, is_over) {
            self.say(&format!(" {extent}"));
        }
        self.explanation(origin.worst(), is_over);
        self.consequences(diagnosis, is_over);
    }

    fn say(&mut self, text: &str) {
        self.phrases.push(Phrase { text: text.to_owned(), ..Phrase::default() });
    }

    /// Writes the plain words `lead`, followed by `text` as a link.
    fn claim(&mut self, lead: &str, text: &str, link: Link) {
        self.say(lead);
        self.phrases.push(Phrase {
            text: text.chars().take(CHARS_MAX).collect(),
            link: Some(link),
            ..Phrase::default()
        });
    }

    /// Writes the plain words `lead`, followed by a time of day. A time that is at least a day old also gets its age,
    /// as in `(26 hours ago)`.
    fn clock(&mut self, lead: &str, at: Micros) {
        self.say(lead);
        self.phrases.push(Phrase { text: time_of_day(at), time: Some(minute_of(at)), ..Phrase::default() });
        let hours = (self.system.observed.end.max(self.system.asked_until) - at) / HOUR;
        if hours >= 24 {
            self.say(&format!(" ({hours} hours ago)"));
        }
    }

    fn time(&mut self, diagnosis: &Diagnosis) {
        let start = diagnosis.origins[0].worst().finding.read_from;
        let since = diagnosis.since();
        match latest(diagnosis.origins.iter().map(Trouble::until)) {
            Some(until) => {
                self.clock("From ", since);
                self.clock(" to ", until);
            }
            None if minute_of(since) == start => self.clock("Since at least ", since),
            None => self.clock("Since ", since),
        }
        self.say(", ");
    }

    /// Writes one clause for each group of [`Trouble`]s with the same symptoms, as in `a and b fail, and c is slow`.
    fn clauses(&mut self, troubles: &[Trouble]) {
        let mut alike: BTreeMap<_, Vec<&Trouble>> = BTreeMap::new();
        for trouble in troubles {
            let has_trickle = trouble.current().any(|finding| finding.trickle_max.is_some());
            let is_over = self.is_past || trouble.until().is_some();
            alike.entry((is_over, trouble.symptoms(), has_trickle)).or_default().push(trouble);
        }
        for (at, ((is_over, symptoms, _), troubles)) in alike.into_iter().enumerate() {
            self.say(if at > 0 { ", and " } else { "" });
            self.subjects(&troubles);
            self.say(" ");
            let is_plural = troubles.len() > 1 || troubles[0].is_seen_by_callers;
            let mut unsaid = symptoms.clone();
            let shown = troubles[0].current().filter(|it| unsaid.remove(&it.episode.symptom));
            for (at, finding) in shown.enumerate() {
                let verb = verb(finding, is_plural, is_over);
                self.claim(
                    separator(at, symptoms.len()),
                    verb,
                    Links::new(self.system, troubles[0]).about(finding).rows(""),
                );
            }
        }
    }

    fn subjects(&mut self, troubles: &[&Trouble]) {
        let named = if troubles.len() > NAMES_MAX { NAMES_MAX - 1 } else { troubles.len() };
        for (at, trouble) in troubles[..named].iter().enumerate() {
            let links = Links::new(self.system, trouble);
            let link = match &trouble.node {
                Node::Service(name) => links.service(name),
                Node::Peer(peer) => links.calls(*peer, ""),
            };
            let name = Some(self.system.name(&trouble.node)).filter(|name| !name.is_empty()).unwrap_or("(no name)");
            self.say(separator(at, troubles.len()));
            self.claim(if trouble.is_seen_by_callers { "calls to " } else { "" }, name, link);
        }
        if named < troubles.len() {
            self.say(&format!(" and {} others", troubles.len() - named));
        }
    }

    /// Completes the first sentence with whatever is known: the error, environment, operation, attribute, deploy and
    /// new exception.
    fn details(&mut self, diagnosis: &Diagnosis, evidence: &Evidence) {
        let system = self.system;
        let origin = &diagnosis.origins[0];
        let finding = &origin.worst().finding;
        let links = Links::new(system, origin);
        if let Some(error) = &evidence.error {
            self.say(&format!(" ({error})"));
        }
        let environments = origin.environments(system);
        if !environments.is_empty() {
            self.say(&format!(" in {}", environments.join(" and ")));
        }
        let is_own =
            diagnosis.origins.len() == 1 && !origin.is_seen_by_callers && !matches!(finding.measure, Measure::Calls(_));
        if let Some(operation) = finding.main_operation().filter(|_| is_own) {
            self.claim(" on ", operation, links.rows(&term("name", Operator::Equal, operation)));
        }
        if let Some(attribute) = &evidence.attribute {
            self.attribute(finding, links, attribute);
        }
        if let Some(deploy) = diagnosis.deploy(system) {
            self.deploy(", after the deploy of ", links, deploy);
        }
        if let Some(exception) = &evidence.exception {
            self.claim(", with the new exception ", &exception.name, links.exception(&exception.id));
        }
        self.say(".");
    }

    fn attribute(&mut self, finding: &Finding, links: Links<'_>, Attribute { key, value, .. }: &Attribute) {
        let has_spans = self.system.services.get(&finding.service).is_some_and(|sent| sent.is_traced);
        let maps =
            ["attributes", "resource_attributes"].map(|map| term(&format!("{map}.{key}"), Operator::Equal, value));
        let filter = if has_spans { format!("({})", maps.join(" or ")) } else { term(key, Operator::Equal, value) };
        let lead = if HOST_KEYS.contains(&key.as_str()) { " on the host ".to_owned() } else { format!(" for {key} ") };
        self.claim(&lead, value, links.rows(&filter));
    }

    /// Names a deploy, with a link to the comparison of the service's versions.
    fn deploy(&mut self, lead: &str, links: Links<'_>, deploy: &Deploy) {
        let link = Link { fragment: "#versions", ..links.service(&deploy.service) };
        self.claim(lead, &format!("{} {}", deploy.service, deploy.to), link);
    }

    /// Writes what the traces add: that no single cause stands out, that a call is repeated, or which statement is
    /// worst.
    fn explanation(&mut self, Explained { verdict, .. }: &Explained, is_over: bool) {
        let is = if is_over { "was" } else { "is" };
        // `contributions` says where time was lost or failures began, with the largest share first. If a request now
        // repeats a call many times, name that call even if it is not first. The largest share is often the caller's
        // own work, which the repetition causes too.
        let repeated =
            verdict.contributions.iter().find(|it| it.repeats.is_some() && verdict.cause.as_ref() == Some(&it.node));
        let Some(top) = repeated.or(verdict.contributions.first()) else { return };
        let total: f64 = verdict.contributions.iter().map(|contribution| contribution.amount).sum();
        let name = &top.site.name;
        if verdict.cause.is_none() {
            let explains = if is_over { "explained" } else { "explains" };
            self.say(&format!(" No single service or dependency {explains} most of it."));
        } else if let Some(Repeats { now, usually }) = top.repeats {
            let calls = match &top.site.callee {
                _ if top.is_statement => "queries".to_owned(),
                Some(callee) => format!("calls to {}", self.system.name(callee)),
                None => "calls".to_owned(),
            };
            // The span of an HTTP call is often named only by its method, such as `GET`, which is not worth quoting.
            let is_method = top.site.callee.is_some() && name.split(' ').all(|word| HTTP_WORDS.contains(&word));
            let named = if is_method { String::new() } else { format!(": “{name}”") };
            self.say(&format!(" That {is} {now} {calls} for a request, usually {usually}{named}."));
        } else if top.is_statement && matches!(top.node, Node::Peer(_)) && top.amount >= STATEMENT_SHARE_MIN * total {
            self.say(&format!(" The worst statement {is} “{name}”."));
        }
    }

    fn consequences(&mut self, diagnosis: &Diagnosis, is_over: bool) {
        if let Some(since) = diagnosis.origins[0].worst().finding.episode.milder_since {
            let became = if is_over { "became" } else { "has become" };
            self.clock(&format!(" It {became} worse: it was milder from "), since);
            self.say(" on.");
        }
        if !diagnosis.effects.is_empty() {
            self.say(" ");
            self.clauses(&diagnosis.effects);
            self.say(if diagnosis.origins.len() > 1 { " because of them." } else { " because of it." });
        }
        if !diagnosis.companions.is_empty() {
            self.say(" At the same time, ");
            self.clauses(&diagnosis.companions);
            self.say(".");
        }
        if let Some(rollback) = diagnosis.rollback(self.system) {
            self.deploy(" It ended with the rollback to ", Links::new(self.system, &diagnosis.origins[0]), rollback);
            self.say(".");
        }
    }
}
