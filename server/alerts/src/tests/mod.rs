//! Tests of an alert's basic life cycle, and shared helpers: fake query results and a webhook on a loopback socket.
mod gaps;
mod incidents;
mod notifications;
mod prometheus;
mod receivers;
mod saved;
mod servers;
mod simulation;
mod week;

use crate::receiver::{DEFAULT_RECEIVER, ReceiverConfig};
use crate::rule::Rule;
use crate::rule::instances::{Evaluation, instances};
use crate::runner::{Alerts, Config, RunQueryAs};
use crate::saved::SavedRules;
use crate::state::{Audience, Finding, Phase, State};
use arrow::array::{ArrayRef, Float64Array, RecordBatch, StringArray};
use axum::Router;
use axum::http::StatusCode;
use axum::routing::post;
use parking_lot::Mutex;
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

const SECOND: i64 = 1_000_000;
const WEBHOOK: Audience<'_> = Audience { receiver: "default", repeat: SECOND, expires: false };

impl State {
    /// Records a complete result for the window that ends now.
    pub(crate) fn evaluated(&mut self, rule: &Rule, evaluation: Evaluation, now: i64) {
        let finding = Finding { end: now, evaluation, ..Finding::default() };
        self.rules.entry(rule.name.clone()).or_default().record(rule, finding, now);
    }
}

/// The rules that are due for the default receiver, when nothing is silenced.
fn due(state: &mut State) -> Vec<String> {
    state.silence(|_, _, _| false);
    state.due(WEBHOOK, 0).into_keys().map(str::to_owned).collect()
}

fn rule(alert: &str) -> Rule {
    Rule::read("errors", &format!("title = \"Error rate\"\nsql = \"select :from\"\n[alert]\n{alert}")).unwrap().unwrap()
}

fn rows(rows: &[(&str, f64)]) -> RecordBatch {
    let loggers: ArrayRef = Arc::new(StringArray::from_iter_values(rows.iter().map(|(logger, _)| *logger)));
    let rates: ArrayRef = Arc::new(Float64Array::from_iter_values(rows.iter().map(|(_, rate)| *rate)));
    RecordBatch::try_from_iter([("logger", loggers), ("rate", rates)]).unwrap()
}

fn found(of: &Rule, batch: &RecordBatch) -> Evaluation {
    instances(of, std::slice::from_ref(batch)).unwrap()
}

#[test]
fn rows_beyond_the_threshold_are_instances() {
    let batch = rows(&[("a", 1.0), ("b", 6.0), ("b", 8.0), ("c", 5.0)]);
    let values = |of: &Rule| {
        found(of, &batch)
            .breaches
            .into_iter()
            .map(|(labels, value)| (labels["logger"].clone(), value))
            .collect::<Vec<_>>()
    };
    assert_eq!(values(&rule("threshold = 5")), [("b".to_owned(), 8.0)]);
    assert_eq!(values(&rule("threshold = \"< 6\"")), [("a".to_owned(), 1.0), ("c".to_owned(), 5.0)]);
    assert!(instances(&rule("threshold = 5\ncolumn = \"no\""), std::slice::from_ref(&batch)).is_err());
    assert!(
        instances(&rule("threshold = 5\ncolumn = \"logger\""), &[batch])
            .is_ok_and(|found| found == Evaluation::default())
    );
}

/// Nothing is sent before the rule's `for` has passed, and an alert that ends sooner is discarded.
#[test]
fn an_alert_holds_before_it_fires() {
    let of = rule("threshold = 5\nfor = \"5m\"");
    let mut state = State::new();
    let above = || found(&of, &rows(&[("a", 9.0)]));
    let phases =
        |state: &State| state.rules["errors"].alerts.values().map(|tracked| tracked.alert.phase).collect::<Vec<_>>();
    state.evaluated(&of, above(), 0);
    state.evaluated(&of, above(), 299 * SECOND);
    assert_eq!((phases(&state), due(&mut state).len()), (vec![Phase::Pending], 0));
    state.evaluated(&of, Evaluation::default(), 299 * SECOND);
    assert!(phases(&state).is_empty());
    state.evaluated(&of, above(), 300 * SECOND);
    state.evaluated(&of, above(), 600 * SECOND);
    assert_eq!((phases(&state), due(&mut state).len()), (vec![Phase::Firing], 1));
}

