//! Tests of the rule for incidents: which notifications a receiver gets for a sequence of made-up incidents.
use crate::payload::news;
use crate::rule::Rule;
use crate::rule::instances::{Evaluation, Labels};
use crate::runner::shared::{Notification, NotificationLog, Turn};
use crate::saved::incident_rule;
use crate::state::{Audience, Finding, Phase, State, Tracked};
use metlog_incidents::{Harm, Incident, Member, Phrase, Severity, Symptom};
use metlog_model::time::MINUTE;
use metlog_reports::incidents::RULE_SQL;
use metlog_reports::range::Micros;
use object_store::memory::InMemory;
use parking_lot::Mutex;
use std::sync::Arc;

const RECEIVER: Audience<'_> = Audience { receiver: "default", repeat: Micros::MAX, expires: false };

/// A rule's state, and a receiver that accepts everything and needs no reminders.
pub(super) struct Pager {
    rule: Rule,
    state: State,
}

impl Pager {
    pub(super) fn new() -> Pager {
        Pager { rule: incident_rule().unwrap().unwrap(), state: State::new() }
    }

    /// Records the rows that the rule's query would return for `incidents`.
    fn record(&mut self, incidents: Vec<Incident>, now: Micros) {
        let row = |incident: &Incident| {
            let labels = [("cause", &incident.cause), ("environment", &incident.environment)];
            (Labels::from(labels.map(|(name, value)| (name.to_owned(), value.clone()))), incident.members.len() as f64)
        };
        let breaches = incidents.iter().filter(|incident| incident.until.is_none()).map(row).collect();
        let evaluation = Evaluation { breaches, worst: None };
        let finding = Finding { end: now, evaluation, incidents, ..Finding::default() };
        let name = &self.rule.name;
        self.state.rules.entry(name.clone()).or_default().record(&self.rule, finding, now);
        self.state.silence(|_, _, _| false);
    }

    /// Records `incidents`, delivers any notification, and returns the alerts that the receiver did not know yet.
    pub(super) fn evaluate(&mut self, incidents: Vec<Incident>, now: Micros) -> Vec<Tracked> {
        self.record(incidents, now);
        if self.state.due(RECEIVER, now).is_empty() {
            return Vec::new();
        }
        let group = self.state.prepare(&self.rule.name, RECEIVER.receiver).unwrap();
        self.state.accepted(&group, now);
        group.alerts.into_values().filter(|tracked| tracked.alert.told.is_none()).collect()
    }

    pub(super) fn open(&self) -> usize {
        let alerts = self.state.rules.values().flat_map(|known| known.alerts.values());
        alerts.filter(|tracked| tracked.alert.phase == Phase::Firing).count()
    }

    pub(super) fn restart(&mut self) {
        self.state = serde_json::from_str(&serde_json::to_string(&self.state).unwrap()).unwrap();
    }

    /// Restarts, evaluates at `minute`, and returns each newly notified alert as `phase severity: summary`.
    fn news(&mut self, minute: i64, incidents: &[Incident]) -> Vec<String> {
        let line = |it: Tracked| format!("{:?} {}: {}", it.alert.phase, it.severity(), it.alert.summary);
        self.restart();
        self.evaluate(incidents.to_vec(), minute * MINUTE).into_iter().map(line).collect()
    }
}

const NOTHING: [&str; 0] = [];

/// Builds an open incident. The first of `members` is the cause.
fn incident(members: &[&str], began: i64, harm: Option<(Severity, f64)>) -> Incident {
    let since = began * MINUTE;
    let symptom = Symptom::Failing;
    Incident {
        cause: members[0].to_owned(),
        environment: String::new(),
        environments: [].into(),
        symptom,
        since,
        began: since,
        until: None,
        harm: harm.map(|(severity, size)| Harm { severity, size, pages: true }),
        members: members
            .iter()
            .map(|name| Member { name: (*name).to_owned(), environment: None, symptom, since, until: None })
            .collect(),
        deploy: None,
        rollback: None,
        sentence: vec![Phrase { text: format!("{} suffers.", members[0]), ..Phrase::default() }],
        in_past_tense: format!("{} suffered.", members[0]),
        losses: Vec::new(),
        comparison: None,
    }
}

fn web(began: i64, severity: Severity, size: f64) -> [Incident; 1] {
    [incident(&["web"], began, Some((severity, size)))]
}

