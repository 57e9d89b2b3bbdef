//! Tests of what a receiver learns over an alert's life, through lost responses, edits of the rule, restarts and
//! upgrades.
use super::*;
use std::collections::{BTreeMap, BTreeSet};
use tempfile::TempDir;

/// One rule, its webhook, and a clock.
struct Scenario {
    folder: TempDir,
    receiver: Receiver,
    outcome: Arc<Mutex<QueryOutcome>>,
    now: i64,
}

impl Scenario {
    async fn new() -> Scenario {
        let folder = tempfile::tempdir().unwrap();
        write_rule(folder.path(), RULE);
        Scenario { folder, receiver: Receiver::new().await, outcome: Arc::new(Mutex::new(Ok(Vec::new()))), now: 0 }
    }

    fn start(&self) -> Alerts {
        alerts(self.folder.path(), &format!("{}/hook", self.receiver.url), &self.outcome)
    }

    fn respond(&self, status: StatusCode) {
        self.receiver.status.store(status.as_u16(), Ordering::SeqCst);
    }

    /// Evaluates with these loggers in breach, and returns what the receiver got. Every step is a restart, so that
    /// whatever is not in the file is lost.
    async fn step(&mut self, loggers: &[&str]) -> Vec<Value> {
        let breaches: Vec<(&str, f64)> = loggers.iter().map(|logger| (*logger, 9.0)).collect();
        *self.outcome.lock() = Ok(vec![rows(&breaches)]);
        self.now += 10 * SECOND;
        let alerts = self.start();
        alerts.evaluate_due(self.now).await;
        alerts.tell(self.now).await;
        self.receiver.taken()
    }

    async fn statuses(&mut self, loggers: &[&str]) -> Vec<String> {
        self.step(loggers).await.iter().map(statuses).collect()
    }
}

/// Returns the fields by which receivers tell alerts apart.
fn identity(alert: &Value) -> (&Value, &Value) {
    (&alert["fingerprint"], &alert["labels"])
}

#[tokio::test]
async fn body_lists_the_whole_group_and_fires_while_any_alert_does() {
    let mut scenario = Scenario::new().await;
    assert_eq!(scenario.statuses(&["a"]).await, ["firing: a firing"]);
    assert_eq!(scenario.statuses(&["a", "b"]).await, ["firing: a firing, b firing"]);
    assert_eq!(scenario.statuses(&["a", "b"]).await, [""; 0]);
    assert_eq!(scenario.statuses(&["a"]).await, ["firing: a firing, b resolved"]);
    assert_eq!(scenario.statuses(&[]).await, ["resolved: a resolved"]);
    assert_eq!(scenario.statuses(&[]).await, [""; 0]);
}

#[tokio::test]
async fn removed_rule_resolves_with_the_labels_it_fired_with() {
    let mut scenario = Scenario::new().await;
    let fired = scenario.step(&["a"]).await;
    write_rule(scenario.folder.path(), "title = 3\n[alert]");
    let broken = scenario.step(&["a"]).await;
    assert_eq!(statuses(&broken[0]), "firing: a firing, - firing");
    std::fs::remove_file(scenario.folder.path().join("reports/errors.toml")).unwrap();
    let resolved = scenario.step(&["a"]).await;
    assert_eq!(statuses(&resolved[0]), "resolved: a resolved, - resolved");
    assert_eq!(identity(&resolved[0]["alerts"][0]), identity(&fired[0]["alerts"][0]));
    assert_eq!(identity(&resolved[0]["alerts"][1]), identity(&broken[0]["alerts"][1]));
    assert_eq!(resolved[0]["groupKey"], fired[0]["groupKey"]);
}

#[tokio::test]
async fn new_title_or_severity_resolves_the_old_alert_and_fires_a_new_one() {
    for (label, old, new) in [("alertname", "Error rate", "Failures"), ("severity", "page", "ticket")] {
        let mut scenario = Scenario::new().await;
        let fired = scenario.step(&["a"]).await;
        write_rule(scenario.folder.path(), &RULE.replace(old, new));
        let edited = scenario.step(&["a"]).await;
        assert_eq!(statuses(&edited[0]), "firing: a resolved, a firing");
        assert_eq!(identity(&edited[0]["alerts"][0]), identity(&fired[0]["alerts"][0]));
        assert_eq!(edited[0]["alerts"][1]["labels"][label], new);
    }
}

#[tokio::test]
async fn alert_is_on_disk_before_the_webhook_responds() {
    let scenario = Scenario::new().await;
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    *scenario.outcome.lock() = Ok(vec![rows(&[("a", 9.0)])]);
    let killed = alerts(scenario.folder.path(), &format!("http://{}", silent.local_addr().unwrap()), &scenario.outcome);
    killed.evaluate_due(0).await;
    tokio::select! {
        _ = killed.tell(0) => panic!("nothing responds"),
        _ = silent.accept() => (),
    }
    let mut restarted = scenario;
    assert_eq!(restarted.statuses(&[]).await, ["resolved: a resolved"]);
}

