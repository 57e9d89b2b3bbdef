//! Tests that several servers with the same rule and webhook notify once, and take over from each other.
use super::*;
use crate::NotificationLog;
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;
use tempfile::TempDir;

/// Servers whose rule is evaluated every 10 s.
struct Servers {
    all: Vec<(Alerts, TempDir)>,
    receiver: Receiver,
    outcome: Arc<Mutex<QueryOutcome>>,
}

impl Servers {
    async fn new(count: usize, store: Arc<dyn ObjectStore>) -> Servers {
        let receiver = Receiver::new().await;
        let outcome = Arc::new(Mutex::new(Ok(Vec::new())));
        let start = |number: usize| {
            let folder = tempfile::tempdir().unwrap();
            write_rule(folder.path(), RULE);
            let alerts = alerts(folder.path(), &format!("{}/hook", receiver.url), &outcome);
            alerts.share(NotificationLog::new(Arc::clone(&store), "warehouse".into(), number.to_string()));
            (alerts, folder)
        };
        Servers { all: (0..count).map(start).collect(), receiver, outcome }
    }

    /// Has `servers` evaluate and notify concurrently, with `loggers` in breach. Returns what the webhook got.
    async fn step(&self, servers: &[usize], second: i64, loggers: &[&str]) -> Vec<String> {
        let breaches: Vec<(&str, f64)> = loggers.iter().map(|logger| (*logger, 9.0)).collect();
        *self.outcome.lock() = Ok(vec![rows(&breaches)]);
        let steps = servers.iter().map(|at| async move {
            self.all[*at].0.evaluate_due(second * SECOND).await;
            self.all[*at].0.tell(second * SECOND).await
        });
        futures::future::join_all(steps).await;
        self.receiver.taken().iter().map(statuses).collect()
    }
}

const NOTHING: [&str; 0] = [];

#[tokio::test]
async fn each_change_is_sent_once() {
    let servers = Servers::new(3, Arc::new(InMemory::new())).await;
    assert_eq!(servers.step(&[0, 1], 0, &["a"]).await, ["firing: a firing"]);
    assert_eq!(servers.step(&[0, 1], 10, &["a"]).await, NOTHING);
    assert_eq!(servers.step(&[2], 100, &["a"]).await, NOTHING, "a server that starts later");
    assert_eq!(servers.step(&[2], 110, &["a", "b"]).await, ["firing: a firing, b firing"]);
    assert_eq!(servers.step(&[0, 1], 115, &["a", "b"]).await, NOTHING);
    let later = 110 + 4 * 3_600;
    assert_eq!(servers.step(&[0, 1, 2], later, &["a", "b"]).await, ["firing: a firing, b firing"], "the reminder");
    assert_eq!(servers.step(&[0, 1, 2], later + 10, &[]).await, ["resolved: a resolved, b resolved"]);
    assert_eq!(servers.step(&[0, 1, 2], later + 100, &[]).await, NOTHING);
    assert_eq!(servers.step(&[0, 1, 2], later + 110, &["a"]).await, ["firing: a firing"]);
}

/// The webhook's view is kept as a set of labels, which must come to equal the breaches with the present setting.
#[tokio::test]
async fn the_receiver_follows_random_changes_of_the_servers_labels() {
    use rand::{RngExt, SeedableRng};
    for seed in 0..10 {
        let mut random = rand::rngs::StdRng::seed_from_u64(seed);
        let servers = Servers::new(2, Arc::new(InMemory::new())).await;
        let mut known = std::collections::BTreeSet::new();
        for second in (0..20).map(|step| step * 100) {
            let env = [None, Some("a"), Some("b")][random.random_range(0..3)];
            let loggers = Vec::from_iter(["x", "y"].into_iter().filter(|_| random.random_bool(0.7)));
            let is_down = random.random_bool(0.3);
            servers.receiver.status.store(if is_down { 503 } else { 200 }, Ordering::SeqCst);
            *servers.outcome.lock() = Ok(vec![rows(&Vec::from_iter(loggers.iter().map(|logger| (*logger, 9.0))))]);
            for (alerts, _) in &servers.all {
                let labels = env.into_iter().flat_map(|env| [("env", env), ("logger", "not its own")]);
                alerts.set_labels(labels.map(|(name, value)| (name.to_owned(), value.to_owned())).collect());
                alerts.evaluate_due(second * SECOND).await;
                alerts.tell(second * SECOND).await;
            }
            let bodies = servers.receiver.taken();
            assert!(bodies.len() <= 1, "seed {seed}: the servers notified twice");
            for alert in bodies.iter().flat_map(|body| body["alerts"].as_array().unwrap()) {
                let labels = ["logger", "env"].map(|name| alert["labels"][name].as_str().map(str::to_owned));
                known.remove(&labels);
                known.extend((alert["status"] == "firing").then_some(labels));
            }
            let expected = loggers.iter().map(|logger| [Some(*logger), env].map(|it| it.map(str::to_owned)));
            assert!(is_down || known.iter().cloned().eq(expected), "seed {seed} at {second}: {known:?}");
        }
    }
}

#[tokio::test]
async fn a_successor_with_other_labels_resolves_those_of_its_predecessor() {
    let servers = Servers::after_a_death().await;
    servers.all[1].0.set_labels([("env".to_owned(), "prod".to_owned())].into());
    servers.start(1, 50).await;
    assert_eq!(servers.step(&[1], 61, &["a"]).await, ["firing: a firing, a resolved"]);
}