#[test]
fn an_alert_that_ends_while_it_is_sent_is_resolved() {
    let of = rule("threshold = 5");
    let mut state = State::new();
    state.evaluated(&of, found(&of, &rows(&[("a", 9.0)])), 0);
    for phase in [Phase::Firing, Phase::Resolved] {
        assert_eq!(due(&mut state), ["errors"]);
        let group = state.prepare("errors", "default").unwrap();
        assert_eq!(group.alerts.values().map(|tracked| tracked.alert.phase).collect::<Vec<_>>(), [phase]);
        state.evaluated(&of, Evaluation::default(), 0);
        state.accepted(&group, 0);
    }
    assert!(state.rules["errors"].alerts.is_empty());
}

#[test]
fn an_erasure_clears_the_history_of_the_alerts_that_began_before_it() {
    let of = rule("threshold = 5");
    let mut state = State::new();
    state.evaluated(&of, found(&of, &rows(&[("erased", 9.0)])), SECOND);
    // The first alert resolves only after the erasure, at the same time as another one begins.
    state.evaluated(&of, found(&of, &rows(&[("later", 9.0)])), 3 * SECOND);
    state.apply_erasure(2 * SECOND, 3 * SECOND);
    let history = &state.rules["errors"].history;
    let labels = Vec::from_iter(history.iter().flat_map(|transition| transition.labels.values()));
    assert_eq!((history.len(), labels), (3, vec![&"later".to_owned()]));
}

#[test]
fn a_rule_that_still_fails_after_an_erasure_loses_the_labels_of_its_alerts() {
    let of = rule("threshold = 5");
    let mut state = State::new();
    let has_label = |state: &State| serde_json::to_string(state).unwrap().contains("u-17");
    state.evaluated(&of, found(&of, &rows(&[("u-17", 9.0)])), SECOND);
    state.failed("errors", Some(&of), "no such column", 2 * SECOND);

    // A failure from before the erasure's end may be over.
    assert_eq!(state.apply_erasure(3 * SECOND, 4 * SECOND), ["errors"]);
    assert!(has_label(&state));

    state.failed("errors", Some(&of), "no such column", 5 * SECOND);
    state.apply_erasure(3 * SECOND, 6 * SECOND);
    assert!(!has_label(&state));
    assert_eq!(Vec::from_iter(state.rules["errors"].alerts.keys()), ["broken"]);
}

/// With this status the receiver keeps the notification, as if a proxy had lost its response.
const RESPONSE_LOST: StatusCode = StatusCode::GATEWAY_TIMEOUT;

/// A webhook with a configurable response, which records its requests.
struct Receiver {
    url: String,
    status: Arc<AtomicU16>,
    bodies: Arc<Mutex<Vec<Value>>>,
}

impl Receiver {
    /// Returns the settings that make this webhook the default receiver.
    fn as_default(&self) -> ReceiverConfig {
        ReceiverConfig {
            name: DEFAULT_RECEIVER.to_owned(),
            url: format!("{}/hook", self.url),
            ..ReceiverConfig::default()
        }
    }