#[tokio::test]
async fn alert_fires_again_after_a_resolution_whose_response_was_lost() {
    let mut scenario = Scenario::new().await;
    scenario.step(&["a"]).await;
    scenario.respond(RESPONSE_LOST);
    assert_eq!(scenario.statuses(&[]).await, ["resolved: a resolved"]);
    scenario.respond(StatusCode::OK);
    assert_eq!(scenario.statuses(&["a"]).await, ["firing: a firing"]);
}

#[tokio::test]
async fn rejected_notification_does_not_block_other_rules() {
    let mut scenario = Scenario::new().await;
    std::fs::write(scenario.folder.path().join("reports/a.toml"), RULE.replace("Error rate", "unacceptable")).unwrap();
    let [body] = scenario.step(&["a"]).await.try_into().unwrap();
    assert_eq!(body["commonLabels"]["rule"], "errors");
}

#[tokio::test]
async fn unlistable_rules_directory_does_not_resolve_alerts() {
    let mut scenario = Scenario::new().await;
    scenario.step(&["a"]).await;
    let reports = scenario.folder.path().join("reports");
    std::fs::remove_dir_all(&reports).unwrap();
    std::fs::write(&reports, "not a directory").unwrap();
    assert_eq!(scenario.statuses(&[]).await, ["firing: a firing, - firing"]);
}

#[test]
fn column_named_like_a_built_in_label_keeps_rows_apart() {
    let columns = rows(&[("a", 9.0), ("b", 9.0)]).columns().to_vec();
    let batch = RecordBatch::try_from_iter(["rule", "rate"].into_iter().zip(columns)).unwrap();
    let breaches = found(&rule("threshold = 5"), &batch).breaches;
    assert_eq!(breaches.keys().map(|labels| labels["exported_rule"].as_str()).collect::<Vec<_>>(), ["a", "b"]);
}

#[test]
fn undelivered_resolutions_and_history_are_bounded() {
    let rule = rule("threshold = 5");
    let mut state = State::new();
    for turn in 0..7 {
        let breach = |row| (BTreeMap::from([("id".to_owned(), format!("{turn}.{row}"))]), 9.0);
        state.evaluated(&rule, Evaluation { breaches: (0..1_000).map(breach).collect(), worst: None }, turn);
        due(&mut state);
        state.prepare("errors", "default");
    }
    let known = &state.rules["errors"];
    assert_eq!((known.alerts.len(), known.history.len()), (6_000, 20));
    assert!(known.alerts.values().all(|tracked| tracked.alert.since > 0), "the oldest are dropped");
}

/// Whatever happens to responses and to the rule, the next accepted notification leaves the receiver with exactly the
/// alerts that fire.
#[tokio::test]
async fn receiver_converges_on_the_firing_alerts() {
    let mut scenario = Scenario::new().await;
    let mut open: BTreeMap<String, String> = BTreeMap::new();
    let mut seed = 7_u64;
    for step in 0..120 {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let pick = |shift: u32, choices: usize| (seed >> shift) as usize % choices;
        let status = [StatusCode::OK, RESPONSE_LOST, StatusCode::SERVICE_UNAVAILABLE][pick(32, 3)];
        let severity = ["page", "page", "ticket"][pick(40, 3)];
        let loggers: &[&str] = [&[][..], &["a"], &["b"], &["a", "b"]][pick(50, 4)];
        scenario.respond(status);
        write_rule(scenario.folder.path(), &RULE.replace("page", severity));
        for body in scenario.step(loggers).await {
            for alert in body["alerts"].as_array().unwrap() {
                let (fingerprint, labels) = identity(alert);
                match alert["status"] == "firing" {
                    true => {
                        open.insert(fingerprint.to_string(), format!("{} {}", labels["logger"], labels["severity"]))
                    }
                    false => open.remove(&fingerprint.to_string()),
                };
            }
        }
        if status == StatusCode::OK {
            let expected: BTreeSet<String> = loggers.iter().map(|logger| format!("{logger:?} {severity:?}")).collect();
            assert_eq!(open.values().cloned().collect::<BTreeSet<_>>(), expected, "step {step}");
        }
    }
}

/// The fixtures are a state file of a released version with two firing alerts, and the notification that this version
/// sent.
#[tokio::test]
async fn released_state_file_keeps_its_alerts_and_fingerprints() {
    let sent: Value = serde_json::from_str(include_str!("released-notification.json")).unwrap();
    let mut scenario = Scenario::new().await;
    std::fs::write(scenario.folder.path().join("alerts.json"), include_str!("released-alerts.json")).unwrap();
    scenario.now = scenario.start().seen()[0].evaluated.unwrap();
    assert_eq!(scenario.statuses(&["a", "b"]).await, [""; 0], "nothing has changed");
    let [body] = scenario.step(&["b"]).await.try_into().unwrap();
    assert_eq!(statuses(&body), "firing: a resolved, b firing");
    for at in 0..2 {
        assert_eq!(identity(&body["alerts"][at]), identity(&sent["alerts"][at]));
        assert_eq!(body["alerts"][at]["startsAt"], sent["alerts"][at]["startsAt"]);
    }
}
