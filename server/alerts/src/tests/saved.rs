//! Tests of rules that users saved: what reaches the webhook, and what the rules' authors can see.
use super::*;
use metlog_engine::Permissions;
use metlog_reports::saved::{Kind, Library};
use object_store::memory::InMemory;
use object_store::{ObjectStore, PutOptions};

fn ann() -> Permissions {
    Permissions::editor("ann", Some(vec!["sync".to_owned()]))
}

/// Creates alerts whose queries show the loggers `sync` and `push` in breach, as far as the rule's permissions allow.
fn start(folder: &std::path::Path, receiver: &Receiver, library: &Library) -> Alerts {
    let run_query: RunQueryAs = Box::new(|_, user| {
        let visible: Vec<(&str, f64)> =
            [("push", 9.0), ("sync", 9.0)].into_iter().filter(|(logger, _)| user.sees_logger(logger)).collect();
        let outcome: QueryOutcome = Ok(vec![rows(&visible)]);
        Box::pin(async move { outcome })
    });
    let config =
        Config { rules: folder.join("reports"), url: "https://logs.example".into(), state: folder.join("alerts.json") };
    Alerts::resume(config, run_query, SavedRules::new(library.clone()), &[receiver.as_default()]).unwrap()
}

/// Evaluates and notifies. Returns what the webhook got.
async fn step(alerts: &Alerts, receiver: &Receiver, second: i64) -> Vec<String> {
    alerts.evaluate_due(second * SECOND).await;
    alerts.tell(second * SECOND).await;
    receiver.taken().iter().map(statuses).collect()
}

#[tokio::test]
async fn saved_rule_notifies_the_webhook_within_its_authors_loggers() {
    let folder = tempfile::tempdir().unwrap();
    let receiver = Receiver::new().await;
    let library = Library::new(Arc::new(InMemory::new()), "warehouse".into(), None);
    let alerts = start(folder.path(), &receiver, &library);
    let name = library.create(Kind::Report, "t", RULE, None, &ann()).await.unwrap();
    assert_eq!(step(&alerts, &receiver, 0).await, ["firing: sync firing"]);
    library.change(Kind::Report, &name, 1, None, None, &ann()).await.unwrap();
    assert_eq!(step(&alerts, &receiver, 1).await, ["resolved: sync resolved"]);
}

#[tokio::test]
async fn damaged_report_raises_an_alert_only_if_it_was_a_rule() {
    let folder = tempfile::tempdir().unwrap();
    let receiver = Receiver::new().await;
    let store = Arc::new(InMemory::new());
    let library = Library::new(store.clone(), "warehouse".into(), None);
    let rule = library.create(Kind::Report, "rule", RULE, None, &ann()).await.unwrap();
    let plain =
        library.create(Kind::Report, "plain", "title = \"T\"\nsql = \"select 1\"\n", None, &ann()).await.unwrap();
    assert_eq!(step(&start(folder.path(), &receiver, &library), &receiver, 0).await, ["firing: sync firing"]);
    for name in [&rule, &plain] {
        let path = object_store::path::Path::from(format!("warehouse/saved/reports/{name}.2.toml"));
        store.put_opts(&path, "damaged".to_owned().into(), PutOptions::default()).await.unwrap();
    }
    // A restart lists the store again at once.
    let alerts = start(folder.path(), &receiver, &library);
    assert_eq!(step(&alerts, &receiver, 10).await, ["firing: sync firing, - firing"]);
    assert_eq!(alerts.seen().into_iter().map(|seen| seen.rule).collect::<Vec<_>>(), [rule]);
}

#[tokio::test]
async fn saved_rule_runs_after_a_restart_while_the_folder_cannot_be_listed() {
    let folder = tempfile::tempdir().unwrap();
    let receiver = Receiver::new().await;
    let library = Library::new(Arc::new(InMemory::new()), "warehouse".into(), None);
    let name = library.create(Kind::Report, "t", RULE, None, &ann()).await.unwrap();
    let reports = folder.path().join("reports");
    std::fs::create_dir(&reports).unwrap();
    std::fs::write(reports.join("file.toml"), RULE).unwrap();
    start(folder.path(), &receiver, &library).evaluate_due(0).await;

    std::fs::remove_dir_all(&reports).unwrap();
    std::fs::write(&reports, "").unwrap();
    let alerts = start(folder.path(), &receiver, &library);
    alerts.evaluate_due(10 * SECOND).await;
    let broken: Vec<_> = alerts.seen().into_iter().filter(|seen| seen.error.is_some()).map(|seen| seen.rule).collect();
    assert_eq!(broken, ["file"]);
    let for_ann: Vec<_> = alerts.snapshot_for(&ann()).into_iter().map(|(name, it, _)| (name, it.evaluated)).collect();
    assert_eq!(for_ann, [(name, Some(10 * SECOND))]);
}

/// A rule from a file reads all loggers. None of its results may reach the author of the saved rule that the file
/// overrode.
#[tokio::test]
async fn author_sees_nothing_of_a_file_that_overrode_their_rule() {
    let folder = tempfile::tempdir().unwrap();
    let receiver = Receiver::new().await;
    let library = Library::new(Arc::new(InMemory::new()), "warehouse".into(), None);
    let name = library.create(Kind::Report, "t", RULE, None, &ann()).await.unwrap();
    let for_ann = |alerts: &Alerts| format!("{:?}", alerts.snapshot_for(&ann()));
    let alerts = start(folder.path(), &receiver, &library);
    step(&alerts, &receiver, 0).await;
    assert!(for_ann(&alerts).contains("sync"));

    let file = folder.path().join(format!("reports/{name}.toml"));
    std::fs::create_dir(folder.path().join("reports")).unwrap();
    std::fs::write(&file, RULE).unwrap();
    assert_eq!(step(&alerts, &receiver, 10).await, ["firing: push firing, sync firing"]);
    assert_eq!(for_ann(&alerts), "[]");

    std::fs::remove_file(&file).unwrap();
    receiver.status.store(503, Ordering::SeqCst);
    let alerts = start(folder.path(), &receiver, &library);
    step(&alerts, &receiver, 20).await;
    assert_eq!(for_ann(&alerts), "[]", "the file's alert still waits for the webhook");
    receiver.status.store(200, Ordering::SeqCst);
    assert_eq!(step(&alerts, &receiver, 30).await, ["firing: push resolved, sync firing"]);
    step(&alerts, &receiver, 40).await;
    let seen = for_ann(&alerts);
    assert!(seen.contains("sync") && !seen.contains("push"), "{seen}");
}