#[tokio::test]
async fn older_result_does_not_fire_an_alert_again() {
    let servers = Servers::new(2, Arc::new(InMemory::new())).await;
    assert_eq!(servers.step(&[0], 0, &["a"]).await, ["firing: a firing"]);
    servers.all[1].0.evaluate_due(9 * SECOND).await;
    assert_eq!(servers.step(&[0], 10, &[]).await, ["resolved: a resolved"]);
    for second in [11, 19, 60] {
        assert_eq!(servers.step(&[1], second, &[]).await, NOTHING, "at {second}");
    }
}

#[tokio::test]
async fn another_server_resolves_the_alert_of_one_that_died() {
    let servers = Servers::new(2, Arc::new(InMemory::new())).await;
    assert_eq!(servers.step(&[0], 0, &["a"]).await, ["firing: a firing"]);
    assert_eq!(servers.step(&[1], 5, &["a"]).await, NOTHING);
    assert_eq!(servers.step(&[1], 15, &[]).await, NOTHING, "the first still has its turn");
    assert_eq!(servers.step(&[1], 26, &[]).await, ["resolved: a resolved"]);
}

#[tokio::test]
async fn another_server_retries_a_failed_notification() {
    let servers = Servers::new(2, Arc::new(InMemory::new())).await;
    servers.receiver.status.store(503, Ordering::SeqCst);
    assert_eq!(servers.step(&[0], 100, &["a"]).await, NOTHING);
    servers.receiver.status.store(200, Ordering::SeqCst);
    assert_eq!(servers.step(&[1], 101, &["a"]).await, ["firing: a firing"]);
    assert_eq!(servers.step(&[0], 200, &["a"]).await, NOTHING);
}

#[tokio::test]
async fn failing_store_suppresses_no_notification() {
    let folder = tempfile::tempdir().unwrap();
    let warehouse = folder.path().join("warehouse");
    let away = folder.path().join("away");
    let servers = Servers::new(1, Arc::new(LocalFileSystem::new_with_prefix(folder.path()).unwrap())).await;
    assert_eq!(servers.step(&[0], 0, &["a"]).await, ["firing: a firing"]);
    std::fs::rename(&warehouse, &away).unwrap();
    std::fs::write(&warehouse, "").unwrap();
    assert_eq!(servers.step(&[0], 10, &[]).await, ["resolved: a resolved"]);
    std::fs::remove_file(&warehouse).unwrap();
    std::fs::rename(&away, &warehouse).unwrap();
    assert_eq!(servers.step(&[0], 20, &["a"]).await, ["firing: a firing"], "the record still says that it fires");
}

#[tokio::test]
async fn server_that_cannot_record_notifications_says_so_before_any_is_due() {
    let folder = tempfile::tempdir().unwrap();
    let warehouse = folder.path().join("warehouse");
    let servers = Servers::new(2, Arc::new(LocalFileSystem::new_with_prefix(folder.path()).unwrap())).await;
    std::fs::write(&warehouse, "").unwrap();
    servers.all[0].0.check_sharing(0).await;
    assert!(servers.all[0].0.sharing_error().is_some());
    std::fs::remove_file(&warehouse).unwrap();
    // The check also passes on the second server, which finds the first server's record already there.
    for (alerts, _) in &servers.all {
        alerts.check_sharing(60 * SECOND).await;
        assert_eq!(alerts.sharing_error(), None);
    }
    std::fs::remove_dir_all(&warehouse).unwrap();
    std::fs::write(&warehouse, "").unwrap();
    assert_eq!(servers.step(&[0], 70, &["a"]).await, ["firing: a firing"]);
    servers.all[0].0.check_sharing(71 * SECOND).await;
    assert!(servers.all[0].0.sharing_error().is_some(), "a permission that is withdrawn later");
}

impl Servers {
    /// Returns three servers, of which the first has fired an alert and then died. The others have not seen the breach.
    async fn after_a_death() -> Servers {
        let servers = Servers::new(3, Arc::new(InMemory::new())).await;
        servers.start(0, 0).await;
        assert_eq!(servers.step(&[0], 10, &["a"]).await, ["firing: a firing"]);
        servers
    }

    async fn start(&self, server: usize, second: i64) {
        assert_eq!(self.step(&[server], second, &[]).await, NOTHING);
        self.all[server].0.take_over(second * SECOND).await;
    }
}

#[tokio::test]
async fn successors_resolve_their_predecessors_alert_once() {
    let servers = Servers::after_a_death().await;
    servers.start(1, 50).await;
    assert_eq!(servers.step(&[1], 51, &["a"]).await, NOTHING, "it goes on");
    assert_eq!(servers.step(&[1], 61, &[]).await, ["resolved: a resolved"]);
    servers.start(2, 100).await;
    assert_eq!(servers.step(&[2], 101, &[]).await, NOTHING);
}

#[tokio::test]
async fn a_server_without_the_rule_resolves_its_alert_only_once_that_is_abandoned() {
    let servers = Servers::after_a_death().await;
    std::fs::remove_file(servers.all[1].1.path().join("reports/errors.toml")).unwrap();
    servers.start(1, 50).await;
    servers.all[0].0.hand_over(300 * SECOND).await;
    servers.start(1, 400).await;
    servers.start(1, 800).await;
    assert_eq!(servers.step(&[1], 801, &[]).await, ["resolved: a resolved"]);
}
