//! Tests the alerts of a running server whose store does not respond.
use crate::running::{NOBODY, Running, until};
use serde_json::{Value, json};

const RULE: &str = r#"title = "Errors"
sql = "select logger, count(*) as n from messages where timestamp >= :from and timestamp < :to group by 1"
[alert]
threshold = 0
every = "1s"
"#;

#[test]
fn store_outage_keeps_an_alert_firing_and_is_an_alert_itself() {
    let reports = tempfile::tempdir().unwrap();
    std::fs::write(reports.path().join("errors.toml"), RULE).unwrap();
    let web = format!("[web]\nreports = {:?}\n", reports.path());
    // Returns each alert's phase and labels.
    let alerts = |metlog: &Running| -> Vec<Value> {
        let response: Value = serde_json::from_str(&metlog.get("/api/alerts").1).unwrap();
        let alerts = response["rules"].as_array().unwrap().iter().flat_map(|rule| rule["alerts"].as_array().unwrap());
        alerts.map(|alert| json!([alert["phase"], alert["labels"]])).collect()
    };
    let firing = json!(["firing", {"logger": "shop"}]);
    let mut metlog = Running::restartable();
    metlog.send("metlog", r#"{"type":"error","logger":"shop"}"#);
    until("it is stored", || metlog.ledger()["stored"] == 1);
    metlog.kill_and_start(&web);
    until("it fires", || alerts(&metlog) == std::slice::from_ref(&firing));
    let state = metlog.folder.path().join("data/alerts.json");
    until("that is saved", || std::fs::read_to_string(&state).is_ok_and(|text| text.contains("shop")));

    metlog.kill_and_start(&format!(
        "url = \"s3://bucket/prefix\"\n[sink.parquet.options]\nendpoint = \"http://{NOBODY}\"\nregion = \"x\"\n\
         access_key_id = \"k\"\nsecret_access_key = \"s\"\nallow_http = \"true\"\n{web}[query]\nstore_wait = \"200ms\"\n"
    ));
    until("the rule is evaluated", || alerts(&metlog) != std::slice::from_ref(&firing));
    assert_eq!(alerts(&metlog), [firing.clone(), json!(["firing", {"problem": "partial_results"}])]);
    assert!(metlog.get("/api/alerts").1.contains("stored rows are missing"));

    metlog.kill_and_start(&web);
    until("the rule recovers", || alerts(&metlog) == std::slice::from_ref(&firing));
}