#[test]
fn nobody_is_woken_without_harm_that_has_lasted() {
    let mut pager = Pager::new();
    let [mut young] = web(0, Severity::Critical, 1.0);
    young.harm = young.harm.map(|harm| Harm { pages: false, ..harm });
    assert_eq!(pager.news(1, &[young, incident(&["Redis"], 0, None)]), NOTHING);
    assert_eq!(pager.news(2, &[]), NOTHING);
}

#[test]
fn a_crash_loop_is_told_once_and_resolves_after_a_calm() {
    let mut pager = Pager::new();
    assert_eq!(pager.news(2, &web(0, Severity::Critical, 1.0)), ["Firing critical: web suffers."]);
    assert_eq!(pager.news(12, &[]), NOTHING);
    assert_eq!(pager.news(16, &web(14, Severity::Critical, 1.0)), NOTHING);
    let over = Incident { until: Some(17 * MINUTE), ..incident(&["web"], 14, None) };
    assert_eq!(pager.news(19, &[over]), NOTHING);
    assert_eq!(pager.news(30, &[]), NOTHING);
    assert_eq!(pager.news(31, &[]), ["Resolved critical: From 00:00 UTC to 00:17 UTC, for 17 min, web suffered."]);
}

#[test]
fn a_fault_is_told_again_only_when_it_is_clearly_worse() {
    let mut pager = Pager::new();
    assert_eq!(pager.news(5, &web(0, Severity::Warning, 2.0)), ["Firing warning: web suffers."]);
    assert_eq!(pager.news(6, &web(0, Severity::Warning, 5.0)), NOTHING);
    assert_eq!(pager.news(7, &web(0, Severity::Warning, 20.0)), ["Firing warning: web suffers."]);
    assert_eq!(pager.news(8, &web(0, Severity::Error, 0.45)), ["Firing error: web suffers."]);
    assert_eq!(pager.news(9, &web(0, Severity::Critical, 0.52)), NOTHING);
    assert_eq!(pager.news(10, &web(0, Severity::Critical, 1.0)), ["Firing critical: web suffers."]);
    assert_eq!(pager.news(11, &web(0, Severity::Warning, 2.0)), NOTHING);
    let resolution = |severity| format!("Resolved {severity}: From 00:00 UTC to 00:11 UTC, for 11 min, web suffered.");
    assert_eq!(pager.news(26, &[]), ["critical", "error", "warning"].map(resolution));
}

/// Mail programs hide a mail with the `Message-ID` of an earlier one.
#[test]
fn a_worse_fault_is_a_new_mail_and_a_retry_is_not() {
    let mut pager = Pager::new();
    let mut attempt = |minute: i64, size: f64, is_accepted: bool| {
        pager.record(web(0, Severity::Warning, size).to_vec(), minute * MINUTE);
        let group = pager.state.prepare(&pager.rule.name, RECEIVER.receiver).unwrap();
        if is_accepted {
            pager.state.accepted(&group, minute * MINUTE);
        }
        news(&group)
    };
    let first = attempt(5, 2.0, true);
    let worse = attempt(6, 20.0, false);
    assert_ne!(worse, first);
    assert_eq!(attempt(7, 21.0, true), worse);
}

#[test]
fn an_alert_that_slowness_keeps_open_hides_no_second_outage() {
    let mut pager = Pager::new();
    assert_eq!(pager.news(2, &web(0, Severity::Critical, 1.0)).len(), 1);
    for minute in [10, 20, 30] {
        assert_eq!(pager.news(minute, &web(0, Severity::Warning, 2.0)), NOTHING);
    }
    assert_eq!(pager.news(32, &web(30, Severity::Critical, 1.0)), ["Firing critical: web suffers."]);
}

#[test]
fn a_new_fault_does_not_continue_a_resolution_that_was_never_accepted() {
    let mut pager = Pager::new();
    assert_eq!(pager.news(2, &web(0, Severity::Critical, 1.0)).len(), 1);
    pager.record(Vec::new(), 20 * MINUTE);
    pager.news(42, &web(40, Severity::Critical, 1.0));
    assert_eq!(pager.news(60, &[]), ["Resolved critical: From 00:40 UTC to 00:42 UTC, for 2 min, web suffered."]);
}