    async fn new() -> Receiver {
        let status = Arc::new(AtomicU16::new(200));
        let bodies = Arc::new(Mutex::new(Vec::new()));
        let answer = Arc::clone(&status);
        let kept = Arc::clone(&bodies);
        let receive = move |body: String| async move {
            if body.contains("unacceptable") {
                return StatusCode::BAD_REQUEST;
            }
            let status = StatusCode::from_u16(answer.load(Ordering::SeqCst)).unwrap();
            if status.is_success() || status == RESPONSE_LOST {
                kept.lock().push(serde_json::from_str(&body).unwrap());
            }
            status
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let router = Router::new().route("/hook", post(receive.clone())).route("/api/v2/alerts", post(receive));
        tokio::spawn(async move { axum::serve(listener, router).await });
        Receiver { url, status, bodies }
    }

    fn taken(&self) -> Vec<Value> {
        std::mem::take(&mut self.bodies.lock())
    }
}

/// Summarises a webhook body as its status, followed by each alert's `logger` and status.
fn statuses(body: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or("-").to_owned();
    let one = |alert: &Value| format!("{} {}", text(&alert["labels"]["logger"]), text(&alert["status"]));
    let alerts: Vec<String> = body["alerts"].as_array().unwrap().iter().map(one).collect();
    format!("{}: {}", text(&body["status"]), alerts.join(", "))
}

type QueryOutcome = Result<Vec<RecordBatch>, String>;

/// Creates alerts whose queries all return `outcome`, which the test can change.
fn alerts(folder: &std::path::Path, webhook: &str, outcome: &Arc<Mutex<QueryOutcome>>) -> Alerts {
    let outcome = Arc::clone(outcome);
    let run_query: RunQueryAs = Box::new(move |query, _| {
        let sql = query.filled.sql;
        assert!(sql.contains("timestamptz '"), "{sql}");
        let outcome = outcome.lock().clone();
        Box::pin(async move { outcome })
    });
    let config =
        Config { rules: folder.join("reports"), url: "https://logs.example".into(), state: folder.join("alerts.json") };
    let webhook = ReceiverConfig {
        name: DEFAULT_RECEIVER.to_owned(),
        url: webhook.to_owned(),
        headers: vec![("authorization".into(), "Bearer x".into())],
        ..ReceiverConfig::default()
    };
    Alerts::resume(config, run_query, SavedRules::default(), &[webhook]).unwrap()
}

fn write_rule(folder: &std::path::Path, text: &str) {
    std::fs::create_dir_all(folder.join("reports")).unwrap();
    std::fs::write(folder.join("reports/errors.toml"), text).unwrap();
}

const RULE: &str =
    "title = \"Error rate\"\nsql = \"select :from\"\n[alert]\nthreshold = 5\nevery = \"10s\"\nseverity = \"page\"\n";

/// The webhook is notified once of each start and end, in Alertmanager's format, even if the webhook or this process
/// was down.
#[tokio::test]
async fn the_webhook_hears_of_begin_and_end() {
    let folder = tempfile::tempdir().unwrap();
    let receiver = Receiver::new().await;
    write_rule(folder.path(), RULE);
    let outcome: Arc<Mutex<QueryOutcome>> = Arc::new(Mutex::new(Ok(vec![rows(&[("a", 9.0), ("b", 1.0)])])));
    let hook = format!("{}/hook", receiver.url);
    let first = alerts(folder.path(), &hook, &outcome);
    receiver.status.store(503, Ordering::SeqCst);
    first.evaluate_due(0).await;
    assert!(!first.tell(0).await);
    assert_eq!(first.webhook_error().as_deref(), Some("it returned 503 Service Unavailable"));
    drop(first);
    // The server was restarted, and the webhook is back.
    receiver.status.store(200, Ordering::SeqCst);
    let second = alerts(folder.path(), &hook, &outcome);
    assert!(second.tell(SECOND).await && second.tell(2 * SECOND).await);
    let [body] = receiver.taken().try_into().unwrap();
    assert_eq!((&body["version"], &body["status"]), (&"4".into(), &"firing".into()));
    let alert = &body["alerts"][0];
    assert_eq!(alert["labels"]["alertname"], "Error rate");
    assert_eq!((&alert["labels"]["logger"], &alert["annotations"]["value"]), (&"a".into(), &"9".into()));
    assert_eq!(
        (&alert["startsAt"], &alert["endsAt"]),
        (&"1970-01-01T00:00:00.000000Z".into(), &"0001-01-01T00:00:00Z".into())
    );
    assert_eq!((body["alerts"].as_array().unwrap().len(), &body["commonLabels"]["rule"]), (1, &"errors".into()));
    *outcome.lock() = Ok(vec![rows(&[("a", 2.0)])]);
    second.evaluate_due(5 * SECOND).await;
    assert!(second.tell(5 * SECOND).await && receiver.taken().is_empty(), "it is not due yet");
    second.evaluate_due(10 * SECOND).await;
    assert!(second.tell(10 * SECOND).await);
    let [body] = receiver.taken().try_into().unwrap();
    assert_eq!(
        (&body["status"], &body["alerts"][0]["endsAt"]),
        (&"resolved".into(), &"1970-01-01T00:00:10.000000Z".into())
    );
    assert!(second.tell(11 * SECOND).await && receiver.taken().is_empty());
}

/// A rule that cannot be read or evaluated raises an alert. The rule's other alerts stay unchanged until the rule
/// recovers.
#[tokio::test]
async fn a_broken_rule_is_an_alert() {
    let folder = tempfile::tempdir().unwrap();
    let receiver = Receiver::new().await;
    write_rule(folder.path(), RULE);
    let outcome: Arc<Mutex<QueryOutcome>> = Arc::new(Mutex::new(Ok(vec![rows(&[("a", 9.0)])])));
    let alerts = alerts(folder.path(), &format!("{}/hook", receiver.url), &outcome);
    alerts.evaluate_due(0).await;
    assert!(alerts.tell(0).await);
    receiver.taken();
    *outcome.lock() = Err("no such column".to_owned());
    alerts.evaluate_due(10 * SECOND).await;
    assert!(alerts.tell(10 * SECOND).await);
    let [body] = receiver.taken().try_into().unwrap();
    assert_eq!(statuses(&body), "firing: a firing, - firing");
    assert_eq!(body["alerts"][1]["annotations"]["summary"], "Error rate cannot be evaluated: no such column");
    write_rule(folder.path(), "title = 3");
    alerts.evaluate_due(20 * SECOND).await;
    let seen = alerts.seen();
    assert_eq!((seen.len(), seen[0].alerts.len()), (1, 2));
    write_rule(folder.path(), &RULE.replace("threshold = 5", "threshold = \"many\""));
    alerts.evaluate_due(21 * SECOND).await;
    assert!(alerts.seen()[0].error.as_ref().unwrap().contains(", alert.threshold: must be a number"));
    write_rule(folder.path(), RULE);
    *outcome.lock() = Ok(vec![rows(&[("a", 9.0)])]);
    alerts.evaluate_due(40 * SECOND).await;
    assert!(alerts.tell(40 * SECOND).await);
    let [body] = receiver.taken().try_into().unwrap();
    assert_eq!(statuses(&body), "firing: a firing, - resolved");
    assert_eq!((alerts.seen()[0].alerts.len(), &alerts.seen()[0].error), (1, &None));
    std::fs::remove_file(folder.path().join("reports/errors.toml")).unwrap();
    alerts.evaluate_due(50 * SECOND).await;
    assert!(alerts.tell(50 * SECOND).await);
    assert_eq!((receiver.taken()[0]["status"].as_str(), alerts.seen().len()), (Some("resolved"), 1));
    alerts.evaluate_due(60 * SECOND).await;
    assert!(alerts.seen().is_empty(), "nobody has to hear of it any more");
}

#[tokio::test]
async fn a_notification_has_description_threshold_labels_and_the_time_in_question() {
    let folder = tempfile::tempdir().unwrap();
    let receiver = Receiver::new().await;
    let more = "window = '5m'\nlabels = { team = 'of {{ $labels.logger }}' }\n";
    write_rule(folder.path(), &format!("answers = '{{{{ $value }}}} errors: https://runbook'\n{RULE}{more}"));
    let outcome: Arc<Mutex<QueryOutcome>> = Arc::new(Mutex::new(Ok(vec![rows(&[("a", 9.0)])])));
    let alerts = alerts(folder.path(), &format!("{}/hook", receiver.url), &outcome);
    for (now, phase) in [(600 * SECOND, "firing"), (900 * SECOND, "resolved")] {
        alerts.evaluate_due(now).await;
        assert!(alerts.tell(now).await);
        let alert = &receiver.taken()[0]["alerts"][0];
        assert_eq!([&alert["status"], &alert["labels"]["team"]], [phase, "of a"]);
        assert_eq!(alert["annotations"]["description"], "9 errors: https://runbook");
        assert_eq!(alert["annotations"]["threshold"], "> 5");
        let query = "from=1970-01-01T00:05:00Z&to=1970-01-01T00:10:00Z&label.logger=a&label.team=of%20a";
        assert_eq!(alert["generatorURL"], format!("https://logs.example/alerts/rules/errors?{query}"));
        *outcome.lock() = Ok(Vec::new());
    }
}

/// Alertmanager gets alerts in its own format, and gets each alert again before the alert expires.
#[tokio::test]
async fn an_alertmanager_is_told_again() {
    let folder = tempfile::tempdir().unwrap();
    let receiver = Receiver::new().await;
    write_rule(folder.path(), RULE);
    let outcome: Arc<Mutex<QueryOutcome>> = Arc::new(Mutex::new(Ok(vec![rows(&[("a", 9.0)])])));
    let alerts = alerts(folder.path(), &format!("{}/api/v2/alerts", receiver.url), &outcome);
    alerts.evaluate_due(0).await;
    assert!(alerts.tell(0).await && alerts.tell(SECOND).await);
    assert_eq!(receiver.taken().len(), 1);
    assert!(alerts.tell(60 * SECOND).await);
    let [body] = receiver.taken().try_into().unwrap();
    assert_eq!(
        (&body[0]["endsAt"], &body[0]["labels"]["severity"]),
        (&"1970-01-01T00:05:00.000000Z".into(), &"page".into())
    );
}

/// A corrupt state file is set aside and does not prevent start-up.
#[tokio::test]
async fn a_damaged_state_is_set_aside() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("alerts.json"), "{\"rules\": [").unwrap();
    let outcome: Arc<Mutex<QueryOutcome>> = Arc::new(Mutex::new(Ok(Vec::new())));
    let alerts = alerts(folder.path(), "http://127.0.0.1:1/", &outcome);
    assert!(alerts.seen().is_empty() && folder.path().join("alerts.unreadable").exists());
}