#[tokio::test]
async fn of_two_servers_one_tells_that_a_fault_got_worse() {
    let store = Arc::new(InMemory::new());
    let log = |name: &str| NotificationLog::new(store.clone(), "warehouse".into(), name.to_owned());
    let mut servers = ["a", "b"].map(|name| (Pager::new(), log(name)));
    let mut notifications = Vec::new();
    for (minute, size) in [(5, 2.0), (6, 20.0)] {
        let now = minute * MINUTE;
        for (pager, log) in &mut servers {
            pager.record(web(0, Severity::Warning, size).to_vec(), now);
            let rule = &pager.rule.name;
            let state = Mutex::new(pager.state.clone());
            let due = Notification { webhook: "hook", to: RECEIVER, rule, every: 0, now };
            let turn = log.begin(&due, &state).await;
            pager.state = state.into_inner();
            if let Turn::Notify(Some(claim)) = turn {
                let group = pager.state.prepare(rule, RECEIVER.receiver).unwrap();
                pager.state.accepted(&group, now);
                log.end(claim, Some(&group), now).await;
                notifications.push(minute);
            }
        }
    }
    assert_eq!(notifications, [5, 6]);
}

#[test]
fn another_cause_is_news_only_if_it_is_another_fault() {
    let mut pager = Pager::new();
    let outage = Some((Severity::Critical, 1.0));
    assert_eq!(pager.news(2, &[incident(&["web"], 0, outage)]).len(), 1);
    assert_eq!(pager.news(3, &[incident(&["Redis", "web"], 1, outage)]), NOTHING);
    assert_eq!(pager.news(30, &[incident(&["Redis", "web"], 1, outage)]), NOTHING);
    assert_eq!(pager.news(35, &[incident(&["cart", "web"], 33, outage)]), ["Firing critical: cart suffers."]);
}

#[test]
fn a_rule_keeps_its_own_severity_and_another_query_alerts_on_each_row() {
    let mut pager = Pager::new();
    pager.rule.severity = "page".to_owned();
    assert_eq!(pager.news(5, &web(0, Severity::Warning, 2.0)), ["Firing page: web suffers."]);
    assert_eq!(pager.news(9, &web(0, Severity::Critical, 1.0)), ["Firing page: web suffers."]);
    assert_eq!(pager.open(), 1);

    let mut pager = Pager::new();
    pager.rule.statement.text =
        "select cause, environment, affected from :incidents where state = 'failing'".to_owned();
    assert_eq!(pager.news(1, &[incident(&["Redis"], 0, None)]), ["Firing warning: Redis suffers."]);
    assert_eq!(pager.news(2, &[]), ["Resolved warning: Redis suffers."]);
}

#[test]
fn an_alert_that_was_raised_without_its_environment_goes_on() {
    let only_in = |name: &str| Incident { environment: name.to_owned(), ..web(0, Severity::Critical, 1.0)[0].clone() };
    for label in ["", "live and test"] {
        let mut pager = Pager::new();
        assert_eq!(pager.news(2, &[only_in(label)]).len(), 1);
        assert_eq!(pager.news(30, &["live", "test"].map(only_in)), NOTHING);
        assert_eq!(pager.open(), 1);
    }
}

#[test]
fn paging_is_a_setting_and_a_rule_without_it_keeps_its_released_behaviour() {
    let outcome = |sql: &str, setting: &str| {
        let text = format!("title = 't'\nsql = {sql:?}\n[alert]\nthreshold = 'any'\n{setting}");
        let rule = Rule::read("own", &text).ok()?.unwrap();
        let breaches = [(Labels::from([("cause".to_owned(), "web".to_owned())]), 1.0)].into();
        let evaluation = Evaluation { breaches, worst: None };
        let harmless = vec![incident(&["web"], 0, None)];
        let mut state = State::new();
        let known = state.rules.entry(rule.name.clone()).or_default();
        known.record(&rule, Finding { evaluation, incidents: harmless, ..Finding::default() }, 0);
        Some((known.alerts.len(), known.notes.len()))
    };
    let other = "SELECT cause, affected FROM :incidents";
    assert_eq!([outcome(RULE_SQL, ""), outcome(other, "paging = true")], [Some((0, 0)); 2]);
    assert_eq!([outcome(RULE_SQL, "paging = false"), outcome(other, "paging = false")], [Some((1, 0)); 2]);
    assert_eq!(outcome(other, ""), Some((1, 1)), "as released, and with a note");
    assert_eq!(outcome("select 1", "paging = true"), None);
}
